//! What the daily pages show first, what they fold, and what their forms accept.

use health::{ProbeSpec, Reason, State};
use serde_json::json;

use crate::browser::{browser, serve};
use crate::fake;
use crate::schema::{assert_text, get, put};
use crate::user::{User, between, configure, node, page_for};

#[tokio::test]
async fn five_tabs_lead_to_every_page_that_a_role_may_open() {
    let router = node(|_| {}).1;
    for (token, path, expected) in [
        ("rita-token", "/", "/ /maintenance"),
        ("rita-token", "/nodes", "/notifications /nodes"),
        (
            "ada-token",
            "/notifications",
            "/notifications /nodes /access /-/changes /access/backup",
        ),
    ] {
        let page = page_for(&router, token, path).await;
        let links = |start| {
            let links = between(&page, start, "</nav>").split("href=\"").skip(1);
            Vec::from_iter(links.map(|it| between(it, "", "\""))).join(" ")
        };
        assert_eq!(
            links("aria-label=\"Main\""),
            "/ /incidents /page /reports /notifications"
        );
        assert_eq!(links("class=\"subpages\""), expected);
    }
}

#[tokio::test]
async fn forms_accept_seconds_and_bare_labels_but_the_api_does_not() {
    let (handle, router) = node(|_| {});
    let ada = User::sign_in(&router, "ada-token").await;
    let fields = [
        ("name", "db"),
        ("address", "10.0.0.9:80"),
        ("interval", "60"),
        ("labels", "critical, team=pay"),
    ];
    assert_eq!(ada.post("/new-target", &fields).await.status, 303);
    let target = handle.view().get("db").unwrap().definition();
    assert_eq!(target.interval.as_secs(), 60);
    assert_eq!(target.labels[0], ("critical".into(), "true".into()));
    let strict = json!({ "tcp": "10.0.0.9:80", "interval": "60" });
    assert_eq!(put(&router, "/v1/targets/db", &strict).await.status, 422);
}

#[tokio::test]
async fn a_target_shows_its_group_and_labels_and_links_only_a_complete_web_address() {
    let (handle, router) = node(|_| {});
    for (url, is_link) in [
        ("https://example.org/health", true),
        ("https://user:hunter2@example.org/", false),
        ("https://example.org/?token=hunter2", false),
        ("https://example.org/${SECRET}", false),
        ("ftp://example.org/", false),
    ] {
        fake::redefine(&handle, "shop-eu-0000", |it| {
            it.probe = ProbeSpec::http_get(url)
        });
        for (path, start, end) in [
            ("/", "data-key=\"shop-eu-0000\"", "</tr>"),
            ("/targets/shop-eu-0000", "class=\"who\"", "</header>"),
        ] {
            let page = get(&router, path).await.text;
            let part = between(&page, start, end);
            assert_text(part, &["?group=web", "team=<b>pay"], &["hunter2"]);
            assert_eq!(part.contains("noreferrer"), is_link, "{url}");
        }
    }
}

#[tokio::test]
async fn the_head_of_a_target_explains_only_problems_and_leaves_the_rest_to_details() {
    let router = node(|_| {}).1;
    let rare = ["checked by", "defined in the config file"];
    for (name, why) in [
        ("search-eu-0002", None),
        ("login-eu-0001", Some("in a row failed: refused")),
        ("shop-eu-0000", Some("needed to mark it down")),
    ] {
        let page = get(&router, &format!("/targets/{name}")).await.text;
        let head = between(&page, "class=\"who\"", "</header>");
        assert_text(head, why.as_slice(), &rare);
        assert_eq!(head.contains("class=\"why"), why.is_some(), "{head}");
        assert_text(
            between(&page, "<h2>Details", "</dl>"),
            &["Source", "Failures until down"],
            &["checked by"],
        );
    }
}

#[tokio::test]
async fn fifty_failures_in_one_group_are_one_entry_without_any_notification() {
    let handle = fake::handle((20..71).map(|n| fake::row(n, &format!("t{n}"))).collect());
    for n in 20..71 {
        let name = format!("t{n}");
        let group = if n == 70 { "other" } else { "rack" };
        fake::redefine(&handle, &name, |it| it.group = Some(group.into()));
        fake::change(&handle, &name, State::Down, Reason::Refused);
    }
    let page = get(&roundsman_web::router(handle), "/incidents").await.text;
    assert_text(&page, &["50 targets: ", ">t70<"], &["Older ongoing"]);
}

#[tokio::test]
async fn one_download_has_the_setup_without_its_secrets() {
    let ada = User::sign_in(&node(|_| {}).1, "ada-token").await;
    assert_text(&ada.get("/access").await.text, &[], &["as YAML"]);
    ada.assert_sees("/access/backup", "/access/export").await;
    let file = ada.get("/access/export").await;
    assert!(file.header("content-disposition").starts_with("attachment"));
    assert_text(&file.text, &["shop-eu-0000"], &["hunter2"]);
}

#[tokio::test]
async fn a_report_has_an_exact_filter_only_if_its_link_sets_it() {
    let router = node(|_| {}).1;
    let page = get(&router, "/reports?group=web").await.text;
    assert_text(
        &page,
        &["name=\"q\"", "name=\"group\""],
        &["Only target", "Only label"],
    );
}

#[test]
fn new_items_get_the_browsers_zone_and_a_phone_folds_the_filter() {
    let Some(mut browser) = browser() else { return };
    let handle = fake::populated(3);
    configure(&handle, |_| {});
    browser.call(
        "Emulation.setTimezoneOverride",
        json!({ "timezoneId": "Europe/Berlin" }),
    );
    browser.set_screen(1180, 900, "light");
    let url = format!("http://{}", serve(handle));
    browser.open(&format!("{url}/sign-in"));
    browser.fill("#token", "ada-token");
    browser.follow("#use-token");
    for (path, field) in [
        ("/notifications/new?kind=slack", "zone"),
        ("/page?new=1", "timezone"),
        ("/page", "timezone"),
    ] {
        browser.open(&format!("{url}{path}"));
        browser.until(&format!(
            "document.getElementById('{field}').value === 'Europe/Berlin'"
        ));
    }
    // A saved page keeps UTC.
    browser.eval("timezone.value = ''");
    browser.click("[name='target:shop-eu-0000']");
    browser.follow("#save");
    browser.until("document.readyState === 'complete' && timezone.value === ''");

    browser.go_to("/incidents");
    browser.until("document.querySelector('#kind').checkVisibility()");
    browser.set_screen(360, 800, "light");
    browser.until("!document.querySelector('#kind').checkVisibility()");
    browser.until(
        "new Set([...document.querySelectorAll('.bar nav a')].map(it => it.offsetTop)).size === 1",
    );
}
