//! `apelora member move-back`: returns the instances that recoveries took away from a member.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use apelora_client::api::{MemberDetail, StoredProof};
use apelora_client::{Client, ClientError};
use apelora_fencing::MemberName;
use apelora_fencing::recovery::InstanceId;
use apelora_maintenance::entry_types::FAULT;
use apelora_verdict::move_back::{
    MoveBackHistory, MoveBackPlan, MoveBackRefusal, PastRestart, ReturnMethod, ReturningInstance,
};
use apelora_worker::IncusConfig;
use apelora_worker::move_back::{MoveBack, MoveBackError, ReturnOutcome};
use serde::Serialize;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{cluster_settings, free_memory};
use crate::cli::MoveBackArgs;
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::{print, print_message, terminal_width};
use crate::printable::printable;
use crate::prompt;
use crate::system::single_thread_runtime;
use crate::table::{Fit, Table};

/// How long to wait for the worker to notice a member that has just come back.
const WORKER_TIMEOUT: Duration = Duration::from_secs(15);

/// One instance in the plan or in the result.
#[derive(Serialize)]
struct InstanceLine<'a> {
    project: &'a str,
    name: &'a str,
    from: Option<&'a str>,
    /// `live_migrate`, `restart`, `move` or `leave`.
    action: &'static str,
    /// The code of the reason for `leave`.
    reason: Option<&'static str>,
    /// `returned`, `failed`, `needs_person` or `skipped`, once the plan was carried out.
    outcome: Option<&'static str>,
    sentence: String,
}

pub(super) fn run(args: MoveBackArgs, environment: EnvVars) -> Result<(), CommandError> {
    let MoveBackArgs { member, dry_run, yes, incus, common } = args;
    if !dry_run && !yes && !io::stdin().is_terminal() {
        return Err(CommandError::usage(
            "standard input is not a terminal; see the plan with --dry-run, and carry it out with --yes",
        ));
    }
    let (client, format, settings) = cluster_settings::create(common, incus, environment)?;
    let incus = settings.load(&client)?;
    let mut cluster = MoveBack::new(&incus, member.as_str().into()).map_err(CommandError::usage)?;
    let runtime = single_thread_runtime()?;
    let plan = runtime.block_on(make_plan(&client, &incus, &mut cluster, &member))?;
    let mut lines = plan_lines(&plan);
    let count = plan.batches.iter().flatten().count();
    let mut summary = match count {
        0 if lines.is_empty() => format!("No failover has taken an instance away from {member}."),
        0 => format!("Nothing is moved to {member}."),
        _ => format!("{} would return to {member}, in this order.", instances(count)),
    };
    let mut returned = 0;
    if !dry_run && count > 0 {
        print_message(&format!("{}\n", render(&summary, &lines, "Plan")));
        if !yes {
            if !matches!(prompt::ask("Move them back? [y/N]")?.trim(), "y" | "Y" | "yes") {
                return Err(CommandError::Failed("nothing was moved".to_owned()));
            }
            // The question may have been open for a long time.
            if runtime.block_on(make_plan(&client, &incus, &mut cluster, &member))?.batches != plan.batches {
                return Err(CommandError::Failed(
                    "nothing was moved, because the plan has changed meanwhile: repeat this".to_owned(),
                ));
            }
        }
        let outcomes = runtime.block_on(run_until_interrupted(&mut cluster, &plan))?;
        returned = outcomes.iter().filter(|outcome| **outcome == ReturnOutcome::Returned).count();
        for (line, outcome) in lines.iter_mut().zip(&outcomes) {
            let (code, sentence) = describe(outcome);
            (line.outcome, line.sentence) = (Some(code), sentence);
        }
        summary = format!("{returned} of {} returned to {member}.", instances(count));
    }
    let json = json!({ "member": member, "dry_run": dry_run, "returned": returned, "instances": lines });
    print(format, &render(&summary, &lines, if dry_run { "Plan" } else { "Result" }), &json)?;
    if dry_run || returned == count { Ok(()) } else { Err(CommandError::AlreadyReported) }
}

async fn make_plan(
    client: &Client,
    incus: &IncusConfig,
    cluster: &mut MoveBack,
    member: &str,
) -> Result<MoveBackPlan, CommandError> {
    let deadline = Instant::now() + WORKER_TIMEOUT;
    loop {
        let free = free_memory::read(client, incus, &[member.into()].into()).await?.into_values().next();
        match cluster.plan(&MoveBackHistory { free, ..read_history(client, member).await? }).await {
            Err(MoveBackError::Refused(
                MoveBackRefusal::StillProvenOff(_) | MoveBackRefusal::UptimeUnknown(_),
            )) if Instant::now() < deadline => {
                sleep(Duration::from_secs(1)).await;
            }
            result => return result.map_err(CommandError::escaped),
        }
    }
}

