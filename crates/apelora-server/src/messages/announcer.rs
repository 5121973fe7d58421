//! Asks `apelora-notify` what to say, and stores its answer in the outbox.

use std::time::Duration;

use apelora_incidents::{failures, with_cluster_outages};
use apelora_notify::{
    HOLD_BATCH, Input, Listener, Memory, Message, Outgoing, PROOF_BATCH, Proof, Recovery, RunningWindow,
    WINDOW_WARNING,
};
use apelora_pages::Section;
use apelora_store::{
    Announcement, AnnouncerState, DatabaseRecovery, EntryWithNode, OpenOutages, ProofQuery, QueuedMessage,
    StoreError,
};
use tokio::time::Instant;

use super::{RoundError, is_heartbeat, message_id};
use crate::app::App;
use crate::cluster::ClusterSnapshot;

/// How long after its end an incident can still be the subject of a message.
const AFTERMATH_SECS: u64 = 1_200;
/// How long a message waits for the ids of its incidents.
const LINK_TIMEOUT: Duration = Duration::from_secs(2);
/// A doubt that lasts longer is not the start of a failure.
pub(crate) const DOUBT_SECS: u64 = 60;

/// An incident that a message can be about.
struct RecentIncident {
    id: String,
    member: String,
    has_ended: bool,
}

/// Queues the messages that are due. Returns the snapshot that it has judged.
///
/// `worked_at` is the end of the latest round without an error.
pub(super) async fn announce(
    app: &App,
    link: Option<&str>,
    worked_at: Instant,
) -> Result<ClusterSnapshot, RoundError> {
    // The memory is read first. If the decision is stored, its facts are therefore newer than the memory's.
    let AnnouncerState { now, version, memory, hold_events } =
        app.store().announcer_state(HOLD_BATCH).await?;
    let newest = ProofQuery { limit: PROOF_BATCH, ..ProofQuery::default() };
    let proofs = app.store().proofs(&newest).await?;
    let snapshot = app.snapshot().await.map_err(RoundError::Status)?;
    let (status, targets) = (snapshot.status(), snapshot.targets());

    let listeners: Vec<Listener> = targets
        .iter()
        .filter(|target| !is_heartbeat(target))
        .map(|target| Listener { id: target.id.to_string(), everything: target.settings.everything })
        .collect();
    if listeners.is_empty() {
        return Ok(snapshot);
    }
    let (mut keys, events): (Vec<_>, Vec<_>) =
        hold_events.into_iter().map(|stored| (stored.seq, (stored.at, stored.event))).unzip();
    let proofs: Vec<Proof> = proofs
        .into_iter()
        .map(|proof| Proof { seq: proof.seq, member: proof.member.to_string(), age: proof.age })
        .collect();
    let running =
        |EntryWithNode { node, entry }| RunningWindow { node: node.name.unwrap_or(node.uuid), entry };
    let windows: Vec<_> =
        app.store().ending_windows(WINDOW_WARNING).await?.into_iter().map(running).collect();
    let recovery = |DatabaseRecovery { id, host, is_manual, missing, new_cluster, .. }| Recovery {
        id,
        host,
        is_manual,
        missing,
        may_have_lost_commits: new_cluster.is_some(),
    };
    let recoveries: Vec<_> = app.store().database_recoveries().await?.into_iter().map(recovery).collect();
    let memory = Memory::from_json(&memory);
    let input = Input {
        now,
        stalled_for: worked_at.elapsed(),
        status,
        hold_events: &events,
        ending_windows: &windows,
        is_beside_ironic: app.store().ironic_url().is_some(),
        proofs: &proofs,
        recoveries: &recoveries,
        listeners: &listeners,
    };
    let announced = apelora_notify::announce(&memory, &input);
    if announced.memory == memory && announced.messages.is_empty() {
        return Ok(snapshot);
    }
    if !announced.covers_hold_events {
        keys.clear();
    }
    let incidents = if announced.messages.is_empty() { Vec::new() } else { incidents_for_links(app).await };
    let queued = |Outgoing { to, content }| {
        let at = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let mut message =
            Message { link: link.map(str::to_owned), ..Message::new(message_id(app), at, content) };
        let concerned =
            incidents.iter().filter(|it| message.content.is_about_incident(&it.member, it.has_ended));
        message.incidents = concerned.map(|it| it.id.clone()).collect();
        message.incident_link = link.and_then(|link| incident_link(link, &message.incidents));
        QueuedMessage {
            targets: targets
                .iter()
                .map(|target| target.id)
                .filter(|id| to.contains(&id.to_string()))
                .collect(),
            message: serde_json::to_string(&message).unwrap_or_default(),
            is_call: message.content.is_call(),
        }
    };
    let messages = announced.messages.into_iter().map(queued).collect();
    // If this is not stored, another server was faster.
    app.store()
        .announce(&Announcement { version, memory: announced.memory.to_json(), hold_events: keys, messages })
        .await?;
    Ok(snapshot)
}

/// Like [`recent_incidents`], but returns none if they cannot be read soon: a message matters more than its link.
async fn incidents_for_links(app: &App) -> Vec<RecentIncident> {
    let read = tokio::time::timeout(LINK_TIMEOUT, recent_incidents(app)).await;
    read.ok().and_then(Result::ok).unwrap_or_else(|| {
        tracing::warn!("the incidents could not be read, so these messages do not link to them");
        Vec::new()
    })
}

/// Returns the incidents that are beginning, last or have just ended.
async fn recent_incidents(app: &App) -> Result<Vec<RecentIncident>, StoreError> {
    let OpenOutages { now, tracker } = app.store().open_outages().await?;
    let since = now.saturating_sub(AFTERMATH_SECS);
    let clusters = app.store().cluster_outages(since).await?;
    let ended = app.store().ended_incidents(None, since).await?;
    let recent = |(noticed_at, member): (u64, &str), has_ended| RecentIncident {
        id: apelora_incidents::id(noticed_at, member),
        member: member.to_owned(),
        has_ended,
    };
    // The first alarm goes out a pass before its incident begins.
    let doubts =
        tracker.doubts.iter().filter(|(_, doubt)| !doubt.is_planned && doubt.since + DOUBT_SECS >= now);
    let mut all: Vec<_> =
        doubts.map(|(member, doubt)| recent((doubt.since, member.as_str()), false)).collect();
    let lasting = Vec::from_iter(tracker.cluster_outage());
    for (outages, clusters, has_ended) in [(tracker.open, lasting, false), (ended, clusters, true)] {
        let incidents = with_cluster_outages(failures(outages, Vec::new()), &clusters);
        all.extend(incidents.iter().map(|failure| recent(failure.key(), has_ended)));
    }
    Ok(all)
}

/// Returns the address of the incident's page, or that of the list if there are several. `pages` ends with `/ui/`.
fn incident_link(pages: &str, incidents: &[String]) -> Option<String> {
    let path = match incidents {
        [] => return None,
        [only] => apelora_pages::incident_url(only),
        _ => Section::Incidents.url().to_owned(),
    };
    Some(format!("{}{path}", pages.trim_end_matches("/ui/")))
}
