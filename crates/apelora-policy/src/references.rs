//! Checks the references between rules: cycles, cost, and invalid rules under a `not`.

use std::collections::HashMap;

use crate::check::{CheckKind, CompiledExpr, RuleCheck};
use crate::error::{PolicyProblem, PolicyWarning, ProblemKind, WarningKind};
use crate::limits::{COST_MAX, DEPTH_MAX};
use crate::rules::Rule;
use crate::{creds, target};

/// How invalid checks and cyclic rules are handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Strictness {
    /// The files are refused.
    Refuse,
    /// Faulty rules are loaded anyway. A decision fails only if its evaluation reaches the faulty check or
    /// cycle.
    DeferToEvaluation,
}

/// Resolves each `rule:name` check to the index of that rule. Unknown names resolve to the default rule.
pub(crate) fn resolve(rules: &mut [Rule], by_name: &HashMap<String, usize>, fallback: Option<usize>) {
    for rule in rules {
        rule.node.for_each_check_mut(&mut |check| {
            if let CheckKind::Rule { name, rule } = &mut check.what {
                *rule = by_name.get(name).copied().or(fallback);
            }
        });
    }
}

/// Finds rules that can never be evaluated.
pub(crate) fn inspect(rules: &[Rule], strictness: Strictness, problems: &mut Vec<PolicyProblem>) {
    if strictness == Strictness::Refuse {
        rules.iter().for_each(|rule| refuse_unreadable(rule, problems));
    }
    let graph: Vec<_> = rules.iter().map(|rule| references(&rule.node)).collect();
    let mut measure = CostAnalysis {
        rules,
        graph: &graph,
        strictness,
        states: vec![VisitState::Unseen; rules.len()],
        path: Vec::new(),
        problems,
    };
    for index in 0..rules.len() {
        measure.rule(index, 0);
    }
    refuse_inverted_failures(rules, &graph, problems);
}

fn refuse_unreadable(rule: &Rule, problems: &mut Vec<PolicyProblem>) {
    if rule.is_from_older_name() {
        return;
    }
    rule.node.for_each_check(&mut |check, _, _| {
        if let CheckKind::Unreadable(fault) = &check.what {
            problems.push(rule.problem(fault.clone().into()));
        }
    });
}

/// A reference from one rule to another.
struct Reference {
    to: usize,
    level: usize,
    negated: bool,
}

struct References {
    to: Vec<Reference>,
    checks: usize,
    depth: usize,
}

fn references(node: &CompiledExpr) -> References {
    let mut found = References { to: Vec::new(), checks: 1, depth: node.depth() };
    node.for_each_check(&mut |check, negated, level| {
        found.checks += 1;
        if let CheckKind::Rule { rule: Some(to), .. } = check.what {
            found.to.push(Reference { to, level, negated });
        }
    });
    found
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum VisitState {
    Unseen,
    OnPath,
    Done { depth: usize, cost: usize },
}

struct CostAnalysis<'a> {
    rules: &'a [Rule],
    graph: &'a [References],
    strictness: Strictness,
    states: Vec<VisitState>,
    path: Vec<usize>,
    problems: &'a mut Vec<PolicyProblem>,
}

impl CostAnalysis<'_> {
    /// Returns a rule's nesting depth and number of checks, including the rules that it refers to.
    ///
    /// `above` is the depth already reached by the referring rules.
    fn rule(&mut self, index: usize, above: usize) -> (usize, usize) {
        match self.states[index] {
            VisitState::Done { depth, cost } => return (depth, cost),
            VisitState::OnPath => {
                self.cycle(index);
                return (0, 0);
            }
            VisitState::Unseen => {}
        }
        let own = &self.graph[index];
        let (mut depth, mut cost) = (own.depth, own.checks);
        if above + depth <= DEPTH_MAX {
            self.states[index] = VisitState::OnPath;
            self.path.push(index);
            for reference in &own.to {
                let (below, more) = self.rule(reference.to, above + reference.level);
                depth = depth.max(reference.level + below);
                cost = cost.saturating_add(more);
            }
            self.path.pop();
        }
        let fault = if above + depth > DEPTH_MAX {
            Some(ProblemKind::ReferencesTooDeep)
        } else if cost > COST_MAX {
            Some(ProblemKind::TooCostly)
        } else {
            None
        };
        if let Some(fault) = fault {
            self.problems.push(self.rules[index].problem(fault));
            // The problem is reported once, not again for every rule that refers to this one.
            (depth, cost) = (0, 0);
        }
        self.states[index] = VisitState::Done { depth, cost };
        (depth, cost)
    }

    fn cycle(&mut self, index: usize) {
        if self.strictness == Strictness::DeferToEvaluation {
            return;
        }
        let from = self.path.iter().position(|on_path| *on_path == index).unwrap_or(0);
        let names: Vec<_> = self.path[from..]
            .iter()
            .chain(std::iter::once(&index))
            .map(|at| format!("'{}'", self.rules[*at].name))
            .collect();
        let fault = ProblemKind::Cycle(names.join(" refers to "));
        self.problems.push(self.rules[index].problem(fault));
    }
}

