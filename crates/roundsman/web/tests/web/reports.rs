//! Reports: the conversion of an older release's history against a timeline that is counted tick by tick,
//! spreadsheets, and limits.

use std::ops::Range;
use std::sync::Arc;

use base::Wall;
use history::ledger::{
    Caveat, Caveats, Figures, Month, Profile, Record, Span, Spans, Summary, Tally, Timelines,
};
use history::{Cell, TargetHistory, name_of};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use roundsman_web as web;
use serde_json::json;
use service::migrations::{Evidence, Plan, summaries};

use crate::fake;
use crate::schema::{assert_text, call, read, visit};
use crate::uptime::record_history;
use crate::user::between;

/// The unit of a timeline, which is the shortest period of the history.
const TICK: i64 = 300_000;
const DAY: i64 = 288;

/// What really happened to a target, in ticks since the Unix epoch.
#[derive(Clone, Debug)]
struct Timeline {
    born: i64,
    now: i64,
    range: Range<i64>,
    outages: Vec<Range<i64>>,
    windows: Vec<Range<i64>>,
    gap: Range<i64>,
    pause: Range<i64>,
    /// The number of old outages that the journal has lost.
    evicted: usize,
}

fn timelines() -> impl Strategy<Value = Timeline> {
    let age = select(vec![30, 2 * DAY, 12 * DAY, 130 * DAY]);
    (age, 6_000_000..6_003_000_i64).prop_flat_map(|(age, now)| {
        let tick = move || now - age..now;
        let span = move |most: i64| (tick(), 1..most).prop_map(|(at, length)| at..at + length);
        let born = prop_oneof![3 => Just(now - age), 1 => tick()];
        let gap = prop_oneof![2 => Just(0..0), 1 => span(age / 4)];
        let spans = (vec(span(age / 15), 0..25), vec(span(age / 10), 0..8));
        (born, span(age), spans, gap).prop_map(move |(born, range, (outages, windows), gap)| {
            Timeline {
                born,
                now,
                range,
                outages: runs(born..now, |at| contains(&outages, at)),
                windows,
                gap: gap.start.max(born)..gap.end.min(now),
                pause: 0..0,
                evicted: 0,
            }
        })
    })
}

fn contains(spans: &[Range<i64>], at: i64) -> bool {
    spans.iter().any(|span| span.contains(&at))
}

/// The longest runs of ticks for which `holds` is true.
fn runs(ticks: Range<i64>, holds: impl Fn(i64) -> bool) -> Vec<Range<i64>> {
    let ticks = Vec::from_iter(ticks.filter(|at| holds(*at)));
    let runs = ticks.chunk_by(|a, b| a + 1 == *b);
    runs.map(|run| run[0]..run[run.len() - 1] + 1).collect()
}

const fn millis(ticks: &Range<i64>) -> Span {
    Span {
        from: ticks.start * TICK,
        until: ticks.end * TICK,
    }
}

impl Timeline {
    /// What a node would have stored for a period.
    fn cell(&self, ticks: Range<i64>) -> Cell {
        let mut cell = Cell {
            is_partial: !self.gap.is_empty() && ticks.contains(&self.gap.end),
            ..Cell::default()
        };
        let alive = ticks.start.max(self.born)..ticks.end.min(self.now);
        for at in alive.filter(|at| !self.gap.contains(at) && !self.pause.contains(at)) {
            match (contains(&self.windows, at), contains(&self.outages, at)) {
                (true, is_down) => cell.has_exclusion |= is_down,
                (false, true) => cell.down_ms += TICK as u32,
                (false, false) => cell.up_ms += TICK as u32,
            }
        }
        cell
    }

    fn report(&self) -> Tally {
        self.report_with(&self.windows)
    }

