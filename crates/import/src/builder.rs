//! Collects the sections, entries and warnings of a generated config, and writes them as YAML.

use std::collections::{BTreeSet, HashSet};

use config_reader::ConfigError;
use config_reader::expand::{Piece, Pieces, escape};

use crate::input::Input;
use crate::render::{comment, pair};
use crate::{Counts, Imported};

/// Ends a warning about a check that is weaker than the original.
const WEAKER: &str = "; THE CHECK MAY PASS WHERE THE ORIGINAL FAILS";
/// Starts a warning about a difference that no key of the input causes.
pub(crate) const GENERAL: &str = "general difference: ";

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

    /// Restricts a sink or a maintenance window to these targets.
    pub(crate) fn put_match(&mut self, targets: Vec<String>) {
        self.put("match", Node::single("target", Node::texts(targets)));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.0.iter().any(|(name, _)| name == key)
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
    pub(crate) warnings: Vec<String>,
    /// The names of the sinks that are notified about this target.
    pub(crate) sinks: Vec<String>,
    /// Whether the import paused the target, which then counts as left out.
    pub(crate) is_unusable: bool,
}

impl Entry {
    pub(crate) fn named(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            ..Self::default()
        }
    }

    pub(crate) fn warn(&mut self, warning: impl Into<String>) {
        self.warnings.push(warning.into());
    }

    /// Warns about a difference that can let the check pass where the original fails.
    pub(crate) fn warn_weaker(&mut self, warning: impl Into<String>) {
        self.warn(format!("{}{WEAKER}", warning.into()));
    }

    /// Pauses a target that would check something other than the original does.
    pub(crate) fn pause(&mut self, reason: &str) {
        self.warn(format!("PAUSED because {reason}"));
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

    /// Warns about each value below `input` that was not read. Call it after the conversion.
    pub(crate) fn report_unread(&mut self, input: Input<'_>) {
        for path in input.unread() {
            self.warn(format!("'{path}' is not imported"));
        }
    }
}

