//! `apelora demo break|hang|cut|heal`: requests to a running demo.

use std::ffi::OsString;

use crate::cli::{DemoVerb, OneMember};
use crate::demo::control::{Event, Request, Response, send, socket_folder};
use crate::failure::Failure;
use crate::output::raw;
use crate::printable::printable;

pub(super) fn run(verb: DemoVerb, environment: &[(OsString, OsString)]) -> Result<(), Failure> {
    let (event, OneMember { member, demo }) = match verb {
        DemoVerb::Break(how) => (if how.lose_power { Event::LosePower } else { Event::Break }, how.whom),
        DemoVerb::Hang(whom) => (Event::Hang, whom),
        DemoVerb::Cut(whom) => (Event::Cut, whom),
        DemoVerb::Heal(whom) => (Event::Heal, whom),
    };
    let folder = socket_folder(environment, &std::env::temp_dir());
    match send(&folder, demo, &Request { event, member }).map_err(|e| Failure::because(&e))? {
        Response::Done(sentence) => raw(&format!("{}\n", printable(&sentence))),
        Response::Refused(why) => Err(Failure::escaped(why)),
    }
}
