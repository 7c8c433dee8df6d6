//! Corrects and removes single updates of a notice.

use std::sync::Arc;

use agent::handle::{NodeHandle, NodeRequest};
use api::{NoticeCorrection, NoticeDraft};
use config_reader::quote;
use health::Answer;
use health::notice::{Change, Notice, Update};
use serde_json::json;

use super::{FieldErrors, too_many_open};
use crate::change_log;
use crate::edits::notices;
use crate::error::Error;
use crate::format::strings;

/// The update of `notice` with this ID.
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

/// Returns `old` with the corrected values.
pub fn validate(
    correction: &NoticeCorrection,
    handle: &NodeHandle,
    (notice, old): (&Notice, &Update),
) -> Result<Update, FieldErrors> {
    let unset = |field: &'static str| {
        let error = format!("the update does not set the {field}; correct the last one that does");
        Err(vec![(field, error)])
    };
    if correction.title.is_some() && old.title.is_none() {
        return unset("title");
    }
    if correction.services.is_some() && !sets_services(old) {
        return unset("services");
    }
    // Unchanged services are not checked again, because they may have left the page since.
    let listed = strings(old.services.as_deref().unwrap_or_default());
    let state = correction.state.clone();
    let draft = NoticeDraft {
        title: correction.title.clone(),
        text: correction.text.as_deref().unwrap_or(&old.text).to_owned(),
        state: state.or_else(|| Some(old.progress.name().into())),
        services: correction.services.clone().filter(|it| *it != listed),
        pages: None,
    };
    let new = notices::validate(&draft, handle, Some(notice), &old.by)?;
    // That function leaves out the values that the notice has at present.
    let title = draft.title.map(|it| Arc::from(it.trim()));
    let present = || notice.services().to_vec();
    let services = draft.services.map(|_| new.services.unwrap_or_else(present));
    Ok(Update {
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
            target: "roundsman_web::api::notices::corrections", event = "notice_corrected",
            id,
            update,
            by,
            "notice corrected"
        );
    } else {
        tracing::info!(
            target: "roundsman_web::api::notices::corrections", event = "notice_update_removed",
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
            json!({ "title": it.title.as_deref(), "state": state, "text": &*it.text, "services": services })
        });
        Some(update.map_or_else(|| json!({}), |it| json!({ "update": it })))
    };
    let subject = (change_log::NOTICES, id, Some(notice.title()));
    change_log::event(handle, subject, [values(Some(old)), values(new)], by).await;
    Ok(())
}
