//! What other pages show of the change log: Undo after a deletion, and who last changed an item.

use agent::handle::changes::Subject;
use config::Role;
use config::replicated::{ALERTS, DISCOVER, STATUS_PAGE, STATUS_PAGES};
use health::section::MAINTENANCE;
use maud::{Html, html};
use net::text::encode_segment;
use service::change_log::{EXCLUSIONS, NOTICES, PAUSES, TARGETS, TOKENS};
use service::edits::restore;

use super::parts;
use crate::ui::Viewer;

/// What pages call an item of a section, and whether its name follows.
pub(crate) fn noun(section: &str) -> (String, bool) {
    let noun = match section {
        TARGETS => "the target",
        ALERTS => "the notification",
        MAINTENANCE => "the maintenance window",
        STATUS_PAGES => "the status page",
        DISCOVER => "the discovery source",
        TOKENS => "the token",
        NOTICES => "the notice",
        EXCLUSIONS => "the exclusion of an outage of",
        PAUSES => "",
        STATUS_PAGE => return ("the status page".to_owned(), false),
        agent::handle::access::SECTION => return ("the access settings".to_owned(), false),
        other => return (format!("the section '{other}'"), false),
    };
    (noun.to_owned(), true)
}

/// The banner that offers to undo the viewer's latest deletion, if it is recent.
pub(crate) fn banner(viewer: &Viewer) -> Html {
    let deleted = if viewer.caller.session.is_some() && viewer.may(Role::Operate) {
        restore::offered(&viewer.app.handle, viewer.author())
    } else {
        Vec::new()
    };
    let latest = deleted
        .first()
        .and_then(|it| Some((it, it.changes.first()?)));
    html! {
        @if let Some((entry, change)) = latest {
            @let (noun, has_name) = noun(&change.section);
            div.banner.undo {
                div {
                    "You deleted " (noun)
                    @if has_name { " " b { (entry.title.as_ref().or(change.name.as_ref()).map_or("", String::as_str)) } }
                    @if deleted.len() > 1 { " and " (deleted.len() - 1) " more" }
                    "."
                }
                (viewer.form("/-/changes/undo", &html! { button #undo name="id" value=(entry.id) { "Undo" } }))
            }
        }
    }
}

/// "changed by NAME, 2 h ago", for those who may read the log.
pub(crate) fn changed_by(viewer: &Viewer, section: &str, name: &str) -> Html {
    let handle = &viewer.app.handle;
    let items = viewer.app.handle.items();
    let latest = items.latest_change(Subject::new(section, name));
    let kind = |it: agent::handle::changes::Entry<'_>| it.read().changes.pop().map(|it| it.change);
    html! {
        @if let Some(entry) = latest.filter(|_| viewer.may(Role::Operate)) {
            @let verb = match kind(entry).as_deref() { Some("added") => "Added", Some("changed") => "Changed", _ => "" };
            @if !verb.is_empty() {
                p.quiet.changed {
                    a href={ "/-/changes?search=" (encode_segment(name)) } { (verb) " by " (entry.item.by) }
                    ", " (parts::ago(entry.item.at, handle.clock().wall())) " ago"
                }
            }
        }
    }
}
