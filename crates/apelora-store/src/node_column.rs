//! The columns of the `nodes` table, with types and length limits.

use std::fmt;
use std::str::FromStr;

/// The type of a column's values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CellKind {
    /// An integer.
    Int,
    /// Text.
    Text,
    /// A boolean. The meaning of NULL is up to the code that reads the column.
    Bool,
    /// A UTC time without a zone.
    Time,
    /// The text of a JSON value, stored and returned unchanged.
    Json,
}

/// The maximum length of a text column. It is the same for all database engines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TextLimit {
    /// At most this many characters.
    Chars(usize),
    /// At most this many bytes of UTF-8.
    Bytes(usize),
}

/// Column types of Ironic's tables. Each engine has its own name for them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SqlType {
    Int,
    BigInt,
    Varchar(usize),
    Text,
    LongText,
    JsonText,
    JsonLongText,
    Bool,
    DateTime,
}

/// The size limit of MariaDB's TEXT type. Apelora applies it to the other engines too.
const TEXT_BYTES: usize = 65_535;
/// Limit for LONGTEXT columns. MariaDB would store 4 GiB, but API requests are smaller than this.
const LONG_TEXT_BYTES: usize = 16 << 20;

macro_rules! node_columns {
    ($($variant:ident $name:literal $sql_type:expr;)*) => {
        /// A column of `nodes`. Source of names and types: Ironic's schema at revision `9fb44677ef15`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[repr(u8)]
        pub enum NodeColumn {
            $(#[doc = concat!("`nodes.", $name, "`")] $variant,)*
        }

        impl NodeColumn {
            /// Every column, in the order of the table.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// The column's name in the database.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            pub(crate) const fn sql_type(self) -> SqlType {
                match self { $(Self::$variant => $sql_type,)* }
            }
        }
    };
}

use SqlType::{BigInt, Bool, DateTime, Int, JsonLongText, JsonText, LongText, Text, Varchar};

node_columns! {
    Id "id" Int;
    Uuid "uuid" Varchar(36);
    InstanceUuid "instance_uuid" Varchar(36);
    InstanceName "instance_name" Varchar(255);
    Name "name" Varchar(255);
    ChassisId "chassis_id" Int;
    PowerState "power_state" Varchar(15);
    TargetPowerState "target_power_state" Varchar(15);
    ProvisionState "provision_state" Varchar(15);
    TargetProvisionState "target_provision_state" Varchar(15);
    ProvisionUpdatedAt "provision_updated_at" DateTime;
    LastError "last_error" Text;
    InstanceInfo "instance_info" JsonLongText;
    Properties "properties" JsonText;
    Driver "driver" Varchar(255);
    DriverInfo "driver_info" JsonText;
    DriverInternalInfo "driver_internal_info" JsonText;
    CleanStep "clean_step" JsonText;
    DeployStep "deploy_step" JsonText;
    ResourceClass "resource_class" Varchar(80);
    RaidConfig "raid_config" JsonText;
    TargetRaidConfig "target_raid_config" JsonText;
    Reservation "reservation" Varchar(255);
    ConductorAffinity "conductor_affinity" Int;
    ConductorGroup "conductor_group" Varchar(255);
    Maintenance "maintenance" Bool;
    MaintenanceReason "maintenance_reason" Text;
    Fault "fault" Varchar(255);
    ConsoleEnabled "console_enabled" Bool;
    InspectionFinishedAt "inspection_finished_at" DateTime;
    InspectionStartedAt "inspection_started_at" DateTime;
    Extra "extra" JsonText;
    AutomatedClean "automated_clean" Bool;
    Protected "protected" Bool;
    ProtectedReason "protected_reason" Text;
    Owner "owner" Varchar(255);
    Lessee "lessee" Varchar(255);
    AllocationId "allocation_id" Int;
    Description "description" Text;
    BiosInterface "bios_interface" Varchar(255);
    BootInterface "boot_interface" Varchar(255);
    ConsoleInterface "console_interface" Varchar(255);
    DeployInterface "deploy_interface" Varchar(255);
    FirmwareInterface "firmware_interface" Varchar(255);
    InspectInterface "inspect_interface" Varchar(255);
    ManagementInterface "management_interface" Varchar(255);
    NetworkInterface "network_interface" Varchar(255);
    RaidInterface "raid_interface" Varchar(255);
    RescueInterface "rescue_interface" Varchar(255);
    Retired "retired" Bool;
    RetiredReason "retired_reason" Text;
    NetworkData "network_data" JsonText;
    StorageInterface "storage_interface" Varchar(255);
    PowerInterface "power_interface" Varchar(255);
    VendorInterface "vendor_interface" Varchar(255);
    BootMode "boot_mode" Varchar(16);
    SecureBoot "secure_boot" Bool;
    Shard "shard" Varchar(255);
    ParentNode "parent_node" Varchar(36);
    ServiceStep "service_step" JsonText;
    DisablePowerOff "disable_power_off" Bool;
    Health "health" Varchar(32);
    Version "version" Varchar(15);
    CreatedAt "created_at" DateTime;
    UpdatedAt "updated_at" DateTime;
}

impl NodeColumn {
    /// The type of the column's values.
    pub const fn kind(self) -> CellKind {
        self.sql_type().kind()
    }

    /// The maximum length of the column's text; `None` for other types.
    pub const fn text_limit(self) -> Option<TextLimit> {
        match self.sql_type() {
            Varchar(n) => Some(TextLimit::Chars(n)),
            Text | JsonText => Some(TextLimit::Bytes(TEXT_BYTES)),
            LongText | JsonLongText => Some(TextLimit::Bytes(LONG_TEXT_BYTES)),
            Int | BigInt | Bool | DateTime => None,
        }
    }
}

impl SqlType {
    pub(crate) const fn kind(self) -> CellKind {
        match self {
            Self::Int | Self::BigInt => CellKind::Int,
            Self::Varchar(_) | Self::Text | Self::LongText => CellKind::Text,
            Self::JsonText | Self::JsonLongText => CellKind::Json,
            Self::Bool => CellKind::Bool,
            Self::DateTime => CellKind::Time,
        }
    }
}

impl fmt::Display for NodeColumn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The error for a column name that does not exist in the `nodes` table.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("nodes have no column '{0}'")]
pub struct UnknownColumn(pub String);

impl FromStr for NodeColumn {
    type Err = UnknownColumn;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        Self::ALL.iter().copied().find(|c| c.name() == name).ok_or_else(|| UnknownColumn(name.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_is_found_by_its_name_and_stands_at_its_place() {
        assert_eq!(NodeColumn::ALL.len(), 65);
        for (i, column) in NodeColumn::ALL.iter().enumerate() {
            assert_eq!(*column as usize, i);
            assert_eq!(column.name().parse(), Ok(*column));
        }
        assert!("traits".parse::<NodeColumn>().is_err());
    }
}
