//! Sinks in the API and in the browser: forms, restrictions and hidden secrets.

use std::sync::Arc;

use agent::handle::NodeHandle;
use axum::Router;
use serde_json::{Value, json};
use testkit::http::{Server, empty, response};

use crate::maintenance::unescape;
use crate::schema::{self, Reply, assert_text, call, read, visit};
use crate::user::{User, between, node, page_for};

const SECRET: &str = "k3v9x2m7q1w8";

/// A node whose sinks may use loopback, and its administrator.
async fn start() -> (Arc<NodeHandle>, Router, User) {
    let (handle, router) =
        node(|it| it.allow_targets = vec!["127.0.0.1/32".parse().expect("valid")]);
    let admin = User::sign_in(&router, "ada-token").await;
    (handle, router, admin)
}

async fn put(router: &Router, name: &str, settings: Value) -> Reply {
    schema::put(router, &format!("/v1/sinks/{name}"), &settings).await
}

fn stored(handle: &NodeHandle, name: &str) -> Value {
    let item = handle.items().get("alerts", name).cloned();
    item.map(|it| it.settings.clone()).unwrap_or_default()
}

/// The fields that a browser would submit from the form at `path`.
async fn fields_of(user: &User, path: &str) -> Vec<(String, String)> {
    let page = user.get(path).await.text;
    let name = |tag: &str| between(tag, "name=\"", "\"").to_owned();
    let mut fields = Vec::new();
    for tag in between(&page, "<main", "</main>").split('<') {
        let value = match tag.split(' ').next() {
            Some("input") if tag.contains("type=\"radio\"") && !tag.contains(" checked") => None,
            Some("input") if tag.contains("checkbox") => {
                between(tag, "", ">").contains("checked").then_some("on")
            }
            Some("input") => Some(between(tag, "value=\"", "\"")),
            Some("textarea") => tag.split_once(">\n").map(|it| it.1),
            Some("select") => Some(""),
            Some("option") if tag.contains("selected") => {
                let (select, _) = fields.pop().expect("a select");
                fields.push((select, between(tag, "value=\"", "\"").to_owned()));
                None
            }
            _ => None,
        };
        fields.extend(value.map(|value| (name(tag), unescape(value))));
    }
    fields
}

/// Opens a form, changes some fields and submits it.
pub(crate) async fn submit(user: &User, path: &str, changes: &[(&str, &str)]) -> Reply {
    let fields = fields_of(user, path).await;
    let fields = fields.iter().map(|(name, value)| (&**name, &**value));
    let fields = Vec::from_iter(fields.chain(changes.iter().copied()));
    user.post(path, &fields).await
}

/// The settings of each kind but `exec`, with [`SECRET`] wherever a secret can be.
fn of_every_kind(server: &Server) -> Vec<Value> {
    let (base, address) = (&server.url, server.address);
    let url = format!("{base}/{SECRET}");
    vec![
        json!({ "slack": url, "match": { "team": ["infra", "pay"], "group": "web" }, "after": "5m" }),
        json!({ "discord": format!("{base}?{SECRET}"), "states": ["down", "up"], "unchecked": false, "remind": "1h" }),
        json!({ "teams": format!("http://u:{SECRET}@{address}"), "match": { "a": "b, c" } }),
        json!({ "telegram": { "url": base, "token": SECRET, "chat": "-5", "topic": 7 }, "hours": "sat,sun 10:00-14:00" }),
        json!({ "mail": { "server": address.to_string(), "tls": "none", "user": "ops", "password": SECRET,
            "from": "a@example.org", "to": ["b@example.org"] } }),
        json!({ "ntfy": { "url": base, "topic": SECRET, "token": SECRET } }),
        json!({ "gotify": { "url": base, "token": SECRET }, "proxy": format!("http://u:{SECRET}@{address}") }),
        json!({ "pushover": { "url": base, "token": SECRET, "user": SECRET } }),
        json!({ "pagerduty": { "url": base, "key": SECRET } }),
        json!({ "apprise": { "url": base, "urls": [format!("pbul://{SECRET}"), format!("json://{SECRET}")] },
            "zone": "Europe/Berlin", "message": { "title": "***{{ title }}***" } }),
        json!({ "alertmanager": [url, format!("{base}/#{SECRET}")], "timeout": "3s" }),
        json!({ "webhook": { "url": url, "headers": { "X-Key": SECRET, "Accept": "text/plain" },
            "body": { "key": SECRET, "text": "***{{ title }}***" } } }),
        json!({ "alive": { "url": url, "every": "5m", "method": "POST" } }),
    ]
}

