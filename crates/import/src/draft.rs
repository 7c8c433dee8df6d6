//! A config on its way to paper: sections, targets and remarks, in the order in which people write.
//!
//! Does not know where any of it comes from.

use std::collections::HashSet;

use config_reader::expand::escape;

use crate::{Imported, variables};

/// A value as it will be written.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Node {
    /// Quoted where it must be.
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

    /// One text as itself, several as a list.
    pub(crate) fn texts(mut texts: Vec<String>) -> Self {
        if texts.len() == 1 {
            return Self::Text(texts.remove(0));
        }
        Self::List(texts.into_iter().map(Self::Text).collect())
    }

    /// The same text where dollars mean variables.
    fn escaped(&self) -> Self {
        match self {
            Self::Text(text) => Self::Text(escape(text).into_owned()),
            Self::Plain(text) => Self::Plain(text.clone()),
            Self::List(items) => Self::List(items.iter().map(Self::escaped).collect()),
            Self::Map(pairs) => {
                let pairs = pairs.iter();
                Self::Map(
                    pairs
                        .map(|(key, value)| (key.clone(), value.escaped()))
                        .collect(),
                )
            }
        }
    }

    pub(crate) fn pairs(pairs: Vec<(String, String)>) -> Self {
        let pairs = pairs.into_iter();
        Self::Map(
            pairs
                .map(|(name, value)| (name, Self::Text(value)))
                .collect(),
        )
    }
}

/// Keys with their values, without the empty ones.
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

    /// The value of `main` alone, if there is nothing else.
    pub(crate) fn short(mut self, main: &str) -> Node {
        match &self.0[..] {
            [(key, _)] if key == main => self.0.remove(0).1,
            _ => self.map(),
        }
    }
}

/// One target.
#[derive(Clone, Debug, Default)]
pub(crate) struct Target {
    pub(crate) name: String,
    pub(crate) group: Option<String>,
    /// The probe and all else; without any it is a remark.
    pub(crate) keys: Keys,
    /// What people must know of it.
    pub(crate) remarks: Vec<String>,
    /// The sinks that are told of it.
    pub(crate) tells: Vec<String>,
}

/// What was written, by name, with the sinks that hear of it.
type Told = Vec<(String, Vec<String>)>;

#[derive(Debug, Default)]
pub(crate) struct Draft {
    head: Vec<String>,
    /// `${NAME}` means a variable where it comes from. Elsewhere a dollar is a dollar.
    has_variables: bool,
    sections: Keys,
    /// Items of `alerts` and `maintenance`.
    sinks: Vec<Target>,
    windows: Vec<Target>,
    /// Items of `discover`.
    lists: Vec<Target>,
    targets: Vec<Target>,
    left_out: Vec<String>,
}

impl Draft {
    /// Of a config in which `${NAME}` is a variable.
    pub(crate) fn with_variables() -> Self {
        Self {
            has_variables: true,
            ..Self::default()
        }
    }

    /// A line above everything.
    pub(crate) fn comment(&mut self, line: impl Into<String>) {
        self.head.push(line.into());
    }

    pub(crate) fn section(&mut self, name: &str, value: Node) {
        self.sections.put(name, value);
    }

    pub(crate) fn target(&mut self, target: Target) {
        self.targets.push(target);
    }

    /// Somewhere that messages go.
    pub(crate) fn sink(&mut self, sink: Target) {
        self.sinks.push(sink);
    }

    /// When nobody is told.
    pub(crate) fn window(&mut self, window: Target) {
        self.windows.push(window);
    }

    /// A list of targets that others keep.
    pub(crate) fn list(&mut self, list: Target) {
        self.lists.push(list);
    }

    /// Something of the whole that has no equal.
    pub(crate) fn leave_out(&mut self, what: impl Into<String>) {
        self.left_out.push(what.into());
    }

    pub(crate) fn finish(mut self) -> Imported {
        let mut config = String::new();
        for line in &self.head {
            comment(&mut config, 0, line);
        }
        if !self.left_out.is_empty() {
            let all = self.left_out.join(", ");
            comment(&mut config, 0, &format!("Left out: {all}"));
        }
        if !config.is_empty() {
            config.push('\n');
        }
        for (name, value) in &self.sections.0 {
            pair(&mut config, 0, name, value);
        }
        let has_items = !self.targets.is_empty() || !self.lists.is_empty();
        if has_items && !self.sections.0.is_empty() {
            config.push('\n');
        }
        let targets = std::mem::take(&mut self.targets);
        let has_some = !targets.is_empty();
        let (targets, names) = self.written("targets", targets);
        let has_targets = !names.is_empty();
        let sinks = self.told(&names);
        let windows = std::mem::take(&mut self.windows);
        for (section, items) in [("alerts", sinks), ("maintenance", windows)] {
            let (written, names) = self.written(section, items);
            if !names.is_empty() {
                config.push_str(&format!("{section}:\n"));
            }
            config.push_str(&written);
            if !written.is_empty() {
                config.push('\n');
            }
        }
        let lists = std::mem::take(&mut self.lists);
        let (written, names) = self.written("discover", lists);
        let has_lists = !names.is_empty();
        if has_lists {
            config.push_str("discover:\n");
        }
        config.push_str(&written);
        if has_lists && has_some {
            config.push('\n');
        }
        if has_targets {
            config.push_str("targets:\n");
        } else if has_lists {
            // Whoever lists no targets says nothing of them.
        } else if self
            .sections
            .0
            .iter()
            .all(|(name, _)| name != "probe_modules")
        {
            config.push_str("targets: []\n");
        }
        config.push_str(&targets);
        Imported {
            config,
            left_out: self.left_out,
        }
    }

