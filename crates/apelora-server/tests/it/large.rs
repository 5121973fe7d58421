//! Scale tests that print their resource use. They cover lists of 100,000 nodes, the web UI for a large
//! fleet, and many simultaneous browser sessions.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use apelora_fencing::write::{ObservedMember, OnlineDetails};
use apelora_store::Engine;
use tokio::time::sleep;

use crate::client;
use crate::fake_worker::{FakeWorker, report};
use crate::lab::{Lab, on_engine};
use crate::ui_live::EventStream;

const NODES: usize = 100_000;

async fn seed(engine: &str, lab: &Lab) {
    let (number, hex, rows, time) = match engine {
        "PostgreSQL" => (
            "i",
            "to_hex(i)",
            format!("generate_series(1, {NODES}) AS s(i)"),
            "TIMESTAMP '2026-07-01 00:00:00'",
        ),
        "MariaDB" => ("seq", "lower(hex(seq))", format!("seq_1_to_{NODES}"), "'2026-07-01 00:00:00'"),
        _ => (
            "i",
            "printf('%x', i)",
            format!(
                "(WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < {NODES}) SELECT i FROM s)"
            ),
            "'2026-07-01 00:00:00'",
        ),
    };
    let padded = if engine == "SQLite" {
        format!("substr('00000000' || {hex}, -8)")
    } else {
        format!("lpad({hex}, 8, '0')")
    };
    let text = |parts: &[&str]| {
        if engine == "MariaDB" { format!("concat({})", parts.join(", ")) } else { parts.join(" || ") }
    };
    let uuid = text(&[&padded, "'-0000-4000-8000-000000000000'"]);
    let name = text(&["'node-'", number]);
    let owner = text(&["'p'", &format!("({number} % 1000)")]);
    let no = if engine == "PostgreSQL" { "false" } else { "0" };
    lab.sql(&format!(
        "INSERT INTO nodes (uuid, name, owner, driver, provision_state, conductor_group, maintenance, protected, version, \
         created_at, extra) SELECT {uuid}, {name}, {owner}, 'fake-hardware', 'enroll', '', {no}, {no}, '1.44', {time}, \
         '{{\"a\": 1}}' FROM {rows}"
    ))
    .await;
    let analyse = match engine {
        "MariaDB" => "ANALYZE TABLE nodes",
        "PostgreSQL" => "ANALYZE nodes",
        _ => "ANALYZE",
    };
    lab.sql(analyse).await;
}

/// Lists all nodes in pages of 1,000. Returns the node count and the mean durations of the first ten and the
/// last ten pages.
async fn list_all_pages(lab: &Lab, order: &str) -> (usize, Duration, Duration) {
    let mut path = format!("/v1/nodes?fields=uuid,name,extra&limit=1000{order}");
    let mut seen = std::collections::HashSet::new();
    let mut durations = Vec::new();
    loop {
        let began = Instant::now();
        let page = lab.get(&path).await;
        durations.push(began.elapsed());
        for node in page["nodes"].as_array().unwrap() {
            assert!(seen.insert(node["uuid"].as_str().unwrap().to_owned()), "{order}: twice");
        }
        let Some(next) = page["next"].as_str() else { break };
        path = next.strip_prefix(&format!("http://{}", lab.address)).unwrap().to_owned();
    }
    // The last page is empty: the one before it was full.
    let pages = durations.len() - 1;
    let mean =
        |samples: &[Duration]| samples.iter().sum::<Duration>() / u32::try_from(samples.len()).unwrap();
    (seen.len(), mean(&durations[..10]), mean(&durations[pages - 10..pages]))
}

