//! `/page`: the list of status pages, and the address and settings of one of them.

mod branding;
mod fields;
mod groups;
mod order;
mod sinks;

use std::sync::Arc;

use agent::handle::NodeHandle;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use config::Role;
use config::replicated::{Resolved, STATUS_PAGE, STATUS_PAGES};
use config::status_page::{Access, DEFAULT, StatusPage};
use config_reader::Remedy;
use health::redact::HIDDEN;
use maud::{Html, html};
use net::text::encode_segment;
use serde_json::{Value, json};
use service::items::{NAMED_PAGES, PAGE, PAGES, Section};
use service::published::public_name;
use service::published::readable::is_readable;

use crate::extract::Query;
use crate::state::submissions::Effect;
use crate::ui::common::picker::{self, LISTED_MAX};
use crate::ui::common::{assets, format, parts};
use crate::ui::{Form, POLICY, Viewer, respond};

const PATH: &str = "/page";
const TITLE: &str = "Status page";

/// The page that a request is about.
#[derive(Debug)]
enum Subject {
    Default,
    Named(String),
    /// A named page that does not exist yet, with the name that was entered.
    New(String),
}

impl Subject {
    fn of(form: &Form) -> Self {
        match (form.get("new"), form.get("name")) {
            ("", "") => Self::Default,
            ("", name) => Self::Named(name.to_owned()),
            (_, name) => Self::New(name.to_owned()),
        }
    }

    fn item(&self) -> (Section, &str) {
        match self {
            Self::Default => (PAGES, PAGE),
            Self::Named(name) | Self::New(name) => (NAMED_PAGES, name),
        }
    }

    /// The settings in effect. Right after a write, those of a new page may not be yet.
    fn page(&self, handle: &NodeHandle) -> Option<Arc<StatusPage>> {
        match self {
            Self::Default => Some(handle.status_page_owned()),
            Self::Named(name) => {
                let found = handle
                    .pages()
                    .into_iter()
                    .find(|it| it.name.as_deref() == Some(&**name));
                found.or_else(|| fields::saved(handle, self).1)
            }
            Self::New(_) => None,
        }
    }
}

/// `GET /page`, with `name` for a named page or `new` for an empty form.
pub(in crate::ui) async fn show(viewer: Viewer, query: Query) -> Response {
    let subject = match (query.get("new"), query.get("name")) {
        (Some(_), _) => Subject::New(String::new()),
        (None, Some(name)) => Subject::Named(name.to_owned()),
        (None, None) => Subject::Default,
    };
    if query.get("fragment").is_some() {
        return viewer.live_page(TITLE, &html! {}, true);
    }
    if let Subject::Named(name) = &subject
        && let Err(problem) = NAMED_PAGES.get_for(&viewer.app.handle, name, viewer.audience())
    {
        return viewer.error(&problem);
    }
    if matches!(subject, Subject::Default) && !is_default_readable(&viewer) {
        let content = html! { header.page { h1 { "Status pages" } } (pages_card(&viewer, None)) };
        return viewer.live_page(TITLE, &content, false);
    }
    let form = filled(&viewer, &subject);
    page(&viewer, &subject, &form, query.get("saved").is_some())
}

fn is_default_readable(viewer: &Viewer) -> bool {
    is_readable(&viewer.app.handle.status_page(), viewer.audience())
}

fn filled(viewer: &Viewer, subject: &Subject) -> Form {
    // In this order, a write in between causes a conflict instead of being undone.
    let revision = revision(viewer, subject);
    let mut form = fields::filled(&viewer.app.handle, subject);
    form.set_revision(revision);
    form
}

fn revision(viewer: &Viewer, subject: &Subject) -> String {
    viewer.revision(&fields::saved(&viewer.app.handle, subject).0)
}

/// `POST /page`.
pub(in crate::ui) async fn save(viewer: Viewer, mut form: Form) -> Response {
    let handle = &*viewer.app.handle;
    let subject = Subject::of(&form);
    if picker::is_search(&form) {
        return page(&viewer, &subject, &form, false);
    }

    let (section, name) = subject.item();
    if form.has("preview") {
        let settings = fields::read(handle, &subject, &mut form, &viewer.as_author());
        let parsed =
            settings.map(|it| config::items::parse(section.key, name, config::items::node_of(&it)));
        return match parsed {
            Some(Ok(Resolved::Page(draft))) => preview(&viewer, &draft).await,
            _ => page(&viewer, &subject, &form, false),
        };
    }

    let write = async |form: &mut Form| {
        let editor = viewer.edit().await;
        if matches!(subject, Subject::New(_)) && section.get(handle, name).is_ok() {
            form.fail("name", "a page with this name exists; choose another");
            return Ok(None);
        }
        section.reject_from_file(handle, name)?;

        if form.revision() != revision(&viewer, &subject) {
            if matches!(subject, Subject::Named(_)) && section.get(handle, name).is_err() {
                form.reject_deleted(StatusCode::CONFLICT, name);
                form.set("new", "1");
                form.set("revision", revision(&viewer, &subject));
            } else {
                form.merge(&filled(&viewer, &subject), &fields::all(&subject));
            }
            return Ok(None);
        }

        if matches!(subject, Subject::New(_)) && form.raw("password") == HIDDEN {
            form.fail(
                "password",
                "a new page has no stored password; enter it again",
            );
            return Ok(None);
        }

        let Some(mut settings) = fields::read(handle, &subject, form, &viewer.as_author()) else {
            return Ok(None);
        };
        if matches!(subject, Subject::New(_))
            || fields::restore_untouched(handle, &subject, &mut settings)
        {
            editor.put_item(section, name, settings).await?;
        }
        Ok(Some(match subject {
            Subject::Default => format!("{PATH}?saved=1"),
            _ => format!("{PATH}?name={name}&saved=1"),
        }))
    };

    let page = |form: &Form| {
        let subject = Subject::of(form);
        let address = match &subject {
            Subject::Default => PATH.to_owned(),
            Subject::Named(name) => format!("{PATH}?name={}", encode_segment(name)),
            Subject::New(_) => format!("{PATH}?new=1"),
        };
        page(&viewer.at(address), &subject, form, false)
    };

    viewer.submit(form, write, page).await
}

