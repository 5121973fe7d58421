use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use super::incus::Server;
use super::plan::{Database, first_host};
use super::*;
use crate::local::host::{self, Unfinished};
use crate::local::settings::{DATABASE_URL, Settings};

const SQLITE: &str = "sqlite:///var/lib/apelora/apelora.db";
const GALERA: &str = "mysql://apelora@localhost/apelora?socket=/run/mysqld/mysqld.sock";
const POSTGRES: &str = "postgresql://apelora:hunter2@db/apelora";
const PEM: &str = "Hosts: 10.0.0.1 10.0.0.2 10.0.0.3\nkey\n";
const RUNNING: Services = Services {
    are_running: true,
    are_used: true,
    is_worker_used: true,
    has_dry_run_flag: false,
    is_mariadb_active: true,
};

/// A host on which the package has just been installed.
fn new_host(name: &str) -> Host {
    Host {
        installation: Installation::new(&Vec::new()),
        name: name.to_owned(),
        settings: Settings { toml: format!("database_url = \"{SQLITE}\"\n"), ..Settings::default() },
        files: BTreeMap::new(),
        accounts: Vec::new(),
        login: None,
        has_sqlite_data: false,
        has_mariadb: false,
        galera: None,
        services: Services::default(),
        unfinished: None,
    }
}

/// A cluster of `size` members, seen from s1.
fn cluster(size: u8) -> Cluster {
    let server = |number| Server {
        name: format!("s{number}"),
        url: format!("https://10.0.0.{number}:8443"),
        status: "Online".to_owned(),
        failure_domain: "default".to_owned(),
        address: Some(Ipv4Addr::new(10, 0, 0, number)),
    };
    Cluster { servers: (1..=size).map(server).collect(), own: Some("s1".to_owned()), ..Cluster::default() }
}

fn connected() -> Cluster {
    Cluster { is_connected: true, ..cluster(3) }
}

/// Changes `host` as the steps would.
fn follow(host: &mut Host, steps: &[Step]) {
    for step in steps {
        match step {
            Step::ConnectIncus | Step::PrepareDatabase(_) | Step::Disable => {}
            Step::AddAdministrator(_) => host.accounts.push("ada".to_owned()),
            Step::Write { path, file } => drop(host.files.insert(path.clone(), file.clone())),
            Step::Set(values) => values.iter().for_each(|(name, value)| host.settings.set(name, value)),
            Step::InstallMariadb => host.has_mariadb = true,
            Step::StopServices { moving_from } => {
                host.unfinished = Some(Unfinished {
                    was_live: host.is_live(),
                    moving_from: moving_from.clone(),
                    begins_sharing: false,
                });
                host.services = Services::default();
            }
            Step::CreateGalera(_) => {
                host.galera = Some(PEM.to_owned());
                host.settings.set_variable(DATABASE_URL, Some(GALERA));
            }
            Step::UseDatabase(url) => host.settings.set_variable(DATABASE_URL, Some(url)),
            Step::CopyData(_) => host.unfinished.as_mut().unwrap().moving_from = None,
            Step::StartServices => (host.services, host.unfinished) = (RUNNING, None),
            other => panic!("not simulated: {other}"),
        }
        host.has_sqlite_data &= host.database_url() == SQLITE;
    }
}

fn sentences(plan: &Plan) -> Vec<String> {
    plan.steps.iter().map(ToString::to_string).collect()
}

fn has(plan: &Plan, words: &str) -> bool {
    sentences(plan).iter().any(|sentence| sentence.contains(words))
}

fn set_up(database: Option<Database>) -> Host {
    let mut host = new_host("s1");
    let plan = first_host(&host, &cluster(3), database, None).unwrap();
    follow(&mut host, &plan.steps);
    host
}

#[test]
fn a_new_host_gets_everything_in_a_dry_run_and_a_repeat_changes_nothing() {
    let mut host = new_host("s1.example.org");
    let plan = first_host(&host, &cluster(3), None, None).unwrap();
    assert_eq!(
        sentences(&plan),
        [
            "Have the cluster trust this host as apelora-worker, and pin its certificate",
            "Add an administrator to /etc/apelora/users",
            "Write /etc/apelora/bmc.json",
            "Set auth_strategy = \"http_basic\", http_basic_user_file = \"/etc/apelora/users\", bmc_map = \
             \"/etc/apelora/bmc.json\", host = \"s1\"",
            "Install the packages mariadb-server, mariadb-backup, galera-4, socat",
            "Create a database that is replicated on 10.0.0.1, 10.0.0.2, 10.0.0.3",
            "Start in a dry run, which `apelora enable` ends",
            "Enable and start the server and the worker, or restart them",
        ]
    );
    follow(&mut host, &plan.steps);
    let hosts = Database::Replicated([3, 1, 2].map(|number| Ipv4Addr::new(10, 0, 0, number)).to_vec());
    for database in [None, Some(hosts)] {
        assert_eq!(sentences(&first_host(&host, &connected(), database, Some("ada")).unwrap()), [""; 0]);
    }
}

