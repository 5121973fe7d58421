//! Shell completion. The script of `apelora completion` calls this binary for the candidates.

use std::time::Duration;

use apelora_client::{Client, ClientConfig, ClientError, NodeSearch, RetryPolicy};
use apelora_maintenance::entry_types::{self, TYPES};
use clap::{Arg, Command, ValueHint};
use clap_complete::env::Shells;
use clap_complete::{ArgValueCandidates, CompleteEnv, CompletionCandidate, Shell};

use crate::cli;
use crate::command_error::CommandError;
use crate::config::{self, ClientSettings, ClientUser, Sources};
use crate::output::print_raw;
use crate::system::{self, single_thread_runtime};

/// The variable with which the script asks for candidates. Without its underscore, it would be taken for a setting.
const VARIABLE: &str = "_APELORA_COMPLETE";
/// How long a user waits for the server after pressing Tab.
const TIMEOUT: Duration = Duration::from_secs(1);
/// zsh runs an installed file on the first Tab, so the file must also call the function that it registers.
const ZSH_AUTOLOAD: &str = "\nif [[ $funcstack[1] == _apelora ]]; then $_comps[apelora] \"$@\"; fi\n";
/// The start of the function in clap's script for bash.
const BASH_FUNCTION: &str = "_clap_complete_apelora() {\n";
/// Undoes bash's splitting at `=` and `:`, after which clap would take the pieces of a value for further arguments.
const BASH_JOIN_WORDS: &str = r#"    local joined=() cursor index word previous=
    for index in "${!COMP_WORDS[@]}"; do
        word=${COMP_WORDS[index]}
        if [[ $word == = && $previous == --* ]]; then
            [[ $index != "$COMP_CWORD" ]] || joined+=("")
            word=
        elif [[ $word == [=:] || $previous == [=:] ]]; then
            joined[${#joined[@]} - 1]+=$word
        else
            joined+=("$word")
        fi
        [[ $index != "$COMP_CWORD" ]] || cursor=$((${#joined[@]} - 1))
        previous=$word
    done
    local COMP_WORDS=("${joined[@]}") COMP_CWORD=$cursor
"#;

pub(super) fn print(shell: Shell) -> Result<(), CommandError> {
    print_raw(&script(shell)?)
}

/// Returns the script that registers the completion in `shell`.
pub(super) fn script(shell: Shell) -> Result<String, CommandError> {
    let shells = Shells::builtins();
    let completer = shells
        .completer(&shell.to_string())
        .ok_or_else(|| CommandError::Failed(format!("there is no completion for {shell}")))?;
    let mut script = Vec::new();
    completer.write_registration(VARIABLE, "apelora", "apelora", "apelora", &mut script)?;
    let script = String::from_utf8_lossy(&script);
    Ok(match shell {
        Shell::Bash => script.replacen(BASH_FUNCTION, &format!("{BASH_FUNCTION}{BASH_JOIN_WORDS}"), 1),
        Shell::Zsh => format!("{script}{ZSH_AUTOLOAD}"),
        _ => script.into_owned(),
    })
}

/// If a shell has started this process for a completion, prints the candidates and exits.
pub(crate) fn answer_shell() {
    CompleteEnv::with_factory(|| with_candidates(cli::public_command(), "")).var(VARIABLE).complete();
}

/// Adds the candidates to the arguments of the command at `path`, and of all commands below it.
fn with_candidates(command: Command, path: &str) -> Command {
    command.mut_args(|arg| complete_arg(arg, path)).mut_subcommands(|below| {
        let path = format!("{path} {}", below.get_name());
        with_candidates(below, path.trim_start())
    })
}

fn complete_arg(arg: Arg, path: &str) -> Arg {
    let placeholder = arg.get_value_names().and_then(<[_]>::first).map(ToString::to_string);
    let names: fn() -> Vec<String> = match (arg.get_id().as_str(), placeholder.as_deref()) {
        ("member" | "members" | "incident", _) => members,
        ("node" | "nodes", _) => nodes,
        ("entry_type", _) if path.ends_with(" add") => {
            || entry_types::assertable().map(|it| it.name.to_owned()).collect()
        }
        ("entry_type", _) => || TYPES.iter().map(|it| it.name.to_owned()).collect(),
        ("name", _) if matches!(path, "config set" | "config unset") => {
            || config::setting_names().map(str::to_owned).collect()
        }
        (_, Some("FILE" | "DIR")) => return arg.value_hint(ValueHint::AnyPath),
        _ => return arg,
    };
    arg.add(ArgValueCandidates::new(move || {
        names().into_iter().filter(|name| is_plain_word(name)).map(CompletionCandidate::new).collect()
    }))
}

/// Whether a shell takes `name` literally. Other users choose names, and bash inserts a candidate without quotes.
fn is_plain_word(name: &str) -> bool {
    !name.starts_with('-') && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

fn members() -> Vec<String> {
    request(async |client| {
        Ok(client.members().await?.members.into_iter().map(|member| member.name).collect())
    })
}

fn nodes() -> Vec<String> {
    let search = NodeSearch { fields: vec!["uuid".to_owned(), "name".to_owned()], ..NodeSearch::default() };
    request(async |client| {
        let nodes = client.nodes(&search).await?;
        Ok(nodes
            .iter()
            .filter_map(|node| node.text("name").or_else(|| node.text("uuid")))
            .map(str::to_owned)
            .collect())
    })
}

/// Reads names from the server. Returns none after any error, and prints nothing.
fn request(read: impl AsyncFnOnce(&Client) -> Result<Vec<String>, ClientError>) -> Vec<String> {
    let (Some(client), Ok(runtime)) = (client(), single_thread_runtime()) else { return Vec::new() };
    let names = runtime.block_on(async { tokio::time::timeout(TIMEOUT, read(&client)).await });
    // A name lookup that hangs must not delay the exit.
    runtime.shutdown_background();
    names.ok().and_then(Result::ok).unwrap_or_default()
}

/// Creates the client that the command being typed would use.
fn client() -> Option<Client> {
    let mut environment = system::environment();
    if let Some(endpoint) = typed_value("--endpoint") {
        environment.retain(|(name, _)| name != "APELORA_ENDPOINT");
        environment.push(("APELORA_ENDPOINT".into(), endpoint.into()));
    }
    let file = typed_value("--config").map(Into::into);
    let sources = Sources { file, environment: environment.clone(), ..Sources::default() };
    let settings = config::load_installed::<ClientSettings>(sources, |_| {}).ok()?.config;
    let config = ClientUser::config_or_cloud(&environment, settings, |_| {}).ok()?;
    let retry = RetryPolicy { max_attempts: 1, ..RetryPolicy::default() };
    Client::new(ClientConfig { retry, ..config }).ok()
}

fn typed_value(option: &str) -> Option<String> {
    let words: Vec<String> = std::env::args_os().filter_map(|word| word.into_string().ok()).collect();
    value_of(option, &words)
}

/// Finds the value of `option` among `words`.
fn value_of(option: &str, words: &[String]) -> Option<String> {
    let attached = words.iter().find_map(|word| word.strip_prefix(option)?.strip_prefix('='));
    let following = || words.iter().skip_while(|word| *word != option).nth(1).map(String::as_str);
    attached.or_else(following).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_found_in_both_spellings() {
        for line in ["--endpoint http://h:1 s", "--endpoint=http://h:1 s"] {
            let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(value_of("--endpoint", &words).as_deref(), Some("http://h:1"), "{line}");
        }
    }

    #[test]
    fn a_name_that_a_shell_would_interpret_is_not_offered() {
        assert!(is_plain_word("rack1-n2.lan"));
        assert!(!["$(id)", "a b", "*", "--all", "a;b"].into_iter().any(is_plain_word));
    }
}
