//! Validates, posts and deletes the notices of status pages.

pub mod corrections;
mod times;

use std::collections::BTreeSet;
use std::sync::Arc;

use agent::handle::{NodeHandle, NodeRequest};
use api::NoticeDraft;
use base::Duration;
use config::status_page::DEFAULT;
use config_reader::{Message, message, one_of, quote, term};
use health::Answer;
use health::Audience;
use health::notice::{Change, Impact, Notice, OPEN_MAX, Progress, UPDATES_MAX, Update};
use net::text::rfc3339;
use tokio::task::spawn_blocking;

use crate::change_log;
use crate::error::Error;
use crate::format::strings;
use crate::items::submission::{self, derived_id};
use crate::published::names::{self, Names};
use crate::published::{is_on, pages_of, readable};

/// In characters.
const TITLE_MAX: usize = 200;
/// In bytes.
const TEXT_MAX: usize = 16 << 10;
const SERVICES_MAX: usize = 50;

/// The invalid fields of a [`NoticeDraft`], each with its error.
pub type FieldErrors = Vec<(&'static str, Message)>;

/// Returns the next update of `notice`, or the first update of a new one.
pub fn validate(
    draft: &NoticeDraft,
    handle: &NodeHandle,
    notice: Option<&Notice>,
    by: &str,
) -> Result<Update, FieldErrors> {
    let mut errors = FieldErrors::new();
    let title = draft.title.as_deref().map(str::trim);
    let is_title = |title: &str| {
        (1..=TITLE_MAX).contains(&title.chars().count()) && !title.contains(['\r', '\n'])
    };
    if !title.map_or(notice.is_some(), is_title) {
        let error = message!(
            "{} must be one line of 1 to {TITLE_MAX} characters",
            term::key("title")
        );
        errors.push(("title", error));
    }

    let text = draft.text.trim().replace("\r\n", "\n").replace('\r', "\n");
    if text.is_empty() {
        errors.push(("text", message!("{} must not be empty", term::key("text"))));
    } else if text.len() > TEXT_MAX {
        let error = message!(
            "{} has {} bytes (limit: {TEXT_MAX})",
            term::key("text"),
            text.len().to_string()
        );
        errors.push(("text", error));
    }

    let progress = match &draft.state {
        Some(state) => Progress::ALL.into_iter().find(|p| p.name() == &**state),
        None => Some(notice.map(|n| n.latest().progress).unwrap_or_default()),
    };
    if progress.is_none() {
        let states = one_of(&Progress::ALL.map(Progress::name));
        errors.push(("state", message!("{} must be {states}", term::key("state"))));
    }

    let impact = draft.impact.as_ref().and_then(|name| {
        let impact = Impact::ALL.into_iter().find(|it| it.name() == &**name);
        let error = || {
            (
                "impact",
                message!(
                    "{} must be {}",
                    term::key("impact"),
                    one_of(&Impact::ALL.map(Impact::name))
                ),
            )
        };
        errors.extend(impact.is_none().then(error));
        impact
    });

    let is_resolved = progress == Some(Progress::Resolved);
    let times = times::validate(
        draft,
        notice,
        is_resolved,
        handle.clock().wall(),
        &mut errors,
    );

    let pages = pages(draft, handle, notice).unwrap_or_else(|error| {
        errors.push(("pages", error));
        Vec::new()
    });
    let services = draft.services.as_ref().map(|names| {
        let names = BTreeSet::from_iter(names.iter().map(|name| name.trim()));
        let error = services_error(handle, notice, &pages, &names).filter(|_| !pages.is_empty());
        errors.extend(error.map(|error| ("services", error)));
        names.into_iter().map(Arc::from).collect::<Vec<Arc<str>>>()
    });

    if !errors.is_empty() {
        return Err(errors);
    }

    let unique = || (u128::from_be_bytes(submission::unique("update")) as u64).max(1);
    // An unchanged field is left out, so that it cannot undo a concurrent change.
    Ok(Update {
        id: notice.map_or(Update::FIRST, |_| unique()),
        progress: progress.unwrap_or_default(),
        text: text.into(),
        by: by.into(),
        title: title
            .filter(|title| notice.is_none_or(|n| n.title() != *title))
            .map(Arc::from),
        services: services.filter(|names| notice.is_none_or(|n| n.services() != names)),
        impact: impact.filter(|it| *it != notice.map(Notice::impact).unwrap_or_default()),
        started: times.started,
        ended: times.ended,
        // A notice of only the default page is stored without pages.
        pages: match pages[..] {
            [DEFAULT] => Vec::new(),
            _ => pages.into_iter().map(Arc::from).collect(),
        },
        ..Update::default()
    })
}

/// An update cannot change the pages, because earlier texts were written for their readers.
fn pages<'a>(
    draft: &'a NoticeDraft,
    handle: &NodeHandle,
    notice: Option<&'a Notice>,
) -> Result<Vec<&'a str>, Message> {
    let current = notice.map_or(vec![DEFAULT], pages_of);
    let Some(names) = &draft.pages else {
        return Ok(current);
    };
    let names = Vec::from_iter(BTreeSet::from_iter(names.iter().map(|name| name.trim())));
    let pages = handle.pages();
    let known = Vec::from_iter(pages.iter().map(|it| it.id()));
    match names.iter().find(|name| !known.contains(name)) {
        _ if notice.is_some() && names == current => Ok(names),
        _ if notice.is_some() => Err(message!(
            "{} cannot be changed; post a new notice",
            term::key("pages")
        )),
        _ if names.is_empty() => Err(message!(
            "{} must name at least one page",
            term::key("pages")
        )),
        Some(name) => Err(message!(
            "there is no status page {}; use {}",
            quote(name),
            one_of(&known)
        )),
        None => Ok(names),
    }
}

