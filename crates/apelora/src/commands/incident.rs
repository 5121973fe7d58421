//! Implements `apelora incident`.

use apelora_client::api::{Incident, IncidentDetail, Incidents};
use apelora_client::{Client, ClientError};
use apelora_incidents::{downtime_text, format_offset, limit_word, markdown, parse_id};
use apelora_status::outage::CLUSTER;
use apelora_status::text::instance_label;
use apelora_status::time::format_downtime;

use super::api_client::{self, block_on};
use crate::cli::{ClientArgs, IncidentCommand, IncidentFormat, OutputArgs};
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::{Format, print, print_message, print_raw, terminal_width};
use crate::printable::{printable, short_time};
use crate::table::{Fit, Table, hanging_indent};

/// The most incidents that one request returns.
const PAGE_MAX: u32 = 1_000;

pub(super) fn run(command: IncidentCommand, environment: EnvVars) -> Result<(), CommandError> {
    match command {
        IncidentCommand::List { member, limit, client } => {
            let (client, format) = api_client::create(client, environment)?;
            let all = block_on(list(&client, member.as_deref(), limit.unwrap_or(u32::MAX)))?;
            if let Some(name) = member.as_deref().filter(|name| all.incidents.is_empty() && *name != CLUSTER)
                && block_on(client.members()).is_ok_and(|list| list.members.iter().all(|it| it.name != name))
            {
                print_message(&printable(&format!(
                    "warning: no member is called {name}; `apelora member list` has the names"
                )));
            }
            let text = match &member {
                _ if !all.incidents.is_empty() => table(&all.incidents, terminal_width()),
                Some(member) => format!("No incident of {} is recorded.", printable(member)),
                None => "No incident is recorded.".to_owned(),
            };
            let text = match (
                all.not_watched_since.as_deref().map(short_time),
                all.not_watched_secs.map(format_downtime),
            ) {
                (Some(since), _) => format!(
                    "{text}\n\nThe cluster has not been monitored since {since} UTC, so an incident may be missing."
                ),
                (None, Some(time)) => format!(
                    "{text}\n\nApelora was not monitoring for {time} of the last 30 days, so an incident may be missing."
                ),
                (None, None) => text,
            };
            print(format, &text, &all)
        }
        IncidentCommand::Show { incident, config, format } => {
            let output = OutputArgs {
                format: if format == IncidentFormat::Json { Format::Json } else { Format::Text },
            };
            let (client, plain_format) = api_client::create(ClientArgs { config, output }, environment)?;
            let detail = block_on(find(&client, &incident))?.ok_or_else(|| {
                CommandError::escaped(format_args!(
                    "{incident} is neither the id of an incident nor a member that has had one; see the ids:"
                ))
                .advising("apelora incident list")
            })?;
            match format {
                IncidentFormat::Markdown => print_raw(&markdown(&detail)),
                IncidentFormat::Text | IncidentFormat::Json => {
                    print(plain_format, &render(&detail, terminal_width()), &detail)
                }
            }
        }
    }
}

async fn list(client: &Client, member: Option<&str>, mut limit: u32) -> Result<Incidents, ClientError> {
    let mut all: Vec<Incident> = Vec::new();
    loop {
        let page =
            client.incidents(member, all.last().map(|last| last.id.as_str()), limit.min(PAGE_MAX)).await?;
        limit = limit.saturating_sub(PAGE_MAX);
        all.extend(page.incidents);
        if page.next.is_none() || limit == 0 {
            return Ok(Incidents { incidents: all, next: None, ..page });
        }
    }
}

/// Reads the incident with the id `name`, or else the latest one of the member `name`.
async fn find(client: &Client, name: &str) -> Result<Option<IncidentDetail>, ClientError> {
    let id = match parse_id(name) {
        Some(_) => Some(name.to_owned()),
        None => list(client, Some(name), 1).await?.incidents.pop().map(|latest| latest.id),
    };
    let Some(id) = id else { return Ok(None) };
    client.incident(&id).await.map(Some)
}

fn table(incidents: &[Incident], max_width: Option<usize>) -> String {
    Table::new(incidents)
        .column("Incident", Fit::Full, |incident| &incident.id)
        .column("Began (UTC)", Fit::Full, |incident| short_time(&incident.began_at))
        .column("State", Fit::Full, |incident| incident.state.label().to_lowercase())
        .optional("Outage", Fit::Wrap, |incident| incident.away_secs.map(format_downtime))
        .column("Instances down", Fit::Wrap, |incident| {
            incident.instances_down.map_or("unknown".to_owned(), |down| down.to_string())
        })
        .optional("Longest", Fit::Wrap, |incident| incident.longest_downtime_secs.map(format_downtime))
        .render(max_width)
}

fn render(detail: &IncidentDetail, max_width: Option<usize>) -> String {
    let IncidentDetail { incident, steps, instances, records, notes } = detail;
    let steps = Table::new(steps)
        .column("Time (UTC)", Fit::Full, |step| short_time(&step.at))
        .column("After", Fit::Full, |step| format_offset(step.after_secs))
        .column("What happened", Fit::Wrap, |step| &step.sentence)
        .if_any("By", Fit::Truncate, |step| step.actor.as_ref());
    let mut parts = vec![
        hanging_indent("", &format!("{}: {}", incident.id, incident.sentence), max_width),
        steps.render(max_width),
    ];
    if !instances.is_empty() {
        let table = Table::new(instances)
            .column("Instance", Fit::Full, |instance| instance_label(&instance.project, &instance.name))
            .optional(&format!("Down {}", limit_word(incident)), Fit::Full, downtime_text)
            .optional("Went to", Fit::Full, |instance| instance.moved_to.as_ref())
            .column("Outcome", Fit::Wrap, |instance| &instance.sentence);
        parts.push(table.render(max_width));
    }
    let evidence =
        (!records.is_empty()).then_some("With `--format markdown` or `json`, this includes the evidence.");
    let notes =
        notes.iter().map(String::as_str).chain(evidence).map(|note| hanging_indent("* ", note, max_width));
    parts.push(notes.collect::<Vec<_>>().join("\n"));
    parts.join("\n\n")
}
