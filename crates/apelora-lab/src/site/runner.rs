//! Runs a simulated site.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use futures_util::future::BoxFuture;
use serde_json::{Map, Value, json};

use crate::https::{CertificateAuthority, CertificatePlan, HttpsServer, PkiError, TlsIdentity, TlsVersion};
use crate::incus::{Cluster, ClusterError};
use crate::ipmi::{self, Account, Level};
use crate::maas::Maas;
use crate::redfish::{self, Personality};
use crate::site::bmc::{BmcBackend, MemberBmc};
use crate::site::files::{USER, derive, secret_name, write_private};
use crate::site::plan::{BmcKind, SitePlan};
use crate::stable_ids::{hex, machine_uuid, uuid_text};

/// Why a site cannot be simulated.
#[derive(Debug, thiserror::Error)]
pub enum SiteError {
    /// The simulated Incus cluster returned an error.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// A certificate could not be created.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// Two member names map to the same environment variable name for the BMC password.
    #[error("two members have the variable {0}: give them names that differ in letters and digits")]
    DuplicateSecret(String),
    /// A simulated BMC cannot listen on its port.
    #[error("the BMC of {member} cannot listen: {error}")]
    Listen {
        /// The name of the member that the BMC belongs to.
        member: String,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// A file cannot be written.
    #[error("{}: {error}", path.display())]
    File {
        /// The file's path.
        path: PathBuf,
        /// The underlying I/O error.
        error: io::Error,
    },
}

/// A running site. It stops when it is dropped, but its files remain on disk.
pub struct Site {
    cluster: Cluster,
    bmcs: BTreeMap<String, MemberBmc>,
    secrets: BTreeMap<String, String>,
    folder: PathBuf,
}

impl Site {
    /// Starts a site and writes its files.
    ///
    /// # Errors
    /// Fails if the plan is invalid, a listener cannot be created, or a file cannot be written.
    pub fn start(plan: SitePlan) -> BoxFuture<'static, Result<Self, SiteError>> {
        Box::pin(Self::build(plan))
    }

