//! `apelora config`: shows and changes the settings of all hosts.

use std::path::Path;

use apelora_server::user_file;
use apelora_sharing::{Edits, Key, Role, edits_between, with_edits};
use apelora_store::DatabaseUrl;
use serde_json::{Value, json};

use super::setup;
use crate::cli::{ConfigCommand, SetupArgs};
use crate::command_error::CommandError;
use crate::config::{self, EnvVars, Installation, SettingSpec};
use crate::file_update::SIZE_MAX;
use crate::local::files::{Files, Readers, at};
use crate::local::programs;
use crate::local::settings::{DATABASE_URL, NAMES, OWN_SETTINGS, Settings, variable_name};
use crate::local::snapshot::{Snapshot, path_of};
use crate::output::{Format, print, print_line, print_message};
use crate::printable::printable;
use crate::prompt;
use crate::sharing::check::check_settings;
use crate::sharing::differences::describe;
use crate::sharing::file_check::check_named_files;
use crate::sharing::install::{Install, readers_of};
use crate::sharing::link::Agents;
use crate::sharing::protocol::Change;
use crate::sharing::state::{State, is_in_files};
use crate::sharing::undo::number_before;

const MACHINE_ACCOUNTS: &str = "machine_accounts";

pub(super) fn run(command: ConfigCommand, environment: &EnvVars) -> Result<(), CommandError> {
    let files = Files::open(Installation::new(environment))?;
    match command {
        ConfigCommand::Show(output) => show(&files, output.format),
        ConfigCommand::Set { name, value } => {
            let setting = config::setting(&name)?;
            let value = if value == "-" { prompt::only_line("VALUE", Path::new("-"))? } else { value };
            set(&files, setting, Some(&value))?;
            if setting.name == MACHINE_ACCOUNTS {
                warn_about_missing_accounts(&files, setting, &value);
            }
            Ok(())
        }
        ConfigCommand::Unset { name } => set(&files, config::setting(&name)?, None),
        ConfigCommand::Apply { yes } => apply(&files, yes),
        ConfigCommand::Revert { yes } => revert(&files, yes),
        ConfigCommand::Undo { to, yes } => undo(&files, to, yes),
        ConfigCommand::Share { address, yes } => {
            setup::share(&SetupArgs { yes, address, ..SetupArgs::default() }, environment)
        }
    }
}

fn show(files: &Files, format: Format) -> Result<(), CommandError> {
    let (joined, local) = State(files).with_files()?;
    let items = joined.version.items();
    let visible = |key: &Key, value: &'_ String| match key {
        Key::Setting(name) => {
            config::setting(name).is_ok_and(|setting| !setting.is_secret()).then(|| value.clone())
        }
        Key::DatabaseHosts => Some(value.clone()),
        _ => None,
    };
    let parts: Vec<_> =
        items.iter().map(|(key, value)| (key, visible(key, value), joined.version.changed_in(key))).collect();
    let edited = with_edits(items, &joined.edits(&local.items()?));
    let edits = describe(&files.installation, items, &edited);
    let mut lines = vec![format!(
        "{} uses version {} of the shared configuration. It has:",
        joined.name, joined.version.number
    )];
    lines.extend(parts.iter().map(|(key, value, changed)| {
        format!(
            "  {key}{} (since version {changed})",
            value.as_ref().map(|value| format!(" = {value}")).unwrap_or_default()
        )
    }));
    let kept = State(files).earlier_numbers();
    let numbers = kept.iter().map(u64::to_string).reduce(|all, number| format!("{all}, {number}"));
    lines
        .extend(numbers.map(|all| format!("For `apelora config undo`, this host keeps the versions {all}.")));
    lines.extend((!edits.is_empty()).then(|| format!("An edit of this host's files {}.", edits.join("; "))));
    let text: Vec<_> = lines.iter().map(|line| printable(line)).collect();
    let parts: Vec<_> = parts
        .iter()
        .map(|(key, value, changed)| json!({"key": key, "value": value, "since": changed}))
        .collect();
    print(
        format,
        &text.join("\n"),
        &json!({"host": joined.name, "version": joined.version.number, "parts": parts, "edits": edits, "kept": kept}),
    )
}

