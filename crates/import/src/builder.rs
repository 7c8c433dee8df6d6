//! Collects the sections, entries and warnings of a generated config.
//!
//! [`Builder::finish`] validates each entry, and then runs the passes that all importers share.

mod defaults;
mod harm;
mod items;
mod message;
mod names;
mod output;
mod pages;
mod routing;
#[cfg(test)]
mod tests;
mod warnings;

use config_reader::ConfigError;
use config_reader::expand::escape;

use crate::Imported;
use crate::input::Input;
use crate::render::pair;
pub(crate) use harm::Harm;
pub use items::{Item, Items};
pub(crate) use message::Message;
pub(crate) use names::{Taken, unique_name};
pub(crate) use pages::{Page, Service, check_section};
pub use warnings::Cause;
#[cfg(test)]
pub(crate) use warnings::GENERAL;
pub(crate) use warnings::Warning;

/// A YAML value.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Node {
    /// A string, quoted if necessary.
    Text(String),
    /// A number, a duration or a boolean.
    Plain(String),
    List(Vec<Self>),
    Map(Vec<(String, Self)>),
}

impl Node {
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into())
    }

    pub(crate) fn plain(value: impl ToString) -> Self {
        Self::Plain(value.to_string())
    }

    /// A single string as a scalar, and any other number of them as a list.
    pub(crate) fn texts(mut texts: Vec<String>) -> Self {
        if texts.len() == 1 {
            return Self::Text(texts.remove(0));
        }
        Self::List(texts.into_iter().map(Self::Text).collect())
    }

    pub(crate) fn single(key: &str, value: Self) -> Self {
        Self::Map(vec![(key.to_owned(), value)])
    }

    /// One step of a `dialogue`.
    pub(crate) fn step(key: &str, text: impl Into<String>) -> Self {
        Self::single(key, Self::text(text))
    }

    pub(crate) fn pairs(pairs: Vec<(String, String)>) -> Self {
        let pairs = pairs.into_iter();
        Self::Map(pairs.map(|(k, v)| (k, Self::Text(v))).collect())
    }

    /// Applies `convert` to each string.
    fn map_text(&self, convert: &dyn Fn(&str) -> String) -> Self {
        let entry = |(key, value): &(String, Self)| (key.clone(), value.map_text(convert));
        match self {
            Self::Text(text) => Self::Text(convert(text)),
            Self::Plain(_) => self.clone(),
            Self::List(all) => Self::List(all.iter().map(|it| it.map_text(convert)).collect()),
            Self::Map(pairs) => Self::Map(pairs.iter().map(entry).collect()),
        }
    }

    /// The strings at any depth.
    fn strings(&self) -> Vec<&str> {
        match self {
            Self::Text(text) | Self::Plain(text) => vec![text],
            Self::List(all) => all.iter().flat_map(Self::strings).collect(),
            Self::Map(pairs) => pairs.iter().flat_map(|(_, it)| it.strings()).collect(),
        }
    }

    fn contains(&self, key: &str) -> bool {
        match self {
            Self::Text(_) | Self::Plain(_) => false,
            Self::List(all) => all.iter().any(|item| item.contains(key)),
            Self::Map(pairs) => pairs.iter().any(|(k, v)| k == key || v.contains(key)),
        }
    }
}

/// An ordered mapping that omits empty lists and mappings.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Keys(Vec<(String, Node)>);

impl Keys {
    pub(crate) fn put(&mut self, key: &str, value: Node) {
        let is_empty = match &value {
            Node::List(items) => items.is_empty(),
            Node::Map(pairs) => pairs.is_empty(),
            Node::Text(_) | Node::Plain(_) => false,
        };
        if !is_empty {
            self.0.push((key.to_owned(), value));
        }
    }

    pub(crate) fn put_text(&mut self, key: &str, text: Option<String>) {
        if let Some(text) = text {
            self.put(key, Node::Text(text));
        }
    }

    pub(crate) fn put_plain(&mut self, key: &str, value: Option<impl ToString>) {
        if let Some(value) = value {
            self.put(key, Node::plain(value));
        }
    }

    /// Adds `tls` with these options, or as `true` if there are none.
    pub(crate) fn put_tls(&mut self, options: Self) {
        match options.is_empty() {
            true => self.put("tls", Node::plain(true)),
            false => self.put("tls", options.map()),
        }
    }

    /// Adds `tls` options that accept any certificate.
    pub(crate) fn put_unverified_tls(&mut self) {
        self.put("tls", Node::single("verify", Node::plain(false)));
    }

