//! Tests `apelora report`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::command::{folder, run, write_script};
use crate::nodes::TestServer;

fn write(root: &Path, name: &str, text: &str, mode: u32) {
    let path = root.join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(&path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

#[test]
fn a_report_is_private_has_every_part_and_no_secret() {
    let (dir, server) = (folder(), TestServer::start(&[]));
    let root = dir.path();
    for (name, text) in [
        ("etc/apelora/apelora.toml", "keystone_password = 'hush-toml'\nbmc_map = 'map.json'\n"),
        ("etc/apelora/server.env", "APELORA_DATABASE_URL=sqlite://unused.db?password=hush%2Durl\n"),
        ("etc/apelora/worker.env", "APELORA_BMC_SECRET_S1=\"hush env\"\n"),
        ("etc/apelora/bmc-passwords.json", "// comment\n{\"S2\": \"hush-bmc\"}"),
        ("var/lib/apelora/bmc-passwords.json", r#"{"S3": "hush-beside"}"#),
        ("etc/apelora/network-lease.json", r#"{"key": "hush-lease"}"#),
        ("etc/apelora/host-login.json", r#"{"user": "host-s1", "password": "hush-host"}"#),
        ("root/.config/apelora/login.json", r#"{"account": {"user": "ada", "password": "hush-root"}}"#),
    ] {
        write(root, name, text, 0o600);
    }
    let leaks =
        "hush-toml hush-url hush env hush-bmc hush-beside hush-host hush-root hush-own hush-lease apl_hush";
    write_script(&root.join("bin/journalctl"), &format!("#!/bin/sh\necho \"$*: host-s1 {leaks}\"\n"));
    write_script(&root.join("usr/sbin/apelora-galera"), "#!/bin/sh\necho no majority\nexit 1\n");
    let (path, incus) = (root.join("bin"), format!("unix://{}/incus.socket", root.display()));
    let environment = [
        ("PATH", path.to_str().unwrap()),
        ("APELORA_ENDPOINT", &server.url),
        ("APELORA_INCUS_URL", &incus),
        ("APELORA_BMC_SECRET_S4", "hush-own"),
    ];

    let output = run(root, &environment, &["report"]);
    assert!(output.code == 0 && output.out.starts_with("apelora-report-"), "{output:?}");
    let file = root.join(output.out.trim());
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let text = fs::read_to_string(&file).unwrap();
    assert!(!text.contains("hush"), "{text}");
    for wanted in [
        "===== apelora version =====\napelora ",
        "===== uname -srvm =====\n[it cannot be run: ",
        "===== apelora host list =====\n",
        "===== apelora bmc check =====\n",
        "===== apelora incident list --limit 20 =====\nNo incident is recorded.",
        "===== apelora-galera status =====\nno majority\n[exit status: 1]\n",
        "-u apelora-agent: host-s1 [masked] ",
    ] {
        assert!(text.contains(wanted), "{wanted} in {text}");
    }

    let again = run(root, &environment, &["report", output.out.trim()]);
    assert!(again.code == 1 && again.err.contains("exists already"), "{again:?}");
    assert_eq!(fs::read_to_string(&file).unwrap(), text);
    let nowhere = run(root, &environment, &["report", "no/such/folder"]);
    assert!(nowhere.code == 1 && nowhere.err.contains("cannot be written"), "{nowhere:?}");
}
