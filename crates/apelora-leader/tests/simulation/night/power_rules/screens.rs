//! Watches the status twice a second through failures in which operators have seen it mislead.
//!
//! It must always be [consistent](crate::night::claims::consistency), and keep the rule CALM: an urgent request for
//! action does not end by itself within a minute.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use apelora_api::{ServerState, Status};

use super::{FENCED_IN, Fault, Incident, Partition, ScriptEvent, VICTIM, apply_event, play, play_until};
use crate::night::claims::consistency;

const TICK: u64 = 500;
const MINUTE: u64 = 60_000;

impl Incident {
    /// Lets `seconds` pass in which nobody acts, and returns each status.
    #[track_caller]
    fn watch(&mut self, seconds: u64) -> Vec<Status> {
        let (began, mut seen) = (self.0.now, Vec::new());
        let mut urgent_since = BTreeMap::new();
        for now in (began..=began + seconds * 1_000).step_by(TICK as usize) {
            play_until(&mut self.0, now);
            self.0.advance_to(now);
            let Some(status) = self.0.verdict() else { continue };
            consistency::check(&mut self.0, &status);
            let urgent: BTreeSet<_> =
                status.findings.iter().filter(|it| it.is_urgent()).map(|it| it.members.clone()).collect();
            for (members, (since, headline)) in
                urgent_since.extract_if(.., |members, _| !urgent.contains(members))
            {
                // An operator's action has ended what was urgent at the start.
                let is_calm = since == began || now >= since + MINUTE;
                assert!(is_calm, "CALM: {members:?} from {since} to {now}: {headline}");
            }
            for members in urgent {
                urgent_since
                    .entry(members)
                    .or_insert_with(|| (now, format!("{} {:?}", status.headline, status.findings)));
            }
            seen.push(status);
        }
        assert_eq!(self.0.invariants.violations, [""; 0]);
        seen
    }
}

fn states(seen: &[Status]) -> Vec<ServerState> {
    let mut states: Vec<_> = seen.iter().map(|status| status.servers[VICTIM].state).collect();
    states.dedup();
    states
}

#[test]
fn a_failover_and_a_repair_pass_through_each_state_once() {
    use ServerState::{BeingFenced, Fenced, Offline, Online};
    play(
        |_| {},
        |it| {
            it.fault(Fault::Hang);
            let mut failure = states(&it.watch(FENCED_IN + 60));
            failure.retain(|state| *state != BeingFenced);
            assert_eq!(failure, [Online, Offline, Fenced]);
            it.fault(Fault::Return);
            assert_eq!(states(&it.watch(330)).last(), Some(&Online));
        },
    );
}

#[test]
fn a_lock_stops_the_countdown_at_once_and_its_end_resumes_it() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::Partition(Partition::ClusterAndWorkers));
            it.within(40, |it| it.condition().will_be_switched_off);
            it.fault(Fault::Lock(10_000));
            let seen = states(&it.watch(FENCED_IN + 30));
            assert_eq!((seen[0], seen.last()), (ServerState::OfflineLocked, Some(&ServerState::Fenced)));
        },
    );
}

#[test]
fn a_confirmation_shows_at_once() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::PowerLoss { with_bmc: true });
            assert_eq!(states(&it.watch(150)).last(), Some(&ServerState::NotFenced));
            apply_event(&mut it.0, ScriptEvent::Confirm { target: VICTIM, checks_power: true });
            assert_eq!(states(&it.watch(60)), [ServerState::Fenced]);
        },
    );
}

#[test]
fn a_repaired_network_raises_no_alarm_about_its_closed_valves() {
    let closed = Cell::new(0);
    for outage in [50, 61] {
        play(
            |_| {},
            |it| {
                it.arm();
                (0..5).for_each(|n| it.fault_of(n, Fault::Partition(Partition::Everything)));
                it.watch(outage);
                (0..5).for_each(|n| it.fault_of(n, Fault::Reconnect));
                let seen = it.watch(120);
                let valves = seen
                    .iter()
                    .flat_map(|status| &status.findings)
                    .filter(|it| it.code == "valve_closed" || it.code == "peers_unheard");
                for finding in valves {
                    assert!(!finding.needs_person, "{finding:?}");
                    closed.set(closed.get() + 1);
                }
                assert_eq!(states(&seen).last(), Some(&ServerState::Online));
            },
        );
    }
    assert!(closed.get() > 0, "the leader never heard a closed valve");
}