/// The public page with settings that have not been saved.
async fn preview(viewer: &Viewer, draft: &Arc<StatusPage>) -> Response {
    let handle = &viewer.app.handle;
    let mut response = respond(handle, super::public::preview(handle, draft).await);
    // The page's own stylesheet is inlined.
    let policy = POLICY.replace("style-src 'self'", "style-src 'self' data:");
    let policy = HeaderValue::try_from(policy).expect("the policy is ASCII");
    response
        .headers_mut()
        .insert(header::CONTENT_SECURITY_POLICY, policy);
    Effect::Tested.of(response)
}

/// `POST /page/delete`.
pub(in crate::ui) async fn delete(viewer: Viewer, form: Form) -> Response {
    let editor = viewer.edit().await;
    let deletion = editor.delete_item(NAMED_PAGES, form.get("name"));
    viewer.finish(deletion.await, PATH)
}

fn page(viewer: &Viewer, subject: &Subject, form: &Form, is_saved: bool) -> Response {
    let current = subject.page(&viewer.app.handle);
    let content = html! {
        header.page {
            h1 {
                @match subject {
                    Subject::Default => (TITLE),
                    Subject::Named(name) => { (TITLE) " " (name) },
                    Subject::New(_) => "New status page",
                }
            }
            p.quiet { "A public page that shows the state of the targets that you choose, and nothing else." }
            @if let Some(page) = &current {
                div.buttons {
                    @if viewer.may(Role::Operate) {
                        a.button #new-notice href={ "/notices" @if let Some(name) = &page.name { "?page=" (name) } } { "Post a notice" }
                    }
                    a.button #page-report href={ "/reports?page=" (page.id()) } { "Report" }
                    a.button #open-page href=(page.path) { "Open" }
                }
            }
        }
        div.publishing {
            @if let Some(page) = &current { (address(viewer, page, is_saved)) }
            (settings(viewer, subject, current.as_deref(), form))
            (pages_card(viewer, current.as_deref()))
        }
        script defer src=(assets::MAINTENANCE.path()) {}
    };
    (form.status(), viewer.live_page(TITLE, &content, false)).into_response()
}

fn settings(viewer: &Viewer, subject: &Subject, page: Option<&StatusPage>, form: &Form) -> Html {
    let handle = &*viewer.app.handle;
    let (section, name) = subject.item();
    let item = page.and_then(|_| section.get_for(handle, name, viewer.audience()).ok());
    let is_in_file = item.as_ref().is_some_and(|it| it.source == "file");
    let may_edit = viewer.may(Role::Admin) && !is_in_file;
    let has_key = |key: &str| {
        item.as_ref()
            .is_some_and(|it| it.settings.contains_key(key))
    };
    let omits_logo = is_in_file
        && page.is_some_and(|it| it.logo.is_some())
        && !has_key("logo")
        && !has_key("logo_file");

    let deletion = html! {
        input type="hidden" name="name" value=(name);
        p { "Visitors can no longer open the page. Its targets are kept." }
        p.buttons { button.danger { "Delete page" } }
    };
    html! {
        section.card #page-settings {
            h2 { "Settings" }
            @if item.is_some() && !is_in_file { (crate::ui::common::undo::changed_by(viewer, section.key, name)) }
            @if let Some(error) = item.as_ref().and_then(|it| it.error.as_ref()) {
                p.why.down { "This node cannot serve the page as it is configured: " (error) }
            }
            @if let Some(page) = page { (sinks::warnings(handle, page)) }
            @if may_edit {
                (viewer.form(PATH, &fields::show(handle, subject, form)))
                @if item.is_none() && !form.has("timezone") { (parts::time_zones(Some("timezone"))) }
            } @else {
                (form.alert())
                @if let Some(page) = page { (summary(handle, page)) }
                p.quiet {
                    @if is_in_file { "Read-only: these settings are in the config file. Change " code { (section.key) } " there and reload." (viewer.steps(Remedy::ChangeFile)) }
                    @else { "Changing these settings requires the role admin." }
                }
            }
            @if let Some(item) = &item { (parts::as_yaml(&as_file(subject, item))) }
            @if omits_logo { p.quiet { "The YAML leaves out the logo, which is too large for it. Add " code { "logo_file" } " to a copy." } }
            @if may_edit && matches!(subject, Subject::Named(_)) {
                details.delete { summary { "Delete this page" } (viewer.form("/page/delete", &deletion)) }
            }
        }
    }
}

