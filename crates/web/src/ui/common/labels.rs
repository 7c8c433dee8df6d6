//! Rewrites a message that was written for a config file, so that it names the fields of a form.

use super::document::{Control, Setting};
use super::form::Field;

/// Phrases with a remedy that needs a file, or with a key that is not quoted, and their replacements.
#[rustfmt::skip]
const PHRASES: [(&str, &str); 7] = [
    ("to trust it, add its certificate to 'tls.ca_file'", "to accept it, set 'tls.verify: false'"),
    ("'tls.verify: false' to accept any certificate", "'tls.verify: false'"),
    ("either 'password' or 'password_file'", "'password'"),
    (", 'client_secret_file' or a client certificate", ""),
    (" is longer than interval ", " is longer than 'interval' "),
    (" or ${NAME}", ""),
    (" or the key 'user'", " or enter 'user'"),
];
/// After these words, quoted text is the user's own.
const BEFORE_INPUT: &str = "not named header page pages step target key duration url regex zone";

/// The settings of one form.
#[derive(Debug, Default)]
pub(crate) struct Labels(Vec<Setting>);

impl FromIterator<Setting> for Labels {
    fn from_iter<T: IntoIterator<Item = Setting>>(settings: T) -> Self {
        Self(settings.into_iter().collect())
    }
}

/// Removes the alternatives that read a file or a variable, which only a config file can do.
pub(crate) fn without_files(message: &str) -> String {
    let replace = |text: String, (old, new)| text.replace(old, new);
    let mut text = PHRASES.into_iter().fold(message.to_owned(), replace);
    for key in ["token", "key", "password"] {
        for pattern in [" (or 'KEY_file')", " or 'KEY_file'"] {
            text = text.replace(&pattern.replace("KEY", key), "");
        }
    }
    match text.strip_prefix("timeout ") {
        Some(rest) if rest.contains("'interval'") => format!("'timeout' {rest}"),
        _ => text,
    }
}

impl Labels {
    pub(crate) fn add(&mut self, setting: Setting) {
        self.0.push(setting);
    }

    /// Adds a field that is not a [`Setting`].
    pub(crate) fn name(&mut self, field: Field, keys: &'static [&'static str]) {
        self.add(Setting {
            field,
            keys,
            control: Control::Text,
        });
    }

    /// The message with labels in place of keys. It is shown at the field `own`, whose keys come first.
    pub(crate) fn reword(&self, own: &str, message: &str) -> String {
        let message = without_files(message);
        let mut done = String::new();
        let mut rest = &*message;
        while let Some((before, quoted, after)) = next_quote(rest) {
            done += before;
            rest = after;
            let word = done.trim_end().rsplit(' ').next().unwrap_or_default();
            let is_input = BEFORE_INPUT
                .split(' ')
                .any(|it| it.eq_ignore_ascii_case(word));
            let inner = &quoted[1..quoted.len() - 1];
            let (key, value) = inner.split_once(": ").unwrap_or((inner, ""));
            match self.find(own, key).filter(|_| !is_input) {
                // The position of the message already names its own field.
                Some(it) if it.field.name == own && done.is_empty() && rest.starts_with(": ") => {
                    rest = &rest[2..];
                }
                Some(setting) => name(&mut done, setting, value),
                // A form does not show how its keys are nested.
                None if done.ends_with(" in ") && self.0.iter().any(|it| it.keys[0] == key) => {
                    done.truncate(done.len() - " in ".len());
                }
                None if done.ends_with("set ") && !is_input => {
                    done += &format!("{quoted} in the YAML field")
                }
                None => done += quoted,
            }
        }
        done + rest
    }

    fn find(&self, own: &str, key: &str) -> Option<&Setting> {
        let path = Vec::from_iter(key.split('.'));
        let ending = || self.0.iter().filter(|it| it.keys.ends_with(&path));
        let is_own = |it: &&Setting| it.field.name == own;
        // A short form, such as `slack: URL`, names the value by an outer key.
        let has_path = |it: &&Setting| it.keys.windows(path.len()).any(|part| *part == *path);
        (ending().find(is_own))
            .or_else(|| ending().min_by_key(|it| it.keys.len()))
            .or_else(|| self.0.iter().filter(is_own).find(has_path))
            .or_else(|| {
                let mut all = self.0.iter().filter(has_path);
                let first = all.next()?;
                all.all(|it| it.field.name == first.field.name)
                    .then_some(first)
            })
    }
}

/// Appends a setting's label, and its `value` unless that is empty.
fn name(text: &mut String, setting: &Setting, value: &str) {
    // The rest of a long label is an explanation.
    let label = setting.field.label.split(", ").next().unwrap_or_default();
    let is_order = text.ends_with("set ");
    let value = match setting.control {
        Control::Flag(ticked) if is_order && value == ticked.to_string() => {
            text.truncate(text.len() - "set ".len());
            *text += "select ";
            ""
        }
        Control::Flag(_) => "",
        Control::Choice(all) if !value.is_empty() => {
            all.iter().find(|it| it.0 == value).map_or(value, |it| it.1)
        }
        _ => value,
    };
    *text += &match (value, is_order) {
        ("", _) => format!("'{label}'"),
        (_, true) => format!("'{label}' to '{value}'"),
        (_, false) => format!("'{value}' in '{label}'"),
    };
}

/// Splits `text` around its first quotation, which keeps its quotes. An apostrophe does not begin one.
fn next_quote(text: &str) -> Option<(&str, &str, &str)> {
    let is_start = |at: usize| at == 0 || text[..at].ends_with([' ', '(']);
    let (start, quote) = text.match_indices(['\'', '`']).find(|it| is_start(it.0))?;
    let end = start + 1 + text[start + 1..].find(quote)? + 1;
    Some((&text[..start], &text[start..end], &text[end..]))
}
