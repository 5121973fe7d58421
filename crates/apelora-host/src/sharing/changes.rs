//! Works out the parts that a change or a join asks for. Nothing here has an effect.

use std::net::SocketAddr;

use apelora_fencing::bmc_map::SecretName;
use apelora_fencing_config::parse_bmc_map;
use apelora_sharing::restore::supersedes;
use apelora_sharing::{Database, Host, HostKey, Items, Key, Role, Roster, Version, Wish, with_edits};
use apelora_status::text::Describe as _;
use apelora_worker::bmc_map::edit;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;

use super::protocol::{Applicant, Change};
use super::state::database_of;
use super::{network_lease, root_login};
use crate::config::Installation;
use crate::local::settings::Settings;
use crate::local::snapshot::map_file;

/// Returns the parts with the applicant among the hosts.
pub(super) fn admitted(
    version: &Version,
    key: HostKey,
    applicant: &Applicant,
    wish: &Wish,
    installation: &Installation,
) -> Result<Items, String> {
    let Applicant { name, addresses, cluster, .. } = applicant;
    let (mut roster, database) = (version.roster(), database_of(version.items()));
    let urls: Vec<_> = roster.hosts.values().filter_map(|host| host.incus_url.as_ref()).collect();
    // A survivor whose Incus waits knows only the addresses from before the restore.
    let is_survivor =
        applicant.installation.as_ref().is_some_and(|own| supersedes(&version.installation, own));
    if !is_survivor
        && !cluster.is_empty()
        && !urls.is_empty()
        && cluster.iter().all(|(_, url)| !urls.contains(&url))
    {
        return Err(format!("{name} is a member of another cluster than the hosts that have joined"));
    }
    if !root_login::is_account_of(&applicant.account, name) {
        return Err(format!("{name} cannot be the name of a host; give it another with the setting host"));
    }
    let own_key = applicant.items.as_ref().and_then(|items| items.get(&Key::DatabaseKey));
    if own_key.is_some_and(|own| Some(own) != version.items().get(&Key::DatabaseKey)) {
        return Err(format!(
            "{name} belongs to another replicated database. If its installation is lost, or was a mistake, run `apelora host leave` on it first"
        ));
    }
    let address =
        addresses.iter().find(|address| roster.database_hosts.contains(address)).or(addresses.first());
    let host = Host {
        address: SocketAddr::new(*address.ok_or("the host has no address; give --address")?, applicant.port),
        key,
        role: Role::Member,
        incus_url: cluster.iter().find(|(member, _)| member == name).map(|(_, url)| url.clone()),
        account: applicant.account.clone(),
    };
    let keeps_worker = applicant.runs_worker && database == Database::External;
    roster.admit(name, host, &Wish { worker: wish.worker || keeps_worker, ..wish.clone() }, database)?;
    let has_left = |old: &&String| !cluster.is_empty() && cluster.iter().all(|(member, _)| member != *old);
    let gone = wish.replaces.as_ref().filter(has_left);
    let mut items = with_roster(version, &roster, &[], installation);
    match gone {
        Some(old) if version.roster().hosts.get(old).is_some_and(|old| old.key == key) => {
            rename_bmc(&mut items, old, name, installation)
        }
        Some(old) => forget_bmc(&mut items, old, installation),
        None => None,
    };
    if let Some(text) = &applicant.network_lease_end {
        let end = apelora_lease::Roster::parse(text).map_err(|problem| problem.describe())?;
        if network_lease::needs_end(network_lease::roster_of(version)?.as_ref(), &end)? {
            items.insert(Key::NetworkLease, text.clone());
        }
    }
    Ok(items)
}

/// Returns the parts that a change wants.
pub(super) fn changed(
    version: &Version,
    change: &Change,
    installation: &Installation,
) -> Result<Items, String> {
    let (mut roster, database) = (version.roster(), database_of(version.items()));
    let gone = match change {
        Change::Edits(edits) => {
            return match edits.keys().find(|key| matches!(key, Key::Host(_) | Key::NetworkLease)) {
                Some(key @ Key::NetworkLease) => {
                    Err(format!("{key} is changed only by `apelora network-lease`"))
                }
                Some(key) => Err(format!("{key} is changed only by `apelora host`")),
                None => Ok(with_edits(version.items(), edits)),
            };
        }
        Change::NetworkLease(text) => {
            let after = apelora_lease::Roster::parse(text).map_err(|problem| problem.describe())?;
            network_lease::check_step(network_lease::roster_of(version)?.as_ref(), &after)?;
            return Ok(with_edits(version.items(), &[(Key::NetworkLease, Some(text.clone()))].into()));
        }
        Change::Undo(_) => return Err("an undo needs a kept version".to_owned()),
        Change::Remove { names, gone } => {
            for name in names {
                // A member that has never joined has only its BMC entry.
                let is_mapped = forget_bmc(&mut version.items().clone(), name, installation).is_some();
                roster
                    .remove(name)
                    .map(drop)
                    .or_else(|unknown| if is_mapped { Ok(()) } else { Err(unknown) })?;
            }
            gone.clone()
        }
        Change::Replace { old, new, is_gone } => {
            if roster.hosts.get(new).is_some_and(|host| host.role == Role::Worker) {
                return Err(format!("{new} runs a worker already"));
            }
            if (if *is_gone { roster.remove(old) } else { roster.demote(old) })? != Role::Worker {
                return Err(format!("{old} runs no worker, so it has no place to give"));
            }
            roster.promote(new, database)?;
            Vec::from_iter(is_gone.then(|| old.clone()))
        }
        Change::Rename { old, new } => return renamed(version, old, new, installation),
        Change::Promote(name) => roster.promote(name, database).map(|()| Vec::new())?,
    };
    Ok(with_roster(version, &roster, &gone, installation))
}

