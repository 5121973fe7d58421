//! The introduction that the demo prints first.

use std::ffi::OsStr;
use std::path::Path;

/// Returns the demo's introduction, with example commands.
///
/// If `needs_endpoint` is set, the examples include `--endpoint`. `env_file` holds the worker's environment
/// variables.
pub fn text(
    url: &str,
    needs_endpoint: bool,
    env_file: &Path,
    bmc_map: &Path,
    has_network_lease: bool,
) -> String {
    let program = program(std::env::args_os().next().as_deref());
    render(url, needs_endpoint, &program, env_file, bmc_map, has_network_lease)
}

/// Returns the program name for example commands: `argv[0]` if it includes a directory, otherwise `apelora`.
fn program(argv0: Option<&OsStr>) -> String {
    match argv0.map(Path::new) {
        Some(path) if path.components().count() > 1 => path.display().to_string(),
        _ => "apelora".to_owned(),
    }
}

fn render(
    url: &str,
    needs_endpoint: bool,
    apelora: &str,
    env_file: &Path,
    bmc_map: &Path,
    has_network_lease: bool,
) -> String {
    let (env_file, bmc_map) = (env_file.display(), bmc_map.display());
    let endpoint_flag = if needs_endpoint { format!(" --endpoint {url}") } else { String::new() };
    let without_bmc = if has_network_lease {
        format!(
            "# A server loses its power, and its BMC too. The network lease proves that it sends nothing.\n\
             {apelora} demo break s3 --lose-power --with-bmc\n\
             {apelora} demo heal s3\n\
             \n\
             # The whole network fails. Within 40 s all valves close. When it is back they open, and nothing was reset.\n\
             {apelora} demo cut all\n\
             {apelora} demo heal all"
        )
    } else {
        "# To see a server recovered without its BMC, start the demo with --network-lease.".to_owned()
    };
    format!(
        "Open {url}/ui/ in a browser, break a server there, and watch. The Bare Metal API is at {url}\n\
         \n\
         There are sixteen nodes. Some of them are out of service, one for several reasons. Four of them, s1 to s4, are a\n\
         cluster that a worker watches. The cluster and its BMCs are simulated: three with Redfish, one with IPMI. Try these\n\
         commands in another terminal. Begin there with `{apelora} demo shell`: in that shell, no command of the pages or the\n\
         verdict reaches this host's own Incus or Apelora.\n\
         \n\
         # Which servers are protected? To see the answer change, delete s2 from {bmc_map}\n\
         {apelora} status{endpoint_flag}\n\
         \n\
         # Crash a server. Within two minutes it is switched off, and most of its instances run elsewhere. Watch this terminal.\n\
         {apelora} demo break s3\n\
         \n\
         # What the worker sees, what it decided and why, and the audit trail.\n\
         {apelora} member list{endpoint_flag}\n\
         {apelora} fence explain s3{endpoint_flag}\n\
         {apelora} node maintenance list s3{endpoint_flag}\n\
         {apelora} audit list{endpoint_flag}\n\
         \n\
         # Repair it. Other failures: hang, cut, break --lose-power.\n\
         {apelora} demo heal s3\n\
         \n\
         {without_bmc}\n\
         \n\
         # Two of four servers at once: nothing is switched off. A person who has pulled the cables confirms that one is off,\n\
         # although its BMC read On before that.\n\
         {apelora} demo break s3\n\
         {apelora} demo break s4\n\
         {apelora} fence explain s4{endpoint_flag}\n\
         {apelora} demo break s4 --lose-power\n\
         {apelora} member confirm-off s4 --reason \"cables pulled\" --although-it-reads-on{endpoint_flag}\n\
         \n\
         # The BMCs, as the worker reaches them. The one of s3 still has its factory certificate, which the BMC map pins.\n\
         env $(cat {env_file}) {apelora} bmc check\n\
         env $(cat {env_file}) {apelora} bmc certificate s3\n\
         \n\
         # Planned work on a server: it fails meanwhile, but is not switched off.\n\
         {apelora} demo heal all\n\
         {apelora} member work start s2 --reason \"new disk\"{endpoint_flag}\n\
         {apelora} demo break s2\n\
         {apelora} member list{endpoint_flag}\n\
         \n\
         # The nodes that are out of service, with an OpenStack client (in the source: pip install ./clients/python).\n\
         baremetal --os-auth-type none --os-endpoint {url} node list --maintenance --fields name owner maintenance_reason\n\
         \n\
         # All reasons why a node is out of service, with type, scope and author.\n\
         baremetal --os-auth-type none --os-endpoint {url} node maintenance list rack2-n2\n\
         \n\
         # Add a reason to a node that a script has taken out of service.\n\
         baremetal --os-auth-type none --os-endpoint {url} node maintenance add rack1-n1 --type hardware_failure --reason \"disk 3\"\n\
         \n\
         Ctrl-C ends the demo and deletes its data. Events follow below, with times in UTC.\n\
         \n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_those_that_reach_this_demo() {
        assert_eq!(program(Some("target/release/apelora".as_ref())), "target/release/apelora");
        assert_eq!(program(Some("apelora".as_ref())), "apelora");
        assert_eq!(program(None), "apelora");
        let usual = render(
            "http://127.0.0.1:6385",
            false,
            "apelora",
            Path::new("/tmp/demo/worker.env"),
            Path::new("/tmp/demo/map.json"),
            false,
        );
        assert!(usual.contains("--network-lease") && !usual.contains("--with-bmc"), "{usual}");
        assert!(
            usual.contains("\napelora member list\n") && usual.contains("\napelora demo break s3\n"),
            "{usual}"
        );
        let named = render(
            "http://127.0.0.1:1",
            true,
            "apelora",
            Path::new("/tmp/demo/worker.env"),
            Path::new("/tmp/demo/map.json"),
            true,
        );
        assert!(named.contains("\napelora demo cut all\n"), "{named}");
        assert!(named.contains("\napelora audit list --endpoint http://127.0.0.1:1\n"), "{named}");
    }
}