#[tokio::test]
async fn a_service_needs_only_its_url_and_a_test_keeps_the_input() {
    let (handle, _, admin) = start().await;
    let server = Server::start(|request| {
        if request.line.ends_with(SECRET) {
            empty(200)
        } else {
            response(404, "text/plain", "no_service")
        }
    });
    let (form, page) = (
        "/notifications/new?kind=slack",
        admin.get("/notifications").await.text,
    );
    assert!(page.contains("Nobody is notified") && page.contains(form));

    let wrong = format!("{}/typo", server.url);
    let reply = submit(&admin, form, &[("url", &wrong), ("action", "test")]).await;
    assert!(reply.text.contains("status 404: no_service") && reply.text.contains(&wrong));
    let url = format!("{}/{SECRET}", server.url);
    let reply = submit(&admin, form, &[("url", &url), ("action", "test")]).await;
    assert!(reply.text.contains("was delivered") && reply.text.contains(&url));
    assert!(server.requests()[1].body.contains("Test notification"));
    assert_eq!(stored(&handle, "slack"), Value::Null);

    for name in ["slack", "slack-2"] {
        assert_eq!(submit(&admin, form, &[("url", &url)]).await.status, 303);
        assert_eq!(stored(&handle, name), json!({ "slack": url }));
    }
    let reply = submit(&admin, form, &[("url", &wrong), ("name", "slack")]).await;
    assert_eq!(
        (reply.status.as_u16(), stored(&handle, "slack")),
        (409, json!({ "slack": url }))
    );
    let reply = submit(&admin, form, &[]).await;
    assert!(between(&reply.text, "id=\"url-notes\"", "</div>").contains("is missing"));
}

#[tokio::test]
async fn a_sink_named_new_can_be_edited_and_deleted() {
    let ((handle, router, admin), server) = (start().await, Server::start(|_| empty(200)));
    put(&router, "new", json!({ "slack": server.url })).await;
    let outdated = fields_of(&admin, "/notifications/new/edit").await;
    let changes = [
        ("settings", "match: { team: [pay, infra] }"),
        ("state:down", "on"),
    ];
    assert_eq!(
        submit(&admin, "/notifications/new/edit", &changes)
            .await
            .status,
        303
    );
    let expected =
        json!({ "slack": server.url, "match": { "team": ["pay", "infra"] }, "states": ["down"] });
    assert_eq!(stored(&handle, "new"), expected);

    let outdated = Vec::from_iter(outdated.iter().map(|(name, value)| (&**name, &**value)));
    assert_eq!(
        admin
            .post("/notifications/new/edit", &outdated)
            .await
            .status,
        409
    );
    assert_eq!(
        submit(&admin, "/notifications/new/delete", &[])
            .await
            .status,
        303
    );
    assert_eq!(stored(&handle, "new"), Value::Null);
}

