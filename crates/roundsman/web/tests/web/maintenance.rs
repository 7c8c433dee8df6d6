//! Maintenance windows in the API, in their form and list, and on the public page.

use std::sync::Arc;

use agent::handle::NodeHandle;
use axum::Router;
use base::Wall;
use config::replicated::Resolved;
use health::alerting::AlertStatus;
use health::{ApiItem, ItemId, State};
use net::text::rfc3339;
use notify::{Alerting, MaintenanceWindow};
use roundsman_web as web;
use serde_json::{Value, json};

use crate::browser::{browser, serve};
use crate::fake;
use crate::schema::{self, Reply, assert_text, encoded, get};
use crate::user::{User, between, node, page_for};

const HOUR: i64 = 3_600_000;

pub(crate) fn unescape(html: &str) -> String {
    let entities = [
        ("&quot;", "\""),
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&amp;", "&"),
    ];
    entities
        .iter()
        .fold(html.to_owned(), |text, (from, to)| text.replace(from, to))
}

/// Submits the fields of the page at `path` as a browser would, after these changes. An empty change unticks.
pub(crate) async fn submit(user: &User, path: &str, changes: &[(&str, &str)]) -> Reply {
    let page = user.get(path).await.text;
    let mut fields = Vec::new();
    let mut select = None;
    for part in between(&page, "<main", "</main>").split('<') {
        let (tag, text) = part.split_once('>').unwrap_or_default();
        let attribute = |name: &str| {
            Some(unescape(
                tag.split_once(&format!(" {name}=\""))?.1.split_once('"')?.0,
            ))
        };
        let is_choice = tag.contains("type=\"checkbox\"") || tag.contains("type=\"radio\"");
        let value = match tag.split(' ').next() {
            Some("textarea") => unescape(&text[1..]),
            Some("input") if !is_choice || tag.contains(" checked") => {
                attribute("value").unwrap_or("on".to_owned())
            }
            Some("select") => {
                select = attribute("name");
                continue;
            }
            Some("option") if tag.ends_with(" selected") => {
                fields.extend(select.clone().zip(attribute("value")));
                continue;
            }
            _ => continue,
        };
        fields.extend(attribute("name").map(|name| (name, value)));
    }
    let kept = fields.iter().map(|(name, value)| (&**name, &**value));
    let kept = kept.filter(|(name, _)| changes.iter().all(|it| it.0 != *name));
    let changed = changes.iter().copied().filter(|it| !it.1.is_empty());
    let action = path.split('?').next().unwrap_or(path);
    user.post(action, &Vec::from_iter(kept.chain(changed)))
        .await
}

/// The config that "Copy as YAML" offers on a page.
pub(crate) fn copied(page: &str) -> config::Config {
    let yaml = unescape(between(
        between(page, "class=\"yaml\"", "</details>"),
        "<code>",
        "</code>",
    ));
    config::parse("copied", &yaml, &|_| None).expect("a valid config")
}

async fn put(router: &Router, name: &str, body: &Value) -> Reply {
    schema::put(router, &format!("/v1/maintenance/{}", encoded(name)), body).await
}

fn period(handle: &NodeHandle, from_hours: i64, until_hours: i64) -> Value {
    let at = |hours: i64| rfc3339(Wall(handle.clock().wall().0 + hours * HOUR));
    json!({ "start": at(from_hours), "end": at(until_hours) })
}

fn windows(handle: &NodeHandle) -> Vec<MaintenanceWindow> {
    let items = handle.items();
    let all = items
        .section("maintenance")
        .map(|(_, item)| match &item.resolved {
            Some(Ok(Resolved::Window(window))) => MaintenanceWindow::clone(window),
            other => panic!("{other:?}"),
        });
    all.collect()
}

/// Does what the driver does after a write.
pub(crate) fn apply(handle: &NodeHandle) {
    let alerting = Alerting {
        windows: windows(handle),
        ..Alerting::default()
    };
    let (plan, mut alert_status) = (
        alerting.plan(handle.clock().wall(), true),
        AlertStatus::default(),
    );
    Arc::make_mut(&mut alert_status.quiet).windows =
        plan.windows.into_iter().map(Arc::new).collect();
    handle.publish_alert_status(Arc::new(alert_status));
}

/// Stores a window that the API accepted some time ago.
fn store(handle: &NodeHandle, name: &str, settings: &Value) {
    let id = ItemId {
        section: "maintenance".into(),
        name: name.into(),
    };
    let item = ApiItem {
        content: settings.to_string().into_bytes().into(),
        ..ApiItem::default()
    };
    handle.publish_items(handle.items().with(id, Some(&item)).into());
}

