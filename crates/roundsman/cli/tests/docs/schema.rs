//! Compares `roundsman schema` with the config parser, in both directions.
//!
//! The test builds a minimal config for every place in the schema. There, the error for an unknown
//! key lists the keys of the parser, and sample values show which types it accepts.

use std::collections::{BTreeSet, HashSet};
use std::fs;
use std::process::Command;
use std::sync::LazyLock;

use jsonschema::Validator;
use serde_json::{Value, json};

use super::{blocks, pages, root};

static SCHEMA: LazyLock<Value> = LazyLock::new(|| {
    let output = Command::new(testkit::roundsman!()).arg("schema").output();
    serde_json::from_slice(&output.expect("the binary runs").stdout).expect("JSON")
});
static VALIDATOR: LazyLock<Validator> =
    LazyLock::new(|| jsonschema::draft7::new(&SCHEMA).expect("a valid schema"));

/// Parts of the parser's errors for values that the schema must reject too.
const TYPE_ERRORS: [&str; 7] = [
    "must be a single value",
    "must be a mapping",
    "must be a list",
    "must be true or false",
    "must be an integer from",
    "has no unit",
    "unknown key",
];

fn errors(config: &Value) -> BTreeSet<String> {
    let errors = config::parse_without_secrets("c", &config.to_string()).err();
    errors
        .into_iter()
        .flatten()
        .map(|error| error.message.into())
        .collect()
}