fn renamed(version: &Version, old: &str, new: &str, installation: &Installation) -> Result<Items, String> {
    let (before, mut items) = (version.roster(), version.items().clone());
    let has_bmc = rename_bmc(&mut items, old, new, installation).is_some();
    let mut roster = before.clone();
    match (roster.hosts.remove(old), before.hosts.contains_key(new)) {
        (Some(_), true) => return Err(format!("a host has the name {new} already; see `apelora host list`")),
        (Some(host), false) => {
            let account = root_login::renamed(&host.account, new)
                .ok_or_else(|| format!("{new} cannot be the name of a host"))?;
            roster.hosts.insert(new.to_owned(), Host { account, ..host });
        }
        (None, false) if !has_bmc => return Err(before.unknown(old)),
        // A member that has never joined has only its BMC entry.
        (None, _) => {}
    }
    roster.write(&before, &mut items);
    Ok(items)
}

/// Returns `None` unless only `old` has an entry in the map. Its passwords keep their names.
pub(super) fn rename_bmc(items: &mut Items, old: &str, new: &str, installation: &Installation) -> Option<()> {
    let (key, text) = map_file(installation, items)?;
    let text = edit::with_entry_renamed(&apelora_text::decode(&text).ok()?, old, new)?;
    items.insert(key, BASE64_STANDARD.encode(text)).map(drop)
}

/// Returns the parts with these hosts, and without the BMCs of the members that are `gone`.
fn with_roster(version: &Version, roster: &Roster, gone: &[String], installation: &Installation) -> Items {
    let (before, mut items) = (version.roster(), version.items().clone());
    roster.write(&before, &mut items);
    for name in gone {
        forget_bmc(&mut items, name, installation);
    }
    renew_incus_url(&mut items, &before, roster);
    items
}

/// Puts other members in place of those that were hosts `before`.
pub(super) fn renew_incus_url(items: &mut Items, before: &Roster, roster: &Roster) {
    let key = Key::Setting("incus_url".to_owned());
    if let Some(text) = items.get(&key).and_then(|value| serde_json::from_str::<String>(value).ok()) {
        let urls: Vec<_> = text.split(',').map(str::to_owned).collect();
        items.insert(key, json!(roster.renew_urls(before, &urls).join(",")).to_string());
    }
}

/// Removes a member's entry from the map, with the passwords that no other entry uses. Returns `None` if it has none.
fn forget_bmc(items: &mut Items, member: &str, installation: &Installation) -> Option<()> {
    let (key, text) = map_file(installation, items)?;
    let text = apelora_text::decode(&text).ok()?;
    let map = parse_bmc_map(text.as_bytes(), &[]).ok()?;
    let own = map.get(&member.into())?;
    items.insert(key, BASE64_STANDARD.encode(edit::without_entry(&text, member)?));
    let others =
        || map.iter().filter(|(name, _)| name.as_str() != member).flat_map(|(_, entry)| entry.secrets());
    for secret in own.secrets().filter(|secret| others().all(|other| other != *secret)) {
        items.remove(&Key::Password(secret.as_str().to_owned()));
    }
    Some(())
}

/// Says what it means that hosts lose their workers.
pub(super) fn notes(before: &Version, after: &Version) -> Vec<String> {
    let (old, new) = (before.roster(), after.roster());
    let former = old
        .workers()
        .filter(|(name, host)| new.workers().all(|(other, it)| other != *name && it.key != host.key));
    let is_weakened = new.workers().count() < 3 && new.workers().count() < old.workers().count();
    let warning = is_weakened
        .then(|| "With fewer than three workers' hosts, no further failure is survived.".to_owned());
    former.map(|(name, _)| secrets_of(name, before)).chain(warning).collect()
}

