//! A reverse proxy that adds typed maintenance to Ironic's API.
//!
//! Requests about maintenance go to Apelora, all others to Ironic. Before Ironic switches, provisions or deletes
//! a node, Apelora decides whether the node's entries allow it. Both services authenticate the caller
//! themselves.

mod flag_changes;
mod gate;
mod node_changes;
mod routing;
mod upstream;

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use apelora_http::{ConnectionLimits, Endpoint, Forwarder, HttpError, Network, Peer, Trust};
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::response::IntoResponse as _;
use axum::routing::get;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::{ACCEPT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER, VIA};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};
use tokio::time::Instant;
use tracing::{error, info, warn};

use crate::auth::{CLIENT_REQUEST, name_client};
use crate::baremetal_route;
use crate::config::{ServerLimits, StartError, TlsFiles};
use crate::listener::{ConnectionInfo, Listener};
use crate::metrics::{self, GatewayMetrics};
use crate::request::BufferedRequest;
use crate::{app, response};
use routing::Destination;
use upstream::{Upstream, remove_identity_headers};

/// Timeout for Ironic's response. It is long because Ironic itself may wait a minute for a conductor, and
/// large bodies take time to transfer.
const IRONIC_TIMEOUT: Duration = Duration::from_secs(600);
/// Timeout for the Apelora server's response. That server may wait for a node reservation or for Keystone.
const APELORA_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for connecting to a service.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an idle connection is kept for reuse. It must be shorter than Ironic's idle timeout of 10 s.
const MAX_IDLE_TIME: Duration = Duration::from_secs(5);
/// How long `/readyz` waits for Ironic.
const READY_TIMEOUT: Duration = Duration::from_secs(2);

/// The header in which the plugin and the gateway name the state that a gated request asks for.
pub(crate) const TARGET_HEADER: HeaderName = HeaderName::from_static("apelora-target");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
/// The `Via` value that the gateway adds to forwarded requests, to detect loops.
const VIA_VALUE: &str = "1.1 apelora-gateway";
const REQUEST_ID: &str = "openstack-request-id";
const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The configuration of a gateway.
#[derive(Debug, Clone)]
pub struct GatewayConfig {
    /// The address to listen on. Port 0 selects any free port.
    pub listen: SocketAddr,
    /// Certificate and key for HTTPS. If `None`, the gateway uses plain HTTP.
    pub tls: Option<TlsFiles>,
    /// The API of Ironic.
    pub ironic: ServiceAddress,
    /// The API of Apelora.
    pub apelora: ServiceAddress,
    /// The certificates to trust when connecting to Ironic and Apelora.
    pub trust: Trust,
    /// Resource limits and timeouts for clients.
    pub limits: ServerLimits,
}

/// The address of a service behind the gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceAddress {
    /// Where to connect.
    pub endpoint: Endpoint,
    /// The path prefix of its API, without a trailing slash.
    pub prefix: String,
}

/// A gateway that is bound to its address but does not accept requests yet.
#[derive(Debug)]
pub struct Gateway {
    listener: Listener,
    limits: ServerLimits,
    services: Arc<Services>,
}

impl Gateway {
    /// Binds the address and reads the certificate. It does not connect to Ironic or Apelora yet.
    ///
    /// # Errors
    /// Fails if the gateway cannot start with `config`. The message names the wrong setting and says what to
    /// do.
    pub fn bind(config: GatewayConfig) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let GatewayConfig { listen, tls, ironic, apelora, trust, limits } = config;
            let listener = Listener::bind(listen, tls.as_ref()).await?;
            let upstream = |service: ServiceAddress, response_timeout| {
                let limits = ConnectionLimits { connect: CONNECT_TIMEOUT, head: 0, body: 0 };
                let peer = Peer {
                    dial: Arc::new(Network),
                    endpoint: service.endpoint,
                    trust: trust.clone(),
                    identity: None,
                    limits,
                };
                Upstream {
                    forwarder: Forwarder::new(peer, MAX_IDLE_TIME),
                    prefix: service.prefix,
                    response_timeout,
                }
            };
            let services = Arc::new(Services {
                ironic: upstream(ironic, IRONIC_TIMEOUT),
                apelora: upstream(apelora, APELORA_TIMEOUT),
                metrics: GatewayMetrics::new(),
                scheme: HeaderValue::from_static(listener.scheme()),
                body_timeout: limits.body_timeout,
            });
            Ok(Self { listener, limits, services })
        })
    }

    /// Returns the address that the gateway listens on.
    pub fn address(&self) -> SocketAddr {
        self.listener.address
    }

    /// Forwards requests until `shutdown` completes, then waits up to `stop_timeout` for those in progress.
    pub async fn serve(self, shutdown: impl Future<Output = ()> + Send) {
        self.serve_boxed(Box::pin(shutdown)).await;
    }

    /// Has no type parameter and boxes its future, so that it is compiled here and not in the caller's crate.
    fn serve_boxed(self, shutdown: BoxFuture<'_, ()>) -> BoxFuture<'_, ()> {
        Box::pin(self.serve_until(shutdown))
    }

    async fn serve_until(self, shutdown: BoxFuture<'_, ()>) {
        let Self { listener, limits, services } = self;
        let (address, ironic, apelora) = (listener.address, services.ironic.url(), services.apelora.url());
        info!(%address, ironic, apelora, "passing requests on");
        let router = Router::new()
            .route("/healthz", get(|| async { (StatusCode::OK, "ok\n") }))
            .route("/readyz", get(ready))
            .route("/metrics", get(metrics_page))
            .fallback(forward)
            .with_state(services);
        listener.serve(router, &limits, shutdown).await;
        info!(%address, "stopped");
    }
}

