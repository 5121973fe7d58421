//! The handlers of the Holds page, and of the form that releases many holds at once.

use std::collections::{HashMap, HashSet};
use std::future::ready;
use std::sync::Arc;

use apelora_api::{EntryFilter, MaintenanceEntries, MaintenanceEntry, NodeEntry, NodeEntryPage};
use apelora_maintenance::NodeFacts;
use apelora_pages::{
    FlashMessage, Form, FormAction, HoldFilter, HoldSelection, HoldsPage, Node, NodeReport, Outcome,
    ReleasePage, ReviewedHold, Versioned as _,
};

use super::batch::{Batch, BatchResult, Failure};
use super::forms::{check_confirmation, respond, unknown_action};
use super::pages::PageRequest;
use crate::authorise::{ENTRY_ADD, authorise, authority};
use crate::cluster::list_for_page;
use crate::error::ApiError;
use crate::request_pipeline::with_own_deadline;
use crate::response::Success;

/// Maximum number of holds in one list.
const HOLDS_MAX: u32 = 20_000;
/// Why a reviewed hold that is no longer listed is not released.
const GONE: &str = "The hold has ended or changed since the preview, or its node was deleted.";

impl PageRequest {
    /// Returns the entries that the user may see and that match `filter`, oldest first. The list may be
    /// truncated.
    pub(super) async fn holds(&self, filter: &EntryFilter) -> Result<NodeEntryPage, ApiError> {
        list_for_page(&self.pages.app, &self.request, filter, None, HOLDS_MAX).await
    }

    /// Returns every hold on the `nodes`. The list is never truncated, because a node without holds in it
    /// is shown as being in service.
    async fn holds_of(&self, nodes: HashSet<String>) -> Result<Vec<NodeEntry>, ApiError> {
        if nodes.is_empty() {
            return Ok(Vec::new());
        }
        let all = EntryFilter::default();
        let holds = list_for_page(&self.pages.app, &self.request, &all, Some(nodes), u32::MAX);
        Ok(with_own_deadline(holds).await?.maintenance)
    }

    /// Returns the planned windows of `nodes`.
    pub(super) async fn planned_windows(&self, nodes: &[Node]) -> Result<Vec<NodeEntry>, ApiError> {
        if nodes.is_empty() {
            return Ok(Vec::new());
        }
        let nodes = nodes.iter().map(|node| node.uuid.clone()).collect();
        let planned = EntryFilter { planned: true, ..EntryFilter::default() };
        Ok(list_for_page(&self.pages.app, &self.request, &planned, Some(nodes), HOLDS_MAX).await?.maintenance)
    }

    /// Returns the holds of a node, followed by its planned windows.
    pub(super) async fn holds_and_windows(&self, node: &str) -> Result<Vec<MaintenanceEntry>, ApiError> {
        // In this order, a window that begins between the two requests is not lost.
        let path = format!("/v1/nodes/{node}/maintenance");
        let mut planned = self.get::<MaintenanceEntries>(&format!("{path}?planned=true")).await?.maintenance;
        let mut entries = self.get::<MaintenanceEntries>(&path).await?.maintenance;
        planned.retain(|window| entries.iter().all(|entry| entry.uuid != window.uuid));
        entries.extend(planned);
        Ok(entries)
    }
}

/// Shows the Holds page.
pub(super) async fn list(page: PageRequest) -> Result<Success, ApiError> {
    let filter = HoldFilter::parse(page.query());
    let for_api = filter.for_api(page.now());
    let active = page.holds(&EntryFilter { planned: false, ..for_api.clone() }).await?;
    let planned = page.holds(&EntryFilter { planned: true, ..for_api }).await?;
    let caller = &page.request.caller;
    let own_node =
        NodeFacts { owner: Some(authority(caller, &NodeFacts::default()).project), ..NodeFacts::default() };
    let may_add = authorise(caller, ENTRY_ADD, Some(&own_node)).is_ok();
    let content = HoldsPage { filter: &filter, active: &active, planned: &planned, may_add };
    Ok(Success::html(apelora_pages::holds(&page.viewer().await, &content)))
}

/// Shows what a release of the chosen holds would do.
pub(super) async fn preview(page: PageRequest) -> Result<Success, ApiError> {
    preview_after(&page, &[]).await
}