fn set(files: &Files, setting: &SettingSpec, value: Option<&str>) -> Result<(), CommandError> {
    let name = setting.name;
    let change = |before: &Snapshot| {
        let mut after = before.clone();
        after.settings.unset(name);
        match value {
            // Only root may read the environment files.
            Some(value) if setting.is_secret() => after.settings.set_variable(name, Some(value)),
            Some(value) => after.settings.set(name, &Value::from(value)),
            None => {}
        }
        after
    };
    let is_shared =
        !OWN_SETTINGS.contains(&name) && State(files).joined()?.is_some_and(|joined| !joined.is_alone());
    if is_shared {
        Agents::refresh_own(files)?;
        let (joined, before) = State(files).with_files()?;
        let after = change(&before);
        let shown = |local: &Snapshot| {
            DatabaseUrl::parse(&local.settings.database_url()).ok().map(|url| url.to_string())
        };
        if name == DATABASE_URL && (value.is_none() || shown(&before) != shown(&after)) {
            return Err(CommandError::escaped(
                "this command changes only the database's password, on a worker's host: another database would lack all \
                 holds and locks. See 'Move to another database' in databases.md",
            ));
        }
        let after = after.items()?;
        let mut edits = edits_between(&before.items()?, &after);
        // This host may not see the setting, or have the new value as an edit.
        let keys = [
            Key::Setting(name.to_owned()),
            Key::ServerVariable(variable_name(name)),
            Key::WorkerVariable(variable_name(name)),
        ];
        edits.extend(keys.map(|key| (key.clone(), after.get(&key).cloned())));
        return print_line(&Agents::new(files, &joined)?.change(Change::Edits(edits), false)?.sentence());
    }
    let before = Snapshot::read(files)?;
    let after = change(&before).settings;
    if after.values() == before.settings.values() {
        return print_line("Nothing needs to be changed.");
    }
    check_settings(files, &after, &apelora_sharing::Items::new())?;
    check_named_files(files, &after, &apelora_sharing::Items::new(), |setting| setting == name)?;
    files.change_settings(|settings| settings.clone_from(&after))?;
    let edits = Edits::from([(Key::Setting(name.to_owned()), None)]);
    readers_of(&edits, &after, files).into_iter().try_for_each(programs::renew)?;
    print_line(&format!("{name} is changed on this host."))
}

/// A machine account whose name is mistyped keeps the rights of a person.
fn warn_about_missing_accounts(files: &Files, setting: &SettingSpec, value: &str) {
    let file = files.settings().ok().and_then(|it| path_of(&files.installation, &it, "http_basic_user_file"));
    let text = file.and_then(|file| apelora_text::read_file(&file, SIZE_MAX).ok());
    let Some(accounts) = text.and_then(|text| user_file::parse(&text).ok()) else { return };
    let names = config::usual_spelling(setting, value);
    for name in
        names.split(',').map(str::trim).filter(|name| !name.is_empty() && !accounts.contains_key(*name))
    {
        print_message(&printable(&format!(
            "warning: no account is called '{name}'; separate several names with commas"
        )));
    }
}

/// Returns this host's edits after the person has confirmed them; `None` if there are none.
fn confirmed_edits(
    files: &Files,
    verb: &str,
    is_confirmed: bool,
) -> Result<Option<(crate::sharing::state::Joined, Edits)>, CommandError> {
    Agents::refresh_own(files)?;
    let (joined, local) = State(files).with_files()?;
    let edits = joined.edits(&local.items()?);
    if edits.is_empty() {
        return print_line("The files have no edit of a shared part.").map(|()| None);
    }
    let edited = with_edits(joined.version.items(), &edits);
    print_line(&format!(
        "{verb} the edit, which {}.",
        describe(&files.installation, joined.version.items(), &edited).join("; ")
    ))?;
    setup::confirm(is_confirmed).map(|()| Some((joined, edits)))
}

