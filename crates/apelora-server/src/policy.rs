//! The current policy rules, and the files that they come from.
//!
//! The server checks the files about once a second, independently of requests. New rules replace the old ones
//! as a whole, so each request uses one set of rules. An invalid file is fatal at startup. If a reload finds
//! an invalid file, the current rules stay in force.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::SystemTime;

use apelora_policy::{AuthoritySettings, RuleSettings, Rules, Source};

/// The directory with additional policy files. It is next to the main policy file, which is applied first.
const POLICY_DIR: &str = "policy.d";
/// Maximum number of bytes read from a policy file. The parser's own size limit is lower.
const READ_MAX: u64 = 2 << 20;

/// The policy files and how to combine them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PolicyFiles {
    /// The main policy file. If `None`, the built-in rules apply.
    ///
    /// The server applies this file first, then the files in the `policy.d` directory next to it.
    pub file: Option<PathBuf>,
    /// How to combine the files with the built-in rules.
    pub settings: RuleSettings,
    /// The settings that define who counts as an operator.
    pub authority: AuthoritySettings,
}

impl PolicyFiles {
    /// Reads the files and compiles the rules.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid. The message lists all problems, one per line.
    pub fn compile(&self) -> Result<Rules, String> {
        let files = self.read()?;
        let names: Vec<_> = files.iter().map(|(path, _)| path.to_string_lossy()).collect();
        let mut sources = names.iter().zip(&files).map(|(name, (_, text))| Source { name, text });
        let main = sources.next();
        let sources = Source::sorted(main, sources.collect());
        Rules::compile(&sources, &self.settings).map_err(|error| error.to_string())
    }

    /// Reads the policy file first, then the files in `policy.d` in no particular order.
    fn read(&self) -> Result<Vec<(PathBuf, String)>, String> {
        let read_file = |path: PathBuf| match apelora_text::read_file(&path, READ_MAX) {
            Ok(text) => Ok((path, text)),
            Err(cause) => Err((path, cause)),
        };
        let files = self.paths().and_then(|paths| paths.into_iter().map(read_file).collect());
        files.map_err(|(path, cause)| format!("cannot read {}: {cause}", path.display()))
    }

    /// Returns the policy file first, then the files in `policy.d`.
    fn paths(&self) -> Result<Vec<PathBuf>, (PathBuf, io::Error)> {
        let Some(main) = &self.file else { return Ok(Vec::new()) };
        let mut paths = vec![main.clone()];
        let folder = main.with_file_name(POLICY_DIR);
        let entries = match std::fs::read_dir(&folder) {
            Ok(entries) => entries,
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(paths),
            Err(cause) => return Err((folder, cause)),
        };
        for entry in entries {
            let path = entry.map_err(|cause| (folder.clone(), cause))?.path();
            let hidden = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('.'));
            // `is_dir` follows symbolic links. Some deployments replace a whole directory by switching a link.
            if !hidden && !path.is_dir() {
                paths.push(path);
            }
        }
        Ok(paths)
    }
}

/// The current policy rules.
#[derive(Debug)]
pub(crate) struct Policy {
    files: PolicyFiles,
    rules: RwLock<Arc<Rules>>,
    authority: Arc<AuthoritySettings>,
    versions: Mutex<PolicyFileVersions>,
}

/// Modification time, size and inode of each file, to detect changes.
type PolicyFileVersions = Vec<(PathBuf, Option<(SystemTime, u64, u64)>)>;

/// The result of checking the policy files for changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PolicyReload {
    /// The files did not change.
    Unchanged,
    /// New rules are in force. Contains warnings about rules that probably allow too much.
    Reloaded(Vec<String>),
    /// The files are invalid. The previous rules stay in force.
    Invalid(String),
}

impl Policy {
    /// Reads the files.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid. The message lists all problems.
    pub(crate) fn load(files: PolicyFiles, one_trust_domain: bool) -> Result<Self, String> {
        // Taken before reading the files, so that the next check notices a change in between.
        let versions = file_versions(&files);
        let rules = files.compile()?;
        let authority = AuthoritySettings { one_trust_domain, ..files.authority.clone() };
        Ok(Self {
            rules: RwLock::new(Arc::new(rules)),
            authority: Arc::new(authority),
            versions: Mutex::new(versions),
            files,
        })
    }

    /// Returns the current rules.
    pub(crate) fn rules(&self) -> Arc<Rules> {
        Arc::clone(&self.rules.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the settings that define who counts as an operator.
    pub(crate) fn authority(&self) -> Arc<AuthoritySettings> {
        Arc::clone(&self.authority)
    }

    /// Returns warnings about rules that probably allow too much, or that have no effect.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings: Vec<_> = self.rules().warnings().iter().map(ToString::to_string).collect();
        if self.has_files() && self.authority.one_trust_domain {
            warnings.push(
                "only the rules show_password and show_instance_secrets apply: every caller is an operator \
                 while auth_strategy is noauth"
                    .into(),
            );
        }
        warnings
    }

    /// Whether there is a policy file to check for changes.
    pub(crate) fn has_files(&self) -> bool {
        self.files.file.is_some()
    }

    /// Reloads the policy files if they have changed. Does blocking I/O.
    pub(crate) fn reload_if_changed(&self) -> PolicyReload {
        let mut versions = self.versions.lock().unwrap_or_else(PoisonError::into_inner);
        let current = file_versions(&self.files);
        if *versions == current {
            return PolicyReload::Unchanged;
        }
        *versions = current;
        match self.files.compile() {
            Ok(rules) => {
                *self.rules.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(rules);
                PolicyReload::Reloaded(self.warnings())
            }
            Err(error) => PolicyReload::Invalid(error),
        }
    }
}

fn file_versions(files: &PolicyFiles) -> PolicyFileVersions {
    // Record an unreadable directory too, so that it is detected as a change.
    let mut paths = files.paths().unwrap_or_else(|(path, _)| vec![path]);
    paths.sort();
    let state = |path: &Path| {
        let metadata = std::fs::metadata(path).ok()?;
        Some((metadata.modified().ok()?, metadata.len(), metadata.ino()))
    };
    paths.iter().map(|path| (path.clone(), state(path))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_file_without_authentication_gets_a_warning() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("policy.yaml");
        std::fs::write(&path, "baremetal:node:delete: '!'").unwrap();
        let files = PolicyFiles { file: Some(path), ..PolicyFiles::default() };
        assert!(
            Policy::load(files.clone(), true).unwrap().warnings()[0].contains("every caller is an operator")
        );
        assert!(Policy::load(files, false).unwrap().warnings().is_empty());
        assert!(Policy::load(PolicyFiles::default(), true).unwrap().warnings().is_empty());
    }
}
