//! Makes this host a node of the replicated database, changes its list of hosts, and takes it out again.

use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::{chown, symlink};
use std::path::Path;
use std::time::Duration;

use apelora_galera::Node;

use super::data_directory::DataDirectory;
use super::gate::{ENVIRONMENT, NEW_CLUSTER, STARTED_ALONE};
use super::node::{self, CHANGE_LOCK, sql};
use super::peers::running_nodes;
use super::{
    Galera, RECORD, SOCKET, STATE_DIRECTORY, backup, create_public_directory, read_or_empty, remove,
};
use crate::account::Account;
use crate::command_error::CommandError;
use crate::config::Installation;
use crate::file_update::{stage_replacement, update_file, write_file, write_public_file};
use crate::local::files::{at, dated};
use crate::local::host::galera_hosts;
use crate::local::network;
use crate::local::programs::{self, MARIADB, command, systemctl};
use crate::local::snapshot::{GALERA_CONFIG, GALERA_PEM, HOSTS_LINE, split_pem};
use crate::local::upkeep::{DATABASE_CERTIFICATE, FAILED, NOTES};
use crate::printable::printable;
use crate::system;

/// The drop-in of MariaDB's unit, below `/`.
const DROP_IN: &str = "etc/systemd/system/mariadb.service.d/apelora.conf";
/// The services that use the database, and their users.
const SERVICES: [(&str, &str); 2] = [("worker", "apelora-worker"), ("server", "apelora")];
const UNITS: [&str; 2] = ["apelora-galera-watchdog", "apelora-galera-backup.timer"];
const URL_VARIABLE: &str = "APELORA_DATABASE_URL=";

/// Creates the database for these hosts, of which this is the first. With `replaces`, the one that `leave` has left goes.
pub fn create(installation: &Installation, hosts: &[Ipv4Addr], replaces: bool) -> Result<(), CommandError> {
    if hosts.len() < 3 || hosts.len().is_multiple_of(2) {
        return Err(CommandError::escaped(
            "name the addresses of 3 or 5 hosts; an even number survives no more failures",
        ));
    }
    let (_lock, own) = (lock(installation)?, own_address(hosts)?);
    let data = prepare(installation, replaces, "before-restore-")?;
    if data.was_left()? {
        sql("DROP DATABASE apelora")?;
    }
    data.unmark_left()?;
    remove(&installation.root().join(STATE_DIRECTORY).join(RECORD))?;
    // All hosts share one certificate: whoever has it belongs to the cluster.
    let mut openssl =
        command(&["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-384"]);
    let key = programs::output(
        openssl.args(["-nodes", "-days", "7300", "-subj", "/CN=apelora-galera", "-keyout", "-"]),
        "",
    )?;
    configure(installation, own, hosts, &key)?;
    let marker = installation.root().join(NEW_CLUSTER);
    File::create(&marker).map_err(at(&marker))?;
    systemctl(&["start", MARIADB]).and(remove(&marker))?;
    // MariaDB tells systemd that it has started before Galera takes statements.
    if !node::wait_until(Duration::from_secs(60), || {
        node::status().is_some_and(|it| it.get("wsrep_ready") == "ON")
    }) {
        return Err(CommandError::escaped("the database has started, but takes no statements; see:")
            .advising("journalctl -u mariadb"));
    }
    sql("CREATE DATABASE IF NOT EXISTS apelora CHARACTER SET utf8mb4")?;
    for (_, user) in SERVICES {
        let user = format!("'{user}'@'localhost'");
        sql(&format!(
            "CREATE USER IF NOT EXISTS {user} IDENTIFIED VIA unix_socket; GRANT ALL ON apelora.* TO {user}"
        ))?;
    }
    enable(installation)?;
    let mut upgrade = command(&["runuser", "-u", "apelora", "--"]);
    upgrade.arg(programs::own_program()?).args([
        "db",
        "upgrade",
        "--log",
        "warn",
        "--database-url",
        &url("apelora"),
    ]);
    programs::run(&mut upgrade, "")
}

/// Joins the hosts that the certificate's file names, and takes a full copy of their data.
pub fn join(installation: &Installation) -> Result<(), CommandError> {
    let path = installation.root().join(GALERA_PEM);
    let pem = read_or_empty(&path)?;
    let hosts = galera_hosts(&pem);
    if hosts.len() < 2 {
        return Err(at(&path)("it names no host to join"));
    }
    let (_lock, own) = (lock(installation)?, own_address(&hosts)?);
    let data = prepare(installation, true, "before-join-")?;
    forget_cluster(installation, &data)?;
    configure(installation, own, &hosts, &split_pem(&pem).1)?;
    systemctl(&["start", MARIADB])?;
    data.unmark_left()?;
    enable(installation)
}

