//! Tests decoding and verifying packets recorded between other IPMI clients and BMCs
//! (`contract_ipmi_captures`).

use std::path::PathBuf;

use serde::Deserialize;

use super::data::{Hex, folder, read};
use crate::cipher_suite::CipherSuite;
use crate::credentials::Credentials;
use crate::frame::{self, SetupPayload};
use crate::handshake_messages::{self, AnswerError, HandshakeRefusal, SetupMessage, SetupStatus};
use crate::keys::{Exchange, SessionKeys};
use crate::lan_messages::{IpmiCommand, Reply};
use crate::report::Completion;
use crate::session::Session;

#[derive(Deserialize)]
struct Capture {
    name: String,
    username: String,
    /// The password that the client used.
    password: String,
    /// The password configured on the BMC.
    correct_password: String,
    kg: Option<String>,
    packets: Vec<CapturedPacket>,
    session: Option<CapturedKeys>,
}

#[derive(Deserialize)]
struct CapturedPacket {
    dir: Direction,
    hex: Hex,
    format: String,
    #[serde(default)]
    name: String,
    tag: Option<u8>,
    status: Option<u8>,
    proposed: Option<[u8; 3]>,
    session_seq: Option<u32>,
    lan_message: Option<Hex>,
    rq_seq: Option<u8>,
    completion: Option<Hex>,
    iv: Option<Hex>,
}

#[derive(Deserialize, PartialEq, Eq, Clone, Copy)]
#[serde(rename_all = "lowercase")]
enum Direction {
    C2b,
    B2c,
}

#[derive(Deserialize)]
struct CapturedKeys {
    sik: Option<Hex>,
    k1: Option<Hex>,
    k2: Option<Hex>,
}

/// The state of a capture's replay, updated after each packet.
struct CaptureReplay<'a> {
    capture: &'a Capture,
    credentials: Credentials,
    suite: CipherSuite,
    sidm: [u8; 4],
    sidc: [u8; 4],
    rm: [u8; 16],
    role: u8,
    rakp2: Option<([u8; 16], [u8; 16])>,
    keys: Option<SessionKeys>,
    /// The latest captured request of a kind that this crate supports, and its request number.
    pending: Option<(IpmiCommand, u8)>,
    refused: Vec<HandshakeRefusal>,
    replies: Vec<Reply>,
    verified: usize,
}

#[test]
fn contract_ipmi_captures_decode_and_verify() {
    let (mut captures, mut verified) = (0, 0);
    for path in capture_files() {
        let capture: Capture = read(&path);
        let mut replay = CaptureReplay::new(&capture);
        for packet in &capture.packets {
            replay.feed(packet);
        }
        replay.assert_outcome();
        captures += 1;
        verified += replay.verified;
    }
    println!("{captures} captures, {verified} packets verified");
    assert!(captures > 0 && verified > 0, "no captures were found");
}

fn capture_files() -> Vec<PathBuf> {
    let folder = folder().join("captures");
    let mut files: Vec<PathBuf> = std::fs::read_dir(&folder)
        .unwrap_or_else(|error| panic!("{}: {error}", folder.display()))
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "json"))
        .collect();
    files.sort();
    files
}

impl<'a> CaptureReplay<'a> {
    fn new(capture: &'a Capture) -> Self {
        let key = capture.kg.as_ref().map(String::as_bytes);
        Self {
            credentials: Credentials::from_bytes(
                capture.username.as_bytes(),
                capture.password.as_bytes(),
                key,
            ),
            capture,
            suite: CipherSuite::Seventeen,
            sidm: [0; 4],
            sidc: [0; 4],
            rm: [0; 16],
            role: 0,
            rakp2: None,
            keys: None,
            pending: None,
            refused: Vec::new(),
            replies: Vec::new(),
            verified: 0,
        }
    }