/// The services behind the gateway.
#[derive(Debug)]
struct Services {
    ironic: Upstream,
    apelora: Upstream,
    metrics: GatewayMetrics,
    /// The URL scheme that clients use to reach the gateway: `http` or `https`.
    scheme: HeaderValue,
    body_timeout: Duration,
}

/// An error response, which ends the handling of a request.
type ErrorResponse = Box<Response<Body>>;

/// The result of forwarding a request. Both `Ok` and `Err` hold a response for the client.
type GatewayResult = Result<Response<Body>, ErrorResponse>;

/// Forwards a request, then logs and counts it.
async fn forward(State(services): State<Arc<Services>>, mut request: Request<Body>) -> Response<Body> {
    let started_at = Instant::now();
    let method = request.method().clone();
    let is_own_via = |via: &HeaderValue| via.to_str().is_ok_and(|via| via.contains(VIA_VALUE));
    if request.headers().get_all(VIA).iter().any(is_own_via) {
        error!("gateway_ironic_url leads back to this gateway; give the address of Ironic itself");
        let text = "The gateway's address of Ironic leads back to the gateway.";
        return *error_response(StatusCode::LOOP_DETECTED, text);
    }
    request.headers_mut().append(VIA, HeaderValue::from_static(VIA_VALUE));
    remove_identity_headers(request.headers_mut());
    request.headers_mut().entry(FORWARDED_PROTO).or_insert_with(|| services.scheme.clone());
    if let Some(peer) = request.extensions().get::<ConnectionInfo>().map(|connection| connection.peer) {
        name_client(request.headers_mut(), peer);
    }
    let destination = routing::route(&method, request.uri().path());
    if destination != Destination::Ironic {
        // Ironic would match access rules against this path, and Apelora must do the same.
        let claim = format!("{method} {}{}", services.ironic.prefix, request.uri().path());
        if let Ok(claim) = HeaderValue::try_from(claim) {
            request.headers_mut().insert(CLIENT_REQUEST, claim);
        }
    }
    let route = match destination {
        Destination::Ironic => "ironic",
        Destination::Apelora(_) => "apelora",
        Destination::Node(_) => "node",
        Destination::Gate(_) | Destination::Change(_) => "gate",
        Destination::Reject => "none",
    };
    let in_flight = services.metrics.http.track_request();
    let response = match destination {
        Destination::Ironic => services.send_to_ironic(request).await,
        Destination::Reject if baremetal_route::is_malformed(request.uri().path()) => {
            Err(error_response(StatusCode::BAD_REQUEST, baremetal_route::MALFORMED))
        }
        Destination::Reject => Err(error_response(
            StatusCode::NOT_FOUND,
            "This path is not part of the API. Maintenance is at /v1/nodes/{node}/maintenance.",
        )),
        Destination::Gate(gated) => {
            let (parts, body) = request.into_parts();
            services.gated(parts, body, gated).await
        }
        Destination::Change(change) => {
            let own = Arc::clone(&services);
            services
                .handle_buffered(request, |client| async move { own.change(&client, &change).await })
                .await
        }
        Destination::Apelora(path) => {
            let own = Arc::clone(&services);
            services
                .handle_buffered(request, |client| async move { own.maintenance(&client, &path).await })
                .await
        }
        Destination::Node(node) => {
            let own = Arc::clone(&services);
            let handle = |client: BufferedRequest| async move {
                match client.method {
                    Method::DELETE => own.delete_node(&client, node).await,
                    _ => own.patch_node(&client, node).await,
                }
            };
            services.handle_buffered(request, handle).await
        }
    };
    drop(in_flight);
    let response = response.unwrap_or_else(|refusal| *refusal);
    let (status, elapsed) = (response.status(), started_at.elapsed());
    services.metrics.http.record_response(Cow::Borrowed(route), &method, status, elapsed);
    info!(
        id = response.headers().get(REQUEST_ID).and_then(|id| id.to_str().ok()).unwrap_or_default(),
        %method,
        route,
        status = status.as_u16(),
        ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
        "answered"
    );
    response
}

