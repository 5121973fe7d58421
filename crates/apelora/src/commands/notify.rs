//! `apelora notify`: manages the targets of messages.

use std::path::Path;

use apelora_client::api::{NewTarget, Target, TargetKind, TestedTarget};
use serde_json::json;

use super::api_client::{self, block_on, print_result};
use crate::cli::{ClientArgs, NotifyAddArgs, NotifyCommand};
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::{print, print_message, terminal_width};
use crate::printable::printable;
use crate::prompt;
use crate::table::{Fit, Table};

const NO_TARGET: &str =
    "No notification target is configured. `apelora notify add --help` shows how to add one.";

pub(super) fn run(command: NotifyCommand, environment: EnvVars) -> Result<(), CommandError> {
    match command {
        NotifyCommand::Add(args) => add(args, environment),
        NotifyCommand::List(client) => {
            let (client, format) = api_client::create(client, environment)?;
            let targets = block_on(client.targets())?;
            print(format, &render(&targets.targets), &targets)
        }
        NotifyCommand::Remove { name, client } => {
            let (client, format) = api_client::create(client, environment)?;
            let removed = block_on(client.remove_target(&name))?;
            let dropped = match removed.dropped {
                0 => String::new(),
                1 => ", with 1 notification that waited for it".to_owned(),
                count => format!(", with {count} notifications that waited for it"),
            };
            print_result(format, &format!("The target {name} is removed{dropped}."), &removed)
        }
        NotifyCommand::Test { name, client } => test(name.as_deref(), client, environment),
    }
}

fn add(args: NotifyAddArgs, environment: EnvVars) -> Result<(), CommandError> {
    let NotifyAddArgs {
        kind,
        address,
        name,
        only_needs_person,
        secret_file,
        to,
        from,
        proxy,
        proxy_file,
        client,
    } = args;
    let (client, format) = api_client::create(client, environment)?;
    let is_pagerduty = kind == TargetKind::Pagerduty;
    let address = match address {
        Some(address) if address != "-" => address,
        // The server has the default.
        None if is_pagerduty => String::new(),
        _ => prompt::secret("Address")?,
    };
    let secret = match secret_file {
        Some(file) => Some(read_secret(&file, "--secret-file", "Secret")?),
        None if is_pagerduty => Some(prompt::secret("Routing key")?),
        None => None,
    };
    let target = NewTarget {
        name: name.unwrap_or_else(|| kind.as_str().to_owned()),
        kind,
        address,
        secret,
        proxy: proxy_file.map(|file| read_secret(&file, "--proxy-file", "Proxy")).transpose()?.or(proxy),
        from,
        to,
        only_needs_person,
        dedup_prefix: None,
    };
    let added = block_on(client.add_target(&target))?;
    if target.address.trim().to_ascii_lowercase().starts_with("http://") {
        print_message(
            "Note: this address has no TLS. Anybody on the way can read the address and the notifications.",
        );
    }
    let Target { name, host, .. } = &added;
    let next = if kind == TargetKind::Heartbeat {
        &format!("It is called every {} s while Apelora works", apelora_notify::HEARTBEAT_INTERVAL.as_secs())
    } else if is_pagerduty {
        "It gets an alert whenever action is required"
    } else {
        "A first notification is on its way"
    };
    let sentence = format!(
        "The target {name} at {host} is added. {next}; `apelora notify list` shows whether it arrives."
    );
    print_result(format, &sentence, &added)
}

/// Reads a secret from `file`, or from standard input if the file is `-`.
fn read_secret(file: &Path, option: &str, label: &str) -> Result<String, CommandError> {
    if file == Path::new("-") {
        return prompt::secret(label);
    }
    // The path is not repeated: it may be the secret itself, given by mistake.
    let text = apelora_text::read_file(file, prompt::ANSWER_MAX)
        .map_err(|error| CommandError::usage(format!("{option}: the file cannot be read: {error}")))?;
    Ok(text.trim_end_matches('\n').to_owned())
}

fn test(name: Option<&str>, client: ClientArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (client, format) = api_client::create(client, environment)?;
    let (targets, results) = block_on(async {
        let targets = client.targets().await?.targets;
        let names = name
            .map_or_else(|| targets.iter().map(|target| target.name.as_str()).collect(), |name| vec![name]);
        let mut results = Vec::new();
        for name in names {
            results.push(client.test_target(name).await?);
        }
        Ok((targets, results))
    })?;
    if results.is_empty() {
        return Err(CommandError::escaped("No notification target is configured; see how to add one:")
            .advising("apelora notify add --help"));
    }
    let line = |TestedTarget { name, delivered, answer }: &TestedTarget| {
        let kind =
            targets.iter().find(|target| target.name == *name).and_then(|target| target.kind.parse().ok());
        let caveat = match kind.filter(|_| *delivered) {
            Some(TargetKind::Teams) => ". Look in the channel: a workflow can still fail",
            Some(TargetKind::Pagerduty) => ". Resolve the test alert in PagerDuty",
            _ => "",
        };
        let outcome = if *delivered { "accepted" } else { "FAILED" };
        printable(&format!("{name}: {outcome}: {answer}{caveat}")).into_owned()
    };
    print(format, &results.iter().map(line).collect::<Vec<_>>().join("\n"), &json!({"results": results}))?;
    if results.iter().all(|result| result.delivered) { Ok(()) } else { Err(CommandError::AlreadyReported) }
}

fn render(targets: &[Target]) -> String {
    if targets.is_empty() {
        return NO_TARGET.to_owned();
    }
    let gets = |target: &Target| match target {
        _ if target.kind == TargetKind::Heartbeat.as_str() => "heartbeats",
        Target { only_needs_person: true, .. } => "what requires action",
        _ => "everything",
    };
    let state = |target: &Target| match (&target.error, &target.delivered_at) {
        (Some(error), _) => format!("{}: {error}", if target.failing { "FAILING" } else { "retrying" }),
        (None, Some(at)) => format!("ok, last at {at}"),
        (None, None) => "nothing sent yet".to_owned(),
    };
    Table::new(targets)
        .column("Name", Fit::Full, |target| &target.name)
        .column("Kind", Fit::Full, |target| &target.kind)
        .column("Host", Fit::Full, |target| &target.host)
        .column("Gets", Fit::Wrap, gets)
        .column("Waiting", Fit::Full, |target| target.waiting)
        .column("State", Fit::Wrap, state)
        .render(terminal_width())
}
