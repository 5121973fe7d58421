//! Injects faults at each step of a power-off, using two real workers, one database and a simulated site.
//!
//! Run these tests with `scripts/test worker`. They need PostgreSQL and MariaDB, and each takes a minute or
//! two, mostly idle. `APELORA_FAILURES_TIMES` sets how often each scenario runs.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "what they print is how each course went")]

pub(crate) mod database;
mod fixture;
mod forms;
mod outcome;
pub(crate) mod process;

mod scenario;
mod secrets;
mod stalls;
mod upgraded;

use apelora_store::Engine;

use scenario::{Fault, Step};

/// Runs an async test to completion. One runtime thread is enough, because these tests mostly wait.
fn block_on(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap()
        .block_on(test);
}

fn run_scenarios(engine: Engine, fault: Fault, step: Step) {
    let times = database::environment("APELORA_FAILURES_TIMES");
    let times: u32 = times.map_or(1, |times| times.parse().expect("APELORA_FAILURES_TIMES is a number"));
    let failed = std::thread::scope(|scope| {
        let runs: Vec<_> = (0..times)
            .map(|number| scope.spawn(move || block_on(scenario::run(engine, fault, step, number))))
            .collect();
        runs.into_iter().map(|run| u32::from(run.join().is_err())).sum::<u32>()
    });
    assert_eq!(failed, 0, "of {times} courses so many failed; above is what each says");
}

/// Generates a test for each power-off step on each database engine.
macro_rules! at_each_step {
    ($($name:ident: $fault:ident at $step:ident;)*) => {$(
        mod $name {
            use super::{Engine, Fault, Step, run_scenarios};

            #[test]
            #[ignore = "slow: waits for real timeouts; scripts/test worker"]
            fn sqlite() {
                run_scenarios(Engine::Sqlite, Fault::$fault, Step::$step);
            }

            #[test]
            #[ignore = "needs a PostgreSQL server; scripts/test worker"]
            fn postgres() {
                run_scenarios(Engine::Postgres, Fault::$fault, Step::$step);
            }

            #[test]
            #[ignore = "needs a MariaDB server; scripts/test worker"]
            fn mariadb() {
                run_scenarios(Engine::MariaDb, Fault::$fault, Step::$step);
            }
        }
    )*};
}

at_each_step! {
    killed_in_the_grace: Kill at Grace;
    killed_after_the_intent: Kill at Intent;
    killed_in_the_open_conversation: Kill at Open;
    killed_after_the_permit: Kill at Permit;
    killed_after_the_send: Kill at Sent;
    killed_between_two_readings: Kill at Off;
    killed_before_the_final: Kill at Final;
    killed_in_the_recovery: Kill at Recovery;

    stopped_in_the_grace: Stop at Grace;
    stopped_after_the_intent: Stop at Intent;
    stopped_in_the_open_conversation: Stop at Open;
    stopped_after_the_permit: Stop at Permit;
    stopped_after_the_send: Stop at Sent;
    stopped_between_two_readings: Stop at Off;
    stopped_before_the_final: Stop at Final;
    stopped_in_the_recovery: Stop at Recovery;

    database_away_in_the_grace: Cut at Grace;
    database_away_after_the_intent: Cut at Intent;
    database_away_in_the_open_conversation: Cut at Open;
    database_away_after_the_permit: Cut at Permit;
    database_away_after_the_send: Cut at Sent;
    database_away_between_two_readings: Cut at Off;
    database_away_before_the_final: Cut at Final;
    database_away_in_the_recovery: Cut at Recovery;

    database_mute_in_the_grace: HoldResponses at Grace;
    database_mute_after_the_intent: HoldResponses at Intent;
    database_mute_in_the_open_conversation: HoldResponses at Open;
    database_mute_after_the_permit: HoldResponses at Permit;
    database_mute_after_the_send: HoldResponses at Sent;
    database_mute_between_two_readings: HoldResponses at Off;
    database_mute_before_the_final: HoldResponses at Final;
    database_mute_in_the_recovery: HoldResponses at Recovery;
}

/// A leader's statements reach the database server after another worker has taken over.
mod arrives_late {
    use super::{Engine, Fault, Step, run_scenarios};

    #[test]
    #[ignore = "needs a PostgreSQL server; scripts/test worker"]
    fn permit_postgres() {
        run_scenarios(Engine::Postgres, Fault::HoldRequests, Step::Open);
    }

    #[test]
    #[ignore = "needs a MariaDB server; scripts/test worker"]
    fn permit_mariadb() {
        run_scenarios(Engine::MariaDb, Fault::HoldRequests, Step::Open);
    }

    #[test]
    #[ignore = "needs a PostgreSQL server; scripts/test worker"]
    fn final_postgres() {
        run_scenarios(Engine::Postgres, Fault::HoldRequests, Step::Off);
    }

