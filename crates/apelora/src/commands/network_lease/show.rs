//! `network-lease show`: each member's valve, as the agents report it.

use std::net::IpAddr;

use apelora_fencing::network_lease::unanswered_addresses;
use apelora_lease::roster::Member;
use apelora_lease::{Phase, Roster, Round, Standing, Valve};
use apelora_status::text::ValveText as _;
use apelora_worker::network_lease::read_roster;
use serde::Serialize;
use serde_json::{Value, json};

use crate::command_error::CommandError;
use crate::config::{EnvVars, Installation};
use crate::output::{Format, print, terminal_width};
use crate::sharing::network_lease::FILE;
use crate::table::{Fit, Table, hanging_indent};

/// One member.
#[derive(Serialize)]
struct Row<'a> {
    name: &'a str,
    addresses: &'a [IpAddr],
    /// `None` if its agent does not answer.
    valve: Option<Valve>,
    standing: &'static str,
    is_protected: bool,
    hindrance: Option<&'a str>,
    unheard: Vec<&'a str>,
    barred_by: Vec<&'a str>,
    unanswered_addresses: Vec<IpAddr>,
    is_rolled_back: bool,
}

/// Names the state of a valve as the leader reports it.
pub(in crate::commands) fn reported_valve(valve: Option<Valve>) -> String {
    valve.map_or("no answer", Valve::text).to_owned()
}

pub(super) fn run(format: Format, environment: &EnvVars) -> Result<(), CommandError> {
    let roster = read_roster(&Installation::new(environment).file(FILE)).map_err(CommandError::escaped)?;
    let active = roster.as_ref().filter(|roster| roster.phase != Phase::Off);
    let round = active.map(super::ask).transpose()?;
    let (text, json) = render(roster.as_ref(), round.as_ref(), terminal_width());
    print(format, &text, &json)
}

/// Returns the output as text and as JSON. `round` is `None` while the lease is off.
pub(in crate::commands) fn render(
    roster: Option<&Roster>,
    round: Option<&Round>,
    width: Option<usize>,
) -> (String, Value) {
    let active = roster.filter(|_| round.is_some());
    let rows = active.zip(round).map(|(roster, round)| rows(roster, round)).unwrap_or_default();
    let json = json!({
        "phase": roster.map(|it| it.phase), "generation": roster.map(|it| it.generation),
        "port": active.map(|it| it.port), "open_ports": active.map_or(&[][..], |it| &it.open_ports), "members": rows,
    });
    let mut text = hanging_indent("", &headline(roster), width);
    if !rows.is_empty() {
        let table = Table::new(&rows)
            .column("Member", Fit::Full, |row| row.name)
            .column("Addresses", Fit::Wrap, |row| joined(row.addresses))
            .column("Valve", Fit::Full, |row| row.valve.map_or("no answer", Valve::text))
            .column("Its peers say", Fit::Full, |row| row.standing.replace('_', " "))
            .if_any("Notes", Fit::Wrap, notes);
        text += &format!("\n\n{}", table.render(width));
    }
    (text, json)
}

fn headline(roster: Option<&Roster>) -> String {
    const OFF: &str = "The network lease is disabled. To enable it, run `apelora network-lease enable`.";
    let roster = match roster {
        Some(roster) if roster.phase == Phase::Off => return OFF.to_owned(),
        Some(roster) => roster,
        None => {
            return format!(
                "{OFF} This goes by this host's files; on a host that has not joined, see `apelora status`."
            );
        }
    };
    let state = match roster.phase {
        Phase::On => "is on",
        _ => {
            "is being changed, and protects nobody. If that command was interrupted, repeat `apelora network-lease \
             enable` or `apelora network-lease disable`"
        }
    };
    let open = match joined(&roster.open_ports) {
        none if none.is_empty() => none,
        ports => format!(" These ports pass a closed valve too: {ports}."),
    };
    format!("The network lease {state}. It uses the UDP port {}.{open}", roster.port)
}

fn rows<'a>(roster: &'a Roster, round: &'a Round) -> Vec<Row<'a>> {
    let row = |Member { name, addresses }: &'a Member| Row {
        name,
        addresses,
        valve: round.report(name).map(|report| report.valve),
        standing: match round.standing(name) {
            Standing::Released => "released",
            Standing::Unknown => "unknown",
            Standing::Armed(_) => "armed",
            Standing::Barred(_) => "barred",
            Standing::CutOff => "cut_off",
        },
        is_protected: round.is_protected(name),
        hindrance: round.report(name).and_then(|report| report.hindrance.as_deref()),
        unheard: round.unheard_by(name).collect(),
        barred_by: round.barred_by(name).collect(),
        unanswered_addresses: unanswered_addresses(round, name),
        is_rolled_back: round.is_rolled_back(name),
    };
    roster.members.iter().map(row).collect()
}

fn notes(row: &Row<'_>) -> Option<String> {
    let notes = [
        (!row.barred_by.is_empty()).then(|| format!("barred by {}", joined(&row.barred_by))),
        row.valve.is_none().then(|| {
            "unless it is off, look at its firewall and `systemctl status apelora-lease`".to_owned()
        }),
        row.is_rolled_back.then(|| "its system disk was rolled back".to_owned()),
        (row.is_rolled_back || row.valve == Some(Valve::NotEnrolled))
            .then(|| "run `apelora network-lease enable`".to_owned()),
        (!row.unanswered_addresses.is_empty())
            .then(|| format!("no answer at {}", joined(&row.unanswered_addresses))),
        row.hindrance.map(|hindrance| format!("cannot arm: {hindrance}")),
        (!row.unheard.is_empty()).then(|| format!("does not hear {}", joined(&row.unheard))),
    ];
    notes.into_iter().flatten().reduce(|all, note| format!("{all}; {note}"))
}

fn joined(items: &[impl ToString]) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
