//! Tests the parser of status pages, and what another node makes of a replicated page.

use std::sync::Arc;

use crate::SharedSections;
use crate::replicated::Resolved;
use crate::section_names::{STATUS_PAGE, STATUS_PAGES};
use crate::status_page::StatusPage;

fn parse(section: &str, logo: &[u8]) -> Result<crate::Config, String> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, logo).expect("a write");
    let env = |_: &str| file.path().to_str().map(str::to_owned);
    let config = crate::parse("f", &format!("status_page: {section}"), &env);
    config.map_err(|errors| errors[0].message.to_string())
}

#[test]
fn another_node_needs_neither_the_logo_file_nor_the_variables() {
    let section = "{ title: A, logo_file: '${LOGO}', groups: [{ name: B, services: [C, D] }], \
        targets: [C, { target: d, name: D }], days: 90, embed: ['https://example.org'] }";
    let config = parse(section, b"\x89PNG\r\n").unwrap();
    let page = config.status_page.unwrap();
    assert_eq!(page.logo.as_ref().unwrap().media_type, "image/png");
    assert_eq!(page.groups, [("B".into(), vec!["C".into(), "D".into()])]);
    let item = &config.shared.items(STATUS_PAGE)[0];
    let resolved = SharedSections::default().resolve(STATUS_PAGE, item, false, &|_| None);
    assert_eq!(resolved, Ok(Resolved::Page(page)));
}

/// Another node would otherwise report that the same file is not in effect.
#[test]
fn the_login_of_a_url_is_replicated_but_is_in_no_link() {
    for keys in ["title: A", "footer: B"] {
        let section = format!("{{ url: 'https://ops:pw@shop.example', {keys} }}");
        let config = parse(&section, &[]).unwrap();
        let item = &config.shared.items(STATUS_PAGE)[0];
        let content = String::from_utf8_lossy(&item.content);
        assert!(content.contains("https://ops:pw@shop.example"), "{keys}");

        let resolved = SharedSections::default().resolve(STATUS_PAGE, item, false, &|_| None);
        let Ok(Resolved::Page(page)) = resolved else {
            panic!("{resolved:?}");
        };
        assert_eq!(page.url.as_deref(), Some("https://shop.example"));
    }
}

#[test]
fn invalid_settings_are_errors() {
    let logo = "{ logo_file: '${LOGO}' }";
    let twice = "{ groups: [{ name: A, services: S }, { name: B, services: S }] }";
    for (section, file, expected) in [
        (logo, &b"<html></html>"[..], "must be a PNG"),
        (logo, &b"<svg></svg>"[..], "xmlns"),
        (logo, &vec![0; (256 << 10) + 1][..], "limit: 256 KiB"),
        ("{ title: '' }", &[][..], "1 to 200"),
        (twice, &[][..], "duplicate service"),
        (
            "{ targets: [a, { target: a }] }",
            &[][..],
            "duplicate target",
        ),
        (
            "{ logo: 'data:;base64,R0lGODlh', logo_file: a }",
            &[][..],
            "remove one",
        ),
    ] {
        let error = parse(section, file).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn another_node_needs_only_the_password() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, [b"GIF89a".to_vec(), vec![0; 40_000]].concat()).unwrap();
    let text = "status_pages: [{ name: a, title: '${LOGO}', logo_file: '${LOGO}', days: 90, \
        match: { team: [a.b, c], group: d }, host: A.example.org., path: /a/b/, \
        embed: 'https://*.example.org:8443', password: 007 }]";
    let env = |_: &str| file.path().to_str().map(str::to_owned);
    let config = crate::parse("f", text, &env).unwrap();
    drop(file);
    let item = &config.shared.items(STATUS_PAGES)[0];
    let resolve = |own: &SharedSections| own.resolve(STATUS_PAGES, item, false, &|_| None);
    let page = Arc::clone(&config.status_pages[0]);
    assert_eq!(resolve(&config.shared), Ok(Resolved::Page(page)));
    assert!(resolve(&SharedSections::default()).is_err());
    assert!(!String::from_utf8_lossy(&item.content).contains("\"007\""));
}

