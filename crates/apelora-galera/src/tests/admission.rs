//! Ordinary starts.

use std::time::Duration;

use super::site::{Site, at, fork, host, hosts};
use crate::{Admission, Answer, Attempt, Backup, Consent, Data, Discard, History, Node, PEER_WAIT, admit};

const NOTHING: Discard = Discard { view: false, flag: false };
const VIEW: Discard = Discard { view: true, flag: false };
const FLAG: Discard = Discard { view: false, flag: true };
const BOTH: Discard = Discard { view: true, flag: true };

/// The decision of host 3, whose data are at `x:7` unless `change` says otherwise.
fn decision(is_last: bool, waited: Duration, change: fn(&mut Site)) -> Admission {
    let mut site = Site::after_power_cut(&[7, 7, 7]);
    change(&mut site);
    let (survey, position) = (site.survey(3), site.data.get(&host(3)).map(|data| &data.position));
    admit(host(3), &survey.own.record, position, survey.own.view.as_ref(), is_last, &survey.peers, waited)
}

fn start(discard: Discard, needs_backup: bool) -> Admission {
    Admission::Start { discard, needs_backup }
}

fn isolate(site: &mut Site) {
    site.answer(1, Answer::Silent);
    site.answer(2, Answer::Silent);
}

fn serve(site: &mut Site, cluster: &str, seqno: i64) {
    site.report(1).node = Node::Serving(at(cluster, seqno));
}

fn consent_without_host_3() -> Option<Consent> {
    let (participants, missing) = ([(host(1), 0), (host(2), 0)].into(), hosts(&[3]));
    let attempt =
        Attempt { id: 1, host: host(1), position: at("x", 7), participants, missing, is_forced: false };
    Some(Consent { attempt, is_bootstrapped: false })
}

