//! The tabs of the top bar, and the row with the pages of the current tab.

use config::Role;
use maud::{Html, html};

use crate::ui::Viewer;

struct Tab {
    label: &'static str,
    /// The tab leads to the first.
    pages: &'static [Page],
}

struct Page {
    path: &'static str,
    label: &'static str,
    role: Role,
    /// The prefixes of the other paths that belong to it.
    below: &'static [&'static str],
}

#[rustfmt::skip]
const TABS: [Tab; 5] = [
    Tab { label: "Targets", pages: &[
        Page { path: "/", label: "Overview", role: Role::Read, below: &["/targets/", "/new-target", "/selection/"] },
        Page { path: "/maintenance", label: "Maintenance", role: Role::Read, below: &["/maintenance/"] },
    ] },
    Tab { label: "Incidents", pages: &[
        Page { path: "/incidents", label: "Incidents", role: Role::Read, below: &["/incidents/", "/notices"] },
    ] },
    Tab { label: "Status pages", pages: &[
        Page { path: "/page", label: "Status pages", role: Role::Read, below: &["/page/"] },
    ] },
    Tab { label: "Reports", pages: &[
        Page { path: "/reports", label: "Reports", role: Role::Read, below: &[] },
    ] },
    Tab { label: "Settings", pages: &[
        Page { path: "/notifications", label: "Notifications", role: Role::Read, below: &["/notifications/"] },
        Page { path: "/nodes", label: "Nodes", role: Role::Read, below: &[] },
        Page { path: "/access", label: "Access", role: Role::Admin, below: &["/access/invite", "/access/person", "/access/revoke"] },
        Page { path: "/-/changes", label: "Changes", role: Role::Operate, below: &["/-/changes/"] },
        Page { path: "/access/backup", label: "Backup and export", role: Role::Admin, below: &[] },
    ] },
];

impl Page {
    /// The value of `aria-current` while `path` is shown.
    fn current(&self, path: &str) -> Option<&'static str> {
        if self.path == path {
            return Some("page");
        }
        self.below
            .iter()
            .any(|prefix| path.starts_with(prefix))
            .then_some("true")
    }
}

impl Tab {
    fn current(&self, path: &str) -> Option<&'static str> {
        let is_within = self.pages.iter().any(|page| page.current(path).is_some());
        self.pages[0].current(path).or(is_within.then_some("true"))
    }
}

/// Whether one of the two rows links to `path`.
pub(super) fn lists(path: &str) -> bool {
    TABS.iter()
        .flat_map(|tab| tab.pages)
        .any(|page| page.path == path)
}

pub(super) fn tabs(viewer: &Viewer) -> Html {
    html! {
        nav aria-label="Main" {
            @for tab in &TABS { a href=(tab.pages[0].path) aria-current=[tab.current(&viewer.path)] { (tab.label) } }
        }
    }
}

/// Empty unless the current tab has several pages.
pub(super) fn pages(viewer: &Viewer) -> Html {
    let current = TABS.iter().find(|tab| tab.current(&viewer.path).is_some());
    html! {
        @if let Some(tab) = current.filter(|tab| tab.pages.len() > 1) {
            nav.subpages aria-label={ "Pages under " (tab.label) } {
                @for page in tab.pages.iter().filter(|page| viewer.may(page.role)) {
                    a href=(page.path) aria-current=[page.current(&viewer.path)] { (page.label) }
                }
            }
        }
    }
}
