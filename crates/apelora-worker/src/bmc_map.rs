//! Loads the BMC map file. The file is read in each pass, with a timeout.

pub mod edit;

use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::bmc_map::{BmcMap, MapState};
use apelora_fencing_config::parse_bmc_map;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

/// Maximum number of bytes to read: the map's size limit plus one, so that an oversized file is detected.
const MAX_READ_BYTES: u64 = (4 << 20) + 1;
/// Time limit for reading the file.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// Permission bit: all users may write.
const WORLD_WRITABLE: u32 = 0o002;

/// The file with the BMC map (`APELORA_BMC_MAP`), if one is configured.
pub struct MapFile {
    path: Option<PathBuf>,
    /// Lab VMs that must never be switched off, and so must not appear in the map.
    never_stop: Vec<String>,
    cache: Mutex<MapCache>,
}

/// Result of loading the map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadedMap {
    /// The valid map, or a marker that it is absent or invalid.
    pub state: MapState,
    /// Why the BMC map is invalid, and how to fix it. The message names the file, the member and the key.
    pub problem: Option<String>,
    /// Warnings about a valid map.
    pub warnings: Vec<String>,
}

impl LoadedMap {
    pub(crate) const fn invalid(problem: String) -> Self {
        Self { state: MapState::Invalid, problem: Some(problem), warnings: Vec::new() }
    }
}

/// A valid BMC map, or the reason why the file is invalid.
type ParsedMap = Result<Arc<BmcMap>, String>;

#[derive(Default)]
struct MapCache {
    /// The bytes parsed last, and the result.
    last: Option<(Vec<u8>, ParsedMap)>,
    /// How many times the file was parsed. Only tests read this counter.
    parse_count: u64,
    /// A read of the file that is still in progress. No second read is started while this one hangs.
    pending_read: Option<JoinHandle<io::Result<FileContent>>>,
}

struct FileContent {
    bytes: Vec<u8>,
    world_writable: bool,
}

impl MapFile {
    /// Creates a loader for the map at `path`. `never_stop` lists VMs that must not appear in the map
    /// (`APELORA_LAB_SAN_VMS`).
    #[must_use]
    pub fn new(path: Option<PathBuf>, never_stop: Vec<String>) -> Self {
        Self { path, never_stop, cache: Mutex::default() }
    }

    /// Reads the file, and parses it if it has changed. The map counts as invalid if reading takes more than
    /// 3 seconds.
    pub async fn load(&self) -> LoadedMap {
        let Some(path) = &self.path else {
            return LoadedMap { state: MapState::Absent, problem: None, warnings: Vec::new() };
        };
        let invalid = |err: String| {
            let path = path.display();
            LoadedMap::invalid(format!("the BMC map {path}: {err}; nothing is powered off until then"))
        };
        let mut cache = self.cache.lock().await;
        let content = match cache.read(path, Instant::now() + READ_TIMEOUT).await {
            Ok(content) => content,
            Err(err) => {
                cache.last = None;
                return invalid(format!(
                    "it cannot be read: {err}; correct APELORA_BMC_MAP or make the file readable for the worker"
                ));
            }
        };
        match cache.parse(content.bytes, &self.never_stop) {
            Ok(map) => LoadedMap {
                state: MapState::Valid(map),
                problem: None,
                warnings: content.world_writable.then(|| world_writable_warning(path)).into_iter().collect(),
            },
            Err(err) => invalid(format!("{err}; correct the file")),
        }
    }
}

fn world_writable_warning(path: &Path) -> String {
    let path = path.display();
    format!(
        "every user of this host may change the BMC map {path}, and with it which servers are powered off: chmod o-w \
         {path}"
    )
}

impl MapCache {
    /// Reads the file on a blocking thread. If an earlier read is still running, waits for it first.
    async fn read(&mut self, path: &Path, deadline: Instant) -> io::Result<FileContent> {
        let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "the file system does not answer");
        if let Some(earlier) = &mut self.pending_read {
            // An earlier pass started this attempt, so its content is too old to use.
            drop(timeout_at(deadline, &mut *earlier).await.map_err(timed_out)?);
            self.pending_read = None;
        }
        let path = path.to_owned();
        let pending_read = self.pending_read.insert(tokio::task::spawn_blocking(move || read_file(&path)));
        let read = timeout_at(deadline, &mut *pending_read).await.map_err(timed_out)?;
        self.pending_read = None;
        read.map_err(|_| io::Error::other("the read was cancelled"))?
    }

    fn parse(&mut self, bytes: Vec<u8>, never_stop: &[String]) -> ParsedMap {
        if let Some((last, parsed)) = &self.last
            && *last == bytes
        {
            return parsed.clone();
        }
        self.parse_count += 1;
        let parsed = parse_bmc_map(&bytes, never_stop).map(Arc::new).map_err(|err| err.to_string());
        self.last = Some((bytes, parsed.clone()));
        parsed
    }
}

