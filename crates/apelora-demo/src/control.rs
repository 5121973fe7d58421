//! The control socket of a running demo, for commands such as `apelora demo break`.
//!
//! It is a Unix socket in a directory that only its owner can access.

use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use apelora_host::local::files::optional;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixListener;
use tokio::task::JoinSet;

/// Maximum length of a request or a response in bytes.
const MAX_MESSAGE: u64 = 4_096;
/// How long the demo waits for the request on a new connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a command waits for the demo's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of parallel connections.
const MAX_CONNECTIONS: usize = 8;
/// The extension of the link beside a socket, which leads to that demo's files.
const LINK_EXTENSION: &str = "files";

/// A failure or repair that the user can apply to a member of the demo's cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DemoEvent {
    /// The machine crashes. Its power stays on.
    Break,
    /// The server loses its power.
    LosePower,
    /// The server loses its power, and its BMC with it.
    LosePowerWithBmc,
    /// The machine freezes. It stops answering, but keeps its storage locks and memory.
    Hang,
    /// The server loses the cluster network, but keeps running.
    Cut,
    /// The server and its BMC lose all networks, and the server keeps running.
    CutWithBmc,
    /// The server recovers.
    Heal,
}

/// A request to the demo.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControlRequest {
    /// The failure or repair to simulate.
    pub event: DemoEvent,
    /// The name of the affected member, or `all` for the whole network.
    pub member: String,
}

/// The demo's response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ControlResponse {
    /// The request succeeded. The string is a message for the user.
    Done(String),
    /// The request was refused. The string gives the reason and the remedy.
    Refused(String),
}

/// An error on the control socket, in either the demo or the command that connects to it.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// No demo is running.
    #[error("no demo is running; start one in another terminal with `apelora demo`")]
    NoDemo,
    /// No demo serves its API on the given port.
    #[error("no demo serves its API at port {0}; leave --demo out for the newest one")]
    NoDemoAt(u16),
    /// The directory belongs to another user, or others can access it.
    #[error("the directory {folder} of the running demos is not private ({problem}); remove it")]
    NotPrivate {
        /// The directory of the control sockets.
        folder: PathBuf,
        /// Why the directory is not private.
        problem: &'static str,
    },
    /// The operating system returned an error.
    #[error("the socket of the demo at {0}")]
    Io(PathBuf, #[source] io::Error),
    /// The demo's response is invalid.
    #[error("invalid response; use the version of apelora that runs the demo")]
    InvalidResponse,
}

/// Returns the directory for control sockets: under `XDG_RUNTIME_DIR` if available, otherwise under
/// `temporary`.
pub fn socket_folder(environment: &[(OsString, OsString)], temporary: &Path) -> PathBuf {
    let runtime = environment.iter().find(|(name, _)| name == "XDG_RUNTIME_DIR").map(|(_, value)| value);
    match runtime.map(Path::new).filter(|folder| folder.is_absolute() && folder.is_dir()) {
        Some(folder) => folder.join("apelora-demo"),
        None => temporary.join(format!("apelora-demo-{}", rustix::process::geteuid().as_raw())),
    }
}

/// The socket of a running demo. Dropping this value removes the socket file.
pub struct ControlSocket {
    folder: PathBuf,
    socket: PathBuf,
    listener: UnixListener,
}

impl ControlSocket {
    /// Creates a control socket in `folder` for the demo whose API listens on `port`.
    ///
    /// # Errors
    /// Fails if `folder` is not private to the user, or if the socket cannot be created.
    pub fn open(folder: &Path, port: u16) -> Result<Self, ControlError> {
        let socket = folder.join(format!("{port}.sock"));
        // Retry, because another demo may be exiting and removing the directory at this moment.
        let mut tries = 0;
        let listener = loop {
            make_private(folder)?;
            // No other demo can have this port, so an existing socket belongs to a demo that was killed.
            optional(fs::remove_file(&socket)).map_err(|error| ControlError::Io(socket.clone(), error))?;
            match UnixListener::bind(&socket) {
                Ok(listener) => break listener,
                Err(error) if error.kind() == io::ErrorKind::NotFound && tries < 3 => tries += 1,
                Err(error) => return Err(ControlError::Io(socket, error)),
            }
        };
        fs::set_permissions(&socket, fs::Permissions::from_mode(0o600))
            .map_err(|error| ControlError::Io(socket.clone(), error))?;
        Ok(Self { folder: folder.to_owned(), socket, listener })
    }

    /// Tells [`locate`] where the demo keeps its files.
    pub fn publish(&self, files: &Path) -> io::Result<()> {
        let link = self.socket.with_extension(LINK_EXTENSION);
        optional(fs::remove_file(&link))?;
        std::os::unix::fs::symlink(files, link)
    }

