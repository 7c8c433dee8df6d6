//! Compares imported rules with a model of how Gatus evaluates a condition on a body.
//!
//! The model shares no code with the importer.

use probes::Probe;
use serde_json::{Value, json};

use super::imported;

/// A JSON value as Go prints it.
fn printed(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => match number.as_f64().unwrap() {
            large if large >= 1e6 => format!("{large:e}").replace('e', "e+0"),
            small => small.to_string(),
        },
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(printed)).join(" ")),
        other => other.to_string(),
    }
}

/// The text and the length of the value at `path`.
fn lookup(path: &str, body: &str) -> Option<(String, usize)> {
    let root: Value = serde_json::from_str(body).ok()?;
    let mut value = &root;
    for step in path.split(['.', '[']).filter(|step| !step.is_empty()) {
        value = match step.strip_suffix(']') {
            Some(index) => value.get(index.parse::<usize>().unwrap())?,
            None if value.is_object() => value.get(step)?,
            None => break,
        };
    }
    let text = printed(value);
    let length = value.as_array().map_or(text.len(), Vec::len);
    (!value.is_null()).then_some((text, length))
}

fn resolve(side: &str, body: &str) -> String {
    let (function, path) = side.trim_end_matches(')').split_once("[BODY]").unwrap();
    let is_array = body.starts_with('[') && body.ends_with(']');
    match (function, path, lookup(path, body)) {
        ("", "", _) => body.trim().to_owned(),
        ("has(", "", _) => (!body.trim().is_empty()).to_string(),
        ("len(", "", found) => found
            .filter(|_| is_array)
            .map_or(body.len(), |it| it.1)
            .to_string(),
        ("has(", _, found) => found.is_some().to_string(),
        (_, _, None) => format!("{side} (INVALID)"),
        ("len(", _, Some((_, length))) => length.to_string(),
        (_, _, Some((text, _))) => text,
    }
}

fn glob(pattern: &[char], text: &[char]) -> bool {
    match pattern {
        [] => text.is_empty(),
        ['*', rest @ ..] => (0..=text.len()).any(|at| glob(rest, &text[at..])),
        _ if text.is_empty() => false,
        ['[', low, '-', high, ']', rest @ ..] => {
            (low..=high).contains(&&text[0]) && glob(rest, &text[1..])
        }
        [one, rest @ ..] => (*one == '?' || *one == text[0]) && glob(rest, &text[1..]),
    }
}

fn gatus_passes(left: &str, operator: &str, right: &str, body: &str) -> bool {
    let left = resolve(left, body);
    let chars = |text: &str| Vec::from_iter(text.chars().filter(|c| *c != '/'));
    let is_equal = match right.trim_end_matches(')').split_once('(') {
        Some(("pat", pattern)) => glob(&chars(pattern), &chars(&left)),
        Some((_, options)) => options.split(',').any(|option| option.trim() == left),
        None => left == right,
    };
    let [a, b] = [&*left, right].map(|text| text.parse::<f64>().unwrap_or(0.0).trunc());
    match operator {
        "==" => is_equal,
        "!=" => !is_equal,
        "<" => a < b,
        "<=" => a <= b,
        ">" => a > b,
        _ => a >= b,
    }
}

const VALUES: &str = r#"null true false 0 1 1.0 2 2.5 3 -0.5 -1 -2.5 1000000 "" "up" "UP" "upper" "null"
    "true" "2" "2.0" "1.0" "a.b" "axb" "a/b" "it's" "\"up\"" "v1" [] [1] [1,2] [1,2,3] {}"#;
const LITERALS: [&str; 24] = [
    "up",
    "\"up\"",
    "\"\"",
    "true",
    "null",
    "2",
    "2.5",
    "1.0",
    "1000000",
    "a.b",
    "it's",
    "[]",
    "{}",
    "any(up, UP)",
    "any(1, 2)",
    "any(true, up)",
    "pat(up*)",
    "pat(*p)",
    "pat(*u*)",
    "pat(a?b)",
    "pat(a/*)",
    "pat(v[0-9])",
    "pat(* up*)",
    "pat(*)",
];

