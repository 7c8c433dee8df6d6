//! Warnings about settings that are valid but have no effect.
//!
//! Released versions accept these settings, so they cannot be errors.

use std::collections::BTreeMap;

/// The maximum number of names that a warning lists.
pub const LISTED_MAX: usize = 10;

/// Each message, with the first names that it applies to and their total number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Warnings(BTreeMap<&'static str, (Vec<String>, usize)>);

impl Warnings {
    /// Records that `message`, which a colon and the names will follow, applies to `name`.
    pub fn add(&mut self, message: &'static str, name: &str) {
        let (names, count) = self.0.entry(message).or_default();
        if names.last().is_some_and(|last| last == name) {
            return;
        }
        *count += 1;
        if names.len() < LISTED_MAX {
            names.push(name.to_owned());
        }
    }

    /// One line per message.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|(message, (names, count))| {
            let listed = names.join(", ");
            match count - names.len() {
                0 => format!("{message}: {listed}"),
                more => format!("{message}: {listed} and {more} more"),
            }
        })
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