    /// The report of a node that knows these windows.
    fn report_with(&self, windows: &[Range<i64>]) -> Tally {
        let now = Wall(self.now * TICK);
        let all = Span {
            from: 0,
            until: now.0,
        };
        let (plan, mut history) = (Plan::new(all, now), TargetHistory::new());
        assert!(plan.slices().len() <= 8, "peers refuse more slices");
        for (resolution, first, last) in plan.slices() {
            let kept = first.max(resolution.period_at(now) + 1 - resolution.count());
            for period in kept..=last {
                let ticks =
                    resolution.start(period).0 / TICK..resolution.start(period + 1).0 / TICK;
                history.insert((resolution, period), self.cell(ticks));
            }
        }
        if !self.gap.is_empty() && self.gap.end == self.now {
            // A replica that does not respond leaves the last period of each slice in doubt.
            for (resolution, _, last) in plan.slices() {
                let cell = history.entry((resolution, last)).or_default();
                cell.is_partial = true;
                cell.is_uncertain = true;
            }
        }
        let incidents = Vec::from_iter(self.outages.iter().skip(self.evicted).map(millis));
        let evidence = Evidence {
            history: &history,
            older: all,
            incidents: &incidents,
            maintenance: &Spans::from_iter(windows.iter().map(millis)),
            checked_at: Some(Wall(self.born * TICK)),
            lag_ms: 0,
        };
        let (summaries, mut timelines) = (summaries(&plan, &evidence, now), Timelines::default());
        let profile = Arc::new(Profile::of(fake::row(1, "a").row()));
        timelines.add(Record::Assume(Wall(summaries[0].0.from), profile));
        for (span, summary) in summaries {
            timelines.add(Record::Summary(name_of("a"), span, Box::new(summary)));
        }
        let course = timelines.finish(now).next().expect("the target");
        course.account(millis(&self.range), |_| Some(())).total
    }

    /// The ticks of the range at which the target existed.
    fn ticks(&self) -> Range<i64> {
        self.range.start.max(self.born)..self.range.end.min(self.now)
    }

    fn truth(&self, with_maintenance: bool) -> Figures {
        let counts = |at: &i64| with_maintenance || !contains(&self.windows, *at);
        let ticks = Vec::from_iter(self.ticks().filter(counts));
        let down = Vec::from_iter(ticks.iter().filter(|at| contains(&self.outages, **at)));
        let outages = self.outages.iter();
        let incidents = outages.filter(|outage| down.iter().any(|at| outage.contains(*at)));
        Figures {
            observed: ticks.len() as i64 * TICK,
            down: down.len() as i64 * TICK,
            incidents: incidents.count() as u64,
        }
    }
}

#[test]
fn an_incident_adds_no_downtime_while_nothing_checks_its_target() {
    let now = 6_000_000 / DAY * DAY;
    // The periods are hours, days and weeks.
    for age in [5, 40, 200].map(|days| days * DAY) {
        let (failed, length) = (now - age + 7, age / 2);
        // The window covers the start of the outage, all of it, or a time in which the node is off.
        for window in [-2..2, -2..length, DAY..DAY + 9] {
            let timeline = Timeline {
                born: now - 300 * DAY,
                now,
                range: now - age - 7 * DAY..now,
                outages: Vec::from_iter(Some(failed..failed + length)),
                windows: Vec::from_iter(Some(failed + window.start..failed + window.end)),
                gap: failed + 3..failed + length,
                pause: 0..0,
                evicted: 0,
            };
            let report = timeline.report();
            assert!(report.with.down <= 3 * TICK, "{timeline:?}: {report:?}");
            assert!(report.caveats.contains(Caveat::Unchecked));
        }
    }
}

