//! Fills the database as a worker would.

use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::bmc_map::{MapSha, Provider};
use apelora_fencing::cluster_view::{Healing, ListedStatus, NewConnection};
use apelora_fencing::decide::Verdict;
use apelora_fencing::decision_input::{LeaderLeaseFacts, MemberFacts, ViewFacts};
use apelora_fencing::ids::{HolderId, Incarnation, RecordId};
use apelora_fencing::proof::PowerState;
use apelora_fencing::reason::ReasonCode;
use apelora_fencing::write::{
    Check, CheckFinding, Evidence, EvidenceDetail, EvidenceKind, FinalRecord, GuardValues, Intent, Means,
    Observation, ObservedMember, OnlineDetails, RecordOutcome,
};
use apelora_fencing::{BootTime, Clock, Limits, MemberName, World, Write, decide};
use apelora_status::condition::{Blocker, Cause, Condition};
use apelora_status::document::ValueSource;
use apelora_status::document::{
    CheckStatus, MapCondition, MapStatus, MappedStatus, MemberStatus, PassStatus, SettingStatus,
    StatusDocument,
};
use apelora_status::instance::InstanceStatus;
use apelora_status::instance::PlanKind;
use apelora_status::outage::Sample;
use apelora_store::{LeaderConfig, LeaderHandle, Store};
use serde_json::json;

use crate::lab::new_id;

/// The worker's name.
pub(crate) const WORKER: &str = "w1";

/// A fake worker that holds the leader lease.
pub(crate) struct FakeWorker {
    leader: LeaderHandle,
}

/// A clock that never advances. These tests do not depend on elapsed time.
struct FrozenClock;

impl Clock for FrozenClock {
    fn boot(&self) -> BootTime {
        BootTime::new(Duration::from_secs(1_000))
    }
}

impl FakeWorker {
    /// Takes the leader lease.
    pub(crate) async fn start(store: &Store) -> Self {
        let config = LeaderConfig::new(Limits::PRODUCTION, WORKER);
        let leader = store.campaign(&config, HolderId(new_id()), Arc::new(FrozenClock)).await.unwrap();
        Self { leader: leader.expect("nobody else leads") }
    }

    pub(crate) async fn write(&self, write: Write) {
        self.leader.commit(write).await.result.unwrap();
    }

    /// Records that `members` were Online and then failed, each in its first incarnation.
    pub(crate) async fn fail_members(&self, members: &[&str]) {
        self.observe(members, &ObservedMember::Online(OnlineDetails::default())).await;
        self.observe(members, &ObservedMember::Away(None)).await;
    }

    pub(crate) async fn observe(&self, members: &[&str], seen: &ObservedMember) {
        let seen = members
            .iter()
            .map(|member| Observation { member: MemberName::from(*member), state: seen.clone() })
            .collect();
        self.write(Write::Observed(seen)).await;
    }

    pub(crate) async fn ensure_nodes(&self, members: &[&str]) {
        self.leader.ensure_nodes(&members.iter().map(|member| (*member).into()).collect()).await.unwrap();
    }

    pub(crate) async fn record_check(&self, member: &str, found: CheckFinding) {
        self.write(Write::Checked(vec![Check { member: member.into(), finding: found }])).await;
    }

    /// Stores a fence record that was closed before a power-off was sent. Returns its id.
    pub(crate) async fn record_refusal(&self, member: &str, reason: ReasonCode) -> String {
        let record = self.open_record(member).await;
        self.write(Write::Final(FinalRecord {
            record,
            outcome: RecordOutcome::Refused,
            reason,
            sent: false,
            proof: None,
            evidence: vec![
                Evidence {
                    offset: Duration::from_millis(120),
                    kind: EvidenceKind::Opened,
                    detail: EvidenceDetail::Reported("redfish, TLS 1.3".to_owned()),
                },
                Evidence {
                    offset: Duration::from_millis(350),
                    kind: EvidenceKind::Power(PowerState::On),
                    detail: EvidenceDetail::Reported("PowerState On".to_owned()),
                },
                Evidence {
                    offset: Duration::from_millis(900),
                    kind: EvidenceKind::Error(reason),
                    detail: EvidenceDetail::Reported("no answer".to_owned()),
                },
            ],
        }))
        .await;
        record.0.to_string()
    }

    /// Opens a fence record.
    pub(crate) async fn open_record(&self, member: &str) -> RecordId {
        let record = RecordId(new_id());
        self.write(Write::Intent(Intent {
            record,
            member: member.into(),
            incarnation: Incarnation(1),
            uuid: Some("5d1c0f6e-3b7a-4c02-9a41-0c4de99a1b27".parse().unwrap()),
            means: Means::Bmc(Provider::Redfish, MapSha::from_bytes([7; 32])),
            target: "10.0.0.11".to_owned(),
            guard_values: GuardValues {
                offline_for: Duration::from_secs(35),
                members_total: 3,
                members_offline: 1,
                lease_remaining: Duration::from_secs(25),
            },
            witnesses: ("s1".into(), Some("s3".into())),
            cloned_uuid: None,
            world: world(&[("s1", "Online"), (member, "Offline"), ("s3", "Online")]).into(),
        }))
        .await;
        record
    }

    pub(crate) async fn publish(&self, report: &StatusDocument) {
        self.publish_text(&serde_json::to_string(report).unwrap()).await;
    }

