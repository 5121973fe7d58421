//! The checks of a rule, and the compiled form of a rule.

use std::fmt;

use crate::format::{FormatFault, FormatString};
use crate::left_side::{self, LeftSide};
use crate::parse::{Expr, ParseFailure, RuleSyntaxError, parse};

/// A compiled rule.
#[derive(Debug, Clone)]
pub(crate) enum CompiledExpr {
    Always,
    Never,
    /// The rule has a syntax error and always evaluates to false.
    Broken(RuleSyntaxError),
    Not(Box<Self>),
    And(Vec<Self>),
    Or(Vec<Self>),
    Check(RuleCheck),
}

/// A check with its original text.
#[derive(Debug, Clone)]
pub(crate) struct RuleCheck {
    pub(crate) text: String,
    pub(crate) what: CheckKind,
}

#[derive(Debug, Clone)]
pub(crate) enum CheckKind {
    /// `rule:name`. `rule` is the index of that rule, set after all rules were read.
    Rule { name: String, rule: Option<usize> },
    /// `role:name`. `lowered` caches the lower-case name if the name has no `%(key)s` placeholder.
    Role { wanted: FormatString, lowered: Option<String> },
    /// A comparison with a literal, such as `'text':…` or `None:…`.
    Literal { value: String, wanted: FormatString },
    /// A comparison with one of the caller's credentials, such as `project_id:…`.
    Credential { path: Vec<String>, wanted: FormatString },
    /// A check that is not `@`, `!` or `kind:match`. It is always false, and using it under `not` is an
    /// error.
    Malformed,
    /// A check that cannot be evaluated for any caller. A policy file that contains one is rejected.
    Unreadable(CheckFault),
}

/// An error in the text of a check or rule that prevents its evaluation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CheckFault {
    #[error(
        "the check '{0}' would ask a server on the network, which is not supported; write the condition into the rule"
    )]
    External(String),
    #[error(
        "the check '{check}' cannot be read, because {why} before the ':'; write a credential such as 'project_id' there, or a text in quotes"
    )]
    LeftSide { check: String, why: &'static str },
    #[error(
        "the check '{check}' cannot be read, because {why}; insert a value with '%(key)s' and write '%%' for a percent sign"
    )]
    Format { check: String, why: String },
    #[error(
        "it nests deeper than {} levels; split it into several rules and name them with 'rule:'",
        crate::parse::DEPTH_MAX
    )]
    TooDeep,
}

impl CompiledExpr {
    /// Compiles the text of a rule. An empty rule is always true.
    ///
    /// # Errors
    /// Fails if the rule nests too deeply.
    pub(crate) fn of_text(text: &str) -> Result<Self, CheckFault> {
        if text.is_empty() {
            return Ok(Self::Always);
        }
        match parse(text) {
            Ok(rule) => Ok(Self::of_expr(rule)),
            Err(ParseFailure::Broken(broken)) => Ok(Self::Broken(broken)),
            Err(ParseFailure::TooDeep) => Err(CheckFault::TooDeep),
        }
    }

    /// Compiles the old list form of a rule.
    ///
    /// The outer list holds alternatives. All checks of an inner list must hold.
    pub(crate) fn of_lists(alternatives: &[Vec<String>]) -> Self {
        if alternatives.is_empty() {
            return Self::Always;
        }
        let mut nodes = Vec::new();
        for checks in alternatives.iter().filter(|checks| !checks.is_empty()) {
            let mut all: Vec<_> = checks.iter().map(|check| Self::of_check(check)).collect();
            nodes.push(if all.len() == 1 { all.remove(0) } else { Self::And(all) });
        }
        match nodes.len() {
            0 => Self::Never,
            1 => nodes.remove(0),
            _ => Self::Or(nodes),
        }
    }

    fn of_expr(expr: Expr<'_>) -> Self {
        let all = |items: Vec<Expr<'_>>| items.into_iter().map(Self::of_expr).collect();
        match expr {
            Expr::Check(text) => Self::of_check(text),
            Expr::Not(inner) => Self::Not(Box::new(Self::of_expr(*inner))),
            Expr::And(items) => Self::And(all(items)),
            Expr::Or(items) => Self::Or(all(items)),
        }
    }

