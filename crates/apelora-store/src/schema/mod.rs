//! Database schema: table definitions, migrations, and the upgrade that applies them.

pub(crate) mod active_version;
mod compatibility;
mod core_tables;
mod fencing_tables;
mod former_nodes;
mod frozen_audit;
mod hold_tables;
mod ironic_database;
mod message_tables;
mod migrations;
mod mysql;
mod old_rows;
mod sharing_tables;
mod table_sql;
mod upgrade;
mod user_table;

pub(crate) use compatibility::{UNFINISHED_COPY, status};
pub(crate) use core_tables::MAINTENANCE_INDEX;
pub(crate) use frozen_audit::{FROZEN_AUDIT, freeze_audit, thaw_audit};
pub(crate) use migrations::REPAIRS_SINCE;
pub(crate) use mysql::run_change;
pub(crate) use upgrade::{check_server, own_tables, seeded_tables, upgrade};

pub(crate) use ironic_database::{
    AdoptedTables, adopted_tables, check_tables, columns, has_ironics_entry_table, has_table, ironic_url,
    ironics_entry_table_error, releases_of, revision, tables, warn_of_unknown_revision,
};
