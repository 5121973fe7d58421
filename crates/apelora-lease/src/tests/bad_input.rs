//! Datagrams that are forged, repeated, late, cut short, reflected or from another roster change nothing.

use hmac::{Hmac, KeyInit as _, Mac as _};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use sha2::Sha256;

use super::cluster::Cluster;
use super::{name, roster, secs};
use crate::message::{Answer, Ask, Grant, Order, OwnRecord, Quote, Record};
use crate::wire::{LEADER, MAX_DATAGRAM, Wire};
use crate::{Message, Phase, QUOTE_VALID, Report, Roster, Round, Seat, Time, Valve};

fn three() -> Roster {
    roster(3, 1, Phase::On)
}

/// Signs any bytes as a holder of the key would.
fn sign(signed: &[u8]) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(&three().key.0).unwrap();
    mac.update(&[1_u64.to_be_bytes(), 3_u64.to_be_bytes()].concat());
    (0..3).for_each(|seat| mac.update(&[&2_u64.to_be_bytes(), name(seat).as_bytes()].concat()));
    [signed, &mac.chain_update(signed).finalize().into_bytes()].concat()
}

fn number() -> impl Strategy<Value = u64> {
    prop_oneof![3 => 0..4_u64, 1 => Just(u64::MAX), 1 => any::<u64>()]
}

fn time() -> impl Strategy<Value = Time> {
    prop_oneof![3 => (0..30_u64).prop_map(secs), 1 => Just(Time::MAX)]
}

fn ask() -> impl Strategy<Value = Ask> {
    (number(), number(), time(), any::<bool>()).prop_map(|(boot, turn, stamp, is_endless)| Ask {
        boot,
        turn,
        stamp,
        is_endless,
    })
}

fn report() -> impl Strategy<Value = Report> {
    let record = (number(), any::<bool>(), number(), number(), any::<Option<u32>>()).prop_map(
        |(boot, is_timed, bar, promised_ms, boot_known_secs)| Record {
            boot,
            is_timed,
            bar,
            promised_ms,
            boot_known_secs,
            answers: is_timed,
        },
    );
    (vec(record, 2..5), any::<Option<String>>()).prop_map(|(peers, hindrance)| Report {
        quote: Quote::default(),
        phase: Phase::On,
        valve: Valve::Open,
        is_wished_armed: true,
        hindrance,
        peers,
        own: OwnRecord::default(),
    })
}

/// A report of the seat 1, which sends all messages here.
fn own_report() -> impl Strategy<Value = Report> {
    report().prop_map(|mut report| {
        report.peers[1] = Record::default();
        report
    })
}

fn message() -> impl Strategy<Value = Message> {
    let grant = proptest::sample::select(vec![Grant::Nothing, Grant::Timed, Grant::Endless, Grant::Barred]);
    let order =
        (number(), time(), any::<Option<bool>>(), vec((prop_oneof![0..3_u8, any::<Seat>()], number()), 0..3))
            .prop_map(|(boot, at, wish, bars)| Order { quote: Quote { boot, at }, wish, bars });
    prop_oneof![
        ask().prop_map(Message::Ask),
        (ask(), grant, any::<bool>()).prop_map(|(ask, grant, is_witness)| Message::Answer(Answer {
            ask,
            grant,
            is_witness
        })),
        (number(), proptest::option::of(order)).prop_map(|(nonce, order)| Message::Check(nonce, order)),
        own_report().prop_map(|report| Message::Report(7, report)),
        number().prop_map(Message::Ping),
        number().prop_map(Message::Pong),
    ]
}

