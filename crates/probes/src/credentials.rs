//! Finds the credentials in a server's response or a job's output, by their form or by the name before them.
//!
//! `Redactor::text` does this for requests. It would hide most of "login service unavailable",
//! and every request id.

use std::ops::Range;
use std::sync::LazyLock;

use config_reader::secret::Redactor;
use model::redact::{HIDDEN, is_key, is_sensitive};
use regex::{Captures, Regex};

/// Limits the work for a text that consists of cookies or credentials.
pub(crate) const GUESSES_MAX: usize = 64;
/// Names that `is_sensitive` accepts, but which usually start a message.
const MESSAGES: [&str; 4] = ["code", "passed", "unauthorized", "unauthenticated"];
/// The values with which a health endpoint describes a component such as "auth".
const STATES: [&str; 8] = ["true", "false", "null", "up", "down", "ok", "pass", "fail"];

/// In each regex, the first group that matches is the value.
fn any_of(patterns: &[&str]) -> Regex {
    Regex::new(&patterns.join("|")).expect("the regex is valid")
}

static FORM: LazyLock<Regex> = LazyLock::new(|| {
    any_of(&[
        r"(?i:bearer)(?: +|%20|\+)([A-Za-z0-9._~+/=%-]{6,})",
        r"Basic +([a-z]*[A-Z0-9][A-Za-z0-9+/=]{6,})",
        r#":\\?/\\?/([^\s"/:]*:[^\s"]*|[^\s"/]+)@"#,
        r"(eyJ[A-Za-z0-9_-]{5,}[A-Za-z0-9_.-]*)",
        r"PRIVATE KEY-----([^-]{16,})",
    ])
});

/// A name and its separator in a query, a header, JSON, XML or a dump of variables.
static NAME: LazyLock<Regex> =
    LazyLock::new(|| any_of(&[r#"([A-Za-z0-9_.-]+)(?:\\?["']\]?)? *(=>|[=:>]|%3[Dd])\s*"#]));

/// A segment of a path. After two slashes it is a host, which the first alternative skips.
static SEGMENT: LazyLock<Regex> =
    LazyLock::new(|| any_of(&[r":\\?/\\?/", r"/([A-Za-z0-9_.:~%+=-]*[A-Za-z0-9_=-])"]));

/// A long option with a separate value, and the login of curl, as a shell prints them under `set -x`.
static OPTION: LazyLock<Regex> =
    LazyLock::new(|| any_of(&[r#"(?:^|\s)(--[a-z-]+|-u) +["']?([^\s"'-][^\s"']*)"#]));

static VALUE: LazyLock<Regex> = LazyLock::new(|| {
    any_of(&[
        r#"^\\"(.*?)(?:\\"|$)"#,
        r#"^"((?:\\.|[^"\\])*)"#,
        r"^'([^']*)",
        r"^\[([^\]]*)",
        r#"^([^\s"'&;<{][^\s"'&;<]*)"#,
    ])
});

/// Replaces the credentials in `text`, and the known `secrets`, with `***`.
pub fn redact(text: &str, mut secrets: Redactor) -> String {
    // One pass for both kinds, because hiding a part of a value would disguise the rest.
    let guesses = find(text).into_iter().take(GUESSES_MAX);
    guesses.for_each(|range| secrets.add(&text[range]));
    let options = OPTION.captures_iter(text);
    let options = options.filter(|it| is_sensitive(&it[1]) || it[2].contains(':'));
    for option in options.take(GUESSES_MAX) {
        secrets.option(&option[1], &option[2]);
    }
    // The redactor ignores short values.
    hide(&secrets.redact(text))
}

/// The positions of the credentials in `text`, ordered by their start. They may overlap.
fn find(text: &str) -> Vec<Range<usize>> {
    // Names within a value are skipped, which keeps the work linear.
    let mut covered = 0;
    let named = NAME.captures_iter(text).filter_map(|name| {
        let start = Some(name.get(0)?.end()).filter(|start| *start >= covered)?;
        let length = name[0].len();
        let is_end_tag = text[..start - length].ends_with("</");
        let value = value(&name[1], &name[2], &text[start..]).filter(|_| !is_end_tag)?;
        covered = start + value.end;
        Some(start + value.start..covered)
    });
    let formed = FORM.captures_iter(text).filter_map(|it| first_group(&it));
    let segments = SEGMENT
        .captures_iter(text)
        .filter_map(|it| first_group(&it));
    let keys = segments.filter(|range| is_key(&text[range.clone()]));
    let mut all = Vec::from_iter(named.chain(formed).chain(keys));
    all.sort_by_key(|range| range.start);
    all
}

/// Replaces every credential in `text` with `***`.
fn hide(text: &str) -> String {
    let mut safe = String::new();
    let mut done = 0;
    for range in find(text) {
        if range.start >= done {
            safe.extend([&text[done..range.start], HIDDEN]);
        }
        done = done.max(range.end);
    }
    safe + &text[done..]
}

/// The position of the value at the start of `rest`, if `name` makes it a credential.
fn value(name: &str, separator: &str, rest: &str) -> Option<Range<usize>> {
    let name = name.to_ascii_lowercase();
    if !is_sensitive(&name) || separator != "=" && MESSAGES.contains(&&*name) {
        return None;
    }
    let mut range = first_group(&VALUE.captures(rest)?)?;
    if range.start == 0 {
        // These headers have several words.
        if name.ends_with("cookie") || name.ends_with("authorization") {
            range.end = rest.find(['\r', '\n', '<']).unwrap_or(rest.len());
        }
        range.end = rest[..range.end].trim_end_matches([',', '}']).len();
    }
    let value = &rest[range.clone()];
    let is_state = STATES.iter().any(|state| state.eq_ignore_ascii_case(value));
    (!value.is_empty() && !is_state).then_some(range)
}

fn first_group(captures: &Captures<'_>) -> Option<Range<usize>> {
    Some(captures.iter().skip(1).flatten().next()?.range())
}