async fn check_large_list(engine: &str, lab: Lab) {
    seed(engine, &lab).await;
    for order in ["", "&sort_key=name", "&sort_key=owner&sort_dir=desc"] {
        let (nodes, first, last) = list_all_pages(&lab, order).await;
        assert_eq!(nodes, NODES, "{engine} {order}");
        println!("{engine} {order:32} first pages {first:>9.1?}, last pages {last:>9.1?}");
    }
    let began = Instant::now();
    let owned = lab.get("/v1/nodes?owner=p7&fields=name").await;
    assert_eq!(owned["nodes"].as_array().unwrap().len(), NODES / 1_000, "{engine}");
    println!("{engine} of one owner: {:.1?}", began.elapsed());
    let shown = lab.get("/v1/nodes/node-77777").await;
    assert_eq!(shown["owner"], "p777", "{engine}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a hundred thousand nodes: scripts/suites/large"]
async fn a_hundred_thousand_nodes_on_sqlite() {
    on_engine(Engine::Sqlite, check_large_list).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a hundred thousand nodes: scripts/suites/large"]
async fn a_hundred_thousand_nodes_on_postgresql() {
    on_engine(Engine::Postgres, check_large_list).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a hundred thousand nodes: scripts/suites/large"]
async fn a_hundred_thousand_nodes_on_mariadb() {
    on_engine(Engine::MariaDb, check_large_list).await;
}

/// Creates 5,000 nodes, every tenth with a hold, and 200 cluster members with ten instances each.
async fn fleet() -> (Lab, FakeWorker) {
    let lab = Lab::sqlite().await;
    lab.sql(
        "WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 5000) \
         INSERT INTO nodes (uuid, name, driver, provision_state, conductor_group, maintenance, protected, version) \
         SELECT printf('%08x-0000-4000-8000-000000000000', i), 'rack' || (i / 40) || '-n' || i, 'fake-hardware', 'enroll', \
         '', i % 10 = 0, 0, '1.44' FROM s; \
         INSERT INTO node_maintenance (uuid, node_id, type, reason, scope, asserted_by, asserted_by_project, asserted_at) \
         SELECT uuid, id, 'operator_hold', 'fan ' || name, 'system', 'ada', '', '2026-07-01 00:00:00.000000' FROM nodes \
         WHERE maintenance",
    )
    .await;
    let names: Vec<String> = (1..=200).map(|i| format!("server-{i}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let worker = FakeWorker::start(&lab.store).await;
    worker.observe(&names, &ObservedMember::Online(OnlineDetails::default())).await;
    worker.observe(&names[..2], &ObservedMember::Away(None)).await;
    let status = |i| if i < 2 { "Offline" } else { "Online" };
    let members: Vec<_> = names.iter().enumerate().map(|(i, name)| (*name, status(i))).collect();
    let mut report = report(&members);
    for member in &mut report.members {
        let instance = member.instances[0].clone();
        member.instances = (0..10)
            .map(|i| {
                let mut instance = instance.clone();
                instance.name.push_str(&format!("-{i}"));
                instance
            })
            .collect();
    }
    worker.publish(&report).await;
    (lab, worker)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "prints times of an idle machine: scripts/suites/large"]
async fn pages_of_a_large_fleet() {
    let (lab, _night) = fleet().await;
    for path in [
        "/ui/",
        "/ui/servers/server-1",
        "/ui/servers/server-9",
        "/ui/holds",
        "/ui/holds?text=n4990",
        "/ui/nodes",
        "/ui/nodes?text=n4999",
        "/ui/nodes/rack0-n10",
        "/ui/audit",
        "/ui/settings",
        "/ui/api",
    ] {
        let mut durations = Vec::new();
        let mut size = 0;
        for _ in 0..11 {
            let began = Instant::now();
            let page = client::send(lab.address, "GET", path, &[], None).await.expect(200);
            durations.push(began.elapsed());
            size = page.body.len();
        }
        durations.sort();
        println!(
            "{path:24} {:>7.1?} (slowest {:>7.1?}), {:>4} kB",
            durations[5],
            durations[10],
            size / 1_000
        );
        assert!(size < 150_000, "{path} has {size} bytes");
    }
}

/// The processor time of this process so far, and its memory in kB.
fn resource_usage() -> (Duration, u64) {
    let stat = fs::read_to_string("/proc/self/stat").unwrap();
    let fields: Vec<&str> = stat.rsplit_once(") ").unwrap().1.split(' ').collect();
    // User and system time in hundredths of a second, fields 14 and 15 of proc(5).
    let ticks: u64 = fields[11..13].iter().map(|field| field.parse::<u64>().unwrap()).sum();
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let memory = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    (Duration::from_millis(ticks * 10), memory.trim().trim_end_matches(" kB").parse().unwrap())
}

/// Sleeps for `period`. Returns this process's CPU usage during that time, in percent of one core.
async fn cpu_load(period: Duration) -> f64 {
    let before = resource_usage().0;
    sleep(period).await;
    (resource_usage().0 - before).as_secs_f64() / period.as_secs_f64() * 100.0
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "prints the load of an idle machine: scripts/suites/large"]
async fn large_number_of_open_pages() {
    const PERIOD: Duration = Duration::from_secs(20);
    let (lab, _night) = fleet().await;
    client::send(lab.address, "GET", "/ui/", &[], None).await.expect(200);
    let (alone, memory) = (cpu_load(PERIOD).await, resource_usage().1);
    let updates = Arc::new(AtomicUsize::new(0));
    let mut pages = tokio::task::JoinSet::new();
    for _ in 0..200 {
        let mut listener = EventStream::open(&lab).await;
        let (address, updates) = (lab.address, Arc::clone(&updates));
        pages.spawn(async move {
            while listener.wait_for("data: changed").await {
                client::send(address, "GET", "/ui/", &[], None).await.expect(200);
                updates.fetch_add(1, Relaxed);
            }
        });
    }
    // Each page reloads once when it subscribes to the event stream.
    let mut before = usize::MAX;
    while updates.load(Relaxed) != before {
        before = updates.load(Relaxed);
        sleep(Duration::from_secs(3)).await;
    }
    let (open, more) = (cpu_load(PERIOD).await, resource_usage().1.saturating_sub(memory));
    println!("no open page: {alone:.1} % of one core; 200 open pages: {open:.1} %, {more} kB more memory");
    let changes = async {
        for i in 0..=u32::MAX {
            lab.node(&format!("new-{i}")).await;
            sleep(Duration::from_secs(1)).await;
        }
    };
    let busy = tokio::select! {
        () = changes => unreachable!("it has no end"),
        busy = cpu_load(PERIOD) => busy,
    };
    pages.shutdown().await;
    let updates = updates.load(Relaxed) - before;
    println!("200 open pages and a change a second: {busy:.1} % of one core, {updates} updates in all");
    assert!(updates > 0);
}
