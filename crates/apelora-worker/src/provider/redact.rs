//! Removes secrets from BMC messages, and limits their length.

use std::fmt::{self, Display, Write as _};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use secrecy::{ExposeSecret as _, SecretString};
use zeroize::Zeroizing;

/// Maximum length of an error detail, in characters.
const MAX_DETAIL: usize = 400;

/// Maximum length of a BMC's answer to a power-off, in characters.
const MAX_ANSWER: usize = 200;

/// Minimum length of a secret to redact, in bytes. Shorter ones would match parts of ordinary words.
const MIN_SECRET_BYTES: usize = 4;

/// Removes secrets from text that may contain data from a BMC.
///
/// The clients' own errors contain no secrets. But a hostile BMC may echo the password back, for example as a
/// path or UUID.
#[derive(Default)]
pub(crate) struct Redactor {
    /// The strings to remove: every secret, in plain text and in its encoded forms.
    secrets: Vec<SecretString>,
}

impl Redactor {
    /// Adds a secret to redact, along with its base64 and hexadecimal encodings.
    #[must_use]
    pub(crate) fn with_secret(mut self, secret: &SecretString) -> Self {
        self.add(secret.expose_secret());
        self
    }

    /// Also redacts `user:password`, the form used by HTTP basic authentication.
    #[must_use]
    pub(crate) fn with_basic_auth(mut self, user: &str, password: &SecretString) -> Self {
        let password = password.expose_secret();
        let mut pair = Zeroizing::new(String::with_capacity(user.len() + 1 + password.len()));
        pair.push_str(user);
        pair.push(':');
        pair.push_str(password);
        self.add(&pair);
        self
    }

    fn add(&mut self, secret: &str) {
        if secret.len() < MIN_SECRET_BYTES {
            return;
        }
        let hex = |upper: bool| {
            let mut text = String::with_capacity(2 * secret.len());
            for byte in secret.bytes() {
                let written = if upper { write!(text, "{byte:02X}") } else { write!(text, "{byte:02x}") };
                debug_assert!(written.is_ok());
            }
            text
        };
        self.secrets.push(secret.into());
        for encoded in [STANDARD_NO_PAD.encode(secret), URL_SAFE_NO_PAD.encode(secret), hex(false), hex(true)]
        {
            self.secrets.push(SecretString::from(encoded));
        }
    }

    /// Returns the text without secrets and control characters, cut to 400 characters.
    pub(crate) fn text(&self, text: impl Display) -> String {
        self.redact_and_truncate(text, MAX_DETAIL)
    }

    /// Redacts a BMC's answer to a power-off request, and truncates it to 200 characters.
    pub(crate) fn answer(&self, text: impl Display) -> String {
        self.redact_and_truncate(text, MAX_ANSWER)
    }

    fn redact_and_truncate(&self, text: impl Display, max: usize) -> String {
        let mut text = Zeroizing::new(text.to_string());
        for secret in &self.secrets {
            let secret = secret.expose_secret();
            if text.contains(secret) {
                text = Zeroizing::new(text.replace(secret, "(secret)"));
            }
        }
        let printable = |c: char| if c.is_control() { ' ' } else { c };
        if text.chars().nth(max).is_none() {
            return text.chars().map(printable).collect();
        }
        text.chars().take(max - 1).map(printable).chain(['…']).collect()
    }
}

impl fmt::Debug for Redactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Redactor(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_taken_out_in_every_form() {
        let password = SecretString::from("p\"4ss?>word");
        let redactor = Redactor::default().with_secret(&password).with_basic_auth("apelora", &password);
        let pair = format!("apelora:{}", password.expose_secret());
        let hex = |text: &str| text.bytes().map(|b| format!("{b:02x}")).collect::<String>();
        for text in [password.expose_secret(), &pair] {
            for form in [
                text.to_owned(),
                STANDARD_NO_PAD.encode(text),
                URL_SAFE_NO_PAD.encode(text),
                hex(text),
                hex(text).to_uppercase(),
            ] {
                let message = redactor.text(format!("at /redfish/v1/Systems/{form}=, twice {form}"));
                assert!(!message.contains(&form) && message.contains("(secret)"), "{message}");
            }
        }
        assert!(!format!("{redactor:?}").contains("word"));
    }

    #[test]
    fn a_detail_is_one_bounded_line() {
        let redactor = Redactor::default().with_secret(&"abc".into());
        assert_eq!(redactor.text("abc\r\n\u{1b}[31mred"), "abc   [31mred");
        let long = redactor.text("ä".repeat(10_000));
        assert_eq!(long.chars().count(), MAX_DETAIL);
        assert_eq!(redactor.answer(long).chars().count(), MAX_ANSWER);
        // Redaction comes before truncation, so a secret that spans the cut does not leak in part.
        let secret = SecretString::from("secret-marker");
        let message = Redactor::default()
            .with_secret(&secret)
            .text(format!("{}secret-marker", "x".repeat(MAX_DETAIL - 4)));
        assert!(!message.contains("secr") || message.contains("(sec"), "{message}");
    }
}
