//! BMC access: the traits through which the leader uses the providers.

use std::time::Duration;

use apelora_fencing::bmc_map::MapEntry;
use apelora_fencing::proof::{Reading, Reported, SendPermit, SendReport};
use apelora_fencing::restart_plan::Health;
use apelora_fencing::{Clock, Ticket};
use apelora_leader::event::{BmcError, Target};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::provider::{ProviderSession, Providers, Unverified};

/// Opens sessions with BMCs.
pub(crate) trait BmcConnector: Send + Sync {
    /// Opens a session with the BMC of `target`. The session's readings are tagged with `ticket`.
    fn open<'a>(
        &'a self,
        ticket: Ticket,
        target: &'a Target,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Box<dyn BmcSession>, BmcError>>;
    /// What the latest check of `target` could not verify, each with its cause.
    fn unverified(&self, _target: &Target) -> Vec<(Unverified, String)> {
        Vec::new()
    }
    /// Says for each entry whether the worker has what it needs to log in. No BMC is asked.
    fn have_access(&self, entries: &[&MapEntry]) -> Vec<bool> {
        vec![true; entries.len()]
    }
}

/// An open session with one BMC.
pub(crate) trait BmcSession: Send {
    /// Reads identity and power state.
    fn read(&mut self, deadline: Instant) -> BoxFuture<'_, Result<Reported, BmcError>>;
    /// Sends the power-off, if the permit is valid. `reading` must be the latest reading of this session.
    fn power_off<'a>(
        &'a mut self,
        permit: &'a SendPermit,
        reading: &'a Reading,
        clock: &'a dyn Clock,
        deadline: Instant,
    ) -> BoxFuture<'a, SendReport>;
    /// When the BMC's certificate expires, as Unix time; `None` if the certificate is pinned or absent.
    fn certificate_expiry(&self) -> Option<i64> {
        None
    }
    /// The server's health in the latest reading, if the BMC reports one.
    fn health(&self) -> Option<Health> {
        None
    }
    /// How long a reading may outlast its deadline.
    fn overtime(&self) -> Duration {
        Duration::ZERO
    }
    /// Logs out and disconnects.
    fn close(self: Box<Self>) -> BoxFuture<'static, ()>;
}

impl BmcConnector for Providers {
    fn open<'a>(
        &'a self,
        ticket: Ticket,
        target: &'a Target,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Box<dyn BmcSession>, BmcError>> {
        async move { Ok(Box::new(Self::open(self, ticket, target, deadline).await?) as Box<dyn BmcSession>) }
            .boxed()
    }

    fn unverified(&self, target: &Target) -> Vec<(Unverified, String)> {
        Self::unverified(self, target)
    }

    fn have_access(&self, entries: &[&MapEntry]) -> Vec<bool> {
        Self::have_access(self, entries)
    }
}

impl BmcSession for ProviderSession {
    fn overtime(&self) -> Duration {
        Self::overtime(self)
    }

    fn certificate_expiry(&self) -> Option<i64> {
        Self::certificate_expiry(self)
    }

    fn health(&self) -> Option<Health> {
        self.details().health
    }

    fn read(&mut self, deadline: Instant) -> BoxFuture<'_, Result<Reported, BmcError>> {
        Self::read(self, deadline).boxed()
    }

    fn power_off<'a>(
        &'a mut self,
        permit: &'a SendPermit,
        reading: &'a Reading,
        clock: &'a dyn Clock,
        deadline: Instant,
    ) -> BoxFuture<'a, SendReport> {
        self.force_off(permit, reading, clock, deadline).boxed()
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        Self::close(*self).boxed()
    }
}
