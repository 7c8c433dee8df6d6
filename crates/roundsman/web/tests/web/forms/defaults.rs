//! What forms propose and advise: timeouts, clones, heartbeat commands and remedies.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Command;
use std::sync::Arc;

use serde_json::json;
use testkit::fixtures::{Identity, serve_https};

use super::{Filled, admin, unescape};
use crate::browser::{runtime, serve};
use crate::fake;
use crate::schema::{assert_text, encoded, put};
use crate::user::{between, configure};

#[tokio::test]
async fn a_new_target_gets_a_forgiving_timeout_unless_one_is_set() {
    for (defaults, fields, expected, listed) in [
        ("{}", &[][..], 10, 10),
        ("{}", &[("interval", "3s")], 3, 10),
        ("{}", &[("timeout", "2s")], 2, 10),
        ("{ interval: 1m }", &[], 10, 10),
        ("{ interval: 5s }", &[], 5, 5),
        ("{ timeout: 2s }", &[], 2, 2),
    ] {
        let (handle, user) = admin().await;
        let config = config::parse("config", &format!("defaults: {defaults}"), &|_| None).unwrap();
        configure(&handle, |it| it.defaults = config.defaults);
        let timeout = |name| {
            handle
                .view()
                .get(name)
                .unwrap()
                .definition()
                .timeout
                .as_secs()
        };
        let form = Filled::open(&user, "/new-target", "/new-target").await;
        form.with(fields)
            .with(&[("name", "t"), ("address", "192.0.2.1")])
            .send(&user)
            .await;
        assert_eq!(timeout("t"), expected, "{defaults} {fields:?}");
        let edit = Filled::open(&user, "/targets/t/edit", "/edit").await;
        assert_eq!(edit.with(&[("group", "g")]).send(&user).await.status, 303);
        Filled::open(&user, "/new-target?clone=t", "/new-target")
            .await
            .send(&user)
            .await;
        assert_eq!(
            [timeout("t"), timeout("t-2")],
            [expected; 2],
            "{defaults} {fields:?}"
        );
        user.post("/new-targets", &[("list", "192.0.2.2"), ("action", "add")])
            .await;
        assert_eq!(timeout("192.0.2.2"), listed, "{defaults}");
    }
}

#[tokio::test]
async fn a_clone_is_unpublished_and_an_edit_keeps_the_label() {
    let (handle, user) = admin().await;
    let labels = json!({ "status_page": "Shop", "status_page_group": "Web", "customer": "acme", "team": "pay" });
    put(
        &user.router,
        "/v1/targets/t",
        &json!({ "icmp": "127.0.0.1", "labels": labels }),
    )
    .await;
    let labels = |name| handle.view().get(name).unwrap().labels().count();
    let page = user.get("/new-target?clone=t").await.text;
    assert_text(&page, &[], &["name=\"public\"", "will show"]);
    Filled::of(&page, "/new-target").send(&user).await;
    let edit = Filled::open(&user, "/targets/t/edit", "/edit").await;
    assert_eq!(edit.with(&[("group", "g")]).send(&user).await.status, 303);
    assert_eq!((labels("t"), labels("t-2")), (4, 2));

    let keys = config::items::node_of(&json!({ "match": { "customer": "acme", "group": "g" } }));
    let Ok(config::replicated::Resolved::Page(page)) =
        config::items::parse("status_pages", "acme", keys)
    else {
        panic!("an invalid page");
    };
    handle.publish_named_pages(vec![page].into());
    let page = user.get("/new-target?clone=t").await.text;
    let notes = ["label customer=acme is not copied", "group g is not copied"];
    assert_text(&page, &notes, &["will show"]);
    let clone = Filled::of(&page, "/new-target");
    clone.send(&user).await;
    assert_eq!(labels("t-3"), 1);
    let selected = clone.with(&[("labels", "customer=acme"), ("group", "g")]);
    selected
        .send(&user)
        .await
        .assert_is(409, "<b>acme</b> will show this target");
}

