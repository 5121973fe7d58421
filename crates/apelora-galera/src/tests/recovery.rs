//! Which outages the agents recover from, and what an operator is told about the others.

use std::time::Duration;

use super::site::{Site, at, host, hosts, view};
use crate::{
    ALL_HOSTS_WAIT, Action, Answer, Blocker, MISSING_HOST_WAIT, Node, Order, Report, STATUS_COMMAND,
    Situation, View, diagnose,
};

const SECOND: Duration = Duration::from_secs(1);
const FORCE: &str = "apelora-galera recover --force";
const WITHOUT_3: &str = "apelora-galera recover --force --lost 10.0.0.3";

fn command(site: &Site) -> Option<String> {
    diagnose(&site.survey(1), &|host| host.to_string()).command
}

#[test]
fn most_advanced_host_is_bootstrapped_when_all_are_reachable() {
    for (seqnos, wanted) in [(&[7, 9, 8][..], 2), (&[7, 7, 7], 1), (&[5, 9, 9], 2), (&[1, 2, 3, 4, 5], 5)] {
        let mut site = Site::after_power_cut(seqnos);
        // Overlapping restarts leave no saved view.
        site.report(1).view = None;
        assert_eq!(command(&site), None);
        assert_eq!(site.run(ALL_HOSTS_WAIT - SECOND), None);
        assert_eq!(site.report(1).record.hold, None);
        let attempt = site.run(ALL_HOSTS_WAIT).unwrap();
        assert_eq!((attempt.host, attempt.missing), (host(wanted), hosts(&[])), "{seqnos:?}");
        assert_eq!(attempt.participants.len(), seqnos.len());
    }
}

#[test]
fn survivors_of_a_power_cut_recover_without_one_host() {
    for (seqnos, missing, wanted) in [(&[7, 8, 9][..], 3, 2), (&[9, 8, 8], 1, 2), (&[1, 2, 9, 4, 3], 3, 4)] {
        let mut site = Site::after_power_cut(seqnos);
        site.answer(missing, Answer::Silent);
        assert_eq!(diagnose(&site.survey(2), &|host| host.to_string()).command, None);
        assert_eq!(site.run(MISSING_HOST_WAIT - SECOND), None);
        let attempt = site.run(MISSING_HOST_WAIT).unwrap();
        assert_eq!((attempt.host, attempt.missing), (host(wanted), hosts(&[missing])), "{seqnos:?}");
        assert!(!attempt.is_forced);
    }
}

#[test]
fn host_without_a_position_counts_as_missing() {
    let mut site = Site::after_power_cut(&[7, 8, 9]);
    site.data.remove(&host(3));
    assert_eq!(site.run(MISSING_HOST_WAIT - SECOND), None);
    assert_eq!(site.run(MISSING_HOST_WAIT).unwrap().missing, hosts(&[3]));
}

#[test]
fn recovered_cluster_wins_over_a_higher_position_in_its_ancestor() {
    let mut site = Site::after_power_cut(&[9, 5, 9]);
    site.recovered(2, "y");
    assert_eq!(site.run(ALL_HOSTS_WAIT).unwrap().position, at("y", 1));
}

#[test]
fn nothing_is_recovered_while_a_host_serves() {
    let mut site = Site::after_power_cut(&[7, 7, 7]);
    assert_eq!(site.step(1, Duration::MAX), Action::Hold);
    site.report(3).node = Node::Serving(at("x", 7));
    assert_eq!(site.step(1, Duration::MAX), Action::Release);
    assert_eq!(site.run(Duration::MAX), None);
    assert!(
        diagnose(&site.survey(1), &|host| host.to_string())
            .cause
            .starts_with("The database works on 10.0.0.3")
    );
}

#[test]
fn second_database_is_detected() {
    let mut site = Site::after_power_cut(&[7, 7, 7]);
    for (number, cluster) in [(1, "x"), (2, "x")] {
        site.report(number).node = Node::Serving(at(cluster, 7));
    }
    assert_eq!(site.survey(1).rival(), None);
    site.report(3).node = Node::Serving(at("y", 1));
    assert_eq!([site.survey(1).rival(), site.survey(3).rival()], [Some(host(3)), Some(host(1))]);
}

