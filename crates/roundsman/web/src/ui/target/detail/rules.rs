//! The rules of an HTTP target, each with its result in the last check.
//!
//! A check evaluates the status, the headers and the body in that order, and reports only its first
//! failure. So the rules before the failing one have passed, and those after it have no result.

use agent::telemetry::statistics::Reading;
use health::{Audience, CheckResult, Definition, Detail, Reason};
use maud::{Html, html};
use probes::Probe;
use probes::http::{BodyRule, Expect, HeaderCondition, JsonRule};
use service::targets::failure::last_detail;

use crate::ui::common::format;

struct Rule {
    text: String,
    /// Whether the check's failure fits this rule. It may fit several.
    is_suspect: bool,
}

/// Empty unless the target has rules beyond the default one for the status.
pub(super) fn list(definition: &Definition, reading: &Reading, audience: Audience) -> Html {
    let (Probe::Http(http), Some(last)) = (Probe::of(definition), reading.last) else {
        return html! {};
    };
    let expect = &http.expect;
    let reason = match last.result {
        CheckResult::Failed(reason) => reason,
        CheckResult::Passed | CheckResult::Inconclusive(_) => Reason::None,
    };
    let is_passed = last.result == CheckResult::Passed;

    let ordered = ordered(expect, reason, reading, audience);
    let first = ordered.iter().position(|rule| rule.is_suspect);
    let is_certain = ordered.iter().filter(|rule| rule.is_suspect).count() == 1;
    let result = |at: usize| match first {
        _ if is_passed => Some(true),
        Some(first) if at < first => Some(true),
        Some(first) if at == first && is_certain => Some(false),
        _ => None,
    };

    let mut all = Vec::from_iter((0..).zip(ordered).map(|(at, it)| (it.text, result(at))));
    all.extend(expect.cert_valid_for.map(|span| {
        let result = match reason {
            Reason::CertExpiresSoon | Reason::CertExpired => Some(false),
            _ => (is_passed && reading.cert_expiry.is_some()).then_some(true),
        };
        (
            format!("certificate valid for {}", format::span(span)),
            result,
        )
    }));
    all.extend(expect.latency.map(|span| {
        let text = format!("response within {}", format::exact(span));
        (text, is_passed.then_some(true))
    }));

    html! {
        @if all.len() > 1 || !expect.status.is_empty() {
            ul.rules aria-label="Rules" {
                @for (text, result) in all {
                    @let (class, sign, word) = match result {
                        Some(true) => ("up", "✓", "passed"),
                        Some(false) => ("down", "✗", "failed"),
                        None => ("quiet", "–", "no result"),
                    };
                    li { b class=(class) role="img" aria-label=(word) title=(word) { (sign) } code { (text) } }
                }
            }
        }
    }
}

/// The rules in the order of their evaluation.
fn ordered(expect: &Expect, reason: Reason, reading: &Reading, audience: Audience) -> Vec<Rule> {
    let detail = last_detail(reading, audience);
    // The detail of a rule's failure begins with `start`, and continues with what the check found.
    let rule = |text: String, kind: Reason, start: Detail<'_>| Rule {
        text,
        is_suspect: reason == kind && detail.is_none_or(|it| it.starts_with(&start.to_string())),
    };

    let range = |&(from, to): &(u16, u16)| {
        if from == to {
            from.to_string()
        } else {
            format!("{from}-{to}")
        }
    };
    let ranges = match &*expect.status {
        [] => "200-299".to_owned(),
        ranges => Vec::from_iter(ranges.iter().map(range)).join(", "),
    };
    let status = Reason::Status(reading.http_status.unwrap_or(0));
    let mut all = vec![rule(
        format!("status {ranges}"),
        status,
        Detail::Expected(""),
    )];

    for header in &expect.headers {
        let test = match &header.condition {
            HeaderCondition::Present => "is present".to_owned(),
            HeaderCondition::Absent => "is absent".to_owned(),
            HeaderCondition::Matches(pattern) => format!("matches {pattern}"),
            HeaderCondition::NotMatches(pattern) => format!("does not match {pattern}"),
        };
        let start = format!("{} ", header.name);
        all.push(rule(
            format!("header {start}{test}"),
            Reason::HeaderMismatch,
            Detail::Other(&start),
        ));
    }

    all.extend(expect.body.iter().map(|body| match body {
        BodyRule::Matches(pattern) => rule(
            format!("body matches {pattern}"),
            Reason::BodyMismatch,
            Detail::NoMatch(""),
        ),
        BodyRule::NotMatches(pattern) => {
            let text = format!("body does not match {pattern}");
            rule(text, Reason::BodyMismatch, Detail::ForbiddenMatch(""))
        }
        BodyRule::Json(json) => {
            let test = json_test(json);
            let text = format!("{test}{}", json.value);
            rule(text, Reason::JsonMismatch, Detail::Expected(&test))
        }
    }));
    all
}

/// The rule without its value, as the probe's error quotes it.
fn json_test(rule: &JsonRule) -> String {
    let sign = rule.compare.sign();
    format!(
        "{}{} {sign} ",
        if rule.any { "any " } else { "" },
        rule.path
    )
}
