//! Tests of the rows that a write stores: records, evidence, proofs and audit rows.

use std::time::Duration;

use apelora_fencing::ids::Incarnation;
use apelora_fencing::proof::PowerState;
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::restart_plan::{Evacuate, GroupRule, Instance, PlacementGroup};
use apelora_fencing::stored_rows::{RecordStatus, VoidReason};
use apelora_fencing::write::{
    AuditAction, AuditedRefusal, Check, CheckFinding, CommitError, Committed, Contradiction, GuardValues,
    Intent, OnlineDetails, Withdrawal,
};
use apelora_fencing::{ReasonCode, Write};
use apelora_maintenance::Scope;
use apelora_status::text::ReasonText as _;
use apelora_store::{
    AuditQuery, AuditRecord, Direction, LeaderHandle, OffConfirmation, OperatorWriteError, ProofDetails,
    ProofQuery, RecordQuery, Store,
};
use serde_json::Value;

use super::permits::request;
use super::rig::{
    away, commit, config, fail_member, intent, lead, lease_dead, online, record_id, recorded_lease, secs,
    success, unsuccessful, uuid, watched,
};
use crate::lab::{SharedLab, authority, make_node, stamp};

/// Returns the audit rows of a member, newest first.
pub async fn trail(store: &Store, member: &str) -> Vec<AuditRecord> {
    let query = AuditQuery {
        member: Some(member.into()),
        direction: Direction::Descending,
        limit: 100,
        ..AuditQuery::default()
    };
    store.audit(&query).await.unwrap()
}

fn evidence(row: &AuditRecord) -> Value {
    serde_json::from_str(&row.evidence).unwrap()
}

pub fn instance(name: &str, member: &str) -> Instance {
    Instance {
        project: "default".into(),
        name: name.into(),
        member: member.into(),
        architecture: "x86_64".into(),
        autostart: Some(true),
        priority: -3,
        was_running: true,
        evacuate: Evacuate::Migrate,
        shared_storage: true,
        local_device: false,
        has_backups: true,
        valve_gap: None,
        is_running: true,
        is_vm: true,
        hugepages: true,
        awaits_start: true,
        warm_up: Some(apelora_fencing::restart_plan::WarmUp { used: 1 << 30, least_free: 9 << 30 }),
        delay: Duration::from_secs(7),
        stateful: true,
        is_stop_final: true,
        group: Some("gpu".into()),
        placement_group: Some(PlacementGroup::new("default", "db", GroupRule::SpreadStrict)),
        volumes: vec!["shared/default/data".into()],
        memory: Some(4 << 30),
    }
}

/// Whether `seen_alive` is set on the member's valid proof.
async fn is_marked_alive(store: &Store, member: &str) -> bool {
    let stored = store.persisted(&config()).await.unwrap();
    stored.members[&member.into()].valid_proof().unwrap().seen_alive
}

fn confirmation(member: &str, shown: u64) -> OffConfirmation {
    OffConfirmation {
        member: member.into(),
        incarnation: Incarnation(shown),
        reason: "I pulled its plug".into(),
        although_it_reads_on: false,
        actor: authority(Scope::System, "anna", "ops"),
    }
}

