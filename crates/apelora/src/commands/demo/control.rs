//! `apelora demo break|hang|cut|heal|shell`: requests to a running demo.

use std::ffi::OsString;

use super::RunningDemo;
use crate::cli::{DemoCommand, DemoMemberArgs};
use crate::command_error::CommandError;
use crate::demo::control::{ControlRequest, ControlResponse, DemoEvent, send, socket_folder};
use crate::output::print_raw;
use crate::printable::printable;

pub(super) fn run(command: DemoCommand, environment: &[(OsString, OsString)]) -> Result<(), CommandError> {
    let (event, DemoMemberArgs { member, demo }) = match command {
        DemoCommand::Break(args) if args.with_bmc => (DemoEvent::LosePowerWithBmc, args.target),
        DemoCommand::Break(args) => {
            (if args.lose_power { DemoEvent::LosePower } else { DemoEvent::Break }, args.target)
        }
        DemoCommand::Hang(target) => (DemoEvent::Hang, target),
        DemoCommand::Cut(args) => {
            (if args.with_bmc { DemoEvent::CutWithBmc } else { DemoEvent::Cut }, args.target)
        }
        DemoCommand::Heal(target) => (DemoEvent::Heal, target),
        DemoCommand::Shell { demo } => {
            return Err(RunningDemo::find(demo, environment)?.shell(environment.to_vec()));
        }
    };
    let folder = socket_folder(environment, &std::env::temp_dir());
    match send(&folder, demo, &ControlRequest { event, member }).map_err(|e| CommandError::from_error(&e))? {
        ControlResponse::Done(sentence) => print_raw(&format!("{}\n", printable(&sentence))),
        ControlResponse::Refused(error) => Err(CommandError::escaped(error)),
    }
}
