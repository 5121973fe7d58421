//! The sentences that audit rows and incidents share.

use apelora_text::pluralize;

use super::{ClusterOutage, InstanceDowntime, InstanceEnd, Outage, ServerDowntime, UnixTime};
use crate::time::format_downtime;

impl Outage {
    /// Says what became of its instances. Only those that ran again get a limit.
    pub fn instance_sentences(&self) -> String {
        match (self.is_effect_unknown(), self.instances.is_empty()) {
            (true, false) => return "It still answers, so its instances may run.".to_owned(),
            (true, true) => {
                return "No instance was seen to stop, but whether its instances were reachable is unknown."
                    .to_owned();
            }
            (false, true) => return "No instance went down with it.".to_owned(),
            (false, false) => {}
        }
        let (mut down, mut stopped, mut deleted, mut times) = (0, 0, 0, Vec::new());
        for InstanceDowntime { from, end, .. } in &self.distinct_instances() {
            match end {
                None => down += 1,
                Some((_, InstanceEnd::Stopped)) => stopped += 1,
                Some((_, InstanceEnd::Deleted)) => deleted += 1,
                Some((until, InstanceEnd::Runs(_))) => times.push(until.saturating_sub(*from)),
            }
        }
        let limit =
            format!("down for at most {}", format_downtime(times.iter().copied().max().unwrap_or_default()));
        let groups = [
            (down, ("is", "are"), "still down"),
            (times.len(), ("was", "were"), limit.as_str()),
            (stopped, ("was", "were"), "left stopped"),
            (deleted, ("was", "were"), "deleted"),
        ];
        let sentences =
            groups.into_iter().filter(|(count, ..)| *count > 0).map(|(count, (one, many), what)| {
                format!("{} {} {what}.", pluralize(count, "instance"), if count == 1 { one } else { many })
            });
        sentences.collect::<Vec<_>>().join(" ")
    }
}

impl ServerDowntime {
    /// Says for how long `member` was offline, and what it has told about that. `during` ends the first clause.
    pub fn sentences(&self, member: &str, during: &str, now: UnixTime) -> String {
        let time = format_downtime(self.until.unwrap_or(now).saturating_sub(self.from));
        let absence = match self {
            Self { until: None, .. } => format!("{member} has been offline for {time}{during}."),
            Self { is_removed: true, .. } => {
                format!("{member} was offline for {time}{during}, until it was removed from the cluster.")
            }
            Self { is_found_later: true, .. } => {
                format!("{member} was unreachable for at most {time}{during}.")
            }
            _ => format!("{member} was offline for {time}{during}."),
        };
        let boot = self.booted_at.map(|_| " It booted while no worker was monitoring it.");
        let closed = self.valve.map(|valve| format_downtime(valve.until.saturating_sub(valve.from)));
        let valve = closed.map(|time| format!(" It was isolated for at most {time}."));
        let unjoined =
            self.is_unjoined.then_some(" It had not joined Apelora, so this may have been a clean reboot.");
        [&absence, unjoined.unwrap_or_default(), boot.unwrap_or_default(), &valve.unwrap_or_default()]
            .concat()
    }
}

impl ClusterOutage {
    /// Says how long it lasted, or has lasted at `now`.
    pub fn sentence(&self, now: UnixTime) -> String {
        let time = format_downtime(self.until.unwrap_or(now).saturating_sub(self.from));
        match (self.until, self.is_observed) {
            (None, _) => format!("Apelora has had no answer from the cluster for {time}."),
            (Some(_), true) => format!("Apelora had no answer from the cluster for {time}."),
            (Some(_), false) => {
                format!("Several servers went down while no worker monitored the cluster for {time}.")
            }
        }
    }
}
