//! Tests of outside changes during a recovery, such as a member coming back or somebody moving an instance.

use std::time::Duration;

use apelora_fencing::proof::PowerState;
use apelora_fencing::recovery::{RecoveryRow, RestartStep};
use apelora_lab::incus::{InstancePlan, VolumeLocking};
use apelora_status::text::Describe as _;

use super::harness::{RecoveryHarness, plan};
use crate::leadership::tests::harness::{Harness, wait_secs};
use crate::notice::Notice;

/// Fences `s3` and waits until one of its instances is being started.
pub(super) async fn fence_until_starting(lab: &RecoveryHarness) {
    lab.fence("s3").await;
    let predicate = |harness: &Harness| {
        harness.database.restarts.lock().unwrap().iter().any(|r| r.step == RestartStep::Starting)
    };
    lab.harness.wait_until(60, "a start", predicate).await;
}

fn blocked_notices(notices: &[Notice]) -> Vec<String> {
    notices.iter().filter(|n| matches!(n, Notice::RecoveryBlocked { .. })).map(ToString::to_string).collect()
}

#[tokio::test(start_paused = true)]
async fn pools_that_cannot_be_read_for_a_moment_make_no_volume_local() {
    let lab = RecoveryHarness::new(&[plan("db", "s3")]).await;
    let _worker = lab.start_settled_worker().await;
    lab.cluster.set_failing_path(Some("storage-pools"));
    wait_secs(130).await;
    lab.fence("s3").await;
    lab.wait_ended(60, 1).await;
    lab.assert_restarted("default", "db", "s3");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_removed_in_the_middle_leaves_nobody_in_the_dark() {
    let lab = RecoveryHarness::with_plan(&[plan("db", "s3")], |plan| {
        plan.volume_locking = VolumeLocking::Exclusive(Duration::from_secs(100));
    })
    .await;
    let mut worker = lab.start_settled_worker().await;
    fence_until_starting(&lab).await;
    lab.cluster.remove("s3").unwrap();
    wait_secs(300).await;
    let messages = blocked_notices(worker.notices());
    assert_eq!(messages.len(), 1, "{messages:?}");
    assert!(
        messages[0].contains("1 instance of s3") && messages[0].contains("does not list it any more"),
        "{}",
        messages[0]
    );
    assert_eq!(
        (lab.row("default", "db").step, lab.running_on("default", "db").len()),
        (RestartStep::Starting, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn healing_that_is_switched_on_in_the_middle_is_told_and_waited_out() {
    let lab = RecoveryHarness::with_plan(&[plan("db", "s3")], |plan| {
        plan.volume_locking = VolumeLocking::Exclusive(Duration::from_secs(60));
    })
    .await;
    let mut worker = lab.start_settled_worker().await;
    fence_until_starting(&lab).await;
    lab.cluster.set_healing_threshold(Some(30));
    wait_secs(300).await;
    let messages = blocked_notices(worker.notices());
    assert_eq!(messages.len(), 1, "{messages:?}");
    assert!(messages[0].contains("cluster.healing_threshold=0"), "{}", messages[0]);
    assert_eq!(lab.running_on("default", "db").len(), 0);
    lab.cluster.set_healing_threshold(None);
    lab.wait_ended(60, 1).await;
    lab.assert_restarted("default", "db", "s3");
}

/// A waiting restart must be woken by each pass. If it polled instead, it could miss a short period in which
/// restarts are allowed.
#[tokio::test(start_paused = true)]
async fn a_restart_continues_as_soon_as_a_pass_allows_it() {
    for delay in (0..5_000).step_by(1_000) {
        let lab = RecoveryHarness::with_plan(&[plan("db", "s3")], |plan| {
            plan.volume_locking = VolumeLocking::Exclusive(Duration::from_secs(30));
        })
        .await;
        let _worker = lab.start_settled_worker().await;
        fence_until_starting(&lab).await;
        lab.cluster.set_healing_threshold(Some(30));
        tokio::time::sleep(Duration::from_millis(60_000 + delay)).await;
        assert_eq!(lab.running_on("default", "db").len(), 0);
        lab.cluster.set_healing_threshold(None);
        // Allow 5 s for the next pass, 2 s for probing the fenced member, and time for the start itself.
        lab.wait_ended(8, 1).await;
        lab.assert_restarted("default", "db", "s3");
    }
}

#[tokio::test(start_paused = true)]
async fn what_goes_on_from_a_second_dead_member_is_not_called_left_to_somebody() {
    let lab = RecoveryHarness::with_plan(&[plan("db", "s3")], |plan| {
        plan.volume_locking = VolumeLocking::Exclusive(Duration::from_secs(200));
    })
    .await;
    let mut worker = lab.start_settled_worker().await;
    fence_until_starting(&lab).await;
    // Wait, because a second failure soon after the power-off would cast doubt on the first proof.
    wait_secs(70).await;
    let target = lab.row("default", "db").target.unwrap();
    lab.fence(target.as_str()).await;
    lab.wait_ended(400, 2).await;
    wait_secs(30).await;
    assert_eq!(lab.running_on("default", "db").len(), 1);
    let messages: Vec<_> =
        worker.notices().iter().filter(|n| n.kind() == "gave_up").map(ToString::to_string).collect();
    assert_eq!(messages.len(), 1, "{messages:?}");
    assert!(messages[0].contains("failed too; its restart goes on from there"), "{}", messages[0]);
    lab.assert_never_twice();
}

/// The proof is withdrawn after the instance is moved but before it starts. A person then confirms that the
/// member is off.
#[tokio::test(start_paused = true)]
async fn what_was_moved_before_a_proof_was_withdrawn_is_started_after_the_next_proof() {
    let lab = RecoveryHarness::with_plan(&[plan("db", "s3")], |plan| {
        plan.volume_locking = VolumeLocking::Exclusive(Duration::from_secs(60));
    })
    .await;
    let _worker = lab.start_settled_worker().await;
    fence_until_starting(&lab).await;
    let set_power = |power| {
        lab.harness.bmcs.power.lock().unwrap().insert("s3".into(), power);
    };
    set_power(PowerState::On);
    lab.harness.wait_until(60, "the withdrawal", |harness| !harness.is_fenced("s3")).await;
    wait_secs(100).await;
    assert_eq!(lab.running_on("default", "db").len(), 0, "nothing is started without a proof");
    set_power(PowerState::Off);
    lab.confirm_off("s3");
    let runs = |harness: &Harness| {
        harness.database.restarts.lock().unwrap().iter().any(|row| row.step == RestartStep::Done)
    };
    lab.harness.wait_until(60, "the start after the next proof", runs).await;
    lab.assert_restarted("default", "db", "s3");
}

/// An instance is not restarted while it may still run on its original member.
///
/// This holds even if the instance was moved, and its new member is then proven off.
#[tokio::test(start_paused = true)]
async fn what_may_run_on_an_earlier_server_waits_for_news_of_it() {
    let lab = RecoveryHarness::with_plan(&[plan("db", "s3")], |plan| {
        plan.volume_locking = VolumeLocking::Exclusive(Duration::from_secs(60));
    })
    .await;
    let _worker = lab.start_settled_worker().await;
    fence_until_starting(&lab).await;
    let target = lab.row("default", "db").target.unwrap();
    lab.harness.bmcs.power.lock().unwrap().insert("s3".into(), PowerState::On);
    lab.harness.wait_until(60, "the withdrawal", |harness| !harness.is_fenced("s3")).await;
    wait_secs(100).await;
    lab.fence(target.as_str()).await;
    wait_secs(100).await;
    let row = lab.row("default", "db");
    assert_eq!(
        (&row.member, row.step, lab.running_on("default", "db").len()),
        (&target, RestartStep::Planned, 0)
    );
    assert_eq!(row.detail.describe(), "It may still run on s3, which is neither Online nor fenced.");
    lab.heal("s3");
    lab.wait_ended(120, 2).await;
    lab.assert_restarted("default", "db", target.as_str());
}

/// An instance's server fails, and then so does the server that it was moved to.
///
/// If the first server's BMC now reads On, the instance must not be started: it may still run there.
#[tokio::test(start_paused = true)]
async fn a_restart_from_a_second_server_needs_the_proof_of_the_first_one_too() {
    let lab = RecoveryHarness::with_plan(&[plan("db", "s3")], |plan| {
        plan.volume_locking = VolumeLocking::Exclusive(Duration::from_secs(300));
    })
    .await;
    let _worker = lab.start_settled_worker().await;
    fence_until_starting(&lab).await;
    // Wait, because a second failure soon after the power-off would cast doubt on the first proof.
    wait_secs(70).await;
    let target = lab.row("default", "db").target.unwrap();
    lab.fence(target.as_str()).await;
    let goes_on = |harness: &Harness| {
        let rows = harness.database.restarts.lock().unwrap();
        rows.iter().any(|row| row.member == target && row.step == RestartStep::Starting)
    };
    lab.harness.wait_until(60, "the restart from the second server", goes_on).await;
    lab.harness.bmcs.power.lock().unwrap().insert("s3".into(), PowerState::On);
    lab.harness.wait_until(60, "the withdrawal", |harness| !harness.is_fenced("s3")).await;
    wait_secs(400).await;
    assert_eq!(lab.running_on("default", "db").len(), 0, "it may still run on s3");
    lab.heal("s3");
    lab.wait_ended(120, 2).await;
    lab.assert_restarted("default", "db", target.as_str());
}

#[tokio::test(start_paused = true)]
async fn what_was_moved_before_a_member_came_back_is_started_when_it_fails_again() {
    for obstacle in [None, Some("somebody stopped it"), Some("it may run on s2")] {
        let lab = RecoveryHarness::with_plan(&[plan("db", "s3")], |plan| {
            plan.volume_locking = VolumeLocking::Exclusive(Duration::from_secs(300));
        })
        .await;
        let mut worker = lab.start_settled_worker().await;
        fence_until_starting(&lab).await;
        lab.heal_without_sign_of_boot("s3");
        lab.wait_ended(120, 1).await;
        let lost = lab.row("default", "db");
        assert_eq!(lost.step, RestartStep::ProofLost);
        // Wait for the member to boot: until then, its old storage lease may still count.
        wait_secs(60).await;
        match obstacle {
            Some("somebody stopped it") => {
                lab.cluster.start_instance("default", "db").await.unwrap();
                lab.cluster.stop_instance("default", "db").await.unwrap();
            }
            // The instance later ran on `s2`, and was moved to the same target under a proof that was then
            // withdrawn.
            Some(_) => {
                worker.kill().await;
                let from_s2 = RecoveryRow { member: "s2".into(), ..lost };
                lab.harness.database.restarts.lock().unwrap().push(from_s2);
                worker = lab.start_worker();
            }
            None => {}
        }
        wait_secs(130).await;
        assert_eq!(lab.running_on("default", "db").len(), 0, "it may run on s3, so a person decides");
        let rows = lab.rows();
        lab.fence("s3").await;
        wait_secs(60).await;
        if let Some(obstacle) = obstacle {
            assert_eq!((lab.rows(), lab.running_on("default", "db").len()), (rows, 0), "{obstacle}");
        } else {
            lab.assert_restarted("default", "db", "s3");
        }
        drop(worker);
    }
}

#[tokio::test(start_paused = true)]
async fn what_had_no_place_and_was_moved_by_hand_ends() {
    let lab = RecoveryHarness::new(&[plan("huge", "s3").virtual_machine().memory(1 << 20)]).await;
    let mut worker = lab.start_settled_worker().await;
    lab.cut_power("s3").await;
    lab.harness
        .wait_until(60, "a row", |harness| !harness.database.restarts.lock().unwrap().is_empty())
        .await;
    wait_secs(20).await;
    assert_eq!(lab.row("default", "huge").step, RestartStep::Planned);
    let body = serde_json::json!({"migration": true});
    let path = "/1.0/instances/huge?project=default&target=s4";
    lab.cluster.request("s1", "POST", path, Some(&body)).await.unwrap();
    lab.wait_ended(120, 1).await;
    let row = lab.row("default", "huge");
    assert!(
        row.step == RestartStep::GaveUp && row.detail.describe().contains("it was moved to s4 manually"),
        "{row:?}"
    );
    assert!(worker.notice_kinds().contains(&"recovered"));
}

/// A booting member starts its instances while the others still list it as Offline. Shared storage locks do not prevent that.
#[tokio::test(start_paused = true)]
async fn a_member_that_boots_and_is_still_listed_offline_runs_nothing_twice() {
    let names: Vec<_> = (0..24).map(|number| format!("i{number:02}")).collect();
    let mut outcomes = std::collections::BTreeMap::new();
    for delay in (0..4_000).step_by(800) {
        let plans: Vec<_> = names.iter().map(|name| plan(name, "s3").memory(64)).collect();
        let lab = RecoveryHarness::with_plan(&plans, |plan| {
            plan.boot_time = Duration::from_secs(1);
            plan.volume_locking = VolumeLocking::Shared;
        })
        .await;
        let _worker = lab.start_settled_worker().await;
        lab.fence("s3").await;
        tokio::time::sleep(Duration::from_millis(delay)).await;
        lab.heal("s3");
        wait_secs(120).await;
        lab.assert_never_twice();
        for name in &names {
            let runs = lab.running_on("default", name);
            let gave_up = lab.rows().iter().any(|row| row.instance == *name && row.step.is_failure());
            assert!(runs.len() == 1 || gave_up, "{name} is forgotten after {delay} ms: {:?}", lab.rows());
            *outcomes.entry((runs == ["s3"], gave_up)).or_insert(0) += 1;
        }
    }
    println!("(runs on s3 again, given up): times: {outcomes:?}");
}

/// The member boots, answers the worker, and fails again before it is listed as Online.
#[tokio::test(start_paused = true)]
async fn a_member_that_was_back_for_a_moment_holds_its_restarts_until_a_person_says_that_it_is_off() {
    let mut blocked = 0;
    for delay in (0..5_000).step_by(1_000) {
        let lab = RecoveryHarness::with_plan(&[plan("db", "s3"), plan("web", "s3")], |plan| {
            plan.boot_time = Duration::from_secs(1);
            plan.volume_locking = VolumeLocking::Exclusive(Duration::from_secs(30));
        })
        .await;
        let mut worker = lab.start_settled_worker().await;
        fence_until_starting(&lab).await;
        tokio::time::sleep(Duration::from_millis(delay)).await;
        // The member's BMC still reads Off.
        lab.cluster.heal("s3").unwrap();
        let mut answered = false;
        for _ in 0..100 {
            tokio::time::sleep(Duration::from_millis(50)).await;
            answered |= blocked_notices(worker.notices())
                .iter()
                .any(|message| message.contains("answers at its own address"));
            if answered {
                break;
            }
        }
        lab.cluster.cut_off("s3").unwrap();
        wait_secs(300).await;
        lab.assert_never_twice();
        // Either the worker did not probe the member while it was up, or the cluster did list it as Online.
        if !answered || lab.rows().iter().any(|row| row.step.is_failure()) {
            continue;
        }
        // A heartbeat reached the member in that moment, so it was switched off and proven off anew.
        if lab.harness.bmcs.sends.lock().unwrap().len() > 1 {
            lab.assert_restarted("default", "db", "s3");
            continue;
        }
        // The next leader must also know that the member was seen alive.
        worker.kill().await;
        let mut worker = lab.start_worker();
        wait_secs(300).await;
        lab.assert_never_twice();
        blocked += 1;
        let messages = blocked_notices(worker.notices());
        assert!(
            messages.iter().any(|message| message.contains("was seen alive after it was fenced")),
            "{messages:?}"
        );
        let condition = lab.condition("s3");
        assert!(condition.needs_person, "{condition:?}");
        assert!(
            messages.iter().any(|message| condition
                .brief
                .ends_with(message.split_once(" waits: ").unwrap().1.trim_end_matches('.'))),
            "{condition:?}"
        );
        // Only instances that were already started run.
        let open: Vec<_> = lab.rows().into_iter().filter(|row| row.step != RestartStep::Done).collect();
        assert!(!open.is_empty() && open.iter().all(|row| row.step < RestartStep::Done), "{open:?}");
        for row in &open {
            assert_eq!(lab.running_on("default", &row.instance).len(), 0, "{row:?}");
        }

        // A person unplugs the server and confirms it off.
        lab.cluster.lose_power("s3").unwrap();
        lab.confirm_off("s3");
        lab.wait_ended(120, 2).await;
        for name in ["db", "web"] {
            lab.assert_restarted("default", name, "s3");
        }
        lab.assert_never_twice();
    }
    assert!(blocked > 0, "nobody asked it in the moment that it was back");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_tells_nothing_of_its_instances_is_told_of_by_day() {
    let lab = RecoveryHarness::new(&[plan("db", "s3")]).await;
    let mut worker = lab.start_settled_worker().await;
    lab.cluster.hide_instance_states("s3", true).unwrap();
    wait_secs(250).await;
    let messages: Vec<_> = worker.notices().iter().filter(|n| n.kind() == "instances_unreadable").collect();
    assert_eq!(messages.len(), 1);
    assert!(messages[0].to_string().contains("s3 is Online but does not list"), "{}", messages[0]);
    lab.cluster.hide_instance_states("s3", false).unwrap();
    wait_secs(70).await;
    assert!(worker.notice_kinds().contains(&"instances_readable"));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_back_and_evacuated_is_left_and_told_of() {
    let lab = RecoveryHarness::with_plan(&[plan("db", "s3")], |plan| {
        plan.volume_locking = VolumeLocking::Exclusive(Duration::from_secs(600));
    })
    .await;
    let first = lab.start_settled_worker().await;
    fence_until_starting(&lab).await;
    first.kill().await;
    // No worker runs while the member returns and is evacuated.
    lab.heal_without_sign_of_boot("s3");
    wait_secs(60).await;
    lab.cluster.set_status("s3", Some("Evacuated")).unwrap();
    let started = lab.move_and_start_counts("default", "db").1;
    let mut worker = lab.start_worker();
    wait_secs(200).await;
    assert_eq!(
        lab.move_and_start_counts("default", "db").1,
        started,
        "nothing is started for a member that may be back"
    );
    lab.wait_ended(60, 1).await;
    assert_eq!(lab.row("default", "db").step, RestartStep::ProofLost);
    let messages: Vec<_> = worker.notices().iter().map(ToString::to_string).collect();
    assert!(
        messages.iter().any(|line| line.starts_with("DANGER") && line.contains("may still run on s3")),
        "{messages:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_the_certificate_does_not_show_any_more_is_told_of() {
    let plans = [InstancePlan::new("team", "db", "s3")];
    let lab = RecoveryHarness::with_plan(&plans, |plan| {
        plan.volume_locking = VolumeLocking::Exclusive(Duration::from_secs(600));
    })
    .await;
    let mut worker = lab.start_settled_worker().await;
    fence_until_starting(&lab).await;
    lab.restrict(&["default"]);
    wait_secs(200).await;
    let row = lab.row("team", "db");
    assert!(row.step == RestartStep::Starting && row.detail.describe().contains("restricted"), "{row:?}");
    // Count only listing errors: the start in progress may also have been refused and reported.
    let messages: Vec<_> = worker.notices().iter().map(ToString::to_string).collect();
    let unread =
        |line: &&String| line.contains("GET /1.0/instances") && line.contains("certificate is restricted");
    assert_eq!(messages.iter().filter(unread).count(), 1, "{messages:?}");
}
