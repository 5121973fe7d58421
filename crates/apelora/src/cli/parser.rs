//! Parses the command line, with the conventions that all commands share.

use std::ffi::OsString;
use std::path::Path;

use clap::error::{ContextKind, ContextValue};
use clap::{Command, CommandFactory as _, FromArgMatches as _, Parser as _};

use super::{Cli, GaleraCommand, examples, groups};

/// Commands, and other names by which people try to call them.
const ALIASES: [(&str, &str); 4] =
    [("list", "ls"), ("show", "info"), ("check", "test"), ("status", "doctor")];
/// The options whose value is a person's own text.
const TEXT_OPTIONS: [&str; 4] = ["--reason", "--note", "--description", "--text"];
/// How similar an unknown command must be to a known one to count as a typing error, from 0 to 1.
const TYPO_SIMILARITY: f64 = 0.7;
/// The commands that a tip may name, besides groups of commands. None ends a protection, or deletes anything.
const HARMLESS_COMMANDS: [&str; 19] = [
    "add",
    "certificate",
    "check",
    "completion",
    "create",
    "demo",
    "eval",
    "explain",
    "help",
    "hosts",
    "list",
    "login",
    "map",
    "replay",
    "sample",
    "show",
    "status",
    "version",
    "world",
];
/// The options that a tip must not name, because they override a safeguard or widen what a command does.
const RISKY_OPTIONS: [&str; 8] = [
    "--after-failover",
    "--all",
    "--although-it-reads-on",
    "--evacuate",
    "--no-guard",
    "--switch-off",
    "--undo",
    "--yes",
];

/// Returns the definition of the command line.
pub(super) fn command() -> Command {
    groups::apply(with_conventions(Cli::command(), ""))
}

/// Returns the definition without its hidden commands, for manual pages and completions.
pub(crate) fn public_command() -> Command {
    let all = command();
    Command::new("apelora")
        .version(env!("CARGO_PKG_VERSION"))
        .about(all.get_about().cloned().unwrap_or_default())
        .after_help(all.get_after_help().cloned().unwrap_or_default())
        .disable_help_subcommand(true)
        .subcommand_required(true)
        .subcommands(all.get_subcommands().filter(|command| !command.is_hide_set()).cloned())
}

/// Whether `line` runs a command of this program that has `option`, such as `--endpoint`.
pub(crate) fn has_option(line: &str, option: &str) -> bool {
    let (program, mut words) = (Cli::command(), line.strip_prefix("apelora ").unwrap_or_default().split(' '));
    let path = std::iter::successors(Some(&program), |command| command.find_subcommand(words.next()?));
    path.flat_map(Command::get_arguments)
        .filter_map(|arg| arg.get_long())
        .any(|long| option.strip_prefix("--") == Some(long))
}

/// Adds examples, aliases and `-f` to the command at `path` and to all commands below it.
fn with_conventions(mut command: Command, path: &str) -> Command {
    if let Some(examples) = examples::for_command(path, command.has_subcommands()) {
        command = command.after_help(examples);
    }
    if let Some((_, alias)) = ALIASES.iter().find(|(name, _)| *name == command.get_name()) {
        command = command.alias(alias);
    }
    command
        .mut_args(|arg| if arg.get_long() == Some("format") { arg.short('f') } else { arg })
        .mut_subcommands(|below| {
            let path = format!("{path} {}", below.get_name());
            with_conventions(below, path.trim_start())
        })
}

/// Parses a command line that begins with the program's name.
///
/// # Errors
/// Fails on wrong usage, and if the arguments ask for help or for the version.
pub(crate) fn try_parse(arguments: impl Iterator<Item = OsString>) -> Result<Cli, clap::Error> {
    let mut arguments = arguments.peekable();
    if arguments.peek().is_some_and(|program| Path::new(program).ends_with("apelora-galera")) {
        return GaleraCommand::try_parse_from(arguments)
            .map(|command| Cli { command: super::Command::Galera(command) });
    }
    let matches = command()
        .try_get_matches_from(attach_texts(arguments))
        .map_err(suggest_only_for_typos)
        .map_err(suggest_no_risky_option)
        .map_err(hide_logins)?;
    Cli::from_arg_matches(&matches)
}

/// Rewrites `--reason "-5 V"` as `--reason="-5 V"`, which clap accepts.
///
/// clap's `allow_hyphen_values` would also take the option in `--reason --evacuate` as the reason.
fn attach_texts(arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut attached: Vec<OsString> = Vec::new();
    for argument in arguments {
        match attached.last_mut() {
            Some(option)
                if TEXT_OPTIONS.iter().any(|name| option == name)
                    && argument.to_str().is_some_and(is_text_with_dash) =>
            {
                option.push("=");
                option.push(argument);
            }
            _ => attached.push(argument),
        }
    }
    attached
}

/// Whether `argument` begins with a dash, but cannot be the name of an option.
fn is_text_with_dash(argument: &str) -> bool {
    let name = argument.split('=').next().unwrap_or_default();
    name.starts_with('-')
        && (name.contains(char::is_whitespace)
            || name.trim_start_matches('-').starts_with(|c: char| !c.is_ascii_alphabetic()))
}

