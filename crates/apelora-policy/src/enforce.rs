//! Evaluates a rule for a caller and a target.

use std::borrow::Cow;
use std::fmt;

use serde_json::Value;

use crate::check::{CheckKind, CompiledExpr, RuleCheck};
use crate::creds::{Creds, Roles, TokenScope};
use crate::explain::Trace;
use crate::format::FormatString;
use crate::limits::{COST_MAX, DEPTH_MAX};
use crate::registered::ScopeTypes;
use crate::rules::{Rule, Rules};
use crate::target::PolicyTarget;
use crate::text;

/// The result of evaluating a rule.
#[derive(Debug, Clone, Copy)]
pub struct PolicyDecision<'r> {
    /// Whether the rule allows the request.
    pub allowed: bool,
    /// The rule and the check that decided.
    ///
    /// Creating it allocates nothing. The text is built when it is displayed.
    pub because: DecisionReason<'r>,
}

/// Why a decision was made.
#[derive(Debug, Clone, Copy)]
pub struct DecisionReason<'r> {
    rule: &'r str,
    found: Option<&'r Rule>,
    reason: DecidedBy<'r>,
}

/// The part of a rule that determined the decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecidedBy<'r> {
    /// The result of this check determined the decision.
    Check {
        /// The check's original text.
        text: &'r str,
        /// The result of the check.
        holds: bool,
    },
    /// The rule gives the same result for everybody.
    Constant,
    /// The rule does not accept the scope of the caller's token.
    Scope {
        /// The scope of the caller's token.
        token: TokenScope,
        /// The token scopes that the rule accepts.
        wanted: ScopeTypes,
    },
    /// A check cannot be evaluated for the given credentials and target. The request is refused, even if
    /// other checks would allow it.
    Undecided {
        /// The check's original text.
        text: &'r str,
        /// Why it cannot be evaluated.
        why: Undecidable,
    },
    /// The rule does not exist, and there is no default rule.
    NoSuchRule,
}

/// Why a check cannot be evaluated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Undecidable {
    /// The caller's roles are not a list of strings.
    #[error("the roles of the caller are not a list of strings")]
    Roles,
    /// A dotted path leads into a credential that is not a mapping.
    #[error("the path leads into a credential that has no fields")]
    Path,
    /// A numeric conversion got a value that is not a number.
    #[error("the inserted value is not a number")]
    NotANumber,
    /// The check is invalid. Files with such a check are refused.
    #[error("it cannot be read")]
    Unreadable,
    /// The rules refer to each other in a cycle. Files with such rules are refused.
    #[error("the rules refer to each other in a cycle")]
    Endless,
}

/// The name does not belong to a built-in rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{0}' is not a rule of this service; rules that exist only in a file cannot be used here")]
pub struct NotRegistered(pub String);

impl Rules {
    /// Evaluates a rule. If `rule` is not defined, the default rule (if any) is evaluated instead.
    ///
    /// A built-in rule takes well under 5 µs and allocates nothing. The function never panics, whatever the
    /// credentials contain. If a check cannot be evaluated, the request is denied, even under a `not`.
    pub fn enforce<'r>(
        &'r self,
        rule: &'r str,
        creds: &Creds,
        target: &PolicyTarget<'_>,
    ) -> PolicyDecision<'r> {
        self.judge(rule, creds, target, None)
    }

    /// Like [`Rules::enforce`], but accepts only the names of built-in rules.
    ///
    /// # Errors
    /// Fails if `rule` is not the name of a built-in rule. That is a bug in the calling code, not a mistake
    /// in the policy files.
    pub fn authorize<'r>(
        &'r self,
        rule: &'r str,
        creds: &Creds,
        target: &PolicyTarget<'_>,
    ) -> Result<PolicyDecision<'r>, NotRegistered> {
        match self.find(rule) {
            Some(Rule { scopes: Some(_), .. }) => Ok(self.enforce(rule, creds, target)),
            _ => Err(NotRegistered(rule.to_owned())),
        }
    }

    pub(crate) fn judge<'r>(
        &'r self,
        name: &'r str,
        creds: &Creds,
        target: &PolicyTarget<'_>,
        trace: Option<&mut Trace>,
    ) -> PolicyDecision<'r> {
        let found = self.find(name).or_else(|| self.fallback.and_then(|index| self.rules.get(index)));
        let decide = |allowed, reason| PolicyDecision {
            allowed,
            because: DecisionReason { rule: name, found, reason },
        };
        let Some(rule) = found else { return decide(false, DecidedBy::NoSuchRule) };
        // Skip the scope check if an unknown name fell back to the default rule.
        if let Some(wanted) = rule.scopes.filter(|_| rule.name == name) {
            let token = creds.token_scope();
            if !wanted.admits(token) {
                return decide(false, DecidedBy::Scope { token, wanted });
            }
        }
        let mut judge = Evaluator { rules: self, creds, target, depth: 0, hops: 0, asked: 0, trace };
        match judge.node(&rule.node) {
            Ok(CheckVerdict { holds, by }) => decide(holds, by),
            Err(UndecidedCheck { check, why }) => decide(false, DecidedBy::Undecided { text: check, why }),
        }
    }
}

