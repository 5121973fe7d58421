//! Ties a form to what its page showed.
//!
//! A form carries the *version* of each object that it acts on: a digest of what the user could review. Its handler
//! refuses the form if the object has another version by then. `live.js` never rewrites the hidden fields of a form
//! that is in use.

use std::hash::{DefaultHasher, Hash, Hasher as _};

use apelora_api::{MaintenanceEntry, Member, PowerLock, Target};
use maud::{Markup, html};

use crate::form::Form;
use crate::hold_text::needs_note;
use crate::layout::Viewer;

/// An object that can change between the rendering of a form and its submission.
pub trait Versioned {
    /// Returns a digest of what a form's user reviews. It has only letters and digits.
    fn version(&self) -> String;

    /// Whether `form` was rendered for another version.
    fn has_changed_since(&self, form: &Form) -> bool {
        form.get_all("version").any(|version| version != self.version())
    }
}

impl Versioned for MaintenanceEntry {
    fn version(&self) -> String {
        digest(&(&self.uuid, &self.reason, &self.extra, self.is_planned()))
    }
}

impl Versioned for PowerLock {
    fn version(&self) -> String {
        digest(&(&self.entry_uuid, &self.reason, &self.until, self.evacuated))
    }
}

/// A statement about a server holds only until the server has been online again.
impl Versioned for Member {
    fn version(&self) -> String {
        self.incarnation.to_string()
    }
}

impl Versioned for Target {
    fn version(&self) -> String {
        digest(&(&self.name, &self.kind, &self.host, self.only_needs_person))
    }
}

/// Another build may compute another digest. That only makes the user review the object again.
fn digest(value: &impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

/// Renders the hidden field with the version of `object`.
pub(crate) fn version_field(object: &impl Versioned) -> Markup {
    html! { input type="hidden" name="version" value=(object.version()); }
}

/// Whether ending the entry needs a tick, because it is another user's. A mandatory note takes the place of the tick.
pub(crate) fn needs_confirmation(entry: &MaintenanceEntry, viewer: &Viewer) -> bool {
    !viewer.is_author_of(entry) && !needs_note(entry, &viewer.name)
}

/// Whether `form` would end another user's entry without the confirmation.
pub fn lacks_confirmation(form: &Form, entry: &MaintenanceEntry, viewer: &Viewer) -> bool {
    needs_confirmation(entry, viewer) && form.get("confirmed") != "true"
}

/// Renders the box that confirms the end of other users' entries.
pub(crate) fn confirmation_box(label: &Markup) -> Markup {
    html! { label.tick.whole { input type="checkbox" name="confirmed" value="true" required; span { (label) } } }
}
