//! The overview's open incidents, its latest changes, and the sections of its list.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent::handle::NodeHandle;
use health::{OpenRow, Reason, Source, State};
use serde_json::json;

use crate::browser::{browser, runtime, serve};
use crate::fake;
use crate::schema::{assert_text, call, get};
use crate::user::{between, configure};

/// A node with healthy targets `t00000`, `t00001` and so on, in the groups that `group` returns for their numbers.
fn fleet(count: u32, group: impl Fn(u32) -> Option<String>) -> Arc<NodeHandle> {
    let rows = (0..count).map(|number| {
        let healthy = fake::row(0, &format!("t{number:05}"));
        let mut definition = health::Definition::clone(&healthy.definition);
        definition.group = group(number).map(Arc::from);
        let slot = base::Slot(number);
        let source = (Source::File, false);
        OpenRow::new(
            slot,
            definition.into(),
            source,
            healthy.status.clone(),
            None,
        )
    });

    let handle = fake::handle(rows.collect());
    let passed = health::CheckResult::Passed;
    let outcome = health::Outcome::new(passed);
    let clock = handle.clock();
    for slot in (0..count).map(base::Slot) {
        let statistics = handle.statistics();
        statistics.record(slot, clock.now(), clock.wall(), passed, &outcome);
    }
    handle
}

fn fail(handle: &NodeHandle, number: u32) {
    let name = format!("t{number:05}");
    fake::change(handle, &name, State::Down, Reason::Refused);
}

async fn page(handle: &Arc<NodeHandle>, path: &str) -> String {
    let router = roundsman_web::router(Arc::clone(handle));
    get(&router, path).await.text
}

fn rows(html: &str) -> Vec<String> {
    let rows = html.split("<tr data-key=\"").skip(1);
    rows.map(|row| between(row, "", "\"").to_owned()).collect()
}

#[tokio::test]
async fn the_overview_lists_a_few_incidents_and_the_latest_changes() {
    let handle = fleet(12, |_| None);
    let calm = page(&handle, "/").await;
    assert_text(
        &calm,
        &[">Duration<"],
        &["Open incidents", "Latest changes"],
    );

    (0..9).for_each(|number| fail(&handle, number));
    fake::change(&handle, "t00000", State::Up, Reason::None);
    let html = page(&handle, "/").await;
    let open = between(&html, "id=\"open-now\"", "</section>");
    assert_eq!(open.matches("<li>").count(), 5);
    assert_text(open, &["and 3 more", "refused"], &["t00000"]);

    let changes = between(&html, "id=\"latest-changes\"", "</section>");
    let lines = Vec::from_iter(changes.split("<li>").skip(1));
    assert_eq!(lines.len(), 5);
    assert_text(lines[0], &["t00000", "recovered after "], &[]);
    assert_text(lines[1], &["t00008", "went down: refused"], &[]);
}

#[tokio::test]
async fn failing_targets_precede_the_sections_and_the_pages_list_every_target_once() {
    let groups = [Some("b"), Some("a"), None, Some("C")];
    let handle = fleet(330, |number| groups[number as usize % 4].map(String::from));
    fail(&handle, 327);
    fail(&handle, 326);

    let first = page(&handle, "/").await;
    let before_sections = between(&first, "<tbody>", "</tbody>");
    assert_eq!(rows(before_sections), ["t00326", "t00327"]);
    assert_text(
        between(&first, "id=\"other-groups\"", "</tbody>"),
        &["/?group=C", "1 down", "81 up", "q=group%3A%22%22"],
        &["/?group=a"],
    );

    let mut listed = Vec::new();
    for number in 1..=4 {
        listed.extend(rows(&page(&handle, &format!("/?page={number}")).await));
    }
    let mut expected = Vec::from_iter(0..330);
    expected.sort_by_key(|number| match number {
        326 | 327 => 0,
        _ => [2, 1, 4, 3][number % 4],
    });
    let expected = expected.iter().map(|number| format!("t{number:05}"));
    assert_eq!(listed, Vec::from_iter(expected));
}

