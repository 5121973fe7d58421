//! Plays the phrases about the network lease, and those about the people who work with it.

use apelora_nights::{MemberEvent, MemberState, Servers, SiteAction};

use super::stage::Stage;
use crate::night::network_lease::LeaseFault;
use crate::night::script::{Fault, ScriptEvent};
use crate::night::workers::Action;
use crate::night::{NEVER, perform};

/// How long systemd takes to start an agent again, in milliseconds.
const RESTART: u64 = 1_000;
/// How long after Incus a reinstalled server gets Apelora.
const JOIN: u64 = 20_000;

impl Stage {
    fn play_event(&mut self, event: ScriptEvent) -> Result<(), String> {
        self.night.network_lease.as_ref().ok_or("write `given the network lease is on`")?;
        perform(&mut self.night, Action::Script(event));
        Ok(())
    }

    pub(super) fn change_member(&mut self, n: usize, event: MemberEvent) -> Result<(), String> {
        let lease = |fault| ScriptEvent::Fault(Fault::Lease(fault), n);
        self.play_event(match event {
            MemberEvent::RestartAgent => lease(LeaseFault::Killed(RESTART)),
            MemberEvent::KillAgent => lease(LeaseFault::Killed(NEVER)),
            MemberEvent::LoseState => lease(LeaseFault::LostState),
            MemberEvent::Reinstall { .. } if !self.night.may_reinstall(n) => {
                return Err("its instances have to leave it first".to_owned());
            }
            MemberEvent::Reinstall { with_apelora } => {
                lease(LeaseFault::Reinstalled(if with_apelora { JOIN } else { NEVER }))
            }
            MemberEvent::OpenValve => lease(LeaseFault::OpenedByHand),
            MemberEvent::Lock => ScriptEvent::Fault(Fault::Lock(NEVER), n),
            MemberEvent::Unlock => ScriptEvent::Unlock(n),
            MemberEvent::ConfirmOff => ScriptEvent::Confirm { target: n, checks_power: false },
        })
    }

    pub(super) fn change_site(&mut self, action: SiteAction) -> Result<(), String> {
        let lease = |fault| ScriptEvent::Fault(Fault::Lease(fault), 0);
        self.play_event(match action {
            SiteAction::EnableLease => lease(LeaseFault::SwitchedOn),
            SiteAction::DisableLease => lease(LeaseFault::SwitchedOff),
            SiteAction::EnableProtection => ScriptEvent::Enable,
            SiteAction::DisableProtection => ScriptEvent::Fault(Fault::Disable(NEVER), 0),
            SiteAction::OpenValvesAsAdvised => lease(LeaseFault::OpenedAsAdvised),
        })
    }

    /// Returns why the servers are not in `state`, or `None` if they are.
    pub(super) fn member_mismatch(&self, servers: &Servers, state: MemberState) -> Option<String> {
        let night = &self.night;
        let holds = |name: &str| {
            let n = self.server(name);
            let (server, lease) = (&night.site.servers[n], night.lease_status(n));
            match state {
                MemberState::Armed => lease.is_some_and(|lease| lease.unarmed.is_none()),
                MemberState::Released => lease.is_some_and(|lease| lease.is_released),
                MemberState::Closed => server.powered && server.is_shut(night.now),
                MemberState::Sending => !server.is_shut(night.now),
                MemberState::Barred => night.lease_rules.bars.iter().any(|bar| bar.server == n),
                MemberState::RebootedItself => night.lease_rules.reboots.iter().any(|(other, _)| *other == n),
            }
        };
        let clause =
            |name: &String| Some(format!("{name}: {}", night.lease_status(self.server(name))?.clause()));
        (!servers.satisfy(holds))
            .then(|| servers.names.iter().filter_map(clause).collect::<Vec<_>>().join("; "))
    }

    /// The verdict's words, and whether it needs a person.
    pub(super) fn verdict(&self) -> (String, bool) {
        self.night.verdict().map_or_else(Default::default, |status| {
            let findings = status.findings.iter().map(|finding| finding.sentence.as_str());
            let words: Vec<_> = [status.headline.as_str()].into_iter().chain(findings).collect();
            (words.join(" "), status.needs_person)
        })
    }
}
