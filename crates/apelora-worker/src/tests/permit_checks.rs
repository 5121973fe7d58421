//! Tests of the checks directly before a power-off is sent.

use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::bmc_map::BmcMap;
use apelora_fencing::proof::{PermitRequest, Reading, SendAnswer, SendPermit, SendReport};
use apelora_fencing::{BootTime, Clock, ReasonCode, Ticket};
use apelora_lab::ipmi::{IpmiBmc, Suite};
use apelora_leader::event::{SessionMode, Target};
use serde_json::Value;

use super::harness::{ManualClock, permit};
use super::simulated_bmcs::{
    BmcFactory, Ipmi, Redfish, UUID_BYTES, account, ipmi, map_of, providers, serve_ipmi, soon, with_key,
};
use crate::provider::ProviderSession;

/// One simulated Redfish BMC and one simulated IPMI BMC.
struct BmcPair {
    redfish: Redfish,
    ipmi: Ipmi,
    _site: BmcFactory,
}

impl BmcPair {
    async fn new() -> Self {
        let factory = BmcFactory::new();
        Self { redfish: factory.redfish().await, ipmi: ipmi().await, _site: factory }
    }

    fn entries(&self) -> [&Value; 2] {
        [&self.redfish.entry, &self.ipmi.entry]
    }

    fn power_offs(&self) -> u32 {
        self.redfish.bmc().resets() + self.ipmi.bmc.power_offs()
    }
}

/// Everything needed for a power-off: an open session with a running server's BMC, a fresh reading, and a
/// permit.
struct ReadySession {
    session: ProviderSession,
    reading: Reading,
    permit: SendPermit,
    clock: Arc<ManualClock>,
}

fn target(map: &Arc<BmcMap>) -> Target {
    Target {
        member: "s1".into(),
        entry: Arc::clone(map.get(&"s1".into()).unwrap()),
        map: map.sha(),
        mode: SessionMode::Normal,
    }
}

async fn read(session: &mut ProviderSession, id: Ticket, target: &Target, clock: &ManualClock) -> Reading {
    let now = clock.boot();
    let reported = session.read(soon()).await.unwrap();
    Reading::verify(&reported, &target.entry.identity, id, (now, now)).unwrap()
}

async fn ready_session(entry: &Value) -> ReadySession {
    let map = map_of([("s1", entry.clone())]);
    let clock = Arc::default();
    let permit = permit(&map, &clock).await;
    let target = target(&map);
    let mut session = providers().open(Ticket(5), &target, soon()).await.unwrap();
    let reading = read(&mut session, Ticket(5), &target, &clock).await;
    ReadySession { session, reading, permit, clock }
}

impl ReadySession {
    async fn send(&mut self) -> SendReport {
        self.session.force_off(&self.permit, &self.reading, &*self.clock, soon()).await
    }
}

fn not_sent(report: &SendReport, reason: ReasonCode) -> bool {
    !report.may_have_been_sent() && report.answer == SendAnswer::NotSent(reason)
}

#[tokio::test]
async fn a_permit_that_has_ended_sends_nothing() {
    let both = BmcPair::new().await;
    for entry in both.entries() {
        let mut ready = ready_session(entry).await;
        ready.clock.set(ready.permit.until());
        let report = ready.send().await;
        assert!(not_sent(&report, ReasonCode::PermitExpired), "{report:?}");
        ready.session.close().await;
    }
    assert_eq!(both.power_offs(), 0);
}

/// A clock that jumps forward after its first reading, as if the host had been suspended.
struct JumpingClock {
    to: BootTime,
    looks: std::sync::atomic::AtomicU32,
    before: BootTime,
}

impl Clock for JumpingClock {
    fn boot(&self) -> BootTime {
        let looked = self.looks.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
        if looked == 0 { self.before } else { self.to }
    }
}

#[tokio::test]
async fn the_clock_is_looked_at_directly_before_the_first_byte() {
    let both = BmcPair::new().await;
    for entry in both.entries() {
        let mut ready = ready_session(entry).await;
        let jumping =
            JumpingClock { before: ready.clock.boot(), to: ready.permit.until(), looks: Default::default() };
        let report = ready.session.force_off(&ready.permit, &ready.reading, &jumping, soon()).await;
        assert!(not_sent(&report, ReasonCode::PermitExpired), "{report:?}");
        assert_eq!((report.began, report.ended), (jumping.to, jumping.to));
    }
    assert_eq!(both.power_offs(), 0);
}

#[tokio::test]
async fn a_reading_of_another_conversation_sends_nothing() {
    let both = BmcPair::new().await;
    for entry in both.entries() {
        let mut ready = ready_session(entry).await;
        let target = target(&map_of([("s1", entry.clone())]));
        let mut second = providers().open(Ticket(6), &target, soon()).await.unwrap();
        let other = read(&mut second, Ticket(6), &target, &ready.clock).await;
        let report = ready.session.force_off(&ready.permit, &other, &*ready.clock, soon()).await;
        assert!(not_sent(&report, ReasonCode::PermitExpired), "{report:?}");
        // The failed attempt has also used up the session's own reading.
        let report = ready.send().await;
        assert!(not_sent(&report, ReasonCode::PermitExpired), "{report:?}");
    }
    assert_eq!(both.power_offs(), 0);
}

