//! Splits the URL of a database server so that no part of its password can be printed.
//!
//! An unencoded `/`, `?` or `#` ends the password early. Its pieces are then taken for the host, the database
//! or a parameter, which the driver and the server repeat in their messages. Such a URL is refused here.

use super::tls_parameters::TlsParameters;
use crate::Engine;

/// The parameters that the driver reads, apart from those of TLS.
const POSTGRES_PARAMETERS: &[&str] = &[
    "statement-cache-capacity",
    "host",
    "port",
    "dbname",
    "user",
    "password",
    "application_name",
    "options",
];
const MARIADB_PARAMETERS: &[&str] = &["statement-cache-capacity", "socket", "timezone", "time-zone"];
/// Parameters that tune another program's connections. Apelora always speaks UTF-8, and has its own timeouts.
const OTHER_PROGRAMS_PARAMETERS: &[&str] = &[
    "charset",
    "collation",
    "use_unicode",
    "binary_prefix",
    "connect_timeout",
    "read_timeout",
    "write_timeout",
    "plugin",
];

const UNENCODED: &str = "it has an @ after the host; in a user, password or database name, write / as %2F, \
                         ? as %3F, # as %23 and @ as %40";

/// The part of a URL after `://`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ServerUrl {
    /// With the password, but without unknown parameters, which the driver would log with their values.
    pub(crate) for_driver: String,
    /// User, host, port and database.
    pub(crate) redacted: String,
    /// The positions of the unknown parameters, counted from 1. Even a name may be a piece of a password.
    pub(crate) ignored: Vec<usize>,
}

impl ServerUrl {
    /// Parses `text`. An error repeats no part of it.
    pub(crate) fn parse(engine: Engine, text: &str) -> Result<Self, &'static str> {
        let (text, fragment) = text.split_once('#').unwrap_or((text, ""));
        let (base, query) = text.split_once('?').unwrap_or((text, ""));
        let (authority, path) = base.split_at(base.find('/').unwrap_or(base.len()));
        let (login, host) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (mut known, mut ignored, mut tls) = (Vec::new(), Vec::new(), TlsParameters::default());
        for (position, parameter) in (1..).zip(query.split('&').filter(|parameter| !parameter.is_empty())) {
            match parameter.split_once('=') {
                Some((name, _)) if is_known(engine, name) => known.push(parameter.to_owned()),
                Some((name, value)) if tls.take(engine, name, value) => {}
                Some(("unix_socket", path)) if engine == Engine::MariaDb => {
                    known.push(format!("socket={path}"));
                }
                // The address replaces the host, also for the certificate check and where a local socket exists.
                Some(("hostaddr", address)) if engine == Engine::Postgres => {
                    known.push(format!("host={address}"));
                }
                _ if parameter.contains('@') => return Err(UNENCODED),
                Some((name, _)) if OTHER_PROGRAMS_PARAMETERS.contains(&name) => {}
                // OpenStack-Helm writes this without a value, and SQLAlchemy then drops it.
                None if parameter == "ssl_verify_cert" => {}
                _ => ignored.push(position),
            }
        }
        known.extend(tls.for_driver(engine));
        // The name of a database may have both signs. But it has no slash, and does not look like a parameter.
        if (path.contains('@') && path.matches('/').count() > 1) || fragment.contains('@') {
            return Err(UNENCODED);
        }
        let is_parameter =
            ["&", ";", "pass", "pwd"].iter().any(|part| path.to_ascii_lowercase().contains(part));
        if host.contains('=') || (path.contains('=') && is_parameter) {
            return Err("it has an = in the host or the database name; parameters follow a ?");
        }
        let after_ipv6 =
            host.strip_prefix('[').and_then(|host| host.split_once(']')).map_or(host, |(_, rest)| rest);
        if after_ipv6
            .split_once(':')
            .is_some_and(|(_, port)| !port.is_empty() && port.parse::<u16>().is_err())
        {
            if path.contains('@') {
                return Err(UNENCODED);
            }
            return Err("its port is not a number up to 65535, or the @ after the password is missing");
        }
        let user = login.split(':').next().unwrap_or_default();
        let at = if user.is_empty() { "" } else { "@" };
        let mark = if known.is_empty() { "" } else { "?" };
        Ok(Self {
            for_driver: format!("{base}{mark}{}", known.join("&")),
            // Host and name may still be the pieces of a password, in a URL without a database.
            redacted: if path.contains('@') {
                format!("{user}{at}…")
            } else {
                format!("{user}{at}{host}{path}")
            },
            ignored,
        })
    }
}

/// Percent-encodes the signs that SQLAlchemy allows in a password, which it ends only at the first `@`.
pub(super) fn encode_password(text: &str) -> String {
    let parts = text.split_once('@').and_then(|(login, rest)| Some((login.split_once(':')?, rest)));
    let Some(((user, password), rest)) = parts.filter(|((user, _), _)| !user.contains('/')) else {
        return text.to_owned();
    };
    let password = password.replace('/', "%2F").replace('?', "%3F").replace('#', "%23");
    format!("{user}:{password}@{rest}")
}

