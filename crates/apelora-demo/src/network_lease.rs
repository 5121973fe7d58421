//! Connects the demo's worker to the simulated members' agents, and says what their valves do.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use apelora_host::system::interval;
use apelora_lab::site::{AgentEvent, LeaseAgents};
use apelora_lease::{Orders, Roster, Round, Valve};
use apelora_worker::network_lease::Agents;
use tokio::sync::mpsc::UnboundedSender;

/// The time between two steps of the agents.
const TICK: Duration = Duration::from_millis(200);

type Answer<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The agents of the demo's members.
pub(super) struct DemoAgents(LeaseAgents);

impl DemoAgents {
    /// Runs `agents` until the returned value is dropped, and describes their events on `events`.
    pub(super) fn run(agents: LeaseAgents, events: UnboundedSender<String>) -> Arc<Self> {
        let this = Arc::new(Self(agents));
        let weak = Arc::downgrade(&this);
        tokio::spawn(async move {
            let mut ticker = interval(TICK);
            while let Some(Ok(happened)) = weak.upgrade().map(|this| this.0.tick()) {
                for sentence in happened.iter().filter_map(|(member, event)| describe(member, *event)) {
                    // The receiver may already be gone.
                    let _ = events.send(sentence);
                }
                ticker.tick().await;
            }
        });
        this
    }

    /// Returns the roster, and what the agents report now. It orders nothing.
    pub(super) fn reports(&self) -> (&Roster, Round) {
        (self.0.roster(), self.0.ask(&Orders::default()))
    }
}

impl fmt::Debug for DemoAgents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DemoAgents")
    }
}

impl Agents for DemoAgents {
    fn roster(&self) -> Answer<'_, Result<Option<Roster>, String>> {
        Box::pin(std::future::ready(Ok(Some(self.0.roster().clone()))))
    }

    fn ask<'a>(&'a self, _: &'a Roster, orders: &'a Orders) -> Answer<'a, std::io::Result<Round>> {
        Box::pin(async move { Ok(self.0.ask(orders)) })
    }
}

fn describe(member: &str, event: AgentEvent) -> Option<String> {
    let text = match event {
        AgentEvent::Reboot => "its agent reboots it, which ends the old copies of its instances",
        AgentEvent::Valve(Valve::Open) => "it is armed, and its valve is open",
        AgentEvent::Valve(Valve::Released) => "it is released, and has no valve",
        AgentEvent::Valve(Valve::Closed) => "its valve has closed; it still runs, but sends nothing",
        AgentEvent::Valve(Valve::Barred) => {
            "it learns that its boot is barred, and reboots in three minutes unless it is locked"
        }
        AgentEvent::Valve(Valve::HoldsIncus) => "it has booted, and Incus waits until its peers answer",
        AgentEvent::Valve(Valve::Releasing | Valve::OpenedByHand | Valve::NotEnrolled) => return None,
    };
    Some(format!("On {member}: {text}."))
}
