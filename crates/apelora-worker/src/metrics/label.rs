//! Possible values of metric labels.

use strum::{IntoStaticStr, VariantNames};

/// A kind of BMC request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum BmcOperation {
    /// Connect and authenticate.
    Open,
    /// Read identity and power state.
    Read,
    PowerOff,
}

/// Result of a renewal of the leader lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum RenewalResult {
    Renewed,
    Failed,
    /// Another worker leads.
    Deposed,
    /// Not tried, because the leader loop was stuck.
    Withheld,
}

/// Result of an instance's restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum RestartOutcome {
    /// The instance runs on another member.
    Restarted,
    /// The instance was moved but left stopped, as its configuration requires.
    Moved,
    /// The instance cannot run on another member.
    Stayed,
    /// The restart failed.
    GaveUp,
}

/// Whether a pass could read the cluster and the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum PassResult {
    Complete,
    ClusterUnreadable,
    StoreUnreadable,
}
