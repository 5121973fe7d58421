//! Tests of the audit trail's filters and their indexes.

use std::time::Instant;

use apelora_store::{AuditQuery, AuditRecord, Direction, Engine, Store};
use time::macros::datetime;
use time::{Duration, PrimitiveDateTime};

use crate::lab::{Lab, SharedLab, as_mariadb, numbers, on_engine};

/// Inserts one year's worth of audit rows.
///
/// The worker is the author of 30 % of the rows, spread over roughly 12 members. The other rows are spread
/// over 500 users and roughly 10,000 nodes. One row in a thousand is a failure. The user `early` appears only
/// in the first 1 % of the rows, and the user `late` only in the last 1 %.
async fn seed(lab: &Lab, rows: i64) {
    let series = match lab.engine {
        Engine::Sqlite => format!(
            "(WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < {rows}) SELECT i FROM s) AS t"
        ),
        Engine::Postgres => format!("generate_series(1, {rows}) AS t(i)"),
        Engine::MariaDb => numbers(rows),
    };
    let hex = |number: &str| match lab.engine {
        Engine::Sqlite => format!("printf('%08x', {number})"),
        Engine::Postgres => format!("lpad(to_hex({number}), 8, '0')"),
        Engine::MariaDb => format!("lpad(lower(hex({number})), 8, '0')"),
    };
    let joined = |parts: &[&str]| match lab.engine {
        Engine::MariaDb => format!("concat({})", parts.join(", ")),
        _ => parts.join(" || "),
    };
    let uuid = |number: &str| joined(&[&hex(number), "'-0000-4000-8000-000000000000'"]);
    let at = match lab.engine {
        Engine::Sqlite => {
            "strftime('%Y-%m-%d %H:%M:%S.000000', '2026-01-01', '+' || (i * 30) || ' seconds')".to_owned()
        }
        Engine::Postgres => "TIMESTAMP '2026-01-01' + i * INTERVAL '30 seconds'".to_owned(),
        Engine::MariaDb => "'2026-01-01 00:00:00' + INTERVAL (i * 30) SECOND".to_owned(),
    };
    let is_worker = "i % 10 < 3";
    let actor = format!(
        "CASE WHEN i <= {few} THEN 'early' WHEN i > {rows} - {few} THEN 'late' WHEN {is_worker} THEN 'system:worker' \
         ELSE {person} END",
        few = rows / 100,
        person = joined(&["'u'", "(i * 7 % 500)"]),
    );
    let action = format!(
        "CASE WHEN {is_worker} THEN 'cluster.bmc.checked' WHEN i % 2 = 0 THEN 'maintenance.asserted' \
         ELSE 'maintenance.released' END"
    );
    let outcome = "CASE WHEN i % 1000 = 0 THEN 'failed' WHEN i % 50 = 1 THEN 'refused' ELSE 'success' END";
    let user = if lab.engine == Engine::MariaDb { "`user`" } else { "\"user\"" };
    let evidence = format!("'{{\"detail\": \"{}\"}}'", "evidence ".repeat(30));
    let pragmas = match lab.engine {
        Engine::Sqlite => "PRAGMA synchronous = OFF; PRAGMA cache_size = -400000; ",
        _ => "",
    };
    lab.sql(&format!(
        "{pragmas}INSERT INTO apelora_audit (uuid, at, {user}, project, scope, action, outcome, node_uuid, node_name, member, \
         summary, evidence) SELECT {uuid}, {at}, {actor}, '', 'system', {action}, {outcome}, \
         CASE WHEN {is_worker} THEN NULL ELSE {node_uuid} END, CASE WHEN {is_worker} THEN NULL ELSE {node_name} END, \
         CASE WHEN {is_worker} THEN {member} ELSE NULL END, 'What was done, in one sentence.', {evidence} FROM {series}",
        uuid = uuid("i"),
        node_uuid = uuid("(i * 13 % 10000)"),
        node_name = joined(&["'node-'", "(i * 13 % 10000)"]),
        member = joined(&["'s'", "(i % 12)"]),
    ))
    .await;
    // Servers update their statistics by themselves; SQLite does not.
    match lab.engine {
        Engine::Sqlite => 0,
        Engine::Postgres => lab.sql("VACUUM ANALYZE apelora_audit").await,
        Engine::MariaDb => lab.sql("ANALYZE TABLE apelora_audit").await,
    };
}

const PAGE: u32 = 100;

/// A column and the value to filter by.
type Filter = (&'static str, &'static str);

