//! Diagnostic details about an open BMC session.

use apelora_fencing::ReasonCode;
use apelora_fencing::restart_plan::Health;
use apelora_http::CertificateSummary;

/// The details of a BMC session that `apelora bmc check` shows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SessionDetails {
    /// The server's vendor, if it is a known one.
    pub(crate) vendor: Option<&'static str>,
    /// The Redfish path of the system.
    pub(crate) system: Option<String>,
    /// The server's health in the latest reading (Redfish).
    pub(crate) health: Option<Health>,
    /// The BMC's certificate.
    pub(crate) certificate: Option<CertificateSummary>,
    /// The IPMI cipher suite.
    pub(crate) suite: Option<u8>,
    /// The IPMI privilege level.
    pub(crate) privilege: Option<&'static str>,
    /// Number of requests in one reading.
    pub(crate) requests: u32,
    /// Why the server cannot be switched off, although its power state can be read.
    pub(crate) obstacle: Option<(ReasonCode, String)>,
    /// What delays a proof, or may prevent it.
    pub(crate) advice: Option<String>,
}
