//! Targets that are reached over HTTP.

use std::sync::Arc;
use std::time::Duration;

use apelora_api::{NewTarget, TargetKind};
use apelora_http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue, USER_AGENT};
use apelora_http::{
    Answer, ConnectionLimits, Dial, Endpoint, HttpError, Method, Network, Peer, Request, Trust, Tunnel,
};
use apelora_notify::{Failure, FailureKind};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::address::Address;
use crate::destination::{ATTEMPT_TIMEOUT, Accepted, Attempt, InvalidTarget, invalid, timed_out, transient};
use crate::formats::{self, Format};
use crate::heartbeat;
use crate::pagerduty::PagerDuty;

/// An answer with a larger body yields its status, but not its `Retry-After`. So any error page must fit.
const LIMITS: ConnectionLimits = ConnectionLimits { connect: ATTEMPT_TIMEOUT, head: 64 << 10, body: 4 << 20 };
const AGENT: &str = concat!("apelora/", env!("CARGO_PKG_VERSION"));
/// Discord asks for this form.
const DISCORD_AGENT: &str = concat!("DiscordBot (apelora, ", env!("CARGO_PKG_VERSION"), ")");

const EXPOSED_ADDRESS: &str = "its token or password would cross the network in clear text; write https, or set \
                               plain_http to 1 on the Apelora server if the network is trusted";
const EXPOSED_PROXY: &str = "its password would cross the network in clear text; set plain_http to 1 on the Apelora \
                             server if the network is trusted";

/// A checked target that is reached over HTTP.
pub(crate) struct Webhook {
    peer: Peer,
    path: String,
    authorization: Option<HeaderValue>,
    format: Format,
    /// The setting whose secret crosses a network in clear text, if any.
    pub(crate) exposure: Option<InvalidTarget>,
}

impl Webhook {
    pub(crate) fn new(target: &NewTarget, address: Address, format: Format) -> Result<Self, InvalidTarget> {
        let endpoint = address.endpoint().map_err(invalid("address"))?;
        if !target.to.is_empty() || target.from.is_some() {
            let field = if target.to.is_empty() { "from" } else { "to" };
            return Err(invalid(field)("only email has a sender and recipients; leave it out"));
        }
        let tunnel = target.proxy.as_deref().map(|proxy| tunnel(proxy, &endpoint));
        let tunnel = tunnel.transpose().map_err(invalid("proxy"))?;
        let mut authorization = basic(&address);
        if let (Some(token), Format::Ntfy { .. } | Format::Heartbeat) = (target.secret.as_deref(), &format) {
            if authorization.is_some() {
                return Err(invalid("secret")("give either a token or a user in the address, not both"));
            }
            authorization = sensitive(&format!("Bearer {token}"));
        }
        // A signing key is never sent. The other formats have a token in their path or body.
        let is_path_public = matches!(format, Format::Ntfy { .. } | Format::Signed(_));
        let sends_secret = authorization.is_some() || !is_path_public || address.path.contains('?');
        let exposure = match &tunnel {
            Some(Tunnel { proxy, authorization: Some(_) }) if proxy.is_plain_network() => {
                Some(invalid("proxy")(EXPOSED_PROXY))
            }
            _ => (sends_secret && endpoint.is_plain_network()).then(|| invalid("address")(EXPOSED_ADDRESS)),
        };
        let dial: Arc<dyn Dial> = match tunnel {
            Some(tunnel) => Arc::new(tunnel),
            None => Arc::new(Network),
        };
        let peer = Peer { dial, endpoint, trust: Trust::SystemRoots, identity: None, limits: LIMITS };
        Ok(Self { peer, path: address.path, authorization, format, exposure })
    }

    /// Sends the message's next request.
    pub(crate) async fn send(&self, attempt: Attempt<'_>) -> Result<Accepted, Failure> {
        let Some(message) = attempt.message.filter(|_| !matches!(self.format, Format::Heartbeat)) else {
            return self.send_body(None, attempt).await.map(Accepted::whole);
        };
        let bodies = self.format.bodies(message, attempt.now, attempt.host);
        let Some(body) = bodies.get(message.requests_done) else {
            return Ok(Accepted::whole("nothing to send".to_owned()));
        };
        let answer = self.send_body(Some(&body.to_string()), attempt).await?;
        Ok(Accepted { answer, is_complete: message.requests_done + 1 == bodies.len() })
    }

