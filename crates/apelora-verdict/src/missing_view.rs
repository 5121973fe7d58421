//! Says why the verdict has no current member list, and what is still known about the valves.

use apelora_api::{Finding, FindingCode as Code, LeaderState, Level, Unarmed, Valve};
use apelora_fencing::ReasonCode;
use apelora_fencing::wait::Wait;
use apelora_lease::LEASE;
use apelora_status::foreign_text::quotable;
use apelora_status::network_lease::NetworkLeaseStatus;
use apelora_status::text::ReasonText as _;

use crate::facts::{CurrentPass, Facts, LeaderView, Server};
use crate::findings::finding;
use crate::text::Names;
use crate::valves::SHOW;

const NO_DATABASE_QUORUM: &str =
    "The database on this host has no quorum, so the state of the servers is unknown.";

/// Returns the headline and the finding of a verdict whose leader has no usable pass.
pub(crate) fn describe(facts: &Facts<'_>) -> (String, Finding) {
    let (headline, draft) = match &facts.watch {
        LeaderView::Current(CurrentPass { refuses_certificate: true, .. }) => {
            let reason = ReasonCode::ClusterCertificate;
            let sentence = format!("{} {}", reason.sentence(), reason.remedy());
            (
                "The worker cannot verify the cluster's new certificate, so no server is protected.",
                finding(Code::ClusterUnreadable, sentence).needing_person(),
            )
        }
        LeaderView::Current(leading) => return unreadable_cluster(facts, leading),
        LeaderView::Changing(text) => (
            "No server is monitored until a new leader is elected.",
            finding(Code::LeaderChanges, text.clone()).at(Level::Down),
        ),
        LeaderView::Stale(text) => (
            "No worker is monitoring the servers, so none is protected.",
            finding(Code::NoLeader, text.clone())
                .needing_person()
                .followed_by(last_known_valves(facts))
                .ending_with("See", "systemctl status apelora-worker"),
        ),
        LeaderView::Unknown(text) => {
            let draft = finding(Code::CannotTell, text.clone())
                .needing_person()
                .followed_by(last_known_valves(facts));
            if facts.leader_state == LeaderState::Unknown {
                (NO_DATABASE_QUORUM, draft.with_command("apelora-galera status"))
            } else {
                ("The state of the servers is unknown on this host.", draft.with_command("apelora version"))
            }
        }
    };
    (headline.to_owned(), draft.into())
}

fn unreadable_cluster(facts: &Facts<'_>, leading: &CurrentPass<'_>) -> (String, Finding) {
    let (problem, time) = leading.problem.unwrap_or_default();
    let (silent, answering) = (members(facts, is_silent), members(facts, |lease| lease.valve.is_some()));
    let closing = members(facts, |lease| {
        (is_silent(lease) && may_have_valve(lease)) || lease.valve == Some(Valve::Closed)
    });
    let mut headline = "The cluster is unreachable, so no server is protected.".to_owned();
    let mut sentences = Vec::from_iter(describe_agents(&silent, &answering));
    if !closing.is_empty() {
        headline += &format!(" The instances on {closing} may be isolated.");
        sentences.push(valve_rule());
    } else if !silent.is_empty() {
        sentences.push(format!(
            "{silent} {} released, so no instance is isolated there.",
            silent.pick("was", "were")
        ));
    }
    sentences.push("Nothing is powered off or restarted while the member list cannot be read.".to_owned());
    sentences.push(format!(
        "Check the servers' power and network, and run `{} cluster list` on one of them.",
        leading.product.command()
    ));
    // Silent agents explain the worker's errors.
    if silent.is_empty() {
        let problem = quotable(problem.trim_end_matches('.'));
        sentences.push(format!("If that works, check APELORA_INCUS_URL. The worker says: {problem}."));
    }
    let draft = finding(Code::ClusterUnreadable, sentences.join(" "))
        .needing_person_if(Wait::MemberList.is_over(time))
        .with_command(if silent.is_empty() {
            format!("{} cluster list", leading.product.command())
        } else {
            SHOW.to_owned()
        });
    (headline, draft.into())
}

fn describe_agents(silent: &Names, answering: &Names) -> Option<String> {
    let answers = format!("{answering} {}", answering.pick("answers", "answer"));
    let silence =
        format!("The lease {} on {silent} {} unreachable too", silent.pick("agent", "agents"), silent.is());
    match (silent.is_empty(), answering.is_empty()) {
        (true, true) => None,
        (true, false) => Some(format!("The lease {} on {answers}.", answering.pick("agent", "agents"))),
        (false, true) => Some(format!("{silence}.")),
        (false, false) => {
            Some(format!("{silence}, and {} on {answers}.", answering.pick("the one", "those")))
        }
    }
}

/// Warns of the valves in the last report. A failure of the network also ends the leader and the database's majority.
fn last_known_valves(facts: &Facts<'_>) -> Option<String> {
    let armed = members(facts, may_have_valve);
    (!armed.is_empty()).then(|| {
        format!(
            "If the servers' network has failed, the instances on {armed} may be isolated. {} On a server, `{SHOW}` \
             says which agents answer.",
            valve_rule()
        )
    })
}

fn valve_rule() -> String {
    format!(
        "An armed server that loses lease quorum isolates itself and its instances within {} s. That ends when the \
         network is back, unless the server is barred.",
        LEASE.as_secs()
    )
}

/// The members without a proof whose lease, in the leader's last report, meets the condition.
fn members(facts: &Facts<'_>, condition: impl Fn(&NetworkLeaseStatus) -> bool) -> Names {
    let is_meant = |server: &&Server<'_>| {
        server.proof.is_none()
            && server.status.and_then(|it| it.network_lease.as_ref()).is_some_and(&condition)
    };
    facts.members().filter(is_meant).map(|server| server.name).collect()
}

/// Whether the agent was asked, and did not answer.
fn is_silent(lease: &NetworkLeaseStatus) -> bool {
    let why = lease.unarmed;
    lease.valve.is_none() && !matches!(why, Some(Unarmed::NotAsked | Unarmed::NotInRoster))
}

/// Whether no report rules a valve out.
pub(crate) fn may_have_valve(lease: &NetworkLeaseStatus) -> bool {
    let valve = lease.valve.or(lease.last_valve);
    !lease.is_released && !matches!(valve, Some(Valve::Released | Valve::OpenedByHand | Valve::NotEnrolled))
}
