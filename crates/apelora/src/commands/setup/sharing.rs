//! The steps by which a host begins to share its configuration, joins others, or takes up its role among them.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::time::Duration;

use apelora_sharing::{Items, Key, Role, Version, Wish, edits_between};

use super::incus::{Connection, Server};
use super::join_token::Joining;
use super::plan::finish;
use super::step::{Plan, Step};
use crate::command_error::CommandError;
use crate::local::files::{Files, Readers};
use crate::local::host::Host;
use crate::local::network;
use crate::local::programs::{self, AGENT, GALERA, MARIADB, command, property, systemctl};
use crate::local::settings::{DATABASE_URL, variable_name};
use crate::local::snapshot::{GALERA_PEM, Snapshot, galera_pem};
use crate::output::print_message;
use crate::sharing::install::Install;
use crate::sharing::link::{Agents, LONG};
use crate::sharing::protocol::{Change, Invited, PORT, Refusal, Request};
use crate::sharing::root_login;
use crate::sharing::state::{Joined, State};
use crate::system;

/// How long the servers take to read a new account.
const RELOAD_TIME: Duration = Duration::from_millis(1_500);

/// What these steps need.
#[derive(Default)]
pub(super) struct Work {
    /// The value of `--address`.
    pub(super) address: Option<SocketAddr>,
    pub(super) joining: Option<Joining>,
    /// The cluster member that this host is, as it was read for the plan.
    pub(super) member: Option<Server>,
    /// The files before the first step.
    pub(super) before: Items,
}

pub(super) fn agent_runs() -> bool {
    property(AGENT, "UnitFileState") == "enabled" && property(AGENT, "ActiveState") == "active"
}

/// Whether nobody has configured a worker here, so that no person and no program expects to own the files.
pub(super) fn is_new(host: &Host) -> bool {
    let is_untouched =
        host.settings.get("bmc_map").is_none() && host.galera.is_none() && !host.services.is_worker_used;
    let was_new = host.unfinished.as_ref().is_some_and(|unfinished| unfinished.begins_sharing);
    was_new || is_untouched && host.user_file().starts_with(host.installation.file(""))
}

/// The step that ends root's login as a person at this host's server.
pub(super) fn log_out(host: &Host) -> Option<Step> {
    let login = host.login.as_ref().filter(|_| !host.has_foreign_login())?;
    Some(Step::LogOut(login.account.as_ref()?.user.clone()))
}

/// Adds to the plan of a first host what makes it share.
pub(super) fn plan_beginning(plan: &mut Plan, host: &Host) {
    let start =
        plan.steps.iter().position(|step| matches!(step, Step::StartServices)).unwrap_or(plan.steps.len());
    let steps =
        [Step::BeginSharing].into_iter().chain(log_out(host)).chain([Step::StartServices, Step::StartAgent]);
    plan.steps.splice(start..plan.steps.len().min(start + 1), steps);
}

/// Adds to the plan of a host that shares already.
pub(super) fn plan_upkeep(plan: &mut Plan, joined: &Joined, agent_runs: bool) {
    let changes_files = plan.steps.iter().any(|step| !matches!(step, Step::StartServices));
    plan.steps.extend((!agent_runs).then_some(Step::StartAgent));
    plan.steps.extend((changes_files && !joined.is_alone()).then_some(Step::Publish));
}

/// Adds the steps that make a host run what its role asks for.
pub(super) fn plan_role(mut plan: Plan, host: &Host, role: Role, database_hosts: &[IpAddr]) -> Plan {
    if role == Role::Member {
        // The agent needs the server's port.
        let stop = host.services.are_used.then_some(Step::StopServices { moving_from: None });
        plan.steps.splice(..0, stop);
        return plan;
    }
    let is_in_database = host.galera.is_some() && host.services.is_mariadb_active;
    if !database_hosts.is_empty() && !is_in_database {
        plan.steps.extend((!host.has_mariadb).then_some(Step::InstallMariadb));
        plan.steps.extend(host.services.are_used.then_some(Step::StopServices { moving_from: None }));
        let ipv4 = database_hosts.iter().filter_map(|address| match address {
            IpAddr::V4(address) => Some(*address),
            IpAddr::V6(_) => None,
        });
        plan.steps.push(Step::JoinSharedGalera(ipv4.collect()));
    }
    finish(plan, host, true)
}

