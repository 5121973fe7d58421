//! The implementations of the subcommands.

mod adopt;
mod audit;
mod bmc;
mod bmc_certificate;
mod bmc_map;
mod bulk;
mod confirm_off;
mod db;
#[cfg(feature = "demo")]
mod demo;
mod evidence;
mod fence;
mod gateway;
mod history;
mod lease;
mod maintenance;
mod member;
mod member_list;
mod member_work;
mod node;
mod package_files;
mod policy;
mod remote;
mod server;
mod settings;
mod version;
mod worker;

use crate::cli::{Bmc, Cli, Verb};
use crate::config::EnvVars;
use crate::failure::Failure;

/// Runs a command. `environment` is the complete environment of the process.
pub(crate) fn run(cli: Cli, environment: EnvVars) -> Result<(), Failure> {
    match cli.verb {
        Verb::Server(options) => server::run(options, environment),
        Verb::Gateway(options) => gateway::run(options, environment),
        Verb::Worker(options) => worker::run(*options, &environment),
        Verb::Db(verb) => db::run(verb, environment),
        Verb::Adopt(options) => adopt::run(options, environment),
        #[cfg(feature = "demo")]
        Verb::Demo(options) => demo::run(options, &environment),
        #[cfg(not(feature = "demo"))]
        Verb::Demo { .. } => Err(Failure::Failed(
            "this program was built without the demo; `cargo run --release -- demo` in Apelora's sources runs it".to_owned(),
        )),
        Verb::Node(verb) => node::run(*verb, environment),
        Verb::History(verb) => history::run(verb, environment),
        Verb::Policy(verb) => policy::run(verb, environment),
        Verb::Member(verb) => member::run(*verb, environment),
        Verb::Bmc(verb) => match *verb {
            Bmc::Check(options) => bmc::check(options, &environment),
            Bmc::Certificate(options) => bmc_certificate::run(options, environment),
            Bmc::Map(options) => bmc_map::run(options, environment),
            Bmc::Trust(options) => member::trust(options, environment),
        },
        Verb::Fence(verb) => fence::run(*verb, environment),
        Verb::Lease(verb) => lease::run(*verb, environment),
        Verb::Audit(verb) => audit::run(verb, environment),
        Verb::Settings(verb) => settings::run(*verb, environment),
        Verb::Version { output } => version::print(output.format),
        Verb::PackageFiles { folder } => package_files::write(&folder),
    }
}

#[cfg(all(test, not(feature = "demo")))]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn a_program_without_the_demo_says_so() {
        for arguments in [vec!["apelora", "demo"], vec!["apelora", "demo", "break", "s3", "--lose-power"]] {
            let refused = run(Cli::parse_from(arguments), Vec::new()).unwrap_err().to_string();
            assert!(refused.starts_with("this program was built without the demo"), "{refused}");
        }
    }
}