#[tokio::test]
async fn secrets_are_never_shown_and_survive_an_unchanged_put_or_form() {
    let ((handle, router, admin), server) = (start().await, Server::start(|_| empty(200)));
    let all = of_every_kind(&server);
    assert_eq!(all.len(), notify::config::kinds().count() - 1);
    for (n, settings) in all.iter().enumerate() {
        let (name, edit) = (format!("s{n}"), format!("/notifications/s{n}/edit"));
        let created = put(&router, &name, settings.clone()).await;
        assert_eq!(created.status, 201, "{}", created.text);
        let replaced = put(&router, &name, created.json()["settings"].clone()).await;
        assert_eq!(replaced.status, 200, "{}", replaced.text);
        let saved = submit(&admin, &edit, &[]).await;
        assert_eq!(saved.status, 303, "{settings}: {}", saved.text);
        assert_eq!(stored(&handle, &name), *settings);
        let invalid = submit(&admin, &edit, &[("settings", "timeout: soon")]).await;
        assert_eq!(invalid.status, 422);
        for reply in [created, replaced, admin.get(&edit).await, invalid] {
            assert!(!reply.text.contains(SECRET), "{}", reply.text);
        }
    }
    let list = read(&router, "/v1/sinks").await.to_string();
    let page = admin.get("/notifications").await.text;
    assert!(!list.contains(SECRET) && !page.contains(SECRET));
    for harmless in [
        "b@example.org",
        "text/plain",
        "\"-5\"",
        &format!("{}/***", server.url),
    ] {
        assert!(list.contains(harmless), "{harmless}: {list}");
    }
    let mut forms = String::new();
    for n in 0..all.len() {
        forms += &admin.get(&format!("/notifications/s{n}/edit")).await.text;
    }
    let copies = Vec::from_iter(forms.split("<code>alerts:").skip(1));
    assert_eq!(copies.len(), all.len());
    for copy in copies {
        let file = format!("alerts:{}", unescape(between(copy, "", "</code>")));
        let parsed = config::parse_without_secrets("copy", &file);
        assert!(parsed.is_ok() && file.contains("${S"), "{file}: {parsed:?}");
    }
}

#[tokio::test]
async fn a_mail_user_that_equals_the_password_is_hidden() {
    let ((handle, router, admin), server) = (start().await, Server::start(|_| empty(200)));
    let settings = json!({ "mail": { "server": server.address.to_string(), "tls": "none",
        "user": SECRET, "password": SECRET, "from": "a@example.org", "to": ["b@example.org"] } });
    let created = put(&router, "s", settings.clone()).await;
    assert_eq!(created.json()["settings"]["mail"]["user"], "***");
    let edit = "/notifications/s/edit";
    assert_eq!(submit(&admin, edit, &[]).await.status, 303);
    let reply = submit(&admin, edit, &[("password", "another")]).await;
    assert!(reply.text.contains("enter the user name") && !reply.text.contains(SECRET));
    assert_eq!(stored(&handle, "s"), settings);
}

#[tokio::test]
async fn a_list_of_one_alertmanager_keeps_its_secret() {
    let ((handle, router, admin), server) = (start().await, Server::start(|_| empty(200)));
    let url = format!("{}/{SECRET}", server.url);
    let created = put(&router, "s", json!({ "alertmanager": [url] })).await;
    let replaced = put(&router, "s", created.json()["settings"].clone()).await;
    assert_eq!(replaced.status, 200, "{}", replaced.text);
    let saved = submit(&admin, "/notifications/s/edit", &[]).await;
    assert_eq!(saved.status, 303, "{}", saved.text);
    assert_eq!(stored(&handle, "s"), json!({ "alertmanager": [url] }));
}

#[tokio::test]
async fn a_path_of_ordinary_words_is_a_secret_too() {
    let (router, server) = (start().await.1, Server::start(|_| empty(200)));
    let reply = put(
        &router,
        "s",
        json!({ "ntfy": format!("{}/alerts", server.url) }),
    )
    .await;
    assert_eq!(
        reply.json()["settings"]["ntfy"],
        format!("{}/***", server.url)
    );
}

