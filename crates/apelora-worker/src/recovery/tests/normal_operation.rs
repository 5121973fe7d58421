//! Normal recoveries: instances are moved and started, or left where they are.

use apelora_fencing::MemberName;
use apelora_fencing::recovery::RestartStep;
use apelora_fencing::restart_plan::StayReason;
use apelora_lab::incus::InstancePlan;
use apelora_status::instance::PlanKind;
use apelora_status::text::{Describe as _, StayText as _};

use super::harness::{RecoveryHarness, plan};
use crate::leadership::tests::harness::wait_secs;
use crate::notice::Notice;

#[tokio::test(start_paused = true)]
async fn what_a_crashed_member_ran_runs_elsewhere_exactly_once() {
    let lab = RecoveryHarness::new(&[plan("db", "s3"), plan("web", "s3"), plan("other", "s1")]).await;
    let mut worker = lab.start_settled_worker().await;
    wait_secs(35).await;
    let beforehand = lab.instance_status("s3", "default", "db");
    assert_eq!(beforehand.plan, PlanKind::Restart);
    assert!(beforehand.target.as_ref().is_some_and(|target| target.as_str() != "s3"));
    assert!(beforehand.sentence().starts_with("It would be moved to "), "{}", beforehand.sentence());
    lab.fence("s3").await;
    assert_eq!(lab.running_on("default", "db"), [""; 0]);
    lab.wait_ended(60, 2).await;
    for name in ["db", "web"] {
        lab.assert_restarted("default", name, "s3");
        assert_eq!(lab.move_and_start_counts("default", name), (1, 1));
    }
    assert_eq!(lab.running_on("default", "other"), ["s1"]);
    assert_eq!(lab.rows().len(), 2);
    let targets = [lab.row("default", "db").target, lab.row("default", "web").target];
    assert_ne!(targets[0], targets[1], "spread");
    wait_secs(11).await;
    let afterwards = lab.instance_status("s3", "default", "db");
    assert!(afterwards.sentence().starts_with("It runs on s"), "{}", afterwards.sentence());
    let kinds = worker.notice_kinds();
    let order = ["fenced", "moved", "started", "recovered"];
    let positions: Vec<_> = order.iter().map(|w| kinds.iter().position(|x| x == w).expect(w)).collect();
    assert!(positions.is_sorted(), "{kinds:?}");
    let recovered = Notice::Recovered { member: "s3".into(), restarted: 2, moved: 0, stayed: 0, gave_up: 0 };
    assert_eq!(worker.notices().iter().filter(|n| **n == recovered).count(), 1);
    assert_eq!(worker.metric("apelora_recovery_instances_total{outcome=\"restarted\"}"), 2);
    assert_eq!(worker.metric("apelora_recovery_restart_duration_seconds_count"), 2);
    // Nothing more happens later.
    wait_secs(400).await;
    assert_eq!((lab.rows().len(), lab.move_and_start_counts("default", "db")), (2, (1, 1)));
    assert!(!worker.notice_kinds().contains(&"gave_up"));
}

#[tokio::test(start_paused = true)]
async fn what_is_tied_to_its_server_stays_and_says_why() {
    let lab = RecoveryHarness::new(&[
        plan("local", "s3").on_pool("local"),
        plan("key", "s3").with_local_device(),
        plan("short", "s3").ephemeral(),
        plan("stop", "s3").evacuate("stop"),
        plan("saved", "s3").with_backup(),
        plan("huge", "s3").virtual_machine().memory(1 << 20),
        plan("quiet", "s3").autostart(false),
        plan("idle", "s3").stopped(),
        plan("eager", "s3").stopped().autostart(true),
    ])
    .await;
    let mut worker = lab.start_settled_worker().await;
    lab.fence("s3").await;
    lab.wait_ended(60, 8).await;
    for (name, stays) in [
        ("local", StayReason::LocalStorage),
        ("key", StayReason::LocalDevice),
        ("stop", StayReason::Evacuate),
        ("saved", StayReason::Backups),
    ] {
        let row = lab.row("default", name);
        assert_eq!((row.step, row.target), (RestartStep::Stays, None), "{name}");
        assert_eq!(row.detail.describe(), stays.sentence());
        assert_eq!(lab.cluster.location("default", name).as_deref(), Some("s3"));
    }
    for name in ["quiet", "idle"] {
        let row = lab.row("default", name);
        assert_eq!((row.step, row.start), (RestartStep::Done, false), "{name}");
        assert_eq!(lab.running_on("default", name), [""; 0]);
        assert_eq!(
            lab.cluster.location("default", name).as_deref(),
            row.target.as_ref().map(MemberName::as_str)
        );
    }
    lab.assert_restarted("default", "eager", "s3");
    lab.assert_restarted("default", "short", "s3");
    let huge = lab.row("default", "huge");
    assert_eq!(
        (huge.step, huge.target, huge.detail.describe().as_str()),
        (RestartStep::Planned, None, StayReason::NoRoom.sentence())
    );
    wait_secs(15).await;
    assert!(lab.instance_status("s3", "default", "huge").sentence().contains("enough free memory"));
    let noted = lab.harness.database.restart_log.lock().unwrap().clone();
    let condition = lab.condition("s3");
    assert!(
        condition.needs_person && condition.sentence.contains("key and 3 others are down"),
        "{condition:?}"
    );
    for name in ["local", "huge"] {
        assert_eq!(noted.iter().filter(|row| row.instance == name).count(), 1, "{name} is stored once");
    }
    assert_eq!(worker.metric("apelora_recovery_instances_total{outcome=\"stayed\"}"), 4);
    assert_eq!(worker.notice_kinds().iter().filter(|w| **w == "stays").count(), 4);
    assert!(!worker.notice_kinds().contains(&"recovered"), "one has no place yet");
}