fn as_file(subject: &Subject, item: &api::Item) -> Value {
    let mut settings = Value::from(item.settings.clone());
    if matches!(subject, Subject::Default) {
        return json!({ STATUS_PAGE: settings });
    }
    settings["name"] = (*item.name).into();
    json!({ STATUS_PAGES: [settings] })
}

fn address(viewer: &Viewer, page: &StatusPage, is_saved: bool) -> Html {
    let handle = &*viewer.app.handle;
    // The node only knows an internal address. The script knows the browser's.
    let is_guess = handle.public_url(page).is_none();
    html! {
        section.card #public-address data-guess[is_guess] {
            h2 { "Public address" }
            @if is_saved { p.why.up role="status" { "Saved. The public page shows the changes." } }
            (parts::copyable("Copy", &handle.url_of(page)))
            @match page.access {
                Access::Open => p.quiet { "Visitors do not need to sign in." },
                Access::Password(_) if !handle.are_reads_closed() => p.why.unknown {
                    "Visitors need the password, but this web UI and the API show all targets without one. "
                    a href="/access#access-settings" { "Require sign-in to read" } "."
                },
                Access::Password(_) => p.quiet { "Visitors need the password of the page." },
                Access::Unavailable => p.quiet { "This node refuses all visitors, because it lacks the password in another node's config file or cannot read the settings." },
            }
            @if !page.notify.is_empty() && is_guess {
                p.why.unknown { "Messages to customers have no link to the page, because it has no public address. Set its public URL or host name." }
            }
            @if page.access == Access::Open { (badges(handle, page)) }
        }
    }
}

/// The Markdown for the badges of the page and of its first services.
fn badges(handle: &NodeHandle, page: &StatusPage) -> Html {
    const SHOWN: usize = 20;
    let url = handle.url_of(page);
    let view = handle.view();
    let services = std::collections::BTreeSet::from_iter(
        view.rows(None).filter_map(|row| public_name(page, row)),
    );
    let copyable =
        |file: &str| parts::copyable("Copy", &format!("[![Status]({url}/{file})]({url})"));
    html! {
        details.optional #badges {
            summary { "Badges" }
            p.hint { "Markdown for a README or a wiki. Add ?show=uptime to the image of a service for its uptime." }
            p { b { "The whole page" } }
            (copyable("badge.svg"))
            @for name in services.into_iter().take(SHOWN) {
                p { b { (name) } }
                (copyable(&format!("services/{}/badge.svg", encode_segment(name))))
            }
        }
    }
}

/// The settings for those who cannot change them.
fn summary(handle: &NodeHandle, page: &StatusPage) -> Html {
    let view = handle.view();
    let names = view.rows(None).filter_map(|row| public_name(page, row));
    let names = std::collections::BTreeSet::from_iter(names);
    html! {
        dl {
            dt { "Title" } dd { (page.title) }
            dt { "Services" }
            dd { @if names.is_empty() { "none" } @else { (format::list(names.iter().copied(), LISTED_MAX)) } }
            @if !page.groups.is_empty() {
                dt { "Groups" } dd { (format::list(page.groups.iter().map(|it| &*it.0), LISTED_MAX)) }
            }
        }
    }
}

fn pages_card(viewer: &Viewer, current: Option<&StatusPage>) -> Html {
    let named = NAMED_PAGES.list_for(&viewer.app.handle, viewer.audience());
    let access = viewer.app.handle.status_page().access.clone();
    let state = |name: &str| current.filter(|it| it.id() == name).map(|_| "true");
    html! {
        section.card #pages {
            h2 { "All pages" }
            ul.rows {
                @if is_default_readable(viewer) {
                    li {
                        div.title {
                            a href=(PATH) aria-current=[state(DEFAULT)] { "Default page" }
                            @if matches!(access, Access::Password(_)) { span.badge { "password" } }
                            @if access == Access::Unavailable { span.badge.failing { "unavailable" } }
                        }
                    }
                }
                @for item in &named {
                    @let has = |key: &str| item.settings.contains_key(key);
                    li {
                        div.title {
                            a href={ (PATH) "?name=" (item.name) } aria-current=[state(&item.name)] { (item.name) }
                            @if has("password") || has("password_file") { span.badge { "password" } }
                            @if item.error.is_some() { span.badge.failing { "unavailable" } }
                        }
                    }
                }
            }
            @if viewer.may(Role::Admin) { p.buttons { a.button #new-page href={ (PATH) "?new=1" } { "Add a page" } } }
        }
    }
}
