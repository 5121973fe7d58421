//! Command-line definitions for `apelora user` and `apelora login`.

use apelora_server::Role;
use clap::{Args, Subcommand};

use super::common_args::{ClientArgs, CommonArgs};
use crate::config::UserOptions;

/// Options of the commands that keep the user file.
pub(crate) type UserFileArgs = CommonArgs<UserOptions>;

/// Keep the user file of `http_basic`.
#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Add an account. Its password is asked for, or read from standard input.
    Add {
        /// The account's name
        name: String,
        /// reader (sees everything), operator (also holds and locks) or administrator (also confirms a server off)
        #[arg(long, default_value_t = Role::Reader)]
        role: Role,
        #[command(flatten)]
        file: UserFileArgs,
    },
    /// List the accounts with their roles.
    List(UserFileArgs),
    /// Give an account another role.
    Role {
        /// The account's name
        name: String,
        /// reader, operator or administrator
        role: Role,
        #[command(flatten)]
        file: UserFileArgs,
    },
    /// Change the password of an account. It is asked for, or read from standard input.
    Passwd {
        /// The account's name
        name: String,
        #[command(flatten)]
        file: UserFileArgs,
    },
    /// Remove an account. Its holds stay.
    Remove {
        /// The account's name
        name: String,
        #[command(flatten)]
        file: UserFileArgs,
    },
}

/// Options of `login`.
#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    /// The server's address [default: the setting endpoint, else the address of the last login]
    #[arg(value_name = "URL", conflicts_with = "endpoint")]
    pub(crate) url: Option<String>,
    /// The account's name [default: it is asked for]
    #[arg(long, value_name = "NAME")]
    pub(crate) user: Option<String>,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}
