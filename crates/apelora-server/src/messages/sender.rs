//! Delivers to one target.

use std::sync::Arc;
use std::time::Duration;

use apelora_api::{NewTarget, TargetKind};
use apelora_delivery::{ATTEMPT_TIMEOUT, Accepted, Attempt, Destination};
use apelora_notify::{
    Choice, Content, Failure, FailureKind, HEARTBEAT_INTERVAL, Message, Topic, VERDICT_MARKS, Waiting,
    after_attempt, choose, choose_oldest,
};
use apelora_store::{AttemptResult, Claim, Delivery, StoreError, StoredTarget};
use futures_util::future::BoxFuture;
use secrecy::ExposeSecret as _;
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::{error, info, warn};

use super::{is_heartbeat, message_id};
use crate::app::App;

/// How long a target stays claimed. If the sender is killed, another one takes over after this time.
const CLAIM_DURATION: Duration = ATTEMPT_TIMEOUT.saturating_add(Duration::from_secs(5));
/// When a claim is renewed. Only an attempt at a mail server lasts that long.
const RENEW_AFTER: Duration = ATTEMPT_TIMEOUT.saturating_add(Duration::from_secs(1));
/// After this time, an attempt gives way to a new call for a person.
const GIVE_WAY_AFTER: Duration = Duration::from_secs(30);
/// How long a test may take. A client waits a minute.
const TEST_TIMEOUT: Duration = Duration::from_secs(45);
/// How long an attempt without the database may take. It can delay the server's next start.
const DIRECT_TIMEOUT: Duration = Duration::from_secs(45);

/// Sends the target's messages until none is left or an attempt fails. A heartbeat URL is called once.
pub(super) async fn deliver(app: Arc<App>, target: StoredTarget) {
    loop {
        match attempt_next(&app, &target).await {
            Ok(Some(pause)) => tokio::time::sleep(pause).await,
            Ok(None) => return,
            Err(error) => {
                return warn!(target = target.settings.name, ?error, "the outbox cannot be updated");
            }
        }
    }
}

/// The message of an attempt.
struct Next {
    seq: i64,
    rejections: u64,
    /// `None` if it cannot be read.
    message: Option<Message>,
    /// The messages that are outdated once it has arrived.
    outdated: Vec<i64>,
}

async fn next_message(app: &App, target: &StoredTarget, claim: &Claim) -> Result<Option<Next>, StoreError> {
    let rows = app.store().waiting_messages(claim.target, &VERDICT_MARKS).await?;
    let mut messages: Vec<Option<Message>> =
        rows.iter().map(|row| serde_json::from_str(&row.message).ok()).collect();
    let queue: Vec<_> = std::iter::zip(&rows, &messages)
        .map(|(row, message)| Waiting {
            content: message.as_ref().map(|it| &it.content),
            rejections: row.rejections,
        })
        .collect();
    let choice = if target.settings.kind == TargetKind::Pagerduty.as_str() {
        // Its events keep their order, because a late `resolve` would close a newer alert.
        choose_oldest(&queue)
    } else {
        choose(&queue, claim.failures > 0)
    };
    Ok(choice.map(|Choice { next, rejections, outdated }| Next {
        seq: rows[next].seq,
        rejections,
        message: messages.swap_remove(next),
        outdated: outdated.into_iter().map(|at| rows[at].seq).collect(),
    }))
}

/// Renews a claim for as long as its attempt may go on. Returns why it must end.
async fn keep_claim(app: &App, claim: &Claim, began_at: Instant) -> Failure {
    let mut renewed_at = began_at;
    let cause = loop {
        sleep_until(renewed_at + RENEW_AFTER).await;
        // The attempt must end before the claim does, however long the database takes.
        let ends_at = std::mem::replace(&mut renewed_at, Instant::now()) + CLAIM_DURATION;
        match timeout_at(ends_at, app.store().renew_claim(claim, CLAIM_DURATION)).await {
            Ok(Ok(Some(true))) if began_at.elapsed() >= GIVE_WAY_AFTER => {
                break "an urgent notification is waiting";
            }
            Ok(Ok(Some(_))) => {}
            _ => break "the database grants no more time",
        }
    };
    let cause = format!("no answer within {} s, and {cause}", began_at.elapsed().as_secs());
    Failure { kind: FailureKind::Transient(None), cause }
}

