//! Prints the demo's events: the worker's messages and new rows of the audit trail.

use crate::DemoCluster;
use apelora_worker::Notice;
use std::io::{self, Write as _};
use std::time::Duration;

use apelora_fencing::write::{AuditAction, RecordOutcome};
use apelora_host::printable::printable;
use apelora_host::system::interval;
use apelora_store::{AuditQuery, AuditRecord, Store};
use time::PrimitiveDateTime;
use time::macros::format_description;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::spawn_blocking;

/// How often the audit trail is read.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of audit rows read at once.
const BATCH_SIZE: u32 = 100;
/// The audit action of periodic BMC checks. The demo does not print successful checks.
const BMC_CHECK_ACTION: &str = AuditAction::BmcChecked.as_str();
/// Audit actions whose summaries are not printed, because the worker's messages already report the same
/// events.
const ACTIONS_WITH_NOTICE: [&str; 9] = [
    AuditAction::PowerOff.as_str(),
    AuditAction::Bar.as_str(),
    AuditAction::BarPermitted.as_str(),
    AuditAction::Fenced.as_str(),
    "cluster.member.recovered",
    AuditAction::Returned.as_str(),
    AuditAction::ProofWithdrawn.as_str(),
    AuditAction::ProofLapsed.as_str(),
    AuditAction::BmcDistrusted.as_str(),
];

/// Reads new rows of the audit trail.
pub struct AuditReader {
    store: Store,
    after: Option<i64>,
}

impl AuditReader {
    /// Starts at the current end of the audit trail.
    pub async fn from_now(store: Store) -> Self {
        let mut this = Self { store, after: None };
        while !this.new_rows().await.is_empty() {}
        this
    }

    /// Returns the next [`BATCH_SIZE`] unread rows, or fewer.
    async fn new_rows(&mut self) -> Vec<AuditRecord> {
        let query = AuditQuery { after: self.after, limit: BATCH_SIZE, ..AuditQuery::default() };
        // After an error, the next call tries again.
        let rows = self.store.audit(&query).await.unwrap_or_default();
        self.after = rows.last().map(|row| row.seq).or(self.after);
        rows
    }
}

/// Prints events until the worker's channel closes.
///
/// The events are the worker's messages, the failures that users caused, and new audit rows.
pub async fn print_events(
    cluster: DemoCluster,
    mut notices: UnboundedReceiver<Notice>,
    mut failures: UnboundedReceiver<String>,
    mut trail: AuditReader,
    now: fn() -> PrimitiveDateTime,
) {
    let mut ticker = interval(POLL_INTERVAL);
    loop {
        let sentences = tokio::select! {
            notice = notices.recv() => match notice {
                Some(notice) => [notice.to_string()].into_iter().chain(failover_summary(&cluster, &notice)).collect(),
                None => return,
            },
            Some(sentence) = failures.recv() => vec![sentence],
            _ = ticker.tick() => audit_lines(&trail.new_rows().await),
        };
        for sentence in sentences {
            print(timestamped(now(), &sentence)).await;
        }
    }
}

/// Says how long a failover took, if `notice` reports its end.
fn failover_summary(cluster: &DemoCluster, notice: &Notice) -> Option<String> {
    let Notice::Recovered { member, restarted: restarted @ 1.., moved, stayed, gave_up } = notice else {
        return None;
    };
    let seconds = cluster.time_since_failure(member.as_str())?.as_secs();
    let instances = match moved + stayed + gave_up {
        0 => "All its instances".to_owned(),
        others => format!("{restarted} of its {} instances", restarted + others),
    };
    Some(format!("{member} was fenced. {instances} run again, {seconds} s after the failure."))
}

/// Prefixes `sentence` with the time of day, and escapes it for the terminal.
fn timestamped(at: PrimitiveDateTime, sentence: &str) -> String {
    let clock = at.format(format_description!("[hour]:[minute]:[second]")).unwrap_or_default();
    format!("{clock}  {}", printable(sentence))
}

/// Formats audit rows as lines. Consecutive identical lines are merged into one line with a count.
fn audit_lines(rows: &[AuditRecord]) -> Vec<String> {
    let notable =
        rows.iter().filter(|row| row.action != BMC_CHECK_ACTION || row.outcome != RecordOutcome::Success);
    let lines: Vec<_> = notable.map(audit_line).collect();
    let merged = lines.chunk_by(String::eq).map(|run| match run.len() {
        1 => run[0].clone(),
        count => format!("{} ({count} times)", run[0]),
    });
    merged.collect()
}

fn audit_line(row: &AuditRecord) -> String {
    let subject = row.member.as_deref().or(row.node_name.as_deref()).unwrap_or("-");
    let reason = row.reason_code.as_deref().map_or_else(String::new, |code| format!("/{code}"));
    let has_notice = ACTIONS_WITH_NOTICE.contains(&row.action.as_str());
    let summary = if has_notice { String::new() } else { format!(": {}", row.summary) };
    format!("  audit: {} of {subject}, {}{reason}{summary}", row.action, row.outcome)
}

/// Prints on a thread of its own. A paused terminal or a full pipe blocks the write, and the async threads also
/// run the demo's server and worker.
async fn print(line: String) {
    // If standard output is closed, the line is lost.
    let _ = spawn_blocking(move || writeln!(io::stdout().lock(), "{line}")).await;
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    #[test]
    fn a_line_has_the_time_and_steers_no_terminal() {
        let at = datetime!(2026-03-01 04:05:06);
        assert_eq!(timestamped(at, "s3 is \u{1b}[2JOffline."), r"04:05:06  s3 is \u{1b}[2JOffline.");
    }

    #[test]
    fn what_is_written_down_is_told_with_action_outcome_and_reason() {
        let row = AuditRecord {
            seq: 1,
            uuid: "u".to_owned(),
            at: datetime!(2026-03-01 04:05:06),
            user: "conductor".to_owned(),
            user_name: None,
            project: String::new(),
            scope: "".into(),
            epoch: Some(1),
            action: "cluster.member.power_off".to_owned(),
            outcome: RecordOutcome::Success,
            reason_code: Some("powered_off".to_owned()),
            node_uuid: None,
            node_name: None,
            member: Some("s3".to_owned()),
            hardware_uuid: None,
            summary: "It reads Off.".to_owned(),
            evidence: "{}".to_owned(),
        };
        assert_eq!(audit_line(&row), "  audit: cluster.member.power_off of s3, success/powered_off");
        let node = AuditRecord {
            action: "maintenance.asserted".to_owned(),
            member: None,
            reason_code: None,
            node_name: Some("n".to_owned()),
            ..row.clone()
        };
        assert_eq!(audit_line(&node), "  audit: maintenance.asserted of n, success: It reads Off.");

        let checked = AuditRecord { action: BMC_CHECK_ACTION.to_owned(), ..row.clone() };
        let failing = AuditRecord { outcome: RecordOutcome::Failed, ..checked.clone() };
        let lines = audit_lines(&[row.clone(), row, checked, failing, node]);
        assert!(lines[0].ends_with("success/powered_off (2 times)"), "{lines:?}");
        assert!(lines[1].contains("failed/powered_off: It reads Off."), "{lines:?}");
        assert_eq!(lines.len(), 3, "{lines:?}");
    }
}
