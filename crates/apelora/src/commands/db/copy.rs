//! `apelora db copy`: moves all data into another database.

use apelora_store::{CopyError, CopyProgress, CopyReport, DatabaseUrl, Store, StoreConfig};
use serde_json::{Map, Value, json};

use crate::cli::DbCopyArgs;
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::{print, progress_bar};
use crate::printable::printable;
use crate::prompt;

pub(super) fn run(args: DbCopyArgs, environment: EnvVars) -> Result<(), CommandError> {
    let url = if args.to == "-" { prompt::secret("URL of the target")? } else { args.to };
    // The error does not repeat the URL, which may contain a password.
    let url =
        DatabaseUrl::parse(url.trim()).map_err(|error| CommandError::usage(format_args!("--to: {error}")))?;
    super::execute(args.source, environment, async |config, format| {
        let (source, target) = (config.database.store_config(), StoreConfig::new(url));
        let report = copy(&source, &target).await?;
        let (source, target) = (source.url.to_string(), target.url.to_string());
        let tables: Map<_, _> =
            report.tables.iter().map(|(name, rows)| (name.clone(), Value::from(*rows))).collect();
        let json = json!({
            "source": source,
            "target": target,
            "copied": !report.was_equal,
            "rows": rows(&report),
            "tables": tables,
            "foreign_tables": report.foreign_tables,
        });
        print(format, &report_text(&report, &source, &target), &json)
    })
}

/// Copies, with a progress bar on a terminal.
async fn copy(source: &StoreConfig, target: &StoreConfig) -> Result<CopyReport, CommandError> {
    let bar = progress_bar(None, "{bar:40} {pos}/{len} rows {msg}");
    let mut show_progress = |progress: CopyProgress| {
        if let Some(bar) = &bar {
            let step = if progress.is_verifying { "verified" } else { "copied" };
            if bar.message() != step {
                bar.set_message(step);
            }
            bar.set_length(progress.total);
            bar.set_position(progress.done);
        }
    };
    let result = Store::copy(source, target, &mut show_progress).await;
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
    result.map_err(|error| match error {
        CopyError::Connect(error) => error.into(),
        // The text may quote stored values.
        other => CommandError::escaped(other),
    })
}

fn rows(report: &CopyReport) -> u64 {
    report.tables.iter().map(|(_, rows)| rows).sum()
}

fn report_text(report: &CopyReport, source: &str, target: &str) -> String {
    let amount = format!("{} rows of {} tables", rows(report), report.tables.len());
    let mut text = match report.was_equal {
        true => format!("Already copied: all {amount} are equal in {source} and {target}."),
        false => format!("Copied and verified {amount}, from {source} to {target}."),
    };
    if !report.foreign_tables.is_empty() {
        let names = report.foreign_tables.join(", ");
        text.push_str(&format!(
            "\nThese tables are not Apelora's, and were not copied: {}.",
            printable(&names)
        ));
    }
    text + "\nThe source is unchanged. To use the copy, give every server and worker its URL as database_url."
}
