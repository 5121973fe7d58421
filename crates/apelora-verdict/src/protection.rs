//! Answers whether the cluster would survive the loss of each member, and says what to do if not.

use std::collections::BTreeMap;

use apelora_api::{Finding, Level};
use apelora_fencing::condition::{MemberState, persistent_reason_text};
use apelora_fencing::forecast::Doubt;
use apelora_fencing::reason::ReasonKind;
use apelora_fencing::restart_plan::StayReason;
use apelora_fencing::status::MapCondition;
use apelora_fencing::{MemberName, ReasonCode};

use crate::bmc_maps::{ALIGN, ALIGN_COMMAND};
use crate::facts::{CurrentPass, Facts, Server};
use crate::findings::finding;
use crate::hosts;
use crate::instances::Placed;
use crate::succession::{self, LocatedWorker};
use crate::text::Names;

const JUST_BACK: &str = "A server has only just come back, so that may pass.";

/// Why a member is not protected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The member does not run, or is in planned work. Another finding says more.
    Away(&'static str),
    /// The leader is too old to publish a forecast, or is newer and names a cause that this version lacks.
    OtherVersion,
    /// The leader has not reported about itself, or has given up the leader lease.
    LeaderChanges,
    /// A guard would refuse the power-off, or the BMC has failed its check.
    Refused(ReasonCode),
    /// The leader does not know enough.
    Doubt(Doubt),
    /// A worker runs with the flag `--dry-run`.
    DryRun,
    /// A worker is in a dry run that `apelora enable` would end.
    NotEnabled,
    /// No worker would be left.
    OnlyWorker,
    /// The workers that are left would have no database.
    Database,
    /// The named worker could lead next, and cannot use the member's BMC.
    SuccessorLacksBmc(String),
    /// The named worker could lead next, and lacks two member lists or a new connection.
    SuccessorLacksCluster(String),
    /// The named worker could lead next, and cannot verify the cluster's certificate.
    SuccessorLacksCertificate(String),
    /// The named instances would find no target.
    Stays(StayReason, Names),
}

/// The causes of each member, the most important first. A protected member has none.
pub(crate) type Causes<'a> = BTreeMap<&'a MemberName, Vec<Cause>>;

pub(crate) fn causes<'a>(facts: &Facts<'a>, leading: &CurrentPass<'_>, placed: &[Placed<'_>]) -> Causes<'a> {
    let leader = leading.worker.map(|leader| LocatedWorker::new(leader, placed));
    let workers: Vec<_> = facts.workers.iter().map(|worker| LocatedWorker::new(worker, placed)).collect();
    let of_server = |server: &Server<'_>| match server.condition.state {
        _ if server.is_in_planned_work() => vec![Cause::Away("it is in planned work")],
        _ if server.is_off() => vec![Cause::Away("it is off")],
        MemberState::Unknown if server.runs() => vec![Cause::OtherVersion],
        MemberState::Unknown => vec![Cause::Away("its state is not known")],
        MemberState::Booting => vec![Cause::Away("it may be booting")],
        _ if !server.runs() => vec![Cause::Away("it is silent")],
        _ => of_running_server(server, leader.as_ref(), &workers, placed),
    };
    facts.members().map(|server| (server.name, of_server(server))).collect()
}

