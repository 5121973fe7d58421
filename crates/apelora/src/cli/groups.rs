//! The first help screen, which groups the commands by task.

use clap::Command;

use crate::table::hanging_indent;

/// The width of the list of commands, in columns.
const WIDTH: usize = 80;
/// The width of the column of names.
const NAME_WIDTH: usize = 15;

/// Each task with its commands.
const GROUPS: [(&str, &[&str]); 8] = [
    (
        "Check the status",
        &["status", "instance", "incident", "availability", "audit", "fence", "settings", "report"],
    ),
    (
        "Configure high availability",
        &["setup", "bmc", "notify", "enable", "disable", "lease", "network-lease"],
    ),
    ("Manage hosts and their shared configuration", &["host", "config"]),
    ("Work on servers", &["member", "hold", "node", "history"]),
    ("Control access", &["login", "logout", "user", "policy", "https"]),
    ("Run the services", &["server", "worker", "agent", "db"]),
    ("Run beside an Ironic", &["adopt", "gateway"]),
    ("Get to know Apelora", &["demo", "version", "completion"]),
];

/// Replaces the list of commands in the help screen of `program`.
pub(super) fn apply(program: Command) -> Command {
    let (header, mut lists) = (*program.get_styles().get_header(), Vec::new());
    for (task, names) in GROUPS {
        let mut list = format!("  {:<NAME_WIDTH$}-- {header}{task}{header:#} --\n", "");
        let commands = names.iter().filter_map(|name| program.find_subcommand(name));
        for command in commands.filter(|command| !command.is_hide_set()) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            list += &hanging_indent(&format!("  {:<NAME_WIDTH$}", command.get_name()), &about, Some(WIDTH));
            list.push('\n');
        }
        lists.push(list);
    }
    // Scripts read the indented lines after `Commands:`, and take a word in the third column for a command.
    let lists = format!("{header}Commands:{header:#}\n{}\n", lists.join("  \n"));
    program.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{lists}{header}Options:{header:#}\n{{options}}{{after-help}}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::parser::command;

    #[test]
    fn the_first_screen_lists_every_command_once_within_80_columns() {
        let screen = command().render_help().to_string();
        let (_, list) = screen.split_once("\nCommands:").unwrap();
        let (list, _) = list.split_once("\n\n").unwrap();
        for command in command().get_subcommands() {
            let name = command.get_name();
            let lines = list.matches(&format!("\n  {name} ")).count();
            assert_eq!(lines, usize::from(!command.is_hide_set()), "add {name} to GROUPS:\n{screen}");
        }
        assert!(screen.contains("   -- Work on servers --\n  member         Show "), "{screen}");
        assert!(screen.lines().all(|line| line.chars().count() <= WIDTH), "{screen}");
    }
}
