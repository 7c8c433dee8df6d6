//! Lists the keys in which two versions of a target, item or section differ, with secrets hidden.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use api::KeyChange;
use model::Definition;
use model::redact::{self, HIDDEN};
use model::section::Item;
use probes::target::{target_to_json, target_with_secrets};
use serde_json::{Value, json};

use crate::replicated::settings::settings_of;
use crate::schema::Mark;
use crate::secrets::{Place, walk};
use crate::section_names::{DISCOVER, STATUS_PAGE};
use crate::status_page::{StatusPage, replication};
use crate::tree::{Tree, node_of};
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
    for key in changed_probe_keys(old, new) {
        if !changes.iter().any(|it| it.key == key) {
            let old = before.get(&key).cloned().unwrap_or(HIDDEN.into());
            let new = old.clone();
            changes.push(KeyChange { key, old, new });
        }
    }
    changes
}

/// The keys in which two probes of one kind differ, including those whose values are hidden.
fn changed_probe_keys(old: &Definition, new: &Definition) -> Vec<String> {
    let kind = probes::kind_of(old.probe.tag());
    if old.probe == new.probe || kind != probes::kind_of(new.probe.tag()) {
        return Vec::new();
    }
    let [before, after] =
        [old, new].map(|it| leaves(&json!({ kind: target_with_secrets(it)[kind] })));
    let keys: Vec<String> = differing(&before, &after).cloned().collect();
    // A change must be reported even if the kind does not reveal the key.
    if keys.is_empty() {
        return vec![kind.to_owned()];
    }
    keys
}

/// The changes between two versions of an item from the API. It compares the `actual` values, and reports them
/// as they are in `shown`, where secrets are hidden.
#[must_use]
pub fn settings(actual: [&Value; 2], shown: [&Value; 2]) -> Vec<KeyChange> {
    let [before, after] = actual.map(leaves);
    let [old, new] = shown.map(leaves);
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
    let is_visible = |place: Place<'_>| {
        !place.is_in_target || matches!(place.mark, Mark::Public | Mark::File | Mark::Path)
    };
    trees(Place::section(DISCOVER), &tree(old), &tree(new), is_visible)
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

/// The changes of the cluster's `status_page`. The cluster does not know the path of its logo, so
/// that is compared with the node's `own` file.
#[must_use]
pub fn status_page(current: Option<&Item>, own: &Outline, new: &Config) -> Vec<KeyChange> {
    let items = [current, new.shared.items(STATUS_PAGE).first()];
    if (items.iter().flatten()).any(|it| !replication::is_binary(STATUS_PAGE, it)) {
        let [old, new] = items.map(page_tree);
        // Replication has withheld a literal password.
        return trees(Place::section(STATUS_PAGE), &old, &new, |_| true);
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
        // The credentials in a proxy's URL are hidden like those in any other.
        let is_visible = |place: Place<'_>| place.is_public() || place.mark == Mark::Proxy;
        let changes = names.into_iter().map(|name| {
            let [old, new] = [self, new].map(|it| it.sections.get(name));
            let is_mapping = |tree: &Tree| matches!(tree, Tree::Map(_));
            // A section with a single value is reported as a key of the file.
            let is_single = !old.into_iter().chain(new).any(is_mapping);
            let place = if is_single {
                Place::FILE
            } else {
                Place::section(name)
            };
            let [old, new] = [old, new].map(|tree| match tree {
                Some(tree) if is_mapping(tree) => tree.clone(),
                Some(tree) => Tree::Map([(name.to_owned(), tree.clone())].into()),
                None => Tree::Map(BTreeMap::new()),
            });
            (name, trees(place, &old, &new, is_visible))
        });
        changes.filter(|(_, keys)| !keys.is_empty()).collect()
    }
}

/// Compares the actual values of two trees at `root`, but reports them as `is_visible` allows.
fn trees(
    root: Place<'_>,
    old: &Tree,
    new: &Tree,
    is_visible: fn(Place<'_>) -> bool,
) -> Vec<KeyChange> {
    let [before, after] = [old, new].map(|tree| leaves(&value(tree)));
    let [old, new] = [old, new].map(|tree| {
        let mut tree = tree.clone();
        walk(root, &mut tree, &mut |place, scalar| {
            *scalar = Tree::Text(shown(place.key, scalar, is_visible(place)));
        });
        leaves(&value(&tree))
    });
    let keys = differing(&before, &after).filter(|key| !key.is_empty());
    keys.map(|key| change(key, &old, &new)).collect()
}

/// The text that stands for the value of `key`.
fn shown(key: &str, scalar: &Tree, is_visible: bool) -> String {
    let (Tree::Text(text) | Tree::Plain(text)) = scalar else {
        return HIDDEN.to_owned();
    };
    match key {
        _ if !is_visible => redact::hide(text).to_owned(),
        "logo" | "icon" => "(an image)".to_owned(),
        "stylesheet" => "(CSS)".to_owned(),
        _ if key == "path" || text.contains("://") => redact::url(text).into_owned(),
        _ => text.clone(),
    }
}

/// A tree with its scalars as they are written, and the fingerprints of withheld values.
fn value(tree: &Tree) -> Value {
    match tree {
        Tree::List(items) => items.iter().map(value).collect(),
        Tree::Map(fields) => fields.iter().map(|(key, it)| (key, value(it))).collect(),
        Tree::Text(text) | Tree::Plain(text) => text.as_str().into(),
        Tree::Withheld(fingerprint) => (*fingerprint).into(),
    }
}
