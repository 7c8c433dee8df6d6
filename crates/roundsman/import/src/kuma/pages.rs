//! Converts status pages. One becomes the page at `/status`, and the others become named pages.

use std::collections::{HashMap, HashSet};

use config::status_page::{GROUP_LABEL, LABEL, labelled_name};

use super::{Monitors, Names, ignore};
use crate::builder::{Builder, Keys, Message, Node, Page, Service, Warning, check_section};
use crate::input::Input;

/// A page's appearance. Its CSS is for Kuma's markup.
const IRRELEVANT: &str = "theme search_engine_index show_tags created_date \
    modified_date custom_css show_powered_by google_analytics_tag_id analytics_id \
    analytics_script_url analytics_type show_certificate_expiry auto_refresh_interval \
    show_only_last_heartbeat rss_title analytics_consent_required show_domain_expiry";

/// The slug of the page that Kuma also serves at `/status`.
const DEFAULT_SLUG: &str = "default";

/// A page that needs no login.
struct Public {
    id: Option<String>,
    slug: Option<String>,
    /// The title, description and footer.
    keys: Keys,
    domains: Vec<String>,
    rows: Vec<Row>,
}

/// A monitor on a page.
struct Row {
    monitor: usize,
    /// The public name. The target's name can contain that of a group which the page does not show.
    name: String,
    group: Option<String>,
}

pub(super) fn convert(tables: Input<'_>, monitors: &mut Monitors<'_>, builder: &mut Builder) {
    let rows = tables.get("status_page").items().into_iter();
    let mut pages = Vec::from_iter(rows.filter_map(|row| public(row, builder)));

    for row in tables.get("status_page_cname").items() {
        row.irrelevant(&["id"]);
        let id = row.get("status_page_id").text();
        let domain = row.get("domain").text();
        if let Some(page) = pages.iter_mut().find(|page| page.id == id) {
            page.domains.extend(domain);
        }
    }

    add_rows(tables, monitors, &mut pages);
    pages.sort_by_key(|page| page.slug.as_deref() != Some(DEFAULT_SLUG));
    for mut page in pages {
        // A page with a domain keeps its path too.
        if builder.page.is_none() && page.domains.is_empty() {
            default_page(page, monitors, builder);
        } else {
            drop_shared_domains(&mut page, tables, monitors, builder);
            named_page(page, monitors, builder);
        }
    }

    for incident in tables.get("incident").items() {
        incident.skip_all();
        if incident.get("pin").is_true() && incident.get("active").flag() != Some(false) {
            let title = incident.get("title").text().unwrap_or_default();
            builder.skip(Message::new(
                "the incident {} is not imported; post it as a notice",
                [Message::quoted(title)],
            ));
        }
    }
}

/// Kuma serves its dashboard and its push URLs at a page's domain too, whereas a node serves only the page.
fn drop_shared_domains(
    page: &mut Public,
    tables: Input<'_>,
    monitors: &Monitors<'_>,
    builder: &mut Builder,
) {
    let has_jobs = monitors.all.iter().any(|it| it.kind == "push");
    let own_url = tables
        .get("setting")
        .get("primaryBaseURL")
        .parse(|it| url::Url::parse(it).ok());
    let own_host = own_url
        .as_ref()
        .and_then(url::Url::host_str)
        .unwrap_or_default();

    for domain in page
        .domains
        .extract_if(.., |it| has_jobs || it.eq_ignore_ascii_case(own_host))
    {
        builder.skip(Warning::action(Message::new(
            "the domain {} of the status page {} is not imported, because the web UI and push URLs \
             would not work there; if only the page uses it, set it as the page's host",
            [
                Message::quoted(domain),
                Message::quoted(page.slug.as_deref().unwrap_or_default()),
            ],
        )));
    }
}

fn public(row: Input<'_>, builder: &mut Builder) -> Option<Public> {
    ignore(row, IRRELEVANT);
    let [id, slug, title, icon] = ["id", "slug", "title", "icon"].map(|key| row.get(key).text());
    let title = title.unwrap_or_default().replace(char::is_control, " ");
    let title: String = title.trim().chars().take(100).collect();
    let texts = [("description", "description"), ("footer", "footer_text")];
    let texts = texts.map(|(key, column)| (key, row.get(column).text()));
    let has_password = row.get("password").text().is_some();

    if row.get("published").flag() == Some(false) || has_password {
        builder.skip_page(Message::new(
            "the private status page {} is not imported",
            [Message::quoted(title)],
        ));
        return None;
    }

    // Kuma stores the path of its own logo if the page has none.
    if icon.is_some_and(|it| it != "/icon.svg") {
        builder.skip(Warning::logo(|remedy| {
            Message::new(
                "the logo of the status page {} is not imported; {}",
                [Message::quoted(&title), remedy],
            )
            .into()
        }));
    }

    let mut keys = Keys::default();
    keys.put_text("title", Some(title.clone()).filter(|it| !it.is_empty()));
    for (key, text) in texts {
        let Some(text) = text.filter(|it| !it.trim().is_empty()) else {
            continue;
        };
        let escaped = Node::text(config_reader::escape(&text));
        match check_section("status_page", &Node::single(key, escaped)) {
            Ok(()) => keys.put(key, Node::Text(text)),
            Err(reason) => builder.skip(Message::new(
                "the {} of the status page {} is not imported: {}",
                [Message::words(key), Message::quoted(&title), reason],
            )),
        }
    }

    Some(Public {
        id,
        slug,
        keys,
        domains: Vec::new(),
        rows: Vec::new(),
    })
}

