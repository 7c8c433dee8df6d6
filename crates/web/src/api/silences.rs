//! Alertmanager's silence API, so that `amtool` and similar clients work with a node.

use std::sync::Arc;

use agent::handle::{NodeHandle, NodeRequest};
use api::{PostedSilence, SilenceId, SilenceStatus, Silences};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use base::{Duration, Wall};
use config_reader::text::parse_rfc3339;
use health::alerting::{Kind, Matcher, Patterns, Quieting, Scope, Silence};
use notify::patterns::{self, PATTERNS_MAX};

use super::access::tokens::random;
use super::extract::read_json;
use super::{App, Authorized, JsonResult, Name, NoQuery, Problem, Query, submission, time};

const MATCHERS_MAX: usize = 100;
/// The longest text field, in bytes.
pub(super) const TEXT_MAX: usize = 4_096;

/// `GET /api/v2/silences`.
pub(super) async fn list(State(app): App, query: Query) -> JsonResult<Silences> {
    query.allow(&[], &["filter"])?;
    let filters = query
        .all("filter")
        .map(filter)
        .collect::<Result<Vec<_>, _>>()?;
    let board = app.handle.board.load();
    let silences = board.quiet.silences.values();
    // As in Alertmanager, a filter selects the silences that contain that very matcher.
    let fits = |silence: &&Arc<Silence>| filters.iter().all(|m| silence.of.contains(m));
    let listed = silences
        .filter(fits)
        .map(|silence| describe(&app.handle, silence));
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
    let (mut word, mut chars) = (String::new(), quoted.chars());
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

fn check_pattern(matcher: &Matcher) -> Result<(), Problem> {
    let value = &matcher.value;
    if !matcher.is_regex {
        return Ok(());
    }
    patterns::check(value).map_err(|why| {
        Problem::bad_request(format!(
            "'{value}' is not a supported regular expression: {why}"
        ))
    })
}

/// Formats a silence as Alertmanager does.
pub(super) fn describe(handle: &NodeHandle, silence: &Silence) -> api::Silence {
    let now = handle.clock.wall();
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
        matchers: silence.of.iter().map(api::Matcher::from).collect(),
        starts_at: time(silence.from),
        ends_at: time(silence.until),
        updated_at: time(silence.updated),
        created_by: silence.by.to_string(),
        comment: silence.why.to_string(),
    }
}

/// Whether this is an acknowledgement whose incident has ended.
pub(crate) fn has_recovered(handle: &NodeHandle, silence: &Silence) -> bool {
    let Some(scope) = Scope::of(silence) else {
        return false;
    };
    if !scope.follows_status() {
        return handle.board.load().lapsed.contains(&silence.id);
    }
    let view = handle.view.load();
    let row = view.get(&scope.alert.name);
    row.is_none_or(|row| {
        let now = handle.clock.wall();
        let subject = row.open().subject(now, probes::PROBE_KINDS);
        !silence.covers(&subject, Kind::Outage, now, Patterns::default())
    })
}

/// `POST /api/v2/silences`.
pub(super) async fn put(
    State(app): App,
    token: Authorized,
    _: NoQuery,
    body: Body,
) -> JsonResult<SilenceId> {
    let mut posted: PostedSilence = read_json(body, "silence").await?;
    posted.created_by = token.author(&app.handle, &posted.created_by);
    // Compiling patterns and matching every target takes too long for a request thread.
    let handle = Arc::clone(&app.handle);
    let prepare =
        move || silence(&handle, posted).map(|silence| (covered(&handle, &silence), silence));
    let (count, silence) = tokio::task::spawn_blocking(prepare)
        .await
        .map_err(|why| Problem::new(StatusCode::INTERNAL_SERVER_ERROR, why.to_string()))??;
    let Json(mut answer) = store(&app.handle, silence).await?;
    answer.targets = Some(count);
    Ok(Json(answer))
}

/// Silences one target from now on.
pub(crate) async fn silence_target(
    handle: &NodeHandle,
    name: &str,
    until: Wall,
    by: &str,
    why: &str,
) -> Result<(), Problem> {
    let posted = PostedSilence {
        id: None,
        matchers: vec![api::Matcher::equal("target", name)],
        starts_at: time(handle.clock.wall()),
        ends_at: time(until),
        created_by: by.to_owned(),
        comment: why.to_owned(),
    };
    store(handle, silence(handle, posted)?).await.map(drop)
}

/// How many of `names`, from the first, fit in one call of [`silence_targets`].
pub(crate) fn names_per_silence(names: &[String]) -> usize {
    let mut size = 0;
    let fitting = names.iter().take_while(|name| {
        size += literal(name).len() + 1;
        size <= TEXT_MAX
    });
    fitting.count().max(1)
}

