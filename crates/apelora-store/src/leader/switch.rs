//! Sets the switch that enables and disables protection for the whole cluster.
//!
//! The switch is in the row of the leader lease. A write of the leader therefore commits either before the switch
//! changes, or has seen its new value.

use apelora_fencing::ReasonCode;
use apelora_maintenance::{Authority, Stamp};
use futures_util::future::BoxFuture;
use serde_json::json;
use uuid::Uuid;

use super::operator_writes::row_id;
use super::transaction::{touch_lease, update_lease};
use super::{OperatorWriteError, lease};
use crate::Store;
use crate::engine::{Conn, DbError};
use crate::retry::{Abort, RetryableWrite};
use crate::table::audit::{self, NewAuditRow};
use crate::table::change_feed;

impl Store {
    /// Enables or disables protection. Returns whether that has changed the switch; only then is it audited.
    ///
    /// Do not reuse `stamp` for another change.
    pub fn set_enabled<'a>(
        &'a self,
        enabled: bool,
        actor: &'a Authority,
        reason: Option<&'a str>,
        stamp: &'a Stamp,
    ) -> BoxFuture<'a, Result<bool, OperatorWriteError>> {
        Box::pin(async move { Ok(self.transact(&mut SetSwitch { enabled, actor, reason, stamp }).await?) })
    }

    /// Disables protection, unless somebody has set the switch before. `reason` is audited.
    pub fn disable_unless_set<'a>(
        &'a self,
        actor: &'a Authority,
        reason: &'a str,
        stamp: &'a Stamp,
    ) -> BoxFuture<'a, Result<(), OperatorWriteError>> {
        let mut write = DisableUnlessSet(SetSwitch { enabled: false, actor, reason: Some(reason), stamp });
        Box::pin(async move { Ok(self.transact(&mut write).await?) })
    }
}

/// The transaction of [`Store::set_enabled`].
pub(super) struct SetSwitch<'a> {
    pub(super) enabled: bool,
    pub(super) actor: &'a Authority,
    pub(super) reason: Option<&'a str>,
    pub(super) stamp: &'a Stamp,
}

impl RetryableWrite for SetSwitch<'_> {
    /// The switch before the change.
    type Locked = Option<bool>;
    type Output = bool;
    type Refusal = ReasonCode;

    fn change_id(&self) -> Uuid {
        self.stamp.change
    }

    async fn lock(&mut self, conn: &mut Conn) -> Result<Option<bool>, DbError> {
        touch_lease(conn).await?;
        Ok(lease::read(conn, 0).await?.enabled)
    }

    async fn write(&mut self, conn: &mut Conn, before: Option<bool>) -> Result<bool, Abort<ReasonCode>> {
        let is_changed = self.store(conn, before).await?;
        if is_changed {
            change_feed::insert(conn, self.stamp.change, change_feed::SWITCH, "", self.stamp.at).await?;
        }
        Ok(is_changed)
    }
}

impl SetSwitch<'_> {
    /// Stores and audits the switch, unless it has that value. The caller has locked the row of the leader lease.
    pub(super) async fn store(&self, conn: &mut Conn, before: Option<bool>) -> Result<bool, DbError> {
        let Self { enabled, actor, reason, stamp } = *self;
        if before == Some(enabled) {
            return Ok(false);
        }
        update_lease(conn, [("enabled", enabled.into())]).await?;
        let (action, summary) = match enabled {
            true => ("cluster.enabled", "HA enabled: failed servers are fenced."),
            false => ("cluster.disabled", "HA disabled: nothing is powered off or restarted."),
        };
        let row = NewAuditRow {
            summary: summary.to_owned(),
            evidence: json!({ "reason": reason, "was_enabled": before }).to_string(),
            ..NewAuditRow::new(row_id(stamp, action), stamp.at, actor, action)
        };
        audit::insert_rows(conn, vec![row]).await?;
        Ok(true)
    }
}

/// The transaction of [`Store::disable_unless_set`].
struct DisableUnlessSet<'a>(SetSwitch<'a>);

impl RetryableWrite for DisableUnlessSet<'_> {
    type Locked = Option<bool>;
    type Output = ();
    type Refusal = ReasonCode;

    fn change_id(&self) -> Uuid {
        self.0.change_id()
    }

    async fn lock(&mut self, conn: &mut Conn) -> Result<Option<bool>, DbError> {
        self.0.lock(conn).await
    }

    async fn write(&mut self, conn: &mut Conn, before: Option<bool>) -> Result<(), Abort<ReasonCode>> {
        if before.is_none() {
            self.0.write(conn, before).await?;
        }
        Ok(())
    }
}
