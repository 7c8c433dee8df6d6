//! Reads files and directories into one tree, as Gatus does.
//!
//! Every scalar of the tree is a string in roundsman's syntax: `${NAME}` is a variable and `$$` is
//! a dollar sign. The environment of this process is never read.

use std::path::{Path, PathBuf};

use config_reader::error::ConfigError;
use config_reader::{Kind, Node, source};
use regex::{Captures, Regex};
use serde_json::{Map, Value};

use crate::builder::{Message, Warning};
use crate::file_error;

/// Encloses the index of a variable while the YAML is parsed. Gatus expands variables before it
/// parses, so its configs may have them where YAML does not allow braces.
const MARK: char = '\u{e000}';

/// The top-level keys that Gatus reads and that can hold an anchor. It ignores unknown keys.
const SECTIONS: [&str; 13] = [
    "alerting",
    "announcements",
    "connectivity",
    "endpoints",
    "external-endpoints",
    "maintenance",
    "remote",
    "security",
    "services",
    "storage",
    "suites",
    "tunneling",
    "ui",
];

pub(crate) struct Loaded {
    pub(super) file: PathBuf,
    pub(crate) sections: Map<String, Value>,
    /// About its variables and conflicting values.
    pub(super) warnings: Vec<Warning>,
}

pub(crate) fn load_text(file: &str, text: &str) -> Result<Loaded, Vec<ConfigError>> {
    let mut warnings = Vec::new();
    let sections = parse(file, text, &mut warnings)?;
    Ok(Loaded {
        file: file.into(),
        sections,
        warnings,
    })
}

/// Reads and merges the files.
pub(crate) fn load(paths: &[PathBuf]) -> Result<Loaded, Vec<ConfigError>> {
    let mut merged = Map::new();
    let mut warnings = Vec::new();

    for path in paths {
        let mut files = Vec::new();
        if path.is_dir() {
            walk(path, &mut files)?;
        } else {
            files.push(path.clone());
        }
        if files.is_empty() {
            let message = "this directory contains no .yaml or .yml file";
            return Err(file_error(path, message));
        }

        for file in files {
            let (name, text) = source::read_named(&file)?;
            let mut conflicts = Vec::new();
            let tree = parse(&name, &text, &mut warnings)?;
            merge(&mut merged, tree, "", &mut conflicts);
            let file = file.display();
            let warn = |key| {
                Warning::not_imported(Message::new(
                    "{} of {}: an earlier file already sets this key",
                    [Message::quoted(key), Message::value(&file)],
                ))
            };
            warnings.extend(conflicts.into_iter().map(warn));
        }
    }

    let file = paths.first().cloned().unwrap_or_default();
    Ok(Loaded {
        file,
        sections: merged,
        warnings,
    })
}

fn walk(directory: &Path, files: &mut Vec<PathBuf>) -> Result<(), Vec<ConfigError>> {
    let error = |error| file_error(directory, &format!("cannot read the directory: {error}"));
    let entries = std::fs::read_dir(directory).and_then(Iterator::collect);
    let mut entries: Vec<std::fs::DirEntry> = entries.map_err(error)?;
    entries.sort_by_key(std::fs::DirEntry::file_name);
    for entry in entries {
        let name = entry.file_name().to_string_lossy().into_owned();
        // A ConfigMap volume has a second copy of each file in a directory that starts with `..`.
        if name.contains("..") {
            continue;
        }
        if entry.file_type().map_err(error)?.is_dir() {
            walk(&entry.path(), files)?;
        } else if name.ends_with(".yaml") || name.ends_with(".yml") {
            files.push(entry.path());
        }
    }
    Ok(())
}

fn parse(
    file: &str,
    text: &str,
    warnings: &mut Vec<Warning>,
) -> Result<Map<String, Value>, Vec<ConfigError>> {
    let mut variables = Variables::default();
    let text = variables.hide(text);
    let tree = crate::yaml(file, &text)?.map(|node| variables.value(node));
    warnings.append(&mut variables.warnings);

    let mut sections = match tree {
        None | Some(Value::Null) => Map::new(),
        Some(Value::Object(sections)) => sections,
        Some(_) => {
            return Err(file_error(
                Path::new(file),
                "not a Gatus config: expected a mapping",
            ));
        }
    };

    // A key that only defines anchors is accounted for where the anchors are used.
    let anchor = Regex::new(r"(?m)^([\w.-]+):\s*(?:#.*\s*)*(?:\s(?:-|[\w.-]+:)\s*)?&");
    let anchor = anchor.expect("the regex is valid");
    for found in anchor.captures_iter(&text) {
        if !SECTIONS.contains(&&found[1]) {
            sections.remove(&found[1]);
        }
    }
    sections.retain(|key, _| !key.starts_with("x-"));
    Ok(sections)
}

