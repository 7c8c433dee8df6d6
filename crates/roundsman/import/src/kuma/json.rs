//! Converts a JSONata query and its comparison. Kuma compares the text of one primitive value.

use std::sync::LazyLock;

use regex::{Regex, escape};
use serde_json::Value;

use super::intent;
use super::monitor::Monitor;
use crate::builder::{Entry, Keys, Message, Node};

/// One step of a path: a name, a quoted name, an index, or a filter that compares a name with text.
static STEP: LazyLock<Regex> = LazyLock::new(|| {
    let step = r#"(?x)^(?:
        \.(?<name>[\p{L}_]\w*)
        | \.[`"'](?<quoted>[^`"'\\]+)[`"']
        | \[(?<index>0|-?[1-9][0-9]*)\]
        | \[\s*(?<key>[\p{L}_]\w*)\s*=\s*["'](?<text>[^"'\\]*)["']\s*\]
    )"#;
    Regex::new(step).expect("the pattern is valid")
});

/// A query that compares something with a literal, such as `status = "ok"`.
static CONDITION: LazyLock<Regex> = LazyLock::new(|| {
    let condition = r#"(?x)^(?<subject>.+?) \s* (?<operator>[!<>]?=|[<>]) \s*
        (?<literal> "[^"\\]*" | '[^'\\]*' | true | false | -?[0-9]+(\.[0-9]+)? )$"#;
    Regex::new(condition).expect("the pattern is valid")
});

/// Matches the text of any value except a list or a mapping.
const PRIMITIVE: &str = r"^([^\[{]|$)";

const LISTS: &str = "unlike JSONata, the JSON path distinguishes a list from a single value; if it \
    leads through a list, add an index such as [0]";
const COUNT: &str = "the JSON rule counts only the items of one list, whereas $count takes any \
    other value as one item and adds up lists within a list";
const SEVERAL: &str = "if the filter in the JSON path selects several values, all of them are \
    compared, whereas Uptime Kuma needs exactly one";
const BY_VALUE: &str = "the JSON rule treats a number and a string with the same value as equal, \
    whereas Uptime Kuma distinguishes them in this comparison";

