//! The leader's side: what the agents' reports prove, and the orders that follow from them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use crate::message::{Order, Record};
use crate::roster::{Member, peers_for_lease, peers_for_proof};
use crate::{Phase, Report, Roster, SILENCE, Seat, Valve, WAIT};

/// The agents' answers to one request that went to all of them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Round {
    generation: u64,
    /// The phase of the asker's roster.
    pub phase: Phase,
    /// By seat.
    reports: Vec<(Member, Option<Report>)>,
    /// The reports that an answer from the seat's first address has displaced.
    displaced: BTreeMap<Seat, Report>,
    /// The addresses that have carried an answer.
    pub answered: BTreeSet<IpAddr>,
}

/// What a round says about one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Standing {
    /// The member is not in the roster, or so many peers hold endless promises that the others are no majority.
    Released,
    /// Too few peers report.
    Unknown,
    /// A majority holds timed promises to this boot, so it can be barred.
    Armed(u64),
    /// A majority has barred the newest boot. Their promises run out after the given time.
    Barred(Duration),
    /// A majority has barred the newest boot, and their promises have run out. The member sends nothing.
    CutOff,
}

impl Standing {
    /// Whether a majority has barred the newest boot, whether or not their promises have run out.
    pub const fn is_barred(self) -> bool {
        matches!(self, Self::Barred(_) | Self::CutOff)
    }
}

/// The leader's orders for the next round. The default only asks for reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Orders {
    generation: u64,
    by_seat: BTreeMap<Seat, Order>,
    /// The names of the members that the orders bar.
    barred: BTreeMap<Seat, String>,
}

impl Orders {
    /// The order for one agent; `None` if there is none, or the orders follow from a round of another roster.
    pub fn for_seat(&self, roster: &Roster, seat: Seat) -> Option<Order> {
        self.by_seat.get(&seat).filter(|_| roster.generation == self.generation).cloned()
    }

    /// Removes the bars that `is_allowed` refuses, given the member and the boot. Returns those members.
    pub fn withhold_bars(&mut self, is_allowed: impl Fn(&str, u64) -> bool) -> BTreeSet<String> {
        let name = |seat: &Seat| self.barred.get(seat).map_or("", String::as_str);
        let mut withheld = BTreeSet::new();
        for order in self.by_seat.values_mut() {
            let refused = order.bars.extract_if(.., |(seat, boot)| !is_allowed(name(seat), *boot));
            withheld.extend(refused.map(|(seat, _)| name(&seat).to_owned()));
        }
        withheld
    }
}

impl Round {
    /// Begins a round in which nobody has answered.
    pub fn new(roster: &Roster) -> Self {
        let reports = roster.members.iter().map(|member| (member.clone(), None)).collect();
        let (displaced, answered) = Default::default();
        Self { generation: roster.generation, phase: roster.phase, reports, displaced, answered }
    }

    /// Adds an answer to this round's request.
    pub fn add(&mut self, from: Seat, report: Report) {
        let is_whole = report.peers.len() == self.reports.len();
        if let Some((_, slot)) = self.reports.get_mut(usize::from(from)).filter(|_| is_whole) {
            slot.get_or_insert(report);
        }
    }

    /// Adds an answer that came from `source`.
    ///
    /// The answer from a member's first address counts, whenever it arrives. That is its address in the cluster, and a
    /// machine that it has replaced may still answer at the others.
    pub fn add_from(&mut self, source: IpAddr, from: Seat, report: Report) {
        let (source, is_whole) = (source.to_canonical(), report.peers.len() == self.reports.len());
        let Some((member, slot)) = self.reports.get_mut(usize::from(from)).filter(|_| is_whole) else {
            return;
        };
        let is_first = member.addresses.first().is_some_and(|first| first.to_canonical() == source);
        let is_new = self.answered.insert(source);
        let displaced =
            if slot.is_none() || (is_first && is_new) { slot.replace(report) } else { Some(report) };
        self.displaced.extend(displaced.filter(|it| it.valve != Valve::NotEnrolled).map(|it| (from, it)));
    }

    /// Whether the member's agent is released, and answers only on a second network, unlike another member's.
    ///
    /// A replaced machine looks like that if its successor has taken its cluster address, and that one's answer is
    /// missing. A host without a route to the cluster's network cannot tell. `cluster_address` finds a member's.
    pub fn may_be_predecessor(&self, member: &str, cluster_address: impl Fn(&str) -> Option<IpAddr>) -> bool {
        let answers = |name: &str| Some(self.answered.contains(&cluster_address(name)?.to_canonical()));
        self.report(member).is_some_and(|report| report.valve == Valve::Released)
            && self.addresses(member).len() > 1
            && answers(member) == Some(false)
            && self.members().any(|(peer, _)| answers(peer) == Some(true))
    }

    /// Whether all agents have answered.
    pub fn is_complete(&self) -> bool {
        self.reports.iter().all(|(_, report)| report.is_some())
    }