/// Keeps other changes of the files waiting, and the agents from beginning a recovery.
fn lock(installation: &Installation) -> Result<File, CommandError> {
    let path = installation.root().join(CHANGE_LOCK);
    File::create(&path).and_then(|file| file.lock().map(|()| file)).map_err(at(&path))
}

fn own_address(hosts: &[Ipv4Addr]) -> Result<Ipv4Addr, CommandError> {
    match Vec::from_iter(hosts.iter().filter(|host| network::is_own((**host).into())))[..] {
        [own] => Ok(*own),
        _ => Err(CommandError::escaped(format_args!(
            "exactly one of {} must be an address of this host",
            list(hosts, ", ")
        ))),
    }
}

fn list(hosts: &[Ipv4Addr], separator: &str) -> String {
    Vec::from_iter(hosts.iter().map(ToString::to_string)).join(separator)
}

fn url(user: &str) -> String {
    format!("mysql://{user}@localhost/apelora?socket={SOCKET}")
}

/// Makes [`SOCKET`] lead to MariaDB's socket, whose path differs between releases of Debian.
pub(super) fn link_socket(installation: &Installation, data: &DataDirectory) -> Result<(), CommandError> {
    let link = Path::new(SOCKET);
    let directory = link.parent().unwrap_or(link);
    if !directory.is_dir() {
        let user = Account::find(installation.root(), "mysql").map(|account| account.user);
        create_public_directory(directory)
            .and_then(|()| chown(directory, user, None))
            .map_err(at(directory))?;
    }
    // The setting may name the same place through /var/run.
    let place = |socket: &Path| Some(socket.parent()?.canonicalize().ok()?.join(socket.file_name()?));
    if place(link) == place(&data.socket) {
        return Ok(());
    }
    remove(link).and_then(|()| symlink(&data.socket, link).map_err(at(link)))
}

/// Refuses a MariaDB that has other data, because a full copy replaces them all. It is running afterwards.
///
/// If `replaces`, the database that `leave` has left is accepted, and dumped under a name that begins with `prefix`.
fn prepare(installation: &Installation, replaces: bool, prefix: &str) -> Result<DataDirectory, CommandError> {
    if installation.root().join(GALERA_CONFIG).exists() {
        return Err(CommandError::escaped("this host has a replicated database already; see:")
            .advising("apelora-galera status"));
    }
    let data = DataDirectory::find()?;
    link_socket(installation, &data)?;
    let with_advice = |problem: &dyn std::fmt::Display| {
        CommandError::Failed(format!(
            "{problem}\nTo set all data of this MariaDB aside, run: systemctl stop mariadb && mv -T {0} {0}.old && mariadb-install-db --user=mysql",
            data.path.display()
        ))
    };
    systemctl(&["start", MARIADB]).map_err(|error| with_advice(&error))?;
    let mut others = sql(
        "SELECT schema_name FROM information_schema.schemata WHERE schema_name NOT REGEXP \
                          '^(information_schema|mysql|performance_schema|sys|apelora_(loaded|replaced)_[0-9a-f]{8})$'",
    )?;
    // MariaDB's installation may create an empty database `test`.
    let (is_replaced, has_test) = (replaces && data.was_left()?, !backup::tables_of("test")?.is_empty());
    others.retain(|name| (name != "test" || has_test) && (name != "apelora" || !is_replaced));
    let problem = format!("the MariaDB of this host has other databases ({})", printable(&others.join(", ")));
    match &others[..] {
        [] => {}
        [only] if only == "apelora" => return Err(with_advice(&problem)),
        _ => return Err(CommandError::Failed(format!("{problem}; use a host without any"))),
    }
    if is_replaced {
        for name in sql("SELECT 'apelora'; SHOW DATABASES LIKE 'apelora\\_replaced\\_%'")? {
            let file = dated(
                &installation.backup_folder(),
                prefix,
                &format!("{}.sql.gz", name.trim_start_matches("apelora")),
            );
            backup::dump_from(installation, Path::new(SOCKET), &name, &file)
                .map_err(|error| with_advice(&error))?;
        }
    }
    Ok(data)
}

