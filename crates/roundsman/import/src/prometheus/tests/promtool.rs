//! Compares imported jobs and discovery with `promtool check service-discovery`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use discovery::relabel::Labels;
use model::Definition;
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value, json};
use url::Url;

use super::{address, imported_in};

const GROUPS: usize = 200;

/// A target's scheme, host, port and decoded path, then its parameters and its labels.
type Target = (String, Labels, Labels);

/// A linear congruential generator.
struct Random(u64);

impl Random {
    fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        choices[(self.0 >> 33) as usize % choices.len()]
    }
}

fn group(random: &mut Random) -> Value {
    let addresses = [
        "a:1",
        "a:2",
        "b",
        "b:443",
        "10.0.0.1:80",
        "[fd00::1]:9100",
        "[fd00::2]",
    ];
    let values = ["", "x", "y", "Xy-1", "a;b", "$1", "1.10", "ß é", "{ok}"];
    let mut labels = Map::new();
    for (name, choices) in [
        ("a", &values[..]),
        ("b", &values),
        ("__meta_tag_c", &values),
        ("__param_q", &["", "1 2", "a&b=c", "é*~"]),
        ("__metrics_path__", &["", "/", "/a", "b", "/a b#d%", "/é:@"]),
        ("__scheme__", &["", "http", "https"]),
        ("__address__", &["ignored:1"]),
        ("job", &["", "other"]),
        ("instance", &["", "same"]),
    ] {
        if random.pick(&["set", "unset"]) == "set" {
            labels.insert(name.to_owned(), random.pick(choices).into());
        }
    }
    json!({ "targets": [random.pick(&addresses), random.pick(&addresses)], "labels": labels })
}

/// Every action once, and random replacements whose results stay visible as labels.
fn rules(random: &mut Random) -> Vec<Value> {
    let fixed = json!([
        { "action": "drop", "source_labels": ["a", "b"], "regex": "x;y" },
        { "action": "Keep", "source_labels": ["a"], "regex": "[^y]*|Xy.*" },
        { "action": "dropequal", "source_labels": ["__param_q"], "target_label": "__scheme__" },
        { "action": "keepequal", "source_labels": ["missing"], "target_label": "absent" },
        { "action": "hashmod", "source_labels": ["__address__", "a"], "modulus": 7, "target_label": "shard" },
        { "action": "dropequal", "source_labels": ["a"], "target_label": "b" },
        { "action": "lowercase", "source_labels": ["a"], "target_label": "lower" },
        { "action": "uppercase", "source_labels": ["a", "b"], "target_label": "upper" },
        { "action": "labelmap", "regex": "__meta_tag_(.+)", "replacement": "tag_$1" },
        { "source_labels": ["a"], "regex": "(x)", "target_label": "named_$1", "replacement": "1" },
        { "source_labels": ["b"], "regex": "x", "target_label": "__param_fixed", "replacement": "own" },
        { "source_labels": ["b"], "regex": "y", "target_label": "__metrics_path__", "replacement": "/y" },
        { "source_labels": ["__address__", "b"], "regex": r"(\w+)(?::\d+)?;Xy-(\d)", "target_label": "__address__", "replacement": "$1:9$2" },
    ]);
    let mut rules = fixed.as_array().unwrap().clone();
    let sources = [
        "a",
        "b",
        "job",
        "__address__",
        "__scheme__",
        "__metrics_path__",
        "__param_fixed",
        "r0",
        "r1",
    ];
    let patterns = [
        "(.*)",
        "(.+);(.*)",
        "(?P<first>.)(.*?)",
        r"(\w*).*",
        "",
        "x|(.*y.*)",
        "(?i)(X.*)",
        "{ok}.*",
        r"([^:]+)(:\d+)?.*",
        "(a)?(.*)",
    ];
    let templates = [
        "$1", "${1}x", "$1x", "$2-$1", "$first.", "$$1", "$01", "${1", "${a b}", "$", "$0", "",
        "$9", "$1é",
    ];
    for index in 0..40 {
        let mut rule = json!({
            "source_labels": [random.pick(&sources), random.pick(&sources)],
            "separator": random.pick(&[";", "", "@"]),
            "regex": random.pick(&patterns),
            "target_label": format!("r{}", index % 30),
            "replacement": random.pick(&templates),
        });
        let key = random.pick(&["separator", "regex", "replacement", "", "", ""]);
        if rule.as_object_mut().unwrap().remove(key).is_some() && index % 4 == 0 {
            rule[key] = Value::Null;
        }
        rules.push(rule);
    }
    rules.push(json!({ "action": "labeldrop", "regex": "r2[0-2]" }));
    rules.push(json!({ "action": "labelkeep", "regex": "[^r].*|r.[^9]?" }));
    rules
}

