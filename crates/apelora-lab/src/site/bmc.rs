//! The BMC of a member, with Redfish or IPMI.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::https;
use crate::ident::uuid_text;
use crate::ipmi;
use crate::listening::Listening;
use crate::maas;
use crate::power::Switch;
use crate::redfish;

/// Completion code "not supported in the present state" (IPMI 2.0, table 5-2).
const NOT_NOW: u8 = 0xd5;

/// A fault that all kinds of BMC can have. Each kind has more faults of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trouble {
    /// Does not answer.
    Unreachable,
    /// Delays each answer by this time.
    Slow(Duration),
    /// Reports that the power is on (`true`) or off, whatever it really is.
    Reads(bool),
    /// Reports off for this time, then the real power state. Restarted BMCs do that.
    ReadsOffFor(Duration),
    /// Reports off as soon as it accepts a power-off. The power goes off this much later.
    OffEarly(Duration),
    /// Reports this text as the power state, or null. An IPMI BMC reports a power control fault instead.
    Says(Option<String>),
    /// Refuses power-offs.
    Rejects,
    /// Refuses power-offs with this HTTP status and message. An IPMI BMC gives no reason.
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
    pub(super) kind: Kind,
    pub(super) listening: Listening,
    pub(super) needs_mains: bool,
    pub(super) uuid: String,
}

pub(super) enum Kind {
    Redfish(Arc<https::Server<redfish::Bmc>>),
    Ipmi(Arc<ipmi::Bmc>),
    Maas(Arc<https::Server<maas::Maas>>),
}

impl MemberBmc {
    /// Sets or clears a fault.
    pub fn set_trouble(&self, trouble: Option<&Trouble>) {
        match &self.kind {
            Kind::Redfish(server) => server.service().set_fault(trouble.map(redfish_fault)),
            Kind::Ipmi(bmc) => bmc.set_fault(trouble.map(ipmi_fault)),
            Kind::Maas(server) => server.service().set_fault(trouble.map(maas_fault)),
        }
    }

    /// Sets how long a power-off takes.
    pub fn set_delay(&self, delay: Duration) {
        match &self.kind {
            Kind::Redfish(server) => server.service().set_delay(delay),
            Kind::Ipmi(bmc) => bmc.set_delay(delay),
            Kind::Maas(server) => server.service().set_delay(delay),
        }
    }

    pub(super) fn wire(&self, switch: Arc<Switch>) {
        match &self.kind {
            Kind::Redfish(server) => server.service().wire(0, switch),
            Kind::Ipmi(bmc) => bmc.wire(switch),
            Kind::Maas(server) => server.service().wire(&switch),
        }
    }

    pub(super) fn set_dark(&self, dark: bool) {
        match &self.kind {
            Kind::Redfish(server) => server.service().set_dark(dark),
            Kind::Ipmi(bmc) => bmc.set_dark(dark),
            Kind::Maas(server) => server.service().set_dark(dark),
        }
    }

    /// The number of power-offs that were started or completed.
    ///
    /// This includes power-offs of a machine that was already off.
    #[must_use]
    pub fn power_offs(&self) -> u32 {
        match &self.kind {
            Kind::Redfish(server) => server.service().power_offs(),
            Kind::Ipmi(bmc) => bmc.power_offs(),
            Kind::Maas(server) => server.service().power_offs(),
        }
    }

    /// The number of received power-offs, whether they were carried out or not.
    #[must_use]
    pub fn power_offs_asked(&self) -> u32 {
        match &self.kind {
            Kind::Redfish(server) => server.service().resets(),
            Kind::Ipmi(bmc) => bmc.power_offs_asked(),
            Kind::Maas(server) => server.service().power_offs_asked(),
        }
    }

    /// The number of received requests (Redfish, MAAS) or datagrams (IPMI).
    #[must_use]
    pub fn requests(&self) -> u64 {
        match &self.kind {
            Kind::Redfish(server) => server.stats().requests(),
            Kind::Ipmi(bmc) => bmc.received().into(),
            Kind::Maas(server) => server.stats().requests(),
        }
    }

