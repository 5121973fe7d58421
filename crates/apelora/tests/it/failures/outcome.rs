//! Checks the outcome of a failure scenario.

use std::collections::BTreeMap;
use std::time::Duration;

use apelora_fencing::stored_rows::EvidenceTopic;
use apelora_fencing::stored_rows::RecordStatus;
use apelora_store::FenceRecord;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::fixture::{Fixture, MEMBERS, VICTIM, VICTIM_INSTANCES};
use super::process::{Process, TIMEOUT, until};
use super::scenario::{Fault, Step};
use crate::running::request;

/// Waits until the member is proven off or its power-off has failed.
async fn wait_for_end(fixture: &Fixture) -> (bool, Vec<FenceRecord>) {
    until("the end of the power-off", async || {
        let proven = fixture.is_proven_off().await;
        let records = fixture.records().await;
        let open = records.iter().any(|record| record.status.is_open());
        let failed = records.last().is_some_and(|record| record.status == RecordStatus::Failed);
        (!open && (proven || failed)).then_some((proven, records))
    })
    .await
}

/// Summarizes the outcomes of the fence records in one line.
fn summarize(records: &[FenceRecord]) -> String {
    let statuses: Vec<_> = records.iter().map(|record| format!("{:?}", record.status)).collect();
    let reason = records.last().and_then(|record| record.reason.as_deref());
    format!("{} ({})", statuses.join(", "), reason.unwrap_or("no reason"))
}

/// Waits for the scenario to finish with any outcome, and returns a summary.
pub(super) async fn wait_for_any_outcome(fixture: &Fixture) -> String {
    let (proven, records) = wait_for_end(fixture).await;
    finish(fixture, proven).await;
    summarize(&records)
}

/// Like [`wait_for_any_outcome`], but also asserts the outcome expected for `fault` at `step`.
pub(super) async fn expect_outcome(fixture: &Fixture, fault: Fault, step: Step) -> String {
    let (proven, records) = wait_for_end(fixture).await;
    let deposes = matches!(fault, Fault::Kill | Fault::Stop);
    let asked = fixture.power_off_requests();
    let summary = summarize(&records);
    let (last, before) = records.split_last().unwrap();
    // On a busy machine, several attempts may be refused before a power-off is sent.
    assert!(before.iter().all(|record| record.status == RecordStatus::Refused), "{summary}");
    assert!(proven || step == Step::Permit, "{summary}");
    assert_eq!(proven, asked == 1, "{summary}");
    if !deposes {
        finish(fixture, proven).await;
        return summary;
    }
    let start_epoch = |record: &FenceRecord| record.created_by.0.0;
    let is_adopted = |record: &FenceRecord| {
        start_epoch(record) == 1 && record.adopted_by.is_some_and(|(epoch, _)| epoch.0 > 1)
    };
    let leader_changed =
        |record: &FenceRecord| is_adopted(record) && record.reason.as_deref() == Some("leader_changed");
    match step {
        Step::Grace => assert!(records.iter().all(|record| start_epoch(record) > 1), "{records:?}"),
        Step::Intent | Step::Open => {
            // The power-off had no permit yet, so the next leader closes its record without reading the BMC.
            let closed = before.iter().find(|record| leader_changed(record));
            assert_eq!(closed.map(|record| record.sent), Some(Some(false)), "{records:?}");
            assert!(start_epoch(last) > 1, "{records:?}");
        }
        Step::Permit => {
            // The new leader must assume that the request was sent. It was not, so the member is never proven
            // off.
            assert!(!proven && leader_changed(last), "{records:?}");
            assert_nothing_sent(fixture, last).await;
        }
        Step::Sent | Step::Off | Step::Final => {
            assert!(is_adopted(last), "{records:?}");
            assert_nothing_sent(fixture, last).await;
        }
        Step::Recovery => assert!(start_epoch(last) == 1 && last.adopted_by.is_none(), "{records:?}"),
    }
    finish(fixture, proven).await;
    summary
}

