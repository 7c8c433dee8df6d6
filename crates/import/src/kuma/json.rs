//! Converts a JSONata query and its comparison. Kuma compares the text of one primitive value.

use std::sync::LazyLock;

use regex::{Regex, escape};
use serde_json::Value;

use super::monitor::Monitor;
use crate::builder::{Keys, Node};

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

/// Matches the text of any value except a list or a mapping.
const PRIMITIVE: &str = r"^([^\[{]|$)";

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
    let mut body = Keys::default();
    let path = path(query.trim());
    match (path.as_deref(), comparisons(&operator, &expected)) {
        // Without a path, the body may also be plain text.
        (Some("$"), _) if operator == "==" => {
            let value = escape(&expected);
            body.put("matches", Node::text(format!(r#"\A\s*({value}|"{value}")\s*\z"#)));
        }
        (Some(path), Some(comparisons)) => {
            let rule = |(key, value): (&str, Node)| {
                Node::Map(vec![("path".to_owned(), Node::text(path)), (key.to_owned(), value)])
            };
            body.put("json", Node::List(comparisons.into_iter().map(rule).collect()));
            monitor.entry.warn(format!(
                "unlike JSONata, {path} does not step into lists; add an index such as [0] for each"
            ));
        }
        _ => monitor.entry.warn_weaker(format!(
            "the JSON query `{query}` with '{operator}' is not supported; only the status is checked"
        )),
    }
    body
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
    let (mut path, mut rest) = ("$".to_owned(), &*steps);
    while !rest.is_empty() {
        let step = STEP.captures(rest)?;
        let part = |name: &str| step.name(name).map(|part| part.as_str());
        path += &match (part("quoted"), part("key").zip(part("text"))) {
            (Some(name), _) => format!("['{name}']"),
            (_, Some((key, text))) => format!("[?@.{key}=='{text}']"),
            _ => step[0].to_owned(),
        };
        rest = &rest[step[0].len()..];
    }
    Some(path)
}

fn comparisons(operator: &str, expected: &str) -> Option<Vec<(&'static str, Node)>> {
    let literal = serde_json::from_str::<Value>(expected).ok();
    let is_number = literal.as_ref().is_some_and(Value::is_number);
    let is_boolean = matches!(expected, "true" | "false");
    let value = if is_number {
        Node::plain(expected)
    } else {
        Node::text(expected)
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
