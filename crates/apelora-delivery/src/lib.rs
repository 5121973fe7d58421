//! Sends a message by mail, to ntfy, to a chat, to PagerDuty or as signed JSON, and calls heartbeat URLs.
//!
//! A [`Destination`] is a checked target. Its address is a secret: no error and no `Debug` output contains more
//! of it than the host. Nothing that a receiver answers is quoted except its status, because a receiver may
//! echo the address.

mod address;
mod destination;
mod formats;
mod heartbeat;
mod mail;
mod pagerduty;
mod smtp;
mod text;
mod webhook;

pub use destination::{ATTEMPT_TIMEOUT, Accepted, Attempt, Destination, InvalidTarget};
pub use pagerduty::PAGERDUTY_ADDRESS;
