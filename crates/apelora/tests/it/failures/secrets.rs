//! Injects every kind of BMC fault, then checks that no BMC password leaked into files, logs or output.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use apelora_fencing::stored_rows::RecordStatus;
use apelora_lab::https::{
    CertificateAuthority, CertificatePlan, FullResponse, Handler, HttpReply, HttpsServer, ListenerHandle,
    ReceivedRequest, TlsVersion, Validity,
};
use apelora_lab::site::{BmcFault, BmcKind, MemberPlan, Site, SitePlan};
use apelora_maintenance::Stamp;
use apelora_store::{Engine, NodeColumn, NodePatch, RecordQuery, Store};
use serde_json::{Value, json};
use time::macros::datetime;
use uuid::Uuid;

use super::database::Database;
use super::forms::leaks;
use super::process::{Process, until};
use crate::command::{CommandOutput, apelora, run};
use crate::running::request;

const SYSTEM: &str = "/redfish/v1/Systems/1";

/// A function that alters a BMC response body and returns the HTTP status to send.
///
/// Its arguments are the request's sequence number, the credential that the client sent, and the body.
type Tamper = fn(usize, &str, &mut Value) -> u16;

/// A BMC that echoes the credential in fields that a client might log, using a different field each time.
struct Echo {
    uuid: String,
    tamper: Tamper,
    request_count: AtomicUsize,
}

impl Handler for Echo {
    fn answer(&self, request: &ReceivedRequest) -> HttpReply {
        let credential = request.header("authorization").unwrap_or_default().to_owned();
        let number = self.request_count.fetch_add(1, Ordering::SeqCst);
        if request.path.trim_end_matches('/') == "/redfish/v1/Systems" {
            return HttpReply::Full(FullResponse::json(
                200,
                &json!({ "Members": [{ "@odata.id": SYSTEM }] }),
            ));
        }
        let mut body = json!({"@odata.id": SYSTEM, "UUID": self.uuid, "PowerState": "On",
            "Actions": {"#ComputerSystem.Reset": {"target": format!("{SYSTEM}/Actions/ComputerSystem.Reset")}}});
        let status = (self.tamper)(number, &credential, &mut body);
        HttpReply::Full(
            FullResponse::json(status, &body)
                .with_header("Location", &credential)
                .with_header("Server", &credential),
        )
    }
}

/// Puts the credential, with and without its `Basic` prefix, into error responses.
fn echo_in_errors(number: usize, credential: &str, body: &mut Value) -> u16 {
    let encoded = credential.trim_start_matches("Basic ");
    *body = json!({"error": {"code": credential, "message": encoded, "@Message.ExtendedInfo": [
        {"MessageId": encoded, "Message": credential, "MessageArgs": [credential, encoded]}]}});
    [500, 503, 403, 404, 400, 401][number % 6]
}

/// Echoes the credential in the response's power state or manufacturer field.
fn echo_in_state(number: usize, credential: &str, body: &mut Value) -> u16 {
    let encoded = credential.trim_start_matches("Basic ");
    match number % 3 {
        0 => body["PowerState"] = encoded.into(),
        1 => body["PowerState"] = credential.into(),
        _ => {
            body["PowerState"] = encoded.trim_end_matches('=').into();
            body["Manufacturer"] = credential.into();
        }
    }
    200
}

/// Echoes the credential in the system's `UUID`, `@odata.id` or reset target, or responds with a redirect.
fn echo_in_ids(number: usize, credential: &str, body: &mut Value) -> u16 {
    let encoded = credential.trim_start_matches("Basic ");
    match number % 4 {
        0 => body["UUID"] = encoded.into(),
        1 => body["@odata.id"] = format!("/redfish/v1/Systems/{encoded}").into(),
        2 => body["Actions"]["#ComputerSystem.Reset"]["target"] = credential.into(),
        _ => return 302,
    }
    200
}

/// The members, each annotated with the fault of its BMC. The first members host the cluster's database.
const MEMBERS: [(&str, BmcKind); 12] = [
    ("m11", BmcKind::Ipmi),    // no fault
    ("m12", BmcKind::Redfish), // the password is not given
    ("m09", BmcKind::Redfish), // echoes the credential in names
    ("m03", BmcKind::Redfish), // the certificate is from an untrusted CA
    ("m04", BmcKind::Redfish), // the certificate has expired
    ("m05", BmcKind::Redfish), // unreachable
    ("m06", BmcKind::Ipmi),    // unreachable
    ("m01", BmcKind::Redfish), // the password is wrong
    ("m02", BmcKind::Ipmi),    // the password is wrong
    ("m07", BmcKind::Redfish), // echoes the credential in errors
    ("m08", BmcKind::Redfish), // echoes the credential in power state and manufacturer
    ("m10", BmcKind::Redfish), // no fault
];
/// The members that fail: fewer than half of the cluster.
const VICTIMS: [&str; 5] = ["m01", "m02", "m07", "m08", "m10"];

