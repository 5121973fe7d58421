//! The safety check for planned maintenance, which the API, the web page and the command line share.

use apelora_api::{Leader, Member, NetworkLease, Objection, ObjectionCode as Code, PowerLock, WorkSafety};
use apelora_fencing::cluster_view::{ListedStatus, is_minority};
use apelora_fencing::network_lease::Unarmed;
use apelora_lease::Valve;
use apelora_lease::roster::peers_for_lease;
use apelora_status::Product;
use apelora_status::condition::ServerState;
use apelora_status::foreign_text::shell_quote;
use apelora_status::layout::Quorum;

use crate::facts::{Facts, LeaderView};
use crate::instances;
use crate::succession::{DatabaseNodes, LocatedWorker};
use crate::text::Names;

/// The replicated services that run on members. By default, every member counts as a voter of Incus.
#[derive(Clone, Debug, Default)]
pub struct Quorums {
    product: Product,
    incus: Option<Quorum>,
    ovn: Option<Quorum>,
    database: DatabaseNodes,
}

impl Quorums {
    /// Collects them from the reports of the leader and the workers.
    pub fn of(facts: &Facts<'_>) -> Self {
        let placed = instances::place(&facts.servers);
        let workers: Vec<_> =
            facts.workers.iter().map(|report| LocatedWorker::new(report, &placed)).collect();
        let layout = if let LeaderView::Current(pass) = &facts.watch { Some(pass.layout) } else { None };
        Self {
            product: facts.product(),
            incus: layout.and_then(|layout| layout.incus_quorum.clone()),
            ovn: layout.and_then(|layout| layout.ovn_quorum.clone()),
            database: DatabaseNodes::of(facts, &workers),
        }
    }
}

/// Planned maintenance of one member.
#[derive(Clone, Copy, Debug)]
pub struct PlannedWork<'a> {
    /// The member to reboot or unplug.
    pub member: &'a Member,
    /// All members, with that one.
    pub all: &'a [Member],
    /// The leader, whose report the members' states come from.
    pub leader: &'a Leader,
    /// The services that need a quorum.
    pub quorums: &'a Quorums,
}

impl PlannedWork<'_> {
    /// Checks the work of `user`, whose own power lock is no objection.
    pub fn check(&self, user: &str) -> WorkSafety {
        let foreign_locks = self.member.work_locks().filter(|lock| !lock.belongs_to(user));
        let objections: Vec<_> = other_locks(foreign_locks).into_iter().chain(self.objections()).collect();
        WorkSafety { is_safe: objections.is_empty(), objections, notes: self.notes() }
    }

    /// Returns the objections to a conditional lock, which needs every member in service, whoever has locked it.
    pub fn objections_to_conditional_lock(&self) -> Vec<Objection> {
        already_out_of_service(self.member).into_iter().chain(self.objections()).collect()
    }

    fn objections(&self) -> Vec<Objection> {
        let mut objections = vec![self.unknown_state(), self.power_off_sent(), self.failure()];
        // Work on a failed server takes nothing more away from the cluster.
        if !self.member.has_failed() {
            let Quorums { product, incus, ovn, .. } = self.quorums;
            let all_vote = || Quorum {
                voters: self.members().map(|member| member.name.as_str().into()).collect(),
                ..Quorum::default()
            };
            let incus = incus.clone().unwrap_or_else(all_vote);
            objections.extend([
                self.others_out_of_service(),
                self.lost_quorum(Code::IncusQuorum, &incus, product.name()),
                ovn.as_ref().and_then(|ovn| self.lost_quorum(Code::OvnQuorum, ovn, "OVN")),
                self.lost_database_quorum(),
                self.lost_lease_quorum(),
            ]);
        }
        objections.into_iter().flatten().collect()
    }

    fn notes(&self) -> Vec<String> {
        let name = &self.member.name;
        let storage = format!(
            "Apelora does not know the storage's health. On Ceph, first run `ceph osd ok-to-stop $(ceph osd ls-tree {})`.",
            shell_quote(name)
        );
        let database = &self.quorums.database;
        let only_database = (database.total == 1 && database.hosts.contains(name)).then(|| {
            format!("Apelora's only database runs on {name}, so no server is protected while it is down.")
        });
        [storage].into_iter().chain(only_database).collect()
    }

    fn members(&self) -> impl Iterator<Item = &Member> {
        self.all.iter().filter(|member| member.condition.state != ServerState::NotAMember)
    }

    /// Whether a member may be down during the work. The holder of a lock may unplug it at any moment.
    fn may_be_down(&self, name: &str) -> bool {
        name == self.member.name || self.members().any(|it| it.name == name && !absence(it).is_empty())
    }

    fn unknown_state(&self) -> Option<Objection> {
        let sentence = "NOT checked: the other servers, because no worker has read the member list recently. See `apelora \
                        status`.";
        (!self.leader.sees_members()).then(|| objection(Code::UnknownState, sentence.to_owned()))
    }

    fn power_off_sent(&self) -> Option<Objection> {
        let sentence =
            format!("WAIT: a power-off was sent to {}. It may lose power at any moment.", self.member.name);
        (self.member.is_fencing_sent() && !is_barred(self.member))
            .then(|| objection(Code::PowerOffSent, sentence))
    }

    fn failure(&self) -> Option<Objection> {
        let name = &self.member.name;
        let sentence = if self.member.fenced || is_barred(self.member) {
            format!(
                "{name} has FAILED. A lock does not stop the restart of its instances on other members. `apelora status` \
                 says where they are."
            )
        } else if self.member.has_failed() {
            format!(
                "{name} is UNREACHABLE. A lock does not prevent a restart of its instances: that follows if it is \
                 fenced, as when its BMC keeps reading Off. Until then they do not start on other servers. Only \
                 `apelora disable` prevents restarts."
            )
        } else {
            return None;
        };
        Some(objection(Code::Failed, sentence))
    }

    fn others_out_of_service(&self) -> Option<Objection> {
        let others = self.members().filter(|other| other.name != self.member.name);
        let absent: Vec<_> = others
            .map(|other| (&other.name, absence(other)))
            .filter(|(_, causes)| !causes.is_empty())
            .map(|(name, causes)| format!("{name} ({})", causes.join(", ")))
            .collect();
        if absent.is_empty() {
            return None;
        }
        let count = self.members().count();
        let consequence = if is_minority(absent.len() + 1, count) {
            "Work on one server at a time.".to_owned()
        } else {
            format!("Half or more of the {count} servers would be offline, so fencing would be refused.")
        };
        let sentence = format!("NOT safe together with {}. {consequence}", absent.join(", "));
        Some(objection(Code::OthersOutOfService, sentence))
    }

    fn lost_quorum(&self, code: Code, quorum: &Quorum, service: &str) -> Option<Objection> {
        let down: Names = quorum.voters.iter().filter(|voter| self.may_be_down(voter.as_str())).collect();
        let is_lost =
            down.0.contains(&self.member.name) && !quorum.holds(|it| !self.may_be_down(it.as_str()));
        let voters = quorum.voters.len() + quorum.external_voters;
        // A single server has no quorum to lose.
        (is_lost && self.members().count() > 1).then(|| {
            let lost = format!(
                "{service} would lose quorum: it has {voters} {}",
                if voters == 1 { "voter" } else { "voters" }
            );
            objection(code, format!("NOT safe: without {down}, {lost}."))
        })
    }

    fn lost_database_quorum(&self) -> Option<Objection> {
        let DatabaseNodes { hosts, total, usable } = &self.quorums.database;
        if *total < 2 || !hosts.contains(&self.member.name) {
            return None;
        }
        let down = hosts.iter().filter(|host| self.may_be_down(host)).count();
        // The nodes of offline hosts may already be missing from `usable`, so they must not be subtracted from it.
        let left = usable.saturating_sub(1).min(total.saturating_sub(down));
        let sentence =
            format!("NOT safe: Apelora's database would lose quorum, with {left} of its {total} nodes left.");
        (!is_minority(total - left, *total)).then(|| objection(Code::DatabaseQuorum, sentence))
    }

    fn lost_lease_quorum(&self) -> Option<Objection> {
        let former = self.member.network_lease.as_ref().filter(|lease| has_seat(lease))?.former_members.len();
        let seats = || {
            self.members().filter_map(|it| Some((it, it.network_lease.as_ref().filter(|it| has_seat(it))?)))
        };
        let witnesses =
            seats().filter(|(member, lease)| lease.valve.is_some() && !self.may_be_down(&member.name));
        let (left, total) = (witnesses.count(), seats().count() + former);
        let sentence = format!(
            "NOT safe: the network lease would lose quorum, with {left} of its {total} members left. A server that cannot \
             release its lease would be isolated."
        );
        // Each remaining member needs that many others.
        (self.leader.sees_members() && left <= peers_for_lease(total))
            .then(|| objection(Code::LeaseQuorum, sentence))
    }
}

