//! How many hosts must have a change before it is acknowledged.

use super::site::{Site, at, hosts, view};
use crate::{Node, Report, is_confirmed};

/// The reports of five hosts, of which the first ones form a primary component and have these sequence numbers.
fn component(seqnos: &[i64]) -> Vec<Report> {
    let mut site = Site::after_power_cut(&[0; 5]);
    let serving = |(number, &seqno)| Report {
        node: Node::Serving(at("x", seqno)),
        view: Some(view(11, seqnos.len())),
        ..site.report(number).clone()
    };
    (1..).zip(seqnos).map(serving).collect()
}

fn confirms(reports: &[Report]) -> bool {
    is_confirmed(&at("x", 7), &reports[0], &reports[1..])
}

#[test]
fn majority_of_the_component_and_two_hosts_are_needed() {
    for (seqnos, wanted) in [
        (&[7][..], false),
        (&[7, 6], false),
        (&[7, 8], true),
        (&[7, 6, 6], false),
        (&[7, 6, 7], true),
        (&[7, 7, 6, 6], false),
        (&[7, 7, 6, 6, 6], false),
        (&[7, 7, 6, 6, 7], true),
    ] {
        assert_eq!(confirms(&component(seqnos)), wanted, "{seqnos:?}");
    }
}

#[test]
fn only_a_serving_member_of_the_same_component_confirms() {
    let changes: [fn(&mut Report); 3] = [
        |peer| peer.node = Node::Down,
        |peer| peer.node = Node::Serving(at("y", 9)),
        |peer| peer.view = Some(view(12, 5)),
    ];
    for change in changes {
        let mut reports = component(&[7, 7]);
        change(&mut reports[1]);
        assert!(!confirms(&reports), "{:?}", reports[1]);
    }
}

#[test]
fn host_confirms_alone_only_while_it_is_the_only_one() {
    let changes: [fn(&mut Report); 2] =
        [|own| own.record.has_had_peer = false, |own| own.hosts = hosts(&[1])];
    for change in changes {
        for (seqnos, wanted) in [(&[7][..], true), (&[7, 6], false)] {
            let mut reports = component(seqnos);
            change(&mut reports[0]);
            assert_eq!(confirms(&reports), wanted);
        }
    }
}

#[test]
fn only_a_forced_recovery_lets_its_host_confirm_alone() {
    for is_forced in [false, true] {
        let mut site = Site::after_power_cut(&[9, 7, 7]);
        if is_forced {
            site.order(1, &[]);
        }
        site.run(std::time::Duration::MAX).unwrap();
        site.report(1).record.bootstrap();
        assert_eq!(site.report(1).record.has_had_peer, !is_forced);
    }
}
