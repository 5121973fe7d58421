//! `apelora login` and `apelora logout`.

use std::io::{self, IsTerminal as _};
use std::path::{PathBuf, absolute};

use apelora_client::{Auth, Client, ClientConfig, ClientError, DEFAULT_ENDPOINT, NodeSearch, Refusal, Trust};
use serde_json::json;

use super::api_client::print_result;
use crate::cli::LoginArgs;
use crate::command_error::CommandError;
use crate::config::{EnvVars, SavedAccount, SavedLogin, openstack_env};
use crate::output::{Format, print_message};
use crate::prompt;
use crate::system::single_thread_runtime;

/// Tries the account at the server, and stores it only if it works.
pub(super) fn log_in(args: LoginArgs, environment: EnvVars) -> Result<(), CommandError> {
    let path = login_file(&environment)?;
    let variables = openstack_env(&environment)?;
    let has_other_account = !matches!(variables.auth, Auth::None);
    // A login that cannot be read is about to be replaced.
    let last = SavedLogin::read(&environment).ok().flatten();
    let (settings, _) = args.client.config.load(environment)?;
    let mut config = settings.into_config(variables);
    config.endpoint = args.url.or(config.endpoint);
    if let Some(last) = last {
        config = last.complete(config);
    }
    let endpoint = config.endpoint.get_or_insert_with(|| DEFAULT_ENDPOINT.to_owned()).clone();

    let account = if accepts(&config, Auth::None)? { None } else { Some(ask_account(args.user)?) };
    if let Some(account) = &account
        && !accepts(&config, account.auth())?
    {
        return Err(CommandError::escaped(format_args!(
            "{endpoint} does not accept {} with this password, so nothing was stored; check both, or if the server \
             uses Keystone, set the OS_* variables instead",
            account.user
        )));
    }
    let user = account.as_ref().map(|account| account.user.clone());
    let ca_file = if let Trust::CaFile(file) = &config.trust { Some(absolute(file)?) } else { None };
    let login =
        SavedLogin { endpoint: endpoint.clone(), account, ca_file, plain_http: config.plain_http, pin: None };
    login.write(&path).map_err(|error| CommandError::escaped(format_args!("{}: {error}", path.display())))?;

    if has_other_account {
        print_message(
            "The OS_* variables of this shell name an account too. They count until you unset them.",
        );
    }
    let who =
        user.as_ref().map_or_else(|| ", which needs no account".to_owned(), |user| format!(" as {user}"));
    let sentence = format!("Logged in to {endpoint}{who}. This is stored in {}.", path.display());
    print_result(
        args.client.output.format,
        &sentence,
        &json!({"endpoint": endpoint, "user": user, "file": path}),
    )
}

pub(super) fn log_out(format: Format, environment: &EnvVars) -> Result<(), CommandError> {
    let path = login_file(environment)?;
    let (removed, sentence) = match std::fs::remove_file(&path) {
        Ok(()) => (true, format!("Logged out. {} is deleted.", path.display())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => (false, "You are not logged in.".to_owned()),
        Err(error) => return Err(CommandError::escaped(format_args!("{}: {error}", path.display()))),
    };
    print_result(format, &sentence, &json!({"removed": removed}))
}

fn login_file(environment: &EnvVars) -> Result<PathBuf, CommandError> {
    SavedLogin::path(environment)
        .ok_or_else(|| CommandError::usage("there is no place for the login; set HOME or XDG_CONFIG_HOME"))
}

fn ask_account(user: Option<String>) -> Result<SavedAccount, CommandError> {
    let user = match user {
        Some(user) => user,
        None if io::stdin().is_terminal() => prompt::ask("User:")?.trim().to_owned(),
        None => return Err(CommandError::usage("standard input is not a terminal; give --user NAME")),
    };
    Ok(SavedAccount { user, password: prompt::secret("Password")? })
}

/// Whether the server lets a caller in who authenticates with `auth`.
fn accepts(config: &ClientConfig, auth: Auth) -> Result<bool, CommandError> {
    let client = Client::new(ClientConfig { auth, ..config.clone() })?;
    // Every release has this list, Ironic too, and the filter keeps it short.
    let search = NodeSearch {
        fault: Some("power failure".to_owned()),
        fields: vec!["uuid".to_owned()],
        ..NodeSearch::default()
    };
    match single_thread_runtime()?.block_on(client.nodes(&search)) {
        Ok(_) | Err(ClientError::Refused(Refusal { status: 403, .. })) => Ok(true),
        Err(ClientError::Refused(Refusal { status: 401, .. })) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
