//! The layout shared by all pages: title, navigation and current user.

use apelora_api::{Finding, MaintenanceEntry, Status};
use maud::{DOCTYPE, Markup, html};
use strum::VariantArray;
use time::PrimitiveDateTime;

use crate::cluster_summary;
use crate::form::{FlashMessage, Form, FormAction};
use crate::text::user_name;
use crate::time_format::PageTime;

/// A page in the navigation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, VariantArray)]
pub enum Section {
    /// The servers of the cluster.
    Servers,
    /// The instances of the cluster.
    Instances,
    /// The servers' memory.
    Capacity,
    /// The failures of servers, and the downtime.
    Incidents,
    /// The maintenance entries of all nodes.
    Holds,
    /// All nodes.
    Nodes,
    /// The audit trail.
    Audit,
    /// The effective settings.
    Settings,
}

impl Section {
    /// All sections, in the order of the navigation.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// The address of the section's first page.
    pub const fn url(self) -> &'static str {
        match self {
            Self::Servers => "/ui/",
            Self::Instances => "/ui/instances",
            Self::Capacity => "/ui/capacity",
            Self::Incidents => "/ui/incidents",
            Self::Holds => "/ui/holds",
            Self::Nodes => "/ui/nodes",
            Self::Audit => "/ui/audit",
            Self::Settings => "/ui/settings",
        }
    }

    /// Whether the section is about the cluster, and so needs the right to read members.
    pub const fn is_about_cluster(self) -> bool {
        matches!(self, Self::Servers | Self::Instances | Self::Capacity | Self::Incidents)
    }
}

/// The user who is viewing a page.
#[derive(Clone, Debug)]
pub struct Viewer {
    /// The user's name as recorded in maintenance entries and the audit trail. It is empty if the request was
    /// not authenticated.
    pub name: String,
    /// The user's project. It is empty if there is none.
    pub project: String,
    /// Whether the user has system scope.
    pub is_operator: bool,
    /// The id of this response. Its forms send it back, so that the server recognises a repeated submission.
    pub page_id: String,
    /// The sections that the user may open.
    pub sections: Vec<Section>,
    /// The name entered on the login page, or `None` if the browser uses HTTP Basic authentication.
    pub logged_in_as: Option<String>,
    /// The time of the response, in UTC.
    pub now: PrimitiveDateTime,
    /// The result of the user's last action.
    pub notice: Option<FlashMessage>,
    /// The submitted form, if it was refused. The page shows it again with the user's input.
    pub form: Form,
    /// The verdict for the title of the browser's tab. `None` if the user may not see it.
    pub verdict: Option<String>,
    /// The cluster summary as HTML. It is empty without a cluster, and if the user may not read the status.
    pub cluster_summary: Markup,
    /// The findings of a site without a cluster, which the Holds page shows in place of the Servers page.
    /// `None` if there is a cluster.
    pub findings_on_holds: Option<Vec<Finding>>,
}

impl Viewer {
    /// Creates a viewer who has not submitted a form.
    pub fn new(name: &str, sections: Vec<Section>, now: PrimitiveDateTime) -> Self {
        Self {
            name: name.to_owned(),
            project: String::new(),
            is_operator: false,
            page_id: String::new(),
            sections,
            logged_in_as: None,
            now,
            notice: None,
            form: Form::default(),
            verdict: None,
            cluster_summary: Markup::default(),
            findings_on_holds: None,
        }
    }

    /// Puts the verdict into the title of the browser's tab. `None` means that it could not be read.
    ///
    /// A site without a cluster has no verdict for the tab, and no pages about servers and instances.
    #[must_use]
    pub fn with_verdict(mut self, status: Option<&Status>) -> Self {
        if let Some(status) = status.filter(|status| !status.has_cluster()) {
            self.sections.retain(|section| !section.is_about_cluster());
            return Self { findings_on_holds: Some(status.findings.clone()), ..self };
        }
        let verdict = status.map_or("The state of the servers is unknown.", Status::title);
        Self { verdict: Some(verdict.to_owned()), cluster_summary: cluster_summary::render(status), ..self }
    }

    /// Returns the form that the user submitted for `action`, if the submission was refused.
    ///
    /// If `hold` is given, a form that concerns a different hold is ignored.
    pub(crate) fn refused_form(&self, action: FormAction, hold: Option<&str>) -> Option<&Form> {
        let concerns_hold = |form: &&Form| hold.is_none_or(|hold| form.get("hold") == hold);
        Some(&self.form).filter(|form| form.action() == Some(action)).filter(concerns_hold)
    }

    /// Renders the hidden field that every form needs in order to act only once.
    pub(crate) fn page_id_field(&self) -> Markup {
        html! { input type="hidden" name="page-id" value=(self.page_id); }
    }

    pub(crate) fn is_author_of(&self, entry: &MaintenanceEntry) -> bool {
        entry.asserted_by.as_ref() == Some(&self.name)
    }

    pub(crate) fn clock(&self) -> PageTime {
        PageTime(self.now)
    }

    /// Renders a page and highlights `section` in the navigation.
    pub(crate) fn page(&self, section: Option<Section>, title: &str, content: &Markup) -> String {
        let time = self.clock().time_of_day(&apelora_maintenance::json::format_iso(self.now));
        let notice = self.form.field_notice().or_else(|| self.notice.clone());
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    // The verdict comes first, because a tab shows only a few words.
                    title { @if let Some(verdict) = &self.verdict { (verdict) " · " } (title) " · Apelora" }
                    link rel="stylesheet" href="/ui/style.css";
                    link rel="icon" href="/ui/icon.svg" type="image/svg+xml";
                    script src="/ui/live.js" defer {}
                }
                body {
                    a.skip href="#main" { "Skip to the content" }
                    header.bar {
                        a.brand href="/ui/" { "Apelora" }
                        nav aria-label="Pages" {
                            @for entry in &self.sections {
                                a href=(entry.url()) aria-current=[(section == Some(*entry)).then_some("page")] {
                                    (entry)
                                }
                            }
                        }
                        @if !self.sections.is_empty() {
                            div.who {
                                span #live role="status" { "as of " (time) }
                                @if let Some(name) = &self.logged_in_as {
                                    span.name { (name) }
                                    form method="post" action="/ui/logout" { button.plain { "Log out" } }
                                } @else if !self.name.is_empty() {
                                    span.name { (user_name(&self.name)) }
                                }
                            }
                        }
                    }
                    (self.cluster_summary)
                    main #main { (FlashMessage::render(notice.as_ref(), &time)) (content) }
                    footer {
                        a href="/ui/docs/" { "Documents" }
                        @if !self.sections.is_empty() { " · " a href="/ui/api" { "API reference" } }
                        " · Times are in " span.zone { "UTC" } "."
                    }
                }
            }
        };
        page.into_string()
    }
}