fn of_running_server(
    server: &Server<'_>,
    leader: Option<&LocatedWorker<'_>>,
    workers: &[LocatedWorker<'_>],
    placed: &[Placed<'_>],
) -> Vec<Cause> {
    let Some(forecast) = server.status.and_then(|status| status.forecast.as_ref()) else {
        let is_older = leader.is_none();
        return vec![if is_older { Cause::OtherVersion } else { Cause::Doubt(Doubt::NotListedYet) }];
    };
    let refusals =
        forecast.refusals.iter().map(|reason| reason.known().map_or(Cause::OtherVersion, Cause::Refused));
    let mut causes: Vec<_> = refusals.collect();
    causes.extend(match leader {
        Some(leader) => succession::obstacle(server.name, leader, workers),
        None => Some(Cause::LeaderChanges),
    });
    let mut stays: BTreeMap<StayReason, Names> = BTreeMap::new();
    for instance in
        placed.iter().filter(|instance| instance.member == server.name && !instance.is_immovable())
    {
        if let Some(reason) = instance.stay_reason().filter(|reason| reason.is_temporary()) {
            stays.entry(reason).or_default().0.push(instance.label());
        }
    }
    causes.extend(stays.into_iter().map(|(reason, names)| Cause::Stays(reason, names)));
    causes
        .extend(forecast.doubts.iter().map(|doubt| doubt.known().map_or(Cause::OtherVersion, Cause::Doubt)));
    if causes.contains(&Cause::Refused(ReasonCode::NotMinority)) {
        // These would only repeat that too many servers are away.
        causes.retain(|cause| {
            !matches!(cause, Cause::Refused(ReasonCode::ViewDisagrees) | Cause::Doubt(Doubt::OtherFailure))
        });
    }
    if causes.contains(&Cause::Refused(ReasonCode::ViewDisagrees)) {
        // The other workers get the same lists.
        causes.retain(|cause| !matches!(cause, Cause::SuccessorLacksCluster(_)));
    }
    causes
}

/// Returns one finding for each cause, with all the members that have it.
pub(crate) fn findings(facts: &Facts<'_>, leading: &CurrentPass<'_>, causes: &Causes<'_>) -> Vec<Finding> {
    let mut groups: Vec<(&Cause, Names)> = Vec::new();
    for (member, cause) in
        causes.iter().flat_map(|(member, all)| all.iter().map(move |cause| (member, cause)))
    {
        match groups.iter_mut().find(|(other, _)| *other == cause) {
            Some((_, members)) => members.0.push(member.to_string()),
            None => groups.push((cause, Names::from_iter([member]))),
        }
    }
    let away: Names = facts.members().filter(|server| !server.runs()).map(|server| server.name).collect();
    let has_planned_work = facts.members().any(Server::is_in_planned_work);
    let has_return =
        facts.members().any(|server| server.status.is_some_and(|status| status.has_just_returned));
    let is_replicated = facts.workers.iter().any(|worker| worker.database_copies > 1);
    let awaited = facts.shared.into_iter().flat_map(|shared| &shared.head.awaited);
    // Hosts that have joined by a file run workers, and are no hosts of the shared configuration.
    let all_share = facts.workers.iter().all(|worker| hosts::shares(facts, worker));
    let awaited = awaited.filter(|_| all_share || facts.workers.len() == 1).collect();
    let context =
        RemedyContext { leading, away, has_planned_work, has_return, is_replicated, all_share, awaited };
    let mut findings: Vec<_> =
        groups.iter().filter_map(|(cause, members)| cause.finding(members, &context)).collect();
    if causes.is_empty() {
        let sentence = "The worker has not listed any member yet.".to_owned();
        findings.push(finding("not_listed_yet", Level::AtRisk, sentence).into());
    }
    findings
}

/// What the remedy of a cause depends on.
struct RemedyContext<'a> {
    leading: &'a CurrentPass<'a>,
    /// The members that do not run, or are evacuated.
    away: Names,
    has_planned_work: bool,
    /// Whether a member has just come back.
    has_return: bool,
    /// Whether the database is known to be replicated.
    is_replicated: bool,
    /// Whether every worker gets its map from the shared configuration.
    all_share: bool,
    /// The addresses of the replicated database that have not joined yet.
    awaited: Names,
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
            Self::Away(text) => text,
            Self::OtherVersion => "the leading worker has another version",
            Self::LeaderChanges => "the workers are choosing a leader",
            Self::Refused(ReasonCode::NotMinority) => "its failure would leave no majority",
            Self::Refused(ReasonCode::ViewDisagrees) => "no second member would confirm that it is silent",
            Self::Refused(ReasonCode::ViewUnreadable) => "the worker reads the cluster through it alone",
            Self::Refused(ReasonCode::FailureDomain) => "its whole failure domain would be silent",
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
            Self::Doubt(Doubt::OtherFailure) => "another server's failure is not dealt with yet",
            Self::Doubt(Doubt::MayBeSwapped) => "its BMC could be that of a server that does not answer",
            Self::DryRun => "a worker runs with --dry-run",
            Self::NotEnabled => "Apelora is in a dry run",
            Self::OnlyWorker => "no other worker could lead",
            Self::Database => "it runs Apelora's database",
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
            Self::Stays(StayReason::NoRoom, instances) => {
                return format!("no other server has room for {instances}");
            }
            Self::Stays(_, instances) => return format!("no other server can take {instances}"),
        };
        text.to_owned()
    }

    fn code(&self) -> &'static str {
        match self {
            Self::Away(_) => "away",
            Self::OtherVersion => "other_version",
            Self::LeaderChanges => "leader_changes",
            Self::Refused(reason) => reason.as_str(),
            Self::Doubt(doubt) => doubt.into(),
            Self::DryRun | Self::NotEnabled => ReasonCode::DryRun.as_str(),
            Self::OnlyWorker => "only_worker",
            Self::Database => "only_database",
            Self::SuccessorLacksBmc(_) => "successor_lacks_bmc",
            Self::SuccessorLacksCluster(_) | Self::SuccessorLacksCertificate(_) => "successor_lacks_cluster",
            Self::Stays(StayReason::NoRoom, _) => "no_room",
            Self::Stays(..) => "no_restart_target",
        }
    }

    fn finding(&self, members: &Names, context: &RemedyContext<'_>) -> Option<Finding> {
        let (text, needs_person, command) = match self.remedy(members.first(), context)? {
            Remedy::None(text) => (text, false, None),
            Remedy::Person(text, command) => (text, true, command),
        };
        let (is, because) = (members.is(), members.pick(":", ". For each,"));
        let sentence = format!("{members} {is} not protected{because} {}. {text}", self.summary());
        let level = if *self == Self::OtherVersion { Level::Unknown } else { Level::AtRisk };
        let draft = finding(self.code(), level, sentence).about(members);
        Some(draft.needing_person_if(needs_person).with_command(command).into())
    }

    /// `member` is one of the members that have this cause. Returns `None` if another finding has the remedy.
    fn remedy(&self, member: &str, context: &RemedyContext<'_>) -> Option<Remedy> {
        let passes = || Remedy::None("That passes by itself.".to_owned());
        let person = |text: &str, command: Option<String>| Remedy::Person(text.to_owned(), command);
        Some(match self {
            Self::Away(_) => return None,
            Self::OtherVersion => {
                person("Run the same version of server and worker.", Some("apelora version".into()))
            }
            Self::LeaderChanges
            | Self::Doubt(Doubt::NotCheckedYet | Doubt::NotListedYet | Doubt::UuidNotReadYet) => passes(),
            Self::Doubt(Doubt::OtherFailure) => Remedy::None("A second failure now may need you.".to_owned()),
            Self::Refused(reason) => refusal_remedy(*reason, member, context).unwrap_or_else(passes),
            Self::Doubt(Doubt::CheckOverdue) => person(
                "Look at the worker's log, and try the BMC on its host.",
                Some(format!("apelora bmc check {member}")),
            ),
            Self::Doubt(Doubt::InventoryStale) => person(
                "Look at Incus and at the worker's log, which says what cannot be read.",
                Some(format!("apelora member show {member}")),
            ),
            Self::Doubt(Doubt::MayBeSwapped) => person(
                "Neither server reports a hardware UUID of its own. Bring the other server back, or remove it from \
                 the BMC map if it has left the cluster.",
                Some("apelora bmc check".into()),
            ),
            Self::NotEnabled if !context.awaited.is_empty() => Remedy::None(
                "That is right while hosts still have to join; `apelora enable` ends it.".to_owned(),
            ),
            Self::NotEnabled => person(
                "It switches nothing off and restarts nothing until an administrator enables protection.",
                Some("apelora enable".into()),
            ),
            Self::DryRun => person(
                "Such a worker switches nothing off, even after `apelora enable`. When `apelora bmc check` passes, start every worker without \
                 --dry-run.",
                Some("apelora bmc check".into()),
            ),
            Self::OnlyWorker
            | Self::Database
            | Self::SuccessorLacksCluster(_)
            | Self::Stays(StayReason::NoRoom | StayReason::NoTarget, _)
                if context.has_planned_work || !context.away.is_empty() =>
            {
                Remedy::None("That may pass when all servers are back in service.".to_owned())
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
            Self::SuccessorLacksCluster(worker) => Remedy::Person(
                format!(
                    "Look at the log of the worker on {worker}, its APELORA_INCUS_URL and its client certificate."
                ),
                None,
            ),
            Self::Database if context.is_replicated => person(
                "Too few of the database's hosts are connected. `apelora-galera status` names those to join or repair.",
                None,
            ),
            Self::SuccessorLacksCertificate(_) => person(ReasonCode::ClusterCertificate.remedy(), None),
            Self::OnlyWorker => Remedy::Person(
                format!(
                    "A failure of {member} would end the leading worker too. Run a second worker on another host, with \
                     a database that both reach, or move Apelora to a host outside the cluster. A worker of an \
                     older version does not count."
                ),
                None,
            ),
            Self::Database => person(
                "If the database is replicated, too few of its hosts are connected: `apelora-galera status` names \
                 those to join or repair. Otherwise, replicate it with `apelora setup`, or move it to a host outside \
                 the cluster. Only if it runs elsewhere, or another tool fails it over, set \
                 APELORA_DATABASE_RUNS_ON=none.",
                None,
            ),
            Self::SuccessorLacksBmc(worker) => Remedy::Person(
                format!("Give {worker} the same BMC map and passwords as the leading worker. {ALIGN}"),
                Some(ALIGN_COMMAND.to_owned()),
            ),
            Self::Stays(reason, _) => {
                let advice = match reason {
                    StayReason::NoRoom => "Free memory on the other servers, or add some.",
                    other => other.sentence(),
                };
                let text =
                    format!("{advice} If an instance need not move, set its cluster.evacuate to stop.");
                Remedy::Person(text, Some(format!("apelora member show {member}")))
            }
        })
    }
}

