//! What is happening: the open incidents, notices and warnings, each as one line.
//!
//! The lines come from the census and the targets' statuses, so a request never searches the journal.

use std::cmp::Reverse;

use base::Slot;
use config::Role;
use health::notice::Notice;
use health::{Flags, Overview, Row};
use maud::{Markup, html};
use service::incidents::notices::LinkedNotice;
use service::targets::alerts::{quiet as suppression, suppression_label};
use service::targets::failure::error_of;

use super::found::Fleet;
use super::list;
use crate::ui::Viewer;
use crate::ui::common::parts;
use crate::ui::incidents::failure;
use crate::ui::status_page::notices::{self, resolve};

const LINES_MAX: usize = 5;
/// The lines that a mass outage must leave to the notices.
const NOTICES_RESERVED: usize = 2;
/// The newest incidents are chosen from this many, so that a mass outage costs no more than a small one.
const CANDIDATES_MAX: usize = 100;

pub(super) fn show(viewer: &Viewer, fleet: &Fleet) -> Markup {
    let app = &viewer.app;
    let overview = &fleet.overview;
    let view = &overview.view;
    let mut notices: Vec<LinkedNotice> = view
        .notices
        .iter()
        .take_while(|notice| notice.is_open())
        .map(|notice| app.page_services.link(&app.handle, notice))
        .collect();

    let mut lines = Vec::new();
    let failing = newest_failing(overview, LINES_MAX - notices.len().min(NOTICES_RESERVED));
    for row in &failing {
        let notice = notices.iter().find(|linked| linked.concerns(row));
        lines.push(incident_line(
            viewer,
            row,
            notice.map(|linked| &linked.notice),
        ));
    }

    // A notice that a line above mentions needs no line of its own.
    notices.retain(|linked| !failing.iter().any(|row| linked.concerns(row)));
    for linked in notices.iter().take(LINES_MAX - lines.len()) {
        lines.push(notice_line(viewer, linked, overview));
    }

    let warned = fleet.inventory.warned.iter().take(CANDIDATES_MAX);
    let mut warned = Vec::from_iter(warned.filter_map(|name| view.get(name)));
    let candidates = warned.len();
    warned.retain(|row| !is_failing(overview.flags(row)));
    let warnings = fleet.inventory.warned.len() - (candidates - warned.len());
    for row in warned.iter().take(LINES_MAX - lines.len()) {
        lines.push(warning_line(viewer, row));
    }

    let more = overview.count(&is_failing) + notices.len() + warnings - lines.len();
    html! {
        @if !lines.is_empty() {
            section.card #open-now aria-label="Open incidents" {
                h2 { a href="/incidents" { "Open incidents" } @if more > 0 { " " a.rest href="/incidents" { "and " (more) " more" } } }
                ul { @for line in lines { (line) } }
            }
        }
    }
}

/// Whether a target has an outage, or no node that could check it.
const fn is_failing(flags: Flags) -> bool {
    flags.is_outage() || flags.has_no_live_node()
}

fn newest_failing(overview: &Overview, limit: usize) -> Vec<&Row> {
    let failing = overview.rows_by_slot(Slot(0), &is_failing);
    let mut rows = Vec::from_iter(failing.take(CANDIDATES_MAX).map(|(row, _)| row));
    rows.sort_by_key(|row| (!row.is_outage(), Reverse(row.since())));
    rows.truncate(limit);
    rows
}

fn incident_line(viewer: &Viewer, row: &Row, notice: Option<&Notice>) -> Markup {
    let handle = &viewer.app.handle;
    let error = error_of(row, &handle.reading(row), viewer.audience());
    let quiet = suppression(handle, &row.open(), viewer.audience());
    html! {
        li {
            (parts::shape(if row.is_outage() { "down" } else { "unknown" }))
            a href=(parts::target_path(row.name())) { (row.title()) } " "
            span.what { @if let Some(error) = error { (failure(&error)) } } " "
            @if let Some(quiet) = quiet { span.badge { (suppression_label(&quiet)) } " " }
            @if let Some(notice) = notice { a.badge.active href=(card_link(notice)) title=(notice.title()) { "Notice" } " " }
            span.quiet { (parts::ago(row.since(), handle.clock().wall())) }
        }
    }
}

fn notice_line(viewer: &Viewer, linked: &LinkedNotice, overview: &Overview) -> Markup {
    let notice = &linked.notice;
    let now = viewer.app.handle.clock().wall();
    let may_resolve = viewer.may(Role::Operate);
    html! {
        li {
            (parts::shape("open"))
            @if let Some(recovery) = linked.recovery(&overview.view).filter(|_| may_resolve) {
                a.question href=(card_link(notice)) { (resolve::question(&recovery)) }
            } @else {
                a href=(card_link(notice)) { (notice.title()) } " "
                span.what { "Notice: " (notices::label(notice.latest().progress)) } " "
                span.quiet { (parts::ago(notice.started(), now)) }
            }
        }
    }
}

fn warning_line(viewer: &Viewer, row: &Row) -> Markup {
    let handle = &viewer.app.handle;
    html! {
        li {
            (parts::shape("warning"))
            a href=(parts::target_path(row.name())) { (row.title()) } " "
            span.what { (list::warnings(handle, row, handle.clock().wall()).join(", ")) }
        }
    }
}

fn card_link(notice: &Notice) -> String {
    format!("/incidents#notice-{}", notice.id)
}
