//! JSON paths with bounded nesting, result size and evaluation time.
//!
//! The library has no limits: its parser recurses and backtracks, and a query cannot be cancelled.
//! [`Path::parse`] therefore measures a path first, and rewrites each filter `?f` to
//! `?in_time(0) && (f)`, so that all filters stop at a deadline. The work between two filter calls
//! is bounded by [`SELECTED_MAX`].

use std::cell::{Cell, RefCell};
use std::time::Instant;

use config_reader::regexes;
use model::Reason;
use net::ProbeError;
use regex::bytes::Regex;
use serde_json::Value;
use serde_json_path::JsonPath;
use serde_json_path::functions::{LogicalType, ValueType};

use super::document::Document;
use crate::capacity::overrun;

const LENGTH_MAX: usize = 2_048;
/// Nested brackets and parentheses of any kind.
const DEPTH_MAX: usize = 16;
/// Nested filters and function calls. Each level multiplies the parser's backtracking.
const CALLS_MAX: usize = 5;
/// Values that a path may select in the worst case, counting repeats.
const SELECTED_MAX: usize = 8_000_000;
const CACHED_REGEXES: usize = 8;

thread_local! {
    static DEADLINE: Cell<Option<Instant>> = const { Cell::new(None) };
    /// The library's own `match` and `search` compile their pattern again for every value.
    static REGEXES: RefCell<Vec<(String, Option<Regex>)>> = const { RefCell::new(Vec::new()) };
}

/// A compiled RFC 9535 path.
#[derive(Debug, Default)]
pub(crate) struct Path {
    query: JsonPath,
    /// Leading member names. The path reads nothing outside the value that they lead to.
    pub(crate) prefix: Vec<String>,
    /// The number of `..` segments.
    descents: u32,
    /// The product of the sizes of all selector lists, such as `[0,1]`.
    unions: usize,
    has_filter: bool,
    /// The work of parsing it: a character counts double for each enclosing filter or call.
    pub(crate) cost: usize,
}

/// An open bracket or parenthesis.
struct Open {
    is_call: bool,
    in_filter: bool,
    selectors: usize,
}

impl Path {
    /// Errors do not quote `text`, because it may come from a variable.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text.len() > LENGTH_MAX {
            return Err(format!(
                "the JSONPath is longer than {LENGTH_MAX} bytes; split it into several rules"
            ));
        }
        let mut path = Self {
            unions: 1,
            prefix: prefix(text),
            ..Self::default()
        };
        let guarded = path.scan(text)?;
        // The original is parsed first, so that an error has the position that the user sees.
        let query = JsonPath::parse(text).and_then(|_| JsonPath::parse(&guarded));
        path.query = query.map_err(|error| {
            format!(
                "the JSONPath is not valid at character {}: {}; examples: $.status, \
                 $.items[0].name",
                error.position(),
                error.message()
            )
        })?;
        Ok(path)
    }

    /// Measures `text` and returns it with a deadline check in every filter.
    fn scan(&mut self, text: &str) -> Result<String, String> {
        let mut guarded = String::new();
        let mut open = Vec::<Open>::new();
        let mut quote = None;
        let mut is_escaped = false;
        let mut previous = ' ';

        for c in text.chars() {
            match (c, open.last_mut()) {
                _ if is_escaped => is_escaped = false,
                _ if quote == Some(c) => quote = None,
                _ if quote.is_some() => is_escaped = c == '\\',
                ('\'' | '"', _) => quote = Some(c),
                ('.', _) if previous == '.' => self.descents += 1,
                ('[' | '(', _) => open.push(Open {
                    is_call: c == '(' && (previous.is_alphanumeric() || previous == '_'),
                    in_filter: false,
                    selectors: 1,
                }),
                ('?', Some(last)) => (last.in_filter, self.has_filter) = (true, true),
                (',' | ']' | ')', Some(last)) => {
                    if std::mem::take(&mut last.in_filter) {
                        guarded.push(')');
                    }
                    if c == ',' {
                        last.selectors += usize::from(!last.is_call);
                    } else {
                        self.unions = self.unions.saturating_mul(last.selectors);
                        open.pop();
                    }
                }
                _ => {}
            }

            guarded.push(c);
            if c == '?' && quote.is_none() {
                guarded.push_str("in_time(0) && (");
            }

            let calls = open
                .iter()
                .filter(|open| open.is_call || open.in_filter)
                .count();
            self.cost += 1 << calls;
            if open.len() > DEPTH_MAX || calls > CALLS_MAX {
                return Err(format!(
                    "the JSONPath is nested too deeply (limit: {DEPTH_MAX} levels, {CALLS_MAX} of them filters or functions); simplify it"
                ));
            }
            previous = c;
        }

        // The parser panics if the text ends within a `\u` escape.
        match quote {
            Some(quote) => Err(format!(
                "the JSONPath is not valid: a string has no closing {quote}; add it"
            )),
            None => Ok(guarded),
        }
    }

    /// Whether the path visits each value at most once.
    pub(crate) const fn is_linear(&self) -> bool {
        !self.has_filter && self.descents == 0 && self.unions == 1
    }

    pub(crate) fn select<'d>(
        &self,
        document: &'d Document,
        deadline: Instant,
    ) -> Result<Vec<&'d Value>, ProbeError> {
        // Each further `..` can select a value once more for each of its ancestors.
        let repeats = document
            .depth
            .max(1)
            .saturating_pow(self.descents.saturating_sub(1));
        let repeats = repeats.saturating_mul(self.unions);
        if repeats > 1 && repeats.saturating_mul(document.values) > SELECTED_MAX {
            let detail = format!(
                "the JSONPath could select more than {SELECTED_MAX} values from this body; use fewer '..' segments and selector lists"
            );
            return Err(ProbeError::new(Reason::TooLarge, detail));
        }

        DEADLINE.set(Some(deadline));
        let selected = self.query.query(&document.root).all();
        REGEXES.take();
        if is_in_time() {
            Ok(selected)
        } else {
            Err(overrun())
        }
    }
}

