//! `apelora member shutdown-lock`: takes the power lock of a member that shuts down cleanly.

use std::time::Duration;

use apelora_client::Client;
use apelora_client::api::ShutdownLock;
use apelora_fencing::MemberName;
use apelora_fencing::identity::SystemUuid;
use apelora_maintenance::Authority;
use apelora_sharing::Role;
use apelora_store::{Engine, Store};
use serde_json::json;

use super::api_client;
use crate::cli::{ClientArgs, ConfigArgs, ShutdownLockArgs};
use crate::command_error::CommandError;
use crate::config::{ClientUser, DatabaseOptions, DatabaseSettings, EnvVars, Installation, Loaded};
use crate::local::files::Files;
use crate::output::Format;
use crate::sharing::agent::SHUTDOWN_ACTOR;
use crate::sharing::link::Agents;
use crate::sharing::protocol::Request;
use crate::sharing::state::{Installed, State};
use crate::system;

/// Time limit of the whole command. The host's shutdown waits for it.
const TIME_LIMIT: Duration = Duration::from_secs(4);

/// How the member is found.
enum Target {
    /// The user gave its name.
    Named(MemberName),
    /// The member is this host, if any member is.
    ThisHost { name: String, hardware: Option<SystemUuid> },
}

impl Target {
    /// Finds the member among names and hardware UUIDs.
    ///
    /// For this host, the first rule that exactly one member meets decides: the same hardware UUID, the same
    /// name, the same name without case and domain.
    fn find(&self, members: &[(MemberName, Option<SystemUuid>)]) -> Option<MemberName> {
        let only = |is_match: &dyn Fn(&str, Option<SystemUuid>) -> bool| {
            let mut matches = members.iter().filter(|(name, uuid)| is_match(name.as_str(), *uuid));
            matches.next().filter(|_| matches.next().is_none()).map(|(name, _)| name.clone())
        };
        let short_name = |name: &str| name.split('.').next().unwrap_or_default().to_ascii_lowercase();
        match self {
            Self::Named(member) => only(&|name, _| name == member.as_str()),
            Self::ThisHost { name: host, hardware } => only(&|_, uuid| uuid.is_some() && uuid == *hardware)
                .or_else(|| only(&|name, _| name == host))
                .or_else(|| only(&|name, _| short_name(name) == short_name(host))),
        }
    }
}

pub(super) fn run(args: ShutdownLockArgs, environment: EnvVars) -> Result<(), CommandError> {
    let ShutdownLockArgs { member, hardware_uuid, database, common: ClientArgs { config, output } } = args;
    let installation = Installation::new(&environment);
    if member.is_none() && Installed::read(&installation).is_some_and(|own| own.role == Some(Role::Member)) {
        let files = Files::open_to_read(installation)?;
        let joined = State(&files).required()?;
        let lock = Agents::new(&files, &joined)?.ask(&Request::ShutdownLock, &[], TIME_LIMIT / 2)?;
        return print_lock(output.format, lock, &joined.name);
    }
    let direct = ConfigArgs { config: config.config.clone(), settings: database };
    let Loaded { config: DatabaseOptions { database, .. }, account, .. } =
        direct.load_installed(environment.clone())?;
    let user = ClientUser::read(&environment)?;
    let (settings, _) = config.load(environment)?;
    let client_config = user.config(settings);
    account.map_or(Ok(()), |account| account.enter())?;
    let host = database.host.clone().unwrap_or_else(system::host_name);
    // The default address is not tried for this host: without a database, no server runs here.
    let has_api = client_config.endpoint.is_some() || member.is_some();
    let target = match member {
        Some(member) => Target::Named(member.as_str().into()),
        None => {
            let hardware = hardware_uuid.and_then(|text| SystemUuid::from_any_spelling(&text).ok());
            Target::ThisHost { name: host.clone(), hardware }
        }
    };
    let take = async {
        let in_database = lock_in_database(&database, &target, &host);
        if !has_api {
            return in_database.await;
        }
        let failure = match tokio::time::timeout(TIME_LIMIT / 2, in_database).await {
            Ok(Ok(Some(lock))) => return Ok(Some(lock)),
            Ok(Ok(None)) => None,
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => Some("it did not answer in time".to_owned()),
        };
        match (lock_through_api(&Client::new(client_config)?, &target).await, failure) {
            (Err(error), Some(failure)) => {
                Err(CommandError::Failed(format!("{error}; the database was tried first: {failure}")))
            }
            (result, _) => result,
        }
    };
    let runtime = system::single_thread_runtime()?;
    let result = runtime.block_on(async { tokio::time::timeout(TIME_LIMIT, take).await });
    // A name lookup that hangs cannot be cancelled. It must not keep the process alive.
    runtime.shutdown_background();
    let timed_out = format!("no answer within {} s; the shutdown lock may be missing", TIME_LIMIT.as_secs());
    print_lock(output.format, result.map_err(|_| CommandError::Failed(timed_out))??, &host)
}