/// Only public names are accepted, so that a typo or a private target's name is never published.
fn services_error(
    handle: &NodeHandle,
    notice: Option<&Notice>,
    pages: &[&str],
    names: &BTreeSet<&str>,
) -> Option<Message> {
    if names.len() > SERVICES_MAX {
        let count = names.len();
        return Some(message!(
            "{} has {count} names (limit: {SERVICES_MAX})",
            term::key("services")
        ));
    }

    let view = handle.view();
    let mut unknown = names.clone();
    let all = handle.pages();
    let items = handle.items();
    let is_shown = |page: &str| notice.map_or(pages.contains(&page), |it| is_on(&items, page, it));
    let shown = all.iter().filter(|page| is_shown(page.id()));
    for page in shown {
        let names = Names::read(handle, &view, page);
        unknown.retain(|name| names.of(name).is_none());
    }
    for name in notice.into_iter().flat_map(Notice::services) {
        unknown.remove(&**name);
    }

    let name = quote(unknown.first()?);
    let place = match pages {
        [DEFAULT] => "/status",
        _ => "one of the notice's pages",
    };
    Some(message!(
        "there is no public service {name}; use a name that {place} shows"
    ))
}

pub fn find(handle: &NodeHandle, id: &str) -> Result<Notice, Error> {
    find_for(handle, id, Audience::Authenticated)
}

/// Like [`find`], among the notices that `audience` may read.
pub fn find_for(handle: &NodeHandle, id: &str, audience: Audience) -> Result<Notice, Error> {
    let view = handle.view();
    let notice = readable::notices(handle, &view.notices, audience).find(|it| *it.id == *id);
    notice.cloned().ok_or_else(|| not_found(id))
}

fn not_found(id: &str) -> Error {
    Error::not_found(format!("there is no notice '{id}'"))
}

fn too_many_open() -> Error {
    Error::conflict(
        message!("too many open notices (limit: {OPEN_MAX})")
            .with_advice("resolve or delete one first"),
    )
}

