//! Authentication by user name and password in the `Authorization` header.
//!
//! Checking a bcrypt hash takes tens of milliseconds of CPU time. The checks run outside the async threads, a few at a
//! time. A correct password is cached for a minute as a keyed digest. Source: tests/data/ironic/README.md section 1.8.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::AUTHORIZATION;
use http::{HeaderMap, StatusCode, request};
use ring::hmac;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tracing::warn;
use zeroize::Zeroizing;

use super::login_limit::WRONG_PASSWORD;
use super::user_file::{self, Accounts, PASSWORD_MAX};
use super::{LoginLimit, Role};
use crate::config::ClockAndIds;
use crate::error::ApiError;

/// Maximum number of concurrent password checks.
const CONCURRENT_CHECKS: usize = 4;
/// How long a password check may wait while [`CONCURRENT_CHECKS`] other checks are running.
const CHECK_QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a correct password is cached.
const CACHE_TTL: Duration = Duration::from_secs(60);
/// Maximum number of cached passwords.
const CACHE_MAX: usize = 1_024;

/// Authenticates the users of an htpasswd file.
pub(crate) struct BasicAuth {
    path: PathBuf,
    users: RwLock<Arc<Accounts>>,
    key: hmac::Key,
    cached: RwLock<HashMap<[u8; 32], Instant>>,
    check_slots: Arc<Semaphore>,
}

/// The credentials in an `Authorization` header.
struct BasicCredentials {
    user: String,
    password: Zeroizing<Vec<u8>>,
}

impl BasicAuth {
    pub(crate) fn open(path: &Path, clock_and_ids: &ClockAndIds) -> Result<Self, String> {
        let key: Vec<u8> = (0..4).flat_map(|_| clock_and_ids.new_id().into_bytes()).collect();
        let this = Self {
            users: RwLock::default(),
            path: path.to_owned(),
            key: hmac::Key::new(hmac::HMAC_SHA256, &key),
            cached: RwLock::default(),
            check_slots: Arc::new(Semaphore::new(CONCURRENT_CHECKS)),
        };
        this.reload().map(|()| this)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn reload(&self) -> Result<(), String> {
        let users = Arc::new(read_users(&self.path)?);
        let mut current = self.users.write().unwrap_or_else(PoisonError::into_inner);
        let earlier = std::mem::replace(&mut *current, Arc::clone(&users));
        drop(current);
        let changed = users.iter().filter(|(user, account)| earlier.get(*user) != Some(*account));
        for warning in changed.clone().filter_map(|(user, account)| account.role_warning(user)) {
            warn!(warning, "http_basic_user_file");
        }
        for (user, account) in changed.filter(|(_, account)| !account.ignored_lines.is_empty()) {
            warn!(
                user,
                ignored_lines = ?account.ignored_lines,
                "this account has several lines, and only the password of the first one works; \
                 `apelora user passwd` replaces them by one"
            );
        }
        for role in [Role::Administrator, Role::Reader] {
            let (now, before) = (by_default(&users, role), by_default(&earlier, role));
            let accounts: Vec<_> = now.difference(&before).collect();
            if !accounts.is_empty() {
                warn!(
                    ?accounts,
                    "these accounts have no role, so they are {role}s; `apelora user role` sets one"
                );
            }
        }
        Ok(())
    }

    /// Returns the user who sent the request, and their role.
    pub(crate) async fn authenticate(
        &self,
        parts: &request::Parts,
        limit: &LoginLimit,
    ) -> Result<(String, Role), ApiError> {
        let BasicCredentials { user, password } = parse_credentials(&parts.headers)?;
        // The limit comes before the cache, which would tell the right password from wrong ones at full speed.
        let mut attempt = limit.attempt(parts, &user).await.map_err(|wait| {
            let text = "Too many wrong passwords for this user. Please retry later";
            let seconds = u16::try_from(wait.as_secs() + 1).unwrap_or(u16::MAX);
            ApiError::retry_later(StatusCode::TOO_MANY_REQUESTS, text, seconds)
        })?;
        if password.len() > PASSWORD_MAX || password.contains(&0) {
            attempt.log_refusal("no account can have this password");
            return Err(wrong_credentials());
        }
        let users = Arc::clone(&self.users.read().unwrap_or_else(PoisonError::into_inner));
        let account = users.get(&user);
        // For an unknown user, check another user's hash. Then the response time does not reveal who exists.
        let hash = account.or_else(|| users.values().next()).ok_or_else(wrong_credentials)?.hash.clone();
        let digest = self.digest(&user, hash.as_str(), &password);
        if let Some(account) = account
            && self.is_cached(&digest)
        {
            return Ok((user, account.role));
        }
        // Counted before the check: a client that hangs up early has learnt that this is not the cached password.
        attempt.count();
        let slot = tokio::time::timeout(CHECK_QUEUE_TIMEOUT, Arc::clone(&self.check_slots).acquire_owned());
        let Ok(Ok(slot)) = slot.await else {
            return Err(ApiError::unavailable("Too many password checks are pending. Please retry", 2));
        };
        let matches = tokio::task::spawn_blocking(move || {
            let _slot = slot;
            hash.matches(password.as_slice())
        });
        let matches = matches.await.unwrap_or(false);
        let Some(account) = account.filter(|_| matches) else {
            attempt.log_refusal(WRONG_PASSWORD);
            return Err(wrong_credentials());
        };
        self.cache(digest);
        attempt.take_back();
        Ok((user, account.role))
    }

    /// Computes the cache key. It includes the stored password hash, so that a password change invalidates
    /// the cached entry.
    fn digest(&self, user: &str, hash: &str, password: &[u8]) -> [u8; 32] {
        let mut context = hmac::Context::with_key(&self.key);
        for part in [user.as_bytes(), hash.as_bytes(), password] {
            context.update(&(part.len() as u64).to_be_bytes());
            context.update(part);
        }
        let mut digest = [0; 32];
        digest.copy_from_slice(context.sign().as_ref());
        digest
    }

    fn is_cached(&self, digest: &[u8; 32]) -> bool {
        let cached = self.cached.read().unwrap_or_else(PoisonError::into_inner);
        cached.get(digest).is_some_and(|until| Instant::now() < *until)
    }

    fn cache(&self, digest: [u8; 32]) {
        let now = Instant::now();
        let mut cached = self.cached.write().unwrap_or_else(PoisonError::into_inner);
        if cached.len() >= CACHE_MAX {
            cached.retain(|_, until| now < *until);
        }
        if cached.len() < CACHE_MAX {
            cached.insert(digest, now + CACHE_TTL);
        }
    }
}

impl fmt::Debug for BasicAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BasicAuth").field("path", &self.path).finish_non_exhaustive()
    }
}

