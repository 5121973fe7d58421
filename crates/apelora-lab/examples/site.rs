//! A simulated Incus cluster with its BMCs, for workers on other hosts.
//!
//! ```text
//! site ADDRESS FOLDER MEMBER...
//! ```
//!
//! Listens on ADDRESS. Writes the worker's files into FOLDER, with its settings in `worker.env`. Each member
//! has one instance, named after the member.
//!
//! Commands on standard input: `lose MEMBER` (mains power is lost, and the BMC reads Off), `cut MEMBER` (the
//! member loses all networks but keeps running), `heal MEMBER` (everything is repaired), `truth`. Each
//! command gets a one-line reply. `truth` returns JSON: where each instance runs, how many power-off requests
//! each BMC received, and how often an instance ran twice. The program exits at end of input.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod line_protocol;

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use apelora_lab::incus::InstancePlan;
use apelora_lab::site::{Site, SitePlan};
use serde_json::json;

use self::line_protocol::{lines, reply};

const USAGE: &str = "usage: site ADDRESS FOLDER MEMBER...";
const PROJECT: &str = "default";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = env::args().skip(1);
    let (Some(address), Some(folder)) = (arguments.next(), arguments.next()) else {
        return Err(USAGE.into());
    };
    let members: Vec<String> = arguments.collect();
    let names: Vec<&str> = members.iter().map(String::as_str).collect();
    let instances: Vec<InstancePlan> =
        names.iter().map(|name| InstancePlan::new(PROJECT, name, name).autostart(true).memory(64)).collect();
    let mut plan = SitePlan::new(&names, Path::new(&folder)).with_instances(&instances);
    plan.cluster.address = address.parse::<IpAddr>()?;
    // The shortest threshold that Incus accepts.
    plan.cluster.offline_threshold = Duration::from_secs(11);
    plan.cluster.boot_time = Duration::from_secs(2);
    let site = Site::start(plan).await?;
    write_settings(&site, Path::new(&folder))?;
    reply("ready")?;

    let mut lines = lines();
    while let Some(line) = lines.recv().await {
        reply(&run_command(&site, &members, &line).unwrap_or_else(|error| format!("error {error}")))?;
    }
    Ok(())
}

fn write_settings(site: &Site, folder: &Path) -> io::Result<()> {
    let path = |path: std::path::PathBuf| path.display().to_string();
    let mut settings: BTreeMap<String, String> = site.secrets().clone();
    settings.extend(
        [
            ("APELORA_INCUS_URL", site.incus_urls().join(",")),
            ("APELORA_INCUS_CLIENT_CERT", path(site.client_cert())),
            ("APELORA_INCUS_CLIENT_KEY", path(site.client_key())),
            ("APELORA_INCUS_SERVER_CERT", path(site.server_cert())),
            ("APELORA_BMC_MAP", path(site.bmc_map())),
        ]
        .map(|(name, value)| (name.to_owned(), value)),
    );
    let text: String = settings.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    fs::write(folder.join("worker.env"), text)
}

fn run_command(site: &Site, members: &[String], line: &str) -> Result<String, Box<dyn Error>> {
    let cluster = site.cluster();
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["lose", member] => cluster.lose_power(member)?,
        ["cut", member] => cluster.cut_off(member)?,
        ["heal", member] => cluster.heal(member)?,
        ["truth"] => {
            let (mut runs, mut requests) = (BTreeMap::new(), BTreeMap::new());
            for member in members {
                runs.insert(member, cluster.running_on(PROJECT, member));
                requests.insert(member, site.bmc(member)?.power_off_requests());
            }
            return Ok(
                json!({"runs": runs, "asked": requests, "twice": cluster.ran_twice().len()}).to_string()
            );
        }
        _ => return Err(format!("unknown: {line}").into()),
    }
    Ok(format!("done {line}"))
}
