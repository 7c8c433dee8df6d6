//! The controls that select several targets on the overview page, and the handler of their form.

mod action;
mod change;

use axum::Extension;
use axum::http::StatusCode;
use axum::response::Response;
use config::Role;
use health::Row;
use maud::{Html, html};
use service::Parameters;
use service::edits::pauses;

use super::found::Fleet;
use super::options::ListOptions;
use crate::problem::Problem;
use crate::state::submissions::Effect;
use crate::ui::common::format;
use crate::ui::{Form, Viewer};
use action::Report;
use change::Change;

pub(in crate::ui) use action::Action;

/// The most targets of one action.
const LIMIT: usize = 1_000;
/// The most names in one list of a confirmation or report.
const NAMED: usize = 20;
/// Precedes a target's name in the name of its checkbox.
const PREFIX: &str = "target:";
const DURATIONS: [(&str, &str); 4] = [
    ("1h", "1 hour"),
    ("8h", "8 hours"),
    ("1d", "1 day"),
    ("7d", "1 week"),
];

pub(super) fn checkbox(row: &Row) -> Html {
    html! { input type="checkbox" name={ (PREFIX) (row.name()) } aria-label={ "Select " (row.title()) }; }
}

/// The id of [`all_checkbox`] depends on the filter, so that a new search clears it.
fn all_id(options: &ListOptions) -> String {
    let filter = options.query_with(&[("sort", None)]);
    format!("all-{:x}", base::hash64(filter.as_bytes()))
}

/// Selects the matching targets on all pages.
pub(super) fn all_checkbox(found: usize, options: &ListOptions) -> Html {
    let label = format!("Select all {found} matching");
    html! { input id=(all_id(options)) type="checkbox" name="all" aria-label=(label) title=(label); }
}

/// The buttons, which the stylesheet shows while a box is ticked.
pub(super) fn bar(viewer: &Viewer, found: usize, options: &ListOptions) -> Html {
    let button = |action: Action| {
        html! { button id={ "bulk-" (action.name()) } formaction=(action.path()) { (action.label()) } }
    };
    html! {
        div #bulk role="group" aria-label="Actions on the selected targets" {
            // The first button is the default, so Enter on a checkbox would otherwise pause.
            button hidden disabled {}
            input type="hidden" name="filter" value=(options.query_with(&[]));
            p.all {
                b { "All " (found) " matching" }
                @if found > LIMIT { " " span.invalid { "(limit: " (LIMIT) ")" } }
            }
            p.some { b #ticked data-keep {} " " label for=(all_id(options)) { "Select all " (found) " matching" } }
            (button(Action::Pause)) (button(Action::Resume)) (button(Action::Acknowledge))
            span.joined {
                (button(Action::Silence))
                select name="duration" aria-label="Duration of the silence" {
                    @for (value, label) in DURATIONS { option value=(value) { "for " (label) } }
                }
            }
            @if viewer.may(Role::Admin) { (button(Action::Change)) (button(Action::Delete)) }
        }
    }
}

