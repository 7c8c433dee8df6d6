//! Puts the failure of a check into plain words, such as "502 Bad Gateway".
//!
//! Pages show these words, and a search finds them. The stored details, the API, metrics and notifications keep
//! the text of [`failure`], on which programs rely. That text is also the fallback here.

use health::{Detail, Phase, Reason};
use hyper::StatusCode;

use super::failure::failure;

/// The statuses that pass unless a target names others.
const DEFAULT_STATUSES: &str = "200-299";
/// The characters with a special meaning in a regular expression.
pub const REGEX_SYNTAX: &str = r"\.+*?()|[]{}^$";
/// The flag with which a regular expression ignores case.
const IGNORE_CASE: &str = "(?i)";

/// Describes a reason and its stored detail in one line. Returns `None` without a reason.
pub fn describe(reason: Reason, detail: Option<&str>) -> Option<String> {
    failure(reason, detail).map(|error| reword(&error))
}

/// Like [`describe`], for a reason and a detail that are already joined, as in the `error` fields of the API.
pub fn reword(error: &str) -> String {
    let (finding, appended) = error.split_at(finding_length(error));
    let (description, detail) = finding.split_once(": ").unwrap_or((finding, ""));

    let words = match reason_of(description) {
        Some(Reason::Status(status)) => Some(wrong_status(status, detail)),
        Some(Reason::BodyMismatch) => wrong_body(detail),
        // A command has this reason too, so the words must not mention a server.
        Some(Reason::Timeout(_)) => Some(with_detail("No response in time", detail)),
        _ => None,
    };
    words.map_or_else(|| error.to_owned(), |words| words + appended)
}

/// The length of `error` without further lines, the note about a sole voter, and a trace id.
fn finding_length(error: &str) -> usize {
    let mut finding = error.lines().next().unwrap_or_default();

    if finding.ends_with(" alone)")
        && let Some((before, _)) = finding.rsplit_once(" (seen by ")
    {
        finding = before;
    }

    if let Some(id) = Detail::trace_id(finding)
        && let Some(before) = finding.strip_suffix(&Detail::TraceId(id).to_string())
    {
        finding = before.trim_end_matches([';', ':', ' ']);
    }

    finding.len()
}

/// The reason with this description, if it is one of those that have other words.
fn reason_of(description: &str) -> Option<Reason> {
    let number = description.rsplit(' ').next()?.parse();
    let candidates = [
        Reason::Status(number.unwrap_or_default()),
        Reason::BodyMismatch,
        Reason::Timeout(Phase::Processing),
    ];
    candidates
        .into_iter()
        .find(|reason| reason.description() == description)
}

fn with_detail(words: &str, detail: &str) -> String {
    if detail.is_empty() {
        words.to_owned()
    } else {
        format!("{words}: {detail}")
    }
}

fn wrong_status(status: u16, detail: &str) -> String {
    let code = StatusCode::from_u16(status).ok();
    let is_success = code.is_some_and(|code| code.is_success());
    let words = match code.and_then(|code| code.canonical_reason()) {
        Some(phrase) => format!("{status} {phrase}"),
        None => format!("HTTP status {status}"),
    };

    match Detail::parse(detail) {
        Detail::Expected(DEFAULT_STATUSES) if !is_success => words,
        Detail::Expected(statuses) => format!("{words} (expected {statuses})"),
        // "200 OK" alone would not read as a failure.
        _ if is_success && detail.is_empty() => format!("{words} (expected another status)"),
        _ => with_detail(&words, detail),
    }
}

fn wrong_body(detail: &str) -> Option<String> {
    match Detail::parse(detail) {
        Detail::NoMatch(text) => missing_content(text),
        Detail::ForbiddenMatch(pattern) => Some(forbidden_content(pattern)),
        _ => None,
    }
}

