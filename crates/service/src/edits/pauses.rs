//! Pauses and resumes targets from any source, on all nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent::handle::{NodeHandle, NodeRequest};
use api::PauseResult;
use base::{Duration, Version, Wall};
use config_reader::text::rfc3339;
use health::{Answer, Pause, Pauses, Row, Selector, View};
use serde_json::json;

use crate::change_log;
use crate::error::{Error, ErrorKind};
use crate::targets::pauses::{cause, describe, describe_one};
use crate::targets::version;

const TEXT_MAX: usize = 4 << 10;
/// The most targets that a response names, and whose new state it waits for.
const LISTED_MAX: usize = 100;
/// How long a response waits for the owners to write the new states.
const STATE_WAIT: Duration = Duration::from_secs(1);

/// Parses the duration of a pause, such as `2h`.
pub fn duration(text: &str) -> Result<Duration, Error> {
    const YEAR: Duration = Duration::from_hours(366 * 24);
    let duration = config_reader::quantity::millis(text).map(Duration::from_millis);
    let valid = duration.filter(|it| (Duration::from_secs(1)..=YEAR).contains(it));
    valid.ok_or_else(|| {
        Error::malformed(format!(
            "the duration must be from 1s to 366d, such as 30m or 2h, not '{text}'"
        ))
    })
}

/// Pauses the selected targets, and returns the response of the API.
pub async fn pause(
    handle: &NodeHandle,
    selectors: Vec<Selector>,
    duration: Option<Duration>,
    by: &str,
    comment: &str,
) -> Result<PauseResult, Error> {
    if by.len().max(comment.len()) > TEXT_MAX {
        return Err(Error::malformed(
            "the author or the comment is too long (limit: 4 KiB)",
        ));
    }
    let view = handle.view.load_full();
    if let Some(selector) = selectors.iter().find(|of| rows(&view, of).next().is_none()) {
        return Err(no_match(selector));
    }
    let since = handle.clock.wall();
    let until = duration.map(|it| Wall(since.0.saturating_add_unsigned(it.as_secs() * 1_000)));
    let pause = Box::new(Pause {
        since,
        until,
        node: Arc::clone(&handle.identity.name),
        by: by.into(),
        comment: comment.into(),
        except: BTreeSet::new(),
    });
    let request = |reply| NodeRequest::Pause(selectors.clone(), pause, reply);
    let answer = handle.call(request).await?;
    let Answer::Replaced(version) = answer.map_err(|why| Error::conflict(why.join("; ")))? else {
        let all = Pauses::MAX;
        let by_label = Pauses::BY_LABEL_MAX;
        return Err(Error::new(
            ErrorKind::Full,
            format!("too many pauses (limit: {all}, of which {by_label} by label); resume some"),
        ));
    };
    let targets = describe(&selectors);
    let until = until.map(rfc3339);
    tracing::info!(
        target: "roundsman_agent::web::api::pauses", event = "targets_paused",
        targets,
        until,
        by,
        comment,
        "targets paused"
    );
    let details = json!({ "until": until, "comment": Some(comment).filter(|it| !it.is_empty()) });
    change_log::pause(handle, (&selectors, describe_one), Some(details), by).await;
    let mut result = outcome(handle, &selectors, version).await;
    result.until = Some(until.map(api::Time::from));
    Ok(result)
}

/// Resumes the selected targets, and returns the response of the API.
pub async fn resume(
    handle: &NodeHandle,
    selectors: Vec<Selector>,
    by: &str,
) -> Result<PauseResult, Error> {
    let view = handle.view.load_full();
    // A pause outlives its target, and can then still be removed.
    let is_known = |of: &Selector| {
        rows(&view, of).next().is_some() || view.pauses().iter().any(|(own, _)| own == of)
    };
    if let Some(selector) = selectors.iter().find(|of| !is_known(of)) {
        return Err(no_match(selector));
    }
    let request = |reply| NodeRequest::Resume(selectors.clone(), reply);
    let version = match handle.call(request).await? {
        Answer::Replaced(version) => version,
        Answer::Full => {
            return Err(Error::conflict(format!(
                "too many targets were resumed from one pause by label (limit: {}); resume the \
                 label, and pause fewer targets",
                Pause::EXCEPTIONS_MAX
            )));
        }
        _ => {
            let cause = still_paused(&view, &selectors).next();
            let none = || format!("no pause applies to {}", describe(&selectors));
            return Err(Error::conflict(cause.unwrap_or_else(none)));
        }
    };
    let targets = describe(&selectors);
    tracing::info!(target: "roundsman_agent::web::api::pauses", event = "targets_resumed", targets, by, "targets resumed");
    change_log::pause(handle, (&selectors, describe_one), None, by).await;
    let mut result = outcome(handle, &selectors, version).await;
    let view = handle.view.load_full();
    result.still_paused = Some(still_paused(&view, &selectors).take(LISTED_MAX).collect());
    Ok(result)
}

/// Removes the pause of a deleted target, which a new target of that name would inherit.
pub(super) async fn forget(handle: &NodeHandle, name: &str) {
    let view = handle.view.load_full();
    let selector = Selector::Name(name.into());
    if view.get(name).is_none() && view.pauses().iter().any(|(of, _)| *of == selector) {
        // After an error the pause stays listed, and `resume` still removes it.
        let _ = handle
            .call(|reply| NodeRequest::Resume(vec![selector], reply))
            .await;
    }
}

/// Waits briefly until the selected targets show their new state, and counts them.
async fn outcome(handle: &NodeHandle, selectors: &[Selector], version: Version) -> PauseResult {
    let deadline = handle.clock.now() + STATE_WAIT;
    let view = handle.view.load_full();
    let sample = Vec::from_iter(selected(&view, selectors).take(LISTED_MAX).map(Row::name));
    let is_settled = |row: &Row| row.is_paused() == (row.state() == health::State::Paused);
    let is_shown = |name: &&str| handle.view.load().get(name).is_none_or(is_settled);
    while !sample.iter().all(is_shown) && handle.clock.now() < deadline {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    PauseResult {
        version: version::token(handle, version),
        targets: selected(&view, selectors).count(),
        ..PauseResult::default()
    }
}

fn rows<'a>(view: &'a View, selector: &'a Selector) -> impl Iterator<Item = &'a Row> {
    let (named, all) = match selector {
        Selector::Name(name) => (view.get(name), None),
        Selector::Labels(_) => (None, Some(view.rows(None))),
    };
    let labelled = all.into_iter().flatten();
    named
        .into_iter()
        .chain(labelled.filter(|row| selector.selects(row)))
}

fn selected<'a>(view: &'a View, selectors: &'a [Selector]) -> impl Iterator<Item = &'a Row> {
    selectors.iter().flat_map(|selector| rows(view, selector))
}

fn still_paused<'a>(view: &'a View, selectors: &'a [Selector]) -> impl Iterator<Item = String> {
    let paused = selected(view, selectors).filter(|row| row.is_paused());
    paused.map(|row| format!("'{}' is paused {}", row.title(), cause(view, row)))
}

fn no_match(selector: &Selector) -> Error {
    match selector {
        Selector::Name(name) => Error::no_target(name),
        Selector::Labels(_) => Error::not_found(format!(
            "no target has {}",
            describe(std::slice::from_ref(selector))
        )),
    }
}
