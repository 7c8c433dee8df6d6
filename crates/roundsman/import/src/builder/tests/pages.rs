use base::Wall;
use config::Config;
use config::status_page::{LABEL, StatusPage};
use serde_json::{Value, json};

use super::{endpoint, imported, parsed_with};
use crate::Source;

/// The public name of each target on `page`.
fn shown(config: &Config, page: &StatusPage) -> Vec<String> {
    let names = config.targets.iter().filter_map(|target| {
        let label = target.labels.iter().find(|(name, _)| &**name == LABEL);
        page.public_name(
            (&target.name, target.title()),
            label.map(|(_, value)| &**value),
        )
    });
    names.map(str::to_owned).collect()
}

fn public(config: &Config) -> Vec<String> {
    shown(config, &config.status_page.clone().unwrap_or_default())
}

fn dashboard() -> Value {
    json!({
        "ui": { "header": "Shop", "dashboard-subheading": "All of it", "logo": "data:image/gif;base64,R0lGODlh" },
        "endpoints": [
            endpoint("a", json!({ "group": "Web" })),
            endpoint("a", json!({ "group": "Pay" })),
            endpoint("off", json!({ "enabled": false })),
            endpoint("maybe", json!({ "enabled": "${X}", "group": "Web" })),
            { "name": "left out", "url": "sctp://a:1", "group": "Web" },
        ],
        "external-endpoints": [{ "name": "job", "token": "t" }],
    })
}

#[test]
fn a_public_dashboard_becomes_the_status_page() {
    let found = imported(Source::Gatus, &dashboard());
    let config = parsed_with(&found, None);
    assert_eq!(public(&config), ["a", "a (Pay)", "maybe", "job"]);
    let page = config.status_page.as_ref().unwrap();
    assert_eq!((&*page.title, page.logo.is_some()), ("Shop", true));
    assert_eq!(page.description.as_deref(), Some("All of it"));
    let groups =
        json!([{ "name": "Web", "services": ["a"] }, { "name": "Pay", "services": ["a (Pay)"] }]);
    assert_eq!(page.to_json()["groups"], groups);
    assert_eq!(config.warnings(Wall(0)), [""; 0]);
    let config = parsed_with(&found, Some("false"));
    assert_eq!(public(&config), ["a", "a (Pay)", "job"]);
    assert_eq!(config.warnings(Wall(0)), [""; 0]);
}

#[test]
fn a_protected_dashboard_publishes_nothing() {
    for security in [
        json!({ "basic": { "username": "u" } }),
        json!({ "oidc": {} }),
        json!("$Y"),
    ] {
        let mut input = dashboard();
        input["security"] = security;
        let found = imported(Source::Gatus, &input);
        assert!(!found.config.contains("status_page"), "{}", found.config);
        found.assert_reports("'security'");
    }
}

#[test]
fn a_dashboard_with_more_groups_than_the_section_allows_is_published_by_labels() {
    let endpoints = (0..201).map(|at| endpoint("a", json!({ "group": format!("g{at}") })));
    let found = imported(
        Source::Gatus,
        &json!({ "endpoints": Value::from_iter(endpoints) }),
    );
    assert_eq!(public(&found.parsed()).len(), 201);
    found.assert_contains("status_page_group: g200");
}

#[test]
fn each_public_page_of_kuma_keeps_its_slug_its_domain_and_its_own_monitors() {
    let monitor = |id: u32, name: &str| json!({ "id": id, "name": name, "url": "http://a/" });
    let page = |id: u32, slug: &str| json!({ "id": id, "slug": slug, "title": slug });
    let group = |id: u32| json!({ "id": id, "name": "Web", "public": 1, "status_page_id": id });
    let links = [(1, 1), (2, 2), (4, 1), (3, 3), (2, 4)];
    let mut input = json!({
        "monitor": [monitor(1, "a"), monitor(2, "b"), monitor(3, "c"),
            { "id": 4, "name": "Top", "type": "group" }, monitor(5, "inner")],
        "status_page": [page(1, "shop"), page(2, "default"), page(3, "staff"), page(4, "logo")],
        "status_page_cname": [
            { "id": 1, "status_page_id": 1, "domain": "status.example.org" },
            { "id": 2, "status_page_id": 1, "domain": "other.example.org" },
        ],
        "group": [group(1), group(2), group(3), group(4)],
        "monitor_group": links.map(|(monitor, group)| json!({ "monitor_id": monitor, "group_id": group })),
    });
    input["monitor"][4]["parent"] = json!(4);
    input["status_page"][2]["published"] = json!(0);
    let found = imported(Source::Kuma, &input);
    let config = found.parsed();
    assert_eq!(public(&config), ["b"]);
    let pages = config.status_pages.iter();
    let pages = pages.map(|it| json!([*it.path, it.host.as_deref(), shown(&config, it)]));
    let expected = json!([
        ["/status/shop", "status.example.org", ["a", "Top"]],
        ["/status/page-2", null, ["b"]],
    ]);
    assert_eq!(Value::from_iter(pages), expected);
    assert_eq!(config.warnings(Wall(0)), [""; 0]);
    found.assert_reports("'other.example.org'");
    found.assert_reports("/status/logo moves to /status/page-2");
}

#[test]
fn a_page_of_kuma_shows_only_the_names_that_it_showed_before() {
    let group = |id: u32, name: &str| json!({ "id": id, "name": name, "type": "group" });
    let monitor = |id: u32, name: &str, parent: u32| json!({ "id": id, "name": name, "parent": parent, "url": "http://a/" });
    let links = [(5, 1), (3, 1), (5, 2), (4, 2), (5, 2)];
    let input = json!({
        "monitor": [group(1, "Customer A"), group(2, "Customer B"), group(3, "1"),
            monitor(4, "API", 1), monitor(5, "API", 2), monitor(6, "inner", 3)],
        "status_page": [{ "id": 1, "slug": "default" }, { "id": 2, "slug": "shop" }],
        "group": ([1, 2].map(|id| json!({ "id": id, "name": "Web", "public": 1, "status_page_id": id }))),
        "monitor_group": links.map(|(monitor, group)| json!({ "monitor_id": monitor, "group_id": group })),
    });
    let config = imported(Source::Kuma, &input).parsed();
    assert_eq!(public(&config), ["API", "1 (service)"]);
    let named = config.status_pages.iter().flat_map(|it| shown(&config, it));
    assert_eq!(Vec::from_iter(named), ["API (Web)", "API"]);
}

#[test]
fn a_label_of_prometheus_publishes_nothing() {
    let group = json!({ "targets": ["a:1"], "labels": { "status_page": "https://example.org" } });
    let input = json!({ "scrape_configs": [{ "job_name": "a", "static_configs": [group] }] });
    let found = imported(Source::Prometheus, &input);
    assert_eq!(public(&found.parsed()), [""; 0]);
    found.assert_reports("'status_page'");
}
