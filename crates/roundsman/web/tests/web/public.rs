//! The public page: which targets it shows, in which state, and at what cost.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent::handle::NodeHandle;
use base::Slot;
use health::{CheckResult, Definition, OpenRow, Outcome, State};
use roundsman_web as web;

use crate::fake;
use crate::schema::{assert_text, get};

/// Targets `t0`, `t1`, … with these values of `status_page` and these states.
pub(crate) fn handle<'a>(targets: impl IntoIterator<Item = (&'a str, State)>) -> Arc<NodeHandle> {
    let rows = (0..).zip(targets).map(|(n, (label, state))| {
        let mut row = fake::row(0, &format!("t{n}"));
        row.status.state = state;
        let definition = Definition {
            labels: [("status_page".into(), label.into())].into(),
            ..Definition::clone(&row.definition)
        };
        OpenRow::new(
            Slot(n),
            definition.into(),
            (row.source, false),
            row.status,
            None,
        )
    });
    let handle = fake::handle(rows.collect());
    for row in handle.view().rows(None) {
        let (result, clock) = (CheckResult::Passed, handle.clock());
        let outcome = Outcome::new(result);
        handle
            .statistics()
            .record(row.slot, clock.now(), clock.wall(), result, &outcome);
    }
    handle
}

/// The words of the page, without markup.
pub(crate) async fn text(handle: &Arc<NodeHandle>) -> String {
    let page = get(&web::router(Arc::clone(handle)), "/status").await.text;
    let texts = page.split('<').filter_map(|part| part.split_once('>'));
    let words = texts.flat_map(|(_, text)| text.split_whitespace());
    words.collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn no_spelling_of_false_is_published() {
    let spellings = "false|False|FALSE| No |n|OFF|0|0.0|| |null|Null|~|None|\"false\"|<no value>|\
        false,|$false|N/A|0x0";
    let page = text(&handle(
        spellings.split('|').map(|label| (label, State::Up)),
    ))
    .await;
    assert!(page.contains("No services are listed"), "{page}");
    let page = text(&handle([("True", State::Up), ("Office", State::Up)])).await;
    assert_text(&page, &["t0 Operational", "Office Operational"], &[]);
}

#[tokio::test]
async fn a_stale_target_is_not_shown_or_counted_as_up_anywhere() {
    let handle = handle([("Shop", State::Up), ("Shop", State::Up)]);
    // The status is from before a restart, and there has been no check since.
    handle.statistics().clear(Slot(1));
    let page = text(&handle).await;
    assert_text(&page, &["Shop No data"], &["All systems operational"]);
    let router = web::router(handle);
    for (path, part) in [
        ("/v1/targets/t1/badge.svg", "Shop: unknown"),
        ("/v1/targets/t1", r#""state":"unknown""#),
        ("/v1/targets/t1", r#""reason":"unchecked""#),
        ("/v1/targets/t1", r#""stale":true"#),
        ("/v1/targets/t1/explain", "unknown: no recent result"),
        ("/metrics", r#"roundsman_targets{state="up"} 1"#),
        ("/metrics", r#"target="t1",group="web",state="unknown""#),
        ("/", r#"data-key="t1" class="unknown""#),
        ("/targets/t1", r#"class="why unknown""#),
    ] {
        let response = get(&router, path).await.text;
        assert!(response.contains(part), "{path} lacks {part}: {response}");
    }
    for (state, name) in [("up", "t0"), ("unknown", "t1")] {
        let list = get(&router, &format!("/v1/targets?state={state}"))
            .await
            .json();
        assert!(
            list["items"][0]["name"] == name && list["items"][1].is_null(),
            "{list}"
        );
        let summary = get(&router, "/v1/summary").await.json();
        assert_eq!(summary["counts"][state], 1);
        assert_eq!(summary["groups"][0]["counts"][state], 1);
    }
}

#[tokio::test]
async fn targets_with_one_public_name_are_one_service_with_the_worst_state_and_history() {
    let handle = handle([State::Down, State::Down, State::Up].map(|state| ("Shop", state)));
    crate::uptime::record_history(&handle, 50);
    let page = text(&handle).await;
    assert_eq!(page.matches("days ago").count(), 1, "{page}");
    assert_text(
        &page,
        &["Partial outage Affects Shop", "Shop Partial outage"],
        &[],
    );
    assert!(!page.contains("100 %"), "{page}");
}

#[tokio::test]
async fn every_public_target_is_listed_and_missing_history_is_marked() {
    let states = (0..2_500).map(|n| if n == 999 { State::Down } else { State::Up });
    let page = text(&handle(states.map(|state| ("true", state)))).await;
    assert!(page.contains("Affects t999 ") && page.contains("t999 Outage"));
    assert!(page.matches("incomplete data").count() >= 2_500);
}

#[tokio::test]
async fn concurrent_visitors_share_one_rendering() {
    let handle = handle([("true", State::Up); 200]);
    crate::uptime::record_history(&handle, 5);
    let router = web::router(handle);
    let mut visitors = tokio::task::JoinSet::new();
    for n in 0..100 {
        let router = router.clone();
        visitors.spawn(async move { get(&router, &format!("/status?from={n}")).await.text });
    }
    // Each rendering carries its time in milliseconds. The cache may expire on a stalled machine.
    let renderings: BTreeSet<String> = visitors.join_all().await.into_iter().collect();
    assert!(renderings.len() <= 5, "{}", renderings.len());
}
