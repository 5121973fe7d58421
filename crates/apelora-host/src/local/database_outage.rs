//! Reads what this host knows about an outage of the replicated database. The services can do that without root.

use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use apelora_status::upkeep::DatabaseOutage;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::snapshot::GALERA_CONFIG;
use crate::config::Installation;
use crate::file_update::SIZE_MAX;
use crate::galera::{self, GALERA_PORT};

/// How long a host is probed. A MariaDB that waits for a primary component restarts every 12 s.
const PROBE_TIME: Duration = Duration::from_secs(15);
/// The pause between two connection attempts.
const PROBE_PAUSE: Duration = Duration::from_millis(500);

/// Returns the host agent's report, unless it is missing, unreadable or stale. `now` is Unix time.
pub fn report(installation: &Installation, now: Duration) -> Option<DatabaseOutage> {
    let file = apelora_text::open_regular(&installation.root().join(DatabaseOutage::FILE)).ok()?;
    let written_at = Duration::from_secs(file.metadata().ok()?.mtime().try_into().ok()?);
    let report = serde_json::from_str(&apelora_text::read(file, SIZE_MAX).ok()?).ok()?;
    (now.abs_diff(written_at) <= DatabaseOutage::MAX_AGE).then_some(report)
}

/// Returns the other database hosts whose Galera port accepts no connection within 15 s.
///
/// Returns `None` if this host is not configured for the replicated database.
pub async fn missing_hosts(installation: &Installation) -> Option<Vec<String>> {
    let path = Some(installation.root().join(GALERA_CONFIG)).filter(|path| path.exists())?;
    let config = apelora_text::read_file(&path, SIZE_MAX).unwrap_or_default();
    let peers = peers(&config).into_iter().map(|peer| SocketAddr::new(peer, GALERA_PORT));
    Some(unreachable(peers, PROBE_TIME).await.iter().map(|peer| peer.ip().to_string()).collect())
}

/// Returns the addresses in `wsrep_cluster_address`, except this host's own.
fn peers(config: &str) -> Vec<IpAddr> {
    let own = galera::addresses(config, "wsrep_node_address").next();
    galera::addresses(config, "wsrep_cluster_address").filter(|address| Some(*address) != own).collect()
}

/// Probes all `peers` at once, and returns those that accept no connection within `limit`.
async fn unreachable(peers: impl IntoIterator<Item = SocketAddr>, limit: Duration) -> Vec<SocketAddr> {
    let probe = |peer| async move {
        let connect = async {
            while TcpStream::connect(peer).await.is_err() {
                sleep(PROBE_PAUSE).await;
            }
        };
        timeout(limit, connect).await.is_err().then_some(peer)
    };
    let probes: tokio::task::JoinSet<_> = peers.into_iter().map(probe).collect();
    let mut missing: Vec<_> = probes.join_all().await.into_iter().flatten().collect();
    missing.sort();
    missing
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tokio::net::TcpSocket;

    use super::*;

    #[test]
    fn stale_report_is_ignored() {
        let root = tempfile::tempdir().unwrap();
        let installation = Installation::new(&vec![("APELORA_INSTALL_ROOT".into(), root.path().into())]);
        let path = root.path().join(DatabaseOutage::FILE);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, r#"{"cause": "Why.", "command": null, "newer": 1}"#).unwrap();
        let written_at = u64::try_from(path.metadata().unwrap().mtime()).unwrap();
        let cause = |age| report(&installation, Duration::from_secs(written_at + age)).map(|it| it.cause);
        assert_eq!([cause(30), cause(31)], [Some("Why.".to_owned()), None]);
    }

    #[test]
    fn peers_exclude_this_host() {
        let config = "wsrep_cluster_address = gcomm://10.0.0.11,10.0.0.12,10.0.0.13\n\
                      wsrep_node_address = 10.0.0.12\n# wsrep_cluster_address = gcomm://10.0.0.9\n";
        assert_eq!(peers(config), [[10, 0, 0, 11], [10, 0, 0, 13]].map(IpAddr::from));
    }

    #[tokio::test]
    async fn restarting_host_is_not_missing() {
        let [restarting, dead] = [(); 2].map(|()| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            socket
        });
        let peers = [&restarting, &dead].map(|socket| socket.local_addr().unwrap());
        let restart = async {
            sleep(PROBE_PAUSE / 2).await;
            restarting.listen(1).unwrap()
        };
        let (missing, _listener) = tokio::join!(unreachable(peers, 6 * PROBE_PAUSE), restart);
        assert_eq!(missing, [peers[1]]);
    }
}