/// Makes the roster know the names that a notice uses, so that it recognizes even an immediate rename.
async fn record_services(handle: &Arc<NodeHandle>) {
    /// A slow disk must not hold a notice back for long.
    const WAIT_MAX: Duration = Duration::from_secs(2);
    if !names::is_up_to_date(handle) {
        return;
    }
    let handle = Arc::clone(handle);
    let record = async move {
        while !handle.history().totals().is_ready {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let view = handle.view_owned();
        spawn_blocking(move || names::record(&handle, &view, handle.pages(), handle.clock().wall()))
            .await
    };
    drop(tokio::time::timeout(WAIT_MAX, record).await);
}

/// Stores an update of `notice`, or a new notice, on this node and one other. Returns its ID.
pub async fn post(
    handle: &Arc<NodeHandle>,
    notice: Option<&Notice>,
    update: Update,
) -> Result<Arc<str>, Error> {
    let id = notice.map_or_else(|| derived_id("notice"), |notice| Arc::clone(&notice.id));
    // The duplicate of a form would otherwise make its update the latest.
    if find(handle, &id).is_ok_and(|it| it.update(update.id).is_some()) {
        return Ok(id);
    }

    if update
        .services
        .as_ref()
        .is_some_and(|names| !names.is_empty())
    {
        record_services(handle).await;
    }

    let state = update.progress.name();
    let by = Arc::clone(&update.by);
    let change = Change::Post(Arc::clone(&id), Box::new(update));
    let request = |reply| NodeRequest::ChangeNotice(change, reply);
    match handle.call(request).await? {
        Answer::NotFound => Err(not_found(&id)),
        Answer::Full if find(handle, &id).is_ok_and(|n| n.updates().len() >= UPDATES_MAX) => {
            Err(Error::conflict(
                message!("the notice has too many updates (limit: {UPDATES_MAX})")
                    .with_advice("resolve it and post a new one"),
            ))
        }
        Answer::Full => Err(too_many_open()),
        _ => {
            tracing::info!(
                event = "notice_posted",
                id = &*id,
                state,
                by = &*by,
                "notice posted"
            );
            log(handle, [notice, find(handle, &id).ok().as_ref()], &by).await;
            Ok(id)
        }
    }
}

/// Deletes a notice on this node and one other.
pub async fn remove(handle: &NodeHandle, id: &str, by: &str) -> Result<(), Error> {
    let old = find(handle, id).ok();
    let request = |reply| NodeRequest::ChangeNotice(Change::Delete(id.into()), reply);
    if handle.call(request).await? == Answer::NotFound {
        return Err(not_found(id));
    }
    tracing::info!(event = "notice_deleted", id, by, "notice deleted");
    log(handle, [old.as_ref(), None], by).await;
    Ok(())
}

/// Adds the impact and the times that an update states to an entry of the change log.
fn add_stated(values: &mut serde_json::Value, update: &Update) {
    if let Some(impact) = update.impact {
        values["impact"] = impact.name().into();
    }
    for (key, at) in [("started_at", update.started), ("ended_at", update.ended)] {
        if let Some(at) = at {
            values[key] = rfc3339(at).into();
        }
    }
}

async fn log(handle: &NodeHandle, [old, new]: [Option<&Notice>; 2], by: &str) {
    let values = |it: &Notice| {
        let state = it.latest().progress.name();
        let text = &*it.latest().text;
        let mut values = serde_json::json!({ "title": it.title(), "state": state, "text": text, "services": strings(it.services()) });
        it.updates()
            .iter()
            .for_each(|update| add_stated(&mut values, update));
        values
    };
    if let Some(shown) = new.or(old) {
        let subject = (change_log::NOTICES, &*shown.id, Some(shown.title()));
        change_log::event(handle, subject, [old.map(values), new.map(values)], by).await;
    }
}
