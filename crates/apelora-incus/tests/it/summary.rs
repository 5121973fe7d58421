//! Formats each parsed answer as one line, for comparison with tables of expected results.

use apelora_incus::{HealingSetting, IncusError, Instance, InstanceList, Member, Pool, Problem, ServerInfo};

pub fn server(server: &ServerInfo) -> String {
    let healing = match &server.healing {
        HealingSetting::Off => "off",
        HealingSetting::On(threshold) => threshold,
        HealingSetting::Hidden => "hidden",
    };
    format!(
        "{} {} clustered={} {} healing={healing} offline_threshold={:?}",
        server.name,
        server.version,
        server.clustered,
        server.architectures.join("+"),
        server.offline_threshold
    )
}

pub fn members(members: &[Member]) -> String {
    let summarise =
        |m: &Member| format!("{} {}{}", m.name, m.status, if m.is_database_leader() { " leads" } else { "" });
    members.iter().map(summarise).collect::<Vec<_>>().join(", ")
}

pub fn instances(list: &InstanceList) -> String {
    list.instances.iter().map(instance).chain(list.unnamed.iter().cloned()).collect::<Vec<_>>().join(", ")
}

pub fn instance(instance: &Instance) -> String {
    let Instance { project, name, location, status, kind, config, .. } = instance;
    let config = match config {
        None => "unknown".to_owned(),
        Some(config) => format!(
            "{} root={} autostart={:?} last={} {}",
            config.architecture,
            config.root_pool().unwrap_or("none"),
            config.autostart.as_bool(),
            config.last_power.as_deref().unwrap_or("none"),
            if config.has_local_device(&["incusbr0".to_owned()].into()) { "Local" } else { "Free" }
        ),
    };
    format!("{project}/{name} {kind} on {location} {status}: {config}")
}

pub fn pools(pools: &[Pool]) -> String {
    let summarise = |p: &Pool| format!("{} {} {} shared={}", p.name, p.driver, p.status, p.is_shared(None));
    pools.iter().map(summarise).collect::<Vec<_>>().join(", ")
}

pub fn error(error: &IncusError) -> String {
    match &error.problem {
        Problem::Refused { kind, code, text } => format!("{kind:?} {code}: {text}"),
        Problem::InvalidAnswer { field, reason } => format!("not understood: {field}: {reason}"),
        other => other.to_string(),
    }
}
