//! Tests the client and the simulated MAAS against the OAuth implementation that the real MAAS uses.

use std::io::Write as _;
use std::process::{Command, Stdio};

use tokio::time::Instant;

use super::{KEY, Lab, SYSTEM, soon};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/labs/maas-oauth.py");

/// Runs the Python helper script with `arguments` and with `input` on stdin. Returns its output.
#[expect(clippy::disallowed_methods, reason = "the suite names its Python")]
async fn python(arguments: Vec<String>, input: String) -> String {
    let python = std::env::var_os("APELORA_MAAS_PYTHON")
        .expect("APELORA_MAAS_PYTHON names a Python with django-piston3: run scripts/test maas");
    let run = move || {
        let mut command = Command::new(python);
        command.arg(SCRIPT).args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap()
    };
    tokio::task::spawn_blocking(run).await.unwrap()
}

#[tokio::test]
#[ignore = "needs django-piston3: scripts/test maas"]
async fn the_header_is_accepted_once() {
    let lab = Lab::new().await;
    let mut client = lab.open().await.unwrap();
    client.identity(soon()).await.unwrap();
    client.power(soon()).await.unwrap();
    let mut headers = lab.maas().headers();
    assert_eq!(headers.len(), 3);
    headers.push(headers[0].clone());
    headers.push(headers[0].replace("%26tokensecret", "%26another"));
    let output = python(vec!["check".to_owned(), KEY.to_owned()], headers.join("\n")).await;
    let output: Vec<&str> = output.lines().collect();
    assert_eq!(output[..3], ["accepted"; 3]);
    assert!(output[3].starts_with("refused: Nonce already used"), "{output:?}");
    assert!(output[4].starts_with("refused: "), "{output:?}");
}

#[tokio::test]
#[ignore = "needs django-piston3: scripts/test maas"]
async fn the_simulated_maas_accepts_another_client() {
    let lab = Lab::new().await;
    let ca_file = lab.target.ca_file.as_ref().unwrap().display().to_string();
    let url = lab.target.endpoint.to_string();
    let arguments = vec!["switch".to_owned(), KEY.to_owned(), url, ca_file, SYSTEM.to_owned()];
    assert_eq!(python(arguments, String::new()).await, "on\noff\n");
    assert!(!lab.power.is_on(Instant::now()));
}
