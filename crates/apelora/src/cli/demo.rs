//! The command line of `apelora demo`.

use std::net::SocketAddr;

use clap::{Args, Subcommand};

/// Options of `demo`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct DemoArgs {
    #[command(subcommand)]
    pub(crate) command: Option<DemoCommand>,
    /// Loopback address of the API [default: 127.0.0.1:6385, or a free port if that one is taken]
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = parse_loopback)]
    pub(crate) listen: Option<SocketAddr>,
    /// Give the simulated servers Ceph and the network lease, so that they are also protected without their BMCs
    #[arg(long)]
    pub(crate) network_lease: bool,
}

/// Subcommands for a running demo.
#[derive(Debug, Subcommand)]
pub(crate) enum DemoCommand {
    /// Crash a server of the running demo.
    ///
    /// Its power stays on. Until it is powered off, nobody can know whether it still writes to storage.
    Break(DemoBreakArgs),
    /// Freeze a server of the running demo.
    ///
    /// It does not answer, but it could continue at any moment.
    Hang(DemoMemberArgs),
    /// Disconnect a server of the running demo from the cluster's network.
    ///
    /// Its instances still run and write. Restarting them elsewhere before it is off would destroy data. With `all`
    /// in place of a name, the whole network fails.
    Cut(DemoCutArgs),
    /// Repair a server of the running demo.
    ///
    /// With `all` in place of a name, everything is repaired.
    Heal(DemoMemberArgs),
    /// Open a shell in which the commands that the demo prints reach only the demo.
    ///
    /// It ignores this host's installation and your login, and refuses `incus`, `lxc` and `systemctl`.
    Shell {
        /// Port of the demo's API [default: the demo that was started last]
        #[arg(long, value_name = "PORT")]
        demo: Option<u16>,
    },
}

/// A member of a running demo.
#[derive(Debug, Args)]
pub(crate) struct DemoMemberArgs {
    /// Name of the server: s1, s2, s3 or s4
    pub(crate) member: String,
    /// Port of the demo's API [default: the demo that was started last]
    #[arg(long, value_name = "PORT")]
    pub(crate) demo: Option<u16>,
}

/// Options of `demo break`.
#[derive(Debug, Args)]
pub(crate) struct DemoBreakArgs {
    #[command(flatten)]
    pub(crate) target: DemoMemberArgs,
    /// Also cut the server's power. Its BMC still answers, and reads Off
    #[arg(long)]
    pub(crate) lose_power: bool,
    /// Its BMC loses its power too
    #[arg(long, requires = "lose_power")]
    pub(crate) with_bmc: bool,
}

/// Options of `demo cut`.
#[derive(Debug, Args)]
pub(crate) struct DemoCutArgs {
    #[command(flatten)]
    pub(crate) target: DemoMemberArgs,
    /// Cut all its networks, also that of its BMC
    #[arg(long)]
    pub(crate) with_bmc: bool,
}

fn parse_loopback(text: &str) -> Result<SocketAddr, String> {
    let address: SocketAddr = text
        .parse()
        .map_err(|_| "give ADDRESS:PORT with a numeric address, such as 127.0.0.1:0".to_owned())?;
    if address.ip().is_loopback() {
        Ok(address)
    } else {
        Err("the demo lets everybody in, so it serves on a loopback address only, such as 127.0.0.1:0"
            .to_owned())
    }
}
