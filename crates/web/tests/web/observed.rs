//! Pages and badges mention missing data only if it matters.

use std::path::Path;
use std::sync::{Arc, Weak};

use agent::handle::NodeHandle;
use agent::storage::history::{Coverage, name_of, slice};
use axum::Router;
use base::{Duration, Wall};
use health::history::{Cell, Export, Ring, TargetHistory, mark_partial, reconcile};
use health::{Reason, State, Status};
use roundsman_web as web;

use crate::fake;
use crate::schema::{get, read};

const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;

/// The history of a target that was up from `born` to `now`, except that it went unchecked in `gap`.
fn history(born: i64, gap: std::ops::Range<i64>, now: Wall) -> TargetHistory {
    let mut history = TargetHistory::new();
    for ring in Ring::ALL {
        let last = ring.period_at(now);
        for period in last + 1 - ring.count()..=last {
            let (start, end) = (ring.start(period).0, ring.start(period + 1).0);
            let overlap = |from: i64, until: i64| (until.min(end) - from.max(start)).max(0);
            let cell = Cell {
                up_ms: (overlap(born, now.0) - overlap(gap.start, gap.end)) as u32,
                is_partial: (start..end).contains(&gap.end),
                ..Cell::default()
            };
            history.insert((ring, period), cell);
        }
    }
    history
}

fn remark(history: &TargetHistory, days: u64, now: Wall) -> String {
    let window = slice(Duration::from_hours(24 * days), now);
    let coverage = Coverage::of(None, history, window, now);
    assert!(coverage.is_partial);
    coverage.marked(String::new())
}

#[test]
fn an_earlier_pause_does_not_make_a_reboot_worth_mentioning() {
    let now = Wall(1_760_000_123_456);
    let mut history = history(now.0 - 500 * DAY, now.0 - HOUR - 45_000..now.0 - HOUR, now);
    let paused = now.0 - 25 * DAY..now.0 - 16 * DAY;
    history.retain(|(ring, period), _| !paused.contains(&ring.start(*period).0));
    assert_eq!([30, 365].map(|days| remark(&history, days, now)), ["", ""]);
}

#[test]
fn a_reboot_is_not_mentioned_and_a_long_gap_is_at_any_age_and_time_of_the_week() {
    for now in (0..40).map(|it| Wall(1_760_000_123_456 + it * 4 * HOUR + it * 77_000)) {
        let end = now.0 - HOUR;
        for age in [1, 3, 10, 100, 500].map(|days| days * DAY) {
            let rebooted = history(now.0 - age, end - 45_000..end, now);
            for days in [1, 30, 365] {
                assert_eq!(remark(&rebooted, days, now), "", "{age} ms, {days} d");
            }
        }
        let young = history(now.0 - 3 * DAY, end - DAY..end, now);
        for days in [30, 365] {
            assert_eq!(remark(&young, days, now), " (66 % observed)");
        }
        assert_eq!(remark(&young, 1, now), " (4 % observed)");
    }
}

#[test]
fn a_result_that_may_lack_recorded_data_or_an_outage_never_looks_complete() {
    let now = Wall(1_760_000_123_456);
    let (window, down) = (slice(Duration::from_hours(24 * 30), now), now.0 - 2 * HOUR);
    let whole = history(0, down + 60_000..down + 105_000, now);
    let mut silent = whole.clone();
    mark_partial(&mut silent, &[window]);
    assert_eq!(remark(&silent, 30, now), " (partial)");

    for (recorded, length, expected) in [
        (0, 10_000, " (partial)"),
        (60_000, HOUR, " (partial)"),
        (75_000, 120_000, ""),
    ] {
        let status = Status::new(Wall(0))
            .changed(State::Down, Wall(down), Reason::Refused, None, 1)
            .changed(State::Up, Wall(down + length), Reason::None, None, 2);
        let mut history = whole.clone();
        let day = (Ring::Days, Ring::Days.period_at(Wall(down)));
        history.get_mut(&day).unwrap().down_ms = recorded;
        reconcile(
            &mut history,
            window,
            (&status.recent, Duration::from_secs(9)),
            now,
        );
        assert_eq!(remark(&history, 30, now), expected);
    }
}

/// A node whose public target was checked for three days, except for `gap_ms` that ended about two hours ago.
/// Its status does not tell its age.
fn node_with_a_gap(directory: &Path, gap_ms: i64) -> Router {
    let mut row = fake::row(0, "shop");
    row.status = Status::new(Wall(0));
    let handle = fake::handle(vec![row]);
    fake::label(&handle, "shop", "status_page", "Shop");
    let now = handle.clock.wall();
    let end = now.0 - 126 * 60_000;
    let periods = history(now.0 - 3 * DAY, end - gap_ms..end, now);
    let mut export = Export::START;
    let (at, blocks) = export.append([(name_of("shop"), periods)].into_iter());
    let file = [vec![0; at as usize], blocks].concat();
    std::fs::write(directory.join("history"), file).expect("a history file");
    let around: Weak<NodeHandle> = Arc::downgrade(&handle);
    let (history, post) = (&handle.history, Box::new(|_, _| {}));
    let started = history.start((directory, true), handle.clock, around, (1, post));
    started.expect("a thread");
    web::router(handle)
}

#[tokio::test]
async fn the_api_gives_the_share_and_pages_mention_it_only_if_it_is_low() {
    const BADGE: &str = "/v1/targets/shop/badge.svg?show=uptime&over";
    for (gap_ms, day, longer) in [(45_000, 99, 99), (DAY, 8, 66)] {
        let directory = tempfile::tempdir().unwrap();
        let router = node_with_a_gap(directory.path(), gap_ms);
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
