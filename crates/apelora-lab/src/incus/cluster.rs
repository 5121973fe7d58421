//! A running simulated cluster.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

use rustls::ServerConfig;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};
use tokio::task::JoinHandle;

use crate::https::{CertificatePlan, PkiError, ReceivedRequest, TlsIdentity, TlsVersion};
use crate::incus::call::Caller;
use crate::incus::clock::UnixNanos;
use crate::incus::cluster_state::ClusterState;
use crate::incus::endpoint::{MemberEndpoint, Reaction, SharedState};
use crate::incus::event::InstanceName;
use crate::incus::machine::Machine;
use crate::incus::plan::ClusterPlan;
use crate::stable_ids::fingerprint;

/// An error from starting or controlling a simulated cluster.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The cluster has no members.
    #[error("a cluster has at least one member: name one in `members`")]
    NoMember,
    /// Two members, pools or instances have the same name.
    #[error("`{0}` is there twice: give each member, pool and instance a name of its own")]
    Twice(String),
    /// There is no member with the given name.
    #[error("no member is called `{0}`")]
    UnknownMember(String),
    /// The pool of an instance does not exist.
    #[error("instance `{instance}` is on pool `{pool}`, which is not in `pools`")]
    UnknownPool {
        /// The instance.
        instance: InstanceName,
        /// The pool.
        pool: String,
    },
    /// The cluster refused an operator's request.
    #[error("the cluster refuses: {0}")]
    Refused(String),
    /// A certificate could not be created.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// A member cannot listen on its address.
    #[error("a member cannot listen on {at}: {why}")]
    Listen {
        /// The address or socket.
        at: String,
        /// The reason.
        why: io::Error,
    },
}

/// A running simulated cluster. It stops listening when it is dropped.
pub struct Cluster {
    pub(super) shared: Arc<SharedState>,
    certificate: TlsIdentity,
    tls: Arc<ServerConfig>,
    members: Vec<String>,
    urls: Vec<String>,
    sockets: Vec<PathBuf>,
    listening: Vec<JoinHandle<()>>,
}

impl Cluster {
    /// Starts a cluster.
    ///
    /// # Errors
    /// Fails if the plan is invalid, or a member cannot listen.
    pub async fn start(plan: ClusterPlan) -> Result<Self, ClusterError> {
        check(&plan)?;
        // As in Incus, all members share one certificate, whose name matches none of their addresses.
        let certificate = TlsIdentity::self_signed_p384(&CertificatePlan {
            dns_names: vec!["vm0".to_owned()],
            ..CertificatePlan::new("root@vm0")
        })?;
        let tls = certificate.server_asking_clients(TlsVersion::V13)?;
        let mut listeners = Vec::new();
        let mut addresses = Vec::new();
        for _ in &plan.members {
            let at = SocketAddr::from((plan.address, 0));
            let failed = |why| ClusterError::Listen { at: at.to_string(), why };
            let listener = TcpListener::bind(at).await.map_err(failed)?;
            addresses.push(listener.local_addr().map_err(failed)?.to_string());
            listeners.push(listener);
        }
        let members = plan.members.clone();
        let socket =
            |name: &String| plan.sockets.as_ref().map(|folder| folder.join(format!("{name}.socket")));
        let sockets: Vec<PathBuf> = members.iter().filter_map(socket).collect();
        let world = ClusterState::new(plan, &addresses, (certificate.pem().to_owned(), certificate.sha256()));
        let shared = SharedState::new(world);
        let door = |member, local| MemberEndpoint { shared: Arc::clone(&shared), member, local };
        let mut listening = Vec::new();
        for (member, listener) in listeners.into_iter().enumerate() {
            listening.push(tokio::spawn(door(member, false).listen(listener, Arc::clone(&tls))));
        }
        for (member, path) in sockets.iter().enumerate() {
            let failed = |why| ClusterError::Listen { at: path.display().to_string(), why };
            if path.exists() {
                fs::remove_file(path).map_err(failed)?;
            }
            let listener = UnixListener::bind(path).map_err(failed)?;
            listening.push(tokio::spawn(door(member, true).listen_local(listener)));
        }
        let urls = addresses.iter().map(|address| format!("https://{address}")).collect();
        Ok(Self { shared, certificate, tls, members, urls, sockets, listening })
    }

    /// The names of the members, in the order given in the [`ClusterPlan`].
    #[must_use]
    pub fn members(&self) -> &[String] {
        &self.members
    }

    /// The API address of each member, `https://ADDRESS:PORT`, in the order given in the [`ClusterPlan`].
    #[must_use]
    pub fn urls(&self) -> &[String] {
        &self.urls
    }

