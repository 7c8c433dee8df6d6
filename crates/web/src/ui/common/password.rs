//! The fields with which people enter their names and passwords.

use maud::{Html, html};
use service::access::passwords::LENGTH_MIN;
use service::{Error, ErrorKind};

use super::form::{Field, Form};

/// The name of the field with a person's name.
pub(crate) const USERNAME: &str = "username";
/// The name of the field with a person's password.
pub(crate) const PASSWORD: &str = "password";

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
            input id=(PASSWORD) name=(PASSWORD) type="password" required[is_required] minlength=(LENGTH_MIN)
                autocomplete="new-password" aria-describedby={ (PASSWORD) "-notes" }
                aria-invalid=[invalid] autofocus[invalid.is_some()];
            (form.notes(Field::new(PASSWORD, label, "", hint)))
        }
    }
}

/// Records why a new password was refused: at its field if another one would do, and otherwise above the form.
pub(crate) fn reject(form: &mut Form, error: Error) {
    let is_invalid = error.kind() == ErrorKind::Invalid;
    form.reject(if is_invalid { PASSWORD } else { "" }, error);
}