fn is_known(engine: Engine, name: &str) -> bool {
    if engine == Engine::Postgres {
        POSTGRES_PARAMETERS.contains(&name)
            || ["options[", "options%5B", "options%5b"].iter().any(|start| name.starts_with(start))
    } else {
        MARIADB_PARAMETERS.contains(&name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_valid_url_reaches_the_driver_unchanged() {
        for (engine, text, redacted) in [
            (Engine::Postgres, "me:a%2Fb@[::1]:5432/x?options[a]=b&sslmode=require", "me@[::1]:5432/x"),
            (Engine::Postgres, "db/x?user=me@site&password=a@b/c?d", "db/x"),
            (Engine::Postgres, "me:pw@db/site=a", "me@db/site=a"),
            (Engine::MariaDb, "me:pw@db:3306/apelora@site", "me@…"),
            (Engine::Postgres, "/x?host=/run/postgresql", "/x"),
            (Engine::Postgres, "me:a@b:c=d@db:/x", "me@db:/x"),
            (Engine::MariaDb, "me@localhost/x?socket=/run/mysqld/mysqld.sock", "me@localhost/x"),
        ] {
            let expected = ServerUrl { for_driver: text.into(), redacted: redacted.into(), ignored: vec![] };
            assert_eq!(ServerUrl::parse(engine, text), Ok(expected));
        }
    }

    #[test]
    fn hostaddr_replaces_the_host() {
        let url = ServerUrl::parse(Engine::Postgres, "me@db/x?hostaddr=192.0.2.1").unwrap();
        assert_eq!((url.for_driver.as_str(), url.ignored), ("me@db/x?host=192.0.2.1", vec![]));
    }

    #[test]
    fn unknown_parameters_do_not_reach_the_driver() {
        let url =
            ServerUrl::parse(Engine::Postgres, "me@db/x?passwd=a&password=b&c&sslmode=require").unwrap();
        assert_eq!(
            (url.for_driver.as_str(), url.ignored),
            ("me@db/x?password=b&sslmode=require", vec![1, 3])
        );
    }

    #[test]
    fn an_authority_is_checked_and_the_name_wherever_ironic_checks_it() {
        for (query, for_driver) in [
            // Kolla-Ansible, metal3, OpenStack-Ansible with and without an authority, OpenStack-Helm, Bifrost.
            ("ssl_ca=/ca", "?sslmode=VERIFY_IDENTITY&ssl-ca=/ca"),
            ("charset=utf8&ssl=on&ssl_ca=/ca", "?sslmode=VERIFY_IDENTITY&ssl-ca=/ca"),
            ("charset=utf8&ssl_verify_cert=true&ssl_ca=/ca", "?sslmode=VERIFY_CA&ssl-ca=/ca"),
            ("charset=utf8&ssl_verify_cert=true", "?sslmode=VERIFY_CA"),
            (
                "ssl_ca=/ca&ssl_key=/k&ssl_cert=/c&ssl_verify_cert",
                "?sslmode=VERIFY_IDENTITY&ssl-ca=/ca&ssl-cert=/c&ssl-key=/k",
            ),
            ("charset=utf8", ""),
            ("ssl_ca=/ca&ssl_check_hostname=False", "?sslmode=VERIFY_CA&ssl-ca=/ca"),
            ("ssl_verify_cert=1&ssl_verify_identity=true", "?sslmode=VERIFY_IDENTITY"),
            ("ssl_verify_cert=false&ssl_ca=/ca", "?sslmode=VERIFY_CA&ssl-ca=/ca"),
            ("ssl_capath=/etc/ssl/certs", "?sslmode=VERIFY_IDENTITY"),
            ("ssl=on", "?sslmode=REQUIRED"),
            ("ssl_disabled=true", "?sslmode=DISABLED"),
            ("unix_socket=/s&plugin=dbcounter", "?socket=/s"),
            ("ssl-ca=/ca", "?sslmode=VERIFY_CA&ssl-ca=/ca"),
            ("ssl-mode=required&ssl-ca=/ca", "?sslmode=VERIFY_CA&ssl-ca=/ca"),
            ("ssl-mode=VERIFY_IDENTITY&ssl-ca=/ca", "?sslmode=VERIFY_IDENTITY&ssl-ca=/ca"),
            ("ssl-mode=DISABLED&ssl-ca=/ca", "?sslmode=DISABLED&ssl-ca=/ca"),
            // The driver refuses it.
            ("ssl-mode=VERIFY&ssl-ca=/ca", "?sslmode=VERIFY&ssl-ca=/ca"),
        ] {
            let url = ServerUrl::parse(Engine::MariaDb, &format!("db/x?{query}")).unwrap();
            assert_eq!((url.for_driver, url.ignored), (format!("db/x{for_driver}"), vec![]), "{query}");
        }
        let url = ServerUrl::parse(Engine::Postgres, "db/x?sslmode=require&sslrootcert=/ca").unwrap();
        assert_eq!(url.for_driver, "db/x?sslmode=verify-ca&ssl-ca=/ca");
    }

    #[test]
    fn no_signs_in_a_password_bring_a_piece_of_it_to_light() {
        let signs = ["", "/", "?", "#", "@", ":", "&", "=", "[", "]", "%", " ", "\\"];
        for engine in [Engine::Postgres, Engine::MariaDb] {
            for (first, second) in signs.iter().flat_map(|first| signs.map(|second| (first, second))) {
                let password = format!("77{first}77{second}77");
                for text in [
                    format!("me:{password}@db/x"),
                    format!("me:{password}@db:1/x?sslmode=require"),
                    format!("me@db/x?password={password}"),
                    format!("me@db/x?passwd={password}"),
                    format!("me@db/x&password={password}"),
                ] {
                    if let Ok(url) = ServerUrl::parse(engine, &text) {
                        assert!(["me@db/x", "me@db:1/x"].contains(&url.redacted.as_str()), "{text}: {url:?}");
                    }
                }
            }
        }
        assert!(ServerUrl::parse(Engine::Postgres, "me:secret/x").is_err());
    }
}