fn alternatives(schema: &'static Value) -> Vec<&'static Value> {
    if let Some(reference) = schema["$ref"].as_str() {
        return alternatives(SCHEMA.pointer(&reference[1..]).expect("a definition"));
    }
    match schema["anyOf"].as_array().or(schema["allOf"].as_array()) {
        Some(all) => all.iter().flat_map(alternatives).collect(),
        None => vec![schema],
    }
}

fn names(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
}

fn exclusive_keys(mapping: &Value) -> Vec<&str> {
    let all = mapping["oneOf"].as_array().into_iter().flatten();
    all.flat_map(|it| names(&it["required"])).collect()
}

/// The smallest value that `schema` accepts. A variable stands in for any scalar.
fn minimal(schema: &'static Value) -> Value {
    let mut all = alternatives(schema).into_iter();
    let is_skipped = |it: &&Value| it["type"] == "null" || it["enum"].is_array();
    let first = all.find(|it| !is_skipped(it)).expect("another alternative");
    match first["type"].as_str() {
        Some("object") => minimal_mapping(first, None),
        Some("array") => json!([minimal(&first["items"])]),
        _ => json!("${X}"),
    }
}

fn minimal_mapping(mapping: &'static Value, with: Option<&str>) -> Value {
    let exclusive = exclusive_keys(mapping);
    let has_one = with.is_some_and(|key| exclusive.contains(&key));
    let one = exclusive.last().copied().filter(|_| !has_one);
    // A discovery source needs either of two keys.
    let probe = mapping["properties"].get("probe").map(|_| "probe");
    let keys = names(&mapping["required"])
        .chain(one)
        .chain(probe)
        .chain(with);
    let entry = |key: &str| (key.to_owned(), minimal(&mapping["properties"][key]));
    Value::Object(keys.map(entry).collect())
}

fn with(config: &Value, at: &str, value: Value) -> Value {
    let mut config = config.clone();
    *config.pointer_mut(at).expect("an existing place") = value;
    config
}

/// The names in the first error that has a list after `head`.
fn listed(errors: &BTreeSet<String>, head: &str) -> Vec<String> {
    let list = errors.iter().find_map(|it| Some(it.split_once(head)?.1));
    let list = list.unwrap_or_default().replace(" or ", ", ");
    let names = list
        .split(", ")
        .filter(|it| !it.is_empty() && !it.starts_with("not "));
    names.map(str::to_owned).collect()
}

#[derive(Default)]
struct Comparison {
    sampled: HashSet<*const Value>,
    differences: BTreeSet<String>,
}

impl Comparison {
    fn differ(&mut self, at: &str, what: String) {
        self.differences.insert(format!("{at}: {what}"));
    }

    /// Compares the place `at` of `config`, which `schema` describes, and everything below it.
    fn visit(&mut self, schema: &'static Value, config: &Value, at: &str) {
        // Relabeling rules follow Prometheus, which converts the types of values.
        if !at.contains("/relabel_configs/0/") && self.sampled.insert(schema) {
            self.compare_values(schema, config, at);
        }
        for schema in alternatives(schema) {
            if let Some(properties) = schema["properties"].as_object() {
                self.compare_keys(schema, config, at);
                for (key, inner) in properties {
                    let config = with(config, at, minimal_mapping(schema, Some(key)));
                    if errors(&config)
                        .iter()
                        .any(|it| it.starts_with("unknown key"))
                    {
                        self.differ(at, format!("the parser has no key '{key}'"));
                    }
                    self.visit(inner, &config, &format!("{at}/{key}"));
                }
            } else if let Some(inner) = schema.get("items") {
                let config = with(config, at, json!([minimal(inner)]));
                self.visit(inner, &config, &format!("{at}/0"));
            } else if let Some(inner) = schema.get("additionalProperties") {
                let config = with(config, at, json!({ "k": minimal(inner) }));
                self.visit(inner, &config, &format!("{at}/k"));
            }
        }
    }

    /// Checks that the schema has every key that the parser has.
    fn compare_keys(&mut self, schema: &'static Value, config: &Value, at: &str) {
        let is_probe = |at: &str| matches!(at, "/discover/0/probe" | "/discover/0/probes/k");
        if is_probe(at) {
            // The keys are the kinds of probe, which `compare_values` tries as names.
            return;
        }
        let errors_with = |key: &str| {
            let mut mapping = minimal_mapping(schema, None);
            mapping[key] = json!("${X}");
            errors(&with(config, at, mapping))
        };
        let mut keys = listed(&errors_with("zzzzzzzz"), "valid keys: ");
        if keys.is_empty() {
            self.differ(at, "the parser does not list its keys".to_owned());
        }
        let without_kind = errors(&with(config, at, json!({})));
        keys.extend(listed(&without_kind, "a sink needs exactly one of "));
        if at
            .rsplit_once('/')
            .is_some_and(|(parent, _)| is_probe(parent))
        {
            // Discovery builds the address from keys that the probe's parser never sees.
            keys.retain(|key| key != "url" && key != "address");
            keys.retain(|key| key != "name" || !at.ends_with("/domain"));
            let is_known = |key: &&str| {
                !errors_with(key)
                    .iter()
                    .any(|it| it.starts_with("unknown key"))
            };
            keys.extend(
                ["port", "scheme", "path"]
                    .into_iter()
                    .filter(is_known)
                    .map(String::from),
            );
        }
        for key in keys
            .iter()
            .filter(|key| schema["properties"].get(key).is_none())
        {
            self.differ(at, format!("the schema has no key '{key}'"));
        }
    }

    /// Checks that the schema accepts the same types, ranges and names as the parser.
    fn compare_values(&mut self, schema: &'static Value, config: &Value, at: &str) {
        let mut samples = vec![
            json!("${X}"),
            json!("bogus"),
            json!("90s"),
            json!(true),
            json!(2),
        ];
        samples.extend([json!(["${X}"]), json!({ "zzzzzzzz": "${X}" })]);
        let bogus = errors(&with(config, at, json!("bogus")));
        let mut choices = listed(&bogus, "' must be ");
        choices.retain(|_| bogus.iter().any(|it| it.ends_with(", not 'bogus'")));
        let is_enumerated = !choices.is_empty() && choices.iter().all(|it| !it.contains(' '));
        samples.extend(
            choices
                .into_iter()
                .filter(|_| is_enumerated)
                .map(Value::from),
        );
        if at == "/discover/0/probe" {
            samples.extend(probes::Probe::kinds().map(Value::from));
        }
        for schema in alternatives(schema) {
            samples.extend(
                schema["enum"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .filter(|it| it.is_string())
                    .cloned(),
            );
            let bounds = ["minimum", "maximum"].map(|key| schema[key].as_i64());
            let near = bounds.into_iter().flatten().flat_map(|n| n - 1..=n + 1);
            samples.extend(near.map(Value::from));
        }
        for sample in samples {
            let config = with(config, at, sample.clone());
            let (errors, is_valid) = (errors(&config), VALIDATOR.is_valid(&config));
            let is_type_error = |error: &&String| {
                TYPE_ERRORS.iter().any(|part| error.contains(part))
                    || is_enumerated && error.contains("' must be ")
            };
            if errors.is_empty() && !is_valid {
                self.differ(at, format!("only the parser accepts {sample}"));
            } else if let Some(error) = errors.iter().find(is_type_error).filter(|_| is_valid) {
                self.differ(at, format!("only the schema accepts {sample}: {error}"));
            }
        }
    }
}

#[test]
fn schema_and_parser_agree_on_keys_and_values() {
    let mut comparison = Comparison::default();
    comparison.visit(&SCHEMA, &json!({}), "");
    assert!(comparison.sampled.len() > 300);
    let differences = Vec::from_iter(comparison.differences).join("\n");
    assert!(differences.is_empty(), "update schema.yaml:\n{differences}");
}

#[test]
fn documented_and_example_configs_match_the_schema() {
    let directory = tempfile::tempdir().unwrap();
    let examples = fs::read_dir(root().join("examples")).unwrap();
    let mut paths = Vec::from_iter(examples.map(|entry| entry.unwrap().path()));
    paths.retain(|path| path.extension().is_some_and(|it| it == "yaml"));
    for (page, text) in pages() {
        for block in blocks(&page, &text)
            .iter()
            .filter(|it| it.language == "yaml")
        {
            let path = directory.path().join(&block.at);
            fs::write(&path, &block.text).unwrap();
            paths.push(path);
        }
    }
    assert!(paths.len() > 20);
    for path in paths {
        config::load_without_secrets(&path).unwrap();
        let config = config_reader::source::tree(&path).unwrap();
        let errors = Vec::from_iter(VALIDATOR.iter_errors(&config).map(|it| it.to_string()));
        assert!(errors.is_empty(), "{}: {errors:#?}", path.display());
    }
}

/// `documented_configs_are_valid` validates these examples.
#[test]
fn every_probe_and_sink_has_an_example() {
    let directory = tempfile::tempdir().unwrap();
    for (page, list, definition) in [
        ("docs/reference/probes.md", "targets", "target"),
        ("docs/reference/sinks.md", "alerts", "sink"),
    ] {
        let mut missing = exclusive_keys(&SCHEMA["definitions"][definition]);
        assert!(missing.len() > 10);
        let all = blocks(page, &super::page(page));
        for block in all.iter().filter(|it| it.language == "yaml") {
            let path = directory.path().join(&block.at);
            fs::write(&path, &block.text).unwrap();
            let config = config_reader::source::tree(&path).unwrap();
            for item in config[list].as_array().into_iter().flatten() {
                missing.retain(|kind| item.get(kind).is_none());
            }
        }
        assert!(missing.is_empty(), "{page} has no example of {missing:?}");
    }
}

/// Removes the descriptions, which Helm does not use.
fn strip(schema: &mut Value) {
    if let Some(keys) = schema.as_object_mut() {
        keys.retain(|key, value| key != "description" || !value.is_string());
        keys.values_mut().for_each(strip);
    }
    schema.as_array_mut().into_iter().flatten().for_each(strip);
}

/// The chart's `definitions` are generated, with one line each. `ROUNDSMAN_UPDATE=1` rewrites them.
#[test]
fn the_helm_chart_has_the_config_schema() {
    let path = root().join("packaging/helm/roundsman/values.schema.json");
    let actual = fs::read_to_string(&path).expect("a file");
    let mut config = SCHEMA.clone();
    strip(&mut config);
    let keys = config.as_object_mut().expect("an object");
    keys.remove("$schema");
    let mut definitions = keys.remove("definitions").expect("definitions");
    definitions["helm_config"] = config;
    let definitions = definitions.as_object().expect("an object").iter();
    let lines = Vec::from_iter(definitions.map(|(name, it)| format!("    \"{name}\": {it}")));
    let (values, _) = actual.split_once("  \"definitions\"").expect("definitions");
    let expected = format!(
        "{values}  \"definitions\": {{\n{}\n  }}\n}}\n",
        lines.join(",\n")
    );
    if std::env::var_os("ROUNDSMAN_UPDATE").is_some() {
        return fs::write(&path, expected).expect("a writable file");
    }
    assert!(
        actual == expected,
        "{} is outdated; run this test with ROUNDSMAN_UPDATE=1",
        path.display()
    );
}
