//! What is happening: the open incidents, notices and warnings, each as one line.
//!
//! The lines come from the census and the targets' statuses, so a request never searches the journal.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use agent::handle::NodeHandle;
use base::Slot;
use config::Role;
use health::notice::Notice;
use health::{CheckResult, Flags, MemberState, Overview, Row, State, View};
use maud::{Html, html};
use service::incidents::notices::LinkedNotice;
use service::published::readable;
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

/// The first few lines, and the number of all that are open.
#[derive(Default)]
struct Lines {
    shown: Vec<Html>,
    total: usize,
}

impl Lines {
    /// How many more lines fit, if `reserved` must remain free.
    const fn room(&self, reserved: usize) -> usize {
        LINES_MAX.saturating_sub(self.shown.len() + reserved)
    }

    /// Shows as many of `lines` as fit, and counts them all.
    fn add(&mut self, lines: impl ExactSizeIterator<Item = Html>, reserved: usize) {
        let room = self.room(reserved);
        self.total += lines.len();
        self.shown.extend(lines.take(room));
    }
}

pub(super) fn show(viewer: &Viewer, fleet: &Fleet) -> Html {
    let lines = gather(viewer, fleet);
    let more = lines.total.saturating_sub(lines.shown.len());
    html! {
        @if !lines.shown.is_empty() {
            section.card #open-now aria-label="Open incidents" {
                h2 { a href="/incidents" { "Open incidents" } @if more > 0 { " " a.rest href="/incidents" { "and " (more) " more" } } }
                ul { @for line in &lines.shown { (line) } }
            }
        }
    }
}

fn gather(viewer: &Viewer, fleet: &Fleet) -> Lines {
    let app = &viewer.app;
    let overview = &fleet.overview;
    let view = &overview.view;
    let notices: Vec<LinkedNotice> =
        readable::notices(&app.handle, &view.notices, viewer.audience())
            .take_while(|notice| notice.is_open())
            .map(|notice| {
                app.page_services
                    .link(&app.handle, notice, viewer.audience())
            })
            .collect();
    let reserved = notices.len().min(NOTICES_RESERVED);

    let mut lines = Lines::default();
    let mut mentioned = BTreeSet::new();
    for row in newest_failing(overview, lines.room(reserved)) {
        let linked = notices.iter().find(|linked| linked.concerns(row));
        let notice = linked.map(|linked| &linked.notice);
        mentioned.extend(notice.map(|notice| &notice.id));
        lines.shown.push(incident_line(viewer, row, notice));
    }
    lines.total = overview.count(&is_failing);

    let lost = lost_members(view);
    lines.add(lost.iter().map(|name| member_line(name)), reserved);
    let unchecked = unchecked(&app.handle, overview).into_iter();
    lines.add(unchecked.map(|row| gap_line(viewer, row)), reserved);

    // A notice that a line above mentions needs no line of its own.
    let mut others = Vec::from_iter(&notices);
    others.retain(|linked| !mentioned.contains(&linked.notice.id));
    let others = others.into_iter();
    lines.add(
        others.map(|linked| notice_line(viewer, linked, overview)),
        0,
    );

    let names = &fleet.inventory.warned;
    let candidates = names.iter().take(CANDIDATES_MAX);
    let mut warned = Vec::from_iter(candidates.filter_map(|name| view.get(name)));
    warned.retain(|row| !is_failing(overview.flags(row)));
    lines.add(warned.iter().map(|row| warning_line(viewer, row)), 0);
    lines.total += names.len().saturating_sub(CANDIDATES_MAX);
    lines
}

/// The zones whose nodes are all lost, then the lost nodes, such as "zone eu" and "node eu1".
fn lost_members(view: &View) -> Vec<String> {
    let mut zones = BTreeSet::new();
    let mut nodes = Vec::new();
    for member in view.members() {
        if member.state == MemberState::Dead {
            zones.insert(&*member.zone);
            nodes.push(format!("node {}", member.name));
        }
    }

    zones.remove("");
    for member in view.members() {
        if matches!(member.state, MemberState::Alive | MemberState::Suspect) {
            zones.remove(&*member.zone);
        }
    }
    let zones = zones.into_iter().map(|zone| format!("zone {zone}"));
    zones.chain(nodes).collect()
}

/// The targets that have no result because their checks are inconclusive.
fn unchecked<'a>(handle: &NodeHandle, overview: &'a Overview) -> Vec<&'a Row> {
    let has_no_result = |flags: Flags| flags.state() == State::Unknown && !is_failing(flags);
    let is_inconclusive = |row: &&Row| {
        let last = handle.statistics().last(row.slot);
        let result = last.map(|last| last.result);
        matches!(result, Some(CheckResult::Inconclusive(_))) || row.permanent_gap_cause().is_some()
    };

    let candidates = overview.rows_by_slot(Slot(0), &has_no_result);
    let rows = candidates.take(CANDIDATES_MAX).map(|(row, _)| row);
    rows.filter(is_inconclusive).collect()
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

fn incident_line(viewer: &Viewer, row: &Row, notice: Option<&Notice>) -> Html {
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

fn member_line(name: &str) -> Html {
    html! { li { (parts::shape("down")) a href="/nodes" { (name) } " " span.what { "is unreachable" } } }
}

fn gap_line(viewer: &Viewer, row: &Row) -> Html {
    let reading = viewer.app.handle.reading(row);
    let error = error_of(row, &reading, viewer.audience());
    html! {
        li {
            (parts::shape("unknown"))
            a href=(parts::target_path(row.name())) { (row.title()) } " "
            @if row.status().is_container_gone() { span.what { "is gone" } }
            @else { span.what { "cannot be checked" @if let Some(error) = error { ": " (failure(&error)) } } }
        }
    }
}

fn notice_line(viewer: &Viewer, linked: &LinkedNotice, overview: &Overview) -> Html {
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

fn warning_line(viewer: &Viewer, row: &Row) -> Html {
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
