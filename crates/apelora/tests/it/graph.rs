//! Checks the rules for dependencies between workspace crates, including transitive dependencies. `deny.toml`
//! covers only direct ones.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde_json::Value;

fn packages() -> Vec<Value> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version", "1", "--no-deps", "--offline", "--manifest-path"])
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
    metadata["packages"].as_array().unwrap().clone()
}

/// Maps each workspace crate to its direct dependencies within the workspace.
fn direct_dependencies() -> BTreeMap<String, BTreeSet<String>> {
    let name = |package: &Value| package["name"].as_str().unwrap().to_owned();
    let packages = packages();
    let ours: BTreeSet<String> = packages.iter().map(&name).collect();
    let uses = |package: &Value| {
        let all = package["dependencies"].as_array().unwrap().iter();
        // Skip dev-dependencies, which are not shipped. Optional and platform-specific dependencies count.
        all.filter(|used| used["kind"] != "dev").map(&name).filter(|used| ours.contains(used)).collect()
    };
    packages.iter().map(|package| (name(package), uses(package))).collect()
}

/// Returns a crate's transitive dependencies within the workspace.
fn transitive_dependencies(crates: &BTreeMap<String, BTreeSet<String>>, name: &str) -> BTreeSet<String> {
    let (mut found, mut next) = (BTreeSet::new(), vec![name.to_owned()]);
    while let Some(package) = next.pop() {
        let uses = crates.get(&package).unwrap_or_else(|| panic!("no crate {package}"));
        next.extend(uses.iter().filter(|used| found.insert((*used).clone())).cloned());
    }
    found
}

fn check(crates: &BTreeMap<String, BTreeSet<String>>) -> Vec<String> {
    // Crates that contact or simulate a BMC or the cluster, or that handle BMC secrets.
    let dangerous = [
        "apelora",
        "apelora-demo",
        "apelora-incus",
        "apelora-ipmi",
        "apelora-lab",
        "apelora-maas",
        "apelora-redfish",
        "apelora-sanlock",
        "apelora-worker",
    ];
    let mut violations = Vec::new();
    let mut must_not = |name: &str, others: &[&str]| {
        let uses = transitive_dependencies(crates, name);
        let bad = others.iter().filter(|other| uses.contains(**other));
        violations.extend(bad.map(|bad| format!("{name} is built from {bad}")));
    };
    for name in ["apelora-server", "apelora-client", "apelora-store", "apelora-keystone", "apelora-policy"] {
        must_not(name, &dangerous);
    }
    must_not("apelora-worker", &["apelora-server", "apelora-client", "apelora-policy", "apelora-keystone"]);
    for name in crates.keys().filter(|name| !["apelora", "apelora-demo"].contains(&name.as_str())) {
        must_not(name, &["apelora-demo", "apelora-host", "apelora-lab", "apelora"]);
    }
    for name in crates.keys() {
        must_not(name, &["apelora-nights"]);
    }
    for pure in [
        "apelora-fencing",
        "apelora-galera",
        "apelora-lease",
        "apelora-maintenance",
        "apelora-nights",
        "apelora-policy",
        "apelora-sharing",
    ] {
        // The text reader uses no other crate, or that one would show here.
        let is_allowed =
            |used: &str| used == "apelora-text" || (pure, used) == ("apelora-fencing", "apelora-lease");
        let uses = transitive_dependencies(crates, pure).into_iter().filter(|used| !is_allowed(used));
        violations.extend(uses.map(|used| format!("{pure} is built from {used}")));
    }
    violations
}

/// `cargo install --git URL` fails if two packages have programs, and `cargo run` if no program is the default.
#[test]
fn one_package_has_all_programs_and_a_default_one() {
    let mut packages = packages();
    packages.retain(|package| package["targets"].as_array().unwrap().iter().any(|it| it["kind"][0] == "bin"));
    assert_eq!(packages.iter().map(|package| &package["name"]).collect::<Vec<_>>(), ["apelora"]);
    assert_eq!(packages[0]["default_run"], "apelora");
}

#[test]
fn nothing_of_the_server_can_reach_a_bmc_or_its_secret() {
    let mut crates = direct_dependencies();
    let binary = transitive_dependencies(&crates, "apelora");
    for linked in ["apelora-server", "apelora-worker", "apelora-ipmi", "apelora-redfish", "apelora-lab"] {
        assert!(binary.contains(linked), "the graph is not whole: {binary:?}");
    }
    assert_eq!(check(&crates), Vec::<String>::new());

    // An indirect dependency is detected too.
    crates.get_mut("apelora-maintenance").unwrap().insert("apelora-redfish".to_owned());
    assert!(check(&crates).contains(&"apelora-server is built from apelora-redfish".to_owned()));
}

/// Tests count here too: an edit of the supervisor must compile nothing of the store or the server. Outside tests, an edit of a
/// status sentence must not compile the core either.
#[test]
fn only_the_worker_and_the_program_use_the_machines_of_the_leader() {
    let mut users = packages();
    users.retain(|it| {
        let is_machine = |used: &Value| used["name"] == "apelora-leader" || used["name"] == "apelora-explain";
        it["name"] != "apelora-leader" && it["dependencies"].as_array().unwrap().iter().any(is_machine)
    });
    let users: BTreeSet<_> = users.iter().map(|package| package["name"].as_str().unwrap()).collect();
    assert_eq!(users, ["apelora", "apelora-explain", "apelora-worker"].into());
    let used = transitive_dependencies(&direct_dependencies(), "apelora-leader");
    assert_eq!(Vec::from_iter(used), ["apelora-fencing", "apelora-lease"]);
}
