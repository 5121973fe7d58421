//! `apelora demo break|hang|cut|heal|shell` and `network-lease show`: requests to a running demo.

use std::ffi::OsString;

use apelora_demo::control::{ControlRequest, ControlResponse, DemoEvent, send, socket_folder};
use apelora_demo::{DemoCluster, RunningDemo};
use serde::{Deserialize, Serialize};

use crate::cli::{DemoCommand, DemoMemberArgs};
use crate::command_error::CommandError;
use crate::commands::network_lease::show;
use crate::output::{Format, print_message, print_raw, terminal_width};
use crate::printable::printable;

const NO_LEASE: &str = "The network lease is disabled. `apelora demo --network-lease` starts a demo with it.";

/// What a command asks of the demo.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Request {
    Simulate(ControlRequest),
    ShowLease { format: Format, width: Option<usize> },
}

pub(super) fn run(command: DemoCommand, environment: &[(OsString, OsString)]) -> Result<(), CommandError> {
    let (event, DemoMemberArgs { member, demo }) = match command {
        DemoCommand::Break(args) if args.with_bmc => (DemoEvent::LosePowerWithBmc, args.target),
        DemoCommand::Break(args) => {
            (if args.lose_power { DemoEvent::LosePower } else { DemoEvent::Break }, args.target)
        }
        DemoCommand::Hang(target) => (DemoEvent::Hang, target),
        DemoCommand::Cut(args) => {
            (if args.with_bmc { DemoEvent::CutWithBmc } else { DemoEvent::Cut }, args.target)
        }
        DemoCommand::Heal(target) => (DemoEvent::Heal, target),
        DemoCommand::Shell { demo } => {
            return Err(RunningDemo::find(demo, environment)?.shell(environment.to_vec(), print_message));
        }
    };
    ask(demo, &Request::Simulate(ControlRequest { event, member }), environment)
}

/// Runs `network-lease show` on the simulated agents of `demo`.
pub(in crate::commands) fn show_lease(
    demo: &RunningDemo,
    format: Format,
    environment: &[(OsString, OsString)],
) -> Result<(), CommandError> {
    let port = demo.url().rsplit(':').next().and_then(|port| port.parse().ok());
    ask(port, &Request::ShowLease { format, width: terminal_width() }, environment)
}

/// Prints the answer of the demo at `port`.
fn ask(
    port: Option<u16>,
    request: &Request,
    environment: &[(OsString, OsString)],
) -> Result<(), CommandError> {
    let folder = socket_folder(environment, &std::env::temp_dir());
    match send(&folder, port, request).map_err(|e| CommandError::from_error(&e))? {
        ControlResponse::Done(text) => {
            print_raw(&format!("{}\n", Vec::from_iter(text.lines().map(printable)).join("\n")))
        }
        ControlResponse::Refused(error) => Err(CommandError::escaped(error)),
    }
}

/// Answers a request, inside the demo.
pub(super) fn answer(cluster: &DemoCluster, request: &Request) -> ControlResponse {
    match request {
        Request::Simulate(request) => cluster.handle(request),
        Request::ShowLease { format, width } => {
            let (roster, round) = cluster.lease_reports().unzip();
            let (text, json) = show::render(roster, round.as_ref(), *width);
            ControlResponse::Done(match format {
                Format::Json => format!("{json:#}"),
                Format::Text if roster.is_none() => NO_LEASE.to_owned(),
                Format::Text => text,
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_demo_shows_which_of_its_agents_answer() {
        let folder = tempfile::tempdir().unwrap();
        let (events, _sentences) = tokio::sync::mpsc::unbounded_channel();
        let cluster =
            DemoCluster::start(folder.path(), 7, std::time::Duration::ZERO, true, events).await.unwrap();
        let said = |line: &str| format!("{:?}", answer(&cluster, &serde_json::from_str(line).unwrap()));
        said(r#"{"event": "hang", "member": "s2"}"#);
        let text = said(r#"{"format": "Text", "width": null}"#);
        assert!(text.contains("lease is on") && text.matches("no answer").count() == 1, "{text}");
    }
}
