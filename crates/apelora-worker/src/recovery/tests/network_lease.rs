//! Tests the leader's loop with the real agents of the network lease, which run in memory.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use apelora_fencing::network_lease::ValveGap;
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::write::RecordOutcome;
use apelora_lab::incus::{InstancePlan, PoolPlan};
use apelora_lab::site::LeaseAgents;
use apelora_lease::{Orders, Phase, Roster, Round, Standing, WAIT};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep};

use super::harness::RecoveryHarness;
use super::outcomes::container;
use crate::bmc_map::MapFile;
use crate::leadership::tests::fakes::FakeBmcFault;
use crate::leadership::tests::harness::{MEMBERS, TestWorker, wait_secs};
use crate::network_lease::Agents;

const ARMED: &str = r#"apelora_network_lease_armed{member="s3"}"#;

struct LabAgents {
    agents: LeaseAgents,
    /// What the worker finds in the roster's file.
    file: Mutex<Result<Option<Roster>, String>>,
}

impl std::fmt::Debug for LabAgents {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LabAgents")
    }
}

impl Agents for LabAgents {
    fn roster(&self) -> BoxFuture<'_, Result<Option<Roster>, String>> {
        async { self.file.lock().unwrap().clone() }.boxed()
    }

    fn ask<'a>(&'a self, _: &'a Roster, orders: &'a Orders) -> BoxFuture<'a, io::Result<Round>> {
        async { Ok(self.agents.ask(orders)) }.boxed()
    }
}

/// A cluster whose shared pool is Ceph, and whose members run agents.
struct LeaseLab {
    lab: RecoveryHarness,
    agents: Arc<LabAgents>,
    has_bmcs: bool,
}

impl LeaseLab {
    async fn new(instances: &[InstancePlan], has_bmcs: bool) -> Self {
        let pools = vec![PoolPlan::new("local", "dir"), PoolPlan::new("shared", "ceph")];
        let lab = RecoveryHarness::with_plan(instances, |plan| plan.pools = pools).await;
        let agents = LeaseAgents::start(Arc::new(Arc::clone(&lab.cluster)), &MEMBERS).unwrap();
        let agents = Arc::new(LabAgents { file: Mutex::new(Ok(Some(agents.roster().clone()))), agents });
        let running = Arc::clone(&agents);
        tokio::spawn(async move {
            loop {
                running.agents.tick().unwrap();
                sleep(Duration::from_millis(250)).await;
            }
        });
        Self { lab, agents, has_bmcs }
    }

    fn start_worker(&self) -> TestWorker {
        self.lab.harness.start_with(|context| {
            context.cluster = self.lab.endpoints();
            context.config.agents = Some(self.agents.clone());
            if !self.has_bmcs {
                context.bmc_map = MapFile::new(None, Vec::new());
            }
        })
    }

    /// Starts a worker, and waits until it has armed s3.
    async fn start_and_arm(&self) -> TestWorker {
        let worker = self.start_worker();
        self.lab.harness.wait_until(150, "s3 is armed", |_| self.round().is_protected("s3")).await;
        wait_secs(15).await;
        assert_eq!(worker.metric(ARMED), 1);
        worker
    }

    fn round(&self) -> Round {
        self.agents.agents.ask(&Orders::default())
    }

    fn proof(&self) -> Option<ProofKind> {
        self.lab.harness.database.store.lock().unwrap().members[&"s3".into()].proof.map(|proof| proof.kind)
    }

    /// Waits for the restart of `web`, and checks that it came after the end of the lease of s3.
    async fn assert_restart_after_lease(&self, failed_at: Instant) {
        self.lab.wait_running(240, "web").await;
        self.lab.assert_never_twice();
        assert_eq!(self.round().standing("s3"), Standing::CutOff);
        let started_at = *self.lab.cluster.start_times("default", "web").last().unwrap();
        assert!(started_at - failed_at >= WAIT - Duration::from_secs(3), "{:?}", started_at - failed_at);
    }
}

