//! The one wording of a server's condition, for the API, the terminal, the pages, notifications and the worker's log.

use std::time::Duration;

use apelora_fencing::cluster_view::{EvacuationStatus, SignOfLife};
use apelora_fencing::reason::ReasonKind;
use apelora_fencing::wait::FLAPPING_TIME;
use apelora_fencing::{MemberName, ReasonCode, Way};

use super::restarts::describe_in_need;
use super::{
    Blocker, BootStart, Cause, Condition, Failover, Fenced, Lock, Remark, RestartSummary, ServerState,
    Unreachable, inspection_hint, persistent_reason_text, transient_reason_text,
};
use crate::foreign_text::{quotable, shell_quote};
use crate::instance::InstanceStatus;
use crate::network_lease::BarredReboot;
use crate::text::{ObstacleText as _, ProofText, ReasonText as _};
use crate::time::format_duration as time;

/// A condition without running times, so it changes only with the facts. Servers with equal summaries share a sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The state, with the fencing method.
    label: String,
    cause: Option<String>,
    /// Whether the cause is about the whole cluster, and not about each server.
    is_shared: bool,
}

impl Summary {
    /// Returns a sentence such as "s3 is offline and not fenced: its BMC is unreachable."
    pub fn sentence(&self, subject: impl std::fmt::Display, is_plural: bool) -> String {
        let each = if is_plural && !self.is_shared { "for each, " } else { "" };
        let cause = self.cause.as_ref().map(|cause| format!(": {each}{cause}")).unwrap_or_default();
        format!("{subject} {} {}{cause}.", if is_plural { "are" } else { "is" }, self.label)
    }
}

impl Condition {
    /// The state and its cause, without running times.
    pub fn summary(&self) -> Summary {
        use ReasonCode as R;
        let is_shared = matches!(
            self.cause,
            Cause::Blocked(Blocker {
                reason: R::NotMinority | R::MappingInvalid | R::IncusHealingOn | R::DryRun,
                is_overdue: true,
                lacks_bmc: false,
                was_sent: false,
                ..
            })
        );
        Summary { label: self.label(), cause: self.cause_text(), is_shared }
    }

    /// The state and its cause with their times, as a clause. `instances` are those that the leader lists for `name`.
    pub fn brief(&self, name: &MemberName, instances: &[InstanceStatus]) -> String {
        let label = self.label();
        let danger = if self.remarks.contains(&Remark::DoubleRun) {
            "; DANGER: it may still run instances that were moved away"
        } else {
            ""
        };
        if let Some(fenced) = self.fenced() {
            let ago = time(self.since.unwrap_or_default());
            return format!("{label} {ago} ago, {}{danger}", failover_text(fenced, name, instances));
        }
        let since = self.since.map(|since| format!(" for {}", time(since))).unwrap_or_default();
        let cause = self.timed_cause_text().or_else(|| self.cause_text());
        format!("{label}{since}{}{danger}", cause.map(|cause| format!(": {cause}")).unwrap_or_default())
    }

    /// [`Self::brief`], followed by whole sentences with the advice. It ends with a period.
    pub fn sentence(&self, name: &MemberName, instances: &[InstanceStatus]) -> String {
        let brief = self.brief(name, instances);
        if let Cause::Outdated(_, Some(last)) = &self.cause {
            return format!("{brief}. Before that: {}", last.sentence(name, instances));
        }
        let member = shell_quote(name);
        let sentences = [Some(format!("{brief}.")), self.advice(name)].into_iter().flatten();
        let remarks = self.remarks.iter().filter_map(|remark| remark.text(&member));
        let in_need = describe_in_need(instances, self.fenced().is_some());
        sentences.chain(remarks).chain(in_need).collect::<Vec<_>>().join(" ")
    }

    fn label(&self) -> String {
        let label = self.state().label();
        match &self.cause {
            Cause::Fencing { way, .. } => format!("{label} ({})", ProofText::method(way.proof(), true)),
            Cause::Fenced(Fenced { proof, was_sent, confirmed_by, .. }) => {
                let by = confirmed_by.as_ref().map(|user| format!(" by {}", quotable(user)));
                format!("{label} ({}{})", ProofText::method(*proof, *was_sent), by.unwrap_or_default())
            }
            _ => label.to_owned(),
        }
    }

