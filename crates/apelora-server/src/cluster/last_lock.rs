//! Keeps the last power lock on a member that is offline and not fenced, because it may be booting.

use apelora_api::{Member, ShortRefusal};
use apelora_maintenance::Plan;
use apelora_status::foreign_text::shell_quote;
use http::StatusCode;
use uuid::Uuid;

use super::members;
use crate::app::App;
use crate::error::ApiError;

const CODE: &str = "needs_lock";

/// A member that needs one of the power locks of a node.
pub(crate) struct NeededLock(Member);

impl App {
    /// Finds the member that needs the power lock `entry`, or another one on the same node.
    pub(crate) async fn needed_lock(&self, entry: Uuid) -> Result<Option<NeededLock>, ApiError> {
        let entry = entry.to_string();
        let depends_on_node = |member: &Member| {
            let released = member.work_locks().find(|lock| lock.entry_uuid == entry);
            released
                .is_some_and(|released| member.work_locks().all(|lock| lock.node_uuid == released.node_uuid))
        };
        let mut members = members::all(&self.snapshot().await?).into_iter();
        Ok(members.find(|member| member.needs_its_lock() && depends_on_node(member)).map(NeededLock))
    }
}

impl NeededLock {
    /// Refuses a plan that leaves no operator's lock. Check it in the transaction, since two users may release at once.
    pub(crate) fn check(&self, plan: &Plan) -> Result<(), ApiError> {
        if plan.entries().iter().any(|entry| entry.locks_power() && !entry.is_shutdown_lock()) {
            return Ok(());
        }
        Err(ApiError::coded(StatusCode::CONFLICT, CODE, &self.explanation())
            .shortened(self.short().with_code(CODE)))
    }

    fn short(&self) -> ShortRefusal {
        let Self(member) = self;
        let (name, quoted) = (&member.name, shell_quote(&member.name));
        if member.condition.may_be_booting {
            let cause = format!(
                "{name} may be booting, so its lock stays until it is back; if you see that it hangs, run:"
            );
            return ShortRefusal::new(cause).advising(format!("apelora member end-boot {quoted}"));
        }
        let risk = match member.is_evacuated() {
            true => "its instances cannot come back yet".to_owned(),
            false => format!("without its lock, Apelora may power it off {}", self.when()),
        };
        let caveat = if self.lacks_bmc() {
            " (no BMC is known to work, so fencing may need `confirm-off`)"
        } else {
            ""
        };
        ShortRefusal::new(format!(
            "{name} is not Online: {risk}{caveat}; wait until it is back, or if it has failed and nobody works on it, run:"
        ))
        .advising(format!("apelora member work stop {quoted} --switch-off"))
    }

    fn when(&self) -> &'static str {
        if self.0.is_shutting_down() {
            "when its boot time has passed"
        } else {
            "at once, even while it boots"
        }
    }

    fn lacks_bmc(&self) -> bool {
        self.0.provider.is_none() || self.0.check.as_ref().is_some_and(|check| !check.good)
    }

    fn explanation(&self) -> String {
        let Self(member) = self;
        let (name, quoted) = (&member.name, shell_quote(&member.name));
        let wait = "Wait until it is back, and repeat this.";
        if member.condition.may_be_booting {
            return format!(
                "{name} may be booting, so its lock stays. {wait} If you see that it hangs: `apelora member end-boot {quoted}`"
            );
        }
        let insist = format!(
            "If it has failed and nobody works on it: `apelora member work stop {quoted} --switch-off`, or in the API switch_off=true"
        );
        if member.is_evacuated() {
            return format!("{name} does not answer, so its instances cannot come back yet. {wait} {insist}");
        }
        let when = self.when();
        let caveat = match self.lacks_bmc() {
            true => format!(
                ". That releases the lock, but no BMC is known to work for a power-off. If you see that it is off: \
                 `apelora member confirm-off {quoted}`"
            ),
            false => String::new(),
        };
        format!(
            "{name} is not Online: without its lock, Apelora may power it off {when}. {wait} {insist}{caveat}"
        )
    }
}