/// Returns `None` if the refusal passes by itself.
fn refusal_remedy(reason: ReasonCode, member: &str, context: &RemedyContext<'_>) -> Option<Remedy> {
    use ReasonCode as R;
    let (away, map) = (&context.away, context.leading.map);
    let check = || Some(format!("apelora bmc check {member}"));
    let own_remedy = reason.remedy().replace("MEMBER", member);
    Some(match reason {
        R::NotMinority | R::ViewDisagrees | R::FailureDomain if !away.is_empty() => {
            Remedy::None(format!("Until {away} {} back, a failure needs you.", away.is()))
        }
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
            "There is no BMC map. `apelora setup` makes one, and `apelora bmc add` fills it.".into(),
            Some("apelora setup".into()),
        ),
        R::NotMapped => {
            Remedy::Person("Add its BMC on the worker's host.".into(), Some("apelora bmc add".into()))
        }
        R::SecretMissing => {
            Remedy::Person("Store the password on the worker's host.".into(), Some("apelora bmc add".into()))
        }
        R::MappingInvalid => {
            let problem = map.problem.as_deref().unwrap_or("see its log").trim_end_matches('.');
            Remedy::Person(format!("The worker says: {problem}."), Some("apelora bmc check".into()))
        }
        R::PowerOffDisabled => Remedy::None("A failure needs you, unless that field is cleared.".to_owned()),
        R::NeverOnline | R::PoweredOffRecently => return None,
        R::BmcUnreachable => Remedy::Person("Check its address and the management network.".into(), check()),
        R::HardwareMismatch | R::HardwareUnverified | R::Distrusted => Remedy::Person(own_remedy, check()),
        _ if reason.kind() == ReasonKind::Bmc => Remedy::Person(own_remedy, check()),
        _ => persistent_reason_text(reason).map(|_| Remedy::Person(own_remedy, None))?,
    })
}