    /// Restricts a sink or a maintenance window to these targets. The builder shortens the list.
    pub(crate) fn put_match(&mut self, targets: Vec<String>) {
        self.put("match", Node::single("target", Node::texts(targets)));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.0.iter().any(|(name, _)| name == key)
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Node> {
        let found = self.0.iter().find(|(name, _)| name == key);
        found.map(|(_, value)| value)
    }

    fn remove(&mut self, key: &str) {
        self.0.retain(|(name, _)| name != key);
    }

    /// Whether `key` occurs at any depth.
    fn contains(&self, key: &str) -> bool {
        self.has(key) || self.0.iter().any(|(_, value)| value.contains(key))
    }

    /// Applies `convert` to each string in the value of `key`.
    pub(crate) fn rewrite(&mut self, key: &str, convert: &dyn Fn(&str) -> String) {
        for (_, value) in self.0.iter_mut().filter(|(name, _)| name == key) {
            *value = value.map_text(convert);
        }
    }

    pub(crate) fn put_first(&mut self, key: &str, value: Node) {
        self.0.insert(0, (key.to_owned(), value));
    }

    pub(crate) fn map(self) -> Node {
        Node::Map(self.0)
    }

    /// The short form: the value of `main` if that is the only key, otherwise the mapping.
    pub(crate) fn short(mut self, main: &str) -> Node {
        match &self.0[..] {
            [(key, _)] if key == main => self.0.remove(0).1,
            _ => self.map(),
        }
    }
}

/// An entry of `targets`, `discover`, `alerts` or `maintenance`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) group: Option<String>,
    /// The other keys. If there are none, only the warnings are written.
    pub(crate) keys: Keys,
    pub(crate) warnings: Vec<Warning>,
    /// The names of the sinks that are notified about this target.
    pub(crate) sinks: Vec<String>,
    /// Whether the import paused the target, which then counts as left out.
    pub(crate) is_unusable: bool,
    /// For a sink or a window, a variable that switches it on if it is `true`.
    pub(crate) condition: Option<String>,
    /// Set by [`Builder::finish`]. An invalid entry is commented out.
    pub(crate) is_valid: bool,
}

