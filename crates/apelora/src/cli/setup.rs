//! Command-line definitions for `apelora setup`.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use clap::Args;

/// Options of `setup`.
#[derive(Debug, Args)]
pub(crate) struct SetupArgs {
    /// Add this host, with a copy of /etc/apelora/join.json from a host that is set up
    #[arg(long, value_name = "FILE")]
    #[arg(conflicts_with_all = ["admin", "admin_password_file", "database", "incus_url", "outside"])]
    pub(crate) join: Option<PathBuf>,
    /// Do not ask before changing this host
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Only list the steps
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Name of the first administrator [default: it is asked for]
    #[arg(long, value_name = "NAME")]
    pub(crate) admin: Option<String>,
    /// File with the administrator's password [default: it is asked for]
    #[arg(long, value_name = "FILE")]
    pub(crate) admin_password_file: Option<PathBuf>,
    /// IPv4 addresses of the three or five hosts that share the database [default: members of the cluster]
    #[arg(long, value_name = "A,B,C", value_delimiter = ',', group = "database")]
    #[arg(value_parser = |text: &str| text.trim().parse::<Ipv4Addr>())]
    pub(crate) hosts: Vec<Ipv4Addr>,
    /// Use this database instead of a replicated MariaDB
    #[arg(long, value_name = "URL", group = "database")]
    pub(crate) database_url: Option<String>,
    /// File with the URL of the database, for a URL with a password
    #[arg(long, value_name = "FILE", group = "database")]
    pub(crate) database_url_file: Option<PathBuf>,
    /// This host is no member of the cluster. TOKEN is from `incus config trust add apelora` [default: it is asked for]
    #[arg(long, value_name = "TOKEN", num_args = 0..=1, default_missing_value = "")]
    pub(crate) outside: Option<String>,
    /// Reach the members at these addresses [default: their addresses in the cluster]
    #[arg(long, value_name = "URL,...", value_delimiter = ',')]
    pub(crate) incus_url: Vec<String>,
}
