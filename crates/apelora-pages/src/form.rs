//! Forms that make changes, and the notices shown after submitting them.
//!
//! A form posts to the URL of its own page, with [`Viewer::page_id`](crate::Viewer::page_id). If the submission is
//! refused, the form is shown again with the user's input.

use std::sync::OnceLock;

use maud::{Markup, html};
use strum::{EnumString, IntoStaticStr, VariantArray};

use crate::member_state::Tone;
use crate::text::{prose, sentence};

/// The fields of a submitted form.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Form {
    fields: Vec<(String, String)>,
    /// Why the form was refused, if one field is the cause.
    error: Option<FieldError>,
    /// The label of that field. Rendering the field sets it, for the notice.
    label: OnceLock<String>,
}

/// What is wrong with one field of a form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldError {
    /// The field's name in the request.
    pub field: String,
    /// The problem, as a clause. It quotes no time, because only the browser knows the user's zone.
    pub problem: String,
}

impl FieldError {
    /// Blames `field` for `problem`.
    pub fn new(field: &str, problem: &str) -> Self {
        Self { field: field.to_owned(), problem: problem.to_owned() }
    }

    /// Returns the problem as a sentence, for a page that does not show the field.
    pub fn sentence(&self) -> String {
        sentence(&self.problem)
    }
}

impl Form {
    /// Parses the body of the request.
    pub fn parse(body: &[u8]) -> Self {
        Self { fields: form_urlencoded::parse(body).into_owned().collect(), ..Self::default() }
    }

    /// Marks the field that has caused the form's refusal.
    #[must_use]
    pub fn with_error(self, error: Option<FieldError>) -> Self {
        Self { error, ..self }
    }

    /// Returns the field `reason`.
    ///
    /// # Errors
    /// Fails if it has no letter or digit.
    pub fn reason(&self) -> Result<&str, FieldError> {
        let reason = Some(self.get("reason")).filter(|text| text.chars().any(char::is_alphanumeric));
        reason.ok_or_else(|| FieldError::new("reason", "enter a reason that others can understand"))
    }

    /// Returns the notice that names the invalid field by its label, once that field has been rendered.
    pub(crate) fn field_notice(&self) -> Option<FlashMessage> {
        let (label, error) = self.label.get().zip(self.error.as_ref())?;
        Some(FlashMessage::warning(sentence(&format!("Check “{label}”: {}", error.problem))))
    }

    /// Returns the trimmed value of the field `name`, or an empty string if the form has no such field.
    pub fn get(&self, name: &str) -> &str {
        self.get_all(name).next().unwrap_or_default()
    }

    /// Returns the password exactly as it was typed.
    pub fn password(&self) -> &str {
        self.fields.iter().find(|(name, _)| name == "password").map_or("", |(_, text)| text)
    }

    /// Returns the values of all fields called `name`.
    pub fn get_all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.fields.iter().filter(move |(candidate, _)| candidate == name).map(|(_, text)| text.trim())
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
    /// Keep a server from being powered off while somebody works on it.
    StartWork,
    /// End planned work on a server by releasing its power lock.
    EndWork,
    /// Enable HA.
    Enable,
    /// Disable HA.
    Disable,
    /// Add a notification target.
    AddTarget,
    /// Remove a notification target.
    RemoveTarget,
    /// Send a test notification.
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
            Self::TestTarget => "The target accepted the test notification.",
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
    ///
    /// A warning stays until the user leaves the page, so it shows the `time` at which it was true.
    pub(crate) fn render(notice: Option<&Self>, time: &Markup) -> Markup {
        html! {
            @match notice {
                Some(Self { tone, text }) => div #notice.notice.(tone.class()) role="alert" data-keep {
                    p { (prose(text)) @if *tone != Tone::Fine { span.quiet { " (" (time) ")" } } }
                },
                None => div #notice {},
            }
        }
    }
}

/// Renders what is wrong with the field `name` of a refused form, if anything.
pub(crate) fn field_problem(refused: Option<&Form>, name: &str, label: &str) -> Option<Markup> {
    let error = refused?.error.as_ref().filter(|error| error.field == name)?;
    refused?.label.get_or_init(|| label.to_owned());
    Some(html! { span.problem { (prose(&error.sentence())) } })
}

/// A labelled text field.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TextField<'a> {
    pub(crate) name: &'a str,
    pub(crate) label: &'a str,
    pub(crate) placeholder: &'a str,
    /// The value before the user has sent another.
    pub(crate) value: &'a str,
    /// A regular expression with which the browser checks the value, and the rule in words.
    pub(crate) pattern: Option<(&'a str, &'a str)>,
    pub(crate) is_optional: bool,
    /// Whether the value is never sent back to the browser.
    pub(crate) is_secret: bool,
}

impl TextField<'_> {
    /// Renders the field, with the value and the problem of a `refused` submission.
    pub(crate) fn render(self, refused: Option<&Form>) -> Markup {
        let Self { name, label, placeholder, value, pattern, is_optional, is_secret } = self;
        let value = refused.filter(|_| !is_secret).map_or(value, |form| form.get(name));
        let is_password = name == "password";
        // The API calls a password `secret`.
        let problem = field_problem(refused, if is_password { "secret" } else { name }, label);
        html! {
            label.wide {
                (label)
                input type=[is_password.then_some("password")] name=(name) value=(value) placeholder=(placeholder)
                    autocomplete=(if is_password { "one-time-code" } else { "off" }) required[!is_optional]
                    pattern=[pattern.map(|it| it.0)] title=[pattern.map(|it| it.1)]
                    aria-invalid=[problem.as_ref().map(|_| "true")] autofocus[problem.is_some()];
                (problem.unwrap_or_default())
            }
        }
    }
}

/// Renders a mandatory text field, prefilled with the submitted value if the form was refused.
pub(crate) fn text_field(refused: Option<&Form>, name: &str, label: &str, placeholder: &str) -> Markup {
    TextField { name, label, placeholder, ..TextField::default() }.render(refused)
}

/// Folds a form away, unless it was `refused`. Then live updates keep the form as it is.
pub(crate) fn folded_form(id: &str, summary: &str, refused: Option<&Form>, content: &Markup) -> Markup {
    html! { details id=(id) open[refused.is_some()] data-keep[refused.is_some()] { summary { (summary) } (content) } }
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
