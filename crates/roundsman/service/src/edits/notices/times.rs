//! Validates the start and the end that an update states.

use api::{NoticeDraft, Time};
use base::Wall;
use config_reader::{Message, message, quote, term};
use health::notice::Notice;
use jiff::Timestamp;

use super::FieldErrors;

/// How far a client's clock may be ahead, in milliseconds.
const AHEAD_MAX: i64 = 5 * 60_000;

pub(super) struct Times {
    pub(super) started: Option<Wall>,
    pub(super) ended: Option<Wall>,
}

/// Adds any errors to `errors`.
pub(super) fn validate(
    draft: &NoticeDraft,
    notice: Option<&Notice>,
    is_resolved: bool,
    now: Wall,
    errors: &mut FieldErrors,
) -> Times {
    let mut read = |key: &'static str, text: &Option<Time>| {
        let parsed = parse(key, text.as_ref()?, now);
        parsed.map_err(|error| errors.push((key, error))).ok()
    };
    let started = read("started_at", &draft.started_at);
    let ended = read("ended_at", &draft.ended_at);
    if ended.is_some() && !is_resolved {
        errors.push((
            "ended_at",
            message!("{} needs the state resolved", term::key("ended_at")),
        ));
    }

    let start = started.or(notice.map(Notice::started));
    let end = ended
        .or(notice.and_then(Notice::ended))
        .filter(|_| is_resolved);
    match (start, end) {
        (None, Some(_)) => errors.push((
            "started_at",
            message!("{} is required with an end", term::key("started_at")),
        )),
        // A write-up of a past incident would otherwise last until today.
        (Some(_), None) if is_resolved && notice.is_none() => errors.push((
            "ended_at",
            message!(
                "{} is required in a resolved notice with a start",
                term::key("ended_at")
            ),
        )),
        (Some(start), Some(end)) if end < start && ended.is_some() => {
            errors.push((
                "ended_at",
                message!(
                    "{} must not be before the start; correct one of them",
                    term::key("ended_at")
                ),
            ));
        }
        (Some(start), Some(end)) if end < start && started.is_some() => {
            errors.push((
                "started_at",
                message!(
                    "{} must not be after the end; correct one of them",
                    term::key("started_at")
                ),
            ));
        }
        _ => {}
    }

    Times { started, ended }
}

fn parse(key: &str, text: &str, now: Wall) -> Result<Wall, Message> {
    let at = text
        .parse::<Timestamp>()
        .ok()
        .map(Timestamp::as_millisecond)
        .filter(|at| *at >= 0);
    match at {
        None => Err(message!(
            "{} must be a time such as 2026-11-30T14:05:00+01:00, not {}",
            term::key(key),
            quote(text)
        )),
        Some(at) if at > now.0 + AHEAD_MAX => Err(message!(
            "{} must not be in the future; check the time zone",
            term::key(key)
        )),
        Some(at) => Ok(Wall(at.min(now.0))),
    }
}
