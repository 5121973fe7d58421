//! `apelora member work stop`: releases a power lock, and brings evacuated instances back.

use apelora_client::api::{MemberDetail, NetworkLease, PowerLock, ShortRefusal};
use apelora_client::{Client, ClientError, ReleaseOptions};
use apelora_fencing::MemberName;
use apelora_fencing::cluster_view::ListedStatus;
use apelora_status::foreign_text::shell_quote;
use apelora_verdict::evacuation::{RestoreMode, Survey};
use apelora_worker::IncusConfig;
use apelora_worker::evacuation::{EvacuationError, EvacuationOutcome, settle, survey};
use serde_json::json;

use super::instance_text::{InstanceReport, label};
use super::restore::{RestoreError, lack_of_room, restore};
use super::{Approval, ask_cluster, describe_locks, holds, paragraph, reopen_targets, warn};
use crate::advice;
use crate::cli::WorkStopArgs;
use crate::command_error::CommandError;
use crate::commands::{api_client, cluster_settings};
use crate::config::EnvVars;
use crate::output::{print, print_message};
use crate::printable::printable;
use crate::system::single_thread_runtime;

pub(super) fn run(args: WorkStopArgs, environment: EnvVars) -> Result<(), CommandError> {
    let WorkStopArgs { member, note, switch_off, evacuate, yes, incus, common } = args;
    let (client, format, cluster) = cluster_settings::create(common, incus, environment)?;
    let before = api_client::block_on(client.member(&member))?.member;
    let (name, quoted) = (MemberName::from(member.as_str()), shell_quote(&member));
    let locks: Vec<_> = before.work_locks().cloned().collect();
    // The command ends the locks of one person at most, so with several holders the member stays locked.
    let is_last_holder =
        locks.first().is_some_and(|first| locks.iter().all(|lock| lock.belongs_to(&first.asserted_by)));
    if is_last_holder && !switch_off {
        // A cluster that cannot be asked does not keep the lock. The restore reports that error.
        if (evacuate || locks.iter().any(|lock| lock.evacuated))
            && let Ok(incus) = cluster.load(&client)
            && let Err(busy @ EvacuationError::Busy(_)) =
                single_thread_runtime()?.block_on(settle(&incus, &name))
        {
            return Err(CommandError::escaped(format_args!("nothing was changed, because {busy}")));
        }
    }
    let released = api_client::block_on(async {
        let options = ReleaseOptions { note: note.as_deref().filter(|_| is_last_holder), switch_off };
        let mut result = release_locks(&client, &locks, options).await;
        if let Err(ClientError::Refused(refusal)) = &mut result
            && refusal.has_code(ShortRefusal::LOCKED_BY_OTHER)
        {
            let holders = Vec::from_iter(locks.iter().map(PowerLock::author)).join(" and ");
            refusal.short.cause = ShortRefusal::locked(&format!("{member} is locked by {holders}")).cause;
            // The server's advice releases one lock, but leaves the member evacuated.
            if is_last_holder {
                refusal.short.command = Some(advice::repeated_with("--note TEXT"));
            }
        }
        result
    })?;
    let mut text = if released.is_empty() {
        format!("{member} was not locked.")
    } else {
        format!("Released the power lock of {member}.")
    };
    // Read the member again: somebody may have begun or finished work in the meantime.
    let (after, holds) = api_client::block_on(async {
        let after = client.member(&member).await?;
        holds(&client, &after.member).await.map(|holds| (after, holds))
    })
    .map_err(|error| {
        CommandError::Failed(format!(
            "{} Other locks could not be read, so nothing was restored: {error}",
            printable(&text)
        ))
    })?;
    if !holds.is_empty() {
        text.push_str(&format!(
            " It is still held, so Apelora restarts no instance onto it: {}.",
            holds.join("; ")
        ));
    }
    let remaining: Vec<_> = after.member.work_locks().collect();
    // The leader's report may be missing, or date from before a failed restore.
    let is_evacuated = || {
        let current = cluster.load(&client).and_then(|incus| ask_cluster(survey(&incus, &name)));
        current.map_or(matches!(after.member.status, Some(ListedStatus::Moved(_))), |current| {
            current.is_evacuated
        })
    };
    let should_restore =
        evacuate || released.iter().any(|lock| lock.evacuated) || (locks.is_empty() && is_evacuated());
    let mut result = None;
    if let Some(others) = describe_locks(&remaining) {
        text.push_str(&format!(" It still {others}."));
        if should_restore && remaining.iter().all(|lock| lock.evacuated) {
            text.push_str(" It is not restored until that work ends.");
        } else if should_restore {
            text.push_str(&format!(
                " Whoever finishes last restores it with `apelora member work stop {quoted} --evacuate`."
            ));
        }
    } else {
        text.push_str(&format!(" {}", outlook(&after)));
        if should_restore {
            let restored = cluster.load(&client).map_err(RestoreError::NotRequested).and_then(|incus| {
                let approved = approve_restore(&client, &incus, &name, &holds, Approval::new(yes));
                restore(&incus, &approved.map_err(RestoreError::NotRequested)?, RestoreMode::Full)
            });
            result = Some(restored.map_err(|error| {
                CommandError::Failed(format!(
                    "{}\n{error}\nRun `incus cluster restore {quoted}` (LXD: `lxc`) on a member of the cluster, or \
                     repeat it:",
                    printable(&text)
                )).advising(format_args!("apelora member work stop {quoted} --evacuate"))
            })?);
        } else if after.member.is_evacuated() {
            text.push_str(" It is still evacuated. Unless it restores itself after a reboot, repeat this to restore it.");
        }
    }
    let (outcome, report) = result.unzip();
    let missing = report.as_ref().map(|report| report.lines(|found| !found.is_back())).unwrap_or_default();
    let is_one_down = report.as_ref().is_some_and(InstanceReport::is_one_down);
    let restored = outcome == Some(EvacuationOutcome::Done);
    text.push_str(match (outcome, missing.is_empty()) {
        (None, _) => "",
        (Some(EvacuationOutcome::Done), true) => " It is restored.",
        (Some(EvacuationOutcome::Done), false) => {
            " It is restored, but these instances are NOT back, and require action:"
        }
        (Some(EvacuationOutcome::Unchanged), true) => " It was not evacuated.",
        (Some(EvacuationOutcome::Unchanged), false) => {
            " It was not evacuated. So the cluster does NOT bring these back:"
        }
    });
    let json = json!({
        "member": member, "released": released.iter().map(|lock| &lock.entry_uuid).collect::<Vec<_>>(),
        "locked": !remaining.is_empty(), "restored": restored, "other_locks": remaining, "holds": holds,
        "instances": report.as_ref().map(InstanceReport::json),
    });
    let returned = report.filter(|_| restored).map(|report| report.returned()).unwrap_or_default();
    print(format, &paragraph(&[&[text], missing.as_slice(), returned.as_slice()].concat()), &json)?;
    if !missing.is_empty() && (restored || is_one_down) { Err(CommandError::AlreadyReported) } else { Ok(()) }
}

