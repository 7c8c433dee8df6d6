//! Reads values as Go's YAML library does: strictly by type, except for `yes` and `no`.
//!
//! Each method returns the zero value if the key is missing or invalid.

use std::time::Duration;

use config_reader::yaml::binary;
use config_reader::{Key, Kind, Node, Position, is_empty, pattern, quote};
use model::redact::{self, is_sensitive};
use regex::bytes::Regex;

use super::section::Section;

impl<'a> Section<'a> {
    /// A string. Numbers and booleans are taken as written.
    pub(super) fn text(&mut self, key: &'static str) -> String {
        let text = self
            .fields
            .take(key)
            .and_then(|node| self.text_of(key, &node));
        text.unwrap_or_default()
    }

    pub(super) fn text_of(&mut self, key: &str, node: &Node<'_>) -> Option<String> {
        match &node.kind {
            Kind::Scalar { .. } if is_empty(node) => Some(String::new()),
            Kind::Scalar { text, .. } => {
                let Some(bytes) = binary(text) else {
                    return Some(text.to_string());
                };
                let text = String::from_utf8(self.value(node.at, bytes)?);
                self.value(
                    node.at,
                    text.map_err(|_| format!("'{key}' must be UTF-8 text")),
                )
            }
            Kind::List(_) | Kind::Map(_) => self
                .parser
                .decoder
                .fail(node.at, format!("'{key}' must be a single value")),
            Kind::Refused => None,
        }
    }

    /// A string, or any bytes with the tag `!!binary`.
    pub(super) fn bytes(&mut self, key: &'static str) -> Vec<u8> {
        let bytes = self.fields.take(key).and_then(|node| {
            if let Kind::Scalar { text, .. } = &node.kind
                && let Some(bytes) = binary(text)
            {
                return self.value(node.at, bytes);
            }
            self.text_of(key, &node).map(String::into_bytes)
        });
        bytes.unwrap_or_default()
    }

    /// A list of strings.
    pub(super) fn texts(&mut self, key: &'static str) -> Vec<String> {
        let items = self.list(key);
        items.iter().filter_map(|n| self.text_of(key, n)).collect()
    }

    /// A mapping from names to a string or a list of strings, with one pair per string.
    pub(super) fn multimap(&mut self, key: &'static str) -> Vec<(String, String)> {
        let mut pairs = Vec::new();
        for (name, value) in self.entries(key) {
            let values = match value.kind {
                Kind::List(values) => values,
                _ => vec![value],
            };
            for value in values {
                let value = self.text_of(&name.text, &value).unwrap_or_default();
                pairs.push((name.text.to_string(), value));
            }
        }
        pairs
    }

    /// `true` or `false`; `yes`, `no`, `on` and `off` may also be quoted.
    pub(super) fn boolean(&mut self, key: &'static str) -> Option<bool> {
        let node = self.fields.take(key).filter(|node| !is_empty(node))?;
        let text = self.text_of(key, &node)?;
        let is_plain = matches!(node.kind, Kind::Scalar { plain: true, .. });
        let lower = text.to_ascii_lowercase();
        // `True`, but not `tRue`.
        let is_one_case =
            text == lower || text.get(1..) == lower.get(1..) || text == text.to_ascii_uppercase();
        let found = match &*lower {
            _ if !is_one_case => None,
            "true" if is_plain => Some(true),
            "false" if is_plain => Some(false),
            "yes" | "on" | "y" => Some(true),
            "no" | "off" | "n" => Some(false),
            _ => None,
        };
        let message = || {
            format!(
                "'{key}' must be true or false without quotes, not {}",
                quote(&text)
            )
        };
        self.value(node.at, found.ok_or_else(message))
    }

    /// A boolean that defaults to false.
    pub(super) fn flag(&mut self, key: &'static str) -> bool {
        self.boolean(key).unwrap_or(false)
    }

    /// A number without quotes.
    pub(super) fn integer(&mut self, key: &str, node: &Node<'_>) -> Option<i64> {
        let text = self.text_of(key, node)?;
        let is_plain = matches!(node.kind, Kind::Scalar { plain: true, .. });
        let digits = text.replace('_', "");
        let digits = digits.strip_suffix(".0").unwrap_or(&digits);
        let unsigned =
            || config_reader::quantity::integer(digits).and_then(|n| i64::try_from(n).ok());
        let found = digits.parse().ok().or_else(unsigned).filter(|_| is_plain);
        let message = || {
            format!(
                "'{key}' must be a whole number without quotes, not {}",
                quote(&text)
            )
        };
        self.value(node.at, found.ok_or_else(message))
    }

    /// A positive duration in Go's syntax, and its position.
    pub(super) fn duration(&mut self, key: &'static str) -> Option<(Duration, Position)> {
        let node = self.fields.take(key).filter(|node| !is_empty(node))?;
        let text = self.text_of(key, &node)?;
        let message = || {
            let text = quote(&text);
            format!("'{key}' must be a duration such as 5s or 1m30s, not {text}")
        };
        let span = self.value(node.at, go_duration(&text).ok_or_else(message))?;
        (!span.is_zero()).then_some((span, node.at))
    }

