//! Says how two configurations differ. It names parts, and never gives a value.

use std::collections::{BTreeMap, BTreeSet};

use apelora_fencing_config::parse_bmc_map;
use apelora_lease::{Phase, Roster};
use apelora_server::user_file;
use apelora_sharing::{Host, Items, Key, Role, edits_between};

use crate::config::Installation;
use crate::local::settings::Settings;
use crate::local::snapshot::{content, file_key};

/// Returns one phrase for each difference, such as "removes the account ada".
pub fn describe(installation: &Installation, before: &Items, after: &Items) -> Vec<String> {
    let named = |setting| {
        [after, before].into_iter().find_map(|items| file_key(installation, &Settings::of(items), setting))
    };
    let (users, map) = (named("http_basic_user_file"), named("bmc_map"));
    let mut phrases = Vec::new();
    for key in edits_between(before, after).into_keys() {
        let within = |parse: fn(&[u8]) -> Option<BTreeMap<String, String>>| {
            let [old, new] = [before, after]
                .map(|items| content(items, &key).map_or(Some(BTreeMap::new()), |it| parse(&it)));
            old.zip(new).map(|(old, new)| compare(&old, &new)).unwrap_or_default()
        };
        let role = |items: &Items| serde_json::from_str::<Host>(items.get(&key)?).ok().map(|host| host.role);
        let detailed = match (role(before), role(after)) {
            _ if Some(&key) == users.as_ref() => within(accounts),
            _ if Some(&key) == map.as_ref() => within(bmcs),
            _ if key == Key::NetworkLease => {
                Vec::from_iter(after.get(&key).and_then(|text| network_lease_step(text)))
            }
            (None, Some(Role::Worker)) => vec![format!("adds {key}, with a worker")],
            (Some(Role::Member), Some(Role::Worker)) => vec![format!("gives {key} a worker")],
            (Some(Role::Worker), Some(Role::Member)) => vec![format!("takes the worker from {key}")],
            _ => Vec::new(),
        };
        match detailed.is_empty() {
            true => phrases.push(phrase(before.get(&key), after.get(&key), &key.to_string())),
            false => phrases.extend(detailed),
        }
    }
    phrases
}

fn network_lease_step(roster: &str) -> Option<String> {
    let roster = Roster::parse(roster).ok()?;
    let names = Vec::from_iter(roster.members.iter().map(|member| member.name.as_str())).join(", ");
    Some(match roster.phase {
        Phase::Trial => format!("tries the network lease with {names}"),
        Phase::On => format!("enables the network lease for {names}"),
        Phase::Releasing => format!("asks {names} to release their network leases"),
        Phase::Off => "disables the network lease".to_owned(),
    })
}

fn phrase(before: Option<&String>, after: Option<&String>, what: &str) -> String {
    match (before, after) {
        (None, _) => format!("adds {what}"),
        (_, None) => format!("removes {what}"),
        _ => format!("changes {what}"),
    }
}

fn compare(before: &BTreeMap<String, String>, after: &BTreeMap<String, String>) -> Vec<String> {
    let names: BTreeSet<_> = before.keys().chain(after.keys()).collect();
    let changed = names.into_iter().filter(|name| before.get(*name) != after.get(*name));
    changed.map(|name| phrase(before.get(name), after.get(name), name)).collect()
}

fn accounts(file: &[u8]) -> Option<BTreeMap<String, String>> {
    let accounts = user_file::parse(&apelora_text::decode(file).ok()?).ok()?;
    let lines = |(name, account): (&String, &user_file::Account)| {
        let lines = user_file::with_account("", name, Some((&account.hash, account.role))).ok()?;
        Some((format!("the account {name}"), lines))
    };
    accounts.iter().map(lines).collect()
}

fn bmcs(file: &[u8]) -> Option<BTreeMap<String, String>> {
    let map = parse_bmc_map(file, &[]).ok()?;
    Some(map.iter().map(|(member, entry)| (format!("the BMC of {member}"), entry.digest())).collect())
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::prelude::BASE64_STANDARD;

    use super::*;

    #[test]
    fn accounts_and_passwords_are_named_and_no_value_is_given() {
        let hash = format!("$2y$04${}", ".".repeat(53));
        let items = |users: &str, password: &str| {
            let users = BASE64_STANDARD.encode(users.replace('H', &hash));
            Items::from([
                (Key::Setting("http_basic_user_file".into()), "\"/etc/apelora/users\"".to_owned()),
                (Key::File("users".into()), users),
                (Key::Password("P".into()), password.to_owned()),
            ])
        };
        let describe = |before, after| describe(&Installation::new(&Vec::new()), &before, &after);
        assert_eq!(
            describe(items("ada:H\nleaver:H\n", "old"), items("ada:H\nbob:H\n", "new")),
            ["adds the account bob", "removes the account leaver", "changes the password P"]
        );
        assert_eq!(
            describe(items("ada:H\n", "x"), items("# mine\nada:H\n", "x")),
            ["changes the file users"]
        );
    }

    #[test]
    fn a_step_of_the_network_lease_is_named_without_its_key() {
        let members = [1, 2, 3]
            .map(|n| serde_json::json!({"name": format!("s{n}"), "addresses": [format!("10.0.0.{n}")]}));
        let key = BASE64_STANDARD.encode([7; 32]);
        let roster =
            serde_json::json!({"generation": 1, "phase": "on", "port": 1, "key": key, "members": members});
        let describe = |text| {
            describe(&Installation::new(&Vec::new()), &Items::new(), &[(Key::NetworkLease, text)].into())
        };
        assert_eq!(describe(roster.to_string()), ["enables the network lease for s1, s2, s3"]);
        assert_eq!(describe(key), ["adds the roster of the network lease"]);
    }
}
