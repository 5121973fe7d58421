//! Implements the REST API of a simulated Incus member, as described in `tests/data/incus/README.md`.

use serde_json::{Value, json};

use crate::incus::call::{Call, Caller};
use crate::incus::clock::{MILLISECOND, SECOND, UnixNanos};
use crate::incus::cluster_state::ClusterState;
use crate::incus::database::{QueryKind, QueryOutcome};
use crate::incus::envelope::Answer;
use crate::incus::event::InstanceName;
use crate::incus::instance::Instance;
use crate::incus::machine::{Machine, Os};
use crate::incus::operation::{Operation, OperationKind};

/// How long a forwarded call waits for a member that is gone.
const FORWARD: i64 = 10 * SECOND;
/// How long a forwarded call waits for a frozen member, whose kernel still accepts connections.
const FORWARD_FROZEN: i64 = 30 * SECOND;

/// The next step for a request.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum RequestStep {
    /// Send the given answer.
    Answer(Answer),
    /// Send the answer at the given time, regardless of what happens in the meantime.
    At(UnixNanos, Answer),
    /// Try again a little later.
    Again,
    /// Send the headers now, and the body when the Incus operation with the given id ends.
    ///
    /// If a deadline is given, the body is sent by then even if the operation is still running.
    Follow(String, Option<UnixNanos>),
}

/// The next step for a request. `Err` is a step too: it lets a failed precondition return early with `?`.
type StepResult = Result<RequestStep, RequestStep>;

/// A request that is being processed.
pub(super) struct PendingRequest<'a> {
    /// The index of the member that received the request.
    pub(super) member: usize,
    pub(super) caller: &'a Caller,
    pub(super) call: &'a Call,
    /// When it was received.
    pub(super) at: UnixNanos,
}

impl From<Answer> for RequestStep {
    fn from(answer: Answer) -> Self {
        Self::Answer(answer)
    }
}

fn error(status: u16, message: &str) -> RequestStep {
    Answer::error(status, message).into()
}

fn unknown_action(action: Option<&str>) -> RequestStep {
    error(400, &format!("Unknown action {:?}", action.unwrap_or_default()))
}

fn not_found() -> RequestStep {
    error(404, "not found")
}

impl ClusterState {
    /// Continues to process a request.
    pub(super) fn advance(&mut self, asked: &PendingRequest<'_>, now: UnixNanos) -> RequestStep {
        self.try_to(asked, now).unwrap_or_else(|step| step)
    }

