//! Makes some requests slow, or lets them fail, on all members.

use std::time::Duration;

use crate::incus::cluster::Cluster;
use crate::incus::cluster_state::ClusterState;
use crate::incus::request::Call;

/// A fault of some requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestFault {
    /// The answer describes the time of the request, and arrives this much later.
    Slow(Duration),
    /// The answer is HTTP 500.
    Fails,
    /// The answer is HTTP 403, as from an authorization scriptlet.
    Forbidden,
    /// The answer is HTTP 404.
    NotFound,
}

impl Cluster {
    /// Sets or clears the fault of all requests that begin with `/1.0/{path}`.
    ///
    /// `*` stands for one segment, and a `target` counts as a last segment. Examples are `cluster/members/*/state`,
    /// `resources`, `resources/s3`, `networks/br0` and `events`. A method may come first, as in `PATCH instances`.
    pub fn set_request_fault(&self, path: &str, fault: Option<RequestFault>) {
        let (mut state, _) = self.shared.lock_current();
        match fault {
            Some(fault) => state.request_faults.insert(path.to_owned(), fault),
            None => state.request_faults.remove(path),
        };
    }

    /// Makes all requests below `/1.0/{path}` fail with HTTP 500. `None` clears all faults of requests.
    pub fn set_failing_path(&self, path: Option<&str>) {
        match path {
            Some(path) => self.set_request_fault(path, Some(RequestFault::Fails)),
            None => self.shared.lock_current().0.request_faults.clear(),
        }
    }
}

impl ClusterState {
    pub(super) fn request_fault(&self, call: &Call) -> Option<RequestFault> {
        let matches = |path: &str| {
            let (method, path) = path.split_once(' ').unwrap_or((&call.method, path));
            let mut segments = call.path.iter().map(String::as_str).chain(call.query("target"));
            method == call.method
                && path
                    .split('/')
                    .all(|part| segments.next().is_some_and(|segment| part == "*" || part == segment))
        };
        self.request_faults.iter().find(|(path, _)| matches(path)).map(|(_, fault)| *fault)
    }
}
