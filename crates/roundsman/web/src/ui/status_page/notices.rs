//! `/notices`: the pages for posting, updating, resolving and deleting incident notices.

pub(in crate::ui) mod corrections;
mod prefill;
pub(in crate::ui) mod resolve;
mod times;

use std::collections::BTreeSet;
use std::sync::Arc;

use agent::handle::NodeHandle;
use axum::response::Response;
use config::Role;
use config::status_page::StatusPage;
use config_reader::{Message, Term};
use health::Row;
use health::notice::{Impact, Notice, Progress, Update};
use maud::{Html, html};
use serde_json::json;
use service::edits::notices;
use service::published::names::Names;
use service::published::{self, public_name};

use crate::extract::{Name, Query};
use crate::markdown;
use crate::problem::Problem;
use crate::ui::common::form::Field;
use crate::ui::common::parts;
use crate::ui::{Form, Viewer};

pub(in crate::ui) use prefill::link_for;

const PATH: &str = "/notices";
/// The prefix of each service's checkbox.
const SERVICE: &str = "service:";
const PAGE: &str = "page:";
const PAGES: Field = Field::new(
    "pages",
    "Pages",
    "",
    "Each page shows the whole text, but only its own services. The pages cannot be changed later.",
);
const TITLE: Field = Field {
    name: "title",
    label: "Title",
    hint: "",
    example: "Checkout is unavailable",
};
const STATE: Field = Field {
    name: "state",
    label: "State",
    hint: "",
    example: "",
};
const IMPACT: Field = Field::new(
    "impact",
    "Impact",
    "",
    "While the notice is open, its services are shown as at least this bad, even if their checks pass. With no service ticked, that applies to all.",
);
const TEXT: Field = Field {
    name: "text",
    label: "Text",
    hint: "The text is public, but your name is not. You can use **bold**, [text](URL), and lines that start with - for a list.",
    example: "",
};
const SERVICES: Field = Field {
    name: "services",
    label: "Affected services",
    hint: "",
    example: "",
};

pub(in crate::ui) const fn label(progress: Progress) -> &'static str {
    match progress {
        Progress::Investigating => "Investigating",
        Progress::Identified => "Identified",
        Progress::Monitoring => "Monitoring",
        Progress::Resolved => "Resolved",
    }
}

pub(in crate::ui) const fn impact_label(impact: Impact) -> &'static str {
    match impact {
        Impact::None => "None (an announcement)",
        Impact::Degraded => "Degraded",
        Impact::PartialOutage => "Partial outage",
        Impact::Outage => "Outage",
    }
}

/// `GET /notices`, with `page`, or with `target` and the times of its outage, to prefill the form.
pub(in crate::ui) async fn index(viewer: Viewer, query: Query) -> Response {
    index_page(&viewer, &prefill::form(&viewer, &query))
}

/// The pages that show a target, each with the target's public name there.
fn places(handle: &NodeHandle, row: &Row) -> Vec<(String, String)> {
    let place = |page: &Arc<StatusPage>| Some((page.id().into(), public_name(page, row)?.into()));
    handle.pages().iter().filter_map(place).collect()
}

fn index_page(viewer: &Viewer, form: &Form) -> Response {
    let view = viewer.app.handle.view();
    let all = &view.notices;
    let (open, resolved) = all.split_at(all.partition_point(Notice::is_open));
    let list = |heading: &str, notices: &[Notice]| {
        html! { @if !notices.is_empty() { h2 { (heading) } (list(viewer, notices)) } }
    };
    let content = html! {
        p {
            "Notices appear on the " a href="/status" { "public status page" } " and in its feed. "
            a href="/incidents" { "Back to the incidents" }
        }
        (list("Open: select a notice to update or resolve it", open))
        h2 { "New notice" }
        (editor(viewer, None, form))
        (list("Resolved", resolved))
    };
    viewer.page(form.status(), "Notices", &content)
}

/// The path of a notice's editor, or of its public page for those who cannot edit it.
pub(in crate::ui) fn link(viewer: &Viewer, notice: &Notice) -> String {
    match links(viewer, notice).first() {
        Some((url, _)) if !viewer.may(Role::Operate) => url.clone(),
        _ => format!("{PATH}/{}", notice.id),
    }
}