    fn try_to(&mut self, asked: &PendingRequest<'_>, now: UnixNanos) -> StepResult {
        let restricted = self.restriction(asked.caller);
        let path: Vec<&str> = asked.call.path.iter().map(String::as_str).collect();
        let method = asked.call.method.as_str();
        if let ("GET", []) = (method, path.as_slice()) {
            let restricted = restricted.map(|projects| projects.is_some());
            return Ok(Answer::sync(&self.show_server(asked.member, asked.caller, restricted)).into());
        }
        let Some(projects) = restricted else { return Err(error(403, "not authorized")) };
        if self.failing.is_some() && self.failing.as_deref() == path.first().copied() {
            return Err(error(500, "database is locked"));
        }
        match (method, path.as_slice()) {
            ("GET", ["cluster"]) => {
                self.need_database(asked, QueryKind::Other, now)?;
                Ok(Answer::sync(&self.show_cluster(asked.member)).into())
            }
            ("GET", ["cluster", "members"]) => {
                self.need_database(asked, QueryKind::Members, now)?;
                Ok(Answer::sync(&self.show_members(asked, now)).into())
            }
            ("GET", ["cluster", "members", name]) => {
                self.need_database(asked, QueryKind::Members, now)?;
                let member = self.need_member(name)?;
                Ok(Answer::sync(&self.show_member(asked.member, member, now)).into())
            }
            ("GET", ["cluster", "members", name, "state"]) => {
                self.need_database(asked, QueryKind::Other, now)?;
                let member = self.need_member(name)?;
                self.forward(asked.member, member, now)?;
                Ok(Answer::sync(&self.show_member_state(member, now)).into())
            }
            ("POST", ["cluster", "members", name, "state"]) => {
                not_restricted(projects.as_ref(), 403)?;
                self.need_database(asked, QueryKind::Other, now)?;
                let member = self.need_member(name)?;
                self.forward(asked.member, member, now)?;
                self.change_member(member, &asked.call.body, now)
            }
            ("GET", ["resources"]) => {
                let member = match asked.call.query("target").filter(|target| !target.is_empty()) {
                    Some(target) => {
                        self.need_database(asked, QueryKind::Other, now)?;
                        let member = self.need_member(target)?;
                        self.forward(asked.member, member, now)?;
                        member
                    }
                    None => asked.member,
                };
                Ok(Answer::sync(&self.show_resources(member)).into())
            }
            ("GET", ["instances"]) => {
                self.need_database(asked, QueryKind::Instances, now)?;
                self.list_instances(asked, projects.as_deref(), now)
            }
            ("GET", ["instances", name]) => {
                let number = self.need_instance(asked, name, projects.as_deref(), now)?;
                let location = self.location(number);
                self.forward(asked.member, location, now)?;
                let (look, whole) = (self.look(asked.member, number), asked.call.recursion() > 0);
                let shown = self.instances.get(number).map(|i| i.show(&self.name(location), look, whole));
                Ok(Answer::sync(&shown.unwrap_or_default()).into())
            }
            ("POST", ["instances", name]) => {
                let number = self.need_instance(asked, name, projects.as_deref(), now)?;
                self.begin_move(asked, number, now)
            }
            ("PUT", ["instances", name, "state"]) => {
                let number = self.need_instance(asked, name, projects.as_deref(), now)?;
                self.change_instance(asked, number, now)
            }
            ("GET", ["storage-pools"]) => {
                not_restricted(projects.as_ref(), 500)?;
                self.need_database(asked, QueryKind::Other, now)?;
                Ok(Answer::sync(&self.show_pools()).into())
            }
            ("GET", ["warnings"]) => {
                not_restricted(projects.as_ref(), 403)?;
                self.need_database(asked, QueryKind::Other, now)?;
                Ok(Answer::sync(&self.show_warnings(now)).into())
            }
            ("GET", ["operations", id]) => {
                let operation = self.need_operation(asked, id)?;
                Ok(Answer::sync(&operation.show(&self.name(operation.location))).into())
            }
            ("GET", ["operations", id, "wait"]) => {
                self.need_operation(asked, id)?;
                let timeout = asked.call.query("timeout").and_then(|text| text.parse::<i64>().ok());
                let until =
                    timeout.filter(|seconds| *seconds >= 0).map(|seconds| asked.at + seconds * SECOND);
                Ok(RequestStep::Follow((*id).to_owned(), until))
            }
            _ => Ok(not_found()),
        }
    }

    /// Returns the response body for a request that waits on an operation, or `None` if the wait is not over.
    pub(super) fn follow(
        &self,
        asked: &PendingRequest<'_>,
        id: &str,
        until: Option<UnixNanos>,
        now: UnixNanos,
    ) -> Option<Value> {
        let operation = match self.need_operation(asked, id) {
            Ok(operation) => operation,
            Err(RequestStep::Answer(answer)) => return Some(answer.body),
            Err(_) => return None,
        };
        match &operation.outcome {
            Some(Ok(())) => Some(Answer::sync(&operation.show(&self.name(operation.location))).body),
            Some(Err(failure)) => Some(Answer::error(failure.code, &failure.error).body),
            None if until.is_some_and(|until| until <= now) => {
                Some(Answer::error(500, "context deadline exceeded").body)
            }
            None => None,
        }
    }

