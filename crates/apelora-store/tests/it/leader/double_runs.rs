//! Tests the stored finding that a member may run instances twice.

use apelora_fencing::stored_rows::{DoubleRun, MemberRow};
use apelora_fencing::write::CommitError;
use apelora_fencing::{Incarnation, MemberName, ReasonCode, Write};
use apelora_store::{MemberFlag, Store};

use super::rig::{away, commit, config, lead, online, secs, watched};
use crate::lab::{SharedLab, stamp, system};

fn checked(incarnation: u64, is_found: bool) -> Write {
    let found =
        DoubleRun { instances: vec!["shop/d\"b".to_owned()], has_kept_running: true, since: secs(100) };
    Write::ReturnChecked {
        member: "a".into(),
        incarnation: Incarnation(incarnation),
        double_run: is_found.then_some(found),
    }
}

async fn row(store: &Store) -> MemberRow {
    store.persisted(&config()).await.unwrap().members.remove(&MemberName::from("a")).unwrap()
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_finding_ends_by_a_dismissal_a_boot_or_a_proof(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        commit(&leader, online("a")).await;
        commit(&leader, checked(1, true)).await;
        let found = row(&store).await.double_run.unwrap();
        assert!(
            found.instances == ["shop/d\"b"] && (secs(100)..secs(130)).contains(&found.since),
            "{found:?}"
        );
        for had_finding in [true, false] {
            let dismissed =
                store.clear_flag(MemberFlag::DoubleRun, &"a".into(), &system(), "no process", &stamp()).await;
            assert_eq!(dismissed.unwrap(), had_finding);
            // The leader repeats its write until it has read the result.
            commit(&leader, checked(1, true)).await;
            assert_eq!(row(&store).await.double_run, None);
        }

        for incarnation in [2, 3] {
            commit(&leader, away("a")).await;
            commit(&leader, online("a")).await;
            commit(&leader, checked(incarnation, true)).await;
            let outdated = leader.commit(checked(incarnation - 1, false)).await.result;
            assert_eq!(outdated, Err(CommitError::Refused(ReasonCode::BackOnline)));
            assert!(row(&store).await.double_run.is_some());
            if incarnation == 2 {
                commit(&leader, checked(2, false)).await;
            } else {
                commit(&leader, away("a")).await;
                commit(&leader, watched("a", 3)).await;
            }
            assert_eq!(row(&store).await.double_run, None, "{incarnation}");
        }
        for (action, count) in [("may_run_twice", 3), ("double_run_dismissed", 1), ("double_run_ended", 2)] {
            let query =
                format!("SELECT COUNT(*) FROM apelora_audit WHERE action = 'cluster.member.{action}'");
            assert_eq!(lab.number(&query).await, count, "{action}");
        }
    }
);
