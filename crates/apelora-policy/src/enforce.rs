//! Evaluates a rule for a caller and a target.

use std::borrow::Cow;
use std::fmt;

use serde_json::Value;

use crate::built_in_rule::ScopeTypes;
use crate::check::{CheckKind, CompiledExpr, RuleCheck};
use crate::creds::{Creds, Roles, TokenScope};
use crate::explain::Trace;
use crate::format_string::FormatString;
use crate::limits::{MAX_CHECKS, MAX_DEPTH};
use crate::python_format;
use crate::rules::{Rule, Rules};
use crate::target::PolicyTarget;

/// The result of evaluating a rule.
#[derive(Debug, Clone, Copy)]
pub struct PolicyDecision<'r> {
    /// Whether the rule allows the request.
    pub allowed: bool,
    /// The rule, and the check within it, that determined the result.
    ///
    /// Its text is formatted only when the value is displayed.
    pub reason: DecisionReason<'r>,
}

/// Why a decision was made.
#[derive(Debug, Clone, Copy)]
pub struct DecisionReason<'r> {
    rule: &'r str,
    resolved: Option<&'r Rule>,
    decided_by: DecidedBy<'r>,
}

/// The part of a rule that determined the decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecidedBy<'r> {
    /// The result of this check determined the decision.
    Check {
        /// The check as it is written in the policy rule.
        text: &'r str,
        /// Whether the check passed.
        holds: bool,
    },
    /// The rule gives the same result for everybody.
    Constant,
    /// The rule does not accept the scope of the caller's token.
    Scope {
        /// The scope of the caller's token.
        token: TokenScope,
        /// The token scopes that the rule accepts.
        expected: ScopeTypes,
    },
    /// A check cannot be evaluated for the given credentials and target. The request is refused, even if
    /// other checks would allow it.
    Undecided {
        /// The check as it is written in the policy rule.
        text: &'r str,
        /// Why the check cannot be evaluated.
        reason: Undecidable,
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
    /// A dotted path such as `a.b` is used, but the credential `a` is not a mapping.
    #[error("the path leads into a credential that has no fields")]
    Path,
    /// A numeric placeholder, such as `%(key)d`, got a value that is not a number.
    #[error("the inserted value is not a number")]
    NotANumber,
    /// The check is invalid. Files with such a check are refused.
    #[error("it cannot be read")]
    Invalid,
    /// The rules refer to each other in a cycle. Files with such rules are refused.
    #[error("the rules refer to each other in a cycle")]
    Cycle,
}

/// The error returned for a rule name that is not built in.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{0}' is not a rule of this service; rules that exist only in a file cannot be used here")]
pub struct NotRegistered(pub String);

impl Rules {
    /// Evaluates a rule. If `rule` is not defined, the default rule (if any) is evaluated instead.
    ///
    /// Evaluating a built-in rule takes well under 5 µs and allocates nothing. The function never panics,
    /// whatever the credentials contain. If a check cannot be evaluated, the request is denied, even under a
    /// `not`.
    pub fn enforce<'r>(
        &'r self,
        rule: &'r str,
        creds: &Creds,
        target: &PolicyTarget<'_>,
    ) -> PolicyDecision<'r> {
        self.evaluate(rule, creds, target, None)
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

    pub(crate) fn evaluate<'r>(
        &'r self,
        name: &'r str,
        creds: &Creds,
        target: &PolicyTarget<'_>,
        trace: Option<&mut Trace>,
    ) -> PolicyDecision<'r> {
        let resolved = self.find(name).or_else(|| self.fallback.and_then(|index| self.rules.get(index)));
        let decide = |allowed, decided_by| PolicyDecision {
            allowed,
            reason: DecisionReason { rule: name, resolved, decided_by },
        };
        let Some(rule) = resolved else { return decide(false, DecidedBy::NoSuchRule) };
        // Skip the scope check if an unknown name fell back to the default rule.
        if let Some(expected) = rule.scopes.filter(|_| rule.name == name) {
            let token = creds.token_scope();
            if !expected.accepts(token) {
                return decide(false, DecidedBy::Scope { token, expected });
            }
        }
        let mut evaluator = Evaluator {
            rules: self,
            creds,
            target,
            depth: 0,
            reference_depth: 0,
            checks_evaluated: 0,
            trace,
        };
        match evaluator.eval_expr(&rule.expr) {
            Ok(CheckVerdict { holds, decided_by }) => decide(holds, decided_by),
            Err(UndecidedCheck { check, reason }) => {
                decide(false, DecidedBy::Undecided { text: check, reason })
            }
        }
    }
}

