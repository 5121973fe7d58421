//! Database schema: table definitions, migrations, and the upgrade that applies them.

mod core_tables;
mod fencing_tables;
mod hold_tables;
mod ironic_database;
mod message_tables;
mod migrations;
mod table_sql;
mod upgrade;

pub(crate) use core_tables::MAINTENANCE_INDEX;
pub(crate) use fencing_tables::LEASE_NAME;
pub(crate) use migrations::{REPAIRS_SINCE, status};
pub(crate) use upgrade::{check_server, upgrade};

pub(crate) use ironic_database::{
    AdoptedTables, adopted_tables, check_columns, ironic_url, is_known_revision, revision, tables,
};
