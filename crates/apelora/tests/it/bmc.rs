//! Tests `apelora bmc check` against simulated BMCs.

mod add;
mod unmapped;

use std::collections::BTreeMap;
use std::process::Command;

use apelora_lab::site::{BmcKind, MemberPlan, Site, SitePlan};
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::command::{CommandOutput, apelora, folder, run};

/// Simulated servers with BMCs, on threads of their own.
struct Bmcs {
    dir: tempfile::TempDir,
    site: Site,
    secrets: BTreeMap<String, String>,
    runtime: Runtime,
}

impl Bmcs {
    /// Starts three Redfish BMCs and one IPMI BMC.
    fn start() -> Self {
        Self::start_with(|_| {})
    }

    fn start_with(change: impl FnOnce(&mut [MemberPlan])) -> Self {
        let dir = folder();
        let runtime = Runtime::new().unwrap();
        let mut plan = SitePlan::new(&["s1", "s2", "s3", "s4"], dir.path());
        let kinds = [BmcKind::Redfish, BmcKind::Redfish, BmcKind::Redfish, BmcKind::Ipmi];
        plan.members =
            plan.cluster.members.iter().zip(kinds).map(|(name, kind)| MemberPlan::new(name, kind)).collect();
        change(&mut plan.members);
        let site = runtime.block_on(Site::start(plan)).unwrap();
        let secrets = site.secrets().clone();
        Self { dir, site, secrets, runtime }
    }

    /// Edits the `members` object of the BMC map.
    fn edit(&self, change: impl FnOnce(&mut Value)) {
        let path = self.site.bmc_map();
        let mut map: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        change(&mut map["members"]);
        std::fs::write(path, map.to_string()).unwrap();
    }

    fn check(&self, arguments: &[&str]) -> CommandOutput {
        self.check_with(&self.site.incus_urls().join(","), arguments)
    }

    /// Runs `apelora bmc check` with `APELORA_INCUS_URL` set to `incus`.
    fn check_with(&self, incus: &str, arguments: &[&str]) -> CommandOutput {
        self.run_with(incus, &[&["check"], arguments].concat())
    }

    /// Runs `apelora bmc` with `arguments`.
    fn run(&self, arguments: &[&str]) -> CommandOutput {
        self.run_with(&self.site.incus_urls().join(","), arguments)
    }