/// Silences several targets from now on with one silence, so that they can be ended together.
pub(crate) async fn silence_targets(
    handle: &NodeHandle,
    names: &[String],
    until: Wall,
    by: &str,
) -> Result<(), Problem> {
    let matcher = match names {
        [name] => Matcher::equal("target", name),
        _ => Matcher {
            is_regex: true,
            ..Matcher::equal(
                "target",
                &Vec::from_iter(names.iter().map(|it| literal(it))).join("|"),
            )
        },
    };
    let posted = PostedSilence {
        id: None,
        matchers: vec![api::Matcher::from(&matcher)],
        starts_at: time(handle.clock.wall()),
        ends_at: time(until),
        created_by: by.to_owned(),
        comment: String::new(),
    };
    store(handle, silence(handle, posted)?).await.map(drop)
}

/// The accepted values, unless the matcher is a negation or a real pattern.
pub(crate) fn accepted_values(matcher: &Matcher) -> Option<Vec<String>> {
    let values = notify::config::listed_values(matcher);
    let mut characters = matcher.value.chars();
    while let Some(character) = characters.next().filter(|_| matcher.is_regex) {
        match character {
            '\\' if characters.next()?.is_ascii_punctuation() => {}
            '\\' | '.' | '*' | '+' | '?' | '(' | '[' | '{' | '^' | '$' => return None,
            _ => {}
        }
    }
    matcher.is_equal.then_some(values)
}

/// Replaces the titles in a matcher that lists targets, so that the silence survives a rename.
fn with_names(view: &health::View, matcher: Matcher) -> Matcher {
    match accepted_values(&matcher).filter(|_| &*matcher.name == "target") {
        Some(values) if values.iter().any(|it| view.name_of(it) != it) => {
            let names = values.iter().map(|it| view.name_of(it));
            notify::config::any_of("target", &Vec::from_iter(names))
        }
        _ => matcher,
    }
}

/// A regular expression that matches exactly `text`.
fn literal(text: &str) -> String {
    let escape = |letter| r"\.+*?()|[]{}^$".contains(letter).then_some('\\');
    let letters = text.chars();
    letters
        .flat_map(|it| escape(it).into_iter().chain([it]))
        .collect()
}

/// The number of targets that the silence currently matches.
fn covered(handle: &NodeHandle, silence: &Silence) -> usize {
    let view = handle.view.load();
    let patterns = Patterns(notify::pattern_matches);
    let is_for = |row: &health::Row| {
        let target = row.open().definition;
        silence
            .of
            .iter()
            .all(|matcher| matcher.selects(&target, Kind::Outage, patterns))
    };
    view.rows(None).filter(|row| is_for(row)).count()
}

async fn store(handle: &NodeHandle, silence: Silence) -> JsonResult<SilenceId> {
    let id = silence.id.to_string();
    store_all(handle, vec![silence]).await?;
    Ok(Json(SilenceId { id, targets: None }))
}

/// Stores silences on this node and one other. They share a request, because the node reviews all silences after each.
pub(super) async fn store_all(
    handle: &NodeHandle,
    mut silences: Vec<Silence>,
) -> Result<(), Problem> {
    // A duplicate of a form must not restart a silence that has been ended.
    silences.retain(|it| !submission::is_active() || find(handle, &it.id).is_err());
    for silence in &silences {
        tracing::info!(
            target: "roundsman_agent::web::api::silences", event = "silence_set",
            id = &*silence.id,
            by = &*silence.by,
            why = &*silence.why,
            "silence set"
        );
    }
    save(handle, silences).await
}

