//! Converts Gatus' dashboard to the status page, unless it requires a login.

use config::status_page::{GROUP_LABEL, LABEL};

use super::load::has_variable;
use super::switch::Switch;
use crate::builder::{Builder, Entry, Message, Node, Page, Service, Warning, check_section};
use crate::input::Input;

/// The keys of `ui` that have no equivalent on the status page.
const APPEARANCE: [&str; 10] = [
    "description",
    "link",
    "favicon",
    "buttons",
    "dashboard-heading",
    "login-subtitle",
    "custom-css",
    "dark-mode",
    "default-sort-by",
    "default-filter-by",
];

/// The page without its targets, or `None` if the dashboard is protected.
pub(super) fn read(root: Input<'_>, builder: &mut Builder) -> Option<Page> {
    let ui = root.get("ui");
    ui.irrelevant(&APPEARANCE);
    let [header, title, logo] = ["header", "title", "logo"].map(|key| ui.get(key).text());
    let description = ui.get("dashboard-subheading").text();

    if root.get("security").exists() {
        root.get("security").skip_all();
        builder.skip_key(
            "'security' (no status page is published, but the web UI and the API need no login \
             until you set 'api.read')",
        );
        return None;
    }

    builder.comment("Like Gatus' dashboard, the status page at /status needs no login.");
    let mut page = Page::default();
    let is_valid = |key: &str, text: &str| {
        check_section("status_page", &Node::single(key, Node::text(text))).is_ok()
    };

    let mut titles = header.into_iter().chain(title);
    let title = titles.find(|it| is_valid("title", it));
    page.keys.put_text("title", title);
    match description.filter(|it| !it.trim().is_empty()) {
        Some(text) if is_valid("description", &text) => {
            page.keys.put_text("description", Some(text))
        }
        Some(_) => {
            builder.skip_key("'ui.dashboard-subheading' (set the page's 'description' instead)")
        }
        None => {}
    }

    match logo {
        Some(logo) if logo.starts_with("data:") && is_valid("logo", &logo) => {
            page.keys.put("logo", Node::Text(logo));
        }
        Some(_) => builder.skip(Warning::logo(|remedy| {
            Warning::not_imported(Message::new("'ui.logo' ({})", [remedy]))
        })),
        None => {}
    }

    Some(page)
}

/// Publishes a target while it is enabled, as Gatus does.
pub(super) fn publish(page: &mut Page, target: &mut Entry, enabled: Switch) {
    let mut group = target.group.clone();
    // A list cannot depend on a variable, and its groups must differ. Labels have no such limits.
    let is_variable = matches!(enabled, Switch::Variable(_));
    let labelled = group.take_if(|it| is_variable || has_variable(it));
    if let Some(group) = labelled.filter(|_| enabled != Switch::Off) {
        target.label(GROUP_LABEL, group);
    }
    match enabled {
        Switch::Off => {}
        Switch::On => page.services.push(Service {
            target: target.name.clone(),
            name: target.name.clone(),
            group,
        }),
        Switch::Variable(variable) => target.label(LABEL, variable),
    }
}
