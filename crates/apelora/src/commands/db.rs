//! `apelora db upgrade|status|backfill|backup|restore|restored|copy`: database administration.

mod backup;
mod checksum;
mod copy;
mod place;
mod restore;
mod restore_file;
mod taken_back;
mod upgrade;

use apelora_store::{
    BackfillProgress, BackfillReport, Contradictions, NodeSample, SchemaStatus, Store, StoreError,
};
use serde_json::{Value, json};

pub(super) use self::place::{run_as, saying, with_store};
pub(super) use self::restore_file::{SQLITE_HEADER, outline_of};
pub(super) use self::taken_back::about_targets;
use super::server;
use crate::cli::{DbArgs, DbCommand};
use crate::command_error::CommandError;
use crate::config::{DatabaseOptions, EnvVars, Installation};
use crate::galera::{Galera, manual};
use crate::output::{Format, print, print_message, progress_bar};
use crate::printable::printable;
use crate::{logging, system};

/// The number of nodes per backfill transaction. Larger batches would block other requests for longer.
pub(super) const BACKFILL_BATCH: u32 = 100;

pub(super) fn run(command: DbCommand, environment: EnvVars) -> Result<(), CommandError> {
    match command {
        DbCommand::Upgrade(args) => upgrade::run(args, environment),
        DbCommand::Status(args) => run_status(args, environment),
        DbCommand::Backfill(args) => execute(args, environment, backfill),
        DbCommand::Backup(args) => backup::run(args, environment),
        DbCommand::Restore(args) => restore::run(args, environment),
        DbCommand::Restored(args) => restore::record(args, environment),
        DbCommand::Copy(args) => copy::run(args, environment),
    }
}

/// Loads the settings, starts logging and runs `action` to completion.
pub(super) fn execute(
    args: DbArgs,
    environment: EnvVars,
    action: impl AsyncFnOnce(&DatabaseOptions, Format) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let (config, _) = args.config.load_for_database(environment)?;
    logging::init(&config.log);
    system::single_thread_runtime()?.block_on(action(&config, args.output.format))
}

fn run_status(args: DbArgs, environment: EnvVars) -> Result<(), CommandError> {
    // Only root can read the health, and loading the settings may change the user.
    let installation = Installation::new(&environment);
    let health = Galera::find(&installation).ok().flatten().and_then(|galera| manual::health(&galera).ok());
    execute(args, environment, async |config, format| {
        let Some(health) = health.filter(|_| Galera::is_at(&installation, &config.database.database_url))
        else {
            return status(config, format, "").await;
        };
        let lines: Vec<_> = health.lines.iter().map(|line| printable(line)).collect();
        let replication = format!("\nreplication     {}", lines.join("\n                "));
        let result = status(config, format, &replication).await;
        result.map_err(|error| CommandError::Failed(format!("{error}{replication}")))
    })
}

/// `replication` has the lines about this host's Galera node, each after a line break.
async fn status(config: &DatabaseOptions, format: Format, replication: &str) -> Result<(), CommandError> {
    let store_config = config.database.store_config();
    let status = Store::status(&store_config).await?;
    let database = config.database.database_url.to_string();
    let mut json = status_json(&status);
    json["database"] = database.as_str().into();
    let mut text = status_text(&status, &database);
    if status.usable {
        let found = Store::contradictions(&store_config).await?;
        text.push_str(&contradictions_text(&found));
        for (key, NodeSample { count, names: first }) in [
            ("entries_without_flag", found.entries_without_flag),
            ("flag_without_entries", found.flag_without_entries),
        ] {
            json[key] = json!({"nodes": count, "first": first});
        }
        let problem = Store::try_write(&store_config).await?.err().map(|error| write_problem(&error));
        let writes = problem.as_ref().map_or("succeed".to_owned(), |problem| format!("fail: {problem}"));
        text.push_str(&format!("\nwrites          {writes}"));
        json["write_problem"] = problem.into();
    }
    print(format, &(text + replication), &json)
}

fn write_problem(error: &StoreError) -> String {
    match error {
        StoreError::Unavailable(cause) | StoreError::Failed(cause) => cause
            .outage()
            .map_or_else(|| cause.to_string(), |outage| format!("{outage}; {}", outage.remedy())),
        other => other.to_string(),
    }
}

