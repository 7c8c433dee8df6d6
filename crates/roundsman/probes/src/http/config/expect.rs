//! The `expect` section of the `http` probe.
//!
//! Rules have a canonical order: `matches`, `not_matches`, `json`, and headers by name.

use config_reader::decode::is_null;
use config_reader::{
    Check, Decoder, Fields, Kind, Node, Position, message, one_of, quantity, quote, term,
};
use serde_json::{Map, Value};

use super::header_name;
use crate::http::json::Path;
use crate::http::{BodyRule, Compare, Expect, HeaderCondition, HeaderRule, JsonRule};

/// The comparisons of a `json` rule, in the order of their stored numbers.
pub(crate) const COMPARES: [(&str, Compare); 9] = [
    ("exists", Compare::Exists),
    ("absent", Compare::Absent),
    ("equals", Compare::Equals),
    ("not_equals", Compare::NotEquals),
    ("less", Compare::Less),
    ("at_most", Compare::AtMost),
    ("greater", Compare::Greater),
    ("at_least", Compare::AtLeast),
    ("matches", Compare::Matches),
];

/// Also returns the position of `cert_valid_for`.
pub(crate) fn expect(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
) -> Option<(Expect, Option<Position>)> {
    let mut fields = decoder.fields(term::key("expect"), node)?;
    let status = fields.take("status").and_then(|n| statuses(decoder, n));
    let body = fields.take("body").and_then(|n| body(decoder, n));
    let headers = fields.take("headers").and_then(|n| headers(decoder, n));
    let valid_for = fields.read_at(decoder, "cert_valid_for", Decoder::duration);
    let latency = fields.read(decoder, "latency", Decoder::duration);
    fields.finish(decoder, &[]);
    let expect = Expect {
        status: status.unwrap_or_default(),
        body: body.unwrap_or_default(),
        headers: headers.unwrap_or_default(),
        cert_valid_for: valid_for.map(|(span, _)| span),
        latency,
    };
    Some((expect, valid_for.map(|(_, at)| at)))
}

