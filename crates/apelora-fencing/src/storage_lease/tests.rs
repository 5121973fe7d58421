use super::fixtures::{config, reading, recorded, row};
use super::*;

fn is_proven_dead(readings: Vec<LeaseReading>, config: &LeaseConfig, recorded: &[RecordedLease]) -> bool {
    let mut watch = LeaseWatch::default();
    readings.into_iter().for_each(|r| watch.observe(vec![r]));
    watch.dead_proof(config, &"b".into(), recorded).is_some()
}

#[test]
fn two_fresh_readings_a_renewal_apart_with_a_watchdog() {
    let dead = || row(2, HostState::Dead, 859);
    assert!(is_proven_dead(vec![reading(0, dead()), reading(20, dead())], &config(true), &recorded()));
    assert!(
        !is_proven_dead(vec![reading(0, dead()), reading(19, dead())], &config(true), &recorded()),
        "too close"
    );
    assert!(!is_proven_dead(vec![reading(20, dead())], &config(true), &recorded()), "one reading");
    assert!(
        !is_proven_dead(vec![reading(0, dead()), reading(20, dead())], &config(false), &recorded()),
        "no watchdog"
    );
    assert!(
        !is_proven_dead(vec![reading(0, dead()), reading(20, dead())], &config(true), &[]),
        "never seen alive"
    );
}

#[test]
fn the_second_reading_needs_a_look_of_its_own() {
    let dead = || row(2, HostState::Dead, 859);
    let mut not_looked = reading(20, dead());
    not_looked.hosts[1].last_check = 1_000;
    assert!(not_looked.distrust_reasons(2).is_empty(), "fresh enough to be believed");
    assert!(!is_proven_dead(vec![reading(0, dead()), not_looked], &config(true), &recorded()));
}

#[test]
fn anything_that_changed_is_no_proof() {
    let dead = || row(2, HostState::Dead, 859);
    let changed: [fn(&mut HostRow); 6] = [
        |r| r.generation += 1,
        |r| r.timestamp += 20,
        |r| r.owner_name.push('x'),
        |r| r.owner_id = 4,
        |r| r.state = Some(HostState::Fail),
        |r| r.last_live = 900,
    ];
    for (i, change) in changed.iter().enumerate() {
        let mut second = dead();
        change(&mut second);
        assert!(
            !is_proven_dead(vec![reading(0, dead()), reading(20, second)], &config(true), &recorded()),
            "change {i}"
        );
    }
    let mut other_daemon = reading(20, dead());
    other_daemon.daemon = "d2".into();
    assert!(!is_proven_dead(vec![reading(0, dead()), other_daemon], &config(true), &recorded()));
    let live = reading(10, row(2, HostState::Live, 1_000));
    assert!(
        !is_proven_dead(vec![reading(0, dead()), live, reading(20, dead())], &config(true), &recorded()),
        "alive between"
    );
}

#[test]
fn an_observer_in_doubt_and_another_generation_prove_nothing() {
    let dead = || row(2, HostState::Dead, 859);
    let mut doubtful = reading(20, dead());
    doubtful.observer.space_dead = true;
    assert!(!is_proven_dead(vec![reading(0, dead()), doubtful], &config(true), &recorded()));
    let later = HostRow { generation: 4, ..dead() };
    assert!(!is_proven_dead(vec![reading(0, later.clone()), reading(20, later)], &config(true), &recorded()));
}

#[test]
fn the_boundary_of_the_dead_time_is_strict() {
    // A host is dead after 140 s: 8 I/O timeouts of 10 s, plus 60 s for the watchdog.
    assert!(!row(2, HostState::Dead, 860).is_dead());
    assert!(row(2, HostState::Dead, 859).is_dead());
}

#[test]
fn every_lockspace_must_agree() {
    let mut config = config(true);
    config.lockspaces.push("vg2".into());
    let dead = || row(2, HostState::Dead, 859);
    assert!(!is_proven_dead(vec![reading(0, dead()), reading(20, dead())], &config, &recorded()));
}

#[test]
fn a_lease_without_timeout_says_nothing() {
    assert!(!HostRow { io_timeout: 0, ..row(2, HostState::Dead, 0) }.is_dead());
    let endless = HostRow { io_timeout: u64::MAX, ..row(2, HostState::Dead, 0) };
    assert!(!endless.is_dead());
}

#[test]
fn a_lease_of_somebody_else_by_its_name_is_neither_alive_nor_dead() {
    let named = |host: &str| format!("0b3c6a52-7f0e-4b0e-9e0a-3f8f7d1c2a11.{host}");
    for (owner, fits) in [(named("b"), true), (named("c"), false), ("c".into(), false)] {
        let mut config = config(true);
        let other = LeaseHost { host_ids: BTreeMap::from([("vg".into(), 3)]), watchdog: true };
        config.members.insert("c".into(), other);
        let with = |state, last_live| HostRow { owner_name: owner.clone(), ..row(2, state, last_live) };
        let mut watch = LeaseWatch::default();
        watch.observe(vec![reading(0, with(HostState::Live, 1_000))]);
        assert_eq!(watch.live_leases(&config, &"b".into()).len(), usize::from(fits), "{owner}");
        let recorded: Vec<_> =
            recorded().into_iter().map(|s| RecordedLease { owner_name: owner.clone(), ..s }).collect();
        let dead = || with(HostState::Dead, 859);
        assert_eq!(
            is_proven_dead(vec![reading(0, dead()), reading(20, dead())], &config, &recorded),
            fits,
            "{owner}"
        );
    }
}

#[test]
fn a_lease_that_was_declared_dead_or_has_no_watchdog_is_never_a_proof() {
    let dead = row(2, HostState::Dead, 0);
    let proves = |row: HostRow| {
        is_proven_dead(vec![reading(0, row.clone()), reading(20, row)], &config(true), &recorded())
    };
    assert!(proves(dead.clone()));
    assert!(!proves(HostRow { is_declared_dead: true, ..dead.clone() }));
    assert!(!proves(HostRow { is_unguarded: true, ..dead.clone() }));
    assert!(!proves(HostRow { watchdog_timeout: 1_000, ..dead }));
}

#[test]
fn restarts_wait_as_long_as_the_timeouts_of_sanlock_need() {
    let live = row(2, HostState::Live, 1_000);
    for (row, seconds) in [
        (live.clone(), Some(200)),
        (HostRow { io_timeout: 30, watchdog_timeout: 90, ..live.clone() }, Some(510)),
        (HostRow { is_declared_dead: true, ..live }, None),
    ] {
        let mut watch = LeaseWatch::default();
        watch.observe(vec![reading(0, row)]);
        assert_eq!(watch.lease_wait(&config(false), &"b".into()), seconds.map(Duration::from_secs));
        // Neither a gap nor a daemon that does not answer ends the wait.
        watch.reset();
        watch.observe(Vec::new());
        assert_eq!(watch.lease_wait(&config(false), &"b".into()), seconds.map(Duration::from_secs));
    }
}
