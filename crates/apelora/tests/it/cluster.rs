//! Tests `apelora server` and `apelora worker` with one database and a simulated cluster.

use apelora_lab::incus::InstancePlan;
use apelora_lab::site::{Site, SitePlan};
use apelora_status::text::ReasonText as _;
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::command::apelora;
use crate::nodes::TestServer;
use crate::running::{Running, address, request, until};

pub(crate) struct Cluster {
    pub(crate) server: TestServer,
    pub(crate) site: Site,
    /// The simulated cluster runs on the threads of this runtime.
    _runtime: Runtime,
}

impl Cluster {
    /// Starts a cluster of four members, with one instance on `s3`.
    pub(crate) fn start() -> Self {
        let server = TestServer::start(&[]);
        let mut plan = SitePlan::new(&["s1", "s2", "s3", "s4"], &server.dir.path().join("site"));
        plan.cluster.offline_threshold = std::time::Duration::from_secs(11);
        plan.cluster.instances = vec![InstancePlan::new("default", "web3", "s3")];
        let runtime = Runtime::new().unwrap();
        let site = runtime.block_on(Site::start(plan)).unwrap();
        Self { server, site, _runtime: runtime }
    }

    /// Returns the environment variables for connecting to this cluster.
    pub(crate) fn incus(&self) -> [(&'static str, String); 4] {
        let text = |path: std::path::PathBuf| path.to_str().unwrap().to_owned();
        [
            ("APELORA_INCUS_URL", self.site.incus_urls().join(",")),
            ("APELORA_INCUS_CLIENT_CERT", text(self.site.client_cert())),
            ("APELORA_INCUS_CLIENT_KEY", text(self.site.client_key())),
            ("APELORA_INCUS_SERVER_CERT", text(self.site.server_cert())),
        ]
    }

    /// Starts a worker process.
    pub(crate) fn worker(&self, flags: &[&str]) -> Running {
        let settings = [
            ("APELORA_BMC_MAP", self.site.bmc_map().to_str().unwrap().to_owned()),
            ("APELORA_BMC_FENCE_AFTER_SECS", "20".to_owned()),
            ("APELORA_WORKER_LISTEN", "127.0.0.1:0".to_owned()),
        ];
        let incus = self.incus();
        let secrets = self.site.secrets().iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let environment: Vec<_> = settings
            .iter()
            .chain(&incus)
            .map(|(name, value)| (*name, value.as_str()))
            .chain(secrets)
            .collect();
        Running::start(&mut apelora(self.server.dir.path(), &environment, &[&["worker"], flags].concat()))
    }

    pub(crate) fn stop(&self, worker: Running) {
        let (code, _, err) = worker.stop("-TERM");
        assert_eq!(code, Some(0), "{err}");
        for secret in self.site.secrets().values() {
            assert!(!err.contains(secret), "{err}");
        }
    }

    pub(crate) fn power_off_requests(&self) -> u32 {
        let members = self.site.cluster().members().iter();
        members.map(|member| self.site.bmc(member).unwrap().power_off_requests()).sum()
    }

    /// Returns the audit rows about `s3` whose action is `action`.
    fn audit(&self, action: &str) -> Vec<Value> {
        let list = ["audit", "list", "--member", "s3", "--action", action, "--format", "json"];
        self.server.ok(&list).json().as_array().unwrap().clone()
    }
}

#[test]
fn a_dry_run_says_so_and_sends_nothing() {
    let cluster = Cluster::start();
    let worker = cluster.worker(&["--dry-run"]);
    let at = address(&worker.err("http://"));
    worker.err("The cluster answers and lists 4 members.");
    cluster.site.cluster().crash("s3").unwrap();
    worker.err("the decision to power off s3 is stored");
    let ended = worker.err("The power-off of s3 ended: ");
    assert!(ended.contains(apelora_fencing::ReasonCode::DryRun.remedy()), "{ended}");

    let row = cluster.audit("cluster.member.power_off").pop().unwrap();
    assert_eq!((&row["outcome"], &row["reason_code"]), (&"refused".into(), &"dry_run".into()), "{row}");
    for arguments in [&["fence", "explain", "s3"][..], &["member", "list"], &["member", "show", "s3"]] {
        let said = cluster.server.ok(arguments).out;
        assert!(said.contains("It runs with --dry-run and powers nothing off."), "{arguments:?}: {said}");
    }
    let figures = request(&at, "GET", "/metrics", "").1;
    // Every further decision increments the counter, so only check that it is not zero.
    let refusals = figures.split_once("apelora_fence_refusals_total{reason=\"dry_run\"} ").expect(&figures).1;
    assert!(!refusals.starts_with('0'), "{figures}");
    assert_eq!(cluster.power_off_requests(), 0);
    assert!(cluster.site.cluster().has_power("s3").unwrap());
    assert!(cluster.site.cluster().running_on("default", "web3").is_empty());
    cluster.stop(worker);
}

#[test]
fn entries_of_the_map_that_were_exchanged_are_named_by_day() {
    let cluster = Cluster::start();
    let path = cluster.site.bmc_map();
    let mut map: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    let (one, other) = (map["members"]["s1"].take(), map["members"]["s2"].take());
    (map["members"]["s1"], map["members"]["s2"]) = (other, one);
    std::fs::write(path, map.to_string()).unwrap();
    let worker = cluster.worker(&[]);
    for member in ["s1", "s2"] {
        let uuid = cluster.site.bmc(member).unwrap().uuid().to_owned();
        let told = worker.err(&format!("{member}: online: if it fails, it cannot be powered off, because its BMC belongs to another server"));
        assert!(told.contains(&format!("Its own hardware UUID is {uuid}")), "{told}");
    }
    until(|| {
        cluster
            .server
            .ok(&["member", "list"])
            .out
            .starts_with("2 of 4 servers are protected. Action required, but not urgent.\n")
    });
    let list = cluster.server.ok(&["member", "list"]).out;
    assert!(list.contains("Action required:\n  s1: online: if it fails, it cannot be powered off, because its BMC belongs to another server"), "{list}");
    let figures = request(cluster.server.url.trim_start_matches("http://"), "GET", "/metrics", "").1;
    assert!(figures.contains("apelora_cluster_members_other_hardware 2\n"), "{figures}");
    cluster.stop(worker);
}

#[test]
fn a_persons_word_is_taken_without_a_worker_and_honoured_by_the_next_one() {
    let cluster = Cluster::start();
    let first = cluster.worker(&[]);
    first.err("The cluster answers and lists 4 members.");
    let s3 = || cluster.server.run(&["member", "show", "s3", "--format", "json"]);
    // Wait until the worker has listed the server's instances, which it does only while the server is
    // healthy.
    until(|| s3().out.contains("web3"));
    cluster.site.cluster().crash("s3").unwrap();
    first.err("s3: offline for");
    until(|| s3().json()["member"]["online"] == false);
    cluster.stop(first);

    // The last BMC reading may predate the power loss and still say On.
    let confirm = "member confirm-off s3 --reason dark --yes s3 --incarnation 1 --although-it-reads-on";
    let confirmed = cluster.server.run(&confirm.split(' ').collect::<Vec<_>>());
    assert_eq!(confirmed.code, 0, "{confirmed:?}");
    cluster.site.lose_power("s3").unwrap();

    let second = cluster.worker(&[]);
    second.err("This worker leads (epoch 2)");
    second.err("Instance web3 (project default) runs again on s");
    second.err("The failover of s3 is complete");
    assert_eq!(cluster.audit("cluster.member.power_off"), Vec::<Value>::new());
    assert_eq!(cluster.audit("cluster.member.recovered").len(), 1);
    assert_eq!(cluster.power_off_requests(), 0);
    assert!(cluster.site.cluster().ran_twice().is_empty());
    cluster.stop(second);
}
