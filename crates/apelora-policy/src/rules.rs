//! The compiled set of all rules.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use crate::check::CompiledExpr;
use crate::error::{FilePosition, PolicyError, PolicyProblem, PolicyWarning, ProblemKind, WarningKind};
use crate::file::{self, Body, FileRule, Source};
use crate::limits::RULE_MAX;
use crate::references::{self, Strictness};
use crate::registered::{Deprecated, Registered, ScopeTypes};

/// How files and built-in rules are combined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleSettings {
    /// If true, the deprecated defaults of built-in rules are ignored (`APELORA_ENFORCE_NEW_DEFAULTS`).
    pub enforce_new_defaults: bool,
    /// The name of the fallback rule. If such a rule is defined, it is evaluated in place of any unknown
    /// rule.
    pub default_rule: String,
}

impl Default for RuleSettings {
    fn default() -> Self {
        Self { enforce_new_defaults: true, default_rule: "default".to_owned() }
    }
}

/// Where a rule comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// The built-in text.
    Default,
    /// The built-in rule and its deprecated predecessor, joined by `or` because `enforce_new_defaults` is
    /// off.
    DefaultOrDeprecated,
    /// A policy file.
    File {
        /// The file's name.
        file: Arc<str>,
        /// The line number, starting at 1. The value is `None` if the rule was not parsed from a file.
        line: Option<usize>,
    },
    /// A policy file that overrides the rule under its deprecated name.
    OlderName {
        /// The older name.
        name: String,
        /// The file's name.
        file: Arc<str>,
        /// The line number, starting at 1. The value is `None` if the rule was not parsed from a file.
        line: Option<usize>,
    },
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("built-in default"),
            Self::DefaultOrDeprecated => f.write_str("built-in default or its deprecated predecessor"),
            Self::File { file, line } => write_position(f, file, *line),
            Self::OlderName { name, file, line } => {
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
    pub(crate) origin: Origin,
    pub(crate) node: CompiledExpr,
    /// The accepted token scopes. The value is `None` if the rule exists only in a file.
    pub(crate) scopes: Option<ScopeTypes>,
    /// Whether the rule is equivalent to the built-in one. Such a rule gets no warnings.
    pub(crate) as_default: bool,
}

impl Rule {
    /// Whether this rule was copied from a policy file's rule with the deprecated name.
    ///
    /// The rule set then contains the same definition under both names.
    pub(crate) const fn is_from_older_name(&self) -> bool {
        matches!(self.origin, Origin::OlderName { .. })
    }

    pub(crate) fn problem(&self, fault: ProblemKind) -> PolicyProblem {
        PolicyProblem { place: self.place(), fault }
    }

