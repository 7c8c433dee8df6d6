//! Applies Prometheus' `relabel_configs` to the labels of one target.

use std::collections::BTreeMap;

use config_reader::decode::unknown_key;
use config_reader::pattern;
use md5::{Digest, Md5};
use regex::{Captures, Regex};
use serde_json::Value;

/// Label values by name. As in Prometheus, an empty label is the same as a missing one.
pub type Labels = BTreeMap<String, String>;

pub const KEYS: [&str; 7] = [
    "source_labels",
    "separator",
    "regex",
    "modulus",
    "target_label",
    "replacement",
    "action",
];

/// A relabeling rule with its regex compiled, which takes much longer than applying it.
#[derive(Clone, Debug)]
pub struct Rule {
    action: Action,
    sources: Vec<String>,
    separator: String,
    regex: Regex,
    target: String,
    replacement: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Replace,
    Keep,
    Drop,
    KeepEqual,
    DropEqual,
    HashMod(u64),
    Lowercase,
    Uppercase,
    LabelDrop,
    LabelKeep,
    LabelMap,
}

impl Rule {
    pub fn parse(rule: &Value) -> Result<Self, String> {
        let keys = rule.as_object().ok_or(
            "a relabeling rule must be a mapping, such as { source_labels: [a], target_label: b }",
        )?;
        if let Some(unknown) = keys.keys().find(|key| !KEYS.contains(&&***key)) {
            return Err(unknown_key(unknown, "a relabeling rule", &KEYS, &[]).into());
        }

        let get = |key: &str, default: &str| match keys.get(key) {
            None => Ok(default.to_owned()),
            Some(value) => text(value).ok_or_else(|| format!("'{key}' must be a single value")),
        };
        let sources = match &rule["source_labels"] {
            Value::Null => Some(Vec::new()),
            Value::Array(names) => names.iter().map(text).collect(),
            _ => None,
        };
        Ok(Self {
            action: action(&get("action", "")?, &get("modulus", "")?)?,
            sources: sources.ok_or("'source_labels' must be a list, such as [__address__]")?,
            separator: get("separator", ";")?,
            regex: regex(&get("regex", "(.*)")?)?,
            target: get("target_label", "")?,
            replacement: get("replacement", "$1")?,
        })
    }

    /// Whether the rule only keeps or drops targets.
    pub const fn is_filter(&self) -> bool {
        matches!(
            self.action,
            Action::Keep | Action::Drop | Action::KeepEqual | Action::DropEqual
        )
    }

    pub fn reads(&self, label: &str) -> bool {
        match self.action {
            Action::LabelMap => self.regex.is_match(label),
            Action::KeepEqual | Action::DropEqual if self.target == label => true,
            _ => self.sources.iter().any(|name| name == label),
        }
    }

    /// Whether the `replacement` refers to a group that is always empty, as `$1_a` does.
    pub(crate) fn uses_missing_group(&self) -> bool {
        let is_missing = |name: &str| match name.parse::<usize>() {
            Ok(number) => number >= self.regex.captures_len(),
            Err(_) => self.regex.capture_names().all(|it| it != Some(name)),
        };
        let replacement = self.replacement.replace("$$", "");
        let mut references = replacement.split('$').skip(1).filter_map(reference);
        matches!(self.action, Action::Replace | Action::LabelMap)
            && references.any(|(name, _)| is_missing(name))
    }

    pub(crate) fn removes(&self, label: &str) -> bool {
        match self.action {
            Action::LabelDrop => self.regex.is_match(label),
            Action::LabelKeep => !self.regex.is_match(label),
            _ => false,
        }
    }

    /// The rule's `source_labels`.
    pub(crate) fn sources(&self) -> &[String] {
        &self.sources
    }

    /// The `target_label`, if the rule sets it.
    pub(crate) fn target(&self) -> Option<&str> {
        (!self.is_filter()).then_some(&self.target)
    }

    /// Whether the rule can set `label`, even under a name that it computes.
    pub(crate) fn may_write(&self, label: &str) -> bool {
        let is_labelmap = self.action == Action::LabelMap;
        let name = [&self.target, &self.replacement][usize::from(is_labelmap)];
        name.starts_with('$') && !label.starts_with("__") || self.writes(label).is_some()
    }

    /// The `replacement`, if the rule can set `label`.
    pub fn writes(&self, label: &str) -> Option<&str> {
        let name = match self.action {
            Action::LabelMap => &self.replacement,
            _ if self.is_filter() => return None,
            _ => &self.target,
        };
        let is_match = match name.split_once('$') {
            Some((prefix, _)) => !prefix.is_empty() && label.starts_with(prefix),
            None => name == label,
        };
        is_match.then_some(&self.replacement)
    }

