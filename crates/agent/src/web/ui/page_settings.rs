//! `/page`: the address of the public status page, its settings and its notices.

mod fields;

use axum::response::{IntoResponse, Response};
use config::Role;
use config::shared::STATUS_PAGE;
use config_reader::text::thousands;
use maud::{Markup, html};
use serde_json::json;

use super::picker::LISTED_MAX;
use super::{Form, Viewer, assets, notices, parts};
use crate::web::api::items::{PAGE, PAGES};
use crate::web::api::published::public_name;
use crate::web::api::{Problem, Query};

const PATH: &str = "/page";
const TITLE: &str = "Status page";
const NOTICES_SHOWN: usize = 10;

/// `GET /page`.
pub(super) async fn show(viewer: Viewer, query: Query) -> Response {
    if query.get("fragment").is_some() {
        return viewer.live_page(TITLE, &notices_card(&viewer), true);
    }
    // In this order, a write in between causes a conflict instead of being undone.
    let (revision, mut form) = (revision(&viewer), fields::filled(&viewer.app.handle));
    form.set("revision", revision);
    page(&viewer, &form, query.get("saved").is_some())
}

fn revision(viewer: &Viewer) -> String {
    viewer.revision(&fields::saved(&viewer.app.handle).0)
}

/// `POST /page`.
pub(super) async fn save(viewer: Viewer, form: Form) -> Response {
    let handle = &*viewer.app.handle;
    let write = async |form: &mut Form| {
        let _lock = viewer.app.editing.lock().await;
        PAGES.reject_from_file(handle, PAGE)?;
        if form.get("revision") != revision(&viewer) {
            return Err(Problem::conflict(
                "the settings were changed after you opened this page, so nothing was saved; open \
                 Status page again and repeat your changes",
            ));
        }
        let Some(settings) = fields::read(handle, form) else {
            return Ok(None);
        };
        PAGES.put(handle, PAGE, settings, viewer.author()).await?;
        Ok(Some(format!("{PATH}?saved=1")))
    };
    viewer
        .submit(form, write, |form| page(&viewer, form, false))
        .await
}

fn page(viewer: &Viewer, form: &Form, is_saved: bool) -> Response {
    let handle = &*viewer.app.handle;
    let item = PAGES.get(handle, PAGE).ok();
    let is_in_file = item.as_ref().is_some_and(|it| it.source == "file");
    let omits_logo = is_in_file
        && handle.status_page.load().logo.is_some()
        && item
            .as_ref()
            .is_some_and(|it| !it.settings.contains_key("logo"));
    let content = html! {
        header.page {
            h1 { (TITLE) }
            p.quiet { "A public page that shows the state of the targets that you choose, and nothing else." }
            div.buttons { a.button #open-page href="/status" { "Open" } }
        }
        div.publishing {
            (address(viewer, is_saved))
            section.card #page-settings {
                h2 { "Settings" }
                @if viewer.may(Role::Admin) && !is_in_file {
                    (viewer.form(PATH, &fields::show(handle, form)))
                } @else {
                    (form.alert())
                    (summary(viewer, is_in_file))
                }
                @if let Some(item) = item { (parts::as_yaml(&json!({ STATUS_PAGE: item.settings }))) }
                @if omits_logo { p.quiet { "The YAML leaves out the logo, which is too large for it. Add " code { "logo_file" } " to a copy." } }
            }
            (notices_card(viewer))
        }
        script defer src=(assets::MAINTENANCE.path()) {}
    };
    (form.status(), viewer.live_page(TITLE, &content, false)).into_response()
}

fn address(viewer: &Viewer, is_saved: bool) -> Markup {
    let handle = &*viewer.app.handle;
    // The node only knows the address that it listens on. The script knows the browser's.
    let is_guess = handle.status_page.load().url.is_none() && handle.settings.load().url.is_none();
    html! {
        section.card #public-address data-guess[is_guess] {
            h2 { "Public address" }
            @if is_saved { p.why.up role="status" { "Saved. The public page shows the changes." } }
            (parts::copyable("Copy", &format!("{}/status", handle.public_page())))
            p.quiet { "Visitors do not need to sign in." }
        }
    }
}

/// The settings for those who cannot change them.
fn summary(viewer: &Viewer, is_in_file: bool) -> Markup {
    let handle = &*viewer.app.handle;
    let (view, page) = (handle.view.load(), handle.status_page.load());
    let names = view.rows(None).filter_map(|row| public_name(&page, row));
    let names = std::collections::BTreeSet::from_iter(names);
    html! {
        dl {
            dt { "Title" } dd { (page.title) }
            dt { "Services" }
            dd { @if names.is_empty() { "none" } @else { (super::public::list(names.iter().copied(), LISTED_MAX)) } }
            @if !page.groups.is_empty() {
                dt { "Groups" } dd { (super::public::list(page.groups.iter().map(|it| &*it.0), LISTED_MAX)) }
            }
        }
        p.quiet {
            @if is_in_file { "Read-only: these settings are in the config file. Change " code { "status_page" } " there and reload." }
            @else { "Changing these settings requires the role admin." }
        }
    }
}

fn notices_card(viewer: &Viewer) -> Markup {
    let view = viewer.app.handle.view.load();
    let (shown, more) = view.notices.split_at(view.notices.len().min(NOTICES_SHOWN));
    html! {
        section.card #notices data-live="notices" {
            h2 { "Incident notices" }
            @if shown.is_empty() { p.quiet { "A notice tells visitors what is wrong and how the repair is going." } }
            (notices::list(viewer, shown))
            @if !more.is_empty() { p.quiet { (thousands(more.len())) " more not shown." } }
            @if viewer.may(Role::Operate) { p.buttons { a.button #new-notice href="/notices" { "Post a notice" } } }
        }
    }
}
