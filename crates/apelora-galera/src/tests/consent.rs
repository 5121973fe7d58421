//! The steps from a proposal to its bootstrap or abort.

use std::time::Duration;

use super::site::{Site, at, host};
use crate::{Action, Answer, BOOTSTRAP_WAIT, Discard, Hold, Node};

fn step(site: &mut Site, number: u8) -> Action {
    site.step(number, Duration::MAX)
}

/// All three hosts are held, and host 1 has proposed an attempt.
fn proposed() -> Site {
    let mut site = Site::after_power_cut(&[9, 8, 7]);
    for number in 1..=3 {
        assert_eq!(step(&mut site, number), Action::Hold);
    }
    assert!(matches!(step(&mut site, 1), Action::Consent(_)));
    site
}

/// Host 1 may bootstrap.
fn agreed() -> Site {
    let mut site = proposed();
    assert!(site.run(Duration::MAX).is_some());
    site
}

#[test]
fn proposer_waits_for_every_consent() {
    let mut site = proposed();
    for number in [2, 3] {
        assert_eq!(step(&mut site, 1), Action::Wait);
        assert!(matches!(step(&mut site, number), Action::Consent(_)));
    }
    assert_eq!(step(&mut site, 1), Action::Bootstrap);
}

#[test]
fn host_that_has_started_since_the_proposal_refuses() {
    let mut site = proposed();
    site.report(2).record.starts += 1;
    assert_eq!(step(&mut site, 2), Action::Wait);
    assert_eq!(step(&mut site, 1), Action::EndConsent);
}

#[test]
fn consent_is_exclusive() {
    let mut site = proposed();
    step(&mut site, 2);
    let mut rival = site.report(1).record.own_attempt(host(1)).unwrap().clone();
    (rival.id, rival.host) = (300, host(3));
    site.report(3).record.apply(host(3), &Action::Consent(rival));
    site.answer(1, Answer::Silent);
    assert!(!matches!(step(&mut site, 2), Action::Consent(_)));
    assert_eq!(step(&mut site, 3), Action::EndConsent);
}

#[test]
fn view_and_flag_stay_void_after_an_abort_until_they_are_deleted() {
    let mut site = proposed();
    step(&mut site, 2);
    site.report(3).node = Node::Stopped;
    assert_eq!([step(&mut site, 1), step(&mut site, 2)], [Action::EndConsent, Action::EndConsent]);
    let record = &mut site.report(2).record;
    assert_eq!(record.discard(), Discard { view: true, flag: true });
    record.start(host(2), None);
    assert_eq!(record.discard(), Discard { view: false, flag: false });
}

#[test]
fn attempt_is_aborted_when_the_missing_host_returns() {
    let mut site = Site::after_power_cut(&[8, 7, 9]);
    let returning = site.answers.insert(host(3), Answer::Silent).unwrap();
    for number in [1, 2, 1, 2] {
        step(&mut site, number);
    }
    site.answer(3, returning);
    assert_eq!(step(&mut site, 1), Action::EndConsent);
    assert_eq!(site.run(Duration::MAX).unwrap().position, at("x", 9));
}

#[test]
fn permission_to_bootstrap_does_not_outlive_the_gate() {
    let mut site = agreed();
    let record = &mut site.report(1).record;
    record.enter_gate(host(1));
    assert_eq!(record.hold, Some(Hold::Measuring));
}

#[test]
fn attempt_bootstraps_only_once() {
    let mut site = agreed();
    site.report(1).record.bootstrap();
    assert_eq!(site.step(1, BOOTSTRAP_WAIT / 2), Action::Wait);
    assert_eq!(site.step(1, BOOTSTRAP_WAIT), Action::Hold);
    assert_eq!(site.report(1).record.consent, None);
    assert_eq!(step(&mut site, 2), Action::EndConsent);
}

#[test]
fn participant_keeps_its_consent_until_it_has_joined() {
    let mut site = agreed();
    site.report(1).record.bootstrap();
    site.report(1).node = Node::Serving(at("x", 9));
    assert_eq!(step(&mut site, 2), Action::Release);
    let record = &mut site.report(2).record;
    record.start(host(2), None);
    assert!(record.consent.is_some());
    record.join(host(2));
    assert_eq!(record.consent, None);
}
