//! Warnings about settings that are valid but have no effect.
//!
//! Released versions accept these settings, so they cannot be errors.

use std::collections::BTreeMap;

use crate::{Message, message, term};

/// The maximum number of names that a warning lists.
pub const LISTED_MAX: usize = 10;

/// The warnings, in the order of their texts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Warnings(BTreeMap<String, Warning>);

/// A message, and the names that it applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// The text, which a colon and the names will follow.
    pub message: Message,
    /// The first [`LISTED_MAX`] names.
    names: Vec<String>,
    count: usize,
}

impl Warning {
    /// The first names, and the number of the others.
    pub fn names(&self) -> String {
        let listed = self.names.join(", ");
        match self.count - self.names.len() {
            0 => listed,
            more => format!("{listed} and {more} more"),
        }
    }
}

impl Warnings {
    /// Records that `message`, which a colon and the names will follow, applies to `name`.
    pub fn add(&mut self, message: impl Into<Message>, name: &str) {
        let message = message.into();
        let warning = self.0.entry(message.to_string()).or_insert(Warning {
            message,
            names: Vec::new(),
            count: 0,
        });
        if warning.names.last().is_some_and(|last| last == name) {
            return;
        }

        warning.count += 1;
        if warning.names.len() < LISTED_MAX {
            warning.names.push(name.to_owned());
        }
    }

    /// One warning per message.
    pub fn iter(&self) -> impl Iterator<Item = &Warning> {
        self.0.values()
    }

    /// One line per message.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.iter()
            .map(|warning| format!("{}: {}", warning.message, warning.names()))
    }
}

/// The warning for a text that has a placeholder of a shell, Nagios, Gatus or a template engine,
/// where none of them is expanded.
pub fn foreign_placeholder(text: &str) -> Option<&'static str> {
    if !text.contains(['$', '[', '{']) {
        return None;
    }

    let after = |mark: char| text.split(mark).skip(1);
    let name_len = |rest: &str| {
        let is_in_name = |it: char| matches!(it, 'A'..='Z' | '0'..='9' | '_');
        let len = rest.find(|it| !is_in_name(it)).unwrap_or(rest.len());
        (len > 2 && rest.starts_with(|it: char| it.is_ascii_uppercase())).then_some(len)
    };
    let is_word = |rest: &str| {
        name_len(rest).is_some_and(|len| !rest[len..].starts_with(char::is_alphanumeric))
    };

    // A dollar sign inside a word is more likely a part of a password.
    let mut before = text.split('$').zip(after('$'));
    let is_gatus = |rest: &str| {
        let prefixes = ["ENDPOINT_", "ALERT_", "RESULT_", "RANDOM_STRING_"];
        prefixes.iter().any(|it| rest.starts_with(it)) && is_word(rest)
    };

    if before.any(|(left, rest)| !left.ends_with(char::is_alphanumeric) && is_word(rest)) {
        Some(BARE_VARIABLE)
    } else if after('[').any(is_gatus) {
        Some("a placeholder of Gatus, such as [ENDPOINT_NAME], is sent as it is in")
    } else {
        let is_template = text.split_once("{{").is_some_and(|it| it.1.contains("}}"));
        is_template.then_some(TEMPLATE)
    }
}

/// The warning for `$NAME`.
pub const BARE_VARIABLE: &str = "'$NAME' is sent as it is; for a variable, write '${NAME}' in";

/// The warning for `{{ ... }}`.
pub const TEMPLATE: &str =
    "'{{ ... }}' is sent as it is, because only the values in a webhook's 'body' are templates, in";

/// [`TEMPLATE`] with its key marked, for the form of a sink.
pub fn template() -> Message {
    message!(
        "'{{{{ ... }}}}' is sent as it is, because only the values in a webhook's {} are \
         templates, in",
        term::key("body")
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn both_forms_of_the_warning_about_templates_have_the_same_text() {
        assert_eq!(super::template(), super::TEMPLATE);
    }
}
