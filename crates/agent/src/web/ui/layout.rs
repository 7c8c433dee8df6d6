//! The layout shared by all pages: the head, the top bar and the elements that the script updates.

use config::Role;
use config_reader::text::rfc3339;
use maud::{DOCTYPE, Markup, html};

use super::{Viewer, assets, format, parts};
use crate::web::api::Freshness;

/// The navigation bar.
const PAGES: [(&str, &str); 6] = [
    ("/", "Targets"),
    ("/incidents", "Incidents"),
    ("/notifications", "Notifications"),
    ("/maintenance", "Maintenance"),
    ("/page", "Status page"),
    ("/nodes", "Nodes"),
];

#[derive(Debug)]
pub(super) struct Frame<'a> {
    pub(super) viewer: &'a Viewer,
    pub(super) title: &'a str,
    /// Whether the script keeps it up to date.
    pub(super) is_live: bool,
}

impl Frame<'_> {
    /// The whole document, or only the fragment that the script's updates need.
    pub(super) fn render(&self, content: &Markup, is_fragment: bool) -> Markup {
        let down = match self.viewer.may(Role::Read) {
            true => self.viewer.app.overview(Freshness::ThisView).outages(),
            false => 0,
        };
        if is_fragment {
            return html! { (title(down, self.title)) (self.pulse()) (content) };
        }
        html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta name="color-scheme" content="light dark";
                    (title(down, self.title))
                    link rel="icon" href=(assets::ICON.path());
                    link rel="stylesheet" href=(assets::STYLE.path());
                    script defer src=(assets::CLOCK.path()) {}
                    @if self.is_live {
                        script defer src=(assets::SCRIPT.path()) {}
                    }
                }
                body {
                    (parts::shapes())
                    (self.bar())
                    main { (content) }
                    p #said .unseen role="status" aria-live="polite" {}
                }
            }
        }
    }

    fn bar(&self) -> Markup {
        let viewer = self.viewer;
        html! {
            header.bar {
                a.brand href="/" { img src=(assets::ICON.path()) alt="" width="22" height="22"; "roundsman" }
                @if viewer.may(Role::Read) { span.node { "node " b { (viewer.app.handle.identity.name) } } }
                @if self.is_live { (self.pulse()) }
                nav aria-label="Main" {
                    @for (path, label) in PAGES { a href=(path) { (label) } }
                    @if let Some(session) = &viewer.caller.session {
                        @let (name, role) = (&*session.token.name, session.token.role.name());
                        span.user { (name) @if name != role { " " span.badge title="Role" { (role) } } }
                        (viewer.form("/sign-out", &html! { button.link { "Sign out" } }))
                    } @else {
                        a href="/sign-in" { "Sign in" }
                    }
                }
            }
        }
    }

    fn pulse(&self) -> Markup {
        let now = self.viewer.app.handle.clock.wall();
        html! {
            span #pulse data-now=(rfc3339(now)) {
                "as of " (&format::moment(now)[11..]) " UTC"
            }
        }
    }
}

fn title(down: usize, title: &str) -> Markup {
    html! {
        title {
            @if down > 0 { "(" (down) " down) " }
            @if !title.is_empty() { (title) " · " }
            "roundsman"
        }
    }
}
