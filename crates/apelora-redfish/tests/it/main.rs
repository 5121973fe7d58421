//! Tests the Redfish client with scripted, simulated and hostile BMCs, and with emulators of other projects.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout, reason = "tests")]

mod chassis;

#[expect(clippy::disallowed_methods, reason = "the client's own tests: simulated servers")]
mod conversation;
#[expect(clippy::disallowed_methods, reason = "the client's own tests: simulated servers")]
mod emulator;

#[expect(clippy::disallowed_methods, reason = "the client's own tests: simulated servers")]
mod hostile;
mod independent;
#[expect(clippy::disallowed_methods, reason = "the client's own tests: simulated servers")]
mod quirks;
#[expect(clippy::disallowed_methods, reason = "the client's own tests: simulated servers")]
mod recordings;
mod rights;

#[expect(clippy::disallowed_methods, reason = "the client's own tests: simulated servers")]
mod secrets;
mod support;
mod survey;
#[expect(clippy::disallowed_methods, reason = "the client's own tests: simulated servers")]
mod tls;
