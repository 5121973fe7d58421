//! The table `apelora_worker`: what each worker reports about itself, and where the database runs.

use std::net::IpAddr;
use std::time::Duration;

use apelora_fencing::ids::HolderId;
use apelora_status::worker_report::{REPORT_LIFETIME, WorkerReport};
use futures_util::future::BoxFuture;
use sea_query::{Expr, ExprTrait, OnConflict, Order, Query};

use super::transaction::insert_row;
use crate::engine::clock::micros;
use crate::engine::{Conn, DbError, Sql};
use crate::{Cell, CellKind, Engine, Store, StoreError};

const TABLE: &str = "apelora_worker";
/// Time limit for each statement that stores a report.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The rows of workers that were killed are deleted after this time.
const KEPT_FOR: Duration = Duration::from_secs(3_600);
/// The `wsrep_local_state` of a node that is `Donor/Desynced`.
const GALERA_DONOR: &str = "2";

/// Where the database server runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseSite {
    /// The server's host name or IP address; `None` if it is the caller's own host.
    pub host: Option<String>,
    /// How many Galera servers have the data. It is 1 for any other database.
    pub copies: usize,
    /// Whether this Galera node is a donor, so that `copies` includes a node that is still joining.
    ///
    /// Galera gives a desynced node the same state.
    pub is_donor: bool,
}

/// The Galera nodes that the connected one is in touch with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GaleraComponent {
    /// Whether they have the quorum.
    pub is_primary: bool,
    /// Their number, with the connected node.
    pub size: usize,
    /// The hosts of all configured nodes, from `wsrep_cluster_address`.
    pub hosts: Vec<String>,
}

/// The hosts in an address such as `gcomm://10.0.0.1,[fd00::2]:4567?option=value`.
fn galera_hosts(address: &str) -> Vec<String> {
    let list = address.trim_start_matches("gcomm://").split('?').next().unwrap_or_default();
    let host = |node: &str| {
        let mut parts =
            node.strip_prefix('[').map_or_else(|| node.split(':'), |bracketed| bracketed.split(']'));
        parts.next().unwrap_or_default().to_owned()
    };
    list.split(',').map(str::trim).filter(|node| !node.is_empty()).map(host).collect()
}

