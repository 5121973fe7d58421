//! Analyses a compiled rule set: resolves references, and finds errors and likely mistakes.

use std::collections::HashMap;

use crate::check::{CheckKind, CompiledExpr, RuleCheck};
use crate::error::{PolicyProblem, PolicyWarning, ProblemKind, WarningKind};
use crate::limits::{MAX_CHECKS, MAX_DEPTH};
use crate::rules::Rule;
use crate::{creds, target};

/// How invalid checks and cyclic rules are handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Strictness {
    /// Loading the policy files fails.
    Refuse,
    /// Faulty rules are loaded anyway. A decision fails only if its evaluation reaches the faulty check or
    /// cycle.
    DeferToEvaluation,
}

/// Resolves each `rule:name` check to the index of that rule. Unknown names resolve to the default rule.
pub(crate) fn resolve(rules: &mut [Rule], by_name: &HashMap<String, usize>, fallback: Option<usize>) {
    for rule in rules {
        rule.expr.for_each_check_mut(&mut |check| {
            if let CheckKind::Rule { name, rule } = &mut check.kind {
                *rule = by_name.get(name).copied().or(fallback);
            }
        });
    }
}

/// Checks `rules` and appends each problem to `problems`.
///
/// It detects invalid checks, reference cycles, exceeded limits, and `not` applied to an invalid rule.
pub(crate) fn collect_problems(rules: &[Rule], strictness: Strictness, problems: &mut Vec<PolicyProblem>) {
    if strictness == Strictness::Refuse {
        rules.iter().for_each(|rule| reject_invalid_checks(rule, problems));
    }
    let graph: Vec<_> = rules.iter().map(|rule| summarise(&rule.expr)).collect();
    let mut analysis = CostAnalysis {
        rules,
        graph: &graph,
        strictness,
        states: vec![VisitState::Unvisited; rules.len()],
        path: Vec::new(),
        problems,
    };
    for index in 0..rules.len() {
        analysis.visit(index, 0);
    }
    reject_negated_errors(rules, &graph, problems);
}

fn reject_invalid_checks(rule: &Rule, problems: &mut Vec<PolicyProblem>) {
    if rule.is_from_deprecated_name() {
        return;
    }
    rule.expr.for_each_check(&mut |check, _, _| {
        if let CheckKind::Invalid(error) = &check.kind {
            problems.push(rule.problem(error.clone().into()));
        }
    });
}

/// A reference from one rule to another.
struct Reference {
    rule_index: usize,
    level: usize,
    negated: bool,
}

/// A rule's references to other rules, its number of checks and its nesting depth.
///
/// The numbers do not include the referenced rules.
struct RuleSummary {
    edges: Vec<Reference>,
    checks: usize,
    depth: usize,
}

fn summarise(expr: &CompiledExpr) -> RuleSummary {
    let mut summary = RuleSummary { edges: Vec::new(), checks: 1, depth: expr.depth() };
    expr.for_each_check(&mut |check, negated, level| {
        summary.checks += 1;
        if let CheckKind::Rule { rule: Some(rule_index), .. } = check.kind {
            summary.edges.push(Reference { rule_index, level, negated });
        }
    });
    summary
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum VisitState {
    Unvisited,
    OnPath,
    Done { depth: usize, cost: usize },
}

struct CostAnalysis<'a> {
    rules: &'a [Rule],
    graph: &'a [RuleSummary],
    strictness: Strictness,
    states: Vec<VisitState>,
    path: Vec<usize>,
    problems: &'a mut Vec<PolicyProblem>,
}

impl CostAnalysis<'_> {
    /// Returns a rule's nesting depth and number of checks, including the rules that it refers to.
    ///
    /// `base_depth` is the depth already reached by the referring rules.
    fn visit(&mut self, index: usize, base_depth: usize) -> (usize, usize) {
        match self.states[index] {
            VisitState::Done { depth, cost } => return (depth, cost),
            VisitState::OnPath => {
                self.report_cycle(index);
                return (0, 0);
            }
            VisitState::Unvisited => {}
        }
        let summary = &self.graph[index];
        let (mut depth, mut cost) = (summary.depth, summary.checks);
        if base_depth + depth <= MAX_DEPTH {
            self.states[index] = VisitState::OnPath;
            self.path.push(index);
            for reference in &summary.edges {
                let (child_depth, child_cost) =
                    self.visit(reference.rule_index, base_depth + reference.level);
                depth = depth.max(reference.level + child_depth);
                cost = cost.saturating_add(child_cost);
            }
            self.path.pop();
        }
        let kind = if base_depth + depth > MAX_DEPTH {
            Some(ProblemKind::ReferencesTooDeep)
        } else if cost > MAX_CHECKS {
            Some(ProblemKind::TooManyChecks)
        } else {
            None
        };
        if let Some(kind) = kind {
            self.problems.push(self.rules[index].problem(kind));
            // The problem is reported once, not again for every rule that refers to this one.
            (depth, cost) = (0, 0);
        }
        self.states[index] = VisitState::Done { depth, cost };
        (depth, cost)
    }

    fn report_cycle(&mut self, index: usize) {
        if self.strictness == Strictness::DeferToEvaluation {
            return;
        }
        let start = self.path.iter().position(|on_path| *on_path == index).unwrap_or(0);
        let names: Vec<_> = self.path[start..]
            .iter()
            .chain(std::iter::once(&index))
            .map(|index| format!("'{}'", self.rules[*index].name))
            .collect();
        let kind = ProblemKind::Cycle(names.join(" refers to "));
        self.problems.push(self.rules[index].problem(kind));
    }
}

