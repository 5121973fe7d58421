use apelora_fencing::restart_plan::{GroupRule, MemberCapacity, PlacementGroup, Scheduler};

use super::*;

fn web() -> InstanceId {
    InstanceId::new("shop", "web")
}

/// A survey of `s3`, whose only instance runs, and may go to `s1` or `s2`.
fn survey(change: impl FnOnce(&mut EvacueeSettings)) -> Survey {
    let member = |name: &str| MemberCapacity {
        member: name.into(),
        in_maintenance: false,
        architectures: vec!["x86_64".to_owned()],
        groups: vec![format!("only-{name}")],
        scheduler: Scheduler::All,
        free: None,
        health: None,
    };
    let mut settings = EvacueeSettings {
        instance: Instance::new("shop", "web", "s3".into()),
        mode: None,
        mobility: Mobility::Free,
        can_move_live: false,
        is_ephemeral: false,
        origin: None,
    };
    change(&mut settings);
    let (location, is_running) = (settings.instance.member.clone(), Some(settings.instance.is_running));
    Survey {
        member: "s3".into(),
        product: Product::Incus,
        is_evacuated: false,
        others: Capacity { members: vec![member("s1"), member("s2")], ..Capacity::default() },
        instances: [(web(), Evacuee { location, is_running, settings: Some(settings) })].into(),
    }
}

fn fate(change: impl FnOnce(&mut EvacueeSettings)) -> Fate {
    survey(change).predict()[&web()].fate
}

fn stop(settings: &mut EvacueeSettings) {
    (settings.instance.is_running, settings.instance.was_running) = (false, false);
}

#[test]
fn each_mode_has_its_fate_and_none_is_safe_for_an_ephemeral_instance() {
    for (mode, mobility, can_move_live, expected) in [
        ("auto", Mobility::Free, false, Fate::Restart),
        ("auto", Mobility::Free, true, Fate::LiveMigrate),
        ("auto", Mobility::LocalRoot, false, Fate::Copy),
        ("auto", Mobility::Unknown, true, Fate::MayStop),
        ("auto", Mobility::Tied, true, Fate::StopForDevice),
        ("migrate", Mobility::Tied, true, Fate::Restart),
        ("live-migrate", Mobility::Tied, false, Fate::LiveMigrate),
        ("refresh-migrate", Mobility::LocalRoot, false, Fate::Restart),
        ("stop", Mobility::Free, true, Fate::Stop),
        ("stateful-stop", Mobility::Free, true, Fate::StatefulStop),
        ("force-stop", Mobility::Free, false, Fate::ForceStop),
        ("of-a-newer-version", Mobility::Free, false, Fate::MayStop),
    ] {
        let with = |is_ephemeral, is_running| {
            fate(|it| {
                (it.mode, it.mobility, it.can_move_live) = (Some(mode.to_owned()), mobility, can_move_live);
                (it.is_ephemeral, it.instance.is_running, it.instance.was_running) =
                    (is_ephemeral, is_running, is_running);
            })
        };
        assert_eq!(with(false, true), expected, "{mode} {mobility:?}");
        assert!(with(true, true).may_delete() && !expected.may_delete(), "{mode} {mobility:?}");
        assert_eq!(with(true, false), Fate::StayStopped, "{mode} {mobility:?}");
    }
}

#[test]
fn a_stopped_instance_with_autostart_is_started() {
    assert_eq!(fate(|it| (it.instance.is_running, it.instance.autostart) = (false, Some(true))), Fate::Start);
}

#[test]
fn an_unreadable_instance_may_be_ephemeral() {
    let mut survey = survey(|_| {});
    survey.instances.get_mut(&web()).unwrap().settings = None;
    assert!(survey.predict()[&web()].fate.may_delete());
}

#[test]
fn targets_follow_the_rules_of_the_scheduler() {
    assert_eq!(fate(|it| it.instance.architecture = "aarch64".to_owned()), Fate::NoTarget);
    assert_eq!(fate(|it| it.instance.group = Some("gpu".to_owned())), Fate::NoTarget);
    let mut spread = survey(|it| {
        it.instance.placement_group = Some(PlacementGroup::new("shop", "g", GroupRule::SpreadStrict));
    });
    let twin = Evacuee { location: "s1".into(), ..spread.instances[&web()].clone() };
    spread.instances.insert(InstanceId::new("shop", "twin"), twin);
    assert_eq!(spread.predict()[&web()].targets, ["s2".into()].into());
}

