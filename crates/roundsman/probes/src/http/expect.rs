//! The compiled conditions on an HTTP response.
//!
//! The status is evaluated first, then headers, then the body. The first failure is reported.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use model::{Detail, Reason};
use net::ProbeError;

use super::json::{self, JsonCheck};
use super::response::Response;
use super::{BodyRule, Expect, HeaderCondition, HeaderRule};
use crate::capacity::{EVALUATION_MAX, INLINE_MAX, overrun};
use crate::pattern::{Expand, Patterns};
use crate::{Pattern, Run};

/// Conditions beyond the status.
pub(crate) struct Conditions {
    headers: Box<[HeaderCheck]>,
    body: Box<[BodyCheck]>,
    /// The worst-case work of all rules per byte of a response.
    cost: usize,
    /// Whether the next check reserves memory for the body before it connects.
    pub(crate) reserves_first: AtomicBool,
}

struct HeaderCheck {
    name: Box<str>,
    test: HeaderTest,
}

enum HeaderTest {
    Present,
    Absent,
    Match(Pattern),
    NotMatch(Pattern),
}

enum BodyCheck {
    Match(Pattern),
    NotMatch(Pattern),
    Json(Box<JsonCheck>),
}

impl Conditions {
    /// Returns `None` if there are no conditions, or all errors if any is invalid.
    pub(crate) fn compile(
        expect: &Expect,
        patterns: &mut Patterns,
        expand: Expand<'_>,
    ) -> Result<Option<Self>, Vec<String>> {
        let mut errors = Vec::new();
        for &(from, to) in &expect.status {
            if from > to || from < 100 || to > 999 {
                errors.push(format!(
                    "status {from}-{to} is not a range between 100 and 999"
                ));
            }
        }

        let mut keep = |error| errors.push(error);
        let headers = expect.headers.iter();
        let headers = headers
            .filter_map(|r| header(r, patterns, expand).map_err(&mut keep).ok())
            .collect();
        let body = expect.body.iter();
        let body = body
            .filter_map(|r| body_rule(r, patterns, expand).map_err(&mut keep).ok())
            .collect();
        if !errors.is_empty() {
            return Err(errors);
        }

        let mut all = Self {
            headers,
            body,
            cost: 0,
            reserves_first: AtomicBool::new(false),
        };
        let costs = all
            .headers
            .iter()
            .map(HeaderCheck::cost)
            .chain(all.body.iter().map(BodyCheck::cost));
        all.cost = costs.fold(0, usize::saturating_add);
        Ok((!all.headers.is_empty() || !all.body.is_empty()).then_some(all))
    }

    pub(crate) fn needs_head(&self) -> bool {
        !self.headers.is_empty()
    }

    pub(crate) fn needs_body(&self) -> bool {
        !self.body.is_empty()
    }

    fn json(&self) -> impl Iterator<Item = &JsonCheck> {
        self.body.iter().filter_map(|check| match check {
            BodyCheck::Json(check) => Some(&**check),
            BodyCheck::Match(_) | BodyCheck::NotMatch(_) => None,
        })
    }

    /// Evaluates all conditions on a complete response, off the worker thread if that may be slow.
    pub(crate) async fn check(
        self: &Arc<Self>,
        run: &Run<'_>,
        response: &Arc<Response>,
    ) -> Result<(), ProbeError> {
        let size = response.decoded_size_max();
        if size.saturating_mul(self.cost) <= INLINE_MAX {
            let check = async { self.evaluate(response, Instant::now() + EVALUATION_MAX) };
            return run.trace.untimed(check).await;
        }
        let tree = self.json().next().map_or(0, |_| {
            json::budget(response.max_body()).min(size.saturating_mul(128))
        });
        let conditions = Arc::clone(self);
        let response = Arc::clone(response);
        let check = move |deadline| conditions.evaluate(&response, deadline);
        run.evaluate(size.saturating_mul(2).saturating_add(tree), check)
            .await?
    }

    pub(crate) fn evaluate(
        &self,
        response: &Response,
        deadline: Instant,
    ) -> Result<(), ProbeError> {
        for check in &self.headers {
            let values = response.header(&check.name);
            let values: Vec<_> = values.into_iter().map(unfolded).collect();
            check.evaluate(&values)?;
        }

        if self.body.is_empty() {
            return Ok(());
        }

        let text = response.text()?;
        let mut json = None;
        for check in &self.body {
            let detail = match check {
                _ if Instant::now() >= deadline => return Err(overrun()),
                BodyCheck::Match(regex) if !regex.is_match(&text) => {
                    Detail::NoMatch(&format!("{regex} in the body ({} bytes)", text.len()))
                        .to_string()
                }
                BodyCheck::NotMatch(regex) if regex.is_match(&text) => {
                    Detail::ForbiddenMatch(&regex.to_string()).to_string()
                }
                BodyCheck::Match(_) | BodyCheck::NotMatch(_) => continue,
                BodyCheck::Json(check) => {
                    let parse =
                        || json::parse(&text, self.json(), json::budget(response.max_body()));
                    let document = json.get_or_insert_with(parse).as_ref();
                    check.evaluate(document.map_err(ProbeError::clone)?, deadline)?;
                    continue;
                }
            };
            return Err(ProbeError::new(Reason::BodyMismatch, detail));
        }
        Ok(())
    }
}