fn conditions(subject: &str) -> Vec<(String, &'static str, &'static str)> {
    let mut all = Vec::new();
    for operator in ["==", "!="] {
        all.extend(LITERALS.map(|it| (subject.to_owned(), operator, it)));
        all.extend(["true", "false"].map(|it| (format!("has({subject})"), operator, it)));
        all.extend(["0", "2"].map(|it| (format!("len({subject})"), operator, it)));
    }
    for operator in ["<", "<=", ">", ">="] {
        all.extend(["-1", "0", "2", "2.5"].map(|it| (subject.to_owned(), operator, it)));
        all.extend(["0", "1", "2", "40"].map(|it| (format!("len({subject})"), operator, it)));
    }
    all
}

/// The differences that the comment at the top of an imported config describes.
fn is_documented(left: &str, right: &str, value: &str) -> bool {
    let is_nested = value.starts_with(['[', '{']);
    let is_plain_len = value.starts_with(['[', '"']) || value == "null";
    match (left.starts_with("len("), right.starts_with("pat(")) {
        (true, _) => !is_plain_len && left != "len([BODY])",
        (_, true) => is_nested && left != "[BODY]" || value.contains('/') && !right.contains('/'),
        _ => false,
    }
}

#[test]
fn an_imported_condition_has_the_same_verdict_unless_a_warning_describes_the_difference() {
    let (mut compared, mut exact) = (0, 0);
    for (subject, shape) in [
        ("[BODY]", "_"),
        ("[BODY].a", r#"{"a":_,"z":1}"#),
        ("[BODY][0].b-c[1]", r#"[{"b-c":[0,_]}]"#),
    ] {
        let values = VALUES.split_whitespace();
        let mut cases = Vec::from_iter(values.map(|it| (it.to_owned(), shape.replace('_', it))));
        let long = format!("[{}1]", "1,".repeat(40));
        let others = [
            "",
            " ",
            "{}",
            "<html>",
            "up",
            " up\n",
            "x up",
            "a/b",
            "v1",
            &"x".repeat(41),
        ];
        let arrays = ["[]\n", "[ ]", "[1]\n", &long];
        let others = others
            .into_iter()
            .chain(arrays.into_iter().filter(|_| shape == "_"));
        cases.extend(others.map(|it| (it.to_owned(), it.to_owned())));
        let bodies = Vec::from_iter(cases.iter().map(|(_, body)| body.clone()));
        let conditions = conditions(subject);
        let endpoints = conditions
            .iter()
            .enumerate()
            .map(|(at, (left, operator, right))| {
                let conditions = [
                    "[STATUS] == 200".to_owned(),
                    format!("{left} {operator} {right}"),
                ];
                json!({ "name": format!("n{at}"), "url": "http://a/", "conditions": conditions })
            });
        let found = imported(&json!({ "endpoints": Vec::from_iter(endpoints) }).to_string());
        let targets = found.parsed().targets;
        assert_eq!(targets.len(), conditions.len(), "{}", found.config);
        for (target, (left, operator, right)) in targets.iter().zip(&conditions) {
            let Probe::Http(http) = Probe::of(target) else {
                panic!("not HTTP")
            };
            let prefix = format!("{}: ", target.name);
            let mut warnings =
                Vec::from_iter(found.left_out.iter().filter(|it| it.starts_with(&prefix)));
            exact += usize::from(warnings.is_empty());
            // A mistake in the original excuses no difference from it.
            warnings.retain(|warning| !warning.contains("what was meant"));
            let is_weaker = warnings.iter().any(|it| it.contains("MAY PASS"));
            compared += 1;
            let verdicts = probes::fuzz::body_verdicts(&http.expect, &bodies).unwrap();
            for ((value, body), passes) in cases.iter().zip(verdicts) {
                let expected = gatus_passes(left, operator, right, body);
                let is_allowed = if passes {
                    is_weaker
                } else {
                    !warnings.is_empty() || is_documented(left, right, value)
                };
                assert!(
                    passes == expected || is_allowed,
                    "{left} {operator} {right} on {body:?}: Gatus passes: {expected}; {warnings:?}"
                );
            }
        }
    }
    // Warning about everything must not satisfy the test.
    assert!(exact * 2 > compared, "{exact} of {compared} are exact");
}
