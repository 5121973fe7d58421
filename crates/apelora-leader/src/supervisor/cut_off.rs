//! Uses the agents' reports: for the decision about a bar, as a proof, and as the second witness of other proofs.

use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::cluster_view::{ClusterView, ListedStatus};
use apelora_fencing::decision_input::World;
use apelora_fencing::limits::{BOOT_AGE_TOLERANCE, SECOND_WITNESS_TIME};
use apelora_fencing::network_lease::{BarFacts, CutOffPlan};
use apelora_fencing::proof_kind::NetworkLeaseRule;
use apelora_fencing::stored_rows::{Boot, MemberRow, ProofRow, StoredState};
use apelora_fencing::write::{Contradiction, NewProof, ProofSource, Withdrawal, Write};
use apelora_fencing::{BootTime, Incarnation, MemberName};
use apelora_lease::{QUOTE_VALID, Standing};

use crate::event::Pass;
use crate::supervisor::Supervisor;

/// The bar that belongs to a member's proof.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BarOfProof {
    incarnation: Incarnation,
    boot: u64,
    /// Whether the database has allowed this leader to send it. A bar that a round shows may be an earlier leader's.
    is_permitted: bool,
    /// When a round first showed that a majority has it.
    confirmed_at: Option<BootTime>,
}

impl BarOfProof {
    /// Whether the database has permitted the bar of this boot, after a proof for this incarnation.
    pub(super) fn permits(&self, incarnation: Incarnation, boot: u64) -> bool {
        self.is_permitted && (self.incarnation, self.boot) == (incarnation, boot)
    }
}

impl Supervisor {
    /// Adds the facts for a bar to each member of `world`, while the lease is on.
    pub(super) fn add_bar_facts(&self, now: BootTime, pass: &Pass, stored: &StoredState, world: &mut World) {
        let (Some(input), view) = (&self.agents.input, pass.view.as_ref().ok()) else { return };
        for facts in &mut world.members {
            let (name, standing) = (&facts.name, self.standing(now, &facts.name));
            let last_online = stored.members.get(name).and_then(|row| row.last_online);
            let boot_age = self.boot_age(now, name);
            let sends = stored.sends.iter().chain(&stored.bars).filter(|send| {
                send.member == *name
                    && !send.is_refused
                    && boot_age.is_some_and(|boot_age| boot_age < send.age)
                    && last_online.is_none_or(|online| online >= send.age)
            });
            let tracked = self.tracker.members.get(name);
            let is_awaited = stored.members.get(name).is_some_and(|row| row.boot == Boot::Awaited)
                && !matches!(standing, Standing::Released | Standing::Unknown);
            let awaited_since = tracked.and_then(|it| it.history.booting_since).filter(|_| is_awaited);
            // A new boot arms before its Incus is Online, so it gets a grace period of its own.
            let grace_left =
                boot_age.map(|age| (self.limits.fence_after + BOOT_AGE_TOLERANCE).saturating_sub(age));
            facts.network_lease = Some(BarFacts {
                armed_boot: if let Standing::Armed(boot) = standing { Some(boot) } else { None },
                is_barred: standing.is_barred(),
                has_outlived_lease: view.is_none_or(|view| self.has_outlived_lease(now, view, name)),
                restarts: input.plans.get(name) == Some(&CutOffPlan::Restarts),
                earlier_send: sends.map(|send| send.age).min(),
                is_dry_run: self.is_dry_run_with(stored.enabled),
                is_unasked: self.agents.round(now).is_none(),
                is_paused: tracked.and_then(|it| it.bar_paused_until).is_some_and(|until| now < until),
                is_bmc_silent: facts.mapped && self.is_bmc_silent(name),
                late_left: facts.port_left.max(grace_left).filter(|left| !left.is_zero()),
                boot_left: awaited_since.map(|since| self.limits.boot_time.saturating_sub(now.since(since))),
            });
        }
    }

    pub(super) fn standing(&self, now: BootTime, member: &MemberName) -> Standing {
        self.agents.round(now).map_or(Standing::Unknown, |(_, round)| round.standing(member.as_str()))
    }

    /// For how long the peers have known the member's newest boot, at most.
    pub(super) fn boot_age(&self, now: BootTime, member: &MemberName) -> Option<Duration> {
        let (began, round) = self.agents.round(now)?;
        Some(round.boot_known_for(member.as_str())? + now.since(began) + BOOT_AGE_TOLERANCE)
    }

