//! Moves the values that most targets share to `defaults`, without changing any target.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use probes::target::{parse_target, target_to_json};
use serde_json::Value;

use super::{Builder, Entry, Keys, Node, validate};
use crate::render::pair;

/// The keys that can be inherited, and those that follow them in a target.
const ORDER: [&str; 9] = [
    "interval",
    "retry_interval",
    "timeout",
    "fall",
    "rise",
    "paused",
    "enabled",
    "labels",
    "notify",
];
/// The number of common values that are tried for one key.
const TRIED_MAX: usize = 4;

impl Builder {
    pub(super) fn share_defaults(&mut self) {
        let mut defaults = match self.sections.get("defaults") {
            Some(Node::Map(pairs)) => Keys(pairs.clone()),
            _ => Keys::default(),
        };
        let Some(chosen) = self.choose(&defaults) else {
            return;
        };
        for (key, new) in chosen {
            let entries = self.targets.iter_mut().chain(&mut self.discover);
            for entry in entries.filter(|it| !it.keys.is_empty()) {
                rebase(&mut entry.keys, key, &defaults, new.as_ref());
            }
            set(&mut defaults, key, new);
        }
        self.sections.remove("defaults");
        if !defaults.is_empty() {
            self.sections.put_first("defaults", defaults.map());
        }
    }

    /// The new default of each key. The timeout is first, because it can depend on the interval.
    fn choose(&self, old: &Keys) -> Option<[(&'static str, Option<Node>); 4]> {
        let entries = self.targets.iter().chain(&self.discover);
        let entries = Vec::from_iter(entries.filter(|it| it.is_valid));
        if entries.is_empty() {
            return None;
        }
        let ranked = |key| ranked(&entries, key, old.get(key));
        let timeouts = if self.must_keep_timeout(old) {
            vec![old.get("timeout").cloned()]
        } else {
            ranked("timeout")
        };
        let intervals = ranked("interval");
        let mut pairs = (intervals.iter()).flat_map(|a| timeouts.iter().map(move |b| (a, b)));
        let (interval, timeout) = pairs.find(|(a, b)| is_valid(a.as_ref(), b.as_ref()))?;
        Some([
            ("timeout", timeout.clone()),
            ("interval", interval.clone()),
            ("fall", ranked("fall").remove(0)),
            ("rise", ranked("rise").remove(0)),
        ])
    }

    /// Whether an entry inherits a timeout that it cannot state itself.
    fn must_keep_timeout(&self, old: &Keys) -> bool {
        let inherits = |entry: &&Entry| entry.is_valid && !entry.keys.has("timeout");
        let mut targets = self.targets.iter().filter(inherits);
        if old.has("timeout") {
            // `validate` warns about a push target with a timeout of its own.
            return targets.any(|it| it.keys.has("push"));
        }
        // The built-in timeout follows the interval, which a variable or a list can set.
        self.discover.iter().any(|it| inherits(&it))
            || targets.any(|it| matches!(it.keys.get("interval"), Some(Node::Text(_))))
    }
}

/// The possible defaults of `key`, best first. `None` stands for the built-in default.
fn ranked(entries: &[&Entry], key: &str, old: Option<&Node>) -> Vec<Option<Node>> {
    let mut counts = BTreeMap::<&str, usize>::new();
    let mut inheriting = 0;
    for entry in entries {
        match entry.keys.get(key) {
            own if own.is_none() || own == old => inheriting += 1,
            Some(Node::Plain(value)) => *counts.entry(value).or_default() += 1,
            _ => {}
        }
    }
    let mut better = Vec::from_iter(counts);
    better.retain(|(_, count)| *count > inheriting.max(1));
    better.sort_by_key(|(_, count)| Reverse(*count));
    let better = better.into_iter().take(TRIED_MAX);
    let better = better.map(|(value, _)| Some(Node::plain(value)));
    // `validate` warns about a default that no target inherits, so that is the last resort.
    let used = (inheriting > 0).then(|| old.cloned());
    better.chain(used).chain([None, old.cloned()]).collect()
}

fn is_valid(interval: Option<&Node>, timeout: Option<&Node>) -> bool {
    let mut keys = Keys::default();
    let mut text = String::new();
    set(&mut keys, "interval", interval.cloned());
    set(&mut keys, "timeout", timeout.cloned());
    pair(&mut text, 0, "defaults", &keys.map());
    validate("", &format!("{text}targets: []\n")).is_ok()
}

/// Keeps the effective value of `key` while its default changes to `new`.
fn rebase(keys: &mut Keys, key: &str, old: &Keys, new: Option<&Node>) {
    let value = match keys.get(key).or(old.get(key)) {
        None if new.is_none() => return,
        None => {
            let interval = keys.get("interval").or(old.get("interval"));
            built_in(key, interval.filter(|_| key == "timeout"))
        }
        Some(value) => Some(value.clone()),
    };
    let value = value.filter(|value| Some(value) != new);
    if value.as_ref() != keys.get(key) {
        set(keys, key, value);
    }
}

/// The value that the parser gives a target with this interval.
fn built_in(key: &str, interval: Option<&Node>) -> Option<Node> {
    let mut target = String::from("tcp: a:1\n");
    if let Some(interval) = interval {
        pair(&mut target, 0, "interval", interval);
    }
    let target = target_to_json(&parse_target("a", &target, &|_| None).ok()?);
    Some(match &target[key] {
        Value::String(text) => Node::plain(text),
        other => Node::plain(other),
    })
}

/// Replaces or removes `key`, and keeps the keys in their usual order.
fn set(keys: &mut Keys, key: &str, value: Option<Node>) {
    keys.remove(key);
    let rank = |name: &str| ORDER.iter().position(|it| *it == name);
    if let Some(value) = value {
        let at = keys.0.iter().position(|(name, _)| rank(name) > rank(key));
        keys.0
            .insert(at.unwrap_or(keys.0.len()), (key.to_owned(), value));
    }
}
