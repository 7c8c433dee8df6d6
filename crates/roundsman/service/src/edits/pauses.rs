//! Pauses and resumes targets from any source, on all nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent::handle::{NodeHandle, NodeRequest, Wait, found_by};
use api::PauseResult;
use base::{Duration, Version, Wall};
use config::Role;
use config_reader::{Message, message};
use health::{Answer, Definition, Pause, Pauses, Row, Selector, Source, View};
use net::text::rfc3339;
use serde_json::json;
use tokio::task::JoinSet;

use super::Editor;
use crate::change_log;
use crate::error::{Error, ErrorKind};
use crate::items::submission;
use crate::published::readable::Labels;
use crate::targets::pauses::{cause, describe, describe_one};
use crate::targets::version;

const TEXT_MAX: usize = 4 << 10;
/// The most targets that a response names, and whose new state it waits for.
const LISTED_MAX: usize = 100;
/// How long a response waits for the owners to write the new states.
const STATE_WAIT: Wait = Wait {
    at_most: Duration::from_secs(1),
    poll_every: Duration::from_millis(20),
};
/// The most definitions that are written at once, so that they cannot fill the driver's queue.
const WRITES_MAX: usize = 100;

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

    let view = handle.view_owned();
    if let Some(selector) = selectors.iter().find(|of| rows(&view, of).next().is_none()) {
        return Err(no_match(selector));
    }

    let since = handle.clock().wall();
    let until = duration.map(|it| Wall(since.0.saturating_add_unsigned(it.as_secs() * 1_000)));
    let pause = Box::new(Pause {
        since,
        until,
        node: Arc::clone(&handle.identity().name),
        by: by.into(),
        comment: comment.into(),
        except: BTreeSet::new(),
    });

    let request = |reply| NodeRequest::Pause(selectors.clone(), pause, reply);
    let answer = handle.call(request).await?;
    let Answer::Replaced(version) = answer else {
        let all = Pauses::MAX;
        let by_label = Pauses::BY_LABEL_MAX;
        return Err(Error::new(
            ErrorKind::Full,
            message!("too many pauses (limit: {all}, of which {by_label} by label)")
                .with_advice("resume some"),
        ));
    };

    let targets = describe(&selectors);
    let until = until.map(rfc3339);
    tracing::info!(
        event = "targets_paused",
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

/// Why a user with `role` cannot resume a target that has `paused: true`.
#[must_use]
pub fn obstacle(row: &Row, role: Role) -> Option<Message> {
    let definition = row.definition();
    if !definition.paused {
        None
    } else if row.source == Source::File {
        Some(
            message!("paused in the target's configuration")
                .with_advice("remove 'paused: true' from the config file"),
        )
    } else if found_by(&definition).is_some() {
        Some(
            message!("paused in the target's configuration")
                .with_advice("change it in its discovery source"),
        )
    } else if role < Role::Admin {
        Some("paused in the target's configuration, which only the role admin may change".into())
    } else {
        None
    }
}

impl Editor {
    /// Ends the pauses of the selected targets, and clears `paused: true` of the named ones that `role` may edit.
    ///
    /// Pausing and then resuming must leave a target as it was. So labels change no definition, and neither does a
    /// name that has a pause of its own.
    pub async fn resume(&self, selectors: &[Selector], role: Role) -> Result<PauseResult, Error> {
        let view = self.handle().view_owned();
        let with_pause = BTreeSet::from_iter(view.pauses().iter().map(|(of, _)| of));
        let mut without_pause = selectors.to_vec();
        without_pause.retain(|of| !with_pause.contains(of));
        self.resume_and_clear(selectors, &without_pause, role).await
    }

    /// Only ends pauses, so that a script that resumes every target leaves those with `paused: true` alone.
    pub async fn resume_without_edits(
        &self,
        selectors: &[Selector],
        role: Role,
    ) -> Result<PauseResult, Error> {
        self.resume_and_clear(selectors, &[], role).await
    }

    /// Ends the pauses of `selectors`, and clears `paused: true` of the targets that `to_clear` names.
    async fn resume_and_clear(
        &self,
        selectors: &[Selector],
        to_clear: &[Selector],
        role: Role,
    ) -> Result<PauseResult, Error> {
        let handle = self.handle();
        let view = handle.view_owned();
        // A pause outlives its target, and can then still be removed.
        let is_known = |of: &Selector| {
            rows(&view, of).next().is_some() || view.pauses().iter().any(|(own, _)| own == of)
        };
        if let Some(selector) = selectors.iter().find(|of| !is_known(of)) {
            return Err(no_match(selector));
        }

        let ended = end_pauses(handle, selectors, self.by()).await?;
        let cleared = self.clear_paused(to_clear, role).await?;
        let Some(version) = cleared.or(ended) else {
            let cause = still_paused(&view, selectors, role).next();
            let none = || message!("no pause applies to {}", describe(selectors));
            return Err(Error::conflict(cause.unwrap_or_else(none)));
        };

        let targets = describe(selectors);
        tracing::info!(
            event = "targets_resumed",
            targets,
            by = self.by(),
            "targets resumed"
        );

        let mut result = outcome(handle, selectors, version).await;
        let view = handle.view_owned();
        result.still_paused = Some(
            still_paused(&view, selectors, role)
                .take(LISTED_MAX)
                .map(String::from)
                .collect(),
        );
        Ok(result)
    }

    /// Returns the version of the last write, if there was one. An error does not stop the other writes.
    async fn clear_paused(
        &self,
        selectors: &[Selector],
        role: Role,
    ) -> Result<Option<Version>, Error> {
        let mut results = Vec::new();
        for batch in selectors.chunks(WRITES_MAX) {
            let view = self.handle().view_owned();
            let mut writes = JoinSet::new();
            for selector in batch {
                if let Selector::Name(name) = selector
                    && let Some(row) = view.get(name)
                    && row.definition().paused
                    && obstacle(row, role).is_none()
                {
                    let editor = self.clone();
                    let definition = Definition {
                        paused: false,
                        ..Definition::clone(&row.definition())
                    };
                    writes.spawn(submission::inherit(async move {
                        editor.define_target(definition).await
                    }));
                }
            }
            results.extend(writes.join_all().await);
        }
        let defined = results.into_iter().collect::<Result<Vec<_>, _>>()?;
        Ok(defined
            .iter()
            .map(|it| it.version)
            .max_by_key(|version| version.seq))
    }
}

/// Returns `None` if no pause applies.
async fn end_pauses(
    handle: &NodeHandle,
    selectors: &[Selector],
    by: &str,
) -> Result<Option<Version>, Error> {
    let request = |reply| NodeRequest::Resume(selectors.to_vec(), reply);
    match handle.call(request).await? {
        Answer::Replaced(version) => {
            change_log::pause(handle, (selectors, describe_one), None, by).await;
            Ok(Some(version))
        }
        Answer::Full => Err(Error::conflict(
            message!(
                "too many targets were resumed from one pause by label (limit: {})",
                Pause::EXCEPTIONS_MAX.to_string()
            )
            .with_advice("resume the label, and pause fewer targets"),
        )),
        _ => Ok(None),
    }
}

/// Removes the pause of a deleted target, which a new target of that name would inherit.
pub(super) async fn forget(handle: &NodeHandle, name: &str) {
    let view = handle.view_owned();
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
    let view = handle.view_owned();
    let sample = Vec::from_iter(selected(&view, selectors).take(LISTED_MAX).map(Row::name));
    let is_settled = |row: &Row| row.is_paused() == (row.state() == health::State::Paused);
    let is_shown = |name: &&str| handle.view().get(name).is_none_or(is_settled);
    handle
        .wait_until(STATE_WAIT, || sample.iter().all(is_shown))
        .await;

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

fn still_paused<'a>(
    view: &'a View,
    selectors: &'a [Selector],
    role: Role,
) -> impl Iterator<Item = Message> {
    let paused = selected(view, selectors).filter(|row| row.is_paused());
    paused.map(move |row| {
        let title = row.title();
        match obstacle(row, role) {
            Some(why) => message!("'{title}' is {}", why),
            None if row.definition().paused => {
                message!("'{title}' is paused {}", cause(view, row, Labels::ALL))
                    .with_advice("remove 'paused: true', or choose Resume on its page")
            }
            None => message!("'{title}' is paused {}", cause(view, row, Labels::ALL)),
        }
    })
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
