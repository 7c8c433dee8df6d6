//! Gatus' conditions as expectations of ours.

use crate::draft::{Keys, Node};

/// What all conditions of an endpoint together expect.
#[derive(Debug)]
pub(crate) struct Expected {
    /// Which statuses from 100 on are good.
    statuses: Vec<bool>,
    matches: Vec<String>,
    not_matches: Vec<String>,
    json: Vec<Node>,
    pub(crate) valid_for: Option<String>,
    /// In milliseconds.
    pub(crate) slowest: Option<u64>,
    /// It is good when it can't be reached.
    pub(crate) is_upside_down: bool,
    /// Conditions that ours can't say.
    pub(crate) left_out: Vec<String>,
    /// All others, with what they look at.
    said: Vec<(Part, String)>,
}

/// What a condition looks at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Status,
    Certificate,
    Body,
    /// A value in a JSON body.
    Value,
    /// Whether there is an answer, and when.
    Answer,
}

const FIRST: usize = 100;
const LAST: usize = 599;

/// Gatus' operators, and ours.
const OPERATORS: [(&str, &str); 6] = [
    ("==", "equals"),
    ("!=", "not_equals"),
    ("<=", "at_most"),
    (">=", "at_least"),
    ("<", "less"),
    (">", "greater"),
];

impl Expected {
    pub(crate) fn of(conditions: &[String]) -> Self {
        let mut expected = Self {
            statuses: vec![true; LAST + 1 - FIRST],
            matches: Vec::new(),
            not_matches: Vec::new(),
            json: Vec::new(),
            valid_for: None,
            slowest: None,
            is_upside_down: false,
            left_out: Vec::new(),
            said: Vec::new(),
        };
        for condition in conditions {
            match expected.add(condition) {
                Some(part) => expected.said.push((part, condition.clone())),
                None => expected.left_out.push(condition.clone()),
            }
        }
        expected
    }

    /// Only these parts, and whether anything answers, are looked at by the kind of probe.
    pub(crate) fn only(&mut self, parts: &[Part]) {
        let said = std::mem::take(&mut self.said).into_iter();
        let (stay, go): (Vec<_>, Vec<_>) =
            said.partition(|(part, _)| *part == Part::Answer || parts.contains(part));
        self.said = stay;
        self.left_out
            .extend(go.into_iter().map(|(_, condition)| condition));
    }

    /// None if there is no equal.
    fn add(&mut self, condition: &str) -> Option<Part> {
        let (left, operator, right) = split(condition)?;
        let right = right.trim_matches('"');
        if is_placeholder(right) {
            return None;
        }
        match left {
            "[CONNECTED]" => {
                self.is_upside_down |= (operator == "equals") != (right == "true");
                Some(Part::Answer)
            }
            "[STATUS]" => self.status(operator, right).map(|()| Part::Status),
            "[RESPONSE_TIME]" => {
                let limit: u64 = right.parse().ok()?;
                let is_limit = matches!(operator, "less" | "at_most") && limit > 0;
                self.slowest = Some(limit.min(self.slowest.unwrap_or(u64::MAX)));
                is_limit.then_some(Part::Answer)
            }
            "[CERTIFICATE_EXPIRATION]" => {
                let is_limit = matches!(operator, "greater" | "at_least");
                // There a number alone is one of nanoseconds, and no limit that anybody meant.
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
            let is_meant = operator == "equals";
            let pattern = regex::Regex::new(&format!("^{}$", wild(pattern))).ok()?;
            for (at, good) in self.statuses.iter_mut().enumerate() {
                *good &= pattern.is_match(&(FIRST + at).to_string()) == is_meant;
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
        for (at, good) in self.statuses.iter_mut().enumerate() {
            *good &= holds(FIRST + at);
        }
        Some(())
    }

    /// A rule for the whole body, without the space around it.
    fn body(&mut self, operator: &str, right: &str) -> Option<()> {
        let pattern = pattern(right, "\\s*");
        match operator {
            "equals" => self.matches.push(pattern),
            "not_equals" => self.not_matches.push(pattern),
            _ => return None,
        }
        Some(())
    }

    /// A rule for a value in a JSON body.
    fn value(&mut self, left: &str, operator: &str, right: &str) -> Option<()> {
        let inner = |name: &str| left.strip_prefix(name)?.strip_suffix(')');
        let mut rule = Keys::default();
        if let Some(place) = inner("has(") {
            let is_there = (operator == "equals") == (right == "true");
            rule.put("path", Node::text(path(place)?));
            rule.put(
                if is_there { "exists" } else { "absent" },
                Node::plain(true),
            );
        } else if let Some(place) = inner("len(") {
            let is_any = matches!((operator, right), ("greater", "0") | ("at_least", "1"));
            rule.put("path", Node::text(format!("{}[0]", path(place)?)));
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

    /// Whether `condition` is among those that were left out; it no longer is.
    pub(crate) fn take(&mut self, condition: &str) -> bool {
        self.take_value(condition).is_some()
    }

    /// What follows `start` in a condition that was left out, and no longer is.
    pub(crate) fn take_value(&mut self, start: &str) -> Option<String> {
        let mut all = self.left_out.iter();
        let at = all.position(|condition| condition.starts_with(start))?;
        let condition = self.left_out.remove(at);
        Some(condition[start.len()..].trim().to_owned())
    }

    /// What the whole answer must match, and must not.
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

/// The whole of a text with `space` around it, one of `any(…)`, or what `pat(…)` leaves open.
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
    let inner = wild(inner);
    format!("{any}{start}{inner}{end}")
}

/// `*`, `?` and `[a-z]` as a regex has them.
fn wild(text: &str) -> String {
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

/// Whether it stands for something of the answer, such as `[BODY].name`.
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
fn path(place: &str) -> Option<String> {
    let rest = place.strip_prefix("[BODY]")?;
    let mut path = "$".to_owned();
    for part in rest.split('.').enumerate() {
        let (at, part) = part;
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

/// Runs of good statuses: `200`, `"200-299"`.
fn ranges(statuses: &[bool]) -> Vec<Node> {
    let mut ranges = Vec::new();
    let mut start = None;
    for (at, is_good) in statuses.iter().copied().chain([false]).enumerate() {
        match (start, is_good) {
            (None, true) => start = Some(at),
            (Some(first), false) => {
                let (first, last) = (FIRST + first, FIRST + at - 1);
                ranges.push(if first == last {
                    Node::plain(first)
                } else {
                    Node::text(format!("{first}-{last}"))
                });
                start = None;
            }
            _ => {}
        }
    }
    ranges
}
