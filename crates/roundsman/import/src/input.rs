//! A view of an input file that records which values an importer has read.
//!
//! A value is accounted for when it is taken with the right type, or declared irrelevant.
//! Navigating to a mapping does not account for its children. Everything else is reported, so a
//! key that an importer does not know cannot be lost silently. A null is the same as a missing key.

use std::cell::RefCell;
use std::collections::HashMap;
use std::path::{Path, PathBuf};

use serde_json::Value;

static MISSING: Value = Value::Null;

/// How a value was used. A later variant overrides an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Mark {
    /// A list or mapping whose children are accounted for one by one.
    Opened,
    /// Unread, but already reported with an entry.
    Reported,
    /// Accounted for, with all its children.
    Read,
}

/// An input tree, and the record of how it was read.
#[derive(Debug)]
pub(crate) struct Document {
    file: PathBuf,
    /// Boxed, because the marks refer to addresses.
    tree: Box<Value>,
    marks: RefCell<HashMap<*const Value, Mark>>,
}

impl Document {
    pub(crate) fn new(file: impl Into<PathBuf>, tree: Value) -> Self {
        Self {
            file: file.into(),
            tree: Box::new(tree),
            marks: RefCell::default(),
        }
    }

    pub(crate) fn file(&self) -> &Path {
        &self.file
    }

    pub(crate) fn root(&self) -> Input<'_> {
        Input {
            document: self,
            value: &self.tree,
        }
    }

    /// The paths that were neither read nor reported with an entry.
    pub(crate) fn remainder(&self) -> Vec<String> {
        let mut paths = Vec::new();
        self.root().collect("", Mark::Reported, &mut paths);
        paths
    }
}

/// A position in a [`Document`]. The value may be missing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Input<'a> {
    document: &'a Document,
    value: &'a Value,
}

impl<'a> Input<'a> {
    /// The value of `key`, which is missing unless this is a mapping that contains it.
    pub(crate) fn get(self, key: &str) -> Self {
        if self.value.is_object() {
            self.mark(Mark::Opened);
        }
        self.at(self.value.get(key).unwrap_or(&MISSING))
    }

    /// The items of a list. Any other value has none, and stays unread.
    pub(crate) fn items(self) -> Vec<Self> {
        let Some(items) = self.value.as_array() else {
            return Vec::new();
        };
        self.mark(Mark::Opened);
        items.iter().map(|item| self.at(item)).collect()
    }

    /// The entries of a mapping. Any other value has none, and stays unread.
    pub(crate) fn entries(self) -> Vec<(&'a str, Self)> {
        let Some(entries) = self.value.as_object() else {
            return Vec::new();
        };
        self.mark(Mark::Opened);
        entries.iter().map(|(k, v)| (&**k, self.at(v))).collect()
    }

    /// Whether there is a value other than null. Does not account for it.
    pub(crate) fn exists(self) -> bool {
        !self.value.is_null()
    }

