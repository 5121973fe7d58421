//! Generates the sample configuration file from the table of settings.

use super::setting::Preset;
use super::{DatabaseSettings, SETTINGS, SettingSpec};

/// The database URL of an installed package. This is the only setting that the sample does not comment out.
const PACKAGE_DATABASE: &str = "sqlite:///var/lib/apelora/apelora.db";

const HEADER: &str = "\
Settings of `apelora server` and `apelora worker`. Each of them uses only its own settings.

Lines that begin with #KEY show the default, or an example if there is no default. Remove the # to change a setting.
Environment variables (APELORA_KEY, in /etc/apelora/server.env and worker.env) and flags override this file.

BMC passwords are not allowed here. Set them in /etc/apelora/worker.env.";

/// Maximum length of a comment line in characters.
const WIDTH: usize = 110;

/// Returns a configuration file with all settings, their descriptions and defaults.
pub fn sample() -> String {
    let mut text = String::new();
    for paragraph in HEADER.split("\n\n") {
        push_comment(&mut text, paragraph);
        text.push_str("#\n");
    }
    text.truncate(text.len() - 2);
    for setting in SETTINGS.iter() {
        text.push('\n');
        push_comment(&mut text, &format!("{}.", setting.help));
        text.push_str(&assignment(setting));
    }
    text
}

/// Formats the `name = value` line of the sample file, preceded by a note on the default where needed.
fn assignment(setting: &SettingSpec) -> String {
    let name = setting.name;
    match setting.preset {
        Preset::Default(value) if setting == DatabaseSettings::database_url() => {
            format!("# Default: {}\n{name} = {}\n", toml_literal(value), toml_literal(PACKAGE_DATABASE))
        }
        Preset::Default(value) => format!("#{name} = {}\n", toml_literal(value)),
        Preset::Example(value) => {
            format!("# Not set by default. Example:\n#{name} = {}\n", toml_literal(value))
        }
    }
}

/// Formats a value as TOML: integers without quotes, everything else as a string.
fn toml_literal(value: &str) -> String {
    match value.parse::<u32>() {
        Ok(number) => number.to_string(),
        // JSON escapes are valid in TOML.
        Err(_) => serde_json::Value::from(value).to_string(),
    }
}

/// Appends text as wrapped comment lines.
fn push_comment(text: &mut String, comment: &str) {
    let mut line = String::from("#");
    for word in comment.split_whitespace() {
        if line.chars().count() + 1 + word.chars().count() > WIDTH {
            text.push_str(&line);
            text.push('\n');
            line = String::from("#");
        }
        line.push(' ');
        line.push_str(word);
    }
    text.push_str(&line);
    text.push('\n');
}
