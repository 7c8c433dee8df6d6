//! Validates, stores and ends silences.

use std::sync::Arc;

use agent::handle::{NodeHandle, NodeRequest, Wait};
use api::{PostedSilence, SilenceId};
use base::{Duration, Wall};
use config_reader::message;
use health::alerting::{Kind, Matcher, Patterns, Quieting, Scope, Silence};
use net::text::parse_rfc3339;
use notify::patterns::{self, PATTERNS_MAX};

use super::effects::accepted_values;
use crate::error::{Error, ErrorKind};
use crate::format::time;
use crate::items::submission::{self, derived_id};

/// How long a response waits for a stored silence to become visible.
const VISIBLE_WAIT: Wait = Wait {
    at_most: Duration::from_secs(1),
    poll_every: Duration::from_millis(10),
};

const MATCHERS_MAX: usize = 100;
/// The longest text field, in bytes.
pub const TEXT_MAX: usize = 4_096;
/// The largest encoded silence. The store has room for that, and for the author who ends it.
const BYTES_MAX: usize = 56 << 10;

/// Fails if the matcher's regular expression is not supported.
pub fn check_pattern(matcher: &Matcher) -> Result<(), Error> {
    let value = &matcher.value;
    if !matcher.is_regex {
        return Ok(());
    }
    patterns::check(value).map_err(|why| {
        Error::malformed(format!(
            "'{value}' is not a supported regular expression: {why}"
        ))
    })
}

/// Whether this is an acknowledgement whose incident has ended.
pub fn has_recovered(handle: &NodeHandle, silence: &Silence) -> bool {
    let Some(scope) = Scope::of(silence) else {
        return false;
    };
    if !scope.follows_status() {
        return handle.alert_status().lapsed.contains(&silence.id);
    }
    let view = handle.view();
    let row = view.get(&scope.alert.name);
    row.is_none_or(|row| {
        let now = handle.clock().wall();
        let subject = row.open().subject(now, probes::PROBE_KINDS);
        !silence.suppresses(&subject, Kind::Outage, now, Patterns::default())
    })
}

/// Creates or replaces a silence. Returns its ID and the number of targets that it matches.
pub async fn post(handle: &Arc<NodeHandle>, posted: PostedSilence) -> Result<SilenceId, Error> {
    // Compiling patterns and matching every target takes too long for a request thread.
    let own = Arc::clone(handle);
    let prepare = move || silence(&own, posted).map(|silence| (covered(&own, &silence), silence));
    let (count, silence) = tokio::task::spawn_blocking(prepare)
        .await
        .map_err(|why| Error::new(ErrorKind::Internal, why.to_string()))??;
    let id = silence.id.to_string();
    store_all(handle, vec![silence]).await?;
    Ok(SilenceId {
        id,
        targets: Some(count),
    })
}

pub(super) async fn set_matchers(
    handle: &NodeHandle,
    id: &str,
    matchers: &[Matcher],
) -> Result<(), Error> {
    let current = find(handle, id)?;
    let posted = PostedSilence {
        id: Some(id.to_owned()),
        matchers: matchers.iter().map(api::Matcher::from).collect(),
        starts_at: time(current.from),
        ends_at: time(current.until),
        created_by: current.by.to_string(),
        comment: current.why.to_string(),
    };

    // The new version needs a later time, even if the previous one was saved in the same millisecond.
    let mut changed = silence(handle, posted)?;
    changed.updated = changed.updated.max(Wall(current.updated.0 + 1));
    check_size(&changed)?;
    save(handle, vec![changed]).await
}

pub async fn silence_target(
    handle: &NodeHandle,
    name: &str,
    until: Wall,
    by: &str,
    why: &str,
) -> Result<(), Error> {
    let posted = PostedSilence {
        id: None,
        matchers: vec![api::Matcher::equal("target", name)],
        starts_at: time(handle.clock().wall()),
        ends_at: time(until),
        created_by: by.to_owned(),
        comment: why.to_owned(),
    };
    store_all(handle, vec![silence(handle, posted)?]).await
}

/// How many of `names`, from the first, fit in one call of [`silence_targets`].
pub fn names_per_silence(names: &[String]) -> usize {
    let mut size = 0;
    let fitting = names.iter().take_while(|name| {
        size += literal(name).len() + 1;
        size <= TEXT_MAX
    });
    fitting.count().max(1)
}

/// Silences several targets from now on with one silence, so that they can be ended together.
pub async fn silence_targets(
    handle: &NodeHandle,
    names: &[String],
    until: Wall,
    by: &str,
) -> Result<(), Error> {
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
        starts_at: time(handle.clock().wall()),
        ends_at: time(until),
        created_by: by.to_owned(),
        comment: String::new(),
    };
    store_all(handle, vec![silence(handle, posted)?]).await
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
    let view = handle.view();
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