fn list(viewer: &Viewer, notices: &[Notice]) -> Html {
    let now = viewer.app.handle.clock().wall();
    html! {
        @if !notices.is_empty() {
            ul.rows.notices {
                @for notice in notices {
                    li data-key=(&*notice.id) {
                        div.title {
                            a href=(link(viewer, notice)) { (notice.title()) }
                            span.badge.active[notice.is_open()] { (label(notice.latest().progress)) }
                            @for page in notice.pages() { span.badge { (page) } }
                        }
                        span.quiet { (parts::ago(notice.updated(), now)) " ago" }
                    }
                }
            }
        }
    }
}

/// The URL of a notice on each of its pages that exists, with a label.
fn links(viewer: &Viewer, notice: &Notice) -> Vec<(String, String)> {
    let items = viewer.app.handle.items();
    let pages = published::readable::pages(&viewer.app.handle, viewer.audience());
    let pages = pages
        .iter()
        .filter(|page| published::is_on(&items, page.id(), notice));
    let links = pages.map(|page| {
        let name = page.name.as_ref().map(|name| format!("Status page {name}"));
        let label = name.unwrap_or_else(|| "Public status page".to_owned());
        (format!("{}?incident={}", page.path, notice.id), label)
    });
    links.collect()
}

/// `GET /notices/{id}`.
pub(in crate::ui) async fn show(viewer: Viewer, Name(id): Name) -> Response {
    let notice = match notices::find(&viewer.app.handle, &id) {
        Ok(notice) => notice,
        Err(problem) => return viewer.error(&problem),
    };
    notice_page(&viewer, &notice, &current(&viewer, &notice))
}

/// The form for the next update.
fn current(viewer: &Viewer, notice: &Notice) -> Form {
    let values = Update {
        title: Some(notice.title().into()),
        progress: notice.latest().progress,
        services: Some(notice.services().to_vec()),
        impact: Some(notice.impact()),
        ..Update::default()
    };
    filled(viewer, notice, &values)
}

/// A form with saved values of `notice`, and their revision.
fn filled(viewer: &Viewer, notice: &Notice, saved: &Update) -> Form {
    let title = saved.title.as_deref().unwrap_or_default();
    let impact = saved.impact.unwrap_or_default().name();
    let services = present_names(
        viewer,
        notice,
        saved.services.as_deref().unwrap_or_default(),
    );

    let mut form = Form::default();
    form.set(TITLE.name, title);
    form.set(STATE.name, saved.progress.name());
    form.set(IMPACT.name, impact);
    form.set(TEXT.name, &*saved.text);
    for service in &services {
        form.set(&format!("{SERVICE}{service}"), "on");
    }

    let times = [saved.started, saved.ended].map(|at| at.map(|it| it.0));
    let values = json!([
        title,
        saved.progress.name(),
        services,
        &*saved.text,
        impact,
        times
    ]);
    form.set_revision(viewer.revision(&values));
    form
}

/// What the pages of `notice` call these services now.
fn present_names(viewer: &Viewer, notice: &Notice, services: &[Arc<str>]) -> Vec<String> {
    let handle = &*viewer.app.handle;
    let view = handle.view();
    let pages = Vec::from_iter(
        pages(viewer, Some(notice))
            .iter()
            .map(|page| Names::read(handle, &view, page)),
    );
    let mut names = BTreeSet::new();
    for service in services {
        let mut present = pages
            .iter()
            .filter_map(|it| it.of_then(service, notice.services_listed_at()))
            .peekable();
        names.extend(present.peek().is_none().then_some(&**service));
        names.extend(present);
    }
    names.into_iter().map(str::to_owned).collect()
}