    async fn send_body(&self, body: Option<&str>, attempt: Attempt<'_>) -> Result<String, Failure> {
        let is_heartbeat = matches!(self.format, Format::Heartbeat);
        let mut method = Method::Post;
        let mut answer = self.exchange(method, body, attempt).await;
        let status = answer.as_ref().map_or_else(HttpError::status, |answer| Some(answer.status));
        if is_heartbeat && status.is_some_and(heartbeat::wants_get) {
            method = Method::Get;
            answer = self.exchange(method, body, attempt).await;
        }
        match answer {
            Ok(answer) if answer.status == 400 && matches!(self.format, Format::PagerDuty(_)) => {
                Err(Failure {
                    kind: FailureKind::Invalid,
                    cause: "HTTP 400; check the routing key and its service region".to_owned(),
                })
            }
            Ok(answer) => {
                let accepted = judge(answer.status, answer.retry_after())?;
                if is_heartbeat {
                    heartbeat::check_body(&answer.body, method == Method::Get)?;
                }
                Ok(accepted)
            }
            Err(error) => match (error.status(), error) {
                (Some(status), _) => judge(status, None),
                (None, HttpError::Deadline { .. }) => Err(timed_out(ATTEMPT_TIMEOUT)),
                (None, HttpError::NotSent(cause) | HttpError::MaybeSent { cause, .. }) => {
                    Err(transient(&cause.to_string()))
                }
                (None, error) => Err(transient(&error.to_string())),
            },
        }
    }

    async fn exchange(
        &self,
        method: Method,
        body: Option<&str>,
        attempt: Attempt<'_>,
    ) -> Result<Answer, HttpError> {
        let mut connection = self.peer.connect(attempt.deadline).await?;
        connection.send(self.request(method, body, attempt), attempt.deadline).await
    }

    fn request(&self, method: Method, body: Option<&str>, attempt: Attempt<'_>) -> Request {
        let agent = if matches!(self.format, Format::Discord) { DISCORD_AGENT } else { AGENT };
        let mut request =
            Request::new(method, &self.path).header(USER_AGENT, HeaderValue::from_static(agent));
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization.clone());
        }
        let Some((message, body)) = attempt.message.zip(body) else { return request };
        if let Format::Signed(key) = &self.format {
            for (name, value) in [
                ("webhook-id", message.id.clone()),
                ("webhook-timestamp", attempt.now.to_string()),
                ("webhook-signature", formats::signature(key, &message.id, attempt.now, body)),
            ] {
                if let Ok(value) = HeaderValue::from_str(&value) {
                    request = request.header(HeaderName::from_static(name), value);
                }
            }
        }
        request.header(CONTENT_TYPE, HeaderValue::from_static("application/json")).body(body.to_owned())
    }
}

/// Chooses the format of a target, and adapts `path` to it. Returns `None` for mail, which is no webhook.
pub(crate) fn choose_format(target: &NewTarget, path: &mut String) -> Result<Option<Format>, InvalidTarget> {
    let secret = target.secret.as_deref();
    Ok(Some(match target.kind {
        TargetKind::Pagerduty => Format::PagerDuty(PagerDuty::new(target)?),
        _ if target.dedup_prefix.is_some() => {
            return Err(invalid("dedup_prefix")("only PagerDuty has alerts; leave it out"));
        }
        TargetKind::Mail => return Ok(None),
        TargetKind::Ntfy => Format::Ntfy { topic: take_topic(path).map_err(invalid("address"))? },
        TargetKind::Json => Format::Signed(secret.and_then(formats::signing_key).ok_or_else(|| {
            invalid("secret")(
                "signed JSON needs a key: whsec_ and 24 to 64 bytes in Base64. \
                     `echo whsec_$(openssl rand -base64 32)` makes one",
            )
        })?),
        TargetKind::Heartbeat if target.only_needs_person => {
            return Err(invalid("only_needs_person")("a heartbeat gets no notifications; leave it out"));
        }
        TargetKind::Heartbeat => Format::Heartbeat,
        _ if secret.is_some() => {
            return Err(invalid("secret")(
                "the address of this kind of target is its only secret; leave it out",
            ));
        }
        TargetKind::Discord => {
            // Without this, Discord reports success before it has saved the message.
            if !path.contains("wait=true") {
                *path += if path.contains('?') { "&wait=true" } else { "?wait=true" };
            }
            Format::Discord
        }
        TargetKind::Teams => Format::Teams,
        TargetKind::Slack => Format::Slack,
    }))
}

fn judge(status: u16, retry_after: Option<Duration>) -> Result<String, Failure> {
    let (kind, hint) = match status {
        200..=299 => return Ok(format!("HTTP {status}")),
        300..=399 => (FailureKind::Refused, "; redirects are not followed, so give the final address"),
        400 | 413 | 422 => (FailureKind::Invalid, "; check that the kind of the target fits its address"),
        401 | 403 => (FailureKind::Refused, "; check the address and the token"),
        404 | 410 => (FailureKind::Gone, "; check that the address still exists"),
        408 | 425 | 429 | 500.. => (FailureKind::Transient(retry_after), ""),
        _ => (FailureKind::Refused, ""),
    };
    Err(Failure { kind, cause: format!("HTTP {status}{hint}") })
}

/// Removes the last segment from the path of an ntfy topic, and returns it.
fn take_topic(path: &mut String) -> Result<String, &'static str> {
    let (whole, query) = path.split_at(path.find('?').unwrap_or(path.len()));
    let (root, topic) = whole.trim_end_matches('/').rsplit_once('/').unwrap_or_default();
    let is_topic_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    if !(1..=64).contains(&topic.len()) || !topic.chars().all(is_topic_char) {
        return Err("give https://SERVER/TOPIC; a topic has 1 to 64 letters, digits, - and _");
    }
    let topic = topic.to_owned();
    *path = format!("{root}/{query}");
    Ok(topic)
}

