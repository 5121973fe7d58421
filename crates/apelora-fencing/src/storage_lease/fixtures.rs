//! Readings of storage leases for tests. Those of `apelora-status` include this file too.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{BootTime, HostRow, HostState, LeaseConfig, LeaseHost, LeaseReading, Observer, RecordedLease};

pub(crate) fn row(id: u64, state: HostState, last_live: u64) -> HostRow {
    HostRow {
        host_id: id,
        state: Some(state),
        owner_id: id,
        generation: 3,
        timestamp: 500,
        last_check: 1_000,
        last_live,
        io_timeout: 10,
        owner_name: format!("host-{id}"),
        watchdog_timeout: 60,
        is_unguarded: false,
        is_declared_dead: false,
    }
}

pub(crate) fn reading(at: u64, dead: HostRow) -> LeaseReading {
    let shift = at;
    let mut hosts = vec![row(1, HostState::Live, 1_000), dead, row(3, HostState::Live, 1_000)];
    for host in &mut hosts {
        host.last_check += shift;
    }
    LeaseReading {
        lockspace: "vg".into(),
        read_at: BootTime::new(Duration::from_secs(at)),
        daemon: "d1".into(),
        observer: Observer {
            host_id: 1,
            monotime: 1_000 + shift,
            io_timeout: 10,
            joined: true,
            space_dead: false,
            killing_pids: false,
            renew_fail: false,
            corrupt_result: 0,
            renewal_last_result: 1,
            renewal_last_success: 1_000 + shift,
            takeover_limit: None,
        },
        hosts,
    }
}

pub(crate) fn config(watchdog: bool) -> LeaseConfig {
    let host = LeaseHost { host_ids: BTreeMap::from([("vg".into(), 2)]), watchdog };
    LeaseConfig { lockspaces: vec!["vg".into()], members: BTreeMap::from([("b".into(), host)]) }
}

pub(crate) fn recorded() -> Vec<RecordedLease> {
    vec![RecordedLease { lockspace: "vg".into(), host_id: 2, generation: 3, owner_name: "host-2".into() }]
}
