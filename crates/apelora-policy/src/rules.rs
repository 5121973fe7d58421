//! The compiled set of all rules.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use crate::analysis::{self, Strictness};
use crate::built_in_rule::{BuiltInRule, DeprecatedRule, ScopeTypes};
use crate::check::CompiledExpr;
use crate::error::{FilePosition, PolicyError, PolicyProblem, PolicyWarning, ProblemKind, WarningKind};
use crate::limits::MAX_RULE_BYTES;
use crate::policy_file::{self, FileRule, RuleBody, Source};

/// Settings for combining policy files with the built-in rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleSettings {
    /// If true, the deprecated defaults of built-in rules are ignored (`APELORA_ENFORCE_NEW_DEFAULTS`).
    pub enforce_new_defaults: bool,
    /// If false, an administrator of any project passes the built-in rules about nodes as a system administrator
    /// does (`APELORA_ENFORCE_SCOPE`).
    pub enforce_scope: bool,
    /// The name of the fallback rule. If such a rule is defined, it is evaluated in place of any unknown
    /// rule.
    pub default_rule: String,
}

impl Default for RuleSettings {
    fn default() -> Self {
        Self { enforce_new_defaults: true, enforce_scope: true, default_rule: "default".to_owned() }
    }
}

/// Where a rule comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RuleOrigin {
    /// The rule's built-in default.
    Default,
    /// The built-in rule and its deprecated predecessor, joined by `or` because `enforce_new_defaults` is
    /// off.
    DefaultOrDeprecated,
    /// The built-in rule, which also allows every administrator because `enforce_scope` is off.
    DefaultOrAdministrator,
    /// A policy file.
    File {
        /// The file's name.
        file: Arc<str>,
        /// The line number, starting at 1. The value is `None` if the rule was not parsed from a file.
        line: Option<usize>,
    },
    /// A policy file that overrides the rule under its deprecated name.
    DeprecatedName {
        /// The deprecated name.
        name: String,
        /// The file's name.
        file: Arc<str>,
        /// The line number, starting at 1. The value is `None` if the rule was not parsed from a file.
        line: Option<usize>,
    },
}

impl fmt::Display for RuleOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("built-in default"),
            Self::DefaultOrDeprecated => f.write_str("built-in default or its deprecated predecessor"),
            Self::DefaultOrAdministrator => {
                f.write_str("built-in default or, without enforce_scope, any administrator")
            }
            Self::File { file, line } => write_position(f, file, *line),
            Self::DeprecatedName { name, file, line } => {
                write_position(f, file, *line)?;
                write!(f, ", under the older name '{name}'")
            }
        }
    }
}

fn write_position(f: &mut fmt::Formatter<'_>, file: &str, line: Option<usize>) -> fmt::Result {
    f.write_str(file)?;
    line.map_or(Ok(()), |line| write!(f, ":{line}"))
}

/// A compiled rule.
#[derive(Debug, Clone)]
pub(crate) struct Rule {
    pub(crate) name: String,
    pub(crate) text: String,
    pub(crate) origin: RuleOrigin,
    pub(crate) expr: CompiledExpr,
    /// The accepted token scopes, or `None` if no built-in rule has this name.
    pub(crate) scopes: Option<ScopeTypes>,
    /// Whether the rule is equivalent to the built-in one. Such a rule gets no warnings.
    pub(crate) equals_default: bool,
}

impl Rule {
    /// Whether a policy file defined this rule under its deprecated name.
    ///
    /// The rule set then has that definition under both the old and the new name.
    pub(crate) const fn is_from_deprecated_name(&self) -> bool {
        matches!(self.origin, RuleOrigin::DeprecatedName { .. })
    }

    pub(crate) fn problem(&self, kind: ProblemKind) -> PolicyProblem {
        PolicyProblem { position: self.position(), kind }
    }

    pub(crate) fn position(&self) -> FilePosition {
        let rule = Some(self.name.clone());
        match &self.origin {
            RuleOrigin::Default | RuleOrigin::DefaultOrDeprecated | RuleOrigin::DefaultOrAdministrator => {
                FilePosition { rule, ..FilePosition::default() }
            }
            RuleOrigin::File { file, line } | RuleOrigin::DeprecatedName { file, line, .. } => {
                FilePosition { file: Some(Arc::clone(file)), line: *line, rule }
            }
        }
    }
}

/// A compiled set of rules.
///
/// It never changes. Share it in an `Arc`, and replace the whole set when the files change.
#[derive(Debug, Clone)]
pub struct Rules {
    pub(crate) rules: Vec<Rule>,
    pub(crate) by_name: HashMap<String, usize>,
    /// The index of the default rule.
    pub(crate) fallback: Option<usize>,
    warnings: Vec<PolicyWarning>,
}