/// The labels of the targets that Prometheus keeps, once it has read all `files`.
fn promtool_targets(promtool: &Path, config: &Path, files: usize) -> Vec<Labels> {
    // promtool prints what it has found when its timeout expires, even if that is not everything.
    for seconds in [1, 4, 16, 64] {
        let output = Command::new(promtool)
            .args([
                "check",
                "service-discovery",
                "--enable-feature=no-default-scrape-port",
            ])
            .arg(format!("--timeout={seconds}s"))
            .args([config, Path::new("job")])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let results: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
        let paths = results
            .iter()
            .map(|it| it["discoveredLabels"]["__meta_filepath"].as_str());
        if paths.collect::<BTreeSet<_>>().len() == files {
            let labels = results
                .iter()
                .map(|it| serde_json::from_value(it["labels"].clone()));
            let labels = labels.filter_map(Result::<Labels, _>::ok);
            return labels.filter(|labels| !labels.is_empty()).collect();
        }
    }
    panic!("promtool did not read all files");
}

fn target(url: &Url, path: &str, parameters: Labels, mut labels: Labels) -> Target {
    let own = ["job", "instance", "discovered_by"];
    labels.retain(|name, _| !name.starts_with("__") && !own.contains(&&**name));
    let path = path.strip_prefix('/').unwrap_or(path);
    let origin = url.origin().ascii_serialization();
    (format!("{origin}/{path}"), parameters, labels)
}

fn expected(labels: &Labels) -> Target {
    let url = format!("{}://{}", labels["__scheme__"], labels["__address__"]);
    let parameters = labels.iter();
    let parameters =
        parameters.filter_map(|(k, v)| Some((k.strip_prefix("__param_")?.to_owned(), v.clone())));
    let path = &labels["__metrics_path__"];
    target(
        &url.parse().unwrap(),
        path,
        parameters.collect(),
        labels.clone(),
    )
}

fn actual(definition: &Definition) -> Target {
    let url = config_reader::expand_env(&address(definition)).unwrap();
    let url: Url = url.parse().unwrap();
    let path = percent_decode_str(url.path()).decode_utf8().unwrap();
    let labels = definition.labels.iter();
    let labels: BTreeMap<_, _> = labels
        .map(|(k, v)| (k.to_string(), v.to_string()))
        .collect();
    target(
        &url,
        &path,
        url.query_pairs().into_owned().collect(),
        labels,
    )
}

#[track_caller]
fn assert_same(actual: &BTreeSet<Target>, expected: &BTreeSet<Target>, seed: u64) {
    let (extra, missing) = (
        actual.difference(expected).next(),
        expected.difference(actual).next(),
    );
    assert_eq!((extra, missing), (None, None), "seed {seed}");
}

#[tokio::test]
async fn discovery_and_static_targets_match_promtool() {
    let Some(promtool) = testkit::program("ROUNDSMAN_TEST_PROMTOOL", "promtool") else {
        return;
    };
    let seed = std::env::var("ROUNDSMAN_FIRST_SEED").map_or(5, |seed| seed.parse().unwrap());
    let mut random = Random(seed);
    let groups: Vec<Value> = (0..GROUPS).map(|_| group(&mut random)).collect();
    let mut job = json!({
        "job_name": "job", "scheme": random.pick(&["http", "https"]), "metrics_path": "/m n",
        "params": { "fixed": ["a b"] }, "relabel_configs": rules(&mut random),
        "file_sd_configs": [{ "files": ["lists/a.JSON", "lists/*.YML", "lists/[c-d]?.YAML"] }],
    });
    let names = [
        "lists/a.JSON",
        "lists/b.YML",
        "lists/c1.YAML",
        "lists/e1.YAML",
    ];
    let mut lists: Vec<String> = groups
        .chunks(GROUPS / 3 + 1)
        .map(|it| json!(it).to_string())
        .collect();
    lists.push(
        json!([{ "targets": ["unmatched:1"], "labels": { "a": "z", "__param_q": "z" } }])
            .to_string(),
    );
    let config = json!({ "scrape_configs": [job] }).to_string();
    let mut files: Vec<(&str, &str)> = names
        .into_iter()
        .zip(lists.iter().map(String::as_str))
        .collect();
    files.push(("prometheus.yml", &config));
    let folder = tempfile::tempdir().unwrap();
    let (imported, parsed) = imported_in(folder.path(), &files);
    assert!(imported.left_out.is_empty(), "{:?}", imported.left_out);

    let targets = promtool_targets(&promtool, &folder.path().join("prometheus.yml"), 3);
    let expected: BTreeSet<Target> = targets.iter().map(expected).collect();
    assert!(
        (GROUPS / 2..GROUPS * 2).contains(&expected.len()),
        "{}",
        expected.len()
    );

    let source = &parsed.discover.unwrap()[0];
    let listing = source.fetcher().poll(base::Time::ZERO, false).await.listing;
    let defined = source.define_all(&listing.unwrap(), &|_| None);
    assert_eq!(defined.errors, Vec::<String>::new());
    assert_same(
        &defined.targets.values().map(actual).collect(),
        &expected,
        seed,
    );

    job["file_sd_configs"] = Value::Null;
    job["static_configs"] = groups.into();
    let config = json!({ "scrape_configs": [job] }).to_string();
    let (_, parsed) = imported_in(folder.path(), &[("static.yml", &config)]);
    assert_same(
        &parsed.targets.iter().map(|it| actual(it)).collect(),
        &expected,
        seed,
    );
}