#[tokio::test]
async fn a_window_without_one_clear_period_in_the_future_is_refused() {
    let router = node(|_| {}).1;
    let berlin = |start| json!({ "start": start, "for": "1h", "zone": "Europe/Berlin" });
    for (body, error) in [
        (
            berlin("2037-03-29T02:30"),
            "does not exist in Europe/Berlin",
        ),
        (berlin("2037-10-25T02:30"), "occurs twice in Europe/Berlin"),
        (berlin("2037-10-25"), "invalid time"),
        (berlin("2037-10-20T02:30[Asia/Tokyo]"), "invalid time"),
        (berlin("2020-01-01T00:00"), "has already ended"),
        (
            json!({ "start": "2037-01-01T02:00", "end": "2037-01-01T02:00" }),
            "not after the start",
        ),
        (
            json!({ "start": "2037-01-01T02:00", "end": "2037-01-01T03:00", "for": "1h" }),
            "remove one",
        ),
        (
            json!({ "start": "2037-01-01T02:00", "cron": "0 3 * * *", "for": "1h" }),
            "is recurring",
        ),
        (
            json!({ "start": "9999-01-01T00:00", "for": "100w" }),
            "after the year 9999",
        ),
        (
            json!({ "start": "2037-01-01T02:00" }),
            "with 'end' or 'for'",
        ),
        (json!({ "cron": "0 0 31 2 *", "for": "1h" }), "never starts"),
    ] {
        let reply = put(&router, "w", &body).await;
        reply.assert_is(422, error);
    }
}

#[tokio::test]
async fn ended_windows_are_deleted_after_a_year_or_to_make_room() {
    let (handle, router) = node(|_| {});
    let names = || Vec::from_iter(windows(&handle).into_iter().map(|it| it.name.to_string()));
    for (name, days) in [("old", 372), ("older", 380), ("recent", 365), ("today", 0)] {
        store(
            &handle,
            name,
            &period(&handle, -24 * days - 2, -24 * days - 1),
        );
    }
    let next = period(&handle, 1, 2);
    put(&router, "next", &next).await;
    assert_eq!(names(), ["next", "recent", "today"]);
    (3..500).for_each(|n| store(&handle, &format!("w{n}"), &next));
    assert_eq!(put(&router, "a", &next).await.status, 201);
    assert_eq!(names()[..3], ["a", "next", "today"]);
    assert_eq!(put(&router, "b", &next).await.status, 201);
    assert_eq!(put(&router, "c", &next).await.status, 507);
}

#[tokio::test]
async fn the_prefilled_form_schedules_the_next_hour_for_the_given_target() {
    let (handle, router) = node(|_| {});
    let otto = User::sign_in(&router, "otto-token").await;
    let before = handle.clock().wall().0;
    for path in ["/maintenance/new?target=shop-eu-0000", "/maintenance/new"] {
        assert_eq!(submit(&otto, path, &[]).await.status, 303);
    }
    let [one, all] = &windows(&handle)[..] else {
        panic!("the prefilled names differ")
    };
    let (from, until) = one.once().unwrap();
    assert!(from.0 > before && from.0 % HOUR == 0 && until.0 - from.0 == HOUR);
    assert!(&*one.of[0].value == "shop-eu-0000" && all.of.is_empty());
    let page = otto.get("/maintenance").await.text;
    assert_text(
        &page,
        &["starts in", "by otto", "/maintenance/edit?"],
        &["as YAML"],
    );
    let page = otto
        .get(&format!("/maintenance/edit?name={}", encoded(&one.name)))
        .await
        .text;
    assert_eq!(copied(&page).alerting.windows, std::slice::from_ref(one));
    let page = page_for(&router, "rita-token", "/maintenance").await;
    assert!(page.contains("starts in") && !page.contains("/maintenance/"));
}

