//! Connects targets to sinks and maintenance windows by name, as the input does.
//!
//! A list of names cannot depend on a variable. A sink or window that a variable switches therefore
//! matches a label, whose value is that variable.

use std::collections::{BTreeSet, HashMap, HashSet};

use model::Definition;
use model::alerting::{Sink, label_name};

use super::{Builder, Entry, Harm, Keys, Message, Node, Warning, name_entries};

/// The most targets of one window in a file. Their names become one regular expression.
const WINDOW_TARGETS_MAX: usize = 250;

impl Builder {
    pub(super) fn route(&mut self) {
        if !self.has_routing {
            return;
        }
        let labels = self.targets.iter().flat_map(Entry::labels);
        let mut labels = labels.map(|(name, _)| label_name(name)).collect();
        self.route_windows(&mut labels);
        self.route_sinks(&mut labels);
    }

    fn route_sinks(&mut self, labels: &mut HashSet<String>) {
        let mut users = HashMap::<String, BTreeSet<usize>>::new();
        for (at, target) in self
            .targets
            .iter()
            .enumerate()
            .filter(|(_, it)| it.is_valid)
        {
            for sink in &target.sinks {
                users.entry(sink.clone()).or_default().insert(at);
            }
        }

        let mut ticks = vec![Vec::new(); self.targets.len()];
        let mut sinks = std::mem::take(&mut self.sinks);
        for sink in &mut sinks {
            let members = users.remove(&sink.name).unwrap_or_default();
            if !sink.is_valid {
                self.warn_unnotified(sink, &members);
                for at in members {
                    ticks[at].extend(placeholder(sink));
                }
            } else if let Some(label) = self.switch(sink, "notify", &members, labels) {
                sink.keys
                    .put("match", Node::single(&label, Node::text("true")));
            } else {
                sink.keys.put("match", Node::plain("none"));
                for at in members {
                    ticks[at].push(Node::text(&*sink.name));
                }
            }
        }
        self.sinks = sinks;

        for (target, ticks) in self
            .targets
            .iter_mut()
            .zip(ticks)
            .filter(|(it, _)| it.is_valid)
        {
            // An empty list is written too, because it overrides the default sinks.
            target.keys.0.push(("notify".to_owned(), Node::List(ticks)));
        }
    }

    fn warn_unnotified(&mut self, sink: &Entry, members: &BTreeSet<usize>) {
        for &at in members {
            let message = Message::new(
                "NO ALERT IS SENT to {}, which is not imported",
                [Message::quoted(&sink.name)],
            );
            let target = self.targets[at].name.clone();
            self.warn_about(&target, Warning::new(Harm::LostAlerts, message));
        }
    }

    fn route_windows(&mut self, labels: &mut HashSet<String>) {
        let valid = self
            .targets
            .iter()
            .enumerate()
            .filter(|(_, it)| it.is_valid);
        let by_name: HashMap<_, _> = valid.map(|(at, it)| (it.name.clone(), at)).collect();

        let mut covered = HashSet::new();
        let mut windows = std::mem::take(&mut self.windows);
        for window in windows.iter_mut().filter(|it| it.is_valid) {
            let names = std::mem::take(&mut window.covers);
            let members =
                BTreeSet::from_iter(names.iter().filter_map(|it| by_name.get(it).copied()));
            if members.is_empty() {
                window.keys = Keys::default();
                window.is_valid = false;
                window.warnings = vec![Warning::predicate(
                    "is skipped because it applies to no imported target",
                )];
            } else if let Some(label) = self.switch(window, "maintenance", &members, labels) {
                window
                    .keys
                    .put("match", Node::single(&label, Node::text("true")));
            } else {
                window.covers = members
                    .iter()
                    .map(|&at| self.targets[at].name.clone())
                    .collect();
                window.keys.put("match", listing(&window.covers));
                covered.extend(names);
            }
        }
        self.windows = windows;

        for target in &mut self.targets {
            rename_ambiguous_label(target, &covered);
        }
    }

