//! Alertmanager's silence API, so that `amtool` and similar clients work with a node.

use std::sync::Arc;

use agent::handle::NodeHandle;
use api::{PostedSilence, SilenceId, SilenceStatus, Silences};
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use health::Audience;
use health::alerting::{Matcher, Silence};
use service::edits::silences::{check_pattern, expire, find, has_recovered, post};
use service::format::time;
use service::published::readable::Labels;

use crate::api::JsonResult;
use crate::extract::{App, Authorized, Name, NoQuery, Query, read_json};
use crate::problem::Problem;

/// `GET /api/v2/silences`.
pub(crate) async fn list(
    State(app): App,
    Extension(audience): Extension<Audience>,
    query: Query,
) -> JsonResult<Silences> {
    query.allow(&[], &["filter"])?;
    let filters = query
        .all("filter")
        .map(filter)
        .collect::<Result<Vec<_>, _>>()?;
    let alert_status = app.handle.alert_status();
    let silences = alert_status.quiet.silences.values();
    // As in Alertmanager, a filter selects the silences that contain that very matcher.
    let labels = Labels::of(&app.handle, audience);
    let fits = |silence: &&Arc<Silence>| {
        let contains = |it: &Matcher| labels.shows(&it.name) && silence.of.contains(it);
        filters.iter().all(contains)
    };
    let listed = silences
        .filter(fits)
        .map(|silence| describe(&app.handle, silence, labels));
    Ok(Json(Silences(listed.collect())))
}

/// Parses a filter: a name, one of `=`, `!=`, `=~` and `!~`, and a value. Quotes are optional.
fn filter(text: &str) -> Result<Matcher, Problem> {
    let parse = || {
        let (name, rest) = word(text, &['=', '!'])?;
        let operator = ["=~", "!~", "!=", "="]
            .into_iter()
            .find(|op| rest.starts_with(op))?;
        let (value, rest) = word(&rest[operator.len()..], &[])?;
        (!name.is_empty() && rest.is_empty()).then(|| Matcher {
            name: name.into(),
            value: value.into(),
            is_regex: operator.ends_with('~'),
            is_equal: operator.starts_with('='),
        })
    };
    let matcher = parse().ok_or_else(|| {
        Problem::bad_request(format!(
            "'filter' must be name=\"value\", with =, !=, =~ or !~, not '{text}'"
        ))
    })?;
    check_pattern(&matcher)?;
    Ok(matcher)
}

/// Splits off a quoted string, or the text before one of `ends`.
fn word<'a>(text: &'a str, ends: &[char]) -> Option<(String, &'a str)> {
    let Some(quoted) = text.trim_start().strip_prefix('"') else {
        let (word, rest) = text.split_at(text.find(ends).unwrap_or(text.len()));
        return Some((word.trim().to_owned(), rest));
    };
    let mut word = String::new();
    let mut chars = quoted.chars();
    loop {
        match chars.next()? {
            '"' => return Some((word, chars.as_str().trim_start())),
            '\\' => match chars.next()? {
                'n' => word.push('\n'),
                escaped @ ('"' | '\\') => word.push(escaped),
                other => word.extend(['\\', other]),
            },
            other => word.push(other),
        }
    }
}

/// Formats a silence as Alertmanager does.
pub(super) fn describe(handle: &NodeHandle, silence: &Silence, labels: Labels) -> api::Silence {
    let now = handle.clock().wall();
    let state = match silence {
        over if over.until <= now || has_recovered(handle, over) => "expired",
        later if later.from > now => "pending",
        _ => "active",
    };
    api::Silence {
        id: silence.id.to_string(),
        status: SilenceStatus {
            state: state.into(),
        },
        matchers: Vec::from_iter(labels.matchers(&silence.of).iter().map(api::Matcher::from)),
        starts_at: time(silence.from),
        ends_at: time(silence.until),
        updated_at: time(silence.updated),
        created_by: silence.by.to_string(),
        comment: silence.why.to_string(),
    }
}

/// `POST /api/v2/silences`.
pub(crate) async fn put(
    State(app): App,
    token: Authorized,
    _: NoQuery,
    body: Body,
) -> JsonResult<SilenceId> {
    let mut posted: PostedSilence = read_json(body, "silence").await?;
    posted.created_by = token.author(&app.handle, &posted.created_by);
    Ok(Json(post(&app.handle, posted).await?))
}

/// `GET /api/v2/silence/{id}`.
pub(crate) async fn one(
    State(app): App,
    Extension(audience): Extension<Audience>,
    Name(id): Name,
    _: NoQuery,
) -> JsonResult<api::Silence> {
    let silence = find(&app.handle, &id)?;
    let labels = Labels::of(&app.handle, audience);
    Ok(Json(describe(&app.handle, &silence, labels)))
}

/// `DELETE /api/v2/silence/{id}`: expires the silence, which stays readable for a few days.
pub(crate) async fn end(
    State(app): App,
    token: Authorized,
    Name(id): Name,
    _: NoQuery,
) -> Result<StatusCode, Problem> {
    expire(&app.handle, &id, &token.author(&app.handle, "")).await?;
    Ok(StatusCode::OK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_keep_their_operator_and_escapes() {
        for (text, expected) in [
            ("team=pay", ("team", "pay", false, true)),
            (r#"team != "a=\"b\"""#, ("team", "a=\"b\"", false, false)),
            (r#"team=~"\\d\.""#, ("team", r"\d\.", true, true)),
            (r#""a=b"!~"~""#, ("a=b", "~", true, false)),
        ] {
            let m = filter(text).ok().unwrap();
            assert_eq!((&*m.name, &*m.value, m.is_regex, m.is_equal), expected);
        }
        for text in ["team", "=pay", "team!pay", "team=\"pay", "team=~("] {
            assert!(filter(text).is_err(), "{text}");
        }
    }
}
