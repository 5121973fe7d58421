//! Says, before any failure, where storage leases would not do what they are configured for.

use apelora_fencing::ids::MemberName;
use apelora_fencing::storage_lease::{HostRow, LeaseConfig, LeaseWatch, TakeoverLimit};

/// Returns one sentence for each lockspace that has a problem. `running` has the members that are up.
pub fn problems(
    watch: &LeaseWatch,
    config: &LeaseConfig,
    running: &[&MemberName],
    takes_over: bool,
) -> Vec<String> {
    let problem = |lockspace: &String| {
        let Some(reading) = watch.readings().get(lockspace).filter(|reading| reading.has_healthy_observer())
        else {
            return Some(format!(
                "The worker's host cannot read the storage leases in {lockspace}, or has lost its own. They prove nothing, and \
                 no locks are taken over."
            ));
        };
        let members_with = |is_wrong: &dyn Fn(&MemberName, Option<&HostRow>) -> bool| {
            let row = |member| reading.host(*config.members.get(member)?.host_ids.get(lockspace)?);
            let names = running.iter().filter(|member| is_wrong(member, row(**member)));
            let names: Vec<_> = names.map(|member| member.as_str()).collect();
            (!names.is_empty()).then(|| names.join(", "))
        };
        if let Some(names) = members_with(&|_, row| row.is_some_and(|row| row.is_declared_dead)) {
            return Some(format!(
                "sanlock counts {names} as dead in {lockspace}, so other servers can take the locks of a running one. Reboot \
                 {names}, unless that has just been done."
            ));
        }
        let cause = match reading.observer.takeover_limit {
            _ if !takes_over => return None,
            Some(TakeoverLimit::OldDaemon) => {
                "sanlock on the worker's host is too old to take them over (4.2.0 brought that; 5.1.1 is tested)"
            }
            Some(TakeoverLimit::OldFormat) => "they cannot be taken over in the on-disk format of sanlock 3",
            Some(TakeoverLimit::Unguarded) => "Apelora takes none over in a lockspace without a watchdog",
            None => {
                let names = members_with(&|member, row| {
                    row.is_none_or(|row| config.other_owner(member, &row.owner_name).is_some())
                })?;
                &format!("the hosts file has no host id, or a wrong one, for {names}")
            }
        };
        Some(format!("Restarts would wait for the locks in {lockspace} to expire: {cause}."))
    };
    config.lockspaces.iter().filter_map(problem).collect()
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
            super::problems(&watch, &config(true), &Vec::from_iter(&running), takes_over).concat()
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
