//! Tests the server over HTTP, with a real database.
//!
//! The tests on PostgreSQL and MariaDB are ignored by default. They need `APELORA_TEST_POSTGRES_URL` and
//! `APELORA_TEST_MARIADB_URL`.

// This crate contains only tests and their helpers, which may panic.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout)]

#[macro_use]
#[path = "../../../apelora-store/tests/it/engines.rs"]
mod engines;

mod all_entries;
mod auth;
mod beside_ironic;
mod client;
mod cloud;
mod confirmations;
mod coverage;
mod durability;
mod fake_worker;
mod fields;
mod gate;
mod gateway;
mod goldens;
mod history;
mod holds;
mod hostile;
mod incidents;
mod lab;
mod large;
mod limits;
mod locks;
mod members;
mod members_rbac;
mod nodes;
mod pages;
mod personas;
mod policies;
mod rbac;
mod roles;
mod scenarios;
mod scopes;
mod switch;
#[path = "../../../apelora-store/tests/it/template.rs"]
mod template;
mod tls;
mod tokens;
mod trail;
mod typed;
mod ui;
mod ui_audit;
mod ui_changes;
mod ui_holds;
mod ui_links;
mod ui_live;
mod ui_login;
mod ui_review;
mod ui_search;
mod ui_settings;
mod work;
