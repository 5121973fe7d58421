//! Binds the server's address and serves requests until shutdown.

mod readiness;

use std::net::SocketAddr;

use std::sync::Arc;
use std::time::Duration;

use apelora_maintenance::json;
use apelora_store::Store;
use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures_util::future::BoxFuture;
use http::StatusCode;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, SERVER};
use tokio::sync::Mutex;
use tracing::{error, info, warn};

use crate::admission::Admission;
use crate::app::App;
use crate::auth::{Authenticator, LoginLimit};
use crate::config::{AuthStrategy, ClockAndIds, ServerConfig, StartError, TlsFiles};
use crate::listener::Listener;
use crate::maintenance_version::Versions;
use crate::metrics::{self, Metrics};
use crate::policy::{Policy, PolicyFiles, PolicyReload};
use crate::public_address::PublicAddress;
use crate::refusals::Repeats;
use crate::request_pipeline::{self, Api};
use crate::ui::OpenPages;
use crate::{baremetal, cluster, messages, openapi, reload, ui};

/// The value of the `Server` header.
const NAME: HeaderValue = HeaderValue::from_static("apelora");

/// A server that is bound to its address but does not accept requests yet.
#[derive(Debug)]
pub struct Server {
    config: ServerConfig,
    listener: Listener,
    api: Arc<Api>,
}

impl Server {
    /// Binds the address and reads the configured files.
    ///
    /// # Errors
    /// Fails if the server cannot start with `config`. The message names the wrong setting and says what to
    /// do.
    pub fn bind(
        config: ServerConfig,
        store: Store,
        clock_and_ids: ClockAndIds,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            config.check()?;
            let authenticator = Authenticator::new(&config.auth, &clock_and_ids)?;
            let policy = Policy::load(config.policy.clone(), authenticator.is_one_trust_domain())
                .map_err(StartError::Policy)?;
            for warning in policy.warnings() {
                warn!(warning, "policy_file");
            }
            let listener = Listener::bind(config.listen, config.tls.as_ref()).await?;
            let admission = Admission::new(&config.limits);
            let api = Arc::new(Api {
                list_admission: admission.quarter(),
                audit_admission: admission.quarter(),
                admission,
                metrics: Metrics::new(store.clone()),
                app: Arc::new(App::new(store, clock_and_ids, &config)),
                authenticator,
                login_limit: LoginLimit::new(config.proxy_headers),
                policy,
                versions: Versions {
                    max: config.max_microversion,
                    typed_maintenance: config.typed_maintenance,
                },
                address: PublicAddress {
                    scheme: listener.scheme(),
                    local: listener.address,
                    public_endpoint: config.public_endpoint.clone(),
                    proxy_headers: config.proxy_headers,
                },
                simulation: config.simulation.clone(),
                body_timeout: config.limits.body_timeout,
                probe_lock: Mutex::new(()),
                refusals: Repeats::default(),
                has_caught_up: config.has_caught_up.clone(),
            });
            Ok(Self { config, listener, api })
        })
    }

    /// Reads the files that a server with these settings needs for its start.
    ///
    /// # Errors
    /// Fails like [`Self::bind`] if the accounts, the policy or the certificate cannot be used.
    pub fn check_files(
        auth: &AuthStrategy,
        policy: PolicyFiles,
        tls: Option<&TlsFiles>,
        clock_and_ids: &ClockAndIds,
    ) -> Result<(), StartError> {
        let authenticator = Authenticator::new(auth, clock_and_ids)?;
        Policy::load(policy, authenticator.is_one_trust_domain()).map_err(StartError::Policy)?;
        tls.map_or(Ok(()), TlsFiles::check).map_err(StartError::Tls)
    }

    /// Returns the address that the server listens on.
    pub fn address(&self) -> SocketAddr {
        self.listener.address
    }

    /// Returns the base URL, for example `http://127.0.0.1:6385`.
    pub fn url(&self) -> String {
        format!("{}://{}", self.listener.scheme(), self.listener.address)
    }

    /// Serves requests until `shutdown` completes, then waits up to `stop_timeout` for those in progress.
    pub async fn serve(self, shutdown: impl Future<Output = ()> + Send) {
        self.serve_boxed(Box::pin(shutdown)).await;
    }

    /// Has no type parameter and boxes its future, so that it is compiled here and not in the caller's crate.
    fn serve_boxed(self, shutdown: BoxFuture<'_, ()>) -> BoxFuture<'_, ()> {
        Box::pin(self.serve_until(shutdown))
    }

    async fn serve_until(self, shutdown: BoxFuture<'_, ()>) {
        let Self { config, listener, api } = self;
        let address = listener.address;
        info!(%address, host = config.host, max_microversion = %config.max_microversion, "serving");
        let open_pages = OpenPages::new();
        let router = router(Arc::clone(&api), Arc::clone(&open_pages));
        let users = api.authenticator.user_file().into_iter();
        let users = users
            .flat_map(|path| [path.to_owned(), path.with_file_name(crate::user_file::HOST_ACCOUNTS)])
            .collect();
        let serving = listener.serve(router, &config.limits, shutdown);
        tokio::select! {
            () = serving => {}
            () = reload::watch("http_basic_user_file", users, config.limits.reload_interval, || api.authenticator.reload()) => {}
            () = watch_policy(Arc::clone(&api), config.limits.reload_interval) => {}
            () = log_in_to_keystone(&api) => {}
            () = open_pages.watch(&api.app) => {}
            () = crate::windows::run(&api.app) => {}
            () = api.app.audit_repeats() => {}
            () = readiness::follow_primary(api.app.store()) => {}
            () = messages::run(&api.app, config.public_endpoint.as_deref()) => {}
        }
        // A request may still be running after its client disconnected.
        if tokio::time::timeout(config.limits.stop_timeout, api.admission.wait_until_idle()).await.is_err() {
            error!("some requests did not finish in time");
        }
        // The log has these rows too, if the database is too slow.
        let _ = tokio::time::timeout(readiness::READY_TIMEOUT, api.app.audit_last_repeats()).await;
        info!(%address, "stopped");
    }
}

