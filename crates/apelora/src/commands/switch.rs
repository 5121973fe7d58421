//! Implements `apelora enable` and `apelora disable`.

use std::time::Duration;

use apelora_client::api::{Finding, FindingCode, Leader, LeaderState, Passing, Status, Switch};
use apelora_client::{Client, ClientError};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::network_lease::release;
use super::{api_client, status};
use crate::cli::SwitchArgs;
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::{print, terminal_width};
use crate::table::hanging_indent;

/// How long `enable` waits for the leader. That covers three of the slowest passes.
const WAIT: Duration = Duration::from_secs(30);
/// The time between two looks at the leader.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The result of `enable`.
#[derive(Serialize)]
struct Enabled {
    #[serde(flatten)]
    switch: Switch,
    /// Whether a leader has said that it acts.
    leader_follows: bool,
    status: Status,
}

/// The result of `disable`.
#[derive(Serialize)]
struct Disabled {
    #[serde(flatten)]
    switch: Switch,
    /// Whether no member is armed in the network lease any more.
    is_released: bool,
    /// `None` if the verdict cannot be read.
    status: Option<Status>,
}

pub(super) fn enable(args: SwitchArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (client, format) = api_client::create(args.common, environment)?;
    let (pages, outcome) = api_client::block_on(async {
        let switch = client.set_enabled(true, args.reason.as_deref()).await?;
        Ok((client.pages_url().await?, await_leader(&client, switch).await))
    })?;
    let enabled = outcome.map_err(|error| {
        CommandError::Failed(format!("HA is enabled, but the status cannot be read: {error}"))
    })?;
    let first = match (enabled.leader_follows, enabled.switch.changed) {
        (true, true) => "HA is enabled.",
        (true, false) => "HA was enabled already.",
        (false, _) => "HA is enabled, but no leading worker follows yet, so nothing is powered off.",
    };
    let text = format!(
        "{}\n\n{}",
        render(first, &enabled.switch),
        status::render(&enabled.status, &pages, terminal_width())
    );
    print(format, &text, &enabled)?;
    if enabled.leader_follows { Ok(()) } else { Err(CommandError::AlreadyReported) }
}

pub(super) fn disable(args: SwitchArgs, environment: EnvVars) -> Result<(), CommandError> {
    let (client, format) = api_client::create(args.common, environment)?;
    let (switch, released, status) = api_client::block_on(async {
        let switch = client.set_enabled(false, args.reason.as_deref()).await?;
        let released = release::confirmed(&client, None, switch.has_network_lease).await;
        Ok((switch, released, status::read(&client).await))
    })?;
    let first = format!(
        "HA {}{}",
        if switch.changed { "is disabled" } else { "was disabled already" },
        match released {
            Ok(_) =>
                ". Until `apelora enable`, no power-off and no restart begins, and a failure requires manual action.",
            Err(_) => ", but members may still be armed.",
        }
    );
    let verdict = match &status {
        Ok((status, pages)) => status::render(status, pages, terminal_width()),
        Err(error) => hanging_indent("", &format!("The status cannot be read: {error}"), terminal_width()),
    };
    let warning =
        released.iter().flatten().map(|line| format!("\n{}", hanging_indent("", line, terminal_width())));
    let text = format!("{}{}\n\n{verdict}", render(&first, &switch), warning.collect::<String>());
    let status = status.ok().map(|(status, _)| status);
    print(format, &text, &Disabled { switch, is_released: released == Ok(None), status })?;
    released.map(drop).map_err(CommandError::escaped)
}

/// Waits until the leader acts, unless it never will. Then reads the verdict.
async fn await_leader(client: &Client, switch: Switch) -> Result<Enabled, ClientError> {
    let never = switch.not_following.iter().any(|worker| worker.leads);
    let deadline = Instant::now() + WAIT;
    let mut leader_follows = false;
    while !never && Instant::now() < deadline {
        leader_follows = acts(&client.members().await?.leader);
        if leader_follows {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    let mut status = client.status().await?;
    while leader_follows && is_settling(&status.findings) && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        status = client.status().await?;
    }
    Ok(Enabled { switch, leader_follows, status })
}

/// Whether the workers have not caught up with the commands just before: new BMCs, a new roster, or the arming.
fn is_settling(findings: &[Finding]) -> bool {
    let is_unrelated = |it: &Finding| {
        let codes = [FindingCode::UnmanagedNic, FindingCode::AllImmovable, FindingCode::NoExclusiveLock];
        codes.into_iter().any(|code| it.code == code)
    };
    let is_held_up = findings.iter().any(|it| it.needs_person && !is_unrelated(it));
    findings
        .iter()
        .any(|it| it.code == FindingCode::RosterChanging || (it.passing() == Passing::AtStart && !is_held_up))
}

/// Whether the present leader has reported that it is in no dry run.
fn acts(leader: &Leader) -> bool {
    leader.state == LeaderState::Leading
        && leader.current
        && leader.status_epoch == leader.epoch
        && leader.dry_run == Some(false)
}

fn render(first: &str, switch: &Switch) -> String {
    let others = switch.not_following.iter().map(|worker| worker.sentence.as_str());
    let lines = std::iter::once(first).chain(others).map(|line| hanging_indent("", line, terminal_width()));
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use apelora_client::api::Level;

    use super::*;

    #[test]
    fn enable_waits_for_a_new_roster_and_for_the_arming_beside_unmanaged_nics() {
        let finding = |code: &str| Finding {
            code: code.into(),
            level: Level::AtRisk,
            needs_person: code != "arming",
            members: Vec::new(),
            sentence: String::new(),
            command: None,
            advice: None,
        };
        for (codes, waits) in [
            ("arming", true),
            ("arming unmanaged_nic", true),
            ("arming no_exclusive_lock", true),
            ("roster_changing not_armed", true),
            ("unmanaged_nic", false),
            ("arming not_mapped", false),
        ] {
            assert_eq!(is_settling(&Vec::from_iter(codes.split(' ').map(finding))), waits, "{codes}");
        }
    }
}