    /// Gives `members` a new label with the variable that switches `entry`, and returns the label's name.
    fn switch(
        &mut self,
        entry: &mut Entry,
        prefix: &str,
        members: &BTreeSet<usize>,
        labels: &mut HashSet<String>,
    ) -> Option<String> {
        let condition = entry.condition.take()?;
        let is_full = |&at: &usize| self.targets[at].labels().count() >= Definition::LABELS_MAX;
        if members.iter().any(is_full) {
            entry.warn(Message::new(
                "it ignores {} because a target has too many labels; remove some",
                [Message::value(condition)],
            ));
            return None;
        }

        entry.warn(Message::new(
            "it is on only while {} is 'true'; do not set the variable to 'True' or 'yes'",
            [Message::value(&condition)],
        ));
        let label = new_label(labels, prefix, &entry.name);
        for &at in members {
            self.targets[at].label(&label, condition.clone());
        }
        Some(label)
    }

    /// Divides the targets of a large window in a file among several windows. A node does that itself.
    pub(super) fn split_windows(&mut self) {
        for mut window in std::mem::take(&mut self.windows) {
            let names = std::mem::take(&mut window.covers);
            if !window.is_valid || names.is_empty() {
                self.windows.push(window);
                continue;
            }
            for names in names.chunks(WINDOW_TARGETS_MAX) {
                window.keys.remove("match");
                window.keys.put("match", listing(names));
                self.windows.push(window.clone());
                window.warnings.clear();
            }
        }
        name_entries(&mut self.windows);
    }

    /// Makes the default sinks apply to the targets that are later added to the file.
    pub(super) fn share_default_sinks(&mut self) {
        if self.sinks.iter().any(|it| it.is_valid) {
            self.comment(
                "No sink receives alerts about nodes. For those, add a sink without 'match'.",
            );
        }
        let sinks = self
            .sinks
            .iter()
            .filter(|it| it.is_valid && it.keys.has("default"));
        let names = Node::List(sinks.map(|it| Node::text(&*it.name)).collect());
        let mut defaults = match self.sections.get("defaults") {
            Some(Node::Map(pairs)) => Keys(pairs.clone()),
            _ => Keys::default(),
        };
        defaults.put("notify", self.escaped(&names));
        if defaults.has("notify") {
            self.comment(
                "In a config directory, 'defaults.notify' also applies to the other files.",
            );
            self.sections.remove("defaults");
            self.sections.put_first("defaults", defaults.map());
        }
    }
}

/// The tick that the node replaces when a later import has the missing value of `sink`.
fn placeholder(sink: &Entry) -> Option<Node> {
    let name = format!("{}{}", sink.name, Sink::PLACEHOLDER_SUFFIX);
    (sink.lacks_value && name.len() <= Sink::NAME_MAX).then_some(Node::Text(name))
}

fn listing(targets: &[String]) -> Node {
    Node::single("target", Node::texts(targets.to_vec()))
}

/// A window that lists a name also covers each target whose own label `target` has that value.
fn rename_ambiguous_label(target: &mut Entry, covered: &HashSet<String>) {
    let is_ambiguous = target
        .labels()
        .any(|(name, value)| name == "target" && value != target.name && covered.contains(value));
    let labels = target.keys.0.iter_mut().find(|(key, _)| key == "labels");
    if is_ambiguous && let Some((_, Node::Map(labels))) = labels {
        for (name, _) in labels.iter_mut().filter(|(name, _)| name == "target") {
            "exported_target".clone_into(name);
        }
        target.warn(
            "its label 'target' is renamed to 'exported_target', because it names another target",
        );
    }
}

/// A name such as `notify_slack` that no target uses.
fn new_label(taken: &mut HashSet<String>, prefix: &str, name: &str) -> String {
    let name = name.to_ascii_lowercase();
    let words = name
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty() && *word != prefix);
    let label = Vec::from_iter([prefix].into_iter().chain(words.take(5))).join("_");
    let numbered = (2..).map(|number| format!("{label}_{number}"));
    let mut choices = [label.clone()].into_iter().chain(numbered);
    let free = choices.find(|choice| taken.insert(choice.clone()));
    free.expect("the numbers do not end")
}