/// Delivers a message to seat 0. Returns whether its agent or its host has changed.
fn changes(cluster: &mut Cluster, from: Seat, message: &Message) -> bool {
    let changed = cluster.with_agent(0, |agent, now, host| {
        let before = (agent.clone(), host.clone());
        agent.on_message(now, from, message, host);
        before != (agent.clone(), host.clone())
    });
    changed.unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_datagram_opens_only_at_its_receiver(message in message()) {
        let datagram = Wire::new(&three(), 1).seal(0, &message);
        prop_assert_eq!(&sign(&datagram[..datagram.len() - 32]), &datagram);
        prop_assert_eq!(Wire::new(&roster(3, 1, Phase::Releasing), 0).open(&datagram), Some((1, message)));
        for seat in [1, 2, LEADER] {
            prop_assert_eq!(Wire::new(&three(), seat).open(&datagram), None);
        }
    }

    #[test]
    fn a_datagram_of_another_roster_is_dropped(message in message(), change in 0..5) {
        let mut other = three();
        match change {
            0 => other.generation += 1,
            1 => other.key.0[31] ^= 1,
            2 => other.members.swap(1, 2),
            3 => other.members = roster(4, 1, Phase::On).members,
            _ => (other.members[0].name, other.members[1].name) = ("m".into(), "0m1".into()),
        }
        prop_assert_eq!(Wire::new(&three(), 0).open(&Wire::new(&other, 1).seal(0, &message)), None);
    }

    #[test]
    fn a_damaged_datagram_is_dropped(message in message(), at: Index, flip in 1..=u8::MAX) {
        let (wire, mut datagram) = (Wire::new(&three(), 0), Wire::new(&three(), 1).seal(0, &message));
        let at = at.index(datagram.len());
        prop_assert_eq!(wire.open(&datagram[..at]), None);
        prop_assert_eq!(wire.open(&[&datagram[..], &[flip]].concat()), None);
        datagram[at] ^= flip;
        prop_assert_eq!(wire.open(&datagram), None);
    }

    #[test]
    fn unsigned_bytes_are_dropped(bytes in vec(any::<u8>(), 0..MAX_DATAGRAM)) {
        prop_assert_eq!(Wire::new(&three(), 0).open(&[&[1, 1, 0], &bytes[..]].concat()), None);
    }

    #[test]
    fn a_signed_datagram_needs_a_right_header_and_a_whole_message(message in message(), at: Index) {
        let (wire, body) = (Wire::new(&three(), 0), postcard::to_vec(&message).unwrap());
        for header in [[0, 1, 0], [2, 1, 0], [1, 0, 0], [1, 3, 0], [1, 1, 2]] {
            prop_assert_eq!(wire.open(&sign(&[&header, &body[..]].concat())), None);
        }
        let whole = [&[1, 1, 0], &body[..]].concat();
        prop_assert_eq!(wire.open(&sign(&whole[..at.index(whole.len())])), None);
    }

    #[test]
    fn signed_trailing_fields_are_ignored(message in message(), fields in vec(any::<u8>(), 1..20)) {
        let datagram = Wire::new(&three(), 1).seal(0, &message);
        let longer = sign(&[&datagram[..datagram.len() - 32], &fields].concat());
        prop_assert_eq!(Wire::new(&three(), 0).open(&longer), Some((1, message)));
    }

    /// Mutations of real messages get further into the parser than random bytes.
    #[test]
    fn signed_garbage_is_dropped_or_a_message(
        message in message(),
        noise in vec((any::<Index>(), vec(prop_oneof![0..6_u8, Just(0xff), any::<u8>()], 0..12)), 1..4),
    ) {
        let mut body = postcard::to_vec(&message).unwrap();
        for (at, bytes) in noise {
            let at = at.index(body.len() + 1);
            body.splice(at..body.len().min(at + 1), bytes);
        }
        let wire = Wire::new(&three(), 0);
        if let Some((from, mut message)) = wire.open(&sign(&[&[1, 1, 0], &body[..]].concat())) {
            // Its rounding is outwards, so it grows each time that it is encoded.
            if let Message::Report(_, report) = &mut message {
                report.own = OwnRecord { closure: None, connected_for: None, ..report.own };
            }
            prop_assert_eq!(wire.open(&Wire::new(&three(), 1).seal(0, &message)), Some((from, message)));
        }
    }

    #[test]
    fn no_message_changes_an_agent_twice_or_earns_too_long_a_lease(
        messages in vec((prop_oneof![0..4_u8, Just(LEADER)], message()), 1..20),
    ) {
        let mut cluster = Cluster::armed(3, 0);
        for (from, message) in &messages {
            let has_changed = changes(&mut cluster, *from, message);
            let is_entitled = match message {
                Message::Ask(_) | Message::Answer(_) => matches!(*from, 1 | 2),
                Message::Check(_, order) => *from == LEADER && order.is_some(),
                _ => false,
            };
            prop_assert!(is_entitled || !has_changed);
            prop_assert!(!changes(&mut cluster, *from, message));
            let limit = cluster.with_agent(0, |agent, now, host| {
                agent.tick(now, host);
                now + crate::LEASE
            });
            prop_assert!(cluster.members[0].server.valve <= limit);
        }
    }

    #[test]
    fn a_round_takes_any_reports(reports in vec((0..5_u8, report()), 0..8)) {
        let mut round = Round::new(&three());
        let whole = reports.iter().filter(|(seat, report)| matches!(seat, 1 | 2) && report.peers.len() == 3).count();
        reports.into_iter().for_each(|(seat, report)| round.add(seat, report));
        for member in ["m0", "nobody"] {
            let orders = round.orders(|_| None, &[(member, round.newest_boot(member))]);
            let is_provable = round.is_protected(member) || round.standing(member) == crate::Standing::CutOff;
            prop_assert!((member == "m0" && whole >= 2) || ((0..3).all(|seat| orders.for_seat(&three(), seat).is_none()) && !is_provable));
            prop_assert!(member == "m0" || (round.boot_known_for(member), round.last_renewal(member)) == (None, None));
            prop_assert!(round.unheard_by(member).all(|peer| peer != member));
        }
    }

    #[test]
    fn a_damaged_roster_is_refused_or_valid(at: Index, text in "[\\[\\]{}\",:0-9a-z.]{0,3}") {
        let mut file = three().to_text();
        let at = at.index(file.len());
        file.replace_range(at..=at, &text);
        if let Ok(roster) = Roster::parse(&file) {
            prop_assert_eq!(Roster::parse(&roster.to_text()), Ok(roster));
        }
    }
}