async fn preview_after(page: &PageRequest, refused: &[NodeReport]) -> Result<Success, ApiError> {
    let (filter, selection) = (HoldFilter::parse(page.query()), HoldSelection::parse(page.query()));
    let NodeEntryPage { maintenance: matching, next } = page.holds(&filter.for_api(page.now())).await?;
    let nodes = selection.among(&matching).iter().map(|placed| placed.node.uuid.clone()).collect();
    let has_all = !filter.is_set() && next.is_none();
    let active = if has_all { &matching } else { &page.holds_of(nodes).await? };
    let content =
        ReleasePage { filter: &filter, selection: &selection, matching: &matching, active, refused };
    Ok(Success::html(apelora_pages::release(&page.viewer().await, &content)))
}

/// Handles the form that releases several holds, or cancels several planned windows.
pub(super) async fn release(mut page: PageRequest) -> Result<Success, ApiError> {
    let (form, filter) = (page.submitted_form(), HoldFilter::parse(page.query()));
    let result = page.pages.batches.once(&page, release_reviewed(&page, &form, &filter)).await;
    let batch = match result {
        Ok(batch) => batch,
        Err(error) => return respond(page, form, Err(error), preview).await,
    };
    if batch.report.iter().all(|it| it.outcome.is_refusal()) {
        page.notice =
            Some(FlashMessage::warning("Nothing was changed. The table has the cause for each node."));
        page.form = form;
        if let Ok(question) = with_own_deadline(preview_after(&page, &batch.report)).await {
            return Ok(question.with_status(batch.status));
        }
    }
    let changed = batch.report.iter().filter(|it| it.outcome.is_success());
    let nodes = changed.map(|it| it.node.uuid.clone()).collect();
    // The report must be shown even if the database has failed.
    let active = page.holds_of(nodes).await.ok();
    let viewer = with_own_deadline(page.viewer()).await;
    let result = apelora_pages::released(&viewer, &filter, &batch.report, active.as_deref());
    Ok(Success::html(result).with_status(batch.status))
}

/// Releases each hold that the preview showed.
async fn release_reviewed(page: &PageRequest, form: &Form, filter: &HoldFilter) -> BatchResult {
    let action = if filter.planned { FormAction::Cancel } else { FormAction::Release };
    let reviewed = ReviewedHold::all_in(form);
    if form.action() != Some(action) || reviewed.is_empty() {
        return Err(unknown_action());
    }
    let listed = page.holds(&filter.for_api(page.now())).await;
    let listed = listed.as_ref().map(|list| list.maintenance.as_slice());
    let by_uuid: HashMap<_, _> =
        listed.unwrap_or_default().iter().map(|placed| (&placed.entry.uuid, placed)).collect();
    let viewer = page.plain_viewer();
    for placed in reviewed.iter().filter_map(|hold| by_uuid.get(&hold.uuid)) {
        check_confirmation(form, &placed.entry, &viewer)?;
    }
    let absence = listed.err().cloned().unwrap_or_else(|| ApiError::not_found(GONE));
    let mut batch = Batch::default();
    for ReviewedHold { uuid, version, node } in reviewed {
        if let Some(&placed) = by_uuid.get(&uuid) {
            let release = release_unless_changed(page, placed, &version, form);
            batch.attempt(placed.node.clone(), Some(placed.entry.clone()), release).await;
        } else {
            batch.attempt(node, None, ready(Err(absence.clone().into()))).await;
        }
    }
    Ok(Arc::new(batch))
}

/// Releases a hold if it still has the reviewed `version`. It is read again, because a large batch takes long.
async fn release_unless_changed(
    page: &PageRequest,
    placed: &NodeEntry,
    version: &str,
    form: &Form,
) -> Result<Outcome, Failure> {
    let (node, hold) = (&placed.node.uuid, &placed.entry.uuid);
    let current: MaintenanceEntry = page.get(&format!("/v1/nodes/{node}/maintenance/{hold}")).await?;
    if current.version() != version {
        return Err(Failure::because_of(&current, "The hold has changed since the preview."));
    }
    page.release_hold(node, hold, form).await.map_err(Failure::of_change)?;
    Ok(Outcome::Changed)
}
