//! Delivers to one target.

use std::sync::Arc;
use std::time::Duration;

use apelora_api::NewTarget;
use apelora_delivery::{ATTEMPT_TIMEOUT, Attempt, Destination};
use apelora_notify::{Content, Failure, FailureKind, HEARTBEAT_INTERVAL, Message, Topic, after_attempt};
use apelora_store::{AttemptResult, Claim, StoreError, StoredTarget};
use secrecy::ExposeSecret as _;
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::{is_heartbeat, message_id};
use crate::app::App;

/// How long a target stays claimed. If the sender is killed, another one takes over after this time.
const CLAIM_DURATION: Duration = ATTEMPT_TIMEOUT.saturating_add(Duration::from_secs(5));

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

/// Makes one attempt, if the target is due. Returns the pause before the next message, if that may follow.
async fn attempt_next(app: &App, target: &StoredTarget) -> Result<Option<Duration>, StoreError> {
    // The attempt must end before the claim does, however long the database takes to grant it.
    let deadline = Instant::now() + ATTEMPT_TIMEOUT;
    let is_heartbeat = is_heartbeat(target);
    let claim = app.store().claim_target(target.id, CLAIM_DURATION, !is_heartbeat).await?;
    let Some(claim) = claim else { return Ok(None) };
    let Claim { failures, message: waiting, .. } = &claim;

    let message =
        waiting.as_ref().map(|waiting| serde_json::from_str::<Message>(&waiting.message)).transpose();
    let outcome = match &message {
        Ok(message) => send(app, target, message.as_ref(), deadline).await,
        Err(_) => Err(unreadable(FailureKind::Invalid, "a message")),
    };
    let kind = outcome.as_ref().err().map(|failure| failure.kind);
    let next = after_attempt(kind, *failures, waiting.as_ref().map_or(0, |waiting| waiting.failures));
    let pause = if is_heartbeat { HEARTBEAT_INTERVAL } else { next.pause };

    let (name, host) = (&target.settings.name, &target.settings.host);
    let id = message.as_ref().ok().and_then(Option::as_ref).map(|message| message.id.as_str());
    match &outcome {
        Ok(_) if is_heartbeat => {}
        Ok(answer) => info!(target = name, host, id, answer, "a message was delivered"),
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
    let error = outcome.err().map(|failure| failure.cause);
    let result = AttemptResult { error, failing: next.failing, keep_message: next.keep_message, pause };
    app.store().record_attempt(&claim, &result).await?;
    Ok((kind.is_none() && !is_heartbeat).then_some(pause))
}

/// Sends a test message past the outbox. Returns the status of the target's answer.
pub(crate) async fn send_test(app: &App, target: &StoredTarget, user: &str) -> Result<String, Failure> {
    let line =
        format!("This is a test of the target {} by {user}, sent from {}.", target.settings.name, app.host());
    let content = Content::new(Topic::Test, "Test", [line]);
    let message = Message { id: message_id(app), at: unix_time(app), link: None, content };
    let answer = send(app, target, Some(&message), Instant::now() + ATTEMPT_TIMEOUT).await?;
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
    deadline: Instant,
) -> Result<String, Failure> {
    let settings = serde_json::from_str::<NewTarget>(target.settings.secrets.expose_secret()).ok();
    let destination = settings.and_then(|settings| Destination::new(&settings).ok());
    let destination = destination.ok_or_else(|| unreadable(FailureKind::Refused, "the target"))?;
    destination.send(Attempt { message, now: unix_time(app), host: app.host(), deadline }).await
}

fn unreadable(kind: FailureKind, subject: &str) -> Failure {
    Failure {
        kind,
        cause: format!("{subject} cannot be read from the database; upgrade all Apelora servers"),
    }
}

fn unix_time(app: &App) -> i64 {
    app.now().assume_utc().unix_timestamp()
}
