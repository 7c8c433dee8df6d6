//! Corrects and removes single updates of a notice.

use std::sync::Arc;

use agent::handle::{NodeHandle, NodeRequest};
use api::{NoticeCorrection, NoticeDraft};
use config_reader::{message, quote, term};
use health::Answer;
use health::notice::{Change, Notice, Progress, Update};
use serde_json::json;

use super::{FieldErrors, add_stated, too_many_open};
use crate::change_log;
use crate::edits::notices;
use crate::error::Error;
use crate::format::strings;

pub fn find_update<'a>(notice: &'a Notice, id: &str) -> Result<&'a Update, Error> {
    let update = id.parse().ok().and_then(|id| notice.update(id));
    update.ok_or_else(|| not_found(id))
}

fn not_found(id: &str) -> Error {
    Error::not_found(format!("the notice has no update {}", quote(id)))
}

/// Whether the services can be corrected in this update. A notice may have been posted without any.
pub const fn sets_services(update: &Update) -> bool {
    update.id == Update::FIRST || update.services.is_some()
}

/// Whether the impact can be corrected in this update. A notice may have been posted without one.
pub const fn sets_impact(update: &Update) -> bool {
    update.id == Update::FIRST || update.impact.is_some()
}

/// Whether a start in this update would be that of the notice.
pub fn decides_start(notice: &Notice, update: &Update) -> bool {
    later(notice, update).all(|it| it.started.is_none())
}

/// Whether an end in this update would be that of the notice, if the update is resolved.
pub fn decides_end(notice: &Notice, update: &Update) -> bool {
    later(notice, update).all(|it| it.ended.is_none() && it.progress == Progress::Resolved)
}

fn later<'a>(notice: &'a Notice, update: &'a Update) -> impl Iterator<Item = &'a Arc<Update>> {
    notice
        .updates()
        .iter()
        .rev()
        .take_while(|it| it.id != update.id)
}

/// Returns `old` with the corrected values.
pub fn validate(
    correction: &NoticeCorrection,
    handle: &NodeHandle,
    (notice, old): (&Notice, &Update),
) -> Result<Update, FieldErrors> {
    let unset = |field: &'static str| {
        let error = message!("the update does not set the {field}; correct the last one that does");
        Err(vec![(field, error)])
    };
    if correction.title.is_some() && old.title.is_none() {
        return unset("title");
    }
    if correction.services.is_some() && !sets_services(old) {
        return unset("services");
    }
    if correction.impact.is_some() && !sets_impact(old) {
        return unset("impact");
    }

    let overridden = |field: &'static str| {
        Err(vec![(
            field,
            message!(
                "a later update decides {}; correct that one",
                term::key(field)
            ),
        )])
    };
    if correction.started_at.is_some() && !decides_start(notice, old) {
        return overridden("started_at");
    }
    if correction.ended_at.is_some() && !decides_end(notice, old) {
        return overridden("ended_at");
    }

    // Unchanged services are not checked again, because they may have left the page since.
    let listed = strings(old.services.as_deref().unwrap_or_default());
    let state = correction.state.clone();
    let draft = NoticeDraft {
        title: correction.title.clone(),
        text: correction.text.as_deref().unwrap_or(&old.text).to_owned(),
        state: state.or_else(|| Some(old.progress.name().into())),
        services: correction.services.clone().filter(|it| *it != listed),
        impact: correction.impact.clone(),
        started_at: correction.started_at.clone(),
        ended_at: correction.ended_at.clone(),
        pages: None,
    };
    let new = notices::validate(&draft, handle, Some(notice), &old.by)?;

    // That function leaves out the values that the notice has at present.
    let title = draft.title.map(|it| Arc::from(it.trim()));
    let present = || notice.services().to_vec();
    let services = draft.services.map(|_| new.services.unwrap_or_else(present));
    let impact = draft.impact.map(|_| new.impact.unwrap_or(notice.impact()));
    let impact = impact.filter(|it| *it != old.impact.unwrap_or_default());

    Ok(Update {
        impact: impact.or(old.impact),
        started: new.started.or(old.started),
        ended: new
            .ended
            .or(old.ended)
            .filter(|_| new.progress == Progress::Resolved),
        progress: new.progress,
        text: new.text,
        title: title.or_else(|| old.title.clone()),
        services: services.or_else(|| old.services.clone()),
        ..old.clone()
    })
}

/// Replaces the update `old` with `new`, or removes it, on this node and one other.
pub async fn store(
    handle: &NodeHandle,
    (notice, old): (&Notice, &Update),
    new: Option<&Update>,
    by: &str,
) -> Result<(), Error> {
    let id = Arc::clone(&notice.id);
    let change = match new {
        Some(new) if new == old => return Ok(()),
        Some(new) => Change::Correct(id, Box::new(new.clone())),
        None if old.id == Update::FIRST => {
            let error = "the first update cannot be removed; correct it, or delete the notice";
            return Err(Error::refused(vec![error.to_owned()]));
        }
        None => Change::Remove(id, old.id),
    };

    let request = |reply| NodeRequest::ChangeNotice(change, reply);
    match handle.call(request).await? {
        Answer::NotFound => return Err(not_found(&old.id.to_string())),
        Answer::Full => return Err(too_many_open()),
        _ => {}
    }

    let id = &*notice.id;
    let update = old.id;
    if new.is_some() {
        tracing::info!(
            event = "notice_corrected",
            id,
            update,
            by,
            "notice corrected"
        );
    } else {
        tracing::info!(
            event = "notice_update_removed",
            id,
            update,
            by,
            "update of a notice removed"
        );
    }

    let values = |update: Option<&Update>| {
        let update = update.map(|it| {
            let state = it.progress.name();
            let services = it.services.as_deref().map(strings);
            let mut values = json!({ "title": it.title.as_deref(), "state": state, "text": &*it.text, "services": services });
            add_stated(&mut values, it);
            values
        });
        Some(update.map_or_else(|| json!({}), |it| json!({ "update": it })))
    };
    let subject = (change_log::NOTICES, id, Some(notice.title()));
    change_log::event(handle, subject, [values(Some(old)), values(new)], by).await;
    Ok(())
}