    /// The paths of the members' Unix sockets, in member order. The list is empty if the [`ClusterPlan`]
    /// asked for none.
    #[must_use]
    pub fn sockets(&self) -> &[PathBuf] {
        &self.sockets
    }

    /// The cluster certificate in PEM form.
    #[must_use]
    pub fn certificate_pem(&self) -> &str {
        self.certificate.pem()
    }

    /// Trusts a client certificate (DER form), for all projects or only for some.
    pub fn trust(&self, der: &[u8], restricted_to: Option<&[&str]>) {
        let projects = restricted_to.map(|all| all.iter().map(|name| (*name).to_owned()).collect());
        self.shared.now().0.trusted.insert(fingerprint(der), projects);
    }

    /// Stops trusting a client certificate (DER form).
    pub fn distrust(&self, der: &[u8]) {
        self.shared.now().0.trusted.remove(&fingerprint(der));
    }

    /// Serves an existing connection with TLS, for tests without a network.
    ///
    /// # Errors
    /// Fails if `member` is unknown, the handshake fails or the connection breaks.
    pub async fn serve<IO: AsyncRead + AsyncWrite + Unpin>(&self, member: &str, io: IO) -> io::Result<()> {
        let member = self.index(member).map_err(|why| io::Error::new(io::ErrorKind::NotFound, why))?;
        self.door(member, false).serve_tls(io, Arc::clone(&self.tls)).await
    }

    /// Simulates a request on the member's Unix socket. Returns the HTTP status and body.
    ///
    /// No real socket is used. The result is `None` if the connection ends without an answer. If the machine
    /// is unresponsive, the call waits without a timeout.
    ///
    /// # Errors
    /// Fails if `member` is unknown.
    pub async fn ask(
        &self,
        member: &str,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Option<(u16, Value)>, ClusterError> {
        let door = self.door(self.index(member)?, true);
        let seen = ReceivedRequest {
            method: method.to_owned(),
            path: path.to_owned(),
            headers: Vec::new(),
            body: body.map(|body| body.to_string().into_bytes()).unwrap_or_default(),
            connection: 0,
        };
        Ok(match door.answer(&Caller::Socket, &seen).await {
            None => None,
            Some(Reaction::Whole(answer)) => Some((answer.status, answer.body)),
            Some(Reaction::Garbage(status)) => Some((status, Value::Null)),
            Some(reaction) => door.follow(&Caller::Socket, &reaction).await.map(|body| (200, body)),
        })
    }

    fn door(&self, member: usize, local: bool) -> MemberEndpoint {
        MemberEndpoint { shared: Arc::clone(&self.shared), member, local }
    }

    fn index(&self, member: &str) -> Result<usize, ClusterError> {
        let found = self.members.iter().position(|name| name == member);
        found.ok_or_else(|| ClusterError::UnknownMember(member.to_owned()))
    }

    pub(super) fn change<T>(
        &self,
        member: &str,
        change: impl FnOnce(&mut ClusterState, usize, UnixNanos) -> T,
    ) -> Result<T, ClusterError> {
        let index = self.index(member)?;
        let (mut world, now) = self.shared.now();
        Ok(change(&mut world, index, now))
    }

    /// Runs a closure that reads or changes the state of a member's machine.
    pub(super) fn machine<T>(
        &self,
        member: &str,
        change: impl FnOnce(&mut Machine) -> T,
    ) -> Result<T, ClusterError> {
        let changed = self.change(member, |world, index, _| world.machines.get_mut(index).map(change));
        changed?.ok_or_else(|| ClusterError::UnknownMember(member.to_owned()))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for listening in &self.listening {
            listening.abort();
        }
        for path in &self.sockets {
            drop(fs::remove_file(path));
        }
    }
}

fn check(plan: &ClusterPlan) -> Result<(), ClusterError> {
    if plan.members.is_empty() {
        return Err(ClusterError::NoMember);
    }
    let mut seen = BTreeSet::new();
    let members = plan.members.iter().map(|name| format!("member {name}"));
    let pools = plan.pools.iter().map(|pool| format!("pool {}", pool.name));
    let instances = plan.instances.iter().map(|i| format!("instance {}/{}", i.project, i.name));
    for name in members.chain(pools).chain(instances) {
        if !seen.insert(name.clone()) {
            return Err(ClusterError::Twice(name));
        }
    }
    for instance in &plan.instances {
        if !plan.members.contains(&instance.member) {
            return Err(ClusterError::UnknownMember(instance.member.clone()));
        }
        if !plan.pools.iter().any(|pool| pool.name == instance.pool) {
            let name = InstanceName::new(&instance.project, &instance.name);
            return Err(ClusterError::UnknownPool { instance: name, pool: instance.pool.clone() });
        }
    }
    Ok(())
}
