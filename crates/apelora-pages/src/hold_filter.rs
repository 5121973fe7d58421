//! The filters of the Holds page. The API applies them.

use std::collections::{BTreeMap, BTreeSet};

use apelora_api::{EntryFilter, NodeEntry};
use apelora_maintenance::entry_types;
use apelora_maintenance::json::format_iso;
use maud::{Markup, html};
use time::{Duration, PrimitiveDateTime};

use crate::form::Form;
use crate::hold_text::type_name;
use crate::layout::{Section, Viewer};
use crate::text::{count, query_string, url_encode, user_name, without_direction_controls};

/// The choices for the minimum age, in days.
const AGE_CHOICES: [u16; 4] = [1, 10, 30, 90];

/// The filters in the URL of the Holds page. An empty text does not filter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HoldFilter {
    /// Search text, matched against the reason, the reference and the node's name.
    pub text: String,
    /// The exact reference.
    pub reference: String,
    /// The type of maintenance entry.
    pub entry_type: String,
    /// The user who created the hold.
    pub user: String,
    /// The minimum age in days.
    pub days: Option<u16>,
    /// Whether to show only holds whose planned end has passed.
    pub overdue: bool,
    /// Whether to show the planned windows instead of the holds.
    pub planned: bool,
    /// The number of the page, counted from 1. 0 also means the first.
    pub page: usize,
}

impl HoldFilter {
    /// Parses the query string of the page's URL. Unknown arguments are ignored.
    pub fn parse(query: &str) -> Self {
        let form = Form::parse(query.as_bytes());
        let text = |name| form.get(name).to_owned();
        Self {
            text: text("text"),
            reference: text("reference"),
            entry_type: text("type"),
            user: text("user"),
            days: form.get("days").parse().ok(),
            overdue: form.get("overdue") == "true",
            planned: form.get("planned") == "true",
            page: form.get("page").parse().unwrap_or_default(),
        }
    }

    /// Returns the filter for the API, at the time `now`.
    pub fn for_api(&self, now: PrimitiveDateTime) -> EntryFilter {
        let given = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        let before = self.days.and_then(|days| now.checked_sub(Duration::days(days.into())));
        EntryFilter {
            planned: self.planned,
            overdue: self.overdue,
            entry_type: given(&self.entry_type),
            reference: given(&self.reference),
            author: given(&self.user),
            text: given(&self.text),
            before: before.map(format_iso),
            ..EntryFilter::default()
        }
    }

    /// Returns the filter that matches all holds, or all planned windows.
    #[must_use]
    pub fn cleared(&self) -> Self {
        Self { planned: self.planned, ..Self::default() }
    }

    /// Whether the filter can leave something out.
    pub fn is_set(&self) -> bool {
        *self != Self { page: self.page, ..self.cleared() }
    }

    /// Returns the query arguments that are set, without the page.
    pub(crate) fn pairs(&self) -> Vec<(&'static str, String)> {
        let flag = |is_set: bool| if is_set { "true".to_owned() } else { String::new() };
        let mut pairs = vec![
            ("planned", flag(self.planned)),
            ("text", self.text.clone()),
            ("reference", self.reference.clone()),
            ("type", self.entry_type.clone()),
            ("user", self.user.clone()),
            ("days", self.days.map(|days| days.to_string()).unwrap_or_default()),
            ("overdue", flag(self.overdue)),
        ];
        pairs.retain(|(_, value)| !value.is_empty());
        pairs
    }

    /// Returns the address of the Holds page with this filter. `page` is empty for the first page.
    pub(crate) fn url(&self, page: &str) -> String {
        let own = self.pairs();
        let pairs: Vec<_> =
            own.iter().map(|(name, value)| (*name, value.as_str())).chain([("page", page)]).collect();
        match query_string(&pairs).as_str() {
            "" => Section::Holds.url().to_owned(),
            query => format!("{}?{query}", Section::Holds.url()),
        }
    }

    /// Renders the form. It offers the authors of the `listed` holds.
    pub(crate) fn form(&self, viewer: &Viewer, listed: &[NodeEntry]) -> Markup {
        let people = listed.iter().filter(|placed| placed.entry.entry_type != entry_types::FAULT);
        let authors =
            people.filter_map(|placed| placed.entry.asserted_by.as_ref().zip(placed.entry.author()));
        let names: BTreeMap<_, _> = [(&self.user, self.user.as_str())].into_iter().chain(authors).collect();
        let others = names.into_iter().filter(|(user, _)| !user.is_empty() && **user != viewer.name);
        let others: BTreeSet<_> = others.map(|(user, name)| (name, user)).collect();
        let ages: BTreeSet<_> = AGE_CHOICES.into_iter().chain(self.days).collect();
        html! {
            form #filter.card.row role="search" action=(Section::Holds.url()) {
                @if self.planned { input type="hidden" name="planned" value="true"; }
                label.wide { "Search" input type="search" name="text" value=(self.text) placeholder="node, reason, reference"; }
                label { "Reference" input name="reference" value=(self.reference); }
                label { "Type"
                    select name="type" {
                        option value="" { "all types" }
                        @for entry_type in entry_types::TYPES {
                            option value=(entry_type.name) selected[self.entry_type == entry_type.name] { (type_name(entry_type.name)) }
                        }
                    }
                }
                label { "Held by"
                    select name="user" {
                        option value="" { "anybody" }
                        @if !viewer.name.is_empty() {
                            option value=(viewer.name) selected[self.user == viewer.name] { "me" }
                        }
                        // With ids, a choice survives an update of the page that adds an author.
                        @for (name, user) in others {
                            option id=(format!("user-{}", url_encode(user))) value=(user) selected[self.user == *user] {
                                (without_direction_controls(user_name(name)))
                            }
                        }
                    }
                }
                label { "Older than"
                    select name="days" {
                        option value="" { "any age" }
                        @for days in ages {
                            option value=(days) selected[self.days == Some(days)] { (count(days, "day")) }
                        }
                    }
                }
                label.tick { input type="checkbox" name="overdue" value="true" checked[self.overdue]; "Overdue" }
                button { "Show" }
                @if self.is_set() { a.button href=(self.cleared().url("")) { "Clear" } }
            }
        }
    }
}
