//! Converts Gatus conditions to expectations.

use crate::builder::{Keys, Node};

#[derive(Debug, Default)]
pub(crate) struct Expected {
    /// Whether each status, starting at 100, is accepted.
    statuses: Vec<bool>,
    matches: Vec<String>,
    not_matches: Vec<String>,
    json: Vec<Node>,
    pub(crate) valid_for: Option<String>,
    /// The response time limit in milliseconds.
    pub(crate) slowest: Option<u64>,
    /// Whether the connection is expected to fail.
    pub(crate) is_inverted: bool,
    pub(crate) unsupported: Vec<String>,
    /// The converted conditions, each with the part that it examines.
    converted: Vec<(Part, String)>,
}

/// The part of a result that a condition examines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Status,
    Certificate,
    Body,
    /// A value in a JSON body.
    Value,
    /// Whether the connection succeeds, and how fast.
    Connection,
}

const FIRST: usize = 100;
const LAST: usize = 599;

/// Gatus operators and the corresponding roundsman keys.
pub(crate) const OPERATORS: [(&str, &str); 6] = [
    ("==", "equals"),
    ("!=", "not_equals"),
    ("<=", "at_most"),
    (">=", "at_least"),
    ("<", "less"),
    (">", "greater"),
];

impl Expected {
    pub(crate) fn parse(conditions: &[String]) -> Self {
        let mut expected = Self {
            statuses: vec![true; LAST + 1 - FIRST],
            ..Self::default()
        };
        for condition in conditions {
            match expected.add(condition) {
                Some(part) => expected.converted.push((part, condition.clone())),
                None => expected.unsupported.push(condition.clone()),
            }
        }
        expected
    }

    /// Marks the conditions on anything but `parts` and the connection as unsupported.
    pub(crate) fn only(&mut self, parts: &[Part]) {
        let converted = std::mem::take(&mut self.converted).into_iter();
        let (kept, removed): (Vec<_>, Vec<_>) =
            converted.partition(|(part, _)| *part == Part::Connection || parts.contains(part));
        self.converted = kept;
        self.unsupported
            .extend(removed.into_iter().map(|(_, condition)| condition));
    }

    /// Returns `None` if the condition is not supported.
    fn add(&mut self, condition: &str) -> Option<Part> {
        let (left, operator, right) = split(condition)?;
        let right = right.trim_matches('"');
        if is_placeholder(right) {
            return None;
        }
        match left {
            "[CONNECTED]" => {
                self.is_inverted |= (operator == "equals") != (right == "true");
                Some(Part::Connection)
            }
            "[STATUS]" => self.status(operator, right).map(|()| Part::Status),
            "[RESPONSE_TIME]" => {
                let limit: u64 = right.parse().ok()?;
                let is_limit = matches!(operator, "less" | "at_most") && limit > 0;
                is_limit.then(|| {
                    self.slowest = Some(limit.min(self.slowest.unwrap_or(u64::MAX)));
                    Part::Connection
                })
            }
            "[CERTIFICATE_EXPIRATION]" => {
                let is_limit = matches!(operator, "greater" | "at_least");
                // Gatus reads a bare number as nanoseconds, which is never the intended limit.
                config_reader::quantity::millis(right).filter(|_| is_limit)?;
                self.valid_for = Some(right.to_owned());
                Some(Part::Certificate)
            }
            "[BODY]" => self.body(operator, right).map(|()| Part::Body),
            "len([BODY])" => match (operator, right) {
                ("greater" | "not_equals", "0") | ("at_least", "1") => {
                    self.body("not_equals", "").map(|()| Part::Body)
                }
                _ => None,
            },
            other => self.value(other, operator, right).map(|()| Part::Value),
        }
    }

