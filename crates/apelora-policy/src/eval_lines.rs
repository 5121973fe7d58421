//! Evaluates rules given as JSON lines, for `policy eval`.
//!
//! Each line is an object with these keys; others are ignored:
//!
//! * The rules, in one of two forms. The preloaded form is `rules`, which maps each name to a string, a list,
//!   or null for an empty rule. The source form has three keys: `registered` (a list of
//!   `{name, check_str, scope_types, deprecated: {name, check_str}}`), `policy_file` (the content of a file)
//!   and `policy_dir_files` (a map from file names to contents).
//! * `rule` (the name of the rule to evaluate), `creds` and `target` (two objects).
//! * Optional: `enforce_new_defaults` (default true), `policy_default_rule` (default `"default"`) and
//!   `authorize` (default false; true accepts registered rules only).
//!
//! Each answer is a line `{"result": "allow"|"deny"|"reject", "reason": "…"}`. `reject` means that there is
//! no decision, because the rules cannot be loaded or the line cannot be parsed.
//!
//! In `rules`, an invalid check or a cycle causes `reject` only if the evaluation reaches it, as in
//! oslo.policy. In a policy file, the same mistake invalidates the whole file.

use std::io::{self, BufRead, Read as _, Write};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::built_in_rule::{BuiltInRule, DeprecatedRule, ScopeTypes};
use crate::creds::{Creds, TokenScope};
use crate::enforce::{DecidedBy, Undecidable};
use crate::policy_file::{RuleBody, Source};
use crate::rules::{RuleSettings, Rules};
use crate::target::PolicyTarget;

/// Maximum length of a line in bytes.
const MAX_LINE_BYTES: u64 = 8 * 1024 * 1024;

/// Counts how many input lines had each result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EvalSummary {
    /// Lines with the result `allow`.
    pub allowed: usize,
    /// Lines with the result `deny`.
    pub denied: usize,
    /// Lines with the result `reject`.
    pub rejected: usize,
}

