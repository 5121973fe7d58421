//! The token with which a host joins.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::{HostKey, Key, Version, Wish, hex};

/// The beginning of every token.
pub const TOKEN_PREFIX: &str = "apl_";
/// How long a token works.
pub const TOKEN_LIFETIME: Duration = Duration::from_secs(3_600);
/// A joining host whose clock differs by more is refused. Incus would soon take it for Offline.
const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_secs(60);
/// The length of the checksum that finds typing errors, in bytes.
const CHECK: usize = 2;

/// What a person carries to the new host. It has no `Debug`, because it holds a secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    /// The agent that has issued it.
    pub address: SocketAddr,
    /// That agent's certificate.
    pub issuer: HostKey,
    /// Random bytes, of which the issuer keeps a digest.
    pub secret: [u8; 12],
}

impl Token {
    /// Returns the token's text.
    pub fn text(&self) -> String {
        let ip = match self.address.ip() {
            IpAddr::V4(ip) => ip.octets().to_vec(),
            IpAddr::V6(ip) => ip.octets().to_vec(),
        };
        let mut bytes = [&self.secret[..], &self.issuer.0, &self.address.port().to_be_bytes(), &ip].concat();
        bytes.extend_from_slice(&digest(&SHA256, &bytes).as_ref()[..CHECK]);
        format!("{TOKEN_PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Reads a token, which a terminal may have broken into lines. Returns `None` if it is mistyped.
    pub fn parse(text: &str) -> Option<Self> {
        let text: String = text.split_whitespace().collect();
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text.strip_prefix(TOKEN_PREFIX)?).ok()?;
        let (content, check) = bytes.split_last_chunk::<CHECK>()?;
        let (secret, rest) = content.split_first_chunk()?;
        let (issuer, rest) = rest.split_first_chunk()?;
        let (port, ip) = rest.split_first_chunk()?;
        let ip =
            <[u8; 4]>::try_from(ip).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(ip).map(IpAddr::from));
        let address = SocketAddr::new(ip.ok()?, u16::from_be_bytes(*port));
        let token = Self { address, issuer: HostKey(*issuer), secret: *secret };
        digest(&SHA256, content).as_ref().starts_with(check).then_some(token)
    }
}

/// What the issuer remembers about a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// See [`Self::digest_of`].
    pub digest: String,
    /// The only host that may use it.
    pub name: String,
    /// What that host is to become.
    pub wish: Wish,
    /// The host whose root has asked for it.
    pub by: String,
    /// The number of the version at that time.
    pub base: u64,
    /// The Unix time of the issuer. No other clock counts.
    pub issued_at: Duration,
}

impl Invitation {
    /// Returns the digest by which a token's secret is found.
    pub fn digest_of(secret: &[u8]) -> String {
        hex(digest(&SHA256, secret).as_ref())
    }

    /// Checks that the host `name` may use the token now.
    ///
    /// The join itself uses the token up, because it changes the host's entry. So no crash can leave it valid.
    ///
    /// # Errors
    /// Says why the token does not work.
    pub fn check(&self, name: &str, version: &Version, now: Duration) -> Result<(), String> {
        let problem = match now.checked_sub(self.issued_at) {
            _ if version.changed_in(&Key::Host(self.name.clone())) > self.base => {
                "was used already".to_owned()
            }
            None => "has expired, because the clock of the host that issued it was set back".to_owned(),
            Some(age) if age > TOKEN_LIFETIME => "has expired".to_owned(),
            _ if !version.roster().hosts.contains_key(&self.by) => {
                format!("is from {}, which was removed", self.by)
            }
            _ if name != self.name => format!("is for {}, and this host is {name}", self.name),
            _ => return Ok(()),
        };
        Err(format!("the token {problem}; get one with `apelora host add {name}` on a host that has joined"))
    }
}

/// Compares the Unix time of the joining host `name` with that of the token's issuer.
///
/// # Errors
/// Fails if they differ too much.
pub fn check_clock(name: &str, theirs: Duration, now: Duration) -> Result<(), String> {
    match now.abs_diff(theirs) {
        difference if difference > CLOCK_DIFFERENCE_MAX => Err(format!(
            "the clock of {name} differs by {} s from that of the token's issuer; run NTP on both, and repeat the command",
            difference.as_secs()
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Edits, Host, Items, Role};

    #[test]
    fn a_token_is_short_and_every_typing_error_is_found() {
        for (address, length) in [("10.0.0.11:7385", 52), ("[2001:db8::1]:7385", 68)] {
            let token =
                Token { address: address.parse().unwrap(), issuer: HostKey([7; 16]), secret: [9; 12] };
            let text = token.text();
            assert_eq!(text.len(), length);
            assert!(Token::parse(&format!(" {}\n{} ", &text[..20], &text[20..])) == Some(token));
            for at in 0..text.len() {
                let other = if &text[at..=at] == "x" { "y" } else { "x" };
                assert!(
                    Token::parse(&format!("{}{other}{}", &text[..at], &text[at + 1..])).is_none(),
                    "{at}"
                );
                assert!(Token::parse(&text[..at]).is_none(), "{at}");
            }
        }
    }

    #[test]
    fn a_host_with_a_wrong_clock_is_refused() {
        let check = |theirs| check_clock("m2", Duration::from_secs(theirs), Duration::from_secs(1_000));
        assert_eq!((check(940), check(1_060)), (Ok(()), Ok(())));
        assert!(
            check(939).is_err() && check(1_061).unwrap_err().starts_with("the clock of m2 differs by 61 s")
        );
    }

    #[test]
    fn a_token_works_once_for_one_host_and_one_hour() {
        let address = "10.0.0.1:1".parse().unwrap();
        let host = Host {
            address,
            key: HostKey([1; 16]),
            role: Role::Worker,
            incus_url: None,
            account: String::new(),
        };
        let host = serde_json::to_string(&host).unwrap();
        let first =
            Version::first("site".into(), Items::from([(Key::Host("m1".into()), host.clone())]), "k".into());
        let with = |version: &Version, name: &str, value: Option<&String>| {
            let edits = Edits::from([(Key::Host(name.into()), value.cloned())]);
            version.next(version.number + 1, version.number, &edits, "k".into()).unwrap().unwrap()
        };
        let (digest, issued_at) = (String::new(), Duration::from_secs(1_000));
        let invitation = Invitation {
            digest,
            name: "m2".into(),
            wish: Wish::default(),
            by: "m1".into(),
            base: 1,
            issued_at,
        };
        let joined = with(&first, "m2", Some(&host));
        for (name, version, now, problem) in [
            ("m2", &first, 4_600, None),
            ("m2", &with(&first, "m3", Some(&host)), 1_000, None),
            ("m2", &first, 4_601, Some("expired")),
            ("m2", &first, 999, Some("set back")),
            ("m3", &first, 1_000, Some("is for m2")),
            ("m2", &joined, 1_000, Some("used")),
            ("m2", &with(&joined, "m2", None), 1_000, Some("used")),
            ("m2", &with(&first, "m1", None), 1_000, Some("was removed")),
        ] {
            let found = invitation.check(name, version, Duration::from_secs(now)).err();
            assert_eq!(found.is_some(), problem.is_some(), "{found:?}");
            assert!(found.unwrap_or_default().contains(problem.unwrap_or_default()), "{problem:?}");
        }
    }
}