fn apply(files: &Files, is_confirmed: bool) -> Result<(), CommandError> {
    let Some((joined, edits)) = confirmed_edits(files, "All hosts get", is_confirmed)? else { return Ok(()) };
    print_line(&Agents::new(files, &joined)?.change(Change::Edits(edits.clone()), false)?.sentence())?;
    // A host without a worker does not keep what only the workers get.
    let now = State(files).required()?;
    let unseen =
        edits.keys().filter(|key| now.role() == Some(Role::Member) && !now.version.items().contains_key(key));
    let unseen: Edits = unseen.map(|key| (key.clone(), None)).collect();
    let expected = &with_edits(now.version.items(), &edits);
    Install { joined: &now, edits: &unseen, expected, restarts: false }.run(files).map(drop)
}

fn undo(files: &Files, to: Option<u64>, is_confirmed: bool) -> Result<(), CommandError> {
    Agents::refresh_own(files)?;
    let (state, joined) = (State(files), State(files).required()?);
    let (agents, current) = (Agents::new(files, &joined)?, joined.version.number);
    let changes_of = |number| agents.change(Change::Undo(number), true).map(|trial| trial.changes);
    let before = number_before(&joined.version);
    // A repeat, as after a lost answer, must not bring the wrong change back.
    let repeated = state.latest_undo().filter(|(from, _)| to.is_none() && before == Some(*from));
    if let Some((from, number)) = repeated
        && changes_of(number)?.is_empty()
    {
        return print_line(&format!(
            "The latest change was the return to version {number}. `apelora config undo --to {from}` takes that back."
        ));
    }
    let Some(number) = to.or(before).filter(|number| *number != current) else {
        return print_line("No change needs to be undone.");
    };
    let changes = changes_of(number)?;
    if changes.is_empty() {
        return print_line("Nothing needs to be changed.");
    }
    print_line(&printable(&format!("All hosts return to version {number}, which {}.", changes.join("; "))))?;
    setup::confirm(is_confirmed)?;
    state.set_latest_undo(current, number)?;
    print_line(&agents.change(Change::Undo(number), false)?.sentence())
}

/// Takes the lines out of `apelora.toml` that are no TOML, so that the rest can be compared.
fn mend_syntax(files: &Files, is_confirmed: bool) -> Result<(), CommandError> {
    let path = files.installation.file(NAMES[0]);
    let mut settings = Settings {
        toml: apelora_text::read_file(&path, SIZE_MAX).map_err(at(&path))?,
        ..Settings::default()
    };
    let Err(problem) = settings.check() else { return Ok(()) };
    print_line(&format!("{problem}, or go on: the lines that cannot be read become comments."))?;
    setup::confirm(is_confirmed)?;
    for line in std::mem::take(&mut settings.toml).lines() {
        let start = settings.toml.len();
        settings.toml += &format!("{line}\n");
        if settings.check().is_err() {
            settings.toml.insert_str(start, "# ");
        }
    }
    files.write(&path, settings.toml.as_bytes(), Readers::Services)?;
    print_line(&format!("{} can be read again.", path.display()))
}

fn revert(files: &Files, is_confirmed: bool) -> Result<(), CommandError> {
    State(files).required()?;
    mend_syntax(files, is_confirmed)?;
    let mut keys: Vec<_> = match State(files).with_files()?.1.items() {
        Ok(_) => match confirmed_edits(files, "This undoes", is_confirmed)? {
            Some((_, edits)) => edits.into_keys().collect(),
            None => return Ok(()),
        },
        Err(error) => {
            print_line(&format!("{error}. This writes the passwords anew."))?;
            setup::confirm(is_confirmed)?;
            State(files)
                .required()?
                .version
                .items()
                .keys()
                .filter(|key| matches!(key, Key::Password(_)))
                .cloned()
                .collect()
        }
    };
    keys.retain(is_in_files);
    let joined = State(files).required()?;
    let expected = joined.version.items();
    let edits = keys.into_iter().map(|key| (key.clone(), expected.get(&key).cloned())).collect();
    for copy in (Install { joined: &joined, edits: &edits, expected, restarts: true }).run(files)? {
        print_message(&format!("The edited file is kept as {}.", copy.display()));
    }
    print_line(&format!("This host's files are those of version {} again.", joined.version.number))
}