#[tokio::test]
async fn a_stored_secret_is_not_sent_elsewhere_and_a_placeholder_is_never_stored() {
    let (handle, router, _) = start().await;
    let [own, other] = [(); 2].map(|()| Server::start(|_| empty(200)));
    let hook =
        |url: &str, key: &str| json!({ "webhook": { "url": url, "headers": { "X-Key": key } } });
    let original = hook(&format!("{}/a", own.url), SECRET);
    put(&router, "s", original.clone()).await;
    let mut proxied = hook("***", "***");
    proxied["proxy"] = other.url.clone().into();
    for (name, settings, expected) in [
        ("s", hook(&other.url, "***"), "destination was changed"),
        (
            "s",
            hook(&format!("{}/b", own.url), "***"),
            "destination was changed",
        ),
        (
            "s",
            json!({ "webhook": { "url": "***", "headers": { "Host": "example.org" } } }),
            "destination was changed",
        ),
        (
            "s",
            json!({ "webhook": "***", "tls": { "server_name": "example.org" } }),
            "destination was changed",
        ),
        ("s", proxied, "destination was changed"),
        (
            "s",
            hook(&format!("{}/***", other.url), "new"),
            "no stored secret",
        ),
        ("s", hook("***", "Bearer ***"), "no stored secret"),
        ("s", json!({ "slack": "***" }), "no stored secret"),
        ("t", hook(&own.url, "***"), "no stored secret"),
    ] {
        let test = format!("/v1/sinks/{name}/test");
        let tested = call(&router, "POST", &test, &settings.to_string()).await;
        for reply in [tested, put(&router, name, settings).await] {
            reply.assert_is(422, expected);
        }
    }
    assert_eq!(
        [stored(&handle, "s"), stored(&handle, "t")],
        [original, Value::Null]
    );
    let reply = call(
        &router,
        "POST",
        "/v1/sinks/s/test",
        &hook("***", "***").to_string(),
    )
    .await;
    assert_eq!(reply.status, 200, "{}", reply.text);
    assert_eq!(own.requests()[0].header("x-key"), Some(SECRET));
    assert!(other.requests().is_empty());
}

#[tokio::test]
async fn settings_without_effect_and_misspelled_kinds_are_errors() {
    let (router, server) = (start().await.1, Server::start(|_| empty(200)));
    for (settings, expected) in [
        (
            json!({ "email": {} }),
            "unknown key 'email'; did you mean 'mail'?",
        ),
        (
            json!({ "alive": server.url, "after": "5m" }),
            "remove them from this sink",
        ),
        (
            json!({ "webhook": { "url": server.url, "body": "{{ titel }}" } }),
            "template error",
        ),
    ] {
        let reply = put(&router, "s", settings).await;
        reply.assert_is(422, expected);
    }
}

#[tokio::test]
async fn the_form_rejects_a_restricted_address_with_the_line_that_allows_it() {
    let (router, server) = (node(|_| {}).1, Server::start(|_| empty(200)));
    let admin = User::sign_in(&router, "ada-token").await;
    for action in ["save", "test"] {
        let fields = [("url", &*server.url), ("action", action)];
        let reply = submit(&admin, "/notifications/new?kind=webhook", &fields).await;
        assert_eq!(reply.status, 422);
        assert!(
            reply
                .text
                .contains("<code>api: { allow_targets: [127.0.0.1/32] }</code>")
        );
    }
    assert!(server.requests().is_empty());
}

#[tokio::test]
async fn the_list_counts_targets_and_shows_each_role_its_part() {
    let ((_, router, admin), server) = (start().await, Server::start(|_| empty(200)));
    put(&router, "all", json!({ "discord": server.url })).await;
    put(
        &router,
        "some",
        json!({ "slack": server.url, "match": { "team": "pay" } }),
    )
    .await;
    let page = admin.get("/notifications").await.text;
    assert!(page.contains("All targets (3)") && page.contains("2 targets with <code>team=pay"));
    for (token, expected) in [
        ("ada-token", [true, true, false]),
        ("otto-token", [false, true, false]),
        ("rita-token", [false, false, false]),
    ] {
        let page = page_for(&router, token, "/notifications").await;
        let parts = ["/some/edit", "/some/test", "Copy as YAML"];
        assert_eq!(parts.map(|it| page.contains(it)), expected, "{token}");
    }
    for path in ["/notifications", "/v1/sinks", "/v1/sinks/some"] {
        let text = visit(&router, path).await.text.to_lowercase();
        assert!(text.contains("some") && text.contains("slack"), "{text}");
        assert_text(&text, &[], &["pay", &server.url]);
    }
}