impl<'r> DecisionReason<'r> {
    /// The reason for the decision.
    pub const fn reason(&self) -> DecidedBy<'r> {
        self.reason
    }
}

/// Formats one sentence for a log or a terminal. It names rules, not the caller.
impl fmt::Display for DecisionReason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rule '{}'", self.rule)?;
        match self.found {
            None => {}
            Some(rule) if rule.name == self.rule => write!(f, " ({})", rule.origin)?,
            Some(rule) => write!(f, " does not exist, so '{}' ({}) counts", rule.name, rule.origin)?,
        }
        match self.reason {
            DecidedBy::Check { text, holds: true } => write!(f, ": the check '{text}' holds"),
            DecidedBy::Check { text, holds: false } => write!(f, ": the check '{text}' does not hold"),
            DecidedBy::Constant => f.write_str(": it is the same for everybody"),
            DecidedBy::Scope { token, wanted } => {
                let wanted = wanted.names().join(" or ");
                write!(f, ": it is for {wanted} scope, and the token has {} scope", token.as_str())
            }
            DecidedBy::Undecided { text, why } => {
                write!(f, ": the check '{text}' cannot be judged, because {why}")
            }
            DecidedBy::NoSuchRule => f.write_str(" does not exist"),
        }
    }
}

struct CheckVerdict<'r> {
    holds: bool,
    /// The check that determined the result, or `Constant` if no check did.
    by: DecidedBy<'r>,
}

impl<'r> CheckVerdict<'r> {
    const fn constant(holds: bool) -> Self {
        Self { holds, by: DecidedBy::Constant }
    }

    fn from_check(check: &'r RuleCheck, holds: bool) -> Self {
        Self { holds, by: DecidedBy::Check { text: &check.text, holds } }
    }
}

struct UndecidedCheck<'r> {
    check: &'r str,
    why: Undecidable,
}

type EvalResult<'r> = Result<CheckVerdict<'r>, UndecidedCheck<'r>>;

struct Evaluator<'r, 'c> {
    rules: &'r Rules,
    creds: &'c Creds,
    target: &'c PolicyTarget<'c>,
    /// The current nesting depth, including that of the rules that led here.
    depth: usize,
    /// The number of references followed to get here.
    hops: usize,
    /// The number of checks evaluated so far.
    asked: usize,
    trace: Option<&'c mut Trace>,
}