    /// Whether the peers may take the member for armed, although nothing shows that it has a valve.
    pub(super) fn has_outlived_lease(&self, now: BootTime, view: &ClusterView, member: &MemberName) -> bool {
        self.standing(now, member) != Standing::Released && !self.has_valve(now, view, member)
    }

    /// Whether the member's BMC was asked since the member fell silent, and has given no reading.
    fn is_bmc_silent(&self, member: &MemberName) -> bool {
        let Some(tracked) = self.tracker.members.get(member) else { return false };
        let Some(since) = tracked.away_since else { return false };
        let checked_at = self.drill.members.get(member).and_then(|state| state.read_at);
        tracked.read_at < Some(since) && (checked_at >= Some(since) || self.sessions.is_reading(member))
    }

    /// Queues a proof for each Offline member that is cut off by a bar whose record has been closed without one.
    pub(super) fn queue_cut_off_proofs(&mut self, now: BootTime, world: &World, stored: &StoredState) {
        let Some((_, round)) = self.agents.round(now) else { return };
        for facts in world.members.iter().filter(|facts| facts.status == Some(ListedStatus::Offline)) {
            let name = &facts.name;
            let is_usable = facts.network_lease.is_some_and(|it| it.objection_to_proof().is_none());
            let is_open = |row: &&MemberRow| {
                let is_booting = row.boot != Boot::Awaited && facts.boot_left.is_some();
                facts.ever_online && !row.online && !row.is_proven_off() && !is_booting
            };
            if let Some(row) = stored.members.get(name).filter(is_open)
                && is_usable
                && world.open.as_ref() != Some(name)
                && round.standing(name.as_str()) == Standing::CutOff
            {
                let source = ProofSource::CutOff { boot: round.newest_boot(name.as_str()) };
                let proof = NewProof { member: name.clone(), incarnation: row.incarnation, source };
                self.writes.pending.proofs.insert(name.clone(), proof);
            }
        }
    }

    /// The proofs of members that the latest pass, which must be recent, lists as down. Each comes with its age now.
    fn current_proofs(&self, now: BootTime) -> Vec<(MemberName, ProofRow)> {
        let is_recent = self.tracker.series_view_at.is_some_and(|at| now.since(at) <= self.limits.pass_gap());
        let Some(latest) = self.latest.as_ref().filter(|_| is_recent) else { return Vec::new() };
        let current = |(member, row): (&MemberName, &MemberRow)| {
            let proof = row.valid_proof()?;
            let is_down =
                !self.member(member).status()?.is_alive() && !self.writes.has_unstored_return(member);
            is_down.then(|| {
                (member.clone(), ProofRow { age: proof.age + now.since(latest.decided_at), ..*proof })
            })
        };
        latest.stored.members.iter().filter_map(current).collect()
    }

    fn bar_of(&self, member: &MemberName, proof: &ProofRow) -> Option<BarOfProof> {
        self.tracker.members.get(member)?.bar.filter(|bar| bar.incarnation == proof.incarnation)
    }

    /// Withdraws each proof that a later life of its member has ended, and prepares the bars that other proofs call for.
    pub(super) fn follow_proofs(&mut self, now: BootTime) {
        self.writes.pending.bars.clear();
        self.forget_ended_proofs();
        for (member, proof) in self.current_proofs(now) {
            self.count_witness_wait(now, &member);
            let Some((began, round)) = self.agents.round(now) else { continue };
            let (standing, boot) = (round.standing(member.as_str()), round.newest_boot(member.as_str()));
            let (rule, incarnation) = (proof.kind.rules().network_lease, proof.incarnation);
            let bar = self.bar_of(&member, &proof);
            let has_booted = bar.is_some_and(|bar| bar.boot < boot)
                || self.boot_age(now, &member).is_some_and(|age| age < proof.age);
            let lacks_valve = self.is_valve_missing(&member);
            let is_permitted = bar.is_some_and(|bar| bar.is_permitted);
            // The proof `cut-off` begins no bar. It completes its own if peers that have missed it are needed.
            let may_bar = |boot: u64| bar.map_or(rule != NetworkLeaseRule::IsBar, |bar| bar.boot == boot);
            match standing {
                _ if rule == NetworkLeaseRule::Ignores => {}
                _ if has_booted => self.withdraw(member, incarnation, Contradiction::NewBoot),
                _ if rule == NetworkLeaseRule::IsBar && lacks_valve => {
                    self.withdraw(member, incarnation, Contradiction::NoValve);
                }
                Standing::Barred(_) | Standing::CutOff => {
                    let confirmed_at = bar.and_then(|bar| bar.confirmed_at).or(Some(began));
                    self.tracker.member_mut(&member).bar =
                        Some(BarOfProof { incarnation, boot, is_permitted, confirmed_at });
                }
                Standing::Armed(boot) if !is_permitted && may_bar(boot) && !self.is_dry_run() => {
                    self.writes.pending.bars.insert(member.clone(), Write::Bar { member, incarnation, boot });
                }
                Standing::Armed(_) | Standing::Released | Standing::Unknown => {}
            }
        }
    }

