//! Finds the conditions that cannot do what their author evidently meant.
//!
//! Gatus must read the literal as it is written, as a value that the placeholder can have. The condition must
//! then be true for one such value, and false for another.

use std::sync::LazyLock;

use regex::Regex;

use super::condition::{Condition, Function, Operator, Subject, duration, integer, number};
use crate::builder::Warning;
use crate::input::Input;
use crate::mistake::Mistake;

const TOOL: &str = "Gatus";
const HOUR_MS: i64 = 3_600_000;
/// A limit above this and above the timeout is never reached.
const RESPONSE_MAX_MS: i64 = 60_000;
/// A smaller limit without a unit, on a request over HTTP, is a number of seconds.
const HTTP_LIMIT_MIN_MS: i64 = 10;
const RCODES: &str =
    "NOERROR FORMERR SERVFAIL NXDOMAIN NOTIMP REFUSED YXDOMAIN YXRRSET NXRRSET NOTAUTH NOTZONE";

/// A placeholder or a function. Gatus resolves one only if it is a whole side of the condition.
static TERM: LazyLock<Regex> = LazyLock::new(|| {
    let term = r"(?x)
        \[(?:STATUS|BODY|IP|CONNECTED|CONTEXT|DNS_RCODE|RESPONSE_TIME|[A-Z]+_EXPIRATION)\]
        | ^\[[A-Z_]+\]\. | \b(?i:pat|any|len|has)\( | ^(?i:pat|any)\s+\(";
    Regex::new(term).expect("the pattern is valid")
});

/// The values that the left side of a condition can have.
#[derive(Clone, Copy, Debug)]
enum Values {
    /// An HTTP status, or 0 without a response.
    Status,
    /// From 0 to this number.
    Count(i64),
    /// Milliseconds, up to `most`. A limit from 1 to `least` has the wrong unit.
    Millis {
        least: i64,
        most: i64,
    },
    Words(&'static str),
    Text,
}

impl Values {
    fn of(endpoint: Input<'_>, condition: &Condition) -> Self {
        let url = endpoint.get("url").peek().as_str().unwrap_or_default();
        match (condition.function, condition.subject) {
            (Function::Has, _) | (Function::Value, Subject::Connected) => Self::Words("true false"),
            (Function::Len, _) => Self::Count(i64::MAX),
            (_, Subject::Status) if url.starts_with("ssh:") => Self::Count(255),
            (_, Subject::Status) => Self::Status,
            (_, Subject::Rcode) => Self::Words(RCODES),
            (_, Subject::Body | Subject::Json) => Self::Text,
            (_, Subject::Certificate | Subject::Domain) => {
                // A limit of less than a day without a unit is a number of seconds, hours or days.
                let has_unit = duration(&condition.literal).is_some();
                Self::Millis {
                    least: if has_unit { HOUR_MS } else { 24 * HOUR_MS },
                    most: i64::MAX,
                }
            }
            (_, Subject::ResponseTime) => {
                let timeout = endpoint.get("client").get("timeout").peek().as_str();
                let timeout = timeout.map_or(Some(0), duration).unwrap_or(i64::MAX);
                let has_unit = duration(&condition.literal).is_some();
                let may_be_seconds = url.starts_with("http") && !has_unit;
                Self::Millis {
                    least: if may_be_seconds { HTTP_LIMIT_MIN_MS } else { 0 },
                    most: timeout.max(RESPONSE_MAX_MS),
                }
            }
        }
    }

    fn contains(self, value: &str) -> bool {
        match self {
            // Some sites respond to robots with 999.
            Self::Status => matches!(integer(value), Some(0 | 100..=599 | 999)),
            Self::Count(most) | Self::Millis { most, .. } => {
                integer(value).is_some_and(|number| (0..=most).contains(&number))
            }
            Self::Words(words) => words.split(' ').any(|word| word == value),
            Self::Text => true,
        }
    }

    /// Enough values to get every result that `condition` can have.
    fn sample(self, condition: &Condition) -> Vec<String> {
        let limit = number(&condition.literal);
        let mut numbers = vec![
            0,
            200,
            500,
            limit.saturating_sub(1),
            limit,
            limit.saturating_add(1),
        ];
        if condition.glob().is_some() {
            numbers.extend(1..600);
        }

        let mut texts = condition.choices();
        match self {
            Self::Words(words) => texts.extend(words.split(' ')),
            _ => texts.extend(["", "other"]),
        }

        let numbers = numbers.into_iter().map(|number| number.to_string());
        let all = numbers.chain(texts.into_iter().map(str::to_owned));
        all.filter(|value| self.contains(value)).collect()
    }
}

/// The warning about a condition of `endpoint` that is mistaken on its own.
pub(super) fn warning(endpoint: Input<'_>, condition: &Condition) -> Option<Warning> {
    let values = Values::of(endpoint, condition);
    let mistake = unparsed(condition).or_else(|| {
        if condition.has_variable() {
            None
        } else {
            misread(condition, values).or_else(|| constant(condition, values))
        }
    })?;
    Some(mistake.warning(TOOL, &condition.text))
}

/// The warning about a condition on a placeholder that its type of endpoint does not set.
pub(super) fn always_true(condition: &Condition) -> Warning {
    Mistake::AlwaysTrue.warning(TOOL, &condition.text)
}

/// The warnings about the conditions on one value that cannot all be true.
pub(super) fn contradictions(endpoint: Input<'_>, conditions: &[Condition]) -> Vec<Warning> {
    // A sample has no text that matches a pattern.
    let is_known = |condition: &&Condition| {
        !condition.is_mistaken && !condition.has_variable() && condition.glob().is_none()
    };
    let mut known = Vec::from_iter(conditions.iter().filter(is_known));
    known.sort_by(|one, other| one.left_side().cmp(&other.left_side()));

    let groups = known.chunk_by(|one, other| one.left_side() == other.left_side());
    let impossible = groups.filter(|group| group.len() > 1).filter(|group| {
        let values = Values::of(endpoint, group[0]);
        let mut sample = group.iter().flat_map(|condition| values.sample(condition));
        !sample.any(|value| group.iter().all(|condition| condition.compares(&value)))
    });
    let warnings = impossible.map(|group| {
        let texts = Vec::from_iter(group.iter().map(|condition| &*condition.text));
        Mistake::Contradiction.warning(TOOL, &texts.join(" and "))
    });
    warnings.collect()
}

/// Finds syntax that Gatus does not have. A condition is one comparison, and anything else is part of a side.
fn unparsed(condition: &Condition) -> Option<Mistake> {
    if let Some(rest) = &condition.ignored {
        return Some(Mistake::Ignored(rest.clone()));
    }

    let with_term = |part: &str| {
        TERM.is_match(part)
            .then(|| Mistake::Syntax(part.to_owned()))
    };
    let operands = match condition.glob() {
        Some(glob) => vec![glob],
        // For a limit, the number that Gatus reads is the better explanation.
        None if condition.bound().is_some() => Vec::new(),
        None => condition.choices(),
    };
    let in_path = with_term(&condition.path).or_else(|| Mistake::in_text(&condition.path));
    in_path.or_else(|| operands.into_iter().find_map(with_term))
}

/// Finds a literal that Gatus does not read as it is written, or that is not one of `values`.
fn misread(condition: &Condition, values: Values) -> Option<Mistake> {
    if condition.bound().is_some() {
        return misread_limit(&condition.literal, values);
    }
    if let Some(glob) = condition.glob() {
        return Mistake::in_pattern(glob);
    }

    condition.choices().into_iter().find_map(|choice| {
        // Gatus treats a null as a missing value, which equals nothing.
        let is_null = condition.subject == Subject::Json && choice == "null";
        let is_impossible = is_null || !values.contains(choice);
        let impossible = is_impossible.then(|| Mistake::Impossible(choice.to_owned()));

        // A whole body can be a JSON string. If it is not, such a check fails at once.
        let is_json_string = choice.len() > 2 && serde_json::from_str::<String>(choice).is_ok();
        let is_required =
            condition.subject == Subject::Body && condition.operator == Operator::Equal;
        if is_json_string && is_required {
            None
        } else {
            Mistake::in_value(choice).or(impossible)
        }
    })
}

fn misread_limit(literal: &str, values: Values) -> Option<Mistake> {
    let read = number(literal);
    let digits = literal.replace('_', "");
    let whole = match digits.split_once('.') {
        Some((whole, fraction)) if fraction.bytes().all(|digit| digit == b'0') => whole,
        _ => &digits,
    };
    let is_as_written = whole.parse() == Ok(read);

    let has_unit = duration(literal).is_some() || matches!(literal, "0ms" | "0s" | "0m" | "0h");
    let (is_right, unit) = match values {
        Values::Millis { least, .. } => {
            let has_wrong_unit = (1..least).contains(&read);
            ((is_as_written || has_unit) && !has_wrong_unit, " ms")
        }
        Values::Text => (is_as_written || has_unit, ""),
        Values::Status | Values::Count(_) | Values::Words(_) => (is_as_written, ""),
    };
    (!is_right).then(|| Mistake::Limit {
        written: literal.to_owned(),
        read: format!("{read}{unit}"),
    })
}

fn constant(condition: &Condition, values: Values) -> Option<Mistake> {
    // Only a body or a response code can be missing.
    let is_body = matches!(condition.subject, Subject::Body | Subject::Json);
    if condition.function == Function::Has && !is_body && condition.subject != Subject::Rcode {
        return Mistake::in_results([condition.compares("true")]);
    }

    let sample = values.sample(condition);
    let results = sample.iter().map(|value| condition.compares(value));
    // Some text matches any pattern.
    let has_match = matches!(values, Values::Text) && condition.glob().is_some();
    let on_match = has_match.then_some(condition.operator == Operator::Equal);
    Mistake::in_results(results.chain(on_match))
}
