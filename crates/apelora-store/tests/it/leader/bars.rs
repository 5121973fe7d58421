//! Tests what is stored about the network lease: bars, the proof `cut-off`, and who knows that proof.

use std::time::Duration;

use apelora_fencing::ids::{Incarnation, RecordId};
use apelora_fencing::network_lease::ValveGap;
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::restart_plan::Instance;
use apelora_fencing::stored_rows::{EvidenceTopic, RecordStatus, ValveSign};
use apelora_fencing::write::{
    CommitError, Committed, Contradiction, Evidence, EvidenceDetail, EvidenceKind, FinalRecord, Intent,
    Means, NewProof, ProofSource, RecordOutcome, Withdrawal,
};
use apelora_fencing::{MemberName, ReasonCode, Way, Write};
use apelora_store::{AuditRecord, LeaderHandle, Store};
use serde_json::Value;

use super::permits::{bar_request, request};
use super::rig::{commit, config, fail_member, intent, lead, record_id, secs, unsuccessful, watched};
use super::rows::{instance, trail};
use crate::lab::{SharedLab, make_node};

fn bar_intent(record: RecordId, boot_age: Option<Duration>) -> Write {
    let means = Means::Bar { boot: 4, boot_age };
    Write::Intent(Intent { means, uuid: None, target: "boot 4".into(), ..intent("a", 1, record) })
}

/// Opens and permits a bar of the member `a`.
async fn send_bar(leader: &LeaderHandle, boot_age: Option<Duration>) -> RecordId {
    let record = record_id();
    commit(leader, bar_intent(record, boot_age)).await;
    commit(leader, Write::Permit(bar_request(record))).await;
    record
}

async fn proof_kind(store: &Store) -> Option<ProofKind> {
    store.persisted(&config()).await.unwrap().members[&"a".into()].valid_proof().map(|proof| proof.kind)
}

