//! Observes a recovery from outside: where instances run, what Incus was asked, and what the status says.

use std::time::Duration;

use apelora_lab::incus::{ApiRequest, InstancePlan};
use tokio::time::{Instant, sleep};

use super::harness::{RecoveryHarness, plan};
use crate::leadership::tests::harness::{MEMBERS, TestWorker};

/// The member that fails.
pub(super) const FAILED: &str = "s3";
/// The members that do not fail.
pub(super) const SURVIVORS: [&str; 4] = ["s1", "s2", "s4", "s5"];

/// Describes a container on the member that fails.
pub(super) fn container(name: &str) -> InstancePlan {
    plan(name, FAILED)
}

/// Describes a virtual machine on the member that fails.
pub(super) fn vm(name: &str, mebibytes: u32) -> InstancePlan {
    container(name).virtual_machine().memory(mebibytes)
}

/// Methods that take only a name find the instance in any project.
impl RecoveryHarness {
    /// Starts a worker, crashes [`FAILED`] and waits until it is proven off.
    pub(super) async fn start_and_fence(&self) -> TestWorker {
        let worker = self.start_settled_worker().await;
        self.fence(FAILED).await;
        worker
    }

    /// Gives a member so much memory that it is the first choice.
    pub(super) fn make_emptiest(&self, member: &str) {
        self.cluster.set_memory(member, 1 << 20).unwrap();
    }

    fn project_of(&self, name: &str) -> String {
        self.cluster.instances().into_iter().find(|instance| instance.name == name).expect(name).project
    }

    /// Waits until an instance runs on one surviving member, and returns that member.
    pub(super) async fn wait_running(&self, secs: u64, name: &str) -> String {
        let project = self.project_of(name);
        self.wait_for(secs, &format!("{name} runs elsewhere"), || {
            self.running_on(&project, name).iter().any(|host| host != FAILED)
        })
        .await;
        self.assert_never_twice();
        self.running_on(&project, name).remove(0)
    }

    /// Waits until the condition of [`FAILED`] asks for a person and names the instance.
    pub(super) async fn wait_needs_person(&self, secs: u64, name: &str) {
        self.wait_for(secs, &format!("the status asks for a person and names {name}"), || {
            let condition = self.condition(FAILED);
            condition.needs_person && condition.sentence.contains(name)
        })
        .await;
    }

    /// Waits until `predicate` holds. After `secs` seconds, it panics and shows the status and the events.
    pub(super) async fn wait_for(&self, secs: u64, description: &str, predicate: impl Fn() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(secs);
        while !predicate() {
            assert!(Instant::now() < deadline, "not within {secs} s: {description}\n{}", self.describe());
            sleep(Duration::from_millis(250)).await;
        }
    }

    fn describe(&self) -> String {
        let mut lines = Vec::new();
        for member in self.harness.status().members {
            let condition = &member.condition;
            lines.push(format!("{}: {} ({})", member.member, member.sentence(), condition.needs_person));
            lines.extend(
                member
                    .instances
                    .iter()
                    .map(|instance| format!("  {}: {}", instance.name, instance.sentence())),
            );
        }
        let events = self.cluster.events();
        let latest = events.iter().skip(events.len().saturating_sub(30));
        lines.extend(latest.map(|event| format!("{} s ago: {}", event.at.elapsed().as_secs(), event.kind)));
        lines.join("\n")
    }

    /// Checks that the status asks for no person.
    pub(super) fn assert_needs_nobody(&self) {
        assert!(MEMBERS.iter().all(|member| !self.condition(member).needs_person), "{}", self.describe());
    }

    /// Checks that an instance is on [`FAILED`], and that nobody asked to start it.
    pub(super) fn assert_left_in_place(&self, name: &str) {
        let location = self.cluster.location(&self.project_of(name), name);
        assert_eq!(location.as_deref(), Some(FAILED), "{name}\n{}", self.describe());
        assert_eq!(self.start_requests(name), [], "{name}");
    }

    /// Checks that an instance is stopped on a surviving member.
    pub(super) fn assert_moved_and_stopped(&self, name: &str) {
        let project = self.project_of(name);
        assert_ne!(self.cluster.location(&project, name).unwrap(), FAILED, "{name}\n{}", self.describe());
        assert_eq!(self.running_on(&project, name), [""; 0], "{name}");
    }

    /// Returns the target of each request to move an instance.
    pub(super) fn asked_targets(&self, name: &str) -> Vec<String> {
        let moves = self.requests("POST", &format!("/1.0/instances/{name}?"));
        moves.iter().map(|request| request.query("target").unwrap()).collect()
    }

    /// Returns the requests to start an instance.
    pub(super) fn start_requests(&self, name: &str) -> Vec<ApiRequest> {
        let mut requests = self.requests("PUT", &format!("/1.0/instances/{name}/state"));
        requests.retain(|request| request.body["action"] == "start");
        requests
    }

    /// Returns the requests whose path begins with `prefix`.
    pub(super) fn requests(&self, method: &str, prefix: &str) -> Vec<ApiRequest> {
        let mut requests = self.cluster.request_log();
        requests.retain(|request| request.method == method && request.path.starts_with(prefix));
        requests
    }

    /// Returns when an instance started. Panics unless it started exactly once.
    pub(super) fn started_at(&self, name: &str) -> Instant {
        let times = self.cluster.start_times(&self.project_of(name), name);
        assert_eq!(times.len(), 1, "{name}\n{}", self.describe());
        times[0]
    }
}
