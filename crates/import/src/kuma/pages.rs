//! Converts status pages to the labels `status_page` and `status_page_group`.

use std::collections::HashMap;

use config_reader::escape;

use super::{Monitors, ignore};
use crate::builder::{Builder, Node};
use crate::input::Input;

/// A page's appearance and address.
const IRRELEVANT: &str = "slug description theme search_engine_index show_tags created_date \
    modified_date footer_text custom_css show_powered_by google_analytics_tag_id analytics_id \
    analytics_script_url analytics_type show_certificate_expiry auto_refresh_interval \
    show_only_last_heartbeat rss_title";

/// Returns the titles of the public pages.
pub(super) fn convert(
    tables: Input<'_>,
    monitors: &mut Monitors<'_>,
    builder: &mut Builder,
) -> Vec<String> {
    let (mut pages, mut titles) = (Vec::new(), Vec::new());
    for page in tables.get("status_page").items() {
        ignore(page, IRRELEVANT);
        let (id, title) = (
            page.get("id").text(),
            page.get("title").text().unwrap_or_default(),
        );
        // Kuma stores the path of its own logo if the page has none.
        let has_logo = page.get("icon").text().is_some_and(|it| it != "/icon.svg");
        let has_password = page.get("password").text().is_some();
        if page.get("published").flag() == Some(false) || has_password {
            builder.skip(format!("the private status page '{title}' is not imported"));
        } else {
            if has_logo {
                builder.skip(format!(
                    "the logo of the status page '{title}' is not imported; {}",
                    crate::LOGO_REMEDY
                ));
            }
            pages.push(id);
            titles.push(title);
        }
    }
    let mut groups = HashMap::new();
    for group in tables.get("group").items() {
        ignore(group, "created_date active weight");
        let name = group.get("name").text();
        let (id, is_public) = (group.get("id").text(), group.get("public").is_true());
        if pages.contains(&group.get("status_page_id").text()) && is_public {
            groups.insert(id, name);
        }
    }
    for link in tables.get("monitor_group").items() {
        ignore(link, "weight send_url custom_url");
        let group = groups.get(&link.get("group_id").text());
        if let Some((at, group)) = monitors.linked(link).zip(group) {
            publish(monitors, at, group.as_deref());
        }
    }
    for incident in tables.get("incident").items() {
        incident.skip_all();
        if incident.get("pin").is_true() && incident.get("active").flag() != Some(false) {
            let title = incident.get("title").text().unwrap_or_default();
            builder.skip(format!(
                "the incident '{title}' is not imported; post it as a notice"
            ));
        }
    }
    titles
}

/// There is only one page here.
pub(super) fn set_title(titles: &[String], builder: &mut Builder) {
    match titles {
        [] => {}
        [title] => {
            let title = title.replace(char::is_control, " ");
            let title: String = title.trim().chars().take(100).collect();
            if !title.is_empty() {
                builder.section(
                    "status_page",
                    Node::single("title", Node::text(escape(&title))),
                );
            }
        }
        _ => builder.skip(format!(
            "these status pages are merged into /status: {}",
            titles.join(", ")
        )),
    }
}

/// The members of a group share one row, which does not reveal their names.
fn publish(monitors: &mut Monitors<'_>, at: usize, group: Option<&str>) {
    let service = monitors.all[at].get("name").text().unwrap_or_default();
    for member in monitors.members(at) {
        let labels = &mut monitors.all[member].labels;
        if member == at || !labels.contains_key("status_page") {
            let service = if member == at { "true" } else { &service };
            labels.insert("status_page".to_owned(), service.to_owned());
            labels.extend(group.map(|name| ("status_page_group".to_owned(), name.to_owned())));
        }
    }
}
