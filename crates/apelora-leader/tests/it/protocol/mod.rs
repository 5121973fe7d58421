//! Tests each step of the fencing protocol and each of its limits.

mod boot;
mod course;
mod gap;
mod hardware;
mod leadership;
mod off;
mod readings;
mod rig;
mod series;
mod server;
mod silence;
