//! The findings about unprotected members: the text and the remedy of each cause.

use std::iter::repeat;

use apelora_api::{Finding, FindingCode as Code, FindingKind, Unarmed, ValveGap};
use apelora_fencing::ReasonCode;
use apelora_fencing::reason::ReasonKind;
use apelora_fencing::restart_plan::StayReason;
use apelora_status::Product;
use apelora_status::condition::persistent_reason_text;
use apelora_status::document::MapCondition;
use apelora_status::forecast::Doubt;
use apelora_status::foreign_text::shell_quote;
use apelora_status::layout::Service;
use apelora_status::text::{ReasonText as _, StayText as _};

use super::{Cause, Causes};
use crate::bmc_maps::align_command;
use crate::facts::{CurrentPass, Facts, Server};
use crate::findings::{Draft, finding};
use crate::instances::Placed;
use crate::quorum::Shortage;
use crate::text::{Names, group};
use crate::{hosts, succession, valves};

const JUST_BACK: &str = "A server or the network has only just come back, so that may pass.";
const WHEN_BACK: &str = "That may pass when all servers are back in service.";
const OR_BMC: &str = "Or add its BMC with `apelora bmc add`.";
const OR_LEASE: &str = " On Ceph, `apelora network-lease enable` protects servers without a BMC.";

/// Returns one finding for each cause, with all the members that have it.
pub(crate) fn findings(
    facts: &Facts<'_>,
    leading: &CurrentPass<'_>,
    causes: &Causes<'_>,
    placed: &[Placed<'_>],
) -> Vec<Finding> {
    let away: Names = facts.members().filter(|server| !server.runs()).map(|server| server.name).collect();
    let has_planned_work = facts.members().any(Server::is_in_planned_work);
    let has_return = facts.is_after_gap
        || facts.members().any(|server| server.status.is_some_and(|status| status.has_just_returned));
    let is_replicated = facts.workers.iter().any(|worker| worker.database_copies > 1);
    let awaited = facts.shared.into_iter().flat_map(|shared| &shared.head.awaited);
    // A worker may run on a host that is not in the shared configuration.
    let all_share = facts.workers.iter().all(|worker| hosts::shares(facts, worker));
    let awaited = awaited.filter(|_| all_share || facts.workers.len() == 1).collect();
    let has_silent_agent = [Unarmed::AgentJustSilent, Unarmed::AgentSilent]
        .into_iter()
        .any(|why| !valves::unarmed(facts, why).is_empty());
    let own_instances = leading.worker.map(|leader| succession::own_instances(leader, placed));
    let can_fail_back = |server: &&Server<'_>| {
        let has_movable = server.away().is_some_and(|away| away.names.len() > away.staying.len());
        has_movable && !server.is_in_maintenance && leading.product != Product::OldLxd
    };
    let context = RemedyContext {
        leading,
        away,
        has_planned_work,
        has_return,
        has_silent_agent,
        is_replicated,
        all_share,
        align_command: align_command(facts),
        awaited,
        can_fail_back: facts.members().filter(can_fail_back).map(|server| server.name).collect(),
        own_instances: own_instances.into_iter().flatten().map(Placed::label).collect(),
    };
    let groups = group(causes.iter().flat_map(|(name, it)| it.causes.iter().zip(repeat(name))));
    let spare = group(causes.iter().flat_map(|(name, it)| it.spare.iter().zip(repeat(name))));
    let mut findings: Vec<_> =
        groups.iter().filter_map(|(cause, members)| cause.finding(members, &context)).collect();
    findings.extend(spare.iter().filter_map(|(cause, members)| cause.note(members, &context)));
    if causes.is_empty() {
        let sentence = "The worker has not listed any member yet.".to_owned();
        findings.push(finding(Code::NotListedYet, sentence).into());
    }
    findings
}