impl Work {
    /// Installs the first version. A restore gives the `installation`, and the parts that are `not_in_files`.
    pub(super) fn begin(
        &self,
        files: &Files,
        connection: &Connection,
        installation: Option<String>,
        not_in_files: Items,
    ) -> Result<Joined, CommandError> {
        // The line of the package would name a database that is not in use.
        files.change_settings(|settings| {
            let key = Key::Setting(DATABASE_URL.to_owned());
            if !settings.items().contains_key(&key) {
                settings.put(&key, None);
            }
        })?;
        let local = Snapshot::read(files)?;
        let (name, cluster) = match &self.member {
            // `own_name` would take this host for a non-member if its request to Incus failed.
            Some(Server { name, url, .. }) => (name.clone(), vec![(name.clone(), url.clone())]),
            None => connection.own_name(&local.settings)?,
        };
        let mut items = local.items()?;
        let host = apelora_sharing::Host {
            address: self.own_address(&local, &items)?,
            key: State(files).identity()?.fingerprint().into(),
            role: Role::Worker,
            incus_url: cluster.into_iter().find(|(member, _)| *member == name).map(|(_, url)| url),
            account: root_login::ensure(files, &name)?,
        };
        items.insert(Key::Host(name.clone()), serde_json::to_string(&host).map_err(std::io::Error::from)?);
        let edits = edits_between(&Items::new(), &not_in_files);
        items.extend(not_in_files);
        let installation = installation.map_or_else(system::random_text, Ok)?;
        let joined = Joined { name, version: Version::first(installation, items, system::random_text()?) };
        State(files).set_tokens_pending(true)?;
        Install { joined: &joined, edits: &edits, expected: &Items::new(), restarts: false }.run(files)?;
        Ok(joined)
    }

    /// This host's address in the replicated database, or else the one that faces the cluster.
    fn own_address(&self, local: &Snapshot, items: &Items) -> Result<SocketAddr, CommandError> {
        let listed = items.get(&Key::DatabaseHosts).into_iter().flat_map(|text| text.split(' '));
        let in_database =
            listed.filter_map(|word| word.parse().ok()).find(|address| network::is_own(*address));
        let towards_cluster = || {
            let urls = local.settings.get("incus_url")?;
            let members =
                urls.split(',').filter_map(|url| url.trim().strip_prefix("https://")?.to_socket_addrs().ok());
            members.flatten().filter_map(network::address_towards).find(|address| !address.is_loopback())
        };
        match (self.address, in_database) {
            (Some(given), Some(own)) if given.ip() != own => Err(CommandError::usage(format_args!(
                "--address: the agent needs this host's address in the database, {own}"
            ))),
            (Some(given), _) => Ok(given),
            (None, own) => {
                let address =
                    own.or_else(towards_cluster).or_else(|| network::addresses().into_iter().next());
                let address = address
                    .ok_or_else(|| CommandError::usage("this host's address is not known; give --address"))?;
                Ok(SocketAddr::new(address, PORT))
            }
        }
    }

    pub(super) fn join(&self, files: &Files) -> Result<(), CommandError> {
        self.joining.as_ref().map_or(Ok(()), |joining| joining.join(files))
    }

    pub(super) fn publish(&self, files: &Files) -> Result<(), CommandError> {
        let (joined, local) = State(files).with_files()?;
        let items = local.items()?;
        let (own, mut edits) = (edits_between(&self.before, &items), joined.edits(&items));
        edits.retain(|key, _| own.contains_key(key));
        let changed = Agents::new(files, &joined)?.change(Change::Edits(edits), false).map_err(|error| {
            CommandError::Failed(format!(
                "{error}\nThis host has the changes. `apelora config apply` gives them to the others."
            ))
        })?;
        print_message(&changed.sentence());
        Ok(())
    }
}

