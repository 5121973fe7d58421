//! Shell completion, through the script that bash loads.

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use crate::command::{folder, run};
use crate::documents::Shell;

/// Loads the completion, presses Tab at the end of `line`, and prints the candidates.
fn bash_script(line: &str) -> String {
    format!(
        r#"source <(apelora completion bash)
        COMP_WORDS=({line}) COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
        $(complete -p apelora | sed 's/.*-F //; s/ .*//') apelora "${{COMP_WORDS[-1]}}"
        echo "${{COMPREPLY[*]}}""#
    )
}

/// Returns the candidates for `line` on a host without a server, followed by anything on standard error.
fn complete(line: &str) -> String {
    let directory = folder();
    let program = Path::new(env!("CARGO_BIN_EXE_apelora")).parent().unwrap();
    let mut bash = Command::new("bash");
    bash.args(["-c", &bash_script(line)]).env_clear().current_dir(directory.path());
    bash.env("PATH", format!("{}:/usr/bin:/bin", program.display()))
        .env("APELORA_INSTALL_ROOT", directory.path());
    let output = bash.output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap().trim_end().to_owned()
}

#[test]
fn each_shell_gets_a_script() {
    let directory = folder();
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = run(directory.path(), &[], &["completion", shell]);
        assert_eq!((script.code, script.err.as_str()), (0, ""), "{shell}");
        assert!(script.out.contains("_APELORA_COMPLETE"), "{shell}");
    }
}

#[test]
fn commands_settings_and_hold_types_need_no_server() {
    assert_eq!(complete("apelora member conf"), "confirm-off");
    assert_eq!(complete("apelora pack"), "");
    assert_eq!(complete("apelora config set bmc_fence_a"), "bmc_fence_after_secs");
    assert_eq!(complete("apelora node maintenance add --type le"), "legal_hold");
    assert_eq!(complete("apelora hold list --type le"), "legacy legal_hold");
}

#[test]
fn a_value_that_bash_has_split_counts_as_one_argument() {
    assert_eq!(complete("apelora hold list --endpoint = http : //h : 1 --ty"), "--type");
    assert_eq!(complete("apelora hold list --type = le"), "legacy legal_hold");
}

#[test]
fn members_and_nodes_come_from_the_server() {
    let demo = Shell::start("");
    let complete = |line: &str| {
        std::fs::write(demo.path().join("complete"), bash_script(line)).unwrap();
        demo.run("bash complete").1
    };
    assert_eq!(complete("apelora member show s"), "s1 s2 s3 s4\n");
    assert_eq!(complete("apelora hold list rack3"), "rack3-n1 rack3-n2 rack3-n3 rack3-n4\n");
    assert_eq!(complete("apelora member show --format = json s"), "s1 s2 s3 s4\n");
}

#[test]
fn a_server_that_does_not_answer_gives_no_candidate_and_no_message() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let line = format!("apelora member show --endpoint http : //127.0.0.1 : {port} s");
    assert_eq!(complete(&line), "");
    listener.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_ok(), "the typed endpoint is asked");
}