impl Services {
    /// Reads the whole request body, then passes the request to `handle`.
    async fn handle_buffered<F>(
        &self,
        request: Request<Body>,
        handle: impl FnOnce(BufferedRequest) -> F,
    ) -> GatewayResult
    where
        F: Future<Output = GatewayResult> + Send + 'static,
    {
        let (parts, body) = request.into_parts();
        let deadline = Instant::now() + self.body_timeout;
        let request = BufferedRequest::read(parts, body, deadline)
            .await
            .map_err(|error| error_response(error.status(), error.text().unwrap_or_default()))?;
        // A separate task completes even if the client disconnects. Otherwise the change might be made in
        // only one of the two services.
        tokio::spawn(handle(request)).await.unwrap_or_else(|failed| {
            error!(%failed, "the gateway failed to answer a request");
            Err(error_response(
                StatusCode::INTERNAL_SERVER_ERROR,
                "The gateway failed to answer this request.",
            ))
        })
    }

    /// Forwards a maintenance request to Apelora.
    ///
    /// If Apelora cannot handle it, Ironic gets a request that sets the flag, or clears one that is not set.
    async fn maintenance(&self, request: &BufferedRequest, path: &str) -> GatewayResult {
        let query = request.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let forwarded = with_path(request, &format!("{path}{query}"))?;
        if request.method == Method::PUT {
            return match self.change_flag(forwarded).await {
                Err(_) => self.set_flag_in_ironic(request).await,
                answer => answer,
            };
        }
        let Some(node) = routing::node_of_flag(path).filter(|_| request.method == Method::DELETE) else {
            return self.send_to_apelora(forwarded).await;
        };
        let error = match self.change_flag(forwarded).await {
            Err(error) => error,
            answer => return answer,
        };
        if !self.read_node(request, &node).await.is_ok_and(|node| !node.maintenance) {
            return Err(error);
        }
        self.send_to_ironic(with_path(request, &request.uri.to_string())?).await
    }

    /// Sends Apelora a request that Ironic could handle too.
    ///
    /// # Errors
    /// Fails if Apelora is unavailable, or refuses the credentials, which Ironic may accept.
    async fn change_flag(&self, request: Request<Body>) -> GatewayResult {
        let response = self.send_to_apelora(request).await?;
        if response.status() == StatusCode::UNAUTHORIZED { Err(Box::new(response)) } else { Ok(response) }
    }

    /// Fallback for when Apelora does not respond: asks Ironic to set the maintenance flag.
    ///
    /// This is safe, because setting the flag can only take the node out of service.
    async fn set_flag_in_ironic(&self, request: &BufferedRequest) -> GatewayResult {
        warn!(
            path = request.uri.path(),
            "Ironic sets maintenance itself, because Apelora does not answer or refuses the credentials"
        );
        self.send_to_ironic(with_path(request, &request.uri.to_string())?).await
    }

    /// Sends a request to Ironic.
    async fn send_to_ironic(&self, request: Request<Body>) -> GatewayResult {
        self.ironic.send(request).await.map_err(|error| {
            self.metrics.unanswered.inc("ironic");
            warn!(why = %error, "Ironic does not answer");
            match error {
                HttpError::Deadline { sent: true, .. } => error_response(
                    StatusCode::GATEWAY_TIMEOUT,
                    "Ironic did not answer in time. It may still carry out the request.",
                ),
                error if error.may_have_been_sent() => error_response(
                    StatusCode::BAD_GATEWAY,
                    "The connection to Ironic broke. It may have carried out the request.",
                ),
                _ => unavailable("Ironic does not answer. Nothing was changed. Try again later."),
            }
        })
    }

