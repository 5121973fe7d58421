//! Waits until members have released their leases, for the commands after which a person pulls cables.

use std::time::Duration;

use apelora_client::Client;
use apelora_client::api::{Member, Members, NetworkLease};
use tokio::time::{Instant, sleep};

/// How long the agents may take. That covers three of the leader's slowest passes.
const WAIT: Duration = Duration::from_secs(30);
/// How long a barred agent may take to confirm that it does not reboot. An older one never does.
const FAILED_WAIT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A pass that has ended sooner after the wish may have read the database before it.
const PASS_MARGIN: Duration = Duration::from_secs(2);

/// Waits for `only` and the members that need locked peers, or else for all members.
///
/// Call it once the wish is stored. It returns at once while the lease is off.
///
/// Unless the lease `is_known_on`, members that cannot be listed are no error.
///
/// Returns a warning about members that have failed or are barred, and so cannot release.
///
/// # Errors
/// Says what has not happened, and what to do.
pub(in crate::commands) async fn confirmed(
    client: &Client,
    only: Option<&str>,
    is_known_on: bool,
) -> Result<Option<String>, String> {
    let start = Instant::now();
    loop {
        let waited = start.elapsed();
        let list = client.members().await;
        let cause = match list.as_ref().map(|list| unconfirmed(list, only, waited)) {
            Ok((failed, running)) if running.is_empty() => {
                // Only a pass that knows of the lock shows who needs the locked member.
                let is_settled = list.as_ref().is_ok_and(|list| is_fresh(list, waited))
                    && !failed.iter().any(|member| may_still_postpone(member));
                if failed.is_empty() || is_settled || waited >= FAILED_WAIT {
                    return Ok(warning(&failed));
                }
                sleep(POLL_INTERVAL).await;
                continue;
            }
            Ok((_, running)) => {
                format!("the release of {} from the network lease is not confirmed", names(&running))
            }
            Err(_) if !is_known_on && waited < POLL_INTERVAL => return Ok(None),
            Err(error) => format!("the release from the network lease cannot be checked ({error})"),
        };
        if waited >= WAIT {
            return Err(format!(
                "{cause} after {} s. DO NOT PULL CABLES YET: a member that is still armed stops sending without its peers. \
                 Your wish is stored. `apelora status` and `apelora network-lease show` say what is in the way; then \
                 repeat this command",
                WAIT.as_secs()
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The members concerned whose release no pass has seen in the `waited` time since the wish: failed ones, and others.
fn unconfirmed<'a>(
    list: &'a Members,
    only: Option<&str>,
    waited: Duration,
) -> (Vec<&'a Member>, Vec<&'a Member>) {
    let is_concerned = |member: &&Member| {
        let needs_locked_peers = member.network_lease.as_ref().is_some_and(|it| it.needs_locked_peers);
        only.is_none_or(|name| name == member.name || (needs_locked_peers && !has_failed(member)))
    };
    let is_fresh = is_fresh(list, waited);
    let concerned = list.members.iter().filter(is_concerned);
    let armed = concerned
        .filter(|member| member.network_lease.as_ref().is_some_and(|it| !(it.is_released && is_fresh)));
    armed.partition(|member| has_failed(member))
}

/// Whether the leader's latest pass began after the wish, which was stored `waited` ago.
fn is_fresh(list: &Members, waited: Duration) -> bool {
    list.leader.pass_age_secs.is_some_and(|age| age + PASS_MARGIN.as_secs_f64() <= waited.as_secs_f64())
}

fn has_failed(member: &Member) -> bool {
    let cannot_release =
        |lease: &NetworkLease| lease.is_barred() || (lease.valve.is_none() && member.is_offline());
    member.fenced || member.network_lease.as_ref().is_some_and(cannot_release)
}

fn may_still_postpone(member: &Member) -> bool {
    member
        .network_lease
        .as_ref()
        .is_some_and(|it| it.is_barred() && it.valve.is_some() && !it.is_reboot_postponed)
}

/// Says which members were not released, and what each barred one will do.
fn warning(failed: &[&Member]) -> Option<String> {
    let reboot = |member: &&Member| {
        let (name, lease) = (&member.name, member.network_lease.as_ref().filter(|it| it.is_barred())?);
        Some(if lease.is_reboot_postponed {
            format!(" {name}: {}.", lease.clause)
        } else if lease.tells_reboot() {
            format!(" WARNING: this could not stop the reboot of {name}: {}.", lease.clause)
        } else {
            format!(
                " WARNING: this could not stop a reboot of {name}, because its agent is unreachable. If {name} has \
                 already learned that it is barred, it reboots within three minutes, without a shutdown. Otherwise \
                 its reboot is postponed."
            )
        })
    };
    (!failed.is_empty()).then(|| {
        format!(
            "NOT confirmed: the release of {} from the network lease. A member that has failed cannot release. If it \
             still runs, its valve is closed, or closes soon.{}",
            names(failed),
            failed.iter().filter_map(reboot).collect::<String>()
        )
    })
}

fn names(members: &[&Member]) -> String {
    Vec::from_iter(members.iter().map(|member| member.name.as_str())).join(", ")
}