#[test]
fn command_works_on_a_host_without_data() {
    let lose_data = |site: &mut Site| {
        site.data.remove(&host(1));
    };
    check_blocked(lose_data, &[(|site| site.report(2).view = None, Blocker::MayBePrimary, FORCE)]);
}

#[test]
fn only_the_problem_of_a_proposer_needs_an_operator() {
    let mut site = Site::after_power_cut(&[7, 9, 8]);
    site.report(3).record.problem = Some("its backup fails".to_owned());
    assert_eq!(command(&site), None);
    site.run(Duration::MAX).unwrap();
    site.report(2).record.problem = Some("its disk is full".to_owned());
    assert_eq!(command(&site).as_deref(), Some(STATUS_COMMAND));
}

#[test]
fn joiner_is_restarted_only_if_it_is_in_another_component() {
    let mut site = Site::after_power_cut(&[7, 7, 7]);
    site.report(3).node = Node::Serving(at("x", 7));
    site.report(1).record.start(host(1), None);
    assert_eq!(site.step(1, Duration::MAX), Action::Wait);
    site.report(3).view = Some(View { id: "alone".to_owned(), size: 1 });
    assert_eq!(site.step(1, ALL_HOSTS_WAIT - SECOND), Action::Wait);
    assert_eq!(site.step(1, ALL_HOSTS_WAIT), Action::Restart);
}

