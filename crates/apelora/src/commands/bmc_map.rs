//! `apelora bmc map`: prints an initial BMC map for the members of the cluster.

use apelora_fencing::bmc_map::SecretName;
use apelora_fencing_config::parse_bmc_map;
use apelora_worker::bmc_check::ReportedHardware;
use apelora_worker::bmc_map::edit::one_line;
use serde_json::{Value, json};

use crate::cli::BmcMapArgs;
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::{print_message, print_raw};
use crate::printable::printable;
use crate::system::single_thread_runtime;

/// The part of `--address` that is replaced by the member's name.
pub(super) const MEMBER_PLACEHOLDER: &str = "{member}";

pub(super) fn run(args: BmcMapArgs, environment: EnvVars) -> Result<(), CommandError> {
    let BmcMapArgs { address, user, provider, config } = args;
    if !address.contains(MEMBER_PLACEHOLDER) {
        return Err(CommandError::usage(format_args!(
            "--address {address}: must contain {MEMBER_PLACEHOLDER}, because each member has a BMC of its own"
        )));
    }
    let (incus, _) = config.load(environment)?;
    let runtime = single_thread_runtime()?;
    let hardware = runtime
        .block_on(ReportedHardware::read(&incus))
        .map_err(|error| CommandError::escaped(format!("the cluster cannot be read: {error}")))?;
    let mut lines = Vec::new();
    for (member, uuid) in hardware.members() {
        let Some(uuid) = uuid else {
            print_message(&format!(
                "warning: {} reports no hardware UUID and is left out. Add it manually, with the UUID that its BMC \
                 reports",
                printable(member.as_str())
            ));
            continue;
        };
        let entry = json!({
            "provider": provider.to_string(),
            "address": address.replace(MEMBER_PLACEHOLDER, member.as_str()),
            "user": user,
            "secret": SecretName::for_member(member.as_str()).as_str(),
            "uuid": uuid.to_string(),
        });
        lines.push(format!("  {}: {}", Value::from(member.as_str()), one_line(&entry)));
    }
    let map = format!("{{\"members\": {{\n{}\n}}}}\n", lines.join(",\n"));
    parse_bmc_map(map.as_bytes(), &[])
        .map_err(|error| CommandError::escaped(format!("no map can be made: {error}")))?;
    print_raw(&map)
}
