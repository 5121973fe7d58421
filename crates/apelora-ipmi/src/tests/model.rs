//! Verifies by model checking that unauthenticated input never becomes evidence.
//!
//! The tests run the real state machines through every order of events, up to a bound. The BMC is honest. The
//! attacker has no key, but can read, withhold, replay, reorder and inject datagrams.
//!
//! Two invariants are checked. The client has a session only if the BMC has established the same session. A
//! power reading is always the BMC's answer to the *current* request.

use std::collections::HashSet;

use super::bmc::{Bmc, GUID, credentials, setup};
use crate::cipher_suite::CipherSuite;
use crate::frame;
use crate::handshake::{Handshake, HandshakeStep, Nonces};
use crate::lan_messages::{IpmiCommand, Reply};
use crate::report::PowerState;
use crate::session::Session;

const NONCES: Nonces = Nonces { tag: 9, sidm: [1, 2, 3, 4], rm: [5; 16] };
const MAX_REQUESTS: u8 = 3;
const MAX_ANSWERS: usize = 4;
const MAX_SWITCHES: u8 = 2;

/// A BMC's answer to a chassis status request, paired with the server's true power state.
#[derive(Clone)]
struct StatusAnswer {
    packet: Vec<u8>,
    request_number: u8,
    power_on: bool,
}

/// The state of the session model.
///
/// It consists of a client that reads the chassis status, a BMC, a server that is switched on and off, and a
/// network that the attacker controls.
#[derive(Clone)]
struct Model {
    client: Session,
    bmc: Session,
    requests: u8,
    answered: bool,
    request: Vec<u8>,
    power_on: bool,
    switches: u8,
    answers: Vec<StatusAnswer>,
}

impl Model {
    fn key(&self) -> String {
        let answers: Vec<(u8, bool)> =
            self.answers.iter().map(|answer| (answer.request_number, answer.power_on)).collect();
        let Self { requests, answered, power_on, switches, .. } = self;
        format!("{} {requests} {answered} {power_on} {switches} {answers:?}", self.client.fingerprint())
    }

    fn next(&self, forged: &[Vec<u8>], readings: &mut u32) -> Vec<Self> {
        let mut next = Vec::new();
        if self.requests < MAX_REQUESTS {
            let mut model = self.clone();
            model.requests += 1;
            model.answered = false;
            model.request =
                model.client.start_request(IpmiCommand::GetChassisStatus, [model.requests; 16]).unwrap();
            next.push(model);
        }
        if self.switches < MAX_SWITCHES {
            next.push(Self { power_on: !self.power_on, switches: self.switches + 1, ..self.clone() });
        }
        // The BMC answers the latest request, and each copy of it.
        if self.requests > 0 && self.answers.len() < MAX_ANSWERS {
            let mut model = self.clone();
            let (_, message) = model.bmc.unseal_after(u32::from(self.requests) - 1, &self.request).unwrap();
            let mut body = vec![0x20, message[4], 0x01, 0x00, u8::from(self.power_on), 0, 0];
            body.push(super::bmc::negative_sum(&body));
            let packet = model.bmc.seal_any(&[&[0x81, 0x04, 0x7b], &body[..]].concat(), [0xb0; 16]);
            model.answers.push(StatusAnswer {
                packet,
                request_number: self.requests,
                power_on: self.power_on,
            });
            next.push(model);
        }
        for answer in &self.answers {
            let mut model = self.clone();
            if let Ok(reply) = model.client.receive(&answer.packet) {
                let Reply::Status(status) = reply else { panic!("{reply:?}") };
                *readings += 1;
                assert!(!self.answered, "one question was answered twice");
                assert_eq!(
                    answer.request_number, self.requests,
                    "the answer to an earlier question was believed"
                );
                assert_eq!(status.power() == PowerState::On, answer.power_on);
                model.answered = true;
                next.push(model);
            } else {
                assert_eq!(model.key(), self.key(), "a dropped datagram changed something");
            }
        }
        for packet in forged {
            let mut model = self.clone();
            assert!(model.client.receive(packet).is_err(), "a forgery was believed: {packet:02x?}");
            assert_eq!(model.key(), self.key(), "a forgery changed something");
        }
        next
    }
}

