//! Carries out the steps of a plan.

use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use apelora_maintenance::Authority;
use apelora_server::Role;
use apelora_server::user_file::{self, PasswordHash};

use apelora_sharing::Items;
use apelora_store::DatabaseUrl;
use apelora_worker::enrolment::Token;
use serde::Deserialize;

use super::incus::Connection;
use super::step::{MARIADB_PACKAGES, Step, list};
use super::{plan, say, sharing};
use crate::command_error::CommandError;
use crate::commands::db::with_store;
use crate::commands::network_lease::orphaned;
use crate::config::{EnvVars, SavedAccount, SavedLogin};
use crate::file_update::update_file;
use crate::local::files::{Files, Readers, at, optional};
use crate::local::host::{Host, Services, UNFINISHED, Unfinished};
use crate::local::network;
use crate::local::programs::{self, GALERA, MARIADB, SERVER, WORKER, command, run, systemctl};
use crate::local::settings::{DATABASE_URL, NAMES, is_sqlite};
use crate::sharing::root_login;
use crate::sharing::state::State;
use crate::system;

pub(super) const GALERA_PORT: u16 = 4567;

/// What the steps need besides their own values.
pub(super) struct Work<'a> {
    pub(super) files: &'a Files,
    pub(super) connection: &'a Connection,
    pub(super) environment: &'a EnvVars,
    pub(super) token: Option<Token>,
    pub(super) admin: Option<(SavedAccount, PasswordHash)>,
    pub(super) unfinished: Unfinished,
    pub(super) sharing: sharing::Work,
}

/// The part of `apelora db status` that setup reads.
#[derive(Deserialize)]
struct Schema {
    usable: bool,
    found: u32,
}

pub(super) fn answers(host: Ipv4Addr, port: u16) -> bool {
    TcpStream::connect_timeout(&(host, port).into(), Duration::from_secs(3)).is_ok()
}

/// Refuses steps that this host's network would let fail half-way, or wait for ever.
pub(super) fn check_network(steps: &[Step]) -> Result<(), CommandError> {
    for step in steps {
        let (Step::CreateGalera(hosts) | Step::JoinSharedGalera(hosts)) = step else {
            continue;
        };
        let (own, others): (Vec<Ipv4Addr>, Vec<_>) =
            hosts.iter().partition(|host| network::is_own((**host).into()));
        let is_first = matches!(step, Step::CreateGalera(_));
        if own.len() != 1 {
            let remedy = match is_first {
                true => "name exactly one of its addresses in --hosts",
                false => "`apelora host list` on another host shows their roles",
            };
            return Err(CommandError::escaped(format_args!(
                "this host is not one of the database's hosts, {}; {remedy}",
                list(hosts)
            )));
        }
        match (is_first, others.iter().find(|host| answers(**host, GALERA_PORT))) {
            (true, Some(other)) => {
                return Err(CommandError::escaped(format_args!(
                    "{other} has a replicated database already; get a token with `apelora host add` there, and run \
                     here:"
                ))
                .advising("apelora setup --join TOKEN"));
            }
            (false, None) => {
                return Err(CommandError::escaped(format_args!(
                    "no database answers on port {GALERA_PORT} of {}; open the TCP ports 4444, 4567 and 4568 between \
                     the hosts, and see on the first host:",
                    list(others)
                ))
                .advising("apelora-galera status"));
            }
            _ => {}
        }
    }
    Ok(())
}