/// What the remedy of a cause depends on.
struct RemedyContext<'a> {
    leading: &'a CurrentPass<'a>,
    /// The members that do not run, or are evacuated.
    away: Names,
    has_planned_work: bool,
    /// Whether a member or the whole cluster has just come back.
    has_return: bool,
    /// Whether the lease agent of a running member does not answer. That has its own finding.
    has_silent_agent: bool,
    /// Whether the database is known to be replicated.
    is_replicated: bool,
    /// Whether every worker gets its map from the shared configuration.
    all_share: bool,
    /// The first step in giving all workers the same map.
    align_command: &'static str,
    /// The addresses of the replicated database that have not joined yet.
    awaited: Names,
    /// The members to which `member move-back` would return an instance.
    can_fail_back: Names,
    /// The instances of the cluster that the leading worker may run in.
    own_instances: Names,
}

impl RemedyContext<'_> {
    /// Whether the agent of some member may be missing.
    const fn is_unsettled(&self) -> bool {
        self.has_planned_work || self.has_return || self.has_silent_agent || !self.away.is_empty()
    }
}

/// The remedy of a cause.
enum Remedy {
    /// The cause passes by itself, or is intended. The text says so.
    None(String),
    /// A person must do what the text says, and may begin with the command.
    Person(String, Option<String>),
}

impl Cause {
    /// The cause in a few words, with the member as "it".
    pub(crate) fn summary(&self) -> String {
        let text = match self {
            Self::Away(text) => *text,
            Self::LeaderChanges => "the workers are choosing a leader",
            Self::Refused(ReasonCode::NotMinority) => {
                "half or more of the servers would be offline after its \
                 failure, so fencing would be refused"
            }
            Self::Refused(ReasonCode::ViewDisagrees) => "no second member would confirm that it is offline",
            Self::Refused(ReasonCode::ViewUnreadable) => "the worker reads the cluster through it alone",
            Self::Refused(ReasonCode::FailureDomain) => "its whole failure domain would be offline",
            Self::Refused(ReasonCode::NeverOnline) => "the worker has only just found it",
            Self::Refused(ReasonCode::MappingInvalid) => "the BMC map is invalid",
            Self::Refused(ReasonCode::PoweredOffRecently) => {
                "it was sent a power-off in the last ten minutes"
            }
            Self::Refused(ReasonCode::HistoryLost) => "the database was restored recently",
            Self::Refused(reason) => {
                persistent_reason_text(*reason).unwrap_or("a guard would refuse its power-off")
            }
            Self::Doubt(Doubt::NotCheckedYet) => "its BMC has not passed a check yet",
            Self::Doubt(Doubt::UuidNotReadYet) => "its hardware UUID has not been read yet",
            Self::Doubt(Doubt::CheckOverdue) => "its BMC has not been checked for a long time",
            Self::Doubt(Doubt::NotListedYet) => "its restart plan is not up to date yet",
            Self::Doubt(Doubt::InventoryStale) => "its instances or the other members' room cannot be read",
            Self::Doubt(Doubt::OtherFailure) => "another server has just failed",
            Self::Doubt(Doubt::MayBeSwapped) => "its BMC could be that of a server that does not answer",
            Self::DryRun => "a worker runs with --dry-run",
            Self::NotEnabled => "Apelora is in a dry run",
            Self::OnlyWorker => "no other worker could lead",
            Self::Database => "Apelora's database would be unavailable without it",
            Self::SuccessorLacksBmc(worker) => {
                return format!("worker {worker} could lead, and cannot use its BMC");
            }
            Self::SuccessorLacksCluster(worker) => {
                return format!(
                    "worker {worker} could lead, and does not get the member list from two members, a new connection or \
                     the healing setting"
                );
            }
            Self::SuccessorLacksCertificate(worker) => {
                return format!(
                    "worker {worker} could lead, and cannot verify the cluster's new certificate"
                );
            }
            Self::AllImmovable(instances) => {
                return format!("none of its instances would restart, because {instances} cannot move");
            }
            Self::Stays(StayReason::NoRoom, instances) => {
                return format!("no other server has room for {instances}");
            }
            Self::PastValve(_, instances) | Self::Stays(StayReason::BypassesValve, instances) => {
                return format!("a closed valve may not stop {instances}");
            }
            Self::Stays(_, instances) => return format!("no other server can take {instances}"),
            Self::Unarmed { cause, has_bmc: true, .. } => cause,
            Self::Unarmed { cause, .. } => return format!("it has no BMC, and {cause}"),
            Self::UnmanagedNic(instances) => return format!("an unmanaged NIC ties {instances} to it"),
            Self::SoleService(Service::OvnDatabase, holder) => {
                return format!("a start needs the only OVN database, which is on {holder}");
            }
            Self::SoleService(Service::LinstorController, holder) => {
                return format!("a start needs the only LINSTOR controller, which is on {holder}");
            }
            Self::IncusQuorum(product, _) => {
                return format!("{} would lose quorum without it", product.name());
            }
            Self::OvnQuorum(_) => "the OVN database would have no quorum after its failure",
            Self::DatabaseJoining => "Apelora's database needs it until another Galera node is synced",
            Self::BarPaused => "its network lease could not be used a moment ago",
            Self::SuccessorLacksAgents(worker) => {
                return format!("worker {worker} could lead, and too few lease agents answer it");
            }
        };
        text.to_owned()
    }

