//! The rules by which Incus refuses the target of a move.
//!
//! A request that names its target is not checked against `scheduler.instance`, `volatile.cluster.group`,
//! architectures or memory.

use crate::incus::cluster_state::ClusterState;
use crate::incus::envelope::Answer;
use crate::incus::instance::Instance;

/// A rule of the simulated placement scriptlet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlacementRule {
    /// No instance may move to the member with this name.
    RefuseTarget(String),
    /// Of the instances with these names, none may move to a member that has another one of its project.
    KeepApart(Vec<String>),
}

impl ClusterState {
    /// Checks the project's restrictions, then the placement scriptlet.
    ///
    /// `restricted` says whether the caller has a restricted certificate.
    pub(super) fn check_target(
        &self,
        instance: &Instance,
        target: usize,
        restricted: bool,
    ) -> Result<(), Answer> {
        let project = self.project(&instance.plan.project);
        if restricted && !project.allows_targeting() {
            return Err(Answer::error(403, "This project doesn't allow cluster member targeting"));
        }
        if !self.machines.get(target).is_some_and(|machine| project.allows_groups(&machine.groups)) {
            let text =
                format!("Project isn't allowed to use this cluster member: {:?}", self.member_name(target));
            return Err(Answer::error(403, &text));
        }
        match self.placement_rules.iter().find_map(|rule| self.objection(rule, instance, target)) {
            Some(reason) => {
                let text = format!("Failed instance placement scriptlet: Failed to run: fail: {reason}");
                Err(Answer::error(400, &text))
            }
            None => Ok(()),
        }
    }

    /// Returns the reason why `rule` forbids the move, if it does.
    fn objection(&self, rule: &PlacementRule, instance: &Instance, target: usize) -> Option<String> {
        let member = self.member_name(target);
        match rule {
            PlacementRule::RefuseTarget(refused) => {
                (*refused == member).then(|| format!("{member} takes no instances"))
            }
            PlacementRule::KeepApart(names) if names.contains(&instance.plan.name) => {
                let replica = self.instances.iter().find(|other| {
                    other.location == target
                        && other.plan.project == instance.plan.project
                        && names.contains(&other.plan.name)
                })?;
                Some(format!("{member} already has {}", replica.plan.name))
            }
            PlacementRule::KeepApart(_) => None,
        }
    }
}
