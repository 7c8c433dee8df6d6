//! Entry points into private parsers for the `fuzz` crate and for differential tests.

use std::time::{Duration, Instant};

use crate::http::expect::Conditions;
use crate::http::json::{self, JsonCheck};
use crate::http::response::{Body, ReadOptions, Response};
use crate::http::{Compare, Expect, JsonRule};
use crate::pattern::Patterns;

/// Parses an HTTP/1.x response that arrives `piece` bytes at a time. Returns the status, the
/// redirect location and the decoded body, or `None` if the response is rejected.
#[must_use]
pub fn response(bytes: &[u8], piece: usize) -> Option<(u16, Option<String>, Vec<u8>)> {
    let mut response = Response::new(ReadOptions {
        bodiless: false,
        head: true,
        redirect: true,
        body: Body::Store,
        max_body: 4_096,
    });
    for piece in bytes.chunks(piece) {
        response.feed(piece).ok()?;
    }
    response.end().ok()?;
    let body = response.text().ok()?.into_owned();
    Some((
        response.status(),
        crate::http::redirect::location(&response),
        body,
    ))
}

/// Whether each of `bodies` satisfies the rules of `expect`; `None` if a rule is rejected.
#[must_use]
pub fn body_verdicts(expect: &Expect, bodies: &[String]) -> Option<Vec<bool>> {
    let expand = |text: &str| config_reader::expand_env(text);
    let conditions = Conditions::compile(expect, &mut Patterns::default(), &expand).ok()?;
    let verdict = |body: &String| {
        let mut response = Response::new(ReadOptions {
            bodiless: false,
            head: true,
            redirect: false,
            body: Body::Store,
            max_body: 1 << 20,
        });
        let bytes = format!("HTTP/1.1 200 OK\r\n\r\n{body}");
        response.feed(bytes.as_bytes()).ok()?;
        response.end().ok()?;
        let deadline = Instant::now() + Duration::from_secs(600);
        let passes = |all: &Conditions| all.evaluate(&response, deadline).is_ok();
        Some(conditions.as_ref().is_none_or(passes))
    };
    bodies.iter().map(verdict).collect()
}

/// Whether `path` selects a value in `body`; `None` if either is rejected.
#[must_use]
pub fn json_rule(path: &str, body: &[u8]) -> Option<bool> {
    let rule = JsonRule {
        path: path.into(),
        compare: Compare::Exists,
        value: "".into(),
        any: false,
    };
    let check =
        JsonCheck::compile(&rule, &mut Patterns::default(), &|text| Ok(text.to_owned())).ok()?;
    let document = json::parse(body, [&check].into_iter(), 1 << 20).ok()?;
    Some(
        check
            .evaluate(&document, Instant::now() + Duration::from_millis(100))
            .is_ok(),
    )
}