async fn backfill(config: &DatabaseOptions, format: Format) -> Result<(), CommandError> {
    let store = Store::connect(&config.database.store_config()).await?;
    let report = backfill_and_close(store, config).await?;
    print(format, &report_text(&report), &report_json(&report))
}

/// Runs the backfill, then closes the database.
///
/// Progress is shown as a bar on a terminal, otherwise as one line for every 10 %.
pub(super) async fn backfill_and_close(
    store: Store,
    config: &DatabaseOptions,
) -> Result<BackfillReport, CommandError> {
    let host = config.database.host.clone().unwrap_or_else(system::host_name);
    let bar = progress_bar(None, "{bar:40} {pos}/{len} nodes, {eta} left");
    let mut throttle = ProgressThrottle::default();
    let mut show_progress = |progress: BackfillProgress| {
        if let Some(bar) = &bar {
            bar.set_length(progress.total);
            bar.set_position(progress.done);
        } else if throttle.should_report(progress) {
            print_message(&format!("{} of {} nodes", progress.done, progress.total));
        }
    };
    let report = store.backfill(BACKFILL_BATCH, &mut || system::stamp(&host), &mut show_progress).await?;
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
    server::close_store(&store).await;
    Ok(report)
}

/// Limits progress messages to one for every 10 %.
#[derive(Default)]
pub(super) struct ProgressThrottle(u64);

impl ProgressThrottle {
    /// Whether progress has passed the next multiple of 10 %.
    pub(super) fn should_report(&mut self, progress: BackfillProgress) -> bool {
        let now = (progress.done * 10).checked_div(progress.total).unwrap_or(10);
        let passed = now > self.0;
        self.0 = now;
        passed
    }
}

fn status_text(status: &SchemaStatus, database: &str) -> String {
    let SchemaStatus {
        current: found,
        required: wanted,
        usable,
        adopted,
        backfill_due,
        altered,
        ref version,
    } = *status;
    let state = match version {
        _ if usable => "up to date".to_owned(),
        _ if found == 0 => "none yet; run `apelora db upgrade`".to_owned(),
        _ if status.is_unfinished_copy() => "an unfinished copy; run `apelora db copy` again".to_owned(),
        Some(version) if status.is_newer() => {
            format!("belongs to the newer Apelora {version}; install that version")
        }
        Some(version) => format!("belongs to Apelora {version}; run `apelora db upgrade`"),
        None => "too old; run `apelora db upgrade`".to_owned(),
    };
    let state = altered.map_or(state, |version| {
        format!("migration {version} has another checksum; use the build of Apelora that applied it")
    });
    let nodes = match (adopted, found) {
        (true, _) => "a table of the Bare Metal service, adopted",
        (false, 0) => "none yet",
        (false, _) => "Apelora's own table",
    };
    let backfill = if backfill_due { "due; run `apelora db backfill`" } else { "not due" };
    format!(
        "database        {database}\nschema version  {found} of {wanted}: {state}\nnodes           {nodes}\nbackfill        {backfill}"
    )
}

/// Lists the nodes whose flag contradicts their entries, and suggests running the backfill.
fn contradictions_text(found: &Contradictions) -> String {
    let mut text = String::new();
    for (problem, nodes) in [
        ("in service although they have entries", &found.entries_without_flag),
        ("in maintenance without an entry", &found.flag_without_entries),
    ] {
        if nodes.count > 0 {
            let more = if nodes.count > nodes.names.len() as u64 { ", …" } else { "" };
            text.push_str(&format!(
                "\n                {} nodes {problem}: {}{more}",
                nodes.count,
                nodes.names.join(", ")
            ));
        }
    }
    let summary = if text.is_empty() {
        "agree with the entries"
    } else {
        "contradict the entries; run `apelora db backfill`"
    };
    format!("\nflags           {summary}{text}")
}

fn status_json(status: &SchemaStatus) -> Value {
    json!({
        "found": status.current,
        "wanted": status.required,
        "usable": status.usable,
        "adopted": status.adopted,
        "backfill_due": status.backfill_due,
        "altered_migration": status.altered,
        "version": status.version.as_ref().map(ToString::to_string),
    })
}