fn kinds_of(worker: &mut TestWorker, wanted: &[&str]) -> Vec<&'static str> {
    worker.notice_kinds().into_iter().filter(|kind| wanted.contains(kind)).collect()
}

const STEPS: [&str; 8] =
    ["intent", "permitted", "sent", "ended", "bar_intent", "bar_permitted", "bar_ended", "fenced"];

#[tokio::test(start_paused = true)]
async fn without_a_bmc_a_member_that_still_runs_is_cut_off_and_reboots() {
    let it = LeaseLab::new(&[container("web")], false).await;
    let mut worker = it.start_and_arm().await;
    assert_eq!(worker.metric(r#"apelora_network_lease_valve{member="s3",state="open"}"#), 1);
    assert_eq!(worker.metric(r#"apelora_network_lease_armed{member="s1"}"#), 0, "s1 has no instance");
    let failed_at = Instant::now();
    it.lab.cluster.cut_off("s3").unwrap();
    it.assert_restart_after_lease(failed_at).await;

    assert_eq!((it.proof(), it.lab.harness.power_off_count()), (Some(ProofKind::CutOff), 0));
    assert_eq!(kinds_of(&mut worker, &STEPS), ["bar_intent", "bar_permitted", "bar_ended", "fenced"]);
    let fenced = worker.notices().iter().find(|notice| notice.kind() == "fenced").unwrap().to_string();
    assert!(fenced.starts_with("s3 is fenced by its network lease"), "{fenced}");
    for (series, value) in [
        (r#"apelora_network_lease_bars_total{outcome="success"}"#, 1),
        (r#"apelora_bmc_power_offs_total{outcome="success"}"#, 0),
        (r#"apelora_fence_proofs_total{kind="cut-off"}"#, 1),
        (r#"apelora_network_lease_valve{member="s3",state="unknown"}"#, 1),
        (ARMED, 0),
    ] {
        assert_eq!(worker.metric(series), value, "{series}");
    }
    assert!(!worker.context.metrics.text().contains(r#"member="s3",state="open""#));

    let boots = it.lab.cluster.boots("s3").unwrap();
    it.lab.cluster.reconnect("s3").unwrap();
    it.lab.harness.wait_until(600, "s3 is back", |harness| harness.online_count() == MEMBERS.len()).await;
    assert_eq!(it.lab.cluster.boots("s3").unwrap(), boots + 1);
    it.lab.assert_restarted("default", "web", "s3");
}

#[tokio::test(start_paused = true)]
async fn a_bar_takes_the_place_of_a_dead_bmc() {
    for fault in [FakeBmcFault::Refuses, FakeBmcFault::HangsAtOpen] {
        let it = LeaseLab::new(&[container("web")], true).await;
        let worker = it.start_and_arm().await;
        let failed_at = Instant::now();
        it.lab.harness.bmcs.faults.lock().unwrap().insert("s3".into(), fault);
        it.lab.cluster.lose_power("s3").unwrap();
        it.assert_restart_after_lease(failed_at).await;
        assert_eq!((it.proof(), it.lab.harness.power_off_count()), (Some(ProofKind::CutOff), 0), "{fault:?}");
        worker.kill().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_power_off_gets_the_lease_as_its_second_witness() {
    let it = LeaseLab::new(&[container("web")], true).await;
    let mut worker = it.start_and_arm().await;
    // The BMC reads Off, and the server keeps running.
    *it.lab.harness.bmcs.power_off_hook.lock().unwrap() = None;
    let failed_at = Instant::now();
    it.lab.cluster.cut_off("s3").unwrap();
    it.assert_restart_after_lease(failed_at).await;
    assert_eq!(
        (it.proof(), it.lab.harness.audit_count(RecordOutcome::Success)),
        (Some(ProofKind::PowerOff), 1)
    );
    assert_eq!(
        kinds_of(&mut worker, &STEPS),
        ["intent", "permitted", "sent", "ended", "fenced", "bar_permitted"]
    );
    worker.assert_metrics_match(&it.lab.harness);
}

#[tokio::test(start_paused = true)]
async fn a_roster_that_cannot_be_read_any_more_keeps_the_second_witness() {
    let it = LeaseLab::new(&[container("web")], true).await;
    let _worker = it.start_and_arm().await;
    *it.lab.harness.bmcs.power_off_hook.lock().unwrap() = None;
    *it.agents.file.lock().unwrap() = Err("it is torn".into());
    wait_secs(60).await;
    let failed_at = Instant::now();
    it.lab.cluster.cut_off("s3").unwrap();
    it.assert_restart_after_lease(failed_at).await;
}

#[tokio::test(start_paused = true)]
async fn the_next_leader_finishes_a_bar_and_calls_it_no_power_off() {
    let it = LeaseLab::new(&[container("web")], false).await;
    let first = it.start_and_arm().await;
    it.lab.cluster.cut_off("s3").unwrap();
    let is_barred = |_: &_| it.round().standing("s3").is_barred();
    it.lab.harness.wait_until(120, "the bar", is_barred).await;
    first.kill().await;
    assert_eq!(it.lab.harness.open_records(), 1);
    let mut second = it.start_worker();
    it.lab.wait_running(240, "web").await;
    it.lab.assert_never_twice();
    let wanted = ["adopted", "ended", "bar_adopted", "bar_ended", "fenced"];
    assert_eq!(kinds_of(&mut second, &wanted), ["bar_adopted", "bar_ended", "fenced"]);
}

#[tokio::test(start_paused = true)]
async fn a_broken_roster_is_reported_once_and_one_that_is_off_counts_as_none() {
    let it = LeaseLab::new(&[container("web")], false).await;
    let mut worker = it.start_and_arm().await;
    *it.agents.file.lock().unwrap() = Err("it is torn".into());
    wait_secs(30).await;
    assert!(it.lab.harness.status().roster_problem.unwrap().ends_with("it is torn"));
    *it.agents.file.lock().unwrap() =
        Ok(Some(Roster { phase: Phase::Off, ..it.agents.agents.roster().clone() }));
    wait_secs(15).await;
    let status = it.lab.harness.status();
    assert!(status.roster_problem.is_none() && status.members.iter().all(|it| it.network_lease.is_none()));
    let notices = ["roster_unusable", "roster_usable"];
    assert_eq!(kinds_of(&mut worker, &notices), notices);
    assert!(!worker.context.metrics.text().contains("apelora_network_lease_armed{"));
}

#[tokio::test(start_paused = true)]
async fn networks_are_read_once_the_lease_is_on_and_an_instance_with_a_gap_stays() {
    let on = |name, network| container(name).with_device("eth0", &[("type", "nic"), ("network", network)]);
    let it = LeaseLab::new(&[on("web", "incusbr0"), on("odd", "missing")], false).await;
    let roster = std::mem::replace(&mut *it.agents.file.lock().unwrap(), Ok(None));
    let _worker = it.start_worker();
    let gaps = || {
        let inventory = it.lab.harness.database.inventory.lock().unwrap();
        inventory[&"s3".into()].iter().map(|it| (it.name.clone(), it.valve_gap)).collect::<Vec<_>>()
    };
    wait_secs(70).await;
    assert!(it.lab.requests("GET", "/1.0/networks").is_empty());
    assert_eq!(gaps(), ["odd", "web"].map(|name| (name.to_owned(), Some(ValveGap::Unread))));
    *it.agents.file.lock().unwrap() = roster;
    wait_secs(15).await;
    assert_eq!(gaps(), [("odd".to_owned(), Some(ValveGap::Device)), ("web".to_owned(), None)]);

    it.lab.harness.wait_until(150, "s3 is armed", |_| it.round().is_protected("s3")).await;
    let failed_at = Instant::now();
    it.lab.cluster.cut_off("s3").unwrap();
    it.assert_restart_after_lease(failed_at).await;
    assert_eq!(it.lab.cluster.location("default", "odd").as_deref(), Some("s3"));
}