    /// Returns the projects that the caller may access.
    ///
    /// `None` means that the caller is untrusted. `Some(None)` means that it may access all projects.
    fn restriction(&self, caller: &Caller) -> Option<Option<Vec<String>>> {
        match caller {
            Caller::Socket => Some(None),
            Caller::Tls(fingerprint) => self.trusted.get(fingerprint.as_ref()?).cloned(),
        }
    }

    fn need_database(
        &self,
        asked: &PendingRequest<'_>,
        query: QueryKind,
        now: UnixNanos,
    ) -> Result<(), RequestStep> {
        match self.find_database(asked.member, query, asked.at, now) {
            QueryOutcome::Yes => Ok(()),
            QueryOutcome::NotYet => Err(RequestStep::Again),
            QueryOutcome::No { status, error: message } => Err(error(status, message)),
        }
    }

    fn need_member(&self, name: &str) -> Result<usize, RequestStep> {
        self.member(name).ok_or_else(|| error(404, "Cluster member not found"))
    }

    fn need_instance(
        &self,
        asked: &PendingRequest<'_>,
        name: &str,
        projects: Option<&[String]>,
        now: UnixNanos,
    ) -> Result<usize, RequestStep> {
        let project = asked.call.project();
        need_project(projects, project)?;
        self.need_database(asked, QueryKind::Other, now)?;
        self.find(&InstanceName::new(project, name)).ok_or_else(|| error(404, "Instance not found"))
    }

    /// Looks up an Incus operation. Only the member that runs the operation knows it, so that member must be
    /// reachable.
    fn need_operation(&self, asked: &PendingRequest<'_>, id: &str) -> Result<&Operation, RequestStep> {
        let operation = self.operations.iter().find(|operation| operation.id == id);
        let reached = operation.filter(|operation| {
            operation.location == asked.member
                || self.machines.get(operation.location).is_some_and(Machine::connected)
        });
        reached.ok_or_else(|| error(404, "Operation not found"))
    }

    fn location(&self, number: usize) -> usize {
        self.instances.get(number).map_or(0, |instance| instance.location)
    }

    /// Checks whether a call can be forwarded to a member.
    fn forward(&self, asked: usize, to: usize, now: UnixNanos) -> Result<(), RequestStep> {
        let Some(machine) = self.machines.get(to) else { return Err(not_found()) };
        if asked == to || machine.known() {
            return Ok(());
        }
        if self.is_offline(asked, to, now) {
            return Err(error(500, "Server isn't ready yet"));
        }
        let wait = if machine.os == Os::Frozen { FORWARD_FROZEN } else { FORWARD };
        let answer = Answer::error(500, "Missing event connection with target cluster member");
        Err(RequestStep::At(now + wait, answer))
    }

    fn show_members(&self, asked: &PendingRequest<'_>, now: UnixNanos) -> Value {
        let all =
            (0..self.machines.len()).filter(|member| self.machines.get(*member).is_some_and(|m| !m.removed));
        if asked.call.recursion() == 0 {
            return all.map(|member| json!(format!("/1.0/cluster/members/{}", self.name(member)))).collect();
        }
        all.map(|member| self.show_member(asked.member, member, now)).collect()
    }

    fn list_instances(
        &self,
        asked: &PendingRequest<'_>,
        projects: Option<&[String]>,
        now: UnixNanos,
    ) -> StepResult {
        let call = asked.call;
        if !call.all_projects() {
            need_project(projects, call.project())?;
        }
        let wanted = |project: &String| match (call.all_projects(), projects) {
            (true, Some(projects)) => projects.contains(project),
            (true, None) => true,
            (false, _) => project == call.project(),
        };
        let listed = self.instances.iter().enumerate().filter(|(_, instance)| wanted(&instance.plan.project));
        if call.recursion() == 0 {
            let urls: Value = listed.map(|(_, instance)| instance.url()).collect();
            return Ok(Answer::sync(&urls).into());
        }
        // Listing blocks on members that are unreachable but not yet Offline.
        let mut wait = 0;
        for location in listed.clone().map(|(_, instance)| instance.location) {
            let Some(machine) = self.machines.get(location) else { continue };
            if location != asked.member
                && !machine.connected()
                && !self.is_offline(asked.member, location, now)
            {
                wait = wait.max(match machine.os {
                    Os::Frozen => FORWARD_FROZEN,
                    Os::Up if machine.cut_since.is_none() => 2 * MILLISECOND,
                    _ => FORWARD,
                });
            }
        }
        let whole = call.recursion() > 1;
        let shown: Value = listed
            .map(|(number, instance)| {
                instance.show(&self.name(instance.location), self.look(asked.member, number), whole)
            })
            .collect();
        let answer = Answer::sync(&shown);
        Ok(if wait == 0 { answer.into() } else { RequestStep::At(now + wait, answer) })
    }