    /// The cause as a clause without running times.
    fn cause_text(&self) -> Option<String> {
        use EvacuationStatus::{Evacuated, Evacuating, Restoring};
        let text = match &self.cause {
            _ if self.state() == ServerState::Isolated => "it has lost its network lease",
            Cause::NewerPeer(product) => &format!("another member has a newer version of {}", product.name()),
            Cause::Unprotected(reason) => &format!(
                "if it fails, it cannot be powered off, because {}",
                persistent_reason_text(*reason)?
            ),
            Cause::Evacuated(Evacuating) => "its evacuation is in progress",
            Cause::Evacuated(Restoring) => "its restore is in progress",
            Cause::NotRestored(Evacuated) => "it has neither a lock nor a hold",
            Cause::NotRestored(Evacuating) => "its evacuation was interrupted",
            Cause::NotRestored(Restoring) => "its restore was interrupted",
            Cause::Locked if self.lock.is_none() => "its lock has just ended",
            Cause::Locked | Cause::Unreachable(_) if self.may_be_booting => "it may be booting",
            Cause::Countdown { way, .. } => &countdown_text(*way, ""),
            Cause::Blocked(blocker) => &blocker.text(),
            Cause::StillRuns { .. } => "it still shows signs of life",
            Cause::Fenced(fenced) if fenced.proof.is_cut_off() => match fenced.reboot {
                Some(BarredReboot::Within(_)) => "it still has power, and is about to reboot",
                Some(_) => "it still has power, and its reboot is postponed",
                None if self.lock.is_some() => "it may still have power",
                None => "it may still have power, and reboots after it reaches the other servers",
            },
            _ => return None,
        };
        Some(text.to_owned())
    }

    /// The cause with its running times and passing details, where those say more than [`Self::cause_text`].
    fn timed_cause_text(&self) -> Option<String> {
        let text = match &self.cause {
            _ if self.state() == ServerState::Isolated => return None,
            Cause::Healthy | Cause::Evacuated(_) | Cause::Unreachable(_) | Cause::Locked
                if let Some(Lock::Shutdown(age)) = self.lock =>
            {
                &format!(
                    "it began a clean shutdown {} ago, and is not powered off until it has had time to boot",
                    time(age)
                )
            }
            Cause::Unreachable(_) | Cause::Locked if self.may_be_booting => return None,
            Cause::Healthy | Cause::Locked if self.lock.is_some() => "Apelora does not power it off",
            Cause::Evacuated(EvacuationStatus::Evacuated) => {
                "its instances were moved away or stopped on purpose"
            }
            Cause::Unreachable(Unreachable::ReadsOn) => {
                "its BMC reads On, and Apelora never powers off an evacuated server"
            }
            Cause::Unreachable(Unreachable::Watched) => "it is fenced once its BMC has read Off for a minute",
            Cause::Late(_) => "it is not back from the cluster's outage yet",
            Cause::Countdown { left, way } if left.as_secs() == 0 => &countdown_text(*way, " in a moment"),
            Cause::Countdown { left, way } => &countdown_text(*way, &format!(" in {}", time(*left))),
            Cause::AwaitsAgents => "the other members are being asked about its network lease",
            Cause::Delayed { reason, .. } => transient_reason_text(*reason)?,
            Cause::Blocked(blocker) if blocker.is_overdue => &Blocker { was_sent: false, ..*blocker }.text(),
            Cause::StillRuns { sign, product, left, will_be_fenced } => {
                &still_runs_text(*sign, product.name(), *left, *will_be_fenced)
            }
            Cause::Booting { start, left, .. } => &boot_text(*start, &time(*left)),
            Cause::Fencing { way: Way::PowerOff, is_sent: true } => {
                "the power-off was sent, and its BMC does not read Off yet"
            }
            Cause::Fencing { way: Way::Bar, .. } => {
                "its boot is barred, and its network lease is running out"
            }
            Cause::Unreadable => "the cluster's member list cannot be read",
            Cause::StrangeStatus(status) => &format!(
                "the cluster reports it as \"{}\", which this version does not know, so it is not powered off",
                status.as_str().escape_debug()
            ),
            Cause::Outdated(None, _) => "no worker has checked it yet",
            Cause::Outdated(Some(age), _) => &format!("no worker has checked it for {}", time(*age)),
            Cause::OnlyMapped => "only the BMC map names it",
            Cause::Removed => "it has left the cluster",
            _ => return None,
        };
        Some(text.to_owned())
    }

    /// What to do about the cause, in whole sentences.
    fn advice(&self, name: &MemberName) -> Option<String> {
        let member = shell_quote(name);
        Some(match &self.cause {
            Cause::Unprotected(reason) if reason.kind() == ReasonKind::Bmc => {
                format!("On the worker's host, `apelora bmc check {member}` says more.")
            }
            Cause::Unprotected(reason) => reason.remedy_for(name.as_str()),
            Cause::NotRestored(_) => format!("`apelora member work stop {member}` restores it."),
            Cause::Unreachable(Unreachable::ReadsOn) => {
                "If it hangs, power it off manually: its instances can then fail over.".to_owned()
            }
            Cause::Blocked(Blocker { reason: ReasonCode::NothingToRestart, is_overdue: true, .. }) => {
                "Check the server and its network, and reboot it if it hangs. If its instances only lack a target, make \
                 room on another server."
                    .to_owned()
            }
            Cause::Blocked(Blocker { reason, is_overdue: true, .. }) => {
                inspection_hint(*reason).unwrap_or("Check the server.").to_owned()
            }
            Cause::StillRuns { product, left: None, .. } => format!("Check {} on {name}.", product.name()),
            Cause::StillRuns { product, sign: Some(_), .. } => format!(
                "Check {} on {name}. For longer work: `apelora member work start {member} --reason TEXT`.",
                product.name()
            ),
            Cause::Booting { start, down_for, .. } => {
                let down = down_for.map(|it| format!("Its instances have been down for {}. ", time(it)));
                let or_off = if *start == BootStart::AwaitsLease { " or stays off" } else { "" };
                format!("{}If it hangs{or_off}: `apelora member end-boot {member}`.", down.unwrap_or_default())
            }
            _ => return None,
        })
    }
}