impl Entry {
    pub(crate) fn named(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            ..Self::default()
        }
    }

    pub(crate) fn warn(&mut self, warning: impl Into<Warning>) {
        self.warnings.push(warning.into());
    }

    /// Warns about a difference that can hide an outage. See [`Warning::weaker`].
    pub(crate) fn warn_weaker(&mut self, warning: impl Into<Warning>) {
        self.warnings.push(warning.into().weaker());
    }

    /// Pauses a target that would check something other than the original does.
    pub(crate) fn pause(&mut self, reason: impl Into<Message>) {
        self.warn(Warning::paused(reason));
        if !self.keys.has("paused") {
            self.keys.put("paused", Node::plain(true));
        }
        self.is_unusable = true;
    }

    /// Adds a label, unless the target already has one with that name.
    pub(crate) fn label(&mut self, name: &str, value: String) {
        let label = (name.to_owned(), Node::Text(value));
        match self.keys.0.iter_mut().find(|(key, _)| key == "labels") {
            Some((_, Node::Map(labels))) if labels.iter().any(|(key, _)| key == name) => {}
            Some((_, Node::Map(labels))) => labels.push(label),
            _ => self.keys.put("labels", Node::Map(vec![label])),
        }
    }

    /// Warns that the input's label `status_page` is left out.
    pub(crate) fn warn_about_public_label(&mut self) {
        self.warn("the label 'status_page' is not imported; it publishes a target");
    }

    fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let pairs = match self.keys.get("labels") {
            Some(Node::Map(pairs)) => &pairs[..],
            _ => &[],
        };
        pairs.iter().filter_map(|(name, value)| match value {
            Node::Text(text) | Node::Plain(text) => Some((&**name, &**text)),
            Node::List(_) | Node::Map(_) => None,
        })
    }

    /// Warns about each value below `input` that was not read. Call it after the conversion.
    pub(crate) fn report_unread(&mut self, input: Input<'_>) {
        for path in input.unread() {
            self.warn(Message::new(
                "{} is not imported; set an equivalent by hand if you need it",
                [Message::quoted(path)],
            ));
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Builder {
    header: Vec<String>,
    /// Whether `${NAME}` is a variable in the source format. Otherwise `$` is escaped.
    has_variables: bool,
    sections: Keys,
    pub(crate) sinks: Vec<Entry>,
    pub(crate) windows: Vec<Entry>,
    pub(crate) discover: Vec<Entry>,
    pub(crate) targets: Vec<Entry>,
    /// For each column of a spreadsheet, a sentence on what it becomes.
    pub(crate) columns: Vec<String>,
    /// The page at `/status`.
    pub(crate) page: Option<Page>,
    pub(crate) named_pages: Vec<Page>,
    /// The largest JSON of a page, if the API's limit applies.
    page_bytes_max: Option<usize>,
    /// The sections that follow the targets, because they list them.
    final_sections: Keys,
    /// The warnings that belong to no entry.
    warnings: Vec<Warning>,
}

impl Builder {
    /// A builder for a source format in which `${NAME}` is a variable.
    pub(crate) fn with_variables() -> Self {
        Self {
            has_variables: true,
            ..Self::default()
        }
    }

    /// Adds a comment line at the top of the file.
    pub(crate) fn comment(&mut self, line: impl Into<String>) {
        self.header.push(line.into());
    }

    pub(crate) fn section(&mut self, name: &str, value: Node) {
        self.sections.put(name, value);
    }

    /// Records a top-level setting that is not imported.
    pub(crate) fn skip(&mut self, warning: impl Into<Warning>) {
        self.warnings.push(warning.into());
    }

    /// Like [`Self::skip`], for a message that begins with the name of a key.
    pub(crate) fn skip_key(&mut self, key: impl Into<Message>) {
        self.skip(Warning::not_imported(key));
    }

    /// Adds a warning that matters more than those about single settings.
    pub(crate) fn warn_first(&mut self, warning: &'static str) {
        self.warnings
            .insert(0, Warning::new(Harm::LostCheck, warning));
    }

    /// Warns about a named item of the input, without affecting the counts of checks.
    pub(crate) fn warn_about(&mut self, item: &str, warning: impl Into<Warning>) {
        self.warnings.push(Warning {
            item: Some(item.to_owned()),
            ..warning.into()
        });
    }

    /// Warns about a difference that applies to every check of a kind.
    pub(crate) fn warn_general(&mut self, difference: &str) {
        self.skip(Warning::general(difference));
    }

    /// Whether any target has all of `keys`, at any depth.
    pub(crate) fn uses(&self, keys: &[&str]) -> bool {
        let has_all = |target: &Entry| keys.iter().all(|key| target.keys.contains(key));
        self.targets.iter().any(has_all)
    }

    pub(crate) fn finish(mut self) -> Imported {
        self.resolve();
        self.share_defaults();
        self.write()
    }

    /// Names and validates the entries, and connects the valid targets to the other sections.
    fn resolve(&mut self) {
        for entries in [&mut self.targets, &mut self.discover, &mut self.windows] {
            name_entries(entries);
        }
        self.check("targets", |it| &mut it.targets);
        self.check("discover", |it| &mut it.discover);
        self.route();
        name_entries(&mut self.sinks);
        self.check("alerts", |it| &mut it.sinks);
        self.check("maintenance", |it| &mut it.windows);
        self.publish();
    }

    /// Validates each entry on its own.
    fn check(&mut self, section: &str, list: fn(&mut Self) -> &mut Vec<Entry>) {
        let mut entries = std::mem::take(list(self));
        let mut head = String::new();
        if let Some(defaults) = self.sections.get("defaults") {
            pair(&mut head, 0, "defaults", defaults);
        }
        for entry in entries.iter_mut().filter(|it| !it.keys.is_empty()) {
            match validate("", &format!("{head}{section}:\n{}", self.item(entry))) {
                Ok(()) => entry.is_valid = true,
                Err(errors) => entry.warn(invalid(section, &errors)),
            }
        }
        *list(self) = entries;
    }

    /// `value` in the syntax of a config file.
    fn escaped(&self, value: &Node) -> Node {
        match self.has_variables {
            true => value.clone(),
            false => value.map_text(&|text| escape(text).into_owned()),
        }
    }
}

/// Makes the names unique.
fn name_entries(entries: &mut [Entry]) {
    let mut names = Taken::default();
    for entry in entries {
        entry.name = unique_name(&mut names, entry);
    }
}

/// The warning about an entry of `section` that has these errors.
fn invalid(section: &str, errors: &[ConfigError]) -> Warning {
    let skipped = Message::new(
        "skipped because the result is invalid: {}",
        [reasons(errors)],
    );
    if section != "alerts" {
        return skipped.into();
    }
    let template = "{}; NO ALERT IS SENT to it until you correct that";
    Warning::new(Harm::LostAlerts, Message::new(template, [skipped]))
}

/// The messages of `errors`, without their positions.
pub(crate) fn reasons(errors: &[ConfigError]) -> Message {
    let messages = Vec::from_iter(errors.iter().map(|error| &*error.message));
    Message::foreign(&messages.join("; "))
}

/// Validates a config without the environment and the files of the service.
pub(crate) fn validate(file: &str, text: &str) -> Result<(), Vec<ConfigError>> {
    config::parse_without_secrets(file, text).map(drop)
}