/// Merges mappings and concatenates lists. Of two different scalars, the first is kept.
fn merge(
    into: &mut Map<String, Value>,
    from: Map<String, Value>,
    path: &str,
    conflicts: &mut Vec<String>,
) {
    for (key, value) in from {
        let path = format!("{path}{key}");
        match (into.entry(key).or_insert(Value::Null), value) {
            (Value::Object(into), Value::Object(from)) => {
                merge(into, from, &format!("{path}."), conflicts);
            }
            (Value::Array(into), Value::Array(from)) => into.extend(from),
            (known, value) if known.is_null() => *known = value,
            (known, value) if value.is_null() || *known == value => {}
            _ => conflicts.push(path),
        }
    }
}

/// The variable references of one file.
#[derive(Default)]
struct Variables {
    written: Vec<String>,
    warnings: Vec<Warning>,
}

impl Variables {
    /// Replaces each reference with a mark, and `$$` with `$`.
    fn hide(&mut self, text: &str) -> String {
        let reference =
            r"\$(?:\$|\{(?:[^{}\n]|\{[^{}\n]*\})*\}|[A-Za-z_][A-Za-z0-9_]*|[0-9*#@!?-])|\x{e000}";
        let reference = Regex::new(reference).expect("the regex is valid");
        let hidden = reference.replace_all(text, |found: &Captures<'_>| {
            if &found[0] == "$$" {
                return "$".to_owned();
            }
            self.written.push(found[0].to_owned());
            format!("{MARK}{}{MARK}", self.written.len() - 1)
        });
        hidden.into_owned()
    }

    fn value(&mut self, node: Node<'_>) -> Value {
        match node.kind {
            Kind::Scalar { text, plain } if plain && config_reader::decode::is_null(&text) => {
                Value::Null
            }
            // Numbers stay text, so that a header value such as `1.10` is not rewritten.
            Kind::Scalar { text, .. } => self.restore(&text).into(),
            Kind::List(items) => items.into_iter().map(|item| self.value(item)).collect(),
            Kind::Map(pairs) => {
                let pairs = pairs.into_iter();
                let pairs = pairs.map(|(key, value)| (self.restore(&key.text), self.value(value)));
                Value::Object(pairs.collect())
            }
            Kind::Refused => Value::Null,
        }
    }

    fn restore(&mut self, text: &str) -> String {
        let mut restored = String::new();
        for (at, part) in text.split(MARK).enumerate() {
            let index = part.parse::<usize>().ok().filter(|_| at % 2 == 1);
            let Some(written) = index.and_then(|index| self.written.get(index)) else {
                restored.push_str(&part.replace('$', "$$"));
                continue;
            };

            let (converted, is_exact) = convert(written);
            let warning = Warning::from(match &*converted {
                "" => Message::new(
                    "Gatus replaces {} with nothing, and so does the import",
                    [Message::value(written)],
                ),
                _ => Message::new(
                    "{} is not supported and is imported as {}",
                    [Message::value(written), Message::value(&converted)],
                ),
            });
            if !is_exact && !self.warnings.contains(&warning) {
                self.warnings.push(warning);
            }
            restored.push_str(&converted);
        }
        restored
    }
}

/// A reference in roundsman's syntax, and whether it has the same meaning.
///
/// Gatus has no defaults, but its configs are often templates for a tool that does.
fn convert(written: &str) -> (String, bool) {
    let Some(inner) = written.strip_prefix('$') else {
        return (written.to_owned(), true);
    };
    let braced = inner.strip_prefix('{').and_then(|it| it.strip_suffix('}'));
    let inner = braced.unwrap_or(inner);
    let end = inner.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let (name, rest) = inner.split_at(end.unwrap_or(inner.len()));
    if !name.starts_with(|c: char| !c.is_ascii_digit()) {
        return (String::new(), false);
    }
    match rest.strip_prefix(":-").or_else(|| rest.strip_prefix(":=")) {
        Some(default) if !default.contains(['$', '}']) => (format!("${{{name}:-{default}}}"), true),
        // Defaults cannot be nested.
        Some(default) if default.starts_with("${") && default.ends_with('}') => {
            (convert(default).0, false)
        }
        _ => (format!("${{{name}}}"), rest.is_empty()),
    }
}

/// Whether a string of the tree refers to a variable.
pub(super) fn has_variable(text: &str) -> bool {
    text.contains('$') && text.replace("$$", "").contains("${")
}