impl Store {
    /// Asks a Galera node for its component, which it answers without a quorum too. Returns `None` for other databases,
    /// and for a node that rejects queries: one that is being stopped has isolated itself, and knows nothing of the network.
    pub fn galera_component(&self) -> BoxFuture<'_, Result<Option<GaleraComponent>, StoreError>> {
        Box::pin(async move {
            let Some(store) = self.local_reads() else { return Ok(None) };
            let (mut conn, mut component) = (store.reader().await?, GaleraComponent::default());
            for sql in [
                "SHOW GLOBAL STATUS WHERE Variable_name IN ('wsrep_cluster_status', 'wsrep_cluster_size')",
                "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('wsrep_cluster_address', 'wsrep_reject_queries')",
            ] {
                for row in conn.fetch(Sql::plain(sql), &[CellKind::Text, CellKind::Text]).await? {
                    let cells: Vec<_> = row.into_iter().filter_map(Cell::into_text).collect();
                    let [name, value] = &cells[..] else { continue };
                    match name.as_str() {
                        "wsrep_cluster_status" => component.is_primary = value == "Primary",
                        "wsrep_cluster_size" => component.size = value.parse().unwrap_or_default(),
                        "wsrep_cluster_address" => component.hosts = galera_hosts(value),
                        _ if value != "NONE" => return Ok(None),
                        _ => {}
                    }
                }
            }
            Ok(Some(component).filter(|component| !component.hosts.is_empty()))
        })
    }

    /// Asks the database server where it runs. The URL would not show that behind a proxy.
    pub fn database_site(&self) -> BoxFuture<'_, Result<DatabaseSite, StoreError>> {
        Box::pin(async move {
            let mut conn = self.reader().await?;
            Ok(match conn.engine() {
                Engine::Sqlite => DatabaseSite { host: None, copies: 1, is_donor: false },
                Engine::Postgres => {
                    // The address is null on a Unix socket.
                    let sql = Sql::plain("SELECT COALESCE(host(inet_server_addr()), '')");
                    let is_remote = |host: &String| host.parse().is_ok_and(|ip: IpAddr| !ip.is_loopback());
                    DatabaseSite {
                        host: conn.fetch_texts(sql).await?.pop().filter(is_remote),
                        copies: 1,
                        is_donor: false,
                    }
                }
                Engine::MariaDb => {
                    let host = conn.fetch_texts(Sql::plain("SELECT @@hostname")).await?.pop();
                    let sql = Sql::plain(
                        "SHOW GLOBAL STATUS WHERE Variable_name IN ('wsrep_cluster_size', 'wsrep_local_state')",
                    );
                    let mut site = DatabaseSite { host, copies: 1, is_donor: false };
                    for row in conn.fetch(sql, &[CellKind::Text, CellKind::Text]).await? {
                        match &row.into_iter().filter_map(Cell::into_text).collect::<Vec<_>>()[..] {
                            [name, size] if name == "wsrep_cluster_size" => {
                                site.copies = size.parse().ok().filter(|size| *size > 0).unwrap_or(1);
                            }
                            [_, state] => site.is_donor = state == GALERA_DONOR,
                            _ => {}
                        }
                    }
                    site
                }
            })
        })
    }

    /// Replaces a worker's report about itself. `None` withdraws it. The worker needs no leader lease.
    pub fn set_worker_report<'a>(
        &'a self,
        holder: HolderId,
        report: Option<&'a WorkerReport>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let mut conn = self.pools().writer(Some(TIMEOUT)).await?;
            let (now, holder) = (conn.engine().now(self.clock_offset()), holder.0.to_string());
            let Some(report) = report else {
                // Its own row stays, as an outdated one, for `has_had_worker`.
                let is_own = || Expr::col("holder").eq(holder.as_str());
                let withdraw = Query::update().table(TABLE).value("at", 0_i64).and_where(is_own()).take();
                if conn.execute(&withdraw).await? > 0 {
                    let is_gone = is_own().not().and(Expr::col("at").lt(now.sub(micros(KEPT_FOR))));
                    conn.execute(&Query::delete().from_table(TABLE).and_where(is_gone).to_owned()).await?;
                }
                return Ok(());
            };
            let report =
                serde_json::to_string(report).map_err(|error| DbError::corrupt(error.to_string()))?;
            let mut insert =
                insert_row(TABLE, [("holder", holder.into()), ("at", now), ("report", report.into())])?;
            insert.on_conflict(OnConflict::column("holder").update_columns(["at", "report"]).to_owned());
            conn.execute(&insert).await?;
            Ok(())
        })
    }

    /// Whether any worker has ever reported to this database.
    pub fn has_had_worker(&self) -> BoxFuture<'_, Result<bool, StoreError>> {
        Box::pin(async move {
            let select = Query::select().column("holder").from(TABLE).limit(1).take();
            Ok(!self.reader().await?.fetch_texts(&select).await?.is_empty())
        })
    }

    /// Reads the reports of the workers that still run. Leaves out those that this version cannot read.
    pub fn worker_reports(&self) -> BoxFuture<'_, Result<Vec<(HolderId, WorkerReport)>, StoreError>> {
        Box::pin(async move { Ok(read_reports(&mut self.reader().await?, self.clock_offset()).await?) })
    }
}

pub(super) async fn read_reports(
    conn: &mut Conn,
    clock_offset: i64,
) -> Result<Vec<(HolderId, WorkerReport)>, DbError> {
    let (now, lifetime) = (conn.engine().now(clock_offset), micros(REPORT_LIFETIME));
    // A row from the future was written before the database's clock was set back.
    let select = Query::select()
        .columns(["holder", "report"])
        .from(TABLE)
        .and_where(Expr::col("at").between(now.clone().sub(lifetime), now.add(lifetime)))
        .order_by("holder", Order::Asc)
        .take();
    let mut reports = Vec::new();
    for mut row in conn.fetch_rows(TABLE, &select, &[CellKind::Text, CellKind::Text]).await? {
        let holder = HolderId(row.uuid()?);
        reports.extend(serde_json::from_str(&row.text()?).ok().map(|report| (holder, report)));
    }
    Ok(reports)
}

#[cfg(test)]
mod tests {
    #[test]
    fn galera_hosts_have_no_port_or_option() {
        let hosts = super::galera_hosts("gcomm://10.0.0.1, db2:4567,[fd00::3]:4567?pc.wait_prim=no");
        assert_eq!(hosts, ["10.0.0.1", "db2", "fd00::3"]);
        assert_eq!(super::galera_hosts("gcomm://"), [""; 0]);
    }
}
