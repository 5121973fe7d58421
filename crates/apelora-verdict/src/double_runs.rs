//! Reports members that may still run instances that were taken from them.
//!
//! The finding is stored with the member, so it shows whether or not a worker leads.

use apelora_api::{Finding, FindingCode as Code};
use apelora_fencing::stored_rows::DoubleRun;
use apelora_status::Product;
use apelora_status::foreign_text::{quotable, shell_quote};

use crate::facts::{Facts, Server};
use crate::findings::finding;
use crate::text::Names;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let is_old_lxd = facts.product() == Product::OldLxd;
    let describe = |server: &Server<'_>| {
        let (name, found) = (server.name, server.double_run?);
        let cause = match found.has_kept_running {
            true => "was fenced, but its uptime shows that it was running then",
            false if is_old_lxd => "was fenced and is back, and LXD 5.0 cannot show that it has rebooted",
            false => "was fenced and is back, and its uptime cannot be read",
        };
        let remedy = match is_old_lxd {
            true => format!(
                "Run `uptime` on {name}, and reboot it unless that shows a boot since the failure. Then: `apelora member \
                 dismiss {}`.",
                shell_quote(name)
            ),
            false => Code::MayRunTwice.kind().remedy_for(name.as_str()),
        };
        let instances: Names = labels(found).collect();
        let sentence = format!(
            "{name} {cause}. It may still run {instances}, which {} moved away, and two copies destroy their data. \
             {remedy}",
            instances.pick("was", "were")
        );
        let draft = finding(Code::MayRunTwice, sentence).about_member(name);
        Some(draft.needing_person().with_command(format!("apelora member show {}", shell_quote(name))).into())
    };
    facts.servers.iter().filter_map(describe).collect()
}

/// Returns the sentence with which the headline begins, if there is such a member.
pub(crate) fn headline(facts: &Facts<'_>) -> Option<String> {
    let instances: Names =
        facts.servers.iter().filter_map(|server| server.double_run).flat_map(labels).collect();
    (!instances.is_empty()).then(|| format!("DANGER: {instances} may run twice."))
}

fn labels(found: &DoubleRun) -> impl Iterator<Item = String> {
    found.instances.iter().map(|name| quotable(name.strip_prefix("default/").unwrap_or(name)))
}