/// Creates the packets that an attacker can forge without a key.
///
/// These are the client's own request echoed back, plaintext answers, answers from another session, and
/// genuine headers with a different payload.
fn forgeries(client: &Session, other_keys: &Session) -> Vec<Vec<u8>> {
    let mut reflected = client.clone();
    let request = reflected.start_request(IpmiCommand::GetChassisStatus, [1; 16]).unwrap();
    let mut forged = vec![request.clone()];
    let mut redirected = request;
    redirected[6..10].copy_from_slice(&NONCES.sidm);
    forged.push(redirected);
    for (number, power) in (0..8).flat_map(|number| [(number, 0), (number, 1)]) {
        let mut body = vec![0x20, number << 2, 0x01, 0x00, power, 0, 0];
        body.push(super::bmc::negative_sum(&body));
        let message = [&[0x81, 0x04, 0x7b], &body[..]].concat();
        for kind in [0x00, 0x40, 0x80, 0xc0] {
            forged.push(frame::build(kind, NONCES.sidm, u32::from(number), &message));
        }
        let mut other = other_keys.clone();
        forged.push(other.seal_any(&message, [3; 16]));
    }
    forged
}

#[test]
fn a_power_reading_is_the_bmc_s_answer_to_this_very_question() {
    for suite in [CipherSuite::Three, CipherSuite::Seventeen] {
        let client = establish(suite, NONCES);
        let other = establish(suite, Nonces { rm: [6; 16], ..NONCES });
        let forged = forgeries(&client, &other.mirrored());
        let start = Model {
            bmc: client.mirrored(),
            client,
            requests: 0,
            answered: false,
            request: Vec::new(),
            power_on: true,
            switches: 0,
            answers: Vec::new(),
        };
        let (mut visited, mut open, mut readings) = (HashSet::new(), vec![start], 0);
        while let Some(model) = open.pop() {
            if visited.insert(model.key()) {
                open.extend(model.next(&forged, &mut readings));
            }
        }
        println!("{suite}: {} states, {readings} readings, {} forgeries each", visited.len(), forged.len());
        assert!(visited.len() > 1000 && readings > 100, "the model does nothing");
    }
}

/// Establishes a session with the honest BMC, without an attacker.
fn establish(suite: CipherSuite, nonces: Nonces) -> Session {
    let mut bmc = Bmc::new(&[suite]);
    let (mut handshake, mut packet) = Handshake::start(suite, nonces, credentials());
    for _ in 0..3 {
        match handshake.receive(&bmc.answer(&packet).unwrap()) {
            HandshakeStep::Send(next) => packet = next,
            HandshakeStep::Established(session) => return *session,
            _ => panic!("refused"),
        }
    }
    panic!("not established")
}

/// Explores all sequences of attacker actions on a handshake, up to a fixed bound.
///
/// The BMC is honest and supports both suites. The attacker may deliver any earlier message to either side,
/// and change every field that could be useful.
#[test]
fn a_session_exists_only_if_the_bmc_established_the_same_one() {
    for suite in [CipherSuite::Three, CipherSuite::Seventeen] {
        let (handshake, first) = Handshake::start(suite, NONCES, credentials());
        let (mut visited, mut established) = (HashSet::new(), 0);
        let mut open = vec![(handshake, vec![first], Vec::<Vec<u8>>::new())];
        while let Some((client, to_bmc, deliveries)) = open.pop() {
            let key = format!("{} {to_bmc:?} {deliveries:?}", client.fingerprint());
            if !visited.insert(key) {
                continue;
            }
            // The BMC's state depends only on the delivered packets.
            let mut bmc = Bmc::new(&[CipherSuite::Three, CipherSuite::Seventeen]);
            let answers: Vec<Vec<u8>> = deliveries.iter().filter_map(|packet| bmc.answer(packet)).collect();
            if deliveries.len() < 4 {
                for packet in &to_bmc {
                    for altered in alterations(packet) {
                        let more = [&deliveries[..], &[altered]].concat();
                        open.push((client.clone(), to_bmc.clone(), more));
                    }
                }
            }
            for answer in answers.iter().flat_map(|answer| alterations(answer)).chain(forged_setup()) {
                let mut moved = client.clone();
                match moved.receive(&answer) {
                    HandshakeStep::Send(next) => {
                        let sent = [&to_bmc[..], &[next]].concat();
                        open.push((moved, sent, deliveries.clone()));
                    }
                    HandshakeStep::Established(session) => {
                        established += 1;
                        let ours = session.close_request();
                        let same = |sidc: &[u8; 4]| ours == IpmiCommand::CloseSession { sidc: *sidc };
                        assert!(bmc.established().iter().any(same), "{:?}", client.fingerprint());
                        assert!(bmc.shares_keys_with(suite, &session), "the keys differ");
                    }
                    HandshakeStep::Refused(_) | HandshakeStep::Ignored(_) => {
                        assert_eq!(moved.fingerprint(), client.fingerprint());
                    }
                }
            }
        }
        println!("{suite}: {} states, {established} sessions", visited.len());
        assert!(visited.len() > 100 && established > 0, "the model does nothing");
    }
}