/// Stops the plain MariaDB, and writes the files that make it a Galera node.
fn configure(
    installation: &Installation,
    own: Ipv4Addr,
    hosts: &[Ipv4Addr],
    key: &str,
) -> Result<(), CommandError> {
    systemctl(&["stop", MARIADB])?;
    let [pem, config] = [GALERA_PEM, GALERA_CONFIG].map(|path| installation.root().join(path));
    let mysql = Account::find(installation.root(), "mysql")
        .ok_or_else(|| CommandError::escaped("there is no user mysql"))?;
    let content = format!("{HOSTS_LINE}{}\n{key}", list(hosts, " "));
    stage_replacement(&pem, content.as_bytes(), mysql.group)
        .and_then(super::super::file_update::Staged::commit)
        .map_err(at(&pem))?;
    let settings = include_str!("../../../../packaging/galera/90-apelora.cnf")
        .replace("@HOSTS@", &list(hosts, ","))
        .replace("@ADDRESS@", &own.to_string())
        .replace("@NAME@", &system::host_name());
    write_public_file(&config, settings.as_bytes()).map_err(at(&config))?;
    write_unit(installation)?;
    // Debian 12 enables this unit. From the next boot on, it would hold port 3306 and so fail each start of Galera.
    drop(systemctl(&["disable", "--now", "mariadb.socket"]));
    systemctl(&["daemon-reload"])
}

/// Writes the drop-in of MariaDB's unit, and corrects the settings of 0.4.0. The package does so at each upgrade.
pub fn write_unit(installation: &Installation) -> Result<(), CommandError> {
    update_file::<CommandError>(&installation.root().join(GALERA_CONFIG), |text| {
        Ok(text.replace("innodb_flush_log_at_trx_commit = 1\n", "innodb_flush_log_at_trx_commit = 3\n"))
    })?;
    let path = installation.root().join(DROP_IN);
    create_public_directory(path.parent().unwrap_or(&path))
        .and_then(|()| write_public_file(&path, include_bytes!("../../../../packaging/galera/mariadb.conf")))
        .map_err(at(&path))
}

/// Points the server and the worker at the database, and enables its units. Each service connects as its own user.
fn enable(installation: &Installation) -> Result<(), CommandError> {
    for (service, user) in SERVICES {
        let path = installation.file(&format!("{service}.env"));
        let old = read_or_empty(&path)?;
        let kept: String = old
            .lines()
            .filter(|line| !line.starts_with(URL_VARIABLE))
            .flat_map(|line| [line, "\n"])
            .collect();
        let text = format!("{kept}{URL_VARIABLE}{}\n", url(user));
        write_file(&path, text.as_bytes(), Some(0)).map_err(at(&path))?;
    }
    systemctl(&["enable", MARIADB])?;
    UNITS.iter().try_for_each(|unit| systemctl(&["enable", "--now", unit]))
}

fn forget_cluster(installation: &Installation, data: &DataDirectory) -> Result<(), CommandError> {
    let state = installation.root().join(STATE_DIRECTORY);
    data.forget_cluster()?;
    [state.join(STARTED_ALONE), state.join(RECORD), installation.root().join(ENVIRONMENT)]
        .iter()
        .try_for_each(|it| remove(it))
}

/// Changes the list that this host uses from its next start on. Galera's quorum counts only the connected hosts.
pub fn set_hosts(installation: &Installation, hosts: &[Ipv4Addr]) -> Result<(), CommandError> {
    if let Some(wrong) =
        hosts.iter().find(|host| host.octets()[0] == 0 || hosts.iter().filter(|it| it == host).count() > 1)
    {
        return Err(CommandError::escaped(format_args!("{wrong} is named twice, or is no host's address")));
    }
    let (_lock, own) = (lock(installation)?, own_address(hosts)?);
    let [pem, config] = [GALERA_PEM, GALERA_CONFIG].map(|path| installation.root().join(path));
    if !read_or_empty(&config)?.lines().any(|line| line.starts_with("wsrep_cluster_address")) {
        return Err(at(&config)("it is missing, or has no line wsrep_cluster_address"));
    }
    let mut settings = vec![("wsrep_node_address", own.to_string())];
    if hosts.len() > 1 || may_start_alone(own, &read_or_empty(&pem)?)? {
        settings.push(("wsrep_cluster_address", format!("gcomm://{}", list(hosts, ","))));
    }
    update_file::<CommandError>(&pem, |text| {
        Ok(format!("{HOSTS_LINE}{}\n{}", list(hosts, " "), split_pem(text).1))
    })?;
    let replace = |line: &str| {
        let new = settings.iter().find(|(name, _)| line.split('=').next().map(str::trim) == Some(name));
        new.map_or_else(|| format!("{line}\n"), |(name, value)| format!("{name} = {value}\n"))
    };
    update_file(&config, |text| Ok(text.lines().map(replace).collect()))
}

