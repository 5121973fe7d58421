//! Adds holds from the pages, to one node or to many. None replaces another unless the user has agreed.

use apelora_api::MaintainedNode;
use apelora_maintenance::NodeFacts;
use apelora_maintenance::entry_types::SCHEDULED_WINDOW;
use apelora_pages::{ChosenNodes, Clash, Form, FormAction, Outcome};
use http::StatusCode;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::batch::{Batch, BatchResult, Failure};
use super::forms::{error_text, respond, unknown_action};
use super::pages::PageRequest;
use crate::authorise::{ENTRY_ADD, authorise, authority};
use crate::durability::confirm_existing;
use crate::error::ApiError;
use crate::request_pipeline::with_own_deadline;
use crate::response::Success;

impl PageRequest {
    /// Whether the user may add a hold to a node with this UUID, owner and lessee.
    pub(super) fn may_add_hold(&self, uuid: &str, owner: Option<String>, lessee: Option<String>) -> bool {
        let caller = &self.request.caller;
        let facts = NodeFacts { uuid: uuid.to_owned(), owner, lessee, ..NodeFacts::default() };
        authority(caller, &facts).scope.is_some() && authorise(caller, ENTRY_ADD, Some(&facts)).is_ok()
    }
}

/// Shows the form for adding a hold to the nodes listed in the URL.
pub(super) async fn show(page: PageRequest) -> Result<Success, ApiError> {
    let mut chosen = ChosenNodes::default();
    for ident in page.selected_nodes()? {
        let path = format!("/v1/nodes/{}?fields=uuid,name,owner,lessee", encoded(&ident));
        match page.get::<MaintainedNode>(&path).await {
            Ok(node) if chosen.found.contains(&node) => {}
            Ok(node) => {
                chosen.may_add |= page.may_add_hold(&node.uuid, node.owner.clone(), node.lessee.clone());
                chosen.found.push(node);
            }
            Err(error) if error.status().is_client_error() => {
                chosen.missing.push(ident);
            }
            Err(error) => return Err(error),
        }
    }
    let is_mistyped = chosen.found.is_empty() && !chosen.missing.is_empty();
    let status = if is_mistyped { StatusCode::NOT_FOUND } else { StatusCode::OK };
    Ok(Success::html(apelora_pages::add_holds(&page.viewer().await, &chosen)).with_status(status))
}

/// Handles the form that adds a hold to several nodes. Its result page does not need the database.
pub(super) async fn add(mut page: PageRequest) -> Result<Success, ApiError> {
    let form = page.submitted_form();
    let result = page.pages.batches.once(&page, add_to_selected(&page, &form)).await;
    let batch = match result {
        Ok(batch) => batch,
        Err(error) => return respond(page, form, Err(error), show).await,
    };
    page.form = form;
    let viewer = with_own_deadline(page.viewer()).await;
    Ok(Success::html(apelora_pages::added_holds(&viewer, &batch.report)).with_status(batch.status))
}

async fn add_to_selected(page: &PageRequest, form: &Form) -> BatchResult {
    let nodes = page.selected_nodes()?;
    if form.action() != Some(FormAction::Add) || nodes.is_empty() {
        return Err(unknown_action());
    }
    check_form(page, form)?;
    let mut batch = Batch::default();
    for node in &nodes {
        batch
            .attempt(apelora_pages::reviewed_node(form, node), None, add_unless_present(page, node, form))
            .await;
    }
    batch.finish()
}

fn check_form(page: &PageRequest, form: &Form) -> Result<(), ApiError> {
    Ok(apelora_pages::check_hold_form(form, form.get("type") == SCHEDULED_WINDOW, page.now())?)
}

/// Adds the hold of `form` to one node, which is given by name or UUID.
pub(super) async fn add_to_node(page: &PageRequest, node: &str, form: &Form) -> Result<(), ApiError> {
    check_form(page, form)?;
    match add_unless_present(page, node, form).await.map_err(|failure| failure.error)? {
        Outcome::Present => Err(ApiError::conflict("This hold already exists on the node.")),
        _ => Ok(()),
    }
}

async fn add_unless_present(page: &PageRequest, node: &str, form: &Form) -> Result<Outcome, Failure> {
    let node = encoded(node);
    let entries = page.holds_and_windows(&node).await?;
    let viewer = page.plain_viewer();
    let mut hold = apelora_pages::new_hold(form, &viewer);
    match Clash::find(&viewer, &hold, &entries) {
        Some(clash) if clash.is_same => {
            return confirm_existing(&page.pages.app, "The hold exists already")
                .await
                .map(|()| Outcome::Present)
                .map_err(Failure::of_change);
        }
        Some(clash) if !clash.is_accepted_by(form) => {
            return Err(Failure::because_of(clash.entry, clash.refusal(&viewer)));
        }
        Some(clash) if hold.entry_type == SCHEDULED_WINDOW => hold.moves = Some(clash.entry.uuid.clone()),
        _ => {}
    }
    if let Err(error) = page.add_hold(&node, &hold).await {
        let rival = entries.iter().find(|entry| error.text().is_some_and(|text| text.contains(&entry.uuid)));
        return Err(match rival.filter(|_| error.status() == StatusCode::CONFLICT && viewer.is_operator) {
            Some(rival) => Failure::because_of(
                rival,
                format!("{} For a hold of your own, enter another reference.", error_text(&error)),
            ),
            None => Failure::of_change(error),
        });
    }
    Ok(Outcome::Changed)
}

fn encoded(node: &str) -> String {
    utf8_percent_encode(node, NON_ALPHANUMERIC).to_string()
}
