//! Refuses a configuration that the services could not use. It would stop them on all hosts at once.

use std::path::{Component, Path};
use std::process::Command;

use apelora_fencing::bmc_map::{BmcMap, SecretName};
use apelora_fencing_config::parse_bmc_map;
use apelora_server::user_file;
use apelora_sharing::{Database, Edits, Host, Items, Key, Role, edits_between};
use apelora_worker::secret::PASSWORDS_FILE;

use super::draft::Scratch;
use super::state::{database_of, is_in_files, new_identity};
use super::{file_check, https, network_lease};
use crate::command_error::CommandError;
use crate::config::{self, Installation};
use crate::local::files::{Files, Readers};
use crate::local::programs;
use crate::local::settings::{NAMES, Settings};
use crate::local::snapshot::{content, file_key, files_left_out, is_local_mariadb, map_file, path_of};

/// Checks what differs between two whole configurations. A fault that `before` has too blocks no other change.
pub(crate) fn check(files: &Files, before: &Items, after: &Items) -> Result<(), CommandError> {
    let (installation, edits) = (&files.installation, edits_between(before, after));
    let settings = settings_after(files.settings()?, &edits, files);
    if let Some(key) = edits.keys().find(|key| !is_allowed(key, after, &settings)) {
        return Err(CommandError::usage(format_args!("{key} cannot be shared; give it another name")));
    }
    let workers = after.values().filter_map(|value| serde_json::from_str::<Host>(value).ok());
    let is_split = match database_of(after) {
        Database::Replicated => !is_local_mariadb(&Settings::of(after)),
        Database::File => workers.filter(|host| host.role == Role::Worker).count() > 1,
        Database::External => false,
    };
    if is_split {
        return Err(CommandError::usage(
            "the hosts would no longer share their database; see 'Move to another database' in databases.md",
        ));
    }
    check_files(installation, &settings, before, after)?;
    file_check::check_change(files, &settings, before, after)?;
    let has_others = before.keys().filter(|key| matches!(key, Key::Host(_))).count() > 1;
    let (lacked, lacks) = (missing_passwords(installation, before), missing_passwords(installation, after));
    // A site whose map lacks a password already may give new ones to the worker in another way.
    let is_refused = |(_, name): &&(String, String)| lacked.is_empty() || has_password(before, name);
    if has_others && let Some((member, name)) = lacks.iter().find(is_refused) {
        return Err(CommandError::usage(format_args!(
            "the BMC of {member} would lack its password {name}. Put that into {PASSWORDS_FILE}, or get the files back with \
             `apelora config revert`"
        )));
    }
    for (key, value) in edits.iter().filter(|(key, _)| has_others && matches!(key, Key::Setting(_))) {
        if let Some(doubt) = value.as_deref().and_then(config::thousands_doubt) {
            return Err(invalid(key, &doubt));
        }
    }
    let known = files_left_out(installation, before);
    let is_missing = |path: &&std::path::PathBuf| !known.contains(path);
    if let Some(path) = files_left_out(installation, after).iter().find(is_missing).filter(|_| has_others) {
        return Err(CommandError::usage(format_args!(
            "{} does not exist, or cannot be shared; put the file into /etc/apelora, and name it by its whole path",
            path.display()
        )));
    }
    let policy = file_key(installation, &settings, "policy_file");
    let needs_loading = |key: &Key| match key {
        Key::File(name) => Some(key) == policy.as_ref() || name.contains("policy.d/"),
        _ => matches!(key, Key::Setting(_) | Key::ServerVariable(_) | Key::WorkerVariable(_) | Key::Https),
    };
    if edits.keys().any(needs_loading) { check_settings(files, &settings, after) } else { Ok(()) }
}

fn invalid(key: &Key, problem: &dyn std::fmt::Display) -> CommandError {
    CommandError::usage(format_args!("{key}: {problem}"))
}