#[tokio::test]
async fn a_targets_page_says_who_is_notified() {
    let ((_, router, admin), server) = (start().await, Server::start(|_| empty(200)));
    let url = &server.url;
    let of_team = |team| json!({ "slack": url, "match": { "team": team } });
    put(&router, "switch", json!({ "alive": url })).await;
    let warnings = json!({ "slack": url, "states": "warning" });
    put(&router, "warnings", warnings).await;
    put(&router, "infra", of_team("infra")).await;
    let page = admin.get("/targets/shop-eu-0000").await.text;
    assert!(page.contains("Nobody would be notified"));

    put(&router, "boss", json!({ "slack": url, "after": "30m" })).await;
    put(&router, "pay", of_team("pay")).await;
    let page = admin.get("/targets/shop-eu-0000").await.text;
    let sentence = between(&page, "An outage notifies ", "</span>");
    let text = sentence
        .replace("<a href=\"/notifications\">", "")
        .replace("</a>", "");
    assert_eq!(text, "pay and boss (after 30m).");
}

#[tokio::test]
async fn a_preview_shows_both_messages_and_neither_sends_nor_saves() {
    let ((handle, _, admin), server) = (start().await, Server::start(|_| empty(200)));
    let form = "/notifications/new?kind=discord";
    let body = "***{{ items[0].name ~ '_' }}*** ${{ count }} {{ items[0].local_since }}";
    let mut fields = vec![("zone", "Asia/Tokyo"), ("message_body", body)];
    fields.push(("action", "preview"));
    for url in ["", &*server.url] {
        let reply = submit(&admin, form, &[&fields[..], &[("url", url)]].concat()).await;
        let preview = between(&reply.text, "id=\"result\"", "</section>");
        for part in [
            "**shop is down**",
            "after 12m 30s",
            r"***shop\_*** $1",
            "JST",
        ] {
            assert!(preview.contains(part), "{part}: {}", reply.text);
        }
    }
    assert!(server.requests().is_empty() && stored(&handle, "discord").is_null());

    fields.push(("url", &*server.url));
    for action in ["preview", "save"] {
        let wrong = [
            ("message_title", "{{ titel }}"),
            ("zone", "Mars"),
            ("action", action),
        ];
        let reply = submit(&admin, form, &[&fields[..], &wrong[..]].concat()).await;
        let notes = |name: &str| between(&reply.text, &format!("id=\"{name}-notes\""), "</div>");
        assert_eq!(reply.status, 422);
        assert!(notes("message_title").contains("undefined") && notes("zone").contains("Mars"));
        assert!(!notes("message_body").contains("invalid"));
    }

    fields.push(("action", "save"));
    assert_eq!(submit(&admin, form, &fields).await.status, 303);
    let edit = "/notifications/discord/edit";
    admin.assert_sees(edit, body).await;
    assert_eq!(submit(&admin, edit, &[]).await.status, 303);
    assert_eq!(
        stored(&handle, "discord"),
        json!({ "discord": server.url, "zone": "Asia/Tokyo", "message": { "body": body } })
    );
}

