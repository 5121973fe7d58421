//! A scripted daemon on its own Unix socket. The worker's tests also use this module.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

/// What a scripted daemon does with one request.
#[derive(Clone, Debug)]
pub(crate) enum Act {
    /// Sends the given bytes and closes the connection, as the real daemon does.
    Say(Vec<u8>),
    /// Sends the given bytes and keeps the connection open.
    SayAndHold(Vec<u8>),
    /// Sends the given bytes at one byte per second.
    Drip(Vec<u8>),
    /// Sends the given bytes, followed by an endless stream of zeros.
    Endless(Vec<u8>),
}

pub(crate) const STATUS: u32 = 5;
pub(crate) const HOST_STATUS: u32 = 15;
pub(crate) const LOCKSPACES: u32 = 22;
pub(crate) const HOSTS: u32 = 23;
pub(crate) const SET_HOST: u32 = 44;

/// A command, and all bytes that were sent for it.
type Request = (u32, Vec<u8>);

type Script = dyn Fn(u32, &[u8]) -> Act + Send + Sync;

/// A scripted daemon that runs until it is dropped.
pub(crate) struct Peer {
    folder: tempfile::TempDir,
    task: tokio::task::JoinHandle<()>,
    received: Arc<Mutex<Vec<Request>>>,
}

impl Peer {
    /// Starts the daemon. For each request, `script` maps the command and the lockspace name to a response.
    pub(crate) fn start(script: impl Fn(u32, &[u8]) -> Act + Send + Sync + 'static) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(folder.path().join("sanlock.sock")).unwrap();
        let script: Arc<Script> = Arc::new(script);
        let received = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&received);
        let task = tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                tokio::spawn(serve(stream, Arc::clone(&script), Arc::clone(&log)));
            }
        });
        Self { folder, task, received }
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.folder.path().join("sanlock.sock")
    }

    /// The commands received so far, in order.
    pub(crate) fn received(&self) -> Vec<u32> {
        self.received.lock().unwrap().iter().map(|(command, _)| *command).collect()
    }

    pub(crate) fn last_request(&self) -> Vec<u8> {
        self.received.lock().unwrap().last().unwrap().1.clone()
    }

    /// Replays the answers in a folder of `tests/recorded`, after replacing text of the same length in them.
    ///
    /// `set_host` is answered with `result`.
    pub(crate) fn replaying(folder: &str, replacements: &[(&str, &str)], result: i32) -> Self {
        let folder =
            PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../apelora-sanlock/tests/recorded").join(folder);
        let files =
            [(LOCKSPACES, "lockspaces"), (HOSTS, "hosts"), (HOST_STATUS, "host_status"), (STATUS, "status")];
        let answers = files.map(|(command, name)| {
            let mut bytes = std::fs::read(folder.join(format!("{name}.bin"))).unwrap();
            for (old, new) in replacements {
                while let Some(at) = bytes.windows(old.len()).position(|text| text == old.as_bytes()) {
                    bytes[at..at + old.len()].copy_from_slice(new.as_bytes());
                }
            }
            (command, bytes)
        });
        Self::start(move |command, _| match answers.iter().find(|(known, _)| *known == command) {
            Some((_, bytes)) => Act::Say(bytes.clone()),
            None => Act::SayAndHold(header(SET_HOST, 32, result, 0)),
        })
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(mut stream: UnixStream, script: Arc<Script>, log: Arc<Mutex<Vec<Request>>>) {
    let mut header = [0; 32];
    if stream.read_exact(&mut header).await.is_err() {
        return;
    }
    let word = |i: usize| u32::from_ne_bytes(header[4 * i..4 * i + 4].try_into().unwrap());
    assert_eq!((word(0), word(1), word(3)), (0x0428_2010, 1, 0), "magic, version and flags");
    let mut payload = vec![0; usize::try_from(word(4)).unwrap() - 32];
    stream.read_exact(&mut payload).await.unwrap();
    log.lock().unwrap().push((word(2), [&header[..], &payload].concat()));
    let name = payload.split(|b| *b == 0).next().unwrap_or_default();
    // Ignore write errors: the client disconnects as soon as it has read enough.
    let _ = act(&mut stream, script(word(2), name)).await;
}

async fn act(stream: &mut UnixStream, act: Act) -> std::io::Result<()> {
    match act {
        Act::Say(bytes) => stream.write_all(&bytes).await,
        Act::SayAndHold(bytes) => {
            stream.write_all(&bytes).await?;
            std::future::pending().await
        }
        Act::Drip(bytes) => {
            for byte in bytes {
                stream.write_all(&[byte]).await?;
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            Ok(())
        }
        Act::Endless(bytes) => {
            stream.write_all(&bytes).await?;
            loop {
                stream.write_all(&[0; 4096]).await?;
            }
        }
    }
}

/// Encodes a response header. `length` includes the header itself.
pub(crate) fn header(command: u32, length: usize, result: i32, count: usize) -> Vec<u8> {
    let length = u32::try_from(length).unwrap();
    let count = u32::try_from(count).unwrap();
    let words = [0x0428_2010, 1, command, 0, length, 0, result.cast_unsigned(), count];
    words.into_iter().flat_map(u32::to_ne_bytes).collect()
}

fn name(text: &str) -> Vec<u8> {
    let mut name = text.as_bytes().to_vec();
    name.resize(48, 0);
    name
}

/// Encodes a lockspace description.
pub(crate) fn lockspace(text: &str, host_id: u64, flags: u32) -> Vec<u8> {
    let mut bytes = name(text);
    bytes.extend(host_id.to_ne_bytes());
    bytes.extend(flags.to_ne_bytes());
    bytes.resize(1104, 0);
    bytes
}

/// Encodes a sanlock state record, followed by `text`.
pub(crate) fn state(kind: u32, data32: u32, data64: u64, name_text: &str, text: &str) -> Vec<u8> {
    let mut bytes: Vec<u8> = [kind, 0, data32, 0].into_iter().flat_map(u32::to_ne_bytes).collect();
    bytes.extend(data64.to_ne_bytes());
    bytes.extend(name(name_text));
    bytes.extend(u32::try_from(text.len() + 1).unwrap().to_ne_bytes());
    bytes.extend([0; 4]);
    bytes.extend(text.as_bytes());
    bytes.push(0);
    bytes
}

/// Encodes one host record of the answer to `get_hosts`.
pub(crate) fn host(host_id: u64, generation: u64, timestamp: u64, io_timeout: u32, state: u32) -> Vec<u8> {
    let mut bytes: Vec<u8> =
        [host_id, generation, timestamp].into_iter().flat_map(u64::to_ne_bytes).collect();
    bytes.extend(io_timeout.to_ne_bytes());
    bytes.extend(state.to_ne_bytes());
    bytes
}

/// Encodes an answer whose header gives the record count.
pub(crate) fn counted(command: u32, records: &[Vec<u8>]) -> Vec<u8> {
    let body = records.concat();
    let mut bytes = header(command, 32 + body.len(), 0, records.len());
    bytes.extend(body);
    bytes
}

/// Encodes an answer whose header has no record count. The client reads until the stream ends.
pub(crate) fn streamed(command: u32, records: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = header(command, 32, 0, 0);
    bytes.extend(records.concat());
    bytes
}