/// `text` has the form "PATTERN in the body (17 bytes)".
fn missing_content(text: &str) -> Option<String> {
    let (pattern, size) = text.rsplit_once(" in the body")?;
    let is_complete = size.is_empty() || size.ends_with(" bytes)");
    if !is_complete {
        return None;
    }

    let is_empty = size == " (0 bytes)";
    let subject = if is_empty {
        "The page is empty, so it"
    } else {
        "The page"
    };
    let Some(keyword) = keyword(pattern) else {
        return Some(format!(
            "{subject} does not match the regular expression {pattern}"
        ));
    };

    let has_case = keyword.to_lowercase() != keyword.to_uppercase();
    let note = if has_case && !is_empty && !pattern.starts_with(IGNORE_CASE) {
        " (case matters)"
    } else {
        ""
    };
    Some(format!("{subject} does not contain \"{keyword}\"{note}"))
}

fn forbidden_content(pattern: &str) -> String {
    match keyword(pattern) {
        Some(keyword) => format!("The page contains the forbidden text \"{keyword}\""),
        None => format!("The page matches the forbidden regular expression {pattern}"),
    }
}

/// The text that `pattern` finds, unless it uses any syntax besides escapes and [`IGNORE_CASE`].
fn keyword(pattern: &str) -> Option<String> {
    // Other escapes, such as `\d` and `\<`, stand for classes and positions.
    let is_escapable = |character: &char| {
        *character == ' ' || character.is_ascii_punctuation() && !"<>".contains(*character)
    };

    let mut characters = pattern.strip_prefix(IGNORE_CASE).unwrap_or(pattern).chars();
    let mut text = String::new();
    while let Some(character) = characters.next() {
        if character == '\\' {
            text.push(characters.next().filter(is_escapable)?);
        } else if REGEX_SYNTAX.contains(character) {
            return None;
        } else {
            text.push(character);
        }
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_has_its_phrase_and_any_unusual_expectation() {
        for (status, detail, expected) in [
            (502, "expected 200-299", "502 Bad Gateway"),
            (502, "", "502 Bad Gateway"),
            (
                404,
                "expected 200, 301",
                "404 Not Found (expected 200, 301)",
            ),
            (200, "expected 401", "200 OK (expected 401)"),
            (200, "", "200 OK (expected another status)"),
            (522, "expected 200-299", "HTTP status 522"),
            (400, "invalid_scope", "400 Bad Request: invalid_scope"),
        ] {
            let words = describe(Reason::Status(status), Some(detail));
            assert_eq!(words.as_deref(), Some(expected));
        }
    }

    #[test]
    fn a_pattern_is_quoted_as_text_only_if_it_is_plain_text() {
        for (detail, expected) in [
            (
                "no match of add to cart in the body (17 bytes)",
                r#"The page does not contain "add to cart" (case matters)"#,
            ),
            (
                r"no match of \$5\.00 in the body (17 bytes)",
                r#"The page does not contain "$5.00""#,
            ),
            (
                "no match of (?i)cart in the body (17 bytes)",
                r#"The page does not contain "cart""#,
            ),
            (
                "no match of cart in the body (0 bytes)",
                r#"The page is empty, so it does not contain "cart""#,
            ),
            (
                r"no match of \d items in the body (17 bytes)",
                r"The page does not match the regular expression \d items",
            ),
            (
                "the body matches Error: 5",
                r#"The page contains the forbidden text "Error: 5""#,
            ),
            (
                "the body matches error|fault",
                "The page matches the forbidden regular expression error|fault",
            ),
        ] {
            let words = describe(Reason::BodyMismatch, Some(detail));
            assert_eq!(words.as_deref(), Some(expected));
        }
    }

    #[test]
    fn whatever_follows_the_finding_is_kept() {
        let trace = format!("; {}", Detail::TraceId(7));
        let both = format!("{trace} (seen by n1 alone)");
        for appended in [&*trace, " (seen by n1 alone)", &*both, "\nmore"] {
            let words = reword(&format!("status 502: expected 200-299{appended}"));
            assert_eq!(words, format!("502 Bad Gateway{appended}"));
        }
    }

    #[test]
    fn other_failures_keep_their_text() {
        for error in [
            "",
            "refused: 10.0.0.9:80",
            "exit status 2: status 502",
            "failure reported: status 502: expected 200-299",
            "body mismatch",
            "body mismatch: no match of a pattern that was cut",
            "body mismatch: step 'a': no match of b in the body (1 bytes)",
        ] {
            assert_eq!(reword(error), error);
        }
        assert_eq!(describe(Reason::None, Some("a note")), None);
    }
}
