//! Tests the leader's database operations on every database engine.

mod bars;
mod binding;
mod choice;
mod double_runs;
mod entries;
mod model;
mod network;
mod node_creation;
mod pages;
mod permits;
mod races;
mod records;
mod rig;
mod rows;
mod sharing;
mod shutdown;
mod states;
mod storm;
mod switch;
mod takeover;
mod upgraded;
mod versions;
mod workers;