fn query(filters: &[Filter], direction: Direction, after: Option<i64>) -> AuditQuery {
    let mut query = AuditQuery { direction, after, limit: PAGE, ..AuditQuery::default() };
    for (column, wanted) in filters {
        let filter = match *column {
            "node_uuid" => &mut query.node_uuid,
            "node_name" => &mut query.node_name,
            "member" => &mut query.member,
            "user" => &mut query.user,
            "action" => &mut query.action,
            "outcome" => &mut query.outcome,
            other => panic!("{other}"),
        };
        *filter = Some((*wanted).to_owned());
    }
    query
}

fn matches_filters(row: &AuditRecord, filters: &[Filter]) -> bool {
    filters.iter().all(|(column, wanted)| {
        let cell = match *column {
            "node_uuid" => row.node_uuid.as_deref(),
            "node_name" => row.node_name.as_deref(),
            "member" => row.member.as_deref(),
            "user" => Some(row.user.as_str()),
            "action" => Some(row.action.as_str()),
            _ => Some(row.outcome.as_str()),
        };
        cell == Some(*wanted)
    })
}

/// Filters that are each tested alone.
///
/// They match many audit rows, a few, none, only the oldest or only the newest.
const SINGLE_FILTERS: [Filter; 16] = [
    ("outcome", "success"),
    ("outcome", "refused"),
    ("outcome", "failed"),
    ("outcome", "unknown"),
    ("user", "system:worker"),
    ("user", "u21"),
    ("user", "early"),
    ("user", "late"),
    ("user", "nobody"),
    ("node_name", "node-77"),
    ("node_name", "nowhere"),
    ("node_uuid", "0000004d-0000-4000-8000-000000000000"),
    ("member", "s2"),
    ("member", "s99"),
    ("action", "maintenance.asserted"),
    ("action", "cluster.member.fenced"),
];

/// Combinations of filters. SQLite uses the index of the first filter in each combination.
const COMBINED_FILTERS: [&[Filter]; 5] = [
    &[("member", "s2"), ("outcome", "success")],
    &[("user", "system:worker"), ("outcome", "failed")],
    &[("user", "late"), ("outcome", "refused")],
    &[("node_name", "node-77"), ("action", "maintenance.asserted")],
    &[
        ("member", "s99"),
        ("user", "system:worker"),
        ("action", "cluster.bmc.checked"),
        ("outcome", "success"),
    ],
];

/// Asserts that the query plan uses the filtered column's index to find the page, without sorting.
fn assert_seeks(engine: Engine, plan: &str, (column, wanted): Filter, after: Option<i64>) {
    let plan = &as_mariadb(plan);
    let end = if engine == Engine::Postgres { "seq_idx" } else { "idx" };
    let index = format!("apelora_audit_{column}_{end}");
    let context = || format!("{engine}: {column}={wanted} after {after:?}:\n{plan}");
    assert!(plan.contains(&index), "{}", context());
    let scan_markers = ["SCAN", "Seq Scan", "apelora_audit_pkey", "\"key\": \"PRIMARY\"", "\"ALL\""];
    assert!(!scan_markers.iter().any(|marker| plan.contains(marker)), "{}", context());
    let sorts = ["Sort", "TEMP B-TREE", "filesort"].iter().any(|marker| plan.contains(marker));
    // PostgreSQL prefers to sort if it expects only a few pages. The plan's first `rows=` estimate is for the
    // page, the second for the sort.
    let expected = plan.split("rows=").nth(2).and_then(|rest| rest.split(' ').next()?.parse::<u32>().ok());
    let few = engine == Engine::Postgres && expected.is_some_and(|rows| rows < 5 * PAGE);
    assert!(!sorts || few, "{}", context());
    let seeks = match engine {
        Engine::Sqlite => plan.contains("=? AND rowid"),
        Engine::Postgres => plan.lines().any(|line| line.contains("Index Cond") && line.contains("seq")),
        Engine::MariaDb => plan.contains(&format!("\"used_key_parts\": [\"{column}\", \"seq\"]")),
    };
    assert!(seeks || after.is_none(), "{}", context());
}