    /// Serves requests until the future is dropped.
    pub async fn serve<R: DeserializeOwned + Send + 'static>(
        &self,
        handle: impl Fn(R) -> ControlResponse + Clone + Send + 'static,
    ) {
        let mut connections = JoinSet::new();
        loop {
            while connections.len() >= MAX_CONNECTIONS {
                connections.join_next().await;
            }
            match self.listener.accept().await {
                Ok((stream, _)) => {
                    connections.spawn(serve_connection(stream, handle.clone()));
                }
                // Most likely, there are no free file descriptors. Some will be free again soon.
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
    }
}

/// Handles the request of one connection.
async fn serve_connection<R: DeserializeOwned>(
    mut stream: tokio::net::UnixStream,
    handle: impl Fn(R) -> ControlResponse,
) {
    let mut line = String::new();
    let (reader, mut writer) = stream.split();
    let mut reader = tokio::io::BufReader::new(reader.take(MAX_MESSAGE));
    let Ok(Ok(_)) = tokio::time::timeout(REQUEST_TIMEOUT, reader.read_line(&mut line)).await else { return };
    let response = match serde_json::from_str(&line) {
        Ok(request) => handle(request),
        Err(_) => ControlResponse::Refused(
            "invalid request; use the version of apelora that runs the demo".to_owned(),
        ),
    };
    let mut text = serde_json::to_string(&response).unwrap_or_default();
    text.push('\n');
    // The client may have disconnected.
    let _ = writer.write_all(text.as_bytes()).await;
}

impl Drop for ControlSocket {
    fn drop(&mut self) {
        // If this fails, the next demo at this port replaces the socket.
        let _ = optional(fs::remove_file(&self.socket));
        let _ = fs::remove_file(self.socket.with_extension(LINK_EXTENSION));
        let _ = fs::remove_dir(&self.folder);
    }
}

/// Sends a request to the demo whose API listens on `port`. If `port` is `None`, the request goes to the most
/// recently started demo.
pub fn send(
    folder: &Path,
    port: Option<u16>,
    request: &impl Serialize,
) -> Result<ControlResponse, ControlError> {
    let (socket, mut stream) = connect(folder, port)?;
    let exchange = |stream: &mut UnixStream| {
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        stream.set_write_timeout(Some(RESPONSE_TIMEOUT))?;
        let mut line = serde_json::to_string(request)?;
        line.push('\n');
        stream.write_all(line.as_bytes())?;
        let mut response = String::new();
        BufReader::new(stream.take(MAX_MESSAGE)).read_line(&mut response)?;
        Ok(response)
    };
    let response = exchange(&mut stream).map_err(|error: io::Error| ControlError::Io(socket, error))?;
    serde_json::from_str(&response).map_err(|_| ControlError::InvalidResponse)
}

/// Returns the folder with the files of the demo that [`send`] would reach.
pub fn locate(folder: &Path, port: Option<u16>) -> Result<PathBuf, ControlError> {
    let (socket, _) = connect(folder, port)?;
    fs::read_link(socket.with_extension(LINK_EXTENSION)).map_err(|error| ControlError::Io(socket, error))
}

fn connect(folder: &Path, port: Option<u16>) -> Result<(PathBuf, UnixStream), ControlError> {
    match fs::symlink_metadata(folder) {
        Ok(_) => check_private(folder)?,
        Err(_) => return Err(port.map_or(ControlError::NoDemo, ControlError::NoDemoAt)),
    }
    let Some(port) = port else { return connect_to_newest(folder) };
    let socket = folder.join(format!("{port}.sock"));
    let stream = UnixStream::connect(&socket).map_err(|_| ControlError::NoDemoAt(port))?;
    Ok((socket, stream))
}

/// Connects to the newest demo that is running.
fn connect_to_newest(folder: &Path) -> Result<(PathBuf, UnixStream), ControlError> {
    let io_error = |error| ControlError::Io(folder.to_owned(), error);
    let mut sockets = Vec::new();
    for entry in fs::read_dir(folder).map_err(io_error)? {
        let path = entry.map_err(io_error)?.path();
        if path.extension() == Some(OsStr::new("sock"))
            && let Ok(metadata) = fs::symlink_metadata(&path)
        {
            sockets.push((metadata.mtime(), metadata.mtime_nsec(), path));
        }
    }
    sockets.sort();
    // A demo that was killed leaves its socket behind.
    let connection = sockets.into_iter().rev().find_map(|(.., path)| {
        let stream = UnixStream::connect(&path).ok()?;
        Some((path, stream))
    });
    connection.ok_or(ControlError::NoDemo)
}

/// Creates a directory that only this user can access. If it already exists, checks its owner and
/// permissions.
fn make_private(folder: &Path) -> Result<(), ControlError> {
    match DirBuilder::new().mode(0o700).create(folder) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => check_private(folder),
        Err(error) => Err(ControlError::Io(folder.to_owned(), error)),
    }
}