    /// Returns `None` if another finding reports the cause.
    fn kind(&self) -> Option<FindingKind> {
        let code = match self {
            Self::Away(_) | Self::UnmanagedNic(_) => return None,
            Self::LeaderChanges => Code::LeaderChanges,
            Self::Refused(reason) => return Some(FindingKind::refusal(*reason)),
            Self::Doubt(Doubt::NotCheckedYet) => Code::NotCheckedYet,
            Self::Doubt(Doubt::UuidNotReadYet) => Code::UuidNotReadYet,
            Self::Doubt(Doubt::CheckOverdue) => Code::CheckOverdue,
            Self::Doubt(Doubt::NotListedYet) => Code::NotListedYet,
            Self::Doubt(Doubt::InventoryStale) => Code::InventoryStale,
            Self::Doubt(Doubt::OtherFailure) => Code::OtherFailure,
            Self::Doubt(Doubt::MayBeSwapped) => Code::MayBeSwapped,
            Self::DryRun | Self::NotEnabled => return Some(FindingKind::refusal(ReasonCode::DryRun)),
            Self::SoleService(Service::OvnDatabase, _) => Code::OnlyOvnDatabase,
            Self::SoleService(Service::LinstorController, _) => Code::OnlyLinstorController,
            Self::IncusQuorum(..) => Code::IncusQuorum,
            Self::OvnQuorum(_) => Code::OvnQuorum,
            Self::DatabaseJoining => Code::DatabaseJoining,
            Self::OnlyWorker => Code::OnlyWorker,
            Self::Database => Code::OnlyDatabase,
            Self::SuccessorLacksBmc(_) => Code::SuccessorLacksBmc,
            Self::SuccessorLacksCluster(_) | Self::SuccessorLacksCertificate(_) => {
                Code::SuccessorLacksCluster
            }
            Self::AllImmovable(_) => Code::AllImmovable,
            Self::Stays(StayReason::NoRoom, _) => Code::NoRoom,
            Self::PastValve(..) | Self::Stays(StayReason::BypassesValve, _) => Code::BypassesValve,
            Self::Stays(..) => Code::NoRestartTarget,
            Self::Unarmed { why: Unarmed::Arming | Unarmed::NotAsked, .. } => Code::Arming,
            Self::Unarmed { .. } | Self::BarPaused => Code::NotArmed,
            Self::SuccessorLacksAgents(_) => Code::SuccessorLacksAgents,
        };
        Some(code.kind())
    }

    fn finding(&self, members: &Names, context: &RemedyContext<'_>) -> Option<Finding> {
        let (text, needs_person, command) = match self.remedy(members.first(), context)? {
            Remedy::None(text) => (text, false, None),
            Remedy::Person(text, command) => (text, true, command),
        };
        let (is, because) = (members.is(), members.pick(":", ". For each,"));
        let sentence = format!("{members} {is} not protected{because} {}. {text}", self.summary());
        let draft = Draft::new(self.kind()?, sentence).about(members);
        Some(draft.needing_person_if(needs_person).with_any_command(command).into())
    }

