//! Injects random sequences of failures, and checks that the simulated cluster stays consistent.

use std::time::Duration;

use proptest::prelude::*;
use serde_json::{Value, json};
use tokio::time::{Instant, advance};

use crate::https::ReceivedRequest;
use crate::incus::api::{PendingRequest, RequestStep};
use crate::incus::clock::UnixNanos;
use crate::incus::cluster_state::ClusterState;
use crate::incus::event::EventKind;
use crate::incus::instance_plan::InstancePlan;
use crate::incus::machine::{Daemon, Os};
use crate::incus::plan::{ClusterPlan, VolumeLocking};
use crate::incus::request::{Call, Caller};

const MEMBERS: [&str; 4] = ["s1", "s2", "s3", "s4"];
const INSTANCES: [&str; 4] = ["a", "b", "c", "d"];

/// A randomly chosen operator action or failure.
///
/// Move and start requests are sent to the database leader, or to the first member if there is no leader.
#[derive(Debug, Clone)]
enum RandomAction {
    Crash(usize),
    Freeze(usize, bool),
    Cut(usize, bool),
    Daemon(usize, Daemon),
    Off(usize, u64),
    On(usize),
    Reset(usize),
    Move { instance: usize, to: usize },
    Start(usize),
    Stop(usize),
}

fn random_action() -> impl Strategy<Value = RandomAction> {
    let machine = || 0..MEMBERS.len();
    let instance = || 0..INSTANCES.len();
    prop_oneof![
        2 => machine().prop_map(RandomAction::Crash),
        2 => (machine(), any::<bool>()).prop_map(|(machine, enabled)| RandomAction::Freeze(machine, enabled)),
        3 => (machine(), any::<bool>()).prop_map(|(machine, enabled)| RandomAction::Cut(machine, enabled)),
        2 => (machine(), prop::sample::select(&[Daemon::Running, Daemon::Running, Daemon::Stopping, Daemon::Dead]))
            .prop_map(|(machine, daemon)| RandomAction::Daemon(machine, daemon)),
        2 => (machine(), 0..20_u64).prop_map(|(machine, after)| RandomAction::Off(machine, after)),
        3 => machine().prop_map(RandomAction::On),
        2 => machine().prop_map(RandomAction::Reset),
        8 => (instance(), machine()).prop_map(|(instance, to)| RandomAction::Move { instance, to }),
        8 => instance().prop_map(RandomAction::Start),
        1 => instance().prop_map(RandomAction::Stop),
    ]
}

fn new_state(lease: VolumeLocking) -> ClusterState {
    let mut plan = ClusterPlan::new(&MEMBERS);
    plan.offline_threshold = Duration::from_secs(11);
    plan.boot_time = Duration::from_secs(3);
    plan.volume_locking = lease;
    plan.instances = INSTANCES
        .iter()
        .zip(MEMBERS)
        .map(|(name, member)| InstancePlan::new("default", name, member))
        .collect();
    plan.instances[3] = plan.instances[3].clone().on_pool("local");
    let addresses = MEMBERS.map(|name| format!("{name}:8443"));
    ClusterState::new(plan, &addresses, (String::new(), String::new()))
}

fn send(state: &mut ClusterState, now: UnixNanos, method: &str, path: &str, body: &Value) {
    let member = state.database.leader.unwrap_or_default();
    // A machine that does not answer gets no request.
    if !state.machines[member].is_serving() {
        return;
    }
    let received = ReceivedRequest {
        method: method.to_owned(),
        path: path.to_owned(),
        headers: Vec::new(),
        body: body.to_string().into_bytes(),
        connection: 0,
    };
    let call = Call::parse(&received).unwrap();
    let step = state.advance(&PendingRequest { member, caller: &Caller::Socket, call: &call, at: now }, now);
    assert!(!matches!(step, RequestStep::AwaitOperation(..)));
}

