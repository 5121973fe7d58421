//! A client for the power control of MAAS.
//!
//! It reads a machine's identity, lets MAAS ask the machine's BMC for the power state, and asks for a
//! power-off. It does nothing else. The caller compares the identity and decides what proves that a server is
//! off. This crate enforces the rules of the protocol:
//!
//! * MAAS is reached over TLS only, and its certificate is verified before the API key is sent. The key is
//!   sent only to a server that has already identified itself as MAAS. Redirects are not followed.
//! * The power state always comes from a fresh query of the BMC, never from the value stored in MAAS.
//! * Only machines with the power type `ipmi` are accepted: with other power types, MAAS can report running
//!   servers as off.
//! * Every reading fails if MAAS would switch the machine off for nobody. The problem thus shows up before a
//!   power-off is needed.
//! * A power-off is sent at most once per reading. A callback lets the caller veto it at the last moment.
//!
//! This client is based on the source code of MAAS 2.9 to 3.8 (`tests/data/maas/README.md`). It has not been
//! tested against a real MAAS.

mod api_key;
mod connection;
mod conversation;
mod error;
mod machine;
mod power_off;

pub use apelora_http::{Endpoint, EndpointError};
pub use conversation::{Conversation, PowerState, Target};
pub use error::MaasError;
pub use machine::Unusable;
pub use power_off::{NotSent, PowerOffAnswer, SendReport};
