//! Parses target lists in Prometheus' format: groups of addresses with labels.
//!
//! The parser is as strict as Prometheus, because accepting part of a list would remove targets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use config_reader::error::Errors;
use config_reader::yaml::{Container, Reader, SyntaxError};
use config_reader::{Decoder, Node, is_empty};
use serde::Deserialize;
use serde::de::{Deserializer, Error, SeqAccess, Visitor};

use crate::parts::ListedTarget;

/// Every target gets a copy of its group's labels. These limit the copies of one list.
const LABELS_MAX: usize = 4_000_000;
const LABEL_BYTES_MAX: usize = 128 << 20;
/// Strings in a JSON list, which bound the memory of a single group before it is counted.
const STRINGS_MAX: usize = 8_000_000;

/// A group in a JSON list.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Group {
    // Go's parser ignores the case of keys, so Go programs may not bother to rename their fields.
    #[serde(alias = "Targets")]
    targets: Option<Vec<String>>,
    #[serde(alias = "Labels")]
    labels: Option<BTreeMap<String, Option<String>>>,
}

/// The targets of a file, whose extension determines the format.
pub fn in_file(path: &Path) -> Result<BTreeSet<ListedTarget>, String> {
    let text =
        config_reader::source::read(path).map_err(|(at, message)| format!("{at}: {message}"))?;
    if path
        .extension()
        .is_some_and(|extension| extension.eq_ignore_ascii_case("json"))
    {
        return in_json(&text);
    }
    in_yaml(&text)
}

pub fn in_yaml(text: &str) -> Result<BTreeSet<ListedTarget>, String> {
    let mut decoder = Decoder::new(&|_| None);
    let found = read_yaml(text, &mut decoder);
    let errors = std::mem::take::<Errors>(&mut decoder.errors).into_sorted("");
    match (errors.first(), found) {
        (Some(error), _) => Err(format!(
            "{}:{}: {}",
            error.line, error.column, error.message
        )),
        (None, Err(SyntaxError { at, message })) => Err(format!("{at}: {message}")),
        (None, Ok(found)) => Ok(found),
    }
}

pub fn in_json(text: &str) -> Result<BTreeSet<ListedTarget>, String> {
    if text.trim().is_empty() {
        return Err(BLANK.to_owned());
    }
    // Go programs encode an empty list like this.
    if text.trim() == "null" {
        return Ok(BTreeSet::new());
    }
    if text.bytes().filter(|&b| b == b'"').count() / 2 > STRINGS_MAX {
        return Err(format!(
            "the list has more than {STRINGS_MAX} strings; split it"
        ));
    }

    let mut parser = serde_json::Deserializer::from_str(text);
    let found = parser.deserialize_seq(Groups::default());
    found
        .and_then(|found| parser.end().map(|()| found))
        .map_err(|error| {
            // serde quotes a misplaced string, which may be a URL with credentials.
            let error = error.to_string();
            let error = match (error.split_once('"'), error.rsplit_once('"')) {
                (Some((before, _)), Some((_, after))) => format!("{}{after}", before.trim_end()),
                _ => error,
            };
            error.chars().take(300).collect()
        })
}

const BLANK: &str = "the list is empty; use [] for a list without targets";

fn read_yaml(text: &str, decoder: &mut Decoder<'_>) -> Result<BTreeSet<ListedTarget>, SyntaxError> {
    let blank = || SyntaxError::new(config_reader::Position::START, BLANK);
    let mut reader = Reader::open(text)?.ok_or_else(blank)?;
    reader.allow_all();

    // An anchor or a tag on the list itself is harmless.
    let (container, at) = reader.enter(&mut Errors::default())?;
    match container {
        Container::List => {}
        Container::Other if is_empty(&reader.node(&mut decoder.errors)?) => return Err(blank()),
        Container::Map | Container::Other => {
            let message =
                "the file must be a list of groups, such as [{ targets: [a] }]".to_owned();
            return Err(SyntaxError { at, message });
        }
    }

    let mut groups = Groups::default();
    while !reader.ends()? {
        let node = reader.node(&mut decoder.errors)?;
        let at = node.at;
        if let Some((targets, labels)) = group(decoder, node) {
            groups
                .add(targets, &labels)
                .map_err(|message| SyntaxError { at, message })?;
        }
    }
    reader.close()?;
    Ok(groups.found)
}

