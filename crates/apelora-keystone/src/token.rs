//! Tokens. A token is a secret, because anybody who has it can act as its user.

use apelora_http::header::HeaderValue;
use bytes::Bytes;
use ring::digest::{SHA256, digest};
use zeroize::Zeroizing;

use crate::InvalidToken;

/// Maximum length of a token in bytes. Fernet tokens are about 200 bytes long.
pub const MAX_TOKEN_BYTES: usize = 8 * 1024;

/// A token from a request. The debug format hides it, and its memory is overwritten when dropped.
#[derive(Clone)]
pub struct Token(HeaderValue);

/// A token's digest, used as the cache key. It is never printed, because it could be used to track a user.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct TokenDigest([u8; 32]);

impl Token {
    /// Reads the value of an `X-Auth-Token` or `X-Service-Token` header. Surrounding whitespace is ignored.
    ///
    /// # Errors
    /// Returns [`InvalidToken::Missing`] if the value is empty, [`InvalidToken::TooLong`] if it exceeds
    /// [`MAX_TOKEN_BYTES`], and [`InvalidToken::Malformed`] if it contains anything but visible ASCII. Keystone
    /// is not asked about such tokens.
    pub fn parse(raw: &[u8]) -> Result<Self, InvalidToken> {
        let trimmed = raw.trim_ascii();
        if trimmed.is_empty() {
            return Err(InvalidToken::Missing);
        }
        if trimmed.len() > MAX_TOKEN_BYTES {
            return Err(InvalidToken::TooLong);
        }
        if !trimmed.iter().all(u8::is_ascii_graphic) {
            return Err(InvalidToken::Malformed);
        }
        let bytes = Bytes::from_owner(Zeroizing::new(trimmed.to_vec()));
        let mut value = HeaderValue::from_maybe_shared(bytes).map_err(|_| InvalidToken::Malformed)?;
        value.set_sensitive(true);
        Ok(Self(value))
    }

    pub(crate) fn digest(&self) -> TokenDigest {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(digest(&SHA256, self.0.as_bytes()).as_ref());
        TokenDigest(bytes)
    }

    /// The header value, marked as sensitive.
    #[must_use]
    pub fn header(&self) -> HeaderValue {
        self.0.clone()
    }
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blanks_around_a_token_do_not_count() {
        let token = Token::parse(b" \tgAAAAABsecret \r\n").unwrap();
        assert!(token.digest() == Token::parse(b"gAAAAABsecret").unwrap().digest());
        assert!(token.digest() != Token::parse(b"gAAAAABsecret==").unwrap().digest());
        assert!(token.header().is_sensitive());
    }

    #[test]
    fn what_can_be_no_token_is_refused_here() {
        for (raw, reason) in [
            (b"".to_vec(), InvalidToken::Missing),
            (b" \t ".to_vec(), InvalidToken::Missing),
            (vec![b'a'; MAX_TOKEN_BYTES + 1], InvalidToken::TooLong),
            (b"two words".to_vec(), InvalidToken::Malformed),
            (b"line\r\nX-Roles: admin".to_vec(), InvalidToken::Malformed),
            (b"nul\0".to_vec(), InvalidToken::Malformed),
            ("tök".as_bytes().to_vec(), InvalidToken::Malformed),
            (vec![0xff, 0xfe], InvalidToken::Malformed),
        ] {
            assert_eq!(Token::parse(&raw).unwrap_err(), reason);
        }
        assert!(Token::parse(&vec![b'a'; MAX_TOKEN_BYTES]).is_ok());
    }

    #[test]
    fn a_token_is_not_printed() {
        assert_eq!(format!("{:?}", Token::parse(b"gAAAAABsecret").unwrap()), "Token(…)");
    }
}
