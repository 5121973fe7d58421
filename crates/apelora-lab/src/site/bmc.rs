//! The BMC of a member, with one interface for Redfish, IPMI and MAAS.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::https;
use crate::ipmi;
use crate::listener::ListenerHandle;
use crate::maas;
use crate::power::Switch;
use crate::redfish;
use crate::stable_ids::uuid_text;

/// Completion code "not supported in the present state" (IPMI 2.0, table 5-2).
const NOT_IN_PRESENT_STATE: u8 = 0xd5;

/// A fault that can be injected into any simulated BMC, regardless of protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BmcFault {
    /// Does not answer.
    Unreachable,
    /// Delays power readings by the given duration. Depending on the protocol, other answers are delayed too.
    Slow(Duration),
    /// Always reports On (`true`) or Off (`false`), regardless of the actual power state.
    Reads(bool),
    /// Reports Off for the given duration, then the actual power state, like a real BMC after a restart.
    ReadsOffFor(Duration),
    /// Reports Off as soon as a power-off is accepted, but actually cuts the power only after the given
    /// delay. A Redfish chassis follows the power.
    OffEarly(Duration),
    /// Reports the given string as the power state.
    ///
    /// For `None`, Redfish reports null and MAAS reports `unknown`. IPMI ignores the value and reports a
    /// power control fault.
    Says(Option<String>),
    /// Refuses power-offs.
    Rejects,
    /// Refuses power-offs with the given HTTP status and message. An IPMI BMC also refuses, but uses neither
    /// value.
    Refuses(u16, String),
    /// Refuses power-offs while the machine is off.
    RefusesWhenOff,
    /// Accepts power-offs but does not carry them out.
    Ignores,
    /// Carries out power-offs but does not answer.
    LosesAnswer,
    /// Reports another machine's UUID, given in RFC 4122 byte order.
    Impostor([u8; 16]),
}

/// The BMC of a member.
pub struct MemberBmc {
    pub(super) backend: BmcBackend,
    pub(super) listener: ListenerHandle,
    pub(super) needs_mains: bool,
    pub(super) uuid: String,
}

pub(super) enum BmcBackend {
    Redfish(Arc<https::HttpsServer<redfish::RedfishBmc>>),
    Ipmi(Arc<ipmi::IpmiBmc>),
    Maas(Arc<https::HttpsServer<maas::Maas>>),
}

impl MemberBmc {
    /// Sets or clears a fault.
    pub fn set_fault(&self, fault: Option<&BmcFault>) {
        match &self.backend {
            BmcBackend::Redfish(server) => server.handler().set_fault(fault.map(redfish_fault)),
            BmcBackend::Ipmi(bmc) => bmc.set_fault(fault.map(ipmi_fault)),
            BmcBackend::Maas(server) => server.handler().set_fault(fault.map(maas_fault)),
        }
    }

    /// Sets how long a power-off takes.
    pub fn set_delay(&self, delay: Duration) {
        match &self.backend {
            BmcBackend::Redfish(server) => server.handler().set_delay(delay),
            BmcBackend::Ipmi(bmc) => bmc.set_delay(delay),
            BmcBackend::Maas(server) => server.handler().set_delay(delay),
        }
    }

    pub(super) fn wire(&self, switch: Arc<Switch>) {
        match &self.backend {
            BmcBackend::Redfish(server) => server.handler().wire(0, switch),
            BmcBackend::Ipmi(bmc) => bmc.wire(switch),
            BmcBackend::Maas(server) => server.handler().wire(&switch),
        }
    }

    pub(super) fn set_unpowered(&self, unpowered: bool) {
        match &self.backend {
            BmcBackend::Redfish(server) => server.handler().set_unpowered(unpowered),
            BmcBackend::Ipmi(bmc) => bmc.set_unpowered(unpowered),
            BmcBackend::Maas(server) => server.handler().set_unpowered(unpowered),
        }
    }

    /// The number of power-offs that were started or completed.
    ///
    /// This includes power-offs of a machine that was already off.
    #[must_use]
    pub fn power_offs(&self) -> u32 {
        match &self.backend {
            BmcBackend::Redfish(server) => server.handler().power_offs(),
            BmcBackend::Ipmi(bmc) => bmc.power_offs(),
            BmcBackend::Maas(server) => server.handler().power_offs(),
        }
    }

    /// The number of power-off requests received, including those that were not carried out.
    #[must_use]
    pub fn power_off_requests(&self) -> u32 {
        match &self.backend {
            BmcBackend::Redfish(server) => server.handler().resets(),
            BmcBackend::Ipmi(bmc) => bmc.power_off_requests(),
            BmcBackend::Maas(server) => server.handler().power_off_requests(),
        }
    }

