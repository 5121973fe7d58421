//! Command-line definitions for the network lease.

use std::net::IpAddr;

use clap::{Args, Subcommand, value_parser};

use super::common_args::OutputArgs;

/// Self-fencing without a BMC: a member that loses its network lease isolates itself.
#[derive(Debug, Subcommand)]
pub(crate) enum NetworkLeaseCommand {
    /// Enable the network lease, or take in members that have changed.
    ///
    /// It offers each further network that the members share, says what can happen, asks, and tries each member's
    /// valve before any may arm. Options that are not given stay as they are while the lease is on. After an interruption, repeat it.
    Enable(NetworkLeaseArgs),
    /// Disable the network lease, once every member has confirmed its release.
    Disable {
        /// Do not ask
        #[arg(long, short)]
        yes: bool,
    },
    /// Show each member's valve. It asks the members, and needs no database.
    Show(OutputArgs),
    /// Let this host send and start Incus without a lease. Its instances must not be running on other servers.
    ///
    /// It needs neither the database nor another member. It refuses on a member that knows that it is barred.
    OpenValve {
        /// Do not ask
        #[arg(long, short)]
        yes: bool,
    },
}

/// Options of `network-lease enable`.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct NetworkLeaseArgs {
    /// UDP port on which the members renew their leases [default: 7386]
    #[arg(long, value_parser = value_parser!(u16).range(1..))]
    pub(crate) port: Option<u16>,
    /// A port that passes a closed valve, such as that of SSH if it is not 22. It must carry no traffic of instances
    /// or storage
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    pub(crate) open_port: Vec<u16>,
    /// A further address of a member, in a second network. Its address in the cluster always counts
    #[arg(long, value_name = "MEMBER=IP", value_parser = member_address)]
    pub(crate) member_address: Vec<(String, IpAddr)>,
    /// Forget the ports and addresses that were given earlier
    #[arg(long)]
    pub(crate) reset: bool,
    /// Do not ask
    #[arg(long, short)]
    pub(crate) yes: bool,
}

fn member_address(text: &str) -> Result<(String, IpAddr), &'static str> {
    let (name, address) = text.split_once('=').ok_or("give the member and its address, as in s1=10.0.1.1")?;
    let address =
        address.parse::<IpAddr>().map_err(|_| "give an IP address, without a port or a prefix length")?;
    let is_usable = match address.to_canonical() {
        IpAddr::V4(v4) => {
            !(v4.is_unspecified() || v4.is_multicast() || v4.is_broadcast() || v4.is_loopback())
        }
        IpAddr::V6(v6) => {
            !(v6.is_unspecified() || v6.is_multicast() || v6.is_unicast_link_local() || v6.is_loopback())
        }
    };
    is_usable
        .then(|| (name.to_owned(), address.to_canonical()))
        .ok_or("give an address at which the others reach it")
}
