//! Restarts the instances of members that are proven off, one after the other.

use apelora_fencing::Write;

use super::workers::Night;

impl Night {
    /// Lets worker `w` start or continue restarting instances, if its supervisor allows that.
    pub(super) fn recover(&mut self, w: usize) {
        if self.now < self.next_restart || !self.db_is_up() {
            return;
        }
        let now = self.boot(w);
        let Some(supervisor) = &self.workers[w].supervisor else { return };
        let proven = self.store.members.iter().filter(|(_, row)| row.proof.is_some());
        // The member itself is asked before each step.
        let is_silent =
            |n: usize| !self.site.capabilities.probes_members || !self.site.servers[n].answers(self.now);
        let waiting = proven.map(|(name, row)| (self.site.index(name), name, row)).find(|(n, name, _)| {
            self.site.servers[*n].instances > 0 && supervisor.may_recover(now, name) && is_silent(*n)
        });
        let Some((n, name, row)) = waiting else { return };
        if row.proof.is_some_and(|proof| proof.recovery_started) {
            self.invariants.check_restart(w, self.now, n, &self.site, &self.store);
            self.log(|| format!("worker {w} restarts an instance of s{n:02}"));
            self.site.servers[n].instances -= 1;
            self.next_restart = self.now + self.rng.range(500..8_000);
            return;
        }
        let write = Write::RecoveryStarted { member: name.clone(), incarnation: row.incarnation };
        let leadership = (self.workers[w].epoch, self.workers[w].holder);
        let (answer, rows) = self.store.commit(self.db_now(), leadership, &write);
        self.invariants.check_commit(self.clocks(), &write, &answer, &rows, &self.site, &self.store);
        self.log(|| format!("worker {w} {write:?}: {answer:?}"));
    }
}
