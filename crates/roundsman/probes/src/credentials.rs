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
/// The ends of names that `is_sensitive` accepts, but whose value is a path or a message.
const HARMLESS_ENDS: [&str; 5] = ["file", "path", "dir", "error", "exception"];
/// The ends of names after which even a plain word is a credential.
const SECRET_ENDS: [&str; 5] = ["password", "passphrase", "secret", "token", "key"];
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
        // For other programs, `-p` is a port or a path.
        r"\b(?:mysql|mariadb)[a-z-]* (?:[^\s]+ ){0,16}?-p([^\s]+)",
        r"\bsshpass +-p *([^\s]+)",
    ])
});

/// A name and its separator in a query, a header, JSON, XML or a dump of variables.
static NAME: LazyLock<Regex> =
    LazyLock::new(|| any_of(&[r#"([A-Za-z0-9_.-]+)(?:\\?["']\]?)? *(=>|[=:>]|%3[Dd])\s*"#]));

/// A segment of a path, or a value in a query. After two slashes it is a host, which the first alternative skips.
static SEGMENT: LazyLock<Regex> = LazyLock::new(|| {
    any_of(&[
        r":\\?/\\?/",
        r"(?:/|[?&][A-Za-z0-9_-]+=)([A-Za-z0-9_.:~%+=-]*[A-Za-z0-9_=-])",
    ])
});

/// The start of a message rather than a value: a short word or number that another word follows.
static PROSE: LazyLock<Regex> =
    LazyLock::new(|| any_of(&[r"^(?:[A-Z]?[a-z]{1,12}|[0-9]{1,5}) [A-Za-z]"]));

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
    let options = options.filter(|it| names_credential(&it[1]) || it[2].contains(':'));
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
        let rest = &text[start..];
        let is_value = !is_end_tag && !starts_message(&name, rest);
        let value = value(&name[1], &name[2], rest).filter(|_| is_value)?;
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

fn names_credential(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    is_sensitive(&name) && !HARMLESS_ENDS.iter().any(|end| name.ends_with(end))
}

/// Whether `rest` follows a match of [`NAME`] as in "keycloak: connection refused" or "exit code=2".
fn starts_message(found: &Captures<'_>, rest: &str) -> bool {
    let name = found[1].to_ascii_lowercase();
    if name == "code" {
        let word = rest.split(|c: char| !c.is_ascii_alphanumeric()).next();
        return word.is_some_and(|it| it.parse::<u8>().is_ok());
    }

    let has_several_words = name.ends_with("cookie") || name.ends_with("authorization");
    let is_on_next_line = found[0].contains('\n');
    let is_secret = !is_on_next_line && SECRET_ENDS.iter().any(|end| name.ends_with(end));
    &found[2] == ":" && !has_several_words && !is_secret && PROSE.is_match(rest)
}

/// The position of the value at the start of `rest`, if `name` makes it a credential.
fn value(name: &str, separator: &str, rest: &str) -> Option<Range<usize>> {
    let name = name.to_ascii_lowercase();
    if !names_credential(&name) || separator != "=" && MESSAGES.contains(&&*name) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_errors_of_common_programs_are_kept() {
        for text in [
            "grep: /etc/passwd: Permission denied",
            "keycloak: connection refused",
            "ssh-keygen: command not found",
            "KeyError: 'name'",
            "exit code=2",
            "Deleted sessions: 5 of 50",
            "restic --password-file /etc/restic/repository",
            "Error refreshing token:\nconnection refused",
            "mkdir -pv /srv/backups && mysql -h db -P3306 shop",
        ] {
            assert_eq!(redact(text, Redactor::default()), text);
        }
    }

    #[test]
    fn the_credentials_of_common_programs_are_hidden() {
        for (text, shown) in [
            (
                "+ mysqldump -u app -pzq2pw shop",
                "+ mysqldump -u app -p*** shop",
            ),
            ("+ sshpass -p zq2pw ssh db", "+ sshpass -p *** ssh db"),
            (
                "https://h/?appid=q7ZtLw2KpXv9RbN4mYc8HdSa",
                "https://h/?appid=***",
            ),
            (
                "invalid password: zebra for root",
                "invalid password: *** for root",
            ),
            ("password:\n  zq2pw", "password:\n  ***"),
            ("/callback?code=4f9a1c", "/callback?code=***"),
        ] {
            assert_eq!(redact(text, Redactor::default()), shown);
        }
    }
}
