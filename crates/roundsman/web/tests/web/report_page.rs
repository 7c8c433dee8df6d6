//! The report as a document: the month that it opens on, its summary, its length and its print.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::handle::NodeHandle;
use base::{Slot, Wall};
use health::{OpenRow, Source};
use history::ledger::{Month, Profile, Record, Span};
use serde_json::json;

use crate::browser::{browser, serve};
use crate::schema::{assert_text, visit};
use crate::user::between;
use crate::{company, fake, uptime};

const HOUR: i64 = 3_600_000;

/// A node whose only data is the tenth day of the month before the previous one. Its last target was down for
/// an hour of that day.
fn node(count: u32) -> (Arc<NodeHandle>, Month) {
    let rows = (0..count).map(|n| {
        // The first fake row is a healthy one.
        let healthy = fake::row(0, &format!("t{n:04}"));
        let (definition, status) = (Arc::clone(&healthy.definition), healthy.status.clone());
        OpenRow::new(Slot(n), definition, (Source::Api, false), status, None)
    });
    let handle = fake::handle(rows.collect());
    uptime::record_history(&handle, -1);
    let month = Month(Month::of(handle.clock().wall()).0 - 2);
    let hours = |count: i64| {
        let from = month.start().0 + 9 * 24 * HOUR;
        let until = from + count * HOUR;
        Span { from, until }
    };
    let mut all: BTreeMap<Month, Vec<Record>> = BTreeMap::new();
    for row in handle.view_owned().rows(None) {
        let outages = Vec::from_iter((row.slot.0 == count - 1).then(|| hours(1)));
        for (month, records) in company::records(Profile::of(row), hours(24), &outages) {
            all.entry(month).or_default().extend(records);
        }
    }
    let added = handle.history().with_ledger(|it| it.add_converted(all));
    added.expect("a ledger");
    (handle, month)
}

#[test]
fn a_report_opens_on_the_latest_month_with_data_in_the_readers_zone_and_prints_with_the_logo() {
    let Some(mut browser) = browser() else { return };
    let (handle, month) = node(3);
    company::publish(&handle, json!({}));
    let zone = json!({ "timezoneId": "America/New_York" });
    browser.call("Emulation.setTimezoneOverride", zone);
    browser.set_screen(375, 700, "dark");
    browser.open(&format!("http://{}/reports", serve(handle)));
    browser.until_text("#range", "(America/New_York), objective 99.9 %");
    browser.until("document.readyState === 'complete'");
    let Wall(start) = month.start();
    let title = jiff::Timestamp::from_millisecond(start)
        .unwrap()
        .strftime("%B %Y");
    assert_text(&browser.text("h1"), &[&title.to_string()], &[]);
    let lead = [
        "98.61 %",
        "1 of 3 targets missed the objective",
        "t0002",
        "95.83 %",
    ];
    assert_text(&browser.text("#summary"), &lead, &["t0001"]);
    assert_eq!(browser.text("main").matches("incomplete").count(), 1);
    let columns = browser.eval(
        "[...document.querySelectorAll('#figures thead th')].map(it => it.textContent).join()",
    );
    assert_eq!(columns, "target,Uptime,Downtime,Incidents,Objective");
    assert_text(&browser.text("#figures table"), &[], &["maintenance"]);
    assert_eq!(browser.eval("document.documentElement.scrollWidth"), 375);

    let download =
        browser.eval("fetch(document.querySelector('#downloads a').href).then(it => it.text())");
    assert_text(
        download.as_str().unwrap(),
        &[&format!("{month}-01"), "America/New_York"],
        &[],
    );
    browser.follow("#next");
    browser.until_text("#summary", "No uptime was recorded");
    browser.follow("#previous");

    browser.call("Emulation.setEmulatedMedia", json!({ "media": "print" }));
    let shown = browser.eval(
        "['#report > header img', 'h1', '#summary', 'form.report', '#previous', '#print']
            .map(it => document.querySelector(it).checkVisibility())",
    );
    assert_eq!(shown, json!([true, true, true, false, false, false]));
    browser.until("document.querySelector('#report > header img').naturalWidth > 0");
    assert_eq!(browser.script_errors(), [""; 0]);
}

#[tokio::test]
async fn a_report_of_5000_targets_is_short_and_begins_with_the_worst() {
    let (handle, month) = node(5_000);
    let router = roundsman_web::router(handle);
    let page = visit(&router, &format!("/reports?month={month}"))
        .await
        .text;
    let rows = between(&page, "<tbody>", "</tbody>");
    assert_eq!(between(rows, "scope=\"row\">", "<"), "t4999");
    assert_eq!(rows.matches("<tr>").count(), 200);
    assert_text(
        &page,
        &["1 of 5000 targets had downtime", "lowest uptime, of 5,000"],
        &[],
    );
    let link = between(between(&page, "class=\"cut\"", "</p>"), "href=\"", "\"");
    let page = visit(&router, &link.replace("&amp;", "&")).await.text;
    assert_eq!(
        between(&page, "<tbody>", "</tbody>")
            .matches("<tr>")
            .count(),
        5_000
    );
}