/// The title and the updates, newest first.
fn updates(notice: &Notice) -> Html {
    html! {
        h2 dir="auto" { (notice.title()) }
        @if !notice.services().is_empty() { p.quiet { "Affects " (notice.services().join(", ")) } }
        p.quiet {
            "Started " (parts::time(notice.started()))
            @if let Some(at) = notice.ended() { ", ended " (parts::time(at)) }
        }
        ul.updates {
            @for update in notice.updates().iter().rev() {
                li {
                    p {
                        b { (label(update.progress)) } " "
                        span.quiet {
                            (parts::time(update.at)) " by " (&*update.by)
                            @if let Some(at) = update.corrected { ", corrected " (parts::time(at)) }
                        }
                        " · "
                        a.correct href=(corrections::path(notice, update, "correct")) {
                            "Correct" @if update.id != Update::FIRST { " or remove" }
                        }
                    }
                    div.written dir="auto" { (markdown::html(&update.text)) }
                }
            }
        }
    }
}

fn notice_page(viewer: &Viewer, notice: &Notice, form: &Form) -> Response {
    let delete = html! {
        p { "The notice and all its updates are removed permanently." }
        p.buttons { button.danger { "Delete notice" } }
    };
    let content = html! {
        (updates(notice))
        p {
            @for (url, label) in links(viewer, notice) { a href=(url) { (label) } " · " }
            a href=(PATH) { "All notices" } " · "
            a href="/incidents" { "Back to the incidents" }
        }
        h2 { "New update" }
        (editor(viewer, Some(notice), form))
        details.delete {
            summary { "Delete this notice" }
            (viewer.form(&format!("{PATH}/{}/delete", notice.id), &delete))
        }
    };
    viewer.page(form.status(), "Notice", &content)
}

fn states(form: &Form) -> Html {
    form.select(STATE, &Progress::ALL.map(|it| (it.name(), label(it))))
}

fn impacts(form: &Form) -> Html {
    form.select(IMPACT, &Impact::ALL.map(|it| (it.name(), impact_label(it))))
}

fn preview(form: &Form) -> Html {
    html! {
        @if form.has("preview") && form.is_valid() {
            section #preview aria-label="Preview" {
                p.quiet { "Preview. This is not published yet." }
                div.written dir="auto" { (markdown::html(form.get(TEXT.name))) }
            }
        }
    }
}

/// The pages that show `notice`, or all for a new one.
fn pages(viewer: &Viewer, notice: Option<&Notice>) -> Vec<Arc<StatusPage>> {
    let mut pages = viewer.app.handle.pages();
    let items = viewer.app.handle.items();
    pages.retain(|page| notice.is_none_or(|it| published::is_on(&items, page.id(), it)));
    pages
}

fn services(viewer: &Viewer, notice: Option<&Notice>, form: &Form) -> Html {
    let view = viewer.app.handle.view();
    let pages = pages(viewer, notice);
    let public = pages.iter().flat_map(|page| {
        view.rows(None)
            .filter_map(move |row| public_name(page, row))
    });
    let mut services = Vec::from_iter(BTreeSet::from_iter(public.chain(form.checked(SERVICE))));
    services.sort_by_cached_key(|it| it.to_lowercase());
    html! { @if !services.is_empty() { (form.checkboxes(SERVICES, SERVICE, &services)) } }
}

fn editor(viewer: &Viewer, notice: Option<&Notice>, form: &Form) -> Html {
    let path = notice.map_or(PATH.to_owned(), |notice| format!("{PATH}/{}", notice.id));
    let pages = pages(viewer, notice);
    let names = Vec::from_iter(pages.iter().map(|page| page.id()));

    let fields = html! {
        (form.alert())
        @if notice.is_some() { (form.revision_fields()) }
        (form.input(TITLE))
        (states(form))
        (impacts(form))
        (form.textarea(TEXT, 5))
        (preview(form))
        @if notice.is_none() && (names.len() > 1 || form.invalid(PAGES.name).is_some()) {
            (form.checkboxes(PAGES, PAGE, &names))
        }
        (services(viewer, notice, form))
        (times::show(form, &[times::STARTED, times::ENDED], match notice {
            Some(_) => "Fill these in only to change them. The end defaults to when you resolve the notice.",
            None => "The start defaults to now, and the end to when you resolve the notice.",
        }))
        p.buttons {
            button.primary { "Publish " @if notice.is_some() { "update" } @else { "notice" } }
            @if notice.is_some_and(Notice::is_open) {
                button name="resolve" value="true" { "Publish and resolve" }
            }
            button name="preview" value="true" { "Preview" }
        }
    };
    viewer.form(&path, &fields)
}

