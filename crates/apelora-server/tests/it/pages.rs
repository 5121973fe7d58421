//! Tests the operational endpoints, such as health and metrics, and the server's log output.

use std::cell::RefCell;
use std::io::Write;

use apelora_server::Microversion;
use serde_json::json;

use crate::client;
use crate::lab::Lab;

on_every_engine!(
    #[tokio::test]
    async fn health_and_figures(engine: &str, lab: Lab) {
        for path in ["/healthz", "/readyz"] {
            assert_eq!(
                client::send(lab.address, "GET", path, &[], None).await.expect(200).body,
                "ok\n",
                "{engine}"
            );
        }
        lab.node("n1").await;
        lab.entry("n1", "operator_hold", "x").await;
        client::send(lab.address, "BREW", "/v1/nodes", &[], None).await.expect(405);
        let answer = client::send(lab.address, "GET", "/metrics", &[], None).await.expect(200);
        assert!(answer.header("content-type").unwrap().starts_with("application/openmetrics-text"));
        for line in [
            r#"apelora_maintenance_entries{type="operator_hold",scope="system"} 1"#,
            r#"apelora_maintenance_entries{type="operator_hold",scope="lessee"} 0"#,
            r#"apelora_maintenance_entries{type="legacy",scope="owner"} 0"#,
            r#"apelora_http_requests_total{route="/v1/nodes/{node_ident}/maintenance",method="POST",status="2xx"} 1"#,
            r#"apelora_http_requests_total{route="/v1/nodes",method="other",status="4xx"} 1"#,
            r#"apelora_http_requests_in_flight 0"#,
            r#"apelora_store_retries_total{why="deadlock"} 0"#,
            r#"apelora_http_turned_away_total{why="queue_full"} 0"#,
        ] {
            assert!(answer.body.contains(&format!("{line}\n")), "{engine}: {line} in\n{}", answer.body);
        }
        assert!(answer.body.ends_with("# EOF\n"));
    }
);

#[tokio::test]
async fn the_document() {
    let lab = Lab::sqlite().await;
    let document = client::send(lab.address, "GET", "/openapi.json", &[], None).await.expect(200).json();
    let entry = &document["components"]["schemas"]["MaintenanceEntry"]["properties"];
    // The OpenAPI schema of an entry matches a real entry.
    lab.node("n1").await;
    lab.entry("n1", "operator_hold", "x").await;
    let latest = [("OpenStack-API-Version", "baremetal-maintenance latest")];
    let listed = client::send(lab.address, "GET", "/v1/nodes/n1/maintenance", &latest, None).await;
    let shown = listed.expect(200).json()["maintenance"][0].clone();
    let mut keys: Vec<_> = shown.as_object().unwrap().keys().collect();
    // Only a user of Keystone has a name beside the id.
    let mut documented: Vec<_> =
        entry.as_object().unwrap().keys().filter(|key| *key != "asserted_by_name").collect();
    keys.sort();
    documented.sort();
    assert_eq!(keys, documented);
}

#[tokio::test]
async fn clients_find_typed_maintenance_and_request_it_by_its_own_version() {
    const HEADER: &str = "OpenStack-API-Version";
    let lab = Lab::sqlite().await;
    let service = client::send(lab.address, "GET", "/apelora/v1", &[], None).await.expect(200).json();
    let expected = json!({
        "name": "Apelora",
        "version": env!("CARGO_PKG_VERSION"),
        "maintenance": {
            "microversion": "1.116",
            "service_type": "baremetal-maintenance",
            "min_version": "1.0",
            "max_version": "1.1",
        },
    });
    assert_eq!(service, expected);
    lab.node("n1").await;
    let entry = lab.entry("n1", "operator_hold", "x").await;
    let path = "/v1/nodes/n1/maintenance";
    let single = format!("{path}/{entry}");
    for (version, status) in [
        ("baremetal-maintenance 1.0", 200),
        ("baremetal-maintenance latest", 200),
        ("baremetal 1.115, baremetal-maintenance 1.0", 200),
        ("baremetal-maintenance 2.0", 406),
        ("baremetal 1.115", 404),
    ] {
        for path in [path, &single] {
            client::send(lab.address, "GET", path, &[(HEADER, version)], None).await.expect(status);
        }
    }
    // On other routes the header has no effect: nodes have no names in the default version.
    let own = [(HEADER, "baremetal-maintenance 1.0")];
    client::send(lab.address, "GET", "/v1/nodes/n1", &own, None).await.expect(404);
    client::send(lab.address, "DELETE", path, &own, None).await.expect(204);

    let pinned = Lab::configured(|config| {
        config.max_microversion = Microversion::new(115);
        config.typed_maintenance = false;
    })
    .await;
    let service = client::send(pinned.address, "GET", "/apelora/v1", &[], None).await.expect(200).json();
    assert_eq!(service["maintenance"], json!(null));
    let body = json!({"driver": "fake-hardware"});
    let node = pinned.call_at("1.115", "POST", "/v1/nodes", Some(body)).await.expect(201).json();
    let path = format!("/v1/nodes/{}/maintenance", node["uuid"].as_str().unwrap());
    client::send(pinned.address, "GET", &path, &own, None).await.expect(404);
}