impl<'r> DecisionReason<'r> {
    /// The part of the rule that determined the decision.
    pub const fn decided_by(&self) -> DecidedBy<'r> {
        self.decided_by
    }
}

/// Explains the decision in one sentence, without naming the user who made the request.
impl fmt::Display for DecisionReason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rule '{}'", self.rule)?;
        match self.resolved {
            None => {}
            Some(rule) if rule.name == self.rule => write!(f, " ({})", rule.origin)?,
            Some(rule) => write!(f, " does not exist, so '{}' ({}) counts", rule.name, rule.origin)?,
        }
        match self.decided_by {
            DecidedBy::Check { text, holds: true } => write!(f, ": the check '{text}' holds"),
            DecidedBy::Check { text, holds: false } => write!(f, ": the check '{text}' does not hold"),
            DecidedBy::Constant => f.write_str(": it is the same for everybody"),
            DecidedBy::Scope { token, expected } => {
                let expected = expected.names().join(" or ");
                write!(f, ": it is for {expected} scope, and the token has {token} scope")
            }
            DecidedBy::Undecided { text, reason } => {
                write!(f, ": the check '{text}' cannot be judged, because {reason}")
            }
            DecidedBy::NoSuchRule => f.write_str(" does not exist"),
        }
    }
}

struct CheckVerdict<'r> {
    holds: bool,
    /// The check that determined the result, or `Constant` if no check did.
    decided_by: DecidedBy<'r>,
}

impl<'r> CheckVerdict<'r> {
    const fn constant(holds: bool) -> Self {
        Self { holds, decided_by: DecidedBy::Constant }
    }

    fn from_check(check: &'r RuleCheck, holds: bool) -> Self {
        Self { holds, decided_by: DecidedBy::Check { text: &check.text, holds } }
    }
}

struct UndecidedCheck<'r> {
    check: &'r str,
    reason: Undecidable,
}

type EvalResult<'r> = Result<CheckVerdict<'r>, UndecidedCheck<'r>>;

struct Evaluator<'r, 'c> {
    rules: &'r Rules,
    creds: &'c Creds,
    target: &'c PolicyTarget<'c>,
    /// The current nesting depth of expressions, counted across rule references.
    depth: usize,
    /// How many `rule:` references were followed to reach the current rule.
    reference_depth: usize,
    /// The number of checks evaluated so far.
    checks_evaluated: usize,
    trace: Option<&'c mut Trace>,
}