#[tokio::test]
async fn a_permit_for_another_map_sends_nothing() {
    let both = BmcPair::new().await;
    for entry in both.entries() {
        let mut ready = ready_session(entry).await;
        let more = serde_json::json!({"provider": "lima", "address": "apelora-s3"});
        let other = map_of([("s1", entry.clone()), ("s3", more)]);
        ready.permit = permit(&other, &Arc::default()).await;
        let report = ready.send().await;
        assert!(not_sent(&report, ReasonCode::MappingChanged), "{report:?}");
    }
    assert_eq!(both.power_offs(), 0);
}

#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "the test stands in for the supervisor and the store")]
async fn the_permit_of_a_bar_sends_nothing() {
    let both = BmcPair::new().await;
    for entry in both.entries() {
        let mut ready = ready_session(entry).await;
        ready.permit = PermitRequest::new(ready.permit.record(), None, ready.permit.until()).committed();
        let report = ready.send().await;
        assert!(not_sent(&report, ReasonCode::MappingChanged), "{report:?}");
    }
    assert_eq!(both.power_offs(), 0);
}

#[tokio::test]
async fn a_reading_permits_one_request() {
    let both = BmcPair::new().await;
    both.redfish.bmc().set_fault(Some(apelora_lab::redfish::RedfishFault::Ignores));
    both.ipmi.bmc.set_fault(Some(apelora_lab::ipmi::IpmiFault::Rejects(0xc0)));
    for (entry, answer) in both.entries().into_iter().zip([SendAnswer::Accepted, SendAnswer::Declined]) {
        let mut ready = ready_session(entry).await;
        let before = ready.clock.boot();
        ready.clock.advance(Duration::from_millis(3));
        let report = ready.send().await;
        assert_eq!((report.answer, report.may_have_been_sent()), (answer, true));
        assert_eq!(report.began, before + Duration::from_millis(3));
        let again = ready.send().await;
        assert!(not_sent(&again, ReasonCode::PermitExpired), "{again:?}");
    }
    assert_eq!(both.redfish.bmc().resets(), 1);
}

#[tokio::test]
async fn a_reading_that_is_not_the_latest_sends_nothing() {
    let both = BmcPair::new().await;
    for entry in both.entries() {
        let mut ready = ready_session(entry).await;
        both.redfish.bmc().set_power(0, apelora_lab::redfish::RedfishPower::Off);
        both.ipmi.bmc.set_power(apelora_lab::ipmi::IpmiPower::Off);
        // A newer reading (Off) makes the earlier one (On) stale.
        ready.session.read(soon()).await.unwrap();
        let report = ready.send().await;
        assert!(not_sent(&report, ReasonCode::PermitExpired), "{report:?}");
        both.redfish.bmc().set_power(0, apelora_lab::redfish::RedfishPower::On);
        both.ipmi.bmc.set_power(apelora_lab::ipmi::IpmiPower::On);
    }
    assert_eq!(both.power_offs(), 0);
}

#[tokio::test]
async fn suite_3_is_not_accepted_from_a_bmc_that_spoke_17() {
    let providers = providers();
    let modern = ipmi().await;
    let target_of = |entry: &Value| target(&map_of([("s1", entry.clone())]));
    let open = async |entry: &Value| {
        let opened = providers.open(Ticket(1), &target_of(entry), soon()).await;
        match opened {
            Ok(session) => {
                let suite = session.details().suite;
                session.close().await;
                Ok(suite)
            }
            Err(error) => Err(error),
        }
    };
    let old = serve_ipmi(IpmiBmc::new(UUID_BYTES, account(), [9; 32]).with_suites(&[Suite::Three])).await;
    assert_eq!(open(&old.entry).await, Ok(Some(3)), "never spoken 17: 3 is what there is");
    assert_eq!(open(&modern.entry).await, Ok(Some(17)));
    let refused = open(&old.entry).await.unwrap_err();
    assert_eq!(refused.reason, ReasonCode::CipherSuite);
    assert!(refused.detail.contains("used cipher suite 17 before"), "{refused:?}");
    // A map that only allows suite 3 is accepted, and so is suite 3 from another member.
    assert_eq!(open(&with_key(&old.entry, "cipher_suites", vec![3])).await, Ok(Some(3)));
    let map = map_of([("s2", old.entry.clone())]);
    let other = Target {
        member: "s2".into(),
        entry: Arc::clone(map.get(&"s2".into()).unwrap()),
        map: map.sha(),
        mode: SessionMode::Normal,
    };
    providers.open(Ticket(1), &other, soon()).await.unwrap().close().await;
}

/// The power-off is sent despite an Off reading, because a freshly restarted BMC may wrongly report Off.
#[tokio::test]
async fn a_reading_of_off_permits_one_request() {
    let both = BmcPair::new().await;
    both.redfish.bmc().set_power(0, apelora_lab::redfish::RedfishPower::Off);
    both.ipmi.bmc.set_power(apelora_lab::ipmi::IpmiPower::Off);
    for entry in both.entries() {
        let mut ready = ready_session(entry).await;
        assert!(ready.send().await.may_have_been_sent());
        assert!(not_sent(&ready.send().await, ReasonCode::PermitExpired));
    }
    assert_eq!(both.power_offs(), 2);
}