#[test]
fn the_last_target_of_an_instance_is_not_avoided() {
    let [s1, s2] = ["s1", "s2"].map(MemberName::from);
    let free = survey(|_| {}).predict();
    assert_eq!(avoidable(&free, [&s1]), [s1.clone()].into());
    assert!(avoidable(&free, [&s1, &s2]).is_empty());
    let bound = survey(|it| it.instance.group = Some("only-s1".to_owned())).predict();
    assert_eq!(avoidable(&bound, [&s1, &s2]), [s2].into());
}

#[test]
fn the_result_comes_from_both_readings() {
    let (running, stopped) = (survey(|_| {}), survey(stop));
    let moved = survey(|it| (it.instance.member, it.origin) = ("s1".into(), Some("s3".into())));
    let not_started = survey(|it| (it.instance.member, it.instance.is_running) = ("s1".into(), false));
    let empty = Survey { instances: BTreeMap::new(), ..running.clone() };
    for (before, after, expected) in [
        (&running, &moved, Whereabouts::RunningElsewhere),
        (&moved, &moved, Whereabouts::RunningElsewhere),
        (&running, &stopped, Whereabouts::DownHere),
        (&stopped, &stopped, Whereabouts::StoppedHere),
        (&running, &not_started, Whereabouts::DownElsewhere),
        (&stopped, &not_started, Whereabouts::StoppedElsewhere),
        (&running, &empty, Whereabouts::Deleted),
        (&empty, &running, Whereabouts::RunningHere),
    ] {
        assert_eq!(before.whereabouts(after), [(web(), expected)].into());
    }
}

#[test]
fn a_restore_endangers_only_the_ephemeral_instances_that_it_moves() {
    let on = |member: &str, origin: &str| {
        survey(|it| {
            (it.instance.member, it.origin, it.is_ephemeral) = (member.into(), Some(origin.into()), true);
        })
    };
    assert_eq!(on("s1", "s3").endangered_by_restore(), [&web()]);
    assert!(
        on("s1", "s2").endangered_by_restore().is_empty()
            && on("s3", "s3").endangered_by_restore().is_empty()
    );
}

#[test]
fn shared_volume_matters_if_one_of_its_users_would_start_elsewhere() {
    let keep = |it: &mut EvacueeSettings| it.mode = Some("stop".to_owned());
    type Change = fn(&mut EvacueeSettings);
    let cases: [(Change, Change, bool); 6] = [
        (|_| {}, |_| {}, true),
        (|_| {}, stop, true),
        (|_| {}, keep, true),
        (keep, keep, false),
        (stop, stop, false),
        (|_| {}, |it| it.instance.volumes = vec!["other".to_owned()], false),
    ];
    for (number, (first, second, is_tied)) in cases.into_iter().enumerate() {
        let [mut survey, mut other] = [first, second].map(|change| {
            survey(|it| {
                it.instance.volumes = vec!["uploads".to_owned()];
                change(it);
            })
        });
        let worker = InstanceId::new("shop", "worker");
        survey.instances.insert(worker.clone(), other.instances.remove(&web()).unwrap());
        assert_eq!(
            survey.tied_by_volumes(),
            Vec::from_iter(is_tied.then_some([&web(), &worker])),
            "{number}"
        );
    }
}

#[test]
fn only_some_versions_evacuate_to_a_member_that_takes_only_groups() {
    for (product, versions, expected) in [
        (Product::Incus, "6.0.4 6.23 7.0 7.0.0 7.0.1 7.1 unknown", Scheduler::Manual),
        (Product::Incus, "7.0.2 7.0.10 7.2 7.5.1 7.10 8.0", Scheduler::Group),
        (Product::Lxd, "5.21.3 6.9 7.2", Scheduler::Manual),
    ] {
        for version in versions.split(' ') {
            assert_eq!(scheduler_for_evacuation(Scheduler::Group, product, version), expected, "{version}");
            assert_eq!(scheduler_for_evacuation(Scheduler::All, product, version), Scheduler::All);
        }
    }
}
