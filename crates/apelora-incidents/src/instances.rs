//! What a failure meant for each instance.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use apelora_api::{AuditRow, IncidentInstance};
use apelora_fencing::recovery::RestartStep;
use apelora_status::outage::{InstanceDowntime, InstanceEnd, UnixTime};

use crate::clock::{iso, parse};
use crate::cluster::merge_parts;
use crate::failure::Failure;

/// The audit action of a restart that has ended.
pub(crate) const RECOVERED: &str = "cluster.member.recovered";

/// The end of one instance's restart, as its audit row has it.
pub(crate) struct Restart<'a> {
    pub(crate) project: &'a str,
    pub(crate) name: &'a str,
    pub(crate) at: UnixTime,
    step: RestartStep,
    is_started: bool,
    target: Option<&'a str>,
    detail: &'a str,
}

impl<'a> Restart<'a> {
    pub(crate) fn of(row: &'a AuditRow) -> Option<Self> {
        let evidence = row.evidence.as_ref().filter(|_| row.action == RECOVERED)?;
        Some(Self {
            project: evidence["project"].as_str()?,
            name: evidence["instance"].as_str()?,
            at: parse(&row.at)?,
            step: evidence["step"].as_str()?.parse().ok()?,
            is_started: evidence["start"] == true,
            target: evidence["target"].as_str(),
            detail: evidence["detail"].as_str().unwrap_or_default(),
        })
    }

    fn moved_to(&self) -> Option<&'a str> {
        self.target.filter(|_| self.step == RestartStep::Done)
    }

    pub(crate) fn started_on(&self) -> Option<&'a str> {
        self.moved_to().filter(|_| self.is_started)
    }

    /// Quotes the stored detail whole. It may end with an error of Incus, which has a period or none.
    fn quote(&self, lead: &str) -> String {
        format!("{lead}{}{}", self.detail, if self.detail.ends_with('.') { "" } else { "." })
    }

    /// Says why the restart did not make the instance run.
    fn problem(&self) -> Option<String> {
        match self.step {
            RestartStep::Stays => Some(self.quote("It could not move. ")),
            RestartStep::GaveUp | RestartStep::ProofLost => Some(self.quote("Its restart was given up: ")),
            _ => None,
        }
    }
}

/// Describes the instances that went down, and those that were only moved. The longest downtime comes first.
pub(crate) fn describe(failure: &Failure, rows: &[AuditRow], now: UnixTime) -> Vec<IncidentInstance> {
    let mut instances = match &failure.cluster {
        Some(cluster) => merge_parts(cluster.parts.iter())
            .iter()
            .map(|(part, downtime)| with_downtime(part, downtime, None, now))
            .collect(),
        None => of_member(failure, rows, now),
    };
    instances.sort_by_key(|it| (Reverse(it.downtime_secs), it.project.clone(), it.name.clone()));
    instances
}

fn of_member(failure: &Failure, rows: &[AuditRow], now: UnixTime) -> Vec<IncidentInstance> {
    let restarts = rows.iter().filter_map(Restart::of).filter(|restart| restart.at >= failure.server.from);
    let mut restarts: BTreeMap<_, _> =
        restarts.map(|restart| ((restart.project, restart.name), restart)).collect();
    let mut instances = Vec::new();
    for downtime in &failure.outage.instances {
        let restart = restarts.remove(&(&*downtime.project, &*downtime.name));
        instances.push(with_downtime(failure, downtime, restart.as_ref(), now));
    }
    instances.extend(restarts.into_values().map(|restart| IncidentInstance {
        project: restart.project.to_owned(),
        name: restart.name.to_owned(),
        moved_to: restart.moved_to().map(str::to_owned),
        is_down: false,
        is_left_stopped: false,
        down_until: None,
        downtime_secs: None,
        sentence: restart.problem().unwrap_or_else(|| restart.quote("It ")),
    }));
    instances
}

fn with_downtime(
    failure: &Failure,
    downtime: &InstanceDowntime,
    restart: Option<&Restart<'_>>,
    now: UnixTime,
) -> IncidentInstance {
    let mut moved_to = restart.and_then(Restart::moved_to);
    let outcome = match downtime.end.as_ref().map(|(_, end)| end) {
        None if failure.outage.is_in_doubt() => "It may still run.".to_owned(),
        None => "It is still down.".to_owned(),
        Some(InstanceEnd::Runs(member)) if member == failure.member() => {
            match failure.server.valve.filter(|_| failure.server.is_valve_only()) {
                Some(_) => format!("It was isolated until {member} regained its network lease."),
                None => format!("It came back with {member}."),
            }
        }
        Some(InstanceEnd::Runs(member)) => {
            moved_to = Some(member.as_str());
            format!("It was restarted on {member}.")
        }
        Some(InstanceEnd::Stopped) => {
            "It was left stopped. Later time does not count as downtime.".to_owned()
        }
        Some(InstanceEnd::Deleted) => "It was deleted.".to_owned(),
    };
    IncidentInstance {
        project: downtime.project.clone(),
        name: downtime.name.clone(),
        moved_to: moved_to.map(str::to_owned),
        is_down: downtime.end.is_none() && !failure.outage.is_in_doubt(),
        is_left_stopped: downtime.is_left_stopped(),
        down_until: downtime.until().map(iso),
        downtime_secs: Some(downtime.until().unwrap_or(now).saturating_sub(downtime.from)),
        sentence: match restart.and_then(Restart::problem) {
            Some(problem) => format!("{problem} {outcome}"),
            None => outcome,
        },
    }
}