fn print_lock(format: Format, lock: Option<ShutdownLock>, host: &str) -> Result<(), CommandError> {
    let Some(lock) = lock else {
        let sentence =
            format!("Nothing was locked: no database or API of this host knows {host} as a member.");
        return api_client::print_result(format, &sentence, &json!({"member": null, "node_uuid": null}));
    };
    let sentence = format!("{} is not powered off until it is back or has had time to boot.", lock.member);
    api_client::print_result(format, &sentence, &lock)
}

/// Takes the lock in the database. Returns `None` if this host has no database, or the member is not in it.
async fn lock_in_database(
    database: &DatabaseSettings,
    target: &Target,
    host: &str,
) -> Result<Option<ShutdownLock>, CommandError> {
    let config = database.store_config();
    // The package installs an empty file.
    if database.database_url.engine() == Engine::Sqlite && Store::status(&config).await?.current == 0 {
        return Ok(None);
    }
    let store = Store::connect_to_any_version(&config).await?;
    let members = store.member_hardware().await?;
    let mut lock = None;
    if let Some(member) = target.find(&members) {
        let taken = store
            .take_shutdown_lock(&member, &Authority::service(SHUTDOWN_ACTOR), &system::stamp(host))
            .await;
        let taken = taken.map_err(|error| CommandError::from_error(&error))?;
        lock = taken.map(|taken| ShutdownLock { member: member.to_string(), node_uuid: taken.node_uuid });
    }
    store.close().await;
    Ok(lock)
}

/// Takes the lock through the API. Returns `None` if this host is no member.
async fn lock_through_api(client: &Client, target: &Target) -> Result<Option<ShutdownLock>, CommandError> {
    let member = match target {
        Target::Named(member) => Some(member.clone()),
        // The API's list has no hardware UUIDs.
        Target::ThisHost { .. } => {
            let listed = client.members().await?.members;
            target.find(&listed.iter().map(|member| (member.name.as_str().into(), None)).collect::<Vec<_>>())
        }
    };
    let Some(member) = member else { return Ok(None) };
    Ok(Some(client.take_shutdown_lock(member.as_str()).await?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_found_by_unique_hardware_uuid_then_by_name() {
        let uuid = |n: u8| Some(SystemUuid::from_bytes([n; 16]));
        let members = [("s1", uuid(1)), ("s2", uuid(2)), ("s3.a", uuid(2)), ("s3.b", None)];
        let members = members.map(|(name, uuid)| (MemberName::from(name), uuid));
        for (host, hardware, expected) in [
            ("s2", uuid(1), Some("s1")),
            ("s3.a", uuid(2), Some("s3.a")),
            ("S1.example.org", None, Some("s1")),
            ("s3", None, None),
            ("witness", uuid(2), None),
            ("witness", None, None),
        ] {
            let found = Target::ThisHost { name: host.to_owned(), hardware }.find(&members);
            assert_eq!(found.as_ref().map(MemberName::as_str), expected, "{host}");
        }
        assert_eq!(Target::Named("S1".into()).find(&members), None);
    }
}