fn statuses(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Box<[(u16, u16)]>> {
    let items = decoder.one_or_more("status", node)?;
    Some(items.iter().filter_map(|n| status(decoder, n)).collect())
}

fn status(decoder: &mut Decoder<'_>, node: &Node<'_>) -> Option<(u16, u16)> {
    let text = decoder.expanded("status", node)?;
    let class = text
        .strip_suffix(['x', 'X'])
        .and_then(|text| text.strip_suffix(['x', 'X']));
    let range = match (class, text.split_once('-')) {
        (Some(class), _) => {
            let class = class.parse().ok().filter(|&class: &u16| class < 10);
            class.map(|class| (class * 100, class * 100 + 99))
        }
        (None, Some((low, high))) => low.trim().parse().ok().zip(high.trim().parse().ok()),
        (None, None) => text.parse().ok().map(|code| (code, code)),
    };
    let valid = range.filter(|&(low, high)| 100 <= low && low <= high && high <= 999);
    let message = || {
        let text = quote(&text);
        message!(
            "{} must be a code from 100 to 999 or a range such as 200-299, not {text}",
            term::key("status")
        )
    };
    decoder.value(node.at, valid.ok_or_else(message))
}

fn body(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Box<[BodyRule]>> {
    let mut fields = decoder.fields(term::key("body"), node)?;
    let matches = patterns(decoder, &mut fields, "matches");
    let not_matches = patterns(decoder, &mut fields, "not_matches");
    let json = fields.take("json");
    fields.finish(decoder, &[]);
    let mut rules: Vec<BodyRule> = matches.into_iter().map(BodyRule::Matches).collect();
    rules.extend(not_matches.into_iter().map(BodyRule::NotMatches));
    for node in json
        .and_then(|node| decoder.one_or_more("json", node))
        .unwrap_or_default()
    {
        rules.extend(json_rule(decoder, node).map(BodyRule::Json));
    }
    Some(rules.into())
}

/// One regex or a list of them.
pub(crate) fn patterns(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    key: &'static str,
) -> Vec<Box<str>> {
    texts(decoder, fields, key, Check::PATTERN)
}

/// One string or a list of them.
pub(crate) fn texts(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    key: &'static str,
    check: Check,
) -> Vec<Box<str>> {
    let items = fields
        .take(key)
        .and_then(|node| decoder.one_or_more(key, node));
    let items = items.iter().flatten();
    items.filter_map(|n| decoder.text(key, n, check)).collect()
}

fn json_rule(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<JsonRule> {
    let mut fields = decoder.fields(term::key("json"), node)?;
    let path = fields.required_text(decoder, "path", JSON_PATH);
    let any = fields.read_at(decoder, "any", Decoder::boolean);
    let at = fields.at;
    let mut given = Vec::new();
    for (name, compare) in COMPARES {
        given.extend(fields.take(name).map(|node| (name, compare, node)));
    }
    fields.finish(decoder, &[]);

    if given.len() > 1 {
        let message = message!(
            "a {} rule allows only one comparison; use a list of rules",
            term::key("json")
        );
        return decoder.fail(at, message);
    }
    let Some((name, compare, node)) = given.pop() else {
        let names = COMPARES.map(|(name, _)| name);
        let message = message!(
            "{} requires a comparison: {}",
            term::key("json"),
            one_of(&names)
        );
        return decoder.fail(at, message);
    };

    let is_about_values = !matches!(compare, Compare::Exists | Compare::Absent);
    if let Some((true, at)) = any.filter(|_| !is_about_values) {
        let message = message!(
            "{} has no effect with {}; remove it",
            term::key("any"),
            term::key(name)
        );
        decoder.error(at, message);
    }

    let value = compared(decoder, name, compare, &node)?;
    Some(JsonRule {
        path: path?,
        compare,
        value,
        any: any.is_some_and(|(any, _)| any),
    })
}

/// The JSON text that a rule compares with.
fn compared(
    decoder: &mut Decoder<'_>,
    name: &str,
    compare: Compare,
    node: &Node<'_>,
) -> Option<Box<str>> {
    if matches!(compare, Compare::Exists | Compare::Absent) {
        let holds = decoder.boolean(name, node)?;
        if !holds {
            let other = if name == "exists" { "absent" } else { "exists" };
            let message = message!(
                "{} is not supported; use {}",
                term::setting(name, "false"),
                term::setting(other, "true")
            );
            return decoder.fail(node.at, message);
        }
        return Some("".into());
    }

    if compare == Compare::Matches {
        let is_text = matches!(node.kind, Kind::Scalar { .. });
        let pattern = is_text.then(|| decoder.text(name, node, Check::PATTERN));
        let pattern = pattern.ok_or_else(|| message!("{} must be a regex", term::key(name)));
        let pattern = decoder.value(node.at, pattern)??;
        return Some(Value::from(&*pattern).to_string().into());
    }

    let value = json_value(decoder, node)?;
    let is_ordering = matches!(
        compare,
        Compare::Less | Compare::AtMost | Compare::Greater | Compare::AtLeast
    );
    if is_ordering && !(value.is_number() || value.is_string()) {
        let message = message!("{} must be a number or a string", term::key(name));
        return decoder.fail(node.at, message);
    }
    Some(value.to_string().into())
}

/// Converts a node to JSON. Unquoted text may be a number, a boolean or null.
fn json_value(decoder: &mut Decoder<'_>, node: &Node<'_>) -> Option<Value> {
    Some(match &node.kind {
        Kind::Scalar { text, plain } => {
            decoder.passes(node.at, text, Check::ANY)?;
            if *plain {
                plain_value(text)
            } else {
                Value::String(text.to_string())
            }
        }
        Kind::List(items) => {
            let items = items.iter().map(|item| json_value(decoder, item));
            Value::Array(items.collect::<Option<_>>()?)
        }
        Kind::Map(pairs) => {
            let pairs = pairs.iter();
            let pairs = pairs.map(|(k, v)| Some((k.text.to_string(), json_value(decoder, v)?)));
            Value::Object(pairs.collect::<Option<Map<_, _>>>()?)
        }
        Kind::Refused => return None,
    })
}

fn plain_value(text: &str) -> Value {
    match text {
        "true" | "True" | "TRUE" => Value::Bool(true),
        "false" | "False" | "FALSE" => Value::Bool(false),
        _ if is_null(text) => Value::Null,
        _ => match quantity::number(text) {
            Some(number) => Value::Number(number),
            None => Value::String(text.to_owned()),
        },
    }
}

fn headers(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Box<[HeaderRule]>> {
    let mut pairs = decoder.pairs(term::key("headers"), node)?;
    pairs.sort_by(|(a, _), (b, _)| a.text.cmp(&b.text));
    let mut rules = Vec::new();
    for (key, node) in pairs {
        header_name(decoder, &key.text, key.at);
        for condition in conditions(decoder, &key.text, node) {
            rules.push(HeaderRule {
                name: key.text.as_ref().into(),
                condition,
            });
        }
    }
    Some(rules.into())
}

/// A regex alone, or `present`, `matches` and `not_matches`.
fn conditions(decoder: &mut Decoder<'_>, name: &str, node: Node<'_>) -> Vec<HeaderCondition> {
    if matches!(node.kind, Kind::Scalar { .. }) {
        let pattern = decoder.text(name, &node, Check::PATTERN);
        return pattern.map(HeaderCondition::Matches).into_iter().collect();
    }

    let before = decoder.errors.count();
    let Some(mut fields) = decoder.fields("a header rule", node) else {
        return Vec::new();
    };
    let present = fields.read_at(decoder, "present", Decoder::boolean);
    let matches = patterns(decoder, &mut fields, "matches");
    let not_matches = patterns(decoder, &mut fields, "not_matches");
    let at = fields.at;
    fields.finish(decoder, &[]);

    let mut all: Vec<HeaderCondition> = present
        .iter()
        .map(|&(present, _)| {
            if present {
                HeaderCondition::Present
            } else {
                HeaderCondition::Absent
            }
        })
        .collect();
    if let Some((false, at)) = present
        && !(matches.is_empty() && not_matches.is_empty())
    {
        let message = message!(
            "{} cannot be combined with {} or {}",
            term::setting("present", "false"),
            term::key("matches"),
            term::key("not_matches")
        );
        decoder.error(at, message);
    }
    all.extend(matches.into_iter().map(HeaderCondition::Matches));
    all.extend(not_matches.into_iter().map(HeaderCondition::NotMatches));

    if all.is_empty() && decoder.errors.count() == before {
        let message = message!(
            "a header rule requires {}, {} or {}",
            term::key("present"),
            term::key("matches"),
            term::key("not_matches")
        );
        decoder.error(at, message);
    }
    all
}

pub(crate) const JSON_PATH: Check = Check::Compiled("JSON path", |text| {
    let path = Path::parse(text)?;
    Ok(path.cost << 11)
});