/// Stores silences and waits until they are visible, so that a client can read its own write.
async fn save(handle: &NodeHandle, silences: Vec<Silence>) -> Result<(), Problem> {
    let Some(last) = silences.last() else {
        return Ok(());
    };
    let id = Arc::clone(&last.id);
    let updated = last.updated;
    let request = |reply| NodeRequest::Silence(silences, reply);
    handle.call(request).await?;
    for _ in 0..100 {
        let stored = handle.board.load().quiet.silences.get(&*id).cloned();
        if stored.is_some_and(|silence| silence.updated >= updated) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

fn silence(handle: &NodeHandle, posted: PostedSilence) -> Result<Silence, Problem> {
    let now = handle.clock.wall();
    let time = |key: &str, text: &str| {
        let wrong = || {
            Problem::bad_request(format!(
                "'{key}' must be an RFC 3339 time such as 2026-01-31T08:00:00Z"
            ))
        };
        parse_rfc3339(text).ok_or_else(wrong)
    };
    let from = time("startsAt", &posted.starts_at)?;
    let until = time("endsAt", &posted.ends_at)?;
    if until <= from || until <= now {
        return Err(Problem::bad_request(
            "'endsAt' must be after 'startsAt' and in the future",
        ));
    }
    if is_too_long(&posted) {
        return Err(Problem::bad_request(
            "the silence is too large (limits: 100 matchers, 4 KiB per text)",
        ));
    }
    let matchers = posted.matchers.into_iter().map(Matcher::from);
    let of = Vec::from_iter(matchers.map(|it| with_names(&handle.view.load(), it)));
    if of.iter().any(|m| m.name.is_empty()) {
        return Err(Problem::bad_request("a matcher needs a label name"));
    }
    of.iter().try_for_each(check_pattern)?;
    // Matchers that all match missing labels would silence every target.
    let is_selective = |m: &Matcher| {
        let fits_nothing = match m.is_regex {
            true => notify::pattern_matches(&m.value, ""),
            false => m.value.is_empty(),
        };
        fits_nothing != m.is_equal
    };
    if !of.iter().any(is_selective) {
        return Err(Problem::bad_request(
            "at least one matcher must not match the empty string",
        ));
    }
    let board = handle.board.load();
    let id = match posted.id.filter(|id| !id.is_empty()) {
        None => {
            let values = Vec::from_iter(of.iter().map(|it| &*it.value));
            derived_id(&format!("silence {}", values.join("\n")))
        }
        Some(id) if board.quiet.silences.contains_key(&*id) => id.into(),
        Some(id) => return Err(Problem::not_found(format!("there is no silence '{id}'"))),
    };
    let others = board
        .quiet
        .silences
        .values()
        .filter(|s| s.until > now && s.id != id);
    let count = others
        .flat_map(|s| &s.of)
        .chain(&of)
        .filter(|m| m.is_regex)
        .count();
    if count > PATTERNS_MAX && of.iter().any(|m| m.is_regex) {
        return Err(Problem::bad_request(format!(
            "silences would contain {count} regular expressions (limit: {PATTERNS_MAX}); end some first"
        )));
    }
    Ok(Silence {
        id,
        of: of.into(),
        from,
        until,
        by: posted.created_by.into(),
        why: posted.comment.into(),
        kind: Quieting::Silence,
        updated: now,
    })
}

fn is_too_long(posted: &PostedSilence) -> bool {
    let texts = posted.matchers.iter().flat_map(|m| [&m.name, &m.value]);
    let mut texts = texts.chain([&posted.created_by, &posted.comment]);
    posted.matchers.len() > MATCHERS_MAX || texts.any(|text| text.len() > TEXT_MAX)
}

/// Returns a random id in Alertmanager's UUID format.
pub(super) fn fresh_id() -> Arc<str> {
    uuid(random())
}

/// Like [`fresh_id`], but the same for the duplicates of a form.
pub(super) fn derived_id(purpose: &str) -> Arc<str> {
    uuid(submission::unique(purpose))
}

fn uuid(bytes: [u8; 16]) -> Arc<str> {
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let parts = [0..8, 8..12, 12..16, 16..20, 20..32].map(|range| &hex[range]);
    parts.join("-").into()
}

fn find(handle: &NodeHandle, id: &str) -> Result<Arc<Silence>, Problem> {
    let board = handle.board.load();
    let silence = board.quiet.silences.get(id).cloned();
    silence.ok_or_else(|| Problem::not_found(format!("there is no silence '{id}'")))
}

/// `GET /api/v2/silence/{id}`.
pub(super) async fn one(State(app): App, Name(id): Name, _: NoQuery) -> JsonResult<api::Silence> {
    let silence = find(&app.handle, &id)?;
    Ok(Json(describe(&app.handle, &silence)))
}

/// `DELETE /api/v2/silence/{id}`: expires the silence, which stays readable for a few days.
pub(super) async fn end(
    State(app): App,
    token: Authorized,
    Name(id): Name,
    _: NoQuery,
) -> Result<StatusCode, Problem> {
    expire(&app.handle, &id, &token.author(&app.handle, "")).await?;
    Ok(StatusCode::OK)
}

pub(crate) async fn expire(handle: &NodeHandle, id: &str, by: &str) -> Result<(), Problem> {
    let (silence, now) = (find(handle, id)?, handle.clock.wall());
    let ended = Silence {
        until: silence.until.min(now),
        updated: now,
        ..Silence::clone(&silence)
    };
    save(handle, vec![ended]).await?;
    tracing::info!(target: "roundsman_agent::web::api::silences", event = "silence_ended", id, by, "silence ended");
    Ok(())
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
