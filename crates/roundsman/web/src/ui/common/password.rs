//! The fields with which people enter their names and passwords.

use maud::{Html, html};
use service::access::named::OWNER;
use service::access::passwords::LENGTH_MIN;
use service::{Error, ErrorKind};

use super::form::{Field, Form};

/// The name of the field with a person's name.
pub(crate) const USERNAME: &str = "username";
/// The name of the field with a person's password.
pub(crate) const PASSWORD: &str = "password";
/// The name of the field with the password that a new one replaces.
pub(crate) const OLD_PASSWORD: &str = "old_password";

/// Whether the form at `path` may contain a person's password, which must be kept nowhere.
pub(crate) fn is_posted_to(path: &str) -> bool {
    ["/sign-in", "/invitation", "/access/account"].contains(&path)
}

/// The name and the password of the sign-in page.
pub(crate) fn current(form: &Form) -> Html {
    html! {
        div.field {
            label for=(USERNAME) { "Name" }
            input id=(USERNAME) name=(USERNAME) type="text" value=(form.get(USERNAME)) required
                autocomplete="username" autocapitalize="none" spellcheck="false";
        }
        div.field {
            label for=(PASSWORD) { "Password" }
            input id=(PASSWORD) name=(PASSWORD) type="password" required
                autocomplete="current-password" autofocus[!form.get(USERNAME).is_empty()];
        }
    }
}

/// The field for the password that a new one replaces.
pub(crate) fn old(form: &Form, name: &str) -> Html {
    let hint = if name == OWNER {
        "If you forgot it, run roundsman sign-in on a node's machine, and open its link."
    } else {
        "If you forgot it, ask an administrator for a new invitation."
    };
    form.password(Field::new(OLD_PASSWORD, "Current password", "", hint))
}

/// The field in which the person `name` chooses a password. Its value is never sent back.
pub(crate) fn new(form: &Form, name: &str, label: &'static str) -> Html {
    chosen(form, name, label, true)
}

/// Like [`new`], but the field may be left empty.
pub(crate) fn optional(form: &Form, name: &str) -> Html {
    chosen(form, name, "Password (optional)", false)
}

fn chosen(form: &Form, name: &str, label: &'static str, is_required: bool) -> Html {
    let hint = "At least 8 characters.";
    let invalid = form.invalid(PASSWORD);
    html! {
        // Password managers save this name together with the password.
        input name=(USERNAME) type="text" value=(name) autocomplete="username" readonly hidden;
        div.field {
            label for=(PASSWORD) { (label) }
            div.revealable {
                input id=(PASSWORD) name=(PASSWORD) type="password" required[is_required] minlength=(LENGTH_MIN)
                    autocomplete="new-password" autocapitalize="none" spellcheck="false"
                    aria-describedby={ (PASSWORD) "-notes" } aria-invalid=[invalid] autofocus[invalid.is_some()];
                button #reveal type="button" aria-controls=(PASSWORD) aria-pressed="false" hidden { "Show" }
            }
            (form.notes(Field::new(PASSWORD, label, "", hint)))
        }
    }
}

/// Records why a password was refused: at its field if another one would do, and otherwise above the form.
pub(crate) fn reject(form: &mut Form, field: &'static str, error: Error) {
    let is_invalid = error.kind() == ErrorKind::Invalid;
    form.reject(if is_invalid { field } else { "" }, error);
}
