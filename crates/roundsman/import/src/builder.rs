//! Collects the sections, entries and warnings of a generated config.
//!
//! [`Builder::finish`] validates each entry, and then runs the passes that all importers share.

mod defaults;
mod harm;
mod items;
mod message;
mod names;
mod node;
mod output;
mod pages;
mod report;
mod routing;
#[cfg(test)]
mod tests;
mod warnings;

use config_reader::ConfigError;
use config_reader::expand::escape;

use crate::Imported;
use crate::input::Input;
use crate::render::pair;
use crate::summary::Noun;
pub(crate) use harm::Harm;
pub use items::{Items, Variable};
pub(crate) use message::Message;
pub(crate) use names::{Taken, unique_name};
pub(crate) use node::{Keys, Node};
pub(crate) use pages::{Page, Service, check_section};
pub(crate) use report::LOG_NOTE;
pub use warnings::Cause;
#[cfg(test)]
pub(crate) use warnings::GENERAL;
pub(crate) use warnings::Warning;

/// An entry of `targets`, `discover`, `alerts` or `maintenance`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) group: Option<String>,
    /// The other keys. If there are none, only the warnings are written.
    pub(crate) keys: Keys,
    pub(crate) warnings: Vec<Warning>,
    /// Whether a warning about the input as a whole affects this entry, which is then not exact.
    pub(crate) has_shared_warning: bool,
    /// The names of the sinks that are notified about this target.
    pub(crate) sinks: Vec<String>,
    /// The names of the targets that this window covers.
    pub(crate) covers: Vec<String>,
    /// Identifies the notification in the input, which several sinks may share.
    pub(crate) origin: Option<String>,
    /// What this target is in the input, unless it is one of its checks.
    pub(crate) noun: Option<Noun>,
    /// Whether the import paused the target, which then counts as left out.
    pub(crate) is_unusable: bool,
    /// Whether it is left out for lack of a value that a later import may have.
    pub(crate) lacks_value: bool,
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
    /// What the input calls a check.
    pub(crate) noun: Noun,
    /// Whether the input says for each check whom it notifies.
    pub(crate) has_routing: bool,
    /// Whether the input is a database that may have been copied without its latest changes.
    pub(crate) may_lack_log: bool,
    pub(crate) variables: Vec<Variable>,
    /// The monitors of unsupported types that can become port checks.
    pub(crate) servers: Vec<String>,
    lost_pages: usize,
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

    /// Records a status page that is not imported.
    pub(crate) fn skip_page(&mut self, message: Message) {
        self.lost_pages += 1;
        self.skip(Warning {
            topic: warnings::Topic::Lost,
            ..message.into()
        });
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
        for sink in self.sinks.iter_mut().filter(|it| it.keys.has("apprise")) {
            sink.warnings.insert(0, crate::apprise::SERVER_NOTE.into());
        }
        self.resolve();
        let headline = self.tally().headline();
        self.split_windows();
        self.share_defaults();
        self.share_default_sinks();
        self.write(headline)
    }

    /// Names and validates the entries, and connects the valid targets to the other sections.
    fn resolve(&mut self) {
        for entries in [&mut self.targets, &mut self.discover, &mut self.windows] {
            name_entries(entries);
        }
        self.check("targets", |it| &mut it.targets);
        self.check("discover", |it| &mut it.discover);
        name_entries(&mut self.sinks);
        self.check("alerts", |it| &mut it.sinks);
        self.check("maintenance", |it| &mut it.windows);
        self.route();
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
        if self.has_variables {
            value.clone()
        } else {
            value.map_text(&|text| escape(text).into_owned())
        }
    }
}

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
