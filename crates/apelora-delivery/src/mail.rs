//! Targets that are reached over SMTP.

use apelora_api::NewTarget;
use apelora_notify::{Failure, Message};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use lettre::address::Envelope;
use lettre::transport::smtp::authentication::Credentials;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

use crate::address::Address;
use crate::destination::{Attempt, InvalidTarget, invalid, transient};
use crate::smtp::{Relay, Security};
use crate::text::{self, Markup};

const RECIPIENTS_MAX: usize = 20;

/// A checked target that is reached over SMTP.
pub(crate) struct MailServer {
    relay: Relay,
    from: lettre::Address,
    envelope: Envelope,
}

impl MailServer {
    pub(crate) fn new(target: &NewTarget, address: Address) -> Result<Self, InvalidTarget> {
        let (security, default_port) = match (address.scheme.as_str(), address.path.as_str()) {
            ("smtps", "/") => (Security::Tls, 465),
            ("smtp", "/") => (Security::StartTls, 587),
            ("smtp+plain", "/") => (Security::None, 25),
            _ => {
                return Err(invalid("address")(
                    "give smtp://USER@HOST for STARTTLS, smtps://USER@HOST for TLS, or smtp+plain://HOST for a \
                     local relay, each with :PORT if necessary",
                ));
            }
        };
        if target.proxy.is_some() {
            return Err(invalid("proxy")("a proxy is used only for an https address"));
        }
        let (host, port) = address.host_and_port().map_err(invalid("address"))?;
        let credentials = match (address.login, target.secret.clone()) {
            (None, None) => None,
            _ if security == Security::None => {
                return Err(invalid("address")(
                    "a password is never sent without TLS; use smtp:// or smtps://",
                ));
            }
            (Some((user, Some(password))), None) | (Some((user, None)), Some(password)) => {
                Some(Credentials::new(user, password))
            }
            _ => {
                return Err(invalid("secret")(
                    "a login needs a user in the address, and one password: in the address or as the secret",
                ));
            }
        };
        let to: Result<Vec<_>, _> = target.to.iter().map(|to| mailbox(to)).collect();
        let to = to.map_err(invalid("to"))?;
        let no_recipient = || invalid("to")("email needs 1 to 20 recipients");
        let first = to.first().filter(|_| to.len() <= RECIPIENTS_MAX).ok_or_else(no_recipient)?;
        let from =
            target.from.as_deref().map_or_else(|| Ok(first.clone()), mailbox).map_err(invalid("from"))?;
        let envelope = Envelope::new(Some(from.clone()), to).map_err(|_| no_recipient())?;
        let relay = Relay { host, port: port.unwrap_or(default_port), security, credentials };
        Ok(Self { relay, from, envelope })
    }

    pub(crate) async fn send(&self, attempt: Attempt<'_>) -> Result<String, Failure> {
        let Some(message) = attempt.message else { return Err(transient("there is no message to send")) };
        self.relay.send(attempt.host, &self.envelope, self.compose(message, attempt.now).as_bytes()).await
    }

    /// Writes the mail (RFC 5322). Subject and body are encoded, so no text can begin a header.
    fn compose(&self, message: &Message, now: i64) -> String {
        let date = OffsetDateTime::from_unix_timestamp(message.at).unwrap_or(OffsetDateTime::UNIX_EPOCH);
        let to: Vec<String> = self.envelope.to().iter().map(ToString::to_string).collect();
        let body = format!("{}\n", text::body(message, Markup::Plain, now, 0)).replace('\n', "\r\n");
        let mut lines = vec![
            format!("Date: {}", date.format(&Rfc2822).unwrap_or_default()),
            format!("From: Apelora <{}>", self.from),
            format!("To: {}", to.join(",\r\n ")),
            format!("Subject: {}", encode_subject(&text::title(message, Markup::Plain))),
            format!("Message-ID: <{}@{}>", message.id, self.from.domain()),
            "Auto-Submitted: auto-generated".to_owned(),
            "MIME-Version: 1.0".to_owned(),
            "Content-Type: text/plain; charset=utf-8".to_owned(),
            "Content-Transfer-Encoding: base64".to_owned(),
            String::new(),
        ];
        // 57 bytes make a line of 76 characters, the most that RFC 2045 allows.
        lines.extend(body.as_bytes().chunks(57).map(|chunk| BASE64.encode(chunk)));
        lines.join("\r\n")
    }
}

/// Parses a bare address whose characters need no quoting in a header.
fn mailbox(text: &str) -> Result<lettre::Address, &'static str> {
    let is_plain = text.chars().all(|c| c.is_ascii_graphic() && !"\"(),:;<>[]\\".contains(c));
    text.rsplit_once('@')
        .filter(|(user, domain)| is_plain && is_valid_address(user, domain))
        .map(|(user, domain)| lettre::Address::new_dangerous(user, domain))
        .ok_or("give a bare address in ASCII, such as ops@example.org")
}

/// Like lettre's check, but allows any punctuation where a domain may have a hyphen. Internal domains can have
/// underscores, and stored targets with such a domain must keep working.
fn is_valid_address(user: &str, domain: &str) -> bool {
    let host_name = domain.replace(|c: char| c.is_ascii_punctuation() && c != '.', "-");
    lettre::Address::new(user, host_name).is_ok()
}

/// Returns a subject as it is if that is safe, and otherwise as encoded words (RFC 2047).
fn encode_subject(subject: &str) -> String {
    if subject.chars().all(|c| c == ' ' || c.is_ascii_graphic()) && !subject.contains("=?") {
        return subject.to_owned();
    }
    let (mut words, mut rest) = (Vec::new(), subject);
    while !rest.is_empty() {
        // A line with an encoded word has at most 76 characters, and a word holds whole characters.
        let (word, tail) = rest.split_at(rest.floor_char_boundary(39));
        words.push(format!("=?utf-8?B?{}?=", BASE64.encode(word)));
        rest = tail;
    }
    words.join("\r\n ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_domain_may_have_an_underscore_inside_a_label() {
        for address in ["ops@example.org", "ops@my_site.example", "on+call@localhost"] {
            assert_eq!(mailbox(address).unwrap().to_string(), address);
        }
        for address in
            ["ops", "ops@", "@a", "a@b@c", "ops@_site", "ops@a..b", "ops@a>b", "ops@a\r\nb", "ops@ü"]
        {
            assert!(mailbox(address).is_err(), "{address}");
        }
    }

    #[test]
    fn a_subject_is_encoded_in_whole_characters_if_it_must_be() {
        assert_eq!(encode_subject("Apelora: All clear"), "Apelora: All clear");
        for subject in
            ["a\r\nBcc: b".to_owned(), "=?utf-8?B?eA==?=".to_owned(), format!("a{}", "ü€".repeat(30))]
        {
            let decode = |word: &str| {
                assert!("Subject: ".len() + word.len() <= 76, "{word}");
                let encoded = word.strip_circumfix("=?utf-8?B?", "?=").unwrap();
                String::from_utf8(BASE64.decode(encoded).unwrap()).unwrap()
            };
            assert_eq!(encode_subject(&subject).split("\r\n ").map(decode).collect::<String>(), subject);
        }
    }
}
