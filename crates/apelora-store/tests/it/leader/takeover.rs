//! Tests the audit rows around a takeover of storage locks.

use apelora_fencing::ids::Incarnation;
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::write::{CommitError, Committed, LockTakeover};
use apelora_fencing::{ReasonCode, Write};
use serde_json::Value;

use super::rig::{commit, fail_member, lead, lease_dead, online, recorded_lease, watched};
use super::rows::trail;
use crate::lab::SharedLab;

fn step(member: &str, result: Option<Result<(), String>>) -> Write {
    let (member, incarnation) = (member.into(), Incarnation(1));
    Write::LockTakeover(LockTakeover { member, incarnation, lease: recorded_lease(), timestamp: 77, result })
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn only_an_uncontradicted_power_off_permits_it_and_every_result_is_audited(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        let refused = Err(CommitError::Refused(ReasonCode::BackOnline));
        fail_member(&leader, "a").await;
        assert_eq!(leader.commit(step("a", None)).await.result, refused, "no proof");
        commit(&leader, lease_dead("a", 1)).await;
        assert_eq!(leader.commit(step("a", None)).await.result, refused, "a dead lease");

        fail_member(&leader, "b").await;
        commit(&leader, watched("b", 1)).await;
        assert_eq!(leader.commit(step("b", None)).await.result, Ok(Committed::Done));
        commit(&leader, step("b", Some(Err("no answer".into())))).await;
        let alive =
            Write::SeenAlive { member: "b".into(), incarnation: Incarnation(1), kind: ProofKind::PowerOff };
        commit(&leader, alive).await;
        assert_eq!(leader.commit(step("b", None)).await.result, refused, "seen alive");
        commit(&leader, online("b")).await;
        commit(&leader, step("b", Some(Ok(())))).await;

        let mut rows = trail(&store, "b").await;
        rows.retain(|row| row.action.contains("lock"));
        let shown: Vec<_> = rows.iter().map(|row| format!("{} {}", row.action, row.outcome)).collect();
        let expected =
            ["locks_taken_over success", "locks_taken_over failed", "lock_takeover_permitted success"];
        assert_eq!(shown, expected.map(|row| format!("cluster.member.{row}")));
        assert!(
            rows[1].summary.ends_with("(host 1, generation 4, in vg0): no answer."),
            "{}",
            rows[1].summary
        );
        let evidence: Value = serde_json::from_str(&rows[0].evidence).unwrap();
        assert_eq!((&evidence["lease"]["generation"], &evidence["timestamp"]), (&4.into(), &77.into()));
    }
);