#[tokio::test]
async fn beside_an_ironic_typed_maintenance_has_only_its_own_version() {
    const LEGACY: &str = "X-OpenStack-Ironic-API-Version";
    const SHARED: &str = "OpenStack-API-Version";
    let lab = Lab::configured(|config| config.max_microversion = Microversion::new(115)).await;
    let service = client::send(lab.address, "GET", "/apelora/v1", &[], None).await.expect(200).json();
    assert_eq!(service["maintenance"]["microversion"], json!(null));
    assert_eq!(service["maintenance"]["service_type"], "baremetal-maintenance");
    lab.node("n1").await;
    let own = "baremetal-maintenance 1.0";
    let path = "/v1/nodes/n1/maintenance";
    for (method, path, headers, status) in [
        ("GET", path, &[(SHARED, own)][..], 200),
        ("GET", path, &[(SHARED, "compute 2.1, BareMetal-Maintenance 1.0, baremetal 1.115")], 200),
        ("GET", path, &[(LEGACY, "latest")], 404),
        ("GET", path, &[(LEGACY, "1.116")], 406),
        // The microversions of a newer Ironic affect neither typed maintenance nor the flag.
        ("GET", path, &[(SHARED, "baremetal 1.130, baremetal-maintenance 1.0")], 200),
        ("GET", path, &[(LEGACY, "1.130"), (SHARED, own)], 200),
        ("PUT", path, &[(LEGACY, "1.130")], 202),
        ("DELETE", path, &[(LEGACY, "1.130")], 202),
        ("DELETE", path, &[(LEGACY, "1.0")], 406),
        ("DELETE", path, &[(LEGACY, "2.130")], 406),
        ("GET", "/v1/nodes/n1", &[(LEGACY, "1.130"), (SHARED, own)], 406),
    ] {
        let answer = client::send(lab.address, method, path, headers, None).await;
        assert_eq!(answer.status, status, "{method} {path} {headers:?}: {}", answer.body);
    }
    // The error has the format of Ironic's own version errors.
    let headers = [(SHARED, "baremetal-maintenance 1.2"), ("Accept", "application/json")];
    let refused = client::send(lab.address, "GET", path, &headers, None).await.expect(406);
    assert!(refused.body.contains("The supported version range is: [1.0, 1.1]."), "{}", refused.body);
    assert!(refused.body.contains("\\\"code\\\": 406"), "{}", refused.body);
}

thread_local! {
    /// The log output captured on the current thread. The test and its server share that thread.
    static LOGGED: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

struct Log;

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        LOGGED.with_borrow_mut(|log| log.write(bytes))
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

// Single-threaded, so that the thread-local log captures the server's output.
#[tokio::test(flavor = "current_thread")]
async fn one_line_for_each_request_without_bodies_and_secrets() {
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(|| Log).finish();
    tracing::subscriber::set_global_default(subscriber).unwrap();
    let lab = Lab::sqlite().await;
    let secret = json!({"driver": "fake-hardware", "name": "n1", "driver_info": {"password": "s3cr3t-body"}});
    let made = lab.call("POST", "/v1/nodes?x=s3cr3t-query", Some(secret.clone())).await.expect(400);
    lab.call("POST", "/v1/nodes", Some(secret)).await.expect(201);
    let token = [("X-Auth-Token", "s3cr3t-token"), ("Authorization", "Basic s3cr3t")];
    client::send(lab.address, "GET", "/v1/nodes/a%0Ab%1B%5B31m", &token, None).await.expect(400);
    let text = String::from_utf8(LOGGED.take()).unwrap();
    let lines: Vec<_> = text.lines().filter(|l| l.contains("answered")).collect();
    assert_eq!(lines.len(), 3, "{text}");
    let id = made.header("x-openstack-request-id").unwrap();
    assert!(
        lines[0].contains(id) && lines[0].contains("route=\"/v1/nodes\"") && lines[0].contains("status=400"),
        "{text}"
    );
    assert!(lines[1].contains("status=201") && lines[1].contains("caller=\"noauth\""), "{text}");
    assert!(!text.contains("s3cr3t") && !text.contains('\u{1b}'), "{text}");
}