    /// Says that one of the two ways to a proof would fail, if that lasts until a person acts or the member arms.
    ///
    /// A BMC that fails calls a person, as it does without the lease: any release leaves the member with nothing.
    fn note(&self, members: &Names, context: &RemedyContext<'_>) -> Option<Finding> {
        let (text, command) = match (self.remedy(members.first(), context)?, self) {
            (Remedy::Person(text, command), _) => (text, command),
            (Remedy::None(text), Self::Unarmed { why: Unarmed::Arming, .. }) => (text, None),
            (Remedy::None(_), _) => return None,
        };
        let (code, way) = match self {
            Self::Refused(_) | Self::Doubt(_) | Self::SuccessorLacksBmc(_) => (Code::BmcUnusable, "a BMC"),
            _ => (Code::NeedsBmc, "the network lease"),
        };
        let (is, because) = (members.is(), members.pick(":", ". For each,"));
        let fully = if matches!(self, Self::PastValve(..)) { " fully" } else { "" };
        let sentence =
            format!("{members} {is} not{fully} protected by {way}{because} {}. {text}", self.summary());
        let draft = finding(code, sentence).about(members).needing_person_if(code == Code::BmcUnusable);
        Some(draft.with_any_command(command).into())
    }

    /// `member` is one of the members that have this cause. Returns `None` if another finding has the remedy.
    fn remedy(&self, member: &str, context: &RemedyContext<'_>) -> Option<Remedy> {
        let passes = || Remedy::None("This is temporary.".to_owned());
        let person = |text: &str, command: Option<String>| Remedy::Person(text.to_owned(), command);
        let show = || Some(format!("apelora member show {}", shell_quote(member)));
        let (usual, or_stay) = (self.kind()?.remedy, Code::NoRestartTarget.kind().remedy);
        Some(match self {
            Self::Away(_) | Self::UnmanagedNic(_) => return None,
            Self::AllImmovable(_) if context.can_fail_back.0.iter().any(|name| name == member) => Remedy::Person(
                format!("Fail back its instances. Otherwise: {usual}"),
                Some(format!("apelora member move-back {}", shell_quote(member))),
            ),
            Self::AllImmovable(_) => person(usual, Some("apelora instance list".into())),
            Self::Unarmed { why, remedy, has_bmc, .. } => {
                unarmed_remedy(*why, remedy.as_deref(), *has_bmc, context)
            }
            Self::PastValve(Some(ValveGap::Unread), _) | Self::BarPaused => passes(),
            Self::PastValve(gap, instances) => {
                let each = instances.pick("It", "Each");
                let (cause, advice) = match gap {
                    Some(ValveGap::Storage) => ("has a volume that is not on Ceph", "move that to Ceph"),
                    _ => ("has a device that can send past the valve", "replace that device"),
                };
                let text = format!(
                    "{each} {cause}, and restarts only after a power-off. Give the server a BMC that works, or {advice}. {or_stay}"
                );
                Remedy::Person(text, show())
            }
            Self::IncusQuorum(product, Shortage::Configured) => {
                person(usual, Some(format!("{} cluster list", product.command())))
            }
            Self::IncusQuorum(product, Shortage::Promotion) => Remedy::None(format!(
                "That ends when {} has promoted another member to voter.",
                product.name()
            )),
            Self::IncusQuorum(_, Shortage::Down(down)) => Remedy::None(format!(
                "No other member can take over as voter while {down} {} down.",
                down.is()
            )),
            Self::OvnQuorum(Shortage::Down(down)) => {
                Remedy::None(format!("That lasts while {down} {} down.", down.is()))
            }
            Self::OvnQuorum(_) => person(usual, None),
            Self::DatabaseJoining => {
                Remedy::None("Wait for that before you reboot a server. `apelora-galera status` shows each node's state on its host.".to_owned())
            }
            Self::SuccessorLacksAgents(_) if context.is_unsettled() => Remedy::None(WHEN_BACK.to_owned()),
            Self::SuccessorLacksAgents(_) => person(usual, Some(valves::SHOW.to_owned())),
            Self::LeaderChanges
            | Self::Doubt(Doubt::NotCheckedYet | Doubt::NotListedYet | Doubt::UuidNotReadYet) => passes(),
            Self::Doubt(Doubt::OtherFailure) => Remedy::None("A second failure now may require manual action.".to_owned()),
            Self::Refused(reason) => refusal_remedy(*reason, member, context).unwrap_or_else(passes),
            Self::Doubt(Doubt::CheckOverdue) => {
                person(usual, Some(format!("apelora bmc check {}", shell_quote(member))))
            }
            Self::Doubt(Doubt::InventoryStale) => {
                person(&format!("Check {}. {usual}", context.leading.product.name()), show())
            }
            Self::Doubt(Doubt::MayBeSwapped) => person(
                &format!("Neither server reports a hardware UUID of its own. {usual}"),
                Some("apelora bmc check".into()),
            ),
            Self::NotEnabled if !context.awaited.is_empty() => Remedy::None(
                "That is right while hosts still have to join; `apelora enable` ends it.".to_owned(),
            ),
            Self::NotEnabled => person(
                "It powers nothing off and restarts nothing until an administrator enables HA.",
                Some("apelora enable".into()),
            ),
            Self::DryRun => person(
                "Such a worker powers nothing off, even after `apelora enable`. When `apelora bmc check` passes, \
                 start every worker without --dry-run.",
                Some("apelora bmc check".into()),
            ),
            Self::OnlyWorker if !context.own_instances.is_empty() && context.away.is_empty() => {
                let instance = &context.own_instances;
                person(&format!("Apelora runs in {instance}, an instance of the cluster that it protects, and cannot restart itself. {usual}"), None)
            }
            Self::OnlyWorker
            | Self::Database
            | Self::SuccessorLacksCluster(_)
            | Self::Stays(StayReason::NoRoom | StayReason::NoTarget, _)
                if context.has_planned_work || !context.away.is_empty() =>
            {
                Remedy::None(WHEN_BACK.to_owned())
            }
            Self::OnlyWorker | Self::Database if !context.awaited.is_empty() => Remedy::Person(
                format!(
                    "Apelora's database waits for {}: run `apelora setup --join TOKEN` there. If you have no token, get one.",
                    context.awaited
                ),
                Some("apelora host add NAME".into()),
            ),
            Self::SuccessorLacksBmc(_) if context.all_share => {
                Remedy::None("That passes when its host uses the newest configuration.".to_owned())
            }
            Self::OnlyWorker | Self::Database | Self::SuccessorLacksCluster(_) if context.has_return => {
                Remedy::None(JUST_BACK.to_owned())
            }
            Self::Database if context.is_replicated => person(
                "Too few of the database's hosts are connected. `apelora-galera status` names those to join or repair.",
                None,
            ),
            Self::SuccessorLacksCertificate(_) => person(ReasonCode::ClusterCertificate.remedy(), None),
            Self::OnlyWorker => {
                person(&format!("A failure of {member} would end the leading worker too. {usual}"), None)
            }
            // The holder's own finding calls a person if its absence is not planned.
            Self::SoleService(_, holder) if holder.as_str() != member => {
                Remedy::None(format!("Until {holder} is back, no such start works."))
            }
            Self::Database | Self::SoleService(..) | Self::SuccessorLacksCluster(_) => person(usual, None),
            Self::SuccessorLacksBmc(worker) => Remedy::Person(
                format!("Give {worker} the same BMC map and passwords as the leading worker. {usual}"),
                Some(context.align_command.to_owned()),
            ),
            Self::Stays(StayReason::NoRoom | StayReason::BypassesValve, _) => {
                Remedy::Person(format!("{usual} {or_stay}"), show())
            }
            Self::Stays(reason, _) => Remedy::Person(format!("{} {or_stay}", reason.sentence()), show()),
        })
    }
}

