//! Tests of targets, hold events and the outbox.

use std::time::Duration;

use apelora_maintenance::{HoldChange, Operation};
use apelora_store::{
    Announcement, AttemptResult, Claim, QueuedMessage, Store, StoredTarget, TargetSettings, WaitingMessage,
};
use futures_util::future::join_all;

use crate::lab::{SharedLab, add, make_node, operate, stamp, system};

/// Longer than any test runs, so that only a shifted clock ends a pause.
const LONG: Duration = Duration::from_secs(1_800);

fn settings(name: &str, everything: bool) -> TargetSettings {
    let (kind, host) = ("ntfy".to_owned(), "example.org".to_owned());
    TargetSettings { name: name.to_owned(), kind, host, everything, secrets: "{\"a\": \"SECRET\"}".into() }
}

async fn add_target(store: &Store, name: &str, everything: bool) -> StoredTarget {
    assert!(store.add_target(&settings(name, everything), &system(), &stamp()).await.unwrap());
    target(store, name).await
}

async fn target(store: &Store, name: &str) -> StoredTarget {
    store.targets().await.unwrap().into_iter().find(|target| target.settings.name == name).unwrap()
}

/// Returns an announcement of `messages`, based on the present memory, that covers all hold events.
async fn announcement(store: &Store, to: &[&StoredTarget], messages: &[&str]) -> Announcement {
    let state = store.announcer_state(100).await.unwrap();
    let targets: Vec<_> = to.iter().map(|target| target.id).collect();
    let queued = |message: &&str| QueuedMessage {
        targets: targets.clone(),
        message: (*message).to_owned(),
        is_call: *message == "call",
    };
    Announcement {
        version: state.version,
        memory: messages.concat(),
        hold_events: state.hold_events.iter().map(|event| event.seq).collect(),
        messages: messages.iter().map(queued).collect(),
    }
}

async fn queue(store: &Store, to: &[&StoredTarget], messages: &[&str]) {
    assert!(store.announce(&announcement(store, to, messages).await).await.unwrap());
}

async fn claim(store: &Store, target: &StoredTarget) -> Option<Claim> {
    store.claim_target(target.id, Duration::from_secs(30), true).await.unwrap()
}

async fn oldest(store: &Store, target: &StoredTarget) -> WaitingMessage {
    store.waiting_messages(target.id, &[]).await.unwrap().remove(0)
}

const DELIVERED: AttemptResult = AttemptResult {
    continued: None,
    delivery: None,
    error: None,
    failing: false,
    finished: Vec::new(),
    rejected: None,
    pause: Duration::ZERO,
    is_pause_asked: false,
};

fn failed() -> AttemptResult {
    AttemptResult { error: Some("HTTP 503".to_owned()), failing: true, pause: LONG, ..DELIVERED }
}

on_every_engine!(
    #[tokio::test]
    async fn of_several_servers_one_queues_and_one_sends(lab: SharedLab) {
        let store = lab.store().await;
        let (a, b) = (add_target(&store, "a", true).await, add_target(&store, "b", false).await);
        let same = announcement(&store, &[&a, &b], &["first 🔥", "second"]).await;
        let stored = join_all((0..5).map(|_| store.announce(&same))).await;
        assert_eq!(stored.into_iter().filter(|stored| *stored.as_ref().unwrap()).count(), 1);
        queue(&store, &[&a], &["third"]).await;

        for expected in ["first 🔥", "second", "third"] {
            let claims: Vec<_> =
                join_all((0..5).map(|_| claim(&store, &a))).await.into_iter().flatten().collect();
            let next = oldest(&store, &a).await;
            assert_eq!((claims.len(), next.message.as_str()), (1, expected));
            assert!(!target(&store, "a").await.is_due && target(&store, "b").await.is_due);
            store
                .record_attempt(&claims[0], &AttemptResult { finished: vec![next.seq], ..DELIVERED })
                .await
                .unwrap();
        }
        assert_eq!(claim(&store, &a).await, None);
        let (a, b) = (target(&store, "a").await, target(&store, "b").await);
        assert_eq!((a.waiting, a.delivered_at.is_some(), b.waiting, b.delivered_at), (0, true, 2, None));
    }
);

