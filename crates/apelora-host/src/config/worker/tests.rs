use std::io::Write as _;

use super::*;
use crate::config::tests::find;
use crate::config::{Provenance, Sources, load};

fn load_worker(
    environment: &[(&str, &str)],
    flags: &[(&str, &str)],
) -> Result<(WorkerOptions, Provenance), String> {
    let flags = flags.iter().map(|(k, v)| (find(k).unwrap(), (*v).to_owned())).collect();
    let environment = environment.iter().map(|(k, v)| (k.into(), v.into())).collect();
    load(&Sources { environment, flags, ..Sources::default() }).map_err(|line| line.to_string())
}

fn load_error(flags: &[(&str, &str)]) -> String {
    match load_worker(&[], flags) {
        Ok((config, _)) => panic!("accepted: {config:?}"),
        Err(line) => line,
    }
}

#[test]
fn defaults_watch_the_cluster_of_this_host_and_switch_nothing_off() {
    let (config, _) = load_worker(&[], &[]).unwrap();
    assert_eq!(config.worker.worker_listen.to_string(), "127.0.0.1:9642");
    assert_eq!(config.limits, Limits::PRODUCTION);
    assert_eq!(config.incus.urls, ["unix:///var/lib/incus/unix.socket"]);
    assert!(config.incus.client_cert.is_none() && config.incus.server_cert.is_none());
    assert!(!config.incus.single_view && !config.incus.healing_off && config.incus.shared_pools.is_empty());
    assert_eq!(config.bmcs.bmc_map, None);
    assert!(!config.bmcs.bmc_allow_lab && !config.worker.failure_domain_rule);
    assert_eq!(config.bmcs.lab_san_vms, ["apelora-san"]);
    assert_eq!(config.storage_leases.sanlock_hosts, None);
}

const URLS: &str = "https://s1,https://10.0.0.2:9443, https://[fd00::4]:444/";

/// The files of a certificate and its key.
struct CertFiles {
    _folder: tempfile::TempDir,
    cert: String,
    key: String,
}

impl CertFiles {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let generated = rcgen::generate_simple_self_signed(["worker".to_owned()]).unwrap();
        let file = |name: &str, pem: String| {
            let path = folder.path().join(name);
            std::fs::write(&path, pem).unwrap();
            path.to_str().unwrap().to_owned()
        };
        let (cert, key) =
            (file("w.crt", generated.cert.pem()), file("w.key", generated.signing_key.serialize_pem()));
        Self { _folder: folder, cert, key }
    }

    fn https(&self) -> [(&str, &str); 4] {
        [
            ("incus_url", URLS),
            ("incus_client_cert", &self.cert),
            ("incus_client_key", &self.key),
            ("incus_server_cert", &self.cert),
        ]
    }
}

#[test]
fn an_https_cluster_has_several_endpoints_and_both_sides_are_known() {
    let pair = CertFiles::new();
    let (config, _) = load_worker(&[], &pair.https()).unwrap();
    assert_eq!(config.incus.urls, ["https://s1", "https://10.0.0.2:9443", "https://[fd00::4]:444/"]);
    assert_eq!(config.incus.client_key, Some(pair.key.clone().into()));
    assert_eq!(config.incus.server_cert, Some(pair.cert.clone().into()));
    let mut system = pair.https();
    system[3].1 = "system";
    assert_eq!(load_worker(&[], &system).unwrap().0.incus.server_cert, None);
}

#[test]
fn files_that_hold_something_else_are_told_by_their_setting() {
    let (pair, other) = (CertFiles::new(), CertFiles::new());
    for (i, file, expected) in [
        (1, "/dev/null", "--incus-client-cert (flag): /dev/null: it holds no certificate"),
        (2, "/dev/null", "--incus-client-cert (flag): /dev/null: it holds no private key"),
        (2, &other.key, "--incus-client-cert (flag): "),
        (3, "/dev/null", "--incus-server-cert (flag): the file of pinned server certificates /dev/null"),
    ] {
        let mut wrong = pair.https();
        wrong[i].1 = file;
        let line = load_error(&wrong);
        assert!(line.starts_with(expected) && line.contains("; "), "{line}");
    }
}

