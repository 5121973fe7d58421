use std::collections::BTreeSet;

use crate::change::{Cause, Facts, OPEN_VSWITCH_IS_NEW, Step, TRIAL_TIME, Wanted, next};
use crate::message::{OwnRecord, Quote, Record};
use crate::roster::Member;
use crate::{Phase, Report, Roster, Round, Valve};

/// Three released members in `phase`, with the port 1. `edit` changes the report of each seat.
fn facts_with(phase: Phase, edit: impl Fn(u8, Report) -> Option<Report>) -> Facts {
    let member = |n: u8| Member { name: format!("s{n}"), addresses: vec![[10, 0, 0, n].into()] };
    let roster = Roster { port: 1, members: (1..=3).map(member).collect(), ..super::roster(3, 1, phase) };
    let record =
        Record { boot: 1, is_timed: false, bar: 0, promised_ms: 0, boot_known_secs: None, answers: true };
    let mut round = Round::new(&roster);
    for (seat, _) in roster.seats() {
        let report = Report {
            quote: Quote { boot: 1, ..Quote::default() },
            phase,
            valve: Valve::Released,
            is_wished_armed: true,
            hindrance: None,
            peers: vec![record; 3],
            own: OwnRecord::default(),
        };
        edit(seat, report).into_iter().for_each(|report| round.add(seat, report));
    }
    let installed = names(&["s1", "s2", "s3"]);
    Facts { present: Some((roster, round)), installed, ..Facts::default() }
}

fn facts(phase: Phase) -> Facts {
    facts_with(phase, |_, report| Some(report))
}

fn with_s3(phase: Phase, edit: impl Fn(Report) -> Option<Report>) -> Facts {
    facts_with(phase, |seat, report| if seat == 2 { edit(report) } else { Some(report) })
}

fn with_valve(phase: Phase, valve: Valve) -> Facts {
    with_s3(phase, |report| Some(Report { valve, ..report }))
}

/// s3 is barred, and its agent reports this valve.
fn with_bar(valve: Option<Valve>) -> Facts {
    facts_with(Phase::On, |seat, mut report| {
        (report.peers[2].is_timed, report.peers[2].bar) = (true, 1);
        if seat == 2 { Some(Report { valve: valve?, ..report }) } else { Some(report) }
    })
}

fn names(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(ToString::to_string).collect()
}

fn s3() -> String {
    "s3".to_owned()
}

fn late(facts: &Facts) -> Facts {
    Facts { waited: TRIAL_TIME, ..facts.clone() }
}

/// Asserts that the command waits at first, and then refuses with this cause.
#[track_caller]
fn assert_fails(wanted: Wanted, facts: &Facts, cause: &Cause) {
    assert_eq!(next(wanted, facts), Step::Wait);
    let step = next(wanted, &late(facts));
    assert!(matches!(&step, Step::Refuse(causes) if causes.contains(cause)), "{step:?}");
}

#[test]
fn a_run_goes_on_from_every_phase() {
    use Step::{Done, Enter, Replace};
    for (facts, same, other, off) in [
        (Facts::default(), Replace, Replace, Done),
        (facts(Phase::Trial), Enter(Phase::On), Replace, Replace),
        (facts(Phase::On), Done, Enter(Phase::Releasing), Enter(Phase::Releasing)),
        (facts(Phase::Releasing), Enter(Phase::On), Replace, Replace),
    ] {
        let steps = [Wanted::Same, Wanted::Other, Wanted::Off].map(|wanted| next(wanted, &facts));
        assert_eq!(steps, [same, other, off], "{facts:?}");
    }
}

#[test]
fn enable_makes_a_new_roster_for_a_host_with_open_vswitch_and_for_no_other_hindrance() {
    for (hindrance, step) in
        [(OPEN_VSWITCH_IS_NEW, Step::Enter(Phase::Releasing)), ("it has XDP", Step::Done)]
    {
        let facts = with_s3(Phase::On, |report| Some(Report { hindrance: Some(hindrance.into()), ..report }));
        assert_eq!(next(Wanted::Same, &facts), step);
    }
}

#[test]
fn nobody_gets_a_new_key_until_every_remaining_member_has_confirmed_its_release() {
    let armed = [Valve::Open, Valve::Releasing, Valve::Closed, Valve::Barred];
    let mut cases =
        Vec::from(armed.map(|valve| (with_valve(Phase::Releasing, valve), Cause::NotReleased(s3(), valve))));
    let unwished = |report| Some(Report { phase: Phase::On, is_wished_armed: false, ..report });
    cases.extend([
        (with_s3(Phase::Releasing, |_| None), Cause::ReleaseUnconfirmed(s3(), 1)),
        (with_s3(Phase::Releasing, unwished), Cause::RosterOutdated(s3())),
        (Facts { installed: names(&["s1", "s2"]), ..facts(Phase::Releasing) }, Cause::RosterOutdated(s3())),
    ]);
    for (facts, cause) in cases {
        for wanted in [Wanted::Off, Wanted::Other] {
            assert_fails(wanted, &facts, &cause);
            assert_fails(
                wanted,
                &Facts { off: names(&["s2"]), gone: names(&["s1"]), ..facts.clone() },
                &cause,
            );
            assert_eq!(next(wanted, &late(&Facts { off: names(&["s3"]), ..facts.clone() })), Step::Replace);
            assert_eq!(next(wanted, &late(&Facts { gone: names(&["s3"]), ..facts.clone() })), Step::Replace);
        }
    }
}