    async fn build(mut plan: SitePlan) -> Result<Self, SiteError> {
        let file_error = |path: &Path, error| SiteError::File { path: path.to_owned(), error };
        fs::create_dir_all(&plan.folder).map_err(|error| file_error(&plan.folder, error))?;
        // The BMC map must contain absolute paths.
        let folder = plan.folder.canonicalize().map_err(|error| file_error(&plan.folder, error))?;
        plan.cluster.members = plan.members.iter().map(|member| member.name.clone()).collect();
        let (seed, address) = (plan.cluster.seed, plan.cluster.address);
        let cluster = Cluster::start(plan.cluster).await?;
        for member in &plan.members {
            if let Some(time) = member.boot_time {
                cluster.set_boot_time(&member.name, time)?;
            }
        }

        let authority = CertificateAuthority::new("Simulated BMCs")?;
        let ca_file = folder.join("bmc-ca.pem");
        let (mut bmcs, mut secrets, mut map) = (BTreeMap::new(), BTreeMap::new(), Map::new());
        for member in &plan.members {
            let name = member.name.as_str();
            let password = hex(&derive(seed, "password", name)[..8]);
            let secret = secret_name(name);
            if secrets.insert(secret.clone(), password.clone()).is_some() {
                return Err(SiteError::DuplicateSecret(secret));
            }
            let uuid = machine_uuid(seed, name);
            let listen_error = |error| SiteError::Listen { member: name.to_owned(), error };
            let bind_address = SocketAddr::from((address, 0));
            let switch = cluster.switch(name)?;
            let (backend, listener, entry) = match member.bmc {
                BmcKind::Redfish => {
                    let bmc = redfish::RedfishBmc::new(Personality::Dell, USER, &password);
                    bmc.wire(0, switch);
                    bmc.set_uuid(0, &uuid_text(uuid));
                    let system = bmc.path(0).unwrap_or_default();
                    let (certificate, trust) = if member.factory_certificate {
                        let certificate = TlsIdentity::self_signed(&CertificatePlan::factory())?;
                        let pin = certificate.sha256();
                        (certificate, ("certificate_sha256", pin))
                    } else {
                        let plan = CertificatePlan::for_address(address);
                        (authority.issue(&plan)?, ("ca_file", ca_file.display().to_string()))
                    };
                    let server = HttpsServer::new(bmc, certificate.server(TlsVersion::V12)?);
                    let listener = server.listen(bind_address).await.map_err(listen_error)?;
                    let mut entry = json!({
                        "provider": "redfish", "address": listener.address().to_string(), "system": system,
                        "user": USER, "secret": secret, "uuid": uuid_text(uuid),
                    });
                    entry[trust.0] = trust.1.into();
                    (BmcBackend::Redfish(server), listener, entry)
                }
                BmcKind::Ipmi => {
                    let account = Account { name: USER.to_owned(), password, level: Level::Operator };
                    let bmc = ipmi::IpmiBmc::new(uuid, account, derive(seed, "ipmi", name));
                    bmc.wire(switch);
                    let bmc = Arc::new(bmc);
                    let listener = ipmi::IpmiServer::listen(Arc::clone(&bmc), bind_address)
                        .await
                        .map_err(listen_error)?;
                    let entry = json!({
                        "provider": "ipmi", "address": listener.address().to_string(), "user": USER,
                        "secret": secret, "cipher_suites": [17], "uuid": uuid_text(uuid),
                    });
                    (BmcBackend::Ipmi(bmc), listener, entry)
                }
                BmcKind::Maas => {
                    let key =
                        ["consumer", "token", "secret"].map(|part| hex(&derive(seed, part, name)[..12]));
                    let key = key.join(":");
                    let system = hex(&derive(seed, "system", name)[..3]);
                    let maas = Maas::new(&key);
                    maas.add_machine(&system, &uuid_text(uuid), switch);
                    secrets.insert(secret.clone(), key);
                    let plan = CertificatePlan::for_address(address);
                    let server = HttpsServer::new(maas, authority.issue(&plan)?.server(TlsVersion::V13)?);
                    let listener = server.listen(bind_address).await.map_err(listen_error)?;
                    let entry = json!({
                        "provider": "maas", "address": listener.address().to_string(), "system": system,
                        "secret": secret, "ca_file": ca_file.display().to_string(), "uuid": uuid_text(uuid),
                    });
                    (BmcBackend::Maas(server), listener, entry)
                }
            };
            map.insert(name.to_owned(), entry);
            let needs_mains = member.bmc_needs_mains;
            bmcs.insert(name.to_owned(), MemberBmc { backend, listener, needs_mains, uuid: uuid_text(uuid) });
        }

        rotate_entries(&mut map, &plan.rotated)?;
        let client = TlsIdentity::client("apelora")?;
        let projects: Option<Vec<&str>> =
            plan.restricted_to.as_ref().map(|all| all.iter().map(String::as_str).collect());
        cluster.trust(client.der(), projects.as_deref());
        let site = Self { cluster, bmcs, secrets, folder };
        let map = json!({ "members": Value::Object(map) });
        for (path, text) in [
            (ca_file, authority.pem()),
            (site.bmc_map(), &format!("{map:#}\n")),
            (site.client_cert(), client.pem()),
            (site.client_key(), &client.key_pem()),
            (site.server_cert(), site.cluster.certificate_pem()),
        ] {
            write_private(&path, text).map_err(|error| file_error(&path, error))?;
        }
        Ok(site)
    }

    /// The path of the BMC map, for `APELORA_BMC_MAP`.
    #[must_use]
    pub fn bmc_map(&self) -> PathBuf {
        self.folder.join("bmc-map.json")
    }

