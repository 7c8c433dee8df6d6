//! Conditions on the values that a JSONPath selects in a body.
//!
//! A rule applies to all selected values unless it specifies `any`. Numbers are compared by value,
//! even if an API writes them as strings.

mod document;
mod path;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::time::Instant;

use model::{Detail, Reason};
use net::ProbeError;
use serde_json::Value;

use super::{Compare, JsonRule};
use crate::Pattern;
use crate::capacity::overrun;
use crate::pattern::{Expand, Patterns};

pub(super) use document::Document;
pub(crate) use path::Path;

pub(crate) struct JsonCheck {
    path: Path,
    condition: Condition,
    /// Whether one matching value is sufficient.
    any: bool,
    /// The rule for error messages, such as `$.status == "ok"`.
    description: String,
}

enum Condition {
    Exist,
    BeAbsent,
    Compare(Compare, Value),
    Match(Pattern),
}

/// The memory that the parsed form of a body may take, in bytes.
pub(crate) fn budget(max_body: u32) -> usize {
    (max_body.max(super::Http::MAX_BODY) as usize).saturating_mul(12)
}

/// Parses the parts of a body that `checks` read, using at most `budget` bytes.
pub(crate) fn parse<'c>(
    text: &[u8],
    checks: impl Iterator<Item = &'c JsonCheck>,
    budget: usize,
) -> Result<Document, ProbeError> {
    let prefixes: Vec<&[String]> = checks.map(|check| &check.path.prefix[..]).collect();
    parse_under(text, &prefixes, budget)
}

/// Parses the parts of a body under `prefixes`, using at most `budget` bytes.
pub(crate) fn parse_under(
    text: &[u8],
    prefixes: &[&[String]],
    budget: usize,
) -> Result<Document, ProbeError> {
    let parse = |text: &[u8]| Document::parse(text, prefixes, budget);
    let parsed = parse(text).or_else(|error| match std::str::from_utf8(text) {
        Ok(text) if !error.is_data() => parse(repair(text).as_bytes())
            .map_err(|again| if again.is_data() { again } else { error }),
        _ => Err(error),
    });
    parsed.map_err(|error| {
        if !error.is_data() {
            return ProbeError::new(Reason::JsonMismatch, format!("not JSON: {error}"));
        }
        let mebibytes = budget >> 20;
        let detail = format!(
            "the parsed JSON needs more than {mebibytes} MiB; narrow the path or raise 'max_body'"
        );
        ProbeError::new(Reason::TooLarge, detail)
    })
}

/// Repairs common deviations from JSON: the anti-hijacking prefix `)]}'`, unpaired surrogates,
/// `NaN` and `Infinity`.
fn repair(text: &str) -> Cow<'_, str> {
    let text = text.trim_start();
    let text = match text.strip_prefix(")]}'") {
        Some(guarded) => guarded.trim_start_matches(','),
        None => text,
    };
    let mut mended = String::with_capacity(text.len());
    let mut is_quoted = false;
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        let (length, instead) = match c {
            '"' => {
                is_quoted = !is_quoted;
                (1, None)
            }
            '\\' if is_quoted => escape(rest),
            '-' | 'N' | 'I' if !is_quoted => non_finite(rest),
            c => (c.len_utf8(), None),
        };
        mended.push_str(instead.unwrap_or(&rest[..length]));
        rest = &rest[length..];
    }
    Cow::Owned(mended)
}

/// The length of the escape at the start of `text`, and its replacement if it is an unpaired
/// surrogate.
fn escape(text: &str) -> (usize, Option<&'static str>) {
    let unit = |text: &str| {
        let digits = text.strip_prefix("\\u")?.get(..4)?;
        u16::from_str_radix(digits, 16).ok()
    };
    let whole = text[1..].chars().next().map_or(1, |c| 1 + c.len_utf8());
    match (unit(text), text.get(6..).and_then(unit)) {
        (Some(0xd800..0xdc00), Some(0xdc00..0xe000)) => (12, None),
        (Some(0xd800..0xe000), _) => (6, Some("\\ufffd")),
        _ => (whole, None),
    }
}

