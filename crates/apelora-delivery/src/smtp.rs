//! The dialogue with a mail server. Source: RFC 5321.

use std::error::Error as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use apelora_notify::{Failure, FailureKind};
use lettre::address::Envelope;
use lettre::transport::smtp;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, TlsParameters};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt};
use lettre::transport::smtp::extension::ClientId;
use lettre::transport::smtp::response::{Response, Severity};

use crate::destination::{ATTEMPT_TIMEOUT, transient, within};

/// How long the greeting, or the reply to a command, may take (section 4.5.3.2).
const REPLY_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the reply to the mail itself may take. Who gives up earlier sends it twice.
const MAIL_TIMEOUT: Duration = Duration::from_secs(600);
/// How long an address may take to greet while others are left to try.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_secs(10);
/// Nothing depends on the reply to QUIT.
const QUIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum duration of a whole dialogue.
pub(crate) const MAX_DURATION: Duration = Duration::from_secs(1_800);

const GARBLED: &str = "no valid SMTP answer; check scheme and port";

/// How the connection to a mail server is protected.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Security {
    Tls,
    /// STARTTLS. If the server does not offer it, nothing is sent.
    StartTls,
    None,
}

/// A mail server, and the way into it.
pub(crate) struct Relay {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) security: Security,
    pub(crate) credentials: Option<Credentials>,
}

impl Relay {
    /// Hands a mail over. Returns the code of the last reply.
    pub(crate) async fn send(
        &self,
        own_name: &str,
        envelope: &Envelope,
        mail: &[u8],
    ) -> Result<String, Failure> {
        let lookup = async {
            let found = tokio::net::lookup_host((self.host.as_str(), self.port)).await;
            Ok(found.map_err(|error| transient(&error.to_string()))?.collect::<Vec<_>>())
        };
        let mut conn = self.connect_to_any(&within(ATTEMPT_TIMEOUT, lookup).await?, own_name).await?;
        let result = self.hand_over(&mut conn, envelope, mail).await;
        let _ = tokio::time::timeout(QUIT_TIMEOUT, conn.abort()).await;
        result
    }