/// Returns each backfill counter as a tuple of JSON key, text label and value.
fn counts(report: &BackfillReport) -> [(&'static str, &'static str, u64); 7] {
    [
        ("legacy_made", "legacy entries made for a flag without an entry", report.legacy_made),
        ("fault_made", "fault entries made for a fault without an entry", report.fault_made),
        ("legacy_ended", "legacy entries ended because the flag was unset", report.legacy_ended),
        (
            "fault_ended",
            "fault entries ended because the flag was unset or the fault was cleared",
            report.fault_ended,
        ),
        ("flags_raised", "flags set again for typed entries", report.flags_raised),
        ("amended", "entries whose reason or fault was copied from the node", report.amended),
        ("refreshed", "nodes whose reason or fault was written again", report.refreshed),
    ]
}

pub(super) fn report_text(report: &BackfillReport) -> String {
    let mut text = format!("Checked {} nodes and corrected {}.", report.examined, report.reconciled);
    for (_, label, count) in counts(report) {
        if count > 0 {
            text.push_str(&format!("\n{count:>8}  {label}"));
        }
    }
    text
}

pub(super) fn report_json(report: &BackfillReport) -> Value {
    let mut json = json!({"examined": report.examined, "reconciled": report.reconciled});
    for (key, _, count) in counts(report) {
        json[key] = count.into();
    }
    json
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_names_what_was_done_and_nothing_else() {
        let report = BackfillReport {
            examined: 12,
            reconciled: 3,
            legacy_made: 2,
            flags_raised: 1,
            ..Default::default()
        };
        assert_eq!(
            report_text(&report),
            "Checked 12 nodes and corrected 3.\n       2  legacy entries made for a flag without an entry\n       1  flags set again for typed entries"
        );
        assert_eq!(
            report_json(&report).to_string(),
            r#"{"examined":12,"reconciled":3,"legacy_made":2,"fault_made":0,"legacy_ended":0,"fault_ended":0,"flags_raised":1,"amended":0,"refreshed":0}"#
        );
    }

    #[test]
    fn a_long_backfill_says_ten_times_how_far_it_is() {
        let mut throttle = ProgressThrottle::default();
        let reported =
            (0..=1000).filter(|done| throttle.should_report(BackfillProgress { done: *done, total: 1000 }));
        assert_eq!(reported.collect::<Vec<_>>(), [100, 200, 300, 400, 500, 600, 700, 800, 900, 1000]);
        assert!(ProgressThrottle::default().should_report(BackfillProgress { done: 0, total: 0 }));
    }

    #[test]
    fn a_status_names_nodes_whose_flag_contradicts_the_entries() {
        let names = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        let mut found = Contradictions::default();
        assert_eq!(contradictions_text(&found), "\nflags           agree with the entries");
        found.entries_without_flag = NodeSample { count: 2, names: names(&["n1", "n7"]) };
        found.flag_without_entries = NodeSample { count: 6, names: names(&["a", "b", "c", "d", "e"]) };
        assert_eq!(
            contradictions_text(&found),
            "\nflags           contradict the entries; run `apelora db backfill`\n                \
             2 nodes in service although they have entries: n1, n7\n                \
             6 nodes in maintenance without an entry: a, b, c, d, e, …"
        );
    }

    #[test]
    fn a_status_says_what_to_run() {
        for (current, version, usable, expected) in [
            (3, Some(apelora_status::VERSION), true, "3 of 3: up to date"),
            (3, Some("0.0.1"), false, "3 of 3: belongs to Apelora 0.0.1; run `apelora db upgrade`"),
            (1, None, false, "1 of 3: too old; run `apelora db upgrade`"),
            (0, None, false, "0 of 3: none yet; run `apelora db upgrade`"),
            (4, Some("99.0.0"), false, "4 of 3: belongs to the newer Apelora 99.0.0"),
        ] {
            let version = version.map(|text| text.parse().unwrap());
            let status = SchemaStatus {
                current,
                required: 3,
                usable,
                adopted: false,
                backfill_due: false,
                altered: None,
                version,
            };
            let text = status_text(&status, "sqlite://a.db");
            assert!(text.contains(expected), "{text}");
        }
    }
}