/// Says what follows for a member that nobody has locked. The leader has not judged it without the lock yet.
fn outlook(MemberDetail { member, leader, .. }: &MemberDetail) -> String {
    if member.is_shutting_down() && member.has_failed() {
        return format!(
            "It shut down cleanly, and is not listed as online yet. It is not powered off during its boot time. If it \
             hangs: `apelora member end-boot {}`.",
            shell_quote(&member.name)
        );
    }
    let sentence = if leader.dry_run == Some(true) {
        "Apelora is in a dry run, so it is not protected."
    } else if member.network_lease.as_ref().is_some_and(NetworkLease::is_barred) {
        "Its boot is barred: if it has power, it may now reboot at any moment, without a shutdown."
    } else if member.is_offline() && !member.fenced {
        "It is not Online, so it may be powered off at any moment. `apelora status` says what happens."
    } else {
        "`apelora status` says whether it is protected."
    };
    sentence.to_owned()
}

/// Returns what the restore will meet, if it may begin.
fn approve_restore(
    client: &Client,
    incus: &IncusConfig,
    member: &MemberName,
    holds: &[String],
    approval: Approval,
) -> Result<Survey, CommandError> {
    ask_cluster(reopen_targets(incus, member))?;
    let before = ask_cluster(survey(incus, member))?;
    if before.is_evacuated {
        if let Some(lack) = lack_of_room(client, incus, &before)? {
            return Err(CommandError::escaped(lack));
        }
        let endangered = Vec::from_iter(before.endangered_by_restore().into_iter().map(label));
        if !holds.is_empty() {
            warn(&format!(
                "{member} is held: {}. The restore puts its instances there all the same.",
                holds.join("; ")
            ));
        }
        if !holds.is_empty() || !endangered.is_empty() {
            approval.require(&format!("Restore {member}"), &endangered)?;
        }
        print_message(&printable(&format!("The cluster restores {member}.")));
    }
    Ok(before)
}

/// Releases the caller's own power locks, and returns them.
///
/// The server refuses other people's locks without a note. The note is sent only if the caller has no lock.
async fn release_locks<'l>(
    client: &Client,
    locks: &'l [PowerLock],
    options: ReleaseOptions<'_>,
) -> Result<Vec<&'l PowerLock>, ClientError> {
    let (mut released, mut first_refusal) = (Vec::new(), None);
    for lock in locks {
        match client
            .remove_entry(&lock.node_uuid, &lock.entry_uuid, ReleaseOptions { note: None, ..options })
            .await
        {
            Ok(()) => released.push(lock),
            Err(ClientError::Refused(refusal)) if refusal.status == 403 => {
                first_refusal = first_refusal.or(Some(refusal));
            }
            Err(other) => return Err(other),
        }
    }
    let Some(refusal) = first_refusal.filter(|_| released.is_empty()) else { return Ok(released) };
    if options.note.is_none() {
        return Err(ClientError::Refused(refusal));
    }
    for lock in locks {
        client.remove_entry(&lock.node_uuid, &lock.entry_uuid, options).await?;
    }
    Ok(locks.iter().collect())
}