/// The message for the parameter `done`, which has the form `pause-3`.
pub(super) fn done(text: &str) -> Html {
    let read = |(name, count): (&str, &str)| {
        let action = Action::ALL.into_iter().find(|it| it.name() == name)?;
        Some(summary(action, count.parse().ok()?))
    };
    html! { @if let Some(text) = text.split_once('-').and_then(read) { p #done.why.up role="status" { (text) "." } } }
}

fn summary(action: Action, count: usize) -> String {
    format!("{} {}", action.past(), targets(count))
}

fn targets(count: usize) -> String {
    format::count(count, "target")
}

/// `POST /selection/ACTION`.
pub(in crate::ui) async fn submit(
    viewer: Viewer,
    Extension(action): Extension<Action>,
    mut form: Form,
) -> Response {
    let result = apply(&viewer, action, &mut form).await;
    result.unwrap_or_else(|problem| {
        let text = format::sentence(problem.detail());
        viewer.message(problem.status(), "Nothing was changed", &text)
    })
}

async fn apply(viewer: &Viewer, action: Action, form: &mut Form) -> Result<Response, Problem> {
    let options = ListOptions::read(Parameters::read(form.get("filter")).by(viewer.audience()))?;
    let duration = (action == Action::Silence).then(|| pauses::duration(form.get("duration")));
    let duration = duration.transpose()?.unwrap_or_default();

    let mut report = Report::default();
    let rows = selected(viewer, form, &options, &mut report).await?;
    let names = action.eligible(&rows, viewer.caller.role(), &mut report);

    let question = Question {
        action,
        options: &options,
        names: &names,
    };
    let needs_confirmation = matches!(action, Action::Change | Action::Delete) && !names.is_empty();
    if needs_confirmation && form.get("confirmed") != question.digest() {
        return Ok(question.show(viewer, form, &report, &html! {}));
    }

    if needs_confirmation && action == Action::Change {
        let Some(change) = Change::read(form) else {
            return Ok(question.show(viewer, form, &report, &html! {}));
        };
        let editor = viewer.edit().await;
        if let Some(review) = change.apply(&editor, form, &names, &mut report).await? {
            return Ok(question.show(viewer, form, &report, &review));
        }
    } else {
        action.apply(viewer, names, duration, &mut report).await;
    }

    let effect = match action {
        Action::Pause | Action::Resume => Effect::Switched,
        Action::Silence | Action::Acknowledge | Action::Change | Action::Delete => Effect::Done,
    };

    if report.skipped.is_empty() && report.warning.is_none() {
        let done = format!("{}-{}", action.name(), report.done);
        return Ok(effect.of(viewer.redirect(&options.address(&[("done", Some(&done))]))));
    }
    let content = html! {
        @if let Some(warning) = &report.warning { p.why.unknown role="alert" { (format::sentence(warning)) } }
        (skipped(viewer, &report))
        p.buttons { a.button.primary href=(options.address(&[])) { "Back to the targets" } }
    };
    Ok(effect.of(viewer.page(StatusCode::OK, &summary(action, report.done), &content)))
}

async fn selected(
    viewer: &Viewer,
    form: &Form,
    options: &ListOptions,
    report: &mut Report,
) -> Result<Vec<Row>, Problem> {
    let too_many = |count| {
        Problem::bad_request(format!(
            "{count} targets are selected, but one action is limited to {LIMIT}; narrow the search"
        ))
    };

    let fleet = Fleet::of(&viewer.app).await;
    if !form.get("all").is_empty() {
        return fleet.all(&options.filter, LIMIT).await.map_err(too_many);
    }
    match form.checked(PREFIX).count() {
        0 => {
            return Err(Problem::bad_request(
                "no target is selected; tick at least one",
            ));
        }
        1..=LIMIT => {}
        count => return Err(too_many(count)),
    }

    let mut rows = Vec::new();
    for name in form.checked(PREFIX) {
        match fleet.overview.view.get(name) {
            Some(row) => rows.push(row.clone()),
            None => report.skip(name, "no longer there"),
        }
    }
    Ok(rows)
}

/// The page that asks for the confirmation of a change or a deletion.
struct Question<'a> {
    action: Action,
    options: &'a ListOptions,
    names: &'a [String],
}

impl Question<'_> {
    /// A confirmation holds for these very targets, although a search may match others by now.
    fn digest(&self) -> String {
        format!("{:x}", base::hash64(self.names.join("\n").as_bytes()))
    }

    /// `review` is the effect of the entered change, if it has one.
    fn show(&self, viewer: &Viewer, form: &Form, report: &Report, review: &Html) -> Response {
        let digest = self.digest();
        let title = format!("{} {}", self.action.label(), targets(self.names.len()));
        let is_deletion = self.action == Action::Delete;

        let fields = html! {
            @for key in ["filter", "all"] { input type="hidden" name=(key) value=(form.get(key)); }
            @for name in form.checked(PREFIX) { input type="hidden" name={ (PREFIX) (name) } value="on"; }
            input type="hidden" name="confirmed" value=(digest);
            (review)
            @if !is_deletion { (change::fields(&viewer.app.handle, form)) }
            p.buttons {
                button #confirm class=(if is_deletion { "danger" } else { "primary" }) { (title) }
                a.button href=(self.options.address(&[])) { "Cancel" }
            }
        };

        let content = html! {
            (form.alert())
            @if !["", &digest].contains(&form.get("confirmed")) { p.why.unknown role="alert" { "The matching targets have changed. Confirm again." } }
            @if is_deletion { p { "This stops their checks on all nodes. You can restore them under Changes." } }
            (list(viewer, self.names))
            (skipped(viewer, report))
            (viewer.form(&self.action.path(), &fields))
        };
        viewer.page(form.status(), &format!("{title}?"), &content)
    }
}

fn skipped(viewer: &Viewer, report: &Report) -> Html {
    html! {
        @for (why, names) in report.skipped.iter().take(NAMED) {
            p { b { "Skipped " (targets(names.len())) ":" } " " (why) "." }
            (list(viewer, names))
        }
    }
}

fn list(viewer: &Viewer, names: &[String]) -> Html {
    let view = viewer.app.handle.view();
    html! {
        ul.names {
            @for name in names.iter().take(NAMED) { li { (view.title_of(name)) } }
            @if names.len() > NAMED { li.more { "and " (names.len() - NAMED) " more" } }
        }
    }
}