pub(super) fn join_galera(files: &Files) -> Result<(), CommandError> {
    let (joined, local) = State(files).with_files()?;
    let items = joined.version.items();
    let result = match (local.galera, galera_pem(items)) {
        (None, Some(pem)) => {
            files.write(&files.installation.root().join(GALERA_PEM), pem.as_bytes(), Readers::Nobody)?;
            // `apelora-galera` refuses a host that names a database.
            files.change_settings(|settings| settings.set_variable(DATABASE_URL, None))?;
            programs::run(&mut command(&[GALERA, "join-cluster"]), "")
        }
        _ => {
            // This host may have another address now.
            let hosts = joined.version.roster().database_hosts.into_iter().map(|address| address.to_string());
            programs::run(command(&[GALERA, "set-hosts"]).args(hosts), "")
                .and_then(|()| systemctl(&["restart", MARIADB]))
        }
    };
    let keys = [Key::ServerVariable, Key::WorkerVariable].map(|key| key(variable_name(DATABASE_URL)));
    files.change_settings(|settings| {
        keys.iter().for_each(|key| settings.put(key, items.get(key).map(String::as_str)));
    })?;
    result
}

pub(super) fn start_agent(files: &Files) -> Result<(), CommandError> {
    systemctl(&["enable", AGENT])?;
    programs::restart(AGENT)?;
    if State(files).required()?.role() == Some(Role::Member) {
        std::thread::sleep(RELOAD_TIME);
    }
    Ok(())
}

/// Has the first version stored in the database. Returns a warning if the agent or the database is unavailable.
///
/// Fails if no host could join, for example because another installation uses the database.
pub(super) fn record_first_version(files: &Files) -> Result<Option<String>, CommandError> {
    let joined = State(files).required()?;
    // A join has stored it already.
    if !joined.is_alone() {
        return Ok(None);
    }
    match Agents::new(files, &joined)?.record_version() {
        Ok(()) => Ok(None),
        Err(Refusal::NotHere(cause)) => Ok(Some(format!(
            "Warning: the shared configuration may not be in the database yet: {cause}. Other hosts can join as soon as \
             this host's agent reaches the database."
        ))),
        Err(refusal) => Err(refusal.into()),
    }
}

/// Says how the other hosts join, with a token for each member.
pub(super) fn invitations(files: &Files, servers: &[Server]) -> Result<Vec<String>, CommandError> {
    let joined = State(files).required()?;
    let (roster, agents) = (joined.version.roster(), Agents::new(files, &joined)?);
    let others = || servers.iter().filter(|server| !roster.hosts.contains_key(&server.name));
    let is_awaited = |address| roster.awaited().contains(&IpAddr::V4(address));
    // The hosts of the replicated database join first.
    let mut invited: Vec<_> = others().collect();
    invited.sort_by_key(|server| !server.address.is_some_and(is_awaited));
    let mut lines = Vec::new();
    for server in &invited {
        let (name, wish) = (server.name.clone(), Wish::default());
        // The only host has the latest version, so its tokens need not depend on services that have just started.
        let token = match joined.is_alone() {
            true => State(files).issue_token(&joined, &joined.name, name, wish)?.text(),
            false => agents.ask::<Invited>(&Request::Invite { name, wish }, &[], LONG)?.token,
        };
        lines.push(format!("  on {}: apelora setup --join {token}", server.name));
    }
    if !lines.is_empty() {
        lines.insert(
            0,
            "Next, join the other hosts, one after the other. Each token works once, within an hour."
                .to_owned(),
        );
    }
    let is_invited =
        |awaited: &IpAddr| invited.iter().any(|server| server.address.map(IpAddr::V4) == Some(*awaited));
    if !roster.awaited().iter().all(is_invited) {
        lines.push("For each further server, `apelora host add NAME` prints a token.".to_owned());
    }
    Ok(lines)
}
