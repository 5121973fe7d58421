//! `apelora user`: keeps the user file of `http_basic`.

use std::fs::{self, OpenOptions, Permissions};
use std::io::{self, IsTerminal as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use apelora_server::Role;
use apelora_server::user_file::{self, Account, Accounts, PasswordHash};
use serde::Serialize;
use serde_json::json;

use super::api_client::print_result;

use crate::cli::{UserCommand, UserFileArgs};
use crate::command_error::CommandError;
use crate::config::{CONFIG_FILE_ENV, EnvVars, Installation, SavedLogin, UserOptions};
use crate::file_update::update_file;
use crate::output::{Format, print, print_message, terminal_width};
use crate::prompt;
use crate::sharing::draft::Draft;
use crate::table::{Fit, Table};

/// The permissions of a new user file. The server reads it as a member of its group.
const MODE: u32 = 0o640;

pub(super) fn run(command: UserCommand, environment: EnvVars) -> Result<(), CommandError> {
    match command {
        UserCommand::Add { name, role, file } => UserFile::new(file, environment)?.add(&name, role),
        UserCommand::List(file) => UserFile::new(file, environment)?.list(),
        UserCommand::Role { name, role, file } => UserFile::new(file, environment)?.set_role(&name, role),
        UserCommand::Passwd { name, file } => UserFile::new(file, environment)?.set_password(&name),
        UserCommand::Remove { name, file } => UserFile::new(file, environment)?.remove(&name),
    }
}

/// The user file that a command works on.
struct UserFile {
    options: UserOptions,
    /// The configuration file, which may not exist. The server can read it, so a new user file gets its group.
    config: PathBuf,
    environment: EnvVars,
    format: Format,
}

/// A row of `user list`.
#[derive(Serialize)]
struct Listed<'a> {
    name: &'a str,
    role: &'static str,
    /// False if the file names no role for the account.
    role_is_stated: bool,
    machine: bool,
}

impl UserFile {
    fn new(args: UserFileArgs, environment: EnvVars) -> Result<Self, CommandError> {
        let from_variable = environment.iter().find(|(name, _)| name == CONFIG_FILE_ENV);
        let config = args.config.config.clone().or_else(|| from_variable.map(|(_, path)| path.into()));
        let config = config.unwrap_or_else(|| Installation::new(&environment).file("apelora.toml"));
        let (options, _) = args.config.load(environment.clone())?;
        Ok(Self { options, config, environment, format: args.output.format })
    }

    fn path(&self) -> &Path {
        &self.options.file
    }

    fn add(&self, name: &str, role: Role) -> Result<(), CommandError> {
        user_file::check_new_name(name).map_err(CommandError::usage)?;
        let check_free = |accounts: &Accounts| {
            if accounts.contains_key(name) {
                return Err(self
                    .error(format_args!("{name} exists already; to change its password, run:"))
                    .advising(format_args!(
                        "apelora user passwd {}",
                        apelora_status::foreign_text::shell_quote(name)
                    )));
            }
            Ok(())
        };
        let is_new = !self.path().exists();
        if !is_new {
            check_free(&self.read()?)?;
        }
        let (_, hash) = new_password()?;
        if is_new {
            self.create().map_err(|error| self.error(format_args!("it cannot be created: {error}")))?;
        }
        let spread = self.change(name, |accounts| check_free(accounts).map(|()| Some((hash, role))))?;
        let sentence = format!("Added {name} with the role {role}.");
        self.report(spread, &sentence, &json!({"name": name, "role": role.as_str()}))
    }

    fn set_role(&self, name: &str, role: Role) -> Result<(), CommandError> {
        let spread = self.change(name, |accounts| Ok(Some((self.find(accounts, name)?.hash, role))))?;
        let sentence = format!("{name} has the role {role}.");
        self.report(spread, &sentence, &json!({"name": name, "role": role.as_str()}))
    }

    fn set_password(&self, name: &str) -> Result<(), CommandError> {
        let old = self.find(&self.read()?, name)?.hash;
        let (password, hash) = new_password()?;
        let spread = self.change(name, |accounts| Ok(Some((hash, self.find(accounts, name)?.role))))?;
        self.renew_login(name, &old, password)?;
        self.report(spread, &format!("Changed the password of {name}."), &json!({"name": name}))
    }

    fn remove(&self, name: &str) -> Result<(), CommandError> {
        let spread = self.change(name, |accounts| {
            self.find(accounts, name)?;
            // A running server refuses a file without accounts, and would go on accepting this one.
            if accounts.len() == 1 {
                return Err(self.error(format_args!("{name} is the last account; add another one first")));
            }
            Ok(None)
        })?;
        self.report(spread,
            &format!(
                "Removed {name}. Its holds and power locks stay: `apelora node maintenance list --all-nodes` shows them."
            ),
            &json!({"name": name}),
        )
    }

