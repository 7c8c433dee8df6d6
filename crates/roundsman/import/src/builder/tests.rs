//! Tests of the passes that all importers share.

mod defaults;
mod pages;
mod routing;

use config::Config;
use serde_json::{Value, json};

use crate::tests::import_text;
use crate::{Imported, Source};

/// A TCP endpoint of Gatus with these further keys.
fn endpoint(name: &str, mut keys: Value) -> Value {
    keys["name"] = name.into();
    keys["url"] = "tcp://a:1".into();
    keys["conditions"] = json!(["[CONNECTED] == true"]);
    keys
}

fn imported(source: Source, input: &Value) -> Imported {
    let found = import_text(source, &input.to_string()).unwrap();
    assert_eq!(found.errors, [], "{}", found.config);
    found
}

/// The result as a node reads it if the variable `X` has this value.
#[track_caller]
fn parsed_with(found: &Imported, value: Option<&str>) -> Config {
    let env = |name: &str| value.filter(|_| name == "X").map(str::to_owned);
    let parsed = config::parse("config", &found.config, &env);
    parsed.unwrap_or_else(|errors| panic!("{errors:#?}\n{}", found.config))
}

fn pick<T: Clone>(rng: &mut base::Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize].clone()
}

/// The causes with their items, other than the general differences.
fn causes(found: &Imported) -> Vec<String> {
    let causes = found.causes.iter();
    let causes = causes.filter(|it| !it.text.starts_with(super::GENERAL));
    Vec::from_iter(causes.map(|it| format!("{} < {}", it.text, it.items.join(" | "))))
}

#[test]
fn warnings_that_differ_only_in_values_have_one_cause() {
    let monitor =
        |name: &str, kind: &str| json!({ "name": name, "type": kind, "url": "http://a/" });
    let mut monitors = json!([
        monitor("a", "radius"),
        monitor("b", "mqtt"),
        monitor("c", "http"),
        monitor("d", "http"),
        monitor("e", "http"),
    ]);
    (monitors[2]["x"], monitors[2]["y"]) = (json!(1), json!(1));
    (monitors[3]["x"], monitors[4]["timeout"]) = (json!(1), json!(90));
    let input =
        json!({ "monitor": monitors, "notification": [], "maintenance": [], "v": 1, "w": 1 });
    let found = imported(Source::Kuma, &input);
    let expected = [
        "each of these is skipped because its type (…) is not supported < a (radius) | b (mqtt)",
        "not imported: '…' < 'v' | 'w'",
        "'…' is not imported; set an equivalent by hand if you need it < c ('x'; 'y') | d ('x')",
        "e: the timeout is shortened from 90s to the interval < ",
    ];
    assert_eq!(causes(&found), expected);
    assert_eq!((found.counts.with_warnings, found.counts.left_out), (3, 2));
    found.assert_contains("#   a (radius), b (mqtt)\n");
    found.assert_contains("  # the timeout is shortened from 90s to the interval\n  - name: e\n");
}

#[test]
fn unsupported_conditions_have_one_cause() {
    let endpoints = ["[IP] == 192.0.2.1", "[BODY].a == [BODY].b"].map(|condition| {
        json!({ "name": "a", "url": "http://a/", "conditions": ["[STATUS] == 200", condition] })
    });
    let found = imported(Source::Gatus, &json!({ "endpoints": endpoints }));
    let expected = "the condition … is not supported; THE CHECK MAY PASS WHERE THE ORIGINAL FAILS \
        < a (`[IP] == 192.0.2.1`) | a 2 (`[BODY].a == [BODY].b`)";
    assert_eq!(causes(&found), [expected]);
}

/// The causes of an import of Kuma's `monitors`, which have these further keys.
fn causes_of_monitors(monitors: &[(&str, Value)]) -> Vec<String> {
    let monitors = monitors.iter().map(|(name, keys)| {
        let mut monitor = json!({ "name": name, "type": "http", "url": "http://a/" });
        for (key, value) in keys.as_object().unwrap() {
            monitor[key] = value.clone();
        }
        monitor
    });
    let monitors = Vec::from_iter(monitors);
    let input = json!({ "monitor": monitors, "notification": [], "maintenance": [] });
    causes(&imported(Source::Kuma, &input))
}

#[test]
fn a_marker_in_the_input_does_not_raise_the_harm_of_its_warning() {
    for marker in ["NO ALERT IS SENT", "ALERTS MAY BE LOST"] {
        let push = json!({ "type": "push", "interval": 60, "pushToken": "abc" });
        let found = causes_of_monitors(&[
            ("a", json!({ marker: 1 })),
            (marker, push),
            ("b", json!({ "type": "radius" })),
        ]);
        assert_eq!(found.len(), 3, "{found:#?}");
        assert!(found[0].starts_with("b is skipped"), "{found:#?}");
    }
}

#[test]
fn punctuation_in_a_value_does_not_split_a_cause() {
    let found = causes_of_monitors(&[
        ("a", json!({ "type": "radius" })),
        ("b", json!({ "type": "my (own) type" })),
        ("c", json!({ "x": 1 })),
        ("d", json!({ "it's": 1 })),
    ]);
    let expected = [
        "each of these is skipped because its type (…) is not supported \
         < a (radius) | b (my (own) type)",
        "'…' is not imported; set an equivalent by hand if you need it < c ('x') | d ('it's')",
    ];
    assert_eq!(found, expected);
}

#[test]
fn a_spreadsheet_ranks_lost_alerts_first_whatever_its_headers_say() {
    let text = "address,NO ALERT IS SENT,email\na.example,x,x@a.example\n";
    let found = causes(&import_text(Source::List, text).unwrap());
    assert_eq!(found.len(), 2, "{found:#?}");
    assert!(found[0].starts_with("the column 'email'"), "{found:#?}");
}
