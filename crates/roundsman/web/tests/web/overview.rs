//! The bar, the banners, and the overview's checklist, warnings, search, sorting and bulk actions.

use std::sync::Arc;

use agent::handle::NodeHandle;
use axum::Router;
use base::{Duration, Wall};
use health::alerting::{AlertStatus, Standing, Warning};
use health::{Reason, Source, State};
use roundsman_web as web;
use url::form_urlencoded::byte_serialize;

use crate::fake;
use crate::schema::{assert_text, get};
use crate::user::{self, User, between};

fn node(handle: Arc<NodeHandle>) -> (Arc<NodeHandle>, Router) {
    user::configure(&handle, |_| {});
    (Arc::clone(&handle), web::router(handle))
}

fn rows(page: &str) -> Vec<String> {
    let rows = page.split("<tr data-key=\"").skip(1);
    rows.map(|row| between(row, "", "\"").to_owned()).collect()
}

fn row<'a>(page: &'a str, name: &str) -> &'a str {
    between(page, &format!("<tr data-key=\"{name}\""), "</tr>")
}

/// The names that match `query`, on which the page and the API must agree.
async fn found(router: &Router, query: &str) -> Vec<String> {
    let list = get(router, &format!("/v1/targets?{query}")).await.json();
    let items = list["items"].as_array().expect("a list").iter();
    let names = Vec::from_iter(items.filter_map(|it| it["name"].as_str().map(str::to_owned)));
    let page = get(router, &format!("/?sort=name&{query}")).await.text;
    assert_eq!(rows(&page), names, "{query}");
    names
}

async fn search(router: &Router, text: &str) -> Vec<String> {
    let text = String::from_iter(byte_serialize(text.as_bytes()));
    found(router, &format!("q={text}")).await
}