    /// The address on which it listens: UDP for IPMI, else TCP.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.listening.address()
    }

    /// The machine's UUID, as in the BMC map.
    #[must_use]
    pub fn uuid(&self) -> &str {
        &self.uuid
    }

    /// The simulated BMC, if it uses Redfish.
    #[must_use]
    pub fn redfish(&self) -> Option<&redfish::Bmc> {
        match &self.kind {
            Kind::Redfish(server) => Some(server.service()),
            Kind::Ipmi(..) | Kind::Maas(..) => None,
        }
    }

    /// The simulated BMC, if it uses IPMI.
    #[must_use]
    pub fn ipmi(&self) -> Option<&ipmi::Bmc> {
        match &self.kind {
            Kind::Redfish(..) | Kind::Maas(..) => None,
            Kind::Ipmi(bmc) => Some(bmc),
        }
    }
}

fn redfish_fault(trouble: &Trouble) -> redfish::Fault {
    use redfish::{Fault, Power};
    match trouble {
        Trouble::Unreachable => Fault::Gone,
        Trouble::Slow(wait) => Fault::Slow(*wait),
        Trouble::Reads(true) => Fault::Lying(Power::On),
        Trouble::Reads(false) => Fault::Lying(Power::Off),
        Trouble::ReadsOffFor(time) => Fault::LyingUntil(Power::Off, Instant::now() + *time),
        Trouble::OffEarly(late) => Fault::Early(*late),
        Trouble::Says(word) => Fault::Says(word.clone()),
        Trouble::Rejects => Fault::Rejects(503),
        Trouble::Refuses(status, why) => Fault::Refuses(*status, why.clone()),
        Trouble::RefusesWhenOff => Fault::RefusesWhenOff,
        Trouble::Ignores => Fault::Ignores,
        Trouble::LosesAnswer => Fault::Hangs,
        Trouble::Impostor(uuid) => Fault::Impostor(uuid_text(*uuid)),
    }
}

fn ipmi_fault(trouble: &Trouble) -> ipmi::Fault {
    use ipmi::{Fault, Power};
    match trouble {
        Trouble::Unreachable => Fault::Silent,
        Trouble::Slow(wait) => Fault::Slow(*wait),
        Trouble::Reads(true) => Fault::Lying(Power::On),
        Trouble::Reads(false) => Fault::Lying(Power::Off),
        Trouble::ReadsOffFor(time) => Fault::LyingUntil(Power::Off, Instant::now() + *time),
        Trouble::OffEarly(late) => Fault::Early(*late),
        Trouble::Says(_) => Fault::ControlFault,
        Trouble::Rejects | Trouble::Refuses(..) => Fault::Rejects(NOT_NOW),
        Trouble::RefusesWhenOff => Fault::RejectsWhenOff(NOT_NOW),
        Trouble::Ignores => Fault::Ignores,
        Trouble::LosesAnswer => Fault::Hangs,
        Trouble::Impostor(uuid) => Fault::Impostor(*uuid),
    }
}

fn maas_fault(trouble: &Trouble) -> maas::Fault {
    use maas::Fault;
    let word = |on: bool| if on { "on" } else { "off" }.to_owned();
    match trouble {
        Trouble::Unreachable => Fault::Gone,
        Trouble::Slow(wait) => Fault::Slow(*wait),
        Trouble::Reads(on) => Fault::Says(word(*on)),
        Trouble::ReadsOffFor(time) => Fault::SaysUntil(word(false), Instant::now() + *time),
        Trouble::OffEarly(late) => Fault::Early(*late),
        Trouble::Says(says) => Fault::Says(says.clone().unwrap_or_else(|| "unknown".to_owned())),
        Trouble::Rejects => Fault::Refuses(500, "exit status 1".to_owned()),
        Trouble::Refuses(status, why) => Fault::Refuses(*status, why.clone()),
        Trouble::RefusesWhenOff => Fault::RefusesWhenOff,
        Trouble::Ignores => Fault::Ignores,
        Trouble::LosesAnswer => Fault::LosesAnswer,
        Trouble::Impostor(uuid) => Fault::Impostor(uuid_text(*uuid)),
    }
}
