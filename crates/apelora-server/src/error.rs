//! Errors of both APIs, with Ironic's messages and its four error formats.
//!
//! Source: tests/data/ironic/README.md section 1.3. An error text names the field and says what to do. It never
//! contains internals such as SQL statements, paths or backtraces.

use apelora_api::ShortRefusal;
use apelora_maintenance::{Denial, RefusedRequest};
use apelora_pages::FieldError;
use http::{HeaderName, StatusCode};

use crate::BadVersion;

/// The header of an error that a node's entries cause. It tells the plugin and the gateway that the error is a
/// decision about the client's request, and no failure of their question.
pub(crate) const GATE_HEADER: HeaderName = HeaderName::from_static("apelora-gate");

/// An error response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ApiError {
    /// An error from a resource handler. The response includes all API version headers.
    ///
    /// Source: tests/data/ironic/README.md section 1.3, shape 1.
    Resource(Refusal),
    /// 409: another service, running on `host`, has reserved the node. Formatted like [`Self::Resource`].
    ///
    /// The server retries the request a few times before it sends this error.
    Reserved { uuid: String, host: String },
    /// An error from the router. The response has no API version headers, and `Accept` selects its text
    /// format.
    ///
    /// Source: tests/data/ironic/README.md section 1.3, shape 2.
    Router {
        status: StatusCode,
        description: String,
        /// The `Allow` header of a 405.
        allow: Option<&'static str>,
    },
    /// 406: the microversion header is invalid or names an unsupported version.
    ///
    /// For the path `/`, the body is formatted like [`Self::Resource`]. For all other paths, it is formatted
    /// like [`Self::Router`].
    Version(BadVersion),
    /// 406: the client does not accept JSON.
    NotAcceptable,
    /// 401 or 400: authentication failed. Source: tests/data/ironic/README.md section 1.3, shape 3.
    Authentication { status: StatusCode, message: String },
    /// 401 in Keystone's format: the request has no valid token. Clients can get a token at `uri`.
    TokenRequired { uri: String },
    /// 503 in Keystone's format: the token could not be validated. `retry_after` is in seconds.
    KeystoneUnavailable { retry_after: u16 },
    /// The request body was refused before parsing (error format 4 in tests/data/ironic/README.md).
    Body { status: StatusCode, message: &'static str },
}

/// The HTTP status and message of an error returned by a handler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) status: StatusCode,
    /// The error message, sent as `faultstring` in the response.
    pub(crate) text: String,
    /// What a page shows instead, if `text` has parts that are meant for programs.
    pub(crate) page_text: Option<String>,
    /// What a command prints instead, sent in a header.
    pub(crate) short: Option<Box<ShortRefusal>>,
    /// The field of a page's form that has caused the error.
    pub(crate) field: Option<Box<FieldError>>,
    /// The `Retry-After` header in seconds.
    pub(crate) retry_after: Option<u16>,
    /// Whether the response has [`GATE_HEADER`].
    pub(crate) is_by_gate: bool,
    /// Whether clients may take it for success, because an earlier request has made the change.
    pub(crate) may_be_repeat: bool,
    /// What the audit trail gets, if a hold has caused the error and the error reaches the caller.
    pub(crate) trace: Option<Box<RefusedRequest>>,
}

/// Ironic's text for requests that need a higher version.
const NOT_IN_VERSION: &str = "Request not acceptable.";

impl Refusal {
    fn new(status: StatusCode, text: String) -> Self {
        Self {
            status,
            text,
            page_text: None,
            short: None,
            field: None,
            retry_after: None,
            is_by_gate: false,
            may_be_repeat: false,
            trace: None,
        }
    }
}

impl ApiError {
    pub(crate) fn resource(status: StatusCode, text: impl Into<String>) -> Self {
        Self::Resource(Refusal::new(status, text.into()))
    }

    /// Creates an error that pages word differently than the API.
    pub(crate) fn reworded(status: StatusCode, text: String, page_text: String) -> Self {
        Self::Resource(Refusal { page_text: Some(page_text), ..Refusal::new(status, text) })
    }

    /// Creates an error that begins with a reason code or a field's name for programs. Pages omit that.
    pub(crate) fn coded(status: StatusCode, code: &str, text: &str) -> Self {
        let field = (status == StatusCode::BAD_REQUEST).then(|| FieldError::new(code, text));
        Self::reworded(status, format!("{code}: {text}"), text.to_owned()).with_field(field)
    }

    /// Names the field of a page's form that has caused the error.
    pub(crate) fn with_field(mut self, field: Option<FieldError>) -> Self {
        if let Self::Resource(refusal) = &mut self {
            refusal.field = field.map(Box::new);
        }
        self
    }

    /// Creates a 409 whose text begins with a reason code. Pages omit the code, and commands print it last.
    pub(crate) fn coded_conflict(code: &str, short: ShortRefusal) -> Self {
        Self::coded(StatusCode::CONFLICT, code, &short.in_one_line("")).shortened(short.with_code(code))
    }

    /// Creates an error whose text is its short form.
    pub(crate) fn short(status: StatusCode, short: ShortRefusal) -> Self {
        Self::resource(status, short.in_one_line("")).shortened(short)
    }

    /// Adds the form that a command prints instead of the text.
    pub(crate) fn shortened(mut self, short: ShortRefusal) -> Self {
        if let Self::Resource(refusal) = &mut self {
            refusal.short = (short != ShortRefusal::default()).then(|| Box::new(short));
        }
        self
    }

    /// Marks the error with [`GATE_HEADER`].
    pub(crate) fn by_gate(mut self) -> Self {
        if let Self::Resource(refusal) = &mut self {
            refusal.is_by_gate = true;
        }
        self
    }

