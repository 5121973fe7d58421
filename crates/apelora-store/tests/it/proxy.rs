//! A proxy between the store and the database server. It breaks connections just before or after a COMMIT.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use apelora_store::{DatabaseUrl, Engine, StoreConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::lab::Lab;

/// How the proxy disrupts a COMMIT.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommitFault {
    /// The connection closes before the database server receives the COMMIT.
    Before,
    /// The database commits, but the proxy discards its answer.
    After,
    /// The proxy disconnects the client at once, but forwards the COMMIT after a delay.
    Later,
    /// The database server commits, its answer is discarded, and it then becomes unreachable.
    AfterAndUnreachable,
    /// The database server does not receive the COMMIT, and the client gets a serialization failure. Galera
    /// sends this error when it aborts a transaction, as does PostgreSQL at the SERIALIZABLE level.
    Conflict,
}

/// A database proxy that injects faults. It stops when the test ends.
pub struct Proxy {
    /// The configuration of a store that connects through the proxy.
    pub config: StoreConfig,
    plan: Arc<Mutex<Vec<CommitFault>>>,
    unreachable: Arc<AtomicBool>,
    stalled: Arc<AtomicBool>,
    /// Counts prepared statements down to the one before which the transaction is rolled back. 0 for none.
    until_rollback: Arc<AtomicUsize>,
}

impl Proxy {
    pub async fn start(lab: &Lab) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (rest, database) = lab.url.rsplit_once('/').unwrap();
        let (user, server) = rest.rsplit_once('@').unwrap();
        let plain = if lab.engine == Engine::Postgres { "sslmode=disable" } else { "ssl-mode=DISABLED" };
        let url = format!("{user}@{}/{database}?{plain}", listener.local_addr().unwrap());
        let config = StoreConfig::new(DatabaseUrl::parse(&url).unwrap());
        let plan: Arc<Mutex<Vec<CommitFault>>> = Arc::default();
        let unreachable = Arc::new(AtomicBool::new(false));
        let stalled = Arc::new(AtomicBool::new(false));
        let until_rollback = Arc::new(AtomicUsize::new(0));
        let proxy = Self {
            config,
            plan: plan.clone(),
            unreachable: unreachable.clone(),
            stalled: stalled.clone(),
            until_rollback: until_rollback.clone(),
        };
        let (server, engine) = (server.to_owned(), lab.engine);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                if unreachable.load(Ordering::SeqCst) {
                    continue;
                }
                let server = TcpStream::connect(&server).await.unwrap();
                tokio::spawn(relay(
                    engine,
                    client,
                    server,
                    plan.clone(),
                    unreachable.clone(),
                    stalled.clone(),
                    until_rollback.clone(),
                ));
            }
        });
        proxy
    }

    /// Injects `faults` into the next COMMITs, one fault per COMMIT.
    pub fn plan(&self, faults: &[CommitFault]) {
        *self.plan.lock().unwrap() = faults.iter().rev().copied().collect();
    }

    /// Rolls MariaDB's transaction back before the `number`th prepared statement from now, and tells the client
    /// nothing. Galera sometimes does that after a conflict.
    pub fn roll_back_before(&self, number: usize) {
        self.until_rollback.store(number, Ordering::SeqCst);
    }

    /// Whether all planned faults have been injected.
    pub fn is_done(&self) -> bool {
        self.plan.lock().unwrap().is_empty() && self.until_rollback.load(Ordering::SeqCst) == 0
    }

    /// Starts or stops holding back the server's answers.
    pub fn stall(&self, stalled: bool) {
        self.stalled.store(stalled, Ordering::SeqCst);
    }

    pub fn resume(&self) {
        self.unreachable.store(false, Ordering::SeqCst);
    }
}

/// Returns a retryable error response, encoded in the wire protocol of `engine`.
fn conflict_response(engine: Engine) -> Vec<u8> {
    match engine {
        // Packet 1: ERR, code 1213, SQLSTATE 40001.
        Engine::MariaDb => {
            let body = [b"\xff\xbd\x04#40001".as_slice(), b"Deadlock found when trying to get lock"].concat();
            [&[u8::try_from(body.len()).unwrap(), 0, 0, 1], body.as_slice()].concat()
        }
        // ErrorResponse, then ReadyForQuery (idle).
        _ => {
            let fields = b"SERROR\0VERROR\0C40001\0Mcould not serialize access\0\0";
            let length = u32::try_from(fields.len() + 4).unwrap().to_be_bytes();
            [b"E".as_slice(), &length, fields, b"Z\0\0\0\x05I"].concat()
        }
    }
}

async fn relay(
    engine: Engine,
    client: TcpStream,
    server: TcpStream,
    plan: Arc<Mutex<Vec<CommitFault>>>,
    unreachable: Arc<AtomicBool>,
    stalled: Arc<AtomicBool>,
    until_rollback: Arc<AtomicUsize>,
) {
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_server, mut to_server) = server.into_split();
    let mut request_buffer = vec![0; 1 << 16];
    let mut response_buffer = vec![0; 1 << 16];
    loop {
        tokio::select! {
            read = from_client.read(&mut request_buffer) => {
                let Ok(read @ 1..) = read else { return };
                let sent = &request_buffer[..read];
                // 0x17 is COM_STMT_EXECUTE, and 3 is COM_QUERY.
                if engine == Engine::MariaDb
                    && sent.get(4) == Some(&0x17)
                    && until_rollback.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |n| n.checked_sub(1)) == Ok(1)
                {
                    let _ = to_server.write_all(b"\x09\0\0\0\x03ROLLBACK").await;
                    let _ = from_server.read(&mut response_buffer).await;
                }
                // COMMIT is alone in its packet. "READ COMMITTED" must not match.
                let is_commit = sent.ends_with(b"COMMIT") || sent.ends_with(b"COMMIT\0");
                let fault = if is_commit { plan.lock().unwrap().pop() } else { None };
                match fault {
                    None => if to_server.write_all(sent).await.is_err() { return },
                    Some(CommitFault::Before) => return,
                    Some(CommitFault::Later) => {
                        drop((from_client, to_client));
                        tokio::time::sleep(Duration::from_millis(300)).await;
                        let _ = to_server.write_all(sent).await;
                        let _ = from_server.read(&mut response_buffer).await;
                        return;
                    }
                    Some(fault @ (CommitFault::After | CommitFault::AfterAndUnreachable)) => {
                        unreachable.store(fault == CommitFault::AfterAndUnreachable, Ordering::SeqCst);
                        let _ = to_server.write_all(sent).await;
                        let _ = from_server.read(&mut response_buffer).await;
                        return;
                    }
                    Some(CommitFault::Conflict) => {
                        let _ = to_client.write_all(&conflict_response(engine)).await;
                    }
                }
            }
            read = from_server.read(&mut response_buffer) => {
                let Ok(read @ 1..) = read else { return };
                while stalled.load(Ordering::SeqCst) {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                if unreachable.load(Ordering::SeqCst) || to_client.write_all(&response_buffer[..read]).await.is_err() { return }
            }
        }
    }
}
