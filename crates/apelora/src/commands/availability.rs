//! Implements `apelora availability`.

use apelora_client::api::{Availability, Downtimes};
use apelora_incidents::availability_sentences;
use apelora_status::text::instance_label;
use apelora_status::time::format_downtime;

use super::api_client;
use super::audit::escape_for_terminal;
use crate::cli::{AvailabilityArgs, AvailabilityFormat, ClientArgs, OutputArgs};
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::{Format, print, print_raw, terminal_width};
use crate::printable::short_time;
use crate::table::{Fit, Table, hanging_indent};

pub(super) fn run(args: AvailabilityArgs, environment: EnvVars) -> Result<(), CommandError> {
    let output = OutputArgs {
        format: if args.format == AvailabilityFormat::Json { Format::Json } else { Format::Text },
    };
    let (client, format) = api_client::create(ClientArgs { config: args.config, output }, environment)?;
    if args.format == AvailabilityFormat::Csv {
        return print_raw(&escape_for_terminal(&api_client::block_on(client.availability_csv(args.days))?));
    }
    let availability = api_client::block_on(client.availability())?;
    print(format, &render(&availability, args.days, terminal_width()), &availability)
}

fn render(all: &Availability, days: u16, max_width: Option<usize>) -> String {
    let (Some(since), Some(period)) =
        (&all.known_since, all.periods.iter().find(|period| period.days == days))
    else {
        return "No downtime is known: no worker has recorded any time yet.".to_owned();
    };
    let mut text = format!(
        "{} Of the last {days} days, Apelora monitored {}",
        availability_sentences(all, period),
        format_downtime(period.watched_secs)
    );
    if period.not_watched_secs > 0 {
        text += &format!(", and was not monitoring for {}", format_downtime(period.not_watched_secs));
    }
    if period.unknown_secs > 0 {
        text += &format!(". Nothing is known about the time before {} UTC", short_time(since));
    }
    text += ". Each known downtime is an upper limit, but the count ends when an instance is left stopped.";
    let tables = [("Instance", &all.instances), ("Server", &all.servers)]
        .into_iter()
        .filter(|(_, rows)| !rows.is_empty());
    let tables = tables.map(|(kind, rows)| table(kind, rows, days, max_width));
    std::iter::once(hanging_indent("", &text, max_width)).chain(tables).collect::<Vec<_>>().join("\n\n")
}

/// Formats one row for each server or instance, the longest downtime first.
fn table(kind: &str, all: &[Downtimes], days: u16, max_width: Option<usize>) -> String {
    let rows = Downtimes::worst_first(all, days);
    let time = |secs| (secs > 0).then(|| format_downtime(secs));
    Table::new(&rows)
        .column(kind, Fit::Full, |(one, _)| {
            instance_label(one.project.as_deref().unwrap_or("default"), &one.name)
        })
        .optional("Unplanned", Fit::Full, |(_, downtime)| time(downtime.unplanned_secs))
        .optional("Planned", Fit::Full, |(_, downtime)| time(downtime.planned_secs))
        .column("Times down", Fit::Full, |(_, downtime)| downtime.outages)
        .if_any("Now", Fit::Full, |(one, _)| one.still_label())
        .render(max_width)
}
