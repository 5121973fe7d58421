//! The start gate and the watchdog, as in `galera/gate.rs`, `bootstrap.rs` and `watchdog.rs` of `apelora-host`.

use apelora_galera::{Admission, Backup, Discard, Hold, PEER_WAIT, Record, admit, start};

use crate::agent::peers;
use crate::fingerprint::{Cache, Shared};
use crate::world::{Gtid, Host, SavedView, Unit, World, address, content};

thread_local! {
    static ADMISSIONS: Cache<Admission> = Cache::new();
    static STARTS: Cache<Decision> = Cache::new();
}

/// The last step that the gate has completed. Other processes and faults can come between any two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Gate {
    Entry,
    /// It has polled the peers for an ordinary start.
    Admitted {
        discard: Discard,
        needs_backup: bool,
    },
    /// It has made the backup, and changed Galera's files.
    Discarded {
        discard: Discard,
        is_alone: bool,
    },
    /// It has measured, and waits for the agent.
    Held,
    /// It has stored `needs_precautions`, and deleted `grastate.dat`.
    Unnamed,
    /// A private server has given the data a new cluster id.
    Renamed,
    /// The precautions are committed.
    Secured,
    /// The data are fit for a bootstrap.
    Prepared,
}

/// A compact [`start::Start`].
#[derive(Clone, Copy)]
struct Decision {
    forget_view: bool,
    is_alone: bool,
}

impl Host {
    fn decide_start(&self, hosts: usize) -> Decision {
        let seqno = if self.is_clean { self.database.gtid.seqno.into() } else { -1 };
        let cluster = self.is_intact.then_some(self.database.gtid.cluster);
        let size = self.view.map_or(0, |view| view.members.count_ones() as usize);
        let compute = || {
            let flag = u8::from(self.safe_to_bootstrap);
            let grastate =
                cluster.map(|id| format!("uuid: c{id}\nseqno: {seqno}\nsafe_to_bootstrap: {flag}\n"));
            let start = start::decide(&start::Facts {
                grastate: &grastate.unwrap_or_default(),
                gvwstate: &"member: x 0\n".repeat(size),
                started_alone: &self.started_alone.map(|it| it.position().to_string()).unwrap_or_default(),
                hosts,
            });
            Decision { forget_view: start.forget_view, is_alone: start.alone_from.is_some() }
        };
        let arguments = (cluster, seqno, self.safe_to_bootstrap, size, self.started_alone, hosts);
        STARTS.with(|cache| cache.get(&arguments, compute))
    }

    fn discard(&mut self, discard: Discard) {
        self.view = self.view.filter(|_| !discard.view);
        self.safe_to_bootstrap &= !discard.flag;
    }

    fn back_up(&mut self) {
        let new = self.backup();
        let is_replaced = |old: &Backup| {
            old.position.cluster == new.position.cluster && old.position.seqno <= new.position.seqno
        };
        self.update(|record| {
            record.backups.retain(|old| !is_replaced(old));
            record.backups.push(new.clone());
        });
    }
}

impl World {
    /// Performs the gate's next step.
    pub fn advance_gate(&mut self, host: usize, gate: Gate) {
        let (size, own) = (self.hosts.len(), &mut self.hosts[host]);
        let next = match gate {
            Gate::Entry => self.enter_gate(host, true),
            Gate::Admitted { discard, needs_backup } => {
                if needs_backup {
                    own.back_up();
                }
                own.discard(discard);
                let Decision { forget_view, is_alone } = own.decide_start(size);
                own.discard(Discard { view: forget_view, flag: false });
                if is_alone {
                    own.started_alone = Some(own.database.gtid);
                }
                own.lost_on = None;
                Gate::Discarded { discard, is_alone }
            }
            Gate::Discarded { discard, is_alone } => {
                let needed = own.record.discard();
                if own.record.hold.is_none() && needed.view <= discard.view && needed.flag <= discard.flag {
                    let view = own.view.map(SavedView::view);
                    own.update(|record| record.start(address(host), view));
                    own.unit = if is_alone { Unit::Launching } else { Unit::Waiting };
                    return;
                }
                Gate::Entry
            }
            Gate::Prepared if own.record.hold == Some(Hold::Bootstrapping) => {
                (own.view, own.safe_to_bootstrap) = (None, true);
                own.update(Record::bootstrap);
                own.unit = Unit::Launching;
                return;
            }
            Gate::Prepared => Gate::Entry,
            Gate::Held if own.record.measurement().is_some() => Gate::Held,
            Gate::Held | Gate::Unnamed | Gate::Renamed | Gate::Secured => self.prepare(host, gate),
        };
        self.hosts[host].unit = Unit::Gate(next);
    }

