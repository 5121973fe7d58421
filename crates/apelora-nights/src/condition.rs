//! The conditions on the state of a site, and when each of them holds.

use std::time::Duration;

use crate::phrase::Servers;

#[derive(Debug, Clone)]
pub enum Condition {
    Power { servers: Servers, on: bool },
    SwitchedOff { servers: Servers, times: usize },
    Sent(Servers),
    RunsOn { instance: String, server: String },
    RunsElsewhere { instance: String, server: String },
    Runs { instance: String, runs: bool },
    AllRun,
    StartedBefore { first: String, second: String, gap: Duration },
    StartedTogether(Duration),
    Listed { servers: Servers, status: String },
}

/// The truth about a player's site at one moment.
pub trait SiteState {
    fn has_power(&self, server: &str) -> bool;
    /// How often a BMC has cut the server's power.
    fn times_switched_off(&self, server: &str) -> usize;
    /// Whether a power-off request has reached the server's BMC.
    fn was_sent_power_off(&self, server: &str) -> bool;
    /// The server's status in the cluster's member list; `None` if there is no list, or it lacks the server.
    fn listed_as(&self, server: &str) -> Option<String>;
    fn instances(&self) -> Vec<String>;
    /// The servers on which the instance really runs.
    fn running_on(&self, instance: &str) -> Vec<String>;
    /// Every start of an instance, oldest first, with its time since any fixed moment.
    fn starts(&self) -> Vec<(String, Duration)>;
}

impl Condition {
    /// Returns why the condition does not hold, or `None` if it does.
    pub fn mismatch(&self, site: &impl SiteState) -> Option<String> {
        match self {
            Self::Power { servers, on } => (!servers.satisfy(|server| site.has_power(server) == *on))
                .then(|| format!("{} is {}", servers.names.join(", "), if *on { "off" } else { "on" })),
            Self::SwitchedOff { servers, times } => {
                (!servers.satisfy(|server| site.times_switched_off(server) >= *times)).then(|| {
                    let counts = servers.names.iter().map(|server| site.times_switched_off(server));
                    format!("it was switched off {:?} times", counts.collect::<Vec<_>>())
                })
            }
            Self::Sent(servers) => (!servers.satisfy(|server| site.was_sent_power_off(server)))
                .then(|| "no power-off has reached its BMC".to_owned()),
            Self::RunsOn { instance, server } => unless_hosts(site, instance, |on| on == [server.as_str()]),
            Self::RunsElsewhere { instance, server } => {
                unless_hosts(site, instance, |on| !on.is_empty() && !on.contains(server))
            }
            Self::Runs { instance, runs } => unless_hosts(site, instance, |on| on.is_empty() != *runs),
            Self::AllRun => {
                let mut down = site.instances();
                down.retain(|instance| site.running_on(instance).is_empty());
                (!down.is_empty()).then(|| format!("these do not run: {}", down.join(", ")))
            }
            Self::StartedBefore { first, second, gap } => {
                let starts = site.starts();
                let latest = |instance: &String| starts.iter().rfind(|(name, _)| name == instance);
                let (Some((_, first)), Some((_, second))) = (latest(first), latest(second)) else {
                    return Some("they have not both started".to_owned());
                };
                if first >= second {
                    return Some("they started in the other order".to_owned());
                }
                (*second - *first < *gap).then(|| format!("they started {:.1?} apart", *second - *first))
            }
            Self::StartedTogether(time) => {
                let starts = site.starts();
                let (Some((_, first)), Some((_, last))) = (starts.first(), starts.last()) else {
                    return Some("nothing has started".to_owned());
                };
                (*last - *first > *time).then(|| format!("they took {:.1?}", *last - *first))
            }
            Self::Listed { servers, status } => {
                (!servers.satisfy(|server| site.listed_as(server).as_ref() == Some(status))).then(|| {
                    let listed = servers.names.iter().filter_map(|name| Some((name, site.listed_as(name)?)));
                    format!("it lists {:?}", listed.collect::<Vec<_>>())
                })
            }
        }
    }
}

/// Says where the instance runs, unless that is as `expected`.
fn unless_hosts(
    site: &impl SiteState,
    instance: &str,
    expected: impl Fn(&[String]) -> bool,
) -> Option<String> {
    let hosts = site.running_on(instance);
    (!expected(&hosts)).then(|| format!("it runs on {hosts:?}"))
}
