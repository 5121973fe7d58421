//! Tests of the state machines and the session driver. Tests named `contract_*` use recorded data.

mod bmc;
mod captures;
mod data;
mod driver;
mod limits;
mod model;
mod net;
mod properties;
mod vectors;