#[test]
fn contradictions_about_the_cluster_are_refused() {
    let pair = CertFiles::new();
    for (missing, expected) in [
        ("incus_client_cert", "--incus-client-key (flag): has no certificate; set incus_client_cert too"),
        ("incus_client_key", "--incus-client-cert (flag): has no private key; set incus_client_key too"),
        ("incus_server_cert", "--incus-url (flag): an https Incus needs incus_server_cert"),
    ] {
        let some: Vec<_> = pair.https().into_iter().filter(|(name, _)| *name != missing).collect();
        let line = load_error(&some);
        assert!(line.starts_with(expected), "{line}");
    }
    let line = load_error(&pair.https()[..1]);
    assert!(line.starts_with("--incus-url (flag): an https Incus needs incus_client_cert"), "{line}");
    for setting in ["incus_client_cert", "incus_client_key", "incus_server_cert"] {
        let line = load_error(&[(setting, "/dev/null")]);
        assert!(line.contains("without an https endpoint in incus_url"), "{line}");
    }
    for (url, expected) in [
        ("https://s1,https://S1:8443", "https://s1:8443 is given twice"),
        ("unix:///a,unix:///a", "'unix:///a' is given twice"),
        ("unix:///a,,unix:///b", "has an empty item"),
        ("unix://a", "names no socket"),
        ("https://s1/1.0", "is not a bare address"),
        ("https://s1:0", "no valid port"),
        ("s1:8443", "is not an Incus address"),
    ] {
        let mut https = pair.https();
        https[0].1 = url;
        let line = load_error(&https);
        assert!(line.starts_with("--incus-url (flag): ") && line.contains(expected), "{url}: {line}");
    }
    let line = load_error(&[("incus_url", "unix:///a,unix:///b"), ("incus_single_view", "1")]);
    assert!(line.starts_with("--incus-single-view (flag): has no effect with several endpoints"), "{line}");
}

#[test]
fn the_figures_keep_their_relations() {
    let (config, _) =
        load_worker(&[], &[("bmc_fence_after_secs", "20"), ("pass_interval_secs", "10")]).unwrap();
    assert_eq!((config.limits.fence_after.as_secs(), config.limits.pass_interval.as_secs()), (20, 10));
    assert_eq!(config.limits.violated_constraint(), None);
    let line = load_error(&[("bmc_fence_after_secs", "19")]);
    assert!(line.contains("give a whole number from 20 to 3600"), "{line}");
}

#[test]
fn checks_need_their_file() {
    let none = || Vec::new();
    let sources = Sources { environment: none(), ..Sources::default() };
    let line = load::<BmcCheckOptions>(&sources).map(|_| ()).unwrap_err().to_string();
    assert_eq!(
        line,
        "bmc_map: not set; set APELORA_BMC_MAP or --bmc-map, or run `apelora setup` as root. \
         `apelora bmc check --address ADDRESS --user NAME` needs no BMC map"
    );
    let sources = Sources { environment: none(), ..Sources::default() };
    let line = load::<StorageLeaseCheckOptions>(&sources).map(|_| ()).unwrap_err().to_string();
    assert_eq!(line, "sanlock_hosts: not set; set APELORA_SANLOCK_HOSTS or --sanlock-hosts");
}

#[test]
fn what_is_in_force_is_shown_with_its_source_and_without_secrets() {
    let mut file = tempfile::Builder::new().suffix(".toml").tempfile().unwrap();
    file.write_all(b"pass_interval_secs = 4\n").unwrap();
    let environment = [
        ("APELORA_DATABASE_URL", "postgresql://a:s3cret@db/x"),
        ("APELORA_BMC_SECRET_S1", "calvin"),
        ("APELORA_CONFIG", file.path().to_str().unwrap()),
    ];
    let (_, provenance) = load_worker(&environment, &[("bmc_fence_after_secs", "45")]).unwrap();
    let shown = |name: &str| {
        let found = provenance.effective.iter().find(|setting| setting.name == name).expect(name);
        (found.value.as_str(), found.source.into())
    };
    assert_eq!(shown("APELORA_DATABASE_URL"), ("postgresql://a@db/x", "environment"));
    assert_eq!(shown("APELORA_PASS_INTERVAL_SECS"), ("4", "file"));
    assert_eq!(shown("APELORA_BMC_FENCE_AFTER_SECS"), ("45", "flag"));
    assert_eq!(shown("APELORA_LAB_SAN_VMS"), ("apelora-san", "default"));
    assert_eq!(shown("APELORA_BMC_MAP"), ("", "default"));
    assert_eq!(shown("APELORA_BMC_SECRET_S1"), ("***", "environment"));
    assert_eq!(provenance.effective.len(), WorkerOptions::settings().len() + 1);
    let all = format!("{:?}", provenance.effective);
    assert!(!all.contains("s3cret") && !all.contains("calvin"), "{all}");
}

#[test]
fn a_pipe_is_refused_and_its_writer_not_waited_for() {
    let folder = tempfile::tempdir().unwrap();
    let pipe = folder.path().join("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let pipe = pipe.to_str().unwrap();
    for setting in ["bmc_map", "sanlock_hosts"] {
        let line = load_error(&[(setting, pipe)]);
        assert!(line.contains("it is a pipe") && line.contains("give the path of a file"), "{line}");
    }
}