/// Evaluates each non-blank input line and writes one result line for it.
///
/// A line that cannot be parsed gets the result `reject`.
///
/// # Errors
/// Fails if it cannot read `input` or write to `output`.
pub fn eval(mut input: impl BufRead, mut output: impl Write) -> io::Result<EvalSummary> {
    let mut summary = EvalSummary::default();
    let mut line = Vec::new();
    loop {
        line.clear();
        let length = input.by_ref().take(MAX_LINE_BYTES + 1).read_until(b'\n', &mut line)?;
        if length == 0 {
            break;
        }
        let answer = if length as u64 > MAX_LINE_BYTES && line.last() != Some(&b'\n') {
            input.skip_until(b'\n')?;
            EvalAnswer::reject(format!(
                "the line is longer than {} MiB; split it",
                MAX_LINE_BYTES / (1024 * 1024)
            ))
        } else if line.iter().all(u8::is_ascii_whitespace) {
            continue;
        } else {
            eval_line(&line).unwrap_or_else(EvalAnswer::reject)
        };
        match answer.result {
            EvalOutcome::Allow => summary.allowed += 1,
            EvalOutcome::Deny => summary.denied += 1,
            EvalOutcome::Reject => summary.rejected += 1,
        }
        serde_json::to_writer(&mut output, &answer)?;
        output.write_all(b"\n")?;
    }
    output.flush()?;
    Ok(summary)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum EvalOutcome {
    Allow,
    Deny,
    Reject,
}

#[derive(Debug, Serialize)]
struct EvalAnswer {
    result: EvalOutcome,
    reason: String,
}

impl EvalAnswer {
    const fn reject(reason: String) -> Self {
        Self { result: EvalOutcome::Reject, reason }
    }
}

#[derive(Debug, Deserialize)]
struct Line {
    rules: Option<Map<String, Value>>,
    registered: Option<Vec<RegisteredLine>>,
    policy_file: Option<String>,
    policy_dir_files: Option<std::collections::BTreeMap<String, String>>,
    rule: String,
    creds: Map<String, Value>,
    target: Map<String, Value>,
    #[serde(default = "default_true")]
    enforce_new_defaults: bool,
    policy_default_rule: Option<String>,
    #[serde(default)]
    authorize: bool,
}

#[derive(Debug, Deserialize)]
struct RegisteredLine {
    name: String,
    check_str: String,
    scope_types: Option<Vec<TokenScope>>,
    deprecated: Option<DeprecatedLine>,
}

#[derive(Debug, Deserialize)]
struct DeprecatedLine {
    name: String,
    check_str: String,
}

const fn default_true() -> bool {
    true
}

/// Evaluates one input line. An `Err` is reported as `reject`, with its message as the reason.
fn eval_line(line: &[u8]) -> Result<EvalAnswer, String> {
    let line: Line =
        serde_json::from_slice(line).map_err(|error| format!("the line cannot be read: {error}"))?;
    let rules = compile_rules(&line)?;
    let creds = Creds::from_map(line.creds);
    let target = PolicyTarget::values(&line.target);
    let decision = if line.authorize {
        rules.authorize(&line.rule, &creds, &target).map_err(|error| error.to_string())?
    } else {
        rules.enforce(&line.rule, &creds, &target)
    };
    let result = match decision.reason.decided_by() {
        DecidedBy::Undecided { reason: Undecidable::Cycle | Undecidable::Invalid, .. } => EvalOutcome::Reject,
        _ if decision.allowed => EvalOutcome::Allow,
        _ => EvalOutcome::Deny,
    };
    Ok(EvalAnswer { result, reason: decision.reason.to_string() })
}

fn compile_rules(line: &Line) -> Result<Rules, String> {
    let default_rule = line.policy_default_rule.clone().unwrap_or(RuleSettings::default().default_rule);
    let settings = RuleSettings {
        enforce_new_defaults: line.enforce_new_defaults,
        default_rule,
        ..RuleSettings::default()
    };
    let has_sources =
        line.registered.is_some() || line.policy_file.is_some() || line.policy_dir_files.is_some();
    let compiled = if let Some(rules) = &line.rules {
        if has_sources {
            return Err(
                "'rules' cannot be combined with 'registered' or a policy file; give one of them".to_owned()
            );
        }
        let rules = rules
            .iter()
            .map(|(name, rule)| {
                rule_body(rule)
                    .map(|body| (name.clone(), body))
                    .map_err(|reason| format!("rule '{name}': {reason}"))
            })
            .collect::<Result<_, _>>()?;
        Rules::from_bodies(rules, &settings)
    } else if !has_sources {
        return Err("there are no rules; give 'rules', 'registered' or 'policy_file'".to_owned());
    } else {
        let registered: Vec<_> = line.registered.iter().flatten().map(RegisteredLine::to_rule).collect();
        let main = line.policy_file.as_deref().map(|text| Source { name: "policy.yaml", text });
        let folder =
            line.policy_dir_files.iter().flatten().map(|(name, text)| Source { name, text }).collect();
        Rules::compile_with(&registered, &Source::sorted(main, folder), &settings)
    };
    compiled.map_err(|error| error.to_string())
}

/// Converts one value of the input's `rules` object to a rule body.
fn rule_body(rule: &Value) -> Result<RuleBody, &'static str> {
    match rule {
        Value::String(text) => Ok(RuleBody::Text(text.clone())),
        // oslo.policy reads null as an empty rule, and so does this input. Policy files must not contain
        // null.
        Value::Null => Ok(RuleBody::Text(String::new())),
        Value::Array(items) => items
            .iter()
            .map(|item| match item {
                Value::String(check) => Some(vec![check.clone()]),
                Value::Array(checks) => {
                    checks.iter().map(|check| check.as_str().map(str::to_owned)).collect()
                }
                _ => None,
            })
            .collect::<Option<_>>()
            .map(RuleBody::Lists)
            .ok_or("the list may contain only strings and lists of strings"),
        _ => Err("it is neither a text nor a list"),
    }
}

impl RegisteredLine {
    fn to_rule(&self) -> BuiltInRule<'_> {
        let has = |scope| self.scope_types.as_ref().is_some_and(|scopes| scopes.contains(&scope));
        BuiltInRule {
            name: &self.name,
            check: &self.check_str,
            scopes: ScopeTypes {
                system: has(TokenScope::System),
                domain: has(TokenScope::Domain),
                project: has(TokenScope::Project),
            },
            deprecated: self
                .deprecated
                .as_ref()
                .map(|deprecated| DeprecatedRule { name: &deprecated.name, check: &deprecated.check_str }),
            description: "",
            operations: &[],
        }
    }
}
