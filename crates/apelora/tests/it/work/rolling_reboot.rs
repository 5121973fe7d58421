//! Runs the runbook's script for a rolling reboot against the demo.

use std::fs;
use std::path::Path;

use crate::command::write_script;
use crate::documents::Shell;

/// Reboots a simulated server, and logs how many servers are locked at that moment.
const SSH: &str = r#"#!/bin/sh
server=$1; shift
case "$*" in
*boot_id) grep -c "^$server " booted || true ;;
*reboot)
    locked=$(apelora member list --format json | jq '[.members[] | select(.held)] | length')
    apelora demo break "$server"
    until apelora member show "$server" --format json | jq -e '.member.condition.state == "silent"'; do sleep 1; done
    apelora demo heal "$server"
    echo "$server $locked" >>booted
esac
"#;

fn demo_with_script() -> Shell {
    let runbook = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/runbooks/planned-work.md");
    let runbook = fs::read_to_string(runbook).unwrap();
    let script = runbook.split("```bash\n").nth(1).unwrap().split("```").next().unwrap();
    assert!(script.lines().count() <= 25, "{script}");
    let shell = Shell::start("");
    write_script(&shell.path().join("rolling-reboot"), script);
    write_script(&shell.path().join("ssh"), SSH);
    write_script(&shell.path().join("ceph"), "#!/bin/sh\necho HEALTH_OK\n");
    fs::write(shell.path().join("booted"), "").unwrap();
    shell
}

fn booted(shell: &Shell) -> String {
    fs::read_to_string(shell.path().join("booted")).unwrap()
}

#[test]
#[ignore = "needs jq, and takes minutes; scripts/test rust"]
fn with_jq_two_scripts_reboot_each_server_once() {
    let shell = demo_with_script();
    let (_, log) = shell.run(
        "PATH=$PWD:$PATH
         for run in 1 2; do (rolling-reboot s1 s2 s3 s4; echo \"exit code $?\") & done
         wait",
    );
    assert_eq!(booted(&shell), "s1 1\ns2 1\ns3 1\ns4 1\n", "{log}");
    assert!(log.contains("exit code 0\n") && log.contains("exit code 1\n"), "{log}");
    let (_, incidents) = shell.run("apelora incident list --format json | jq -c .incidents");
    assert_eq!(incidents, "[]\n");
}

#[test]
#[ignore = "needs jq; scripts/test rust"]
fn with_jq_script_changes_nothing_while_a_server_is_down() {
    let shell = demo_with_script();
    shell.prepare("apelora demo break s4\nawait s4 sh -c 'apelora status | head -1'");
    let (is_success, log) = shell.run("PATH=$PWD:$PATH rolling-reboot s1 s2");
    assert!(!is_success && log.starts_with("s4 "), "{log}");
    let (_, locks) = shell.run("apelora audit list --type power_lock --format json");
    assert_eq!((booted(&shell).as_str(), locks.trim()), ("", "[]"));
}
