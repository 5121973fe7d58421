//! Tests the client with BMC simulators of other projects, on loopback: pyghmi and OpenIPMI's `ipmi_sim`.
//!
//! Every test starts and stops its own BMC. The tests are marked `#[ignore]`; `scripts/test ipmi` installs
//! the simulators and runs them. The tests in `lab` use Apelora's own simulated BMC and need no external one.
#![cfg(test)]

mod forgery;
#[expect(clippy::disallowed_methods, reason = "the client's own tests: simulated servers")]
mod lab;
mod network;
#[expect(clippy::disallowed_methods, reason = "the client's own tests: simulated servers")]
mod peers;
#[expect(clippy::disallowed_methods, reason = "the client's own tests: simulated servers")]
mod power;
mod refusals;
mod relay;