on_every_engine!(
    /// No evidence may have a timestamp later than the closing of its fence record.
    ///
    /// Evidence offsets count from the decision. If storing the intent is slow, the record opens much later, so
    /// adding the offsets to its opening time would give timestamps that are too late.
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn nothing_is_seen_after_the_end_of_its_record(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        fail_member(&leader, "s1").await;
        let record = record_id();
        commit(&leader, Write::Intent(intent("s1", 1, record))).await;
        leader.permit(request(record, false)).await.0.unwrap();
        // The last reading was 4 s after the decision, but the intent is less than a second old.
        commit(&leader, Write::Final(success(record))).await;
        let (row, seen) = store.fence_record(record).await.unwrap().unwrap();
        let end = row.final_at.unwrap();
        assert!(end < row.intent_at + secs(4));
        assert_eq!(seen.iter().map(|e| e.at).max(), Some(end), "{seen:?}");
        assert_eq!(row.first_off_at, Some(end - Duration::from_millis(1_500)));
        let actual = evidence(&trail(&store, "s1").await[1]);
        assert_eq!(actual["times"]["second_off_at"], actual["times"]["final_at"]);
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_power_off_leaves_everything_that_is_to_be_known(lab: SharedLab) {
        let store = lab.store().await;
        let node = make_node(&store, "s1").await;
        let leader = lead(&store).await;
        fail_member(&leader, "s1").await;
        lab.bind_members().await;
        leader
            .store_inventory(&[("s1".into(), vec![instance("web", "s1"), instance("db", "s1")])].into())
            .await
            .unwrap();
        let record = record_id();
        commit(&leader, Write::Intent(intent("s1", 1, record))).await;
        let (permit, audit) = leader.permit(request(record, false)).await;
        assert_eq!((permit.unwrap().record(), audit.len()), (record, 0));
        store.shift_clock(secs(5));
        let done = commit(&leader, Write::Final(success(record))).await;
        assert_eq!(done.result, Ok(Committed::Proof(true)));
        let actions: Vec<AuditAction> = done.audit.iter().map(|row| row.action).collect();
        assert_eq!((actions, done.warnings), (vec![AuditAction::PowerOff, AuditAction::Fenced], vec![]));

        let rows = trail(&store, "s1").await;
        let [fenced, power_off] = rows.as_slice() else { panic!("{rows:?}") };
        assert_eq!(power_off.action, "cluster.member.power_off");
        assert_eq!(
            (power_off.outcome.as_str(), power_off.reason_code.as_deref()),
            ("success", Some("powered_off"))
        );
        assert_eq!(
            (power_off.user.as_str(), power_off.scope.as_str(), power_off.epoch),
            ("system:worker", "system", Some(1))
        );
        assert_eq!(power_off.hardware_uuid, Some(uuid(7).to_string()));
        assert_eq!((power_off.node_uuid.as_ref(), power_off.node_name.as_deref()), (Some(&node), Some("s1")));
        assert_eq!(power_off.summary, "s1 is fenced by its BMC. The member was powered off and reads Off.");
        let actual = evidence(power_off);
        // The audit row must explain the power-off by itself.
        for path in [
            "/record",
            "/member",
            "/incarnation",
            "/hardware_uuid",
            "/provider",
            "/target",
            "/mapping_sha256",
            "/epoch",
            "/holder",
            "/host",
            "/made_by/epoch",
            "/sent",
            "/already_off",
            "/guards/offline_s",
            "/guards/members_total",
            "/guards/members_offline",
            "/guards/last_online_at",
            "/guards/lease_remaining_s",
            "/guards/responder",
            "/guards/second",
            "/times/intent_at",
            "/times/permit_at",
            "/times/send_at",
            "/times/first_off_at",
            "/times/second_off_at",
            "/times/final_at",
        ] {
            assert!(actual.pointer(path).is_some_and(|value| !value.is_null()), "{path}: {actual:#}");
        }
        assert_eq!(actual["guards"]["last_power_off_at"], Value::Null, "there was none before");
        assert_eq!((&actual["sent"], &actual["already_off"]), (&Value::from(true), &Value::from(false)));
        assert_eq!(actual["instances"], serde_json::json!(["default/db", "default/web"]));
        assert_eq!(actual["seen"].as_array().unwrap().len(), 5);
        assert_eq!(
            (fenced.action.as_str(), &evidence(fenced)["kind"]),
            ("cluster.member.fenced", &"power-off".into())
        );

        let (row, seen) = store.fence_record(record).await.unwrap().unwrap();
        assert_eq!((row.status, row.sent, row.readings), (RecordStatus::Fenced, Some(true), (2, 1)));
        assert_eq!((row.reason.as_deref(), row.provider.as_str()), (Some("powered_off"), "redfish"));
        assert_eq!((row.offline_for, row.members_total, row.members_offline), (secs(35), 4, 1));
        assert_eq!(row.lease_remaining, Duration::from_millis(21_500));
        assert!(row.permit_at.unwrap() >= row.intent_at && row.final_at.unwrap() >= row.permit_at.unwrap());
        // The second Off reading was 4 s after the intent, the first one 1.5 s earlier.
        assert_eq!(row.first_off_at, Some(row.intent_at + Duration::from_millis(2_500)));
        let seen: Vec<_> = seen.iter().map(|e| (<&str>::from(e.kind), e.outcome.as_str())).collect();
        let wanted = [
            ("incus", "offline"),
            ("identity", "opened"),
            ("power", "On"),
            ("send", "accepted"),
            ("power", "Off"),
            ("power", "Off"),
        ];
        assert_eq!(seen, wanted);

        let members = store.stored_members().await.unwrap();
        assert!(members[0].row.is_proven_off());
        let proof = members[0].proof.as_ref().unwrap();
        assert_eq!(
            (Some(proof.kind), proof.record, &proof.voided),
            (Some(ProofKind::PowerOff), Some(record), &None)
        );
        let changes = "SELECT COUNT(*) FROM apelora_change WHERE kind = 'member' AND subject = 's1'";
        // One change for each write: online, offline, intent, permit and final.
        assert_eq!(lab.number(changes).await, 5);

        // The member is still offline, so this power-off counts as recent when the next one is requested.
        store.shift_clock(secs(20));
        leader.renew().await.unwrap();
        assert_eq!(store.persisted(&config()).await.unwrap().sends.len(), 1);
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn the_loop_guard_counts_by_name_and_hardware_until_the_member_is_back(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        fail_member(&leader, "s1").await;
        fail_member(&leader, "s2").await;
        fail_member(&leader, "s1-new").await;
        let sent = async |member: &str, incarnation: u64| {
            let record = record_id();
            let mut intent = intent(member, incarnation, record);
            intent.uuid = Some(uuid(if member == "s2" { 9 } else { 7 }));
            let done = leader.commit(Write::Intent(intent)).await;
            if done.result.is_ok() {
                assert!(leader.permit(request(record, false)).await.0.is_ok());
                commit(&leader, Write::Final(unsuccessful(record, ReasonCode::NeverOff, true))).await;
            }
            done.result
        };
        let recently = Err(CommitError::Refused(ReasonCode::PoweredOffRecently));
        assert_eq!(sent("s1", 1).await, Ok(Committed::Done));
        assert_eq!(sent("s1", 1).await, recently);
        assert_eq!(sent("s2", 1).await, Ok(Committed::Done), "another member, other hardware");
        // The limit also applies to the same hardware under a new member name.
        assert_eq!(sent("s1-new", 1).await, recently);
        for _ in 0..30 {
            store.shift_clock(secs(20));
            leader.renew().await.unwrap();
        }
        assert_eq!(sent("s1", 1).await, Ok(Committed::Done), "600 s have passed");
        assert_eq!(sent("s1", 1).await, recently);
        store.shift_clock(Duration::from_millis(5));
        fail_member(&leader, "s1").await;
        assert_eq!(sent("s1", 2).await, Ok(Committed::Done), "it was Online since");
        let before = store.fence_records(&RecordQuery { limit: 1, ..RecordQuery::default() }).await.unwrap();
        assert!(before[0].last_power_off_at.is_some() && before[0].last_online_at.is_some());

        // SQLite's clock has millisecond resolution. Advance it so that events are strictly ordered.
        let a_moment = || store.shift_clock(Duration::from_millis(5));
        fail_member(&leader, "s4").await;
        a_moment();
        store.record_restore(&stamp()).await.unwrap();
        a_moment();
        let leader = lead(&store).await;
        let open = async |leader: &LeaderHandle, member: &str, incarnation, server| {
            let intent = Intent { uuid: Some(uuid(server)), ..intent(member, incarnation, record_id()) };
            leader.commit(Write::Intent(intent)).await.result
        };
        assert_eq!(open(&leader, "s4", 2, 4).await, Err(CommitError::Refused(ReasonCode::HistoryLost)));
        fail_member(&leader, "s3").await;
        assert_eq!(open(&leader, "s3", 1, 3).await, Ok(Committed::Done), "it was Online after the gap");
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn refusals_checks_and_proofs_without_a_record_are_audited(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        let refusal = AuditedRefusal {
            member: "a".into(),
            reasons: [ReasonCode::NotMinority, ReasonCode::OfflineTooShort].into(),
            bar: Some(ReasonCode::NotArmed),
            guard_values: GuardValues { members_total: 4, members_offline: 2, ..GuardValues::default() },
        };
        let done = commit(&leader, Write::Refused(vec![refusal])).await;
        let row = &trail(&store, "a").await[0];
        assert_eq!(row.outcome.as_str(), "refused");
        assert_eq!(row.reason_code.as_deref(), done.audit[0].reason.map(ReasonCode::as_str));
        assert_eq!(evidence(row)["reasons"].as_array().unwrap().len(), 2);
        assert_eq!(evidence(row)["guards"]["members_offline"], 2);
        let bar = format!("A bar of its boot is refused too. {}", ReasonCode::NotArmed.sentence());
        assert!(row.summary.ends_with(&bar) && evidence(row)["bar_reason"] == "not_armed", "{row:?}");

        let check = |found| Write::Checked(vec![Check { member: "a".into(), finding: found }]);
        commit(&leader, check(CheckFinding::Good)).await;
        commit(&leader, check(CheckFinding::Bad(ReasonCode::TlsExpired))).await;
        let row = &trail(&store, "a").await[0];
        assert_eq!((row.outcome.as_str(), row.reason_code.as_deref()), ("failed", Some("tls_expired")));
        commit(&leader, online("a")).await;
        let stored = store.stored_members().await.unwrap();
        let found = stored[0].check.clone().unwrap();
        assert_eq!(found.finding, Some(CheckFinding::Bad(ReasonCode::TlsExpired)));
        commit(&leader, check(CheckFinding::Contradiction)).await;
        assert!(store.stored_members().await.unwrap()[0].row.distrusted);
        assert_eq!(trail(&store, "a").await[0].action, "cluster.bmc.distrusted");
        let by = authority(Scope::System, "anna", "ops");
        let refused = store.trust_bmc(&"a".into(), &by, "recabled", &stamp()).await;
        assert!(
            matches!(refused, Err(OperatorWriteError::Refused(ReasonCode::Distrusted))),
            "it contradicts still"
        );
        commit(&leader, check(CheckFinding::Good)).await;
        assert!(store.trust_bmc(&"a".into(), &by, "recabled", &stamp()).await.unwrap());
        assert!(
            !store.trust_bmc(&"a".into(), &by, "again", &stamp()).await.unwrap(),
            "it is trusted already"
        );
        assert!(!store.trust_bmc(&"nobody".into(), &by, "", &stamp()).await.unwrap());
        let row = &trail(&store, "a").await[0];
        assert_eq!(
            (row.action.as_str(), row.user.as_str(), row.epoch),
            ("cluster.bmc.trusted", "anna", None)
        );

        let leases = apelora_fencing::write::Observation {
            member: "a".into(),
            state: apelora_fencing::write::ObservedMember::Online(OnlineDetails {
                leases: vec![recorded_lease()],
                ..OnlineDetails::default()
            }),
        };
        commit(&leader, Write::Observed(vec![leases])).await;
        assert_eq!(store.stored_members().await.unwrap()[0].row.leases, [recorded_lease()]);
        commit(&leader, away("a")).await;
        assert_eq!(commit(&leader, lease_dead("a", 1)).await.result, Ok(Committed::Proof(true)));
        let row = &trail(&store, "a").await[0];
        assert_eq!(
            (row.action.as_str(), &evidence(row)["kind"]),
            ("cluster.member.fenced", &"lease-dead".into())
        );
        assert_eq!(evidence(row)["lockspaces"][0]["owner_name"], "host-1");

        fail_member(&leader, "b").await;
        commit(&leader, watched("b", 1)).await;
        let row = &trail(&store, "b").await[0];
        assert_eq!(
            (&evidence(row)["ground"], row.hardware_uuid.clone()),
            (&"watched".into(), Some(uuid(7).to_string()))
        );
        let withdrawal = Withdrawal {
            member: "b".into(),
            incarnation: Incarnation(1),
            contradiction: Contradiction::Reads(PowerState::On),
        };
        commit(&leader, Write::Withdraw(withdrawal)).await;
        let row = &trail(&store, "b").await[0];
        assert_eq!(
            (row.action.as_str(), &evidence(row)["read"]),
            ("cluster.member.proof_withdrawn", &"On".into())
        );
        let proofs = store.proofs(&ProofQuery { limit: 10, ..ProofQuery::default() }).await.unwrap();
        let voided: Vec<_> = proofs.iter().map(|p| (p.member.as_str(), p.voided)).collect();
        assert_eq!(voided, [("b", Some(VoidReason::Withdrawn)), ("a", None)]);
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_persons_word_is_kept_whatever_comes_after(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        for (shown, online_first, reason) in
            [(0, false, ReasonCode::BackOnline), (1, true, ReasonCode::SeenOnline)]
        {
            if online_first {
                commit(&leader, online("a")).await;
            }
            let refused = store.confirm_off(&confirmation("a", shown), &stamp()).await;
            assert!(matches!(&refused, Err(OperatorWriteError::Refused(r)) if *r == reason), "{refused:?}");
        }
        commit(&leader, away("a")).await;
        // A confirmation for an unknown member is accepted. A refused one leaves no row.
        assert!(store.confirm_off(&confirmation("new", 3), &stamp()).await.is_err());
        assert_eq!(lab.number("SELECT COUNT(*) FROM apelora_member").await, 1);
        store.confirm_off(&confirmation("new", 0), &stamp()).await.unwrap();

        let record = record_id();
        commit(&leader, Write::Intent(intent("a", 2, record))).await;
        let confirmed = store.confirm_off(&confirmation("a", 2), &stamp()).await.unwrap();
        assert_eq!(confirmed.audit.len(), 2);
        let (permit, _) = leader.permit(request(record, false)).await;
        assert_eq!(permit.map(drop), Err(CommitError::Refused(ReasonCode::PersonConfirmed)));
        commit(&leader, Write::Final(unsuccessful(record, ReasonCode::PersonConfirmed, false))).await;
        let (row, _) = store.fence_record(record).await.unwrap().unwrap();
        assert_eq!((row.status, row.sent), (RecordStatus::Superseded, Some(false)));
        let rows = trail(&store, "a").await;
        let actions: Vec<_> = rows.iter().take(3).map(|row| row.action.as_str()).collect();
        assert_eq!(
            actions,
            ["cluster.member.power_off", "cluster.member.fenced", "cluster.member.confirmed_off"]
        );
        let users: Vec<_> = rows.iter().take(3).map(|row| row.user.as_str()).collect();
        assert_eq!(users, ["system:worker", "anna", "anna"]);
        assert_eq!(evidence(&rows[2])["reason"], "I pulled its plug");

        // A repeated confirmation replaces the first one, but keeps its `recovery_started` mark.
        let started = Write::RecoveryStarted { member: "a".into(), incarnation: Incarnation(2) };
        commit(&leader, started).await;
        // If the member is seen alive, its proof records that until the next proof replaces it.
        let seen = |kind| Write::SeenAlive { member: "a".into(), incarnation: Incarnation(2), kind };
        commit(&leader, seen(ProofKind::PowerOff)).await;
        assert!(!is_marked_alive(&store, "a").await, "the person's confirmation is newer");
        commit(&leader, seen(ProofKind::Person)).await;
        assert!(is_marked_alive(&store, "a").await);
        store.confirm_off(&confirmation("a", 2), &stamp()).await.unwrap();
        assert!(!is_marked_alive(&store, "a").await);
        let query = ProofQuery { member: Some("a".into()), limit: 10, ..ProofQuery::default() };
        let proofs = store.proofs(&query).await.unwrap();
        let actual: Vec<_> = proofs.iter().map(|p| (p.recovery_started, p.voided)).collect();
        assert_eq!(actual, [(true, None), (true, Some(VoidReason::Replaced))]);
        let shown = |proof: &ProofDetails| serde_json::from_str::<Value>(&proof.evidence).unwrap();
        assert_eq!(shown(&proofs[0])["seen_alive"], Value::Null);
        assert_eq!(shown(&proofs[1])["seen_alive"], true);
        assert_eq!(shown(&proofs[1])["reason"], "I pulled its plug", "the rest stays as it was");
        let later = ProofQuery { before: Some(proofs[0].seq), ..query };
        let ids: Vec<_> = store.proofs(&later).await.unwrap().iter().map(|p| p.id).collect();
        assert_eq!(ids, [proofs[1].id]);
    }
);

on_every_engine!(
    /// A proof from a backup may be outdated: the member may have come back since.
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn after_a_restore_no_older_proof_counts_and_no_older_worker_leads(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        for member in ["dead", "sent"] {
            fail_member(&leader, member).await;
        }
        commit(&leader, online("well")).await;
        commit(&leader, watched("dead", 1)).await;
        let is_fenced = async || store.stored_members().await.unwrap()[0].row.is_proven_off();
        assert!(is_fenced().await);
        let epoch = store.lease().await.unwrap().epoch;

        assert_eq!(store.record_restore(&stamp()).await.unwrap(), 3);
        assert!(!is_fenced().await, "it may have come back since the backup");
        let audited = lab.texts("SELECT summary FROM apelora_audit WHERE action = 'database.restored'").await;
        assert!(matches!(&audited[..], [one] if one.ends_with("No longer proven off: dead.")), "{audited:?}");
        let deposed = leader.commit(watched("sent", 2)).await.result;
        assert_eq!(deposed, Err(CommitError::Deposed), "the worker was not stopped");
        let lease = store.lease().await.unwrap();
        assert!(lease.holder.is_none() && lease.expires_in.is_none() && lease.epoch > epoch, "{lease:?}");

        let next = lead(&store).await;
        let mut other = intent("sent", 2, record_id());
        other.uuid = Some(uuid(4));
        let refused = next.commit(Write::Intent(other)).await.result;
        assert_eq!(refused, Err(CommitError::Refused(ReasonCode::HistoryLost)));
        // Both kinds of proof still work. The `fault` entry of the previous incarnation does not prevent them.
        commit(&next, watched("dead", 2)).await;
        assert!(is_fenced().await);
        assert!(store.confirm_off(&confirmation("sent", 1), &stamp()).await.is_err(), "of the life before");
        store.confirm_off(&confirmation("sent", 2), &stamp()).await.unwrap();
        // A member that stayed Online counts as seen after the restore, so it can be switched off.
        store.shift_clock(Duration::from_millis(5));
        fail_member(&next, "well").await;
        let mut well = intent("well", 3, record_id());
        well.uuid = Some(uuid(5));
        commit(&next, Write::Intent(well)).await;
        assert_eq!(store.record_restore(&stamp()).await.unwrap(), 3);
    }
);
