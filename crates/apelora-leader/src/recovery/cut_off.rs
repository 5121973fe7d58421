//! Finds out which instances the proof `cut-off` may restart.

use std::collections::BTreeMap;

use apelora_fencing::MemberName;
use apelora_fencing::cluster_view::ClusterView;
use apelora_fencing::network_lease::{CutOffPlan, ValveGap};
use apelora_fencing::restart_plan::{Instance, Request};

use super::Recovery;
use crate::supervisor::Supervisor;

/// Why a closed valve may not stop `instance`. In a lab, any shared storage will do.
pub(super) fn valve_gap(supervisor: &Supervisor, instance: &Instance) -> Option<ValveGap> {
    instance.valve_gap.filter(|gap| *gap != ValveGap::Storage || !supervisor.settings().allow_lab)
}

/// Whether the member's proof covers only what a closed valve stops.
pub(super) fn is_only_cut_off(supervisor: &Supervisor, member: &MemberName) -> bool {
    supervisor.member(member).proof().is_some_and(|proof| proof.kind.is_cut_off())
}

impl Recovery {
    /// Returns what the proof `cut-off` would do for each member. The worker passes that on in the pass of `view`.
    pub fn cut_off_plans(
        &self,
        supervisor: &Supervisor,
        view: &ClusterView,
    ) -> BTreeMap<MemberName, CutOffPlan> {
        let members = view.members().iter().filter(|_| self.is_loaded);
        let plan = |member: &MemberName| {
            Some(
                if self.is_proof_needed(supervisor, member)
                    || self.restarts_any(supervisor, view, member, true)?
                {
                    CutOffPlan::Restarts
                } else if self.restarts_any(supervisor, view, member, false)? {
                    CutOffPlan::Bypassed
                } else {
                    CutOffPlan::Nothing
                },
            )
        };
        members.filter_map(|listed| Some((listed.name.clone(), plan(&listed.name)?))).collect()
    }

    /// Whether an instance of the member would be started elsewhere; `None` before the capacity was read.
    fn restarts_any(
        &self,
        supervisor: &Supervisor,
        view: &ClusterView,
        member: &MemberName,
        is_cut_off: bool,
    ) -> Option<bool> {
        let requests = self.inventory.on_member(member).filter_map(|(id, entry)| {
            let instance = entry.settings.as_deref()?;
            let bypasses_valve = is_cut_off && valve_gap(supervisor, instance).is_some();
            Some(Request { start: self.should_start(id)?, bypasses_valve, ..instance.into() })
        });
        let targets = self.targets(supervisor, view, Some(member), &[])?;
        Some(targets.would_restart_any(&requests.collect::<Vec<_>>()))
    }
}