/// A header value on one line, converted from Latin-1 if it is not UTF-8.
fn unfolded(value: &[u8]) -> Cow<'_, [u8]> {
    let is_plain = !value.contains(&b'\n') && std::str::from_utf8(value).is_ok();
    if is_plain {
        return Cow::Borrowed(value);
    }
    let text = match std::str::from_utf8(value) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => encoding_rs::mem::decode_latin1(value),
    };
    let lines = text.split('\n').map(str::trim);
    Cow::Owned(lines.collect::<Vec<_>>().join(" ").into_bytes())
}

/// The ranges of statuses that pass. The default needs no allocation.
#[derive(Clone, Debug)]
pub(crate) struct Statuses(Option<Arc<[(u16, u16)]>>);

impl Statuses {
    pub(crate) fn new(ranges: &[(u16, u16)]) -> Self {
        Self((!ranges.is_empty()).then(|| ranges.into()))
    }

    pub(crate) fn ranges(&self) -> &[(u16, u16)] {
        self.0.as_deref().unwrap_or(&[(200, 299)])
    }

    pub(crate) fn contains(&self, status: u16) -> bool {
        let mut ranges = self.ranges().iter();
        ranges.any(|&(from, to)| (from..=to).contains(&status))
    }
}

pub(crate) fn check_status(expected: &Statuses, status: u16) -> Result<(), ProbeError> {
    if expected.contains(status) {
        return Ok(());
    }
    let ranges: Vec<String> = expected
        .ranges()
        .iter()
        .map(|(from, to)| {
            if from == to {
                from.to_string()
            } else {
                format!("{from}-{to}")
            }
        })
        .collect();
    Err(ProbeError::new(
        Reason::Status(status),
        Detail::Expected(&ranges.join(", ")).to_string(),
    ))
}

fn header(
    rule: &HeaderRule,
    patterns: &mut Patterns,
    expand: Expand<'_>,
) -> Result<HeaderCheck, String> {
    let test = match &rule.condition {
        HeaderCondition::Present => HeaderTest::Present,
        HeaderCondition::Absent => HeaderTest::Absent,
        HeaderCondition::Matches(pattern) => HeaderTest::Match(patterns.whole(pattern, expand)?),
        HeaderCondition::NotMatches(pattern) => {
            HeaderTest::NotMatch(patterns.whole(pattern, expand)?)
        }
    };
    let name = rule.name.clone();
    Ok(HeaderCheck { name, test })
}

fn body_rule(
    rule: &BodyRule,
    patterns: &mut Patterns,
    expand: Expand<'_>,
) -> Result<BodyCheck, String> {
    Ok(match rule {
        BodyRule::Matches(pattern) => BodyCheck::Match(patterns.whole(pattern, expand)?),
        BodyRule::NotMatches(pattern) => BodyCheck::NotMatch(patterns.whole(pattern, expand)?),
        BodyRule::Json(rule) => {
            BodyCheck::Json(Box::new(JsonCheck::compile(rule, patterns, expand)?))
        }
    })
}

impl HeaderCheck {
    fn cost(&self) -> usize {
        match &self.test {
            HeaderTest::Present | HeaderTest::Absent => 1,
            HeaderTest::Match(regex) | HeaderTest::NotMatch(regex) => 1 + regex.cost(),
        }
    }

    fn evaluate(&self, values: &[Cow<'_, [u8]>]) -> Result<(), ProbeError> {
        let name = &self.name;
        let detail = match &self.test {
            HeaderTest::Present if values.is_empty() => format!("{name} is missing"),
            HeaderTest::Absent if !values.is_empty() => format!("{name} is present"),
            HeaderTest::Match(_) if values.is_empty() => format!("{name} is missing"),
            HeaderTest::Match(regex) if !values.iter().any(|value| regex.is_match(value)) => {
                format!("{name} does not match {regex}")
            }
            HeaderTest::NotMatch(regex) if values.iter().any(|value| regex.is_match(value)) => {
                format!("{name} matches {regex}")
            }
            _ => return Ok(()),
        };
        Err(ProbeError::new(Reason::HeaderMismatch, detail))
    }
}

impl BodyCheck {
    fn cost(&self) -> usize {
        match self {
            Self::Match(regex) | Self::NotMatch(regex) => 1 + regex.cost(),
            Self::Json(check) => check.cost(),
        }
    }
}