impl Work<'_> {
    pub(super) fn apply(&mut self, step: &Step) -> Result<(), CommandError> {
        let files = self.files;
        match step {
            Step::ConnectIncus => {
                let cluster = self.connection.connect(files, self.token.as_ref())?;
                // Without a token, the cluster was described before the plan.
                let lines = self.token.iter().flat_map(|_| plan::describe(&cluster));
                lines.into_iter().try_for_each(|line| say("", &line))
            }
            Step::AddAdministrator(path) => self.add_administrator(path),
            Step::Write { path, file } => files.write(path, &file.content, file.readers),
            Step::Set(values) => files.change_settings(|settings| {
                values.iter().for_each(|(name, value)| settings.set(name, value));
            }),
            Step::InstallMariadb => install_mariadb(),
            Step::PrepareDatabase(url) => self.db(url, &["upgrade"], "").map(drop),
            Step::StopServices { moving_from } => {
                if moving_from.is_some() {
                    check_settings(&self.host()?)?;
                }
                self.unfinished.moving_from.clone_from(moving_from);
                self.note_unfinished()?;
                systemctl(&["disable", "--now", WORKER, SERVER])
            }
            Step::CreateGalera(hosts) => {
                files.change_settings(|settings| settings.set_variable(DATABASE_URL, None))?;
                let replace = State(files).has_left().then_some("--replace");
                run(
                    command(&[GALERA, "create-cluster"])
                        .args(replace)
                        .args(hosts.iter().map(ToString::to_string)),
                    "",
                )
            }
            Step::UseDatabase(url) => {
                files.change_settings(|settings| settings.set_variable(DATABASE_URL, Some(url)))
            }
            Step::CopyData(source) => self.copy_data(source),
            Step::Disable => self.disable(),
            Step::StartServices => self.start_services(),
            Step::LogOut(_) => SavedLogin::path(self.environment)
                .map_or(Ok(()), |path| fs::remove_file(&path).map_err(at(&path))),
            Step::BeginSharing => self.sharing.begin(files, self.connection, None, Items::new()).map(drop),
            Step::JoinHosts(_) => self.sharing.join(files),
            Step::JoinSharedGalera(_) => sharing::join_galera(files).map_err(|error| name_ports(&error)),
            Step::StartAgent => sharing::start_agent(files),
            Step::ReleaseLease(roster) => orphaned::release(roster),
            Step::Restore(step) => step.apply(self),
            Step::Publish => self.sharing.publish(files),
        }
    }

    /// Leaves what a repeat needs to know if this run does not reach [`Step::StartServices`].
    pub(super) fn note_unfinished(&self) -> Result<(), CommandError> {
        let json = serde_json::to_vec(&self.unfinished).map_err(|error| CommandError::from_error(&error))?;
        self.files.write(&self.files.installation.file(UNFINISHED), &json, Readers::Nobody)
    }

    pub(super) fn host(&self) -> Result<Host, CommandError> {
        Host::read(self.files, Services::default(), self.environment)
    }

    fn add_administrator(&self, path: &Path) -> Result<(), CommandError> {
        let Some((account, hash)) = &self.admin else { return Ok(()) };
        let host = self.host()?;
        if host.accounts.is_empty() && !host.has_foreign_login() && !self.unfinished.begins_sharing {
            self.store_login(account)?;
        }
        if !path.exists() {
            self.files.write(path, b"", Readers::Services)?;
        }
        update_file(path, |text| {
            user_file::with_account(text, &account.user, Some((hash, Role::Administrator)))
                .map_err(CommandError::escaped)
        })
    }

    fn store_login(&self, account: &SavedAccount) -> Result<(), CommandError> {
        // Without a home directory there is no place for a login, and `apelora status` says how to get one.
        let Some(path) = SavedLogin::path(self.environment) else { return Ok(()) };
        let host = self.host()?;
        let (endpoint, account) = (host.endpoint(), Some(account.clone()));
        let (ca_file, plain_http) = host.login.map_or((None, false), |old| (old.ca_file, old.plain_http));
        SavedLogin { endpoint, account, ca_file, plain_http, pin: None }.write(&path).map_err(at(&path))
    }

    /// Runs `apelora db` on `url` as the server's user, who owns the database.
    fn db(&self, url: &str, arguments: &[&str], input: &str) -> Result<String, CommandError> {
        let Files { installation, server, .. } = self.files;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("db").args(arguments).args(["--log", "warn"]).uid(server.user).gid(server.group);
        // Unlike an argument, a variable is hidden from other users.
        command.env_clear().env("APELORA_DATABASE_URL", url).env("APELORA_CONFIG", "/dev/null");
        programs::output(command.current_dir(installation.state_folder()), input)
    }

    fn copy_data(&mut self, source: &str) -> Result<(), CommandError> {
        let target = self.host()?.database_url();
        self.db(source, &["upgrade"], "")?;
        self.db(source, &["copy", "--to", "-"], &target)?;
        self.unfinished.moving_from = None;
        self.note_unfinished()
    }

    /// Creates the tables of an empty database, but upgrades none: that concerns every host that uses it.
    fn check_schema(&self, url: &str) -> Result<(), CommandError> {
        if is_sqlite(url) {
            return Ok(());
        }
        let status = self.db(url, &["status", "--format", "json"], "")?;
        match serde_json::from_str::<Schema>(&status).map_err(|error| CommandError::from_error(&error))? {
            Schema { usable: true, .. } => Ok(()),
            Schema { found: 0, .. } => self.db(url, &["upgrade"], "").map(drop),
            _ => Err(CommandError::escaped(
                "the database belongs to another version of Apelora; see what to do:",
            )
            .advising("apelora db status")),
        }
    }

    /// Checks the settings, and makes the database ready for the services.
    fn start_database(&self) -> Result<Host, CommandError> {
        let host = self.host()?;
        // Services that run are not stopped unless they can start again.
        check_settings(&host)?;
        if host.uses_galera() {
            systemctl(&["enable", MARIADB])?;
            programs::start(MARIADB)?;
            systemctl(&["enable", "--now", "apelora-galera-backup.timer", "apelora-galera-watchdog"])?;
        }
        self.check_schema(&host.database_url()).map(|()| host)
    }

    /// Disables HA, unless an operator has decided that, or another host's worker acts on this database.
    fn disable(&self) -> Result<(), CommandError> {
        let host = self.start_database()?;
        let (actor, stamp) = (Authority::service(&root_login::user(&host.name)), system::stamp(&host.name));
        with_store(Some(&self.files.server), DatabaseUrl::parse(&host.database_url())?, async |store| {
            if store.worker_reports().await?.iter().all(|(_, worker)| worker.dry_run) {
                let disabled =
                    store.disable_unless_set(&actor, "A new installation starts in a dry run", &stamp);
                disabled.await.map_err(CommandError::escaped)?;
            }
            Ok(())
        })
    }

    fn start_services(&self) -> Result<(), CommandError> {
        let host = self.start_database()?;
        systemctl(&["enable", SERVER, WORKER])?;
        [SERVER, WORKER].into_iter().try_for_each(programs::restart)?;
        State(self.files).set_finisher(None)?;
        let marker = host.installation.file(UNFINISHED);
        optional(fs::remove_file(&marker)).map(drop).map_err(at(&marker))
    }
}

fn check_settings(host: &Host) -> Result<(), CommandError> {
    std::env::set_current_dir(host.installation.state_folder())?;
    host.settings.check_services(&host.installation.file(NAMES[0]))
}

fn name_ports(error: &CommandError) -> CommandError {
    CommandError::Failed(format!(
        "{error}\nThe other hosts must reach the TCP ports 4444, 4567 and 4568 of this one. `journalctl -u mariadb` says more."
    ))
}

fn install_mariadb() -> Result<(), CommandError> {
    let apt = |arguments: &[&str]| {
        let mut apt = command(&["apt-get", "--yes", "--option", "DPkg::Lock::Timeout=120"]);
        run(apt.args(arguments).env("DEBIAN_FRONTEND", "noninteractive"), "")
    };
    let install = [["install", "--no-remove"].as_slice(), &MARIADB_PACKAGES].concat();
    apt(&install).or_else(|_| {
        // The package lists may be old. If they cannot be renewed, the installation's error says more.
        drop(apt(&["update"]));
        apt(&install)
    })
}
