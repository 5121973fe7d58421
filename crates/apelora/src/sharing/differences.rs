//! Says how two configurations differ. It names parts, and never gives a value.

use std::collections::{BTreeMap, BTreeSet};

use apelora_fencing::bmc_map::BmcMap;
use apelora_server::user_file;
use apelora_sharing::{Host, Items, Role, edits_between};

use crate::config::Installation;
use crate::local::settings::Settings;
use crate::local::snapshot::{content, file_key};

/// Returns one phrase for each difference, such as "removes the account ada".
pub(crate) fn describe(installation: &Installation, before: &Items, after: &Items) -> Vec<String> {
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
    let map = BmcMap::parse(file, &[]).ok()?;
    Some(map.iter().map(|(member, entry)| (format!("the BMC of {member}"), entry.digest())).collect())
}

#[cfg(test)]
mod tests {
    use apelora_sharing::Key;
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
}