fn read_file(path: &Path) -> io::Result<FileContent> {
    let file = apelora_text::open_regular(path)?;
    let metadata = file.metadata()?;
    let mut bytes = Vec::new();
    file.take(MAX_READ_BYTES).read_to_end(&mut bytes)?;
    Ok(FileContent { bytes, world_writable: metadata.permissions().mode() & WORLD_WRITABLE != 0 })
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::process::Command;

    use super::*;

    const VALID_MAP: &str = r#"{"members": {"s3": {"provider": "lima", "address": "apelora-s3"}}}"#;

    fn folder() -> tempfile::TempDir {
        tempfile::tempdir().unwrap()
    }

    async fn load(path: &Path) -> LoadedMap {
        MapFile::new(Some(path.to_owned()), vec!["apelora-san".to_owned()]).load().await
    }

    async fn assert_invalid(path: &Path, expected: &str) {
        let loaded = load(path).await;
        assert_eq!(loaded.state, MapState::Invalid, "{expected}");
        let problem = loaded.problem.unwrap();
        assert!(problem.contains(expected) && problem.contains(&path.display().to_string()), "{problem}");
        assert!(problem.ends_with("nothing is powered off until then"), "{problem}");
    }

    #[tokio::test]
    async fn no_map_is_absent() {
        let loaded = MapFile::new(None, Vec::new()).load().await;
        assert_eq!(loaded, LoadedMap { state: MapState::Absent, problem: None, warnings: Vec::new() });
    }

    #[tokio::test]
    async fn a_map_is_read_anew_and_parsed_when_its_bytes_change() {
        let folder = folder();
        let path = folder.path().join("map.json");
        fs::write(&path, VALID_MAP).unwrap();
        let file = MapFile::new(Some(path.clone()), Vec::new());
        let first = file.load().await;
        assert_eq!((&first.problem, first.warnings.len()), (&None, 0));
        let same = file.load().await;
        let (MapState::Valid(a), MapState::Valid(b)) = (&first.state, &same.state) else {
            panic!("{first:?} {same:?}")
        };
        assert!(Arc::ptr_eq(a, b));
        // The new content has the same length and, if timestamps are coarse, the same modification time.
        fs::write(&path, VALID_MAP.replace("\"s3\"", "\"s4\"")).unwrap();
        let changed = file.load().await;
        assert_ne!(changed.state.sha(), first.state.sha());
        assert!(changed.state.entry(&"s4".into()).is_some());
        fs::write(&path, "{").unwrap();
        for _ in 0..3 {
            assert_eq!(file.load().await.state, MapState::Invalid);
        }
        fs::write(&path, VALID_MAP).unwrap();
        assert_eq!(file.load().await.state, first.state);
        assert_eq!(file.cache.lock().await.parse_count, 4);
    }

    #[tokio::test]
    async fn one_wrong_entry_refuses_the_whole_file_by_name() {
        let folder = folder();
        let path = folder.path().join("map.json");
        for (text, expected) in [
            ("", "EOF"),
            (r#"{"members": {}, "members": {}}"#, "duplicate field `members`"),
            (
                r#"{"members": {"s3": {"provider": "lima", "address": "apelora-s3"}, "s4": {"provider": "lima", "address": "other"}}}"#,
                "member `s4`, `address`",
            ),
            (r#"{"members": {"s3": {"provider": "lima", "address": "apelora-san"}}}"#, "never stopped"),
        ] {
            fs::write(&path, text).unwrap();
            assert_invalid(&path, expected).await;
        }
    }

    #[tokio::test]
    async fn what_is_no_regular_file_of_sensible_size_is_not_read() {
        let folder = folder();
        let path = folder.path().join("map.json");
        assert_invalid(&path, "APELORA_BMC_MAP").await;
        assert_invalid(folder.path(), "not a regular file").await;
        assert_invalid(Path::new("/dev/zero"), "not a regular file").await;
        let pipe = folder.path().join("pipe");
        assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        assert_invalid(&pipe, "not a regular file").await;
        // A sparse file of 5 GiB.
        File::create(&path).unwrap().set_len(5 << 30).unwrap();
        assert_invalid(&path, "the limit is 4 MiB").await;
    }

    #[tokio::test]
    async fn a_link_to_a_map_is_followed_and_a_dangling_one_is_not_there() {
        let folder = folder();
        let (link, path) = (folder.path().join("link"), folder.path().join("map.json"));
        std::os::unix::fs::symlink(&path, &link).unwrap();
        assert_invalid(&link, "No such file").await;
        fs::write(&path, VALID_MAP).unwrap();
        assert!(matches!(load(&link).await.state, MapState::Valid(_)));
    }

    #[tokio::test]
    async fn a_map_that_anybody_may_change_is_warned_of() {
        let folder = folder();
        let path = folder.path().join("map.json");
        fs::write(&path, VALID_MAP).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o666)).unwrap();
        let loaded = load(&path).await;
        assert!(matches!(loaded.state, MapState::Valid(_)));
        assert!(loaded.warnings[0].contains("chmod o-w"), "{loaded:?}");
    }

    /// While the file system hangs, the leader's passes neither block nor start a second read.
    #[tokio::test]
    async fn a_reading_that_hangs_is_not_waited_for_nor_repeated() {
        let folder = folder();
        let path = folder.path().join("map.json");
        fs::write(&path, VALID_MAP).unwrap();
        let (unblock, blocked) = std::sync::mpsc::channel::<()>();
        let mut cache = MapCache {
            pending_read: Some(tokio::task::spawn_blocking(move || {
                // Blocks until the sender is dropped.
                assert!(blocked.recv().is_err());
                Ok(FileContent { bytes: b"stale".to_vec(), world_writable: false })
            })),
            ..MapCache::default()
        };
        for _ in 0..2 {
            let timed_out = cache.read(&path, Instant::now() + Duration::from_millis(5)).await.err().unwrap();
            assert_eq!(timed_out.kind(), io::ErrorKind::TimedOut);
            assert!(!cache.pending_read.as_ref().unwrap().is_finished());
        }
        drop(unblock);
        let content = cache.read(&path, Instant::now() + Duration::from_secs(60)).await.unwrap();
        assert_eq!(content.bytes, VALID_MAP.as_bytes(), "what was read for an earlier pass is not used");
    }
}
