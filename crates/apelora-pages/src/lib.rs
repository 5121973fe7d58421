//! The HTML pages of the web interface.
//!
//! Each page is a function that turns API responses into HTML, without I/O. The pages work without JavaScript
//! and load nothing from other hosts.

mod add_holds;
mod api_reference;
mod audit;
mod audit_text;
mod availability;
mod bulk_report;
mod capacity;
mod cluster_summary;
mod documents;
mod failure_actions;
mod failure_timeline;
mod form;
mod guards;
mod headline;
mod hold_clash;
mod hold_errors;
mod hold_filter;
mod hold_form;
mod hold_selection;
mod hold_text;
mod holds;
mod incident;
mod incidents;
mod instances;
mod layout;
mod lock_text;
mod login;
mod member_state;
mod message;
mod network_lease;
mod node;
mod nodes;
mod pager;
mod recent_events;
mod release;
mod review;
mod server;
mod server_decision;
mod server_summary;
mod servers;
mod settings;
mod simulation;
mod state_timeline;
mod switch;
mod targets;
mod text;
mod time_field;
mod time_format;
mod verdict;

pub use add_holds::{ChosenNodes, add_holds, added_holds, reviewed_node};
pub use api_reference::api_reference;
pub use audit::{AuditFilter, audit, refused_audit_filter};
pub use availability::availability;
pub use bulk_report::{NodeReport, Outcome};
pub use capacity::capacity;
pub use documents::search::{DOCUMENT_SEARCH_URL, document_search};
pub use documents::{document, document_file};
pub use form::{FieldError, FlashMessage, Form, FormAction, HoldPermissions};
pub use hold_clash::Clash;
pub use hold_errors::{check_hold_form, denial_field, denial_text};
pub use hold_filter::HoldFilter;
pub use hold_form::{amended_hold, meets_other_window, new_hold};
pub use hold_selection::{HoldSelection, ReviewedHold};
pub use holds::{HoldsPage, holds};
pub use incident::incident;
pub use incidents::{IncidentFilter, incident_url, incidents};
pub use instances::{InstanceFilter, instances};
pub use layout::{Section, Viewer};
pub use login::{LoginForm, login};
pub use message::message;
pub use node::{HistoryRecord, Node, NodeHistory, node};
pub use nodes::{NodeList, NodesQuery, is_page_full, nodes};
pub use recent_events::recent_events_url;
pub use release::{ReleasePage, release, released};
pub use review::{Versioned, lacks_confirmation};
pub use server::{ServerPage, ServerPermissions, server};
pub use servers::{FailedServer, ServersPage, failures, servers};
pub use settings::{SettingsPermissions, settings};
pub use simulation::{FAILURES, SimulatedServer};
pub use state_timeline::TimelineSpan;
pub use targets::new_target;

/// The style sheet, `/ui/style.css`.
pub const STYLE: &str = include_str!("style.css");
/// The script that keeps an open page up to date, `/ui/live.js`.
pub const SCRIPT: &str = include_str!("live.js");
/// The icon, `/ui/icon.svg`.
pub const ICON: &str = include_str!("icon.svg");
