//! The handlers of the Settings page, with its forms for HA and for the notification targets.

use apelora_api::{Switch, Targets, TestedTarget};
use apelora_pages::{FlashMessage, Form, FormAction, SettingsPermissions};
use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;

use super::forms::{FormResult, check_unchanged, respond, unknown_action};
use super::pages::PageRequest;
use crate::authorise::{self, authorise};
use crate::error::ApiError;
use crate::response::Success;

const TARGETS_URL: &str = "/apelora/v1/targets";

pub(super) async fn show(page: PageRequest) -> Result<Success, ApiError> {
    let settings = page.get("/apelora/v1/settings").await?;
    let is_allowed = |rule| authorise(&page.request.caller, rule, None).is_ok();
    let targets = match is_allowed(authorise::TARGET_GET) {
        true => Some(page.get::<Targets>(TARGETS_URL).await?.targets),
        false => None,
    };
    let permissions = SettingsPermissions {
        enable: is_allowed(authorise::CLUSTER_ENABLE),
        disable: is_allowed(authorise::CLUSTER_DISABLE),
        add_target: is_allowed(authorise::TARGET_ADD),
        remove_target: is_allowed(authorise::TARGET_REMOVE),
        test_target: is_allowed(authorise::TARGET_TEST),
    };
    Ok(Success::html(apelora_pages::settings(
        &page.viewer().await,
        &settings,
        targets.as_deref(),
        permissions,
    )))
}

pub(super) async fn change(page: PageRequest) -> Result<Success, ApiError> {
    let form = page.submitted_form();
    let result = page.pages.forms.once(&page, apply(&page, &form)).await;
    respond(page, form, result, show).await
}

async fn apply(page: &PageRequest, form: &Form) -> FormResult {
    let target_url = format!("{TARGETS_URL}/{}", utf8_percent_encode(form.get("target"), NON_ALPHANUMERIC));
    match form.action() {
        Some(action @ (FormAction::Enable | FormAction::Disable)) => set_switch(page, form, action).await,
        Some(FormAction::AddTarget) => {
            let target = apelora_pages::new_target(form)?;
            page.call(Method::POST, TARGETS_URL, Some(&json!(target))).await?;
            let text = "The target was added. Its address has no TLS, so anybody on the way can read it and the \
                 notifications.";
            Ok(target
                .address
                .to_ascii_lowercase()
                .starts_with("http://")
                .then(|| FlashMessage::warning(text)))
        }
        Some(FormAction::RemoveTarget) => {
            check_target(page, form).await?;
            page.call(Method::DELETE, &target_url, None).await.map(|_| None)
        }
        Some(FormAction::TestTarget) => {
            check_target(page, form).await?;
            let answer = page.call(Method::POST, &format!("{target_url}/test"), Some(&json!({}))).await?;
            let TestedTarget { name, delivered, answer } = page.parse_response(answer)?;
            Ok((!delivered).then(|| {
                FlashMessage::warning(format!("{name} has not accepted the test notification: {answer}."))
            }))
        }
        _ => Err(unknown_action()),
    }
}

/// Refuses a form if another target has taken the name of the one that the page showed.
async fn check_target(page: &PageRequest, form: &Form) -> Result<(), ApiError> {
    let Targets { targets, .. } = page.get(TARGETS_URL).await?;
    let target = targets.iter().find(|target| target.name == form.get("target"));
    target.map_or(Ok(()), |target| check_unchanged(form, target, "The target"))
}

/// Enables or disables HA, and warns of what does not follow at once.
async fn set_switch(page: &PageRequest, form: &Form, action: FormAction) -> FormResult {
    let path = format!("/apelora/v1/{}", action.as_str());
    let answer = page.call(Method::POST, &path, Some(&json!({ "reason": form.reason()? }))).await?;
    let switch: Switch = page.parse_response(answer)?;
    let mut warnings: Vec<_> = switch.not_following.iter().map(|worker| worker.sentence.as_str()).collect();
    if switch.has_network_lease && !switch.enabled {
        warnings.push("Before you work on the network, wait until each server's page says that its network lease is released.");
    }
    let success = FlashMessage::success(action);
    Ok((!warnings.is_empty()).then(|| FlashMessage::with_warning(Some(&success), &warnings.join(" "))))
}
