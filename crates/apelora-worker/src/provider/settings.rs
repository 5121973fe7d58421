//! The settings of the BMC providers.

use std::ffi::OsString;
use std::path::PathBuf;

/// Settings of the BMC providers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProviderSettings {
    /// Whether the Lima provider is enabled (`APELORA_BMC_ALLOW_LAB`).
    pub allow_lab: bool,
    /// Path of the `limactl` command.
    pub limactl: PathBuf,
    /// VMs that the Lima provider never stops (`APELORA_LAB_SAN_VMS`).
    pub lab_san_vms: Vec<String>,
    /// `PATH` for `limactl`, which gets no environment variables except `PATH` and `HOME`.
    pub path: Option<OsString>,
    /// `HOME` for `limactl`, where Lima keeps its VMs.
    pub home: Option<OsString>,
}

impl Default for ProviderSettings {
    fn default() -> Self {
        Self {
            allow_lab: false,
            limactl: PathBuf::from("limactl"),
            lab_san_vms: vec!["apelora-san".to_owned()],
            path: None,
            home: None,
        }
    }
}