#[test]
fn a_month_without_checks_gains_no_uptime_from_the_weeks_at_its_ends() {
    for shift in 0..7 {
        let from = (6_000_000 / DAY + shift) * DAY;
        let timeline = Timeline {
            born: from - 60 * DAY,
            now: from + 150 * DAY,
            range: from..from + 30 * DAY,
            outages: Vec::new(),
            windows: Vec::new(),
            gap: 0..0,
            pause: from - DAY..from + 31 * DAY,
            evicted: 0,
        };
        assert_eq!(timeline.report().without.observed, 0);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, max_shrink_iters: 200, ..ProptestConfig::default() })]

    #[test]
    fn a_report_of_any_range_equals_the_timeline(timeline in timelines()) {
        let timeline = Timeline { gap: 0..0, ..timeline };
        let mut caveats = Caveats::default();
        caveats.mark(Caveat::BeforeFirstCheck, timeline.range.start < timeline.born);
        let truth = Tally {
            targets: 1,
            without: timeline.truth(false),
            with: timeline.truth(true),
            unobserved: 0,
            caveats,
        };
        prop_assert_eq!(timeline.report(), truth);
    }

    #[test]
    fn a_report_is_marked_for_a_gap_in_its_range_and_not_for_a_distant_one(timeline in timelines()) {
        let is_marked = timeline.report().caveats.contains(Caveat::Unchecked);
        let (gap, range) = (&timeline.gap, &timeline.range);
        let mut ticks = timeline.ticks();
        if ticks.any(|at| gap.contains(&at) && !contains(&timeline.windows, at)) {
            prop_assert!(is_marked);
        } else if gap.end < range.start - 7 * DAY || gap.start > range.end + 7 * DAY {
            prop_assert!(!is_marked);
        }
    }

    #[test]
    fn a_report_without_old_incidents_is_right_or_marked(timeline in timelines(), evicted in 1..9_usize) {
        let timeline = Timeline { gap: 0..0, windows: Vec::new(), evicted, ..timeline };
        let (report, truth) = (timeline.report(), timeline.truth(false));
        prop_assert!(report.without == truth || report.caveats.contains(Caveat::MissingIncidents));
        let is_estimated = report.caveats.contains(Caveat::Estimated);
        prop_assert!(report.without.down == truth.down || is_estimated);
    }

    #[test]
    fn a_report_keeps_the_outages_of_a_deleted_window(timeline in timelines()) {
        let mut timeline = Timeline { gap: 0..0, ..timeline };
        timeline.range = timeline.born - 7 * DAY..timeline.now + 1;
        let (report, truth) = (timeline.report_with(&[]), timeline.truth(true));
        prop_assert_eq!(report.with.down, truth.down);
        prop_assert_eq!(report.without.down, timeline.truth(false).down);
        let is_marked = report.caveats.contains(Caveat::MissingWindow);
        let was_excused = truth.down > report.without.down;
        prop_assert_eq!(is_marked, was_excused);
    }
}

#[test]
fn maintenance_during_a_pause_is_not_uptime() {
    let now = 21_000 * DAY;
    // The history has hours for the first range, and days for the second.
    for range in [now - 3 * DAY..now - DAY, now - 50 * DAY..now - 20 * DAY] {
        let timeline = Timeline {
            born: now - 70 * DAY,
            now,
            range,
            outages: Vec::new(),
            windows: Vec::from_iter((1..60).map(|n| now - n * DAY + 36..now - n * DAY + 60)),
            gap: 0..0,
            pause: now - 60 * DAY..now,
            evicted: 0,
        };
        assert_eq!(timeline.report().with, Figures::default());
    }
}

/// Runs the calling test again in the middle of a month, and returns true in that run. `record_history`
/// backdates results, which no node does, and the ledger files them under the present month.
fn enter_mid_month() -> bool {
    const INSIDE: &str = "ROUNDSMAN_TEST_MID_MONTH";
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    let Some(faketime) = testkit::program("ROUNDSMAN_TEST_FAKETIME", "faketime") else {
        return false;
    };
    let output = std::process::Command::new(faketime)
        .args(["-m", "--exclude-monotonic", "2026-06-15 12:00"])
        .arg(std::env::current_exe().expect("a path"))
        .args([
            "--exact",
            std::thread::current().name().expect("the test's name"),
        ])
        .env(INSIDE, "1")
        .output()
        .expect("faketime starts");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains(" 1 passed;"), "{report}");
    false
}