    fn feed(&mut self, packet: &CapturedPacket) {
        let context = format!("{}: {}", self.capture.name, packet.name);
        let datagram = packet.hex.0.as_slice();
        if packet.format != "rmcp+" {
            assert!(frame::parse(datagram).is_err(), "{context}: IPMI 1.5 framing is not RMCP+");
            return;
        }
        let framed = frame::parse(datagram).unwrap();
        let kind = framed.payload_type;
        if kind == 0xc0 {
            return self.in_session(packet, &context);
        }
        let payload = frame::parse_setup(&framed).unwrap();
        let is = |setup: SetupPayload| kind == setup as u8;
        let tag = packet.tag.unwrap_or(0);
        if is(SetupPayload::OpenRequest) {
            self.open_request(packet, payload, &context);
        } else if is(SetupPayload::OpenResponse) {
            match handshake_messages::open_response(payload, tag, self.sidm, self.suite) {
                Ok(sidc) => self.sidc = sidc,
                Err(error) => self.refused(packet, SetupMessage::OpenSession, &error, &context),
            }
        } else if is(SetupPayload::Rakp1) {
            self.rm = payload[8..24].try_into().unwrap();
            self.role = payload[24];
            let own = handshake_messages::rakp1(
                tag,
                self.sidc,
                self.rm,
                self.role,
                self.capture.username.as_bytes(),
            );
            assert_eq!(own, datagram, "{context}");
        } else if is(SetupPayload::Rakp2) {
            self.rakp2(packet, payload, tag, &context);
        } else if is(SetupPayload::Rakp3) {
            let (rc, guid) = self.rakp2.unwrap();
            let own = handshake_messages::rakp3(tag, self.sidc, self.exchange(rc, guid).rakp3().as_bytes());
            assert_eq!(own, datagram, "{context}");
        } else if is(SetupPayload::Rakp4) {
            self.rakp4(payload, tag, &context);
        } else {
            assert_eq!(kind, 0, "{context}: unknown payload type");
            return;
        }
        self.verified += 1;
    }

    fn open_request(&mut self, packet: &CapturedPacket, payload: &[u8], context: &str) {
        self.suite = match packet.proposed {
            Some([1, 1, 1]) => CipherSuite::Three,
            Some([3, 4, 1]) => CipherSuite::Seventeen,
            other => panic!("{context}: proposes {other:?}"),
        };
        self.sidm = payload[4..8].try_into().unwrap();
        let own = handshake_messages::open_request(packet.tag.unwrap(), self.sidm, self.suite);
        // Some recorded clients request "the highest level" (0), whereas ours requests operator.
        let mut theirs = packet.hex.0.clone();
        theirs[17] = handshake_messages::OPERATOR;
        assert_eq!(own, theirs, "{context}");
    }

    fn refused(
        &mut self,
        packet: &CapturedPacket,
        message: SetupMessage,
        error: &AnswerError,
        context: &str,
    ) {
        let AnswerError::Refused(refusal) = *error else { panic!("{context}: {error:?}") };
        let status = SetupStatus(packet.status.unwrap());
        assert_eq!(refusal, HandshakeRefusal::Status(message, status), "{context}");
        self.refused.push(refusal);
    }

