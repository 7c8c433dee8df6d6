//! What each reader of the schema's marks reveals, for every key of the schema and for unknown keys.

use std::collections::BTreeMap;

use model::redact::is_sensitive;
use model::section::{Item, MAINTENANCE};
use serde_json::{Value, json};

use crate::items::without_secrets;
use crate::replicated::literals;
use crate::schema::Mark;
use crate::secrets::Place;
use crate::section_names::{ALERTS, DISCOVER, STATUS_PAGE, STATUS_PAGES};
use crate::tree::{Tree, node_of};
use crate::{Outline, diff, export, schema};

const SECRET: &str = "hunter2";
/// Keys that the schema may gain or a newer node may send. Some are public in other mappings.
const UNKNOWN: [&str; 4] = ["new", "new_file", "name", "server"];

/// Adds the keys that lead to each value below `path`, and to an unknown key of each mapping.
fn add_paths(root: &Value, schema: &Value, path: &[String], all: &mut Vec<Vec<String>>) {
    let below = |key: &str| [path, &[key.to_owned()]].concat();
    if let Some(reference) = schema["$ref"].as_str() {
        let definition = root.pointer(&reference[1..]).expect("a definition");
        add_paths(root, definition, path, all);
    } else if let Some(options) = schema["anyOf"].as_array().or(schema["allOf"].as_array()) {
        for option in options {
            add_paths(root, option, path, all);
        }
    } else if let Some(properties) = schema["properties"].as_object() {
        for (key, inner) in properties {
            add_paths(root, inner, &below(key), all);
        }
        let unknown = UNKNOWN.iter().filter(|key| !properties.contains_key(**key));
        all.extend(unknown.map(|key| below(key)));
    } else if let Some(inner) = schema.get("items") {
        add_paths(root, inner, path, all);
    } else if let Some(inner) = schema.get("additionalProperties") {
        add_paths(root, inner, &below("any"), all);
    } else {
        all.push(path.to_vec());
    }
}

fn paths(section: &str) -> Vec<Vec<String>> {
    let root = schema();
    let mut all = Vec::new();
    add_paths(&root, &root["properties"][section], &[], &mut all);
    all.dedup();
    all
}

fn place<'k>(section: &'k str, path: &'k [String]) -> Place<'k> {
    path.iter()
        .fold(Place::section(section), |place, key| place.child(key))
}

/// For each unmarked key of a section, settings that have only a secret at that key.
fn unmarked(section: &str) -> Vec<Value> {
    let nest = |inner: Value, key: &String| json!({ key: inner });
    let all: Vec<Value> = paths(section)
        .iter()
        .filter(|path| place(section, path).mark == Mark::Secret)
        .map(|path| path.iter().rev().fold(SECRET.into(), nest))
        .collect();
    assert!(all.contains(&json!({ "new": SECRET })), "{section}");
    all
}

/// The item that other nodes receive.
fn replicated(section: &str, settings: &Value) -> Item {
    let Tree::Map(mut fields) = Tree::of(&node_of(settings)) else {
        panic!("{settings} is no mapping");
    };
    literals::visit(section, &mut fields, &mut |it| *it = Tree::Withheld(0));
    item(&fields)
}

fn item(fields: &BTreeMap<String, Tree>) -> Item {
    Item {
        name: "a".into(),
        content: serde_json::to_vec(fields).expect("JSON").into(),
    }
}

#[track_caller]
fn assert_hidden(settings: &Value, shown: &impl std::fmt::Debug) {
    let shown = format!("{shown:?}");
    assert!(!shown.contains(SECRET), "{settings} is shown as {shown}");
}

#[test]
fn an_unmarked_key_of_a_file_is_neither_exported_nor_shown_in_a_diff() {
    let sections = [ALERTS, MAINTENANCE, DISCOVER, STATUS_PAGE, STATUS_PAGES];
    for section in sections {
        for settings in unmarked(section) {
            let new = replicated(section, &settings);
            let changes = diff::item(&item(&BTreeMap::new()), &new);
            assert_eq!(changes.len(), 1, "{settings}");
            assert_hidden(&settings, &changes);

            let mut exported = crate::SharedSections::default().written(section, &new, false);
            if section == DISCOVER {
                export::hide_in_probes(&mut exported);
            }
            assert_hidden(&settings, &exported);
        }
    }
}

#[test]
fn an_unmarked_key_of_an_item_from_the_api_is_hidden() {
    for settings in unmarked(ALERTS) {
        assert_hidden(&settings, &without_secrets(ALERTS, &settings));
    }
    let page = json!({ "title": "Shop", "password": SECRET, "new": SECRET });
    let expected = json!({ "title": "Shop", "password": "***", "new": "***" });
    assert_eq!(without_secrets(STATUS_PAGES, &page), expected);
}

#[test]
fn an_unmarked_key_of_another_section_is_not_shown_in_a_diff() {
    for section in ["node", "api", "cluster", "metrics", "defaults", STATUS_PAGE] {
        for settings in unmarked(section) {
            let mut outline = Outline::default();
            outline.add_section(section, &node_of(&settings));
            let changes = Outline::default().changes(&outline);
            assert_eq!(changes.len(), 1, "{settings}");
            assert_hidden(&settings, &changes);
        }
    }
}

#[test]
fn a_key_that_is_named_like_a_credential_has_no_mark() {
    for section in ["api", "cluster", ALERTS, DISCOVER, STATUS_PAGES] {
        for path in paths(section) {
            let Place { key, mark, .. } = place(section, &path);
            let is_reference = matches!(mark, Mark::File | Mark::Url);
            // This is the response code of a DNS server.
            if is_sensitive(key) && !is_reference && key != "code" {
                assert_eq!(mark, Mark::Secret, "{path:?}");
            }
        }
    }
}

#[test]
fn the_export_of_a_discovered_probe_keeps_its_settings_and_variables() {
    let source = |secret: &str| {
        json!({ "name": "a", "probes": { "web": { "http": {
            "port": 80,
            "path": format!("/?key={secret}"),
            "headers": { "Host": "a", "X-Key": secret, "Authorization": "Bearer ${TOKEN}" },
            "auth": { "basic": { "username": secret, "password_file": "/a" } },
            "expect": { "body": { "json": { "path": "$.a", "equals": { "token": "b" } } } },
        } } } })
    };
    let mut exported = source(SECRET);
    export::hide_in_probes(&mut exported);
    assert_eq!(exported, source("***"));
}
