//! The settings that each new connection sends to its database server.

use std::time::Duration;

/// How long the database waits for a lock, in seconds.
///
/// It is shorter than Apelora's own timeout, so that Apelora receives the database's error.
pub(super) const LOCK_WAIT_SECS: u64 = 5;
/// Seconds after which the database server ends an idle transaction and frees its locks.
pub(super) const IDLE_IN_TRANSACTION_SECS: u64 = 10;
/// The first MySQL with the collation `utf8mb4_0900_bin`.
const OLDEST_MYSQL: [u32; 3] = [8, 0, 17];

/// What distinguishes the servers behind a `mysql://` URL. Other engines have the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct MySqlServer {
    /// Whether it is MySQL or a relative such as Percona XtraDB Cluster, and not MariaDB.
    pub(super) is_mysql: bool,
    /// Whether it has Galera's variables. It may still be a single server.
    pub(super) has_galera: bool,
    /// Whether Galera is enabled, so that each connection may see another host's clock.
    pub(super) is_replicated: bool,
}

impl MySqlServer {
    /// Describes the server with this `@@version`. Returns `None` for a MySQL that is too old.
    pub(super) fn new(version: &str, has_galera: bool) -> Option<Self> {
        let is_mysql = !version.contains("MariaDB");
        let numbers = version.split(['.', '-']).map_while(|part| part.parse::<u32>().ok());
        (!is_mysql || numbers.ge(OLDEST_MYSQL)).then_some(Self { is_mysql, has_galera, is_replicated: false })
    }
}

/// The limits of a session.
#[derive(Debug, Clone, Copy)]
pub(super) struct SessionSettings {
    /// Statement timeout; zero for none.
    pub(super) statement: Duration,
    /// How long a statement may wait for a database lock.
    pub(super) lock: Duration,
    /// Whether to allow stale reads from a Galera node that has lost quorum.
    pub(super) last_known: bool,
}

impl SessionSettings {
    pub(super) const fn new(statement: Duration) -> Self {
        Self { statement, lock: Duration::from_secs(LOCK_WAIT_SECS), last_known: false }
    }

    pub(super) fn postgres(self) -> String {
        format!(
            "SET lock_timeout = {}; SET statement_timeout = {}; \
             SET idle_in_transaction_session_timeout = '{IDLE_IN_TRANSACTION_SECS}s'; SET timezone = 'UTC'",
            self.lock.as_millis(),
            self.statement.as_millis(),
        )
    }

    /// Settings of a MariaDB or MySQL session.
    ///
    /// * READ COMMITTED: at the default level, a read after a lock wait could return stale data.
    /// * Strict mode: a value that does not fit causes an error instead of being truncated.
    /// * UTC: the function for the current time uses the session's time zone.
    /// * `wsrep_sync_wait`: a statement waits for what other Galera nodes have committed.
    ///
    /// They must stay one text with several statements. ProxySQL passes that on unread, and then keeps this client on
    /// one connection. Otherwise it would lend the settings to Ironic's sessions, and would keep `wait_timeout` from
    /// the server. Source: its manual, *Multiplexing*.
    pub(super) fn mariadb(self, server: MySqlServer) -> String {
        let limits = if server.is_mysql {
            // `Conn::begin` limits idle transactions. The catalogue would show a day-old counter of ids. An
            // intersection of indexes would sort all rows of an audit query for each page.
            format!(
                "max_execution_time = {}, information_schema_stats_expiry = 0, \
                 optimizer_switch = 'index_merge_intersection=off'",
                self.statement.as_millis()
            )
        } else {
            let seconds = self.statement.as_secs_f64();
            format!("idle_transaction_timeout = {IDLE_IN_TRANSACTION_SECS}, max_statement_time = {seconds}")
        };
        let galera = match (server.has_galera, self.last_known) {
            (false, _) => "",
            (true, false) => ", wsrep_sync_wait = 7",
            (true, true) => ", wsrep_sync_wait = 0, wsrep_dirty_reads = ON",
        };
        // `lock_wait_timeout` is for table locks. A waiting statement also blocks all those queued behind it.
        let lock = self.lock.as_secs().max(1);
        format!(
            "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED; \
             SET SESSION sql_mode = 'STRICT_TRANS_TABLES,NO_ENGINE_SUBSTITUTION', time_zone = '+00:00', \
             innodb_lock_wait_timeout = {lock}, lock_wait_timeout = {lock}, group_concat_max_len = 1048576, \
             {limits}{galera}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_tells_the_servers_apart() {
        for (version, is_mysql) in [
            ("10.11.14-MariaDB-0+deb12u2-log", Some(false)),
            ("8.0.17", Some(true)),
            ("8.0.41-32.1", Some(true)),
            ("8.4.2", Some(true)),
            ("8.0.16", None),
            ("5.7.44-log", None),
        ] {
            assert_eq!(MySqlServer::new(version, false).map(|server| server.is_mysql), is_mysql, "{version}");
        }
    }

    #[test]
    fn only_galera_is_told_to_wait_for_its_other_nodes() {
        let session = SessionSettings::new(Duration::from_secs(1));
        for is_mysql in [false, true] {
            assert!(
                session
                    .mariadb(MySqlServer { is_mysql, has_galera: true, is_replicated: true })
                    .ends_with("wsrep_sync_wait = 7")
            );
            assert!(!session.mariadb(MySqlServer { is_mysql, ..MySqlServer::default() }).contains("wsrep"));
        }
    }
}
