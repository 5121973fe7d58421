//! A simulated Redfish BMC: HTTPS, with the peculiarities and faults of real BMCs.
//!
//! * [`CertificateAuthority`] and [`CertificatePlan`] create valid and invalid certificates.
//! * [`HttpsServer`] is an HTTP/1.1 server with TLS and counters. A [`Handler`] provides its answers.
//! * [`RedfishBmc`] is a handler with power states, an account and [`RedfishFault`]s. Its [`Personality`]
//!   decides which systems it has and how it answers.

mod bmc;
mod personality;

pub use crate::https::{
    AfterResponse, CertificateAuthority, CertificatePlan, Framing, FullResponse, Handler, HttpReply,
    HttpsServer, ListenerHandle, PkiError, ReceivedRequest, Stats, TlsIdentity, TlsVersion, Validity,
};
pub use bmc::{RedfishBmc, RedfishFault, RedfishPower};
pub use personality::Personality;
