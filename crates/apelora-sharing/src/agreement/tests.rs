//! Plays the agents' decisions on several hosts, with two writers, lost and late messages, restarts and restored backups.
//!
//! [`Agent`] has the order of calls of the real one in `apelora-host`, and memory in the place of files and sockets.
//! The hosts stay the same throughout.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use super::*;
use crate::{Edits, Host, HostKey, Items, Key, Role, Roster, newest_of_use};

const SEEDS: u64 = 300;
const STEPS: u64 = 1_500;

struct Site {
    seed: u64,
    random: Cell<u64>,
    loss_percent: Cell<u64>,
    agents: Vec<Stored>,
    /// Every head that the database has had. The last one counts.
    heads: RefCell<Vec<Head>>,
    /// The changes that were reported as made, by their versions' numbers. Each sets a part of its own.
    confirmed: RefCell<BTreeMap<u64, Key>>,
    /// The digest of every version that a host has installed, by its number.
    installed: RefCell<BTreeMap<u64, String>>,
    events: RefCell<Vec<&'static str>>,
}

/// What outlasts the restart of an agent.
struct Stored {
    version: RefCell<Version>,
    kept: RefCell<Vec<Proposal>>,
}

#[derive(Clone, Copy)]
struct Agent<'a> {
    site: &'a Site,
    own: &'a Stored,
}

type Task<'a> = Pin<Box<dyn Future<Output = Option<()>> + 'a>>;

fn key(index: usize) -> HostKey {
    HostKey([u8::try_from(index).unwrap(); 16])
}

fn first_version(installation: &str, hosts: usize) -> Version {
    let host = |index| Host {
        address: ([192, 0, 2, key(index).0[0]], 7385).into(),
        key: key(index),
        role: Role::Worker,
        incus_url: None,
        account: String::new(),
    };
    let hosts = (0..hosts).map(|index| (format!("s{index}"), host(index))).collect();
    let mut items = Items::new();
    Roster { hosts, ..Roster::default() }.write(&Roster::default(), &mut items);
    Version::first(installation.to_owned(), items, "key".to_owned())
}

/// Lets other tasks run. The agent may be killed here.
async fn pause() {
    let mut has_paused = false;
    let poll = |_: &mut Context<'_>| match std::mem::replace(&mut has_paused, true) {
        true => Poll::Ready(()),
        false => Poll::Pending,
    };
    std::future::poll_fn(poll).await;
}

fn step(task: &mut Task<'_>) -> Poll<Option<()>> {
    task.as_mut().poll(&mut Context::from_waker(Waker::noop()))
}

fn finish(mut task: Task<'_>) -> Option<()> {
    loop {
        if let Poll::Ready(result) = step(&mut task) {
            return result;
        }
    }
}

