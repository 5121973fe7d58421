//! The checks of a rule, and the compiled form of a rule.

use std::fmt;

use crate::check_operand::{self, LeftSide};
use crate::format_string::{FormatError, FormatString};
use crate::parse::{Expr, ParseError, RuleSyntaxError, parse};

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
    pub(crate) kind: CheckKind,
}

#[derive(Debug, Clone)]
pub(crate) enum CheckKind {
    /// `rule:name`. `rule` is the index of that rule, set after all rules were read.
    Rule { name: String, rule: Option<usize> },
    /// `role:name`. `lowercase` caches the lower-case name if the name has no `%(key)s` placeholder.
    Role { expected: FormatString, lowercase: Option<String> },
    /// A comparison with a literal, such as `'text':…` or `None:…`.
    Literal { value: String, expected: FormatString },
    /// A comparison with one of the caller's credentials, such as `project_id:…`.
    Credential { path: Vec<String>, expected: FormatString },
    /// A check that does not have the form `@`, `!` or `kind:match`.
    ///
    /// It is always false. Negating it with `not` is an error.
    Malformed,
    /// A check that cannot be evaluated for any caller. A policy file that contains one is rejected.
    Invalid(CheckError),
}

/// An error in the text of a check or rule that prevents its evaluation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CheckError {
    #[error(
        "the check '{0}' would ask a server on the network, which is not supported; write the condition into the rule"
    )]
    External(String),
    #[error(
        "the check '{check}' cannot be read, because {reason} before the ':'; write a credential such as 'project_id' there, or a text in quotes"
    )]
    LeftSide { check: String, reason: &'static str },
    #[error(
        "the check '{check}' cannot be read, because {reason}; insert a value with '%(key)s' and write '%%' for a percent sign"
    )]
    Format { check: String, reason: String },
    #[error(
        "it nests deeper than {} levels; split it into several rules and name them with 'rule:'",
        crate::parse::MAX_DEPTH
    )]
    TooDeep,
}

impl CompiledExpr {
    /// Compiles the text of a rule. An empty rule is always true.
    ///
    /// # Errors
    /// Fails if the rule nests too deeply.
    pub(crate) fn from_text(text: &str) -> Result<Self, CheckError> {
        if text.is_empty() {
            return Ok(Self::Always);
        }
        match parse(text) {
            Ok(rule) => Ok(Self::from_expr(rule)),
            Err(ParseError::Broken(broken)) => Ok(Self::Broken(broken)),
            Err(ParseError::TooDeep) => Err(CheckError::TooDeep),
        }
    }

    /// Compiles the old list form of a rule.
    ///
    /// The outer list holds alternatives. All checks of an inner list must hold.
    pub(crate) fn from_lists(alternatives: &[Vec<String>]) -> Self {
        if alternatives.is_empty() {
            return Self::Always;
        }
        let mut branches = Vec::new();
        for checks in alternatives.iter().filter(|checks| !checks.is_empty()) {
            let mut all: Vec<_> = checks.iter().map(|check| Self::from_check(check)).collect();
            branches.push(if all.len() == 1 { all.remove(0) } else { Self::And(all) });
        }
        match branches.len() {
            0 => Self::Never,
            1 => branches.remove(0),
            _ => Self::Or(branches),
        }
    }

    fn from_expr(expr: Expr<'_>) -> Self {
        let compile_all = |items: Vec<Expr<'_>>| items.into_iter().map(Self::from_expr).collect();
        match expr {
            Expr::Check(text) => Self::from_check(text),
            Expr::Not(inner) => Self::Not(Box::new(Self::from_expr(*inner))),
            Expr::And(items) => Self::And(compile_all(items)),
            Expr::Or(items) => Self::Or(compile_all(items)),
        }
    }

    fn from_check(text: &str) -> Self {
        match text {
            "@" => Self::Always,
            "!" => Self::Never,
            _ => {
                let kind = CheckKind::parse(text).unwrap_or_else(CheckKind::Invalid);
                Self::Check(RuleCheck { text: text.to_owned(), kind })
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
    fn parse(text: &str) -> Result<Self, CheckError> {
        let Some((kind, expected)) = text.split_once(':') else { return Ok(Self::Malformed) };
        match kind {
            "rule" => return Ok(Self::Rule { name: expected.to_owned(), rule: None }),
            "http" | "https" => return Err(CheckError::External(text.to_owned())),
            _ => {}
        }
        let expected = match FormatString::parse(expected) {
            Ok(format) => format,
            Err(FormatError::WholeTarget) if kind == "role" || check_operand::parse(kind).is_ok() => {
                return Ok(Self::Malformed);
            }
            Err(error) => {
                return Err(CheckError::Format { check: text.to_owned(), reason: error.to_string() });
            }
        };
        if kind == "role" {
            let lowercase = expected.constant().map(str::to_lowercase);
            return Ok(Self::Role { expected, lowercase });
        }
        match check_operand::parse(kind) {
            Ok(LeftSide::Literal(value)) => Ok(Self::Literal { value, expected }),
            Ok(LeftSide::Path(path)) => Ok(Self::Credential { path, expected }),
            Err(reason) => Err(CheckError::LeftSide { check: text.to_owned(), reason }),
        }
    }
}

/// Formats the rule in its normal form.
///
/// Whitespace and repeated parentheses do not affect the normal form.
impl fmt::Display for CompiledExpr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (items, operator) = match self {
            Self::Always => return f.write_str("@"),
            Self::Never | Self::Broken(_) => return f.write_str("!"),
            Self::Check(RuleCheck { kind: CheckKind::Malformed, text }) if !text.contains(':') => {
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
                f.write_str(operator)?;
            }
            item.fmt(f)?;
        }
        f.write_str(")")
    }
}
