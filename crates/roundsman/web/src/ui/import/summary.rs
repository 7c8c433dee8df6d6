//! Shows the outcome of an import, before and after it is saved.

use api::ImportOutcome;
use import::{Cause, Report, Summary};
use maud::{Html, html};
use service::edits::import::Outcomes;

use crate::ui::Viewer;
use crate::ui::common::format;

/// The most items and warnings that are shown, and the most names of one warning that are not folded.
const ROWS_MAX: usize = 2_000;
const WARNINGS_MAX: usize = 200;
const NAMES_MAX: usize = 50;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Preview,
    Saved,
}

pub(super) fn added(outcomes: &Outcomes) -> usize {
    outcomes
        .result
        .items
        .iter()
        .filter(|it| it.outcome == ImportOutcome::ADDED)
        .count()
}

pub(super) fn show(viewer: &Viewer, report: &Report, outcomes: &Outcomes, stage: Stage) -> Html {
    let summary = report.summary(&outcomes.result);
    let items = &outcomes.result.items;
    let existing = items
        .iter()
        .filter(|it| it.outcome == ImportOutcome::EXISTS && it.skipped.is_none())
        .count();
    html! {
        div.import #summary role="status" {
            p { b { (summary.headline) } }
            p.hint { (counts(added(outcomes), existing, stage)) " " (summary.left_behind.unwrap_or_default()) }
        }
        (causes("not-imported", "Not imported", &summary.not_imported))
        @if let Some((at, remedy)) = outcomes.remedy {
            p.hint { (items[at].name) " needs a change of the config file." (viewer.steps(remedy)) }
        }
        (causes("check", "Check these", &summary.to_check))
        details.folded.import #rest {
            summary { "All items" @if !summary.details.is_empty() { " and " (format::count(summary.details.len(), "other difference")) } }
            (causes("warnings", "Other differences", &summary.details))
            (column_report(&report.columns))
            (table(items, stage))
        }
    }
}

fn counts(added: usize, existing: usize, stage: Stage) -> Html {
    html! {
        (format::count(added, "item")) @if stage == Stage::Saved { " added." } @else { " will be added." }
        @if existing > 0 { " Skipped " (existing) " that already existed." }
    }
}

pub(in crate::ui) fn column_report(columns: &[String]) -> Html {
    html! {
        @if !columns.is_empty() {
            h2.import { "Columns" }
            ul.import #columns { @for it in columns { li { (format::sentence(it)) } } }
        }
    }
}

pub(in crate::ui) fn warnings(all: &[Cause]) -> Html {
    causes("warnings", "Warnings", all)
}

fn causes(id: &str, heading: &str, causes: &[Cause]) -> Html {
    html! {
        @if !causes.is_empty() {
            h2.import { (heading) }
            ul.import id=(id) {
                @for cause in causes.iter().take(WARNINGS_MAX) {
                    li {
                        // A warning may begin with a name, which must keep its case.
                        (cause.text)
                        @if !cause.items.is_empty() {
                            div.hint { "Affects " (format::list(cause.items.iter().map(String::as_str), NAMES_MAX)) }
                        }
                        @if cause.items.len() > NAMES_MAX {
                            details.folded { summary { "Show all" } p.hint { (cause.items.join(", ")) } }
                        }
                    }
                }
                @if causes.len() > WARNINGS_MAX { li { "And " (causes.len() - WARNINGS_MAX) " more." } }
            }
        }
    }
}

fn table(items: &[ImportOutcome], stage: Stage) -> Html {
    let mut rows = Vec::from_iter(items);
    // The many targets must not push failures and the other items out of sight.
    rows.sort_by_key(|it| (it.error.is_none(), it.section == "targets"));
    html! {
        @if !rows.is_empty() {
            h2.import { "Items" }
            div.listed.import #items tabindex="0" role="region" aria-label="The items of the file" {
                table {
                    thead { tr { th scope="col" { "Item" } th scope="col" { "Result" } } }
                    tbody { @for it in rows.iter().take(ROWS_MAX) { (row(it, stage)) } }
                }
            }
            @if rows.len() > ROWS_MAX { p.hint { "And " (rows.len() - ROWS_MAX) " more." } }
        }
    }
}

fn row(item: &ImportOutcome, stage: Stage) -> Html {
    html! {
        tr {
            td { (Summary::name_of(item)) p.hint { (description(item)) } }
            td {
                @if let Some(error) = &item.error { p { span.invalid { (format::sentence(error)) } } }
                @else if let Some(why) = &item.skipped { (format::sentence(why)) }
                @else if item.outcome == ImportOutcome::EXISTS { "Already exists" }
                @else if stage == Stage::Saved { "Added" } @else { "New" }
                @if let Some(name) = &item.saved_as { p.hint { "as " (name) } }
            }
        }
    }
}

/// The API's description, in the words of the forms.
fn description(item: &ImportOutcome) -> String {
    if item.section == "alerts" {
        item.description.replace("sink", "notification")
    } else {
        item.description.clone()
    }
}
