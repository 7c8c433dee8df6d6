//! `/-/changes`: who changed what, with Restore. `common/undo.rs` offers Undo after a deletion.

use agent::handle::changes::action_of;
use api::{Change, KeyChange, LoggedChange};
use axum::http::StatusCode;
use axum::response::Response;
use config::replicated::{ALERTS, STATUS_PAGE, STATUS_PAGES};
use health::section::MAINTENANCE;
use maud::{Html, html};
use net::text::{encode_segment, parse_rfc3339};
use serde_json::Value;
use service::Error;
use service::change_log::{PAUSES, TARGETS};
use service::edits::changes::{find, writer};
use service::edits::restore;
use service::items::Section;

use super::common::undo::noun;
use super::common::{format, parts};
use super::{Form, Viewer, bad_request};
use crate::extract::Query;
use crate::problem::Problem;
use crate::state::submissions::Effect;

const PAGE: usize = 50;
/// An edit with more keys than this is folded.
const OPEN_KEYS: usize = 6;

/// `GET /-/changes`.
pub(super) async fn show(viewer: Viewer, query: Query) -> Response {
    if let Err(why) = query.allow(&["search", "after"], &[]) {
        return bad_request(&viewer, "Invalid filter", &why);
    }
    let found = match find(&viewer.app, &viewer.caller, &query, PAGE).await {
        Ok(found) => found,
        Err(why) => return viewer.error(&why),
    };

    let search = query.get("search");
    let content = html! {
        form.period method="get" action="/-/changes" role="search" aria-label="Search changes" {
            div.field {
                label for="changes-search" { "Name or author" }
                input #changes-search name="search" type="search" value=[search];
            }
            p.buttons { button { "Search" } @if search.is_some() { a.button href="/-/changes" { "Clear" } } }
        }
        @if found.items.is_empty() {
            p.quiet { @if search.is_some() { "No change matches." } @else { "Nothing has been changed yet." } }
        } @else {
            ul.rows.changes {
                @for action in found.items.chunk_by(|a, b| action_of(&a.id) == action_of(&b.id)) {
                    @for (at, entry) in action.iter().enumerate() { (row(&viewer, entry, at == 0)) }
                }
            }
        }
        @if let Some(next) = &found.next {
            p.more { a rel="next" href={ "/-/changes?search=" (encode_segment(search.unwrap_or_default())) "&after=" (next) } { "Older changes" } }
        } @else {
            p.quiet.limits { "The log keeps about 5,000 deletions, 5,000 edits and 5,000 other changes, and at most 50 of one item. Older ones are dropped." }
        }
    };
    viewer.page(StatusCode::OK, "Changes", &content)
}

/// The first row of an action offers to restore all of its deletions.
fn row(viewer: &Viewer, entry: &LoggedChange, is_first: bool) -> Html {
    let is_deletion = entry
        .changes
        .first()
        .is_some_and(|it| it.change == "removed");
    let is_back = is_deletion && restore::exists(&viewer.app.handle, entry);
    let may_restore = entry.restorable && viewer.may(writer(entry));
    let together = if is_first && is_deletion && may_restore {
        restore::deletions(&viewer.app.handle, &entry.id).len()
    } else {
        0
    };
    let has_versions = |it: &Change| {
        it.change != "added" && (it.section == TARGETS || Section::named(&it.section).is_some())
    };
    let is_lost =
        entry.source == "api" && !entry.restorable && entry.changes.iter().any(has_versions);

    let by =
        html! { b { @if entry.by.is_empty() { "Node " (entry.node) } @else { (entry.by) } } " " };
    html! {
        li {
            div {
                p {
                    (by)
                    @match (&*entry.source, &entry.changes[..]) {
                        ("start", _) => "started with a new or changed config file",
                        ("reload", _) if entry.by.is_empty() => "reloaded its config file",
                        ("reload", _) => { "reloaded the config file of node " (entry.node) }
                        (_, [first, rest @ ..]) => {
                            (summary(viewer, first, entry.title.as_deref()))
                            @if !rest.is_empty() { " and " (rest.len() + entry.omitted) " more" }
                        }
                        _ => {}
                    }
                }
                @if let Some(at) = parse_rfc3339(&entry.at) { p.quiet { (parts::time(at)) } }
                (details(viewer, entry))
                @if is_lost { p.quiet { "The previous version was not kept." } }
            }
            @if may_restore && (!is_back || together > 1) {
                div.buttons {
                    @if together > 1 {
                        (viewer.form("/-/changes/undo", &html! { button name="id" value=(entry.id) { "Restore all " (together) } }))
                    }
                    @if !is_back {
                        (viewer.form("/-/changes/restore", &html! {
                            button name="id" value=(entry.id) { @if is_deletion { "Restore" } @else { "Restore previous version" } }
                        }))
                    }
                }
            }
        }
    }
}

