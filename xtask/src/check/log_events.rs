//! Checks that every log event in product code has an `event` field, and that
//! `docs/reference/logs.md` agrees with the code.

use std::collections::BTreeSet;
use std::fs;

use super::file_names::collect;
use crate::process::root;

const LEVELS: [&str; 5] = ["error", "warn", "info", "debug", "trace"];

/// The level and the `event` field of each logging macro in `source`.
fn events(source: &str) -> Vec<(&'static str, Option<&str>)> {
    let mut events = Vec::new();
    for level in LEVELS {
        for (at, call) in source.match_indices(&format!("{level}!(")) {
            let line = source[..at].rsplit('\n').next().unwrap_or_default();
            if line.ends_with(|c: char| c.is_alphanumeric() || c == '_') || line.contains("// ") {
                continue;
            }
            let mut arguments = source[at + call.len()..].trim_start();
            if arguments.starts_with("target:") {
                arguments = arguments.split_once(',').unwrap().1.trim_start();
            }
            // A variable named `event` provides the field, but not a name that can be checked.
            if arguments.starts_with("event,") {
                continue;
            }
            let name = arguments.strip_prefix("event = \"");
            events.push((level, name.and_then(|rest| rest.split('"').next())));
        }
    }
    events
}

#[test]
fn a_macro_without_a_leading_event_field_is_detected() {
    let source = r#"
        tracing::warn!(%error, "event = \"a\"");
        info!(
            target: "roundsman",
            event = "b", "text"
        );
        compile_error!("c"); // debug!("d")
    "#;
    assert_eq!(events(source), [("warn", None), ("info", Some("b"))]);
}

#[test]
fn every_log_event_is_named_and_the_reference_is_accurate() {
    let mut files = Vec::new();
    collect(&root().join("crates"), &mut files).unwrap();
    let (mut unnamed, mut logged) = (Vec::new(), BTreeSet::new());
    for file in files {
        let path = file.strip_prefix(root()).unwrap().to_str().unwrap();
        if !path.contains("/src/") {
            continue;
        }
        let is_roundsman = !path.contains("/rebalanser");
        for (level, name) in events(&fs::read_to_string(&file).unwrap()) {
            match name {
                None => unnamed.push(format!("{level}! in {path}")),
                Some(name) if is_roundsman => drop(logged.insert(format!("`{name}` | {level}"))),
                Some(_) => {}
            }
        }
    }
    assert!(unnamed.is_empty(), "no `event` field: {unnamed:#?}");

    let page = fs::read_to_string(root().join("docs/reference/logs.md")).unwrap();
    let rows = page.lines().filter(|line| line.starts_with("| `"));
    let documented: BTreeSet<String> = rows
        .map(|row| {
            row[2..]
                .split(" | ")
                .take(2)
                .collect::<Vec<_>>()
                .join(" | ")
        })
        .collect();
    let unknown: Vec<_> = documented.difference(&logged).collect();
    assert!(unknown.is_empty(), "documented, not logged: {unknown:#?}");
    let missing: Vec<_> = logged
        .difference(&documented)
        .filter(|event| event.ends_with("warn") || event.ends_with("error"))
        .collect();
    assert!(missing.is_empty(), "not in logs.md: {missing:#?}");
}
