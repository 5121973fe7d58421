//! Decides which steps a host needs. Nothing here has an effect.

use std::net::Ipv4Addr;

use apelora_status::Product;
use apelora_status::product::OLD_LXD_LIMITS;
use serde_json::json;

use super::incus::{Cluster, Server};
use super::step::{Plan, Step, list};
use crate::config::without_password;
use crate::local::files::{Readers, StoredFile};
use crate::local::host::{Host, galera_hosts};
use crate::local::settings::{DATABASE_URL, is_sqlite};

const EMPTY_MAP: &str = "{\n  \"members\": {}\n}\n";

const NO_DRY_RUN: &str = "The worker of this host will not be in a dry run. Unless `apelora disable` was \
    run, it can fence a failed server as soon as that has a BMC.";

const UNNAMED_DATABASE: &str = "this host has a replicated database that its settings do not name. If other hosts have it \
    too, run `apelora setup --join` with a token from one of them. If none has ever joined, remove it as 'Remove a mistaken \
    database' in three-servers.md says, and repeat this command";

/// The database that the person asks for.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Database {
    Replicated(Vec<Ipv4Addr>),
    Url(String),
}

/// Plans `setup` without `--join`. `admin` is the value of `--admin`.
pub(super) fn first_host(
    host: &Host,
    cluster: &Cluster,
    database: Option<Database>,
    admin: Option<&str>,
) -> Result<Plan, String> {
    let mut plan = Plan::default();
    if !cluster.is_connected {
        plan.steps.push(Step::ConnectIncus);
    }
    let mut values = Vec::new();
    let mut add = |name, value| {
        if host.settings.get(name).is_none() {
            values.push((name, value));
        }
    };
    match host.auth_strategy().as_str() {
        "http_basic" => {
            let is_missing = |name| host.accounts.iter().all(|account| account != name);
            if admin.map_or(host.accounts.is_empty(), is_missing) {
                plan.steps.push(Step::AddAdministrator(host.user_file()));
            }
            add("auth_strategy", json!("http_basic"));
            add("http_basic_user_file", json!(host.user_file().to_string_lossy()));
        }
        other if admin.is_some() => {
            return Err(format!("--admin has no effect, because auth_strategy is {other}; leave one of them out"));
        }
        "noauth" => plan.notes.push(
            "auth_strategy is noauth, so every user of this host can do everything. Remove that setting and repeat \
             `apelora setup` to get accounts."
                .to_owned(),
        ),
        _ => {}
    }
    let map = host.map_file();
    if map.starts_with(host.installation.file("")) && !host.files.contains_key(&map) {
        if host.settings.get("bmc_map").is_some() {
            return Err(format!(
                "the BMC map {} is missing; restore it, or remove the setting bmc_map",
                map.display()
            ));
        }
        let file = StoredFile { content: EMPTY_MAP.into(), readers: Readers::Worker };
        plan.steps.push(Step::Write { path: map.clone(), file });
    }
    add("bmc_map", json!(map.to_string_lossy()));
    if let Some(own) = cluster.own.as_ref().filter(|own| **own != host.name) {
        add("host", json!(own));
    }
    if !values.is_empty() {
        plan.steps.push(Step::Set(values));
    }
    plan_database(&mut plan, host, cluster, database)?;
    if host.is_live() {
        plan.notes.extend(host.settings.get("bmc_map").is_none().then(|| NO_DRY_RUN.to_owned()));
    } else if !host.services.is_worker_used || !plan.steps.is_empty() {
        plan.steps.push(Step::Disable);
    }
    let needs_restart = !plan.steps.is_empty();
    Ok(finish(plan, host, needs_restart))
}

/// Adds the last steps and notes, which are the same for every host.
pub(super) fn finish(mut plan: Plan, host: &Host, needs_restart: bool) -> Plan {
    let lacks_database = host.uses_galera() && !host.services.is_mariadb_active;
    if needs_restart || lacks_database || host.unfinished.is_some() || !host.services.are_running {
        plan.steps.push(Step::StartServices);
    }
    if host.services.has_dry_run_flag {
        plan.notes.push(
            "The worker of this host is started with --dry-run, so `apelora enable` will not reach it. Remove the flag \
             with `systemctl edit apelora-worker` after this setup, and restart the worker."
                .to_owned(),
        );
    }
    plan
}