fn prefix(text: &str) -> Vec<String> {
    // A second `$` lets a filter read any part of the document.
    let Some(rest) = text.strip_prefix("$.").filter(|rest| !rest.contains('$')) else {
        return Vec::new();
    };
    let dotted = rest.split('[').next().unwrap_or(rest);
    let is_name =
        |name: &&str| !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || c == '_');
    dotted
        .split('.')
        .take_while(is_name)
        .map(str::to_owned)
        .collect()
}

fn is_in_time() -> bool {
    DEADLINE
        .get()
        .is_none_or(|deadline| Instant::now() < deadline)
}

// The parser rejects a call without arguments.
#[serde_json_path_macros::function]
fn in_time(_unused: ValueType) -> LogicalType {
    is_in_time().into()
}

#[serde_json_path_macros::function(name = "match")]
fn match_whole(text: ValueType, pattern: ValueType) -> LogicalType {
    is_match(&text, &pattern, ("^", "$")).into()
}

#[serde_json_path_macros::function]
fn search(text: ValueType, pattern: ValueType) -> LogicalType {
    is_match(&text, &pattern, ("", "")).into()
}

/// A value that is not a string or a pattern that is not valid does not match (RFC 9535, 2.4.6).
fn is_match(text: &ValueType<'_>, pattern: &ValueType<'_>, (start, end): (&str, &str)) -> bool {
    let (Some(Value::String(text)), Some(Value::String(pattern))) =
        (text.as_value(), pattern.as_value())
    else {
        return false;
    };
    let pattern = format!("(?R){start}({pattern}){end}");
    REGEXES.with_borrow_mut(|cache| {
        let at = cache.iter().position(|(known, _)| *known == pattern);
        let at = at.unwrap_or_else(|| {
            // The library limits the compiled size to 10 MiB.
            let regex = (pattern.len() <= regexes::LENGTH_MAX).then(|| Regex::new(&pattern));
            cache.truncate(CACHED_REGEXES - 1);
            cache.push((pattern, regex.and_then(Result::ok)));
            cache.len() - 1
        });
        cache[at]
            .1
            .as_ref()
            .is_some_and(|regex| regex.is_match(text.as_bytes()))
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn select(path: &str, body: &str, millis: u64) -> Result<Vec<Value>, ProbeError> {
        let path = Path::parse(path).unwrap();
        let document = Document::parse(body.as_bytes(), &[&path.prefix], 1 << 20).unwrap();
        let selected = path.select(&document, Instant::now() + Duration::from_millis(millis))?;
        Ok(selected.into_iter().cloned().collect())
    }

    #[test]
    fn guards_and_pruning_do_not_change_the_result() {
        let body =
            r#"{"max": 1, "a": {"b": [{"n": 1, "s": "?],'"}, {"n": 2, "s": "up", "l": [3]}]}}"#;
        let whole: Value = serde_json::from_str(body).unwrap();
        for (path, count) in [
            ("$", 1),
            ("$.a.b", 1),
            ("$.a.b.n", 0),
            ("$.a..n", 2),
            ("$.a.*[0]", 1),
            ("$.a.b[?@.n > $.max]", 1),
            ("$.a.b[? @.n == 1 || @.l , 0, ?!@.l].n", 4),
            (r"$.a.b[?@.s == '?],\'']", 1),
            ("$.a.b[?count(@.l[?@ > 2]) == 1]", 1),
            ("$..[?match(@.s, 'u')]", 0),
            (r"$..[?match(@.s, '\\w{1,100}')]", 1),
            ("$..[?match(@.s, 'u.') && search(@.s, 'p')]", 1),
        ] {
            let expected = JsonPath::parse(path).unwrap().query(&whole).all();
            let found = select(path, body, 60_000).unwrap();
            assert_eq!(Vec::from_iter(&found), expected, "{path}");
            assert_eq!(found.len(), count, "{path}");
        }
    }

    #[test]
    fn a_path_that_ends_within_an_escape_is_an_error() {
        for path in [r"$['\u", r#"$..[?"\ud"#, r"$['\ud83d\u"] {
            assert!(Path::parse(path).unwrap_err().contains("no closing"));
        }
    }

    #[test]
    fn deep_paths_are_refused_before_parsing() {
        for (open, close) in [("(", ")"), ("@[?", "]"), ("length(", ")"), ("!(", "")] {
            let path = format!("$[?{}@{}]", open.repeat(200), close.repeat(200));
            assert!(Path::parse(&path).unwrap_err().contains("too deeply"));
        }
        assert!(Path::parse(&format!("${}", ".a".repeat(2_000))).is_err());
    }

    #[test]
    fn paths_that_multiply_their_work_are_stopped() {
        let deep = format!("{}1{}", "[".repeat(100), "]".repeat(100));
        for segment in ["..*", "[0,0,0]"] {
            let error = select(&format!("${}", segment.repeat(30)), &deep, 60_000);
            assert_eq!(error.unwrap_err().reason(), Some(Reason::TooLarge));
        }
        let wide = format!("[{}1]", "1,".repeat(2_000));
        assert_eq!(select("$[?$[?$[?$[?@ == 2]]]]", &wide, 20), Err(overrun()));
    }
}