/// A key of a JSON rule, and its value.
type Comparison = (&'static str, Node);

/// The value of `expect.body`.
pub(super) fn query(monitor: &mut Monitor<'_>) -> Keys {
    let text = |name: &str| monitor.get(name).text();
    let query = text("json_path").unwrap_or_default();
    let operator = text("json_path_operator").unwrap_or_else(|| "==".to_owned());
    let expected = text("expected_value").unwrap_or_default();
    let skips_retries = monitor.get("retry_only_on_status_code_failure").is_true();
    if skips_retries && monitor.retries().0 > 0 {
        monitor
            .entry
            .warn("a failed JSON query is retried like any other failure");
    }
    let query = query.trim();
    intent::json_query(monitor, query, &operator, &expected);

    let entry = &mut monitor.entry;
    let mut body = Keys::default();
    // Without a path, the body may also be plain text.
    if matches!(query, "" | "$") && operator == "==" {
        let value = escape(&expected);
        let pattern = format!(r#"\A\s*({value}|"{value}")\s*\z"#);
        body.put("matches", Node::Text(pattern));
        return body;
    }
    let rules = match (&*operator, &*expected) {
        ("==", "true") | ("!=", "false") => condition(entry, query),
        _ => None,
    };
    let rules = rules
        .or_else(|| count(entry, query, &operator, &expected))
        .or_else(|| selection(entry, query, &operator, &expected));
    match rules {
        Some(rules) => body.put("json", Node::List(rules)),
        None => entry.warn_weaker(Message::new(
            "the JSON query {} with {} is not supported; only the status is checked",
            [
                Message::value(format!("`{query}`")),
                Message::quoted(&operator),
            ],
        )),
    }
    body
}

/// The rules for a query that selects a value, whose text Kuma compares with `expected`.
fn selection(entry: &mut Entry, query: &str, operator: &str, expected: &str) -> Option<Vec<Node>> {
    let path = path(query)?;
    let mut comparisons = comparisons(operator, expected)?;
    // No number has the text `1.10`, but the probe would compare a number with it by value.
    if as_number(expected).is_some_and(|number| number.to_string() != expected) {
        if operator == "==" {
            comparisons = vec![("matches", Node::text(format!("^{}$", escape(expected))))];
        }
        // The probe writes the number 1.0 with its zero.
        if operator == "!=" || operator == "==" && expected.ends_with(".0") {
            entry.warn_weaker(BY_VALUE);
        }
    }
    Some(rules(entry, &path, comparisons))
}

/// The rules for a [`CONDITION`] that must be true. JSONata compares the types too.
fn condition(entry: &mut Entry, query: &str) -> Option<Vec<Node>> {
    let parts = CONDITION.captures(query)?;
    let subject = &parts["subject"];
    let literal = &parts["literal"];
    let operator = match &parts["operator"] {
        "=" => "==",
        other => other,
    };

    if subject.starts_with("$count(") {
        return count(entry, subject, operator, literal);
    }

    let (text, value) = match literal.strip_prefix(['"', '\'']) {
        Some(rest) => {
            let text = &rest[..rest.len() - 1];
            (text, Node::text(text))
        }
        None => (literal, Node::plain(literal)),
    };

    let path = path(subject)?;
    let comparisons = match operator {
        "==" => vec![("equals", value)],
        "!=" => vec![("not_equals", value)],
        _ => comparisons(operator, literal)?,
    };
    if as_number(text).is_some() {
        entry.warn_weaker(BY_VALUE);
    }
    Some(rules(entry, &path, comparisons))
}

/// The rules for `$count(PATH)`. A list has more than N items if its index N exists.
fn count(entry: &mut Entry, query: &str, operator: &str, expected: &str) -> Option<Vec<Node>> {
    let argument = query.strip_prefix("$count(")?.strip_suffix(')')?.trim();
    let path = path(argument)?;
    let number = u64::from(expected.parse::<u32>().ok()?);

    let (least, most) = match operator {
        "==" => (number, Some(number)),
        "!=" if number == 0 => (1, None),
        "<" => (0, Some(number.checked_sub(1)?)),
        "<=" => (0, Some(number)),
        ">" => (number + 1, None),
        ">=" => (number, None),
        _ => return None,
    };

    let bounds = [("exists", least.checked_sub(1)), ("absent", most)];
    let mut rules = Vec::new();
    for (key, index) in bounds {
        let Some(index) = index else { continue };
        // The values that a filter selects have no indexes.
        let item = if !has_filter(&path) {
            format!("{path}[{index}]")
        } else if index == 0 && path.ends_with("']") {
            path.clone()
        } else {
            return None;
        };
        rules.push(rule(&item, (key, Node::plain(true))));
    }

    // A value that is not a list satisfies every upper bound.
    match most {
        Some(_) => entry.warn_weaker(COUNT),
        None => entry.warn(COUNT),
    }
    Some(rules)
}

/// Applies each comparison to `path`, and reports how JSONata selects differently.
fn rules(entry: &mut Entry, path: &str, comparisons: Vec<Comparison>) -> Vec<Node> {
    entry.warn(match path {
        "$" => "the body must be JSON, whereas Uptime Kuma also compares plain text",
        _ => LISTS,
    });
    if has_filter(path) {
        entry.warn_weaker(SEVERAL);
    }
    comparisons.into_iter().map(|it| rule(path, it)).collect()
}

fn rule(path: &str, (key, value): Comparison) -> Node {
    let path = ("path".to_owned(), Node::text(path));
    Node::Map(vec![path, (key.to_owned(), value)])
}

fn has_filter(path: &str) -> bool {
    path.contains("[?@")
}

fn as_number(text: &str) -> Option<f64> {
    text.trim().parse().ok().filter(|it: &f64| it.is_finite())
}

/// The JSONPath for a query that only selects a value.
fn path(query: &str) -> Option<String> {
    let steps = match query.strip_prefix('$') {
        Some(steps) => steps.to_owned(),
        None if query.is_empty() => String::new(),
        // These are literals.
        None if query.starts_with(['"', '\'', '[']) => return None,
        None if matches!(query, "true" | "false" | "null") => return None,
        None => format!(".{query}"),
    };

    let mut path = "$".to_owned();
    let mut rest = &*steps;
    let mut follows_filter = false;
    while !rest.is_empty() {
        let step = STEP.captures(rest)?;
        let part = |name: &str| step.name(name).map(|part| part.as_str());
        path += &match (part("quoted"), part("key").zip(part("text"))) {
            (Some(name), _) => format!("['{name}']"),
            (_, Some((key, text))) => format!("[?@.{key}=='{text}']"),
            // This index counts the values that the filter selects, which JSONPath cannot do.
            _ if follows_filter && part("index") == Some("0") => String::new(),
            _ if follows_filter && part("index").is_some() => return None,
            _ => step[0].to_owned(),
        };
        follows_filter = part("key").is_some();
        rest = &rest[step[0].len()..];
    }
    Some(path)
}

fn comparisons(operator: &str, expected: &str) -> Option<Vec<Comparison>> {
    let is_number = serde_json::from_str::<Value>(expected).is_ok_and(|it| it.is_number());
    let is_boolean = matches!(expected, "true" | "false");

    // As a string, `1.1` equals the number 1.1 but not the string "1.10".
    let value = match operator {
        "==" | "!=" => Node::text(expected),
        _ => Node::plain(expected),
    };
    let mut rules = match operator {
        "==" if is_boolean => return Some(vec![("matches", Node::text(format!("^{expected}$")))]),
        "==" => return Some(vec![("equals", value)]),
        "<" if is_number => return Some(vec![("less", value)]),
        "<=" if is_number => return Some(vec![("at_most", value)]),
        ">" if is_number => return Some(vec![("greater", value)]),
        ">=" if is_number => return Some(vec![("at_least", value)]),
        "!=" if is_boolean => vec![("not_equals", value), ("not_equals", Node::plain(expected))],
        "!=" => vec![("not_equals", value)],
        "contains" => vec![("matches", Node::text(escape(expected)))],
        _ => return None,
    };

    // Kuma fails on a null, a list or a mapping.
    rules.push(("not_equals", Node::plain("null")));
    rules.push(("matches", Node::text(PRIMITIVE)));
    Some(rules)
}
