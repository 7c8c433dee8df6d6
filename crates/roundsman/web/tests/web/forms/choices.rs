//! The choices in the forms of sinks, windows and status pages, and the words of their errors.

use agent::handle::NodeHandle;
use serde_json::{Value, json};
use testkit::http::{Server, empty, response};

use super::{Filled, admin};
use crate::browser::{browser, serve};
use crate::fake;
use crate::schema::{assert_text, put};
use crate::user::{User, between, configure};

const HOOK: &str = "http://127.0.0.1:9/";
const NEW_SINK: &str = "/notifications/new?kind=slack";

fn stored(handle: &NodeHandle, section: &str, name: &str) -> Value {
    let item = handle.items().get(section, name).cloned();
    item.map(|item| item.settings.clone()).unwrap_or_default()
}

/// Stores the sink `chat` with one further key, and opens its form.
async fn edit_sink(user: &User, key: &str, value: &Value) -> Filled {
    let settings = json!({ "slack": HOOK, key: value });
    put(&user.router, "/v1/sinks/chat", &settings).await;
    Filled::open(user, "/notifications/chat/edit", "/edit").await
}

#[tokio::test]
async fn applies_to_has_two_choices() {
    let (_, user) = admin().await;
    for path in [NEW_SINK, "/maintenance/new"] {
        let page = user.get(path).await.text;
        let choices = between(&page, "<legend>Applies to", "</fieldset>");
        assert_eq!(choices.matches("type=\"radio\"").count(), 2);
        assert_text(choices, &[">All<", ">Only…<"], &[]);
    }
}

#[tokio::test]
async fn every_filter_is_shown_under_only_and_survives_another_edit() {
    let (handle, user) = admin().await;
    for filter in [
        json!("none"),
        json!({ "target": ["shop-eu-0000", "gone"] }),
        json!({ "group": "web" }),
        json!({ "alertname": "CertificateEndsSoon" }),
        json!({ "target": "shop-eu-0000", "group": ["web", "db"], "team": "pay" }),
    ] {
        let form = edit_sink(&user, "match", &filter).await;
        assert_eq!(form.values["scope"], "only");

        let reply = form.with(&[("remind", "5")]).send(&user).await;
        assert_eq!(reply.status, 303, "{filter}");
        let expected = json!({ "slack": HOOK, "match": filter, "remind": "5m" });
        assert_eq!(stored(&handle, "alerts", "chat"), expected);
    }
}

#[tokio::test]
async fn only_without_a_tick_keeps_the_targets_of_a_sink_and_is_refused_for_a_window() {
    let (handle, user) = admin().await;
    let target = json!({ "tcp": "127.0.0.1:9" });
    put(&user.router, "/v1/targets/wiki", &target).await;

    let form = edit_sink(&user, "after", &json!("1m")).await;
    let review = form.with(&[("scope", "only")]).send(&user).await;
    assert_text(&review.text, &["no longer receives the alerts of"], &[]);
    Filled::of(&review.text, "/edit").send(&user).await;
    assert_eq!(stored(&handle, "alerts", "chat")["match"], "none");
    user.assert_sees("/targets/wiki/edit", "name=\"notify:chat\" checked>")
        .await;

    let window = Filled::open(&user, "/maintenance/new", "/new").await;
    let reply = window.with(&[("scope", "only")]).send(&user).await;
    reply.assert_is(422, "Nothing is ticked");
}

#[tokio::test]
async fn removing_the_last_tick_of_a_sink_says_that_it_keeps_its_targets() {
    let (handle, user) = admin().await;
    let target = json!({ "tcp": "127.0.0.1:9" });
    put(&user.router, "/v1/targets/wiki", &target).await;

    let filter = json!({ "target": "wiki" });
    let mut form = edit_sink(&user, "match", &filter).await;
    form.values.remove("target:wiki");

    let review = form.send(&user).await;
    assert_text(&review.text, &["keeps its present targets"], &[]);
    assert_eq!(stored(&handle, "alerts", "chat")["match"], filter);
}

#[tokio::test]
async fn lists_that_have_no_target_in_common_need_a_confirmation() {
    let (handle, user) = admin().await;
    fake::redefine(&handle, "shop-eu-0000", |target| {
        target.group = Some("a".into())
    });
    fake::redefine(&handle, "login-eu-0001", |target| {
        target.group = Some("b".into())
    });

    let form = edit_sink(&user, "after", &json!("1m")).await;
    let ticks = [
        ("scope", "only"),
        ("target:shop-eu-0000", "on"),
        ("group:b", "on"),
    ];
    let review = form.with(&ticks).send(&user).await;
    assert_text(
        &review.text,
        &["Nothing has been saved yet", "selects no target"],
        &[],
    );
    assert!(stored(&handle, "alerts", "chat")["match"].is_null());

    Filled::of(&review.text, "/edit").send(&user).await;
    let expected = json!({ "target": "shop-eu-0000", "group": "b" });
    assert_eq!(stored(&handle, "alerts", "chat")["match"], expected);
}

#[tokio::test]
async fn a_delay_has_the_unit_that_the_form_shows() {
    let (handle, user) = admin().await;
    let form = edit_sink(&user, "after", &json!("1h 30m")).await;
    assert_eq!(form.values["after"], "90");
    assert_eq!(form.values["after_unit"], "m");
    form.send(&user).await;
    assert_eq!(stored(&handle, "alerts", "chat")["after"], "1h 30m");

    for (fields, expected) in [
        (&[("after", "2")][..], "2m"),
        (&[("after", "2"), ("after_unit", "h")], "2h"),
        (&[("after", "45s")], "45s"),
    ] {
        let form = edit_sink(&user, "remind", &json!("3h")).await;
        form.with(fields).send(&user).await;
        assert_eq!(stored(&handle, "alerts", "chat")["after"], expected);
    }

    let released = [("name", "old"), ("url", HOOK), ("after", "2")];
    user.post(NEW_SINK, &released).await;
    assert_eq!(stored(&handle, "alerts", "old")["after"], "2s");
}