fn unarmed_remedy(why: Unarmed, remedy: Option<&str>, has_bmc: bool, context: &RemedyContext<'_>) -> Remedy {
    let advice = remedy.map_or("Correct that.".to_owned(), |advice| {
        let (first, rest) = advice.split_at(advice.ceil_char_boundary(1));
        format!("{}{}.", first.to_uppercase(), rest.trim_end_matches('.'))
    });
    let text = if has_bmc { advice } else { format!("{advice} {OR_BMC}") };
    match why {
        Unarmed::Arming | Unarmed::NotAsked | Unarmed::Barred | Unarmed::DryRun | Unarmed::PowerLocked => {
            Remedy::None("This is temporary.".to_owned())
        }
        Unarmed::AgentJustSilent => Remedy::None("Action is required if that lasts.".to_owned()),
        Unarmed::TooFewPeers if context.is_unsettled() => Remedy::None(WHEN_BACK.to_owned()),
        Unarmed::PeersLocked => Remedy::None("That ends with their planned maintenance.".to_owned()),
        // A finding about the valves calls the person.
        Unarmed::AgentSilent
        | Unarmed::OutlivedBar
        | Unarmed::Closed
        | Unarmed::RosterChanging
        | Unarmed::RosterOutdated => Remedy::None(text),
        _ => Remedy::Person(text, Some(valves::SHOW.to_owned())),
    }
}

