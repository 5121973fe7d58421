use std::time::Duration;

use apelora_fencing::BootTime;
use serde_json::{Value, json};

use super::*;
use peer::{Act, Peer};

// The fake daemon and the recordings are shared with the tests of `apelora-sanlock`.
#[allow(dead_code, reason = "the hostile half is used by the reader's own tests only")]
#[path = "../../../apelora-sanlock/tests/it/peer.rs"]
mod peer;
#[path = "../../../apelora-sanlock/tests/it/recorded.rs"]
mod recorded;

/// A clock that always returns the same time, in seconds.
struct FixedClock(u64);

impl Clock for FixedClock {
    fn boot(&self) -> BootTime {
        BootTime::new(Duration::from_secs(self.0))
    }
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(10)
}

/// Replays the recorded sanlock responses and checks each result against `sanlock-expected.json`.
#[tokio::test]
async fn contract_sanlock_recordings() {
    let expected: Value = recorded::file("sanlock-expected.json");
    let (mut cases, mut dead) = (0, 0);
    for recording in recorded::RECORDINGS {
        let commands = recorded::file(&format!("{recording}.commands.json"));
        let judged = expected["readings"][recording].as_object().unwrap();
        for (case, expect) in judged {
            cases += 1;
            let at = format!("{recording} {case}");
            let (run, host) = case.split_once("/host ").unwrap();
            let host: u64 = host.parse().unwrap();
            let answers = recorded::Answers::from_run(&commands, run);
            let peer = Peer::start(move |command, _| Act::Say(answers.get(command)));
            let leases = LeaseSource::Sanlock(peer.socket()).read(&FixedClock(7), soon()).await;
            let [reading] = &leases.readings[..] else {
                assert_eq!(expect["why"], json!(["unreadable"]), "{at}: {:?}", leases.problems);
                continue;
            };
            assert_eq!(reading.read_at, BootTime::new(Duration::from_secs(7)));
            let doubts = reading.distrust_reasons(host);
            let reasons: Vec<_> = doubts.iter().map(|d| d.as_str()).collect();
            let expected_reasons = expect["why"].as_array().unwrap().iter();
            let expected_reasons: Vec<_> =
                expected_reasons.map(|w| w.as_str().unwrap().split('=').next().unwrap()).collect();
            assert_eq!(reasons, expected_reasons, "{at}");
            assert_eq!(doubts.is_empty(), expect["fresh"].as_bool().unwrap(), "{at}");
            let row = reading.host(host);
            assert_eq!(json!(row.and_then(|r| r.state)), expect["state"], "{at}");
            let unchanged = row.is_some_and(|r| r.state.is_some() && r.unchanged_over_dead_time());
            assert_eq!(unchanged, expect["unchanged_over_dead_time"].as_bool().unwrap(), "{at}");
            let says_dead = doubts.is_empty() && row.is_some_and(HostRow::is_dead);
            assert_eq!(says_dead, expect["dead_in_this_reading"].as_bool().unwrap(), "{at}");
            dead += usize::from(says_dead);
        }
    }
    assert!(cases > 0 && dead > 0, "no cases");
    println!("{cases} recorded lease readings over a socket, {dead} of them one half of a proof");
}

#[tokio::test]
async fn without_a_source_or_a_daemon_there_is_no_reading() {
    assert_eq!(LeaseSource::None.read(&FixedClock(0), soon()).await, LeaseReadings::default());
    let folder = tempfile::tempdir().unwrap();
    let source = LeaseSource::Sanlock(folder.path().join("sanlock.sock"));
    assert!(source.read(&FixedClock(0), soon()).await.readings.is_empty());
    let leases = source.read(&FixedClock(0), soon()).await;
    let config = LeaseConfig { lockspaces: vec!["vg".into()], members: BTreeMap::new() };
    let problems = leases.problems_by_lockspace(&config);
    assert!(problems["vg"].contains("systemctl start sanlock"), "{problems:?}");
}

