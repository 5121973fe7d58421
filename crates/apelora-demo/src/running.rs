//! Keeps the commands that the demo prints away from this host's own cluster and installation.
//!
//! The demo's folder is laid out like an installation, so a command needs only `APELORA_INSTALL_ROOT` to find it.

use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process;

use apelora_client::{Auth, ClientConfig, DEFAULT_ENDPOINT};
use apelora_host::command_error::CommandError;
use apelora_host::config::{ClientSettings, ClientUser, EnvVars, Installation, Sources, load_installed};

use crate::control::{locate, socket_folder};

/// The programs that Apelora's advice names, and that would act on the real host.
const HOST_PROGRAMS: [&str; 7] =
    ["incus", "lxc", "systemctl", "journalctl", "reboot", "sudo", "apelora-galera"];
/// Takes their place in the demo's shell.
const REFUSAL: &str =
    "#!/bin/sh\necho \"${0##*/} would act on this host, so the demo's shell does not run it\" >&2\nexit 1\n";
/// The file in the demo's folder that has the address of its API.
const ENDPOINT_FILE: &str = "endpoint";

/// A demo that this user has started.
pub struct RunningDemo {
    folder: PathBuf,
    url: String,
}

impl RunningDemo {
    /// Lays `folder` out for commands. `env_file` has the worker's variables.
    pub fn prepare(folder: &Path, url: &str, env_file: &Path) -> io::Result<()> {
        let (etc, bin) = (folder.join("etc/apelora"), folder.join("bin"));
        fs::create_dir_all(&etc)?;
        fs::write(etc.join("apelora.toml"), "")?;
        fs::copy(env_file, etc.join("worker.env"))?;
        fs::write(folder.join(ENDPOINT_FILE), url)?;
        fs::create_dir(&bin)?;
        for program in HOST_PROGRAMS {
            fs::write(bin.join(program), REFUSAL)?;
            fs::set_permissions(bin.join(program), Permissions::from_mode(0o700))?;
        }
        symlink(std::env::current_exe()?, bin.join("apelora"))
    }

    /// Finds the demo whose API has `port`, or else the newest one.
    pub fn find(port: Option<u16>, environment: &[(OsString, OsString)]) -> Result<Self, CommandError> {
        let folder = locate(&socket_folder(environment, &std::env::temp_dir()), port)
            .map_err(|error| CommandError::from_error(&error))?;
        Ok(Self { url: fs::read_to_string(folder.join(ENDPOINT_FILE))?, folder })
    }

    /// Finds the demo that a client with `config` talks to.
    pub fn serving(config: &ClientConfig, environment: &[(OsString, OsString)]) -> Option<Self> {
        // With an account and no endpoint, Keystone's catalog may name the server.
        let url =
            config.endpoint.as_deref().or(matches!(config.auth, Auth::None).then_some(DEFAULT_ENDPOINT))?;
        let address = url.strip_prefix("http://")?.split('/').next()?.replace("localhost:", "127.0.0.1:");
        let demo = Self::find(Some(address.rsplit_once(':')?.1.parse().ok()?), environment).ok()?;
        (demo.url == format!("http://{address}")).then_some(demo)
    }

    /// Finds the demo that `apelora status` talks to in this environment.
    pub fn addressed_by(environment: &[(OsString, OsString)]) -> Option<Self> {
        // Without any demo, no settings are read.
        Self::find(None, environment).ok()?;
        let sources = Sources { environment: environment.to_vec(), ..Sources::default() };
        let settings = load_installed::<ClientSettings>(sources, |_| {}).ok()?.config;
        Self::serving(&ClientUser::config_or_cloud(environment, settings, |_| {}).ok()?, environment)
    }

    /// Finds the demo for which a command is meant that would otherwise work on this host.
    pub fn in_place_of_host(environment: &EnvVars) -> Option<Self> {
        // A demo that has taken the usual port must not get between a real host and its operator.
        let is_real_host = is_set(environment, "APELORA_CONFIG")
            || Installation::new(environment).file("apelora.toml").exists();
        Self::addressed_by(environment).filter(|_| is_set(environment, "APELORA_ENDPOINT") || !is_real_host)
    }

    /// Returns the URL of the demo's API.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Replaces all that leads to a real installation or account by the demo's.
    pub fn environment(&self, mut environment: EnvVars) -> EnvVars {
        environment.retain(|(name, _)| {
            let name = name.to_string_lossy();
            !name.starts_with("APELORA_") && !name.starts_with("OS_") && name != "XDG_CONFIG_HOME"
        });
        environment.extend(
            ["APELORA_INSTALL_ROOT", "XDG_CONFIG_HOME"].map(|name| (name.into(), (&self.folder).into())),
        );
        environment.push(("APELORA_ENDPOINT".into(), (&self.url).into()));
        environment
    }

    /// Replaces this process by a shell. It reads no startup file, which could name a real cluster again.
    pub fn shell(&self, environment: EnvVars, print_message: fn(&str)) -> CommandError {
        let bin = self.folder.join("bin");
        // A shell would skip the refusals, and find the real programs.
        if let Err(error) = process::Command::new(bin.join(HOST_PROGRAMS[0])).output() {
            return CommandError::escaped(format_args!(
                "no program can be run in {}: {error}. Start the demo with another TMPDIR",
                bin.display()
            ));
        }
        let mut path = bin.into_os_string();
        path.push(":");
        path.push(
            environment
                .iter()
                .find(|(name, _)| name == "PATH")
                .map_or("/usr/bin:/bin".as_ref(), |(_, path)| path.as_os_str()),
        );
        let environment = self.environment(environment);
        let exec = |shell: &str, flags: &[&str]| {
            let mut command = process::Command::new(shell);
            command
                .args(flags)
                .env_clear()
                .envs(environment.iter().cloned())
                .env_remove("ENV")
                .env_remove("BASH_ENV");
            command.env("PATH", &path).env("PS1", "demo$ ").exec()
        };
        print_message(&format!(
            "In this shell, `apelora` reaches only the demo at {}. `exit` leaves it.",
            self.url
        ));
        drop(exec("bash", &["--norc"]));
        exec("sh", &[]).into()
    }
}

/// Whether `environment` has the variable `wanted`.
pub fn is_set(environment: &[(OsString, OsString)], wanted: &str) -> bool {
    environment.iter().any(|(name, _)| name == wanted)
}
