//! `apelora setup`: makes a host with the package into a working part of an installation.
//!
//! It reads the state of the [`Host`] and of the cluster, [`plan`]s the missing steps, asks, and [applies](apply) them.

mod apply;

mod execute;
mod incus;
mod join_token;
mod leave;
mod plan;
mod restore;

mod questions;

mod sharing;
mod step;
mod survivor;
mod systems;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::File;
use std::time::Duration;

use apelora_sharing::Role;
use apelora_status::Product;
use apelora_store::{DatabaseUrl, SchemaMarker};
use execute::execute;
use incus::{Cluster, Connection};
use join_token::Joining;
use step::{Plan, Step};

use crate::cli::SetupArgs;
use crate::command_error::CommandError;
use crate::config::{EnvVars, Installation};
use crate::local::files::{Files, at};
use crate::local::host::{Host, Services};
use crate::local::snapshot::file_key;
use crate::output::{print_message, say};
use crate::sharing::state::{Joined, State};

pub(super) use leave::leave;
pub(super) use questions::confirm;

pub(super) fn run(args: &SetupArgs, environment: &EnvVars) -> Result<(), CommandError> {
    let (files, _lock) = open(environment)?;
    let host = Host::read(&files, Services::read()?, environment)?;
    if let Some(copy) = &args.restore {
        if !State(&files).was_restored_from(&restore::sources(args)?) {
            let (connection, cluster, plan) = restore::plan(args, copy, &files, &host)?;
            return execute(args, (&files, &host, &connection), &cluster, &plan, None, environment);
        }
        say(
            "",
            "The files and data of these paths are on this host already. To read them again, first run `apelora host leave`.",
        )?;
    }
    let connection = Connection::choose(&host, args)?;
    let (mut cluster, mut joining) = (Cluster::default(), None);
    // With the token that it has used, a host goes on like without one.
    let token = args.join.as_deref().map(join_token::token_in).transpose()?;
    let joined = match token {
        Some(_) => State(&files).joined_if_whole(),
        None => State(&files).refuse_if_left().and_then(|()| State(&files).joined()),
    };
    let joined = joined?.filter(|joined| joined.host().is_some());
    let present = joined.as_ref().and_then(Joined::host).map(|own| own.address).filter(|_| token.is_none());
    if let Some(present) = present.filter(|present| args.address.is_some_and(|given| given != *present)) {
        print_message(&format!(
            "warning: --address has no effect, because this host has joined with {present}. See 'Move to other addresses' in restore.md."
        ));
    }
    let has_used = token.as_ref().is_some_and(|token| State(&files).has_used(token));
    let plan = match (token, joined.as_ref()) {
        (Some(_), Some(joined)) if has_used => plan_shared_host(args, &files, joined, &host, &connection)?,
        (Some(token), _) => {
            let (offered, plan) = Joining::plan(token, args, &files, &host, &connection)?;
            joining = Some(offered);
            plan
        }
        (None, Some(joined)) if !joined.is_alone() => {
            plan_shared_host(args, &files, joined, &host, &connection)?
        }
        (None, joined) => {
            let mut plan;
            (cluster, plan) = plan_first_host(args, &host, &connection)?;
            match joined {
                Some(joined) => sharing::plan_upkeep(&mut plan, joined, sharing::agent_runs()),
                None if sharing::is_new(&host) => sharing::plan_beginning(&mut plan, &host),
                None => {}
            }
            plan
        }
    };
    execute(args, (&files, &host, &connection), &cluster, &plan, joining, environment)
}

/// `apelora config share`: makes an installation that exists share its configuration.
pub(super) fn share(args: &SetupArgs, environment: &EnvVars) -> Result<(), CommandError> {
    let (files, _lock) = open(environment)?;
    State(&files).refuse_if_left()?;
    if State(&files).joined()?.is_some() {
        return say(
            "",
            "This host shares its configuration already. `apelora host add NAME` prints a token for another.",
        );
    }
    let host = Host::read(&files, Services::read()?, environment)?;
    if host.settings.get("bmc_map").is_none() {
        return Err(CommandError::escaped(
            "this host has no BMC map, so it runs no worker; run `apelora setup`",
        ));
    }
    let is_outside = |name: &&str| {
        host.settings.get(name).is_some() && file_key(&host.installation, &host.settings, name).is_none()
    };
    if let Some(name) = ["bmc_map", "http_basic_user_file"].into_iter().find(is_outside) {
        return Err(CommandError::escaped(format_args!(
            "only files in /etc/apelora are shared; move the file of {name} there, and change that setting"
        )));
    }
    let connection = Connection::installed(&host)?;
    let mut plan = plan::finish(Plan::default(), &host, true);
    sharing::plan_beginning(&mut plan, &host);
    plan.notes.push(
        "From now on, each host that has joined rewrites the shared files of the others. Do not go on if a program such as \
         Ansible manages them. When another host joins, it is shown how its files differ."
            .to_owned(),
    );
    let cluster = connection.survey(&host).unwrap_or_default();
    execute(args, (&files, &host, &connection), &cluster, &plan, None, environment)
}