    fn exchange(&self, rc: [u8; 16], guid: [u8; 16]) -> Exchange<'_> {
        let Self { suite, sidm, sidc, rm, role, ref credentials, .. } = *self;
        Exchange { suite, credentials, sidm, sidc, rm, rc, guid, role }
    }

    fn rakp2(&mut self, packet: &CapturedPacket, payload: &[u8], tag: u8, context: &str) {
        let answer = match handshake_messages::rakp2(payload, tag, self.sidm) {
            Ok(answer) => answer,
            Err(error) => return self.refused(packet, SetupMessage::Rakp2, &error, context),
        };
        let right_password = self.capture.password == self.capture.correct_password;
        assert_eq!(
            self.exchange(answer.rc, answer.guid).verify_rakp2(answer.code),
            right_password,
            "{context}"
        );
        if !right_password {
            let user = self.capture.username.as_bytes();
            self.credentials = Credentials::from_bytes(user, self.capture.correct_password.as_bytes(), None);
            assert!(self.exchange(answer.rc, answer.guid).verify_rakp2(answer.code), "{context}");
            self.refused.push(HandshakeRefusal::Password);
        }
        self.rakp2 = Some((answer.rc, answer.guid));
    }

    fn rakp4(&mut self, payload: &[u8], tag: u8, context: &str) {
        let code = handshake_messages::rakp4(payload, tag, self.sidm).unwrap();
        let (rc, guid) = self.rakp2.unwrap();
        let exchange = self.exchange(rc, guid);
        let sik = exchange.sik();
        assert!(exchange.verify_rakp4(&sik, code), "{context}");
        let keys = SessionKeys::derive(self.suite, &sik);
        let recorded = self.capture.session.as_ref().unwrap();
        assert_eq!(Some(sik.as_bytes()), recorded.sik.as_ref().map(|hex| &hex.0[..]), "{context}");
        assert_eq!(Some(keys.k1()), recorded.k1.as_ref().map(|hex| &hex.0[..]), "{context}");
        assert!(recorded.k2.as_ref().unwrap().0.starts_with(keys.aes()), "{context}");
        if self.capture.kg.is_some() {
            let (user, password) = (self.capture.username.as_bytes(), self.capture.password.as_bytes());
            let without = Credentials::from_bytes(user, password, None);
            let exchange = Exchange { credentials: &without, ..self.exchange(rc, guid) };
            assert!(!exchange.verify_rakp4(&exchange.sik(), code), "{context}: verified without the BMC key");
        }
        self.keys = Some(keys);
    }

    fn in_session(&mut self, packet: &CapturedPacket, context: &str) {
        let (own, other) = match packet.dir {
            Direction::B2c => (self.sidm, self.sidc),
            Direction::C2b => (self.sidc, self.sidm),
        };
        let keys = self.keys.clone().unwrap();
        let session = Session::new(self.suite, keys, own, other);
        let received_seq = packet.session_seq.unwrap() - 1;
        let (_, message) = session.unseal_after(received_seq, &packet.hex.0).unwrap();
        assert_eq!(message[..], packet.lan_message.as_ref().unwrap().0[..], "{context}");
        self.verified += 1;
        let rq_seq = packet.rq_seq.unwrap();
        if packet.dir == Direction::C2b {
            let requests = [
                IpmiCommand::SetOperator,
                IpmiCommand::GetSystemGuid,
                IpmiCommand::GetChassisStatus,
                IpmiCommand::PowerDown,
                IpmiCommand::CloseSession { sidc: self.sidc },
            ];
            let ours = requests.into_iter().find(|request| request.encode(rq_seq) == *message);
            self.pending = ours.map(|request| (request, rq_seq));
            if let Some(request) = ours {
                let iv = packet.iv.as_ref().unwrap().array();
                let mut client = Session::new(self.suite, self.keys.clone().unwrap(), other, own);
                let sealed = client.seal_as(request, rq_seq, received_seq, iv);
                assert_eq!(sealed, packet.hex.0, "{context}: sealed otherwise");
            }
        } else if let Some((request, pending)) = self.pending {
            let reply = request.decode(pending, &message).unwrap();
            let done = packet.completion.as_ref().is_none_or(|completion| completion.0 == [0]);
            assert_eq!(matches!(reply, Reply::Failed(_)), !done, "{context}");
            self.replies.push(reply);
        } else {
            let wrong = IpmiCommand::GetChassisStatus.decode(rq_seq, &message);
            assert!(wrong.is_err(), "{context}: the answer to another request was taken");
        }
    }

    /// Asserts that the replay ended with the result expected for this capture.
    fn assert_outcome(&self) {
        let name = self.capture.name.as_str();
        let status = |message, code| HandshakeRefusal::Status(message, SetupStatus(code));
        let refused = match name {
            "ipmitool-s17-refused-openipmi" | "pyghmi-17then3-openipmi-off" => {
                Some(status(SetupMessage::OpenSession, 0x04))
            }
            "ipmitool-userlevel-pyghmi17" => Some(status(SetupMessage::Rakp2, 0x0a)),
            "ipmitool-wrongpw-openipmi" => Some(HandshakeRefusal::Password),
            _ => None,
        };
        assert_eq!(self.refused, Vec::from_iter(refused), "{name}");
        if let Some(refusal) = refused {
            let leads_to_3 = matches!(refusal, HandshakeRefusal::Status(SetupMessage::OpenSession, _));
            assert_eq!(refusal.allows_fallback(CipherSuite::Seventeen), leads_to_3, "{name}");
        }
        let saw = |wanted: fn(&Reply) -> bool| self.replies.iter().any(wanted);
        if name.ends_with("-off") {
            assert!(saw(|reply| *reply == Reply::PowerDownAccepted), "{name}");
        }
        if name.ends_with("-status") {
            assert!(saw(|reply| matches!(reply, Reply::Status(_))), "{name}");
        }
        if name.ends_with("-guid") {
            assert!(saw(|reply| matches!(reply, Reply::Guid(_))), "{name}");
        }
        assert!(!saw(|reply| *reply == Reply::Failed(Completion::SUCCESS)), "{name}");
    }
}
