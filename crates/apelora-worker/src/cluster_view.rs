//! Pure functions that convert Incus responses into cluster views for the state machine.
//!
//! Where a response is ambiguous, they assume the worst case.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use apelora_fencing::cluster_view::{
    ClusterView, Healing, HeartbeatTime, LastHeartbeat, ListedMember, ListedStatus, NewConnection,
    SecondView, ViewError,
};
use apelora_fencing::ids::ClusterId;
use apelora_fencing::{BootTime, MemberName};
use apelora_incus::{HealingSetting, IncusError, Member, ServerInfo};
use apelora_status::Product;
use apelora_status::layout::Quorum;

/// The failure domain to use if a member has none configured.
const DEFAULT_FAILURE_DOMAIN: &str = "default";
/// Maximum length of a member name in characters. The database cannot store longer names.
const MAX_NAME_LENGTH: usize = 255;

/// Result of one reading of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct ClusterReading {
    /// The member list, as one member reports it.
    pub(crate) view: Result<ClusterView, ViewError>,
    /// The member list as a second member reports it.
    pub(crate) second: SecondView,
    /// Whether the cluster restarts instances of failed members by itself.
    pub(crate) healing: Healing,
    /// The cluster's `core.shutdown_timeout`, if it is set and readable.
    pub(crate) shutdown_timeout: Option<Duration>,
    /// Identifies the cluster.
    pub(crate) cluster: Option<ClusterId>,
    /// The other certificates that are known to belong to this cluster.
    pub(crate) former_ids: Vec<ClusterId>,
    /// Whether a new connection to a running member works.
    pub(crate) connection: NewConnection,
    /// The member that this worker runs on, if it runs on one.
    pub(crate) own_host: Option<MemberName>,
    /// The program that has answered.
    pub(crate) product: Option<Product>,
}

impl ClusterReading {
    /// Creates the result for a cluster whose member list could not be read or is unusable.
    pub(crate) const fn unreadable(problem: ViewError) -> Self {
        let (second, healing) = (SecondView::Missing, Healing::Unknown);
        Self {
            view: Err(problem),
            second,
            healing,
            shutdown_timeout: None,
            cluster: None,
            former_ids: Vec::new(),
            connection: NewConnection::Fails,
            own_host: None,
            product: None,
        }
    }
}

/// One member's response to the request for the member list.
#[derive(Clone, Debug)]
pub(crate) struct MemberListResponse {
    pub(crate) view: ClusterView,
    pub(crate) healing: HealingSetting,
}

/// Converts a member list from Incus into a cluster view.
///
/// # Errors
/// Fails if the list contradicts itself or contains an invalid member name.
pub(crate) fn from_incus(
    requested_at: BootTime,
    answer: &apelora_incus::View,
) -> Result<ClusterView, ViewError> {
    let listed = |member: &Member| {
        if let Some(problem) = name_problem(&member.name) {
            return Err(ViewError::Unreadable(format!("a member is listed whose name {problem}")));
        }
        Ok(ListedMember {
            name: member.name.as_str().into(),
            status: ListedStatus::from_name(&member.status),
            failure_domain: Some(member.failure_domain.clone())
                .filter(|domain| !domain.is_empty() && domain != DEFAULT_FAILURE_DOMAIN),
            heartbeat: member
                .last_heartbeat()
                .map(|heartbeat| LastHeartbeat { at: HeartbeatTime(heartbeat.at), age: heartbeat.age }),
            address: address(&member.url).map(|it| it.to_canonical()).filter(|it| !it.is_loopback()),
        })
    };
    let members = answer.members.iter().map(listed).collect::<Result<Vec<_>, _>>()?;
    let mut leaders = answer.members.iter().filter(|member| member.is_database_leader());
    let leader = match (leaders.next(), leaders.next()) {
        (Some(only), None) => Some(only.name.as_str().into()),
        _ => None,
    };
    ClusterView::new(requested_at, answer.server.name.as_str().into(), leader, members)
}

/// Returns the voters of the cluster database and their possible replacements; `None` if `members` has no voter.
pub(crate) fn quorum(members: &[Member]) -> Option<Quorum> {
    let name = |member: &Member| MemberName::from(member.name.as_str());
    let voters: BTreeSet<_> = members.iter().filter(|it| it.is_voter()).map(name).collect();
    let candidates = members.iter().filter(|it| !it.is_voter() && it.is_eligible_voter(members));
    (!voters.is_empty()).then(|| Quorum {
        voters,
        external_voters: 0,
        candidates: candidates.map(name).collect(),
    })
}

/// The program that has answered as `server`.
#[must_use]
pub fn product(server: &ServerInfo) -> Product {
    Product::new(server.is_lxd, &server.version)
}

/// Returns why `name` cannot be the name of an Incus member; `None` if it is valid.
fn name_problem(name: &str) -> Option<&'static str> {
    if name.is_empty() {
        Some("is empty")
    } else if name.chars().nth(MAX_NAME_LENGTH).is_some() {
        Some("is longer than 255 characters")
    } else if name.chars().any(char::is_control) {
        Some("has control characters")
    } else {
        None
    }
}