/// Records each error at its field, which it then calls "this field".
fn fail(form: &mut Form, errors: notices::FieldErrors) {
    for (field, error) in errors {
        let mut message = Message::default();
        for segment in error.segments() {
            match segment.term {
                Some(Term::Key { path, .. }) if path == field => message.push("this field"),
                _ => message.push(segment),
            }
        }
        form.fail(field, message);
    }
}

/// Whether `form` was opened before a change that `saved` has. If so, it now has that change and shows the
/// conflict. Scripts send no revision.
fn is_stale(form: &mut Form, saved: &Form) -> bool {
    let is_stale = !form.revision().is_empty() && form.revision() != saved.revision();
    if is_stale {
        form.merge(saved, &[TITLE, STATE, IMPACT, TEXT]);
    }
    is_stale
}

/// Returns the path of the notice, or `None` if the form is to be shown again.
async fn publish(
    viewer: &Viewer,
    notice: Option<&Notice>,
    form: &mut Form,
) -> Result<Option<String>, Problem> {
    let state = match form.get("resolve") {
        "" => form.get(STATE.name),
        _ => Progress::Resolved.name(),
    };
    let handle = &*viewer.app.handle;
    let pages = Vec::from_iter(form.checked(PAGE).map(str::to_owned));
    // Where there is a choice, a notice must not become public because no page was ticked.
    let has_choice = !pages.is_empty() || !handle.named_pages().is_empty();

    let draft = api::NoticeDraft {
        pages: (notice.is_none() && has_choice).then_some(pages),
        title: Some(form.get(TITLE.name).to_owned()),
        text: form.get(TEXT.name).to_owned(),
        state: Some(state.into()),
        impact: form.has(IMPACT.name).then(|| form.get(IMPACT.name).into()),
        started_at: times::read(form, times::STARTED, None),
        ended_at: times::read(form, times::ENDED, None),
        services: Some(form.checked(SERVICE).map(str::to_owned).collect()),
    };

    match notices::validate(&draft, handle, notice, viewer.author()) {
        Ok(_) if form.has("preview") => {
            form.focus(TEXT.name);
            Ok(None)
        }
        Ok(update) => {
            // The duplicate of a form must not conflict with its own effect.
            let changed = notice.filter(|it| it.update(update.id).is_none());
            if changed.is_some_and(|it| is_stale(form, &current(viewer, it))) {
                return Ok(None);
            }
            let id = notices::post(&viewer.app.handle, notice, update).await?;
            Ok(Some(format!("{PATH}/{id}")))
        }
        Err(errors) => {
            fail(form, errors);
            Ok(None)
        }
    }
}

/// `POST /notices`.
pub(in crate::ui) async fn create(viewer: Viewer, form: Form) -> Response {
    let write = async |form: &mut Form| publish(&viewer, None, form).await;
    viewer
        .submit(form, write, |form| index_page(&viewer, form))
        .await
}

/// `POST /notices/{id}`.
pub(in crate::ui) async fn update(viewer: Viewer, Name(id): Name, mut form: Form) -> Response {
    match notices::find(&viewer.app.handle, &id) {
        Ok(notice) => {
            let write = async |form: &mut Form| publish(&viewer, Some(&notice), form).await;
            viewer
                .submit(form, write, |form| notice_page(&viewer, &notice, form))
                .await
        }
        // The notice was deleted meanwhile. The text is kept, so that it can become a new notice.
        Err(problem) => {
            form.reject("", &problem);
            index_page(&viewer, &form)
        }
    }
}

/// `POST /notices/{id}/delete`.
pub(in crate::ui) async fn delete(viewer: Viewer, Name(id): Name) -> Response {
    let result = notices::remove(&viewer.app.handle, &id, viewer.author()).await;
    viewer.finish(result, PATH)
}