    /// Tries the addresses in turn (section 5.1). Fails with the error of the last.
    async fn connect_to_any(
        &self,
        addresses: &[SocketAddr],
        own_name: &str,
    ) -> Result<AsyncSmtpConnection, Failure> {
        let tls = if self.security == Security::None { None } else { Some(self.tls_parameters().await?) };
        let mut failure = transient("the name has no address");
        for (tried, address) in (1..).zip(addresses) {
            let hello = match own_address(*address) {
                Ok(own) => greeting(own_name, own),
                // The error of an address that this host can reach says more.
                Err(_) if tried > 1 => continue,
                Err(error) => {
                    failure = transient(&error.to_string());
                    continue;
                }
            };
            let has_other = addresses[tried..].iter().any(|other| own_address(*other).is_ok());
            let limit = if has_other { NEXT_ADDRESS_AFTER } else { REPLY_TIMEOUT };
            match within(limit, self.connect(*address, &hello, tls.clone())).await {
                Ok(conn) => return Ok(conn),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    async fn connect(
        &self,
        address: SocketAddr,
        hello: &ClientId,
        mut tls: Option<TlsParameters>,
    ) -> Result<AsyncSmtpConnection, Failure> {
        let at_once = tls.take_if(|_| self.security == Security::Tls);
        let conn =
            AsyncSmtpConnection::connect_tokio1(address, Some(ATTEMPT_TIMEOUT), hello, at_once, None).await;
        let mut conn = conn.map_err(|error| judge(&error))?;
        if let Some(tls) = tls {
            conn.starttls(tls, hello).await.map_err(|error| judge(&error))?;
        }
        Ok(conn)
    }

    async fn hand_over(
        &self,
        conn: &mut AsyncSmtpConnection,
        envelope: &Envelope,
        mail: &[u8],
    ) -> Result<String, Failure> {
        use Severity::{PositiveCompletion as Done, PositiveIntermediate as GoOn};
        if let Some(credentials) = &self.credentials {
            reply(Done, REPLY_TIMEOUT, conn.auth(DEFAULT_MECHANISMS, credentials)).await?;
        }
        reply(Done, REPLY_TIMEOUT, conn.command(Mail::new(envelope.from().cloned(), Vec::new()))).await?;
        for recipient in envelope.to() {
            reply(Done, REPLY_TIMEOUT, conn.command(Rcpt::new(recipient.clone(), Vec::new()))).await?;
        }
        reply(GoOn, REPLY_TIMEOUT, conn.command(Data)).await?;
        Ok(format!("SMTP {}", reply(Done, MAIL_TIMEOUT, conn.message(mail)).await?.code()))
    }

    /// Reads the system's root certificates, on a thread that may block.
    async fn tls_parameters(&self) -> Result<TlsParameters, Failure> {
        apelora_http::install_crypto_provider();
        let host = self.host.clone();
        let loaded = tokio::task::spawn_blocking(move || TlsParameters::new(host)).await;
        loaded.map_err(|error| transient(&error.to_string()))?.map_err(|error| judge(&error))
    }
}

/// Awaits a reply of the `wanted` class.
async fn reply(
    wanted: Severity,
    limit: Duration,
    step: impl Future<Output = Result<Response, smtp::Error>>,
) -> Result<Response, Failure> {
    let response = within(limit, async { step.await.map_err(|error| judge(&error)) }).await?;
    if response.code().severity == wanted { Ok(response) } else { Err(transient(GARBLED)) }
}

/// Asks the kernel from which address it would reach `peer`. Nothing is sent.
fn own_address(peer: SocketAddr) -> std::io::Result<IpAddr> {
    let any: IpAddr =
        if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(peer)?;
    Ok(socket.local_addr()?.ip())
}

/// Returns the argument of EHLO: a full name, or else the address (section 4.1.1.1).
fn greeting(name: &str, address: IpAddr) -> ClientId {
    let is_label = |label: &str| {
        !label.is_empty()
            && label.trim_matches('-') == label
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    match address {
        _ if name.contains('.') && name.split('.').all(is_label) && name.parse::<IpAddr>().is_err() => {
            ClientId::Domain(name.to_owned())
        }
        IpAddr::V4(address) => ClientId::Ipv4(address),
        IpAddr::V6(address) => ClientId::Ipv6(address),
    }
}

/// Returns the enhanced status code at the start of a reply's text, such as `5.7.1`. Source: RFC 3463.
fn enhanced_code(text: &str) -> Option<&str> {
    let word = text.split_whitespace().next()?;
    let is_number =
        |part: &str| (1..=3).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit());
    matches!(word.split('.').collect::<Vec<_>>()[..], ["4" | "5", subject, detail] if is_number(subject) && is_number(detail))
        .then_some(word)
}

/// Classifies an error. The words of a server's reply are left out, because they may quote addresses.
fn judge(error: &smtp::Error) -> Failure {
    let Some(code) = error.status().map(u16::from) else {
        return transient(&if error.is_response() { GARBLED.to_owned() } else { error.to_string() });
    };
    let text = error.source().map(ToString::to_string).unwrap_or_default();
    let (kind, hint) = match code {
        ..500 => (FailureKind::Transient(None), ""),
        530 | 534 | 535 | 538 => (
            FailureKind::Refused,
            "; check the user and the password, and that the provider allows passwords",
        ),
        552 => (FailureKind::Invalid, "; the mail server does not take this message"),
        _ => (FailureKind::Refused, "; check sender and recipients, and read the mail server's log"),
    };
    let enhanced = enhanced_code(&text).map(|code| format!(" {code}")).unwrap_or_default();
    Failure { kind, cause: format!("SMTP {code}{enhanced}{hint}") }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn the_greeting_is_a_full_name_or_an_address() {
        let hello = |name, address: &str| greeting(name, address.parse().unwrap()).to_string();
        assert_eq!(hello("s1.example.org", "192.0.2.1"), "s1.example.org");
        assert_eq!(hello("s1", "2001:db8::1"), "[IPv6:2001:db8::1]");
        for name in ["s1", "s1.", "s_1.example.org", "-s.example.org", "192.0.2.7"] {
            assert_eq!(hello(name, "192.0.2.1"), "[192.0.2.1]", "{name}");
        }
    }

    #[test]
    fn of_a_reply_only_the_enhanced_code_is_shown() {
        assert_eq!(enhanced_code("5.7.139 no passwords for ops@example.org"), Some("5.7.139"));
        for text in ["", "secret 5.7.1", "5.7.secret", "5.7", "10.0.1", "5.7.1.2"] {
            assert_eq!(enhanced_code(text), None, "{text}");
        }
    }

    #[test]
    fn the_next_address_is_tried_if_one_is_closed_or_silent() {
        let [closed, silent, good] = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let addresses = [&closed, &silent, &good].map(|listener| listener.local_addr().unwrap());
        drop(closed);
        let server = std::thread::spawn(move || {
            let (mut stream, _) = good.accept().unwrap();
            stream.write_all(b"220 here\r\n").unwrap();
            let hello = BufReader::new(&stream).lines().next().unwrap().unwrap();
            stream.write_all(b"250 here\r\n").unwrap();
            hello
        });
        let relay = Relay { host: String::new(), port: 0, security: Security::None, credentials: None };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        assert_eq!(runtime.block_on(relay.connect_to_any(&addresses, "s1")).err(), None);
        assert_eq!(server.join().unwrap(), "EHLO [127.0.0.1]");
    }
}