    /// Sends a request to Apelora.
    ///
    /// # Errors
    /// Fails only if Apelora is unavailable: there is no response, or its status is 5xx.
    async fn send_to_apelora(&self, request: Request<Body>) -> GatewayResult {
        let is_write = !request.method().is_safe();
        let (reason, refusal) = match self.apelora.send(request).await {
            // These answers come from a proxy between gateway and Apelora.
            Ok(response)
                if [StatusCode::BAD_GATEWAY, StatusCode::GATEWAY_TIMEOUT].contains(&response.status()) =>
            {
                (format!("a proxy answered {}", response.status()), apelora_unavailable(is_write))
            }
            // Keep Apelora's own error message, which says whether anything was changed.
            Ok(response) if response.status().is_server_error() => {
                (format!("it answered {}", response.status()), Box::new(response))
            }
            Ok(response) => return Ok(response),
            Err(error) => (error.to_string(), apelora_unavailable(is_write && error.may_have_been_sent())),
        };
        self.metrics.unanswered.inc("apelora");
        warn!(why = reason, "Apelora does not answer");
        Err(refusal)
    }
}

/// Copies the client's request, with `path` as its path and query. An invalid `path` gives a 400.
fn with_path(client: &BufferedRequest, path: &str) -> Result<Request<Body>, ErrorResponse> {
    let uri =
        Uri::try_from(path).map_err(|_| error_response(StatusCode::BAD_REQUEST, "The path is not valid."))?;
    let mut request = Request::new(Body::from(client.body().clone()));
    *request.method_mut() = client.method.clone();
    *request.uri_mut() = uri;
    *request.headers_mut() = client.headers.clone();
    Ok(request)
}

/// Returns a request with the client's headers and `body` as its JSON content.
///
/// The client's `Content-Type` is replaced, because its charset could make the receiving service decode the
/// body differently than the gateway did.
fn with_json(
    client: &BufferedRequest,
    method: Method,
    path: &str,
    body: impl Into<Bytes>,
) -> Result<Request<Body>, ErrorResponse> {
    let body = body.into();
    let mut request = with_path(client, path)?;
    *request.method_mut() = method;
    request.headers_mut().remove(CONTENT_LENGTH);
    request.headers_mut().remove(CONTENT_TYPE);
    // Ask for an uncompressed response, because the gateway may have to parse it.
    request.headers_mut().remove(ACCEPT_ENCODING);
    if !body.is_empty() {
        request.headers_mut().insert(CONTENT_TYPE, JSON);
    }
    *request.body_mut() = Body::from(body);
    Ok(request)
}

/// Creates an error in Ironic's format.
fn error_response(status: StatusCode, text: &str) -> ErrorResponse {
    let mut response = Response::new(Body::from(response::resource_body(status, text)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    Box::new(response)
}

/// Builds a 503 with `Retry-After`, for a request that changed nothing.
fn unavailable(text: &str) -> ErrorResponse {
    let mut response = error_response(StatusCode::SERVICE_UNAVAILABLE, text);
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(app::RETRY_AFTER));
    response
}

/// Creates the 503 returned when Apelora is unavailable.
///
/// `may_have_been_applied` is true if Apelora may have received and executed the request.
fn apelora_unavailable(may_have_been_applied: bool) -> ErrorResponse {
    if may_have_been_applied {
        return error_response(
            StatusCode::SERVICE_UNAVAILABLE,
            "Apelora, which manages node maintenance, did not answer. The change may have been made: read the node \
             before you try again.",
        );
    }
    unavailable(
        "Apelora, which manages node maintenance, does not answer. Maintenance was not changed. Try again later.",
    )
}

/// Handles `/readyz`. The gateway is ready if Ironic responds.
async fn ready(State(services): State<Arc<Services>>) -> Response<Body> {
    let probe = services.ironic.send(Request::new(Body::empty()));
    match tokio::time::timeout(READY_TIMEOUT, probe).await {
        Ok(Ok(response)) if !response.status().is_server_error() => (StatusCode::OK, "ok\n").into_response(),
        _ => (StatusCode::SERVICE_UNAVAILABLE, [(RETRY_AFTER, "2")], "Ironic does not answer\n")
            .into_response(),
    }
}

async fn metrics_page(State(services): State<Arc<Services>>) -> Response<Body> {
    ([(CONTENT_TYPE, metrics::CONTENT_TYPE)], services.metrics.text()).into_response()
}