/// Makes one attempt, if the target is due. Returns the pause before the next message, if that may follow.
async fn attempt_next(app: &App, target: &StoredTarget) -> Result<Option<Duration>, StoreError> {
    let (began_at, is_heartbeat) = (Instant::now(), is_heartbeat(target));
    let claim = app.store().claim_target(target.id, CLAIM_DURATION, !is_heartbeat).await?;
    let Some(claim) = claim else { return Ok(None) };
    let waiting = if is_heartbeat { None } else { next_message(app, target, &claim).await? };
    let message = waiting.as_ref().and_then(|waiting| waiting.message.as_ref());
    let outcome = if message.is_none() && !is_heartbeat {
        Err(unreadable(FailureKind::Invalid, "a notification"))
    } else {
        tokio::select! {
            outcome = send(app, target, message, began_at, Duration::MAX) => outcome,
            failure = keep_claim(app, &claim, began_at) => Err(failure),
        }
    };
    let kind = outcome.as_ref().err().map(|failure| failure.kind);
    let next = after_attempt(kind, claim.failures, waiting.as_ref().map_or(0, |waiting| waiting.rejections));
    let pause = if is_heartbeat { HEARTBEAT_INTERVAL } else { next.pause };
    let seq = waiting.as_ref().map(|waiting| waiting.seq);
    let outdated = waiting.as_ref().filter(|_| outcome.is_ok()).map_or(&[][..], |waiting| &waiting.outdated);

    let is_partial = outcome.as_ref().is_ok_and(|accepted| !accepted.is_complete);
    let rest = message
        .filter(|_| is_partial)
        .map(|it| Message { requests_done: it.requests_done + 1, ..it.clone() });

    let (name, host) = (&target.settings.name, &target.settings.host);
    let id = message.map(|message| message.id.as_str());
    match &outcome {
        Ok(_) if is_heartbeat || is_partial => {}
        Ok(Accepted { answer, .. }) => {
            info!(target = name, host, id, answer, outdated = outdated.len(), "a message was delivered");
        }
        Err(Failure { cause, .. }) if next.keep_message || is_heartbeat => {
            warn!(
                target = name,
                host,
                id,
                cause,
                retry_in_secs = pause.as_secs(),
                "a target was not reached"
            );
        }
        Err(Failure { cause, .. }) => error!(target = name, host, id, cause, "a message was given up"),
    }
    let result = AttemptResult {
        delivery: message
            .filter(|it| outcome.is_ok() && it.requests_done == 0)
            .and_then(|message| delivery(app, name, message)),
        error: outcome.err().map(|failure| failure.cause),
        failing: next.failing,
        finished: outdated.iter().copied().chain(seq.filter(|_| !next.keep_message && !is_partial)).collect(),
        continued: seq.zip(rest.and_then(|rest| serde_json::to_string(&rest).ok())),
        rejected: seq.filter(|_| kind.is_some_and(FailureKind::is_rejection)),
        pause,
        is_pause_asked: matches!(kind, Some(FailureKind::Transient(Some(_)))),
    };
    app.store().record_attempt(&claim, &result).await?;
    Ok((kind.is_none() && !is_heartbeat).then_some(pause))
}

/// Describes a delivered message for the audit trail, if it is about incidents.
fn delivery(app: &App, target: &str, message: &Message) -> Option<Delivery> {
    let with_member = |id: &String| Some((apelora_incidents::parse_id(id)?.1.to_owned(), id.clone()));
    let incidents: Vec<_> = message.incidents.iter().filter_map(with_member).collect();
    let (target, title) = (target.to_owned(), message.content.title.clone());
    (!incidents.is_empty()).then(|| Delivery { id: app.new_id(), target, title, incidents })
}

/// Sends a test message past the outbox. Returns the status of the target's answer.
pub(crate) async fn send_test(app: &App, target: &StoredTarget, user: &str) -> Result<String, Failure> {
    let line =
        format!("This is a test of the target {} by {user}, sent from {}.", target.settings.name, app.host());
    let content = Content::new(Topic::Test, "Test", [line]);
    let message = Message::new(message_id(app), unix_time(app), content);
    let answer = send(app, target, Some(&message), Instant::now(), TEST_TIMEOUT).await?.answer;
    // The request's deadline for the database may have passed. It does not apply to another task.
    let (store, id) = (app.store().clone(), target.id);
    if let Ok(Err(error)) = tokio::spawn(async move { store.record_target_works(id).await }).await {
        warn!(target = target.settings.name, ?error, "the result of a test cannot be stored");
    }
    Ok(answer)
}

async fn send(
    app: &App,
    target: &StoredTarget,
    message: Option<&Message>,
    began_at: Instant,
    max_duration: Duration,
) -> Result<Accepted, Failure> {
    let destination = destination(target.settings.secrets.expose_secret())?;
    let deadline = began_at + destination.max_duration().min(max_duration);
    destination.send(Attempt { message, now: unix_time(app), host: app.host(), deadline }).await
}

/// Makes one attempt of at most 45 s without the database. Returns the status of the target's answer.
///
/// `settings` is the JSON that the database stores for the target, and `now` is in seconds of Unix time.
pub fn send_directly<'a>(
    settings: &'a str,
    message: &'a Message,
    host: &'a str,
    now: i64,
) -> BoxFuture<'a, Result<String, Failure>> {
    Box::pin(async move {
        let destination = destination(settings)?;
        let deadline = Instant::now() + destination.max_duration().min(DIRECT_TIMEOUT);
        Ok(destination.send(Attempt { message: Some(message), now, host, deadline }).await?.answer)
    })
}

fn destination(settings: &str) -> Result<Destination, Failure> {
    let settings = serde_json::from_str::<NewTarget>(settings).ok();
    let destination = settings.and_then(|settings| Destination::new(&settings).ok());
    destination.ok_or_else(|| unreadable(FailureKind::Refused, "the target"))
}

fn unreadable(kind: FailureKind, subject: &str) -> Failure {
    Failure {
        kind,
        cause: format!(
            "this Apelora server cannot read {subject} from the database; upgrade all Apelora servers"
        ),
    }
}

fn unix_time(app: &App) -> i64 {
    app.now().assume_utc().unix_timestamp()
}
