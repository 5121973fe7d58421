//! Form handlers of the web UI. They call the API as the logged-in user, so the API's policy rules apply.

use std::time::Duration;

use apelora_api::{ConfirmedOff, LockIfSafe, MaintenanceEntry, MemberDetail, NewMaintenanceEntry};
use apelora_fencing::Way;
use apelora_fencing::stored_rows::RecordStatus;
use apelora_maintenance::{entry_types, json as maintenance_json};
use apelora_pages::{FieldError, FlashMessage, Form, FormAction, Versioned, Viewer};
use apelora_verdict::already_out_of_service;
use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::add_holds::add_to_node;
use super::pages::{self, PageRequest, error_advice};
use super::submissions::Repeatable;
use crate::cluster::SharedSnapshot;
use crate::error::{ApiError, Refusal};
use crate::request_pipeline::{RESERVATION_ATTEMPTS, RESERVATION_RETRY_DELAY, with_own_deadline};
use crate::response::Success;

/// The maximum duration of planned work that the form accepts, in hours.
const WORK_HOURS_MAX: i64 = 24 * 7;

/// The result of submitting a form. `Ok(Some(_))` is a success with a notice for the user.
pub(super) type FormResult = Result<Option<FlashMessage>, ApiError>;

impl Repeatable for FormResult {
    fn lifetime(&self) -> Option<Duration> {
        match self {
            // A reload does not repeat a redirected form, so only a second click can.
            Ok(None) => Some(Duration::from_secs(10)),
            // The user is asked to retry.
            Err(error) if error.status().is_server_error() => Some(Duration::ZERO),
            _ => None,
        }
    }
}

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
    let play = async { simulation.play(event, server).map(|()| None).map_err(ApiError::conflict) };
    let result = page.pages.forms.once(&page, play).await;
    respond(page, form, result, pages::servers).await
}

/// Handles a form submitted from the page of a cluster member.
pub(super) async fn server(page: PageRequest) -> Result<Success, ApiError> {
    let form = page.submitted_form();
    let result = page.pages.forms.once(&page, change_server(&page, &form)).await;
    respond(page, form, result, pages::server).await
}

/// Handles a form submitted from a node's page.
pub(super) async fn node(page: PageRequest) -> Result<Success, ApiError> {
    let form = page.submitted_form();
    let result = page.pages.forms.once(&page, change_node(&page, &form)).await;
    respond(page, form, result, pages::node).await
}

/// Responds to a form. On success it redirects to the page. On failure it shows the page again, with the
/// error and the user's input.
pub(super) async fn respond<F>(
    mut page: PageRequest,
    form: Form,
    result: FormResult,
    render: impl FnOnce(PageRequest) -> F,
) -> Result<Success, ApiError>
where
    F: Future<Output = Result<Success, ApiError>>,
{
    page.snapshot = Some(SharedSnapshot::default());
    match result {
        Ok(None) if page.warning.get().is_none() => {
            let done = form.action().map(FormAction::as_str).unwrap_or_default();
            Ok(Success::see_other(&format!("{}?done={done}", page.path())))
        }
        Ok(notice) => {
            page.notice = notice.or_else(|| form.action().map(FlashMessage::success));
            with_own_deadline(render(page)).await
        }
        Err(error) => {
            page.notice = Some(FlashMessage::warning(error_text(&error)));
            page.form = form.with_error(error.field().cloned());
            Ok(with_own_deadline(render(page)).await?.with_status(error.status()))
        }
    }
}

/// Rewords an API error for the web UI.
pub(super) fn error_text(error: &ApiError) -> String {
    match error {
        ApiError::Reserved { host, .. } => {
            format!("Another service ({host}) is changing this node. Nothing was changed. Please try again.")
        }
        ApiError::Resource(Refusal { field: Some(field), .. }) => field.sentence(),
        ApiError::Resource(Refusal { page_text: Some(text), .. }) => text.clone(),
        _ => error.text().unwrap_or(error_advice(error.status())).to_owned(),
    }
}

pub(super) fn unknown_action() -> ApiError {
    ApiError::bad_request("This page cannot do that.")
}

/// Refuses a form whose `object`, which is called `name`, is no longer as the page showed it.
pub(super) fn check_unchanged(form: &Form, object: &impl Versioned, name: &str) -> Result<(), ApiError> {
    if object.has_changed_since(form) {
        return Err(ApiError::conflict(format!(
            "{name} has changed since you opened the form, so nothing was done. Review it, and send the form again."
        )));
    }
    Ok(())
}

/// Refuses a form that would end another user's hold without the confirmation.
pub(super) fn check_confirmation(
    form: &Form,
    entry: &MaintenanceEntry,
    viewer: &Viewer,
) -> Result<(), ApiError> {
    if apelora_pages::lacks_confirmation(form, entry, viewer) {
        return Err(ApiError::conflict(
            "Nothing was changed. To end what another user has added, tick the box.",
        ));
    }
    Ok(())
}