#[tokio::test]
async fn the_form_sets_hours_and_the_list_shows_that_a_sink_is_outside_them() {
    let ((handle, _, admin), server) = (start().await, Server::start(|_| empty(200)));
    let form = "/notifications/new?kind=slack";
    let reply = submit(&admin, form, &[("url", &server.url), ("hours", "9-5")]).await;
    assert!(between(&reply.text, "id=\"hours-notes\"", "</div>").contains("9-5"));

    let hour = (handle.clock().wall().0 / 3_600_000 + 12) % 24;
    let ranges = ["mon-fri", "sat,sun"].map(|days| format!("{days} {hour}:00-{hour}:30"));
    submit(
        &admin,
        form,
        &[("url", &server.url), ("hours", &ranges.join("\r\n"))],
    )
    .await;
    submit(&admin, "/notifications/slack/edit", &[("after", "1m")]).await;
    assert_eq!(
        stored(&handle, "slack"),
        json!({ "slack": server.url, "hours": ranges, "after": "1m" })
    );
    let page = admin.get("/notifications").await.text;
    assert!(page.contains("Outside its hours until") && page.contains(&ranges.join("; ")));
}

/// Sinks whose templates a config file accepts with a warning, each with a part of that warning.
fn doubtful_sinks(server: &Server) -> Vec<(Value, &'static str)> {
    let headers = json!({ "Content-Type": "application/x-www-form-urlencoded" });
    let hook =
        |body: &str| json!({ "webhook": { "url": server.url, "headers": headers, "body": body } });
    let chat = |title: &str| json!({ "slack": server.url, "message": { "title": title } });
    vec![
        (
            hook("To={{ items[0].labels.phone | default('+49') }}"),
            "urlencode",
        ),
        (hook("a=${PRIVATE}"), "variables are not replaced in 'body'"),
        (hook("a=[ENDPOINT_NAME]"), "a placeholder of Gatus"),
        (chat("{title}"), "double braces"),
        (
            chat("${PRIVATE}"),
            "variables are not replaced in 'message'",
        ),
    ]
}

#[tokio::test]
async fn every_route_accepts_a_template_that_a_file_accepts_and_returns_its_warning() {
    let server = Server::start(|_| empty(200));
    for (sink, warning) in doubtful_sinks(&server) {
        let router = start().await.1;
        let import =
            json!({ "items": [{ "section": "alerts", "name": "copy", "settings": sink }] });

        let tested = call(&router, "POST", "/v1/sinks/s/test", &sink.to_string()).await;
        let saved = put(&router, "s", sink).await;
        let plain = put(&router, "s", json!({ "slack": server.url })).await;
        let changes = read(&router, "/v1/changes").await;
        let id = changes["items"][0]["id"].as_str().unwrap();
        let restored = call(&router, "POST", &format!("/v1/changes/{id}/restore"), "").await;
        let imported = call(&router, "POST", "/v1/import", &import.to_string()).await;

        for (reply, status) in [(tested, 200), (saved, 201), (restored, 200)] {
            assert_eq!(reply.status, status, "{}", reply.text);
            assert_text(
                reply.json()["warnings"][0].as_str().unwrap(),
                &[warning, "'s'"],
                &[],
            );
        }
        assert_eq!(plain.json().get("warnings"), None);
        assert_eq!(imported.json()["items"][0]["outcome"], "added");
        assert_text(
            imported.json()["warnings"][0]["text"].as_str().unwrap(),
            &[warning],
            &[],
        );
    }
}

#[tokio::test]
async fn the_form_shows_the_warning_about_a_template_after_a_test_and_after_saving() {
    let (handle, router, admin) = start().await;
    let server = Server::start(|_| empty(200));
    let sink = json!({ "slack": server.url, "message": { "title": "{title}" } });
    put(&router, "s", sink).await;
    let path = "/notifications/s/edit";

    let tested = submit(&admin, path, &[("action", "test")]).await;
    let saved = submit(&admin, path, &[("after", "5m")]).await;

    assert_text(&tested.text, &["was delivered", "double braces"], &[]);
    assert_text(&saved.text, &["is saved", "double braces"], &[]);
    assert_eq!(stored(&handle, "s")["after"], "5m");
}