    /// Runs `test` while this worker reports a pass every 100 ms, with all `members` Online.
    pub(crate) async fn with_passes<T>(&self, members: &[&str], test: impl Future<Output = T>) -> T {
        let online = Vec::from_iter(members.iter().map(|name| (*name, "Online")));
        let mut test = std::pin::pin!(test);
        loop {
            let pass = async {
                self.publish(&report(&online)).await;
                tokio::time::sleep(Duration::from_millis(100)).await;
            };
            let mut pass = std::pin::pin!(pass);
            tokio::select! {
                result = &mut test => return (result, pass.await).0,
                () = &mut pass => {}
            }
        }
    }

    pub(crate) async fn publish_with_sample(&self, report: &StatusDocument, sample: &Sample) {
        self.leader
            .publish_with_sample(
                &serde_json::to_string(report).unwrap(),
                Some((sample, tokio::time::Instant::now())),
            )
            .await
            .unwrap();
    }

    pub(crate) async fn publish_text(&self, text: &str) {
        self.leader.publish(text).await.unwrap();
    }

    pub(crate) async fn resign(&self) {
        self.leader.resign().await;
    }
}

/// Builds a `World` from pairs of member name and status. All other facts allow a power-off.
pub(crate) fn world(members: &[(&str, &str)]) -> World {
    let facts = |(name, status): &(&str, &str)| MemberFacts {
        offline_for: (*status == "Offline").then_some(Duration::from_secs(65)),
        second_view_agrees: true,
        mapped: true,
        ever_online: true,
        ..MemberFacts::new(MemberName::from(*name), Some(ListedStatus::from_name(status)))
    };
    World {
        fence_after: Duration::from_secs(30),
        view: ViewFacts {
            readable: true,
            responder_online: true,
            leader_online: true,
            healing: Healing::Off,
        },
        lease: LeaderLeaseFacts { held: true, remaining: Duration::from_secs(25) },
        mapping_valid: true,
        open: None,
        history_gap: None,
        failure_domain_rule: false,
        single_view: false,
        verified_only: false,
        shutdown_timeout: None,
        connection: NewConnection::Works,
        members: members.iter().map(facts).collect(),
    }
}

fn condition(facts: &MemberFacts, verdict: &Verdict) -> Condition {
    match (facts.offline_for, verdict.reasons().first()) {
        (None, _) => Cause::Healthy.into(),
        (Some(_), None) => Cause::Fencing { way: apelora_fencing::Way::PowerOff, is_sent: false }.into(),
        (Some(_), Some(reason)) => not_fenced(*reason),
    }
}

/// The condition of a member that cannot be fenced for `reason`.
pub(crate) fn not_fenced(reason: ReasonCode) -> Condition {
    let way = apelora_fencing::Way::PowerOff;
    let blocker = Blocker { reason, way, lacks_bmc: false, is_overdue: true, was_sent: false };
    Condition { since: Some(Duration::from_secs(65)), needs_person: true, ..Cause::Blocked(blocker).into() }
}

/// Returns the report that a worker would publish for the statuses in `members`.
pub(crate) fn report(members: &[(&str, &str)]) -> StatusDocument {
    let world = world(members);
    let decision = decide(&world, &Limits::PRODUCTION);
    let status = |verdict: &Verdict| {
        let status = json!({"member": verdict.member, "condition": Condition::from(Cause::Healthy), "action": verdict.action, "guards": verdict.findings, "answers": false, "instances": []});
        serde_json::from_value(status).unwrap()
    };
    let mut verdicts: Vec<MemberStatus> = decision.verdicts.iter().map(status).collect();
    for (member, facts) in verdicts.iter_mut().zip(&world.members) {
        member.check = Some(CheckStatus { age_ms: 4_000, reason: None, detail: "no word".to_owned() });
        member.instances = vec![InstanceStatus {
            location: Some(member.member.clone()),
            ..InstanceStatus::new(
                "default",
                &format!("vm-of-{}", member.member),
                PlanKind::Restart,
                Some("s3".into()),
            )
        }];
        member.condition = condition(facts, decision.verdict(&member.member).unwrap());
    }
    let entry = |(name, _): &(&str, &str)| MappedStatus {
        member: MemberName::from(*name),
        provider: Provider::Redfish,
        target: format!("https://{name}.bmc"),
        uuid: Some("5d1c0f6e-3b7a-4c02-9a41-0c4de99a1b27".to_owned()),
        secrets: vec!["APELORA_BMC_SECRET_X".to_owned()],
    };
    StatusDocument {
        version: apelora_status::VERSION.to_owned(),
        lease_problems: Vec::new(),
        roster_problem: None,
        layout: Default::default(),
        product: apelora_status::Product::Incus,
        capacity: None,
        worker: WORKER.to_owned(),
        dry_run: false,
        pass: Some(PassStatus {
            list_age_ms: 0,
            age_ms: 1_000,
            responder: Some("s1".into()),
            second: Some("s3".into()),
            problem: None,
            refuses_certificate: false,
            world,
        }),
        in_progress: None,
        map: MapStatus {
            condition: MapCondition::Valid,
            sha256: Some("07".repeat(32)),
            problem: None,
            warnings: Vec::new(),
            members: members.iter().map(entry).collect(),
        },
        members: verdicts,
        settings: vec![SettingStatus {
            name: "APELORA_BMC_FENCE_AFTER_SECS".to_owned(),
            value: "30".to_owned(),
            source: ValueSource::Default,
        }],
    }
}