impl Blocker {
    fn text(self) -> String {
        match self.reason {
            ReasonCode::NothingToRestart => {
                "it is left powered on, because no instance would restart".to_owned()
            }
            _ if !self.is_overdue => format!("it cannot be fenced, because {}", self.reason_text()),
            ReasonCode::Distrusted if self.was_sent => {
                "it was sent a power-off, but another server became unreachable too".to_owned()
            }
            _ if self.was_sent => "it was sent a power-off, but that is not confirmed".to_owned(),
            _ => self.reason_text(),
        }
    }

    /// The reason alone, as a clause.
    pub fn reason_text(self) -> String {
        let text = match (self.reason, self.way) {
            (ReasonCode::PoweredOffRecently, Way::Bar) => "its previous boot was fenced a few minutes ago",
            (reason, _) => persistent_reason_text(reason).unwrap_or(
                "the power-off keeps missing its time limit, because something answers too slowly",
            ),
        };
        format!("{}{text}", if self.lacks_bmc { "it has no BMC, and " } else { "" })
    }
}

impl Remark {
    /// `member` is the server's name, quoted for a shell.
    fn text(&self, member: &str) -> Option<String> {
        let text = match self {
            Self::OwnUuid(uuid) => &format!("Its own hardware UUID is {uuid}."),
            Self::MayConfirm => &format!("If it is off: `apelora member confirm-off {member}`."),
            Self::LockAllowsFailover => "The lock does not prevent a failover once it is fenced.",
            Self::HasStorageLease => "The expiry of its storage lease also fences it.",
            Self::HasNetworkLease => "Only its network lease protects it.",
            Self::Flapping(failures) => &format!(
                "It has failed {failures} times in {}. Check its network and its power. To take it out of service once it \
                 is Online: `apelora member work start {member} --evacuate --reason flapping`.",
                time(FLAPPING_TIME)
            ),
            Self::Overdue => "That takes too long. Check the server and the worker's log.",
            Self::MoreTime => {
                "It gets more time: a grace period after a new boot, or two minutes if the whole network may have failed. \
                 Check the server, its cable and its switch."
            }
            Self::GraceRestarted => {
                "The grace period has begun again, as it does whenever the member list fails or a leader changes. Check \
                 the other servers and the worker's log."
            }
            Self::BootTimeEnded => "The wait for its boot has ended. Check the server.",
            // Even the brief form has that.
            Self::DoubleRun => return None,
        };
        Some(text.to_owned())
    }
}

fn countdown_text(way: Option<Way>, when: &str) -> String {
    let means = match way {
        Some(Way::PowerOff) => "its BMC",
        Some(Way::Bar) => "its network lease",
        None => "its BMC or its network lease",
    };
    format!("it will be fenced by {means}{when} unless it comes back")
}

fn still_runs_text(
    sign: Option<SignOfLife>,
    product: &str,
    left: Option<Duration>,
    will_be_fenced: bool,
) -> String {
    let sign = match sign {
        Some(SignOfLife::ReachesDatabase) => {
            format!("it still reaches the cluster's database, as {product} does while it stops")
        }
        Some(SignOfLife::DaemonAway) => format!("its kernel answers and only its {product} daemon is away"),
        None => "it has stopped answering".to_owned(),
    };
    let Some(left) = left else {
        return format!("{sign}; it is left powered on, since no instance would fail over");
    };
    let then = if will_be_fenced { ", and then powered off" } else { "" };
    format!("{sign}; it is left powered on for {} more{then}", time(left))
}

fn boot_text(start: BootStart, left: &str) -> String {
    const OUTAGE: &str = "the whole cluster was down, and it may still be off";
    match start {
        BootStart::AwaitsPower => {
            format!("{OUTAGE}; it is not powered off until {left} after its power is back")
        }
        BootStart::AwaitsLease => format!("{OUTAGE}; it is not fenced for {left} more"),
        BootStart::PoweredOn(Some(ago)) => {
            format!("it was powered on or restarted {} ago; it is not powered off for {left} more", time(ago))
        }
        BootStart::PoweredOn(None) => format!("it is not powered off for {left} more"),
    }
}

fn failover_text(fenced: &Fenced, name: &MemberName, instances: &[InstanceStatus]) -> String {
    let restarts = RestartSummary::of(instances);
    let cause = match &fenced.failover {
        Failover::Unseen => return "and no instance restarts before a worker has seen that".to_owned(),
        Failover::Running | Failover::Ended => return restarts.describe(name, fenced.proof.is_cut_off()),
        Failover::DryRun => "the worker is in a dry run and restarts nothing".to_owned(),
        Failover::Blocked(obstacle) => obstacle.clause(name),
    };
    format!("{}: {cause}", restarts.describe_waiting())
}