on_every_engine!(
    #[tokio::test]
    async fn an_expired_claim_is_taken_over_and_its_late_failure_is_ignored(lab: SharedLab) {
        let store = lab.store().await;
        let a = add_target(&store, "a", true).await;
        queue(&store, &[&a], &["first"]).await;
        let old = claim(&store, &a).await.unwrap();
        store.shift_clock(LONG);
        let new = claim(&store, &a).await.unwrap();
        assert_eq!(store.renew_claim(&old, Duration::ZERO).await.unwrap(), None);
        assert_eq!(store.renew_claim(&new, Duration::from_secs(30)).await.unwrap(), Some(false));
        store.record_attempt(&old, &AttemptResult { pause: Duration::ZERO, ..failed() }).await.unwrap();
        let now = target(&store, "a").await;
        assert_eq!((now.is_due, now.error, now.waiting), (false, None, 1));
    }
);

on_every_engine!(
    #[tokio::test]
    async fn a_good_test_ends_a_pause_but_not_a_claim(lab: SharedLab) {
        let store = lab.store().await;
        let a = add_target(&store, "a", true).await;
        queue(&store, &[&a], &["first"]).await;
        let rejected = AttemptResult { rejected: Some(oldest(&store, &a).await.seq), ..failed() };
        store.record_attempt(&claim(&store, &a).await.unwrap(), &rejected).await.unwrap();
        let now = target(&store, "a").await;
        assert_eq!((now.is_due, now.failing, now.error.as_deref()), (false, true, Some("HTTP 503")));

        store.shift_clock(LONG);
        let again = claim(&store, &a).await.unwrap();
        assert_eq!((again.failures, oldest(&store, &a).await.rejections), (1, 1));
        store.record_target_works(a.id).await.unwrap();
        assert!(!target(&store, "a").await.is_due);
        store.record_attempt(&again, &failed()).await.unwrap();
        let now = target(&store, "a").await;
        assert_eq!(
            (now.is_due, now.failing, now.error),
            (true, false, None),
            "the attempt is older than the test"
        );

        store.record_attempt(&claim(&store, &a).await.unwrap(), &failed()).await.unwrap();
        let now = target(&store, "a").await;
        assert_eq!((now.is_due, now.failing), (false, true));
        store.record_target_works(a.id).await.unwrap();
        let now = target(&store, "a").await;
        assert_eq!((now.is_due, now.failing, now.error, now.waiting), (true, false, None, 1));
    }
);

on_every_engine!(
    #[tokio::test]
    async fn hold_events_are_stored_only_for_a_listener_and_end_with_their_message(lab: SharedLab) {
        let store = lab.store().await;
        let events = async || {
            let stored = store.announcer_state(100).await.unwrap().hold_events;
            stored
                .into_iter()
                .map(|stored| {
                    (stored.event.change == HoldChange::Entry { released: true }, stored.event.entry_type)
                })
                .collect::<Vec<_>>()
        };
        let node = make_node(&store, "n1").await;
        add_target(&store, "pager", false).await;
        operate(&store, &node, &add("operator_hold", None), &system(), &stamp()).await.unwrap();
        assert_eq!(events().await, []);

        let all = add_target(&store, "all", true).await;
        let long = "🔥".repeat(16_000);
        operate(&store, &node, &add("hardware_failure", Some(&long)), &system(), &stamp()).await.unwrap();
        assert_eq!(events().await, [(false, "hardware_failure".to_owned())]);
        let decided = announcement(&store, &[&all], &["placed"]).await;
        operate(&store, &node, &Operation::ReleaseAll, &system(), &stamp()).await.unwrap();
        assert!(store.announce(&decided).await.unwrap());
        let mut left = events().await;
        left.sort();
        assert_eq!(left, [(true, "hardware_failure".to_owned()), (true, "operator_hold".to_owned())]);

        assert_eq!(store.prune_outbox(LONG).await.unwrap(), 0);
        store.shift_clock(2 * LONG);
        assert_eq!(store.prune_outbox(LONG).await.unwrap(), 3);
        assert_eq!((events().await, target(&store, "all").await.waiting), (vec![], 0));
    }
);

on_every_engine!(
    #[tokio::test]
    async fn a_removed_target_takes_its_messages_along_and_no_secret_is_audited(lab: SharedLab) {
        let store = lab.store().await;
        let a = add_target(&store, "a", true).await;
        assert!(!store.add_target(&settings("a", false), &system(), &stamp()).await.unwrap());
        queue(&store, &[&a], &["first", "second"]).await;
        let outdated = announcement(&store, &[&a], &["third"]).await;
        assert_eq!(store.remove_target(&a, &system(), &stamp()).await.unwrap(), Some(2));
        assert_eq!(store.remove_target(&a, &system(), &stamp()).await.unwrap(), None);
        assert!(!store.announce(&outdated).await.unwrap());
        assert_eq!(lab.number("SELECT COUNT(*) FROM apelora_outbox").await, 0);

        let query = apelora_store::AuditQuery { limit: 10, ..Default::default() };
        let rows = store.audit(&query).await.unwrap();
        let actions: Vec<_> = rows.iter().map(|row| row.action.as_str()).collect();
        assert_eq!(actions, ["notify.target.added", "notify.target.removed"]);
        assert!(!format!("{rows:?} {a:?}").contains("SECRET"));
    }
);

