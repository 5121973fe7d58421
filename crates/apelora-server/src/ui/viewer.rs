//! Describes the caller for the layout of the pages.

use std::time::Duration;

use apelora_maintenance::{NodeFacts, Scope};
use apelora_pages::{Section, Viewer};
use tokio::time::timeout;

use crate::app::App;
use crate::auth::{Caller, CallerKind};
use crate::authorise::{self, authorise};
use crate::cluster::{ClusterSnapshot, SharedSnapshot};

/// How long a page waits for what it can do without. Runbooks must open while the database hangs.
pub(super) const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the caller as a viewer, without the verdict.
pub(super) fn for_caller(app: &App, caller: &Caller) -> Viewer {
    let may_list = |all, own| authorise::visible_nodes(caller, all, own, None).is_ok();
    let may_see = |section: &Section| match section {
        Section::Servers | Section::Instances | Section::Capacity | Section::Incidents => {
            authorise(caller, authorise::MEMBER_GET, None).is_ok()
        }
        Section::Holds => may_list(authorise::ENTRIES_LIST_ALL, authorise::ENTRIES_LIST),
        Section::Nodes => may_list(authorise::NODE_LIST_ALL, authorise::NODE_LIST),
        Section::Audit => authorise(caller, authorise::AUDIT_GET, None).is_ok(),
        Section::Settings => authorise(caller, authorise::SETTINGS_GET, None).is_ok(),
    };
    Viewer {
        project: caller.project.clone(),
        is_operator: authorise::authority(caller, &NodeFacts::default()).scope == Some(Scope::System),
        page_id: app.new_id().to_string(),
        logged_in_as: (caller.kind == CallerKind::Keystone).then(|| caller.name.clone()),
        ..Viewer::new(&caller.user, Section::ALL.iter().copied().filter(may_see).collect(), app.now())
    }
}

/// Adds the verdict for the browser's tab, if the viewer may see it.
pub(super) async fn with_verdict(app: &App, snapshot: &SharedSnapshot, viewer: Viewer) -> Viewer {
    if !viewer.sections.contains(&Section::Servers) {
        return viewer;
    }
    let snapshot = timeout(OPTIONAL_TIMEOUT, snapshot.get(app)).await.ok().and_then(Result::ok);
    viewer.with_verdict(snapshot.map(ClusterSnapshot::status))
}