struct FaultySite {
    site: Site,
    /// The BMC passwords, keyed by environment variable.
    secrets: BTreeMap<String, String>,
    _echoes: Vec<(Arc<HttpsServer<Echo>>, ListenerHandle)>,
}

impl FaultySite {
    async fn start(folder: &Path) -> Self {
        let names: Vec<&str> = MEMBERS.iter().map(|(name, _)| *name).collect();
        let mut plan = SitePlan::new(&names, &folder.join("site"));
        plan.members = MEMBERS.iter().map(|(name, bmc)| MemberPlan::new(name, *bmc)).collect();
        plan.cluster.offline_threshold = std::time::Duration::from_secs(11);
        let site = Site::start(plan).await.unwrap();
        site.bmc("m05").unwrap().set_fault(Some(&BmcFault::Unreachable));
        site.bmc("m06").unwrap().set_fault(Some(&BmcFault::Unreachable));

        let mut map: Value = serde_json::from_str(&fs::read_to_string(site.bmc_map()).unwrap()).unwrap();
        let (ours, another) =
            (CertificateAuthority::new("Echoes").unwrap(), CertificateAuthority::new("Another").unwrap());
        let write = |name: &str, text: &str| {
            let path = folder.join(name);
            fs::write(&path, text).unwrap();
            path.canonicalize().unwrap().to_str().unwrap().to_owned()
        };
        map["members"]["m03"]["ca_file"] = write("another.pem", another.pem()).into();
        let ca_file = write("echoes.pem", ours.pem());
        let mut echoes = Vec::new();
        let each: [(&str, Validity, Tamper); 4] = [
            ("m04", Validity::Expired, echo_in_errors),
            ("m07", Validity::Valid, echo_in_errors),
            ("m08", Validity::Valid, echo_in_state),
            ("m09", Validity::Valid, echo_in_ids),
        ];
        for (name, life, tamper) in each {
            let plan =
                CertificatePlan { validity: life, ..CertificatePlan::for_address([127, 0, 0, 1].into()) };
            let entry = &mut map["members"][name];
            let uuid = entry["uuid"].as_str().unwrap().to_owned();
            let identity = ours.issue(&plan).unwrap();
            let echo = Echo { uuid, tamper, request_count: AtomicUsize::new(0) };
            let server = HttpsServer::new(echo, identity.server(TlsVersion::V12).unwrap());
            let listening = server.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
            entry["address"] = listening.address().to_string().into();
            entry["system"] = SYSTEM.into();
            entry["ca_file"] = ca_file.clone().into();
            echoes.push((server, listening));
        }
        fs::write(site.bmc_map(), map.to_string()).unwrap();

        // Use characters that each encoding escapes differently, and stay within IPMI's password length
        // limit.
        let mut secrets = site.secrets().clone();
        for (name, _) in MEMBERS.iter().filter(|(name, _)| !["m10", "m11"].contains(name)) {
            secrets.insert(
                format!("APELORA_BMC_SECRET_{}", name.to_uppercase()),
                format!("Zq%7/+&=\"Kd-{name}"),
            );
        }
        Self { site, secrets, _echoes: echoes }
    }

    /// Returns the environment variables for a worker.
    fn environment(&self, database: &str) -> Vec<(String, String)> {
        let path = |path: std::path::PathBuf| path.to_str().unwrap().to_owned();
        let site = &self.site;
        let environment = vec![
            ("APELORA_HOST", "w1".to_owned()),
            ("APELORA_DATABASE_URL", database.to_owned()),
            ("APELORA_WORKER_LISTEN", "127.0.0.1:0".to_owned()),
            ("APELORA_BMC_FENCE_AFTER_SECS", "20".to_owned()),
            ("APELORA_INCUS_URL", site.incus_urls()[..3].join(",")),
            ("APELORA_INCUS_CLIENT_CERT", path(site.client_cert())),
            ("APELORA_INCUS_CLIENT_KEY", path(site.client_key())),
            ("APELORA_INCUS_SERVER_CERT", path(site.server_cert())),
            ("APELORA_BMC_MAP", path(site.bmc_map())),
            ("APELORA_LOG", "trace".to_owned()),
        ];
        let secrets = self.secrets.iter().filter(|(name, _)| !name.ends_with("M12"));
        environment
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .chain(secrets.map(|(name, value)| (name.clone(), value.clone())))
            .collect()
    }
}

