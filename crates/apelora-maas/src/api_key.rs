//! The API key, and the OAuth header that is made with it.

use apelora_http::header::HeaderValue;
use bytes::Bytes;
use secrecy::{ExposeSecret as _, SecretString};
use zeroize::Zeroizing;

use crate::MaasError;

/// Maximum length of each of the three parts of an API key. MAAS generates parts of 18, 18 and 32 characters.
const MAX_PART_LEN: usize = 128;

/// `appears_in` ignores key parts that are shorter than this.
const MIN_MATCH_LEN: usize = 8;

/// An API key of MAAS: consumer key, token key and token secret, separated by colons.
pub(crate) struct ApiKey(SecretString);

impl ApiKey {
    /// Validates the format of a key.
    pub(crate) fn new(key: &SecretString) -> Result<Self, MaasError> {
        let parts: Vec<&str> = key.expose_secret().split(':').collect();
        let valid = |part: &&str| {
            (1..=MAX_PART_LEN).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_alphanumeric())
        };
        if parts.len() == 3 && parts.iter().all(valid) { Ok(Self(key.clone())) } else { Err(MaasError::Key) }
    }

    fn parts(&self) -> impl Iterator<Item = &str> {
        self.0.expose_secret().split(':')
    }

    /// Whether `text` contains any of the API key's colon-separated parts.
    pub(crate) fn appears_in(&self, text: &str) -> bool {
        self.parts().any(|part| part.len() >= MIN_MATCH_LEN && text.contains(part))
    }

    /// Creates the `Authorization` header of one request (OAuth 1.0, `PLAINTEXT`).
    ///
    /// `timestamp` is in seconds since 1970. The header is marked as sensitive and is zeroed on drop.
    pub(crate) fn header(&self, nonce: u128, timestamp: i64) -> Result<HeaderValue, MaasError> {
        let mut parts = self.parts();
        let mut part = || parts.next().unwrap_or_default();
        let (consumer, token, secret) = (part(), part(), part());
        let (nonce, timestamp) = (format!("{nonce:032x}"), timestamp.to_string());
        // There is no consumer secret, so the signature is `&` (as `%26`) and the token secret.
        let pieces = [
            r#"OAuth oauth_version="1.0", oauth_signature_method="PLAINTEXT", oauth_consumer_key=""#,
            consumer,
            r#"", oauth_token=""#,
            token,
            r#"", oauth_signature="%26"#,
            secret,
            r#"", oauth_nonce=""#,
            &nonce,
            r#"", oauth_timestamp=""#,
            &timestamp,
            "\"",
        ];
        // Allocate the full size up front. Reallocation would leave copies of the key in memory.
        let mut text = Zeroizing::new(Vec::with_capacity(pieces.iter().map(|piece| piece.len()).sum()));
        for piece in pieces {
            text.extend_from_slice(piece.as_bytes());
        }
        let mut header =
            HeaderValue::from_maybe_shared(Bytes::from_owner(text)).map_err(|_| MaasError::Key)?;
        header.set_sensitive(true);
        Ok(header)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_is_the_one_that_maas_documents() {
        let key = ApiKey::new(&"CONSUMER:TOKEN:SECRET".into()).unwrap();
        let header = key.header(0xab, 1_734_412_800).unwrap();
        assert_eq!(
            header.to_str().unwrap(),
            "OAuth oauth_version=\"1.0\", oauth_signature_method=\"PLAINTEXT\", oauth_consumer_key=\"CONSUMER\", \
             oauth_token=\"TOKEN\", oauth_signature=\"%26SECRET\", oauth_nonce=\"000000000000000000000000000000ab\", \
             oauth_timestamp=\"1734412800\""
        );
        assert_eq!(format!("{header:?}"), "Sensitive");
    }

    #[test]
    fn only_three_parts_are_a_key() {
        let long = format!("a:b:{}", "c".repeat(MAX_PART_LEN + 1));
        for text in ["", "a", "a:b", "a:b:", ":b:c", "a:b:c:d", "a:b:c\n", "a:b:\"c\"", "a b:c:d", &long] {
            assert!(matches!(ApiKey::new(&text.into()), Err(MaasError::Key)), "{text}");
        }
    }

    #[test]
    fn a_repeated_part_is_recognised() {
        let key = ApiKey::new(&"consumerkey:a:tokensecret".into()).unwrap();
        assert!(key.appears_in("Expected signature: &tokensecret"));
        assert!(key.appears_in("consumerkey"));
        assert!(!key.appears_in("a text"));
    }
}