/// Returns the program that runs the cluster, and the names of its members if they can be read.
pub(super) fn members(
    files: &Files,
    environment: &EnvVars,
) -> Result<(Product, Option<Vec<String>>), CommandError> {
    let host = Host::read(files, Services::default(), environment)?;
    let connection = Connection::installed(&host)?;
    let local_product = connection.product;
    let Ok(Cluster { product, servers, .. }) = connection.survey_protected(&host) else {
        return Ok((local_product, None));
    };
    let names: Vec<_> = servers.into_iter().map(|server| server.name).collect();
    Ok((product, Some(names).filter(|names| !names.is_empty())))
}

/// Returns the endpoints through which this host reads the protected cluster.
pub(super) fn cluster_endpoints(
    files: &Files,
    environment: &EnvVars,
) -> Result<apelora_worker::IncusConfig, CommandError> {
    let host = Host::read(files, Services::default(), environment)?;
    Connection::installed(&host)?.protected_endpoints(&host)
}

/// Returns the URL of each member by its name; none if they cannot be read.
pub(super) fn member_urls(
    files: &Files,
    environment: &EnvVars,
) -> Result<BTreeMap<String, String>, CommandError> {
    let host = Host::read(files, Services::default(), environment)?;
    let cluster = Connection::installed(&host)?.survey_protected(&host).unwrap_or_default();
    Ok(cluster.servers.into_iter().map(|server| (server.name, server.url)).collect())
}

/// Also returns the lock that keeps a second run away.
fn open(environment: &EnvVars) -> Result<(Files, File), CommandError> {
    let files = Files::open(Installation::new(environment))?;
    let folder = files.installation.file("");
    let lock = File::open(&folder).map_err(at(&folder))?;
    // The agent takes it for a moment, to see whether a run is under way.
    let again = |_| {
        std::thread::sleep(Duration::from_millis(200));
        lock.try_lock()
    };
    lock.try_lock()
        .or_else(again)
        .map_err(|_| CommandError::escaped("another `apelora setup` runs on this host; wait for it"))?;
    Ok((files, lock))
}

/// Plans `setup` on a host that shares its configuration with others.
fn plan_shared_host(
    args: &SetupArgs,
    files: &Files,
    joined: &Joined,
    host: &Host,
    connection: &Connection,
) -> Result<Plan, CommandError> {
    let role = joined.role().unwrap_or(Role::Member);
    if role == Role::Member || State(files).finisher().is_some() {
        let plan = Plan {
            steps: Vec::from_iter((!sharing::agent_runs()).then_some(Step::StartAgent)),
            notes: Vec::new(),
        };
        return Ok(sharing::plan_role(plan, host, role, &joined.version.roster().database_hosts));
    }
    let (cluster, mut plan) = plan_first_host(args, host, connection)?;
    // Whether the workers act is for all hosts to say, also if this one's is stopped.
    plan.steps.retain(|step| !matches!(step, Step::Disable));
    plan.notes.splice(..0, plan::describe(&cluster));
    sharing::plan_upkeep(&mut plan, joined, sharing::agent_runs());
    Ok(plan)
}

fn plan_first_host(
    args: &SetupArgs,
    host: &Host,
    connection: &Connection,
) -> Result<(Cluster, Plan), CommandError> {
    let database = questions::database(args)?;
    // The plan would take a lost file for one without data, and move on to a new database.
    if let Some(file) = DatabaseUrl::parse(&host.database_url()).ok().and_then(|url| url.file()) {
        SchemaMarker::of(&host.installation.state_folder().join(file)).check()?;
    }
    let cluster = connection.survey(host)?;
    if cluster.needs_token && args.outside.is_none() {
        return Err(CommandError::escaped(
            "this host is in no cluster of Incus or LXD, and reaches none that trusts it. Run the command on a member of the cluster, \
             or add --outside",
        ));
    }
    if !cluster.is_connected {
        connection.refuse_if_superseded(host)?;
    }
    let plan =
        plan::first_host(host, &cluster, database, args.admin.as_deref()).map_err(CommandError::escaped)?;
    Ok((cluster, plan))
}
