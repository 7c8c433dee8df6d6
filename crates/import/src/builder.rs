//! Collects the sections, entries and warnings of a generated config, and writes them as YAML.

use std::collections::HashSet;

use config_reader::expand::escape;

use crate::input::Input;
use crate::{Imported, variables};

/// Ends a warning about a check that is weaker than the original.
const WEAKER: &str = "; THE CHECK MAY PASS WHERE THE ORIGINAL FAILS";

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

    pub(crate) fn pairs(pairs: Vec<(String, String)>) -> Self {
        let pairs = pairs.into_iter();
        Self::Map(pairs.map(|(k, v)| (k, Self::Text(v))).collect())
    }

    /// Applies `convert` to each string and its nearest key. `key` is the key of `self`.
    fn map_text(&self, key: &str, convert: fn(&str, &str) -> String) -> Self {
        let entry = |(k, v): &(String, Self)| (k.clone(), v.map_text(k, convert));
        match self {
            Self::Text(text) => Self::Text(convert(text, key)),
            Self::Plain(_) => self.clone(),
            Self::List(all) => Self::List(all.iter().map(|v| v.map_text(key, convert)).collect()),
            Self::Map(pairs) => Self::Map(pairs.iter().map(entry).collect()),
        }
    }
}

/// An ordered mapping that omits empty lists and mappings.
#[derive(Clone, Debug, Default)]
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

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.0.iter().any(|(name, _)| name == key)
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
    #[expect(dead_code, reason = "the importers are being converted")]
    pub(crate) fn warn_weaker(&mut self, warning: impl Into<String>) {
        self.warn(format!("{}{WEAKER}", warning.into()));
    }

    /// Warns about each value below `input` that was not read. Call it after the conversion.
    #[expect(dead_code, reason = "the importers are being converted")]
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

    pub(crate) fn finish(mut self) -> Imported {
        let mut config = String::new();
        for line in &self.header {
            comment(&mut config, 0, line);
        }
        if !self.left_out.is_empty() {
            let all = self.left_out.join(", ");
            comment(&mut config, 0, &format!("Not imported: {all}"));
        }
        if !config.is_empty() {
            config.push('\n');
        }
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
        Imported {
            config,
            left_out: self.left_out,
        }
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
                sink.keys
                    .put("match", Node::single("target", Node::texts(names)));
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
            if is_valid {
                valid.push((item.name, item.sinks));
            }
        }
        (yaml, valid)
    }

    /// Returns the YAML of an entry, and whether it is valid rather than only comments.
    fn write(&mut self, section: &str, target: &Entry) -> (String, bool) {
        let mut text = String::new();
        let name = &target.name;
        let convert: fn(&str, &str) -> String = match self.has_variables {
            true => |text, key| variables::add_defaults("", text, key),
            false => |text, _| escape(text).into_owned(),
        };
        let prepare = |value: &Node, key: &str| value.map_text(key, convert);
        for warning in &target.warnings {
            comment(&mut text, 2, warning);
            self.left_out.push(if warning.starts_with(name) {
                warning.clone()
            } else {
                format!("{name}: {warning}")
            });
        }
        if target.keys.is_empty() {
            return (text, false);
        }
        let mut item = String::new();
        pair(&mut item, 4, "name", &prepare(&Node::text(&**name), ""));
        if let Some(group) = &target.group {
            pair(&mut item, 4, "group", &prepare(&Node::text(&**group), ""));
        }
        for (key, value) in &target.keys.0 {
            // In a relabeling rule, `${1}` is a capture group and not a variable.
            let value = match &**key {
                "relabel_configs" => value.clone(),
                key => prepare(value, key),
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
        let Err(errors) = config::parse("", &document, &variables::from_env) else {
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

/// Derives a name that is not yet in `names`, and adds it.
fn unique_name(names: &mut HashSet<String>, target: &Entry) -> String {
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

fn comment(out: &mut String, indent: usize, line: &str) {
    let line = line.replace(|c: char| c.is_control(), " ");
    out.push_str(&format!("{:indent$}# {}\n", "", line.trim_end()));
}

/// Writes `key: value`, in block style unless the value fits on one line.
fn pair(out: &mut String, indent: usize, key: &str, value: &Node) {
    let key = scalar(key);
    match value {
        Node::Map(pairs) if !value_fits(value) => {
            out.push_str(&format!("{:indent$}{key}:\n", ""));
            for (key, value) in pairs {
                pair(out, indent + 2, key, value);
            }
        }
        Node::List(items) if !value_fits(value) => {
            out.push_str(&format!("{:indent$}{key}:\n", ""));
            for item in items {
                let start = out.len() + indent + 2;
                match item {
                    Node::Map(pairs) => {
                        for (key, value) in pairs {
                            pair(out, indent + 4, key, value);
                        }
                        out.replace_range(start..=start, "-");
                    }
                    other => out.push_str(&format!("{:indent$}  - {}\n", "", inline(other))),
                }
            }
        }
        other => out.push_str(&format!("{:indent$}{key}: {}\n", "", inline(other))),
    }
}

/// Whether a value is short and flat enough for flow style.
fn value_fits(value: &Node) -> bool {
    match value {
        Node::Plain(_) => true,
        Node::Text(text) => text.len() < 40 && !text.contains(['{', '}', '[', ']', ',']),
        Node::List(items) => {
            items.len() < 8 && items.iter().all(|i| !is_nested(i) && value_fits(i))
        }
        Node::Map(pairs) => {
            pairs.len() < 5 && pairs.iter().all(|(_, v)| !is_nested(v) && value_fits(v))
        }
    }
}

const fn is_nested(value: &Node) -> bool {
    matches!(value, Node::List(_) | Node::Map(_))
}

fn inline(value: &Node) -> String {
    match value {
        Node::Plain(text) => text.clone(),
        Node::Text(text) => scalar(text),
        Node::List(items) => {
            let items: Vec<String> = items.iter().map(inline).collect();
            format!("[{}]", items.join(", "))
        }
        Node::Map(pairs) => {
            let pairs = pairs
                .iter()
                .map(|(k, v)| format!("{}: {}", scalar(k), inline(v)));
            format!("{{ {} }}", pairs.collect::<Vec<_>>().join(", "))
        }
    }
}

/// Quotes `text` unless YAML would read it back as the same string.
fn scalar(text: &str) -> String {
    const KEYWORDS: [&str; 9] = ["true", "false", "yes", "no", "on", "off", "null", "y", "n"];
    let is_plain = text.starts_with(char::is_alphabetic)
        && text
            .chars()
            .all(|c| c.is_alphanumeric() || " _-./:@%+=?&()".contains(c))
        && !text.contains(": ")
        && !text.ends_with([' ', ':'])
        && !KEYWORDS.contains(&&*text.to_lowercase());
    if is_plain {
        return text.to_owned();
    }
    serde_json::Value::from(text).to_string()
}
