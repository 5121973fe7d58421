use super::*;
use crate::storage_lease::fixtures::{config, reading, recorded, row};
use crate::storage_lease::{HostRow, HostState, LeaseReading};

type Change = fn(&mut LeaseReading);

/// A reading at 100 s, whose observer has just seen the lease of `b` unchanged for 40 s.
fn due() -> LeaseReading {
    reading(100, row(2, HostState::Live, 1_060))
}

fn abandoned(config: &LeaseConfig, readings: Vec<LeaseReading>, recorded: &[RecordedLease]) -> Vec<String> {
    let mut watch = LeaseWatch::default();
    watch.observe(readings);
    let leases =
        watch.abandoned_leases(config, (&"b".into(), recorded), BootTime::new(Duration::from_secs(90)));
    leases.into_iter().map(|(lease, _)| lease.lockspace).collect()
}

#[test]
fn only_the_members_own_lease_after_two_missed_renewals_is_abandoned() {
    assert_eq!(abandoned(&config(false), vec![due()], &recorded()), ["vg"]);
    assert_eq!(abandoned(&config(false), vec![due()], &[]), [""; 0], "never seen alive");

    let changes: [(&str, Change); 11] = [
        ("unchanged for 39 s", |it| it.hosts[1].last_live += 1),
        ("the member renews less often", |it| it.hosts[1].io_timeout = 11),
        ("the observer looks less often", |it| it.observer.io_timeout = 11),
        ("no timeout", |it| it.hosts[1].io_timeout = 0),
        ("the look was before the proof", |it| it.observer.monotime += 11),
        ("joined again", |it| it.hosts[1].generation += 1),
        ("another owner", |it| it.hosts[1].owner_name = "host-9".into()),
        ("the observer's own", |it| it.observer.host_id = 2),
        ("a doubtful observer", |it| it.observer.renew_fail = true),
        ("declared dead already", |it| it.hosts[1].is_declared_dead = true),
        ("an old sanlock", |it| it.observer.takeover_limit = Some(TakeoverLimit::OldDaemon)),
    ];
    for (name, change) in changes {
        let mut reading = due();
        change(&mut reading);
        assert_eq!(abandoned(&config(false), vec![reading], &recorded()), [""; 0], "{name}");
    }
}

#[test]
fn a_lease_that_names_another_host_is_never_abandoned() {
    let owner_name = "0b3c6a52-7f0e-4b0e-9e0a-3f8f7d1c2a11.c".to_owned();
    let recorded = [RecordedLease { owner_name: owner_name.clone(), ..recorded().remove(0) }];
    let reading = reading(100, HostRow { owner_name, ..row(2, HostState::Live, 1_060) });
    assert_eq!(abandoned(&config(false), vec![reading], &recorded), [""; 0]);
}

#[test]
fn a_lockspace_that_is_renewed_or_unreadable_prevents_the_takeover_in_all() {
    let mut config = config(false);
    config.lockspaces.push("vg2".into());
    let recorded = [recorded().remove(0), RecordedLease { lockspace: "vg2".into(), ..recorded().remove(0) }];
    let both = |second| vec![due(), LeaseReading { lockspace: "vg2".into(), ..reading(100, second) }];
    let silent = row(2, HostState::Fail, 1_000);
    assert_eq!(abandoned(&config, both(silent.clone()), &recorded), [""; 0], "no host id in vg2");

    config.members.values_mut().for_each(|host| host.host_ids.extend([("vg2".into(), 2)]));
    assert_eq!(abandoned(&config, both(silent), &recorded), ["vg", "vg2"]);
    assert_eq!(abandoned(&config, both(row(2, HostState::Dead, 0)), &recorded), ["vg"]);
    assert_eq!(abandoned(&config, both(row(2, HostState::Live, 1_100)), &recorded), [""; 0]);
    assert_eq!(abandoned(&config, both(row(2, HostState::Unknown, 1_100)), &recorded), [""; 0]);
    assert_eq!(abandoned(&config, vec![due()], &recorded), [""; 0]);
}
