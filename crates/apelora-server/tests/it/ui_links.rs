//! Follows every link of every page, under each kind of login.

use std::collections::BTreeSet;

use apelora_server::AuthStrategy;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::client;
use crate::cloud::Cloud;
use crate::fake_worker::{FakeWorker, report};
use crate::goldens::user_line;
use crate::lab::Lab;
use crate::members::ONE_OFFLINE;

/// Stores a failure with its incident, and the members' nodes.
async fn seed(lab: &Lab) -> FakeWorker {
    let worker = FakeWorker::start(&lab.store).await;
    worker.fail_members(&["s2"]).await;
    worker.ensure_nodes(&["s2"]).await;
    crate::incidents::publish_failure(&worker).await;
    worker.publish(&report(&ONE_OFFLINE)).await;
    worker
}

/// Returns the addresses on this server that `page` links to or loads.
fn links(path: &str, page: &str) -> Vec<String> {
    let quoted = ["href=\"", "src=\""].into_iter().flat_map(|name| page.split(name).skip(1));
    let targets = quoted.filter_map(|rest| rest.split(['"', '#']).next()).map(|it| it.replace("&amp;", "&"));
    let resolve = |target: String| match target.chars().next()? {
        '/' => Some(target),
        '?' => Some(format!("{}{target}", path.split('?').next()?)),
        _ => None,
    };
    targets.filter_map(resolve).collect()
}

/// Browses from the start page. `credentials` returns the header that a browser sends to a path.
async fn follow_all(lab: &Lab, credentials: impl Fn(&str) -> Option<(&'static str, String)>) {
    let _worker = seed(lab).await;
    let (mut open, mut seen) = (vec!["/ui/".to_owned()], BTreeSet::from(["/ui/".to_owned()]));
    while let Some(path) = open.pop() {
        let header = credentials(&path);
        let headers = Vec::from_iter(header.iter().map(|(name, value)| (*name, value.as_str())));
        // The test client reads only text.
        let method = if path.ends_with(".webp") { "HEAD" } else { "GET" };
        let answer = client::send(lab.address, method, &path, &headers, None).await;
        assert!([200, 303, 307, 308].contains(&answer.status), "{path}: {} {}", answer.status, answer.body);
        let kind = answer.header("content-type").unwrap_or_default();
        assert_eq!(kind.starts_with("text/csv"), path.contains("format=csv"), "{path}: {kind}");
        if kind.starts_with("text/html") {
            open.extend(links(&path, &answer.body).into_iter().filter(|link| seen.insert(link.clone())));
        }
    }
    for part in [
        "/ui/servers/s2",
        "/ui/nodes/",
        "/ui/docs/holds",
        "export/audit",
        "export/availability",
        "export/incidents/",
    ] {
        assert!(seen.iter().any(|path| path.contains(part)), "no link has {part}: {seen:?}");
    }
}

#[tokio::test]
async fn links_work_without_authentication() {
    follow_all(&Lab::sqlite().await, |_| None).await;
}

#[tokio::test]
async fn links_work_with_basic_authentication() {
    let folder = tempfile::tempdir().unwrap();
    let user_file = folder.path().join("users");
    std::fs::write(&user_file, user_line("ada", "p")).unwrap();
    let lab = Lab::configured(|config| config.auth = AuthStrategy::HttpBasic { user_file }).await;
    follow_all(&lab, |_| Some(("Authorization", format!("Basic {}", STANDARD.encode("ada:p"))))).await;
}

#[tokio::test]
async fn links_work_with_a_keystone_session() {
    let cloud = Cloud::start().await;
    let cookie = format!("apelora_session={}", cloud.persona("system-admin"));
    follow_all(&cloud.lab, |path| path.starts_with("/ui/").then(|| ("Cookie", cookie.clone()))).await;
}
