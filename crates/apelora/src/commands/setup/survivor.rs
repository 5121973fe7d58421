//! What a host that joins by a token still has of an earlier installation.

use apelora_lease::Roster;
use apelora_sharing::Role;
use apelora_sharing::restore::are_related;

use crate::command_error::CommandError;
use crate::commands::network_lease::orphaned;
use crate::local::files::Files;
use crate::sharing::protocol::Offer;
use crate::sharing::state::{Installed, Joined, State};

/// All of it is missing on a new host.
pub(super) struct Past {
    /// `None` also if it is damaged.
    pub(super) joined: Option<Joined>,
    pub(super) installed: Option<Installed>,
    roster: Option<Roster>,
    has_left: bool,
}

impl Past {
    pub(super) fn read(files: &Files) -> Result<Self, CommandError> {
        Ok(Self {
            joined: State(files).joined_if_whole()?,
            installed: Installed::read(&files.installation),
            roster: orphaned::roster_in(&files.installation.file("")).unwrap_or_default(),
            has_left: State(files).has_left(),
        })
    }

    /// Refuses a member that must reboot first. One whose Incus waits for the join gets the `cluster` that it last knew.
    pub(super) fn check_lease(
        &self,
        name: &str,
        cluster: &mut Vec<(String, String)>,
    ) -> Result<(), CommandError> {
        let Some(roster) = self.roster.as_ref().filter(|roster| roster.seat(name).is_some()) else {
            return Ok(());
        };
        if cluster.is_empty() {
            let hosts = self.joined.iter().flat_map(|own| own.version.roster().hosts);
            cluster.extend(hosts.filter_map(|(name, host)| Some((name, host.incus_url?))));
        }
        orphaned::refuse_closed(roster, name)
    }

    fn other_than(&self, offer: &Offer) -> Option<&Installed> {
        self.installed.as_ref().filter(|own| own.installation != offer.installation)
    }

    /// The roster of the network lease, if it is another installation's.
    pub(super) fn foreign_roster(&self, offer: &Offer) -> Option<&Roster> {
        self.other_than(offer).and(self.roster.as_ref())
    }

    /// Whether it has left its installation, or the offered one was restored from that. Then its files differ anyway.
    pub(super) fn is_over(&self, offer: &Offer) -> bool {
        self.has_left
            || self.other_than(offer).is_some_and(|own| are_related(&own.installation, &offer.installation))
    }

    fn had_worker(&self) -> bool {
        self.installed.as_ref().is_some_and(|own| own.role == Some(Role::Worker))
    }

    /// Whether the join deletes the BMC passwords that the host had as a worker.
    pub(super) fn is_demoted_to(&self, role: Option<Role>) -> bool {
        self.has_left && self.had_worker() && role != Some(Role::Worker)
    }

    pub(super) fn check(&self, offer: &Offer, may_discard: bool) -> Result<(), CommandError> {
        let is_bound = |own: &Joined| !own.is_alone() && own.version.installation != offer.installation;
        Err(CommandError::escaped(if !self.is_over(offer) && self.joined.as_ref().is_some_and(is_bound) {
            "this host shares the configuration of another installation; run `apelora host remove` for it there first, or \
             `apelora host leave` here if that one is lost"
        } else if self.is_over(offer) && self.had_worker() && !self.has_left {
            "this host has a worker of the installation from before the restore; first run `apelora host leave` here"
        } else if self.is_demoted_to(Some(offer.role)) && !may_discard {
            "this host would get no worker, and delete its BMC passwords and settings, which may be newer than the shared \
             ones. If `apelora bmc check` passes on a worker's host, add --discard-differences"
        } else {
            return Ok(());
        }))
    }
}
