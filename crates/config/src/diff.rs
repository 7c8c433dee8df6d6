//! Lists the keys in which two versions of a target, item or section differ, with secrets hidden.

mod secrets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use api::KeyChange;
use model::Definition;
use model::redact::{self, HIDDEN};
use model::section::Item;
use probes::target::target_to_json;
use serde_json::{Value, json};

use crate::items::{node_of, settings_of};
use crate::shared::{STATUS_PAGE, Tree};
use crate::status_page::{StatusPage, replication};
use crate::{Config, Outline};

/// Values by the paths of their keys.
type Leaves = BTreeMap<String, Value>;

/// Flattens `value`. A list of scalars remains one value.
fn leaves(value: &Value) -> Leaves {
    fn add(path: String, value: &Value, all: &mut Leaves) {
        match value {
            Value::Object(fields) if !fields.is_empty() => {
                let dot = if path.is_empty() { "" } else { "." };
                for (key, value) in fields {
                    add(format!("{path}{dot}{key}"), value, all);
                }
            }
            Value::Array(items) if items.iter().any(Value::is_object) => {
                for (index, item) in items.iter().enumerate() {
                    add(format!("{path}[{index}]"), item, all);
                }
            }
            _ => drop(all.insert(path, value.clone())),
        }
    }
    let mut all = Leaves::new();
    add(String::new(), value, &mut all);
    all
}

fn differing<'a>(old: &'a Leaves, new: &'a Leaves) -> impl Iterator<Item = &'a String> {
    let keys: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    keys.into_iter()
        .filter(|key| old.get(*key) != new.get(*key))
}

fn change(key: &str, old: &Leaves, new: &Leaves) -> KeyChange {
    KeyChange {
        key: key.to_owned(),
        old: old.get(key).cloned().unwrap_or_default(),
        new: new.get(key).cloned().unwrap_or_default(),
    }
}

/// The changes of a target, including those that it inherits from `defaults`.
#[must_use]
pub fn target(old: &Definition, new: &Definition) -> Vec<KeyChange> {
    let [before, after] = [old, new].map(|it| leaves(&target_to_json(it)));
    let changes = differing(&before, &after).map(|key| change(key, &before, &after));
    let mut changes: Vec<KeyChange> = changes.collect();
    for key in secrets::changed(old, new, &before) {
        if !changes.iter().any(|it| it.key == key) {
            let old = before.get(&key).cloned().unwrap_or(HIDDEN.into());
            let new = old.clone();
            changes.push(KeyChange { key, old, new });
        }
    }
    changes
}

/// The changes between two versions of an item from the API. It compares the `actual` values, and reports them
/// as they are in `shown`, where secrets are hidden.
#[must_use]
pub fn settings(actual: [&Value; 2], shown: [&Value; 2]) -> Vec<KeyChange> {
    let ([before, after], [old, new]) = (actual.map(leaves), shown.map(leaves));
    let is_shown = |key: &str| {
        [&old, &new]
            .iter()
            .any(|it| it.get(key).is_some_and(|it| !it.is_null()))
    };
    // A hidden mapping or list is one value, whose keys may be secret too.
    let keys = differing(&before, &after).filter_map(|key| {
        let ends = key.match_indices(['.', '[']).map(|(at, _)| at);
        let mut prefixes = ends.chain([key.len()]).map(|end| &key[..end]);
        prefixes.rfind(|it| !it.is_empty() && is_shown(it))
    });
    let keys = BTreeSet::from_iter(keys).into_iter();
    keys.map(|key| change(key, &old, &new)).collect()
}

/// The changes of a sink, maintenance window or discovery source.
#[must_use]
pub fn item(old: &Item, new: &Item) -> Vec<KeyChange> {
    let tree = |item: &Item| Tree::Map(serde_json::from_slice(&item.content).unwrap_or_default());
    // Replication has withheld the literal secrets of everything except a source's targets.
    let is_visible = |path: &[&str]| match path {
        ["probe" | "probes" | "relabel_configs", .., key] => {
            let is_sent = |key: &&str| matches!(*key, "headers" | "auth" | "metadata");
            !path.iter().any(is_sent) && PROBE_KEYS.split(' ').any(|known| known == *key)
        }
        _ => true,
    };
    trees(&tree(old), &tree(new), &is_visible)
}

/// An item without the content of its files, such as `logo_file`, which a comparison does not read.
#[must_use]
pub fn without_image(item: &Item) -> Item {
    let mut fields: BTreeMap<String, Tree> =
        serde_json::from_slice(&item.content).unwrap_or_default();
    let content =
        replication::remove_contents(&mut fields).then(|| serde_json::to_vec(&fields).ok());
    let content = content.flatten();
    Item {
        name: Arc::clone(&item.name),
        content: content.map_or_else(|| Arc::clone(&item.content), Arc::from),
    }
}

/// The keys of a discovery source's probes and relabeling rules whose values are shown.
const PROBE_KEYS: &str = "port scheme path method status latency cert_valid_for follow_redirects \
    max_redirects max_body stream keep_alive http2 ip close verify server_name min_version starttls tls \
    service type transport packets max_loss matches not_matches action source_labels target_label \
    regex separator modulus";

