//! The page for logging in with a Keystone account.

use maud::html;

use crate::form::Form;
use crate::layout::Viewer;

/// The data shown on the login page.
#[derive(Clone, Copy, Debug)]
pub struct LoginForm<'a> {
    /// Why the last login attempt failed, or an empty string if no attempt has failed.
    pub error: &'a str,
    /// The URL to open after a successful login.
    pub next: &'a str,
    /// The values submitted in the failed login attempt. The page fills them in again, except for the
    /// password.
    pub submitted: &'a Form,
}

/// Renders the page for logging in.
pub fn login(
    viewer: &Viewer,
    LoginForm { error: problem, next, submitted: typed }: &LoginForm<'_>,
) -> String {
    let has_project = !typed.get("project").is_empty() || !problem.is_empty();
    let content = html! {
        section #login.card {
            h1 { "Log in" }
            @if !problem.is_empty() { div.notice.wrong role="alert" { p { (problem) } } }
            form.stack method="post" action="/ui/login" {
                input type="hidden" name="next" value=(next);
                label {
                    "User name"
                    input name="user" value=(typed.get("user")) autocomplete="username" autocapitalize="none"
                        spellcheck="false" required autofocus;
                }
                label {
                    "Password"
                    input name="password" type="password" autocomplete="current-password" required;
                }
                details open[has_project] {
                    summary { "Project and domain" }
                    label {
                        "Project (empty for operators of the whole system)"
                        input name="project" value=(typed.get("project")) autocapitalize="none" spellcheck="false";
                    }
                    label {
                        "Domain"
                        input name="domain" value=(typed.get("domain")) placeholder="Default" autocapitalize="none"
                            spellcheck="false";
                    }
                }
                button.main { "Log in" }
            }
            p.quiet { "With your account in Keystone, as on the OpenStack command line." }
        }
    };
    viewer.page(None, "Log in", &content)
}