    fn list(&self) -> Result<(), CommandError> {
        let accounts = self.read()?;
        for (name, account) in &accounts {
            if let Some(warning) = account.role_warning(name) {
                print_message(&format!("warning: {warning}"));
            }
            for line in &account.ignored_lines {
                print_message(&format!(
                    "warning: line {line} has no effect, because the first line of {name} counts; \
                     `apelora user passwd` replaces them by one"
                ));
            }
        }
        let users: Vec<_> = accounts
            .iter()
            .map(|(name, account)| Listed {
                name,
                role: account.role.as_str(),
                role_is_stated: account.is_role_stated,
                machine: self.options.machine_accounts.contains(name),
            })
            .collect();
        let note = |user: &Listed<'_>| {
            let notes = [(!user.role_is_stated, "no role in the file"), (user.machine, "machine account")];
            notes.iter().filter(|(applies, _)| *applies).map(|(_, note)| *note).collect::<Vec<_>>().join(", ")
        };
        let table = Table::new(&users)
            .column("Name", Fit::Full, |user| user.name)
            .column("Role", Fit::Full, |user| user.role)
            .column("Note", Fit::Wrap, note);
        print(self.format, &table.render(terminal_width()), &json!({"users": users}))
    }

    /// Prints the result of a change, and what it means for the other hosts.
    fn report(
        &self,
        spread: Option<String>,
        sentence: &str,
        json: &serde_json::Value,
    ) -> Result<(), CommandError> {
        print_result(self.format, sentence, json)?;
        spread.into_iter().for_each(|text| print_message(&text));
        Ok(())
    }

    /// Gives the caller's stored login the new password, if it has the old one.
    fn renew_login(&self, name: &str, old: &PasswordHash, password: String) -> Result<(), CommandError> {
        // A login that cannot be read does not work now either.
        let (Ok(Some(mut login)), Some(path)) =
            (SavedLogin::read(&self.environment), SavedLogin::path(&self.environment))
        else {
            return Ok(());
        };
        match &mut login.account {
            Some(account) if account.user == name && old.matches(account.password.as_bytes()) => {
                account.password = password;
            }
            _ => return Ok(()),
        }
        login.write(&path).map_err(|error| CommandError::escaped(format_args!("{}: {error}", path.display())))
    }

    fn find(&self, accounts: &Accounts, name: &str) -> Result<Account, CommandError> {
        let missing = || {
            self.error(format_args!("there is no account {name}; see the accounts:"))
                .advising("apelora user list")
        };
        accounts.get(name).cloned().ok_or_else(missing)
    }

    fn read(&self) -> Result<Accounts, CommandError> {
        user_file::read(self.path()).map_err(CommandError::escaped)
    }

    /// Replaces the account `name` by what `decide` returns, under the file's lock. Returns what [`Draft::publish`] says.
    fn change(
        &self,
        name: &str,
        decide: impl FnOnce(&Accounts) -> Result<Option<(PasswordHash, Role)>, CommandError>,
    ) -> Result<Option<String>, CommandError> {
        // This refuses a missing, huge or special file with the server's words.
        self.read()?;
        let mut draft = Draft::open(self.path(), &self.environment)?;
        update_file(&draft.path(), |text| {
            let accounts = user_file::parse(text).map_err(|problem| self.error(problem))?;
            let account = decide(&accounts)?;
            let account = account.as_ref().map(|(hash, role)| (hash, *role));
            user_file::with_account(text, name, account).map_err(|problem| self.error(problem))
        })?;

        let spread = draft.publish()?;

        let may_confirm = |(name, account): (&String, &Account)| {
            account.role == Role::Administrator && !self.options.machine_accounts.contains(name)
        };
        if !self.read()?.iter().any(may_confirm) {
            print_message(
                "No user account is an administrator, so nobody can confirm that a server is off. `apelora user role \
                 NAME administrator` makes one.",
            );
        }
        Ok(spread)
    }

    /// Creates the empty file.
    fn create(&self) -> io::Result<()> {
        let file = match OpenOptions::new().write(true).create_new(true).mode(MODE).open(self.path()) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
            file => file?,
        };
        file.set_permissions(Permissions::from_mode(MODE))?;
        let group = fs::metadata(&self.config).ok().map(|config| config.gid());
        if group.is_none() || fchown(&file, None, group).is_err() {
            let path = self.path().display();
            print_message(&format!(
                "If the server runs as the user apelora, let it read the file: chgrp apelora {path}"
            ));
        }
        Ok(())
    }

    fn error(&self, problem: impl std::fmt::Display) -> CommandError {
        CommandError::escaped(format_args!("{}: {problem}", self.path().display()))
    }
}

/// Reads a new password. A person types it twice.
fn new_password() -> Result<(String, PasswordHash), CommandError> {
    let password = prompt::secret("Password")?;
    let hash = PasswordHash::new(&password).map_err(CommandError::usage)?;
    if io::stdin().is_terminal() && prompt::secret("Password again")? != password {
        return Err(CommandError::Failed("the passwords differ, and nothing was changed".to_owned()));
    }
    Ok((password, hash))
}
