//! A target's page shows when it was slow, and why.

use std::sync::Arc;

use agent::handle::NodeHandle;
use axum::Router;
use base::{Duration, Slot, Wall};
use health::{CheckResult, Outcome, Phase, Phases, State};
use history::{Note, Seen};
use net::text::rfc3339;
use serde_json::{Value, json};

use super::{chart, record};
use crate::browser::{browser, serve};
use crate::fake;
use crate::schema::{assert_text, get};
use crate::uptime::{record_a_year, record_history};
use crate::user::between;

const PAGE: &str = "/targets/blog";
const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;

/// A time in which each check spent `millis` in one phase, and 100 ms on the transfer.
struct Spell {
    from: Wall,
    minutes: i64,
    phase: Phase,
    millis: u64,
}

impl Spell {
    fn covers(&self, at: Wall) -> bool {
        (self.from.0..self.from.0 + self.minutes * MINUTE).contains(&at.0)
    }
}

/// A node whose only target takes 30 ms, except during slow spells.
struct Blog {
    handle: Arc<NodeHandle>,
    router: Router,
    /// The start of the current minute.
    now: i64,
}

impl Blog {
    fn new() -> Self {
        let handle = fake::handle(vec![fake::row(0, "blog")]);
        record_history(&handle, -1);
        Self {
            router: roundsman_web::router(Arc::clone(&handle)),
            now: handle.clock().wall().0 / MINUTE * MINUTE,
            handle,
        }
    }

    /// Fourteen minutes past the full hour that began `hours` before the current one.
    fn hours_ago(&self, hours: i64) -> Wall {
        Wall((self.now / HOUR - hours) * HOUR + 14 * MINUTE)
    }

    /// Records a check per minute for the last `minutes`.
    fn record(&self, minutes: i64, spells: &[Spell]) {
        let mut notes = Vec::new();
        for ago in (0..=minutes).rev() {
            let at = Wall(self.now - ago * MINUTE);
            let mut phases = Phases([0, 10_000, 0, 20_000, 0]);
            if let Some(spell) = spells.iter().find(|spell| spell.covers(at)) {
                phases = Phases([0, 0, 0, 0, 100_000]);
                phases.0[spell.phase as usize] = spell.millis * 1_000;
            }

            let seen = Seen {
                at,
                state: State::Up,
                passed: Some(phases.total()),
                phases,
                counts: true,
                is_excused: false,
            };
            notes.push(Note::Seen(Slot(0), seen));
        }
        assert!(self.handle.history().note(notes).is_ok());
    }

    /// Two days with a slow server 14 hours ago, and one slower name resolution 3 hours ago.
    fn with_a_slow_night() -> Self {
        let blog = Self::new();
        let night = Spell {
            from: blog.hours_ago(14),
            minutes: 5,
            phase: Phase::Processing,
            millis: 2_900,
        };
        let outlier = Spell {
            from: blog.hours_ago(3),
            minutes: 1,
            phase: Phase::Resolve,
            millis: 4_900,
        };
        blog.record(48 * 60, &[night, outlier]);
        blog
    }

    fn pass_now(&self, millis: u64) {
        let mut outcome = Outcome::new(CheckResult::Passed);
        outcome
            .phases
            .add(Phase::Processing, Duration::from_millis(millis));
        let now = self.handle.clock().wall();
        outcome.cert_expiry = Some(Wall(now.0 + 41 * 24 * HOUR + HOUR));
        record(&self.handle, Slot(0), &outcome);
    }

    async fn slowest(&self, query: &str) -> String {
        let page = get(&self.router, &format!("{PAGE}{query}")).await.text;
        between(&page, "id=\"slowest\">", "</section>").to_owned()
    }
}

fn without_tags(html: &str) -> String {
    let texts = html.split('<').map(|part| part.rsplit('>').next());
    texts.flatten().collect()
}

fn points(chart: &Value) -> &[Value] {
    let runs = chart["lines"][0]["runs"].as_array().expect("a list");
    assert_eq!(runs.len(), 1, "the line is interrupted: {chart}");
    runs[0].as_array().expect("a list")
}

fn highest(points: &[Value], key: &str) -> f64 {
    let values = points.iter().filter_map(|point| point[key].as_f64());
    values.fold(0.0, f64::max)
}

#[tokio::test]
async fn the_leading_figures_are_the_same_for_every_period() {
    let blog = Blog::with_a_slow_night();
    blog.pass_now(77);

    for query in ["", "?over=1h", "?over=365d"] {
        let page = get(&blog.router, &format!("{PAGE}{query}")).await.text;
        let figures = without_tags(between(&page, "<dl id=\"lead\">", "</dl>"));
        let expected = [
            "Response now77.0 ms",
            // The history rounds to 3 %.
            "Usual response29.6 ms",
            "Uptime, 24 hours100 %",
            "Uptime, 30 days100 %",
            "Certificate41 days left",
        ];
        assert_text(&figures, &expected, &[]);
    }
}

#[tokio::test]
async fn the_page_names_the_slowest_check_and_the_other_slow_hours() {
    let blog = Blog::with_a_slow_night();

    let slowest = blog.slowest("").await;
    let (sentence, others) = slowest.split_once("Other slow hours").expect("a list");

    let outlier = rfc3339(blog.hours_ago(3));
    let expected = [
        "<b>5.0 s</b> at",
        &outlier,
        "of which 4.9 s resolving the name.",
    ];
    assert_text(sentence, &expected, &[]);

    let night = rfc3339(blog.hours_ago(14));
    let expected = [
        "<b>3.0 s</b> at",
        &night[..14],
        "of which 2.9 s waiting for the server.",
    ];
    assert_text(others, &expected, &[]);
    assert_eq!(others.matches("<li>").count(), 1, "{others}");
}