fn borrowed(environment: &[(String, String)]) -> Vec<(&str, &str)> {
    environment.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
}

/// The texts to search for leaked secrets: stored data, API responses and output, each labelled with its
/// source.
struct Collected {
    texts: Vec<(String, String)>,
}

impl Collected {
    fn add(&mut self, source: impl Into<String>, text: impl Into<String>) {
        self.texts.push((source.into(), text.into()));
    }

    fn command(&mut self, arguments: &[&str], done: &CommandOutput) {
        self.add(format!("apelora {}", arguments.join(" ")), format!("{}\n{}", done.out, done.err));
    }
}

pub(super) async fn nothing_holds_a_secret(engine: Engine) {
    let folder = tempfile::tempdir().unwrap();
    let database = Database::new(engine, folder.path()).await;
    let store = database.store().await;
    let node = NodePatch::new()
        .with(NodeColumn::Uuid, Uuid::nil().to_string())
        .with(NodeColumn::Name, "m10")
        .with(NodeColumn::Driver, "fake-hardware");
    let at = datetime!(2026-11-30 04:00:00);
    let stamp = Stamp { change: Uuid::nil(), entry: Uuid::max(), at, host: "night".to_owned() };
    store.create_node(&stamp, node, None).await.unwrap();
    let faulty = FaultySite::start(folder.path()).await;
    let environment = faulty.environment(database.url());
    let environment = borrowed(&environment);
    let worker = Process::start("worker", &mut apelora(folder.path(), &environment, &["worker"]));
    let for_server = [("APELORA_DATABASE_URL", database.url()), ("APELORA_LOG", "trace")];
    let serve = ["server", "--listen", "127.0.0.1:0"];
    let server = Process::start("server", &mut apelora(folder.path(), &for_server, &serve));
    let api = server.address().await;

    let mut collected = Collected { texts: Vec::new() };
    until("all members to be stored as Online", async || {
        let members = store.stored_members().await.unwrap();
        (members.len() == MEMBERS.len() && members.iter().all(|m| m.row.online)).then_some(())
    })
    .await;
    for victim in VICTIMS {
        faulty.site.cluster().crash(victim).unwrap();
    }
    wait_for_bmc_faults(&store, &worker).await;

    let check = run(folder.path(), &environment, &["bmc", "check", "--format", "json"]);
    assert_eq!(check.json().as_array().unwrap().len(), MEMBERS.len(), "{check:?}");
    collected.command(&["bmc", "check", "--format", "json"], &check);
    let check = run(folder.path(), &environment, &["bmc", "check"]);
    collected.command(&["bmc", "check"], &check);
    collect_command_output(&mut collected, folder.path(), &api);
    collect_responses(&mut collected, &store, &api).await;
    let own = worker.address().await;
    for path in ["/metrics", "/readyz", "/healthz", "/nothing"] {
        collected.add(format!("worker {path}"), request(&own, "GET", path, "").1);
    }
    for process in [&worker, &server] {
        let line = fs::read(format!("/proc/{}/cmdline", process.id())).unwrap();
        collected.add(format!("arguments of the {}", process.name), String::from_utf8_lossy(&line));
        assert_eq!(process.terminate().await, Some(0), "{}", process.name);
        collected.add(format!("log of the {}", process.name), process.lines().join("\n"));
    }
    collected.add("the database", database.dump().await);

    assert_no_leaks(&collected, &faulty);
    store.close().await;
    database.drop().await;
}

/// Waits until the worker has encountered every BMC fault.
async fn wait_for_bmc_faults(store: &Store, worker: &Process) {
    until("the records of the victims", async || {
        let records =
            store.fence_records(&RecordQuery { limit: 100, ..RecordQuery::default() }).await.unwrap();
        let ended = |victim: &str, status: RecordStatus| {
            records.iter().any(|record| record.member.as_str() == victim && record.status == status)
        };
        let refused = VICTIMS[..4].iter().all(|victim| ended(victim, RecordStatus::Refused));
        (refused && ended("m10", RecordStatus::Fenced)).then_some(())
    })
    .await;
    // The BMCs of healthy members are contacted by the periodic BMC check.
    for member in ["m03", "m04", "m05", "m06", "m09", "m12"] {
        worker.wait_for_log(&format!("{member}'s BMC (")).await;
    }
}