impl Rules {
    /// Compiles the built-in rules, overridden by the given policy files.
    ///
    /// The files must be in the order of [`Source::sorted`]. Without files, the built-in rules apply.
    ///
    /// # Errors
    /// Fails if a file is invalid. The error lists every problem found in the files. Previously compiled rule
    /// sets are not affected.
    pub fn compile(sources: &[Source<'_>], settings: &RuleSettings) -> Result<Self, PolicyError> {
        Self::compile_with(&crate::defaults::all().collect::<Vec<_>>(), sources, settings)
    }

    /// Like [`Rules::compile`], but uses `built_in` as the built-in rules.
    ///
    /// # Errors
    /// Fails in the same cases as [`Rules::compile`], and also if a built-in rule is invalid.
    pub fn compile_with(
        built_in: &[BuiltInRule<'_>],
        sources: &[Source<'_>],
        settings: &RuleSettings,
    ) -> Result<Self, PolicyError> {
        let mut builder = Builder::default();
        for source in sources {
            builder.add_file(*source);
        }
        builder.merge_defaults(built_in, settings);
        builder.finish(settings, Strictness::Refuse)
    }

    /// Compiles rules that are given directly, without built-in rules or policy files.
    ///
    /// Unlike in a policy file, invalid checks and cycles are accepted here. They fail only the decisions
    /// that reach them.
    pub(crate) fn from_bodies(
        rules: Vec<(String, RuleBody)>,
        settings: &RuleSettings,
    ) -> Result<Self, PolicyError> {
        // Messages name the key of the `policy eval` input in place of a file.
        let file: Arc<str> = "rules".into();
        let mut builder = Builder::default();
        for (name, body) in rules {
            builder.add_override(FileRule { name, line: None, file: Arc::clone(&file), body });
        }
        builder.merge_defaults(&[], settings);
        builder.finish(settings, Strictness::DeferToEvaluation)
    }

    /// Returns warnings about rules that are valid but probably a mistake. The log and `policy check` show
    /// them.
    pub fn warnings(&self) -> &[PolicyWarning] {
        &self.warnings
    }

    /// The names of all rules, in alphabetical order.
    pub fn names(&self) -> Vec<&str> {
        let mut names: Vec<_> = self.rules.iter().map(|rule| rule.name.as_str()).collect();
        names.sort_unstable();
        names
    }

    /// The rule's text and origin, if it exists.
    pub fn rule(&self, name: &str) -> Option<(&str, &RuleOrigin)> {
        self.find(name).map(|rule| (rule.text.as_str(), &rule.origin))
    }

    pub(crate) fn find(&self, name: &str) -> Option<&Rule> {
        self.by_name.get(name).and_then(|index| self.rules.get(*index))
    }

    /// The rule in its normal form.
    ///
    /// Whitespace, repeated parentheses and the letter case of operators do not affect the normal form. A
    /// rule with a syntax error has the normal form `!`.
    pub fn normal_form(&self, name: &str) -> Option<String> {
        self.find(name).map(|rule| rule.expr.to_string())
    }
}

#[derive(Default)]
struct Builder {
    overrides: HashMap<String, (FileRule, CompiledExpr)>,
    /// The rule names, in the order in which the files define them.
    names: Vec<String>,
    rules: Vec<Rule>,
    problems: Vec<PolicyProblem>,
    warnings: Vec<PolicyWarning>,
}

impl Builder {
    fn add_file(&mut self, source: Source<'_>) {
        let content = policy_file::parse(source);
        self.problems.extend(content.problems);
        self.warnings.extend(content.warnings);
        content.rules.into_iter().for_each(|rule| self.add_override(rule));
    }

    fn add_override(&mut self, rule: FileRule) {
        let compiled = match &rule.body {
            body if body.size() > MAX_RULE_BYTES => Err(ProblemKind::RuleTooLong),
            RuleBody::Text(text) => CompiledExpr::from_text(text).map_err(ProblemKind::from),
            RuleBody::Lists(lists) => Ok(CompiledExpr::from_lists(lists)),
            RuleBody::Template => Ok(CompiledExpr::Never),
        };
        match compiled {
            Ok(expr) => {
                if self.overrides.insert(rule.name.clone(), (rule.clone(), expr)).is_none() {
                    self.names.push(rule.name);
                }
            }
            Err(kind) => self.problems.push(PolicyProblem { position: rule.position(), kind }),
        }
    }

    /// Combines the built-in rules with the rules of the files.
    fn merge_defaults(&mut self, built_in: &[BuiltInRule<'_>], settings: &RuleSettings) {
        let mut replaced: HashMap<&str, Vec<&str>> = HashMap::new();
        for default in built_in {
            // A rule for system scope alone would refuse a project's administrator before it is evaluated.
            let project = default.scopes.project || admits_administrators(default, settings);
            let scopes = Some(ScopeTypes { project, ..default.scopes });
            let name = default.name.to_owned();
            if let Some((rule, expr)) = self.overrides.get(default.name) {
                let equals_default = is_equivalent(expr, default.check);
                self.rules.push(Rule { name, scopes, equals_default, ..rule_from_file(rule, expr) });
                continue;
            }
            if let Some((deprecated, (rule, expr))) = self.deprecated_override(default) {
                replaced.entry(deprecated.name).or_default().push(default.name);
                let origin = RuleOrigin::DeprecatedName {
                    name: deprecated.name.to_owned(),
                    file: Arc::clone(&rule.file),
                    line: rule.line,
                };
                self.rules.push(Rule { name, scopes, origin, ..rule_from_file(rule, expr) });
                continue;
            }
            match compile_default(default, settings) {
                Ok((text, expr, origin)) => {
                    self.rules.push(Rule { name, text, origin, expr, scopes, equals_default: true });
                }
                Err(kind) => {
                    let position = FilePosition { rule: Some(name), ..FilePosition::default() };
                    self.problems.push(PolicyProblem { position, kind });
                }
            }
        }
        for name in std::mem::take(&mut self.names) {
            let Some((rule, expr)) = self.overrides.get(&name) else { continue };
            if let Some(successors) = replaced.get(name.as_str()) {
                let position = rule.position();
                self.warnings.push(PolicyWarning {
                    position,
                    kind: WarningKind::DeprecatedName(successors.join(", ")),
                });
            }
            if !built_in.iter().any(|default| default.name == name) {
                self.rules.push(rule_from_file(rule, expr));
            }
        }
    }

    /// Returns the override that a file defines under the rule's deprecated name, if any.
    ///
    /// An override is ignored if it equals the deprecated default, or merely refers to the new rule.
    fn deprecated_override<'d>(
        &self,
        default: &BuiltInRule<'d>,
    ) -> Option<(DeprecatedRule<'d>, &(FileRule, CompiledExpr))> {
        let deprecated = default.deprecated.filter(|deprecated| deprecated.name != default.name)?;
        let override_ = self.overrides.get(deprecated.name)?;
        let unchanged = is_equivalent(&override_.1, deprecated.check);
        let refers_to_successor = override_.1.to_string() == format!("rule:{}", default.name);
        (!unchanged && !refers_to_successor).then_some((deprecated, override_))
    }

    fn finish(mut self, settings: &RuleSettings, strictness: Strictness) -> Result<Rules, PolicyError> {
        let by_name: HashMap<_, _> =
            self.rules.iter().enumerate().map(|(index, rule)| (rule.name.clone(), index)).collect();
        let fallback = by_name.get(&settings.default_rule).copied();
        analysis::resolve(&mut self.rules, &by_name, fallback);
        analysis::collect_problems(&self.rules, strictness, &mut self.problems);
        analysis::collect_warnings(&self.rules, fallback, &mut self.warnings);
        if !self.problems.is_empty() {
            return Err(PolicyError::new(self.problems));
        }
        Ok(Rules { rules: self.rules, by_name, fallback, warnings: self.warnings })
    }
}

fn is_equivalent(expr: &CompiledExpr, text: &str) -> bool {
    CompiledExpr::from_text(text).is_ok_and(|other| other.to_string() == expr.to_string())
}

fn rule_from_file(rule: &FileRule, expr: &CompiledExpr) -> Rule {
    let text = match &rule.body {
        RuleBody::Text(text) => text.trim().to_owned(),
        RuleBody::Lists(_) | RuleBody::Template => expr.to_string(),
    };
    let origin = RuleOrigin::File { file: Arc::clone(&rule.file), line: rule.line };
    Rule { name: rule.name.clone(), text, origin, expr: expr.clone(), scopes: None, equals_default: false }
}

/// The check for an administrator, whatever the scope of the token.
const ANY_ADMINISTRATOR: &str = "rule:admin_api";

fn admits_administrators(default: &BuiltInRule<'_>, settings: &RuleSettings) -> bool {
    !settings.enforce_scope && default.is_for_operators_of_nodes()
}

fn compile_default(
    default: &BuiltInRule<'_>,
    settings: &RuleSettings,
) -> Result<(String, CompiledExpr, RuleOrigin), ProblemKind> {
    let mut checks = vec![default.check];
    let mut origin = RuleOrigin::Default;
    let deprecated = default
        .deprecated
        .filter(|deprecated| !settings.enforce_new_defaults && deprecated.check != default.check);
    if let Some(deprecated) = deprecated {
        checks.push(deprecated.check);
        origin = RuleOrigin::DefaultOrDeprecated;
    }
    if admits_administrators(default, settings) {
        checks.push(ANY_ADMINISTRATOR);
        origin = RuleOrigin::DefaultOrAdministrator;
    }
    if origin == RuleOrigin::Default {
        return Ok((default.check.to_owned(), CompiledExpr::from_text(default.check)?, origin));
    }
    let text = checks.iter().map(|check| parenthesise(check)).collect::<Vec<_>>().join(" or ");
    let alternatives = checks.into_iter().map(CompiledExpr::from_text).collect::<Result<_, _>>()?;
    Ok((text, CompiledExpr::Or(alternatives), origin))
}

/// Formats a rule's text for embedding in another rule.
fn parenthesise(text: &str) -> String {
    if text.is_empty() { "@".to_owned() } else { format!("({text})") }
}