    /// The raw value. Does not account for it.
    pub(crate) fn peek(self) -> &'a Value {
        self.value
    }

    /// Takes the value with all its children, if `convert` accepts it.
    pub(crate) fn take<T>(self, convert: impl FnOnce(&'a Value) -> Option<T>) -> Option<T> {
        convert(self.value).inspect(|_| self.skip_all())
    }

    /// Takes a scalar as a string, if `parse` accepts that string.
    pub(crate) fn parse<T>(self, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        self.take(|value| match value {
            Value::String(text) => parse(text),
            Value::Number(_) | Value::Bool(_) => parse(&value.to_string()),
            _ => None,
        })
    }

    /// Takes a scalar as a string, which may be empty.
    pub(crate) fn string(self) -> Option<String> {
        self.parse(|text| Some(text.to_owned()))
    }

    /// Takes a scalar as a string. An empty string is taken, but returned as `None`.
    pub(crate) fn text(self) -> Option<String> {
        self.string().filter(|text| !text.is_empty())
    }

    /// Takes a boolean, also as `0` or `1` from a database, or as `yes` or `no` from YAML 1.1.
    pub(crate) fn flag(self) -> Option<bool> {
        self.parse(|text| match &*text.to_ascii_lowercase() {
            "true" | "1" | "yes" | "on" => Some(true),
            "false" | "0" | "no" | "off" => Some(false),
            _ => None,
        })
    }

    /// Takes a boolean that defaults to false.
    pub(crate) fn is_true(self) -> bool {
        self.flag() == Some(true)
    }

    /// Takes a finite number, which may be quoted.
    pub(crate) fn number(self) -> Option<f64> {
        self.parse(|text| text.parse().ok().filter(|number: &f64| number.is_finite()))
    }

    /// Takes a non-negative integer, which may be quoted.
    pub(crate) fn integer(self) -> Option<u64> {
        self.parse(|text| text.parse().ok())
    }

    /// Takes the scalars of a list.
    pub(crate) fn strings(self) -> Vec<String> {
        self.items().into_iter().filter_map(Self::string).collect()
    }

    /// Takes the entries of a mapping that have scalar values.
    pub(crate) fn pairs(self) -> Vec<(String, String)> {
        let entries = self.entries().into_iter();
        let pairs = entries.filter_map(|(key, value)| Some((key.to_owned(), value.string()?)));
        pairs.collect()
    }

    /// Accounts for a scalar only if it is one of `values`, which need no translation.
    pub(crate) fn accept(self, values: &[&str]) {
        self.parse(|text| values.contains(&text).then_some(()));
    }

    /// Accounts for `keys`, which affect neither a verdict nor a notification.
    pub(crate) fn irrelevant(self, keys: &[&str]) {
        for key in keys {
            self.get(key).skip_all();
        }
    }

    /// Accounts for the value and all its children, because the caller reports them as a whole.
    pub(crate) fn skip_all(self) {
        self.mark(Mark::Read);
    }

    /// The paths below this value that were not read, such as `client.tls` or `alerts[0].type`.
    ///
    /// The caller must report them: they are no longer part of [`Document::remainder`]. A second
    /// call returns them again, for an input that several entries share.
    pub(crate) fn unread(self) -> Vec<String> {
        let mut paths = Vec::new();
        self.collect("", Mark::Read, &mut paths);
        paths
    }

    fn collect(self, path: &str, enough: Mark, paths: &mut Vec<String>) {
        let key = std::ptr::from_ref(self.value);
        let mark = self.document.marks.borrow().get(&key).copied();
        if !self.exists() || mark >= Some(enough) {
            return;
        }

        let is_open = mark == Some(Mark::Opened) || path.is_empty();
        match self.value {
            Value::Object(entries) if is_open => {
                let dot = if path.is_empty() { "" } else { "." };
                for (key, value) in entries {
                    let path = format!("{path}{dot}{key}");
                    self.at(value).collect(&path, enough, paths);
                }
            }
            Value::Array(items) if is_open => {
                for (index, item) in items.iter().enumerate() {
                    let path = format!("{path}[{index}]");
                    self.at(item).collect(&path, enough, paths);
                }
            }
            // A scalar has no path of its own, so the remainder reports it with its parent's.
            _ if path.is_empty() => {}
            _ => {
                self.mark(Mark::Reported);
                paths.push(path.to_owned());
            }
        }
    }

    const fn at(self, value: &'a Value) -> Self {
        Self {
            document: self.document,
            value,
        }
    }

    fn mark(self, mark: Mark) {
        let mut marks = self.document.marks.borrow_mut();
        let known = marks.entry(std::ptr::from_ref(self.value)).or_insert(mark);
        *known = mark.max(*known);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_values_taken_with_the_right_type_are_accounted_for() {
        let tree = json!({
            "entry": {"a": 1, "b": "x", "c": false, "d": {"e": 0, "f": 1}, "g": [1, {}], "h": null},
            "other": {"i": 1},
            "theme": {"dark": true},
        });
        let document = Document::new("file", tree);
        let entry = document.root().get("entry");
        assert_eq!(entry.get("a").integer(), Some(1));
        assert_eq!(entry.get("b").flag(), None);
        assert!(entry.get("c").exists());
        entry.get("d").get("e").accept(&["0"]);
        entry.get("d").get("f").accept(&["0"]);
        assert_eq!(entry.get("g").strings(), ["1"]);
        document.root().irrelevant(&["theme"]);
        for _ in 0..2 {
            assert_eq!(entry.unread(), ["b", "c", "d.f", "g[1]"]);
        }
        assert_eq!(document.remainder(), ["other"]);
    }
}