#[tokio::test]
async fn a_missing_field_is_named_even_if_the_yaml_has_other_keys_of_the_service() {
    let (_, user) = admin().await;
    for (kind, yaml, expected) in [
        (
            "telegram",
            "{ topic: 7 }",
            &["The bot token is missing", "The chat ID is missing"][..],
        ),
        (
            "pushover",
            "{ user: u }",
            &["The application token is missing"],
        ),
        ("gotify", "{ token: t }", &["The server URL is missing"]),
        (
            "mail",
            "{ tls: none }",
            &[
                "The recipient is",
                "The sender is",
                "The SMTP server is missing",
            ],
        ),
        ("webhook", "{ body: text }", &["The URL is missing"]),
    ] {
        let path = format!("/notifications/new?kind={kind}");
        let form = Filled::open(&user, &path, kind).await;
        for settings in [String::new(), format!("{kind}: {yaml}")] {
            let reply = form.with(&[("settings", &settings)]).send(&user).await;
            assert_eq!(reply.status, 422);
            assert_text(&reply.text, expected, &["a mapping", "' needs"]);
        }
    }
}

#[tokio::test]
async fn maintenance_can_start_now() {
    let (handle, user) = admin().await;
    let path = "/maintenance/new?target=shop-eu-0000&start=now";
    let form = Filled::open(&user, path, "/new").await;
    let form = form.with(&[("for", "2")]);

    // The second submission is a duplicate at another node.
    for user in [user.clone(), super::elsewhere(&handle, &user)] {
        assert_eq!(form.send(&user).await.status, 303);
    }

    let settings = stored(&handle, "maintenance", "Maintenance");
    assert_eq!(settings["for"], "2h");
    assert_eq!(settings["match"], json!({ "target": "shop-eu-0000" }));
    crate::maintenance::apply(&handle);
    user.assert_sees("/maintenance", "End now").await;
}

#[tokio::test]
async fn a_test_describes_its_failure_in_plain_words() {
    let (_, user) = admin().await;
    let failing = Server::start(|_| empty(502));
    let shop = Server::start(|_| response(200, "text/html", "Add to cart ($5)"));
    let form = Filled::open(&user, "/new-target", "/new-target").await;

    for (address, keyword, expected) in [
        (&failing.url, "", "</b> 502 Bad Gateway ·"),
        (
            &shop.url,
            "add to cart ($5)",
            "The page does not contain &quot;add to cart ($5)&quot; (case matters)",
        ),
    ] {
        let fields = [
            ("address", &**address),
            ("keyword", keyword),
            ("action", "test"),
        ];
        let reply = form.with(&fields).send(&user).await;
        reply.assert_is(200, expected);
        assert_text(&reply.text, &["Checked once"], &["from node"]);
    }
}

#[tokio::test]
async fn a_cron_schedule_asks_for_the_zone_of_the_job_and_is_otherwise_in_utc() {
    let (handle, user) = admin().await;
    let page = user.get("/new-target").await.text;
    assert_text(
        &page,
        &[
            "Time zone of the job's machine",
            "the cron schedule is in UTC",
        ],
        &[],
    );

    let fields = [("kind", "push"), ("name", "job"), ("cron", "0 3 * * *")];
    Filled::of(&page, "/new-target")
        .with(&fields)
        .send(&user)
        .await;
    let job = handle.view().get("job").expect("it is saved").definition();
    assert_eq!(probes::target::target_to_json(&job)["push"]["zone"], "UTC");
}

#[tokio::test]
async fn the_page_editor_has_the_logo_before_the_rare_fields_and_explains_a_custom_domain() {
    let (_, user) = admin().await;
    let page = user.get("/page").await.text;

    let (_, below_logo) = page.split_once("name=\"logo\"").expect("a logo");
    let expected = [
        "name=\"password\"",
        "name=\"match\"",
        ">Custom domain<",
        "CNAME",
        "certificate",
    ];
    assert_text(below_logo, &expected, &["Host name"]);
}

#[tokio::test]
async fn a_single_node_is_not_named_in_the_header() {
    let (_, user) = admin().await;
    let page = user.get("/").await.text;
    assert_text(between(&page, "<header", "</header>"), &[], &["node <b>"]);
}

#[test]
fn the_header_of_a_phone_keeps_its_layout_when_the_page_becomes_live() {
    let Some(mut browser) = browser() else { return };
    let handle = fake::populated(3);
    configure(&handle, |_| {});
    browser.set_screen(390, 844, "light");
    browser.open(&format!("http://{}/sign-in?next=/", serve(handle)));
    browser.fill("#token", "ada-token");
    browser.follow("#use-token");
    browser.until("document.querySelector('#pulse').dataset.state === 'live'");

    let layout = "['.brand', '.account', '.bar nav'].map((selector) => {
        const { x, y } = document.querySelector(selector).getBoundingClientRect();
        return [x, y];
    })";
    let live = browser.eval(layout);
    let as_served = browser.eval(&format!(
        "{{ const pulse = document.querySelector('#pulse');
        delete pulse.dataset.state;
        pulse.textContent = 'as of 12:00:00 UTC';
        {layout} }}"
    ));
    assert_eq!(as_served, live);

    let is_one_row = "document.querySelector('.account').offsetTop < 44";
    assert_eq!(browser.eval(is_one_row), true);
}