fn group(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
) -> Option<(Vec<String>, BTreeMap<String, String>)> {
    let mut fields = decoder.fields("a group of targets", node)?;
    let targets = fields.take("targets").filter(|node| !is_empty(node));
    let labels = fields.take("labels").filter(|node| !is_empty(node));
    fields.finish(decoder, &[]);

    let targets = targets.and_then(|node| decoder.list("targets", node));
    let targets = targets.unwrap_or_default();
    let addresses = targets
        .iter()
        .filter_map(|node| decoder.written("targets", node));
    let addresses = addresses.map(str::to_owned).collect();

    let labels = labels.and_then(|node| decoder.pairs("'labels'", node));
    let mut kept = BTreeMap::new();
    for (key, node) in labels.unwrap_or_default() {
        let value = if is_empty(&node) {
            String::new()
        } else {
            decoder.written(&key.text, &node)?.to_owned()
        };
        kept.insert(key.text.into_owned(), value);
    }
    Some((addresses, kept))
}

/// The groups read so far. Identical targets are merged.
#[derive(Default)]
pub(crate) struct Groups {
    pub(crate) found: BTreeSet<ListedTarget>,
    targets: usize,
    labels: usize,
    label_bytes: usize,
}

impl Groups {
    pub(crate) fn add(
        &mut self,
        targets: Vec<String>,
        labels: &BTreeMap<String, String>,
    ) -> Result<(), String> {
        let bytes: usize = labels
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum();
        for (total, each, limit, what) in [
            (
                &mut self.targets,
                1,
                config_reader::source::TARGETS_MAX,
                "targets",
            ),
            (
                &mut self.labels,
                labels.len(),
                LABELS_MAX,
                "labels on all its targets",
            ),
            (
                &mut self.label_bytes,
                bytes,
                LABEL_BYTES_MAX,
                "bytes of labels on all its targets",
            ),
        ] {
            *total = total.saturating_add(targets.len().saturating_mul(each));
            if *total > limit {
                return Err(format!("the list has more than {limit} {what}; split it"));
            }
        }

        self.found
            .extend(targets.into_iter().map(|address| ListedTarget {
                address,
                labels: labels.clone(),
            }));
        Ok(())
    }
}

impl<'de> Visitor<'de> for Groups {
    type Value = BTreeSet<ListedTarget>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut groups: A) -> Result<Self::Value, A::Error> {
        while let Some(Group { targets, labels }) = groups.next_element()? {
            let labels = labels.into_iter().flatten();
            let labels = labels.map(|(name, value)| (name, value.unwrap_or_default()));
            self.add(targets.unwrap_or_default(), &labels.collect())
                .map_err(A::Error::custom)?;
        }
        Ok(self.found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str, text: &str) -> Result<Vec<String>, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        let show = |found: ListedTarget| {
            let labels = found.labels.iter().map(|(k, v)| format!(" {k}={v}"));
            format!("{}{}", found.address, labels.collect::<String>())
        };
        Ok(in_file(&path)?.into_iter().map(show).collect())
    }

    #[test]
    fn json_and_yaml_yield_the_same_targets() {
        let json = r#"[{"targets": ["a:1", "b"], "labels": {"n": "07"}}, {"targets": null}]"#;
        let yaml = "# all\n- targets: [a:1, b]\n  labels: { n: 07 }\n- labels:\n";
        let expected = Ok(vec!["a:1 n=07".to_owned(), "b n=07".to_owned()]);
        assert_eq!(read("a.json", json), expected);
        assert_eq!(read("a.json", &format!("\u{feff}{json}\r\n")), expected);
        assert_eq!(read("a.yml", yaml), expected);
        assert_eq!(read("a.yaml", json), expected);
        assert_eq!(read("a.YML", yaml), expected);
        assert_eq!(read("a.JSON", &json.replace("\"t", "\"T")), expected);
        assert_eq!(read("a.json", "null\n"), Ok(vec![]));
        assert_eq!(read("a.json", "[]"), Ok(vec![]));
        assert_eq!(read("a.yml", "[]\n"), Ok(vec![]));
    }

    #[test]
    fn any_error_rejects_the_whole_list() {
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