/// "deleted the target Shop", with a link if there is a page for it.
fn summary(viewer: &Viewer, change: &Change, title: Option<&str>) -> Html {
    let view = viewer.app.handle.view();
    let name = change.name.as_deref().unwrap_or_default();
    let row = view
        .get(name)
        .filter(|_| [TARGETS, PAUSES].contains(&&*change.section));
    let verb = match (&*change.section, &*change.change) {
        (PAUSES, "added") => "paused",
        (PAUSES, _) => "resumed",
        (_, "added") => "added",
        (_, "removed") => "deleted",
        _ => "changed",
    };
    let (noun, has_name) = noun(&change.section);
    html! {
        (verb) " " (noun) " "
        @match row {
            Some(row) => a href=(parts::target_path(name)) { (title.unwrap_or(row.title())) },
            None if has_name => b { (title.unwrap_or(name)) },
            None => {}
        }
    }
}

fn details(viewer: &Viewer, entry: &LoggedChange) -> Html {
    let more =
        html! { @if entry.omitted > 0 { p.quiet { (entry.omitted) " more are not listed." } } };
    let (label, is_open, content) = match &entry.changes[..] {
        [] => return html! {},
        [only] if entry.source == "api" && only.keys.is_empty() => return html! {},
        [only] if entry.source == "api" => {
            let is_open = only.change == "changed" && only.keys.len() <= OPEN_KEYS;
            (
                format::count(only.keys.len(), "setting"),
                is_open,
                keys(only),
            )
        }
        all => {
            let content =
                html! { @for it in all { p.item { (summary(viewer, it, None)) } (keys(it)) } };
            (
                format::count(all.len() + entry.omitted, "item"),
                all.len() <= 2,
                content,
            )
        }
    };
    html! { details open[is_open] { summary { (label) } (content) (more) } }
}

fn keys(change: &Change) -> Html {
    let text = |value: &Value| {
        value
            .as_str()
            .map_or_else(|| value.to_string(), String::from)
    };
    let line = |it: &KeyChange| {
        html! {
            @if it.old == it.new { (text(&it.new)) " " span.quiet { "(a hidden part changed)" } }
            @else {
                @if !it.old.is_null() { del { (text(&it.old)) } }
                @if !it.old.is_null() && !it.new.is_null() { " → " }
                @if !it.new.is_null() { ins { (text(&it.new)) } }
            }
        }
    };
    html! { @if !change.keys.is_empty() { dl { @for it in &change.keys { dt { code { (it.key) } } dd { (line(it)) } } } } }
}

/// `POST /-/changes/restore`.
pub(super) async fn restore(viewer: Viewer, form: Form) -> Response {
    let editor = viewer.edit().await;
    match restore::one(&editor, &viewer.caller, form.get("id")).await {
        Ok((entry, warnings)) => finish(&viewer, &[entry], &[], &warnings),
        Err(problem) => viewer.error(&problem),
    }
}

/// `POST /-/changes/undo`.
pub(super) async fn undo(viewer: Viewer, form: Form) -> Response {
    let entries = restore::deletions(&viewer.app.handle, form.get("id"));
    if entries.is_empty() {
        // That explains why nothing is left to undo.
        return restore(viewer, form).await;
    }
    let (errors, warnings) = restore::all(&viewer.edit().await, &viewer.caller, &entries).await;
    finish(&viewer, &entries, &errors, &warnings)
}

/// Goes on to what was restored, or lists what was not.
fn finish(
    viewer: &Viewer,
    entries: &[LoggedChange],
    errors: &[Error],
    warnings: &[String],
) -> Response {
    let texts = Vec::from_iter(
        errors
            .iter()
            .map(Error::detail)
            .chain(warnings.iter().map(String::as_str)),
    );
    if !texts.is_empty() {
        let content = html! {
            ul { @for text in texts { li { (format::sentence(text)) } } }
            p { a href="/-/changes" { "All changes" } }
        };
        let title = if errors.len() == entries.len() {
            "Nothing was restored"
        } else if errors.is_empty() {
            "Restored, with warnings"
        } else {
            "Restored in part"
        };
        return Effect::Done.of(viewer.page(
            errors
                .first()
                .map_or(StatusCode::OK, |it| Problem::from(it).status()),
            title,
            &content,
        ));
    }

    let change = entries.first().and_then(|it| it.changes.first());
    let path = match change.map(|it| (&*it.section, it.name.as_deref().unwrap_or_default())) {
        Some((TARGETS, name)) if entries.len() == 1 => &parts::target_path(name),
        Some((TARGETS, _)) => "/",
        Some((ALERTS, _)) => "/notifications",
        Some((MAINTENANCE, _)) => "/maintenance",
        Some((STATUS_PAGE | STATUS_PAGES, _)) => "/page",
        Some((agent::handle::access::SECTION, _)) => "/access",
        Some(_) | None => "/-/changes",
    };
    viewer.redirect(path)
}