fn perform(state: &mut ClusterState, action: &RandomAction) {
    let now = state.process_due_events();
    let state_path = |name: usize| format!("/1.0/instances/{}/state", INSTANCES[name]);
    match *action {
        RandomAction::Crash(machine) => state.crash(now, machine),
        RandomAction::Freeze(machine, enabled) => state.set_frozen(now, machine, enabled),
        RandomAction::Cut(machine, enabled) => state.set_cut(now, machine, enabled),
        RandomAction::Daemon(machine, daemon) => state.set_daemon(now, machine, daemon),
        RandomAction::Off(machine, after) => {
            state.machines[machine].switch.power_off(Instant::now(), Duration::from_secs(after));
        }
        RandomAction::On(machine) => state.machines[machine].switch.power_on(Instant::now()),
        RandomAction::Reset(machine) if state.machines[machine].os == Os::Crashed => {
            state.reset(now, machine);
        }
        RandomAction::Reset(_) => {}
        RandomAction::Move { instance, to } => {
            let path = format!("/1.0/instances/{}?target={}", INSTANCES[instance], MEMBERS[to]);
            send(state, now, "POST", &path, &json!({"migration": true}));
        }
        RandomAction::Start(instance) => {
            send(state, now, "PUT", &state_path(instance), &json!({"action": "start"}));
        }
        RandomAction::Stop(instance) => {
            send(state, now, "PUT", &state_path(instance), &json!({"action": "stop"}));
        }
    }
}

fn check_invariants(state: &ClusterState, exclusive: bool) {
    for instance in &state.instances {
        for on in &instance.runs_on {
            let os = state.machines[*on].os;
            assert!(
                matches!(os, Os::Up | Os::Frozen),
                "{} runs on a machine that is {os:?}",
                instance.name()
            );
            if exclusive && state.is_shared(&instance.plan.pool) {
                assert_eq!(instance.lease, Some(*on), "{} runs without its lease", instance.name());
            }
        }
    }
    for machine in &state.machines {
        assert_eq!(machine.off_since.is_some(), machine.os == Os::Off, "{}", machine.name);
    }
    if let Some(leader) = state.database.leader {
        assert!(state.machines[leader].is_connected(), "a leader that nobody reaches");
    }
    if exclusive {
        assert!(!state.events.iter().any(|event| matches!(event.kind, EventKind::RanTwice { .. })));
    }
}

/// Runs `actions` and checks the cluster's invariants after each action.
///
/// `extra_checks` is the number of additional checks during the pause that follows an action.
async fn run_actions(
    actions: &[(u64, RandomAction)],
    lease: VolumeLocking,
    extra_checks: u32,
) -> Vec<(Duration, EventKind)> {
    let started = Instant::now();
    let mut state = new_state(lease);
    for (pause, action) in actions {
        perform(&mut state, action);
        check_invariants(&state, lease != VolumeLocking::Shared);
        let pause = Duration::from_millis(*pause);
        for _ in 0..extra_checks {
            advance(pause / (extra_checks + 1)).await;
            state.process_due_events();
            check_invariants(&state, lease != VolumeLocking::Shared);
        }
        advance(pause - pause / (extra_checks + 1) * extra_checks).await;
    }
    advance(Duration::from_secs(60)).await;
    state.process_due_events();
    state.events.into_iter().map(|event| (event.at - started, event.kind)).collect()
}

/// A member whose daemon stops is Offline and still answers. Its instance on a local pool has no storage lock.
#[tokio::test(start_paused = true)]
async fn a_running_instance_is_not_copied_from_its_local_pool() {
    let actions = [
        (30_000, RandomAction::Daemon(3, Daemon::Stopping)),
        (5_000, RandomAction::Move { instance: 3, to: 0 }),
        (5_000, RandomAction::Start(3)),
    ];
    let events = run_actions(&actions, VolumeLocking::Exclusive(Duration::ZERO), 1).await;
    assert!(!events.iter().any(|(_, event)| matches!(event, EventKind::Started { .. })), "{events:?}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn nothing_impossible_happens_and_looking_changes_nothing(
        actions in proptest::collection::vec((0..20_000_u64, random_action()), 1..60),
        lease_expiry_secs in 0..60_u64,
        shared in any::<bool>(),
    ) {
        let lease = if shared { VolumeLocking::Shared } else { VolumeLocking::Exclusive(Duration::from_secs(lease_expiry_secs)) };
        let runtime = || {
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
        };
        let rarely = runtime().block_on(run_actions(&actions, lease, 0));
        let often = runtime().block_on(run_actions(&actions, lease, 7));
        prop_assert_eq!(rarely, often);
    }
}