#[test]
fn the_database_follows_the_size_of_the_cluster_and_its_failure_domains() {
    let replicated = |cluster: &Cluster| {
        let plan = first_host(&new_host("s1"), cluster, None, None).unwrap();
        plan.steps.iter().find_map(|step| match step {
            Step::CreateGalera(hosts) => Some(hosts.iter().map(|host| host.octets()[3]).collect::<Vec<_>>()),
            _ => None,
        })
    };
    assert_eq!(replicated(&cluster(2)), None);
    assert_eq!(replicated(&Cluster { own: None, ..cluster(3) }), None);
    assert_eq!(replicated(&cluster(4)), Some(vec![1, 2, 3]));
    let mut racks = cluster(9);
    for (index, server) in racks.servers.iter_mut().enumerate() {
        server.failure_domain = format!("rack{}", index / 3);
    }
    racks.servers[3].status = "Offline".to_owned();
    assert_eq!(replicated(&racks), Some(vec![1, 5, 7, 2, 6]));
    racks.servers[0].address = None;
    assert!(first_host(&new_host("s1"), &racks, None, None).err().unwrap().contains("--hosts"));
}

#[test]
fn data_are_copied_and_a_live_worker_stays_live_wherever_the_run_is_interrupted() {
    let in_use = || Host { has_sqlite_data: true, services: RUNNING, ..new_host("s1") };
    for database in [None, Some(Database::Url(POSTGRES.to_owned()))] {
        let plan = first_host(&in_use(), &cluster(3), database.clone(), None).unwrap();
        assert!(!has(&plan, "hunter2"));
        let copy = plan.steps.iter().position(|step| matches!(step, Step::CopyData(_))).unwrap();
        for done in 0..plan.steps.len() {
            let mut host = in_use();
            follow(&mut host, &plan.steps[..done]);
            let is_incomplete = host.database_url() != SQLITE && done <= copy;
            assert!(
                !(is_incomplete && host.services.are_used),
                "a reboot after {done} steps would lose the locks"
            );
            let rest = first_host(&host, &cluster(3), database.clone(), None).unwrap();
            assert_eq!(
                has(&rest, &format!("Copy all data from {SQLITE}")),
                done <= copy,
                "after {done} steps"
            );
            assert!(!has(&rest, "dry run"), "after {done} steps");
        }
    }
}

#[test]
fn a_move_that_failed_can_be_taken_back() {
    let mut host = Host { has_sqlite_data: true, services: RUNNING, ..new_host("s1") };
    let plan = first_host(&host, &connected(), Some(Database::Url(POSTGRES.to_owned())), None).unwrap();
    let copy = plan.steps.iter().position(|step| matches!(step, Step::CopyData(_))).unwrap();
    follow(&mut host, &plan.steps[..copy]);
    let back = first_host(&host, &connected(), Some(Database::Url(SQLITE.to_owned())), None).unwrap();
    assert!(!has(&back, "Copy"));
    follow(&mut host, &back.steps);
    assert_eq!(host.database_url(), SQLITE);
    assert_eq!(sentences(&first_host(&host, &connected(), None, None).unwrap()), [""; 0]);
}

#[test]
fn a_dry_run_by_flag_is_stored_so_that_joining_hosts_have_it_too() {
    let host = Host { services: Services { has_dry_run_flag: true, ..RUNNING }, ..new_host("s1") };
    let plan = first_host(&host, &cluster(3), None, None).unwrap();
    assert!(has(&plan, "Start in a dry run"));
    assert!(plan.notes.iter().any(|note| note.contains("systemctl edit apelora-worker")));
}

#[test]
fn a_database_that_other_hosts_may_share_is_never_left() {
    let other = Some(Database::Url("postgresql://elsewhere/apelora".to_owned()));
    for database in [None, Some(Database::Url(POSTGRES.to_owned()))] {
        let refusal = first_host(&set_up(database), &connected(), other.clone(), None).err().unwrap();
        assert!(refusal.contains("all change at once") && !refusal.contains("hunter2"), "{refusal}");
    }
}