#[tokio::test]
async fn a_report_of_a_fully_checked_day_is_complete_in_a_half_hour_zone() {
    if !enter_mid_month() {
        return;
    }
    let handle = fake::populated(3);
    record_history(&handle, 4 * 24 * 60);
    let now = jiff::Timestamp::from_millisecond(handle.clock().wall().0 - 2 * DAY * TICK).unwrap();
    let date = now.in_tz("Asia/Kolkata").unwrap().date();
    let router = web::router(handle);
    let path = format!("/v1/report?from={date}&to={date}&time_zone=Asia/Kolkata&objective=99.9");
    let mut report = json!(null);
    // The history thread may still be recording.
    for _ in 0..60 {
        report = read(&router, &format!("{path}&by=label:team")).await;
        if report["silent"] == json!([]) {
            break;
        }
    }
    let figures = json!({
        "uptime_percent": 100.0, "observed_ms": 2 * 86_400_000, "down_ms": 0, "incidents": 0,
        "allowed_down_ms": 2 * 86_400, "objective_met": true,
    });
    let row = json!({
        "name": "pay", "title": null, "targets": 2, "observed_percent": 100.0,
        "without_maintenance": figures, "with_maintenance": figures,
        "incomplete": false, "incomplete_reasons": [], "first_check_at": null, "measured": null,
    });
    assert_eq!(report["rows"][1], row, "{report}");
    assert_eq!(report["total"]["targets"], 3);
    let csv = call(&router, "GET", &format!("{path}&format=csv"), "").await;
    let total = "3,99.9,100,259200,0,0,259.2,met,100,259200,0,0,259.2,met,,100,,100,0\r\n";
    assert!(csv.text.ends_with(total), "{}", csv.text);
}

#[tokio::test]
async fn text_in_a_report_never_becomes_a_formula() {
    let cases = [
        ("=1+1", "'=1+1"),
        ("+1", "'+1"),
        ("-1", "'-1"),
        ("@SUM(1)", "'@SUM(1)"),
        ("\tx", "'\tx"),
        ("\rx", "'\rx"),
        (" \u{3000}=1", "' \u{3000}=1"),
        ("＝1", "'＝1"),
        ("＠x", "'＠x"),
        ("a;=1", "a;'=1"),
        ("läden, \"☕\" -1", "läden, \"☕\" -1"),
    ];
    let rows = (0..).zip(cases).map(|(n, (name, _))| fake::row(n, name));
    let handle = fake::handle(rows.collect());
    record_history(&handle, 10);
    let router = web::router(handle);
    let names = async |format: &str, column: usize| {
        let path = format!("/v1/report?from=2020-01-01&format={format}");
        let reply = call(&router, "GET", &path, "").await;
        let text = reply.text.strip_prefix('\u{feff}').expect("Excel needs it");
        let records = csv::Reader::from_reader(text.as_bytes()).into_records();
        Vec::from_iter(records.map(|it| it.expect("CSV")[column].to_owned()))
    };
    let found = names("csv", 1).await;
    for (_, cell) in cases {
        assert!(found.iter().any(|it| it == cell), "{cell:?} in {found:?}");
    }
    assert!(
        names("incidents-csv", 0)
            .await
            .contains(&"'=1+1".to_owned())
    );
}