fn tunnel(proxy: &str, target: &Endpoint) -> Result<Tunnel, &'static str> {
    if !matches!(target, Endpoint::Https(_)) {
        return Err("a proxy is used only for an https address");
    }
    let address = Address::parse(proxy)?;
    if address.scheme != "http" || address.path != "/" {
        return Err("give http://HOST:PORT or http://USER:PASSWORD@HOST:PORT");
    }
    Ok(Tunnel { proxy: address.endpoint()?, authorization: basic(&address) })
}

/// Returns the header value for the user and password in an address.
fn basic(address: &Address) -> Option<HeaderValue> {
    let (user, password) = address.login.as_ref()?;
    sensitive(&format!("Basic {}", BASE64.encode(format!("{user}:{}", password.as_deref().unwrap_or("")))))
}

/// Converts a text without control characters to a header value that is never logged.
fn sensitive(text: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_bytes(text.as_bytes()).ok()?;
    value.set_sensitive(true);
    Some(value)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};

    use super::*;
    use crate::Destination;

    #[test]
    fn retry_after_counts_with_a_large_error_page() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("http://{}/", listener.local_addr().unwrap());
        let receiver = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
            let page = "x".repeat(1 << 20);
            let head = format!("HTTP/1.1 429 Busy\r\nRetry-After: 70\r\nContent-Length: {}", page.len());
            write!(stream, "{head}\r\n\r\n{page}")
        });
        let target = serde_json::json!({"name": "t", "kind": "heartbeat", "address": address});
        let destination = Destination::new(&serde_json::from_value(target).unwrap()).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let deadline = tokio::time::Instant::now() + Duration::from_secs(180);
        let outcome =
            runtime.block_on(destination.send(Attempt { message: None, now: 0, host: "h", deadline }));
        assert_eq!(outcome.unwrap_err().kind, FailureKind::Transient(Some(Duration::from_secs(70))));
        receiver.join().unwrap().unwrap();
    }

    /// Calls a heartbeat service that gives these answers in turn. Returns the methods that it has seen.
    fn beat(answers: &'static [(u16, &'static str)]) -> (Result<String, FailureKind>, Vec<String>) {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("http://{}/ping", listener.local_addr().unwrap());
        let service = std::thread::spawn(move || {
            let answer = |(status, body): &(u16, &str)| {
                let (mut stream, _) = listener.accept().unwrap();
                let lines = BufReader::new(&stream).lines().map(Result::unwrap);
                let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len())
                    .unwrap();
                head[0].split(' ').next().unwrap().to_owned()
            };
            answers.iter().map(answer).collect()
        });
        let target = serde_json::json!({"name": "t", "kind": "heartbeat", "address": address});
        let destination = Destination::new(&serde_json::from_value(target).unwrap()).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let deadline = tokio::time::Instant::now() + Duration::from_secs(180);
        let outcome =
            runtime.block_on(destination.send(Attempt { message: None, now: 0, host: "h", deadline }));
        (outcome.map(|accepted| accepted.answer).map_err(|failure| failure.kind), service.join().unwrap())
    }

    #[test]
    fn a_heartbeat_counts_only_if_the_service_knows_it() {
        let (ok, gone) = (Ok("HTTP 200".to_owned()), Err(FailureKind::Gone));
        let (post, both) = (vec!["POST".to_owned()], vec!["POST".to_owned(), "GET".to_owned()]);
        assert_eq!(beat(&[(200, "<p>Thanks")]), (ok.clone(), post.clone()));
        assert_eq!(beat(&[(200, "OK (not found)")]), (gone.clone(), post));
        assert_eq!(beat(&[(404, ""), (200, r#"{"ok":true}"#)]), (ok, both.clone()));
        assert_eq!(beat(&[(404, ""), (404, r#"{"ok":false}"#)]), (gone.clone(), both.clone()));
        assert_eq!(beat(&[(404, ""), (200, "<!DOCTYPE html>")]), (gone, both));
    }

    #[test]
    fn ntfy_is_called_at_its_root() {
        for (path, root) in [("/ops", "/"), ("/ops/", "/"), ("/push/ops?auth=a/b", "/push/?auth=a/b")] {
            let mut path = path.to_owned();
            assert_eq!((take_topic(&mut path).unwrap().as_str(), path.as_str()), ("ops", root));
        }
    }

    #[test]
    fn only_a_2xx_is_a_delivery() {
        use FailureKind::{Gone, Invalid, Refused, Transient};
        let pause = Some(Duration::from_secs(7));
        assert_eq!(judge(204, None).unwrap(), "HTTP 204");
        let kinds = [302, 400, 403, 404, 405, 429, 503].map(|status| judge(status, pause).unwrap_err().kind);
        assert_eq!(kinds, [Refused, Invalid, Refused, Gone, Refused, Transient(pause), Transient(pause)]);
    }
}