/// Refuses invalid rules under a `not`.
///
/// The `not` may be in the same rule or in one that refers to it. An invalid rule is always false, so
/// negating it would allow everybody.
fn reject_negated_errors(rules: &[Rule], graph: &[RuleSummary], problems: &mut Vec<PolicyProblem>) {
    let mut inverted = vec![false; rules.len()];
    let mut pending: Vec<usize> = graph
        .iter()
        .flat_map(|summary| &summary.edges)
        .filter(|reference| reference.negated)
        .map(|r| r.rule_index)
        .collect();
    while let Some(index) = pending.pop() {
        if !std::mem::replace(&mut inverted[index], true) {
            pending.extend(graph[index].edges.iter().map(|reference| reference.rule_index));
        }
    }
    for (rule, inverted) in rules.iter().zip(inverted) {
        if let (CompiledExpr::Broken(error), true) = (&rule.expr, inverted) {
            problems.push(rule.problem(ProblemKind::BrokenBelowNot(error.to_string())));
        }
        rule.expr.for_each_check(&mut |check, negated, _| {
            if (negated || inverted) && matches!(check.kind, CheckKind::Malformed) {
                problems.push(rule.problem(ProblemKind::MalformedBelowNot(check.text.clone())));
            }
        });
    }
}

/// Collects warnings about rules that are valid but probably a mistake.
///
/// Built-in rules, and unchanged copies of them in files, get no warnings.
pub(crate) fn collect_warnings(rules: &[Rule], fallback: Option<usize>, warnings: &mut Vec<PolicyWarning>) {
    // The default rule is always in use.
    let mut used: Vec<_> = (0..rules.len()).map(|index| Some(index) == fallback).collect();
    for rule in rules {
        rule.expr.for_each_check(&mut |check, _, _| {
            if let CheckKind::Rule { rule: Some(rule_index), .. } = check.kind {
                used[rule_index] = true;
            }
        });
    }
    for (rule, used) in rules.iter().zip(used) {
        if rule.equals_default || rule.is_from_deprecated_name() {
            continue;
        }
        let position = rule.position();
        let mut warn = |kind| warnings.push(PolicyWarning { position: position.clone(), kind });
        match &rule.expr {
            CompiledExpr::Always if rule.text.is_empty() => warn(WarningKind::Empty),
            CompiledExpr::Broken(error) => warn(WarningKind::Broken(error.to_string())),
            _ => {}
        }
        if rule.scopes.is_none() && !used {
            warn(WarningKind::Unused);
        }
        rule.expr.for_each_check(&mut |check, _, _| warn_about_check(check, &mut warn));
    }
}

fn warn_about_check(check: &RuleCheck, warn: &mut impl FnMut(WarningKind)) {
    let text = check.text.clone();
    let expected = match &check.kind {
        CheckKind::Invalid(_) | CheckKind::Rule { rule: Some(_), .. } => return,
        CheckKind::Malformed => return warn(WarningKind::Malformed(text)),
        CheckKind::Rule { name, rule: None } => return warn(WarningKind::UnknownReference(name.clone())),
        CheckKind::Role { expected, .. } | CheckKind::Literal { expected, .. } => expected,
        CheckKind::Credential { path, expected } => {
            let name = path.join(".");
            if !creds::NAMES.contains(&name.as_str()) {
                warn(WarningKind::UnknownCredential { check: text.clone(), name });
            }
            expected
        }
    };
    for key in expected.keys() {
        if !creds::NAMES.contains(&key) && !target::NAMES.contains(&key) {
            warn(WarningKind::UnknownKey { check: text.clone(), name: key.to_owned() });
        }
    }
}