    /// The items of a list, which may be null.
    pub(super) fn list(&mut self, key: &'static str) -> Vec<Node<'a>> {
        let node = self.fields.take(key).filter(|node| !is_empty(node));
        let items = node.and_then(|node| self.parser.decoder.list(key, node));
        items.unwrap_or_default()
    }

    /// The entries of a mapping with arbitrary keys.
    pub(super) fn entries(&mut self, key: &'static str) -> Vec<(Key<'a>, Node<'a>)> {
        let node = self.take(key);
        let pairs = node.and_then(|node| self.parser.decoder.pairs(key, node));
        pairs.unwrap_or_default()
    }

    /// A mapping of strings, sorted by key.
    pub(super) fn pairs(&mut self, key: &'static str) -> Vec<(String, String)> {
        let pairs = self.entries(key).into_iter();
        let pair = |(name, node): (Key<'_>, Node<'_>)| {
            let value = self.text_of(&name.text, &node)?;
            Some((name.text.into_owned(), value))
        };
        let mut pairs: Vec<_> = pairs.filter_map(pair).collect();
        pairs.sort();
        pairs
    }

    /// A pattern in Go's dialect.
    pub(super) fn regex(&mut self, key: &str, node: &Node<'_>) -> Option<Regex> {
        let text = self.text_of(key, node)?;
        let regex = pattern::from_go(&text)
            .map_err(str::to_owned)
            .and_then(|ours| {
                Regex::new(&ours).map_err(|error| {
                    let error = error.to_string();
                    let reason = error.lines().last().unwrap_or_default();
                    reason.strip_prefix("error: ").unwrap_or(reason).to_owned()
                })
            });
        let regex =
            regex.map_err(|reason| format!("the regex {} is not valid: {reason}", quote(&text)));
        self.value(node.at, regex)
    }

    pub(super) fn regexes(&mut self, key: &'static str) -> Vec<Regex> {
        let items = self.list(key);
        items.iter().filter_map(|n| self.regex(key, n)).collect()
    }
}

/// Parses like Go's `ParseDuration`. A negative duration counts as unset.
fn go_duration(text: &str) -> Option<Duration> {
    const UNITS: [(&str, f64); 8] = [
        ("ns", 1e-9),
        ("us", 1e-6),
        ("µs", 1e-6),
        ("μs", 1e-6),
        ("ms", 1e-3),
        ("s", 1.0),
        ("m", 60.0),
        ("h", 3_600.0),
    ];
    let (is_negative, rest) = match text.strip_prefix(['-', '+']) {
        Some(rest) => (text.starts_with('-'), rest),
        None => (false, text),
    };
    let seconds = sum(rest, &UNITS).filter(|_| !rest.is_empty())?;
    let seconds = if is_negative { 0.0 } else { seconds };
    Duration::try_from_secs_f64(seconds).ok()
}

/// The sum of numbers with their units, such as `1h30m`.
pub(crate) fn sum(text: &str, units: &[(&str, f64)]) -> Option<f64> {
    let mut sum = 0.0;
    let mut rest = text;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, after) = rest.split_at(digits);
        let end = after.find(|c: char| c.is_ascii_digit() || c == '.');
        let (unit, after) = after.split_at(end.unwrap_or(after.len()));
        let (_, size) = units.iter().find(|(name, _)| *name == unit)?;
        sum += number.parse::<f64>().ok()? * size;
        rest = after;
    }
    Some(sum)
}

/// Formats `node` as YAML, with `<secret>` in place of possible secrets.
pub(crate) fn show(node: &Node<'_>, depth: usize, out: &mut String) {
    let indent = "  ".repeat(depth);
    match &node.kind {
        Kind::Map(pairs) => {
            for (key, value) in pairs {
                let name = &*key.text;
                let is_secret = is_sensitive(name) && !name.ends_with("_file")
                    || matches!(name, "body" | "send" | "cert");
                match &value.kind {
                    Kind::Map(values)
                        if matches!(
                            name,
                            "headers"
                                | "http_headers"
                                | "proxy_connect_header"
                                | "endpoint_params"
                                | "metadata"
                        ) =>
                    {
                        out.push_str(&format!("{indent}{name}:\n"));
                        for (key, value) in values {
                            let value = match &value.kind {
                                Kind::Scalar { text, plain }
                                    if config_reader::secret::is_public_header(&key.text) =>
                                {
                                    written(text, *plain)
                                }
                                _ => "<secret>".to_owned(),
                            };
                            out.push_str(&format!("{indent}  {}: {value}\n", key.text));
                        }
                    }
                    Kind::Scalar { text, plain } if name == "proxy_url" => {
                        let url = written(&redact::url(text), *plain);
                        out.push_str(&format!("{indent}{name}: {url}\n"));
                    }
                    Kind::Scalar { .. } if is_secret && !is_empty(value) => {
                        out.push_str(&format!("{indent}{}: <secret>\n", key.text));
                    }
                    Kind::Scalar { text, plain } => {
                        out.push_str(&format!(
                            "{indent}{}: {}\n",
                            key.text,
                            written(text, *plain)
                        ));
                    }
                    _ => {
                        out.push_str(&format!("{indent}{}:\n", key.text));
                        show(value, depth + 1, out);
                    }
                }
            }
        }
        Kind::List(items) => {
            for item in items {
                let mut inner = String::new();
                show(item, depth + 1, &mut inner);
                let inner = inner.trim_start();
                out.push_str(&format!("{indent}- {inner}"));
            }
        }
        Kind::Scalar { text, plain } => {
            out.push_str(&format!("{indent}{}\n", written(text, *plain)));
        }
        Kind::Refused => {}
    }
}

fn written(text: &str, plain: bool) -> String {
    if plain {
        return text.trim_start_matches('\0').to_owned();
    }
    serde_json::Value::from(text).to_string()
}
