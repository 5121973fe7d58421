//! Authentication methods.

use apelora_http::header::{AUTHORIZATION, HeaderName, HeaderValue};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use secrecy::{ExposeSecret as _, SecretString};
use zeroize::Zeroizing;

use crate::ClientError;

const X_AUTH_TOKEN: HeaderName = HeaderName::from_static("x-auth-token");

/// Who a client is, in the words of an entry's `asserted_by` and `asserted_by_project`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Account {
    /// The user's id in Keystone, or else the user's name.
    pub user: String,
    /// The project's id. It is empty if there is none.
    pub project: String,
}

/// How the client authenticates.
#[derive(Debug, Clone, Default)]
pub enum Auth {
    /// Without authentication, for a server that does not require it.
    #[default]
    None,
    /// Sends the user name and password with each request.
    HttpBasic {
        /// The user name.
        user: String,
        /// The password.
        password: SecretString,
    },
    /// With an existing Keystone token.
    Token(SecretString),
    /// By logging in to Keystone.
    Keystone(Box<Login>),
}

/// The parameters for logging in to Keystone (`POST /v3/auth/tokens`).
#[derive(Debug, Clone)]
pub struct Login {
    /// Keystone's URL, with or without `/v3`.
    pub url: String,
    /// The credentials.
    pub credentials: LoginCredentials,
    /// The scope of the token.
    pub scope: RequestedScope,
    /// The endpoint interface to pick from Keystone's catalogue when no endpoint is configured.
    pub interface: EndpointInterface,
    /// The region in the catalogue. `None` uses the first region that has the service.
    pub region: Option<String>,
}

/// The credentials for Keystone.
#[derive(Debug, Clone)]
pub enum LoginCredentials {
    /// A user with a password.
    Password {
        /// The user.
        user: IdOrName,
        /// The password.
        password: SecretString,
    },
    /// An existing token, to be exchanged for a token with a different scope.
    Token(SecretString),
    /// An application credential, which belongs to a project.
    ApplicationCredential {
        /// The credential's id.
        id: String,
        /// The credential's secret.
        secret: SecretString,
    },
    /// An application credential, by the name that its user gave it.
    NamedApplicationCredential {
        /// The user.
        user: IdOrName,
        /// The credential's name.
        name: String,
        /// The credential's secret.
        secret: SecretString,
    },
}

/// A user or project, identified by its id, or by its name and domain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IdOrName {
    /// Identified by id.
    Id(String),
    /// Identified by a name, which is unique only within a domain.
    Name {
        /// The name of the user or project.
        name: String,
        /// The Keystone domain that the name belongs to.
        domain: Domain,
    },
}

/// A Keystone domain: the namespace of user and project names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Domain {
    /// The domain's id.
    Id(String),
    /// The domain's name.
    Name(String),
}

/// The scope of a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestedScope {
    /// A project.
    Project(IdOrName),
    /// The whole deployment (`system: all`).
    System,
    /// No scope is requested. Keystone uses the application credential's project or the user's default
    /// project.
    Implicit,
}

/// Which of a service's endpoints to select from Keystone's catalogue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, strum::EnumString, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum EndpointInterface {
    /// The endpoint for end users.
    #[default]
    Public,
    /// The endpoint for other services.
    Internal,
    /// The endpoint for operators.
    Admin,
}

impl EndpointInterface {
    /// Parses `public`, `internal` and `admin`, and the older `publicURL`, `internalURL` and `adminURL`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        text.strip_suffix("URL").unwrap_or(text).parse().ok()
    }
}

/// Creates the header with a token.
pub(crate) fn token_header(token: &[u8]) -> Result<(HeaderName, HeaderValue), ClientError> {
    let trimmed = token.trim_ascii();
    if trimmed.is_empty() || !trimmed.iter().all(u8::is_ascii_graphic) {
        return Err(ClientError::Setting(
            "the token is empty, or contains spaces or other invalid characters; check OS_TOKEN".to_owned(),
        ));
    }
    Ok((X_AUTH_TOKEN, secret_value(trimmed.to_vec())?))
}

/// Creates the header with user and password (RFC 7617).
pub(crate) fn basic_header(
    user: &str,
    password: &SecretString,
) -> Result<(HeaderName, HeaderValue), ClientError> {
    if user.contains(':') || user.chars().chain(password.expose_secret().chars()).any(char::is_control) {
        return Err(ClientError::Setting(
            "user or password cannot be sent: the user has a colon, or one of them a control character; check OS_USERNAME and \
             OS_PASSWORD"
                .to_owned(),
        ));
    }
    let pair = Zeroizing::new(format!("{user}:{}", password.expose_secret()));
    let encoded = Zeroizing::new(STANDARD.encode(pair.as_bytes()));
    Ok((AUTHORIZATION, secret_value(format!("Basic {}", *encoded).into_bytes())?))
}

/// Creates a sensitive header value, which is hidden from debug output and zeroized on drop.
fn secret_value(bytes: Vec<u8>) -> Result<HeaderValue, ClientError> {
    let mut value =
        HeaderValue::from_maybe_shared(Bytes::from_owner(Zeroizing::new(bytes))).map_err(|_| {
            ClientError::Setting("the credentials contain characters that are invalid in a header".to_owned())
        })?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn basic_is_user_and_password_in_utf_8() {
        let (name, value) = basic_header("admin", &"pä:ss".into()).unwrap();
        assert_eq!((name, value.as_bytes()), (AUTHORIZATION, &b"Basic YWRtaW46cMOkOnNz"[..]));
        assert!(value.is_sensitive());
        for (user, password) in [("a:b", "x"), ("a\n", "x"), ("a", "x\0")] {
            assert!(basic_header(user, &password.into()).is_err(), "{user:?}");
        }
    }

    #[test]
    fn what_can_be_no_token_is_not_sent() {
        assert_eq!(token_header(b" gAAAA \n").unwrap().1.as_bytes(), b"gAAAA");
        for token in [&b""[..], b" ", b"a b", b"a\r\nX: y", "tök".as_bytes()] {
            assert!(token_header(token).is_err());
        }
    }

    #[test]
    fn nothing_secret_is_printed() {
        let login = Login {
            url: "https://keystone".into(),
            credentials: LoginCredentials::Password {
                user: IdOrName::Id("u".into()),
                password: "hunter2".into(),
            },
            scope: RequestedScope::System,
            interface: EndpointInterface::Public,
            region: None,
        };
        for auth in [
            Auth::HttpBasic { user: "a".into(), password: "hunter2".into() },
            Auth::Token("hunter2".into()),
            Auth::Keystone(Box::new(Login {
                credentials: LoginCredentials::Token("hunter2".into()),
                ..login.clone()
            })),
            Auth::Keystone(Box::new(login)),
        ] {
            assert!(!format!("{auth:?}").contains("hunter2"));
        }
    }
}