async fn assert_every_filter_seeks(lab: &Lab, store: &Store, rows: i64) {
    let together: &[&[Filter]] = if lab.engine == Engine::Sqlite { &COMBINED_FILTERS } else { &[] };
    for filters in SINGLE_FILTERS.iter().map(std::slice::from_ref).chain(together.iter().copied()) {
        for direction in [Direction::Ascending, Direction::Descending] {
            for after in [None, Some(rows / 2)] {
                let plan = store.explain_audit(&query(filters, direction, after)).await.unwrap();
                assert_seeks(lab.engine, &plan, filters[0], after);
            }
        }
    }
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn every_filter_of_the_trail_is_found_along_its_index(lab: SharedLab) {
        let store = lab.store().await;
        let rows = 20_000;
        seed(&lab, rows).await;
        assert_every_filter_seeks(&lab, &store, rows).await;

        let all = store.audit(&AuditQuery { limit: 1_000_000, ..AuditQuery::default() }).await.unwrap();
        assert_eq!(all.len(), 20_000);
        let alone = SINGLE_FILTERS.iter().map(std::slice::from_ref);
        for filters in alone.chain(COMBINED_FILTERS) {
            for direction in [Direction::Ascending, Direction::Descending] {
                let mut wanted: Vec<_> =
                    all.iter().filter(|row| matches_filters(row, filters)).cloned().collect();
                let mut found = Vec::new();
                let mut after = None;
                loop {
                    let page = AuditQuery { limit: 3_000, ..query(filters, direction, after) };
                    let page = store.audit(&page).await.unwrap();
                    let Some(last) = page.last() else { break };
                    after = Some(last.seq);
                    found.extend(page);
                }
                if direction == Direction::Descending {
                    wanted.reverse();
                }
                let (found_rows, wanted_rows) = (found.len(), wanted.len());
                assert!(found == wanted, "{filters:?} {direction:?}: {found_rows} of {wanted_rows}");
            }
        }
    }
);

/// The time that [`seed`] gives a row.
fn time_of(row: i64) -> PrimitiveDateTime {
    datetime!(2026-01-01 00:00) + Duration::seconds(30 * row)
}

/// Ranges of a trail with 6,000 rows, by the rows whose times they begin and end with.
const RANGES: [(Option<i64>, Option<i64>); 11] = [
    (Some(0), Some(150)),
    (Some(3_000), Some(3_150)),
    (Some(3_000), Some(3_001)),
    (Some(5_850), Some(6_001)),
    (Some(200), Some(5_800)),
    (Some(2_500), Some(4_000)),
    (Some(4_500), None),
    (None, Some(1_500)),
    (Some(-9), Some(9_000)),
    (Some(7_000), Some(8_000)),
    (None, Some(-9)),
];

