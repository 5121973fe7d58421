//! Generates a command-line flag for each setting of a process.

use std::marker::PhantomData;

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};

use crate::config::{Configuration, SettingSpec};

/// The command-line flags that were given for the configuration type `C`.
#[derive(Debug, Clone)]
pub(crate) struct Flags<C> {
    pub(crate) values: Vec<(&'static SettingSpec, String)>,
    marker: PhantomData<fn() -> C>,
}

impl<C> Flags<C> {
    pub(crate) fn new(values: Vec<(&'static SettingSpec, String)>) -> Self {
        Self { values, marker: PhantomData }
    }
}

impl<C: Configuration> FromArgMatches for Flags<C> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let values = C::settings()
            .into_iter()
            .filter_map(|s| Some((s, matches.get_one::<String>(s.name)?.clone())))
            .collect();
        Ok(Self::new(values))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl<C: Configuration> Args for Flags<C> {
    fn augment_args(command: Command) -> Command {
        command.next_help_heading("Settings").args(C::settings().into_iter().map(|setting| {
            let default = setting.default().map_or_else(String::new, |d| format!(" [default: {d}]"));
            Arg::new(setting.name)
                .long(setting.flag())
                .value_name(setting.placeholder)
                .allow_hyphen_values(true)
                .help(format!("{}{default} [env: {}]", setting.help, setting.env()))
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}