fn check_private(folder: &Path) -> Result<(), ControlError> {
    let not_private = |problem| Err(ControlError::NotPrivate { folder: folder.to_owned(), problem });
    // Symbolic links are not followed, because they could lead anywhere.
    let metadata = match fs::symlink_metadata(folder) {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(ControlError::Io(folder.to_owned(), error)),
    };
    if !metadata.is_dir() {
        return not_private("it is not a directory");
    }
    if metadata.uid() != rustix::process::geteuid().as_raw() {
        return not_private("it belongs to another user");
    }
    if metadata.mode() & 0o077 != 0 {
        return not_private("other users can access it");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(event: DemoEvent) -> ControlRequest {
        ControlRequest { event, member: "s3".to_owned() }
    }

    async fn send_async(
        folder: &Path,
        port: Option<u16>,
        event: DemoEvent,
    ) -> Result<ControlResponse, ControlError> {
        let folder = folder.to_owned();
        tokio::task::spawn_blocking(move || send(&folder, port, &request(event))).await.unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn orders_reach_the_newest_demo_or_the_one_that_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("demos");
        assert!(matches!(send_async(&folder, None, DemoEvent::Break).await, Err(ControlError::NoDemo)));
        assert!(matches!(
            send_async(&folder, Some(1), DemoEvent::Break).await,
            Err(ControlError::NoDemoAt(1))
        ));
        let mut demos = Vec::new();
        for port in [1, 2_u16] {
            let control = ControlSocket::open(&folder, port).unwrap();
            demos.push(tokio::spawn(async move {
                control
                    .serve(move |request: ControlRequest| {
                        ControlResponse::Done(format!("{:?} {} at {port}", request.event, request.member))
                    })
                    .await;
            }));
            // The newest demo is determined by file times, so these must differ.
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let done = |text: &str| ControlResponse::Done(text.to_owned());
        assert_eq!(send_async(&folder, None, DemoEvent::Break).await.unwrap(), done("Break s3 at 2"));
        assert_eq!(
            send_async(&folder, Some(1), DemoEvent::LosePower).await.unwrap(),
            done("LosePower s3 at 1")
        );
        let strange = folder.clone();
        let response = tokio::task::spawn_blocking(move || {
            let mut stream = UnixStream::connect(strange.join("2.sock")).unwrap();
            stream.write_all(b"{\"event\": \"explode\", \"member\": \"s3\"}\n").unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).unwrap();
            response
        });
        assert!(response.await.unwrap().starts_with(r#"{"refused":"#));
        let [first, second] = demos.try_into().unwrap();
        second.abort();
        assert!(second.await.unwrap_err().is_cancelled());
        assert_eq!(send_async(&folder, None, DemoEvent::Cut).await.unwrap(), done("Cut s3 at 1"));
        first.abort();
        assert!(first.await.unwrap_err().is_cancelled());
        assert!(!folder.exists(), "the last demo left its folder");
    }

    #[tokio::test]
    async fn a_folder_that_others_may_enter_or_that_is_a_link_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("demos");
        fs::create_dir(&folder).unwrap();
        fs::set_permissions(&folder, fs::Permissions::from_mode(0o755)).unwrap();
        let refused = ControlSocket::open(&folder, 1).map(|_| ()).unwrap_err().to_string();
        assert!(
            refused.contains("other users can access it") && refused.ends_with("; remove it"),
            "{refused}"
        );
        assert!(matches!(
            send(&folder, None, &request(DemoEvent::Cut)),
            Err(ControlError::NotPrivate { .. })
        ));
        let link = dir.path().join("link");
        std::os::unix::fs::symlink(&folder, &link).unwrap();
        let refused = ControlSocket::open(&link, 1).map(|_| ()).unwrap_err().to_string();
        assert!(refused.contains("it is not a directory"), "{refused}");
    }

    #[tokio::test]
    async fn what_a_killed_demo_left_is_taken_over_and_is_no_running_demo() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("demos");
        make_private(&folder).unwrap();
        drop(std::os::unix::net::UnixListener::bind(folder.join("1.sock")).unwrap());
        assert!(matches!(send(&folder, None, &request(DemoEvent::Cut)), Err(ControlError::NoDemo)));
        assert!(matches!(send(&folder, Some(1), &request(DemoEvent::Cut)), Err(ControlError::NoDemoAt(1))));
        drop(ControlSocket::open(&folder, 1).unwrap());
        assert!(!folder.exists());
    }

    #[test]
    fn a_runtime_folder_is_preferred_when_it_is_there() {
        let dir = tempfile::tempdir().unwrap();
        let with = |value: &Path| vec![(OsString::from("XDG_RUNTIME_DIR"), value.as_os_str().to_owned())];
        assert_eq!(socket_folder(&with(dir.path()), Path::new("/t")), dir.path().join("apelora-demo"));
        for other in [with(Path::new("/nonexistent")), with(Path::new("run")), Vec::new()] {
            let socket_dir = socket_folder(&other, Path::new("/t"));
            assert!(
                socket_dir.starts_with("/t") && socket_dir != Path::new("/t"),
                "{}",
                socket_dir.display()
            );
        }
    }
}