    /// The labels that the rule sets, with an empty value for each that it removes. `None` if the
    /// rule drops the target.
    fn changes(&self, labels: &Labels) -> Option<Vec<(String, String)>> {
        let get = |name: &String| labels.get(name).map_or("", String::as_str);
        let values: Vec<&str> = self.sources.iter().map(get).collect();
        let value = values.join(&self.separator);
        let set = |value: String| Some(vec![(self.target.clone(), value)]);

        match self.action {
            Action::Keep => self.regex.is_match(&value).then(Vec::new),
            Action::Drop => (!self.regex.is_match(&value)).then(Vec::new),
            Action::KeepEqual => (get(&self.target) == value).then(Vec::new),
            Action::DropEqual => (get(&self.target) != value).then(Vec::new),
            Action::Lowercase => set(change_case(&value, char::to_lowercase)),
            Action::Uppercase => set(change_case(&value, char::to_uppercase)),
            Action::HashMod(modulus) => set((md5_tail(&value) % modulus).to_string()),
            Action::Replace => {
                let groups = self.regex.captures(&value);
                let label = |it| (expand(&self.target, it), expand(&self.replacement, it));
                Some(groups.iter().map(label).collect())
            }
            Action::LabelMap => {
                let copies = labels.iter().filter_map(|(name, value)| {
                    let groups = self.regex.captures(name)?;
                    Some((expand(&self.replacement, &groups), value.clone()))
                });
                Some(copies.collect())
            }
            Action::LabelDrop | Action::LabelKeep => {
                let drops_matches = self.action == Action::LabelDrop;
                let names = labels.keys();
                let names = names.filter(|name| self.regex.is_match(name) == drops_matches);
                Some(names.map(|name| (name.clone(), String::new())).collect())
            }
        }
    }
}

/// Applies the rules. Returns `None` if they drop the target.
///
/// The rules can read the `implicit` labels, but the result has only those that a rule has set.
pub fn apply(mut labels: Labels, implicit: &Labels, rules: &[Rule]) -> Option<Labels> {
    let mut unchanged = Vec::new();
    for (name, value) in implicit.iter().filter(|_| !rules.is_empty()) {
        if !labels.contains_key(name) {
            labels.insert(name.clone(), value.clone());
            unchanged.push(name);
        }
    }
    for rule in rules {
        for (name, value) in rule.changes(&labels)? {
            unchanged.retain(|other| **other != name);
            if value.is_empty() || name.is_empty() {
                labels.remove(&name);
            } else {
                labels.insert(name, value);
            }
        }
    }
    labels.retain(|name, _| !unchanged.contains(&name));
    Some(labels)
}

fn action(name: &str, modulus: &str) -> Result<Action, String> {
    Ok(match &*name.to_lowercase() {
        "" | "replace" => Action::Replace,
        "keep" => Action::Keep,
        "drop" => Action::Drop,
        "keepequal" => Action::KeepEqual,
        "dropequal" => Action::DropEqual,
        "lowercase" => Action::Lowercase,
        "uppercase" => Action::Uppercase,
        "labeldrop" => Action::LabelDrop,
        "labelkeep" => Action::LabelKeep,
        "labelmap" => Action::LabelMap,
        "hashmod" => {
            let modulus = modulus.parse().ok().filter(|modulus| *modulus > 0_u64);
            Action::HashMod(modulus.ok_or("'hashmod' requires a positive integer as 'modulus'")?)
        }
        other => return Err(format!("unknown relabeling action '{other}'")),
    })
}

/// The last eight bytes of the MD5 digest, from which Prometheus computes `hashmod`.
fn md5_tail(text: &str) -> u64 {
    let digest = Md5::digest(text.as_bytes());
    u64::from_be_bytes(digest[8..].try_into().expect("MD5 has 16 bytes"))
}

/// Go maps one character to one character, so `ß` does not become `SS`.
fn change_case<I: ExactSizeIterator<Item = char>>(text: &str, map: fn(char) -> I) -> String {
    let single = |c| Some(map(c)).filter(|all| all.len() == 1)?.next();
    text.chars().map(|c| single(c).unwrap_or(c)).collect()
}

/// Replaces `$1`, `${1}`, `$name` and `$$` as Go does. A malformed reference stays as it is.
fn expand(template: &str, groups: &Captures<'_>) -> String {
    let mut out = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once('$') {
        out.push_str(before);
        let Some((name, after)) = reference(after) else {
            out.push('$');
            rest = after.strip_prefix('$').unwrap_or(after);
            continue;
        };
        let number = name.parse::<usize>().ok();
        let group = match number.filter(|_| name == "0" || !name.starts_with('0')) {
            Some(number) => groups.get(number),
            None => groups.name(name),
        };
        out.push_str(group.map_or("", |group| group.as_str()));
        rest = after;
    }
    out + rest
}

/// Splits the text after a `$` into the name of a group and the remaining text.
fn reference(text: &str) -> Option<(&str, &str)> {
    let braced = text.strip_prefix('{');
    let text = braced.unwrap_or(text);
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_');
    let (name, rest) = text.split_at(end.unwrap_or(text.len()));
    let rest = match braced {
        Some(_) => rest.strip_prefix('}')?,
        None => rest,
    };
    (!name.is_empty()).then_some((name, rest))
}

/// As in Prometheus, the regex is anchored and a dot also matches line breaks.
fn regex(written: &str) -> Result<Regex, String> {
    let invalid = |reason: &str| format!("invalid regex '{written}': {reason}");
    let ours = pattern::from_go(written).map_err(invalid)?;
    Regex::new(&format!("^(?s:{ours})$"))
        .map_err(|error| invalid(error.to_string().lines().last().unwrap_or_default()))
}

/// A scalar as text. In Prometheus, a key without a value is empty and does not get its default.
fn text(value: &Value) -> Option<String> {
    match value {
        Value::Null => Some(String::new()),
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Array(_) | Value::Object(_) => None,
    }
}
