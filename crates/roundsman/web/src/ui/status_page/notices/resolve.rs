//! The offer to resolve a notice once its targets have recovered, and the handler of its form.

use axum::response::Response;
use base::Wall;
use health::notice::{Notice, Progress};
use maud::{Html, html};
use service::edits::notices;
use service::incidents::notices::{LinkedNotice, Recovery};

use super::{PATH, STATE, TEXT, current, fail, index_page, notice_page, times};
use crate::extract::Name;
use crate::problem::Problem;
use crate::ui::common::{format, parts};
use crate::ui::{Form, Viewer};

/// The name of the target whose page has the form.
const TARGET: &str = "target";
/// The most names in a sentence.
const NAMED_MAX: usize = 3;

/// "Checkout has recovered. Resolve the notice?"
pub(in crate::ui) fn question(recovery: &Recovery) -> String {
    let titles = recovery.titles.iter().map(String::as_str);
    let verb = if titles.len() == 1 { "has" } else { "have" };
    let names = format::list(titles, NAMED_MAX);
    format!("{names} {verb} recovered. Resolve the notice?")
}

/// The form, with its text and its end filled in. It returns to the page of `target`, or else to the incidents.
pub(in crate::ui) fn offer(
    viewer: &Viewer,
    linked: &LinkedNotice,
    recovery: &Recovery,
    target: Option<&str>,
) -> Html {
    let notice = &linked.notice;

    // The field drops the milliseconds, which must not move the end before the start.
    let ended = recovery.at.max(Wall(notice.started().0 + 999));
    let text_id = format!("text-{}", notice.id);
    let end_id = format!("end-{}-{}", notice.id, ended.0);

    let fields = html! {
        p { b { (question(recovery)) } " " span.quiet { "It is still public as “" (notice.title()) "”." } }
        @if let Some(target) = target { input type="hidden" name=(TARGET) value=(target); }
        div.field {
            label for=(text_id) { "Public text" }
            textarea id=(text_id) name=(TEXT.name) rows="2" required data-draft { (all_clear(linked)) }
        }
        (times::end(&end_id, ended))
        p { button.primary { "Resolve notice" } }
    };
    html! {
        div.offer id={ "resolve-" (&*notice.id) } { (viewer.form(&format!("{PATH}/{}/resolve", notice.id), &fields)) }
    }
}

/// The suggested text. It uses only public names, and none that another page of the notice must not learn.
fn all_clear(linked: &LinkedNotice) -> String {
    match linked.only_service() {
        Some(service) => format!("{service} is available again."),
        None => "The affected services are available again.".to_owned(),
    }
}

/// `POST /notices/{id}/resolve`. If that fails, the notice's own form is shown with the input.
pub(in crate::ui) async fn submit(viewer: Viewer, Name(id): Name, mut form: Form) -> Response {
    let notice = match notices::find(&viewer.app.handle, &id) {
        Ok(notice) => notice,
        Err(problem) => {
            form.reject("", &problem);
            return index_page(&viewer, &form);
        }
    };
    let next = match form.raw(TARGET) {
        "" => "/incidents".to_owned(),
        name => parts::target_path(name) + "#incidents",
    };

    let mut update = current(&viewer, &notice);
    update.set(TEXT.name, form.raw(TEXT.name));
    let write = async |update: &mut Form| {
        let is_resolved = resolve(&viewer, &notice, &form, update).await?;
        Ok(is_resolved.then_some(next))
    };
    let page = |update: &Form| notice_page(&viewer, &notice, update);
    viewer.submit(update, write, page).await
}

/// Returns `false` if it has recorded errors in `update`, the form that is shown next.
async fn resolve(
    viewer: &Viewer,
    notice: &Notice,
    submitted: &Form,
    update: &mut Form,
) -> Result<bool, Problem> {
    // Subscribers must not get a second all-clear because two people have sent one.
    if !notice.is_open() {
        return Ok(true);
    }

    // The page may be older than the latest outage.
    let handle = &viewer.app.handle;
    let linked = viewer
        .app
        .page_services
        .link(handle, notice, viewer.audience());
    if linked.recovery(&handle.view()).is_none() {
        return Err(Problem::conflict(
            "the notice was not resolved, because one of its targets is no longer up",
        ));
    }

    let draft = api::NoticeDraft {
        text: submitted.get(TEXT.name).to_owned(),
        state: Some(Progress::Resolved.name().into()),
        ended_at: times::read(submitted, times::ENDED, None),
        ..api::NoticeDraft::default()
    };
    match notices::validate(&draft, handle, Some(notice), viewer.author()) {
        Ok(resolved) => {
            notices::post(handle, Some(notice), resolved).await?;
            Ok(true)
        }
        Err(errors) => {
            update.set(STATE.name, Progress::Resolved.name());
            times::copy_end(submitted, update);
            fail(update, errors);
            Ok(false)
        }
    }
}