    /// The member's addresses in the roster.
    pub fn addresses(&self, member: &str) -> &[IpAddr] {
        self.seat(member).map_or(&[], |seat| &self.reports[seat].0.addresses)
    }

    /// Renames the member's seat, which another machine holds. That one stays a witness, but proves nothing for it.
    pub fn unseat(&mut self, member: &str) {
        if let Some((former, _)) = self.reports.iter_mut().find(|(it, _)| it.name == member) {
            former.name = format!("the former {member}");
        }
    }

    /// The roster's members, each with its agent's report.
    pub fn members(&self) -> impl Iterator<Item = (&str, Option<&Report>)> {
        self.reports.iter().map(|(member, report)| (member.name.as_str(), report.as_ref()))
    }

    fn seat(&self, member: &str) -> Option<usize> {
        self.reports.iter().position(|(it, _)| it.name == member)
    }

    /// Whether the roster names `member`.
    pub fn has(&self, member: &str) -> bool {
        self.seat(member).is_some()
    }

    /// The report of the member's own agent.
    pub fn report(&self, member: &str) -> Option<&Report> {
        self.reports[self.seat(member)?].1.as_ref()
    }

    /// What the member's peers report about it, each with the phase of its roster.
    fn records(&self, member: &str) -> impl Iterator<Item = (Phase, &Record)> + Clone {
        let seat = self.seat(member);
        self.reports.iter().enumerate().filter_map(move |(from, (_, report))| {
            let (seat, report) = (seat.filter(|seat| *seat != from)?, report.as_ref()?);
            Some((report.phase, &report.peers[seat]))
        })
    }

    /// The records that can count towards a proof.
    fn timed(&self, member: &str) -> impl Iterator<Item = &Record> {
        // Once a roster is being replaced, a member may leave it without a word to its peers.
        self.records(member)
            .filter(|&(phase, record)| phase == Phase::On && record.is_timed)
            .map(|(_, it)| it)
    }

    fn majority(&self) -> usize {
        peers_for_proof(self.reports.len())
    }

    /// The member's newest boot that a peer knows; 0 if none does.
    pub fn newest_boot(&self, member: &str) -> u64 {
        self.records(member).map(|(_, record)| record.boot).max().unwrap_or_default()
    }

    /// How long the peers have known that boot, rounded down; `None` if one knew it before its agent started.
    pub fn boot_known_for(&self, member: &str) -> Option<Duration> {
        let boot = self.newest_boot(member);
        let knowing = self.records(member).filter(|(_, record)| record.boot == boot);
        let ages: Option<Vec<u32>> = knowing.map(|(_, record)| record.boot_known_secs).collect();
        ages?.into_iter().max().map(|secs| Duration::from_secs(secs.into()))
    }

    /// Whether a majority has barred the boot before the newest one.
    ///
    /// That boot could not release, so the member's Incus has waited until one of this majority knew the newest.
    pub fn follows_barred_boot(&self, member: &str) -> bool {
        let boot = self.newest_boot(member);
        let barring = self.records(member).filter(|(_, record)| record.bar > 0 && record.bar + 1 == boot);
        barring.count() >= self.majority()
    }

    /// The age of the youngest timed promise to the member's newest boot, which asks for those only behind a valve.
    ///
    /// A peer that has restarted reports its own age in place of the promise's, so that does not count.
    pub fn last_renewal(&self, member: &str) -> Option<Duration> {
        let (seat, boot) = (self.seat(member)?, self.newest_boot(member));
        let renewal = |report: &Report| {
            let record = report.peers[seat];
            (record.is_timed && record.boot == boot && record.promised_ms < report.own.age_ms)
                .then(|| record.promised())
        };
        self.members().filter_map(|(_, report)| renewal(report?)).min()
    }

    /// Whether the member has fallen silent in a network that had worked for `calm`, and has worked ever since.
    ///
    /// An agent that is still heard shows nothing, because the cluster's network may have failed beside a second one.
    /// Nor does that of a released member, which may have been stopped long before.
    pub fn has_failed_alone(&self, member: &str, calm: Duration) -> bool {
        let Some(seat) = self.seat(member) else { return false };
        let has_witnessed = |it: &&Report| {
            it.peers[seat].is_timed && it.own.connected_for >= Some(it.peers[seat].promised() + calm)
        };
        self.report(member).is_none()
            && self.records(member).all(|(_, record)| record.promised() >= SILENCE)
            && self.members().filter_map(|(_, it)| it).filter(has_witnessed).count() >= self.majority()
    }

    /// Whether the member's own agent says that it has no valve, although its peers may take it for armed.
    pub fn lacks_valve(&self, member: &str) -> bool {
        self.report(member).is_some_and(|report| match report.valve {
            Valve::NotEnrolled | Valve::OpenedByHand => true,
            // An old copy of its state has come back, unless the peers have yet to hear of a new boot.
            Valve::Released => {
                self.standing(member) != Standing::Released && report.quote.boot <= self.newest_boot(member)
            }
            Valve::Open | Valve::Releasing | Valve::Closed | Valve::Barred | Valve::HoldsIncus => false,
        })
    }