impl PageRequest {
    pub(super) fn submitted_form(&self) -> Form {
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

    pub(super) async fn add_hold(
        &self,
        node: &str,
        hold: &NewMaintenanceEntry,
    ) -> Result<MaintenanceEntry, ApiError> {
        let path = format!("/v1/nodes/{node}/maintenance");
        self.parse_response(self.change(Method::POST, &path, Some(&json!(hold))).await?)
    }

    pub(super) async fn release_hold(&self, node: &str, hold: &str, form: &Form) -> Result<(), ApiError> {
        let encoded = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
        let (note, switch_off) = (encoded(form.get("note")), !form.get("switch_off").is_empty());
        let path =
            format!("/v1/nodes/{node}/maintenance/{}?note={note}&switch_off={switch_off}", encoded(hold));
        self.change(Method::DELETE, &path, None).await.map(drop)
    }
}

async fn change_node(page: &PageRequest, form: &Form) -> FormResult {
    let node = page.last_segment();
    match form.action() {
        Some(FormAction::Add) => {
            // The name in the URL may belong to another node by now.
            let in_url = percent_decode_str(node).decode_utf8_lossy();
            let reviewed = form.get_all("node").next().unwrap_or(&in_url);
            add_to_node(page, reviewed, form).await?;
        }
        Some(FormAction::Amend) => return amend(page, node, form).await,
        Some(action @ (FormAction::Release | FormAction::Cancel)) => {
            let entries = page.holds_and_windows(node).await?;
            let entry = chosen_entry(&entries, form)?;
            if action == FormAction::Cancel && !entry.is_planned() {
                return Err(ApiError::conflict(
                    "The window has begun in the meantime. Release it to end it.",
                ));
            }
            check_unchanged(form, entry, "The hold")?;
            check_confirmation(form, entry, &page.plain_viewer())?;
            page.release_hold(node, &entry.uuid, form).await?;
        }
        _ => return Err(unknown_action()),
    }
    Ok(None)
}

/// Returns the hold or planned window that a form is about.
fn chosen_entry<'a>(entries: &'a [MaintenanceEntry], form: &Form) -> Result<&'a MaintenanceEntry, ApiError> {
    let entry = entries.iter().find(|entry| entry.uuid == form.get("hold"));
    entry.ok_or_else(|| ApiError::not_found("This hold has ended in the meantime. Nothing was changed."))
}

/// Changes the user's own hold, by adding it again.
async fn amend(page: &PageRequest, node: &str, form: &Form) -> FormResult {
    let entries = page.holds_and_windows(node).await?;
    let before = chosen_entry(&entries, form)?;
    if before.asserted_by.as_ref() != Some(&page.request.caller.user) {
        return Err(ApiError::forbidden("Only its author can change a hold."));
    }
    check_unchanged(form, before, "The hold")?;
    apelora_pages::check_hold_form(form, before.is_planned(), page.now())?;
    let hold = apelora_pages::amended_hold(form, before);
    if apelora_pages::meets_other_window(&hold, before, &entries) {
        return Err(ApiError::conflict(
            "These times overlap another of your windows. Change or cancel that one first.",
        ));
    }
    let after = page.add_hold(node, &hold).await?;
    if after.uuid == before.uuid {
        return Ok(None);
    }
    let text = "A second hold was added instead, because the first one is not of your current project, or has just ended.";
    Ok(Some(FlashMessage::warning(text)))
}

async fn change_server(page: &PageRequest, form: &Form) -> FormResult {
    let member_path = format!("/apelora/v1/members/{}", page.last_segment());
    let reason = json!({"reason": form.get("reason")});
    match form.action() {
        Some(FormAction::ConfirmOff) => {
            let (typed, name) =
                (form.get("member"), percent_decode_str(page.last_segment()).decode_utf8_lossy());
            if typed != name {
                let problem = format!(
                    "You typed {typed}, and this is the page of {name}. Type the name of the server that is off."
                );
                return Err(FieldError::new("member", &problem).into());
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
                let text = format!("Your confirmation was recorded. {}", confirmed.warnings.join(" "));
                return Ok(Some(FlashMessage::warning(text)));
            }
        }
        Some(FormAction::Trust) => {
            page.change(Method::POST, &format!("{member_path}/trust"), Some(&reason)).await?;
        }
        Some(action @ (FormAction::Dismiss | FormAction::EndBoot)) => {
            let member = page.get::<MemberDetail>(&member_path).await?.member;
            check_unchanged(form, &member, "The state of the server")?;
            let operation = if action == FormAction::Dismiss { "dismiss" } else { "end-boot" };
            page.change(Method::POST, &format!("{member_path}/{operation}"), Some(&reason)).await?;
        }
        Some(FormAction::Add) => {
            let member = page.get::<MemberDetail>(&member_path).await?.member;
            let node =
                member.node_uuid.ok_or_else(|| ApiError::conflict("This server has no node to hold."))?;
            add_to_node(page, &node, form).await?;
        }
        Some(FormAction::StartWork) => return start_work(page, form, &member_path).await,
        Some(FormAction::EndWork) => end_work(page, form, &member_path).await?,
        _ => return Err(unknown_action()),
    }
    Ok(None)
}