on_every_engine!(
    #[tokio::test]
    async fn a_call_ends_a_pause_once_but_no_claim_and_none_that_the_target_has_asked_for(lab: SharedLab) {
        let store = lab.store().await;
        let a = add_target(&store, "a", true).await;
        queue(&store, &[&a], &["first"]).await;
        let running = claim(&store, &a).await.unwrap();
        queue(&store, &[&a], &["call"]).await;
        assert_eq!(claim(&store, &a).await, None);
        assert_eq!(store.renew_claim(&running, Duration::from_secs(30)).await.unwrap(), Some(true));
        store.record_attempt(&running, &failed()).await.unwrap();
        store.record_attempt(&claim(&store, &a).await.unwrap(), &failed()).await.unwrap();
        queue(&store, &[&a], &["no call"]).await;
        assert_eq!(claim(&store, &a).await, None);

        queue(&store, &[&a], &["call"]).await;
        let busy = AttemptResult { is_pause_asked: true, ..failed() };
        store.record_attempt(&claim(&store, &a).await.unwrap(), &busy).await.unwrap();
        queue(&store, &[&a], &["call"]).await;
        assert_eq!(claim(&store, &a).await, None);
    }
);

on_every_engine!(
    #[tokio::test]
    async fn a_call_ends_no_pause_that_was_stored_before_schema_18(lab: SharedLab) {
        let store = lab.store().await;
        let a = add_target(&store, "a", true).await;
        queue(&store, &[&a], &["first"]).await;
        store.record_attempt(&claim(&store, &a).await.unwrap(), &failed()).await.unwrap();
        lab.sql("UPDATE apelora_target SET pause = NULL, is_pause_asked = NULL").await;
        queue(&store, &[&a], &["call"]).await;
        assert_eq!(claim(&store, &a).await, None);
    }
);

on_every_engine!(
    #[tokio::test]
    async fn a_clock_that_is_set_back_lengthens_no_pause_and_no_claim(lab: SharedLab) {
        let store = lab.store().await;
        let a = add_target(&store, "a", true).await;
        queue(&store, &[&a], &["first"]).await;
        for result in [Some(DELIVERED), Some(failed()), None] {
            let claim = claim(&store, &a).await.unwrap();
            if let Some(result) = result {
                store.record_attempt(&claim, &result).await.unwrap();
            }
            lab.sql("UPDATE apelora_target SET due_at = due_at + 600000000").await;
            assert!(target(&store, "a").await.is_due);
        }
    }
);

on_every_engine!(
    #[tokio::test]
    async fn a_marked_message_is_found_behind_any_pile(lab: SharedLab) {
        let store = lab.store().await;
        let a = add_target(&store, "a", true).await;
        queue(&store, &[&a], &[&["old"; 120][..], &["a \"mark", "new", "another"]].concat()).await;
        let found = store.waiting_messages(a.id, &["\"mark", "other"]).await.unwrap();
        let texts: Vec<_> = found.iter().map(|waiting| waiting.message.as_str()).collect();
        assert_eq!(texts, [&["old"; 100][..], &["a \"mark", "another"]].concat());
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_delivery_is_audited_once_for_each_incident(lab: SharedLab) {
        let store = lab.store().await;
        let pager = add_target(&store, "pager", true).await;
        queue(&store, &[&pager], &["one"]).await;
        let claim = claim(&store, &pager).await.unwrap();
        let incidents =
            ["s1", "s2"].map(|member| (member.to_owned(), format!("20270115-080000-{member}"))).into();
        let delivery = apelora_store::Delivery {
            id: pager.id,
            target: "pager".to_owned(),
            title: "All clear".to_owned(),
            incidents,
        };
        let result = AttemptResult { delivery: Some(delivery), ..DELIVERED };
        // The second call is the retry after a lost answer.
        for _ in 0..2 {
            store.record_attempt(&claim, &result).await.unwrap();
        }
        assert_eq!(
            lab.number("SELECT COUNT(*) FROM apelora_audit WHERE action = 'notify.message.delivered'").await,
            2
        );
    }
);