#[tokio::test]
async fn the_bar_marks_the_current_page_and_shows_each_visitor_only_their_links() {
    let router = user::node(user::private).1;
    let ada = User::sign_in(&router, "ada-token").await;
    for (path, marked) in [
        ("/", r#"href="/" aria-current="page">Targets"#),
        (
            "/nodes",
            r#"href="/notifications" aria-current="true">Settings"#,
        ),
        ("/new-target", r#"href="/" aria-current="true">Targets"#),
    ] {
        let page = ada.get(path).await.text;
        let bar = between(&page, "<header class=\"bar\">", "</header>");
        assert!(bar.contains(marked) && bar.contains("/access"), "{bar}");
        assert_eq!(bar.matches("aria-current").count(), 1, "{bar}");
    }
    ada.assert_sees("/", ">Add target<").await;
    let page = User::sign_in(&router, "rita-token").await.get("/").await;
    let hidden = ["/access\"", "/new-target", "checkbox", "/selection/"];
    assert_text(&page.text, &[], &hidden);
    assert!(page.text.contains("href=\"/incidents\""));
    let page = User::anonymous(&router).get("/").await.text;
    assert!(!page.contains("/incidents") && !page.contains("banner"));
}

#[tokio::test]
async fn the_checklist_shrinks_after_the_first_target_and_ends_when_done_or_dismissed() {
    let alone = web::router(fake::handle(vec![fake::row(0, "roundsman itself")]));
    let page = get(&alone, "/").await.text;
    let steps = between(&page, "id=\"first-steps\"", "</section>");
    for text in [
        "checks itself",
        "/new-target",
        "/notifications",
        "/page",
        "/access",
        "/new-targets",
    ] {
        assert!(steps.contains(text) && !steps.contains("(done)"), "{text}");
    }

    let (handle, router) = user::node(|settings| settings.tokens.clear());
    let admin = User::sign_in(&router, fake::TOKEN).await;
    let done = async |user: &User| user.get("/").await.text.matches("(done)").count();
    assert_eq!(done(&admin).await, 1);
    let reply = admin.post("/hide-first-steps", &[]).await;
    let cookie = between(reply.header("set-cookie"), "", ";");
    let cookie = format!("{}; {cookie}", admin.cookie);
    assert_eq!(
        done(&User {
            cookie,
            ..admin.clone()
        })
        .await,
        0
    );

    fake::label(&handle, "shop-eu-0000", "status_page", "Shop");
    assert_eq!(done(&admin).await, 2);
    admin.assert_sees("/nodes", "Nobody is notified").await;
    let sinks = vec![Standing {
        name: "chat".into(),
        sender: None,
        failure: None,
        rejected: None,
        is_avoided: false,
    }];
    let quiet = Arc::default();
    handle.publish_alert_status(Arc::new(AlertStatus {
        quiet,
        sinks,
        ..AlertStatus::default()
    }));
    assert_eq!(done(&admin).await, 3);
    user::configure(&handle, |_| {});
    let page = admin.get("/").await.text;
    assert!(page.contains("Sign out") && !page.contains("First steps"));
    assert!(!page.contains("Nobody is notified"));
}

#[tokio::test]
async fn warnings_have_a_tile_a_filter_and_a_badge_and_precede_healthy_targets() {
    let (handle, router) = node(fake::populated(12));
    let [cert, flapping, slow] = ["cart-eu-0003", "db-eu-0005", "shop-us-0008"];
    let ends = Wall(handle.clock().wall().0 + 8 * 86_400_000 + 1_800_000);
    handle.set_warnings(
        cert.into(),
        [Warning::Expiry(health::Expiry::certificate(ends), 1, None)].into(),
    );
    let (took, limit) = (Duration::from_millis(640), Duration::from_millis(300));
    handle.set_warnings(slow.into(), [Warning::Slow(Wall(0), took, limit)].into());
    for _ in 0..3 {
        fake::change(&handle, flapping, State::Down, Reason::Refused);
        fake::change(&handle, flapping, State::Up, Reason::None);
    }
    let page = get(&router, "/").await.text;
    assert!(between(&page, "href=\"/?warning=true\"", "</a>").contains(">3<"));
    assert!(row(&page, cert).contains("certificate expires in 8d"));
    assert!(row(&page, slow).contains("slower than 300ms"));
    assert!(row(&page, flapping).contains("flapping"));
    assert_eq!(rows(&page)[3..6], [cert, flapping, slow]);
    assert_eq!(rows(&page).len(), 12);
    assert_eq!(found(&router, "warning=true").await, [cert, flapping, slow]);
    assert_eq!(found(&router, "warning=false").await.len(), 9);
    assert_eq!(search(&router, "state:warning us").await, [slow]);
}

#[tokio::test]
async fn a_row_shows_its_recent_checks_with_the_newest_on_the_right() {
    let page = get(&web::router(fake::populated(3)), "/").await.text;
    let down = row(&page, "login-eu-0001");
    assert!(down.contains("19 of 24 checks passed"), "{down}");
    assert!(down.contains(r#"class="failed" d="M114 9h30""#), "{down}");
    assert!(!row(&page, "search-eu-0002").contains("failed"));
}

#[tokio::test]
async fn a_large_fleet_suggests_labels_that_alternate_between_targets() {
    let page = get(&node(fake::populated(12_000)).1, "/").await.text;
    let terms = between(&page, "<datalist", "</datalist>");
    for term in ["team=pay", "team=infra", "kind:tcp", "kind:http"] {
        assert!(terms.contains(&format!("\"{term}\"")), "{term}");
    }
}

#[tokio::test]
async fn search_terms_are_combined_and_phrases_still_match() {
    let (handle, router) = node(fake::populated(16));
    fake::label(&handle, "cdn-us-0015", "note", "kind:odd \"one\" out");
    for (text, expected) in [
        ("DB eu", &["db-eu-0005"][..]),
        ("team=pay zone=us-2 kind:tcp", &["queue-us-0014"]),
        ("state:down kind:http", &["login-eu-0001"]),
        ("group:Mail state:up", &["mail-us-0012"]),
        ("group:\"\"", &["cdn-eu-0007"]),
        ("10.0.0.5: infra", &["db-eu-0005"]),
        ("\"after 2 s\"", &["queue-eu-0006"]),
        ("\"s after\"", &[]),
        ("s after", &["queue-eu-0006"]),
        ("kind:odd \"one\" out", &["cdn-us-0015"]),
        ("hunter2", &[]),
    ] {
        assert_eq!(search(&router, text).await, expected, "{text}");
    }
    fake::redefine(&handle, "db-eu-0005", |it| {
        it.probe = health::ProbeSpec::http_get("http://moved.example/");
    });
    assert_eq!(search(&router, "moved").await, ["db-eu-0005"]);

    let page = get(&router, "/").await.text;
    let terms = between(&page, "<datalist", "</datalist>");
    for term in ["team=infra", "kind:tcp", "group:web", "state:warning"] {
        assert!(terms.contains(&format!("\"{term}\"")), "{term}");
    }
}

#[tokio::test]
async fn every_order_holds_across_pages() {
    let (handle, router) = node(fake::populated(250));
    let view = handle.view_owned();
    let sorted = async |sort: &str| {
        let mut names = Vec::new();
        for page in 1..=3 {
            // A filter that admits every target turns the sections off.
            let path = format!("/?sort={sort}&page={page}&state=down,unknown,up,paused");
            names.extend(rows(&get(&router, &path).await.text));
        }
        Vec::from_iter(names.iter().filter_map(|name| view.get(name)))
    };
    let by_name = Vec::from_iter(view.rows(None));
    let sorted_by = |key: &dyn Fn(&health::Row) -> i64| {
        let mut rows = by_name.clone();
        rows.sort_by_key(|row| key(row));
        rows
    };
    let latency = |row: &health::Row, sign: i64| {
        let last = handle.statistics().last(row.slot);
        last.map_or(i64::MAX, |it| sign * it.latency.as_micros() as i64)
    };
    for (sort, expected) in [
        ("name", by_name.clone()),
        ("-name", by_name.iter().copied().rev().collect()),
        ("-state", sorted("state").await.into_iter().rev().collect()),
        ("since", sorted_by(&|row| -row.since().0)),
        ("-since", sorted_by(&|row| row.since().0)),
        ("latency", sorted_by(&|row| latency(row, 1))),
        ("-latency", sorted_by(&|row| latency(row, -1))),
    ] {
        assert!(sorted(sort).await == expected, "{sort}");
    }
    let page = get(&router, "/?sort=name&group=web").await.text;
    assert!(page.contains(r#"aria-sort="ascending"><a href="/?group=web&amp;sort=-name">"#));
    assert_eq!(get(&router, "/?sort=size").await.status, 400);
    assert_eq!(get(&router, "/?sort=since&q=zzz").await.status, 200);
}

#[tokio::test]
async fn a_deletion_is_confirmed_for_exactly_its_targets_and_reports_the_skipped_ones() {
    let (handle, router) = node(fake::populated(40));
    let count = || handle.view().len();
    let ada = User::sign_in(&router, "ada-token").await;
    let delete = async |confirmed: &str| {
        let all = [
            ("all", "on"),
            ("filter", "q=team%3Dpay"),
            ("confirmed", confirmed),
        ];
        ada.post("/selection/delete", &all).await.text
    };
    let digest = |page: &str| between(page, "name=\"confirmed\" value=\"", "\"").to_owned();
    let page = delete("").await;
    assert!(page.contains("Delete 4 targets?") && page.contains("shop-eu-0000"));
    fake::label(&handle, "db-eu-0005", "note", "team=pay");
    let page = delete(&digest(&page)).await;
    assert!(page.contains("have changed") && page.contains("Delete 5 targets?"));
    assert_eq!(count(), 40);
    let page = delete(&digest(&page)).await;
    assert!(page.contains("Deleted 5 targets"), "{page}");
    assert!(page.contains("Skipped 16 targets:</b> defined in the config file"));
    assert_eq!(count(), 35);
    let view = handle.view_owned();
    assert_eq!(
        view.rows(None)
            .filter(|it| it.source == Source::Api)
            .count(),
        3
    );
}

#[tokio::test]
async fn an_action_applies_to_the_ticked_targets_and_is_refused_beyond_its_limit() {
    let (handle, router) = node(fake::populated(1_001));
    let otto = User::sign_in(&router, "otto-token").await;
    let page = otto.get("/").await.text;
    assert!(page.contains("Select all 1001 matching") && !page.contains("/selection/delete"));
    for (fields, why) in [
        (&[("all", "on")][..], "limited to 1000"),
        (&[], "No target is selected"),
    ] {
        let reply = otto.post("/selection/acknowledge", fields).await;
        assert!(reply.status == 400 && reply.text.contains(why), "{why}");
    }
    assert!(handle.alert_status().quiet.silences.is_empty());

    let down = [("target:login-eu-0001", "on"), ("filter", "state=down")];
    let reply = otto.post("/selection/acknowledge", &down).await;
    let page = otto.get(reply.header("location")).await.text;
    assert!(page.contains("Acknowledged 1 target.") && !page.contains("class=\"up\"><td"));
    assert!(row(&page, "login-eu-0001").contains("acknowledged"));
    assert!(!row(&page, "queue-eu-0006").contains("acknowledged"));
    let more = [
        down[0],
        ("target:shop-eu-0000", "on"),
        ("target:gone", "on"),
    ];
    let page = otto.post("/selection/acknowledge", &more).await.text;
    let outcomes = [
        "Acknowledged 0",
        "already acknowledged",
        "not down",
        "no longer there",
    ];
    assert_text(&page, &outcomes, &[]);
}

#[tokio::test]
async fn a_standalone_node_explains_how_to_add_another() {
    let page = get(&web::router(fake::populated(3)), "/nodes").await.text;
    assert!(page.contains("runs alone and checks 3 targets") && page.contains("key_file"));
}

#[tokio::test]
async fn names_sort_without_regard_to_case_but_not_in_the_api() {
    let names = [(0, "b"), (2, "C"), (3, "a"), (5, "Ba"), (8, "z")];
    let (handle, router) = node(fake::handle(
        names.map(|(n, name)| fake::row(n, name)).into(),
    ));
    fake::redefine(&handle, "z", |it| it.title = Some("AA".into()));
    for path in ["/", "/?sort=name", "/?q=team"] {
        assert_eq!(
            rows(&get(&router, path).await.text),
            ["a", "z", "b", "Ba", "C"],
            "{path}"
        );
    }
    assert_eq!(
        get(&router, "/v1/targets").await.json()["items"][0]["name"],
        "Ba"
    );
}

#[tokio::test]
async fn a_failing_target_precedes_the_healthy_ones_and_an_unheard_heartbeat_is_waiting() {
    let (handle, router) = node(fake::populated(4));
    let result = health::CheckResult::Failed(Reason::Refused);
    let (now, wall) = (handle.clock().now(), handle.clock().wall());
    handle.statistics().record(
        base::Slot(0),
        now,
        wall,
        result,
        &health::Outcome::new(result),
    );
    for path in ["/", "/?q=eu"] {
        let page = get(&router, path).await.text;
        assert_eq!(rows(&page)[..2], ["login-eu-0001", "shop-eu-0000"]);
        assert_text(row(&page, "shop-eu-0000"), &[">failing<"], &[]);
    }
    crate::schema::call(&router, "PUT", "/v1/targets/job", r#"{"push": "1h"}"#).await;
    let page = get(&router, "/").await.text;
    assert!(between(row(&page, "job"), "state-cell", "</td>").contains("waiting"));
}

#[tokio::test]
async fn a_tile_is_shown_only_if_it_has_targets_or_is_selected() {
    let router = node(fake::populated(5)).1;
    for (path, expected) in [
        ("/", &["down", "no result", "up"][..]),
        (
            "/?state=paused&group=web",
            &["down", "no result", "up", "paused"],
        ),
    ] {
        let page = get(&router, path).await.text;
        let tiles = between(&page, "data-live=\"tiles\"", "</nav>").split("</svg>");
        assert_eq!(
            Vec::from_iter(tiles.skip(1).map(|it| between(it, "", "<"))),
            expected
        );
        let search = between(&page, "id=\"search\"", "</form>");
        assert!(!search.contains("<select"));
        assert_eq!(search.contains("name=\"group\" value=\"web\""), path != "/");
    }
}