impl Agent<'_> {
    fn version(self) -> Version {
        self.own.version.borrow().clone()
    }

    fn install_newer(self, known: &Version, version: Version) {
        if self.own.version.borrow().digest == known.digest {
            self.site.check_installation(known, &version);
            self.own.kept.borrow_mut().retain(|proposal| !proposal.is_outdated(version.number));
            self.own.version.replace(version);
        }
    }

    async fn catch_up(self) -> Option<()> {
        match self.site.read().await {
            Some(shared) => self.follow(&shared).await,
            None => self.ask_peers(None).await,
        }
    }

    async fn follow(self, shared: &Shared) -> Option<()> {
        let own = self.version();
        match follow(&own, Some(shared)).unwrap() {
            Follow::Stay => {}
            Follow::Get(head) => {
                let kept = self.own.kept.borrow().clone();
                match kept_version(kept, &head.digest, &own) {
                    Some(version) => {
                        self.site.note("installed from a proposal");
                        self.install_newer(&own, version);
                    }
                    None => _ = self.ask_peers(Some(head)).await,
                }
            }
            Follow::Correct => {
                self.ask_peers(None).await;
                if self.site.swap(&shared.head, self.version().head()).await? {
                    self.site.note("corrected the database");
                }
            }
        }
        Some(())
    }

    async fn ask_peers(self, head: Option<&Head>) -> Option<()> {
        let (own, mut answers) = (self.version(), Vec::new());
        for (index, peer) in
            self.site.agents.iter().enumerate().filter(|(_, it)| !std::ptr::eq(*it, self.own))
        {
            answers.extend(self.site.ask(|| (key(index), peer.version.borrow().standing())).await);
        }
        let (key, _) = newest_of_use(&own, head, answers)?;
        let version = self.site.ask(|| self.site.agent(key.0[0].into()).version()).await?;
        self.site.note("fetched from a peer");
        self.install_newer(&own, version);
        Some(())
    }

    fn keep(self, proposal: &Proposal) -> Result<(), Refusal> {
        keep(&self.version(), self.own.kept.borrow().clone(), proposal)?;
        self.own.kept.borrow_mut().push(proposal.clone());
        Ok(())
    }

    /// Makes one attempt at a change.
    async fn commit(self) -> Option<()> {
        let (site, shared) = (self.site, self.site.read().await?);
        self.follow(&shared).await?;
        let current = self.version();
        let head = Some(shared.head).filter(|head| head.may_follow(&current))?;
        let name = site.below(u64::MAX).to_string();
        let part = Key::Setting(name.clone());
        let edits = Edits::from([(part.clone(), Some(String::new()))]);
        let next = current.next(head.number + 1, current.number, &edits, name).unwrap().unwrap();
        let proposal = Proposal::new(&current, &next, &head);
        if proposal.skipped.is_some() {
            site.note("proposed to give a version up");
        }
        let ((keepers, needed), mut answers) = (keepers(&current.roster(), &next.roster()), BTreeMap::new());
        for (name, host) in keepers {
            let answer = site.ask(|| site.agent(host.key.0[0].into()).keep(&proposal)).await;
            answers.insert(name, answer.unwrap_or_else(|| Err(Refusal::NotHere("silent".to_owned()))));
        }
        is_kept(&answers, needed).ok()?.then_some(())?;
        if !site.swap(&head, next.head()).await? {
            site.note("another change came first");
            return None;
        }
        let other = site.confirmed.borrow_mut().insert(next.number, part);
        assert_eq!(other, None, "seed {}: two changes are confirmed as version {}", site.seed, next.number);
        site.note("confirmed");
        self.install_newer(&current, next);
        Some(())
    }
}

impl Site {
    fn new(seed: u64) -> Self {
        let hosts = [2, 3, 3, 4, 5][usize::try_from(seed % 5).unwrap()];
        let first = first_version("a", hosts);
        Self {
            seed,
            random: seed.into(),
            loss_percent: (5 + seed % 3 * 10).into(),
            agents: (0..hosts)
                .map(|_| Stored { version: first.clone().into(), kept: RefCell::default() })
                .collect(),
            heads: vec![first.head()].into(),
            confirmed: RefCell::default(),
            installed: RefCell::default(),
            events: RefCell::default(),
        }
    }

    /// Draws a number by splitmix64.
    fn below(&self, end: u64) -> u64 {
        self.random.set(self.random.get().wrapping_add(0x9e37_79b9_7f4a_7c15));
        let mut bits = self.random.get();
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (bits ^ (bits >> 31)) % end
    }

    fn index(&self, len: usize) -> usize {
        self.below(len as u64).try_into().unwrap()
    }

    fn note(&self, event: &'static str) {
        self.events.borrow_mut().push(event);
    }

