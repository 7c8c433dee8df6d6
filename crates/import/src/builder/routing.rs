//! Gives each sink and maintenance window the shortest `match` that selects exactly its targets.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use model::Definition;
use model::alerting::label_name;

use super::{Builder, Entry, Keys, Message, Node, Warning};

/// Labels that also match built-in values, or that users change for other reasons than routing.
const UNSUITABLE: [&str; 10] = [
    "target",
    "group",
    "instance",
    "name",
    "node",
    "zone",
    "alertname",
    "description",
    "status_page",
    "status_page_group",
];
/// A longer list of groups is harder to read than a label.
const GROUPS_MAX: usize = 5;

impl Builder {
    pub(super) fn route(&mut self) {
        let targets = self.targets.iter_mut().filter(|it| it.is_valid);
        let mut router = Router::new(targets.collect(), self.has_variables);
        for sink in self.sinks.iter_mut().filter(|it| !it.keys.is_empty()) {
            router.sink(sink);
        }
        for window in self.windows.iter_mut().filter(|it| !it.keys.is_empty()) {
            router.window(window);
        }
    }
}

/// Sets of targets are sorted indexes into `targets`.
struct Router<'a> {
    targets: Vec<&'a mut Entry>,
    by_name: HashMap<String, usize>,
    /// The targets with each value of `group` and of the input's labels that suit a `match`.
    labels: BTreeMap<String, BTreeMap<String, Vec<usize>>>,
    /// The names of all labels in Prometheus' syntax, under which a matcher finds them too.
    taken: BTreeSet<String>,
}

impl<'a> Router<'a> {
    fn new(targets: Vec<&'a mut Entry>, has_variables: bool) -> Self {
        let mut labels = BTreeMap::<String, BTreeMap<String, Vec<usize>>>::new();
        let mut groups = BTreeMap::<String, Vec<usize>>::new();
        for (at, target) in targets.iter().enumerate() {
            for (name, value) in target.labels() {
                let values = labels.entry(name.to_owned()).or_default();
                values.entry(value.to_owned()).or_default().push(at);
            }
            if let Some(group) = &target.group {
                groups.entry(group.clone()).or_default().push(at);
            }
        }
        let mut spellings = BTreeMap::<String, usize>::new();
        for name in labels.keys() {
            *spellings.entry(label_name(name)).or_default() += 1;
        }
        labels.retain(|name, _| {
            let name = label_name(name);
            spellings[&name] == 1 && !UNSUITABLE.contains(&&*name)
        });
        if !spellings.contains_key("group") {
            labels.insert("group".to_owned(), groups);
        }
        // A variable may have any value when the config is loaded.
        labels.retain(|_, values| !has_variables || values.keys().all(|it| !it.contains("${")));
        for values in labels.values_mut() {
            // The empty value also matches targets without the label.
            values.remove("");
        }
        let names = targets.iter().map(|it| it.name.clone());
        Self {
            by_name: names.zip(0..).collect(),
            targets,
            labels,
            taken: spellings.into_keys().collect(),
        }
    }

    fn sink(&mut self, sink: &mut Entry) {
        let all = 0..self.targets.len();
        let members = Vec::from_iter(all.filter(|&at| self.targets[at].sinks.contains(&sink.name)));
        if members.is_empty() {
            let warning = "is skipped because no imported target uses it";
            sink.keys = Keys::default();
            sink.warnings = vec![Warning::predicate(warning)];
        } else if members.len() < self.targets.len() || sink.condition.is_some() {
            self.restrict(sink, "notify", &members);
        }
    }

    /// A window for all targets keeps its `match`, or it would also silence alerts about nodes.
    fn window(&mut self, window: &mut Entry) {
        let members: BTreeSet<usize> = match window.keys.get("match") {
            Some(names) => (names.strings().into_iter())
                .filter_map(|name| self.by_name.get(name).copied())
                .collect(),
            None if window.condition.is_some() => (0..self.targets.len()).collect(),
            None => return,
        };
        if members.is_empty() {
            let warning = "is skipped because it applies to no imported target";
            window.keys = Keys::default();
            window.warnings = vec![Warning::predicate(warning)];
            return;
        }
        window.keys.remove("match");
        self.restrict(window, "maintenance", &Vec::from_iter(members));
    }

    fn restrict(&mut self, entry: &mut Entry, prefix: &str, members: &[usize]) {
        let existing = self.existing(members).filter(|_| entry.condition.is_none());
        if let Some(matcher) = existing {
            return entry.keys.put("match", matcher);
        }
        let is_full = |&at: &usize| self.targets[at].labels().count() >= Definition::LABELS_MAX;
        if members.iter().any(is_full) {
            if let Some(condition) = entry.condition.take() {
                entry.warn(Message::new(
                    "it ignores {} because a target has too many labels; remove some",
                    [Message::value(condition)],
                ));
            }
            let names = members.iter().map(|&at| self.targets[at].name.clone());
            return entry.keys.put_match(names.collect());
        }
        let label = self.new_label(prefix, &entry.name);
        let value = entry.condition.clone();
        if let Some(condition) = &value {
            entry.warn(Message::new(
                "it is on only while {} is 'true'; do not set the variable to 'True' or 'yes'",
                [Message::value(condition)],
            ));
        }
        let value = value.unwrap_or_else(|| "true".to_owned());
        for &at in members {
            self.targets[at].label(&label, value.clone());
        }
        let matcher = Node::single(&label, Node::text("true"));
        entry.keys.put("match", matcher);
    }

    /// A matcher that selects exactly `members` without a new label.
    fn existing(&self, members: &[usize]) -> Option<Node> {
        if let [only] = members
            && !self.taken.contains("target")
        {
            let name = Node::text(&*self.targets[*only].name);
            return Some(Node::single("target", name));
        }
        let labelled = || {
            self.labels.iter().find_map(|(name, values)| {
                let (value, _) = values.iter().find(|(_, own)| *own == members)?;
                Some(Node::single(name, Node::text(&**value)))
            })
        };
        self.groups(members).or_else(labelled)
    }

    fn groups(&self, members: &[usize]) -> Option<Node> {
        let groups = self.labels.get("group")?;
        let own = members.iter().map(|&at| self.targets[at].group.as_ref());
        let own: BTreeSet<&String> = own.collect::<Option<_>>()?;
        let sizes = own.iter().map(|name| groups.get(*name).map(Vec::len));
        let is_exact = sizes.sum::<Option<usize>>()? == members.len();
        (is_exact && own.len() <= GROUPS_MAX)
            .then(|| Node::single("group", Node::texts(own.into_iter().cloned().collect())))
    }

    /// A name such as `notify_slack` that no target uses.
    fn new_label(&mut self, prefix: &str, name: &str) -> String {
        let name = name.to_ascii_lowercase();
        let words = name.split(|c: char| !c.is_ascii_alphanumeric());
        let words = words.filter(|word| !word.is_empty() && *word != prefix);
        let label = Vec::from_iter([prefix].into_iter().chain(words.take(5))).join("_");
        let numbered = (2..).map(|number| format!("{label}_{number}"));
        let mut choices = [label.clone()].into_iter().chain(numbered);
        let free = choices.find(|choice| self.taken.insert(choice.clone()));
        free.expect("the numbers do not end")
    }
}