/// Whether Galera has marked the only host of a new list as the last. Otherwise it needs the old addresses at a restart.
fn may_start_alone(own: Ipv4Addr, pem: &str) -> Result<bool, CommandError> {
    // The only host starts alone whenever it has that mark, so the mark must not be an old one.
    let others = galera_hosts(pem).into_iter().filter(|host| *host != own).map(IpAddr::from);
    if !node::status().is_some_and(|status| status.is_primary())
        && let Some(host) = running_nodes(others)?.first()
    {
        return Err(CommandError::escaped(format_args!(
            "the database of {host} runs without this host; first run there:"
        ))
        .advising("apelora-galera leave"));
    }
    Ok(DataDirectory::find()?.grastate()?.lines().any(|line| line.trim_end() == "safe_to_bootstrap: 1"))
}

/// Makes this host's MariaDB a plain one that keeps its data. Returns whether it was a Galera node.
///
/// A purge of the package runs this too, when the units and perhaps MariaDB are gone.
pub fn leave(installation: &Installation) -> Result<bool, CommandError> {
    let (_lock, root) = (lock(installation)?, installation.root());
    if !root.join(GALERA_CONFIG).exists() {
        return Ok(false);
    }
    let is_own_url =
        |line: &str| line.starts_with(URL_VARIABLE) && line.contains(&format!("socket={SOCKET}"));
    let uses_database = |path: &Path| read_or_empty(path).is_ok_and(|text| text.lines().any(is_own_url));
    // A worker that went on would lead on the old data, beside the real leader, as soon as MariaDB is started.
    for (service, _) in
        SERVICES.iter().filter(|(service, _)| uses_database(&installation.file(&format!("{service}.env"))))
    {
        drop(systemctl(&["stop", &format!("apelora-{service}")]));
    }
    for unit in UNITS {
        drop((systemctl(&["disable", unit]), systemctl(&["stop", unit])));
    }
    drop(systemctl(&["disable", MARIADB]));
    if Path::new("/usr/sbin/mariadbd").exists() {
        let data = DataDirectory::find()?;
        leave_cleanly(installation)?;
        forget_cluster(installation, &data)?;
        data.mark_left()?;
    }
    let files = fs::read_dir(installation.file("")).into_iter().flatten().flatten().map(|entry| entry.path());
    for path in files.filter(|path| path.extension().is_some_and(|it| it == "env") && uses_database(path)) {
        update_file::<CommandError>(&path, |text| {
            Ok(text.split_inclusive('\n').filter(|line| !is_own_url(line)).collect())
        })?;
    }
    let (drop_in, notes) = (root.join(DROP_IN), root.join(NOTES));
    [&root.join(GALERA_PEM), &drop_in, &notes.join(FAILED), &notes.join(DATABASE_CERTIFICATE)]
        .into_iter()
        .try_for_each(|it| remove(it))?;
    // The directory stays if it has the operator's own files.
    drop(drop_in.parent().map(fs::remove_dir));
    // This comes last, so that a repeat finishes an interrupted run.
    remove(&root.join(GALERA_CONFIG))?;
    drop(systemctl(&["daemon-reload"]));
    Ok(true)
}

/// Stops MariaDB so that the others no longer count this host for their quorum, unlike any other stop.
fn leave_cleanly(installation: &Installation) -> Result<(), CommandError> {
    if node::status().is_some() {
        // An interrupted run may have deleted the files that this needs.
        drop(
            Galera::required(installation)
                .and_then(|galera| galera.update(|record| record.is_leaving = true)),
        );
        systemctl(&["kill", "--kill-who=main", "--signal=TERM", MARIADB])?;
        node::wait_until(Duration::from_secs(60), || {
            Node::of_unit(&programs::property(MARIADB, "ActiveState")) == Node::Stopped
        });
    }
    systemctl(&["stop", MARIADB])
        .or_else(|error| if Path::new("/run/systemd/system").exists() { Err(error) } else { Ok(()) })
}