/// The name of each valid entry, with the names of its sinks.
type Written = Vec<(String, Vec<String>)>;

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
    left_out: Vec<String>,
    counts: Counts,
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
    pub(crate) fn skip(&mut self, what: impl Into<String>) {
        self.left_out.push(what.into());
    }

    /// Warns about a difference that can let any check of a kind pass where the original fails.
    pub(crate) fn warn_general(&mut self, difference: &str) {
        self.skip(format!("{GENERAL}{difference}{WEAKER}"));
    }

    /// Whether any target has all of `keys`, at any depth.
    pub(crate) fn uses(&self, keys: &[&str]) -> bool {
        let has_all = |target: &Entry| keys.iter().all(|key| target.keys.contains(key));
        self.targets.iter().any(has_all)
    }

    pub(crate) fn finish(mut self) -> Imported {
        let mut config = String::new();
        for line in &self.header {
            comment(&mut config, 0, line);
        }
        for line in &mut self.left_out {
            // A line that begins with a quote names a key.
            if line.starts_with('\'') {
                line.insert_str(0, "not imported: ");
            }
            comment(&mut config, 0, line);
        }
        if !config.is_empty() {
            config.push('\n');
        }
        self.remove_unused_defaults();
        for (name, value) in &self.sections.0 {
            pair(&mut config, 0, name, value);
        }
        let has_items = !self.targets.is_empty() || !self.discover.is_empty();
        if has_items && !self.sections.0.is_empty() {
            config.push('\n');
        }
        let targets = std::mem::take(&mut self.targets);
        let has_entries = !targets.is_empty();
        let (targets, names) = self.write_section("targets", targets);
        let has_targets = !names.is_empty();
        let sinks = self.route_sinks(&names);
        let windows = std::mem::take(&mut self.windows);
        for (section, items) in [("alerts", sinks), ("maintenance", windows)] {
            let (yaml, names) = self.write_section(section, items);
            if !names.is_empty() {
                config.push_str(&format!("{section}:\n"));
            }
            config.push_str(&yaml);
            if !yaml.is_empty() {
                config.push('\n');
            }
        }
        let lists = std::mem::take(&mut self.discover);
        let (yaml, names) = self.write_section("discover", lists);
        let has_lists = !names.is_empty();
        if has_lists {
            config.push_str("discover:\n");
        }
        config.push_str(&yaml);
        if has_lists && has_entries {
            config.push('\n');
        }
        if has_targets {
            config.push_str("targets:\n");
        } else if !has_lists && !self.sections.has("probe_modules") {
            config.push_str("targets: []\n");
        }
        config.push_str(&targets);
        if self.has_variables {
            config.insert_str(0, &required_variables(&config));
        }
        Imported {
            errors: validate("output", &config).err().unwrap_or_default(),
            config,
            left_out: self.left_out,
            counts: self.counts,
        }
    }

    /// Removes the defaults that every target overrides, because `validate` reports them.
    fn remove_unused_defaults(&mut self) {
        let targets = Vec::from_iter(self.targets.iter().filter(|it| !it.keys.is_empty()));
        if targets.is_empty() || !self.discover.is_empty() {
            return;
        }
        self.sections.0.retain_mut(|(name, section)| match section {
            Node::Map(keys) if name == "defaults" => {
                keys.retain(|(key, _)| targets.iter().any(|it| !it.keys.has(key)));
                !keys.is_empty()
            }
            _ => true,
        });
    }

    /// Restricts each sink to the targets that use it. An unused sink becomes a warning.
    fn route_sinks(&mut self, targets: &Written) -> Vec<Entry> {
        let mut sinks = std::mem::take(&mut self.sinks);
        for sink in sinks.iter_mut().filter(|sink| !sink.keys.is_empty()) {
            let uses = |(_, sinks): &&(String, Vec<String>)| sinks.contains(&sink.name);
            let names = targets.iter().filter(uses).map(|(name, _)| name.clone());
            let names: Vec<String> = names.collect();
            if names.is_empty() {
                let warning = format!(
                    "'{}' is skipped because no imported target uses it",
                    sink.name
                );
                (sink.keys, sink.warnings) = (Keys::default(), vec![warning]);
            } else if names.len() < targets.len() {
                sink.keys.put_match(names);
            }
        }
        sinks
    }

    /// Returns the YAML of a section's entries, and the entries that are valid.
    fn write_section(&mut self, section: &str, items: Vec<Entry>) -> (String, Written) {
        let (mut yaml, mut valid) = (String::new(), Vec::new());
        let mut names = HashSet::new();
        for mut item in items {
            item.name = unique_name(&mut names, &item);
            let (text, is_valid) = self.write(section, &item);
            yaml.push_str(&text);
            if matches!(section, "targets" | "discover") {
                self.count(&item, is_valid);
            }
            if is_valid {
                valid.push((item.name, item.sinks));
            }
        }
        (yaml, valid)
    }

    fn count(&mut self, entry: &Entry, is_valid: bool) {
        let counts = &mut self.counts;
        if !is_valid || entry.is_unusable {
            counts.left_out += 1;
        } else if entry.warnings.is_empty() {
            counts.exact += 1;
        } else {
            counts.with_warnings += 1;
            counts.weaker += usize::from(entry.warnings.iter().any(|it| it.ends_with(WEAKER)));
        }
    }

    /// Returns the YAML of an entry, and whether it is valid rather than only comments.
    fn write(&mut self, section: &str, target: &Entry) -> (String, bool) {
        let mut text = String::new();
        let name = &target.name;
        let has_variables = self.has_variables;
        let prepare = |value: &Node| match has_variables {
            true => value.clone(),
            false => value.map_text(&|text| escape(text).into_owned()),
        };
        for warning in &target.warnings {
            let named = match warning.starts_with(&format!("{name} ")) {
                true => warning.clone(),
                false => format!("{name}: {warning}"),
            };
            // Without keys, no entry follows that the comment could refer to.
            let is_alone = has_variables && target.keys.is_empty();
            comment(&mut text, 2, if is_alone { &named } else { warning });
            self.left_out.push(named);
        }
        if target.keys.is_empty() {
            return (text, false);
        }
        let mut item = String::new();
        pair(&mut item, 4, "name", &prepare(&Node::text(&**name)));
        if let Some(group) = &target.group {
            pair(&mut item, 4, "group", &prepare(&Node::text(&**group)));
        }
        for (key, value) in &target.keys.0 {
            // In a relabeling rule, `${1}` is a capture group and not a variable.
            let value = match &**key {
                "relabel_configs" => value.clone(),
                _ => prepare(value),
            };
            pair(&mut item, 4, key, &value);
        }
        item.replace_range(2..3, "-");
        let mut document = String::new();
        let defaults = self.sections.0.iter().find(|(name, _)| name == "defaults");
        if let Some((name, value)) = defaults {
            pair(&mut document, 0, name, value);
        }
        document.push_str(&format!("{section}:\n{item}"));
        let Err(errors) = validate("", &document) else {
            return (text + &item, true);
        };
        let reasons: Vec<&str> = errors.iter().map(|error| &*error.message).collect();
        let reason = format!(
            "skipped because the result is invalid: {}",
            reasons.join("; ")
        );
        comment(&mut text, 2, &reason);
        self.left_out.push(format!("{name}: {reason}"));
        for line in item.lines() {
            comment(&mut text, 2, line.get(2..).unwrap_or_default());
        }
        (text, false)
    }
}

/// Validates a config without the environment and the files of the service.
pub(crate) fn validate(file: &str, text: &str) -> Result<(), Vec<ConfigError>> {
    config::parse_without_secrets(file, text).map(drop)
}

/// A comment that lists the variables without a default, if there are any.
fn required_variables(config: &str) -> String {
    let lines = config
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    let names = lines.flat_map(Pieces).filter_map(|piece| match piece {
        Ok(Piece::Variable {
            name,
            default: None,
        }) => Some(name),
        _ => None,
    });
    let names = Vec::from_iter(names.collect::<BTreeSet<_>>()).join(", ");
    match names.is_empty() {
        true => names,
        false => format!("# A node starts only if these environment variables are set: {names}\n"),
    }
}

/// Derives a name that is not yet in `names`, and adds it.
pub(crate) fn unique_name(names: &mut HashSet<String>, target: &Entry) -> String {
    let clean = |text: &str| -> String {
        let text = text.trim().chars().take(150);
        text.map(|c| if c.is_control() { ' ' } else { c }).collect()
    };
    let name = match clean(&target.name) {
        name if name.is_empty() => "unnamed".to_owned(),
        name => name,
    };
    let grouped = target
        .group
        .as_ref()
        .map(|g| format!("{name} ({})", clean(g)));
    let numbered = (2..).map(|number| format!("{name} {number}"));
    let mut choices = [name.clone()].into_iter().chain(grouped).chain(numbered);
    let free = choices.find(|choice| !names.contains(choice));
    let free = free.unwrap_or(name);
    names.insert(free.clone());
    free
}