/// Asserts that the worker that took over the fence `record` sent no power-off to the BMC.
async fn assert_nothing_sent(fixture: &Fixture, record: &FenceRecord) {
    let (_, evidence) = fixture.store.fence_record(record.id).await.unwrap().unwrap();
    assert!(evidence.iter().all(|row| row.kind != EvidenceTopic::Send), "{evidence:?}");
}

/// Checks the state after an attempted power-off.
///
/// If `proven` is true, the member's instances must restart elsewhere. If it is false, the next attempt must
/// be refused.
async fn finish(fixture: &Fixture, proven: bool) {
    if proven {
        let marked = async || fixture.entries().await.iter().any(|entry| entry == "fault").then_some(());
        until("the fault entry on its node", marked).await;
        wait_for_restarts(fixture).await;
    } else {
        // No second power-off may be sent within ten minutes.
        let guarded = async || {
            let refusals = fixture.audit("cluster.member.power_off").await;
            refusals.iter().any(|row| row.evidence.contains("powered_off_recently")).then_some(())
        };
        until("the loop guard", guarded).await;
    }
}

/// Asserts that each instance of the failed member now runs on exactly one other member.
async fn wait_for_restarts(fixture: &Fixture) {
    for (project, name) in VICTIM_INSTANCES {
        let runs = async || {
            let on = fixture.site.cluster().running_on(project, name);
            (on.len() == 1 && on[0] != VICTIM).then_some(())
        };
        until(&format!("{project}/{name} to run on other servers"), runs).await;
    }
}

/// Repairs the failed member and waits until the worker records its next incarnation.
pub(super) async fn heal_victim(fixture: &Fixture, incarnation: u64) {
    fixture.site.heal(VICTIM).unwrap();
    until("the victim to be stored as Online", async || {
        let row = fixture.victim().await.row;
        (row.online && row.incarnation.0 > incarnation).then_some(())
    })
    .await;
    until("its fault entry to be released", async || fixture.entries().await.is_empty().then_some(())).await;
}

/// Asserts the invariants that apply to every scenario.
pub(super) async fn assert_invariants(fixture: &Fixture, first_is_dead: bool) {
    let records = fixture.records().await;
    assert_records_closed_once(fixture, &records).await;
    assert!(fixture.power_off_requests() <= 1, "{} power-offs", fixture.power_off_requests());
    // The member was never Online in between, so at most one record may be marked as sent.
    assert!(records.iter().filter(|record| record.sent == Some(true)).count() <= 1, "{records:?}");
    for member in MEMBERS.iter().filter(|member| **member != VICTIM) {
        assert_eq!(
            fixture.site.bmc(member).unwrap().power_off_requests(),
            0,
            "{member} was to be powered off"
        );
    }
    assert!(fixture.site.cluster().ran_twice().is_empty(), "{:?}", fixture.site.cluster().ran_twice());

    // No former leader wrote anything after its successor took over.
    let rows = fixture.audit("").await;
    let epochs: Vec<i64> = rows.iter().filter_map(|row| row.epoch).collect();
    assert!(epochs.is_sorted(), "{epochs:?}");
    let proofs = rows.iter().filter(|row| row.action == "cluster.member.fenced").count();
    let fenced = records.iter().filter(|record| record.status == RecordStatus::Fenced).count();
    assert_eq!(proofs, fenced);

    // Each epoch had exactly one leader.
    let mut leaders_per_epoch: BTreeMap<String, usize> = BTreeMap::new();
    for line in fixture.workers.iter().flat_map(|worker| worker.lines_with("This worker leads (epoch ")) {
        let (_, epoch) = line.split_once("(epoch ").unwrap();
        *leaders_per_epoch.entry(epoch.split(')').next().unwrap().to_owned()).or_default() += 1;
    }
    assert!(leaders_per_epoch.values().all(|times| *times == 1), "{leaders_per_epoch:?}");
    let panics: Vec<_> = fixture.workers.iter().flat_map(|worker| worker.lines_with("panicked")).collect();
    assert!(panics.is_empty(), "{panics:?}");

    let living: Vec<_> = fixture.workers.iter().skip(usize::from(first_is_dead)).collect();
    let end = Instant::now() + TIMEOUT;
    loop {
        let mut roles = Vec::new();
        for worker in &living {
            assert!(worker.is_running(), "{} has ended", worker.name);
            let address = worker.address().await;
            let asked = tokio::task::spawn_blocking(move || request(&address, "GET", "/readyz", ""));
            roles.push(asked.await.unwrap());
        }
        let leaders = roles.iter().filter(|(_, role)| role.starts_with("leading")).count();
        if leaders == 1 && roles.iter().all(|(status, _)| *status == 200) {
            break;
        }
        assert!(Instant::now() < end, "{roles:?}");
        sleep(Duration::from_millis(500)).await;
    }
    for worker in &living {
        assert_counters_match_audit(fixture, worker).await;
    }
    for worker in living {
        assert_eq!(worker.terminate().await, Some(0), "{}", worker.name);
    }
}