#[tokio::test]
async fn more_figures_include_a_slowest_check_that_the_history_lacks() {
    let blog = Blog::new();
    blog.record(50, &[]);
    blog.pass_now(3_000);

    let page = get(&blog.router, PAGE).await.text;
    let expected = [
        "Slowest check: <b>3.0 s</b>",
        "<dt>Slowest</dt><dd>3.0 s</dd>",
    ];
    assert_text(&page, &expected, &[]);
}

#[tokio::test]
async fn a_lasting_spell_is_listed_before_slower_single_checks() {
    let blog = Blog::new();
    let spell = |hours, minutes, millis| Spell {
        from: blog.hours_ago(hours),
        minutes,
        phase: Phase::Processing,
        millis,
    };
    let mut spells = Vec::from_iter((1..=9).map(|hours| spell(hours, 1, 4_900)));
    spells.push(spell(14, 40, 900));
    blog.record(24 * 60, &spells);

    let slowest = blog.slowest("").await;
    let open = between(&slowest, "Other slow hours", "<summary>4 more");
    assert_text(open, &["<b>1.0 s</b>", "Half of the checks"], &[]);
}

#[tokio::test]
async fn a_time_has_its_date_unless_it_is_today() {
    let blog = Blog::new();
    let spell = Spell {
        from: blog.hours_ago(30),
        minutes: 1,
        phase: Phase::Connect,
        millis: 1_900,
    };
    let at = rfc3339(spell.from);
    blog.record(48 * 60, &[spell]);

    let expected = format!(
        "Slowest check: 2.0 s at {} UTC on {}, of which 1.9 s connecting.",
        &at[11..16],
        &at[..10]
    );
    for query in ["?over=7d", "?over=30d"] {
        assert_eq!(without_tags(&blog.slowest(query).await), expected);
    }
}

#[tokio::test]
async fn history_without_phases_gives_only_the_period() {
    let blog = Blog::new();
    record_a_year(&blog.handle);

    // Reads and messages from peers take turns.
    get(&blog.router, PAGE).await;
    for (query, period) in [("?over=24h", "hour"), ("?over=90d", "day")] {
        let text = without_tags(&blog.slowest(query).await);
        let expected = format!(" ms in the {period} from ");
        assert_text(&text, &[&expected], &[" at ", "of which"]);
    }
}

#[tokio::test]
async fn the_hour_is_one_line_whose_axis_reaches_a_short_spell() {
    let blog = Blog::new();
    let spell = Spell {
        from: Wall(blog.now - 20 * MINUTE),
        minutes: 1,
        phase: Phase::Processing,
        millis: 3_400,
    };
    blog.record(50, &[spell]);
    blog.pass_now(30);

    let chart = chart(&blog.router, PAGE).await;
    let points = points(&chart);
    assert_eq!(points[0]["at"], chart["from"]);
    assert!(points[points.len() - 1]["at"].as_i64() >= chart["until"].as_i64());
    assert!(highest(points, "median") < 40.0, "{chart}");
    assert!(highest(points, "slowest") > 3_300.0, "{chart}");

    // The median is a hundredth of the spike, and must not vanish in the bottom line.
    assert_eq!(chart["axis"]["ticks"], json!([10.0, 100.0, 1e3, 1e4]));
}

#[tokio::test]
async fn a_single_failed_check_does_not_interrupt_the_line() {
    let router = roundsman_web::router(fake::populated(1));
    let chart = chart(&router, "/targets/shop-eu-0000").await;
    assert!(chart["strip"].to_string().contains("Failed"), "{chart}");
    assert!(points(&chart).len() > 20);
}

#[test]
fn tapping_an_hour_shows_its_slowest_check_in_the_readers_time() {
    let Some(mut browser) = browser() else { return };
    let blog = Blog::with_a_slow_night();
    let outlier = blog.hours_ago(3).0;
    let zone = json!({ "timezoneId": "Asia/Kolkata" });
    browser.call("Emulation.setTimezoneOverride", zone);
    browser.set_screen(390, 1_400, "light");
    browser.open(&format!("http://{}{PAGE}", serve(blog.handle)));

    let local = rfc3339(Wall(outlier + 330 * MINUTE));
    let expected = format!("Slowest check: 5.0 s at {}", &local[11..16]);
    browser.until_text("#slowest", &expected);
    browser.eval("refresh()");
    browser.until_text("#slowest", &expected);

    let point = browser.eval(&format!(
        "{{ const {{ from, until }} = JSON.parse(document.querySelector('#chart').dataset.chart);
        const box = document.querySelector('.u-over').getBoundingClientRect();
        ({{ x: box.x + box.width * ({outlier} - from) / (until - from), y: box.y + 50 }}) }}"
    ));
    for (kind, points) in [("touchStart", json!([point])), ("touchEnd", json!([]))] {
        let event = json!({ "type": kind, "touchPoints": points });
        browser.call("Input.dispatchTouchEvent", event);
    }

    browser.until_text(".tip", &expected);
    browser.until_text(".tip", "of which 4.9 s resolving the name");
    assert_eq!(browser.eval("document.documentElement.scrollWidth"), 390);
    assert_eq!(browser.console_errors(), [""; 0]);
}