/// The length of the token at the start of `text`, and its replacement if it is not finite.
fn non_finite(text: &str) -> (usize, Option<&'static str>) {
    let words = ["NaN", "Infinity", "-Infinity"];
    let word = words.iter().find(|&&word| text.starts_with(word));
    word.map_or((1, None), |word| (word.len(), Some("null")))
}

impl JsonCheck {
    pub(crate) fn compile(
        rule: &JsonRule,
        patterns: &mut Patterns,
        expand: Expand<'_>,
    ) -> Result<Self, String> {
        let path = Path::parse(&expand(&rule.path)?)?;
        let condition = match rule.compare {
            Compare::Exists => Condition::Exist,
            Compare::Absent => Condition::BeAbsent,
            Compare::Matches => {
                // A pattern may be a JSON string or bare text.
                let quoted: Result<String, _> = serde_json::from_str(&rule.value);
                let written = quoted.as_deref().unwrap_or(&rule.value);
                Condition::Match(patterns.whole(written, expand)?)
            }
            compare => {
                let mut value = serde_json::from_str(&rule.value)
                    .map_err(|error| format!("JSON value {:?}: {error}", rule.value))?;
                expand_in(&mut value, expand)?;
                Condition::Compare(compare, value)
            }
        };

        let any = if rule.any { "any " } else { "" };
        let description = format!("{any}{} {} {}", rule.path, rule.compare.sign(), rule.value);
        Ok(Self {
            path,
            condition,
            any: rule.any,
            description: description.trim_end().to_owned(),
        })
    }

    /// The worst-case work per byte of the body, in the unit of [`Pattern::cost`].
    pub(crate) fn cost(&self) -> usize {
        match &self.condition {
            _ if !self.path.is_linear() => usize::MAX,
            Condition::Match(pattern) => pattern.cost() + 64,
            _ => 64,
        }
    }

    pub(crate) fn evaluate(&self, body: &Document, deadline: Instant) -> Result<(), ProbeError> {
        let nodes = self.path.select(body, deadline)?;
        let wrong = match &self.condition {
            Condition::Exist if nodes.is_empty() => None,
            Condition::BeAbsent if !nodes.is_empty() => nodes.first().copied(),
            Condition::Exist | Condition::BeAbsent => return Ok(()),
            Condition::Compare(..) | Condition::Match(_) if nodes.is_empty() => None,
            Condition::Compare(..) | Condition::Match(_) => {
                let mut wrong = None;
                for &node in &nodes {
                    if Instant::now() >= deadline {
                        return Err(overrun());
                    }
                    if !self.compares(node) {
                        wrong = wrong.or(Some(node));
                    } else if self.any {
                        return Ok(());
                    }
                }
                if wrong.is_none() {
                    return Ok(());
                }
                wrong
            }
        };

        let found = wrong.map_or("nothing".to_owned(), |node| excerpt(&node.to_string()));
        let among = match nodes.len() {
            0 | 1 => String::new(),
            count => format!(" among {count} values"),
        };
        let comparison = format!("{}, found {found}{among}", self.description);
        let detail = Detail::Expected(&comparison).to_string();
        Err(ProbeError::new(Reason::JsonMismatch, detail))
    }

    fn compares(&self, node: &Value) -> bool {
        match (&self.condition, node) {
            (Condition::Compare(compare, value), _) => compares(node, *compare, value),
            (Condition::Match(regex), Value::String(text)) => regex.is_match(text.as_bytes()),
            (Condition::Match(regex), other) => regex.is_match(other.to_string().as_bytes()),
            (Condition::Exist | Condition::BeAbsent, _) => false,
        }
    }
}

/// Expands the variables in every string of `value`.
fn expand_in(value: &mut Value, expand: Expand<'_>) -> Result<(), String> {
    match value {
        Value::String(text) => *text = expand(text)?,
        Value::Array(items) => items.iter_mut().try_for_each(|v| expand_in(v, expand))?,
        Value::Object(pairs) => pairs.values_mut().try_for_each(|v| expand_in(v, expand))?,
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
    Ok(())
}

impl Compare {
    /// The comparison as errors and pages quote it.
    #[must_use]
    pub const fn sign(self) -> &'static str {
        match self {
            Self::Exists => "exists",
            Self::Absent => "is absent",
            Self::Equals => "==",
            Self::NotEquals => "!=",
            Self::Less => "<",
            Self::AtMost => "<=",
            Self::Greater => ">",
            Self::AtLeast => ">=",
            Self::Matches => "matches",
        }
    }
}