    /// The sinks, each for the targets that tell it; those that nobody tells are only spoken of.
    fn told(&mut self, targets: &Told) -> Vec<Target> {
        let mut sinks = std::mem::take(&mut self.sinks);
        for sink in sinks.iter_mut().filter(|sink| !sink.keys.is_empty()) {
            let tells = |(_, sinks): &&(String, Vec<String>)| sinks.contains(&sink.name);
            let names = targets.iter().filter(tells).map(|(name, _)| name.clone());
            let names: Vec<String> = names.collect();
            if names.is_empty() {
                let remark = format!("'{}' is left out: nothing was to be told there", sink.name);
                (sink.keys, sink.remarks) = (Keys::default(), vec![remark]);
            } else if names.len() < targets.len() {
                let of = vec![("target".to_owned(), Node::texts(names))];
                sink.keys.put("match", Node::Map(of));
            }
        }
        sinks
    }

    /// The items of a section as text, and those of which there is more than remarks.
    fn written(&mut self, section: &str, items: Vec<Target>) -> (String, Told) {
        let (mut written, mut there) = (String::new(), Vec::new());
        let mut names = HashSet::new();
        for mut item in items {
            item.name = unique(&mut names, &item);
            let (text, is_there) = self.write(section, &item);
            written.push_str(&text);
            if is_there {
                there.push((item.name, item.tells));
            }
        }
        (written, there)
    }

    /// An item as text, and whether it is more than a remark.
    fn write(&mut self, section: &str, target: &Target) -> (String, bool) {
        let mut text = String::new();
        let name = &target.name;
        let settle = match self.has_variables {
            true => variables::settle,
            false => |value: &Node, _: &str| value.escaped(),
        };
        for remark in &target.remarks {
            comment(&mut text, 2, remark);
            self.left_out.push(if remark.starts_with(name) {
                remark.clone()
            } else {
                format!("{name}: {remark}")
            });
        }
        if target.keys.is_empty() {
            return (text, false);
        }
        let mut item = String::new();
        pair(&mut item, 4, "name", &settle(&Node::text(&**name), ""));
        if let Some(group) = &target.group {
            pair(&mut item, 4, "group", &settle(&Node::text(&**group), ""));
        }
        for (key, value) in &target.keys.0 {
            // A rule's `${1}` is a group of its pattern.
            let value = match &**key {
                "relabel_configs" => value.clone(),
                key => settle(value, key),
            };
            pair(&mut item, 4, key, &value);
        }
        item.replace_range(2..3, "-");
        let mut whole = String::new();
        let defaults = self.sections.0.iter().find(|(name, _)| name == "defaults");
        if let Some((name, value)) = defaults {
            pair(&mut whole, 0, name, value);
        }
        whole.push_str(&format!("{section}:\n{item}"));
        let Err(faults) = config::parse("", &whole, &variables::of_this_process) else {
            return (text + &item, true);
        };
        let reasons: Vec<&str> = faults.iter().map(|fault| &*fault.message).collect();
        let reason = format!("not taken: {}", reasons.join("; "));
        comment(&mut text, 2, &reason);
        self.left_out.push(format!("{name}: {reason}"));
        for line in item.lines() {
            comment(&mut text, 2, line.get(2..).unwrap_or_default());
        }
        (text, false)
    }
}

/// A name that no other target has.
fn unique(names: &mut HashSet<String>, target: &Target) -> String {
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

/// `key: value`, as a block unless it fits on the line.
fn pair(out: &mut String, indent: usize, key: &str, value: &Node) {
    let key = scalar(key);
    match value {
        Node::Map(pairs) if value_fits(value) => {
            let pairs = pairs
                .iter()
                .map(|(k, v)| format!("{}: {}", scalar(k), inline(v)));
            let pairs: Vec<String> = pairs.collect();
            out.push_str(&format!(
                "{:indent$}{key}: {{ {} }}\n",
                "",
                pairs.join(", ")
            ));
        }
        Node::Map(pairs) => {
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

/// Whether people would write it on one line: a few numbers and words.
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

/// Text as YAML reads it back: in quotes unless it is plainly text.
fn scalar(text: &str) -> String {
    const WORDS: [&str; 9] = ["true", "false", "yes", "no", "on", "off", "null", "y", "n"];
    let is_plain = text.starts_with(char::is_alphabetic)
        && text
            .chars()
            .all(|c| c.is_alphanumeric() || " _-./:@%+=?&()".contains(c))
        && !text.contains(": ")
        && !text.ends_with([' ', ':'])
        && !WORDS.contains(&&*text.to_lowercase());
    if is_plain {
        return text.to_owned();
    }
    serde_json::Value::from(text).to_string()
}
