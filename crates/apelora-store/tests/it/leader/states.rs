//! Tests of the history of member states.

use std::time::Duration;

use apelora_status::condition::Cause::{self, AwaitsAgents, Healthy, Unreadable};
use apelora_status::condition::Condition;
use apelora_store::{LeaderHandle, Store};
use serde_json::json;

use super::rig::lead;
use crate::lab::SharedLab;

const DAY: Duration = Duration::from_secs(24 * 3_600);

async fn publish(leader: &LeaderHandle, members: &[(&str, Cause)]) {
    let member = |(name, state): &(&str, Cause)| {
        json!({
            "member": name, "action": "refuse", "guards": [], "check": null, "answers": false, "instances": [],
            "condition": Condition::from(state.clone()),
        })
    };
    let document = json!({
        "version": apelora_status::VERSION, "layout": apelora_status::layout::Layout::default(),
        "worker": "w", "dry_run": false, "pass": null, "in_progress": null, "settings": [],
        "map": {"condition": "none", "sha256": null, "problem": null, "warnings": [], "members": []},
        "members": members.iter().map(member).collect::<Vec<_>>(),
    });
    leader.publish(&document.to_string()).await.unwrap();
}

/// Returns the recorded member states, each with the member's name and whether it is the current state.
async fn states(store: &Store) -> Vec<(String, String, bool)> {
    let states = store.member_states(None, DAY).await.unwrap();
    states.into_iter().map(|past| (past.member.to_string(), past.state, past.ended_ago.is_none())).collect()
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_row_is_written_for_each_change_and_kept_for_a_day(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        let state = |member: &str, state: &str, lasts| (member.to_owned(), state.to_owned(), lasts);
        publish(&leader, &[("a", Healthy), ("b", Healthy)]).await;
        publish(&leader, &[("a", Healthy), ("b", Healthy)]).await;
        assert_eq!(states(&store).await, [state("a", "healthy", true), state("b", "healthy", true)]);
        publish(&leader, &[("a", AwaitsAgents), ("b", Healthy)]).await;
        // A new leader does not know the members yet.
        leader.publish("{}").await.unwrap();
        publish(&leader, &[]).await;
        let expected =
            [state("a", "healthy", false), state("b", "healthy", true), state("a", "silent", true)];
        assert_eq!(states(&store).await, expected);
        let of_b = store.member_states(Some(&"b".into()), DAY).await.unwrap();
        assert_eq!(of_b.len(), 1);

        // `b` left the cluster.
        publish(&leader, &[("a", AwaitsAgents)]).await;
        assert_eq!(states(&store).await[1], state("b", "healthy", false));
        drop(leader);

        // No status is published for two days, so it is unknown how long the states lasted.
        store.shift_clock(2 * DAY);
        let leader = lead(&store).await;
        publish(&leader, &[("a", AwaitsAgents)]).await;
        assert_eq!(states(&store).await, [state("a", "silent", true)]);
        assert!(store.member_states(None, DAY).await.unwrap()[0].started_ago < DAY);
        publish(&leader, &[("a", Unreadable)]).await;
        assert_eq!(
            lab.number("SELECT COUNT(*) FROM apelora_member_state").await,
            2,
            "old states are deleted"
        );
    }
);