#[tokio::test]
async fn the_form_writes_schedules_and_selectors_and_points_out_mistakes() {
    let router = node(|_| {}).1;
    let otto = User::sign_in(&router, "otto-token").await;
    let fields = [
        ("name", "w"),
        ("repeat", "weekly"),
        ("day:Sun", "on"),
        ("day:Mon", "on"),
        ("time", "04:30"),
        ("zone", "Asia/Tokyo"),
        ("scope", "only"),
        ("label:team=pay", "on"),
        ("label:team=infra", "on"),
        ("label:zone=eu-1", "on"),
        ("text", "${x} <b>"),
    ];
    assert_eq!(submit(&otto, "/maintenance/new", &fields).await.status, 303);
    let expected = json!({
        "cron": "30 4 * * mon,sun", "for": "1h", "zone": "Asia/Tokyo", "text": "$${x} <b>",
        "match": { "team": ["infra", "pay"], "zone": "eu-1" }, "announce": false,
    });
    assert_eq!(
        get(&router, "/v1/maintenance/w").await.json()["settings"],
        expected
    );
    for (changes, field, error) in [
        (&[("name", "w")][..], "name", "Another window has this name"),
        (
            &[("start", "2020-01-01T00:00"), ("end", "2020-01-02T00:00")],
            "end",
            "already ended",
        ),
        (&[("start", "")], "start", "required"),
        (&[("zone", "Mars")], "zone", "Unknown time zone"),
        (&[("repeat", "weekly")], "days", "at least one day"),
        (
            &[
                ("scope", "only"),
                ("target:shop-eu-0000", "on"),
                ("target:shpo", "on"),
            ],
            "scope",
            "no target 'shpo'",
        ),
        (
            &[("scope", "only"), ("group:bew", "on")],
            "scope",
            "no group 'bew'",
        ),
        (
            &[("scope", "only"), ("label:team=x", "on")],
            "scope",
            "No target has",
        ),
    ] {
        let reply = submit(&otto, "/maintenance/new", changes).await;
        let notes = between(
            &reply.text,
            &format!("<div id=\"{field}-notes\">"),
            "</div>",
        );
        assert!(
            reply.status == 422 && notes.contains(error),
            "{changes:?}: {notes}"
        );
        assert_eq!(reply.text.contains("Save anyway"), field == "scope");
    }
    let later = [("scope", "only"), ("target:later", "on"), ("anyway", "on")];
    assert_eq!(submit(&otto, "/maintenance/new", &later).await.status, 303);
    otto.assert_sees("/maintenance", "no such target").await;
}

#[tokio::test]
async fn an_edit_preserves_any_window() {
    let (handle, router) = node(|_| {});
    let otto = User::sign_in(&router, "otto-token").await;
    let bodies = [
        json!({ "start": "2037-01-01T10:00:07.5+05:30", "for": "90m", "text": "a\nb $${c} <d>" }),
        json!({ "start": "2037-10-25T00:30:00Z", "for": "1h", "zone": "Europe/Berlin", "text": "a\rb" }),
        json!({ "start": "2037-10-24 23:00", "end": "2037-10-25T02:30+01:00", "zone": "Europe/Berlin" }),
        json!({ "cron": "5 3 * * *", "for": "1h 5s", "match": { "target": ["a, b", "gone"] } }),
        json!({ "cron": "0 3 * * mon,wed", "for": "2h", "match": { "group": "web", "v": 1.5, "a b": "c=d" } }),
        json!({ "cron": "@monthly", "for": "${X:-1h}", "match": { "a=b": "", "c": true } }),
        json!({ "cron": " */5 1 * * 1-5", "for": "1m", "match": {} }),
    ];
    for (body, name) in bodies.iter().zip(fake::ODD) {
        assert_eq!(put(&router, name, body).await.status, 201, "{body}");
        let before = windows(&handle);
        let reply = submit(
            &otto,
            &format!("/maintenance/edit?name={}", encoded(name)),
            &[],
        )
        .await;
        assert_eq!(reply.status, 303, "{body}: {}", reply.text);
        assert_eq!(windows(&handle), before, "{body}");
    }
    submit(
        &otto,
        "/maintenance/edit?name=a/b%20c",
        &[("name", "renamed")],
    )
    .await;
    let names = Vec::from_iter(windows(&handle).into_iter().map(|it| it.name));
    assert!(names.contains(&"renamed".into()) && !names.contains(&"a/b c".into()));
}

#[tokio::test]
async fn a_stale_form_restores_no_window() {
    let (handle, router) = node(|_| {});
    let otto = User::sign_in(&router, "otto-token").await;
    for action in ["/maintenance/end", "/maintenance/delete"] {
        put(&router, "w", &period(&handle, -1, 1)).await;
        let page = otto.get("/maintenance/edit?name=w").await.text;
        assert_eq!(otto.post(action, &[("name", "w")]).await.status, 303);
        let before = windows(&handle);
        let value = |name| {
            between(
                between(&page, &format!(" name=\"{name}\""), ">"),
                "value=\"",
                "\"",
            )
        };
        let kept = ["original", "revision", "name", "start", "end"].map(|name| (name, value(name)));
        let chosen = [("repeat", "once"), ("scope", "all"), ("text", "Mine")];
        let reply = otto
            .post("/maintenance/edit", &[&kept[..], &chosen[..]].concat())
            .await;
        reply.assert_is(409, "Mine");
        assert_eq!(windows(&handle), before);
    }
}

#[tokio::test]
async fn a_recurring_window_that_is_switched_to_once_starts_within_an_hour() {
    let (handle, router) = node(|_| {});
    let otto = User::sign_in(&router, "otto-token").await;
    put(
        &router,
        "w",
        &json!({ "cron": "0 3 * * *", "for": "1h", "zone": "Asia/Tokyo" }),
    )
    .await;
    let before = handle.clock().wall().0;
    submit(&otto, "/maintenance/edit?name=w", &[("repeat", "once")]).await;
    let start = windows(&handle)[0].once().expect("a one-time window").0.0;
    assert!((before..=handle.clock().wall().0 + HOUR).contains(&start));
}

