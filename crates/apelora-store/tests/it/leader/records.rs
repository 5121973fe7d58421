//! Tests what fence records keep, and which of them delay the next power-off.

use apelora_fencing::write::{CommitError, Intent};
use apelora_fencing::{ReasonCode, World, Write};

use super::permits::request;
use super::rig::{commit, config, fail_member, intent, lead, record_id, unsuccessful};
use crate::lab::on_every_engine;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_request_that_the_bmc_refused_is_no_power_off() {
    on_every_engine(|lab| async move {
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
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_record_keeps_its_input_unless_it_is_one_of_many_refused_ones() {
    on_every_engine(|lab| async move {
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

        let refused: Vec<_> = (0..101).map(|_| record_id()).collect();
        for &record in &refused {
            leader.renew().await.unwrap();
            commit(&leader, Write::Intent(intent("a", 1, record))).await;
            commit(&leader, Write::Final(unsuccessful(record, ReasonCode::BmcUnreachable, false))).await;
        }
        let text = store.fence_record_world(sent).await.unwrap().unwrap();
        assert_eq!(serde_json::from_str::<World>(&text).unwrap(), world);
        assert_eq!(store.fence_record_world(refused[0]).await.unwrap(), None);
        assert!(store.fence_record_world(refused[1]).await.unwrap().is_some());
    })
    .await;
}