    fn status(&mut self, operator: &str, right: &str) -> Option<()> {
        if let Some(pattern) = right.strip_prefix("pat(").and_then(|t| t.strip_suffix(')')) {
            let is_match = operator == "equals";
            let pattern = regex::Regex::new(&format!("^{}$", glob_to_regex(pattern))).ok()?;
            for (at, accepted) in self.statuses.iter_mut().enumerate() {
                *accepted &= pattern.is_match(&(FIRST + at).to_string()) == is_match;
            }
            return matches!(operator, "equals" | "not_equals").then_some(());
        }
        let numbers = choices(right).unwrap_or_else(|| vec![right]);
        let numbers = numbers.into_iter().map(|number| number.parse().ok());
        let numbers: Vec<usize> = numbers.collect::<Option<_>>()?;
        let holds = |status: usize| match operator {
            "equals" => numbers.contains(&status),
            "not_equals" => !numbers.contains(&status),
            "less" => numbers.iter().all(|&n| status < n),
            "at_most" => numbers.iter().all(|&n| status <= n),
            "greater" => numbers.iter().all(|&n| status > n),
            _ => numbers.iter().all(|&n| status >= n),
        };
        for (at, accepted) in self.statuses.iter_mut().enumerate() {
            *accepted &= holds(FIRST + at);
        }
        Some(())
    }

    /// Adds a rule for the whole body, ignoring surrounding whitespace.
    fn body(&mut self, operator: &str, right: &str) -> Option<()> {
        let pattern = pattern(right, "\\s*");
        match operator {
            "equals" => self.matches.push(pattern),
            "not_equals" => self.not_matches.push(pattern),
            _ => return None,
        }
        Some(())
    }

    /// Adds a rule for a value in a JSON body.
    fn value(&mut self, left: &str, operator: &str, right: &str) -> Option<()> {
        let inner = |name: &str| left.strip_prefix(name)?.strip_suffix(')');
        let mut rule = Keys::default();
        if let Some(expression) = inner("has(") {
            let exists = (operator == "equals") == (right == "true");
            rule.put("path", Node::text(path(expression)?));
            rule.put(if exists { "exists" } else { "absent" }, Node::plain(true));
        } else if let Some(expression) = inner("len(") {
            let is_any = matches!((operator, right), ("greater", "0") | ("at_least", "1"));
            rule.put("path", Node::text(format!("{}[0]", path(expression)?)));
            rule.put("exists", Node::plain(true));
            return is_any.then(|| self.json.push(rule.map()));
        } else {
            rule.put("path", Node::text(path(left)?));
            let is_pattern = right.starts_with("pat(") || right.starts_with("any(");
            let value = match right.parse::<f64>() {
                _ if is_pattern && operator == "equals" => {
                    rule.put("matches", Node::Text(pattern(right, "")));
                    self.json.push(rule.map());
                    return Some(());
                }
                _ if is_pattern => return None,
                Ok(_) => Node::plain(right),
                Err(_) if matches!(right, "true" | "false") => Node::plain(right),
                Err(_) => Node::text(right),
            };
            rule.put(operator, value);
        }
        self.json.push(rule.map());
        Some(())
    }

    /// Removes `condition` from the unsupported conditions, and returns whether it was there.
    pub(crate) fn take(&mut self, condition: &str) -> bool {
        self.take_value(condition).is_some()
    }

    /// Removes the first unsupported condition that begins with `start`, and returns the rest of
    /// it.
    pub(crate) fn take_value(&mut self, start: &str) -> Option<String> {
        let mut all = self.unsupported.iter();
        let at = all.position(|condition| condition.starts_with(start))?;
        let condition = self.unsupported.remove(at);
        Some(condition[start.len()..].trim().to_owned())
    }

    /// Takes the patterns that the body must match and must not match.
    pub(crate) fn patterns(&mut self) -> [Vec<String>; 2] {
        [&mut self.matches, &mut self.not_matches].map(std::mem::take)
    }

    /// The `expect` of an HTTP probe.
    pub(crate) fn keys(self) -> Keys {
        let mut body = Keys::default();
        body.put("matches", Node::texts(self.matches));
        body.put("not_matches", Node::texts(self.not_matches));
        body.put("json", Node::List(self.json));
        let mut keys = Keys::default();
        let mut statuses = ranges(&self.statuses);
        match &statuses[..] {
            [Node::Text(range)] if range == "200-299" => {}
            [_] => keys.put("status", statuses.remove(0)),
            _ => keys.put("status", Node::List(statuses)),
        }
        keys.put("body", body.map());
        keys.put_plain("cert_valid_for", self.valid_for);
        keys
    }
}

