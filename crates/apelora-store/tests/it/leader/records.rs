//! Tests what fence records keep, and which of them delay the next power-off.

use apelora_fencing::write::{CommitError, Intent};
use apelora_fencing::{ReasonCode, World, Write};

use super::permits::request;
use super::rig::{commit, config, fail_member, intent, lead, record_id, unsuccessful};
use crate::lab::SharedLab;

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_request_that_the_bmc_refused_is_no_power_off(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        for reason in [ReasonCode::ResetRejected, ReasonCode::Credential, ReasonCode::NeverOff] {
            let record = record_id();
            commit(&leader, Write::Intent(intent("a", 1, record))).await;
            leader.permit(request(record, false)).await.0.unwrap();
            commit(&leader, Write::Final(unsuccessful(record, reason, true))).await;
            assert_eq!(store.fence_record(record).await.unwrap().unwrap().0.last_power_off_at, None);
        }
        let sends = store.persisted(&config()).await.unwrap().sends;
        assert_eq!(sends.iter().map(|send| send.is_refused).collect::<Vec<_>>(), [true, true, false]);
        let refused = leader.commit(Write::Intent(intent("a", 1, record_id()))).await.result;
        assert_eq!(refused, Err(CommitError::Refused(ReasonCode::PoweredOffRecently)));
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_failure_keeps_every_sent_request_and_only_the_first_and_the_latest_refusals(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        // Far more than a TEXT column of MariaDB holds.
        let facts =
            |n| apelora_fencing::decision_input::MemberFacts::new(format!("s{n}").as_str().into(), None);
        let world = World { members: (0..1_000).map(facts).collect(), ..World::default() };
        let sent = record_id();
        commit(&leader, Write::Intent(Intent { world: world.clone().into(), ..intent("a", 1, sent) })).await;
        leader.permit(request(sent, false)).await.0.unwrap();
        commit(&leader, Write::Final(unsuccessful(sent, ReasonCode::ResetRejected, true))).await;

        let refused: Vec<_> = (0..30).map(|_| record_id()).collect();
        for &record in &refused {
            leader.renew().await.unwrap();
            commit(&leader, Write::Intent(intent("a", 1, record))).await;
            commit(&leader, Write::Final(unsuccessful(record, ReasonCode::BmcUnreachable, false))).await;
        }
        let text = store.fence_record_world(sent).await.unwrap().unwrap();
        assert_eq!(serde_json::from_str::<World>(&text).unwrap(), world);
        for (number, &record) in refused.iter().enumerate() {
            let is_kept = number < 10 || number == 29;
            assert_eq!(store.fence_record(record).await.unwrap().is_some(), is_kept, "{number}");
            assert_eq!(store.fence_record_world(record).await.unwrap().is_some(), is_kept, "{number}");
        }
        let rows = lab
            .texts("SELECT summary FROM apelora_audit WHERE reason_code = 'bmc_unreachable' ORDER BY seq")
            .await;
        assert!(rows.len() == 10 && rows[9].ends_with("get no row."), "{rows:?}");
        let records_with_evidence = "SELECT COUNT(DISTINCT record_id) FROM apelora_fence_evidence";
        assert_eq!(lab.number(records_with_evidence).await, 12);

        let day = std::time::Duration::from_secs(86_400);
        assert_eq!(store.prune_refused_records(day).await.unwrap(), 0);
        store.shift_clock(2 * day);
        assert_eq!(store.prune_refused_records(day).await.unwrap(), 11);
        assert_eq!(lab.number(records_with_evidence).await, 1);
        assert!(store.fence_record_world(sent).await.unwrap().is_some());
    }
);