#[test]
fn late_requests_and_answers_change_nothing() {
    let mut cluster = Cluster::armed(3, 0);
    let now = cluster.report(0).quote.at;
    let ask = |boot, turn, stamp| Ask { boot, turn, stamp, is_endless: true };
    for late in [ask(1, 1, secs(999)), ask(1, 2, secs(1))] {
        assert!(!changes(&mut cluster, 1, &Message::Ask(late)), "{late:?}");
    }
    for late in [ask(1, 1, now), ask(1, 2, secs(1)), ask(0, 2, now), ask(1, 1, now + secs(1))] {
        let answer = Answer { ask: late, grant: Grant::Endless, is_witness: false };
        assert!(!changes(&mut cluster, 1, &Message::Answer(answer)), "{late:?}");
    }
    let earlier_boot = Answer { ask: ask(0, 2, now), grant: Grant::Barred, is_witness: true };
    assert!(!changes(&mut cluster, 1, &Message::Answer(earlier_boot)));
}

#[test]
fn an_order_needs_a_recent_report_of_this_run_of_the_agent() {
    let order = |quote, wish| Message::Check(0, Some(Order { quote, wish: Some(wish), bars: vec![(1, 1)] }));
    let mut cluster = Cluster::armed(3, 0);
    let Quote { boot, at } = cluster.report(0).quote;
    let too_old = at - QUOTE_VALID - Time::from_millis(1);
    for quote in [Quote { boot, at: too_old }, Quote { boot, at: at + secs(1) }, Quote { boot: 2, at }] {
        assert!(!changes(&mut cluster, LEADER, &order(quote, false)), "{quote:?}");
    }

    let mut restarted = cluster.clone();
    restarted.members[0].agent = None;
    restarted.run(1);
    assert!(!changes(&mut restarted, LEADER, &order(Quote { boot, at }, false)));

    assert!(changes(&mut cluster, LEADER, &order(Quote { boot, at }, false)));
    assert!(!changes(&mut cluster, LEADER, &order(Quote { boot, at: at - secs(1) }, true)));
}

#[test]
fn orders_are_void_in_another_roster() {
    let mut cluster = Cluster::armed(3, 0);
    let orders = cluster.round(0, &crate::Orders::default()).orders(|_| Some(false), &[]);
    assert!(orders.for_seat(&three(), 1).is_some());
    assert_eq!(orders.for_seat(&roster(3, 2, Phase::On), 1), None);
}
