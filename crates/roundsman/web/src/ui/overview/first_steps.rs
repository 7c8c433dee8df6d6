//! The checklist for a new user, on the overview page.

use agent::handle::{NodeHandle, SELF_CHECK};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use config::Role;
use health::{Audience, View};
use maud::{Html, html};
use service::access::named::OWNER;
use service::access::tokens::Tokens;
use service::published::public_name;
use service::published::readable::is_readable;

use crate::caller::cookies::{Scope, cookies};
use crate::ui::Viewer;
use crate::ui::common::parts;

/// A node with more targets is not new, and looking for a public target would take too long.
const TARGETS_MAX: usize = 1_000;
const COOKIE: &str = "roundsman_first_steps";
/// Browsers keep no cookie longer than 400 days.
const HIDDEN_SECONDS: i64 = 400 * 86_400;

/// The path, title and explanation of each step.
const STEPS: [(&str, &str, &str); 4] = [
    (
        "/new-target",
        "Add a target",
        "A website, a port, a database or the heartbeat of a job.",
    ),
    (
        "/notifications",
        "Add a notification",
        "Get notified of outages by email, chat or pager.",
    ),
    (
        "/page",
        "Publish a status page",
        "Show your users what works.",
    ),
    (
        "/access",
        "Invite a colleague",
        "Send a link that lets them read, operate or administer.",
    ),
];

/// Which of [`STEPS`] are done.
fn progress(handle: &NodeHandle, view: &View, audience: Audience) -> [bool; 4] {
    let page = handle.status_page();
    let tokens = Tokens::of(handle);
    [
        view.rows(None).any(|row| row.name() != SELF_CHECK),
        handle.has_sink_for_alerts(),
        is_readable(&page, audience)
            && view.rows(None).any(|row| public_name(&page, row).is_some()),
        // The owner is the user of the generated token.
        tokens.all().filter(|it| *it.name != *OWNER).count() > 1,
    ]
}

/// The whole checklist until the user has a target. After that, administrators see it in one line.
pub(super) fn show(viewer: &Viewer, view: &View, headers: &HeaderMap) -> Html {
    let done = match view.len() {
        ..=TARGETS_MAX => progress(&viewer.app.handle, view, viewer.audience()),
        _ => [true; 4],
    };
    let is_hidden = cookies(headers).any(|(name, _)| name == COOKIE);
    // A visitor gets to the steps by signing in.
    let may_follow = viewer.may(Role::Admin) || viewer.caller.token.is_none();

    html! {
        div data-live="first-steps" {
            @if !done[0] {
                section #first-steps.card.first-steps aria-label="First steps" {
                    h2 { "No targets yet" @if !view.is_empty() { ", so this node checks itself" } }
                    @if may_follow { (steps(done)) } @else { p { "An administrator can add targets." } }
                }
            } @else if viewer.may(Role::Admin) && done.contains(&false) && !is_hidden {
                section #first-steps.card.first-steps.compact aria-label="First steps" {
                    h2 { "First steps" }
                    (steps(done))
                    (viewer.form("/hide-first-steps", &html! { button.link { "Dismiss" } }))
                }
            }
        }
    }
}

fn steps(done: [bool; 4]) -> Html {
    html! {
        ul {
            @for ((path, title, text), is_done) in STEPS.into_iter().zip(done) {
                li.done[is_done] {
                    (parts::shape(if is_done { "done" } else { "open" }))
                    div { a href=(path) { (title) } @if is_done { span.unseen { " (done)" } } p { (text) } }
                }
            }
            li.import {
                details {
                    summary { "Import from Uptime Kuma or Gatus" }
                    p {
                        a href="/new-targets/import" { "Upload your Kuma database or Gatus file" }
                        ", or " a href="/new-targets" { "paste a list of addresses or a spreadsheet" } "."
                    }
                }
            }
        }
    }
}

/// `POST /hide-first-steps`: hides the checklist in this browser.
pub(in crate::ui) async fn hide(viewer: Viewer) -> Response {
    let scope = Scope {
        path: "/".to_owned(),
        is_secure: false,
    };
    let cookie = scope.set(COOKIE, "hidden", Some(HIDDEN_SECONDS));
    ([(header::SET_COOKIE, cookie)], viewer.redirect("/")).into_response()
}
