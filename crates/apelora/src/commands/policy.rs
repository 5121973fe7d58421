//! `apelora policy check|sample|eval`: validates, prints and evaluates policy rules.

use std::io;

use apelora_client::Client;
use apelora_policy::{
    Creds, EntryTarget, Identity, PolicyExplanation, PolicyTarget, Rank, Rules, authority, sample,
};
use apelora_server::PolicyFiles;
use serde_json::{Value, json};

use super::api_client;
use crate::cli::{CallerArgs, PolicyCheckArgs, PolicyCommand};
use crate::command_error::CommandError;
use crate::config::{ClientUser, EnvVars, UsageError};
use crate::output::{print, print_message};
use crate::printable::printable;

pub(super) fn run(command: PolicyCommand, environment: EnvVars) -> Result<(), CommandError> {
    match command {
        PolicyCommand::Check(args) => check(*args, environment),
        PolicyCommand::Sample => crate::output::print_raw(&sample()),
        PolicyCommand::Eval => {
            // Answers are written line by line, because the caller may wait for each one.
            apelora_policy::eval(io::stdin().lock(), io::stdout().lock())?;
            Ok(())
        }
    }
}

fn check(args: PolicyCheckArgs, environment: EnvVars) -> Result<(), CommandError> {
    let variables = environment.clone();
    let (config, _) = args.common.config.load(environment)?;
    let rules = compile(&config.policy)?;
    if let Some(unknown) = args.rules.iter().find(|name| rules.rule(name).is_none()) {
        return Err(unknown_rule_error(unknown, &rules).into());
    }
    let (owner, lessee) = match &args.node {
        None => (args.owner, args.lessee),
        Some(node) => {
            let client = Client::new(ClientUser::config_or_cloud(&variables, config.client, print_message)?)?;
            let node = api_client::block_on(client.node(node))?;
            let text = |name| node.text(name).map(str::to_owned);
            (text("owner"), text("lessee"))
        }
    };
    let creds = creds(args.caller, &config.policy);
    let mut target = PolicyTarget::node(&creds, owner.as_deref(), lessee.as_deref());
    if let Some(kind) = &args.entry_type {
        target = target.with_entry(EntryTarget {
            uuid: "",
            kind,
            scope: args.entry_scope.as_deref().unwrap_or_default(),
            asserted_by: args.entry_asserted_by.as_deref().unwrap_or_default(),
            asserted_by_project: args.entry_project.as_deref().unwrap_or_default(),
        });
    }
    let rank = authority(&creds, owner.as_deref(), lessee.as_deref(), &config.policy.authority);
    let explanations: Vec<_> = args.rules.iter().map(|rule| rules.explain(rule, &creds, &target)).collect();
    let allowed = explanations.iter().all(|explanation| explanation.allowed);
    let json = json!({
        "allowed": if explanations.is_empty() { Value::Null } else { allowed.into() },
        "authority": rank.map(<&str>::from),
        "rules": explanations.iter().map(explanation_json).collect::<Vec<_>>(),
        "warnings": rules.warnings().iter().map(ToString::to_string).collect::<Vec<_>>(),
    });
    print(args.common.output.format, &text(&rules, &explanations, rank), &json)?;
    if allowed { Ok(()) } else { Err(CommandError::AlreadyReported) }
}

fn text(rules: &Rules, explanations: &[PolicyExplanation], rank: Option<Rank>) -> String {
    let mut lines: Vec<_> = rules.warnings().iter().map(|warning| format!("warning: {warning}")).collect();
    if explanations.is_empty() {
        lines.push(format!("The policy can be used; it has {} rules.", rules.names().len()));
    } else {
        for explanation in explanations {
            lines.extend(explanation.to_string().lines().map(str::to_owned));
        }
        lines.push(format!("authority on the node: {}", rank.map_or("none", <&str>::from)));
    }
    lines.iter().map(|line| printable(line).into_owned()).collect::<Vec<_>>().join("\n")
}

fn explanation_json(explanation: &PolicyExplanation) -> Value {
    let steps = explanation
        .steps
        .iter()
        .map(|step| json!({"level": step.level, "check": step.text, "holds": step.holds, "note": step.note}));
    json!({
        "rule": explanation.rule,
        "allowed": explanation.allowed,
        "because": explanation.reason,
        "origin": explanation.origin,
        "text": explanation.text,
        "steps": steps.collect::<Vec<_>>(),
    })
}

fn creds(caller: CallerArgs, policy: &PolicyFiles) -> Creds {
    let identity = Identity {
        user_id: caller.user,
        system_scope: caller.system.then(|| "all".to_owned()),
        domain_id: caller.domain,
        project_id: caller.project,
        project_name: caller.project_name,
        roles: caller.role,
        ..Identity::default()
    };
    Creds::from_identity(&identity, policy.authority.elevated_service_project.as_deref())
}

/// Compiles the policy in the same way as the server.
fn compile(policy: &PolicyFiles) -> Result<Rules, CommandError> {
    policy.compile().map_err(|error| {
        let lines: Vec<_> = error.lines().map(|line| printable(line).into_owned()).collect();
        CommandError::Failed(lines.join("\n"))
    })
}

fn unknown_rule_error(name: &str, rules: &Rules) -> UsageError {
    let names = rules.names();
    let scored =
        names.iter().map(|candidate| (strsim::normalized_damerau_levenshtein(name, candidate), candidate));
    let hint = match scored.max_by(|a, b| a.0.total_cmp(&b.0)) {
        Some((similarity, candidate)) if similarity > 0.6 => format!("did you mean {candidate}?"),
        _ => "`apelora policy sample` lists them".to_owned(),
    };
    UsageError::new(format_args!("RULE: there is no rule {name}; {hint}"))
}