    fn command(&self, incus: &str, arguments: &[&str]) -> Command {
        let text = |path: std::path::PathBuf| path.to_str().unwrap().to_owned();
        let settings = [
            ("APELORA_BMC_MAP", text(self.site.bmc_map())),
            ("APELORA_INCUS_URL", incus.to_owned()),
            ("APELORA_INCUS_CLIENT_CERT", text(self.site.client_cert())),
            ("APELORA_INCUS_CLIENT_KEY", text(self.site.client_key())),
            ("APELORA_INCUS_SERVER_CERT", text(self.site.server_cert())),
        ];
        let mut environment: Vec<_> = settings.iter().map(|(name, value)| (*name, value.as_str())).collect();
        environment.extend(self.secrets.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        apelora(self.dir.path(), &environment, &[&["bmc"], arguments].concat())
    }

    fn run_with(&self, incus: &str, arguments: &[&str]) -> CommandOutput {
        let output = self.command(incus, arguments).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        let output = CommandOutput {
            code: output.status.code().unwrap(),
            out: text(output.stdout),
            err: text(output.stderr),
        };
        for password in self.secrets.values() {
            assert!(!output.out.contains(password) && !output.err.contains(password), "{output:?}");
        }
        assert_eq!(self.site.power_offs(), 0);
        output
    }
}

#[test]
fn bmcs_that_are_right_are_shown_with_what_they_are() {
    let bmcs = Bmcs::start();
    let text = bmcs.check(&[]);
    assert_eq!((text.code, text.err.as_str()), (0, ""), "{text:?}");
    assert_eq!(
        text.out.lines().filter(|line| line.contains(" ok ") && line.contains(" On ")).count(),
        4,
        "{text:?}"
    );

    let rows = bmcs.check(&["--format", "json"]).json();
    let rows = rows.as_array().unwrap();
    let members: Vec<_> = rows.iter().map(|row| row["member"].as_str().unwrap()).collect();
    assert_eq!(members, ["s1", "s2", "s3", "s4"]);
    for row in rows {
        assert_eq!((&row["failure"], &row["power"]), (&Value::Null, &"On".into()), "{row}");
        assert!(row["round_trip_ms"].is_u64() && row["reported"].is_string(), "{row}");
    }
    assert!(rows[0]["certificate"]["days_left"].as_i64().unwrap() > 0, "{}", rows[0]);
    assert_eq!((&rows[3]["provider"], &rows[3]["suite"]), (&"ipmi".into(), &17.into()), "{}", rows[3]);

    // Both the JSON and the text output include everything needed to vet a BMC.
    let (over_redfish, over_ipmi) = (&rows[0], &rows[3]);
    let system = bmcs.site.bmc("s1").unwrap().redfish().unwrap().path(0).unwrap();
    assert_eq!(over_redfish["vendor"], "Dell", "{over_redfish}");
    assert_eq!(over_redfish["system"], system, "{over_redfish}");
    assert_eq!(over_redfish["reported"], bmcs.site.bmc("s1").unwrap().uuid());
    assert!(over_redfish["certificate"]["not_after"].is_string(), "{over_redfish}");
    assert_eq!(over_ipmi["privilege"], "operator", "{over_ipmi}");
    let order = over_ipmi["byte_order"].as_str().unwrap();
    let row = |member: &str| text.out.lines().find(|line| line.starts_with(member)).unwrap();
    for words in ["cipher suite 17", "operator", &format!("{order} order"), " ms "] {
        assert!(row("s4").contains(words), "{words} in {}", row("s4"));
    }
    for words in
        ["Dell, Lab server, firmware 1.10", &system, bmcs.site.bmc("s1").unwrap().uuid(), " days ", " ms "]
    {
        assert!(row("s1").contains(words), "{words} in {}", row("s1"));
    }

    let one = bmcs.check(&["s2", "--format", "json"]).json();
    assert_eq!(one.as_array().unwrap().len(), 1);
    assert_eq!(one[0]["member"], "s2");
}

#[test]
fn a_role_that_cannot_be_read_is_no_plain_ok_and_no_failure() {
    let bmcs = Bmcs::start();
    let bmc = bmcs.site.bmc("s1").unwrap().redfish().unwrap();
    bmc.set_resource("/redfish/v1/AccountService/Accounts", 403, Value::Null);
    let text = bmcs.check(&["s1"]);
    assert_eq!(text.code, 0, "{text:?}");
    for words in [" ok (unverified) ", "s1, advice: right to power off not verified: ", "HTTP 403"] {
        assert!(text.out.contains(words), "{words} in {}", text.out);
    }
    assert_eq!(bmcs.check(&["s1", "--format", "json"]).json()[0]["unverified"][0], "role");
}

#[test]
fn each_common_mistake_has_its_remedy_and_is_exit_code_1() {
    let mut bmcs = Bmcs::start();
    bmcs.edit(|members| members["s2"]["uuid"] = "0d1c0f6e-3b7a-4c02-9a41-0c4de99a1b27".into());
    bmcs.secrets.insert("APELORA_BMC_SECRET_S3".to_owned(), "wrong-marker".to_owned());
    bmcs.secrets.remove("APELORA_BMC_SECRET_S4");
    let rows = bmcs.check(&["--format", "json"]);
    assert_eq!(rows.code, 1, "{rows:?}");
    let rows = rows.json();
    let reasons: Vec<_> = rows
        .as_array()
        .unwrap()
        .iter()
        .map(|row| row["failure"]["reason"].as_str().unwrap_or("ok"))
        .collect();
    assert_eq!(reasons, ["ok", "uuid_mismatch", "http_auth", "secret_missing"], "{rows}");

    let text = bmcs.check(&[]);
    assert_eq!((text.code, text.err.as_str()), (1, ""), "{text:?}");
    for words in [
        "s2: The BMC belongs to another server",
        "Correct the address or the UUID in the BMC map",
        "s3: The BMC rejected the user",
        "s4: The worker has no usable password for the BMC.",
        "APELORA_BMC_SECRET_S4",
    ] {
        assert!(text.out.contains(words), "{words} in {}", text.out);
    }
}

#[test]
fn a_password_that_systemd_has_changed_or_dropped_is_explained() {
    let mut bmcs = Bmcs::start();
    bmcs.secrets.insert("APELORA_BMC_SECRET_S1".to_owned(), "marker # rack 4".to_owned());
    bmcs.secrets.insert("APELORA_BMC_SECRET_S2".to_owned(), "its marker'".to_owned());
    bmcs.secrets.remove("APELORA_BMC_SECRET_S3");
    let text = bmcs.check(&[]);
    for words in [
        "s1, advice: APELORA_BMC_SECRET_S1 contains ` #`",
        "s2, advice: APELORA_BMC_SECRET_S2 ends with a quote",
        "`apelora bmc add s2`",
        "begins with `export` or a byte-order mark",
        "`apelora bmc add s3`",
    ] {
        assert!(text.code == 1 && text.out.contains(words), "{words} in {}", text.out);
    }
}

#[test]
fn entries_that_were_exchanged_are_found_although_each_bmc_is_as_mapped() {
    let bmcs = Bmcs::start();
    bmcs.edit(|members| {
        let (one, other) = (members["s1"].take(), members["s2"].take());
        (members["s1"], members["s2"]) = (other, one);
    });
    let text = bmcs.check(&[]);
    assert_eq!((text.code, text.err.as_str()), (1, ""), "{text:?}");
    let uuid = |member: &str| bmcs.site.bmc(member).unwrap().uuid().to_owned();
    for words in [
        format!(
            "found: s1 itself reports {}, and the map names {}, which is s2: the entries of s1 and s2 are exchanged",
            uuid("s1"),
            uuid("s2")
        ),
        format!("found: s2 itself reports {}", uuid("s2")),
    ] {
        assert!(text.out.contains(&words), "{words} in {}", text.out);
    }
    let rows = bmcs.check(&["--format", "json"]).json();
    let reasons: Vec<_> =
        rows.as_array().unwrap().iter().map(|row| row["failure"]["reason"].clone()).collect();
    assert_eq!(reasons, ["hardware_mismatch".into(), "hardware_mismatch".into(), Value::Null, Value::Null]);
    assert_eq!(rows[0]["own"], uuid("s1"));
}

#[test]
fn a_name_that_is_no_member_fails_and_missing_members_are_listed() {
    let bmcs = Bmcs::start();
    bmcs.edit(|members| *members = serde_json::json!({ "s1": members["s1"], "S3": members["s3"] }));
    let text = bmcs.check(&[]);
    assert_eq!((text.code, text.err.as_str()), (1, ""), "{text:?}");
    for words in [
        " not_a_member ",
        r#"found: no member is called "S3"; its hardware UUID is that of s3"#,
        r#"to do: Write "s3" instead of "S3" in the BMC map."#,
        "not in the map: s2, s3, s4.",
    ] {
        assert!(text.out.contains(words), "{words} in {}", text.out);
    }

    // The guides start with one server, so missing members alone are no failure.
    bmcs.edit(|members| *members = serde_json::json!({ "s1": members["s1"] }));
    let json = bmcs.check(&["--format", "json"]);
    assert_eq!((json.code, json.json().as_array().unwrap().len()), (0, 1), "{json:?}");
    assert!(json.err.contains("not in the map: s2, s3, s4."), "{json:?}");
    assert!(!bmcs.check(&["s1"]).out.contains("not in the map"));

    bmcs.edit(|members| *members = serde_json::json!({}));
    let empty = bmcs.check(&[]);
    assert_eq!((empty.code, empty.out.as_str()), (1, ""), "{empty:?}");
    assert!(empty.err.contains("there is no BMC to power off s1, s2, s3, s4;"), "{empty:?}");
    assert_eq!(bmcs.check_with("https://127.0.0.1:1", &[]).code, 1);
}

#[test]
fn a_bad_health_is_shown_and_is_no_failure() {
    let bmcs = Bmcs::start();
    for (member, health) in [("s2", "Critical"), ("s3", "Unknown")] {
        bmcs.site.bmc(member).unwrap().redfish().unwrap().set_health(0, health);
    }
    let text = bmcs.check(&[]);
    assert_eq!(text.code, 0, "{text:?}");
    assert!(text.out.lines().any(|line| line.starts_with("s2 ") && line.contains(" Critical ")), "{text:?}");
    assert!(text.out.contains("s2, advice: the BMC reports the health Critical"), "{text:?}");
    let rows = bmcs.check(&["--format", "json"]).json();
    let health: Vec<_> = rows.as_array().unwrap().iter().map(|row| row["health"].as_str()).collect();
    assert_eq!(health, [Some("ok"), Some("critical"), None, None]);
}

#[test]
fn without_the_cluster_it_is_said_what_was_not_compared() {
    let bmcs = Bmcs::start();
    // Nothing listens at these addresses.
    for nowhere in ["https://127.0.0.1:1", "unix:///nowhere/unix.socket"] {
        let output = bmcs.check_with(nowhere, &[]);
        assert_eq!(output.code, 0, "{output:?}");
        assert!(
            output.err.starts_with("warning: the hardware UUIDs of the map were not compared"),
            "{output:?}"
        );
        assert_eq!(output.err.lines().count(), 1, "{output:?}");
    }
}

#[test]
fn what_cannot_be_checked_is_said() {
    let bmcs = Bmcs::start();
    let unknown = bmcs.check(&["s9"]);
    assert_eq!((unknown.code, unknown.out.as_str()), (1, ""), "{unknown:?}");
    assert!(unknown.err.contains("the BMC map does not name s9"), "{unknown:?}");

    bmcs.edit(|members| members["s1"]["colour"] = "red".into());
    let invalid = bmcs.check(&[]);
    assert_eq!((invalid.code, invalid.out.as_str()), (1, ""), "{invalid:?}");
    assert!(invalid.err.contains("colour") && invalid.err.lines().count() == 1, "{invalid:?}");

    let dir = folder();
    let none = run(dir.path(), &[], &["bmc", "check"]);
    assert_eq!(
        (none.code, none.err.as_str()),
        (
            2,
            "apelora: bmc_map: not set; set APELORA_BMC_MAP or --bmc-map, or run `apelora setup` as root. \
             `apelora bmc check --address ADDRESS --user NAME` needs no BMC map\n"
        ),
        "{none:?}"
    );
}

#[test]
fn a_factory_certificate_is_pinned_after_a_person_has_compared_it() {
    let bmcs = Bmcs::start_with(|members| members[0].factory_certificate = true);
    let path = bmcs.site.bmc_map();
    let right: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    let pin = right["members"]["s1"]["certificate_sha256"].as_str().unwrap().to_owned();
    // Simulate an operator who gave `s1` the CA file of the other BMCs instead of a pinned certificate.
    bmcs.edit(|members| {
        let s1 = members["s1"].as_object_mut().unwrap();
        s1.remove("certificate_sha256");
        s1.insert("ca_file".to_owned(), right["members"]["s2"]["ca_file"].clone());
    });
    let refused = bmcs.check(&["s1"]);
    assert!(refused.code == 1 && refused.out.contains("tls_issuer"), "{refused:?}");
    assert!(refused.out.contains("`apelora bmc certificate s1`"), "{refused:?}");

    let before = std::fs::read_to_string(&path).unwrap();
    let shown = bmcs.run(&["certificate", "s1", "--format", "json"]);
    assert!(shown.code == 0 && shown.err.starts_with("Nothing was written."), "{shown:?}");
    let fingerprint = shown.json()["sha256"].as_str().unwrap().to_owned();
    assert_eq!(fingerprint.replace(':', "").to_lowercase(), pin);
    assert_eq!(shown.json()["subject"], "CN=testhost");
    let wrong = bmcs.run(&["certificate", "s1", "--yes", &"00".repeat(32)]);
    assert!(wrong.code == 1 && wrong.err.contains("another device may answer"), "{wrong:?}");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), before);

    let pinned = bmcs.run(&["certificate", "s1", "--yes", &pin]);
    assert!(pinned.code == 0 && pinned.err.contains("apelora bmc check s1"), "{pinned:?}");
    let ca_file = format!(r#""ca_file":{}"#, right["members"]["s2"]["ca_file"]);
    let line = format!(r#""certificate_sha256": "{fingerprint}""#);
    let after = std::fs::read_to_string(&path).unwrap();
    assert_eq!(after.matches(&ca_file).count(), before.matches(&ca_file).count() - 1);
    assert_eq!(after.replacen(&line, &ca_file, 1), before);
    let good = bmcs.check(&["s1", "--format", "json"]);
    assert!(good.code == 0 && good.json()[0]["certificate"]["pinned"] == true, "{good:?}");
    assert!(bmcs.check(&["s1"]).out.contains(" pinned "));
    assert!(bmcs.run(&["certificate", "s1"]).err.contains("pins this certificate"));

    // The pin no longer matches, as if the BMC had been reset or replaced.
    let old = "AB".repeat(32);
    bmcs.edit(|members| members["s1"]["certificate_sha256"] = old.as_str().into());
    let changed = bmcs.check(&["s1"]);
    assert!(changed.code == 1 && changed.out.contains("tls_pin"), "{changed:?}");
    let refused = bmcs.run(&["certificate", "s1", "--yes", &pin]);
    assert!(refused.code == 1 && refused.err.contains("--replace"), "{refused:?}");
    for both in [&fingerprint, &["AB"; 32].join(":")] {
        assert!(changed.out.contains(both) && refused.err.contains(both), "{both}: {changed:?} {refused:?}");
    }
    assert_eq!(bmcs.run(&["certificate", "s1", "--yes", &pin, "--replace"]).code, 0);
    assert_eq!(bmcs.check(&["s1"]).code, 0);

    for (member, words) in [("s4", "only Redfish has certificates"), ("s9", "does not name s9")] {
        let refused = bmcs.run(&["certificate", member]);
        assert!(refused.code == 1 && refused.err.contains(words), "{refused:?}");
    }
}

#[test]
fn the_first_map_has_the_members_and_their_uuids() {
    let bmcs = Bmcs::start();
    let printed = bmcs.run(&["map", "--address", "{member}.bmc.invalid"]);
    assert_eq!((printed.code, printed.err.as_str()), (0, ""), "{printed:?}");
    let map = printed.json();
    assert_eq!(map["members"].as_object().unwrap().len(), 4);
    for (member, entry) in map["members"].as_object().unwrap() {
        assert_eq!(entry["uuid"], bmcs.site.bmc(member).unwrap().uuid());
        assert_eq!(entry["address"], format!("{member}.bmc.invalid"));
        assert_eq!(entry["secret"], format!("APELORA_BMC_SECRET_{}", member.to_uppercase()));
    }
    // The generated map is valid without edits, and checking it reports what each member still lacks.
    std::fs::write(bmcs.site.bmc_map(), &printed.out).unwrap();
    let checked = bmcs.check(&["--format", "json"]);
    assert_eq!(checked.code, 1, "{checked:?}");
    assert_eq!(checked.json().as_array().unwrap().len(), 4);

    let one = bmcs.run(&["map", "--address", "10.0.0.1"]);
    assert!(one.code == 2 && one.err.contains("a BMC of its own"), "{one:?}");
}