    fn begin_move(&mut self, asked: &PendingRequest<'_>, number: usize, now: UnixNanos) -> StepResult {
        let refuse = |text: &str| Err(error(400, text));
        let source = self.location(number);
        let lost = source != asked.member && !self.machines.get(source).is_some_and(Machine::known);
        let offline = lost && self.is_offline(asked.member, source, now);
        let body = &asked.call.body;
        let Some(target) = asked.call.query("target").filter(|target| !target.is_empty()) else {
            return refuse(if offline {
                "Can't perform action as server is currently offline"
            } else {
                // This error message does not come from a recording of real Incus.
                "Instance name or target required"
            });
        };
        let target = self.need_member(target)?;
        if self.is_offline(asked.member, target, now) {
            return refuse("Target cluster member is offline");
        }
        if target == source {
            return refuse("Requested target server is the same as current server");
        }
        // This error message does not come from a recording of real Incus.
        if body["migration"] != true {
            return refuse("Migration must be requested");
        }
        if offline && ["name", "pool", "project"].iter().any(|key| body.get(key).is_some()) {
            return refuse("Instance server is currently offline");
        }
        if !offline {
            self.forward(asked.member, source, now)?;
        }
        let Some(instance) = self.instances.get(number) else { return Ok(not_found()) };
        if !lost && instance.runs_on.contains(&source) {
            return refuse("Instance must be stopped to be moved statelessly");
        }
        if instance.plan.backup {
            return refuse("Instances with backups cannot be moved");
        }
        let action = OperationKind::Move { instance: instance.name(), to: target };
        self.forward(asked.member, target, now)?;
        Ok(Answer::operation(&self.begin(now, target, action)).into())
    }

    fn change_instance(&mut self, asked: &PendingRequest<'_>, number: usize, now: UnixNanos) -> StepResult {
        let location = self.location(number);
        self.forward(asked.member, location, now)?;
        let Some(instance) = self.instances.get(number).map(Instance::name) else {
            return Ok(not_found());
        };
        let action = match asked.call.body["action"].as_str() {
            Some("start") => OperationKind::Start { instance },
            Some("stop") => OperationKind::Stop { instance },
            other => return Err(unknown_action(other)),
        };
        Ok(Answer::operation(&self.begin(now, location, action)).into())
    }

    fn change_member(&mut self, member: usize, body: &Value, now: UnixNanos) -> StepResult {
        let migrate = !body["mode"].as_str().is_some_and(|mode| mode.contains("stop"));
        let action = match body["action"].as_str() {
            Some("evacuate") => OperationKind::Evacuate { migrate },
            Some("restore") => OperationKind::Restore,
            other => return Err(unknown_action(other)),
        };
        Ok(Answer::operation(&self.begin(now, member, action)).into())
    }
}

fn not_restricted(projects: Option<&Vec<String>>, status: u16) -> Result<(), RequestStep> {
    projects.map_or(Ok(()), |_| Err(error(status, "Certificate is restricted")))
}

fn need_project(projects: Option<&[String]>, project: &str) -> Result<(), RequestStep> {
    if projects.is_none_or(|projects| projects.iter().any(|known| known == project)) {
        return Ok(());
    }
    Err(error(403, &format!("User does not have permissions for project {project:?}")))
}
