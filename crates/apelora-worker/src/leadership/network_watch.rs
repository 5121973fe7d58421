//! Collects evidence for the [`apelora_leader::NetworkWatch`] while the regular member lists are missing.

use std::sync::Arc;
use std::time::Duration;

use apelora_store::GaleraComponent;
use tokio::sync::watch;
use tokio::time::sleep;

use super::cluster::read_cluster;
use super::context::WorkerContext;
use super::database::timed_read;
use super::self_report::ElectionState;
use crate::shared_state::lock;

const INTERVAL: Duration = Duration::from_secs(2);
/// The age of the evidence at which the database is asked for its quorum. A leader's passes come more often.
const QUORUM_AFTER: Duration = Duration::from_secs(6);
/// The age at which a standby reads the member list. Its reports do so more often, unless the database holds them up.
const LIST_AFTER: Duration = Duration::from_secs(12);

/// Runs until `stop` becomes true.
pub(super) async fn run(
    context: Arc<WorkerContext>,
    state: watch::Receiver<ElectionState>,
    mut stop: watch::Receiver<bool>,
) {
    let collect = async {
        loop {
            sleep(INTERVAL).await;
            let age = lock(&context.network).evidence_age(context.clock.boot());
            if age < QUORUM_AFTER {
                continue;
            }
            let component = timed_read(INTERVAL, context.database.galera_component()).await.ok().flatten();
            let is_member = |host: &str| context.cluster.member_at(host).is_some();
            let is_leading = state.borrow().is_leading;
            match component.and_then(|component| quorum_on_cluster_network(&component, is_member)) {
                Some(has_quorum) => lock(&context.network).observe_quorum(context.clock.boot(), has_quorum),
                None if age >= LIST_AFTER && !is_leading => drop(read_cluster(&context).await),
                None => {}
            }
        }
    };
    tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => {}
        () = collect => {}
    }
}

/// Whether the database has its quorum; `None` if that says nothing about the cluster's network.
fn quorum_on_cluster_network(component: &GaleraComponent, is_member: impl Fn(&str) -> bool) -> Option<bool> {
    // A host name may resolve to another network of the member.
    let is_on_network = |host: &String| host.parse::<std::net::IpAddr>().is_ok() && is_member(host);
    let is_alone = component.is_primary && component.size < 2;
    (component.hosts.iter().all(is_on_network) && !is_alone).then_some(component.is_primary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_quorum_over_the_members_addresses_is_evidence() {
        for (hosts, is_primary, size, expected) in [
            ("10.0.0.1 10.0.0.2 10.0.0.3", true, 2, Some(true)),
            ("10.0.0.1 10.0.0.2 10.0.0.3", false, 1, Some(false)),
            ("10.0.0.1 10.0.0.2 10.0.0.3", true, 1, None),
            ("10.9.0.1 10.9.0.2 10.0.0.3", true, 3, None),
            ("s1 s2 s3", true, 3, None),
        ] {
            let component =
                GaleraComponent { is_primary, size, hosts: hosts.split(' ').map(Into::into).collect() };
            assert_eq!(
                quorum_on_cluster_network(&component, |host| !host.starts_with("10.9")),
                expected,
                "{component:?}"
            );
        }
    }
}
