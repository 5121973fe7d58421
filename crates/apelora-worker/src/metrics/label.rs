//! Possible values of metric labels.

/// Declares an enum with the label value of each variant.
macro_rules! label_values {
    ($(#[$about:meta])* enum $Name:ident { $($(#[$doc:meta])* $Variant:ident = $value:literal,)+ }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum $Name { $($(#[$doc])* $Variant,)+ }

        impl $Name {
            pub(super) const ALL: &'static [&'static str] = &[$($value),+];

            pub(super) const fn as_str(self) -> &'static str {
                match self { $(Self::$Variant => $value,)+ }
            }
        }
    };
}

label_values! {
    /// A kind of BMC request.
    enum BmcOperation {
        /// Connect and authenticate.
        Open = "open",
        /// Read identity and power state.
        Read = "read",
        PowerOff = "power_off",
    }
}

label_values! {
    /// Result of a renewal of the leader lease.
    enum RenewalResult {
        Renewed = "renewed",
        Failed = "failed",
        /// Another worker leads.
        Deposed = "deposed",
        /// No renewal was attempted, because the leader loop was stuck.
        Withheld = "withheld",
    }
}

label_values! {
    /// Result of an instance's restart.
    enum RestartOutcome {
        /// The instance runs on another member.
        Restarted = "restarted",
        /// The instance was moved and is configured not to start.
        Moved = "moved",
        /// The instance cannot run on another member.
        Stayed = "stayed",
        /// The restart failed.
        GaveUp = "gave_up",
    }
}

label_values! {
    /// Whether a pass could read the cluster and the database.
    enum PassResult {
        Complete = "complete",
        ClusterUnreadable = "cluster_unreadable",
        StoreUnreadable = "store_unreadable",
    }
}
