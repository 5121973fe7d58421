//! HTTP basic authentication (RFC 7617).

use apelora_http::header::HeaderValue;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use secrecy::{ExposeSecret as _, SecretString};
use zeroize::Zeroizing;

use crate::RedfishError;

const SCHEME: &str = "Basic ";

/// Creates the header value for basic authentication.
///
/// It is marked as sensitive, so debug output hides it. Its memory is zeroed when the last copy is dropped.
/// Copies in the write buffers of HTTP and TLS cannot be zeroed; they exist as long as the connection.
pub(crate) fn basic(user: &str, password: &SecretString) -> Result<HeaderValue, RedfishError> {
    if user.is_empty() || user.contains(':') || user.chars().any(char::is_control) {
        return Err(RedfishError::User);
    }
    let password = password.expose_secret();
    if password.is_empty() || password.chars().any(char::is_control) {
        return Err(RedfishError::Password);
    }
    // Allocate the full size up front. Reallocation would leave copies of the password in memory.
    let mut pair = Zeroizing::new(Vec::with_capacity(user.len() + 1 + password.len()));
    pair.extend_from_slice(user.as_bytes());
    pair.push(b':');
    pair.extend_from_slice(password.as_bytes());

    let encoded_len = base64::encoded_len(pair.len(), true).ok_or(RedfishError::Password)?;
    let mut value = Zeroizing::new(vec![0; SCHEME.len() + encoded_len]);
    let (scheme, encoded) = value.split_at_mut(SCHEME.len());
    scheme.copy_from_slice(SCHEME.as_bytes());
    STANDARD.encode_slice(pair.as_slice(), encoded).map_err(|_| RedfishError::Password)?;

    let shared = Bytes::from_owner(value);
    let mut header = HeaderValue::from_maybe_shared(shared).map_err(|_| RedfishError::Password)?;
    header.set_sensitive(true);
    Ok(header)
}

/// A text counts as a leak if it contains this many consecutive alphanumeric characters of a credential.
const MIN_MATCH_LEN: usize = 8;

/// Whether `text` contains a part of the password or of the `Authorization` header.
///
/// Searches for the password in plain, base64 and hexadecimal form. Ignores case, punctuation and whitespace.
pub(crate) fn appear_in(text: &str, authorization: &HeaderValue) -> bool {
    let encoded = authorization.as_bytes().get(SCHEME.len()..).unwrap_or_default();
    let pair = Zeroizing::new(STANDARD.decode(encoded).unwrap_or_default());
    // Search only for the password, because any answer may legitimately contain the user name.
    let password = pair.splitn(2, |byte| *byte == b':').nth(1).unwrap_or_default();
    let password_base64 = Zeroizing::new(STANDARD.encode(password));
    let password_hex = Zeroizing::new(
        password.iter().flat_map(|byte| [byte >> 4, byte & 0xf]).map(hex_digit).collect::<Vec<_>>(),
    );

    let text = normalise(text.as_bytes());
    [password, encoded, password_base64.as_bytes(), &password_hex].into_iter().any(|form| {
        let form = normalise(form);
        let length = form.len().min(MIN_MATCH_LEN);
        // A password without letters or digits cannot be searched for, so assume that every text contains it.
        length == 0 || form.windows(length).any(|part| text.windows(length).any(|found| found == part))
    })
}

fn normalise(text: &[u8]) -> Zeroizing<Vec<u8>> {
    let significant = text.iter().filter(|byte| byte.is_ascii_alphanumeric() || !byte.is_ascii());
    Zeroizing::new(significant.map(u8::to_ascii_lowercase).collect())
}

/// Converts a number from 0 to 15 to a hexadecimal digit.
fn hex_digit(value: u8) -> u8 {
    if value < 10 { b'0' + value } else { b'a' + value - 10 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_value_is_as_rfc_7617_has_it() {
        let value = basic("Aladdin", &"open sesame".into()).unwrap();
        assert_eq!(value.as_bytes(), b"Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==");
        assert_eq!(format!("{value:?}"), "Sensitive");
    }

    #[test]
    fn a_user_that_cannot_be_written_is_refused() {
        for user in ["", "a:b", "a\nb"] {
            assert!(matches!(basic(user, &"x".into()), Err(RedfishError::User)), "{user:?}");
        }
        for password in ["", "a\nb"] {
            assert!(matches!(basic("a", &password.into()), Err(RedfishError::Password)), "{password:?}");
        }
    }
}
