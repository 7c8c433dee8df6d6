use std::path::PathBuf;

use base::{Rng, Wall};
use config::Config;
use model::Definition;
use serde_json::{Value, json};
use testkit::fixtures::TempFile;

use super::{endpoint, imported, parsed_with, pick};
use crate::builder::{Builder, Entry, Keys, Node};
use crate::{Source, build};

/// The static targets, and those that each source defines for a list that also sets schedules.
fn definitions(config: &Config) -> Vec<Definition> {
    let list = "[{ targets: ['a:1'] }, { targets: ['b:1'], labels: { __scrape_interval__: 1s } }, \
        { targets: ['c:1'], labels: { __scrape_interval__: 1h } }]";
    let list = discovery::groups::in_yaml(list).unwrap();
    let sources = config.discover.iter().flat_map(|it| it.iter());
    let discovered = sources.flat_map(|it| it.define(&list, &|_| None).0.into_values());
    let listed = config.targets.iter().map(|it| Definition::clone(it));
    listed.chain(discovered).collect()
}

/// Compares the results with and without the pass. Returns whether the pass changed the text.
fn assert_same_targets(build: &dyn Fn() -> Builder) -> bool {
    let mut plain = build();
    plain.resolve();
    let texts = [plain.write(String::new()).config, build().finish().config];
    let both = texts.join("\n---\n");
    let [before, after] = texts.each_ref().map(|text| {
        let env = |name: &str| (name == "X").then(|| "1s".to_owned());
        let files = [("config".to_owned(), text.clone())];
        let parsed = config::PartialConfig::parse(&files, &env, &|_| false);
        parsed
            .unwrap_or_else(|errors| panic!("{errors:?}\n{both}"))
            .config
    });
    assert!(definitions(&before) == definitions(&after), "{both}");
    let [before, after] = [before, after].map(|it| it.warnings(Wall(0)).len());
    assert!(after <= before, "{both}");
    texts[0] != texts[1]
}

/// Each key is missing, or has one of a few values that depend on `bias`.
fn schedule(rng: &mut Rng, bias: usize, keys: &mut Keys) {
    for (key, values) in [
        ("interval", ["1s", "10s", "30s", "5m"]),
        ("timeout", ["1s", "500ms", "2s", "20s"]),
        ("fall", ["1", "2", "3", "4"]),
        ("rise", ["4", "3", "2", "1"]),
    ] {
        match rng.below(10) {
            0..3 => {}
            3 if key == "interval" && rng.chance(30) => keys.put(key, Node::text("${X:-1s}")),
            3..5 => keys.put(key, Node::plain(pick(rng, &values))),
            _ => keys.put(key, Node::plain(values[bias])),
        }
    }
}

fn generated(seed: u64) -> Builder {
    let (mut rng, mut builder) = (Rng::new(seed), Builder::with_variables());
    let mut defaults = Keys::default();
    if rng.chance(50) {
        defaults.put("interval", Node::plain("1m"));
        defaults.put_plain("timeout", pick(&mut rng, &[None, Some("1s"), Some("48s")]));
        defaults.put("fall", Node::plain(1));
    }
    builder.section("defaults", defaults.map());
    let bias = rng.below(4) as usize;
    for _ in 0..2 + rng.below(6) {
        let (mut entry, kind) = (Entry::named("a"), rng.below(8));
        match kind {
            0 => {
                entry.name = format!("source{}", builder.discover.len());
                let files = Node::single("files", Node::text("a.json"));
                entry.keys.put("file_sd", files);
                entry.keys.put("probe", Node::text("tcp"));
            }
            1 => entry.keys.put("push", Node::plain("1h")),
            _ => entry.keys.put("tcp", Node::text("a:1")),
        }
        schedule(&mut rng, bias, &mut entry.keys);
        match kind {
            0 => builder.discover.push(entry),
            _ => builder.targets.push(entry),
        }
    }
    builder
}

#[test]
fn sharing_defaults_changes_no_generated_target() {
    let changed = (0..300).filter(|&seed| assert_same_targets(&|| generated(seed)));
    assert!(changed.count() > 150);
}

#[test]
fn a_value_that_most_targets_share_is_written_once() {
    let every = |name: &str, interval: Value| endpoint(name, json!({ "interval": interval }));
    let endpoints = [
        every("a", json!("30s")),
        every("b", json!("30s")),
        every("c", Value::Null),
    ];
    let found = imported(Source::Gatus, &json!({ "endpoints": endpoints }));
    found.assert_contains("defaults: { interval: 30s, timeout: 10s, fall: 1, rise: 1 }");
    assert_eq!(found.config.matches("30s").count(), 1, "{}", found.config);
    assert_eq!(parsed_with(&found, None).targets[2].interval.as_secs(), 60);
}

#[test]
fn a_default_timeout_fits_the_default_interval() {
    let monitor =
        |interval: u32| json!({ "url": "http://a/", "interval": interval, "timeout": 48 });
    let file = TempFile::new(json!([monitor(100), monitor(200)]).to_string());
    let files = [PathBuf::from(file.path())];
    assert_same_targets(&|| build(Source::Kuma, &files, crate::Options::default()).unwrap());
}
