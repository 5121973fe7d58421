//! Tests power-offs over a network that loses, repeats, delays, reorders, truncates or corrupts datagrams.
//!
//! The server must end up off. The client must accept no wrong reading, and must read On before each
//! power-off request.

use std::time::Duration;

use apelora_ipmi::{Completion, PowerState, SendReport, Target, Unanswered};

use crate::peers::{ALL, Bmc, FenceLog, Kind, SHORT_TIMERS, fence};
use crate::relay::{BOTH, Delivery, Direction, Relay, RelayedDatagram, once};

/// The number of datagrams in each direction during a power-off without faults.
const DATAGRAMS: usize = 9;

/// Runs one power-off through a relay that injects the given fault.
async fn fence_through(
    bmc: &Bmc,
    fault: impl FnMut(&RelayedDatagram<'_>) -> Vec<Delivery> + Send + 'static,
    at: &str,
) -> FenceLog {
    bmc.switch_on();
    let before = bmc.power_offs();
    let relay = Relay::start(bmc.address(), fault).await;
    let target = Target { address: relay.address(), ..bmc.target() };
    let fenced = fence(&target, SHORT_TIMERS, 2, |reading| {
        // Only the BMC changes the power state, so the reading must match the actual state.
        let off = reading.power == PowerState::Off;
        assert!(!off || !bmc.is_on(), "{at}: read Off while the server was on");
    })
    .await;
    assert!(fenced.is_off() && !bmc.is_on(), "{at}: {fenced:?}");
    let accepted =
        fenced.sends.iter().filter(|sent| **sent == SendReport::Answered(Completion::SUCCESS)).count();
    let arrived = bmc.power_offs() - before;
    assert!(accepted <= arrived, "{at}: {arrived} power-offs arrived: {fenced:?}");
    fenced
}

/// Applies the fault `change` to each datagram in turn, in both directions and for every kind of BMC.
async fn each_datagram(
    name: &str,
    change: impl FnMut(&RelayedDatagram<'_>) -> Vec<Delivery> + Clone + Send + 'static,
) {
    for kind in ALL {
        let bmc = Bmc::start(kind).await;
        for direction in BOTH {
            // Two extra datagrams cover the refused handshake that precedes a fallback to suite 3.
            for number in 1..=DATAGRAMS + 2 {
                let at = format!("{kind:?}: {name} {direction:?} {number}");
                fence_through(&bmc, once(direction, number, change.clone()), &at).await;
            }
        }
    }
}

#[tokio::test]
#[ignore = "needs ipmi_sim and pyghmi: scripts/test ipmi"]
async fn each_datagram_lost() {
    each_datagram("lost", |_| Vec::new()).await;
}

#[tokio::test]
#[ignore = "needs ipmi_sim and pyghmi: scripts/test ipmi"]
async fn each_datagram_repeated() {
    each_datagram("repeated", |passing| vec![Delivery::new(passing.bytes), Delivery::new(passing.bytes)])
        .await;
}

#[tokio::test]
#[ignore = "needs ipmi_sim and pyghmi: scripts/test ipmi"]
async fn each_datagram_later_than_the_client_waits() {
    let late = SHORT_TIMERS.step * 3 / 2;
    each_datagram("late", move |passing| vec![Delivery { late, ..Delivery::new(passing.bytes) }]).await;
}

#[tokio::test]
#[ignore = "needs ipmi_sim and pyghmi: scripts/test ipmi"]
async fn each_datagram_overtaken_by_its_copy() {
    // Deliver the datagram at once, and a copy after the next datagram. This tests reordering and replay.
    let late = Duration::from_millis(3);
    each_datagram("overtaken", move |passing| {
        vec![Delivery::new(passing.bytes), Delivery { late, ..Delivery::new(passing.bytes) }]
    })
    .await;
}

#[tokio::test]
#[ignore = "needs ipmi_sim and pyghmi: scripts/test ipmi"]
async fn each_answer_cut() {
    let bmc = Bmc::start(Kind::Suite17).await;
    for number in 1..=DATAGRAMS {
        for cut in [0, 15, 31, 47] {
            let at = format!("answer {number} cut to {cut}");
            let change = move |passing: &RelayedDatagram<'_>| {
                let len = cut.min(passing.bytes.len() - 1);
                vec![Delivery::new(&passing.bytes[..len])]
            };
            fence_through(&bmc, once(Direction::ToClient, number, change), &at).await;
        }
    }
}

#[tokio::test]
#[ignore = "needs ipmi_sim and pyghmi: scripts/test ipmi"]
async fn each_answer_altered() {
    let bmc = Bmc::start(Kind::Suite17).await;
    for number in 1..=DATAGRAMS {
        // The offsets of payload type, session id, sequence number, length, tag or IV, status, and ciphertext
        // or MAC.
        for offset in [5, 6, 10, 14, 16, 17, 33] {
            let at = format!("answer {number} altered at {offset}");
            let change = move |passing: &RelayedDatagram<'_>| {
                let mut bytes = passing.bytes.to_vec();
                bytes[offset] ^= 0x80;
                vec![Delivery::new(&bytes)]
            };
            fence_through(&bmc, once(Direction::ToClient, number, change), &at).await;
        }
    }
}