fn evidence(row: &AuditRecord) -> Value {
    serde_json::from_str(&row.evidence).unwrap()
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_bar_gives_its_proof_until_a_new_boot_and_nothing_is_said_to_be_switched_off(lab: SharedLab) {
        let store = lab.store().await;
        make_node(&store, "a").await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        lab.bind_members().await;
        let record = send_bar(&leader, None).await;
        let step = Evidence {
            offset: secs(1),
            kind: EvidenceKind::Lease,
            detail: EvidenceDetail::Reported("barred".into()),
        };
        let end = FinalRecord {
            outcome: RecordOutcome::Success,
            evidence: vec![step],
            ..unsuccessful(record, ReasonCode::CutOff, true)
        };
        let done = commit(&leader, Write::Final(end)).await;
        assert_eq!((done.result, done.warnings), (Ok(Committed::Proof(true)), vec![]));
        assert_eq!(proof_kind(&store).await, Some(ProofKind::CutOff));
        let stored = store.persisted(&config()).await.unwrap();
        assert_eq!((stored.sends.len(), stored.bars.len()), (0, 1));
        let (row, steps) = store.fence_record(record).await.unwrap().unwrap();
        assert_eq!(
            (row.way, row.provider.as_str(), &row.mapping_sha256),
            (Way::Bar, "network-lease", &"0".repeat(64))
        );
        assert!(row.status == RecordStatus::Fenced && row.first_off_at.is_none(), "{row:?}");
        assert_eq!(steps.last().unwrap().kind, EvidenceTopic::Lease);

        let (member, incarnation) = ("a".into(), Incarnation(1));
        let withdrawal = Withdrawal { member, incarnation, contradiction: Contradiction::NewBoot };
        commit(&leader, Write::Withdraw(withdrawal)).await;
        assert_eq!(proof_kind(&store).await, None);

        let mut rows = trail(&store, "a").await;
        rows.retain(|row| row.action.starts_with("cluster.member."));
        let actions: Vec<_> = rows.iter().map(|row| row.action.as_str()).collect();
        assert_eq!(actions, ["proof_withdrawn", "fenced", "bar"].map(|it| format!("cluster.member.{it}")));
        for (row, words) in rows.iter().zip([
            "a has rebooted",
            "a is fenced (network lease), and may still have power",
            "The bar of a succeeded",
        ]) {
            let is_untrue = ["switched", "powered off", "BMC"].iter().any(|it| row.summary.contains(it));
            assert!(row.summary.starts_with(words) && !is_untrue, "{}", row.summary);
        }
        let fenced = evidence(&rows[1]);
        assert_eq!((&fenced["kind"], &fenced["target"]), (&"cut-off".into(), &"boot 4".into()));
        assert_eq!(rows[1].node_name.as_deref(), Some("a"), "its node has got the fault entry");
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn signs_about_a_valve_are_stored_and_a_missing_one_ends_only_the_proof_cut_off(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        let stored = async || store.persisted(&config()).await.unwrap().members[&"a".into()].valve_sign;
        assert_eq!(stored().await, None);
        for sign in [ValveSign::renewed(secs(600)), ValveSign::missing(secs(60))] {
            commit(&leader, Write::ValveSigns(vec![("a".into(), sign), ("unknown".into(), sign)])).await;
            let found = stored().await.unwrap();
            assert!(found.is_missing == sign.is_missing && (sign.time..2 * sign.time).contains(&found.time));
        }

        let (member, incarnation) = (MemberName::from("a"), Incarnation(1));
        let cut_off =
            NewProof { member: member.clone(), incarnation, source: ProofSource::CutOff { boot: 4 } };
        let withdrawal = Withdrawal { member, incarnation, contradiction: Contradiction::NoValve };
        for (proof, left) in [(Write::Proof(cut_off), None), (watched("a", 1), Some(ProofKind::PowerOff))] {
            commit(&leader, proof).await;
            commit(&leader, Write::Withdraw(withdrawal.clone())).await;
            assert_eq!(proof_kind(&store).await, left);
        }
        let rows = trail(&store, "a").await;
        assert!(
            rows.iter().any(|row| row.summary.starts_with("a is no longer fenced by its network lease."))
        );
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_later_bar_hides_neither_a_power_off_nor_an_earlier_boot_from_the_loop_guard(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        let recently = Err(CommitError::Refused(ReasonCode::PoweredOffRecently));
        let fail = |record| Write::Final(unsuccessful(record, ReasonCode::BarUnconfirmed, true));
        fail_member(&leader, "a").await;
        store.shift_clock(secs(1));
        commit(&leader, fail(send_bar(&leader, None).await)).await;
        assert!(trail(&store, "a").await[0].summary.starts_with("The bar of a was sent, and gave no proof."));

        // A bar is no reason to spare the BMC.
        let power_off = record_id();
        commit(&leader, Write::Intent(intent("a", 1, power_off))).await;
        commit(&leader, Write::Permit(request(power_off, false))).await;
        commit(&leader, Write::Final(unsuccessful(power_off, ReasonCode::NeverOff, true))).await;
        assert_eq!(store.fence_record(power_off).await.unwrap().unwrap().0.last_power_off_at, None);

        store.shift_clock(secs(10));
        commit(&leader, fail(send_bar(&leader, Some(secs(3_600))).await)).await;
        assert_eq!(leader.commit(Write::Intent(intent("a", 1, record_id()))).await.result, recently);
        // This boot began after the power-off, and before the latest bar.
        assert_eq!(leader.commit(bar_intent(record_id(), Some(secs(8)))).await.result, recently);
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_bar_after_another_proof_needs_that_proof_and_is_audited(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        let bar =
            |incarnation| Write::Bar { member: "a".into(), incarnation: Incarnation(incarnation), boot: 4 };
        fail_member(&leader, "a").await;
        assert!(leader.commit(bar(1)).await.result.is_err(), "no proof");
        commit(&leader, watched("a", 1)).await;
        assert!(leader.commit(bar(2)).await.result.is_err(), "another incarnation");
        commit(&leader, bar(1)).await;
        lab.sql("UPDATE apelora_leader_lease SET enabled = FALSE").await;
        assert_eq!(leader.commit(bar(1)).await.result, Err(CommitError::Refused(ReasonCode::DryRun)));

        let mut rows = trail(&store, "a").await;
        rows.retain(|row| row.action == "cluster.member.bar_permitted");
        let [row] = rows.as_slice() else { panic!("{rows:?}") };
        assert_eq!((&evidence(row)["boot"], &evidence(row)["kind"]), (&4.into(), &"power-off".into()));
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_bar_whose_record_is_closed_still_gives_its_proof(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        let source = ProofSource::CutOff { boot: 4 };
        commit(&leader, Write::Proof(NewProof { member: "a".into(), incarnation: Incarnation(1), source }))
            .await;
        assert_eq!(proof_kind(&store).await, Some(ProofKind::CutOff));
        assert_eq!(evidence(&trail(&store, "a").await[0])["boot"], 4);
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_instance_that_another_version_has_stored_has_a_gap(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        let stored = async || store.inventory().await.unwrap()[0].instance.valve_gap;
        for valve_gap in [Some(ValveGap::Unread), Some(ValveGap::Device), Some(ValveGap::Storage), None] {
            let inventory = [("a".into(), vec![Instance { valve_gap, ..instance("db", "a") }])].into();
            leader.store_inventory(&inventory).await.unwrap();
            assert_eq!(stored().await, valve_gap);
        }
        for (from, to, gap) in [("none", "newer", ValveGap::Device), ("valve_gap", "other", ValveGap::Unread)]
        {
            lab.sql(&format!(
                "UPDATE apelora_inventory SET instances = REPLACE(instances, '{from}', '{to}')"
            ))
            .await;
            assert_eq!(stored().await, Some(gap), "{to}");
        }
    }
);