    pub(crate) fn place(&self) -> FilePosition {
        let rule = Some(self.name.clone());
        match &self.origin {
            Origin::Default | Origin::DefaultOrDeprecated => FilePosition { rule, ..FilePosition::default() },
            Origin::File { file, line } | Origin::OlderName { file, line, .. } => {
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
    /// The files must be in the order of [`Source::in_order`]. Without files, the built-in rules apply.
    ///
    /// # Errors
    /// Fails if a file is invalid. The error lists every problem found in the files. Previously compiled rule
    /// sets are not affected.
    pub fn compile(sources: &[Source<'_>], settings: &RuleSettings) -> Result<Self, PolicyError> {
        Self::compile_with(&crate::defaults::all().collect::<Vec<_>>(), sources, settings)
    }

    /// Like [`Rules::compile`], but uses `registered` as the built-in rules.
    ///
    /// # Errors
    /// Fails in the same cases as [`Rules::compile`], and also if a built-in rule is invalid.
    pub fn compile_with(
        registered: &[Registered<'_>],
        sources: &[Source<'_>],
        settings: &RuleSettings,
    ) -> Result<Self, PolicyError> {
        let mut builder = Builder::default();
        for source in sources {
            builder.file(*source);
        }
        builder.defaults(registered, settings);
        builder.finish(settings, Strictness::Refuse)
    }

    /// Compiles rules that are given directly, without built-in rules or policy files.
    ///
    /// Unlike in a policy file, an invalid rule is accepted here. Only the decisions that use it are
    /// affected.
    pub(crate) fn bare(rules: Vec<(String, Body)>, settings: &RuleSettings) -> Result<Self, PolicyError> {
        // Messages name the key of the `policy eval` input in place of a file.
        let file: Arc<str> = "rules".into();
        let mut builder = Builder::default();
        for (name, body) in rules {
            builder.override_with(FileRule { name, line: None, file: Arc::clone(&file), body });
        }
        builder.defaults(&[], settings);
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
    pub fn rule(&self, name: &str) -> Option<(&str, &Origin)> {
        self.find(name).map(|rule| (rule.text.as_str(), &rule.origin))
    }

    pub(crate) fn find(&self, name: &str) -> Option<&Rule> {
        self.by_name.get(name).and_then(|index| self.rules.get(*index))
    }

    /// The rule in its normal form.
    ///
    /// Rules that differ only in whitespace, parentheses or letter case have the same normal form. The normal
    /// form of an invalid rule is `!`.
    pub fn normal_form(&self, name: &str) -> Option<String> {
        self.find(name).map(|rule| rule.node.to_string())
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
    fn file(&mut self, source: Source<'_>) {
        let content = file::read(source);
        self.problems.extend(content.problems);
        self.warnings.extend(content.warnings);
        content.rules.into_iter().for_each(|rule| self.override_with(rule));
    }

    fn override_with(&mut self, rule: FileRule) {
        let compiled = match &rule.body {
            body if body.size() > RULE_MAX => Err(ProblemKind::RuleTooLong),
            Body::Text(text) => CompiledExpr::of_text(text).map_err(ProblemKind::from),
            Body::Lists(lists) => Ok(CompiledExpr::of_lists(lists)),
            Body::Template => Ok(CompiledExpr::Never),
        };
        match compiled {
            Ok(node) => {
                if self.overrides.insert(rule.name.clone(), (rule.clone(), node)).is_none() {
                    self.names.push(rule.name);
                }
            }
            Err(fault) => self.problems.push(PolicyProblem { place: rule.place(), fault }),
        }
    }

    /// Combines the built-in rules with the rules of the files.
    fn defaults(&mut self, registered: &[Registered<'_>], settings: &RuleSettings) {
        let mut replaced: HashMap<&str, Vec<&str>> = HashMap::new();
        for default in registered {
            let scopes = Some(default.scopes);
            let name = default.name.to_owned();
            if let Some((rule, node)) = self.overrides.get(default.name) {
                let as_default = is_equivalent(node, default.check);
                self.rules.push(Rule { name, scopes, as_default, ..of_file(rule, node) });
                continue;
            }
            if let Some((older, (rule, node))) = self.older_override(default) {
                replaced.entry(older.name).or_default().push(default.name);
                let origin = Origin::OlderName {
                    name: older.name.to_owned(),
                    file: Arc::clone(&rule.file),
                    line: rule.line,
                };
                self.rules.push(Rule { name, scopes, origin, ..of_file(rule, node) });
                continue;
            }
            match of_default(default, settings) {
                Ok((text, node, origin)) => {
                    self.rules.push(Rule { name, text, origin, node, scopes, as_default: true });
                }
                Err(fault) => {
                    let place = FilePosition { rule: Some(name), ..FilePosition::default() };
                    self.problems.push(PolicyProblem { place, fault });
                }
            }
        }
        for name in std::mem::take(&mut self.names) {
            let Some((rule, node)) = self.overrides.get(&name) else { continue };
            if let Some(newer) = replaced.get(name.as_str()) {
                let place = rule.place();
                self.warnings.push(PolicyWarning { place, remark: WarningKind::OlderName(newer.join(", ")) });
            }
            if !registered.iter().any(|default| default.name == name) {
                self.rules.push(of_file(rule, node));
            }
        }
    }

    /// Returns the override that a file defines under the rule's deprecated name, if any.
    ///
    /// An override is ignored if it equals the deprecated default, or merely refers to the new rule.
    fn older_override<'d>(
        &self,
        default: &Registered<'d>,
    ) -> Option<(Deprecated<'d>, &(FileRule, CompiledExpr))> {
        let older = default.deprecated.filter(|older| older.name != default.name)?;
        let override_ = self.overrides.get(older.name)?;
        let unchanged = is_equivalent(&override_.1, older.check);
        let points_back = override_.1.to_string() == format!("rule:{}", default.name);
        (!unchanged && !points_back).then_some((older, override_))
    }

    fn finish(mut self, settings: &RuleSettings, strictness: Strictness) -> Result<Rules, PolicyError> {
        let by_name: HashMap<_, _> =
            self.rules.iter().enumerate().map(|(index, rule)| (rule.name.clone(), index)).collect();
        let fallback = by_name.get(&settings.default_rule).copied();
        references::resolve(&mut self.rules, &by_name, fallback);
        references::inspect(&self.rules, strictness, &mut self.problems);
        references::remark(&self.rules, fallback, &mut self.warnings);
        if !self.problems.is_empty() {
            return Err(PolicyError::new(self.problems));
        }
        Ok(Rules { rules: self.rules, by_name, fallback, warnings: self.warnings })
    }
}

fn is_equivalent(node: &CompiledExpr, text: &str) -> bool {
    CompiledExpr::of_text(text).is_ok_and(|other| other.to_string() == node.to_string())
}

fn of_file(rule: &FileRule, node: &CompiledExpr) -> Rule {
    let text = match &rule.body {
        Body::Text(text) => text.trim().to_owned(),
        Body::Lists(_) | Body::Template => node.to_string(),
    };
    let origin = Origin::File { file: Arc::clone(&rule.file), line: rule.line };
    Rule { name: rule.name.clone(), text, origin, node: node.clone(), scopes: None, as_default: false }
}

fn of_default(
    default: &Registered<'_>,
    settings: &RuleSettings,
) -> Result<(String, CompiledExpr, Origin), ProblemKind> {
    let node = CompiledExpr::of_text(default.check)?;
    let older =
        default.deprecated.filter(|older| !settings.enforce_new_defaults && older.check != default.check);
    let Some(older) = older else { return Ok((default.check.to_owned(), node, Origin::Default)) };
    let text = format!("{} or {}", enclosed(default.check), enclosed(older.check));
    let either = CompiledExpr::Or(vec![node, CompiledExpr::of_text(older.check)?]);
    Ok((text, either, Origin::DefaultOrDeprecated))
}

/// Formats a rule's text for embedding in another rule.
fn enclosed(text: &str) -> String {
    if text.is_empty() { "@".to_owned() } else { format!("({text})") }
}