#[test]
fn settings_in_a_unit_are_found_by_name() {
    let command = |flags| {
        format!("{{ path=/usr/bin/apelora ; argv[]=/usr/bin/apelora worker {flags} ; ignore_errors=no }}")
    };
    let (packaged, files) = (
        command("--config /etc/apelora/apelora.toml --dry-run"),
        "/etc/apelora/worker.env (ignore_errors=yes)",
    );
    assert_eq!(host::setting_in_unit(&packaged, "LANG=C", files), None);
    assert_eq!(
        host::setting_in_unit(&packaged, "A=b APELORA_DATABASE_URL=secret", files),
        Some("APELORA_DATABASE_URL")
    );
    assert_eq!(
        host::setting_in_unit(&packaged, "", &format!("{files}\n/srv/db.env (ignore_errors=no)")),
        Some("/srv/db.env")
    );
    assert_eq!(host::setting_in_unit(&command("--database-url=secret"), "", files), Some("--database-url"));
    assert_eq!(host::setting_in_unit(&command("--config /srv/a.toml"), "", files), Some("/srv/a.toml"));
}

#[test]
fn a_stopped_replicated_database_is_started() {
    let mut host = set_up(None);
    host.services.is_mariadb_active = false;
    assert!(has(&first_host(&host, &connected(), None, None).unwrap(), "Enable and start"));
}

#[test]
fn acme_and_an_outdated_pin_are_named() {
    let acme_domains = vec!["incus.example.org".to_owned()];
    let text = plan::describe(&Cluster { acme_domains, is_pin_outdated: true, ..cluster(3) }).join("\n");
    assert!(
        text.contains("for incus.example.org by ACME") && text.contains("also on the hosts that share"),
        "{text}"
    );
    assert_eq!(plan::describe(&cluster(3)).len(), 1);
}

#[test]
fn a_member_whose_daemon_is_stopped_is_not_called_outside() {
    for (name, expected) in [("s2", "This host is s2."), ("admin", "This host is outside it.")] {
        let lines = plan::describe(&Cluster { own: None, host_name: name.to_owned(), ..cluster(3) });
        assert!(lines[0].ends_with(expected), "{lines:?}");
    }
}

#[test]
fn only_a_new_host_begins_to_share_by_itself() {
    let host = new_host("s1");
    assert!(
        sharing::is_new(&host)
            && !sharing::is_new(&set_up(None))
            && !sharing::is_new(&Host { services: RUNNING, ..new_host("s1") })
    );
    let mut plan = first_host(&host, &cluster(3), None, None).unwrap();
    sharing::plan_beginning(&mut plan, &host);
    assert!(matches!(
        plan.steps[..],
        [.., Step::CreateGalera(_), Step::Disable, Step::BeginSharing, Step::StartServices, Step::StartAgent]
    ));
    let mut interrupted = set_up(None);
    interrupted.unfinished = Some(Unfinished { begins_sharing: true, ..Unfinished::default() });
    assert!(sharing::is_new(&interrupted));
}

#[test]
fn a_host_gets_only_what_its_role_needs() {
    let database = [[10, 0, 0, 1].into(), [10, 0, 0, 2].into()];
    let steps = |host: &Host, role| sharing::plan_role(Plan::default(), host, role, &database).steps;
    assert!(steps(&new_host("s4"), Role::Member).is_empty());
    assert!(matches!(steps(&set_up(None), Role::Member)[..], [Step::StopServices { .. }]));
    assert!(matches!(
        steps(&new_host("s2"), Role::Worker)[..],
        [Step::InstallMariadb, Step::JoinSharedGalera(_), Step::StartServices]
    ));
    assert!(matches!(steps(&set_up(None), Role::Worker)[..], [Step::StartServices]));
}

#[test]
fn a_database_that_the_settings_do_not_name_is_not_overwritten() {
    let host = Host { galera: Some(PEM.to_owned()), ..new_host("s2") };
    assert!(first_host(&host, &cluster(3), None, None).err().unwrap().contains("its settings do not name"));
}

#[test]
fn a_join_file_is_refused_with_the_way_to_a_token() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("join.json");
    std::fs::write(&path, r#"{"apelora_join": 1, "login": {"password": "hunter2"}}"#).unwrap();
    let refusal = join_token::token_in(&path).err().unwrap().to_string();
    assert!(refusal.contains("`apelora config share`") && !refusal.contains("hunter2"), "{refusal}");
}
