//! The real agents of the network lease on a simulated site.

use std::sync::Arc;
use std::time::Duration;

use apelora_lab::incus::InstancePlan;
use apelora_lab::site::{AgentEvent, LeaseAgents, Site, SitePlan};
use apelora_lease::{Orders, Round, Standing, Valve};
use tokio::time::{advance, pause};

const MEMBERS: [&str; 3] = ["s1", "s2", "s3"];

struct Lab {
    site: Arc<Site>,
    agents: LeaseAgents,
    _folder: tempfile::TempDir,
}

impl Lab {
    async fn armed() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let plan = SitePlan::new(&MEMBERS, folder.path())
            .with_instances(&[InstancePlan::new("default", "db", "s3")]);
        let site = Arc::new(Site::start(plan).await.unwrap());
        pause();
        let lab =
            Self { agents: LeaseAgents::start(Arc::clone(&site), &MEMBERS).unwrap(), site, _folder: folder };
        lab.run(3).await;
        drop(lab.agents.ask(&lab.round().orders(|_| Some(true), &[])));
        assert_eq!(lab.run(5).await, [AgentEvent::Valve(Valve::Open)]);
        lab
    }

    fn round(&self) -> Round {
        self.agents.ask(&Orders::default())
    }

    /// Returns the events of s3.
    async fn run(&self, seconds: u64) -> Vec<AgentEvent> {
        let mut events = Vec::new();
        for _ in 0..2 * seconds {
            advance(Duration::from_millis(500)).await;
            events.extend(self.agents.tick().unwrap().into_iter().filter(|it| it.0 == "s3").map(|it| it.1));
        }
        events
    }
}

#[tokio::test]
async fn a_failure_of_the_whole_network_closes_the_valves_and_resets_nothing() {
    let lab = Lab::armed().await;
    let cluster = lab.site.cluster();
    MEMBERS.iter().for_each(|member| cluster.cut_off(member).unwrap());
    assert_eq!(lab.run(600).await, [AgentEvent::Valve(Valve::Closed)]);
    MEMBERS.iter().for_each(|member| cluster.reconnect(member).unwrap());
    assert!(!cluster.is_connected("s3").unwrap(), "its valve is still closed");
    lab.run(3).await;
    assert!(MEMBERS.iter().all(|it| cluster.is_connected(it).unwrap() && cluster.boots(it).unwrap() == 1));
    assert_eq!(cluster.running_on("default", "db"), ["s3"]);
}

#[tokio::test]
async fn a_barred_member_stays_cut_off_until_it_has_rebooted() {
    let lab = Lab::armed().await;
    let cluster = lab.site.cluster();
    cluster.cut_off("s3").unwrap();
    drop(lab.agents.ask(&lab.round().orders(|_| None, &[("s3", 1)])));
    assert_eq!(lab.run(51).await, [AgentEvent::Valve(Valve::Closed)]);
    assert_eq!(lab.round().standing("s3"), Standing::CutOff);

    cluster.reconnect("s3").unwrap();
    assert_eq!(lab.run(170).await, [AgentEvent::Valve(Valve::Barred)]);
    assert!(!cluster.is_connected("s3").unwrap());
    assert_eq!(lab.run(15).await, [AgentEvent::Reboot]);

    // Alone after the boot, it starts nothing.
    cluster.cut_off("s3").unwrap();
    assert_eq!(lab.run(120).await, [AgentEvent::Valve(Valve::HoldsIncus)]);
    assert_eq!((cluster.boots("s3").unwrap(), cluster.running_on("default", "db").len()), (2, 0));
    cluster.reconnect("s3").unwrap();
    lab.run(30).await;
    assert_eq!(cluster.running_on("default", "db"), ["s3"]);
}