#[test]
fn the_heartbeat_command_works_in_a_script_and_in_a_crontab() {
    if testkit::program("ROUNDSMAN_TEST_CURL", "curl").is_none() {
        return;
    }
    let (handle, user) = runtime().block_on(admin());
    let url = format!("http://{}/my%20checks", serve(Arc::clone(&handle)));
    let names = ["plain", "/ends/", "$(false) `x` ^2"];
    for name in fake::ODD.into_iter().chain(names) {
        let page = runtime().block_on(async {
            configure(&handle, |_| {});
            let job = json!({ "push": { "every": "1d", "token": "a%b ^'&" } });
            put(
                &user.router,
                &format!("/v1/targets/{}", encoded(name)),
                &job,
            )
            .await;
            configure(&handle, |it| it.url = Some(url.as_str().into()));
            user.get(&format!("/targets/{}", encoded(name))).await.text
        });
        let command = format!(
            "curl {}",
            unescape(between(&page, "<code>curl ", "</code>"))
        );
        assert!(!command.replace(r"\%", "").contains('%'), "{command}");
        let from_cron = command.replace(r"\%", "%");
        for line in [command, from_cron] {
            let output = Command::new("sh")
                .args(["-c", &line])
                .env("no_proxy", "*")
                .output()
                .unwrap();
            assert_eq!(output.stdout, b"OK", "{line}: {output:?}");
        }
    }
}

#[tokio::test]
async fn errors_name_fields_and_offer_no_files() {
    let (_, user) = admin().await;
    let mail = Filled::open(&user, "/notifications/new?kind=mail", "mail").await;
    let mail = mail.with(&[
        ("to", "a@example.org"),
        ("from", "b@example.org"),
        ("server", "127.0.0.1:9"),
    ]);
    let window = Filled::open(&user, "/maintenance/new", "/new").await;
    let page = Filled::open(&user, "/page", "/page").await;
    let slack = Filled::open(&user, "/notifications/new?kind=slack", "slack").await;
    let target = Filled::open(&user, "/new-target", "/new-target").await;
    let target = target.with(&[("address", "http://127.0.0.1:9/")]);
    let pager = Filled::open(&user, "/notifications/new?kind=pagerduty", "pagerduty").await;
    for (form, expected) in [
        (
            pager.with(&[("settings", "pagerduty: { url: 'http://127.0.0.1:9/' }")]),
            "The integration key is missing",
        ),
        (
            mail.with(&[("user", "ann")]),
            "'User name' and 'Password' must be set together",
        ),
        (
            slack.with(&[("url", "ftp://127.0.0.1/")]),
            "'Webhook URL' must be",
        ),
        (
            window.with(&[("text", &"x".repeat(9_000))]),
            "'Public text' must",
        ),
        (
            page.with(&[("embed", "x")]),
            "'Sites that may embed the page' must",
        ),
        (target.with(&[("rise", "timeout")]), "not 'timeout'"),
        (
            target.with(&[("address", "postgres://127.0.0.1:9/shop")]),
            "or set 'User'",
        ),
        (
            target.with(&[("insecure", "on"), ("no_redirects", "on")]),
            "'Accept any certificate' has no effect",
        ),
        (
            target.with(&[("settings", "http: { auth: { bearer: {} } }")]),
            "'bearer.token' is required.",
        ),
    ] {
        form.send(&user).await.assert_is(422, expected);
    }

    let switch = Filled::open(&user, "/notifications/new?kind=alive", "alive").await;
    let switch = switch.with(&[("url", "127.0.0.1:9"), ("every", "1m")]);
    let page = switch.send(&user).await.text;
    assert_text(&page, &["'Ping URL' must be"], &["Unknown key", "needs a"]);

    let site = serve_https(Identity::self_signed("localhost").config());
    let tested = target.with(&[("address", &format!("https://{site}/")), ("action", "test")]);
    let tested = tested.send(&user).await;
    assert_text(
        &tested.text,
        &["select 'Accept any certificate'"],
        &["ca_file"],
    );

    let address = testkit::fixtures::serve(|stream| {
        drop((&stream).write_all(b"220 ready\r\n"));
        for _ in BufReader::new(&stream).lines().map_while(Result::ok) {
            drop((&stream).write_all(b"250 ok\r\n"));
        }
    });
    let address = address.to_string();
    let tested = mail
        .with(&[("server", &address), ("action", "test")])
        .send(&user)
        .await;
    assert_text(
        &tested.text,
        &["set 'None' in 'Encryption'."],
        &["tls: none"],
    );
}
