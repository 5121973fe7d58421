//! Says, before any failure, where storage leases would not do what they are configured for.

use apelora_fencing::ids::MemberName;
use apelora_fencing::storage_lease::{HostRow, LeaseConfig, LeaseWatch, TakeoverLimit};
use serde::{Deserialize, Serialize};

use crate::text::Describe;

/// Why the leases of a lockspace would not do what they are configured for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockspaceProblem {
    lockspace: String,
    kind: Kind,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Kind {
    Unreadable,
    DeclaredDead(Vec<String>),
    NoTakeover(TakeoverLimit),
    WrongHostId(Vec<String>),
}

/// Returns the problem of each lockspace that has one. `running` has the members that are up.
pub fn problems(
    watch: &LeaseWatch,
    config: &LeaseConfig,
    running: &[&MemberName],
    takes_over: bool,
) -> Vec<LockspaceProblem> {
    let kind = |lockspace: &String| {
        let Some(reading) = watch.readings().get(lockspace).filter(|reading| reading.has_healthy_observer())
        else {
            return Some(Kind::Unreadable);
        };
        let members_with = |is_wrong: &dyn Fn(&MemberName, Option<&HostRow>) -> bool| {
            let row = |member| reading.host(*config.members.get(member)?.host_ids.get(lockspace)?);
            let names = running.iter().filter(|member| is_wrong(member, row(**member)));
            Some(names.map(ToString::to_string).collect::<Vec<_>>()).filter(|names| !names.is_empty())
        };
        let dead = members_with(&|_, row| row.is_some_and(|row| row.is_declared_dead));
        if dead.is_some() || !takes_over {
            return dead.map(Kind::DeclaredDead);
        }
        let wrong = members_with(&|member, row| {
            row.is_none_or(|row| config.other_owner(member, &row.owner_name).is_some())
        });
        reading.observer.takeover_limit.map(Kind::NoTakeover).or(wrong.map(Kind::WrongHostId))
    };
    let problem =
        |lockspace: &String| Some(LockspaceProblem { kind: kind(lockspace)?, lockspace: lockspace.clone() });
    config.lockspaces.iter().filter_map(problem).collect()
}

/// Whole sentences.
impl Describe for LockspaceProblem {
    fn describe(&self) -> String {
        let lockspace = &self.lockspace;
        let cause = match &self.kind {
            Kind::Unreadable => {
                return format!(
                    "The worker's host cannot read the storage leases in {lockspace}, or has lost its own. They prove \
                     nothing, and no locks are taken over."
                );
            }
            Kind::DeclaredDead(names) => {
                let names = names.join(", ");
                return format!(
                    "sanlock counts {names} as dead in {lockspace}, so other servers can take the locks of a running \
                     one. Reboot {names}, unless that has just been done."
                );
            }
            Kind::NoTakeover(TakeoverLimit::OldDaemon) => {
                "sanlock on the worker's host is too old to take them over (4.2.0 brought that; 5.1.1 is tested)"
            }
            Kind::NoTakeover(TakeoverLimit::OldFormat) => {
                "they cannot be taken over in the on-disk format of sanlock 3"
            }
            Kind::NoTakeover(TakeoverLimit::Unguarded) => {
                "Apelora takes none over in a lockspace without a watchdog"
            }
            Kind::WrongHostId(names) => {
                &format!("the hosts file has no host id, or a wrong one, for {}", names.join(", "))
            }
        };
        format!("Restarts would wait for the locks in {lockspace} to expire: {cause}.")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage_lease::fixtures::{config, reading, row};
    use apelora_fencing::storage_lease::HostState;
    use apelora_fencing::storage_lease::LeaseReading;

    /// Returns the problem without and with the takeover, after `change` to a healthy reading.
    fn problems(running: &[&str], change: impl FnOnce(&mut Vec<LeaseReading>)) -> [String; 2] {
        let mut readings = vec![reading(0, row(2, HostState::Live, 1_000))];
        change(&mut readings);
        let mut watch = LeaseWatch::default();
        watch.observe(readings);
        let running: Vec<MemberName> = running.iter().map(|name| (*name).into()).collect();
        [false, true].map(|takes_over| {
            super::problems(&watch, &config(true), &Vec::from_iter(&running), takes_over)
                .iter()
                .map(Describe::describe)
                .collect()
        })
    }

    #[test]
    fn unusable_leases_and_a_running_member_that_counts_as_dead_are_always_named() {
        assert_eq!(problems(&["b"], |_| {}), ["", ""]);
        assert_eq!(problems(&[], |it| it[0].hosts[1].is_declared_dead = true), ["", ""]);
        for (found, words) in [
            (problems(&["b"], Vec::clear), "cannot read the storage leases in vg"),
            (problems(&["b"], |it| it[0].observer.space_dead = true), "has lost its own"),
            (problems(&["b"], |it| it[0].hosts[1].is_declared_dead = true), "counts b as dead in vg"),
        ] {
            assert!(found.iter().all(|problem| problem.contains(words)), "{found:?}");
        }
    }

    #[test]
    fn limits_of_the_takeover_are_named_only_if_it_is_on() {
        let limited = |limit| problems(&["b"], |it| it[0].observer.takeover_limit = Some(limit));
        for ([without, with], words) in [
            (limited(TakeoverLimit::OldDaemon), "too old"),
            (limited(TakeoverLimit::OldFormat), "on-disk format"),
            (limited(TakeoverLimit::Unguarded), "without a watchdog"),
            (problems(&["b", "c"], |_| {}), "a wrong one, for c."),
        ] {
            assert!(without.is_empty() && with.contains(words), "{without} {with}");
        }
    }
}
