//! Forms that make changes, and the notices shown after submitting them.
//!
//! A form posts to the URL of its own page, with [`Viewer::page_id`](crate::Viewer::page_id). If the submission is
//! refused, the form is shown again with the user's input.

use maud::{Markup, html};
use strum::{EnumString, IntoStaticStr, VariantArray};

use crate::member_state::Tone;
use crate::text::prose;

/// The fields of a submitted form.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Form(Vec<(String, String)>);

impl Form {
    /// Parses the body of the request.
    pub fn parse(body: &[u8]) -> Self {
        Self(form_urlencoded::parse(body).into_owned().collect())
    }

    /// Returns the trimmed value of the field `name`, or an empty string if the form has no such field.
    pub fn get(&self, name: &str) -> &str {
        self.get_all(name).next().unwrap_or_default()
    }

    /// Returns the password exactly as it was typed.
    pub fn password(&self) -> &str {
        self.0.iter().find(|(name, _)| name == "password").map_or("", |(_, text)| text)
    }

    /// Returns the values of all fields called `name`.
    pub fn get_all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(candidate, _)| candidate == name).map(|(_, text)| text.trim())
    }

    /// Returns the action that the submitted form requests, or `None` if the action is missing or unknown.
    pub fn action(&self) -> Option<FormAction> {
        FormAction::parse(self.get("action"))
    }
}

/// The action that a submitted form requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, VariantArray, IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum FormAction {
    /// Add a hold to a node.
    Add,
    /// Change the reason or the times of one's own hold.
    Amend,
    /// Release holds.
    Release,
    /// Cancel planned windows.
    Cancel,
    /// Confirm that a server is off.
    ConfirmOff,
    /// Trust the BMC of a server again.
    Trust,
    /// Confirm that a server that counts as booting is actually hung.
    EndBoot,
    /// Confirm that a server runs none of the instances that were moved away.
    Dismiss,
    /// Keep a server from being switched off while somebody works on it.
    StartWork,
    /// End planned work on a server by releasing its power lock.
    EndWork,
    /// End the dry run.
    Enable,
    /// Go back to a dry run.
    Disable,
    /// Add a target of messages.
    AddTarget,
    /// Remove a target of messages.
    RemoveTarget,
    /// Send a test message.
    TestTarget,
    /// Break or repair a server of the demo.
    Simulate,
}

impl FormAction {
    /// The action's identifier, used in forms and in the URL of the success page.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Parses an action identifier.
    pub fn parse(name: &str) -> Option<Self> {
        name.parse().ok()
    }

    /// It reports only the action. The state may have changed again while the notice is shown.
    const fn success_message(self) -> &'static str {
        match self {
            Self::Add => "The hold was added.",
            Self::Amend => "The hold was changed.",
            Self::Release => "Released.",
            Self::Cancel => "The window was cancelled.",
            Self::ConfirmOff => "Your confirmation was recorded.",
            Self::Trust => "You trusted the BMC again.",
            Self::EndBoot => "You ended the wait for its boot.",
            Self::Dismiss => "You dismissed the warning.",
            Self::StartWork => "You set a power lock.",
            Self::EndWork => "You released the power lock.",
            Self::Enable => "You enabled HA.",
            Self::Disable => "You disabled HA.",
            Self::AddTarget => "The target was added. Its row shows whether the first notification arrives.",
            Self::RemoveTarget => "The target was removed, with the notifications that waited for it.",
            Self::TestTarget => "The target has accepted the test notification.",
            Self::Simulate => "Done. Within a minute or two, this page shows what Apelora does about it.",
        }
    }
}

/// A message about the result of the user's last action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlashMessage {
    tone: Tone,
    text: String,
}

impl FlashMessage {
    /// Creates a success notice.
    pub fn success(action: FormAction) -> Self {
        Self { tone: Tone::Fine, text: action.success_message().to_owned() }
    }

    /// Creates a notice for a refused action, or for one that needs the user's attention.
    pub fn warning(text: impl Into<String>) -> Self {
        Self { tone: Tone::Wrong, text: text.into() }
    }

    /// Adds a warning to any `notice`.
    pub fn with_warning(notice: Option<&Self>, warning: &str) -> Self {
        Self::warning(
            notice.map_or_else(|| warning.to_owned(), |notice| format!("{} {warning}", notice.text)),
        )
    }

    /// Renders the notice at the top of the page. If `notice` is `None`, the notice area stays empty.
    pub(crate) fn render(notice: Option<&Self>) -> Markup {
        html! {
            @match notice {
                // `live.js` does not update elements that have `data-keep`.
                Some(Self { tone, text }) => div #notice.notice.(tone.class()) role="alert" data-keep { p { (prose(text)) } },
                None => div #notice {},
            }
        }
    }
}

/// Renders a text field, prefilled with the submitted value if the form was refused.
pub(crate) fn text_field(refused: Option<&Form>, name: &str, label: &str, placeholder: &str) -> Markup {
    let submitted = refused.map_or("", |form| form.get(name));
    html! {
        label.wide { (label) input name=(name) value=(submitted) placeholder=(placeholder) autocomplete="off" required; }
    }
}

/// Folds a page's filter `form` away unless it `is_set`, so that the list begins on the first screen.
pub(crate) fn folded_filter(is_set: bool, form: &Markup) -> Markup {
    html! { details #filters open[is_set] { summary { "Search and filter" } (form) } }
}

/// Shows the button that sends a form.
pub(crate) fn submit(action: FormAction, class: &str, text: &str) -> Markup {
    html! { button.(class) name="action" value=(action.as_str()) { (text) } }
}

/// The changes that the user may make to a node's holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HoldPermissions {
    /// The entry types that the user may add.
    pub add: Vec<&'static str>,
    /// The UUIDs of the holds that the user may release, and of the planned windows that they may cancel.
    pub release: Vec<String>,
}

impl HoldPermissions {
    pub(crate) fn may_release(&self, uuid: &str) -> bool {
        self.release.iter().any(|candidate| candidate == uuid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_of_a_form() {
        let form = Form::parse(b"action=release&hold=a&hold=+b+&note=it%20is%20safe");
        assert_eq!(form.action(), Some(FormAction::Release));
        assert_eq!(form.get_all("hold").collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!((form.get("note"), form.get("other")), ("it is safe", ""));
        assert_eq!(Form::parse(b"action=explode").action(), None);
        for &action in FormAction::VARIANTS {
            assert_eq!(FormAction::parse(action.as_str()), Some(action));
        }
    }
}