/// Returns `None` if the refusal passes by itself.
fn refusal_remedy(reason: ReasonCode, member: &str, context: &RemedyContext<'_>) -> Option<Remedy> {
    use ReasonCode as R;
    let (away, map) = (&context.away, context.leading.map);
    let check = || Some(format!("apelora bmc check {}", shell_quote(member)));
    let or_lease = if context.leading.product.is_incus() { OR_LEASE } else { "" };
    let own_remedy = FindingKind::refusal(reason).remedy_for(member);
    Some(match reason {
        R::NotMinority | R::ViewDisagrees | R::FailureDomain if !away.is_empty() => Remedy::None(format!(
            "While {away} {} out of service, another failure requires manual action.",
            away.is()
        )),
        R::ViewDisagrees if context.has_return => Remedy::None(JUST_BACK.to_owned()),
        R::ViewDisagrees => {
            let advice = match context.leading.responders {
                [Some(first), Some(second)] => format!(
                    "{first} and {second} disagree about which members are Online. Compare the clocks of all members, and \
                     look at the network between them."
                ),
                [Some(only), None] => {
                    format!("Only {only} gives the worker a member list that it can use. {own_remedy}")
                }
                [None, _] => own_remedy,
            };
            Remedy::Person(advice, None)
        }
        R::NotMinority => {
            Remedy::Person("Fencing needs at least three servers: add one to the cluster.".into(), None)
        }
        R::ViewUnreadable => Remedy::Person(
            "Name several members in APELORA_INCUS_URL, and give the worker a client certificate.".into(),
            None,
        ),
        R::NotMapped if map.condition == MapCondition::None => Remedy::Person(
            format!(
                "There is no BMC map. `apelora setup` makes one, and `apelora bmc add` fills it.{or_lease}"
            ),
            Some("apelora setup".into()),
        ),
        R::NotMapped => Remedy::Person(
            format!("Add its BMC on the worker's host.{or_lease}"),
            Some("apelora bmc add".into()),
        ),
        R::SecretMissing => {
            Remedy::Person("Store the password on the worker's host.".into(), Some("apelora bmc add".into()))
        }
        R::MappingInvalid => {
            let problem = map.problem.as_deref().unwrap_or("see its log").trim_end_matches('.');
            Remedy::Person(format!("The worker says: {problem}."), Some("apelora bmc check".into()))
        }
        R::PowerOffDisabled => {
            Remedy::None("A failure requires manual action, unless that field is cleared.".to_owned())
        }
        R::NeverOnline | R::PoweredOffRecently => return None,
        R::BmcUnreachable => {
            Remedy::Person("Check its address, DNS and the management network.".into(), check())
        }
        R::HardwareMismatch | R::HardwareUnverified | R::Distrusted => Remedy::Person(own_remedy, check()),
        _ if reason.kind() == ReasonKind::Bmc => Remedy::Person(own_remedy, check()),
        _ => persistent_reason_text(reason).map(|_| Remedy::Person(own_remedy, None))?,
    })
}