#[tokio::test]
async fn another_start_of_a_daemon_is_another_daemon() {
    let commands = recorded::file("sanlock-io1.commands.json");
    let answers = recorded::Answers::from_run(&commands, "dead");
    let peer = Peer::start(move |command, _| Act::Say(answers.get(command)));
    let [reading] = &LeaseSource::Sanlock(peer.socket()).read(&FixedClock(0), soon()).await.readings[..]
    else {
        panic!()
    };
    let name = format!("member-01, process {}, host 1 generation 1", std::process::id());
    assert_eq!(reading.daemon, name);
}

#[test]
fn a_hosts_file_that_cannot_be_used_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("hosts.json");
    let error = load_hosts(&path).unwrap_err().to_string();
    assert!(error.starts_with("APELORA_SANLOCK_HOSTS: ") && error.contains("hosts.json"), "{error}");
    std::fs::write(&path, r#"{"lockspaces": ["vg"], "members": {"s1": {"host_ids": {"vg": 0}}}}"#).unwrap();
    let error = load_hosts(&path).unwrap_err().to_string();
    assert!(error.contains("hosts.json") && error.contains("member `s1`: `host_ids`"), "{error}");
    std::fs::write(&path, r#"{"lockspaces": ["vg"], "members": {"s1": {"host_ids": {"vg": 1}}}}"#).unwrap();
    assert_eq!(load_hosts(&path).unwrap().members.len(), 1);
    std::fs::File::create(&path).unwrap().set_len(5 << 30).unwrap();
    assert!(load_hosts(&path).unwrap_err().to_string().contains("larger than the limit of 4 MiB"));
    let pipe = folder.path().join("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    // Reading either of these would never end.
    for path in [&pipe, Path::new("/dev/zero")] {
        assert!(load_hosts(path).unwrap_err().to_string().contains("not a regular file"));
    }
}

async fn replay(folder: &str, replacements: &[(&str, &str)]) -> LeaseReading {
    let peer = Peer::replaying(folder, replacements, 0);
    LeaseSource::Sanlock(peer.socket()).read(&FixedClock(0), soon()).await.readings.remove(0)
}

#[tokio::test]
async fn timeouts_and_watchdogs_are_those_that_the_daemon_reports() {
    let usual = replay("5.1.1", &[]).await;
    assert_eq!((usual.hosts[2].dead_after_s(), usual.hosts[2].is_unguarded), (68, false));
    let slow = replay("3.9.5", &[("watchdog_fire_timeout=60", "watchdog_fire_timeout=90")]).await;
    assert_eq!(slow.hosts[2].dead_after_s(), 98);
    for change in [
        ("no_watchdog=0", "no_watchdog=1"),
        ("no_timeout=0 no_watchdog", "no_timeout=1 no_watchdog"),
        ("no_timeout=0 dead_ext", "no_timeout=1 dead_ext"),
    ] {
        let reading = replay("5.1.1", &[change]).await;
        assert!(reading.hosts[2].is_unguarded, "{change:?}");
        assert_eq!(reading.observer.takeover_limit, Some(TakeoverLimit::Unguarded), "{change:?}");
    }
}

#[tokio::test]
async fn a_takeover_needs_a_new_daemon_and_a_new_lockspace() {
    let limit = |reading: LeaseReading| reading.observer.takeover_limit;
    assert_eq!(limit(replay("5.1.1", &[]).await), None);
    assert_eq!(limit(replay("3.9.5", &[]).await), Some(TakeoverLimit::OldDaemon));
    let old_format = replay("5.1.1", &[("version=0x00050000", "version=0x00030004")]).await;
    assert_eq!(limit(old_format), Some(TakeoverLimit::OldFormat));
    assert_eq!(
        limit(replay("5.1.1", &[("no_watchdog=0", "no_watchdog=1")]).await),
        Some(TakeoverLimit::Unguarded)
    );
    let declared = replay("5.1.1-just-declared", &[]).await;
    assert_eq!(
        declared.hosts.iter().map(|row| row.is_declared_dead).collect::<Vec<_>>(),
        [false, false, true]
    );
}
