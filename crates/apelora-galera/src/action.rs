//! Decides the agent's next step.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use crate::situation::{data, participants};
use crate::{Attempt, AttemptId, Consent, Hold, Node, Report, Situation, Survey};

/// How long Galera gets to form a primary component by itself when all hosts are reachable.
pub const ALL_HOSTS_WAIT: Duration = Duration::from_secs(20);
/// How long a missing host gets to boot. A recovery with it needs neither the precautions nor full state transfers.
pub const MISSING_HOST_WAIT: Duration = Duration::from_secs(60);
/// How long a bootstrapped MariaDB gets to start serving.
pub const BOOTSTRAP_WAIT: Duration = Duration::from_secs(120);

/// A change of this host's record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// No change.
    Wait,
    /// Store a hold, and then kill MariaDB. Unlike a clean stop, a kill gives no quorum to the nodes that remain.
    Hold,
    /// Kill MariaDB, because it is stuck in a component without data. See [`crate::Record::is_unproven`].
    Restart,
    /// Let MariaDB start as usual.
    Release,
    /// Propose this attempt, or consent to it.
    Consent(Attempt),
    /// Abort the own attempt, or drop the consent to one that its proposer has ended.
    EndConsent,
    /// Let the start gate bootstrap this node.
    Bootstrap,
}

/// Returns the agent's next step.
///
/// `waited` is how long the same hosts have been reachable and this node has been down, counted from its bootstrap or
/// from the last change of another host's primary component if that is later. No safety property depends on it. `new_id` is used for a new attempt.
pub fn next_action(survey: &Survey, waited: Duration, new_id: AttemptId) -> Action {
    let record = &survey.own.record;
    if record.hold == Some(Hold::Bootstrapping) && survey.own.node != Node::Stopped {
        return Action::Wait;
    }
    if let Some(action) = record.consent.as_ref().and_then(|consent| follow_consent(survey, consent, waited))
    {
        return action;
    }
    if let Some(attempt) = survey.open_attempts().find(|attempt| may_consent(survey, attempt)) {
        return Action::Consent(attempt.clone());
    }
    let has_waited = |missing: &BTreeSet<IpAddr>| {
        survey.order().is_some()
            || waited >= if missing.is_empty() { ALL_HOSTS_WAIT } else { MISSING_HOST_WAIT }
    };
    match Situation::of(survey) {
        Situation::Serving(_) | Situation::Blocked { is_measured: false, .. } if record.hold.is_some() => {
            Action::Release
        }
        Situation::Serving(host) if is_stuck_beside(survey, host) && waited >= ALL_HOSTS_WAIT => {
            Action::Restart
        }
        Situation::Measurable { missing } if !missing.contains(&survey.address) && has_waited(&missing) => {
            match record.hold {
                None | Some(Hold::Requested) => Action::Hold,
                Some(_) => Action::Wait,
            }
        }
        Situation::Ready { host, missing } if host == survey.address && has_waited(&missing) => {
            propose(survey, missing, new_id).map_or(Action::Wait, Action::Consent)
        }
        _ => Action::Wait,
    }
}

/// Whether this node has joined another component than that of the `serving` host. A joiner has its donor's view.
fn is_stuck_beside(survey: &Survey, serving: IpAddr) -> bool {
    let (own, other) = (&survey.own, survey.report(serving).and_then(|report| report.view.as_ref()));
    let views = own.view.as_ref().zip(other);
    own.node == Node::Down && views.is_some_and(|(view, other)| own.record.is_unproven(view) && view != other)
}

fn propose(survey: &Survey, missing: BTreeSet<IpAddr>, id: AttemptId) -> Option<Attempt> {
    Some(Attempt {
        id,
        host: survey.address,
        position: data(&survey.own)?.position.clone(),
        participants: participants(survey, &missing).map(|(host, it)| (host, it.record.starts)).collect(),
        missing,
        is_forced: survey.order().is_some(),
    })
}