/// Reads the restarts of `member`, and of every member that its instances may have reached through them.
async fn read_history(client: &Client, member: &str) -> Result<MoveBackHistory, ClientError> {
    let detail = client.member(member).await?;
    let read_at = Instant::now();
    let mut maintenance = Vec::new();
    if let Some(node) = &detail.member.node_uuid {
        // The worker releases the `fault` entry by itself, soon after the member is back.
        for entry in client.entries(node).await?.into_iter().filter(|entry| entry.entry_type != FAULT) {
            let reason = entry.reason.map(|reason| format!(": {reason}")).unwrap_or_default();
            maintenance.push(format!("{}{reason}", entry.entry_type));
        }
    }
    let mut restarts = past_restarts(&detail);
    let mut visited = BTreeSet::from([MemberName::from(member)]);
    while let Some(target) = restarts.iter().filter_map(|r| r.target.clone()).find(|t| !visited.contains(t)) {
        match client.member(target.as_str()).await {
            Ok(other) => restarts.extend(past_restarts(&other)),
            Err(ClientError::Refused(refusal)) if refusal.status == 404 => {}
            Err(error) => return Err(error),
        }
        visited.insert(target);
    }
    let proof = detail.proofs.iter().find(|proof| proof.recovery_started).or(detail.proofs.first());
    Ok(MoveBackHistory {
        free: None,
        member: member.into(),
        fenced: detail.member.fenced,
        maintenance,
        proof_age: proof.and_then(age).map(|age| age.saturating_add(read_at.elapsed())),
        restarts,
    })
}

fn age(proof: &StoredProof) -> Option<Duration> {
    Duration::try_from_secs_f64(proof.age_secs).ok()
}

fn past_restarts(detail: &MemberDetail) -> Vec<PastRestart> {
    let restarts = detail.instances.iter().filter_map(|instance| {
        let recovery = instance.recovery.as_ref()?;
        Some(PastRestart {
            member: detail.member.name.as_str().into(),
            instance: InstanceId::new(&instance.project, &instance.name),
            step: Some(recovery.step),
            target: recovery.target.as_deref().map(MemberName::from),
            proof_age: detail
                .proofs
                .iter()
                .find(|proof| proof.incarnation == recovery.incarnation)
                .and_then(age),
        })
    });
    restarts.collect()
}

/// Carries out the plan. The first signal ends it after the current batch, a second Ctrl-C at once.
async fn run_until_interrupted(
    cluster: &mut MoveBack,
    plan: &MoveBackPlan,
) -> Result<Vec<ReturnOutcome>, CommandError> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let (interrupted, receiver) = watch::channel(false);
    let signals = async {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
        interrupted.send_replace(true);
        print_message(
            "Finishing the current move first. Another Ctrl-C ends at once, and may leave it stopped.",
        );
        interrupt.recv().await;
    };
    let announce = |batch: &[ReturningInstance]| {
        let names: Vec<_> = batch.iter().map(|planned| planned.instance.to_string()).collect();
        print_message(&format!("Moving {}.", printable(&names.join(", "))));
    };
    tokio::select! {
        outcomes = cluster.run(plan, receiver, announce) => Ok(outcomes),
        () = signals => Err(CommandError::Failed(
            "ended in the middle of the move named last: look with `incus list` (LXD: `lxc`), and start what should run".to_owned(),
        )),
    }
}

/// Lists the instances that return, in order, and then those that are left.
fn plan_lines(plan: &MoveBackPlan) -> Vec<InstanceLine<'_>> {
    let returning = plan.batches.iter().flat_map(|batch| {
        batch.iter().map(|planned| {
            let method = match planned.method {
                ReturnMethod::LiveMigrate => "live-migrate; it keeps running",
                ReturnMethod::Restart => "stop, move and start",
                ReturnMethod::Move => "move; it stays stopped",
            };
            let others = batch.iter().filter(|other| other.instance != planned.instance);
            let others: Vec<_> = others.map(|other| other.instance.to_string()).collect();
            let together = if others.is_empty() {
                String::new()
            } else {
                format!(" (together with {})", others.join(", "))
            };
            InstanceLine {
                project: &planned.instance.project,
                name: &planned.instance.name,
                from: Some(planned.from.as_str()),
                action: planned.method.into(),
                reason: None,
                outcome: None,
                sentence: format!("{method}{together}"),
            }
        })
    });
    let left = plan.left.iter().map(|left| InstanceLine {
        project: &left.instance.project,
        name: &left.instance.name,
        from: left.location.as_ref().map(MemberName::as_str),
        action: "leave",
        reason: Some((&left.reason).into()),
        outcome: None,
        sentence: format!("not moved: {}", left.reason),
    });
    returning.chain(left).collect()
}

/// Returns the code and the sentence for an outcome.
fn describe(outcome: &ReturnOutcome) -> (&'static str, String) {
    match outcome {
        ReturnOutcome::Returned => ("returned", "returned".to_owned()),
        ReturnOutcome::Failed(why) => ("failed", format!("FAILED: {why}")),
        ReturnOutcome::NeedsPerson(why) => (
            "needs_person",
            format!(
                "ACTION REQUIRED: {why}. Look with `incus list` (LXD: `lxc`), and start it if it should run"
            ),
        ),
        ReturnOutcome::Skipped => ("skipped", "not moved: the command was interrupted".to_owned()),
    }
}

fn instances(count: usize) -> String {
    if count == 1 { "1 instance".to_owned() } else { format!("{count} instances") }
}

fn render(summary: &str, lines: &[InstanceLine<'_>], heading: &str) -> String {
    let summary = printable(summary);
    if lines.is_empty() {
        return summary.into_owned();
    }
    let table = Table::new(lines)
        .column("Instance", Fit::Full, |line| format!("{}/{}", line.project, line.name))
        .optional("From", Fit::Full, |line| line.from)
        .column(heading, Fit::Wrap, |line| &line.sentence);
    format!("{summary}\n\n{}", table.render(terminal_width()))
}
