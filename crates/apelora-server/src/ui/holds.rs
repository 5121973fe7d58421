//! The handlers of the Holds page, and of the forms that change many holds at once.

use apelora_api::{
    EntryFilter, MaintenanceEntries, MaintenanceEntry, NewMaintenanceEntry, NodeEntry, NodeEntryPage,
};
use apelora_maintenance::NodeFacts;
use apelora_pages::{Form, FormAction, HoldFilter, HoldSelection, HoldsPage, Node, ReleasePage};
use http::StatusCode;

use super::forms::{error_text, respond, unknown_action, with_own_deadline};
use super::pages::{self, PageRequest};
use crate::authorise::{ENTRY_ADD, authorise, authority};
use crate::cluster::list_for_page;
use crate::error::ApiError;
use crate::response::Success;

/// Maximum number of holds in one list.
const HOLDS_MAX: u32 = 20_000;

impl PageRequest {
    /// Returns the entries that the user may see and that match `filter`, oldest first. The list may be
    /// truncated.
    async fn holds(&self, filter: &EntryFilter) -> Result<NodeEntryPage, ApiError> {
        list_for_page(&self.pages.app, &self.request, filter, None, HOLDS_MAX).await
    }

    /// Returns every hold on the nodes of `selected`. The list is never truncated, because a node without holds in it
    /// is shown as being in service.
    async fn holds_beside(&self, selected: &[&NodeEntry]) -> Result<Vec<NodeEntry>, ApiError> {
        if selected.is_empty() {
            return Ok(Vec::new());
        }
        let nodes = selected.iter().map(|placed| placed.node.uuid.clone()).collect();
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
    let (filter, selection) = (HoldFilter::parse(page.query()), HoldSelection::parse(page.query()));
    let NodeEntryPage { maintenance: matching, next } = page.holds(&filter.for_api(page.now())).await?;
    let has_all = !filter.is_set() && next.is_none();
    let active = if has_all { &matching } else { &page.holds_beside(&selection.among(&matching)).await? };
    let content = ReleasePage { filter: &filter, selection: &selection, matching: &matching, active };
    Ok(Success::html(apelora_pages::release(&page.viewer().await, &content)))
}

/// Handles the form that releases several holds, or cancels several planned windows.
pub(super) async fn release(page: PageRequest) -> Result<Success, ApiError> {
    let form = page.submitted_form();
    match release_selected(&page, &form).await {
        Ok(result) => Ok(result),
        Err(error) => respond(page, form, Err(error), preview).await,
    }
}

/// Releases each confirmed hold, and renders the result. A refusal does not stop the other releases.
async fn release_selected(page: &PageRequest, form: &Form) -> Result<Success, ApiError> {
    let filter = HoldFilter::parse(page.query());
    let (action, verb) =
        if filter.planned { (FormAction::Cancel, "cancelled") } else { (FormAction::Release, "released") };
    if form.action() != Some(action) {
        return Err(unknown_action());
    }
    let selection = HoldSelection::parse(page.query()).confirmed_by(form);
    let matching = page.holds(&filter.for_api(page.now())).await?.maintenance;
    let selected = selection.among(&matching);
    let mut tally = Tally::default();
    for placed in &selected {
        let (node, entry) = (&placed.node, &placed.entry);
        let result =
            match with_own_deadline(page.release_hold(&node.uuid, &entry.uuid, form.get("note"))).await {
                // Somebody else released it at the same moment.
                Err(error) if error.status() == StatusCode::NOT_FOUND => Ok(()),
                result => result,
            };
        if !tally.goes_on_after(node.name.as_ref().unwrap_or(&node.uuid), result) {
            break;
        }
    }
    if let Some((name, error)) = tally.first_error {
        let text = format!(
            "{} of {} were {verb}. {name} was not: {}",
            tally.done,
            selected.len(),
            error_text(&error)
        );
        return Err(ApiError::resource(error.status(), text));
    }
    let active = page.holds_beside(&selected).await?;
    let content =
        ReleasePage { filter: &filter, selection: &selection, matching: &matching, active: &active };
    Ok(Success::html(apelora_pages::released(&with_own_deadline(page.viewer()).await, &content)))
}

/// Handles the form that adds a hold to several nodes.
pub(super) async fn add(page: PageRequest) -> Result<Success, ApiError> {
    let form = page.submitted_form();
    match hold_selected(&page, &form).await {
        Ok(is_planned) => {
            let planned = if is_planned { "planned=true&" } else { "" };
            Ok(Success::see_other(&format!("/ui/holds?{planned}done={}", FormAction::Add.as_str())))
        }
        Err(error) => respond(page, form, Err(error), pages::add_holds).await,
    }
}

/// Adds a hold to each node listed in the page's URL, and returns whether it is a planned window. A refusal
/// on one node does not stop the others.
async fn hold_selected(page: &PageRequest, form: &Form) -> Result<bool, ApiError> {
    if form.action() != Some(FormAction::Add) {
        return Err(unknown_action());
    }
    let (hold, nodes) = (apelora_pages::new_hold(form), page.selected_nodes()?);
    let (mut tally, mut is_planned) = (Tally::default(), false);
    for node in &nodes {
        let added = with_own_deadline(add_unless_present(page, node, &hold)).await;
        if !tally.goes_on_after(node, added.map(|entry| is_planned = entry.is_planned())) {
            break;
        }
    }
    let Some((_, error)) = tally.first_error else { return Ok(is_planned) };
    let text = format!(
        "{} of {} nodes have the hold. The first refusal: {}",
        tally.done,
        nodes.len(),
        error_text(&error)
    );
    Err(ApiError::resource(error.status(), text))
}

/// Adds a hold. It is no error if the user has added the same hold before, perhaps in a previous attempt.
async fn add_unless_present(
    page: &PageRequest,
    node: &str,
    hold: &NewMaintenanceEntry,
) -> Result<MaintenanceEntry, ApiError> {
    let error = match page.add_hold(node, hold).await {
        Err(error) if error.status() == StatusCode::CONFLICT => error,
        result => return result,
    };
    let is_same = |entry: &MaintenanceEntry| {
        entry.asserted_by.as_ref() == Some(&page.request.caller.user)
            && (&entry.entry_type, &entry.reason) == (&hold.entry_type, &hold.reason)
            && (entry.reference(), entry.until()) == (hold.reference.as_deref(), hold.until.as_deref())
    };
    page.holds_and_windows(node).await?.into_iter().find(is_same).ok_or(error)
}

/// The results of a change to many nodes.
#[derive(Default)]
struct Tally<'a> {
    done: usize,
    /// The first error, with its node.
    first_error: Option<(&'a str, ApiError)>,
}

impl<'a> Tally<'a> {
    /// Counts a result. Returns false after a failure of the service, which every other node would wait for too.
    fn goes_on_after(&mut self, node: &'a str, result: Result<(), ApiError>) -> bool {
        let Err(error) = result else {
            self.done += 1;
            return true;
        };
        let is_refusal = error.status().is_client_error();
        self.first_error.get_or_insert((node, error));
        is_refusal
    }
}