/// Checks the BMC map and the accounts, unless they are as `before`.
pub fn check_files(
    installation: &Installation,
    settings: &Settings,
    before: &Items,
    after: &Items,
) -> Result<(), CommandError> {
    let changed = |setting| {
        let is_newly_named = Settings::of(before).get(setting) != Settings::of(after).get(setting);
        let key = file_key(installation, settings, setting)
            .filter(|key| is_newly_named || before.get(key) != after.get(key))?;
        Some((content(after, &key)?, key))
    };
    if let Some((map, key)) = changed("bmc_map") {
        parse_bmc_map(&map, &[]).map_err(|problem| invalid(&key, &problem))?;
    }
    if let Some((users, key)) = changed("http_basic_user_file") {
        let text = apelora_text::decode(&users).map_err(|problem| invalid(&key, &problem))?;
        if user_file::parse(&text).map_err(|problem| invalid(&key, &problem))?.is_empty() {
            return Err(invalid(&key, &"it has no account"));
        }
    }
    Ok(())
}

fn has_password(items: &Items, name: &str) -> bool {
    [Key::Password, Key::WorkerVariable].iter().any(|key| items.contains_key(&key(name.to_owned())))
}

/// Finds the members of the BMC map whose passwords are not among `items`, each with that password's name.
pub fn missing_passwords(installation: &Installation, items: &Items) -> Vec<(String, String)> {
    let map = map_file(installation, items).and_then(|(_, map)| parse_bmc_map(&map, &[]).ok());
    let needed = map.iter().flat_map(BmcMap::iter).flat_map(|(member, entry)| {
        entry.secrets().map(|name| (member.to_string(), name.as_str().to_owned()))
    });
    needed.filter(|(_, name)| !has_password(items, name)).collect()
}

/// Returns this host's settings as they are after `edits`.
pub(super) fn settings_after(mut settings: Settings, edits: &Edits, files: &Files) -> Settings {
    edits.iter().for_each(|(key, value)| settings.put(key, value.as_deref()));
    if let Some(value) = edits.get(&Key::Https) {
        https::set(&mut settings, value.is_some(), &files.installation);
    }
    settings
}

/// Whether each host would read the part back as it is.
fn is_allowed(key: &Key, items: &Items, settings: &Settings) -> bool {
    match key {
        Key::File(name) => {
            Path::new(name).components().all(|part| matches!(part, Component::Normal(_)))
                && !NAMES.contains(&name.as_str())
                && name != network_lease::FILE
                && name != super::install::HEAD_FILE
        }
        Key::Password(name) => SecretName::new(name).is_some() || !items.contains_key(key),
        _ => !is_in_files(key) || settings.items().get(key) == items.get(key),
    }
}

/// Loads settings as the services will, with the files among `items`. Neither need be in place yet.
pub fn check_settings(files: &Files, settings: &Settings, items: &Items) -> Result<(), CommandError> {
    let (scratch, installation) = (Scratch::new(files)?, &files.installation);
    let mut copies: Vec<_> = items
        .keys()
        .filter_map(|key| match key {
            Key::File(name) => Some((name.as_str(), content(items, key)?)),
            _ => None,
        })
        .collect();
    if items.contains_key(&Key::Https) {
        copies.push((https::SERVER_FILE, new_identity()?.into_bytes()));
    }
    let mut settings = settings.clone();
    for setting in config::file_settings() {
        let path = path_of(installation, &settings, setting);
        if let Some((name, _)) = copies.iter().find(|(name, _)| path == Some(installation.file(name))) {
            settings.set(setting, &scratch.path(name).to_string_lossy().into());
        }
    }
    for (name, content) in copies.into_iter().chain([(NAMES[0], settings.toml.clone().into_bytes())]) {
        files.write(&scratch.path(name), &content, Readers::Nobody)?;
    }
    let invalid = |problem: &str| {
        CommandError::usage(
            problem.replace(&*scratch.path("").to_string_lossy(), &installation.file("").to_string_lossy()),
        )
    };
    let toml = scratch.path(NAMES[0]);
    settings.check_services(&toml).map_err(|error| invalid(&error.to_string()))?;
    if settings.get("policy_file").is_some_and(|path| !path.starts_with("/run/credentials/")) {
        let checked = Command::new(programs::own_program()?)
            .args(["policy", "check", "--config"])
            .arg(toml)
            .output()?;
        if !checked.status.success() {
            return Err(invalid(
                String::from_utf8_lossy(&checked.stderr).trim().trim_start_matches("apelora: "),
            ));
        }
    }
    Ok(())
}