/// Refuses invalid rules under a `not`.
///
/// The `not` may be in the same rule or in one that refers to it. An invalid rule is always false, so
/// negating it would allow everybody.
fn refuse_inverted_failures(rules: &[Rule], graph: &[References], problems: &mut Vec<PolicyProblem>) {
    let mut inverted = vec![false; rules.len()];
    let mut open: Vec<usize> =
        graph.iter().flat_map(|own| &own.to).filter(|reference| reference.negated).map(|r| r.to).collect();
    while let Some(index) = open.pop() {
        if !std::mem::replace(&mut inverted[index], true) {
            open.extend(graph[index].to.iter().map(|reference| reference.to));
        }
    }
    for (rule, inverted) in rules.iter().zip(inverted) {
        if let (CompiledExpr::Broken(why), true) = (&rule.node, inverted) {
            problems.push(rule.problem(ProblemKind::BrokenBelowNot(why.to_string())));
        }
        rule.node.for_each_check(&mut |check, negated, _| {
            if (negated || inverted) && matches!(check.what, CheckKind::Malformed) {
                problems.push(rule.problem(ProblemKind::MalformedBelowNot(check.text.clone())));
            }
        });
    }
}

/// Collects warnings about rules that are valid but probably a mistake.
///
/// Built-in rules, and unchanged copies of them in files, get no warnings.
pub(crate) fn remark(rules: &[Rule], fallback: Option<usize>, warnings: &mut Vec<PolicyWarning>) {
    // The default rule is always in use.
    let mut used: Vec<_> = (0..rules.len()).map(|index| Some(index) == fallback).collect();
    for rule in rules {
        rule.node.for_each_check(&mut |check, _, _| {
            if let CheckKind::Rule { rule: Some(to), .. } = check.what {
                used[to] = true;
            }
        });
    }
    for (rule, used) in rules.iter().zip(used) {
        if rule.as_default || rule.is_from_older_name() {
            continue;
        }
        let place = rule.place();
        let mut warn = |remark| warnings.push(PolicyWarning { place: place.clone(), remark });
        match &rule.node {
            CompiledExpr::Always if rule.text.is_empty() => warn(WarningKind::Empty),
            CompiledExpr::Broken(why) => warn(WarningKind::Broken(why.to_string())),
            _ => {}
        }
        if rule.scopes.is_none() && !used {
            warn(WarningKind::Unused);
        }
        rule.node.for_each_check(&mut |check, _, _| remark_on(check, &mut warn));
    }
}

fn remark_on(check: &RuleCheck, warn: &mut impl FnMut(WarningKind)) {
    let text = check.text.clone();
    let wanted = match &check.what {
        CheckKind::Unreadable(_) | CheckKind::Rule { rule: Some(_), .. } => return,
        CheckKind::Malformed => return warn(WarningKind::Malformed(text)),
        CheckKind::Rule { name, rule: None } => return warn(WarningKind::UnknownReference(name.clone())),
        CheckKind::Role { wanted, .. } | CheckKind::Literal { wanted, .. } => wanted,
        CheckKind::Credential { path, wanted } => {
            let name = path.join(".");
            if !creds::NAMES.contains(&name.as_str()) {
                warn(WarningKind::UnknownCredential { check: text.clone(), name });
            }
            wanted
        }
    };
    for key in wanted.keys() {
        if !creds::NAMES.contains(&key) && !target::NAMES.contains(&key) {
            warn(WarningKind::UnknownKey { check: text.clone(), name: key.to_owned() });
        }
    }
}
