//! Pages and badges mention missing data only if it matters.

use axum::Router;
use base::Wall;
use health::Status;
use history::ledger::{Profile, Span};
use roundsman_web as web;

use crate::schema::{get, read};
use crate::{company, fake, uptime};

const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;

/// A node whose public target was checked for three days, except for `gap_ms` that ended about two hours ago.
fn node_with_a_gap(gap_ms: i64) -> Router {
    let mut row = fake::row(0, "shop");
    row.status = Status::new(Wall(0));
    let profile = Profile::of(fake::row(0, "shop").row());
    let handle = fake::handle(vec![row]);
    fake::label(&handle, "shop", "status_page", "Shop");
    uptime::record_history(&handle, -1);
    let now = handle.clock().wall().0;
    let end = now - 126 * 60_000;
    for (from, until) in [(now - 3 * DAY, end - gap_ms), (end, now + HOUR)] {
        uptime::record_past(
            &handle,
            company::records(profile.clone(), Span { from, until }, &[]),
        );
    }
    web::router(handle)
}

#[tokio::test]
async fn the_api_gives_the_share_and_pages_mention_it_only_if_it_is_low() {
    const BADGE: &str = "/v1/targets/shop/badge.svg?show=uptime&over";
    for (gap_ms, day, longer) in [(45_000, 99, 99), (DAY, 8, 66)] {
        let router = node_with_a_gap(gap_ms);
        let public = get(&router, "/status").await.text;
        assert!(public.contains("100 % uptime"), "{public}");
        assert_eq!(
            public.contains("(incomplete data)"),
            longer < 99,
            "{public}"
        );
        let mut pages = vec![("/".to_owned(), day)];
        for (over, share) in [("24h", day), ("30d", longer), ("365d", longer)] {
            let path = format!("/v1/targets/shop/uptime?over={over}&periods=true");
            let one = read(&router, &path).await;
            let list = read(&router, &format!("/v1/uptime?over={over}")).await;
            for it in [&one, &list["items"][0]] {
                assert_eq!(it["partial"], true);
                assert_eq!(
                    it["observed_percent"].as_f64().unwrap() as u8,
                    share,
                    "{it}"
                );
            }
            let periods = one["periods"].as_array().unwrap().iter();
            let up: u64 = periods.map(|it| it["up_ms"].as_u64().unwrap()).sum();
            assert_eq!(one["up_ms"], up);
            pages.extend([
                (format!("{BADGE}={over}"), share),
                ("/targets/shop".to_owned(), share),
            ]);
        }
        for (path, share) in pages {
            let text = get(&router, &path).await.text;
            assert!(
                text.contains("100 %") && !text.contains("(partial)"),
                "{text}"
            );
            match share {
                99 => assert!(!text.contains("% observed"), "{text}"),
                _ => assert!(
                    text.contains(&format!("100 % ({share} % observed)")),
                    "{text}"
                ),
            }
        }
    }
}

#[tokio::test]
async fn uptime_never_looks_complete_if_the_status_lists_an_outage_from_before_all_records() {
    let handle = fake::populated(2);
    uptime::record_history(&handle, 50);
    let router = web::router(handle);
    for (target, is_partial) in [("shop-eu-0000", false), ("login-eu-0001", true)] {
        let found = read(&router, &format!("/v1/targets/{target}/uptime?over=24h")).await;
        assert_eq!(found["partial"], is_partial, "{found}");
        assert_eq!(found["observed_percent"].is_null(), is_partial, "{found}");
        let badge = get(
            &router,
            &format!("/v1/targets/{target}/badge.svg?show=uptime"),
        )
        .await;
        assert_eq!(
            badge.text.contains("(partial)"),
            is_partial,
            "{}",
            badge.text
        );
    }
}