/// Whether this host is to consent to another host's attempt.
fn may_consent(survey: &Survey, attempt: &Attempt) -> bool {
    let own = &survey.own;
    survey.serving().is_none()
        && own.record.measurement().is_some()
        && own.node == Node::Down
        && !has_consented(own, attempt)
        && can_still_consent(survey.address, own, attempt)
        && (!attempt.is_forced || survey.order().is_some())
}

fn has_consented(report: &Report, attempt: &Attempt) -> bool {
    report.record.consent.as_ref().is_some_and(|consent| consent.attempt.id == attempt.id)
}

/// Whether MariaDB has not started on `host` since the attempt was proposed, and no other consent binds that host.
///
/// A forced attempt overrides a consent to a third host. That host is either confirmed to be powered off, or is a
/// participant, and must then abort its own attempt before it can consent.
fn can_still_consent(host: IpAddr, report: &Report, attempt: &Attempt) -> bool {
    let record = &report.record;
    let is_free = record.consent.is_none() || (attempt.is_forced && record.own_attempt(host).is_none());
    is_free && attempt.participants.get(&host) == Some(&record.starts)
}

/// Returns the step that a pending consent requires, if any.
fn follow_consent(survey: &Survey, consent: &Consent, waited: Duration) -> Option<Action> {
    let attempt = &consent.attempt;
    if attempt.host != survey.address {
        let proposer = survey.report(attempt.host)?;
        if survey.serving().is_some() {
            return None;
        }
        if proposer.record.ended.contains(&attempt.id) {
            return Some(Action::EndConsent);
        }
        // The hold stays while the attempt is open, even if another participant's agent is restarting.
        let is_open = proposer.record.own_attempt(attempt.host).is_some_and(|open| open.id == attempt.id);
        return (is_open && survey.order().is_none()).then_some(Action::Wait);
    }
    if consent.is_bootstrapped {
        // Killing MariaDB makes the start gate end the attempt.
        let is_stuck =
            survey.own.node == Node::Down && survey.serving().is_none() && waited >= BOOTSTRAP_WAIT;
        return match survey.own.node {
            Node::Stopped => Some(Action::EndConsent),
            _ if is_stuck => Some(Action::Hold),
            _ => survey.serving().is_none().then_some(Action::Wait),
        };
    }
    Some(if must_abort(survey, attempt) {
        Action::EndConsent
    } else if is_agreed(survey, attempt) {
        Action::Bootstrap
    } else {
        Action::Wait
    })
}

/// Whether this host's attempt cannot commit any more, or should not.
fn must_abort(survey: &Survey, attempt: &Attempt) -> bool {
    let own = &survey.own;
    let is_refused = attempt.participants.keys().any(|&host| {
        survey.report(host).is_some_and(|report| {
            let is_waiting = report.record.hold.is_some() && can_still_consent(host, report, attempt);
            report.node == Node::Stopped || !(has_consented(report, attempt) || is_waiting)
        })
    });
    let is_superseded = match survey.order() {
        Some(order) => {
            !attempt.is_forced || attempt.participants.keys().any(|host| order.lost.contains(host))
        }
        None => attempt.is_forced,
    };
    // With the missing host back, a new attempt loses nothing. That is too late once the data have a new cluster id.
    let has_returned = |host: &IpAddr| {
        survey.report(*host).is_some_and(|it| it.record.measurement().is_none_or(|it| it.data.is_some()))
    };
    let can_do_better =
        !attempt.is_forced && !own.record.needs_precautions && attempt.missing.iter().any(has_returned);
    // An operator may have replaced the files while the unit was stopped.
    let has_other_data = own.record.measurement().is_some()
        && !own.record.needs_precautions
        && data(own).is_none_or(|data| data.position != attempt.position);
    survey.serving().is_some()
        || own.record.hold.is_none()
        || is_refused
        || is_superseded
        || can_do_better
        || has_other_data
}

/// Whether this host is held, and every participant shows its consent in this survey.
fn is_agreed(survey: &Survey, attempt: &Attempt) -> bool {
    let has_consent = |host: &IpAddr| survey.report(*host).is_some_and(|it| has_consented(it, attempt));
    survey.own.record.measurement().is_some() && attempt.participants.keys().all(has_consent)
}
