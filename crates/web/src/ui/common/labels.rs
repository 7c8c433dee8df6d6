//! Rewrites a message that was written for a config file, so that it names the fields of a form.

use super::document::{Control, Setting};
use super::form::Field;
use health::split_advice;

/// The advice on a certificate names these keys. A form cannot read a file, so it offers only the first.
const CERTIFICATE_KEYS: [&str; 2] = ["tls.verify", "tls.ca_file"];

/// The settings of one form.
#[derive(Debug, Default)]
pub(crate) struct Labels(Vec<Setting>);

impl FromIterator<Setting> for Labels {
    fn from_iter<T: IntoIterator<Item = Setting>>(settings: T) -> Self {
        Self(settings.into_iter().collect())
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
    /// A quotation of a value in `typed` is the user's own text, even if it looks like a key.
    pub(crate) fn reword(&self, own: &str, typed: &str, message: &str) -> String {
        let is_typed = |text: &str| {
            typed
                .split([',', ':', '=', '\n'])
                .any(|it| it.trim() == text)
        };

        let mut done = String::new();
        let mut rest = message;
        while let Some(quotation) = Quotation::first_of(rest) {
            done += &without_sinks(quotation.before);
            rest = quotation.after;
            let is_subject = done.is_empty();
            let setting = self.find(own, quotation.key());
            match setting.filter(|_| is_subject || !is_typed(quotation.inner())) {
                // The position of the message already names its own field.
                Some(it) if it.field.name == own && is_subject && rest.starts_with(": ") => {
                    rest = &rest[2..];
                }
                Some(setting) => done += &labelled(setting, quotation.value()),
                // A form does not show how its keys are nested.
                None if self.is_section(quotation.key()) && done.ends_with(" in ") => {
                    done.truncate(done.len() - " in ".len());
                }
                None => done += quotation.text,
            }
        }
        done + &without_sinks(rest)
    }

    /// The failure of a test. If its advice names a setting, the form gives its own advice. The rest may quote
    /// the response, which must stay as it is.
    pub(crate) fn advise(&self, failure: &str) -> String {
        let (finding, advice) = split_advice(failure);
        let first = Quotation::first_of(advice);
        let mut quotations = std::iter::successors(first, |it| Quotation::first_of(it.after));
        let is_about_tls =
            |it: &Quotation<'_>| it.key() == "tls" || CERTIFICATE_KEYS.contains(&it.key());
        match quotations.find(is_about_tls).map(|it| it.key()) {
            None => failure.to_owned(),
            Some("tls") => format!("{finding}; {}", self.reword("", "", advice)),
            Some(_) => match self.find("", CERTIFICATE_KEYS[0]) {
                Some(setting) => {
                    format!("{finding}; to accept it, select {}", labelled(setting, ""))
                }
                None => {
                    format!("{finding}; to accept it, set 'tls.verify: false' in the YAML field")
                }
            },
        }
    }

    fn is_section(&self, key: &str) -> bool {
        self.0.iter().any(|it| it.keys[0] == key)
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

/// The web UI calls a sink a notification.
fn without_sinks(text: &str) -> String {
    let words = text
        .split(' ')
        .map(|word| match word.trim_end_matches([',', ';', ':']) {
            "sink" | "sinks" | "sink's" => word.replace("sink", "notification"),
            _ => word.to_owned(),
        });
    Vec::from_iter(words).join(" ")
}

/// A setting's label, with its `value` unless that is empty.
fn labelled(setting: &Setting, value: &str) -> String {
    // The rest of a long label is an explanation.
    let label = setting.field.label.split(", ").next().unwrap_or_default();
    let value = match setting.control {
        Control::Flag(_) => "",
        Control::Choice(all) if !value.is_empty() => {
            all.iter().find(|it| it.0 == value).map_or(value, |it| it.1)
        }
        _ => value,
    };
    match value {
        "" => format!("'{label}'"),
        _ => format!("'{value}' in '{label}'"),
    }
}

/// Quoted text in a message, such as `'tls.verify: false'`.
#[derive(Clone, Copy)]
struct Quotation<'a> {
    before: &'a str,
    /// With its quotes.
    text: &'a str,
    after: &'a str,
}

impl<'a> Quotation<'a> {
    /// An apostrophe does not begin a quotation.
    fn first_of(message: &'a str) -> Option<Self> {
        let is_start = |at: usize| at == 0 || message[..at].ends_with([' ', '(']);
        let (start, quote) = message
            .match_indices(['\'', '`'])
            .find(|it| is_start(it.0))?;
        let end = start + 1 + message[start + 1..].find(quote)? + 1;
        Some(Self {
            before: &message[..start],
            text: &message[start..end],
            after: &message[end..],
        })
    }

    fn inner(&self) -> &'a str {
        &self.text[1..self.text.len() - 1]
    }

    fn key(&self) -> &'a str {
        self.inner()
            .split_once(": ")
            .map_or(self.inner(), |(key, _)| key)
    }

    fn value(&self) -> &'a str {
        self.inner().split_once(": ").map_or("", |(_, value)| value)
    }
}
