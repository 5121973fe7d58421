//! Explains a policy decision by listing the evaluated checks. Used by `apelora policy check`.

use std::fmt;

use crate::creds::Creds;
use crate::rules::Rules;
use crate::target::PolicyTarget;

/// A decision with its evaluated checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyExplanation {
    /// Whether the rule allows the request.
    pub allowed: bool,
    /// The name of the requested rule.
    pub rule: String,
    /// Where the rule comes from, if it exists.
    pub origin: Option<String>,
    /// The rule's text, if it exists.
    pub text: Option<String>,
    /// The reason for the decision, in one sentence.
    pub reason: String,
    /// The evaluated checks, in order. Checks that could not change the result were skipped.
    pub steps: Vec<EvaluatedCheck>,
}

/// An evaluated check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EvaluatedCheck {
    /// The nesting depth: how many `rule:` references were followed to reach this check.
    pub level: usize,
    /// The check's original text.
    pub text: String,
    /// The result of the check. The value is `None` if it cannot be evaluated.
    pub holds: Option<bool>,
    /// The values that were compared, from the caller's credentials and the target.
    pub note: String,
}

/// Records the checks that are evaluated during a policy decision.
#[derive(Debug, Default)]
pub(crate) struct Trace {
    steps: Vec<EvaluatedCheck>,
}

/// Maximum number of checks in an explanation, to keep it readable.
const MAX_STEPS: usize = 1_000;

impl Trace {
    /// Records the start of a check, and returns the index to pass to [`end`](Self::end).
    pub(crate) fn begin(&mut self, level: usize, text: &str) -> usize {
        let index = self.steps.len();
        if index < MAX_STEPS {
            let text = text.to_owned();
            self.steps.push(EvaluatedCheck { level, text, holds: None, note: String::new() });
        }
        index
    }

    pub(crate) fn end(&mut self, index: usize, holds: bool, note: String) {
        if let Some(step) = self.steps.get_mut(index) {
            step.holds = Some(holds);
            step.note = note;
        }
    }
}

impl Rules {
    /// Evaluates a rule like [`Rules::enforce`] and explains the decision.
    pub fn explain(&self, rule: &str, creds: &Creds, target: &PolicyTarget<'_>) -> PolicyExplanation {
        let mut trace = Trace::default();
        let decision = self.evaluate(rule, creds, target, Some(&mut trace));
        let definition = self.rule(rule);
        PolicyExplanation {
            allowed: decision.allowed,
            rule: rule.to_owned(),
            origin: definition.map(|(_, origin)| origin.to_string()),
            text: definition.map(|(text, _)| text.to_owned()),
            reason: decision.reason.to_string(),
            steps: trace.steps,
        }
    }
}

/// Formats the decision, the rule and each check on a line of its own.
impl fmt::Display for PolicyExplanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: {}", if self.allowed { "allowed" } else { "refused" }, self.reason)?;
        if let Some(text) = &self.text {
            writeln!(f, "  {}: \"{text}\"", self.rule)?;
        }
        for step in &self.steps {
            let mark = match step.holds {
                Some(true) => "yes",
                Some(false) => "no ",
                None => "?  ",
            };
            write!(f, "  {mark} {}{}", "  ".repeat(step.level.min(20)), step.text)?;
            if step.note.is_empty() {
                writeln!(f)?;
            } else {
                writeln!(f, "  ({})", step.note)?;
            }
        }
        Ok(())
    }
}