/// Returns `packet` and several tampered copies of it.
///
/// Each copy changes one thing: the algorithms, session id, random number, role, GUID or status.
fn alterations(packet: &[u8]) -> Vec<Vec<u8>> {
    let mut all = vec![packet.to_vec()];
    let mut with = |offset: usize, bytes: &[u8]| {
        let mut altered = packet.to_vec();
        if let Some(field) = altered.get_mut(offset..offset + bytes.len()) {
            field.copy_from_slice(bytes);
            all.push(altered);
        }
    };
    match packet.get(5) {
        Some(0x10 | 0x11) => {
            let blocks = if packet[5] == 0x10 { 24 } else { 28 };
            for [authentication, integrity] in [[1, 1], [3, 4]] {
                let mut altered = packet.to_vec();
                if altered.len() > blocks + 20 {
                    altered[blocks + 4] = authentication;
                    altered[blocks + 12] = integrity;
                    all.push(altered);
                }
            }
            if packet[5] == 0x11 {
                let mut altered = packet.to_vec();
                if altered.len() > 28 {
                    altered[24..28].copy_from_slice(&[0xee; 4]);
                    all.push(altered);
                }
            }
        }
        Some(0x12) => {
            // Substitute the BMC's real session ids, so that it accepts RAKP 1 from a client that got a
            // forged id.
            for sidc in 1..3 {
                with(20, &[sidc, 0, 0, 0xb0]);
            }
            with(24, &[0xaa; 16]);
            with(40, &[0x14]);
        }
        Some(0x13) => {
            with(24, &[0xaa; 16]);
            with(40, &[0xbb; 16]);
        }
        Some(0x14) => {
            for sidc in 1..3 {
                with(20, &[sidc, 0, 0, 0xb0]);
            }
        }
        _ => {}
    }
    all
}

/// Creates the handshake answers that an attacker can forge without knowing the password.
fn forged_setup() -> Vec<Vec<u8>> {
    let ours = [&NONCES.sidm[..]];
    let [sidm] = ours;
    let mut forged = Vec::new();
    for (hash, short) in [(20, 12), (32, 16)] {
        forged.push(setup(0x13, &[&[NONCES.tag + 1, 0, 0, 0], sidm, &[0; 16], &GUID, &vec![0; hash]]));
        forged.push(setup(0x15, &[&[NONCES.tag + 2, 0, 0, 0], sidm, &vec![0; short]]));
    }
    for numbers in [[1, 1, 1], [3, 4, 1], [0, 0, 0], [1, 1, 0], [3, 4, 0], [3, 0, 1]] {
        let blocks: Vec<u8> =
            (0..).zip(numbers).flat_map(|(kind, number)| [kind, 0, 0, 8, number, 0, 0, 0]).collect();
        forged.push(setup(0x11, &[&[NONCES.tag, 0, 3, 0], sidm, &[0xee; 4], &blocks]));
    }
    forged
}