    /// Whether the member's state is older than what its peers know of it.
    pub fn is_rolled_back(&self, member: &str) -> bool {
        // A state that was lost has no records.
        let report = self.report(member).filter(|report| report.peers.iter().any(|it| it.boot > 0));
        report.is_some_and(|Report { valve, quote, .. }| {
            // The peers cannot have known a boot before it began. Their clocks may be faster.
            let known = (self.newest_boot(member), self.boot_known_for(member).unwrap_or_default());
            *valve == Valve::NotEnrolled
                || known > (quote.boot, quote.at.saturating_add(quote.at / 8 + SILENCE))
        })
    }

    /// Whether a majority holds fresh timed promises, so that a failure now would be proven.
    pub fn is_protected(&self, member: &str) -> bool {
        matches!(self.standing(member), Standing::Armed(_))
            && self.timed(member).filter(|record| record.promised() < SILENCE).count() >= self.majority()
    }

    /// Whether the member would lose its lease without the peers that `may_leave` selects.
    pub fn depends_on(&self, member: &str, may_leave: impl Fn(&str) -> bool) -> bool {
        let peers = || self.members().filter(|(peer, _)| *peer != member);
        let stays = |(peer, report): &(&str, Option<&Report>)| {
            let answers = report.is_some_and(|report| report.valve != Valve::NotEnrolled);
            !may_leave(peer) && (answers || self.records(peer).any(|(_, record)| record.answers))
        };
        self.has(member)
            && peers().any(|(peer, _)| may_leave(peer))
            && peers().filter(stays).count() < peers_for_lease(self.reports.len())
    }

    /// The peers that have barred the member's newest boot. They need not be a majority.
    pub fn barred_by(&self, member: &str) -> impl Iterator<Item = &str> {
        let (seat, boot) = (self.seat(member), self.newest_boot(member));
        let has_barred = move |report: &Report| Some(report.peers[seat?].bar >= boot.max(1));
        self.members().filter_map(move |(peer, report)| has_barred(report?)?.then_some(peer))
    }

    /// The peers that do not answer the member's agent.
    pub fn unheard_by(&self, member: &str) -> impl Iterator<Item = &str> {
        let records = self.report(member).into_iter().flat_map(|report| &report.peers);
        let unheard = self.members().zip(records).filter(|(_, record)| !record.answers);
        unheard.map(|((name, _), _)| name).filter(move |name| *name != member)
    }

    /// What the round says about `member`.
    pub fn standing(&self, member: &str) -> Standing {
        let (boot, majority) = (self.newest_boot(member), self.majority());
        let barred = self.timed(member).filter(|record| record.bar >= boot);
        let mut waits: Vec<_> = barred.map(|record| WAIT.saturating_sub(record.promised())).collect();
        waits.sort();
        let endless = self.records(member).filter(|(_, record)| !record.is_timed).count();
        match waits.get(majority - 1) {
            Some(&Duration::ZERO) => Standing::CutOff,
            Some(&left) => Standing::Barred(left),
            None if self.timed(member).filter(|record| record.boot == boot).count() >= majority => {
                Standing::Armed(boot)
            }
            None if !self.has(member) || self.reports.len() - 1 - endless < majority => Standing::Released,
            None => Standing::Unknown,
        }
    }

    /// Returns the orders that fulfil `wish`, and bar each of `bars` whose given boot this round shows as armed.
    pub fn orders(&self, wish: impl Fn(&str) -> Option<bool>, bars: &[(&str, u64)]) -> Orders {
        let bars = bars.iter().filter(|(member, boot)| self.standing(member) == Standing::Armed(*boot));
        let bars: Vec<_> = bars
            .filter_map(|(member, boot)| Some((Seat::try_from(self.seat(member)?).ok()?, *boot)))
            .collect();
        let order = |(seat, (name, report)): (Seat, (&str, Option<&Report>))| {
            let (report, wish) = match report? {
                // Orders go to all addresses. A successor cannot arm, and the machine that it has replaced must not.
                own if own.valve == Valve::NotEnrolled => match self.displaced.get(&seat) {
                    Some(predecessor) => (predecessor, Some(false)),
                    None => (own, wish(name).filter(|is_armed| !is_armed)),
                },
                own => (own, wish(name)),
            };
            let wish = wish.filter(|wish| *wish != report.is_wished_armed);
            let bars: Vec<_> = bars.iter().copied().filter(|(barred, _)| *barred != seat).collect();
            (wish.is_some() || !bars.is_empty()).then_some((seat, Order { quote: report.quote, wish, bars }))
        };
        Orders {
            generation: self.generation,
            by_seat: (0..Seat::MAX).zip(self.members()).filter_map(order).collect(),
            barred: bars
                .iter()
                .map(|(seat, _)| (*seat, self.reports[usize::from(*seat)].0.name.clone()))
                .collect(),
        }
    }
}
