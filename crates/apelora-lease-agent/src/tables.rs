//! Keeps the valve's tables in the kernel.
//!
//! Each family has two equal tables. One is owned by an `nft`, so no `nft flush ruleset` removes it, but it vanishes
//! with that process. The spare has no owner, and stands until a new `nft` has made the first again.

use std::os::fd::BorrowedFd;
use std::time::Duration;

use apelora_lease::Time;

use crate::clock::{self, Moment};
use crate::nft::Nft;
use crate::rules::{Family, Limits, Rules, Table};
use crate::{Result, netlink};

/// A new owner takes the other name, so that its tables stand before the old ones vanish.
const OWNED: [&str; 2] = ["apelora_valve_a", "apelora_valve_b"];
const SPARE: &str = "apelora_valve_spare";
/// `nft` keeps every line in its history, so it is replaced after so many renewals.
const RENEWALS_OF_AN_OWNER: u32 = 300;
/// A timer that took longer to reach the kernel is written again.
const LATE: Duration = Duration::from_millis(500);

struct Owner {
    nft: Nft,
    name: &'static str,
    rules: Rules,
    renewals: u32,
    has_made_spare: bool,
}

impl Owner {
    fn start(name: &'static str, rules: &Rules, deadline: Time) -> Result<Self> {
        let mut owner =
            Self { nft: Nft::start()?, name, rules: rules.clone(), renewals: 0, has_made_spare: false };
        owner.write(name, true, deadline)?;
        for family in Family::BOTH {
            owner.nft.read_back(Table { family, name }, rules)?;
        }
        Ok(owner)
    }

    fn write(&mut self, name: &str, is_new: bool, deadline: Time) -> Result<()> {
        let at = Moment::read();
        let mut line = String::new();
        for table in Family::BOTH.map(|family| Table { family, name }) {
            if is_new {
                line += &self.rules.creation(table, name != SPARE);
            }
            line += &table.renewal(Limits::until(deadline, at));
        }
        self.nft.run(&line)?;
        if is_new && clock::now() > at.now + LATE { self.write(name, false, deadline) } else { Ok(()) }
    }

    fn renew(&mut self, deadline: Time) -> Result<()> {
        self.renewals += 1;
        self.write(self.name, false, deadline)
    }

    fn renew_spare(&mut self, deadline: Time) -> Result<()> {
        // A saved firewall may bring back a spare with another mark, which would stop the agents behind a closed valve.
        if self.has_made_spare && clock::now() < deadline && self.write(SPARE, false, deadline).is_ok() {
            return Ok(());
        }
        let made = self.write(SPARE, true, deadline);
        self.has_made_spare = made.is_ok();
        made
    }
}

#[derive(Default)]
pub struct Tables {
    owner: Option<Owner>,
    starts: usize,
}

impl Tables {
    /// Makes all tables have `rules` and `deadline`. After an error, those that stand are renewed if they can be.
    pub fn keep(&mut self, rules: &Rules, deadline: Time) -> Result<()> {
        // The old tables count as long as they stand, so they are renewed even if they are about to be replaced.
        let is_good = self.owner.as_mut().is_some_and(|owner| {
            owner.renew(deadline).is_ok() && owner.rules == *rules && owner.renewals < RENEWALS_OF_AN_OWNER
        });
        let replaced = if is_good { Ok(()) } else { self.replace_owner(rules, deadline) };
        let spare = self.owner.as_mut().map_or(Ok(()), |owner| owner.renew_spare(deadline));
        replaced.and(spare)
    }

    fn replace_owner(&mut self, rules: &Rules, deadline: Time) -> Result<()> {
        // Without an owner the names alternate, because the `nft` of an earlier holder may still have one.
        let taken = self.owner.as_ref().and_then(|owner| OWNED.iter().position(|name| *name == owner.name));
        let name = OWNED[taken.map_or(self.starts % 2, |taken| 1 - taken)];
        self.starts += 1;
        self.owner = Some(Owner::start(name, rules, deadline)?);
        Ok(())
    }

    /// Forgets an owner that has died. Returns whether there was one.
    pub fn has_lost_owner(&mut self) -> bool {
        self.owner.take_if(|owner| !owner.nft.is_alive()).is_some()
    }

    /// Becomes readable when the owner dies.
    pub fn owner_end(&self) -> Option<BorrowedFd<'_>> {
        self.owner.as_ref()?.nft.end()
    }

    /// Whether owned tables stand on all uplinks of `rules`.
    pub fn cover(&self, rules: &Rules) -> bool {
        self.owner
            .as_ref()
            .is_some_and(|owner| owner.rules.network.uplinks.is_superset(&rules.network.uplinks))
    }

    /// Removes all tables, also those of an earlier holder. It needs no `nft`.
    pub fn remove(&mut self) -> Result<()> {
        self.owner = None;
        let names = [SPARE].into_iter().chain(OWNED);
        let deleted = names.flat_map(|name| Family::BOTH.map(|family| Table { family, name })).map(|table| {
            netlink::delete_table(table.family.number(), table.name)
                .map_err(|error| format!("the table {table} cannot be removed: {error}"))
        });
        // An error does not spare the other tables.
        deleted.collect::<Vec<_>>().into_iter().collect()
    }
}