#[tokio::test]
async fn the_public_page_shows_the_text_of_a_window_until_it_is_ended() {
    let handle = crate::public::handle([("Shop", State::Up), ("false", State::Up)]);
    let router = web::router(Arc::clone(&handle));
    let admin = User::sign_in(&router, fake::TOKEN).await;
    for (name, target, text) in [
        ("secret-a", "t0", "New <disks>"),
        ("secret-b", "t1", "secret"),
    ] {
        let mut body = period(&handle, -1, 1);
        (body["match"], body["text"]) = (json!({ "target": target }), text.into());
        put(&router, name, &body).await;
    }
    apply(&handle);
    let page = get(&router, "/status").await.text;
    assert_text(
        &page,
        &["New &lt;disks&gt;", "state maintenance"],
        &["secret"],
    );
    admin.assert_sees("/maintenance", "End now").await;
    let fields = [("name", "secret-a")];
    let end = || admin.post("/maintenance/end", &fields);
    assert_eq!(end().await.status, 303);
    apply(&handle);
    assert!(!get(&router, "/status").await.text.contains("aintenance"));
    admin.assert_sees("/maintenance", ">ended<").await;
    assert_eq!(end().await.status, 409);
}

#[tokio::test]
async fn a_silence_that_the_store_may_not_hold_is_rejected() {
    let router = node(|_| {}).1;
    let matcher = json!({ "name": "team", "value": "x".repeat(4_000) });
    let silence = json!({
        "matchers": vec![matcher; 15], "startsAt": "2020-01-01T00:00:00Z", "endsAt": "2999-01-01T00:00:00Z",
    });

    let reply = schema::send(&router, "POST", "/api/v2/silences", &silence.to_string()).await;
    reply.assert_is(400, "limit: 57344");
}

#[tokio::test]
async fn silences_are_listed_until_they_are_ended() {
    let router = node(|_| {}).1;
    let otto = User::sign_in(&router, "otto-token").await;
    otto.post(
        "/targets/shop-eu-0000/silence",
        &[("duration", "1h"), ("comment", "new disk")],
    )
    .await;
    otto.post("/targets/login-eu-0001/acknowledge", &[]).await;
    for left in [2, 1] {
        let page = otto.get("/maintenance").await.text;
        assert_eq!(
            page.matches("/maintenance/end-silence").count(),
            left,
            "{page}"
        );
        assert!(left == 1 || page.contains("new disk") && page.contains(">acknowledged<"));
        assert_eq!(page.contains(">Undo<"), page.contains(">acknowledged<"));
        let id = between(&page, "name=\"id\" value=\"", "\"");
        assert_eq!(
            otto.post("/maintenance/end-silence", &[("id", id)])
                .await
                .status,
            303
        );
    }
    otto.assert_sees("/maintenance", "No target is silenced")
        .await;
}

#[test]
fn the_scripts_fill_in_the_time_zone_and_scale_a_logo() {
    let Some(mut browser) = browser() else { return };
    let handle = fake::populated(12);
    let address = serve(Arc::clone(&handle));
    browser.call(
        "Emulation.setTimezoneOverride",
        json!({ "timezoneId": "Asia/Kolkata" }),
    );
    browser.open(&format!("http://{address}/sign-in?next=/maintenance/new"));
    browser.fill("#token", fake::TOKEN);
    browser.follow("#use-token");
    let before = handle.clock().wall().0;
    browser.follow("#save");
    let window = windows(&handle).pop().unwrap();
    let start = window.once().unwrap().0.0;
    assert!(window.zone().starts_with("Asia/") && start > before && start % HOUR == HOUR / 2);

    browser.open(&format!("http://{address}/page"));
    browser.eval(
        "{ const canvas = Object.assign(document.createElement('canvas'), { width: 900, height: 600 });
        const pixels = new ImageData(new Uint8ClampedArray(900 * 600 * 4).map(() => Math.random() * 256), 900);
        canvas.getContext('2d').putImageData(pixels, 0, 0);
        canvas.toBlob((blob) => {
            const [transfer, input] = [new DataTransfer(), document.getElementById('logo-file')];
            transfer.items.add(new File([blob], 'logo.png', { type: blob.type }));
            input.files = transfer.files;
            input.dispatchEvent(new Event('change'));
        }); }",
    );
    browser.until("document.getElementById('logo-preview').naturalWidth > 0");
    browser.fill("[data-filter]", "eu shop");
    browser.click("[data-tick]");
    browser.follow("#save");
    let items = handle.items();
    let settings = &items.get("status_page", "page").unwrap().settings;
    assert!(settings["logo"].is_string() && settings["targets"] == json!(["shop-eu-0000"]));
    assert_eq!(browser.console_errors(), [""; 0]);
}