#[tokio::test]
async fn a_report_that_is_too_large_or_invalid_is_refused() {
    let rows = (0..10_001).map(|n| fake::row(n, &format!("t{n}")));
    let router = web::router(fake::handle(rows.collect()));
    for (query, status, error) in [
        ("from=2020-01-01", 400, "at most 10,000 rows"),
        ("target=nobody", 404, "no target 'nobody'"),
        ("month=2026-13", 400, "'month' must be"),
        ("month=9000-01", 400, "in the future"),
        (
            "month=2020-01&to=2020-01-05&from=2020-01-01",
            400,
            "conflicts",
        ),
        ("from=2020-01-05&to=2020-01-04", 400, "is before"),
        ("from=2020-01-05T10:00", 400, "'from' must be"),
        ("to=2020-01-05", 400, "requires 'from'"),
        ("time_zone=Mars", 400, "'time_zone' must be"),
        ("by=label:", 400, "'by' must be"),
        ("objective=100.1", 400, "'objective' must be"),
        ("objective=9.99999", 400, "'objective' must be"),
        ("format=xls", 400, "'format' must be"),
    ] {
        let reply = call(&router, "GET", &format!("/v1/report?{query}"), "").await;
        assert_eq!(reply.status, status, "{query}: {}", reply.text);
        assert!(reply.text.contains(error), "{query}: {}", reply.text);
    }
    // This node has no history, which must not look like a perfect month.
    let report = read(
        &router,
        "/v1/report?from=2020-01-01&label=team%3Dpay&by=group&objective=1",
    )
    .await;
    let (total, figures) = (&report["total"], &report["total"]["without_maintenance"]);
    assert!(total["targets"] == 5_001 && total["incomplete"] == true);
    assert!(figures["uptime_percent"].is_null() && figures["objective_met"].is_null());
}

#[tokio::test]
async fn a_report_counts_all_incidents_and_lists_only_the_longest() {
    let handle = fake::handle((0..1_005).map(|n| fake::row(n, &format!("t{n}"))).collect());
    record_history(&handle, -1);
    let until = handle.clock().wall().0;
    let outage = |n: i64| {
        let length = (n + 1) * 1_000;
        let summary = Summary {
            millis: [0, 0, 0, length],
            outages: 1,
            unplanned: 1,
            begins_down: true,
            ends_down: true,
            ..Summary::default()
        };
        let span = Span {
            from: until - length,
            until,
        };
        Record::Summary(name_of(&format!("t{n}")), span, Box::new(summary))
    };
    let records = [(
        Month::of(Wall(until)),
        Vec::from_iter((0..1_005).map(outage)),
    )];
    handle
        .history()
        .with_ledger(|it| it.add_converted(records.into()))
        .unwrap();
    let router = web::router(handle);
    let report = read(&router, "/v1/report?from=2020-01-01&by=group").await;
    assert_eq!(report["total"]["with_maintenance"]["incidents"], 1_005);
    assert_eq!(report["incidents_omitted"], 5);
    let listed = report["incidents"].as_array().unwrap();
    assert!(listed.len() == 1_000 && listed[0]["target"] == "t1004");
    assert_eq!(listed[999]["target"], "t5");
    let path = "/v1/report?from=2020-01-01&format=incidents-csv";
    let csv = call(&router, "GET", path, "").await.text;
    assert!(csv.ends_with("not listed: 5.,,,\r\n"));
}

#[tokio::test]
async fn the_form_shows_period_and_search_and_the_search_selects_the_rows() {
    let rows = [(0, "Shop"), (2, "api"), (3, "blog")].map(|(n, name)| fake::row(n, name));
    let handle = fake::handle(rows.into());
    fake::redefine(&handle, "blog", |it| it.title = Some("Workshop".into()));
    record_history(&handle, 10);
    let router = web::router(handle);
    let page = visit(&router, "/reports").await.text;
    let open = between(
        &page,
        "<form class=\"report\"",
        "<details class=\"folded\">",
    );
    assert_text(
        open,
        &["name=\"month\"", "name=\"q\""],
        &["objective", "time_zone"],
    );
    for (search, expected) in [
        ("", &["api", "Shop", "Workshop"][..]),
        ("SHOP", &["Shop", "Workshop"]),
        ("shop+team%3Dpay", &["Shop"]),
    ] {
        let page = visit(&router, &format!("/reports?from=2020-01-01&q={search}"))
            .await
            .text;
        let rows = between(&page, "<tbody>", "</tbody>")
            .split("scope=\"row\">")
            .skip(1);
        assert_eq!(
            Vec::from_iter(rows.map(|it| between(it, "", "<"))),
            expected
        );
    }
    call(&router, "GET", "/v1/report?q=state:down", "")
        .await
        .assert_is(400, "cannot search by");
}