/// Adds the steps for the database.
fn plan_database(
    plan: &mut Plan,
    host: &Host,
    cluster: &Cluster,
    wish: Option<Database>,
) -> Result<(), String> {
    let named = host.database_url();
    let moving_from = host.unfinished.as_ref().and_then(|unfinished| unfinished.moving_from.clone());
    let is_chosen = !is_sqlite(&named) || host.settings.variable(DATABASE_URL).is_some();
    let wish = match wish {
        None if !is_chosen => replicas(cluster)?.map(Database::Replicated),
        wish => wish,
    };
    let origin = moving_from.clone().unwrap_or_else(|| named.clone());
    let source = moving_from.or_else(|| host.has_sqlite_data.then(|| named.clone()));
    let stop = (host.services.are_used || source.is_some())
        .then(|| Step::StopServices { moving_from: source.clone() });
    let check_movable = || {
        if is_sqlite(&origin) {
            return Ok(());
        }
        Err(format!(
            "this host uses {}, and other hosts may do so too. They must all change at once, so setup leaves it: see \
             'Move to another database' in databases.md",
            without_password(&origin)
        ))
    };
    let target = match wish {
        Some(Database::Replicated(hosts)) => {
            check_replicas(&hosts)?;
            match host.galera.as_deref().map(galera_hosts) {
                None => {
                    check_movable()?;
                    plan.steps.extend((!host.has_mariadb).then_some(Step::InstallMariadb));
                    plan.steps.extend(stop);
                    plan.steps.push(Step::CreateGalera(hosts));
                }
                Some(_) if is_sqlite(&named) => return Err(UNNAMED_DATABASE.to_owned()),
                Some(old) if old.len() == hosts.len() && old.iter().all(|old| hosts.contains(old)) => {}
                Some(old) => {
                    return Err(format!(
                        "the database is replicated on {} already; leave --hosts out. `apelora host` changes its hosts",
                        list(old)
                    ));
                }
            }
            None
        }
        Some(Database::Url(url)) if url != named => {
            check_movable()?;
            plan.steps.push(Step::PrepareDatabase(url.clone()));
            plan.steps.extend(stop);
            plan.steps.push(Step::UseDatabase(url.clone()));
            Some(url)
        }
        // The variable records the choice, so that a later run without the flag keeps it.
        Some(Database::Url(url)) if !is_chosen => {
            plan.steps.push(Step::UseDatabase(url));
            Some(named)
        }
        _ => Some(named),
    };
    plan.steps.extend(source.filter(|source| Some(source) != target.as_ref()).map(Step::CopyData));
    if target.as_deref().is_some_and(is_sqlite) {
        plan.notes.push(
            "The database is a file on this host: no other host can join, and while this one is down, so is Apelora. \
             --hosts or --database-url changes that, also later."
                .to_owned(),
        );
    }
    Ok(())
}

pub(super) fn check_replicas(hosts: &[Ipv4Addr]) -> Result<(), String> {
    if ![3, 5].contains(&hosts.len()) || hosts.iter().enumerate().any(|(i, host)| hosts[..i].contains(host)) {
        return Err("--hosts needs three or five different addresses, one of them this host's".to_owned());
    }
    Ok(())
}

/// Chooses the members for the replicated database: this one, then Online ones in other failure domains.
pub(super) fn replicas(cluster: &Cluster) -> Result<Option<Vec<Ipv4Addr>>, String> {
    let (mut chosen, mut others): (Vec<&Server>, Vec<_>) =
        cluster.servers.iter().partition(|server| Some(&server.name) == cluster.own.as_ref());
    if chosen.is_empty() || others.len() < 2 {
        return Ok(None);
    }
    for _ in 0..if others.len() < 4 { 2 } else { 4 } {
        others.sort_by_key(|server| {
            let neighbours =
                chosen.iter().filter(|other| other.failure_domain == server.failure_domain).count();
            (server.status != "Online", neighbours, server.name.clone())
        });
        chosen.push(others.remove(0));
    }
    let address = |server: &&Server| {
        server.address.ok_or_else(|| {
            format!(
                "the replicated database needs IPv4, and no such address of {} is known; name the addresses with --hosts \
                 A,B,C, or another database with --database-url",
                server.name
            )
        })
    };
    chosen.iter().map(address).collect::<Result<_, _>>().map(Some)
}

/// Says what the cluster is, and what about it will limit the protection.
pub(super) fn describe(cluster: &Cluster) -> Vec<String> {
    if cluster.servers.is_empty() {
        return Vec::new();
    }
    let names = list(cluster.servers.iter().map(|server| &server.name));
    // A member whose daemon is stopped has only its name to go by.
    let named = cluster.servers.iter().map(|server| &server.name).find(|name| **name == cluster.host_name);
    let own = cluster.own.as_ref().or(named).map_or("outside it", String::as_str);
    let (product, client) = (cluster.product.name(), cluster.product.command());
    let kind = if cluster.product.is_incus() { "" } else { "LXD " };
    let mut lines = vec![format!("The {kind}cluster has {names}. This host is {own}.")];
    lines.extend((cluster.product == Product::OldLxd).then(|| OLD_LXD_LIMITS.to_owned()));
    let absent = cluster.servers.iter().filter(|server| server.status != "Online");
    lines.extend(absent.map(|server| format!("{} is {}.", server.name, server.status)));
    if cluster.servers.len() < 3 {
        lines.push(format!(
            "With fewer than three members, {product} itself can stop working when one fails."
        ));
    }
    if !cluster.acme_domains.is_empty() {
        lines.push(format!(
            "{product} renews its certificate for {} by ACME. The workers follow that by themselves.",
            list(&cluster.acme_domains)
        ));
    }
    if cluster.is_pin_outdated {
        lines.push(
            "The cluster's certificate is not the pinned one. This command pins it, also on the hosts that share \
             this one's configuration. If `apelora status` then names the certificate for another, run it there too."
                .to_owned(),
        );
    }
    if cluster.is_healing_on {
        lines.push(format!(
            "The cluster's own healing is on. It restarts instances without proof, so Apelora will not act beside it. \
             Before `apelora enable`, run `{client} config unset cluster.healing_threshold`."
        ));
    }
    lines
}
