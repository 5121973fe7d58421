//! Macros that declare one test per database engine. The server's tests use this file too.
//!
//! The SQLite test has the function's name. `NAME::on_postgres` and `NAME::on_mariadb` need a database server, so they
//! are ignored by default. `scripts/suites/rust` selects them by these suffixes.
//!
//! The function receives its arguments from the crate's `lab::on_engine`. Call the macros with parentheses, because
//! rustfmt does not format the contents of braces.

/// Declares a test on SQLite, PostgreSQL and MariaDB.
macro_rules! on_every_engine {
    ($($test:tt)*) => {
        on_engines!([sqlite, postgres, mariadb], $($test)*);
    };
}

/// Declares a test on each of the listed engines, in the order `sqlite`, `postgres`, `mariadb`.
///
/// `scripts/suites/mysql` runs every `on_mariadb` test on MySQL too. Use `mariadb_only` for a test that does not apply there.
macro_rules! on_engines {
    ([sqlite $(, $server:ident)*], $(#[$attribute:meta])* async fn $name:ident $parameters:tt $body:block) => {
        $(#[$attribute])*
        async fn $name() {
            crate::lab::on_engine(apelora_store::Engine::Sqlite, $name::run).await;
        }

        on_engines!([$($server),*], $(#[$attribute])* async fn $name $parameters $body);
    };
    ([$($server:ident),*], $(#[$attribute:meta])* async fn $name:ident $parameters:tt $body:block) => {
        mod $name {
            use super::*;

            pub(super) async fn run $parameters $body

            on_engines!(@servers [$($server)*] $(#[$attribute])*);
        }
    };
    (@servers [postgres $($rest:ident)*] $(#[$attribute:meta])*) => {
        $(#[$attribute])*
        #[ignore = "needs a PostgreSQL server; scripts/test rust"]
        async fn on_postgres() {
            crate::lab::on_engine(apelora_store::Engine::Postgres, run).await;
        }

        on_engines!(@servers [$($rest)*] $(#[$attribute])*);
    };
    (@servers [mariadb] $(#[$attribute:meta])*) => {
        $(#[$attribute])*
        #[ignore = "needs a MariaDB server; scripts/test rust"]
        async fn on_mariadb() {
            crate::lab::on_engine(apelora_store::Engine::MariaDb, run).await;
        }
    };
    (@servers [mariadb_only] $(#[$attribute:meta])*) => {
        $(#[$attribute])*
        #[ignore = "needs a MariaDB server; scripts/test rust"]
        async fn on_mariadb_only() {
            crate::lab::on_engine(apelora_store::Engine::MariaDb, run).await;
        }
    };
    (@servers [] $(#[$attribute:meta])*) => {};
}
