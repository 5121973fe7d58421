//! Tests of queries for status, restarts and inventory.

use apelora_fencing::ids::{Incarnation, MemberName};
use apelora_fencing::recovery::{RecoveryRow, RestartDetail, RestartStep};
use apelora_fencing::{ReasonCode, Write};
use apelora_store::{AuditQuery, Direction, RecordQuery};

use super::rig::{away, commit, fail_member, intent, lead, online, record_id, secs, unsuccessful, watched};
use super::rows::{instance, trail};
use crate::lab::SharedLab;

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn pages_of_records_and_of_the_trail(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        for member in ["a", "b", "a", "b", "a"] {
            fail_member(&leader, member).await;
            let members = store.stored_members().await.unwrap();
            let incarnation =
                members.iter().find(|m| m.member == MemberName::from(member)).unwrap().row.incarnation;
            let record = record_id();
            let mut intent = intent(member, incarnation.0, record);
            intent.uuid = None;
            commit(&leader, Write::Intent(intent)).await;
            let open = RecordQuery { open: true, limit: 9, ..RecordQuery::default() };
            assert_eq!(store.fence_records(&open).await.unwrap().len(), 1);
            commit(&leader, Write::Final(unsuccessful(record, ReasonCode::BmcUnreachable, false))).await;
        }
        let all = store.fence_records(&RecordQuery { limit: 9, ..RecordQuery::default() }).await.unwrap();
        assert_eq!(all.len(), 5);
        assert!(all.windows(2).all(|w| w[0].seq > w[1].seq), "newest first");
        let page = RecordQuery { before: Some(all[1].seq), limit: 2, ..RecordQuery::default() };
        assert_eq!(store.fence_records(&page).await.unwrap(), all[2..4].to_vec());
        let of_a = RecordQuery { member: Some("a".into()), limit: 9, ..RecordQuery::default() };
        assert_eq!(store.fence_records(&of_a).await.unwrap().len(), 3);
        assert!(store.fence_record(record_id()).await.unwrap().is_none());

        let refused = AuditQuery {
            outcome: Some("refused".into()),
            direction: Direction::Descending,
            limit: 3,
            ..AuditQuery::default()
        };
        let first = store.audit(&refused).await.unwrap();
        let next = AuditQuery { after: Some(first[2].seq), ..refused };
        let rest = store.audit(&next).await.unwrap();
        assert_eq!((first.len(), rest.len()), (3, 2));
        let seqs: Vec<i64> = first.iter().chain(&rest).map(|row| row.seq).collect();
        assert!(seqs.windows(2).all(|w| w[0] > w[1]), "{seqs:?}");
        assert_eq!(
            store
                .audit(&AuditQuery { member: Some("b".into()), limit: 9, ..AuditQuery::default() })
                .await
                .unwrap()
                .len(),
            2
        );
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn status_inventory_and_restarts_are_told_with_their_age(lab: SharedLab) {
        let store = lab.store().await;
        assert_eq!(store.leader_status().await.unwrap(), None);
        let leader = lead(&store).await;
        let document = "{\"worker\":\"w1\",\"text\":\"é😀\"}".repeat(10_000);
        for text in ["{}", "[]", "{}"] {
            leader.publish(text).await.unwrap();
            assert_eq!(store.leader_status().await.unwrap().unwrap().document.text(), text);
        }
        assert_eq!(leader.publish(&document).await, Ok(Vec::new()));
        store.shift_clock(secs(7));
        let status = store.leader_status().await.unwrap().unwrap();
        assert!(status.document.text() == document && status.age >= secs(7) && status.age < secs(60));
        let again = store.leader_status().await.unwrap().unwrap();
        assert!(
            std::sync::Arc::ptr_eq(&again.document, &status.document),
            "an unchanged document is read once"
        );
        assert_eq!((status.holder, status.epoch), (leader.holder(), leader.epoch()));
        assert_eq!(lab.number("SELECT COUNT(*) FROM apelora_leader_status").await, 1);

        leader
            .store_inventory(
                &[
                    ("s1".into(), vec![instance("web", "s1"), instance("db", "s1")]),
                    ("s2".into(), Vec::new()),
                ]
                .into(),
            )
            .await
            .unwrap();
        // The instance moved and is returned as it was last seen.
        leader.store_inventory(&[("s2".into(), vec![instance("web", "s2")])].into()).await.unwrap();
        let actual: Vec<_> = store.inventory().await.unwrap().into_iter().map(|i| i.instance).collect();
        assert_eq!(actual, [instance("db", "s1"), instance("web", "s2")]);

        let mut row = RecoveryRow {
            target: Some("s2".into()),
            start: true,
            tried: vec!["s3".into(), "s2".into()],
            ..RecoveryRow::new("s1".into(), Incarnation(1), "default", "db")
        };
        for step in [
            RestartStep::Planned,
            RestartStep::Moving,
            RestartStep::Starting,
            RestartStep::Done,
            RestartStep::Done,
        ] {
            row.step = step;
            row.attempts += 1;
            row.moved = step >= RestartStep::Moved;
            leader.store_recovery(&row).await.unwrap();
            assert_eq!(store.recoveries(None).await.unwrap()[0].row, row);
        }
        // A later write keeps the time of the move.
        store.shift_clock(secs(14));
        row.settled = true;
        leader.store_recovery(&row).await.unwrap();
        let stored = store.recoveries(None).await.unwrap().remove(0);
        assert!(stored.row == row && stored.moved_age.unwrap() >= stored.age + secs(7), "{stored:?}");
        assert_eq!(store.recoveries(Some(&"s2".into())).await.unwrap(), []);
        let other = RecoveryRow {
            incarnation: Incarnation(2),
            step: RestartStep::GaveUp,
            detail: RestartDetail::Stored("no room".into()),
            ..row
        };
        leader.store_recovery(&other).await.unwrap();
        let recoveries = store.recoveries(Some(&"s1".into())).await.unwrap();
        assert_eq!(recoveries.len(), 2);
        let rows = trail(&store, "s1").await;
        let actual: Vec<_> = rows.iter().map(|row| (row.action.as_str(), row.outcome.as_str())).collect();
        // Each finished restart gets one audit row.
        let recovered = "cluster.member.recovered";
        assert_eq!(actual, [(recovered, "failed"), (recovered, "success")]);
        assert_eq!(rows[0].summary, "db of project default, which ran on s1, was not restarted: no room.");
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn restarts_of_before_go_when_a_later_life_was_proven_off_and_not_earlier(lab: SharedLab) {
        let store = lab.store().await;
        let day = 86_400;
        let restart = |member: &str, incarnation, step: RestartStep| RecoveryRow {
            target: Some("s3".into()),
            start: true,
            step,
            attempts: 1,
            ..RecoveryRow::new(member.into(), Incarnation(incarnation), "default", step.as_str())
        };
        let leader = lead(&store).await;
        for member in ["s1", "s2"] {
            fail_member(&leader, member).await;
            commit(&leader, watched(member, 1)).await;
            for &step in RestartStep::ALL {
                leader.store_recovery(&restart(member, 1, step)).await.unwrap();
            }
        }
        store.shift_clock(secs(40 * day));
        let prune = async |days: u64| store.prune_recoveries(secs(days * day)).await.unwrap();
        assert_eq!(prune(30).await, 0, "they are fenced in that life");
        // The previous lease is over.
        let leader = lead(&store).await;
        commit(&leader, online("s1")).await;
        assert_eq!(prune(30).await, 0, "whether it runs on is still asked");
        commit(&leader, away("s1")).await;
        assert_eq!(prune(30).await, 0);
        commit(&leader, watched("s1", 2)).await;
        leader.store_recovery(&restart("s1", 2, RestartStep::Done)).await.unwrap();
        assert_eq!(prune(41).await, 0, "they are not old enough");
        let ended = RestartStep::ALL.iter().copied().filter(|step| step.is_final()).count() as u64;
        assert_eq!(prune(30).await, ended);
        let left = async |member: &str| {
            let rows = store.recoveries(Some(&member.into())).await.unwrap();
            rows.into_iter().map(|stored| (stored.row.incarnation.0, stored.row.step)).collect::<Vec<_>>()
        };
        let mut open: Vec<_> =
            RestartStep::ALL.iter().copied().filter(|step| !step.is_final()).map(|step| (1, step)).collect();
        open.push((2, RestartStep::Done));
        assert_eq!(left("s1").await, open, "what has not ended stays, however old");
        assert_eq!(left("s2").await.len(), RestartStep::ALL.len());
        assert_eq!(prune(30).await, 0);
        assert_eq!(lab.number("SELECT COUNT(*) FROM apelora_proof").await, 3);
    }
);
