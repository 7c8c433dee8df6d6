//! Lists of targets in Prometheus' format: groups of addresses with their labels.
//!
//! As strict as Prometheus, because a list that is read half takes targets away. Does not know what
//! is done with a target.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Deserialize;

use super::Found;
use super::fault::Faults;
use super::take::{Reading, is_empty};
use super::yaml::{Broken, Node, Reader};

/// A group as JSON has it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Group {
    targets: Option<Vec<String>>,
    labels: Option<BTreeMap<String, String>>,
}

/// The targets of a file; its ending says the format.
pub(crate) fn in_file(path: &Path) -> Result<BTreeSet<Found>, String> {
    let text = super::read(path).map_err(|(at, message)| format!("{at}: {message}"))?;
    if path.extension().is_some_and(|ending| ending == "json") {
        return in_json(&text);
    }
    let mut reading = Reading::new(&|_| None);
    let found = in_yaml(&text, &mut reading);
    let faults = std::mem::take::<Faults>(&mut reading.faults).into_sorted("");
    match (faults.first(), found) {
        (Some(fault), _) => Err(format!(
            "{}:{}: {}",
            fault.line, fault.column, fault.message
        )),
        (None, Err(Broken { at, message })) => Err(format!("{at}: {message}")),
        (None, Ok(found)) => Ok(found),
    }
}

/// The targets of a JSON text.
pub(crate) fn in_json(text: &str) -> Result<BTreeSet<Found>, String> {
    let text = text.trim_start_matches('\u{feff}');
    if text.trim().is_empty() {
        return Err(BLANK.to_owned());
    }
    let groups: Vec<Group> = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let groups = groups.into_iter();
    let groups = groups.map(|g| (g.targets.unwrap_or_default(), g.labels.unwrap_or_default()));
    Ok(found(groups))
}

const BLANK: &str = "it is empty; a list without targets is []";

fn in_yaml(text: &str, reading: &mut Reading<'_>) -> Result<BTreeSet<Found>, Broken> {
    let blank = || Broken {
        at: super::Position::START,
        message: BLANK.to_owned(),
    };
    let mut reader = Reader::open(text)?.ok_or_else(blank)?;
    reader.allow_all();
    let node = reader.node(&mut reading.faults)?;
    reader.close()?;
    if is_empty(&node) {
        return Err(blank());
    }
    let groups = reading.list("the file", node).unwrap_or_default();
    let groups = groups.into_iter().filter_map(|node| group(reading, node));
    Ok(found(groups))
}

fn group(
    reading: &mut Reading<'_>,
    node: Node<'_>,
) -> Option<(Vec<String>, BTreeMap<String, String>)> {
    let mut fields = reading.fields("a group of targets", node)?;
    let targets = fields.take("targets").filter(|node| !is_empty(node));
    let labels = fields.take("labels").filter(|node| !is_empty(node));
    fields.finish(reading, &[]);
    let targets = targets.and_then(|node| reading.list("targets", node));
    let targets = targets.unwrap_or_default();
    let addresses = targets
        .iter()
        .filter_map(|node| reading.written("targets", node));
    let addresses = addresses.map(str::to_owned).collect();
    let labels = labels.and_then(|node| reading.pairs("'labels'", node));
    let mut kept = BTreeMap::new();
    for (key, node) in labels.unwrap_or_default() {
        let value = match is_empty(&node) {
            true => String::new(),
            false => reading.written(&key.text, &node)?.to_owned(),
        };
        kept.insert(key.text.into_owned(), value);
    }
    Some((addresses, kept))
}

/// The same target in two groups is one.
fn found(groups: impl Iterator<Item = (Vec<String>, BTreeMap<String, String>)>) -> BTreeSet<Found> {
    let each = |(targets, labels): (Vec<String>, BTreeMap<String, String>)| {
        let found = move |address| Found {
            address,
            labels: labels.clone(),
        };
        targets.into_iter().map(found)
    };
    groups.flat_map(each).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str, text: &str) -> Result<Vec<String>, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        let show = |found: Found| {
            let labels = found.labels.iter().map(|(k, v)| format!(" {k}={v}"));
            format!("{}{}", found.address, labels.collect::<String>())
        };
        Ok(in_file(&path)?.into_iter().map(show).collect())
    }

    #[test]
    fn both_formats_say_the_same() {
        let json = r#"[{"targets": ["a:1", "b"], "labels": {"n": "07"}}, {"targets": null}]"#;
        let yaml = "# all\n- targets: [a:1, b]\n  labels: { n: 07 }\n- labels:\n";
        let expected = Ok(vec!["a:1 n=07".to_owned(), "b n=07".to_owned()]);
        assert_eq!(read("a.json", json), expected);
        assert_eq!(read("a.json", &format!("\u{feff}{json}\r\n")), expected);
        assert_eq!(read("a.yml", yaml), expected);
        assert_eq!(read("a.yaml", json), expected);
        assert_eq!(read("a.json", "[]"), Ok(vec![]));
        assert_eq!(read("a.yml", "[]\n"), Ok(vec![]));
    }

    #[test]
    fn what_is_not_wholly_right_is_no_list() {
        for (name, text) in [
            ("a.json", ""),
            ("a.yml", ""),
            ("a.yml", "# later\n"),
            ("a.json", "[{\"targets\": [\"a\"]}"),
            ("a.json", r#"[{"targets": ["a"], "labels": {"n": 7}}]"#),
            ("a.json", r#"[{"target": ["a"]}]"#),
            ("a.json", "[null]"),
            ("a.yml", "- target: [a]\n"),
            ("a.yml", "targets: [a]\n"),
            ("a.yml", "- targets: a\n"),
        ] {
            let error = read(name, text).unwrap_err();
            assert!(!error.is_empty(), "{text}");
        }
    }
}