#[tokio::test(start_paused = true)]
async fn projects_and_odd_names_are_kept_apart() {
    let odd = ["a-b.c", "x", "UPPER-case-0", "n0-0"];
    let mut instances: Vec<_> = odd.iter().map(|name| plan(name, "s3")).collect();
    instances
        .extend(["team a", "tëam&b?c=d", "p%2f..#"].map(|project| InstancePlan::new(project, "x", "s3")));
    let lab = RecoveryHarness::new(&instances).await;
    let _worker = lab.start_settled_worker().await;
    lab.fence("s3").await;
    lab.wait_ended(120, instances.len()).await;
    for instance in &instances {
        lab.assert_restarted(&instance.project, &instance.name, "s3");
    }
}

#[tokio::test(start_paused = true)]
async fn members_in_maintenance_get_nothing() {
    let lab =
        RecoveryHarness::new(&[plan("a", "s3"), plan("b", "s3"), plan("c", "s3"), plan("d", "s3")]).await;
    let in_maintenance = ["s1", "s2", "s5"].map(Into::into);
    *lab.harness.database.in_maintenance.lock().unwrap() = in_maintenance.into();
    let _worker = lab.start_settled_worker().await;
    lab.fence("s3").await;
    lab.wait_ended(60, 4).await;
    for name in ["a", "b", "c", "d"] {
        assert_eq!(lab.running_on("default", name), ["s4"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_plans_and_touches_nothing() {
    let lab = RecoveryHarness::new(&[plan("a", "s3")]).await;
    let _worker = lab.harness.start_with(|context| {
        context.cluster = lab.endpoints();
        context.config.dry_run = true;
    });
    wait_secs(40).await;
    lab.cluster.lose_power("s3").unwrap();
    wait_secs(60).await;
    lab.confirm_off("s3");
    wait_secs(120).await;
    assert_eq!((lab.rows().len(), lab.move_and_start_counts("default", "a")), (0, (0, 0)));
    assert_eq!(lab.instance_status("s3", "default", "a").plan, PlanKind::Restart);
}

#[tokio::test(start_paused = true)]
async fn two_hundred_instances_a_few_at_a_time() {
    let names: Vec<_> = (0..200).map(|n| format!("i{n:03}")).collect();
    let plans: Vec<_> = names.iter().map(|name| plan(name, "s3").memory(64)).collect();
    let lab = RecoveryHarness::new(&plans).await;
    let worker = lab.start_settled_worker().await;
    lab.fence("s3").await;
    let began = tokio::time::Instant::now();
    lab.wait_ended(1_800, 200).await;
    let took = began.elapsed();
    println!("200 instances restarted in {:.1} s of virtual time", took.as_secs_f64());
    for name in &names {
        lab.assert_restarted("default", name, "s3");
        assert_eq!(lab.move_and_start_counts("default", name), (1, 1), "{name}");
    }
    let noted = lab.harness.database.restart_log.lock().unwrap().clone();
    let mut busy = std::collections::BTreeSet::new();
    let mut most = 0;
    for row in &noted {
        match row.step {
            RestartStep::Moving => drop(busy.insert(row.instance.clone())),
            RestartStep::Moved => drop(busy.remove(&row.instance)),
            _ => {}
        }
        most = most.max(busy.len());
    }
    assert!((2..=4).contains(&most), "{most} at once");
    drop(worker);
}