/// Collects the output of commands, including refused ones.
fn collect_command_output(collected: &mut Collected, folder: &Path, api: &str) {
    let endpoint = format!("http://{api}");
    let environment = [("APELORA_ENDPOINT", endpoint.as_str())];
    let all: &[&[&str]] = &[
        &["member", "list"],
        &["member", "show", "m01"],
        &["member", "show", "m08", "--format", "json"],
        &["fence", "explain", "m02"],
        &["fence", "explain", "m07"],
        &["member", "confirm-off", "m01", "--reason", "looked at it", "--yes", "m01"],
        &["bmc", "trust", "m09", "--reason", "checked"],
        &["audit", "list"],
        &["audit", "list", "--format", "csv"],
        &["audit", "list", "--format", "json"],
        &["settings", "show"],
        &["settings", "show", "--format", "json"],
        &["history", "list", "m10"],
        &["node", "show", "m10"],
        &["member", "show", "nobody"],
        &["worker", "--help"],
        &["bmc", "check", "--help"],
        &["server", "--help"],
        &["worker", "--bmc-map", "/nonexistent"],
    ];
    for arguments in all {
        collected.command(arguments, &run(folder, &environment, arguments));
    }
}

/// Collects the responses of all readable API routes, and some error responses.
async fn collect_responses(collected: &mut Collected, store: &Store, api: &str) {
    let (status, document) = request(api, "GET", "/openapi.json", "");
    assert_eq!(status, 200, "{document}");
    collected.add("/openapi.json", document.clone());
    let document: Value = serde_json::from_str(&document).unwrap();
    let records = store.fence_records(&RecordQuery { limit: 100, ..RecordQuery::default() }).await.unwrap();
    let mut good = 0;
    for (path, methods) in document["paths"].as_object().unwrap() {
        if methods.get("get").is_none() {
            continue;
        }
        let last = |name: &str| name.split('/').next_back().unwrap_or_default().to_owned();
        let mut targets = vec![path.clone()];
        while let Some(at) = targets.iter().position(|path| path.contains('{')) {
            let path = targets.swap_remove(at);
            let (before, rest) = path.split_once('{').unwrap();
            let (_, after) = rest.split_once('}').unwrap();
            let values: Vec<String> = match last(before.trim_end_matches('/')).as_str() {
                "members" => MEMBERS.iter().map(|(name, _)| (*name).to_owned()).collect(),
                "records" => records.iter().map(|record| record.id.0.to_string()).collect(),
                _ => vec!["m10".to_owned()],
            };
            targets.extend(values.iter().map(|value| format!("{before}{value}{after}")));
        }
        for target in targets {
            let (status, body) = request(api, "GET", &target, "");
            good += u32::from(status == 200);
            collected.add(target, body);
        }
    }
    assert!(good > 30, "{good} answers");
    for query in ["?limit=1000", "?format=csv", "?format=jsonl"] {
        let target = format!("/apelora/v1/audit{query}");
        collected.add(target.clone(), request(api, "GET", &target, "").1);
    }
    for target in ["/apelora/v1/members/m01/confirm-off", "/apelora/v1/members/m01/trust", "/v1/nodes"] {
        collected.add(format!("POST {target}"), request(api, "POST", target, r#"{"no": "such"}"#).1);
    }
    collected.add("/metrics", request(api, "GET", "/metrics", "").1);
}

fn assert_no_leaks(collected: &Collected, faulty: &FaultySite) {
    let secrets: Vec<(String, String)> = faulty.secrets.clone().into_iter().collect();
    let mut found = Vec::new();
    let mut bytes = 0;
    for (source, text) in &collected.texts {
        bytes += text.len();
        found.extend(leaks(text, &secrets).into_iter().map(|leak| format!("{source}: {leak}")));
    }
    println!(
        "{} texts with {bytes} bytes were searched for {} secrets",
        collected.texts.len(),
        secrets.len()
    );
    // Sanity check: the collected texts contain the expected content.
    for (source, words) in [
        ("log of the worker", "m07's BMC (redfish)"),
        ("log of the worker", "setting=log value=trace"),
        ("log of the server", "setting=log value=trace"),
        ("the database", "cluster.member.power_off"),
        ("the database", "ipmi_auth"),
        ("/metrics", "apelora_"),
        ("worker /metrics", "apelora_bmc_requests_total"),
        ("/apelora/v1/settings", "APELORA_BMC_SECRET_M01"),
        ("apelora audit list --format csv", "m02"),
        ("apelora bmc check", "m12"),
    ] {
        let text = collected.texts.iter().find(|(name, _)| name == source).map(|(_, text)| text.as_str());
        assert!(text.is_some_and(|text| text.contains(words)), "no {words} in {source}: {text:?}");
    }
    assert!(found.is_empty(), "{} leaks:\n{}", found.len(), found.join("\n"));
}