    fn of_check(text: &str) -> Self {
        match text {
            "@" => Self::Always,
            "!" => Self::Never,
            _ => {
                let what = CheckKind::of(text).unwrap_or_else(CheckKind::Unreadable);
                Self::Check(RuleCheck { text: text.to_owned(), what })
            }
        }
    }

    /// Calls `visit` for every check. The arguments are the check, whether it is under a `not`, and its
    /// depth.
    pub(crate) fn for_each_check<'a>(&'a self, visit: &mut impl FnMut(&'a RuleCheck, bool, usize)) {
        self.walk(false, 1, visit);
    }

    fn walk<'a>(&'a self, negated: bool, level: usize, visit: &mut impl FnMut(&'a RuleCheck, bool, usize)) {
        match self {
            Self::Always | Self::Never | Self::Broken(_) => {}
            Self::Check(check) => visit(check, negated, level),
            Self::Not(inner) => inner.walk(true, level + 1, visit),
            Self::And(items) | Self::Or(items) => {
                items.iter().for_each(|item| item.walk(negated, level + 1, visit));
            }
        }
    }

    /// Calls `visit` with a mutable reference to every check.
    pub(crate) fn for_each_check_mut(&mut self, visit: &mut impl FnMut(&mut RuleCheck)) {
        match self {
            Self::Always | Self::Never | Self::Broken(_) => {}
            Self::Check(check) => visit(check),
            Self::Not(inner) => inner.for_each_check_mut(visit),
            Self::And(items) | Self::Or(items) => {
                items.iter_mut().for_each(|item| item.for_each_check_mut(visit));
            }
        }
    }

    /// The nesting depth, at least 1.
    pub(crate) fn depth(&self) -> usize {
        match self {
            Self::Not(inner) => inner.depth() + 1,
            Self::And(items) | Self::Or(items) => items.iter().map(Self::depth).max().unwrap_or(0) + 1,
            _ => 1,
        }
    }
}

impl CheckKind {
    fn of(text: &str) -> Result<Self, CheckFault> {
        let Some((kind, wanted)) = text.split_once(':') else { return Ok(Self::Malformed) };
        match kind {
            "rule" => return Ok(Self::Rule { name: wanted.to_owned(), rule: None }),
            "http" | "https" => return Err(CheckFault::External(text.to_owned())),
            _ => {}
        }
        let wanted = match FormatString::parse(wanted) {
            Ok(format) => format,
            Err(FormatFault::WholeTarget) if kind == "role" || left_side::read(kind).is_ok() => {
                return Ok(Self::Malformed);
            }
            Err(fault) => {
                return Err(CheckFault::Format { check: text.to_owned(), why: fault.to_string() });
            }
        };
        if kind == "role" {
            let lowered = wanted.constant().map(str::to_lowercase);
            return Ok(Self::Role { wanted, lowered });
        }
        match left_side::read(kind) {
            Ok(LeftSide::Literal(value)) => Ok(Self::Literal { value, wanted }),
            Ok(LeftSide::Path(path)) => Ok(Self::Credential { path, wanted }),
            Err(why) => Err(CheckFault::LeftSide { check: text.to_owned(), why }),
        }
    }
}

/// Formats the rule in its normal form.
///
/// Two texts that differ only in whitespace or parentheses have the same normal form.
impl fmt::Display for CompiledExpr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (items, word) = match self {
            Self::Always => return f.write_str("@"),
            Self::Never | Self::Broken(_) => return f.write_str("!"),
            Self::Check(RuleCheck { what: CheckKind::Malformed, text }) if !text.contains(':') => {
                return f.write_str("!");
            }
            Self::Check(check) => return f.write_str(&check.text),
            Self::Not(inner) => return write!(f, "not {inner}"),
            Self::And(items) => (items, " and "),
            Self::Or(items) => (items, " or "),
        };
        f.write_str("(")?;
        for (i, item) in items.iter().enumerate() {
            if i > 0 {
                f.write_str(word)?;
            }
            item.fmt(f)?;
        }
        f.write_str(")")
    }
}