/// Logs in to Keystone, if it is configured, and then waits forever.
async fn log_in_to_keystone(api: &Api) {
    if let Some(tokens) = api.authenticator.keystone() {
        tokens.log_in().await;
    }
    std::future::pending::<()>().await;
}

/// Checks the policy files for changes, forever.
async fn watch_policy(api: Arc<Api>, interval: Duration) {
    if !api.policy.has_files() {
        return std::future::pending().await;
    }
    loop {
        tokio::time::sleep(interval).await;
        let blocking_api = Arc::clone(&api);
        // Reading files and compiling rules would block the async threads.
        let outcome = tokio::task::spawn_blocking(move || blocking_api.policy.reload_if_changed()).await;
        match outcome {
            Ok(PolicyReload::Unchanged) => {}
            Ok(PolicyReload::Reloaded(warnings)) => {
                api.metrics.policy_reloaded(true);
                info!(setting = "policy_file", "read again");
                for warning in warnings {
                    warn!(setting = "policy_file", warning);
                }
            }
            Ok(PolicyReload::Invalid(error)) => {
                api.metrics.policy_reloaded(false);
                error!(setting = "policy_file", error, "cannot be used, the previous rules stay in force");
            }
            Err(failure) => error!(%failure, "the policy files could not be checked"),
        }
    }
}

/// Builds the router for the cluster API, the web UI and endpoints such as `/healthz`.
///
/// All other paths go to the Bare Metal API, which has its own path parser.
fn router(api: Arc<Api>, open_pages: Arc<OpenPages>) -> Router {
    let (cluster, document) = cluster::routes().split_for_parts();
    let document = openapi::document(document);
    let service = json::to_string(&api.versions.service()).unwrap_or_default();
    let apis = cluster
        .fallback(baremetal::dispatch)
        .with_state(Arc::clone(&api.app))
        .layer(from_fn_with_state(Arc::clone(&api.app), crate::durability::confirm));
    let pages = ui::routes(&api, open_pages, apis.clone(), &document);
    let apis = apis
        .layer(from_fn_with_state(Arc::clone(&api), request_pipeline::serve))
        .layer(from_fn(ui::redirect_browsers));
    Router::new()
        .route("/healthz", get(|| async { (StatusCode::OK, "ok\n") }))
        .route("/readyz", get(readiness::ready))
        .route("/metrics", get(metrics_page))
        .route("/openapi.json", get(move || async move { json_response(document) }))
        .route("/apelora/v1", get(move || async move { json_response(service) }))
        .with_state(api)
        .merge(apis)
        .merge(pages)
        .layer(from_fn(add_headers))
}

fn json_response(text: impl IntoResponse) -> Response {
    ([(CONTENT_TYPE, "application/json")], text).into_response()
}

/// Middleware that adds the `Server` header, and forbids caches to store responses of the cluster API.
async fn add_headers(request: Request, next: Next) -> Response {
    let is_cluster_api = request.uri().path().starts_with("/apelora/");
    let mut response = next.run(request).await;
    response.headers_mut().insert(SERVER, NAME);
    if is_cluster_api {
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    response
}

async fn metrics_page(State(api): State<Arc<Api>>) -> Response {
    let query = async {
        let _guard = api.probe_lock.lock().await;
        let store = api.app.store();
        let holds_without_flag = store.count_holds_without_flag().await.ok();
        (store.entry_counts().await, api.app.snapshot().await, holds_without_flag)
    };
    let (counts, cluster) = match tokio::time::timeout(readiness::READY_TIMEOUT, query).await {
        Ok((counts, cluster, holds_without_flag)) => {
            if let Some(nodes) = holds_without_flag {
                api.metrics.holds_without_flag.set(i64::try_from(nodes).unwrap_or(i64::MAX));
            }
            if let Err(failure) = &counts {
                error!(?failure, "the entries could not be counted for the metrics");
            }
            if let Err(failure) = &cluster {
                error!(?failure, "the cluster status could not be read for the metrics");
            }
            (counts.ok(), cluster.ok())
        }
        Err(_) => (None, None),
    };
    ([(CONTENT_TYPE, metrics::CONTENT_TYPE)], api.metrics.text(counts, cluster).await).into_response()
}