fn split(condition: &str) -> Option<(&str, &'static str, &str)> {
    let (at, sign, name) = OPERATORS
        .iter()
        .filter_map(|&(sign, name)| Some((condition.find(&format!(" {sign} "))?, sign, name)))
        .min_by_key(|&(at, ..)| at)?;
    let right = &condition[at + sign.len() + 2..];
    Some((condition[..at].trim(), name, right.trim()))
}

/// The choices of `any(a, b)`.
fn choices(text: &str) -> Option<Vec<&str>> {
    let inner = text.strip_prefix("any(")?.strip_suffix(')')?;
    Some(inner.split(',').map(str::trim).collect())
}

/// Converts a literal, `any(…)` or `pat(…)` to a regular expression that allows `space` around it.
fn pattern(text: &str, space: &str) -> String {
    let whole = |inner: &str| match inner {
        "" => "^$".to_owned(),
        _ => format!("^{space}{inner}{space}$"),
    };
    if let Some(all) = choices(text) {
        let all: Vec<String> = all.iter().map(|one| regex::escape(one)).collect();
        return whole(&format!("({})", all.join("|")));
    }
    let Some(inner) = text.strip_prefix("pat(").and_then(|t| t.strip_suffix(')')) else {
        return whole(&regex::escape(text));
    };
    let (start, end) = (format!("^{space}"), format!("{space}$"));
    let start = if inner.starts_with('*') { "" } else { &start };
    let end = if inner.ends_with('*') { "" } else { &end };
    let inner = inner.trim_matches('*');
    let any = if inner.contains(['*', '?']) {
        "(?s)"
    } else {
        ""
    };
    let inner = glob_to_regex(inner);
    format!("{any}{start}{inner}{end}")
}

/// Converts a glob with `*`, `?` and `[a-z]` to a regular expression.
fn glob_to_regex(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let (one, after) = rest.split_at(first.len_utf8());
        rest = after;
        match first {
            '*' => out.push_str(".*"),
            '?' => out.push('.'),
            '[' if after.contains(']') => {
                let (class, after) = after.split_at(after.find(']').unwrap_or_default());
                out.push_str(&format!("[{class}]"));
                rest = &after[1..];
            }
            '\\' => {
                let next = after.chars().next().map_or(0, char::len_utf8);
                let (escaped, after) = after.split_at(next);
                out.push_str(&regex::escape(escaped));
                rest = after;
            }
            _ => out.push_str(&regex::escape(one)),
        }
    }
    out
}

/// Whether `text` refers to the response, as `[BODY].name` does.
fn is_placeholder(text: &str) -> bool {
    let inner = text.strip_prefix("len(").unwrap_or(text);
    let word = inner
        .strip_prefix('[')
        .and_then(|rest| rest.split_once(']'));
    word.is_some_and(|(word, _)| {
        word.len() > 1 && word.chars().all(|c| c.is_ascii_uppercase() || c == '_')
    })
}

/// `[BODY].a.b[0]` as a JSONPath.
fn path(expression: &str) -> Option<String> {
    let rest = expression.strip_prefix("[BODY]")?;
    let mut path = "$".to_owned();
    for (at, part) in rest.split('.').enumerate() {
        let (name, index) = part.split_at(part.find('[').unwrap_or(part.len()));
        let is_word = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        match name {
            "" if at == 0 => {}
            "" => return None,
            name if is_word && !name.starts_with(|c: char| c.is_ascii_digit()) => {
                path.push_str(&format!(".{name}"));
            }
            name => path.push_str(&format!("['{}']", name.replace('\'', "\\'"))),
        }
        path.push_str(index);
    }
    Some(path)
}

/// The ranges of accepted statuses, such as `200` or `"200-299"`.
fn ranges(statuses: &[bool]) -> Vec<Node> {
    let accepted = (FIRST..).zip(statuses).filter(|(_, accepted)| **accepted);
    let codes: Vec<usize> = accepted.map(|(code, _)| code).collect();
    let ranges = codes.chunk_by(|a, b| a + 1 == *b).map(|run| match run {
        [first, .., last] => Node::text(format!("{first}-{last}")),
        one => Node::plain(one[0]),
    });
    ranges.collect()
}
