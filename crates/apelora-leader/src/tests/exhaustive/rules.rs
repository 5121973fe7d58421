//! Exhaustive tests of the rules that prevent an instance from running on two servers at once.
//!
//! In this model, everything except power-off requests and boots happens instantly. That shrinks the state
//! space, so much longer sequences of external events can be explored.

use super::model::{Budget, Exploration};
use super::{NO_FAULTS, assert_invariants};

/// Scenario: a member fails, comes back, receives an instance and fails again. The leading worker may miss
/// any of these events.
pub(super) const GAP: Budget = Budget { failures: 2, returns: 1, crashes: 1, epochs: 2, ..NO_FAULTS };

#[test]
fn a_member_is_back_while_no_worker_runs() {
    let exploration = Exploration::new(3, 1, Budget { persons: 1, ..GAP }).quick();
    assert_invariants("no worker", &exploration, &["was back unseen", "switched on again", "restarted"]);
}

#[test]
fn a_member_is_back_and_the_cluster_tells_no_heartbeats() {
    let mut exploration = Exploration::new(3, 1, Budget { persons: 1, ..GAP }).quick();
    exploration.reports_heartbeats = false;
    assert_invariants("no heartbeats", &exploration, &["was back unseen", "restarted"]);
}

#[test]
fn a_member_is_back_while_the_database_is_away() {
    let exploration = Exploration::new(3, 1, Budget { databases: 1, crashes: 0, ..GAP }).quick();
    assert_invariants("no database", &exploration, &["was back unseen", "switched on again", "restarted"]);
}

#[test]
fn a_bmc_that_lies_or_is_silent_while_its_member_is_back() {
    let budget = Budget { failures: 1, returns: 1, lies: 1, mute_bmcs: 1, bad_sends: 1, ..NO_FAULTS };
    let limits = [
        "limit: proven off by readings that were not true",
        "limit: started twice, because the BMC does not tell the truth",
    ];
    assert_invariants("lies", &Exploration::new(3, 1, budget).quick(), &limits);
}

#[test]
fn a_member_is_switched_on_again_and_boots() {
    let budget = Budget { failures: 1, returns: 2, loops: 1, ..NO_FAULTS };
    let limit = "limit: a restart during which nobody read Off";
    assert_invariants(
        "boot",
        &Exploration::new(3, 1, budget).quick(),
        &["switched on again", "restarted", limit],
    );
}

#[test]
fn all_members_lose_their_power() {
    let exploration = Exploration::new(3, 3, Budget { outages: 1, ..NO_FAULTS }).quick();
    assert_invariants("outage", &exploration, &["boot awaited", "fenced by watching"]);
}

#[test]
fn exchanged_entries_of_the_map() {
    let budget = Budget { failures: 1, crashes: 1, epochs: 2, ..NO_FAULTS };
    let exploration = Exploration::new(3, 1, budget).quick().swapped();
    let limit = "limit: a neighbour was switched off by exchanged entries";
    assert_invariants("exchanged", &exploration, &[limit, "another fell silent"]);
}

/// Two BMC map entries are swapped. One member is running but wrongly listed as Offline, and its entry points
/// to the other server, which is really off.
#[test]
fn exchanged_entries_and_a_member_that_answers() {
    let budget = Budget { failures: 1, false_offline: 1, ..NO_FAULTS };
    let exploration = Exploration::new(3, 2, budget).quick().swapped();
    assert_invariants("exchanged, answers", &exploration, &["another fell silent"]);
}
