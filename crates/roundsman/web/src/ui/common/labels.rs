//! Renders a message that was written for a config file, so that it names the fields of a form.

use config_reader::{Message, Segment, Term, message, term};
use health::{Detail, TlsAdvice};

use super::document::{Control, Setting};
use super::form::Field;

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

    /// The message with labels in place of keys. It is shown at the field `own`, whose keys come
    /// first. A key without a field stays a key.
    pub(crate) fn reword(&self, own: &str, message: &Message) -> Message {
        let mut segments = message.segments();

        // In "'timeout': too long", the position of the message already names its own field.
        if let [subject, next, ..] = &mut segments[..]
            && self.is_own_key(own, subject)
            && let Some(rest) = next.text.strip_prefix(": ")
        {
            next.text = rest;
            segments.remove(0);
        }

        let mut reworded = Message::default();
        for segment in segments {
            reworded.push(self.render(own, segment));
        }
        reworded
    }

    fn render(&self, own: &str, segment: Segment<'_>) -> Message {
        match segment.term {
            Some(Term::Key { path, value }) => match self.find(own, path) {
                Some(setting) => labelled(setting, value.as_deref()).into(),
                None => segment.into(),
            },
            Some(Term::Place { path }) => match self.find(own, path) {
                Some(setting) => message!(" in {}", labelled(setting, None)),
                // A form does not show how its keys are nested.
                None if self.is_section(path) => Message::default(),
                None => segment.into(),
            },
            Some(Term::Sink) => "notification".into(),
            Some(Term::AdviceSeparator) | None => segment.into(),
        }
    }

    /// The failure of a check or a delivery. If its advice names a setting, the form gives its own
    /// advice. The rest may quote the response, which must stay as it is.
    pub(crate) fn advise(&self, failure: &str) -> String {
        let (finding, advice) = Detail::split_advice(failure);
        match TlsAdvice::find_in(advice) {
            None => failure.to_owned(),
            Some(original @ TlsAdvice::DisableEncryption) => {
                let own = message!(
                    "if the connection needs no encryption, set {}",
                    term::setting("tls", "none")
                );
                failure.replace(original.text(), &self.reword("", &own))
            }
            // A form cannot read a CA file, so it offers only to skip the verification.
            Some(TlsAdvice::SkipVerification | TlsAdvice::AddToCaFile | TlsAdvice::NotInCaFile) => {
                let step = match self.find("", "tls.verify") {
                    Some(setting) => format!("select {}", labelled(setting, None)),
                    None => "set 'tls.verify: false' in the YAML field".to_owned(),
                };
                format!("{finding}; to accept it, {step}")
            }
        }
    }

    fn is_own_key(&self, own: &str, segment: &Segment<'_>) -> bool {
        let Some(Term::Key { path, .. }) = segment.term else {
            return false;
        };
        let setting = self.find(own, path);
        path == own || setting.is_some_and(|setting| setting.field.name == own)
    }

    fn is_section(&self, key: &str) -> bool {
        self.0.iter().any(|setting| setting.keys[0] == key)
    }

    /// The setting that `key` refers to in a message at the field `own`.
    fn find(&self, own: &str, key: &str) -> Option<&Setting> {
        let path = Vec::from_iter(key.split('.'));
        let is_own = |setting: &&Setting| setting.field.name == own;
        let ends_with_path = |setting: &&Setting| setting.keys.ends_with(&path);
        let contains_path = |setting: &&Setting| {
            let mut parts = setting.keys.windows(path.len());
            parts.any(|part| *part == *path)
        };

        let exact = self.0.iter().filter(ends_with_path);
        let outermost = exact.clone().min_by_key(|setting| setting.keys.len());
        if let Some(setting) = exact.clone().find(is_own).or(outermost) {
            return Some(setting);
        }

        // A short form, such as `slack: URL`, names the value by an outer key.
        let mut inner = self.0.iter().filter(contains_path);
        if let Some(setting) = inner.clone().find(is_own) {
            return Some(setting);
        }
        let first = inner.next()?;
        let is_unambiguous = inner.all(|other| other.field.name == first.field.name);
        is_unambiguous.then_some(first)
    }
}

/// A setting's label, with the `value` that a message suggests for it.
fn labelled(setting: &Setting, value: Option<&str>) -> String {
    // The rest of a long label is an explanation.
    let label = setting.field.label.split(", ").next().unwrap_or_default();

    match (setting.control, value) {
        (Control::Flag(_), _) | (_, None) => format!("'{label}'"),
        (Control::Choice(options), Some(value)) => {
            let option = options.iter().find(|(name, _)| *name == value);
            let shown = option.map_or(value, |(_, title)| title);
            format!("'{shown}' in '{label}'")
        }
        (_, Some(value)) => format!("'{value}' in '{label}'"),
    }
}

/// Values that most fields reject, each for another reason.
#[cfg(test)]
pub(crate) const BAD_VALUES: [&str; 6] = ["?", "-1", "0", "9999999", "a b: (", ","];

#[cfg(test)]
impl Labels {
    /// Panics if `message` quotes the key of a field or says "sink", because its author has not
    /// marked that as a [`term`]. Returns whether it names a field by its label.
    pub(crate) fn assert_applied(&self, message: &str) -> bool {
        for setting in &self.0 {
            for start in 0..setting.keys.len() {
                let key = setting.keys[start..].join(".");
                let quotations = [format!("'{key}'"), format!("'{key}: "), format!("`{key}: ")];
                let is_quoted = quotations.iter().any(|text| message.contains(text));
                assert!(!is_quoted, "the key {key} has no label in: {message}");
            }
        }
        assert!(
            !message.contains(" sink"),
            "not in the UI's words: {message}"
        );

        let mut labels = self.0.iter().map(|setting| labelled(setting, None));
        labels.any(|label| message.contains(&label))
    }
}

#[cfg(test)]
mod tests {
    use config_reader::quote;

    use super::*;

    fn labels() -> Labels {
        let mut labels = Labels::default();
        labels.name(Field::new("user", "User name", "", ""), &["mail", "user"]);
        labels.name(Field::new("to", "To", "", ""), &["mail", "to"]);
        labels.name(Field::new("after", "Notify after", "", ""), &["after"]);
        labels
    }

    #[test]
    fn terms_are_shown_in_the_words_of_the_form() {
        let message = message!(
            "{}: the {}'s {} needs {}{}, not {}",
            term::key("after"),
            term::sink(),
            term::key("mail.to"),
            term::setting("user", "ops"),
            term::place("mail"),
            term::key("proxy")
        );
        assert_eq!(
            labels().reword("after", &message),
            "the notification's 'To' needs 'ops' in 'User name', not 'proxy'"
        );
    }

    #[test]
    fn a_value_that_looks_like_a_key_stays_as_typed() {
        for typed in ["user", "after", "user: ops", "kitchen sink in 'mail'"] {
            let value = quote(typed);
            let message = message!("{value}: invalid in {}", term::key("after"));
            assert_eq!(
                labels().reword("after", &message),
                &*format!("'{typed}': invalid in 'Notify after'")
            );
        }
    }

    #[test]
    fn a_response_that_quotes_a_key_is_not_advice() {
        let failure = "HTTP 400; the body says: 'tls.verify' is unknown";
        assert_eq!(labels().advise(failure), failure);
    }
}
