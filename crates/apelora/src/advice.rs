//! Builds the commands that errors advise from this process's own command line.

use apelora_status::foreign_text::shell_quote;

/// The options that decide which server or account file a command reaches.
const CONNECTION_OPTIONS: [&str; 5] =
    ["--config", "--endpoint", "--ca-file", "--plain-http", "--http-basic-user-file"];

/// Returns this command line with `option`, such as `--force` or `--ref TICKET`, in place of an earlier value.
///
/// Use it only for commands whose arguments cannot contain a secret.
pub(crate) fn repeated_with(option: &str) -> String {
    let name = option.split(' ').next().unwrap_or(option);
    let (_, others) = partition(|word| word == name || CONNECTION_OPTIONS.contains(&word));
    format!("apelora {} {option}", others.join(" "))
}

/// Adds this process's connection options to `command`, so that it reaches the same server.
pub(crate) fn for_same_server(command: &str) -> String {
    let is_needed = |word: &str| {
        // `apelora login URL` names its server itself.
        let is_named = word == "--endpoint" && command.starts_with("apelora login ");
        CONNECTION_OPTIONS.contains(&word) && !is_named && crate::cli::has_option(command, word)
    };
    [vec![command.to_owned()], partition(is_needed).0].concat().join(" ")
}

/// Splits the quoted arguments into the selected options, each of which takes a value, and the rest.
fn partition(is_selected: impl Fn(&str) -> bool) -> (Vec<String>, Vec<String>) {
    let (mut selected, mut others) = (Vec::new(), Vec::new());
    let mut arguments = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    while let Some(word) = arguments.next() {
        match word.split_once('=') {
            Some((name, _)) if is_selected(name) => selected.push(quote(&word)),
            None if is_selected(&word) => {
                selected.extend([word].into_iter().chain(arguments.next().map(shell_quote)));
            }
            _ => others.push(quote(&word)),
        }
    }
    (selected, others)
}

/// Quotes an argument if a shell would interpret it. Unlike a value, it may begin with a dash.
fn quote(word: &str) -> String {
    let is_plain =
        !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:=+,".contains(c));
    if is_plain { word.to_owned() } else { shell_quote(word) }
}