/// The changes of the cluster's `status_page`. The cluster does not know the path of its logo, so
/// that is compared with the node's `own` file.
#[must_use]
pub fn status_page(current: Option<&Item>, own: &Outline, new: &Config) -> Vec<KeyChange> {
    let items = [current, new.shared.items(STATUS_PAGE).first()];
    if (items.iter().flatten()).any(|it| !replication::is_binary(STATUS_PAGE, it)) {
        let [old, new] = items.map(page_tree);
        return trees(&old, &new, &|_: &[&str]| true);
    }
    let old = current.and_then(|item| StatusPage::decode(&item.content).ok());
    let old = old.unwrap_or_default();
    let page = new.status_page.as_deref().cloned().unwrap_or_default();
    let [before, after] = [&old, &page].map(|page| {
        let groups = page.groups.iter().map(|(name, services)| {
            let services: Vec<&str> = services.iter().map(|it| &**it).collect();
            json!({ "name": &**name, "services": services })
        });
        let groups: Vec<Value> = groups.collect();
        let mut all = leaves(&json!({ "title": &*page.title, "groups": groups }));
        all.remove("groups");
        let embed = Vec::from_iter(page.embed.iter().map(|it| &**it));
        all.extend(leaves(&json!({ "days": page.days, "embed": embed })));
        for (target, name) in &page.targets {
            let name = name.as_ref().unwrap_or(target);
            all.extend(leaves(&json!({ "targets": { &**target: &**name } })));
        }
        all.extend(
            page.url
                .iter()
                .flat_map(|url| leaves(&json!({ "url": &**url }))),
        );
        all
    });
    let changes = differing(&before, &after).map(|key| change(key, &before, &after));
    let is_path_known = old.logo.is_none() || own.sections.contains_key(STATUS_PAGE);
    let written = own.changes(&new.outline).into_iter();
    let written = written.filter(|(section, _)| is_path_known && *section == STATUS_PAGE);
    let logo = written
        .flat_map(|it| it.1)
        .filter(|it| it.key == "logo_file");
    changes.chain(logo).collect()
}

/// The keys of the default page in either of its replicated forms, without the logo.
fn page_tree(item: Option<&Item>) -> Tree {
    let mut tree = match item {
        Some(item) if !replication::is_binary(STATUS_PAGE, item) => {
            Tree::Map(serde_json::from_slice(&item.content).unwrap_or_default())
        }
        Some(item) => Tree::of(&node_of(&settings_of(STATUS_PAGE, item))),
        None => Tree::of(&node_of(&StatusPage::default().to_json())),
    };
    if let Tree::Map(fields) = &mut tree {
        replication::remove_contents(fields);
        fields.retain(|key, _| !matches!(&**key, "name" | "logo" | "logo_file"));
    }
    tree
}

impl Outline {
    /// The changes of the sections that are not lists, by section.
    #[must_use]
    pub fn changes(&self, new: &Self) -> Vec<(&'static str, Vec<KeyChange>)> {
        let names = self.sections.keys().chain(new.sections.keys());
        let names: BTreeSet<&'static str> = names.copied().collect();
        let is_visible = |path: &[&str]| !path.last().is_some_and(|key| redact::is_sensitive(key));
        let changes = names.into_iter().map(|name| {
            let [old, new] = [self, new].map(|it| match it.sections.get(name) {
                Some(tree @ Tree::Map(_)) => tree.clone(),
                other => Tree::Map(
                    other
                        .map(|it| (name.into(), it.clone()))
                        .into_iter()
                        .collect(),
                ),
            });
            (name, trees(&old, &new, &is_visible))
        });
        changes.filter(|(_, keys)| !keys.is_empty()).collect()
    }
}

/// Compares the actual values, but reports them as `is_visible` allows for their paths.
fn trees(old: &Tree, new: &Tree, is_visible: &dyn Fn(&[&str]) -> bool) -> Vec<KeyChange> {
    let actual = |_: &[&str], tree: &Tree| match tree {
        Tree::Text(text) | Tree::Plain(text) => Value::from(&**text),
        Tree::Withheld(fingerprint) => Value::from(*fingerprint),
        Tree::List(_) | Tree::Map(_) => Value::Null,
    };
    let shown = |path: &[&str], tree: &Tree| {
        let (Tree::Text(text) | Tree::Plain(text)) = tree else {
            return HIDDEN.into();
        };
        let key = path.last().copied().unwrap_or_default();
        match () {
            () if key == "file" || key.ends_with("_file") => Value::from(&**text),
            () if !is_visible(path) => redact::hide(text).into(),
            () if key == "logo" || key == "icon" => "(an image)".into(),
            () if key == "stylesheet" => "(CSS)".into(),
            () if key == "path" || text.contains("://") => redact::url(text).as_ref().into(),
            () => Value::from(&**text),
        }
    };
    let flatten = |scalar: &dyn Fn(&[&str], &Tree) -> Value| {
        [old, new].map(|tree| leaves(&value(tree, &mut Vec::new(), scalar)))
    };
    let ([before, after], [old, new]) = (flatten(&actual), flatten(&shown));
    let keys = differing(&before, &after).filter(|key| !key.is_empty());
    keys.map(|key| change(key, &old, &new)).collect()
}

fn value<'t>(
    tree: &'t Tree,
    path: &mut Vec<&'t str>,
    scalar: &dyn Fn(&[&str], &Tree) -> Value,
) -> Value {
    match tree {
        Tree::List(items) => items.iter().map(|it| value(it, path, scalar)).collect(),
        Tree::Map(fields) => {
            let field = |(key, tree): (&'t String, &'t Tree)| {
                path.push(key);
                let value = value(tree, path, scalar);
                path.pop();
                (key.clone(), value)
            };
            Value::Object(fields.iter().map(field).collect())
        }
        Tree::Text(_) | Tree::Plain(_) | Tree::Withheld(_) => scalar(path, tree),
    }
}
