//! The log of events that really happened in the simulation, regardless of what the API reports.

use std::fmt;

use tokio::time::Instant;

/// An event of a machine or an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterEvent {
    /// When it happened, by tokio's clock.
    pub at: Instant,
    /// What happened.
    pub kind: EventKind,
}

/// The type of an event. `Display` formats it as a sentence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventKind {
    /// A machine was switched on.
    PowerOn(String),
    /// A machine lost its power, and everything on it stopped.
    PowerOff(String),
    /// A machine finished booting, and its Incus API is available.
    Booted(String),
    /// A machine's operating system crashed.
    Crashed(String),
    /// A machine froze.
    Hung(String),
    /// A frozen machine continued.
    Thawed(String),
    /// A machine was disconnected from the cluster's network.
    Cut(String),
    /// A machine was connected to the cluster's network again.
    Joined(String),
    /// A member's daemon died. Its instances still run.
    DaemonDied(String),
    /// A member's daemon started again.
    DaemonStarted(String),
    /// A member became the database leader.
    LeaderElected(String),
    /// The quorum was lost, so there is no database leader.
    QuorumLost,
    /// An instance was reassigned to another member in the cluster database.
    Moved {
        /// The instance that was moved.
        instance: InstanceName,
        /// The member that the instance moved from.
        from: String,
        /// The member that the instance moved to.
        to: String,
    },
    /// An instance started.
    Started {
        /// The instance.
        instance: InstanceName,
        /// The machine on which the instance started.
        host: String,
    },
    /// An instance was not started, because another machine uses its volume.
    Locked {
        /// The instance.
        instance: InstanceName,
        /// The machine on which the start was attempted.
        host: String,
        /// The machine that holds the storage lease on the instance's volume.
        held_by: String,
    },
    /// An instance was not started, for another reason than a lock.
    StartFailed {
        /// The instance.
        instance: InstanceName,
        /// The machine on which the start was attempted.
        host: String,
        /// The error that Incus reports.
        error: String,
    },
    /// A start that was not stateful deleted the saved memory of an instance.
    StateDiscarded(InstanceName),
    /// An instance stopped.
    Stopped {
        /// The instance.
        instance: InstanceName,
        /// The machine on which the instance stopped.
        host: String,
    },
    /// An instance runs on two machines at the same time. This must never happen.
    RanTwice {
        /// The instance.
        instance: InstanceName,
        /// All machines on which the instance runs.
        hosts: Vec<String>,
    },
}

/// The project and name of an instance.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstanceName {
    /// The project.
    pub project: String,
    /// The instance's name.
    pub name: String,
}

impl InstanceName {
    /// Creates the name of an instance of `project`.
    #[must_use]
    pub fn new(project: &str, name: &str) -> Self {
        Self { project: project.to_owned(), name: name.to_owned() }
    }
}

impl fmt::Display for InstanceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.project, self.name)
    }
}

impl fmt::Display for EventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PowerOn(machine) => write!(f, "{machine} has power."),
            Self::PowerOff(machine) => write!(f, "{machine} has lost its power."),
            Self::Booted(machine) => write!(f, "{machine} is up."),
            Self::Crashed(machine) => write!(f, "The operating system of {machine} has died."),
            Self::Hung(machine) => write!(f, "{machine} stands still."),
            Self::Thawed(machine) => write!(f, "{machine} runs on."),
            Self::Cut(machine) => write!(f, "{machine} is off the cluster's network."),
            Self::Joined(machine) => write!(f, "{machine} is on the cluster's network again."),
            Self::DaemonDied(machine) => write!(f, "The daemon of {machine} has died."),
            Self::DaemonStarted(machine) => write!(f, "The daemon of {machine} runs again."),
            Self::LeaderElected(machine) => write!(f, "{machine} leads the cluster's database."),
            Self::QuorumLost => write!(f, "The cluster's database has no quorum."),
            Self::Moved { instance, from, to } => {
                write!(f, "The cluster has moved {instance} from {from} to {to} in its database.")
            }
            Self::Started { instance, host } => write!(f, "{instance} runs on {host}."),
            Self::Locked { instance, host, held_by } => {
                write!(f, "{instance} does not start on {host}: {held_by} holds its volume.")
            }
            Self::StartFailed { instance, host, error } => {
                write!(f, "{instance} does not start on {host}: {error}")
            }
            Self::StateDiscarded(instance) => write!(f, "{instance} has lost its saved memory."),
            Self::Stopped { instance, host } => write!(f, "{instance} no longer runs on {host}."),
            Self::RanTwice { instance, hosts } => {
                write!(f, "{instance} RUNS TWICE: on {}.", hosts.join(" and on "))
            }
        }
    }
}