/// Whether at least two different members have answered and list themselves as alive.
pub(crate) fn has_two_live_responders(answers: &[MemberListResponse]) -> bool {
    let alive: BTreeSet<_> =
        answers.iter().filter(|a| a.view.responder_is_alive()).map(|a| a.view.responder()).collect();
    alive.len() >= 2
}

/// Chooses two member lists that came from different members. The lists need not agree.
///
/// Prefers members that list themselves as alive, then those that answered first.
pub(crate) fn choose_two_views(
    answers: &[MemberListResponse],
    problem: impl FnOnce() -> String,
) -> (Result<ClusterView, ViewError>, SecondView) {
    let mut views: Vec<_> = answers.iter().map(|a| &a.view).collect();
    views.sort_by_key(|view| !view.responder_is_alive());
    let Some(first) = views.first() else {
        return (Err(ViewError::Unreadable(problem())), SecondView::Missing);
    };
    let second = views.iter().find(|view| view.responder() != first.responder());
    let second = second.map_or(SecondView::Missing, |view| SecondView::Available((*view).clone()));
    (Ok((*first).clone()), second)
}

/// Determines whether Incus restarts the instances of failed members by itself ("healing").
///
/// `attested_off` is the operator's assurance that healing is off. A member that reports healing as on
/// overrides the assurance.
pub(crate) fn healing(answers: &[MemberListResponse], attested_off: bool) -> Healing {
    let any = |predicate: fn(&HealingSetting) -> bool| answers.iter().any(|a| predicate(&a.healing));
    if any(|healing| matches!(healing, HealingSetting::On(_))) {
        Healing::On
    } else if attested_off || any(|healing| *healing == HealingSetting::Off) {
        Healing::Off
    } else {
        Healing::Unknown
    }
}

/// Finds the member that this worker runs on.
///
/// The first match wins:
///
/// 1. The member that answers on the local Unix socket.
/// 2. The member whose IP address is local, if there is exactly one.
/// 3. A member whose name is in `host_names`.
///
/// If no name matches exactly, case and domain are ignored. This errs on the safe side: a wrong match only
/// prevents a power-off, while a missed match could switch off the worker's own host.
pub(crate) fn own_host(
    socket_member: Option<&MemberName>,
    members: &[(MemberName, Option<IpAddr>)],
    host_names: &[String],
    is_own_address: impl Fn(IpAddr) -> bool,
) -> Option<MemberName> {
    if let Some(member) = socket_member {
        return Some(member.clone());
    }
    let is_local =
        |address: IpAddr| !address.is_loopback() && !address.is_unspecified() && is_own_address(address);
    let mut local = members.iter().filter(|(_, address)| address.is_some_and(is_local));
    if let (Some((member, _)), None) = (local.next(), local.next()) {
        return Some(member.clone());
    }
    let short_name = |name: &str| name.split('.').next().unwrap_or_default().to_owned();
    let find = |is_match: &dyn Fn(&str, &str) -> bool| {
        let members = members.iter().map(|(member, _)| member);
        // Take the alphabetically first match, so that the result does not depend on the order of the list.
        members.filter(|member| host_names.iter().any(|own| is_match(own, member.as_str()))).min().cloned()
    };
    find(&|own, member| own == member)
        .or_else(|| find(&|own, member| own.eq_ignore_ascii_case(member)))
        .or_else(|| find(&|own, member| short_name(own).eq_ignore_ascii_case(&short_name(member))))
}

/// Returns the IP address in a member's URL. Returns `None` if the URL has a host name instead.
pub(crate) fn address(url: &str) -> Option<IpAddr> {
    let host = url.strip_prefix("https://")?.trim_end_matches('/');
    let host = match host.strip_prefix('[') {
        Some(v6) => v6.split(']').next()?,
        None => host.rsplit_once(':').map_or(host, |(host, _)| host),
    };
    host.parse().ok()
}

/// Says why no endpoint gave a member list. An error is quoted only if it shows more than silence.
pub(crate) fn describe_errors(errors: &[IncusError]) -> String {
    let (mut causes, mut refusing, mut silent) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for error in errors {
        match (error.is_silence(), error.is_daemon_away()) {
            (false, _) => causes.insert(error.to_string()),
            (true, true) => refusing.insert(error.endpoint.as_str()),
            (true, false) => silent.insert(error.endpoint.as_str()),
        };
    }
    let mut parts = Vec::from_iter(causes);
    for (words, endpoints) in [("connections are refused at", refusing), ("no answer from", silent)] {
        if !endpoints.is_empty() {
            parts.push(format!("{words} {}", Vec::from_iter(endpoints).join(", ")));
        }
    }
    if errors.iter().any(IncusError::is_silence) {
        parts.push("the worker's log has the details".to_owned());
    }
    parts.join("; ")
}

#[cfg(test)]
mod tests;