    #[test]
    #[ignore = "needs a MariaDB server; scripts/test worker"]
    fn final_mariadb() {
        run_scenarios(Engine::MariaDb, Fault::HoldRequests, Step::Off);
    }
}

/// BMC passwords never appear in stored data, API responses or output.
mod no_secret_in {
    use super::{Engine, block_on, secrets};

    #[test]
    #[ignore = "slow: waits for real timeouts; scripts/test worker"]
    fn sqlite() {
        block_on(secrets::nothing_holds_a_secret(Engine::Sqlite));
    }

    #[test]
    #[ignore = "needs a PostgreSQL server; scripts/test worker"]
    fn postgres() {
        block_on(secrets::nothing_holds_a_secret(Engine::Postgres));
    }

    #[test]
    #[ignore = "needs a MariaDB server; scripts/test worker"]
    fn mariadb() {
        block_on(secrets::nothing_holds_a_secret(Engine::MariaDb));
    }
}

/// The worker, the cluster or the database stalls.
mod stalled {
    use std::time::Duration;

    use apelora_lab::incus::ApiFault;

    use super::{Engine, Step, block_on, scenario, stalls};

    macro_rules! stall {
        ($($name:ident: $stall:expr;)*) => {$(
            #[test]
            #[ignore = "slow, and may need a database server; scripts/test worker"]
            fn $name() {
                block_on(scenario::retry_until_hit(stringify!($name), async || $stall.await));
            }
        )*};
    }

    /// A stall that is long enough to restart the grace period, but too short for the leader lease to expire.
    const SHORT: Duration = Duration::from_secs(12);
    const LONG: Duration = Duration::from_secs(40);

    stall! {
        twelve_seconds_in_the_grace_sqlite: stalls::sole_worker_pauses(Engine::Sqlite, SHORT, false);
        twelve_seconds_in_the_grace_postgres: stalls::sole_worker_pauses(Engine::Postgres, SHORT, false);
        twelve_seconds_in_the_grace_mariadb: stalls::sole_worker_pauses(Engine::MariaDb, SHORT, false);
        forty_seconds_in_the_grace_sqlite: stalls::sole_worker_pauses(Engine::Sqlite, LONG, true);
        forty_seconds_in_the_grace_postgres: stalls::sole_worker_pauses(Engine::Postgres, LONG, true);
        forty_seconds_in_the_grace_mariadb: stalls::sole_worker_pauses(Engine::MariaDb, LONG, true);
        cluster_is_silent_sqlite: stalls::cluster_hangs(Engine::Sqlite, &ApiFault::Silent);
        cluster_is_silent_postgres: stalls::cluster_hangs(Engine::Postgres, &ApiFault::Silent);
        cluster_is_slow_mariadb: stalls::cluster_hangs(Engine::MariaDb, &ApiFault::Slow(Duration::from_secs(10)));
        database_crawls_in_the_grace_sqlite: stalls::database_is_slow(Engine::Sqlite, Step::Grace);
        database_crawls_in_the_grace_postgres: stalls::database_is_slow(Engine::Postgres, Step::Grace);
        database_crawls_in_the_grace_mariadb: stalls::database_is_slow(Engine::MariaDb, Step::Grace);
        database_crawls_after_the_intent_sqlite: stalls::database_is_slow(Engine::Sqlite, Step::Intent);
        database_crawls_after_the_intent_postgres: stalls::database_is_slow(Engine::Postgres, Step::Intent);
        database_crawls_after_the_intent_mariadb: stalls::database_is_slow(Engine::MariaDb, Step::Intent);
        database_crawls_after_the_send_sqlite: stalls::database_is_slow(Engine::Sqlite, Step::Sent);
        database_crawls_after_the_send_postgres: stalls::database_is_slow(Engine::Postgres, Step::Sent);
        database_crawls_after_the_send_mariadb: stalls::database_is_slow(Engine::MariaDb, Step::Sent);
        server_restarts_after_the_intent_postgres: stalls::server_restarts(Engine::Postgres, Step::Intent);
        server_restarts_after_the_intent_mariadb: stalls::server_restarts(Engine::MariaDb, Step::Intent);
        server_restarts_after_the_permit_postgres: stalls::server_restarts(Engine::Postgres, Step::Permit);
        server_restarts_after_the_permit_mariadb: stalls::server_restarts(Engine::MariaDb, Step::Permit);
        server_restarts_after_the_send_postgres: stalls::server_restarts(Engine::Postgres, Step::Sent);
        server_restarts_after_the_send_mariadb: stalls::server_restarts(Engine::MariaDb, Step::Sent);
        server_restarts_before_the_final_postgres: stalls::server_restarts(Engine::Postgres, Step::Final);
        server_restarts_before_the_final_mariadb: stalls::server_restarts(Engine::MariaDb, Step::Final);
    }
}
