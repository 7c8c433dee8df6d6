//! The layout shared by all pages: the head, the top bar and the elements that the script updates.

use axum::response::Response;
use config::Role;
use maud::{DOCTYPE, Html, html};
use net::text::rfc3339;
use service::state::overview::Freshness;

use super::{assets, banners, format, navigation, parts, undo};
use crate::ui::{Viewer, respond};

#[derive(Debug)]
pub(crate) struct Frame<'a> {
    pub(crate) viewer: &'a Viewer,
    pub(crate) title: &'a str,
    /// Whether the script keeps it up to date.
    pub(crate) is_live: bool,
}

/// `GET /pulse`: only what a tab in the background shows.
pub(crate) async fn pulse(viewer: Viewer) -> Response {
    let down = viewer.app.overview(Freshness::ThisView).outages();
    respond(
        &viewer.app.handle,
        html! { (icon(down)) (stamp(&viewer, down)) },
    )
}

impl Frame<'_> {
    /// The whole document, or only the fragment that the script's updates need.
    pub(crate) fn render(&self, content: &Html, is_fragment: bool) -> Html {
        let viewer = self.viewer;
        let may_read = self.viewer.may(Role::Read);
        let down = if may_read {
            viewer.app.overview(Freshness::ThisView).outages()
        } else {
            0
        };
        let has_banners = may_read && (self.is_live || navigation::lists(&viewer.path));
        let banners = html! { @if has_banners { (banners::show(&viewer.app.handle, viewer.audience(), &undo::banner(viewer))) } };

        if is_fragment {
            return html! { (title(down, self.title)) (icon(down)) (stamp(viewer, down)) (banners) (content) };
        }
        html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta name="color-scheme" content="light dark";
                    (title(down, self.title))
                    (icon(down))
                    link rel="stylesheet" href=(assets::STYLE.path());
                    script defer src=(assets::CLOCK.path()) {}
                    @if self.is_live {
                        script defer src=(assets::IDIOMORPH.path()) {}
                        script defer src=(assets::SCRIPT.path()) {}
                    }
                }
                body {
                    (parts::shapes())
                    (self.bar(down))
                    @if may_read { (navigation::pages(viewer)) }
                    (banners)
                    (banners::password_offer(viewer))
                    main { (content) }
                    p #said .unseen role="status" aria-live="polite" {}
                }
            }
        }
    }

    fn bar(&self, down: usize) -> Html {
        let viewer = self.viewer;
        let current = (viewer.path == "/access/account").then_some("page");
        let is_in_cluster = viewer.app.handle.view().cluster_view().is_some();
        html! {
            header.bar {
                a.brand href="/" { img src=(assets::ICON.path()) alt="" width="22" height="22"; span { "roundsman" } }
                @if viewer.may(Role::Read) {
                    (navigation::tabs(viewer))
                    @if is_in_cluster { span.node { "node " b { (viewer.app.handle.identity().name) } } }
                }
                @if self.is_live { (stamp(viewer, down)) }
                div.account {
                    @if let Some(session) = &viewer.caller.session {
                        @let name = viewer.author();
                        @let role = session.token.role.name();
                        a.user href="/access/account" title={ "Role: " (role) } aria-current=[current] { span { (name) } " " b { "Account" } }
                        (viewer.form("/sign-out", &html! { button.link { "Sign out" } }))
                    } @else {
                        a href=(viewer.sign_in_link()) { "Sign in" }
                    }
                }
            }
        }
    }
}

/// The time of the page, which the script replaces with the state of its updates.
fn stamp(viewer: &Viewer, down: usize) -> Html {
    let now = viewer.app.handle.clock().wall();
    html! {
        span #pulse data-now=(rfc3339(now)) data-down=(down) {
            "as of " (&format::moment(now)[11..]) " UTC"
        }
    }
}

fn icon(down: usize) -> Html {
    let icon = if down > 0 {
        &assets::ICON_DOWN
    } else {
        &assets::ICON
    };
    html! { link rel="icon" href=(icon.path()); }
}

fn title(down: usize, title: &str) -> Html {
    html! {
        title {
            @if down > 0 { "(" (down) " down) " }
            @if !title.is_empty() { (title) " · " }
            "roundsman"
        }
    }
}