#[test]
fn a_member_that_has_left_gets_time_to_release_only_if_it_runs() {
    let left = |facts| next(Wanted::Off, &Facts { gone: names(&["s3"]), ..facts });
    assert_eq!(left(with_valve(Phase::Releasing, Valve::Open)), Step::Wait);
    assert_eq!(left(with_s3(Phase::Releasing, |_| None)), Step::Replace);
}

#[test]
fn the_protection_stays_if_a_member_could_not_confirm() {
    let outdated = with_s3(Phase::On, |report| Some(Report { phase: Phase::Releasing, ..report }));
    assert_fails(Wanted::Off, &outdated, &Cause::RosterOutdated(s3()));
    let facts = with_s3(Phase::On, |_| None);
    assert_fails(Wanted::Off, &facts, &Cause::ReleaseUnconfirmed(s3(), 1));
    assert_eq!(next(Wanted::Off, &Facts { off: names(&["s3"]), ..facts }), Step::Enter(Phase::Releasing));
}

#[test]
fn a_recovery_or_a_bar_stops_a_change() {
    for facts in [Facts::default(), facts(Phase::On), facts(Phase::Releasing)] {
        let facts = Facts { recovery: Some("s2 is recovered".into()), ..facts };
        assert_eq!(
            next(Wanted::Other, &facts),
            Step::Refuse(vec![Cause::Recovery("s2 is recovered".into())])
        );
    }
    for (valve, cause) in [
        (Some(Valve::Barred), Cause::Barred(s3())),
        (Some(Valve::Closed), Cause::Barred(s3())),
        (Some(Valve::OpenedByHand), Cause::Barred(s3())),
        (None, Cause::BarredAndUnreachable(s3())),
    ] {
        assert_eq!(next(Wanted::Off, &with_bar(valve)), Step::Refuse(vec![cause]));
    }
    let interrupted = Facts { recovery: Some(String::new()), ..facts(Phase::Releasing) };
    assert_eq!(next(Wanted::Same, &interrupted), Step::Enter(Phase::On));
}

#[test]
fn a_member_that_has_lost_its_state_gets_a_new_generation() {
    let same = Wanted::Same;
    assert_eq!(next(same, &with_valve(Phase::On, Valve::NotEnrolled)), Step::Enter(Phase::Releasing));
    assert_eq!(next(same, &with_valve(Phase::Releasing, Valve::NotEnrolled)), Step::Replace);
    for wanted in [same, Wanted::Off] {
        assert_eq!(next(wanted, &with_bar(Some(Valve::NotEnrolled))), Step::Enter(Phase::Releasing));
    }
    let report_lost = Facts { has_asked: true, ..with_s3(Phase::Releasing, |_| None) };
    assert_eq!(next(same, &report_lost), Step::Wait);
}

#[test]
fn a_trial_passes_only_if_every_member_takes_part_and_one_can_arm() {
    let same = Wanted::Same;
    let deaf = |mut report: Report| {
        report.peers[0].answers = false;
        Some(report)
    };
    let hindered = |report| Some(Report { hindrance: Some("nft is missing".into()), ..report });
    assert_fails(same, &with_s3(Phase::Trial, |_| None), &Cause::Unreachable(s3(), 1));
    assert_fails(same, &with_s3(Phase::Trial, deaf), &Cause::PeersUnheard(s3(), vec!["s1".into()], 1));
    assert_fails(
        same,
        &with_valve(Phase::Trial, Valve::NotEnrolled),
        &Cause::WrongValve(s3(), Valve::NotEnrolled),
    );
    assert_fails(
        same,
        &facts_with(Phase::Trial, |_, report| hindered(report)),
        &Cause::Hindered("s1".into(), "nft is missing".into()),
    );

    let one = with_s3(Phase::Trial, hindered);
    assert_eq!((next(same, &one), next(same, &late(&one))), (Step::Wait, Step::Enter(Phase::On)));
}

#[test]
fn a_failed_trial_with_a_second_network_names_the_option() {
    let mut facts = with_s3(Phase::Trial, |_| None);
    facts.present.as_mut().unwrap().0.members[0].addresses.push([10, 0, 1, 3].into());
    assert_fails(Wanted::Same, &facts, &Cause::AddressMayBeTaken);
}

#[test]
fn enable_makes_a_new_roster_for_a_member_that_its_peers_do_not_release() {
    let older_boot = with_s3(Phase::On, |report| Some(Report { quote: Quote::default(), ..report }));
    for facts in
        [with_valve(Phase::On, Valve::HoldsIncus), with_valve(Phase::On, Valve::OpenedByHand), older_boot]
    {
        assert_eq!(next(Wanted::Same, &facts), Step::Enter(Phase::Releasing), "{facts:?}");
    }
}

#[test]
fn enable_refuses_while_a_member_is_barred_although_its_witness_was_rolled_back() {
    let facts = facts_with(Phase::On, |seat, report| {
        Some(Report {
            valve: [Valve::NotEnrolled, Valve::Released, Valve::Barred][usize::from(seat)],
            ..report
        })
    });
    let step = next(Wanted::Same, &facts);
    assert!(matches!(&step, Step::Refuse(causes) if causes[0] == Cause::Barred(s3())), "{step:?}");
}