/// A change to a site whose second host is the most advanced, the blocker, and the command on host 1.
type Case = (fn(&mut Site), Blocker, &'static str);

/// Checks each case on three and on five hosts. A command `recover --force` must lead to a bootstrap.
fn check_blocked(common: fn(&mut Site), cases: &[Case]) {
    for (change, wanted, wanted_command) in cases {
        for seqnos in [&[7, 8, 7][..], &[7, 8, 7, 7, 7]] {
            let mut site = Site::after_power_cut(seqnos);
            common(&mut site);
            change(&mut site);
            assert_eq!(site.run(Duration::MAX), None, "{wanted:?}");
            let Situation::Blocked { blocker, .. } = Situation::of(&site.survey(1)) else {
                panic!("{wanted:?}")
            };
            assert_eq!((&blocker, command(&site).as_deref()), (wanted, Some(*wanted_command)));
            if let Some(options) = wanted_command.strip_prefix(FORCE) {
                let lost = options.split(" --lost ").skip(1).map(|address| address.parse().unwrap());
                site.report(1).order = Some(Order { lost: lost.collect() });
                assert!(site.run(Duration::ZERO).is_some_and(|attempt| attempt.is_forced), "{wanted:?}");
            }
        }
    }
}

fn save_view_with_most_missing(report: &mut Report) {
    report.view = Some(view(11, 2 * report.hosts.len() - 1));
}

fn change_all(site: &mut Site, change: fn(&mut Report)) {
    for answer in site.answers.values_mut() {
        if let Answer::Report(report) = answer {
            change(report);
        }
    }
}

#[test]
fn missing_host_needs_an_operator_unless_the_views_exclude_it() {
    check_blocked(
        |site| site.answer(3, Answer::Silent),
        &[
            (|site| site.report(2).view = None, Blocker::MayBePrimary, WITHOUT_3),
            (|site| change_all(site, |report| report.view = None), Blocker::MayBePrimary, WITHOUT_3),
            (|site| site.report(2).record.is_joining = true, Blocker::MayBePrimary, WITHOUT_3),
            (|site| site.report(2).record.is_leaving = true, Blocker::MayBePrimary, WITHOUT_3),
            (|site| site.report(2).record.has_withdrawn = true, Blocker::MayBePrimary, WITHOUT_3),
            (|site| site.report(2).view = Some(view(11, 3)), Blocker::MayBePrimary, WITHOUT_3),
            (|site| change_all(site, save_view_with_most_missing), Blocker::MayBePrimary, WITHOUT_3),
            (|site| site.order(1, &[]), Blocker::NotConfirmed(host(3)), WITHOUT_3),
        ],
    );
}

#[test]
fn survivors_of_a_shutdown_recover_without_the_last_host() {
    let mut site = Site::after_power_cut(&[7, 8, 9]);
    // The numbers are not compared as texts.
    (site.report(1).view, site.report(2).view) = (Some(view(9, 3)), Some(view(10, 2)));
    site.answer(3, Answer::Silent);
    assert_eq!(site.run(MISSING_HOST_WAIT).unwrap().host, host(2));
}

#[test]
fn minority_is_only_told_to_power_the_others_on() {
    for (seqnos, lost) in [(&[7, 7][..], &[2][..]), (&[7, 7, 7], &[2, 3]), (&[7; 5], &[3, 4, 5])] {
        let mut site = Site::after_power_cut(seqnos);
        lost.iter().for_each(|&number| site.answer(number, Answer::Silent));
        assert_eq!(site.run(Duration::MAX), None);
        let diagnosis = diagnose(&site.survey(1), &|host| host.to_string());
        assert!(diagnosis.cause.contains("Power the others on"), "{diagnosis:?}");
        assert_eq!(diagnosis.command.as_deref(), Some(STATUS_COMMAND));
        site.order(1, lost);
        assert!(site.run(Duration::ZERO).is_some_and(|attempt| attempt.is_forced));
    }
}

#[test]
fn three_of_five_hosts_need_an_operator() {
    let mut site = Site::after_power_cut(&[7; 5]);
    [2, 3].into_iter().for_each(|number| site.answer(number, Answer::Silent));
    assert_eq!(site.run(Duration::MAX), None);
    assert_eq!(command(&site).unwrap(), format!("{FORCE} --lost 10.0.0.2 --lost 10.0.0.3"));
}

#[test]
fn reachable_host_can_block_a_recovery() {
    const RESTART_AGENT: &str = "systemctl restart apelora-agent";
    check_blocked(
        |_| {},
        &[
            (|site| site.answer(3, Answer::NoAgent), Blocker::NoAgent(host(3)), RESTART_AGENT),
            (
                |site| site.report(3).node = Node::Stopped,
                Blocker::Stopped(host(3)),
                "systemctl start --no-block mariadb",
            ),
            (
                |site| site.report(3).node = Node::Busy("why".to_owned()),
                Blocker::Busy(host(3), "why".to_owned()),
                STATUS_COMMAND,
            ),
            (
                |site| site.report(3).hosts.extend([host(9)]),
                Blocker::HostsDiffer(host(3)),
                "apelora host list",
            ),
        ],
    );
}

#[test]
fn measured_data_can_block_a_recovery() {
    check_blocked(
        |_| {},
        &[
            (
                |site| site.data.get_mut(&host(2)).unwrap().is_intact = false,
                Blocker::NotIntact(host(2)),
                FORCE,
            ),
            (|site| site.report(3).series = Some((10, 11)), Blocker::NewerSeries(host(2)), FORCE),
            (
                |site| {
                    site.recovered(1, "y");
                    site.recovered(3, "z");
                },
                Blocker::Diverged,
                WITHOUT_3,
            ),
            (
                |site| {
                    site.data.clear();
                    site.order(1, &[]);
                },
                Blocker::NoData,
                STATUS_COMMAND,
            ),
        ],
    );
}

#[test]
fn consent_to_an_unreachable_proposer_needs_an_operator() {
    let lose_proposer = |site: &mut Site| {
        site.data.get_mut(&host(3)).unwrap().position.seqno = 9;
        assert_eq!(site.run(Duration::MAX).unwrap().host, host(3));
        site.answer(3, Answer::Silent);
    };
    check_blocked(lose_proposer, &[(|_| {}, Blocker::UnknownOutcome(host(3)), WITHOUT_3)]);
}