fn excerpt(text: &str) -> String {
    let mut short: String = text.chars().take(80).collect();
    if short.len() < text.len() {
        short.push('…');
    }
    short
}

fn compares(node: &Value, compare: Compare, value: &Value) -> bool {
    let order = order(node, value);
    match compare {
        Compare::Equals => is_equal(node, value),
        Compare::NotEquals => !is_equal(node, value),
        Compare::Less => order == Some(Ordering::Less),
        Compare::AtMost => matches!(order, Some(Ordering::Less | Ordering::Equal)),
        Compare::Greater => order == Some(Ordering::Greater),
        Compare::AtLeast => matches!(order, Some(Ordering::Greater | Ordering::Equal)),
        Compare::Exists | Compare::Absent | Compare::Matches => false,
    }
}

/// Numbers are equal by value: `1` equals `1.0` and `"1"`. Two strings are compared as text.
fn is_equal(a: &Value, b: &Value) -> bool {
    a == b || (a.is_number() || b.is_number()) && order(a, b) == Some(Ordering::Equal)
}

/// Orders two values as numbers if both are numeric, otherwise as text.
fn order(a: &Value, b: &Value) -> Option<Ordering> {
    if let (Some(a), Some(b)) = (Number::of(a), Number::of(b)) {
        return a.compare(b);
    }
    match (a, b) {
        (Value::String(a), Value::String(b)) => Some(a.cmp(b)),
        _ => None,
    }
}

/// Integers are kept exact.
#[derive(Clone, Copy)]
enum Number {
    Whole(i128),
    Float(f64),
}

impl Number {
    fn of(value: &Value) -> Option<Self> {
        match value {
            Value::Number(number) => number
                .as_i128()
                .map(Self::Whole)
                .or_else(|| number.as_f64().map(Self::Float)),
            Value::String(text) => Self::parse(text.trim()),
            Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
        }
    }

    /// Accepts only numeric syntax, not "inf" or "nan".
    fn parse(text: &str) -> Option<Self> {
        let is_number = text.bytes().any(|b| b.is_ascii_digit())
            && text
                .bytes()
                .all(|b| b.is_ascii_digit() || b"+-.eE".contains(&b));
        let whole = || text.parse().ok().map(Self::Whole);
        let float = || text.parse().ok().map(Self::Float);
        is_number.then(|| whole().or_else(float)).flatten()
    }