    /// The path of the worker's client certificate, for `APELORA_INCUS_CLIENT_CERT`.
    #[must_use]
    pub fn client_cert(&self) -> PathBuf {
        self.folder.join("incus-client.crt")
    }

    /// The path of the worker's private key, for `APELORA_INCUS_CLIENT_KEY`.
    #[must_use]
    pub fn client_key(&self) -> PathBuf {
        self.folder.join("incus-client.key")
    }

    /// The path of the cluster's certificate, for `APELORA_INCUS_SERVER_CERT`.
    #[must_use]
    pub fn server_cert(&self) -> PathBuf {
        self.folder.join("incus-cluster.crt")
    }

    /// The members' API addresses, for `APELORA_INCUS_URL`. They are ordered as in the `SitePlan`.
    #[must_use]
    pub fn incus_urls(&self) -> Vec<String> {
        self.cluster.urls().to_vec()
    }

    /// The BMC passwords, keyed by the environment variable names in the BMC map.
    #[must_use]
    pub fn secrets(&self) -> &BTreeMap<String, String> {
        &self.secrets
    }

    /// Returns the simulated Incus cluster, for injecting non-BMC failures and inspecting the actual state.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The BMC of a member.
    ///
    /// # Errors
    /// Fails if `member` is unknown.
    pub fn bmc(&self, member: &str) -> Result<&MemberBmc, SiteError> {
        let unknown = || ClusterError::UnknownMember(member.to_owned());
        Ok(self.bmcs.get(member).ok_or_else(unknown)?)
    }

    /// Cuts the mains power of a machine.
    ///
    /// A BMC with an independent power supply then reports Off. Any other BMC stops answering.
    ///
    /// # Errors
    /// Fails if `member` is unknown.
    pub fn lose_power(&self, member: &str) -> Result<(), SiteError> {
        let bmc = self.bmc(member)?;
        bmc.set_unpowered(bmc.needs_mains);
        Ok(self.cluster.lose_power(member)?)
    }

    /// Restores the mains power of a machine and switches it on. Other injected faults remain active.
    ///
    /// # Errors
    /// Fails if `member` is unknown.
    pub fn restore_power(&self, member: &str) -> Result<(), SiteError> {
        self.bmc(member)?.set_unpowered(false);
        Ok(self.cluster.restore_power(member)?)
    }

    /// Miswires the BMC of `member` so that it controls the power of `to`. The BMC still reports its original
    /// UUID.
    ///
    /// # Errors
    /// Fails if either member does not exist.
    pub fn wire_bmc(&self, member: &str, to: &str) -> Result<(), SiteError> {
        self.bmc(member)?.wire(self.cluster.switch(to)?);
        Ok(())
    }

    /// Repairs a machine and its BMC. The machine boots if it was off or crashed, and resumes if it was
    /// frozen.
    ///
    /// # Errors
    /// Fails if `member` is unknown.
    pub fn heal(&self, member: &str) -> Result<(), SiteError> {
        let bmc = self.bmc(member)?;
        bmc.set_unpowered(false);
        bmc.set_fault(None);
        Ok(self.cluster.heal(member)?)
    }

    /// The total number of power-offs across all BMCs.
    #[must_use]
    pub fn power_offs(&self) -> u32 {
        self.bmcs.values().map(MemberBmc::power_offs).sum()
    }
}

/// Mixes up the BMC map: each member in `members` gets the entry of the next member in that list.
fn rotate_entries(map: &mut Map<String, Value>, members: &[String]) -> Result<(), SiteError> {
    let entries =
        members.iter().cycle().skip(1).map(|member| {
            map.get(member).cloned().ok_or_else(|| ClusterError::UnknownMember(member.clone()))
        });
    let entries: Vec<Value> = entries.take(members.len()).collect::<Result<_, _>>()?;
    map.extend(members.iter().cloned().zip(entries));
    Ok(())
}
