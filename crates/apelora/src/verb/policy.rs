//! `apelora policy check|sample|eval`: validates, prints and evaluates policy rules.

use std::io;

use apelora_client::Client;
use apelora_policy::{
    Creds, EntryTarget, Identity, PolicyExplanation, PolicyTarget, Rank, Rules, authority, sample,
};
use apelora_server::PolicyFiles;
use serde_json::{Value, json};

use super::remote;
use crate::cli::{CheckPolicy, Persona, Policy};
use crate::config::{EnvVars, UsageError, openstack};
use crate::failure::Failure;
use crate::output::print;
use crate::printable::printable;

pub(super) fn run(verb: Policy, environment: EnvVars) -> Result<(), Failure> {
    match verb {
        Policy::Check(options) => check(*options, environment),
        Policy::Sample => crate::output::raw(&sample()),
        Policy::Eval => {
            // Answers are written line by line, because the caller may wait for each one.
            apelora_policy::eval(io::stdin().lock(), io::stdout().lock())?;
            Ok(())
        }
    }
}

fn check(options: CheckPolicy, environment: EnvVars) -> Result<(), Failure> {
    let variables = openstack(&environment);
    let (config, _) = options.asked.process.load(environment)?;
    let rules = compile(&config.policy)?;
    if let Some(unknown) = options.rules.iter().find(|name| rules.rule(name).is_none()) {
        return Err(no_rule(unknown, &rules).into());
    }
    let (owner, lessee) = match &options.node {
        None => (options.owner, options.lessee),
        Some(node) => {
            let client = Client::new(config.client.with(variables?))?;
            let node = remote::wait(client.node(node))?;
            let text = |name| node.text(name).map(str::to_owned);
            (text("owner"), text("lessee"))
        }
    };
    let creds = creds(options.persona, &config.policy);
    let mut target = PolicyTarget::node(&creds, owner.as_deref(), lessee.as_deref());
    if let Some(kind) = &options.entry_type {
        target = target.with_entry(EntryTarget {
            uuid: "",
            kind,
            scope: options.entry_scope.as_deref().unwrap_or_default(),
            asserted_by: options.entry_asserted_by.as_deref().unwrap_or_default(),
            asserted_by_project: options.entry_project.as_deref().unwrap_or_default(),
        });
    }
    let standing = authority(&creds, owner.as_deref(), lessee.as_deref(), &config.policy.authority);
    let explained: Vec<_> = options.rules.iter().map(|rule| rules.explain(rule, &creds, &target)).collect();
    let allowed = explained.iter().all(|one| one.allowed);
    let json = json!({
        "allowed": if explained.is_empty() { Value::Null } else { allowed.into() },
        "authority": standing.map(word),
        "rules": explained.iter().map(explanation_json).collect::<Vec<_>>(),
        "warnings": rules.warnings().iter().map(ToString::to_string).collect::<Vec<_>>(),
    });
    print(options.asked.output.format, &text(&rules, &explained, standing), &json)?;
    if allowed { Ok(()) } else { Err(Failure::Shown) }
}

fn text(rules: &Rules, explained: &[PolicyExplanation], standing: Option<Rank>) -> String {
    let mut lines: Vec<_> = rules.warnings().iter().map(|warning| format!("warning: {warning}")).collect();
    if explained.is_empty() {
        lines.push(format!("The policy can be used; it has {} rules.", rules.names().len()));
    } else {
        for one in explained {
            lines.extend(one.to_string().lines().map(str::to_owned));
        }
        lines.push(format!("authority on the node: {}", standing.map_or("none", word)));
    }
    lines.iter().map(|line| printable(line).into_owned()).collect::<Vec<_>>().join("\n")
}

fn explanation_json(one: &PolicyExplanation) -> Value {
    let steps = one
        .steps
        .iter()
        .map(|step| json!({"level": step.level, "check": step.text, "holds": step.holds, "note": step.note}));
    json!({
        "rule": one.rule,
        "allowed": one.allowed,
        "because": one.because,
        "origin": one.origin,
        "text": one.text,
        "steps": steps.collect::<Vec<_>>(),
    })
}

const fn word(standing: Rank) -> &'static str {
    match standing {
        Rank::System => "system",
        Rank::Owner => "owner",
        Rank::Lessee => "lessee",
    }
}

fn creds(persona: Persona, policy: &PolicyFiles) -> Creds {
    let identity = Identity {
        user_id: persona.user,
        system_scope: persona.system.then(|| "all".to_owned()),
        domain_id: persona.domain,
        project_id: persona.project,
        project_name: persona.project_name,
        roles: persona.role,
        ..Identity::default()
    };
    Creds::of(&identity, policy.authority.elevated_service_project.as_deref())
}

/// Compiles the policy in the same way as the server.
fn compile(policy: &PolicyFiles) -> Result<Rules, Failure> {
    policy.compile().map_err(|why| {
        let lines: Vec<_> = why.lines().map(|line| printable(line).into_owned()).collect();
        Failure::Failed(lines.join("\n"))
    })
}

fn no_rule(name: &str, rules: &Rules) -> UsageError {
    let names = rules.names();
    let rated = names.iter().map(|known| (strsim::normalized_damerau_levenshtein(name, known), known));
    let near = match rated.max_by(|a, b| a.0.total_cmp(&b.0)) {
        Some((nearness, known)) if nearness > 0.6 => format!("did you mean {known}?"),
        _ => "`apelora policy sample` lists them".to_owned(),
    };
    UsageError::new(format_args!("RULE: there is no rule {name}; {near}"))
}