fn add_rows(tables: Input<'_>, monitors: &Monitors<'_>, pages: &mut [Public]) {
    let mut groups = HashMap::new();
    for group in tables.get("group").items() {
        ignore(group, "created_date active weight");
        let [id, name, page] = ["id", "name", "status_page_id"].map(|key| group.get(key).text());
        let page = pages.iter().position(|it| it.id == page);
        if let (true, Some(page)) = (group.get("public").is_true(), page) {
            groups.insert(id, (page, name));
        }
    }

    let mut names = Vec::from_iter(pages.iter().map(|_| Names::new(150)));
    let mut listed = HashSet::new();
    for link in tables.get("monitor_group").items() {
        ignore(link, "weight send_url custom_url");
        let group = groups.get(&link.get("group_id").text());
        if let Some((monitor, (page, group))) = monitors.linked(link).zip(group)
            && listed.insert((*page, monitor))
        {
            let name = monitors.all[monitor].get("name").text().unwrap_or_default();
            pages[*page].rows.push(Row {
                monitor,
                name: names[*page].unique(&name, group.as_deref()),
                group: group.clone(),
            });
        }
    }
}

/// The members of a group share one row, which does not reveal their names.
fn default_page(page: Public, monitors: &mut Monitors<'_>, builder: &mut Builder) {
    for row in page.rows {
        let monitor = &monitors.all[row.monitor];
        let value = if !monitor.is_group() && monitor.entry.name == row.name {
            "true".to_owned()
        } else if labelled_name("", &row.name) == Some(row.name.as_str()) {
            row.name
        } else {
            // The label would read a name such as "1" or "Private" as a switch.
            format!("{} (service)", row.name)
        };

        for member in monitors.members(row.monitor) {
            let labels = &mut monitors.all[member].labels;
            if member == row.monitor || !labels.contains_key(LABEL) {
                labels.insert(LABEL.to_owned(), value.clone());
                labels.extend(row.group.clone().map(|name| (GROUP_LABEL.to_owned(), name)));
            }
        }
    }

    if let Some(slug) = page.slug.filter(|slug| slug != DEFAULT_SLUG) {
        builder.skip(moved(&slug, "/status"));
    }
    builder.page = Some(Page {
        keys: page.keys,
        services: Vec::new(),
    });
}

fn named_page(mut page: Public, monitors: &Monitors<'_>, builder: &mut Builder) {
    let mut named = Page {
        keys: address(&page, builder),
        services: Vec::new(),
    };
    for key in ["title", "description", "footer"] {
        if let Some(value) = page.keys.get(key) {
            named.keys.put(key, value.clone());
        }
    }
    // A target has one row, and its own goes before that of its group.
    page.rows
        .sort_by_key(|row| monitors.all[row.monitor].is_group());
    for row in page.rows {
        let members = monitors.members(row.monitor).into_iter();
        let services = members.map(|member| Service {
            target: monitors.all[member].entry.name.clone(),
            name: row.name.clone(),
            group: row.group.clone(),
        });
        named.services.extend(services);
    }
    builder.named_pages.push(named);
}

/// The keys `name` and `host`. As in Kuma, the page's path is `/status/NAME`.
fn address(page: &Public, builder: &mut Builder) -> Keys {
    let is_valid = |keys: &[(&str, &str)]| {
        let keys = keys.iter().map(|&(k, v)| (k.to_owned(), v.to_owned()));
        let list = Node::List(vec![Node::pairs(keys.collect())]);
        check_section("status_pages", &list).is_ok()
    };

    let slug = page.slug.as_deref().unwrap_or_default();
    let mut name = slug.to_lowercase();
    if !is_valid(&[("name", &*name)]) {
        name = format!("page-{}", builder.named_pages.len() + 1);
        builder.skip(moved(slug, &format!("/status/{name}")));
    }

    let mut domains = page.domains.iter();
    let host = domains.find(|it| is_valid(&[("name", &*name), ("host", it.as_str())]));
    for other in page.domains.iter().filter(|it| Some(*it) != host) {
        builder.skip(Message::new(
            "the domain {} of the status page {} is not imported; redirect it to the page",
            [Message::quoted(other), Message::quoted(&name)],
        ));
    }

    let mut keys = Keys::default();
    keys.put("name", Node::Text(name));
    keys.put_text("host", host.cloned());
    keys
}

/// The warning about the page `slug`, which is at `path` after the import.
fn moved(slug: &str, path: &str) -> Warning {
    Warning::action(Message::new(
        "the status page at {} moves to {}; update your links",
        [
            Message::value(format!("/status/{slug}")),
            Message::value(path),
        ],
    ))
}