    fn compare(self, other: Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Whole(a), Self::Whole(b)) => Some(a.cmp(&b)),
            (a, b) => a.float().partial_cmp(&b.float()),
        }
    }

    #[expect(
        clippy::cast_precision_loss,
        reason = "only used for comparison with a float"
    )]
    const fn float(self) -> f64 {
        match self {
            Self::Whole(whole) => whole as f64,
            Self::Float(float) => float,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(body: &str, path: &str, compare: Compare, value: &str, any: bool) -> bool {
        let rule = JsonRule {
            path: path.into(),
            compare,
            value: value.into(),
            any,
        };
        let expand = |text: &str| Ok(text.replace("${LIMIT}", "90"));
        let check = JsonCheck::compile(&rule, &mut Patterns::default(), &expand).unwrap();
        let deadline = Instant::now() + std::time::Duration::from_secs(60);
        check
            .evaluate(&parse(body.as_bytes()).unwrap(), deadline)
            .is_ok()
    }

    fn parse_for(path: &str, text: &[u8]) -> Result<Document, ProbeError> {
        let check = JsonCheck {
            path: Path::parse(path).unwrap(),
            condition: Condition::Exist,
            any: false,
            description: String::new(),
        };
        super::parse(text, [&check].into_iter(), 1 << 20)
    }

    fn parse(text: &[u8]) -> Result<Document, ProbeError> {
        parse_for("$", text)
    }

    #[test]
    fn only_the_values_that_a_rule_reads_count_against_the_memory_budget() {
        let body = format!(r#"{{"items":[{}0],"ok":1}}"#, r#"{"a":1},"#.repeat(5_000));
        assert_eq!(parse_for("$.ok", body.as_bytes()).unwrap().values, 2);
        let error = parse_for("$.items[*].a", body.as_bytes()).unwrap_err();
        assert_eq!(error.reason(), Some(Reason::TooLarge));
        assert!(parse_for("$.ok", br#"{"ok":1,"items":[}"#).is_err());
        assert!(parse("[".repeat(100_000).as_bytes()).is_err());
    }

    #[test]
    fn all_selected_values_must_match_unless_any_is_set() {
        let disks = r#"{"disks": [{"used": 40, "name": "a"}, {"used": 97, "name": "b"}]}"#;
        for (path, compare, value, all, any) in [
            ("$.disks[*].used", Compare::Less, "90", false, true),
            ("$.disks[*].used", Compare::Less, "98", true, true),
            ("$.disks[*].used", Compare::Less, "40", false, false),
            ("$.disks[*].name", Compare::Equals, "\"a\"", false, true),
            ("$.disks[*].name", Compare::NotEquals, "\"a\"", false, true),
            ("$.disks[*].name", Compare::Matches, "\"^a\"", false, true),
            ("$.disks[*].name", Compare::Matches, "\"^.$\"", true, true),
            ("$.disks[*].name", Compare::Matches, "^a", false, true),
            ("$.disks[*].none", Compare::NotEquals, "1", false, false),
            ("$.disks[*].none", Compare::Absent, "", true, true),
            ("$.disks[*].name", Compare::Absent, "", false, false),
        ] {
            assert_eq!(
                passes(disks, path, compare, value, false),
                all,
                "{path} {value}"
            );
            assert_eq!(
                passes(disks, path, compare, value, true),
                any,
                "{path} {value}"
            );
        }
    }

    #[test]
    fn numbers_compare_by_value_however_they_are_written() {
        for (node, compare, value, expected) in [
            (r#""217.5""#, Compare::Greater, "100", true),
            (r#""217.5""#, Compare::Less, "100", false),
            (r#""9""#, Compare::Less, r#""10""#, true),
            (r#""9""#, Compare::Less, r#""${LIMIT}""#, true),
            ("90", Compare::Equals, r#""${LIMIT}""#, true),
            (r#""5""#, Compare::Equals, "5", true),
            (r#""5""#, Compare::NotEquals, "5", false),
            (r#""1.10""#, Compare::Equals, r#""1.1""#, false),
            ("1.0", Compare::Equals, "1", true),
            (
                "9007199254740993",
                Compare::Equals,
                "9007199254740992",
                false,
            ),
            (r#""2024-01-02""#, Compare::Less, r#""2024-01-10""#, true),
            (r#""nan""#, Compare::Less, "5", false),
            ("true", Compare::Less, "5", false),
        ] {
            let found = passes(node, "$", compare, value, false);
            assert_eq!(found, expected, "{node} {} {value}", compare.sign());
        }
    }

    #[test]
    fn common_deviations_from_json_are_accepted() {
        for (text, value) in [
            (r#"{"a": "x\ud83d"}"#, "x\u{fffd}"),
            (r#"{"a": "\ude00\ud83d\ude00"}"#, "\u{fffd}😀"),
            (
                "{\"b\": NaN, \"c\": [-Infinity, Infinity], \"a\": \"NaN\"}",
                "NaN",
            ),
            (")]}'\n{\"a\": \"x\"}", "x"),
            ("{\"a\": \"\\\\ud83d\", \"b\": NaN}", "\\ud83d"),
        ] {
            assert_eq!(parse(text.as_bytes()).unwrap().root["a"], value, "{text}");
        }
        for text in [
            "",
            "<html>",
            "{\"a\": \"\\",
            "{\"a\": \"\\ud83d",
            "{a: 1}",
            "\\ä",
        ] {
            assert!(parse(text.as_bytes()).is_err(), "{text}");
        }
    }
}
