//! The page as text: complete without a script, and nothing that the policy forbids.

use axum::Router;
use axum::http::StatusCode;
use health::{Reason, State};
use roundsman_web as web;

use crate::fake;
use crate::schema::get;

async fn html(router: &Router, place: &str) -> String {
    let reply = get(router, place).await;
    assert_eq!(reply.status, StatusCode::OK, "{place}");
    reply.text
}

#[tokio::test]
async fn nothing_on_the_page_needs_what_the_policy_forbids() {
    let router = web::router(fake::populated(300));
    for place in [
        "/",
        "/?state=down",
        "/targets/login-eu-0001",
        "/targets/nobody",
        "/?stat=up",
    ] {
        let reply = get(&router, place).await;
        let policy = reply.header("content-security-policy");
        assert!(policy.contains("default-src 'none'") && policy.contains("frame-ancestors 'none'"));
        for forbidden in [" style=", "<style", " onclick=", "javascript:"] {
            assert!(!reply.text.contains(forbidden), "{place} has {forbidden}");
        }
        assert!(!reply.text.contains("<script>"), "{place}");
    }
}

#[tokio::test]
async fn assets_are_named_by_their_content_and_kept() {
    let router = web::router(fake::populated(1));
    let page = html(&router, "/").await;
    for extension in [".css", ".js", ".svg"] {
        let end = page.find(&format!("{extension}\"")).unwrap() + extension.len();
        let start = page[..end].rfind('"').unwrap() + 1;
        let reply = get(&router, &page[start..end]).await;
        assert_eq!(reply.status, StatusCode::OK, "{}", &page[start..end]);
        assert!(reply.header("cache-control").contains("immutable"));
    }
    assert_eq!(
        get(&router, "/static/app-0.js").await.status,
        StatusCode::NOT_FOUND
    );
}

#[tokio::test]
async fn the_worst_come_first() {
    let page = html(&web::router(fake::populated(40)), "/").await;
    let body = &page[page.find("<tbody>").unwrap()..];
    let rank = |class: &str| match class {
        "down" => 0,
        "unknown" => 1,
        // A paused target is in the section of its group, among those that are up.
        _ => 2,
    };
    let ranks: Vec<u8> = body
        .split("<tr data-key")
        .skip(1)
        .map(|row| {
            let class = &row[row.find("class=\"").unwrap() + 7..];
            rank(&class[..class.find('"').unwrap()])
        })
        .collect();
    assert_eq!(ranks.len(), 40);
    assert!(ranks.is_sorted(), "{ranks:?}");
    assert!(page.contains("<title>(2 down) roundsman</title>"));
}

#[tokio::test]
async fn search_and_paging_work_by_links_alone() {
    let router = web::router(fake::populated(250));
    let all = html(&router, "/").await;
    assert!(all.contains("1–100 of 250") && all.contains("href=\"/?page=2\""));
    assert!(html(&router, "/?page=3").await.contains("201–250 of 250"));
    assert!(html(&router, "/?page=99").await.contains("201–250 of 250"));
    assert!(
        html(&router, "/?q=nothing-like-this")
            .await
            .contains("Nothing matches")
    );
}

/// The names in the table on all pages of a filter.
async fn listed(router: &Router, filter: &str) -> Vec<String> {
    let (mut names, mut page) = (Vec::new(), 1);
    loop {
        let text = html(router, &format!("/?page={page}&{filter}")).await;
        let rows = text.split("<tr data-key=\"").skip(1);
        names.extend(rows.filter_map(|row| Some(row.split_once('"')?.0.to_owned())));
        if !text.contains("rel=\"next\"") {
            return names;
        }
        page += 1;
    }
}

#[tokio::test]
async fn the_pages_of_a_filter_list_the_same_targets_as_the_api_also_after_changes() {
    let handle = fake::populated(320);
    let router = web::router(handle.clone());
    for (name, to) in [("shop-eu-0000", State::Down), ("login-eu-0001", State::Up)] {
        fake::change(&handle, name, to, Reason::None);
        for filter in [
            "state=down,unknown,up,paused",
            "state=down,paused",
            "state=unknown",
            "state=up",
            "stale=true",
            "stale=false&group=web",
            "state=unknown&label=team%3Dinfra",
        ] {
            let text = html(&router, &format!("/v1/targets?limit=1000&{filter}")).await;
            let list: serde_json::Value = serde_json::from_str(&text).unwrap();
            let mut items = list["items"].as_array().unwrap().clone();
            assert!(!items.is_empty(), "{filter}");
            let view = handle.view_owned();
            items.sort_by_key(|item| {
                let stored = view.get(item["name"].as_str().unwrap()).unwrap().state();
                let rank = State::ALL.iter().position(|state| *state == stored);
                (rank, item["state"] == "up")
            });
            let names = Vec::from_iter(items.iter().map(|item| item["name"].as_str().unwrap()));
            assert_eq!(listed(&router, filter).await, names, "{filter}");
        }
    }
}

#[tokio::test]
async fn an_empty_node_shows_first_steps() {
    let page = html(&web::router(fake::handle(Vec::new())), "/").await;
    assert!(page.contains("No targets yet") && page.contains("Add a target"));
}

#[tokio::test]
async fn five_thousand_targets_stay_below_a_megabyte_and_a_wall_that_is_known_is_not_sent_again() {
    let router = web::router(fake::populated(5_000));
    let page = html(&router, "/").await;
    assert!(page.len() < 1 << 20, "{}", page.len());
    let at = page.find("data-version=\"").unwrap() + 14;
    let version = &page[at..at + 16];
    let fragment = html(&router, &format!("/?fragment=1&wall={version}")).await;
    assert!(fragment.len() < 130_000, "{}", fragment.len());
    assert!(fragment.contains("data-same"));
}

#[tokio::test]
async fn error_pages_use_the_same_layout() {
    let router = web::router(fake::populated(3));
    let page = get(&router, "/targets/nobody").await;
    assert_eq!(page.status, StatusCode::NOT_FOUND);
    assert!(
        page.text.contains("There is no target “nobody”") && page.text.contains("class=\"bar\"")
    );
}