    fn agent(&self, index: usize) -> Agent<'_> {
        Agent { site: self, own: &self.agents[index] }
    }

    fn head(&self) -> Head {
        self.heads.borrow().last().unwrap().clone()
    }

    fn users_of_head(&self) -> usize {
        self.agents.iter().filter(|it| it.version.borrow().digest == self.head().digest).count()
    }

    /// Sends a request. It may be late or lost, and so may its answer.
    async fn ask<T>(&self, answer: impl FnOnce() -> T) -> Option<T> {
        let arrives = || self.below(100) >= self.loss_percent.get();
        pause().await;
        let answer = arrives().then(answer);
        pause().await;
        answer.filter(|_| arrives())
    }

    async fn read(&self) -> Option<Shared> {
        self.ask(|| Shared { head: self.head(), ..Shared::default() }).await
    }

    async fn swap(&self, expected: &Head, new: Head) -> Option<bool> {
        self.ask(|| {
            (self.head().digest == expected.digest).then(|| self.heads.borrow_mut().push(new)).is_some()
        })
        .await
    }

    fn check_installation(&self, old: &Version, new: &Version) {
        let (seed, number) = (self.seed, new.number);
        assert!(number > old.number, "seed {seed}: a host goes from version {} to {number}", old.number);
        let has_counted = self.heads.borrow().iter().any(|head| head.digest == new.digest);
        assert!(has_counted, "seed {seed}: the database has never named this version {number}");
        let other = self.installed.borrow_mut().insert(number, new.digest.clone());
        assert!(
            other.is_none_or(|it| it == new.digest),
            "seed {seed}: two versions have the number {number}"
        );
        self.check_changes(new, number);
    }

    fn check_changes(&self, version: &Version, up_to: u64) {
        for (number, part) in self.confirmed.borrow().range(..=up_to) {
            assert!(version.items().contains_key(part), "seed {}: the change {number} is lost", self.seed);
        }
    }

    /// Each host has a task that catches up, and the first two also have one that writes.
    fn play_faults(&self) {
        let hosts = self.agents.len();
        let begin = |task: usize| -> Task<'_> {
            let agent = self.agent(task % hosts);
            if task < hosts { Box::pin(agent.catch_up()) } else { Box::pin(agent.commit()) }
        };
        let mut tasks: Vec<_> = (0..hosts + 2).map(begin).collect();
        let mut stalled_until = vec![0; tasks.len()];
        for now in 0..STEPS {
            let task = self.index(tasks.len());
            match self.below(400) {
                0..4 => (task % hosts..hosts + 2).step_by(hosts).for_each(|it| tasks[it] = begin(it)),
                4..12 => stalled_until[task] = now + self.below(300),
                12 if self.restore_backup() => tasks = (0..hosts + 2).map(begin).collect(),
                _ if now >= stalled_until[task] && step(&mut tasks[task]).is_ready() => {
                    tasks[task] = begin(task);
                }
                _ => {}
            }
        }
    }

    /// Only the database protects a version that most hosts have not installed yet, so this waits for them.
    fn restore_backup(&self) -> bool {
        let is_newest = self.heads.borrow().iter().all(|head| head.number <= self.head().number);
        let is_safe = is_newest && self.users_of_head() > self.agents.len() / 2;
        if is_safe {
            let mut heads = self.heads.borrow_mut();
            let old = heads[self.index(heads.len())].clone();
            heads.push(old);
        }
        is_safe
    }

    /// Without faults, two looks of each host bring all to the database's version.
    fn settle(&self) {
        self.loss_percent.set(0);
        for look in 0..2 * self.agents.len() {
            finish(Box::pin(self.agent(look % self.agents.len()).catch_up()));
        }
        assert_eq!(self.users_of_head(), self.agents.len(), "seed {}: the hosts do not converge", self.seed);
        self.check_changes(&self.agent(0).version(), u64::MAX);
    }
}

#[test]
fn no_confirmed_change_is_lost_and_the_hosts_converge() {
    let mut counts = BTreeMap::<_, u64>::new();
    for seed in 0..SEEDS {
        let site = Site::new(seed);
        site.play_faults();
        site.events.take().into_iter().for_each(|event| *counts.entry(event).or_default() += 1);
        site.settle();
        assert!(finish(Box::pin(site.agent(1).commit())).is_some(), "seed {seed}: no change is possible");
        site.settle();
    }
    println!("{counts:?}");
    assert!(
        counts.len() == 6 && counts.values().all(|count| *count >= 50),
        "a path is rarely played: {counts:?}"
    );
}

#[test]
fn a_version_that_no_host_has_is_given_up() {
    let site = Site::new(1);
    site.settle();
    let unknown = Head { number: 7, digest: "unknown".to_owned(), ..site.head() };
    site.heads.borrow_mut().push(unknown);
    finish(Box::pin(site.agent(0).commit())).unwrap();
    site.settle();
    assert_eq!(site.head().number, 8);
}

#[test]
fn another_installation_is_replaced_only_if_it_is_silent_and_no_successor() {
    let (own, silent) = (first_version("a", 1), 2 * REPORT_LIFETIME);
    for (other, age, has_report, is_replaced) in [
        ("b", REPORT_LIFETIME, false, false),
        ("b", silent, true, false),
        ("a.5", silent, false, false),
        ("b", silent, false, true),
    ] {
        let reports = has_report.then(|| ("s0".to_owned(), crate::Reported::default())).into_iter().collect();
        let shared = Shared { head: first_version(other, 1).head(), age, reports };
        assert_eq!(follow(&own, Some(&shared)).ok(), is_replaced.then_some(Follow::Correct), "{shared:?}");
    }
}

#[test]
fn a_damaged_or_foreign_version_is_not_kept() {
    let own = first_version("a", 1);
    for version in [own.restricted(|_| true), first_version("b", 1)] {
        let answer = keep(&own, Vec::new(), &Proposal::new(&own, &version, &own.head()));
        assert!(matches!(answer, Err(Refusal::NotHere(_))));
    }
}