/// Asserts that a worker's power-off counters match its audit rows. If the worker lost leadership, its
/// counters may be lower.
async fn assert_counters_match_audit(fixture: &Fixture, worker: &Process) {
    let address = worker.address().await;
    let asked = tokio::task::spawn_blocking(move || request(&address, "GET", "/metrics", "").1);
    let metrics = asked.await.unwrap();
    let rows = fixture.audit("cluster.member.power_off").await;
    for outcome in ["success", "failed", "refused"] {
        let name = format!("apelora_bmc_power_offs_total{{outcome=\"{outcome}\"}} ");
        let counted =
            metrics.lines().find_map(|line| line.strip_prefix(&name)).unwrap_or_else(|| panic!("{metrics}"));
        let counted: usize = counted.parse().unwrap();
        let by = format!("\"host\":\"{}\"", worker.name);
        let written =
            rows.iter().filter(|row| row.outcome.as_str() == outcome && row.evidence.contains(&by)).count();
        let lost_its_role = !worker.lines_with("This worker no longer leads").is_empty();
        assert!(
            counted == written || lost_its_role && counted < written,
            "{} counts {counted} {outcome} and wrote {written}",
            worker.name
        );
    }
}

/// Asserts that each fence record has exactly one closing audit row, written by the worker that closed the
/// record. Also asserts that each successful power-off has at least two Off readings.
async fn assert_records_closed_once(fixture: &Fixture, records: &[FenceRecord]) {
    let mut ends: BTreeMap<String, Vec<(String, Option<i64>)>> = BTreeMap::new();
    for row in fixture.audit("cluster.member.power_off").await {
        let evidence: Value = serde_json::from_str(&row.evidence).unwrap();
        if let Some(record) = evidence["record"].as_str() {
            ends.entry(record.into()).or_default().push((row.outcome.to_string(), row.epoch));
        }
    }
    assert_eq!(ends.len(), records.len(), "{ends:?}");
    for record in records {
        let outcome = match record.status {
            RecordStatus::Fenced => "success",
            RecordStatus::Failed => "failed",
            RecordStatus::Refused => "refused",
            status => panic!("{status:?} is no end of {record:?}"),
        };
        let by = record.adopted_by.unwrap_or(record.created_by).0.0;
        let wanted = vec![(outcome.to_owned(), i64::try_from(by).ok())];
        assert_eq!(ends[&record.id.0.to_string()], wanted, "{record:?}");
        if record.status == RecordStatus::Fenced {
            assert!(record.permit_at.is_some() && record.readings.0 >= 2, "{record:?}");
            let (_, evidence) = fixture.store.fence_record(record.id).await.unwrap().unwrap();
            let off: Vec<_> = evidence.iter().filter(|row| row.outcome == "Off").collect();
            assert!(off.len() >= 2 && off[off.len() - 1].at > off[off.len() - 2].at, "{evidence:?}");
            let sends = evidence.iter().filter(|row| row.kind == EvidenceTopic::Send);
            let answers: Vec<_> = sends.map(|row| row.outcome.as_str()).collect();
            // A request is repeated only if it was lost on its way to the BMC.
            let was_lost = matches!(answers[..], ["unanswered", _]) && fixture.power_off_requests() == 1;
            assert!(answers.len() <= 1 || was_lost, "{evidence:?}");
        }
    }
}
