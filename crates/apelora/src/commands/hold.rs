//! `apelora hold`: short forms of `apelora node maintenance`.

use super::{maintenance_add, maintenance_list, maintenance_remove};
use crate::cli::{EntryFilterArgs, HoldCommand, HoldListArgs, MaintenanceListArgs, NodeArgs};
use crate::command_error::CommandError;
use crate::config::EnvVars;

pub(super) fn run(command: HoldCommand, environment: EnvVars) -> Result<(), CommandError> {
    let list = |HoldListArgs { node, stale, filter, common }, environment| {
        let args = MaintenanceListArgs { all_nodes: node.is_none(), node, stale, filter, common };
        maintenance_list::run(args, environment)
    };
    match command {
        HoldCommand::Add(args) => maintenance_add::run(args, environment),
        HoldCommand::List(args) => list(args, environment),
        HoldCommand::Show(NodeArgs { node, common }) => list(
            HoldListArgs { node: Some(node), stale: false, filter: EntryFilterArgs::default(), common },
            environment,
        ),
        HoldCommand::Release(args) => maintenance_remove::release_holds(args, environment),
    }
}