#[test]
fn invalid_and_colliding_pages_are_errors() {
    let page = |keys: &str| format!("status_pages: [{{ name: a, {keys} }}]");
    let beside = |keys: &str, other: &str| format!("{}\n{other}", page(keys));
    for (text, expected) in [
        ("status_page: { path: /a }".into(), "status_pages: [{"),
        (
            beside("host: h", "status_page: { host: h }"),
            "the same host",
        ),
        (
            "status_page: { host: h }\napi: { url: 'http://h' }".into(),
            "api.url",
        ),
        (page("accent: red"), "#rrggbb"),
        (page("accent: '#+1+2+3'"), "#rrggbb"),
        (page("support_url: 'javascript:alert(1)'"), "mailto"),
        (page("language: 'de\"x'"), "language tag"),
        (page("timezone: Berlin"), "unknown time zone"),
        (page("strings: { nonsense: a }"), "nonsense"),
        (page("icon: a"), "'icon' must be a URL"),
        (page("footer: ''"), "is empty"),
        ("status_pages: [{ name: logo }]".into(), "reserved"),
        ("status_pages: [{ name: A b }]".into(), "lower-case"),
        (page("}, { name: a"), "duplicate status page"),
        (page("}, { name: b, path: /status/a/b"), "collides"),
        (page("host: h }, { name: b, host: H."), "the same host"),
        (page("path: /v1/a"), "belongs to"),
        (page("path: /status"), "belongs to"),
        (page("path: /a/../b"), "must be a path"),
        (page("host: 'h:80'"), "without a scheme or port"),
        (page("host: 127.0.0.1"), "unreachable"),
        (page("password: ''"), "is empty"),
        (page("password: '***'"), "***"),
        (page("match: {}"), "is empty"),
        (page("days: 60"), "30 or 90"),
        (page("embed: '*'"), "must list origins"),
        (page("embed: 'https://a; script-src *'"), "must list"),
        (page("embed: \"https://a\\r\\nX: y\""), "must list"),
        (beside("host: h", "api: { url: 'http://H:1' }"), "api.url"),
        (beside("path: /a", "api: { url: 'http://h/a' }"), "api.url"),
    ] {
        let errors = crate::parse("f", &text, &|_| None).unwrap_err();
        assert!(errors[0].message.contains(expected), "{text}: {errors:?}");
    }
}

#[test]
fn the_default_page_replicates_its_files_but_not_its_password() {
    let section = "{ icon_file: '${LOGO}', stylesheet_file: '${LOGO}', password: hunter2, host: a.example, \
        match: { team: a }, description: 'It costs $${5}', footer: '***', accent: '#0A66c2', language: de-CH, \
        timezone: Europe/Zurich, support_url: 'mailto:help@example.org', notify: [b, a] }";
    let config = parse(section, b"GIF89a ${A}").unwrap();
    let (page, item) = (
        config.status_page.unwrap(),
        &config.shared.items(STATUS_PAGE)[0],
    );
    assert_eq!(page.stylesheet.as_deref(), Some("GIF89a ${A}"));
    assert_eq!(
        (&*page.path, page.accent),
        ("/status", Some([10, 102, 194]))
    );
    let resolve = |own: &SharedSections| own.resolve(STATUS_PAGE, item, false, &|_| None);
    assert_eq!(resolve(&config.shared), Ok(Resolved::Page(page)));
    assert!(resolve(&SharedSections::default()).is_err());
    assert!(!String::from_utf8_lossy(&item.content).contains("hunter2"));
}

#[test]
fn an_older_release_reports_a_default_page_with_a_password() {
    for length in 1..=200 {
        let title = "a".repeat(length);
        let config = parse(&format!("{{ title: {title}, password: b }}"), b"").unwrap();
        let item = &config.shared.items(STATUS_PAGE)[0];
        assert!(StatusPage::decode(&item.content).is_err(), "{length}");
    }
    let config = parse("{ title: a, language: en }", b"").unwrap();
    assert_eq!(*config.shared.items(STATUS_PAGE)[0].content, *b"\x01\x01a");
}