    /// Adds to the time for which the peers could have confirmed the bar of a member whose proof is current.
    ///
    /// While this leader cannot send a bar, the peers' silence says nothing, so a pause counts as one round at most.
    fn count_witness_wait(&mut self, now: BootTime, member: &MemberName) {
        if self.agents.input.is_some() && now >= self.active_from && !self.is_dry_run() {
            let (waited, at) =
                self.tracker.member_mut(member).witness_wait.get_or_insert((Duration::ZERO, now));
            *waited += now.since(std::mem::replace(at, now)).min(QUOTE_VALID);
        }
    }

    /// Forgets what belongs to proofs that have ended, because a later proof may be about another boot.
    fn forget_ended_proofs(&mut self) {
        let Some(latest) = &self.latest else { return };
        for (member, tracked) in &mut self.tracker.members {
            if !latest.stored.members.get(member).is_some_and(MemberRow::is_proven_off) {
                (tracked.bar, tracked.witness_wait) = (None, None);
            }
        }
    }

    fn withdraw(&mut self, member: MemberName, incarnation: Incarnation, contradiction: Contradiction) {
        // Clear the cached proof now, so that no instance is restarted before the next pass.
        if let Some(row) =
            self.latest.as_mut().and_then(|it| Arc::make_mut(it).stored.members.get_mut(&member))
        {
            row.proof = None;
            if contradiction == Contradiction::NewBoot {
                row.boot = Boot::Since(Duration::ZERO);
            }
        }
        self.tracker.member_mut(&member).bar = None;
        self.writes.pending.proofs.remove(&member);
        self.writes.pending.withdrawals.push(Withdrawal { member, incarnation, contradiction });
    }

    /// Notes that the database has permitted the bar that follows a proof.
    pub(super) fn on_bar_permitted(&mut self, now: BootTime, member: &MemberName, of: (Incarnation, u64)) {
        let (incarnation, boot) = of;
        self.writes.pending.bars.remove(member);
        let bar = &mut self.tracker.member_mut(member).bar;
        let confirmed_at =
            bar.filter(|bar| (bar.incarnation, bar.boot) == of).and_then(|bar| bar.confirmed_at);
        *bar = Some(BarOfProof { incarnation, boot, is_permitted: true, confirmed_at });
        self.agents.hurry(now);
    }

    /// The permitted bars of members whose proofs still stand.
    pub(super) fn bars_after_proofs(&self, now: BootTime) -> Vec<(MemberName, u64)> {
        let proofs = self.current_proofs(now).into_iter().filter(|_| !self.is_dry_run());
        let permitted = |(member, proof): (MemberName, ProofRow)| {
            let bar = self.bar_of(&member, &proof).filter(|bar| bar.is_permitted)?;
            Some((member, bar.boot))
        };
        proofs.filter_map(permitted).collect()
    }

    /// Whether the restarts after `proof` must wait for the member's network lease.
    pub(super) fn awaits_network_lease(&self, now: BootTime, member: &MemberName, proof: &ProofRow) -> bool {
        match (proof.kind.rules().network_lease, self.standing(now, member)) {
            (NetworkLeaseRule::Ignores | NetworkLeaseRule::Bars, _) | (_, Standing::CutOff) => false,
            (NetworkLeaseRule::IsBar, _) => true,
            (NetworkLeaseRule::BarsAndWaits, _) if self.agents.input.is_none() => false,
            (NetworkLeaseRule::BarsAndWaits, Standing::Released) => false,
            (NetworkLeaseRule::BarsAndWaits, Standing::Barred(_)) => true,
            (NetworkLeaseRule::BarsAndWaits, Standing::Armed(_) | Standing::Unknown) => {
                // A confirmed bar holds although the peers have stopped reporting.
                match self.bar_of(member, proof).and_then(|bar| bar.confirmed_at) {
                    Some(confirmed_at) => now < confirmed_at + SECOND_WITNESS_TIME,
                    None => {
                        let wait = self.tracker.members.get(member).and_then(|tracked| tracked.witness_wait);
                        wait.is_none_or(|(waited, _)| waited < SECOND_WITNESS_TIME)
                    }
                }
            }
        }
    }
}
