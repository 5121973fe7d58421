//! Creates permit requests for tests.
//!
//! Only the state machine of `apelora_fencing` can create a permit request. So this module runs the state
//! machine on a three-member cluster with one member offline.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::bmc_map::{BmcMap, MapSha, MapState};
use apelora_fencing::cluster_view::{
    ClusterView, Healing, ListedMember, ListedStatus, NewConnection, SecondView,
};
use apelora_fencing::event::{EffectOutcome, Pass, ReadDone};
use apelora_fencing::identity::RawIdentity;
use apelora_fencing::ids::{Epoch, HolderId};
use apelora_fencing::network_lease::{CutOffPlan, LeaseInput};
use apelora_fencing::proof::{PermitRequest, PowerState, Reported};
use apelora_fencing::storage_lease::LeaseConfig;
use apelora_fencing::stored_rows::{MemberRow, StoredState};
use apelora_fencing::supervisor::{Leadership, SupervisorSettings};
use apelora_fencing::write::Committed;
use apelora_fencing::{BootTime, Effect, Event, Incarnation, Limits, RecordId, Supervisor, Ticket};
use apelora_lease::message::{Quote, Record};
use apelora_lease::roster::{Key, Member};
use apelora_lease::{Phase, Report, Roster, Round, Valve};
use uuid::Uuid;

const MEMBERS: [(&str, &str); 3] = [("s1", "Offline"), ("s2", "Online"), ("s3", "Online")];

/// Returns one of two BMC maps that differ only in whitespace.
fn map(other: bool) -> BmcMap {
    let text = r#"{"members":{"s1":{"provider":"lima","address":"apelora-s1"}}}"#;
    let text = if other { format!("{text} ") } else { text.to_owned() };
    BmcMap::parse(text.as_bytes(), &[]).unwrap()
}

/// Returns the digest of the BMC map that `map(other)` returns.
pub fn map_sha(other: bool) -> MapSha {
    map(other).sha()
}

/// Returns a permit request for `record`. `other_map` selects which of the two test BMC maps it uses.
pub fn request(record: RecordId, other_map: bool) -> PermitRequest {
    request_under(record, &MapState::Valid(Arc::new(map(other_map))))
}

/// Returns the permit request of a bar.
pub fn bar_request(record: RecordId) -> PermitRequest {
    request_under(record, &MapState::Absent)
}

/// Returns a round in which the other members hold timed promises to s1.
fn armed_round() -> Round {
    let members = MEMBERS.map(|(name, _)| Member { name: name.to_owned(), addresses: Vec::new() }).into();
    let roster = Roster {
        generation: 1,
        phase: Phase::On,
        port: 1,
        key: Key([0; 32]),
        members,
        open_ports: Vec::new(),
    };
    let record =
        Record { boot: 4, is_timed: true, bar: 0, promised_ms: 0, boot_known_secs: None, answers: true };
    let report = Report {
        quote: Quote::default(),
        phase: Phase::On,
        valve: Valve::Open,
        is_wished_armed: true,
        hindrance: None,
        peers: vec![record; MEMBERS.len()],
    };
    let mut round = Round::new(&roster);
    for seat in [1, 2] {
        let mut report = report.clone();
        // The agent is older than its promise.
        report.peers[usize::from(seat)].promised_ms = 60_000;
        round.add(seat, report);
    }
    round
}

/// Runs the state machine until it asks for a permit. Without a BMC map, it has the network lease.
fn request_under(record: RecordId, map: &MapState) -> PermitRequest {
    let limits = Limits::PRODUCTION;
    let far = BootTime::new(Duration::from_secs(1_000_000));
    let me = Leadership { epoch: Epoch(1), holder: HolderId(Uuid::from_u128(1)), deadline: far };
    let settings = SupervisorSettings {
        own_host: None,
        single_view: false,
        take_over_locks: false,
        verified_only: false,
        failure_domain_rule: false,
        allow_lab: true,
        dry_run: false,
        dry_run_setting: false,
        leases: LeaseConfig::default(),
    };
    let mut now = BootTime::default();
    let mut machine = Supervisor::elected(now, me, limits, settings);
    let mut effects = machine.handle_event(now, Event::Woke);
    let mut wake = now;
    for _ in 0..1_000 {
        let mut answers = Vec::new();
        for effect in effects {
            match effect {
                Effect::Permit(_, request) => {
                    assert_eq!(request.record(), record);
                    return request;
                }
                Effect::StartPass(ticket) => {
                    answers.push(Event::Pass(Box::new(pass(ticket, now, map, record))));
                }
                Effect::Commit(ticket, _) => {
                    answers.push(Event::Done(ticket, EffectOutcome::Committed(Ok(Committed::Done))));
                }
                Effect::Open(ticket, ..) => answers.push(Event::Done(ticket, EffectOutcome::Opened(Ok(())))),
                Effect::Read(ticket, _) => {
                    let reported = Reported {
                        identity: RawIdentity::LabName("apelora-s1".into()),
                        power: PowerState::On,
                        is_tentative: false,
                        obstacle: None,
                        detail: String::new(),
                    };
                    let read = ReadDone { began: now, ended: now, result: Ok(reported) };
                    answers.push(Event::Done(ticket, EffectOutcome::Read(read)));
                }
                Effect::AskAgents(ticket, _) => {
                    answers.push(Event::Done(ticket, EffectOutcome::Agents(Some(armed_round()))));
                }
                Effect::Wake(at) => wake = at,
                Effect::Close(_) | Effect::Renew => {}
                other => panic!("{other:?}"),
            }
        }
        effects = Vec::new();
        for answer in answers {
            effects.extend(machine.handle_event(now, answer));
        }
        if effects.is_empty() {
            now = wake;
            effects = machine.handle_event(now, Event::Woke);
        }
    }
    panic!("the machine never asks for a permit: {:?}", machine.decision());
}

fn pass(ticket: Ticket, now: BootTime, map: &MapState, record: RecordId) -> Pass {
    let view = |responder: &str| {
        let listed =
            MEMBERS.map(|(name, word)| ListedMember::new(name.into(), ListedStatus::from_name(word)));
        ClusterView::new(now, responder.into(), Some("s2".into()), listed.into()).unwrap()
    };
    let row = |online| MemberRow {
        incarnation: Incarnation(1),
        online,
        has_hardware_answer: true,
        last_online: Some(Duration::from_secs(5_000)),
        ..MemberRow::default()
    };
    let members = MEMBERS.map(|(name, word)| (name.into(), row(word == "Online")));
    Pass {
        ticket,
        view: Ok(view("s2")),
        second: SecondView::Available(view("s3")),
        healing: Healing::Off,
        shutdown_timeout: None,
        cluster: None,
        reports: BTreeMap::new(),
        leases: Vec::new(),
        network_lease: (*map == MapState::Absent).then(|| LeaseInput {
            is_known_to_all: true,
            plans: [("s1".into(), CutOffPlan::Restarts)].into(),
        }),
        stored: Some(StoredState { members: members.into(), ..StoredState::default() }),
        map: map.clone(),
        former_ids: Vec::new(),
        connection: NewConnection::Works,
        stranded: std::collections::BTreeSet::new(),
        fresh_id: record,
    }
}

#[test]
fn the_machine_asks_under_the_map_it_was_given() {
    let record = RecordId(Uuid::from_u128(7));
    for other in [false, true] {
        let request = request(record, other);
        assert_eq!((request.record(), request.map()), (record, map_sha(other)));
    }
    assert_ne!(map_sha(false), map_sha(true));
}
