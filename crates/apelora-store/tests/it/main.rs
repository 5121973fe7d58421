//! Tests of the store on SQLite, PostgreSQL and MariaDB. Those that need a database server are ignored by default.

// This crate contains only tests and their helpers, which may panic.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout)]

#[macro_use]
mod engines;

mod adopt;
mod backfill;
mod basics;
mod beside_ironic;
mod commit;
mod concurrency;
mod copy;
mod database_recovery;
mod fleet;
mod foreign_rows;
mod ironic_releases;
mod lab;
mod leader;
mod messages;
mod paging;

mod released;
mod repair;
mod retention;
mod schema;
mod template;
mod texts;
mod trail;
mod windows;
