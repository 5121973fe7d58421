//! Simulates an operator who creates, moves, starts, stops or deletes instances. The cluster's usual checks apply.

use serde_json::{Value, json};

use crate::incus::clock::UnixNanos;
use crate::incus::cluster::{Cluster, ClusterError};
use crate::incus::cluster_state::ClusterState;
use crate::incus::event::InstanceName;
use crate::incus::instance::Instance;
use crate::incus::instance_plan::InstancePlan;

/// Operator actions. The async methods send API requests to the database leader and wait for the result.
impl Cluster {
    /// Moves an instance to another member.
    ///
    /// An instance that is running on a reachable member is stopped, moved and started again. If the member
    /// is unreachable, only the instance's location in the database changes.
    ///
    /// # Errors
    /// Fails if the cluster refuses a step. Earlier steps are not undone.
    pub async fn move_instance(&self, project: &str, instance: &str, to: &str) -> Result<(), ClusterError> {
        let from = self.location(project, instance).unwrap_or_default();
        let runs = self.is_known_up(&from) && self.running_on(project, instance).contains(&from);
        if runs {
            self.stop_instance(project, instance).await?;
        }
        let path = format!("/1.0/instances/{instance}?project={project}&target={to}");
        self.run_operation("POST", &path, &json!({"migration": true})).await?;
        if runs { self.start_instance(project, instance).await } else { Ok(()) }
    }

    /// Starts an instance on its current member.
    ///
    /// # Errors
    /// Fails if the cluster refuses the request.
    pub async fn start_instance(&self, project: &str, instance: &str) -> Result<(), ClusterError> {
        self.set_state(project, instance, "start").await
    }

    /// Stops an instance.
    ///
    /// # Errors
    /// Fails if the cluster refuses the request.
    pub async fn stop_instance(&self, project: &str, instance: &str) -> Result<(), ClusterError> {
        self.set_state(project, instance, "stop").await
    }

    /// Creates the instance that `plan` describes, and starts it if `plan` marks it as running.
    ///
    /// # Errors
    /// Fails if the member or pool does not exist, the name is in use, the member is not reachable, or the
    /// instance does not start.
    pub fn create_instance(&self, plan: &InstancePlan) -> Result<(), ClusterError> {
        self.with_state(&plan.member, |state, index, now| state.create(now, index, plan))?
    }

    /// Stops an instance if it runs, and deletes it.
    ///
    /// # Errors
    /// Fails if the instance does not exist, or its member is not reachable.
    pub fn delete_instance(&self, project: &str, instance: &str) -> Result<(), ClusterError> {
        let (mut state, now) = self.shared.lock_current();
        state.delete(now, &InstanceName::new(project, instance))
    }

    fn is_known_up(&self, member: &str) -> bool {
        self.with_machine(member, |machine| machine.is_known_up()).unwrap_or(false)
    }

    async fn set_state(&self, project: &str, instance: &str, action: &str) -> Result<(), ClusterError> {
        let path = format!("/1.0/instances/{instance}/state?project={project}");
        self.run_operation("PUT", &path, &json!({"action": action, "timeout": -1})).await
    }

    /// Starts an operation and waits for its end.
    async fn run_operation(&self, method: &str, path: &str, body: &Value) -> Result<(), ClusterError> {
        let response = self.request_leader(method, path, Some(body)).await?;
        let operation = response["operation"].as_str().unwrap_or_default();
        self.request_leader("GET", &format!("{operation}/wait?timeout=-1"), None).await.map(drop)
    }

    async fn request_leader(
        &self,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, ClusterError> {
        let refused = |reason: &str| ClusterError::Refused(reason.to_owned());
        let leader = self.leader().ok_or_else(|| refused("no member leads its database"))?;
        let (_, answer) =
            self.request(&leader, method, path, body).await?.ok_or_else(|| refused("its leader hung up"))?;
        if answer["type"] == "error" {
            return Err(refused(answer["error"].as_str().unwrap_or_default()));
        }
        Ok(answer)
    }
}

impl ClusterState {
    fn delete(&mut self, now: UnixNanos, name: &InstanceName) -> Result<(), ClusterError> {
        let found = self.instances.iter().enumerate().find(|(_, instance)| instance.name() == *name);
        let (position, instance) = found.ok_or_else(|| ClusterError::UnknownInstance(name.clone()))?;
        let location = instance.location;
        if !self.has_database(location) {
            return Err(ClusterError::Refused("Server isn't ready yet".to_owned()));
        }
        self.stop_instance(now, position, location);
        self.instances.retain(|instance| instance.name() != *name);
        self.announce("instance-deleted", name);
        Ok(())
    }

    fn create(&mut self, now: UnixNanos, location: usize, plan: &InstancePlan) -> Result<(), ClusterError> {
        let instance = Instance::new(plan, location, now);
        let refused = |reason: &str| Err(ClusterError::Refused(reason.to_owned()));
        if self.instance_index(&instance.name()).is_some() {
            return Err(ClusterError::DuplicateName(instance.name().to_string()));
        }
        if !self.plan.pools.iter().any(|pool| pool.name == plan.pool) {
            return Err(ClusterError::UnknownPool { instance: instance.name(), pool: plan.pool.clone() });
        }
        if !self.has_database(location) {
            return refused("Target cluster member is offline");
        }
        let number = self.instances.len();
        self.announce("instance-created", &instance.name());
        self.instances.push(instance);
        if plan.running {
            self.start_instance(now, number, location, false).or_else(|reason| refused(&reason))
        } else {
            Ok(())
        }
    }
}
