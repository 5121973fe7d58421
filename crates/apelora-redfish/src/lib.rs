//! A Redfish client that reads a system's identity, its power state and that of its chassis, and sends `ForceOff`.
//!
//! It reports what it read ([`SystemReading`]) and what happened to a request ([`SendReport`]). The calling
//! code decides whether the identity is correct, whether the power may be switched, and what proves that a
//! server is off. This crate guarantees the following:
//!
//! * The BMC's certificate is always verified before credentials are sent. It is checked against the
//!   operating system's root certificates, one CA file, or pinned fingerprints. A certificate with a factory
//!   key that many devices share is always refused.
//! * Credentials are sent only to the configured origin. A GET follows one redirect if that only adds or
//!   removes a trailing slash.
//! * All connections of a [`Conversation`] go to the same peer: address and certificate must not change.
//! * `ForceOff` is sent at most once per reading, and only to the reset target of the system that was read. A
//!   callback can veto it at the last moment.
//! * `ForceOff` requires a known power state. Off is accepted too, because a BMC that has just restarted can
//!   report Off while its server is running.
//! * Text from the BMC is truncated to one line, and discarded if it contains the credentials.
//! * [`Conversation::may_have_sent`] becomes true before the first byte of a `ForceOff` can be sent.
//!
//! Sources: DMTF DSP0266 (Redfish specification), the `ComputerSystem` schema, and published answers of real
//! BMCs (`tests/data/redfish/README.md`).
//!
//! # Why the client is our own
//!
//! The existing Rust clients and Debian's `fence_redfish` accept any certificate, repeat a POST, guess the
//! system, follow redirects to other hosts, or fail on real BMCs' incomplete answers.
//!
//! * Certificates can be pinned, but never ignored. Most factory certificates fail verification, and
//!   accepting any would give the password to every device on that network. Only a person pins one, because
//!   another device may be answering. Pinning the key would not outlast a factory reset, because BMCs renew
//!   it too.
//! * There are no sessions, because a BMC has few slots and a login delays the first reading.
//! * The task after a `202` is not polled, because the next reading shows the result.
//! * Apelora does not learn that a chassis means nothing: a power button without effect looks the same, so
//!   only the BMC map can say that.

mod certificate;
mod chassis;
mod connection;
mod conversation;
mod credentials;
mod description;
mod discovery;
mod error;
mod factory_key;
mod power_off;
mod recording;
mod resource;
mod rights;
mod sanitise;
mod survey;
mod system_path;
mod target;
mod vendor;

pub use apelora_http::{Dial, Dialed, Dialing, Endpoint, EndpointError, Network, Traffic, Trust};
pub use certificate::{fetch_certificate, fetch_certificate_with};
pub use chassis::ChassisReport;
pub use conversation::Conversation;
pub use description::Description;
pub use error::{RedfishError, http_reason};
pub use power_off::{NotSent, ResetAnswer, SendReport};
pub use recording::Recording;
pub use resource::{NoReset, PowerState, ReportedUuid, SystemReading};
pub use rights::{Finding, ResetRights};
pub use sanitise::LEFT_OUT;
pub use survey::Survey;
pub use system_path::{SystemPath, SystemPathError};
pub use target::{SystemChoice, Target};