#[tokio::test]
#[ignore = "needs ipmi_sim and pyghmi: scripts/test ipmi"]
async fn a_lost_answer_to_the_power_off_is_never_taken_for_anything() {
    for kind in ALL {
        let bmc = Bmc::start(kind).await;
        // The answer to the power-off is the seventh, or the eighth if the BMC refuses suite 17 first.
        let number = if kind == Kind::Suite17 { 7 } else { 8 };
        let at = format!("{kind:?}");
        let fenced = fence_through(&bmc, once(Direction::ToClient, number, |_| Vec::new()), &at).await;
        assert_eq!(fenced.sends, [SendReport::MaybeSent(Unanswered::Silence)], "{kind:?}");
        assert_eq!(bmc.power_offs(), 1, "{kind:?}");
    }
}

#[tokio::test]
#[ignore = "needs ipmi_sim and pyghmi: scripts/test ipmi"]
async fn a_lost_power_off_is_sent_again_only_after_a_fresh_reading_of_on() {
    for kind in ALL {
        let bmc = Bmc::start(kind).await;
        let number = if kind == Kind::Suite17 { 7 } else { 8 };
        let at = format!("{kind:?}");
        let fenced = fence_through(&bmc, once(Direction::ToBmc, number, |_| Vec::new()), &at).await;
        let [first, second] = fenced.sends[..] else { panic!("{kind:?}: {fenced:?}") };
        assert_eq!(first, SendReport::MaybeSent(Unanswered::Silence), "{kind:?}");
        assert!(matches!(second, SendReport::Answered(_)), "{kind:?}");
        assert_eq!(fenced.readings[1].power, PowerState::On, "{kind:?}");
        assert_eq!(bmc.power_offs(), 1, "{kind:?}");
    }
}

#[tokio::test]
#[ignore = "needs ipmi_sim and pyghmi: scripts/test ipmi"]
async fn a_third_of_all_datagrams_lost_delays_and_deceives_nobody() {
    let bmc = Bmc::start(Kind::Suite17).await;
    for seed in 0..4_usize {
        bmc.switch_on();
        let lossy = move |passing: &RelayedDatagram<'_>| {
            // Drop a third of the datagrams, chosen pseudo-randomly but reproducibly.
            let scattered = (passing.number + seed).wrapping_mul(2_654_435_761) >> 7;
            let lost = (scattered + usize::from(passing.direction == Direction::ToBmc)).is_multiple_of(3);
            if lost { Vec::new() } else { vec![Delivery::new(passing.bytes)] }
        };
        let relay = Relay::start(bmc.address(), lossy).await;
        let target = Target { address: relay.address(), ..bmc.target() };
        let fenced = fence(&target, SHORT_TIMERS, 4, |reading| {
            assert!(reading.power != PowerState::Off || !bmc.is_on(), "seed {seed}");
        })
        .await;
        // The losses may make the power-off fail, but a reported success must always be true.
        assert!(!fenced.is_off() || !bmc.is_on(), "seed {seed}: {fenced:?}");
    }
}
