//! Makes a change count: most workers' hosts keep the new version, and then the database names it.

use std::time::Duration;

use apelora_maintenance::Authority;
use apelora_sharing::agreement::is_kept;
use apelora_sharing::{Head, HostReport, Items, Role, Version, edits_between, keepers};
use tokio::task::block_in_place;

use super::Agent;
use crate::sharing::check::check;
use crate::sharing::protocol::{Changed, Proposal, Refusal, Request};
use crate::sharing::{differences, root_login};
use crate::system;

/// How often a change is made again on top of one that came first.
const ATTEMPTS: u32 = 5;
const RETRY: Duration = Duration::from_millis(300);
const SWAP_TIMEOUT: Duration = Duration::from_secs(15);

/// A change that is asked for.
pub(super) struct Order<'a> {
    /// The host whose root asks.
    pub(super) by: &'a str,
    /// The version that the asker has seen.
    pub(super) base: u64,
    /// Whether the change only records what this host's files say already.
    pub(super) is_adopted: bool,
    /// Returns the wanted parts, given the newest version.
    pub(super) wanted: &'a (dyn Fn(&Version) -> Result<Items, String> + Sync),
}

impl Agent {
    /// Returns the version that `order` makes of `current`, if it changes anything.
    pub(super) fn prepare(
        &self,
        order: &Order<'_>,
        current: &Version,
        after: u64,
    ) -> Result<Option<Version>, Refusal> {
        let wanted = (order.wanted)(current).map_err(Refusal::Final)?;
        let digest_key = system::random_text().map_err(|error| Refusal::NotHere(error.to_string()))?;
        let next = current.next(
            after.saturating_add(1),
            order.base,
            &edits_between(current.items(), &wanted),
            digest_key,
        );
        let next = next.map_err(|conflict| Refusal::Final(conflict.to_string()))?;
        block_in_place(|| check(&self.files, current.items(), &wanted)).map_err(|error| match error {
            // Another host may have room on its disk.
            failed if failed.exit_code() == 1 => Refusal::NotHere(failed.to_string()),
            invalid => Refusal::Final(format!("nothing was changed: {invalid}")),
        })?;
        Ok(next)
    }

    pub(super) fn describe(&self, before: &Version, after: &Version) -> Changed {
        let changes = differences::describe(&self.files.installation, before.items(), after.items());
        Changed {
            number: after.number,
            changes,
            notes: crate::sharing::changes::notes(before, after),
            behind: Vec::new(),
        }
    }

    /// Returns the versions before and after. They are equal if there was nothing to change.
    pub(super) async fn commit(&self, order: &Order<'_>) -> Result<(Version, Version), Refusal> {
        let _changing = self.changing.lock().await;
        for _ in 0..ATTEMPTS {
            let shared = self.database.shared().await?;
            self.follow(shared.as_ref()).await?;
            let (joined, problem) = (self.joined(), super::lock(&self.problem).clone());
            if let Some(problem) = problem {
                return Err(Refusal::NotHere(format!("it cannot install the newest version: {problem}")));
            }
            let current = joined.version.clone();
            let Some(head) = shared.map(|shared| shared.head).filter(|head| head.may_follow(&current)) else {
                continue;
            };
            if joined.role() != Some(Role::Worker) {
                return Err(Refusal::NotHere("it runs no worker".to_owned()));
            }
            if !current.roster().hosts.contains_key(order.by) {
                return Err(Refusal::Final(format!("{} was removed from the installation", order.by)));
            }
            let Some(next) = self.prepare(order, &current, head.number)? else {
                return Ok((current.clone(), current));
            };
            if self.have_kept(&current, &next, &head).await?
                && self.count(order, &current, &next, head).await?
            {
                return Ok((current, next));
            }
            tokio::time::sleep(RETRY).await;
        }
        Err(Refusal::NotHere("other changes keep coming first".to_owned()))
    }

    /// Has most keepers store `next`. Returns false if one of them has a version that this host lacks.
    async fn have_kept(&self, current: &Version, next: &Version, head: &Head) -> Result<bool, Refusal> {
        let (keepers, needed) = keepers(&current.roster(), &next.roster());
        let proposal = Proposal::new(current, next, head);
        let answers = self.link.ask_all::<()>(keepers, Request::Keep(Box::new(proposal))).await;
        is_kept(&answers, needed)
    }

    /// Names `next` in the database, and installs it. Returns false if another change came first.
    async fn count(
        &self,
        order: &Order<'_>,
        current: &Version,
        next: &Version,
        head: Head,
    ) -> Result<bool, Refusal> {
        let mut changes = self.describe(current, next).changes;
        if head.digest != current.digest {
            changes.push(format!("gives up version {}, which no majority has", head.number));
        }
        let _installing = self.installing.lock().await;
        let swapped = self.swap(Some(head.digest), next.head(), changes, root_login::user(order.by)).await;
        let is_first = swapped.map_err(|error| {
            Refusal::Final(format!(
                "{error}. The change counts on all hosts or on none: look, and repeat it if needed"
            ))
        })?;
        if is_first {
            let role = self.joined().with(next.clone()).role();
            // Any other role is taken up like on every other host.
            if role == Some(Role::Worker) {
                self.install(next.clone(), order.is_adopted);
            }
        }
        Ok(is_first)
    }

    pub(super) async fn swap(
        &self,
        expected: Option<String>,
        head: Head,
        changes: Vec<String>,
        actor: String,
    ) -> Result<bool, Refusal> {
        let (actor, stamp) = (Authority::service(&actor), system::stamp(&self.joined().name));
        let swap = async move |store: apelora_store::Store| {
            store.swap_head(expected.as_deref(), &head, &changes, &actor, &stamp).await
        };
        self.database.run(SWAP_TIMEOUT, swap).await
    }

    /// Keeps another host's proposal.
    pub(super) async fn keep(&self, proposal: &Proposal) -> Result<(), Refusal> {
        block_in_place(|| self.state().may_keep(&self.joined(), proposal))?;
        if proposal.needs_database {
            self.database.shared().await?;
        }
        Ok(block_in_place(|| self.state().keep_proposal(proposal))?)
    }

    /// Asks the hosts of both versions to look now. Returns those of the new one that do not use it then.
    pub(super) async fn spread(&self, before: &Version, after: &Version) -> Vec<String> {
        let (old, new) = (before.roster().hosts, after.roster().hosts);
        let asked =
            self.link.ask_all::<HostReport>(old.into_iter().chain(new.clone()), Request::Refresh).await;
        let uses_it = |name: &String| asked[name].as_ref().is_ok_and(|report| report.version >= after.number);
        new.into_keys().filter(|name| !uses_it(name)).collect()
    }
}