impl<'r> Evaluator<'r, '_> {
    /// Evaluates a node of the expression tree. `and` and `or` short-circuit.
    fn node(&mut self, node: &'r CompiledExpr) -> EvalResult<'r> {
        self.depth += 1;
        let verdict = match node {
            CompiledExpr::Always => Ok(CheckVerdict::constant(true)),
            CompiledExpr::Never | CompiledExpr::Broken(_) => Ok(CheckVerdict::constant(false)),
            CompiledExpr::Not(inner) => {
                self.node(inner).map(|verdict| CheckVerdict { holds: !verdict.holds, ..verdict })
            }
            CompiledExpr::And(items) => self.until(items, false),
            CompiledExpr::Or(items) => self.until(items, true),
            CompiledExpr::Check(check) => self.check(check),
        };
        self.depth -= 1;
        verdict
    }

    fn until(&mut self, items: &'r [CompiledExpr], decisive: bool) -> EvalResult<'r> {
        let mut last = CheckVerdict::constant(!decisive);
        for item in items {
            last = self.node(item)?;
            if last.holds == decisive {
                break;
            }
        }
        Ok(last)
    }

    fn check(&mut self, check: &'r RuleCheck) -> EvalResult<'r> {
        self.asked += 1;
        let at = self.trace.as_deref_mut().map(|trace| trace.begin(self.hops, &check.text));
        let verdict = if let CheckKind::Rule { rule, .. } = check.what {
            self.referred(check, rule)?
        } else {
            let holds = self.holds(&check.what).map_err(|why| UndecidedCheck { check: &check.text, why })?;
            CheckVerdict::from_check(check, holds)
        };
        if let (Some(trace), Some(at)) = (self.trace.as_deref_mut(), at) {
            trace.end(at, verdict.holds, note(check, self.creds, self.target));
        }
        Ok(verdict)
    }

    fn referred(&mut self, check: &'r RuleCheck, rule: Option<usize>) -> EvalResult<'r> {
        let Some(rule) = rule.and_then(|index| self.rules.rules.get(index)) else {
            return Ok(CheckVerdict::from_check(check, false));
        };
        // Files that could reach these limits are refused when they are loaded.
        if self.depth > DEPTH_MAX || self.asked > COST_MAX {
            return Err(UndecidedCheck { check: &check.text, why: Undecidable::Endless });
        }
        self.hops += 1;
        let verdict = self.node(&rule.node)?;
        self.hops -= 1;
        // If the referenced rule is constant, report the `rule:` reference as the deciding check.
        Ok(if verdict.by == DecidedBy::Constant {
            CheckVerdict::from_check(check, verdict.holds)
        } else {
            verdict
        })
    }

    fn holds(&self, what: &'r CheckKind) -> Result<bool, Undecidable> {
        let fill = |wanted: &'r FormatString| wanted.fill(self.target).map_err(|_| Undecidable::NotANumber);
        match what {
            CheckKind::Malformed | CheckKind::Rule { .. } => Ok(false),
            CheckKind::Unreadable(_) => Err(Undecidable::Unreadable),
            CheckKind::Role { lowered: Some(wanted), .. } => self.has_role(wanted),
            CheckKind::Role { wanted, .. } => {
                fill(wanted)?.map_or(Ok(false), |wanted| self.has_role(&wanted.to_lowercase()))
            }
            CheckKind::Literal { value, wanted } => Ok(fill(wanted)?.is_some_and(|wanted| wanted == *value)),
            CheckKind::Credential { path, wanted } => {
                let Some(wanted) = fill(wanted)? else { return Ok(false) };
                let Some((first, rest)) = path.split_first() else { return Ok(false) };
                self.creds.value(first).map_or(Ok(false), |value| any_matches(value, rest, &wanted))
            }
        }
    }

    fn has_role(&self, wanted: &str) -> Result<bool, Undecidable> {
        match self.creds.roles() {
            Roles::Names(names) => Ok(names.iter().any(|name| name == wanted)),
            Roles::Absent => Ok(false),
            Roles::Unusable => Err(Undecidable::Roles),
        }
    }
}

/// Follows a path into a credential. Any element of a list may match.
///
/// A list within a list is compared as text.
fn any_matches(value: &Value, path: &[String], wanted: &str) -> Result<bool, Undecidable> {
    let Value::Array(items) = value else { return matches(value, path, wanted) };
    for item in items {
        if matches(item, path, wanted)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn matches(value: &Value, path: &[String], wanted: &str) -> Result<bool, Undecidable> {
    let Some((first, rest)) = path.split_first() else { return Ok(text::of_value(value) == wanted) };
    let Value::Object(fields) = value else { return Err(Undecidable::Path) };
    fields.get(first).map_or(Ok(false), |inner| any_matches(inner, rest, wanted))
}

/// Describes the values that a check compares, for the explanation of a decision.
fn note(check: &RuleCheck, creds: &Creds, target: &PolicyTarget<'_>) -> String {
    let filled = |wanted: &FormatString| match wanted.fill(target) {
        Ok(Some(text)) => format!("'{text}'"),
        Ok(None) => {
            let missing: Vec<_> = wanted.keys().filter(|key| target.get(key).is_none()).collect();
            format!("nothing, because there is no '{}'", missing.join("', '"))
        }
        Err(_) => "nothing, because a value is not a number".to_owned(),
    };
    match &check.what {
        CheckKind::Malformed => "malformed".to_owned(),
        CheckKind::Unreadable(fault) => fault.to_string(),
        CheckKind::Rule { rule: None, .. } => "no such rule".to_owned(),
        CheckKind::Rule { .. } => String::new(),
        CheckKind::Role { wanted, .. } => match creds.value("roles") {
            None => "the caller has no roles".to_owned(),
            Some(roles) => format!("{} in {}", filled(wanted), text::of_value(roles)),
        },
        CheckKind::Literal { value, wanted } => format!("'{value}' against {}", filled(wanted)),
        CheckKind::Credential { path, wanted } => {
            let value = path.first().and_then(|first| creds.value(first));
            let value = value.map_or(Cow::Borrowed("nothing"), text::of_value);
            format!("the caller has {value}, wanted is {}", filled(wanted))
        }
    }
}