#[tokio::test]
async fn a_list_has_no_headings_without_groups_or_with_a_search_or_another_order() {
    let heading = "class=\"heading\"";
    assert_text(&page(&fleet(5, |_| None), "/").await, &[], &[heading]);

    let handle = fleet(5, |_| Some("web".to_owned()));
    assert_text(&page(&handle, "/").await, &[heading, "5 up"], &[]);
    for path in ["/?q=t0", "/?sort=name", "/?group=web"] {
        assert_text(&page(&handle, path).await, &["t00004"], &[heading]);
    }
    let filtered = page(&handle, "/?group=web").await;
    assert_text(&filtered, &["in the group <b>web"], &[]);
}

#[tokio::test]
async fn thousands_of_groups_give_a_bounded_page() {
    let handle = fleet(12_000, |number| Some(format!("g{}", number % 3_000)));
    let html = page(&handle, "/?page=2").await;
    assert_eq!(BTreeSet::from_iter(rows(&html)).len(), 100);
    assert_eq!(html.matches("class=\"heading\"").count(), 25 + 24 + 1);
    assert_text(&html, &["and 2951 more groups"], &[]);
}

#[tokio::test]
async fn the_targets_without_a_group_follow_thousands_of_groups() {
    let handle = fleet(1_100, |number| (number > 0).then(|| format!("g{number}")));
    let last_page = rows(&page(&handle, "/?page=11").await);
    assert_eq!(last_page.last().map(String::as_str), Some("t00000"));
}

#[test]
fn a_folded_section_stays_folded_and_hides_no_failure() {
    let Some(mut browser) = browser() else { return };
    let handle = fleet(6, |number| Some(format!("g{}", number / 3)));
    let url = format!("http://{}/", serve(Arc::clone(&handle)));
    let visible = "[...document.querySelectorAll('[data-row]')].filter((link) => link.checkVisibility())\
        .map((link) => link.textContent.at(-1)).join('')";
    browser.set_screen(1280, 800, "light");
    browser.open(&url);
    browser.click(".heading summary");
    assert_eq!(browser.eval(visible), "345");
    browser.press("j");
    assert_eq!(browser.eval("document.activeElement.textContent"), "t00003");

    fail(&handle, 1);
    browser.until(&format!("{visible} === '1345'"));
    browser.open(&url);
    browser.until(&format!("{visible} === '1345'"));

    let without_scripts = json!({ "value": true });
    browser.call("Emulation.setScriptExecutionDisabled", without_scripts);
    browser.open(&url);
    assert_eq!(browser.eval(visible), "102345");
    browser.click(".heading summary");
    assert_eq!(browser.eval(visible), "1345");
}

#[test]
fn what_is_happening_is_on_the_first_screen() {
    let Some(mut browser) = browser() else { return };
    let handle = fleet(50, |number| Some(format!("g{}", number % 9)));
    configure(&handle, |_| {});
    (0..8).for_each(|number| fail(&handle, number));
    let router = roundsman_web::router(Arc::clone(&handle));
    let notice = json!({ "title": "Invoices are late", "text": "Sorry." }).to_string();
    runtime().block_on(call(&router, "POST", "/v1/notices", &notice));

    browser.set_screen(1280, 800, "light");
    browser.open(&format!("http://{}/sign-in", serve(handle)));
    browser.fill("#token", "ada-token");
    browser.follow("main form:has(#token) button");
    browser.until_text("#open-now", "Invoices are late");

    let fits = |selector: &str| {
        format!(
            "document.querySelector('{selector}').getBoundingClientRect().bottom + scrollY <= innerHeight"
        )
    };
    for selector in ["#open-now", "#latest-changes", "tr.down"] {
        assert_eq!(browser.eval(&fits(selector)), true, "{selector}");
    }
    browser.set_screen(390, 660, "light");
    assert_eq!(browser.eval(&fits("#open-now")), true);
    assert_eq!(browser.eval("document.documentElement.scrollWidth"), 390);
}