/// Compares pages of every range with the rows that a plain filter picks from the whole trail.
async fn assert_ranges_are_exact(store: &Store) {
    let all = store.audit(&AuditQuery { limit: 1_000_000, ..AuditQuery::default() }).await.unwrap();
    let filters: [&[Filter]; 3] = [&[], &[("action", "maintenance.asserted")], &[("user", "late")]];
    for (from, until) in RANGES {
        let (from, until) = (from.map(time_of), until.map(time_of));
        let in_range = |at| from.is_none_or(|from| at >= from) && until.is_none_or(|until| at < until);
        for (filters, direction) in
            filters.into_iter().flat_map(|f| [(f, Direction::Ascending), (f, Direction::Descending)])
        {
            let matching = all.iter().filter(|row| in_range(row.at) && matches_filters(row, filters));
            let mut matching: Vec<_> = matching.map(|row| row.seq).collect();
            if direction == Direction::Descending {
                matching.reverse();
            }
            // The pages at both ends of the range meet the rows that are out of order.
            let near_ends = [0, 1, matching.len().saturating_sub(30), matching.len().saturating_sub(2)];
            let markers = near_ends.into_iter().filter_map(|i| matching.get(i).copied());
            for after in markers.chain([0, 3_100, i64::MAX]).map(Some).chain([None]) {
                let is_later = |seq: &i64| {
                    after.is_none_or(|after| {
                        if direction == Direction::Ascending { *seq > after } else { *seq < after }
                    })
                };
                let wanted: Vec<_> = matching.iter().copied().filter(is_later).take(PAGE as usize).collect();
                let query = AuditQuery { from, until, ..query(filters, direction, after) };
                let found: Vec<_> = store.audit(&query).await.unwrap().iter().map(|row| row.seq).collect();
                assert_eq!(found, wanted, "{query:?}");
            }
        }
    }
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_range_of_time_has_exactly_its_rows_even_if_clocks_were_wrong(lab: SharedLab) {
        let store = lab.store().await;
        let empty = AuditQuery { from: Some(time_of(0)), limit: PAGE, ..AuditQuery::default() };
        assert_eq!(store.audit(&empty).await.unwrap(), []);
        seed(&lab, 6_000).await;
        assert_ranges_are_exact(&store).await;
        for (seqs, row) in
            [("1, 4, 5996, 6000", 3_070), ("2, 2998", 5_999), ("3004, 5998", 1), ("14", 7_500), ("5994", 200)]
        {
            let at = time_of(row);
            let at = format!("{} {:02}:{:02}:{:02}.000000", at.date(), at.hour(), at.minute(), at.second());
            lab.sql(&format!("UPDATE apelora_audit SET at = '{at}' WHERE seq IN ({seqs})")).await;
        }
        assert_ranges_are_exact(&store).await;
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_range_of_time_is_found_in_its_index_and_read_without_sorting(lab: SharedLab) {
        let store = lab.store().await;
        seed(&lab, 20_000).await;
        for direction in [Direction::Ascending, Direction::Descending] {
            let (from, until) = (Some(time_of(10_000)), Some(time_of(10_500)));
            let query = AuditQuery { from, until, ..query(&[], direction, Some(10_200)) };
            let bounds = store.explain_audit_range(&query).await.unwrap();
            assert!(bounds.contains("apelora_audit_at_idx") && !bounds.contains("pkey"), "{bounds}");
            let page = as_mariadb(&store.explain_audit(&query).await.unwrap());
            let detours = ["apelora_audit_at_idx", "Sort", "TEMP B-TREE", "filesort", "SCAN", "Seq Scan"];
            assert!(!detours.iter().any(|marker| page.contains(marker)), "{page}");
        }
    }
);

async fn measure_million_rows(engine: Engine) {
    on_engine(engine, |lab| async move {
        let store = lab.store().await;
        let rows = 1_000_000;
        let started_at = Instant::now();
        seed(&lab, rows).await;
        println!("{engine} {rows} rows made in {:.1?}", started_at.elapsed());
        assert_every_filter_seeks(&lab, &store, rows).await;
        let alone = SINGLE_FILTERS.iter().map(std::slice::from_ref);
        for filters in alone.chain(COMBINED_FILTERS) {
            let mut timings = Vec::new();
            for direction in [Direction::Ascending, Direction::Descending] {
                for after in [None, Some(rows / 2)] {
                    let query = query(filters, direction, after);
                    let started_at = Instant::now();
                    let page = store.audit(&query).await.unwrap();
                    timings.push(format!("{:>8.1?}", started_at.elapsed()));
                    assert!(page.iter().all(|row| matches_filters(row, filters)), "{filters:?}");
                }
            }
            let filters: Vec<_> =
                filters.iter().map(|(column, wanted)| format!("{column}={wanted}")).collect();
            println!("{engine} {:75} {}", filters.join(" "), timings.join(" "));
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a million rows: scripts/suites/large"]
async fn a_large_trail_on_sqlite() {
    measure_million_rows(Engine::Sqlite).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a million rows: scripts/suites/large"]
async fn a_large_trail_on_postgresql() {
    measure_million_rows(Engine::Postgres).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a million rows: scripts/suites/large"]
async fn a_large_trail_on_mariadb() {
    measure_million_rows(Engine::MariaDb).await;
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread")]
    async fn a_search_finds_its_rows_across_slices_and_across_the_gap_of_a_restore(lab: SharedLab) {
        let store = lab.store().await;
        seed(&lab, 25_000).await;
        store.record_restore(&crate::lab::stamp()).await.unwrap();
        let restored = lab.number("SELECT MAX(seq) FROM apelora_audit").await;
        assert!(restored > 1_000_000_000_000, "{restored}");
        let wanted = [1, 10_001, 10_002, 14_999, 25_000, restored];
        let list = wanted.map(|seq| seq.to_string()).join(", ");
        lab.sql(&format!("UPDATE apelora_audit SET evidence = '[7]' WHERE seq IN ({list})")).await;
        for (direction, from) in [Direction::Ascending, Direction::Descending]
            .into_iter()
            .flat_map(|direction| [(direction, None), (direction, Some(datetime!(2000-01-01 00:00)))])
        {
            let evidence_contains = Some("[7]".to_owned());
            let mut query =
                AuditQuery { evidence_contains, direction, from, limit: 4, ..AuditQuery::default() };
            let mut found = Vec::new();
            for _ in 0..2 {
                found.extend(store.audit(&query).await.unwrap().iter().map(|row| row.seq));
                query.after = found.last().copied();
            }
            if direction == Direction::Descending {
                found.reverse();
            }
            assert_eq!(found, wanted, "{direction:?} {from:?}");
        }
    }
);
