//! A TCP proxy in front of a database. It cuts, delays or withholds traffic, and disrupts commits.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// How the proxy treats traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Forwards all traffic.
    Forward,
    /// Closes existing and new connections.
    Cut,
    /// Forwards requests, but withholds responses until normal forwarding resumes.
    HoldResponses,
    /// Withholds requests, and delivers all of them when normal forwarding resumes.
    HoldRequests,
    /// Delays each response by the given duration.
    Late(Duration),
}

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

/// The faults that have yet to happen.
#[derive(Debug, Default)]
struct Plan {
    /// The next one is last.
    commits: Vec<CommitFault>,
    /// Counts prepared statements down to the one before which the transaction is rolled back. 0 for none.
    until_rollback: usize,
}

#[derive(Debug)]
struct Shared {
    mode: watch::Sender<Mode>,
    plan: Mutex<Plan>,
}

/// A running proxy. It accepts no more connections once it is dropped.
#[derive(Debug)]
pub struct Proxy {
    /// Where it listens.
    pub address: String,
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

impl Proxy {
    /// Starts a proxy on loopback that forwards connections to the address `server`.
    ///
    /// # Errors
    /// Fails if it cannot listen.
    pub async fn start(server: &str) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let shared = Arc::new(Shared { mode: watch::Sender::new(Mode::Forward), plan: Mutex::default() });
        let (server, own) = (server.to_owned(), Arc::clone(&shared));
        let task = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                if *own.mode.borrow() != Mode::Cut {
                    tokio::spawn(Arc::clone(&own).connect(client, server.clone()));
                }
            }
        });
        Ok(Self { address, shared, task })
    }

    /// Changes how traffic is treated.
    pub fn set(&self, mode: Mode) {
        self.shared.mode.send_replace(mode);
    }

    /// Injects `faults` into the next COMMITs, one fault per COMMIT. The connections must not use TLS.
    pub fn plan(&self, faults: &[CommitFault]) {
        self.shared.plan().commits = faults.iter().rev().copied().collect();
    }

    /// Rolls MariaDB's transaction back before the `number`th prepared statement from now, and tells the client
    /// nothing. Galera sometimes does that after a conflict.
    pub fn roll_back_before(&self, number: usize) {
        self.shared.plan().until_rollback = number;
    }

    /// Whether all planned faults have been injected.
    pub fn is_done(&self) -> bool {
        let plan = self.shared.plan();
        plan.commits.is_empty() && plan.until_rollback == 0
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Shared {
    fn plan(&self) -> MutexGuard<'_, Plan> {
        self.plan.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn connect(self: Arc<Self>, client: TcpStream, server: String) -> io::Result<()> {
        // A restarting server refuses connections. The client then sees its connection close.
        let server = TcpStream::connect(server).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let mut modes = self.mode.subscribe();
        tokio::select! {
            ended = self.relay(client, server) => ended,
            _ = modes.wait_for(|mode| *mode == Mode::Cut) => Ok(()),
        }
    }

    async fn wait_while(&self, held: Mode) {
        drop(self.mode.subscribe().wait_for(|mode| *mode != held).await);
    }

    async fn relay(&self, mut client: TcpStream, mut server: TcpStream) -> io::Result<()> {
        let (mut request, mut response) = (vec![0; 1 << 16], vec![0; 1 << 16]);
        loop {
            let read = tokio::select! {
                read = client.read(&mut request) => read?,
                read = server.read(&mut response) => {
                    let read @ 1.. = read? else { return Ok(()) };
                    let mode = *self.mode.borrow();
                    if let Mode::Late(delay) = mode {
                        sleep(delay).await;
                    }
                    self.wait_while(Mode::HoldResponses).await;
                    client.write_all(&response[..read]).await?;
                    continue;
                }
            };
            let sent @ [_, ..] = &request[..read] else { return Ok(()) };
            self.wait_while(Mode::HoldRequests).await;
            if self.is_rollback_due(sent) {
                server.write_all(b"\x09\0\0\0\x03ROLLBACK").await?;
                server.read(&mut response).await.map(drop)?;
            }
            // COMMIT is alone in its packet. "READ COMMITTED" must not match. PostgreSQL ends a query with a zero.
            let is_postgres = sent.ends_with(b"COMMIT\0");
            let fault =
                if is_postgres || sent.ends_with(b"COMMIT") { self.plan().commits.pop() } else { None };
            match fault {
                None => server.write_all(sent).await?,
                Some(CommitFault::Conflict) => client.write_all(conflict_response(is_postgres)).await?,
                Some(CommitFault::Before) => return Ok(()),
                Some(CommitFault::Later) => {
                    drop(client);
                    sleep(Duration::from_millis(300)).await;
                    server.write_all(sent).await?;
                    return server.read(&mut response).await.map(drop);
                }
                Some(fault @ (CommitFault::After | CommitFault::AfterAndUnreachable)) => {
                    server.write_all(sent).await?;
                    server.read(&mut response).await.map(drop)?;
                    if fault == CommitFault::AfterAndUnreachable {
                        self.mode.send_replace(Mode::Cut);
                    }
                    return Ok(());
                }
            }
        }
    }

    fn is_rollback_due(&self, sent: &[u8]) -> bool {
        let mut plan = self.plan();
        // 0x17 is MariaDB's COM_STMT_EXECUTE.
        let counts = sent.get(4) == Some(&0x17) && plan.until_rollback > 0;
        plan.until_rollback -= usize::from(counts);
        counts && plan.until_rollback == 0
    }
}

/// Returns an error with the SQLSTATE 40001, after which a client repeats its transaction.
const fn conflict_response(is_postgres: bool) -> &'static [u8] {
    match is_postgres {
        // ErrorResponse, then ReadyForQuery (idle).
        true => b"E\0\0\0\x36SERROR\0VERROR\0C40001\0Mcould not serialize access\0\0Z\0\0\0\x05I",
        // Packet 1: ERR with the code 1213.
        false => b"\x2f\0\0\x01\xff\xbd\x04#40001Deadlock found when trying to get lock",
    }
}
