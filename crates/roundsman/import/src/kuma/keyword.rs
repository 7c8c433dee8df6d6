//! Converts a keyword to a regex.
//!
//! Kuma parses a JSON response and serializes it again before it searches, which removes white
//! space and unnecessary escapes. The probe searches the body as it was sent.

use std::sync::LazyLock;

use regex::{Regex, escape};

use super::intent;
use super::monitor::Monitor;
use crate::builder::Node;

const PUNCTUATION: [char; 6] = ['{', '}', '[', ']', ':', ','];
/// The ASCII characters that the encoders of Go, .NET and Gson write as `\u` escapes.
const ESCAPED: &str = "&'+<=>";

static REMOVED_ESCAPE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"^\\(/|u[[:xdigit:]]{4})").expect("the pattern is valid"));

/// A keyword, read as an excerpt of a JSON document.
#[derive(Default)]
struct Excerpt {
    /// Matches the ways in which a server may write it.
    pattern: String,
    /// The characters outside of strings, with a comma for each quote.
    syntax: String,
    /// Whether it has white space or an escape that Kuma removes from the response.
    is_removed: bool,
}

impl Excerpt {
    /// Returns `None` if the keyword cannot start inside, or outside, a string.
    fn read(keyword: &str, mut is_in_string: bool) -> Option<Self> {
        let mut excerpt = Self::default();
        let mut is_escaped = false;
        let mut previous = None;

        for (at, next) in keyword.char_indices() {
            let is_gap = |before| PUNCTUATION.contains(&before) || PUNCTUATION.contains(&next);
            if !is_in_string && previous.is_some_and(is_gap) {
                excerpt.pattern += r"\s*";
            }
            if next == '"' && !is_escaped {
                is_in_string = !is_in_string;
                excerpt.syntax.push(',');
            } else if !is_in_string {
                excerpt.syntax.push(next);
                excerpt.is_removed |= next.is_whitespace();
            }

            is_escaped = next == '\\' && !is_escaped;
            excerpt.is_removed |= is_escaped && REMOVED_ESCAPE.is_match(&keyword[at..]);
            excerpt.pattern += &character(next, is_in_string);
            previous = Some(next);
        }

        let is_separator = |c: char| c.is_whitespace() || PUNCTUATION.contains(&c);
        let is_value = |word: &str| {
            "true false null".contains(word)
                || word
                    .chars()
                    .all(|c| c.is_ascii_digit() || "+-.".contains(c))
        };
        let is_valid = excerpt.syntax.split(is_separator).all(is_value);
        is_valid.then_some(excerpt)
    }

    /// The reading with the most JSON syntax. Without quotes, brackets or a leading colon, the keyword is text.
    fn of(keyword: &str) -> Option<Self> {
        let has_syntax = keyword.contains(['"', '{', '}', '[', ']']) || keyword.starts_with(':');
        let outside = Self::read(keyword, false).filter(|_| has_syntax);
        let readings = outside.into_iter().chain(Self::read(keyword, true));
        readings.max_by_key(|it| it.syntax.matches(PUNCTUATION).count())
    }
}

/// Matches `c` and, in a string, its escape.
fn character(c: char, is_in_string: bool) -> String {
    let plain = escape(c.encode_utf8(&mut [0; 4]));
    match c {
        '/' if is_in_string => r"\\?/".to_owned(),
        _ if is_in_string && (!c.is_ascii() || ESCAPED.contains(c)) => {
            let unit = |unit: &u16| format!(r"\\u{unit:04x}");
            let units: Vec<String> = c.encode_utf16(&mut [0; 2]).iter().map(unit).collect();
            format!("({plain}|(?i){})", units.concat())
        }
        _ => plain,
    }
}

/// The value of `expect.body`.
pub(super) fn rule(monitor: &mut Monitor<'_>) -> Node {
    let keyword = monitor.get("keyword").text().unwrap_or_default();
    let is_inverted = monitor.get("invert_keyword").is_true();
    intent::keyword(monitor, &keyword, is_inverted);

    let plain = escape(&keyword);
    let pattern = match Excerpt::of(&keyword) {
        Some(excerpt) if excerpt.is_removed => {
            monitor.entry.warn(
                "the keyword is not searched for in a body that starts like JSON, because it has \
                 spaces or escapes that Uptime Kuma removes from JSON; write it without them",
            );
            let may_be_first = !keyword.trim_start().starts_with(['[', '{']);
            let optional = if may_be_first { "?" } else { "" };
            format!(r"(?s)\A\s*([^\s\[{{].*){optional}{plain}")
        }
        // An escape in another body, such as in the script of a page, is not the keyword.
        Some(Excerpt { pattern, .. }) if pattern != plain => {
            format!(r#"{plain}|(?s)\A\s*([\[{{"].*)?{pattern}"#)
        }
        _ => plain,
    };
    if is_inverted {
        Node::single("not_matches", Node::Text(pattern))
    } else {
        Node::single("matches", Node::Text(pattern))
    }
}