impl<'r> Evaluator<'r, '_> {
    /// Evaluates a node of the expression tree. `and` and `or` short-circuit.
    fn eval_expr(&mut self, expr: &'r CompiledExpr) -> EvalResult<'r> {
        self.depth += 1;
        let verdict = match expr {
            CompiledExpr::Always => Ok(CheckVerdict::constant(true)),
            CompiledExpr::Never | CompiledExpr::Broken(_) => Ok(CheckVerdict::constant(false)),
            CompiledExpr::Not(inner) => {
                self.eval_expr(inner).map(|verdict| CheckVerdict { holds: !verdict.holds, ..verdict })
            }
            CompiledExpr::And(items) => self.eval_until(items, false),
            CompiledExpr::Or(items) => self.eval_until(items, true),
            CompiledExpr::Check(check) => self.eval_check(check),
        };
        self.depth -= 1;
        verdict
    }

    /// Evaluates `items` in order, until one has the result `decisive` (false for `and`, true for `or`).
    fn eval_until(&mut self, items: &'r [CompiledExpr], decisive: bool) -> EvalResult<'r> {
        let mut last = CheckVerdict::constant(!decisive);
        for item in items {
            last = self.eval_expr(item)?;
            if last.holds == decisive {
                break;
            }
        }
        Ok(last)
    }

    fn eval_check(&mut self, check: &'r RuleCheck) -> EvalResult<'r> {
        self.checks_evaluated += 1;
        let step = self.trace.as_deref_mut().map(|trace| trace.begin(self.reference_depth, &check.text));
        let verdict = if let CheckKind::Rule { rule, .. } = check.kind {
            self.eval_reference(check, rule)?
        } else {
            let holds = self
                .eval_comparison(&check.kind)
                .map_err(|reason| UndecidedCheck { check: &check.text, reason })?;
            CheckVerdict::from_check(check, holds)
        };
        if let (Some(trace), Some(step)) = (self.trace.as_deref_mut(), step) {
            trace.end(step, verdict.holds, describe_operands(check, self.creds, self.target));
        }
        Ok(verdict)
    }

    fn eval_reference(&mut self, check: &'r RuleCheck, rule: Option<usize>) -> EvalResult<'r> {
        let Some(rule) = rule.and_then(|index| self.rules.rules.get(index)) else {
            return Ok(CheckVerdict::from_check(check, false));
        };
        // Files that could reach these limits are refused when they are loaded.
        if self.depth > MAX_DEPTH || self.checks_evaluated > MAX_CHECKS {
            return Err(UndecidedCheck { check: &check.text, reason: Undecidable::Cycle });
        }
        self.reference_depth += 1;
        let verdict = self.eval_expr(&rule.expr)?;
        self.reference_depth -= 1;
        // If the referenced rule is constant, report the `rule:` reference as the deciding check.
        Ok(if verdict.decided_by == DecidedBy::Constant {
            CheckVerdict::from_check(check, verdict.holds)
        } else {
            verdict
        })
    }

    fn eval_comparison(&self, kind: &'r CheckKind) -> Result<bool, Undecidable> {
        let fill =
            |expected: &'r FormatString| expected.fill(self.target).map_err(|_| Undecidable::NotANumber);
        match kind {
            CheckKind::Malformed | CheckKind::Rule { .. } => Ok(false),
            CheckKind::Invalid(_) => Err(Undecidable::Invalid),
            CheckKind::Role { lowercase: Some(expected), .. } => self.has_role(expected),
            CheckKind::Role { expected, .. } => {
                fill(expected)?.map_or(Ok(false), |expected| self.has_role(&expected.to_lowercase()))
            }
            CheckKind::Literal { value, expected } => {
                Ok(fill(expected)?.is_some_and(|expected| expected == *value))
            }
            CheckKind::Credential { path, expected } => {
                let Some(expected) = fill(expected)? else { return Ok(false) };
                let Some((first, rest)) = path.split_first() else { return Ok(false) };
                self.creds.value(first).map_or(Ok(false), |value| any_matches(value, rest, &expected))
            }
        }
    }

    fn has_role(&self, expected: &str) -> Result<bool, Undecidable> {
        match self.creds.roles() {
            Roles::Names(names) => Ok(names.iter().any(|name| name == expected)),
            Roles::Absent => Ok(false),
            Roles::Unusable => Err(Undecidable::Roles),
        }
    }
}

/// Whether the value at `path` equals `expected`. A list matches if any of its elements does.
///
/// A list nested directly in another list is compared as text.
fn any_matches(value: &Value, path: &[String], expected: &str) -> Result<bool, Undecidable> {
    let Value::Array(items) = value else { return value_matches(value, path, expected) };
    for item in items {
        if value_matches(item, path, expected)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn value_matches(value: &Value, path: &[String], expected: &str) -> Result<bool, Undecidable> {
    let Some((first, rest)) = path.split_first() else { return Ok(python_format::to_str(value) == expected) };
    let Value::Object(fields) = value else { return Err(Undecidable::Path) };
    fields.get(first).map_or(Ok(false), |inner| any_matches(inner, rest, expected))
}

/// Describes the values that a check compares, for the explanation of a decision.
fn describe_operands(check: &RuleCheck, creds: &Creds, target: &PolicyTarget<'_>) -> String {
    let describe_expected = |expected: &FormatString| match expected.fill(target) {
        Ok(Some(text)) => format!("'{text}'"),
        Ok(None) => {
            let missing: Vec<_> = expected.keys().filter(|key| target.get(key).is_none()).collect();
            format!("nothing, because there is no '{}'", missing.join("', '"))
        }
        Err(_) => "nothing, because a value is not a number".to_owned(),
    };
    match &check.kind {
        CheckKind::Malformed => "malformed".to_owned(),
        CheckKind::Invalid(error) => error.to_string(),
        CheckKind::Rule { rule: None, .. } => "no such rule".to_owned(),
        CheckKind::Rule { .. } => String::new(),
        CheckKind::Role { expected, .. } => match creds.value("roles") {
            None => "the caller has no roles".to_owned(),
            Some(roles) => format!("{} in {}", describe_expected(expected), python_format::to_str(roles)),
        },
        CheckKind::Literal { value, expected } => {
            format!("'{value}' against {}", describe_expected(expected))
        }
        CheckKind::Credential { path, expected } => {
            let value = path.first().and_then(|first| creds.value(first));
            let value = value.map_or(Cow::Borrowed("nothing"), python_format::to_str);
            format!("the caller has {value}, wanted is {}", describe_expected(expected))
        }
    }
}