fn read_users(path: &Path) -> Result<Accounts, String> {
    let mut users = user_file::read(path)?;
    if users.is_empty() {
        return Err(format!("{}: the file has no users: add one with `apelora user add`", path.display()));
    }
    let hosts = path.with_file_name(user_file::HOST_ACCOUNTS);
    if hosts.exists() {
        users.extend(user_file::read(&hosts)?);
    }
    Ok(users)
}

/// Returns the accounts that have `role` only because the file names none for them.
fn by_default(users: &Accounts, role: Role) -> BTreeSet<&String> {
    let accounts = users.iter().filter(|(_, account)| !account.is_role_stated && account.role == role);
    accounts.map(|(name, _)| name).collect()
}

fn parse_credentials(headers: &HeaderMap) -> Result<BasicCredentials, ApiError> {
    let bad_request = |message: String| ApiError::Authentication { status: StatusCode::BAD_REQUEST, message };
    let Some(header) = headers.get(AUTHORIZATION) else {
        let message = "Authorization required".to_owned();
        return Err(ApiError::Authentication { status: StatusCode::UNAUTHORIZED, message });
    };
    let header = String::from_utf8_lossy(header.as_bytes());
    let Some((scheme, token)) = header.trim().split_once(char::is_whitespace) else {
        return Err(bad_request("Could not parse Authorization header".to_owned()));
    };
    if !scheme.eq_ignore_ascii_case("basic") {
        return Err(bad_request(format!("Unsupported authorization type \"{scheme}\"")));
    }
    let decoded = STANDARD.decode(token.trim()).ok().map(Zeroizing::new);
    let parts = decoded.and_then(|bytes| {
        let colon = bytes.iter().position(|b| *b == b':')?;
        let user = std::str::from_utf8(bytes.get(..colon)?).ok()?.to_owned();
        Some(BasicCredentials { user, password: Zeroizing::new(bytes.get(colon + 1..)?.to_vec()) })
    });
    parts.ok_or_else(|| bad_request("Could not decode authorization token".to_owned()))
}

fn wrong_credentials() -> ApiError {
    let message = "Incorrect username or password".to_owned();
    ApiError::Authentication { status: StatusCode::UNAUTHORIZED, message }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn outcome(value: Option<&str>) -> Result<String, (u16, String)> {
        let mut headers = HeaderMap::new();
        if let Some(value) = value {
            headers.insert(AUTHORIZATION, HeaderValue::from_str(value).unwrap());
        }
        parse_credentials(&headers).map(|c| c.user).map_err(|e| match e {
            ApiError::Authentication { status, message } => (status.as_u16(), message),
            other => panic!("{other:?}"),
        })
    }

    #[test]
    fn recorded_headers() {
        let refused = |status: u16, text: &str| Err((status, text.to_owned()));
        let cannot_parse = "Could not parse Authorization header";
        let cannot_decode = "Could not decode authorization token";
        for (header, expected) in [
            (None, refused(401, "Authorization required")),
            (Some(""), refused(400, cannot_parse)),
            (Some("Basic"), refused(400, cannot_parse)),
            (Some("Bearer abc"), refused(400, "Unsupported authorization type \"Bearer\"")),
            (Some("Basic !!!"), refused(400, cannot_decode)),
            (Some("Basic YWRtaW4="), refused(400, cannot_decode)),
            (Some("Basic YWRtaW46c2VjcmV0 x"), refused(400, cannot_decode)),
            (Some("basic YWRtaW46c2VjcmV0"), Ok("admin".to_owned())),
            (Some("Basic Og=="), Ok(String::new())),
        ] {
            assert_eq!(outcome(header), expected, "{header:?}");
        }
    }
}
