//! The introduction that the demo prints once it is ready.

use std::ffi::OsStr;
use std::path::Path;
use std::time::Duration;

use apelora_client::{Client, ClientConfig};

use crate::nodes::MEMBERS;

/// How often the status is read until the demo is ready.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// After this time, the demo starts anyway, and its status shows what is missing.
const READY_TIMEOUT: Duration = Duration::from_secs(90);

/// Waits until every server of the demo at `url` is protected, so that a failure ends in a failover.
pub async fn wait_until_ready(url: &str) {
    let Ok(client) = Client::new(ClientConfig { endpoint: Some(url.to_owned()), ..ClientConfig::default() })
    else {
        return;
    };
    let wait = async {
        while !client.status().await.is_ok_and(|status| status.protected == MEMBERS.len()) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let _ = tokio::time::timeout(READY_TIMEOUT, wait).await;
}

/// Returns the demo's introduction. Its last line has the address of the web pages.
pub fn text(url: &str, has_network_lease: bool) -> String {
    render(url, &program(std::env::args_os().next().as_deref()), has_network_lease)
}

/// Returns the program name for example commands: `argv[0]` if it includes a directory, otherwise `apelora`.
fn program(argv0: Option<&OsStr>) -> String {
    match argv0.map(Path::new) {
        Some(path) if path.components().count() > 1 => path.display().to_string(),
        _ => "apelora".to_owned(),
    }
}

fn render(url: &str, apelora: &str, has_network_lease: bool) -> String {
    let failure = if has_network_lease { " --lose-power --with-bmc" } else { "" };
    format!(
        "The demo is ready: four simulated Incus servers under HA, and twelve nodes with maintenance holds.\n\
         To see a failover, press Break on the page, or run: {apelora} demo break s1{failure}\n\
         For commands such as `apelora status`, first run: {apelora} demo shell\n\
         Harder failures are under Documents, Try the demo. Ctrl-C ends the demo and deletes its data.\n\
         Open {url}/ui/\n\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_name_the_binary_as_it_was_started() {
        assert_eq!(program(Some("target/release/apelora".as_ref())), "target/release/apelora");
        assert_eq!(program(Some("apelora".as_ref())), "apelora");
        assert_eq!(program(None), "apelora");
    }

    #[test]
    fn five_lines_suggest_a_failover_and_end_with_the_address() {
        let text = render("http://127.0.0.1:1", "apelora", false);
        let lines: Vec<_> = text.trim_end().lines().collect();
        assert_eq!((lines.len(), lines[4]), (5, "Open http://127.0.0.1:1/ui/"));
        assert!(lines[1].ends_with(": apelora demo break s1"), "{text}");
        assert!(render("", "apelora", true).contains("demo break s1 --lose-power --with-bmc\n"));
    }
}