/// Adds a power lock to the server's node, as `apelora member work start` does. An objection needs the box `despite`.
async fn start_work(page: &PageRequest, form: &Form, member_path: &str) -> FormResult {
    let reason = form.get("reason");
    if !reason.chars().any(char::is_alphanumeric) {
        return Err(FieldError::new("reason", "Describe the work. Whoever is on call will read it.").into());
    }
    let until = form.get("hours").parse::<i64>().ok().map(|hours| {
        let hours = u32::try_from(hours.clamp(1, WORK_HOURS_MAX)).unwrap_or(1);
        maintenance_json::format_iso(page.now() + Duration::from_secs(3_600) * hours)
    });
    let before: MemberDetail = page.get(member_path).await?;
    let name = &before.member.name;
    let node = before.member.node_uuid.as_ref().ok_or_else(|| {
        let remedy = before.node_remedy.as_deref().unwrap_or_default();
        ApiError::conflict(format!("{name} has no node, and the lock is a hold of the node. {remedy}"))
    })?;
    if before.member.work_locks().any(|lock| lock.belongs_to(&page.request.caller.user)) {
        return Err(ApiError::conflict(format!(
            "{name} is locked by you already, and that lock is unchanged. You can change it on the page of its node."
        )));
    }
    let mut doubt = None;
    if form.get("despite").is_empty() && !before.member.has_failed() {
        if let Some(objections) = before.work_safety.as_ref().filter(|safety| !safety.is_safe) {
            let sentences: Vec<_> = objections.objections.iter().map(|it| it.sentence.as_str()).collect();
            return Err(ApiError::conflict(format!("{name} was not locked. {}", sentences.join(" "))));
        } else if already_out_of_service(&before.member).is_none() {
            let lock = json!({"reason": reason, "until": until});
            match page.change(Method::POST, &format!("{member_path}/lock-if-safe"), Some(&lock)).await {
                // The leader may have crashed with this very server.
                Err(error) if error.text().is_some_and(|text| text.starts_with(LockIfSafe::NOT_CHECKED)) => {
                    doubt = Some(FlashMessage::warning(format!(
                        "{name} was locked, but do not begin: the leader had stopped reporting, so the other servers were not checked."
                    )));
                }
                // The server itself may have failed seconds ago, and a lock is how its countdown is stopped.
                Err(_)
                    if with_own_deadline(page.get::<MemberDetail>(member_path))
                        .await?
                        .member
                        .has_failed() => {}
                result => return result.map(|_| None),
            }
        }
    }
    let hold = NewMaintenanceEntry {
        entry_type: entry_types::POWER_LOCK.to_owned(),
        reason: Some(reason.to_owned()),
        until,
        ..NewMaintenanceEntry::default()
    };
    let entry = with_own_deadline(page.add_hold(node, &hold)).await?;

    // The worker may have sent a power-off before the lock was set.
    let MemberDetail { member: after, records, .. } = with_own_deadline(page.get(member_path)).await?;
    if after.power_locks.iter().all(|lock| lock.entry_uuid != entry.uuid) {
        let text = format!("{name} is not locked: its node changed at the same moment. Please repeat it.");
        return Err(ApiError::conflict(text));
    }
    let sent = records.iter().find(|record| record.status == RecordStatus::Sent);
    Ok(sent.map(|record| FlashMessage::warning(match record.way() {
        Way::PowerOff => format!("Wait: a power-off was sent before {name} was locked. It may go off at any moment."),
        Way::Bar => format!("{name} was barred before it was locked. The lock does not undo that, so its instances can fail over."),
    })).or(doubt))
}

/// Releases a power lock of the server, as `apelora member work stop` does.
async fn end_work(page: &PageRequest, form: &Form, member_path: &str) -> Result<(), ApiError> {
    let member = page.get::<MemberDetail>(member_path).await?.member;
    let hold = form.get("hold");
    let lock = member.work_locks().find(|lock| lock.entry_uuid == hold);
    let lock = lock.ok_or_else(|| ApiError::not_found("This work has ended already."))?;
    check_unchanged(form, lock, "The power lock")?;
    page.release_hold(&lock.node_uuid, hold, form).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_for_people() {
        let coded = ApiError::coded(http::StatusCode::CONFLICT, "reads_on", "Member s4 is not off: it runs");
        assert_eq!(coded.text(), Some("reads_on: Member s4 is not off: it runs"));
        assert_eq!(error_text(&coded), "Member s4 is not off: it runs");
        assert_eq!(error_text(&ApiError::conflict("Node x: it is full")), "Node x: it is full");
        let reserved = ApiError::Reserved { uuid: "u".to_owned(), host: "ironic-1".to_owned() };
        assert!(error_text(&reserved).contains("ironic-1"));
    }
}