/// Stores silences on this node and one other. They share a request, because the node reviews all silences after each.
pub(super) async fn store_all(
    handle: &NodeHandle,
    mut silences: Vec<Silence>,
) -> Result<(), Error> {
    // A duplicate of a form must not restart a silence that has been ended.
    silences.retain(|it| !submission::is_active() || find(handle, &it.id).is_err());
    silences.iter().try_for_each(check_size)?;
    for silence in &silences {
        tracing::info!(
            event = "silence_set",
            id = &*silence.id,
            by = &*silence.by,
            why = &*silence.why,
            "silence set"
        );
    }
    save(handle, silences).await
}

/// Stores silences and waits until they are visible, so that a client can read its own write.
pub(super) async fn save(handle: &NodeHandle, silences: Vec<Silence>) -> Result<(), Error> {
    let Some(last) = silences.last() else {
        return Ok(());
    };
    let id = Arc::clone(&last.id);
    let updated = last.updated;
    let request = |reply| NodeRequest::Silence(silences, reply);
    handle.call(request).await?;

    let is_visible = || {
        let alert_status = handle.alert_status();
        let stored = alert_status.quiet.silences.get(&*id);
        stored.is_some_and(|silence| silence.updated >= updated)
    };
    handle.wait_until(VISIBLE_WAIT, is_visible).await;
    Ok(())
}

fn silence(handle: &NodeHandle, posted: PostedSilence) -> Result<Silence, Error> {
    let now = handle.clock().wall();
    let time = |key: &str, text: &str| {
        let wrong = || {
            Error::malformed(format!(
                "'{key}' must be an RFC 3339 time such as 2026-01-31T08:00:00Z"
            ))
        };
        parse_rfc3339(text).ok_or_else(wrong)
    };

    let from = time("startsAt", &posted.starts_at)?;
    let until = time("endsAt", &posted.ends_at)?;
    if until <= from || until <= now {
        return Err(Error::malformed(
            "'endsAt' must be after 'startsAt' and in the future",
        ));
    }

    if is_too_long(&posted) {
        return Err(Error::malformed(
            "the silence is too large (limits: 100 matchers, 4 KiB per text)",
        ));
    }

    let matchers = posted.matchers.into_iter().map(Matcher::from);
    let of = Vec::from_iter(matchers.map(|it| with_names(&handle.view(), it)));
    if of.iter().any(|m| m.name.is_empty()) {
        return Err(Error::malformed("a matcher needs a label name"));
    }
    of.iter().try_for_each(check_pattern)?;

    // Matchers that all match missing labels would silence every target.
    let is_selective = |m: &Matcher| {
        let fits_nothing = if m.is_regex {
            notify::pattern_matches(&m.value, "")
        } else {
            m.value.is_empty()
        };
        fits_nothing != m.is_equal
    };
    if !of.iter().any(is_selective) {
        return Err(Error::malformed(
            "at least one matcher must not match the empty string",
        ));
    }

    let alert_status = handle.alert_status();
    let id = match posted.id.filter(|id| !id.is_empty()) {
        None => {
            let values = Vec::from_iter(of.iter().map(|it| &*it.value));
            derived_id(&format!("silence {}", values.join("\n")))
        }
        Some(id) if alert_status.quiet.silences.contains_key(&*id) => id.into(),
        Some(id) => return Err(Error::not_found(format!("there is no silence '{id}'"))),
    };

    let others = alert_status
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
        return Err(Error::malformed(
            message!("silences would contain {count} regular expressions (limit: {PATTERNS_MAX})")
                .with_advice("end some first"),
        ));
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

fn check_size(silence: &Silence) -> Result<(), Error> {
    let bytes = silence.encode().len();
    if bytes > BYTES_MAX {
        return Err(Error::malformed(
            message!("the silence has {bytes} bytes (limit: {BYTES_MAX})")
                .with_advice("shorten its matchers or its comment"),
        ));
    }
    Ok(())
}

fn is_too_long(posted: &PostedSilence) -> bool {
    let texts = posted.matchers.iter().flat_map(|m| [&m.name, &m.value]);
    let mut texts = texts.chain([&posted.created_by, &posted.comment]);
    posted.matchers.len() > MATCHERS_MAX || texts.any(|text| text.len() > TEXT_MAX)
}

pub fn find(handle: &NodeHandle, id: &str) -> Result<Arc<Silence>, Error> {
    let alert_status = handle.alert_status();
    let silence = alert_status.quiet.silences.get(id).cloned();
    silence.ok_or_else(|| Error::not_found(format!("there is no silence '{id}'")))
}

/// Ends a silence now. It stays readable for a few days.
pub async fn expire(handle: &NodeHandle, id: &str, by: &str) -> Result<(), Error> {
    let silence = find(handle, id)?;
    let now = handle.clock().wall();
    let ended = Silence {
        until: silence.until.min(now),
        updated: now,
        ..Silence::clone(&silence)
    };
    save(handle, vec![ended]).await?;
    tracing::info!(event = "silence_ended", id, by, "silence ended");
    Ok(())
}
