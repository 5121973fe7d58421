//! Writes the built-in rules as a policy file.

use std::fmt::Write as _;

use crate::built_in_rule::BuiltInRule;
use crate::defaults;

/// Returns a sample policy file. It lists each built-in rule with its purpose and the API requests that use
/// it.
///
/// Loading the file unedited has no effect. Operators keep only the rules that they want to change.
pub fn sample() -> String {
    let mut out = String::from(
        "# Every rule with its built-in text. As it stands, this file changes nothing.\n\
         # Keep the rules you change and remove the others: a rule that is set in a file no longer follows the defaults,\n\
         # and APELORA_ENFORCE_NEW_DEFAULTS=0 has no effect on it.\n\
         #\n\
         # A text in quotes is a rule. \"@\" lets everybody pass, \"!\" nobody.\n",
    );
    for (heading, rules) in defaults::groups() {
        let _ = write!(out, "\n\n# {heading}\n# {}\n", "-".repeat(heading.len()));
        rules.iter().for_each(|rule| write_rule(&mut out, rule));
    }
    out
}

// Writing to a String cannot fail.
fn write_rule(out: &mut String, rule: &BuiltInRule<'_>) {
    let _ = write!(out, "\n# {}\n", rule.description);
    for (method, path) in rule.operations {
        let _ = writeln!(out, "# {method} {path}");
    }
    let scopes = rule.scopes.names();
    if !scopes.is_empty() {
        let _ = writeln!(out, "# Token scope: {}", scopes.join(" or "));
    }
    if let Some(deprecated) = rule.deprecated {
        if deprecated.name != rule.name {
            let _ = writeln!(out, "# Changing '{}' alone changes this rule, too.", deprecated.name);
        }
        let _ = writeln!(out, "# Deprecated text: {}", quote(deprecated.check));
    }
    let _ = writeln!(out, "{}: {}", quote(rule.name), quote(rule.check));
}

/// Formats a double-quoted string that is valid in both YAML and JSON.
fn quote(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
