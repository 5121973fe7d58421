//! Tests the worker and the commands after the cluster has replaced its certificate.

use std::fs;
use std::path::PathBuf;

use apelora_lab::https::{CertificateAuthority, CertificatePlan};

use crate::cluster::Cluster;
use crate::command::{apelora, run};
use crate::running::{Running, until};

const DOMAIN: &str = "incus.example.org";
const ANSWERS: &str = "The cluster answers and lists 4 members.";
const FOLLOWS: &str = "the cluster has a new certificate, and the worker follows it";

/// A cluster on a host whose only system authority is `authority`.
struct AcmeSite {
    cluster: Cluster,
    authority: CertificateAuthority,
    environment: Vec<(&'static str, String)>,
}

impl AcmeSite {
    fn start() -> Self {
        let (cluster, authority) = (Cluster::start(), CertificateAuthority::new("Public").unwrap());
        let roots = cluster.server.dir.path().join("roots.pem");
        fs::write(&roots, authority.pem()).unwrap();
        let mut environment = cluster.incus().to_vec();
        environment.push(("SSL_CERT_FILE", roots.to_str().unwrap().to_owned()));
        Self { cluster, authority, environment }
    }

    fn path(&self, below_root: &str) -> PathBuf {
        self.cluster.server.dir.path().join(below_root)
    }

    fn environment<'a>(&'a self, more: (&'a str, &'a str)) -> Vec<(&'a str, &'a str)> {
        self.environment.iter().map(|(name, value)| (*name, value.as_str())).chain([more]).collect()
    }

    /// Gives the cluster a certificate from the authority, so that no open connection reports it.
    fn issue(&self, domain: &str) -> String {
        let certificate = self.authority.issue(&CertificatePlan::for_domain(domain)).unwrap();
        self.cluster.site.cluster().close_connections();
        self.cluster.site.cluster().replace_certificate(&certificate).unwrap();
        certificate.pem().to_owned()
    }

    fn worker(&self) -> Running {
        let environment = self.environment(("APELORA_WORKER_LISTEN", "127.0.0.1:0"));
        Running::start(&mut apelora(&self.path(""), &environment, &["worker"]))
    }
}

#[test]
fn an_authority_confirms_a_renewal_only_for_the_domain_of_the_pinned_certificate() {
    let site = AcmeSite::start();
    fs::write(site.cluster.site.server_cert(), site.issue(DOMAIN)).unwrap();
    site.issue("www.example.org");
    let worker = site.worker();
    let refusal = worker.err("no new connection to the cluster works");
    assert!(refusal.contains("not the pinned one") && refusal.contains("needs no restart"), "{refusal}");
    site.issue(DOMAIN);
    worker.err(FOLLOWS);
    worker.err(ANSWERS);
    site.cluster.stop(worker);
}

#[test]
fn the_acme_domain_is_remembered_for_a_renewal_while_no_worker_runs() {
    let site = AcmeSite::start();
    site.cluster.site.cluster().set_acme_domain(Some(DOMAIN));
    let first = site.worker();
    first.err(ANSWERS);
    until(|| site.path("var/lib/apelora-worker/incus-certificates.json").exists());
    site.cluster.stop(first);
    site.issue(DOMAIN);
    let second = site.worker();
    second.err(FOLLOWS);
    second.err(ANSWERS);
    site.cluster.stop(second);
}

#[test]
fn commands_take_a_renewed_certificate_from_the_worker_or_from_the_local_daemon() {
    let site = AcmeSite::start();
    let (server, incus) = (&site.cluster.server, site.cluster.site.cluster());
    let worker = site.worker();
    worker.err(ANSWERS);
    until(|| server.run(&["member", "show", "s3", "--format", "json"]).out.contains("web3"));
    incus.renew_certificate().unwrap();
    worker.err(FOLLOWS);
    until(|| site.path("var/lib/apelora-worker/incus-certificates.json").exists());
    site.cluster.stop(worker);
    let environment = site.environment(("APELORA_ENDPOINT", &server.url));
    let restore = || run(&site.path(""), &environment, &["member", "work", "stop", "s3", "--evacuate"]);
    assert!(restore().out.contains("It was not evacuated."), "{:?}", restore());

    let unseen = incus.renew_certificate().unwrap();
    assert!(restore().err.contains("not the pinned one"), "{:?}", restore());
    fs::create_dir_all(site.path("var/lib/incus")).unwrap();
    fs::write(site.path("var/lib/incus/cluster.crt"), unseen).unwrap();
    assert!(restore().out.contains("It was not evacuated."), "{:?}", restore());
}