type Case = (&'static str, fn(&mut Site), Admission);

#[test]
fn node_backs_up_unless_a_serving_peer_has_its_commits() {
    let cases: [Case; 10] = [
        ("no peer serves", |_| {}, start(NOTHING, true)),
        ("no peer is reachable", isolate, start(NOTHING, true)),
        ("a peer has the same commits", |site| serve(site, "x", 7), start(FLAG, false)),
        ("a peer has fewer commits", |site| serve(site, "x", 6), start(FLAG, true)),
        ("a peer has another cluster id", |site| serve(site, "y", 9), start(BOTH, true)),
        ("the node has no data", |site| site.data.clear(), start(NOTHING, false)),
        ("the node has left cleanly", |site| site.report(3).record.is_leaving = true, start(VIEW, true)),
        (
            "a recovery has kept all its commits",
            |site| {
                site.recovered(1, "y");
                site.data.get_mut(&host(3)).unwrap().position = at("x", 5);
                serve(site, "y", 1);
            },
            start(BOTH, false),
        ),
        (
            "a recovery has left out its last commits",
            |site| {
                site.recovered(1, "y");
                serve(site, "y", 9);
            },
            start(BOTH, true),
        ),
        (
            "the backup exists",
            |site| site.report(3).record.backups.push(Backup { position: at("x", 7), file: "old".into() }),
            start(NOTHING, false),
        ),
    ];
    for (name, change, wanted) in cases {
        assert_eq!(decision(false, Duration::ZERO, change), wanted, "{name}");
    }
}

#[test]
fn last_node_starts_alone_unless_another_may_be_bootstrapped() {
    let cases: [Case; 8] = [
        ("the peers are down", |_| {}, start(NOTHING, false)),
        ("no peer is reachable yet", isolate, Admission::Wait),
        ("it has withdrawn", |site| site.report(3).record.has_withdrawn = true, start(BOTH, true)),
        (
            "it lacks the precautions",
            |site| site.report(3).record.needs_precautions = true,
            start(BOTH, true),
        ),
        ("a peer has been recovered", |site| site.recovered(1, "y"), start(BOTH, true)),
        (
            "a peer has consented",
            |site| site.report(2).record.consent = consent_without_host_3(),
            start(BOTH, true),
        ),
        ("an operator has declared it lost", |site| site.order(1, &[3]), start(BOTH, true)),
        ("an operator has declared another host lost", |site| site.order(1, &[2]), start(NOTHING, false)),
    ];
    for (name, change, wanted) in cases {
        assert_eq!(decision(true, Duration::ZERO, change), wanted, "{name}");
    }
    assert_eq!(decision(true, PEER_WAIT, isolate), start(NOTHING, false));
}

#[test]
fn recovered_node_is_not_overwritten_by_another_history() {
    let in_other_cluster = |site: &mut Site| {
        site.recovered(3, "y");
        site.recovered(1, "z");
        serve(site, "z", 9);
    };
    let isolated = |site: &mut Site| {
        site.recovered(3, "y");
        isolate(site);
    };
    assert_eq!(decision(false, Duration::MAX, in_other_cluster), Admission::Diverged(host(1)));
    assert_eq!(decision(false, Duration::MAX, isolated), Admission::Wait);
}

#[test]
fn view_saved_while_joining_is_kept_only_if_a_peer_relies_on_it() {
    fn joined(site: &mut Site, numbers: &[u8]) {
        numbers.iter().for_each(|&number| site.report(number).record.start(host(number), None));
    }
    assert_eq!(decision(false, Duration::ZERO, |site| joined(site, &[2, 3])), start(NOTHING, true));
    assert_eq!(decision(false, Duration::ZERO, |site| joined(site, &[1, 2, 3])), start(VIEW, true));
}

#[test]
fn node_cannot_form_a_primary_component_beside_another_recovery() {
    let rival = |site: &mut Site| {
        site.recovered(3, "y");
        site.recovered(1, "z");
    };
    let unaware = |site: &mut Site| site.report(1).record.history.add(fork("w", 5, "z"));
    let same = |site: &mut Site| [1, 3].into_iter().for_each(|number| site.recovered(number, "y"));
    assert_eq!(decision(true, Duration::ZERO, rival), Admission::Diverged(host(1)));
    assert_eq!(decision(true, Duration::ZERO, unaware), start(BOTH, true));
    assert_eq!(decision(true, Duration::ZERO, same), start(NOTHING, false));
}

#[test]
fn recovered_node_waits_while_the_unreachable_hosts_are_a_majority() {
    for (silent, is_waiting) in [(&[1, 2][..], false), (&[1, 2, 4], true)] {
        let mut site = Site::after_power_cut(&[7; 5]);
        site.recovered(3, "y");
        silent.iter().for_each(|&number| site.answer(number, Answer::Silent));
        let survey = site.survey(3);
        let admission =
            admit(host(3), &survey.own.record, Some(&at("y", 1)), None, false, &survey.peers, Duration::MAX);
        assert_eq!(admission == Admission::Wait, is_waiting, "{silent:?}");
    }
}

#[test]
fn recoveries_in_a_restored_backup_are_not_part_of_the_lineage() {
    let mut history = History::default();
    [fork("y", 9, "z"), fork("x", 5, "y"), fork("a", 1, "b")].into_iter().for_each(|fork| history.add(fork));
    assert_eq!(history.lineage("w"), History::default());
    let lineage = history.lineage("z");
    assert!(lineage.descends("z", "x") && !lineage.is_recovered("b"));
    assert_eq!(lineage.latest(), Some("z"));
}

#[test]
fn last_node_starts_alone_after_a_start_that_met_no_cluster() {
    let mut site = Site::after_power_cut(&[7, 7, 7]);
    let (data, view) = (site.data[&host(3)].clone(), site.report(3).view.clone());
    let record = &mut site.report(3).record;
    record.start(host(3), None);
    assert!(!record.has_found_no_cluster(Some(&data), None));
    record.deferred_start = Some(at("x", 7));
    assert!(record.has_found_no_cluster(Some(&data), None));
    assert!(!record.has_found_no_cluster(Some(&data), view.as_ref()));
    for other in [Data { is_intact: false, ..data.clone() }, Data { position: at("x", 8), is_intact: true }] {
        assert!(!record.has_found_no_cluster(Some(&other), None), "{other:?}");
    }
    record.join(host(3));
    assert!(!record.has_found_no_cluster(Some(&data), None));
}