    /// Marks the error as caused by a hold.
    pub(crate) fn traced(mut self, request: RefusedRequest) -> Self {
        if let Self::Resource(refusal) = &mut self {
            refusal.trace = Some(Box::new(request));
        }
        self
    }

    /// Creates a 400 Bad Request error.
    pub(crate) fn bad_request(text: impl Into<String>) -> Self {
        Self::resource(StatusCode::BAD_REQUEST, text)
    }

    /// Creates a 403 Forbidden error.
    pub(crate) fn forbidden(text: impl Into<String>) -> Self {
        Self::resource(StatusCode::FORBIDDEN, text)
    }

    /// Creates a 404 Not Found error.
    pub(crate) fn not_found(text: impl Into<String>) -> Self {
        Self::resource(StatusCode::NOT_FOUND, text)
    }

    /// Creates a 409 Conflict error.
    pub(crate) fn conflict(text: impl Into<String>) -> Self {
        Self::resource(StatusCode::CONFLICT, text)
    }

    /// Creates the 404 for an unknown node. The message quotes the name or UUID that the client sent.
    pub(crate) fn node_not_found(ident: &str) -> Self {
        Self::not_found(format!("Node {ident} could not be found."))
    }

    /// 404 for a resource that the negotiated version does not have.
    pub(crate) fn resource_not_found() -> Self {
        Self::not_found("Resource could not be found.")
    }

    /// Creates the 406 error for a feature that needs a higher API version.
    pub(crate) fn version_too_low() -> Self {
        Self::resource(StatusCode::NOT_ACCEPTABLE, NOT_IN_VERSION)
    }

    /// Creates a 406 whose message states the minimum API version for the requested feature.
    pub(crate) fn needs_version(since: crate::Microversion) -> Self {
        let text = format!("{NOT_IN_VERSION} The minimal required API version should be {since}");
        Self::resource(StatusCode::NOT_ACCEPTABLE, text)
    }

    /// Creates a [`Self::Router`] error without an `Allow` header.
    pub(crate) fn router(status: StatusCode, description: String) -> Self {
        Self::Router { status, description, allow: None }
    }

    /// Creates the 404 error for a path that matches no route.
    pub(crate) fn route_not_found() -> Self {
        Self::router(StatusCode::NOT_FOUND, String::new())
    }

    /// Creates a 405 error. `allow` lists the methods that the path supports.
    pub(crate) fn method_not_allowed(allow: &'static str) -> Self {
        Self::Router {
            status: StatusCode::METHOD_NOT_ALLOWED,
            description: String::new(),
            allow: Some(allow),
        }
    }

    /// 503: nothing was changed, and a retry is safe.
    pub(crate) fn unavailable(text: impl Into<String>, retry_after: u16) -> Self {
        Self::retry_later(StatusCode::SERVICE_UNAVAILABLE, text, retry_after)
    }

    /// Creates an error that tells the client to retry after `seconds`.
    pub(crate) fn retry_later(status: StatusCode, text: impl Into<String>, seconds: u16) -> Self {
        Self::Resource(Refusal { retry_after: Some(seconds), ..Refusal::new(status, text.into()) })
    }

    /// Creates the 500 for an internal fault. Only the log has the details.
    pub(crate) fn internal() -> Self {
        Self::resource(
            StatusCode::INTERNAL_SERVER_ERROR,
            "The service failed to answer this request. Search its log for the request id.",
        )
    }

    /// Returns the explanation for people, if there is one.
    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            Self::Resource(refusal) => Some(&refusal.text),
            Self::Router { description, .. } => Some(description.as_str()).filter(|text| !text.is_empty()),
            Self::Body { message, .. } => Some(message),
            _ => None,
        }
    }

    /// Returns the field of a page's form that has caused the error.
    pub(crate) fn field(&self) -> Option<&FieldError> {
        if let Self::Resource(refusal) = self { refusal.field.as_deref() } else { None }
    }

    /// Returns the HTTP status.
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::Resource(refusal) => refusal.status,
            Self::Router { status, .. } | Self::Authentication { status, .. } | Self::Body { status, .. } => {
                *status
            }
            Self::TokenRequired { .. } => StatusCode::UNAUTHORIZED,
            Self::KeystoneUnavailable { .. } => StatusCode::SERVICE_UNAVAILABLE,
            Self::Version(_) | Self::NotAcceptable => StatusCode::NOT_ACCEPTABLE,
            Self::Reserved { .. } => StatusCode::CONFLICT,
        }
    }
}

impl From<FieldError> for ApiError {
    fn from(FieldError { field, problem }: FieldError) -> Self {
        Self::coded(StatusCode::BAD_REQUEST, &field, &problem)
    }
}

impl From<Denial> for ApiError {
    fn from(denial: Denial) -> Self {
        let status = match &denial {
            Denial::UnknownType(_)
            | Denial::ReservedType(_)
            | Denial::BadText { .. }
            | Denial::BadField(_) => StatusCode::BAD_REQUEST,
            Denial::SystemOnly(_)
            | Denial::ReferenceNeedsSystemScope
            | Denial::NoAuthority
            | Denial::WindowOfAnother(_)
            | Denial::Blocked(_) => StatusCode::FORBIDDEN,
            Denial::NoSuchEntry(_) => StatusCode::NOT_FOUND,
            Denial::Duplicate { .. } => StatusCode::CONFLICT,
        };
        let may_be_repeat = matches!(denial, Denial::NoSuchEntry(_) | Denial::Duplicate { .. });
        let page_text = apelora_pages::denial_text(&denial);
        Self::Resource(Refusal { page_text, may_be_repeat, ..Refusal::new(status, denial.to_string()) })
            .with_field(apelora_pages::denial_field(&denial))
    }
}