    /// Measures a held node, or polls the peers for an ordinary start.
    pub fn enter_gate(&mut self, host: usize, is_readable: bool) -> Gate {
        let (replies, own) = (self.replies(host), &mut self.hosts[host]);
        own.update(|record| record.enter_gate(address(host)));
        if own.record.hold.is_some() {
            let (data, view) = (is_readable.then(|| own.data()), own.view.map(SavedView::view));
            own.update(|record| record.measure(data, view));
            return Gate::Held;
        }
        let (gtid, is_last) = (own.database.gtid, own.decide_start(replies.len()).is_alone);
        let compute = || {
            let (view, peers) = (own.view.map(SavedView::view), peers(host, &replies));
            admit(
                address(host),
                &own.record,
                Some(&gtid.position()),
                view.as_ref(),
                is_last,
                &peers,
                PEER_WAIT,
            )
        };
        match ADMISSIONS
            .with(|cache| cache.get(&(host, &own.record, gtid, own.view, is_last, &replies), compute))
        {
            Admission::Start { discard, needs_backup } => return Gate::Admitted { discard, needs_backup },
            Admission::Diverged(_) => own.update(|record| record.problem = Some("diverged".to_owned())),
            Admission::Wait => {}
        }
        Gate::Entry
    }

    /// Performs the next step towards a bootstrap.
    fn prepare(&mut self, host: usize, gate: Gate) -> Gate {
        let record = self.hosts[host].record.clone();
        let attempt = record.own_attempt(address(host)).filter(|_| record.hold == Some(Hold::Bootstrapping));
        let Some(attempt) = attempt else { return Gate::Entry };
        let missing = self.hosts.iter().enumerate().filter(|(it, _)| attempt.missing.contains(&address(*it)));
        let left_behind = missing.fold(0, |all, (_, it)| all | it.stored());
        let (own, mut origins) = (&mut self.hosts[host], self.origins.to_vec());
        let next = match gate {
            Gate::Held if attempt.missing.is_empty() && own.is_intact && !record.needs_precautions => {
                Gate::Prepared
            }
            Gate::Held => {
                own.update(|record| record.needs_precautions = true);
                (own.view, own.is_intact, own.is_clean) = (None, false, false);
                Gate::Unnamed
            }
            Gate::Unnamed => {
                own.database.gtid = Gtid { cluster: origins.len() as u8, seqno: 0 };
                (own.is_intact, own.safe_to_bootstrap) = (true, true);
                origins.push(None);
                Gate::Renamed
            }
            Gate::Renamed => {
                own.database.written_off |= left_behind & !own.database.commits;
                own.database.given_up |= if attempt.is_forced { left_behind } else { 0 };
                own.is_clean = true;
                origins[usize::from(own.database.gtid.cluster)] =
                    Some(attempt.fork(own.database.gtid.position().cluster));
                Gate::Secured
            }
            _ => {
                let fork = attempt.fork(own.database.gtid.position().cluster);
                own.update(|record| record.fork(fork));
                Gate::Prepared
            }
        };
        self.origins = Shared::new(origins);
        next
    }

    /// The watchdog's step on a synced node: ends the consent, reads the audit rows, and reports or deletes backups.
    pub fn settle(&mut self, host: usize) {
        let own = &mut self.hosts[host];
        let position = own.database.gtid.position();
        let (mut forks, mut to) = (Vec::new(), position.cluster.clone());
        while let Some(fork) = to[1..].parse().ok().and_then(|id: usize| self.origins[id].clone()) {
            to.clone_from(&fork.from.cluster);
            forks.push(fork);
        }
        let (mut reported, mut unreported) = (own.reported, own.unreported);
        own.update(|record| {
            record.join(address(host));
            forks.into_iter().rev().for_each(|fork| record.history.add(fork));
            for backup in record.backups.drain(..) {
                if record.history.may_have_lost(&position, &backup.position) {
                    reported |= content(&backup);
                } else if !record.history.contains(&position, &backup.position) {
                    unreported |= content(&backup);
                }
            }
            // `view_at_start` has no effect any more, and would only multiply the states.
            (record.is_settled, record.view_at_start) = (true, None);
        });
        (own.reported, own.unreported) = (reported, unreported);
    }
}