/// Removes suggested commands that are risky, or only share some letters with what was typed.
///
/// clap answers `member off` with `confirm-off`, for example. Following such a tip can do harm.
fn suggest_only_for_typos(mut error: clap::Error) -> clap::Error {
    let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidSubcommand).cloned() else {
        return error;
    };
    if let Some(ContextValue::Strings(mut names)) = error.remove(ContextKind::SuggestedSubcommand) {
        names.retain(|name| strsim::normalized_damerau_levenshtein(&typed, name) > TYPO_SIMILARITY);
        let program = command();
        names.retain(|name| HARMLESS_COMMANDS.contains(&name.as_str()) || is_group(&program, name));
        if !names.is_empty() {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(names));
        }
    }
    error
}

/// Whether a command of this name, somewhere below `parent`, only groups other commands.
fn is_group(parent: &Command, name: &str) -> bool {
    let mut groups = parent.get_subcommands().filter(|command| command.has_subcommands());
    groups.any(|group| group.get_name() == name || is_group(group, name))
}

fn suggest_no_risky_option(mut error: clap::Error) -> clap::Error {
    if let Some(ContextValue::String(option)) = error.get(ContextKind::SuggestedArg)
        && RISKY_OPTIONS.contains(&option.as_str())
    {
        error.remove(ContextKind::SuggestedArg);
        // The usage line includes the suggested option.
        error.remove(ContextKind::Usage);
    }
    error
}

/// Shortens a misplaced URL to its scheme if it may contain a password. A service's errors end up in the journal.
fn hide_logins(mut error: clap::Error) -> clap::Error {
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidSubcommand, ContextKind::InvalidValue] {
        if let Some(ContextValue::String(typed)) = error.get(kind)
            && let Some((scheme, rest)) = typed.split_once("://")
            && rest.contains(['@', '='])
        {
            let hidden = format!("{scheme}://…");
            error.insert(kind, ContextValue::String(hidden));
        }
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses the arguments, and returns the result or the error as text.
    fn parsed(arguments: &[&str]) -> Result<String, String> {
        let arguments = ["apelora"].iter().chain(arguments).map(Into::into);
        try_parse(arguments).map(|cli| format!("{cli:?}")).map_err(|error| error.to_string())
    }

    #[test]
    fn familiar_spellings_run_the_same_command() {
        for (familiar, full) in [
            ("member ls -f json", "member list --format json"),
            ("node maintenance ls n1", "node maintenance list n1"),
            ("audit ls -f csv", "audit list --format csv"),
            ("member info s1", "member show s1"),
            ("bmc test", "bmc check"),
            ("doctor", "status"),
        ] {
            let run = |line: &str| parsed(&line.split(' ').collect::<Vec<_>>()).unwrap();
            assert_eq!(run(familiar), run(full));
        }
    }

    #[test]
    fn only_a_typing_error_gets_a_suggestion() {
        for arguments in [&["member", "config"][..], &["bmc", "reset"], &["node", "get"], &["about"]] {
            let error = parsed(arguments).unwrap_err();
            assert!(error.contains("unrecognized subcommand") && !error.contains("similar"), "{error}");
        }
        assert!(parsed(&["member", "lsit"]).unwrap_err().contains("'list'"));
        assert!(parsed(&["members"]).unwrap_err().contains("'member'"));
    }

    #[test]
    fn not_even_a_typing_error_leads_to_something_risky() {
        for (line, risky) in [
            ("member confirm-of s1", "confirm-off"),
            ("member end-boo s1", "end-boot"),
            ("member dimiss s1", "dismiss"),
            ("member work stp s1", "stop"),
            ("bmc trus s1", "trust"),
            ("node delet n1", "delete"),
            ("node maintenance onset n1", "unset"),
            ("db restor", "restore"),
            ("adapt", "adopt"),
            ("disabel", "disable"),
            ("member work stop s1 --switch", "--switch-off"),
            ("member confirm-off s1 --although-it-reads", "--although-it-reads-on"),
            ("node maintenance remove n1 --al", "--all"),
        ] {
            let error = parsed(&line.split(' ').collect::<Vec<_>>()).unwrap_err();
            assert!(!error.contains(risky), "{line}: {error}");
        }
        assert!(parsed(&["member", "wrok"]).unwrap_err().contains("'work'"));
        assert!(parsed(&["status", "--wacth"]).unwrap_err().contains("'--watch'"));
    }

    #[test]
    fn a_reason_may_begin_with_a_dash_but_is_never_an_option() {
        let start = |reason| parsed(&["member", "work", "start", "s1", "--reason", reason]);
        for reason in ["-5 V rail low", "-12V", "-fan broken", "--force did not help", "- a=b"] {
            assert!(start(reason).unwrap().contains(&format!("reason: {reason:?}")), "{reason}");
        }
        for option in ["--evacuate", "--until=2026-11-30 16:00"] {
            assert!(start(option).unwrap_err().contains("--reason"), "{option}");
        }
    }
}
