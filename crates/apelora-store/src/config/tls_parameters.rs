//! The TLS parameters of a database URL, in the driver's spelling or in that of SQLAlchemy and PyMySQL.
//!
//! The driver checks an authority only in a mode that says so. Here, naming an authority is enough.

use crate::Engine;

/// What a connection demands of the server, from least to most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Demand {
    Nothing,
    Encryption,
    Authority,
    Name,
}

impl Demand {
    /// Reads a mode of either engine. Returns `None` for a disabled TLS, and for a word that is no mode.
    fn of_mode(mode: &str) -> Option<Self> {
        match mode.to_ascii_lowercase().as_str() {
            "allow" | "prefer" | "preferred" => Some(Self::Nothing),
            "require" | "required" => Some(Self::Encryption),
            "verify-ca" | "verify_ca" => Some(Self::Authority),
            "verify-full" | "verify_identity" => Some(Self::Name),
            _ => None,
        }
    }

    const fn mode(self, engine: Engine) -> Option<&'static str> {
        match (self, engine) {
            (Self::Nothing, _) => None,
            (Self::Encryption, Engine::Postgres) => Some("require"),
            (Self::Authority, Engine::Postgres) => Some("verify-ca"),
            (Self::Name, Engine::Postgres) => Some("verify-full"),
            (Self::Encryption, _) => Some("REQUIRED"),
            (Self::Authority, _) => Some("VERIFY_CA"),
            (Self::Name, _) => Some("VERIFY_IDENTITY"),
        }
    }
}

/// The TLS parameters that a URL has. Values stay percent-encoded.
#[derive(Debug, Default)]
pub(super) struct TlsParameters<'a> {
    mode: Option<&'a str>,
    authority: Option<&'a str>,
    certificate: Option<&'a str>,
    key: Option<&'a str>,
    /// Whether one of PyMySQL's parameters switches TLS on.
    is_required: bool,
    /// Whether the URL names an authority to PyMySQL, which then checks the server's name by default.
    has_python_authority: bool,
    verify_cert: Option<bool>,
    verify_name: Option<bool>,
}

impl<'a> TlsParameters<'a> {
    /// Notes a parameter. Returns `false` if it is not about TLS.
    pub(super) fn take(&mut self, engine: Engine, name: &str, value: &'a str) -> bool {
        let is_on =
            !["", "0", "f", "false", "n", "no", "none", "off"].contains(&&*value.to_ascii_lowercase());
        let given = Some(value).filter(|value| !value.is_empty());
        match (engine, name) {
            (_, "sslmode" | "ssl-mode") => self.mode = Some(value),
            (_, "ssl-ca")
            | (Engine::Postgres, "sslrootcert" | "ssl-root-cert")
            | (Engine::MariaDb, "sslca") => {
                self.authority = given;
            }
            (_, "sslcert" | "ssl-cert") => self.certificate = given,
            (_, "sslkey" | "ssl-key") => self.key = given,
            (Engine::MariaDb, "ssl_ca") => {
                (self.authority, self.has_python_authority) = (given, given.is_some());
            }
            // The driver cannot read a folder. The system's authorities count instead.
            (Engine::MariaDb, "ssl_capath") => self.has_python_authority |= given.is_some(),
            (Engine::MariaDb, "ssl_cert") => (self.certificate, self.is_required) = (given, given.is_some()),
            (Engine::MariaDb, "ssl_key") => self.key = given,
            (Engine::MariaDb, "ssl" | "ssl_cipher") => self.is_required |= is_on,
            (Engine::MariaDb, "ssl_verify_cert") => self.verify_cert = Some(is_on),
            (Engine::MariaDb, "ssl_verify_identity" | "ssl_check_hostname") => self.verify_name = Some(is_on),
            (Engine::MariaDb, "ssl_disabled") => self.mode = is_on.then_some("DISABLED").or(self.mode),
            _ => return false,
        }
        true
    }

    /// Returns the parameters for the driver, each as `name=value`.
    pub(super) fn for_driver(&self, engine: Engine) -> impl Iterator<Item = String> {
        let mode = match self.mode.map_or(Some(Demand::Nothing), Demand::of_mode) {
            Some(named) if named < self.demand() => self.demand().mode(engine),
            _ => self.mode,
        };
        [("sslmode", mode), ("ssl-ca", self.authority), ("ssl-cert", self.certificate), ("ssl-key", self.key)]
            .into_iter()
            .filter_map(|(name, value)| Some(format!("{name}={}", value?)))
    }

    /// What the parameters other than the mode demand. Source: PyMySQL's `Connection`.
    fn demand(&self) -> Demand {
        // With `ssl_verify_cert`, PyMySQL checks the name only on request.
        if self.verify_name.unwrap_or(self.has_python_authority && self.verify_cert.is_none()) {
            Demand::Name
        } else if self.authority.is_some() || self.has_python_authority || self.verify_cert == Some(true) {
            Demand::Authority
        } else if self.is_required {
            Demand::Encryption
        } else {
            Demand::Nothing
        }
    }
}
