//! Finds the conditions that cannot do what their author evidently meant.
//!
//! A value must be plain text that the response can have. The condition must then be true for one response,
//! and false for another.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

use super::monitor::Monitor;
use crate::mistake::Mistake;

/// The sample for a list of conditions grows with the square of their number.
const COMPARISONS_MAX: usize = 32;
/// A response that no condition is about.
const UNRELATED: &str = "\0";

/// Logical operators and wildcards. This is less than in a value, because a page
/// can contain almost any text, such as a call in a script or "Login or register".
static KEYWORD_SYNTAX: LazyLock<Regex> = LazyLock::new(|| {
    let syntax = r"&&|\|\||\.\*|^\*.+\*$|^\*\w+$|^\w+\*$|[[:lower:]] (AND|OR) ";
    Regex::new(syntax).expect("the pattern is valid")
});

fn report(monitor: &mut Monitor<'_>, condition: &str, mistake: Option<Mistake>) {
    let quoted = format!("`{condition}`");
    let warning = mistake.map(|mistake| mistake.warning("Uptime Kuma", &quoted));
    monitor.entry.warnings.extend(warning);
}

/// Tests an accepted status, or a range of them. `range` is `None` if `text` is neither.
pub(super) fn status(monitor: &mut Monitor<'_>, text: &str, range: Option<(u16, u16)>) {
    let is_possible = range.is_some_and(|(from, to)| from.max(100) <= to.min(999));
    let mistake = (!is_possible).then(|| Mistake::Impossible(text.to_owned()));
    report(monitor, &format!("accepted status {text}"), mistake);
}

pub(super) fn keyword(monitor: &mut Monitor<'_>, keyword: &str, is_inverted: bool) {
    let comparison = Comparison {
        operator: if is_inverted {
            "not_contains"
        } else {
            "contains"
        },
        value: keyword,
        is_or: false,
    };
    let has_syntax = KEYWORD_SYNTAX.is_match(keyword);
    let syntax = has_syntax.then(|| Mistake::Syntax(keyword.to_owned()));

    let syntax = syntax.or_else(|| Mistake::in_pattern(keyword));
    let mistake = syntax.or_else(|| constant(&[comparison]));
    report(monitor, &comparison.text("body"), mistake);
}

pub(super) fn json_query(monitor: &mut Monitor<'_>, query: &str, operator: &str, expected: &str) {
    let is_number = expected.trim().parse::<f64>().is_ok();
    let mistake = match operator {
        // Kuma fails if it cannot convert the limit, and on a null before it compares.
        "<" | "<=" | ">" | ">=" => (!is_number).then_some(Mistake::NeverTrue),
        "==" if expected == "null" => Some(Mistake::NeverTrue),
        "contains" if expected.is_empty() => Some(Mistake::AlwaysTrue),
        "==" | "!=" | "contains" => Mistake::in_value(expected),
        _ => Some(Mistake::NeverTrue),
    };
    report(monitor, &format!("{query} {operator} {expected}"), mistake);
}

/// Tests the column `conditions`. `record_type` is empty unless they are about DNS records.
pub(super) fn conditions(monitor: &mut Monitor<'_>, variable: &str, record_type: &str) {
    let items = monitor.get("conditions").peek().as_array();
    let items = items.map_or(&[][..], Vec::as_slice);
    let all = Vec::from_iter(items.iter().filter_map(Comparison::read));

    let mut has_mistake = false;
    for &comparison in &all {
        let mistake = Mistake::in_value(comparison.value)
            .or_else(|| comparison.impossible_in(record_type))
            .or_else(|| constant(&[comparison]));
        has_mistake |= mistake.is_some();
        report(monitor, &comparison.text(variable), mistake);
    }

    let has_group = all.len() < items.len();
    if !has_mistake && !has_group && (2..=COMPARISONS_MAX).contains(&all.len()) {
        let mut text = all[0].text(variable);
        for comparison in &all[1..] {
            text += if comparison.is_or { " or " } else { " and " };
            text += &comparison.text(variable);
        }
        report(monitor, &text, constant(&all));
    }
}

/// Evaluates a list of comparisons from left to right, on their values alone, in pairs and all together.
fn constant(all: &[Comparison<'_>]) -> Option<Mistake> {
    let values = Vec::from_iter(all.iter().map(|comparison| comparison.value));
    let parts = [&values[..], &["", UNRELATED]].concat();
    let mut sample = Vec::new();
    for start in &parts {
        for end in &parts {
            sample.push(format!("{start}{end}"));
            sample.push(format!("{start}{}{end}", values.concat()));
        }
    }

    let result = |text: &String| {
        all[1..].iter().fold(all[0].holds(text), |before, next| {
            if next.is_or {
                before || next.holds(text)
            } else {
                before && next.holds(text)
            }
        })
    };
    Mistake::in_results(sample.iter().map(result))
}

/// A comparison of the response's text with a value.
#[derive(Clone, Copy, Debug)]
struct Comparison<'a> {
    operator: &'a str,
    value: &'a str,
    /// Whether it is an alternative to the comparisons before it.
    is_or: bool,
}

impl<'a> Comparison<'a> {
    /// Returns `None` for a group and for a comparison of numbers, which the importer reports as unsupported.
    fn read(item: &'a Value) -> Option<Self> {
        let operator = item["operator"].as_str().unwrap_or_default();
        let is_numeric =
            operator.starts_with("num_") || ["lt", "lte", "gt", "gte"].contains(&operator);
        Some(Self {
            operator,
            value: item["value"].as_str().filter(|_| !is_numeric)?,
            is_or: item["andOr"] == "or",
        })
    }

    /// The operator without its negation.
    fn test(self) -> &'a str {
        self.operator.strip_prefix("not_").unwrap_or(self.operator)
    }

    fn holds(self, text: &str) -> bool {
        let is_found = match self.test() {
            "equals" => text == self.value,
            "starts_with" => text.starts_with(self.value),
            "ends_with" => text.ends_with(self.value),
            "contains" => text.contains(self.value),
            // An unknown operator fails the check.
            _ => return false,
        };
        is_found != self.operator.starts_with("not_")
    }

    /// Finds a value that cannot be a record of this type, or a part of one.
    fn impossible_in(self, record_type: &str) -> Option<Mistake> {
        let value = self.value;
        let is_whole = self.test() == "equals";
        let is_end = is_whole || self.test() == "ends_with";
        let consists_of = |is_allowed: fn(char) -> bool| value.chars().all(is_allowed);
        let is_possible = match record_type {
            "A" if is_whole => value.parse::<Ipv4Addr>().is_ok(),
            "A" => consists_of(|part| part.is_ascii_digit() || part == '.'),
            "AAAA" if is_whole => value
                .parse::<Ipv6Addr>()
                .is_ok_and(|ip| ip.to_string() == value),
            "AAAA" => consists_of(|part| matches!(part, '0'..='9' | 'a'..='f' | ':' | '.')),
            // Kuma compares a name without its final dot.
            "CNAME" | "MX" | "NS" | "PTR" | "SOA" | "SRV" => {
                let is_name =
                    consists_of(|part| part.is_ascii_alphanumeric() || "-._".contains(part));
                is_name && !(is_end && value.ends_with('.'))
            }
            _ => true,
        };
        (!is_possible).then(|| Mistake::Impossible(value.to_owned()))
    }

    fn text(self, variable: &str) -> String {
        let operator = self.operator.replace('_', " ");
        format!("{variable} {operator} '{}'", self.value)
    }
}
