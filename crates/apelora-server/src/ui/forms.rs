//! Form handlers of the web UI. They call the API as the logged-in user, so the API's policy rules apply.

use std::time::Duration;

use apelora_api::{ConfirmedOff, MaintenanceEntry, MemberDetail, NodeEntryPage};
use apelora_fencing::stored_rows::RecordStatus;
use apelora_maintenance::{entry_types, json as maintenance_json};
use apelora_pages::{FlashMessage, Form, FormAction};
use http::{Method, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::{Map, Value, json};
use tokio::time::sleep;

use super::pages::{self, PageRequest, error_advice};
use crate::error::ApiError;
use crate::request_pipeline::{RESERVATION_ATTEMPTS, RESERVATION_RETRY_DELAY};
use crate::response::Success;

/// The maximum duration of planned work that the form accepts, in hours.
const WORK_HOURS_MAX: i64 = 24 * 7;

/// The result of submitting a form. `Ok(Some(_))` is a success with a notice for the user.
type FormResult = Result<Option<FlashMessage>, ApiError>;

/// Handles the demo's form for breaking and repairing simulated servers.
pub(super) async fn servers(page: PageRequest) -> Result<Success, ApiError> {
    let Some(simulation) = page.pages.simulation.clone() else {
        return Err(ApiError::method_not_allowed("GET, HEAD"));
    };
    let form = page.submitted_form();
    let (event, server) = match form.get("repair") {
        "" => (form.get("failure"), form.get("break")),
        server => ("heal", server),
    };
    let result = simulation.play(event, server).map(|()| None).map_err(ApiError::conflict);
    respond(page, form, result, pages::servers).await
}

/// Handles a form submitted from the page of a cluster member.
pub(super) async fn server(page: PageRequest) -> Result<Success, ApiError> {
    let form = page.submitted_form();
    let result = change_server(&page, &form).await;
    respond(page, form, result, pages::server).await
}

/// Handles a form submitted from a node's page.
pub(super) async fn node(page: PageRequest) -> Result<Success, ApiError> {
    let form = page.submitted_form();
    let result = change_node(&page, &form).await;
    respond(page, form, result, pages::node).await
}

/// Handles the form that releases several holds.
pub(super) async fn release(page: PageRequest) -> Result<Success, ApiError> {
    let form = page.submitted_form();
    let result = release_selected(&page, &form).await;
    if matches!(result, Ok(None)) {
        return Ok(Success::see_other(&format!("/ui/holds?done={}", FormAction::Release.as_str())));
    }
    respond(page, form, result, pages::release).await
}

/// Handles the form that adds a hold to several nodes.
pub(super) async fn add_holds(page: PageRequest) -> Result<Success, ApiError> {
    let form = page.submitted_form();
    let result = hold_selected(&page, &form).await;
    if matches!(result, Ok(None)) {
        return Ok(Success::see_other(&format!("/ui/holds?done={}", FormAction::Add.as_str())));
    }
    respond(page, form, result, pages::add_holds).await
}

/// Responds to a form. On success it redirects to the page. On failure it shows the page again, with the
/// error and the user's input.
async fn respond<F>(
    mut page: PageRequest,
    form: Form,
    result: FormResult,
    render: impl FnOnce(PageRequest) -> F,
) -> Result<Success, ApiError>
where
    F: Future<Output = Result<Success, ApiError>>,
{
    match result {
        Ok(None) => {
            let done = form.action().map(FormAction::as_str).unwrap_or_default();
            Ok(Success::see_other(&format!("{}?done={done}", page.path())))
        }
        Ok(Some(notice)) => {
            page.notice = Some(notice);
            render(page).await
        }
        Err(error) => {
            page.notice = Some(FlashMessage::warning(error_text(&error)));
            page.form = form;
            Ok(render(page).await?.with_status(error.status()))
        }
    }
}

/// Rewords an API error for the web UI.
fn error_text(error: &ApiError) -> String {
    if let ApiError::Reserved { host, .. } = error {
        return format!(
            "Another service ({host}) is changing this node. Nothing was changed. Please try again."
        );
    }
    let text = error.text().unwrap_or(error_advice(error.status()));
    // Strip the leading reason code, which is meant for programs. Refer to the checkbox instead of the API
    // argument.
    let is_code = |prefix: &str| prefix.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    let text = text.split_once(": ").filter(|(code, _)| is_code(code)).map_or(text, |(_, text)| text);
    text.split_once(", say so with \"although_it_reads_on\"")
        .map_or_else(|| text.to_owned(), |(text, _)| format!("{text}, tick the box."))
}

fn unknown_action() -> ApiError {
    ApiError::bad_request("This page cannot do that.")
}

impl PageRequest {
    fn submitted_form(&self) -> Form {
        Form::parse(self.request.request.body())
    }

    /// Sends a write request to the API on behalf of the page's user.
    ///
    /// Retries a limited number of times if another service holds the node's reservation.
    async fn change(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Success, ApiError> {
        for _ in 1..RESERVATION_ATTEMPTS {
            match self.call(method.clone(), path, body).await {
                Err(ApiError::Reserved { .. }) => sleep(RESERVATION_RETRY_DELAY).await,
                outcome => return outcome,
            }
        }
        self.call(method, path, body).await
    }

    async fn add_hold(&self, node: &str, hold: &Value) -> Result<Success, ApiError> {
        self.change(Method::POST, &format!("/v1/nodes/{node}/maintenance"), Some(hold)).await
    }

    async fn release_hold(&self, node: &str, hold: &str, note: &str) -> Result<(), ApiError> {
        let encoded = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
        let mut path = format!("/v1/nodes/{node}/maintenance/{}", encoded(hold));
        if !note.is_empty() {
            path.push_str(&format!("?note={}", encoded(note)));
        }
        self.change(Method::DELETE, &path, None).await.map(drop)
    }
}

async fn change_node(page: &PageRequest, form: &Form) -> FormResult {
    match form.action() {
        Some(FormAction::Add) => {
            let hold = json!({"type": form.get("type"), "reason": form.get("reason")});
            page.add_hold(page.last_segment(), &hold).await?;
        }
        Some(FormAction::Release) => {
            page.release_hold(page.last_segment(), form.get("hold"), form.get("note")).await?;
        }
        _ => return Err(unknown_action()),
    }
    Ok(None)
}

/// Adds a hold to each node listed in the page's URL. An error on one node does not stop the others.
async fn hold_selected(page: &PageRequest, form: &Form) -> FormResult {
    if form.action() != Some(FormAction::Add) {
        return Err(unknown_action());
    }
    let hold = json!({"type": form.get("type"), "reason": form.get("reason")});
    let nodes = page.selected_nodes();
    let mut errors = Vec::new();
    for node in &nodes {
        match page.add_hold(node, &hold).await {
            Ok(_) => {}
            // The node already has this hold, perhaps from a previous attempt.
            Err(ApiError::Resource(refusal)) if refusal.status == StatusCode::CONFLICT => {}
            Err(error) => errors.push(error),
        }
    }
    let Some(error) = errors.first() else { return Ok(None) };
    let added = nodes.len() - errors.len();
    Err(ApiError::resource(
        error.status(),
        format!("{added} of {} nodes have the hold. The first refusal: {}", nodes.len(), error_text(error)),
    ))
}

/// Releases each hold listed in the page's URL. An error on one hold does not stop the others.
async fn release_selected(page: &PageRequest, form: &Form) -> FormResult {
    if form.action() != Some(FormAction::Release) {
        return Err(unknown_action());
    }
    let entries: NodeEntryPage = page.holds().await?;
    let selected = apelora_pages::selected_holds(&entries, page.query());
    let mut errors = Vec::new();
    for placed in &selected {
        let (node, entry) = (&placed.node, &placed.entry);
        match page.release_hold(&node.uuid, &entry.uuid, form.get("note")).await {
            // Somebody else released it at the same moment.
            Err(error) if error.status() == StatusCode::NOT_FOUND => {}
            Err(error) => errors.push((node.name.as_ref().unwrap_or(&node.uuid), error)),
            Ok(()) => {}
        }
    }
    let Some((name, error)) = errors.first() else { return Ok(None) };
    let released = selected.len() - errors.len();
    Err(ApiError::resource(
        error.status(),
        format!("{released} of {} were released. {name} was not: {}", selected.len(), error_text(error)),
    ))
}

async fn change_server(page: &PageRequest, form: &Form) -> FormResult {
    let member_path = format!("/apelora/v1/members/{}", page.last_segment());
    let reason = json!({"reason": form.get("reason")});
    match form.action() {
        Some(FormAction::ConfirmOff) => {
            let (typed, name) =
                (form.get("member"), percent_decode_str(page.last_segment()).decode_utf8_lossy());
            if typed != name {
                return Err(ApiError::bad_request(format!(
                    "You typed {typed}, and this is the page of {name}. Type the name of the server that is off."
                )));
            }
            let mut body = json!({
                "member": form.get("member"),
                "incarnation": form.get("incarnation").parse::<u64>().ok(),
                "reason": form.get("reason"),
            });
            if !form.get("although_it_reads_on").is_empty() {
                body["although_it_reads_on"] = true.into();
            }
            let path = format!("{member_path}/confirm-off");
            let confirmed: ConfirmedOff =
                page.parse_response(page.change(Method::POST, &path, Some(&body)).await?)?;
            if !confirmed.warnings.is_empty() {
                let text = format!("The server counts as off. {}", confirmed.warnings.join(" "));
                return Ok(Some(FlashMessage::warning(text)));
            }
        }
        Some(FormAction::Trust) => {
            page.change(Method::POST, &format!("{member_path}/trust"), Some(&reason)).await?;
        }
        Some(FormAction::EndBoot) => {
            page.change(Method::POST, &format!("{member_path}/end-boot"), Some(&reason)).await?;
        }
        Some(FormAction::Add) => {
            let member = page.get::<MemberDetail>(&member_path).await?.member;
            let node =
                member.node_uuid.ok_or_else(|| ApiError::conflict("This server has no node to hold."))?;
            page.add_hold(&node, &json!({"type": form.get("type"), "reason": form.get("reason")})).await?;
        }
        Some(FormAction::StartWork) => return start_work(page, form, &member_path).await,
        Some(FormAction::EndWork) => end_work(page, form, &member_path).await?,
        _ => return Err(unknown_action()),
    }
    Ok(None)
}

/// Adds a power lock to the server's node, as `apelora member work start` does.
async fn start_work(page: &PageRequest, form: &Form, member_path: &str) -> FormResult {
    let reason = form.get("reason");
    if !reason.chars().any(char::is_alphanumeric) {
        return Err(ApiError::bad_request("Describe the work. Whoever is on call will read it."));
    }
    let mut extra = Map::new();
    if let Ok(hours) = form.get("hours").parse::<i64>() {
        let until = page.now()
            + Duration::from_secs(3_600) * u32::try_from(hours.clamp(1, WORK_HOURS_MAX)).unwrap_or(1);
        extra.insert("until".to_owned(), maintenance_json::format_iso(until).into());
    }
    let before: MemberDetail = page.get(member_path).await?;
    let name = &before.member.name;
    let node = before.member.node_uuid.as_ref().ok_or_else(|| {
        let remedy = before.node_remedy.as_deref().unwrap_or_default();
        ApiError::conflict(format!("{name} has no node, and the lock is a hold of the node. {remedy}"))
    })?;
    let hold = json!({"type": entry_types::POWER_LOCK, "reason": reason, "extra": extra});
    let added = page.add_hold(node, &hold).await?;
    let entry: MaintenanceEntry = page.parse_response(added)?;

    // The worker may have sent a power-off before the lock was set.
    let after = page.get::<MemberDetail>(member_path).await?.member;
    if after.power_locks.iter().all(|lock| lock.entry_uuid != entry.uuid) {
        let text = format!("{name} is not locked: its node changed at the same moment. Please repeat it.");
        return Err(ApiError::conflict(text));
    }
    let was_sent = after.in_progress.is_some_and(|open| open.status == RecordStatus::Sent);
    Ok(was_sent.then(|| {
        FlashMessage::warning(format!(
            "Wait: a power-off was sent before {name} was locked. It may go off at any moment."
        ))
    }))
}

/// Releases a power lock of the server, as `apelora member work stop` does.
async fn end_work(page: &PageRequest, form: &Form, member_path: &str) -> Result<(), ApiError> {
    let member = page.get::<MemberDetail>(member_path).await?.member;
    let hold = form.get("hold");
    let lock = member.work_locks().find(|lock| lock.entry_uuid == hold);
    let lock = lock.ok_or_else(|| ApiError::not_found("This work has ended already."))?;
    if apelora_pages::is_switched_off_on_release(&member) && form.get("switch_off").is_empty() {
        return Err(ApiError::conflict(format!(
            "{} does not answer. Without its lock it is switched off at once, even while it boots. Wait until it runs, \
             or tick the box.",
            member.name
        )));
    }
    page.release_hold(&lock.node_uuid, hold, form.get("note")).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_for_people() {
        let text = "reads_on: Member s4 is not confirmed off: it runs. Only if you see that it is off, say so with \
                    \"although_it_reads_on\": true, or `apelora member confirm-off s4`";
        assert_eq!(
            error_text(&ApiError::conflict(text)),
            "Member s4 is not confirmed off: it runs. Only if you see that it is off, tick the box."
        );
        assert_eq!(error_text(&ApiError::conflict("Node x: it is full")), "Node x: it is full");
        let reserved = ApiError::Reserved { uuid: "u".to_owned(), host: "ironic-1".to_owned() };
        assert!(error_text(&reserved).contains("ironic-1"));
    }
}