/// Objects to a conditional lock of a member that is locked or evacuated.
pub fn already_out_of_service(member: &Member) -> Option<Objection> {
    let causes = absence(member);
    let sentence = format!("{} is out of service already ({}).", member.name, causes.join(", "));
    // A failed member has an objection of its own.
    (!causes.is_empty() && !member.has_failed()).then(|| objection(Code::OutOfService, sentence))
}

/// Lists why a member is out of service. Holds other than power locks do not count, because the server keeps running.
fn absence(member: &Member) -> Vec<&'static str> {
    let causes = [
        (member.held || !member.power_locks.is_empty(), "locked"),
        (matches!(member.status, Some(ListedStatus::Moved(_))), "evacuated"),
        (member.has_failed() && !is_barred(member), if member.online { "unreachable" } else { "offline" }),
        (is_barred(member), "barred"),
        (member.status.is_some() && member.condition.state == ServerState::Unknown, "in an unknown state"),
    ];
    causes.into_iter().filter_map(|(applies, cause)| applies.then_some(cause)).collect()
}

fn other_locks<'a>(locks: impl Iterator<Item = &'a PowerLock>) -> Option<Objection> {
    let describe = |lock: &PowerLock| {
        let reason = lock.reason.as_deref().map(|reason| format!(": {reason}")).unwrap_or_default();
        let until = lock.until.as_deref().map(|until| format!(", until {until}")).unwrap_or_default();
        format!("{}{reason}{until}", lock.author())
    };
    let holders = locks.map(describe).collect::<Vec<_>>().join("; and for ");
    let sentence = format!(
        "NOT alone: it also stays on for {holders}. Ask before you power it on or off, or reboot it."
    );
    (!holders.is_empty()).then(|| objection(Code::OtherLock, sentence))
}

fn is_barred(member: &Member) -> bool {
    member.network_lease.as_ref().is_some_and(NetworkLease::is_barred)
}

fn has_seat(lease: &NetworkLease) -> bool {
    // A member that has lost its state still counts towards the roster's size.
    lease.unarmed != Some(Unarmed::NotInRoster) || lease.valve == Some(Valve::NotEnrolled)
}

const fn objection(code: Code, sentence: String) -> Objection {
    Objection { code, sentence }
}