    /// The number of received requests (Redfish, MAAS) or datagrams (IPMI).
    #[must_use]
    pub fn requests(&self) -> u64 {
        match &self.backend {
            BmcBackend::Redfish(server) => server.stats().requests(),
            BmcBackend::Ipmi(bmc) => bmc.received().into(),
            BmcBackend::Maas(server) => server.stats().requests(),
        }
    }

    /// The BMC's listening address. IPMI uses UDP; the other protocols use TCP.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.listener.address()
    }

    /// The machine's UUID, as in the BMC map.
    #[must_use]
    pub fn uuid(&self) -> &str {
        &self.uuid
    }

    /// The simulated BMC, if it uses Redfish.
    #[must_use]
    pub fn redfish(&self) -> Option<&redfish::RedfishBmc> {
        match &self.backend {
            BmcBackend::Redfish(server) => Some(server.handler()),
            BmcBackend::Ipmi(..) | BmcBackend::Maas(..) => None,
        }
    }
}

fn redfish_fault(fault: &BmcFault) -> redfish::RedfishFault {
    use redfish::{RedfishFault, RedfishPower};
    match fault {
        BmcFault::Unreachable => RedfishFault::Unreachable,
        BmcFault::Slow(wait) => RedfishFault::Slow(*wait),
        BmcFault::Reads(true) => RedfishFault::Lying(RedfishPower::On),
        BmcFault::Reads(false) => RedfishFault::Lying(RedfishPower::Off),
        BmcFault::ReadsOffFor(time) => RedfishFault::LyingUntil(RedfishPower::Off, Instant::now() + *time),
        BmcFault::OffEarly(delay) => RedfishFault::Early(*delay),
        BmcFault::Says(state) => RedfishFault::Says(state.clone()),
        BmcFault::Rejects => RedfishFault::Rejects(503),
        BmcFault::Refuses(status, message) => RedfishFault::Refuses(*status, message.clone()),
        BmcFault::RefusesWhenOff => RedfishFault::RefusesWhenOff,
        BmcFault::Ignores => RedfishFault::Ignores,
        BmcFault::LosesAnswer => RedfishFault::LosesAnswer,
        BmcFault::Impostor(uuid) => RedfishFault::Impostor(uuid_text(*uuid)),
    }
}

fn ipmi_fault(fault: &BmcFault) -> ipmi::IpmiFault {
    use ipmi::{IpmiFault, IpmiPower};
    match fault {
        BmcFault::Unreachable => IpmiFault::Silent,
        BmcFault::Slow(wait) => IpmiFault::Slow(*wait),
        BmcFault::Reads(true) => IpmiFault::Lying(IpmiPower::On),
        BmcFault::Reads(false) => IpmiFault::Lying(IpmiPower::Off),
        BmcFault::ReadsOffFor(time) => IpmiFault::LyingUntil(IpmiPower::Off, Instant::now() + *time),
        BmcFault::OffEarly(delay) => IpmiFault::Early(*delay),
        BmcFault::Says(_) => IpmiFault::ControlFault,
        BmcFault::Rejects | BmcFault::Refuses(..) => IpmiFault::Rejects(NOT_IN_PRESENT_STATE),
        BmcFault::RefusesWhenOff => IpmiFault::RejectsWhenOff(NOT_IN_PRESENT_STATE),
        BmcFault::Ignores => IpmiFault::Ignores,
        BmcFault::LosesAnswer => IpmiFault::LosesAnswer,
        BmcFault::Impostor(uuid) => IpmiFault::Impostor(*uuid),
    }
}

fn maas_fault(fault: &BmcFault) -> maas::MaasFault {
    use maas::MaasFault;
    let state = |on: bool| if on { "on" } else { "off" }.to_owned();
    match fault {
        BmcFault::Unreachable => MaasFault::Unreachable,
        BmcFault::Slow(wait) => MaasFault::Slow(*wait),
        BmcFault::Reads(on) => MaasFault::Says(state(*on)),
        BmcFault::ReadsOffFor(time) => MaasFault::SaysUntil(state(false), Instant::now() + *time),
        BmcFault::OffEarly(delay) => MaasFault::Early(*delay),
        BmcFault::Says(state) => MaasFault::Says(state.clone().unwrap_or_else(|| "unknown".to_owned())),
        BmcFault::Rejects => MaasFault::Refuses(500, "exit status 1".to_owned()),
        BmcFault::Refuses(status, message) => MaasFault::Refuses(*status, message.clone()),
        BmcFault::RefusesWhenOff => MaasFault::RefusesWhenOff,
        BmcFault::Ignores => MaasFault::Ignores,
        BmcFault::LosesAnswer => MaasFault::LosesAnswer,
        BmcFault::Impostor(uuid) => MaasFault::Impostor(uuid_text(*uuid)),
    }
}