pub(super) fn secrets_of(host: &str, version: &Version) -> String {
    let named = version.items().keys().filter_map(|key| match key {
        Key::Password(name) => Some(name.clone()),
        Key::WorkerVariable(name) if SecretName::new(name).is_some() => Some(name.clone()),
        _ => None,
    });
    let mut known = vec![match named.collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => "no BMC password".to_owned(),
        names => format!("the BMC passwords {names}"),
    }];
    let settings = Settings::of(version.items());
    let others = [
        (settings.get("incus_client_key").is_some(), "the worker's key for Incus"),
        (
            database_of(version.items()) == Database::Replicated,
            "the key of the replicated database (see hosts.md)",
        ),
        (database_of(version.items()) == Database::External, "the database's URL"),
        (settings.get("keystone_password").is_some(), "the password for Keystone"),
        (version.items().contains_key(&Key::Https), "the key for HTTPS"),
    ];
    known.extend(others.into_iter().filter(|(is_known, _)| *is_known).map(|(_, what)| what.to_owned()));
    format!("{host} knew {}. Unless its disks are safe or wiped, change them.", known.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// m1 to m3 run workers, and m4 has joined. The BMCs of m2 and m3 have one password.
    fn site() -> Version {
        let entry = |number: u8, secret: &str| {
            let uuid = format!("4c4c4544-0042-3510-8051-b7c04f4d323{number}");
            json!({"provider": "ipmi", "address": format!("bmc{number}"), "user": "u", "secret": format!("APELORA_BMC_SECRET_{secret}"), "uuid": uuid})
        };
        let map =
            json!({"members": {"m1": entry(1, "A"), "m2": entry(2, "B"), "m3": entry(3, "B")}}).to_string();
        let host = |number: u8| {
            let (address, key) = (([10, 0, 0, number], 7385).into(), HostKey([number; 16]));
            let role = if number < 4 { Role::Worker } else { Role::Member };
            let host =
                Host { address, key, role, incus_url: Some(format!("u{number}")), account: String::new() };
            (Key::Host(format!("m{number}")), json!(host).to_string())
        };
        let items = [
            ("setting/bmc_map", "\"/etc/apelora/bmc.json\""),
            ("setting/incus_url", "\"u1,u2,u3\""),
            ("file/bmc.json", &BASE64_STANDARD.encode(map)),
            ("password/APELORA_BMC_SECRET_A", "hunter2"),
            ("password/APELORA_BMC_SECRET_B", "hunter2"),
            ("database/hosts", "10.0.0.1 10.0.0.2 10.0.0.3"),
            ("database/key", "key"),
        ];
        let items = items.into_iter().map(|(key, value)| (Key::from(key.to_owned()), value.to_owned()));
        Version::first("site".into(), items.chain((1..=4).map(host)).collect(), "k".into())
    }

    #[test]
    fn only_a_member_that_has_left_loses_its_bmc_and_its_own_password() {
        let (site, installation) = (site(), Installation::new(&Vec::new()));
        let remove = |name: &str, is_gone: bool| Change::Remove {
            names: vec![name.into()],
            gone: Vec::from_iter(is_gone.then(|| name.into())),
        };
        let replace = |is_gone| Change::Replace { old: "m1".into(), new: "m4".into(), is_gone };
        for (change, expected) in [
            (
                remove("m1", true),
                &[
                    "removes the BMC of m1",
                    "removes the password APELORA_BMC_SECRET_A",
                    "removes the host m1",
                ][..],
            ),
            (remove("m2", true), &["removes the BMC of m2", "removes the host m2"]),
            (remove("m1", false), &["removes the host m1"]),
            (replace(false), &["takes the worker from the host m1", "gives the host m4 a worker"]),
        ] {
            let after = changed(&site, &change, &installation).unwrap();
            let mut found = crate::sharing::differences::describe(&installation, site.items(), &after);
            assert_eq!(found.pop().unwrap(), "changes the list of the database's hosts");
            found.retain(|phrase| !phrase.ends_with("incus_url"));
            assert_eq!(found, expected);
        }
        let after = changed(&site, &replace(true), &installation).unwrap();
        assert_eq!(after[&Key::DatabaseHosts], "10.0.0.2 10.0.0.3 10.0.0.4");
        assert_eq!(after[&Key::Setting("incus_url".into())], "\"u2,u3,u4\"");
        let notes = notes(&site, &Version::first("site".into(), after, "k".into())).concat();
        assert!(
            notes
                .starts_with("m1 knew the BMC passwords APELORA_BMC_SECRET_A, APELORA_BMC_SECRET_B; the key"),
            "{notes}"
        );
        assert!(changed(&site, &remove("m9", true), &installation).unwrap_err().starts_with("m9 is no host"));
    }
}
