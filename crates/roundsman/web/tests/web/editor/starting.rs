//! Adding a target from an address, from the fields of its kind, from the defaults or from another target.

use probes::target::target_with_secrets;
use serde_json::json;

use super::{add, added, admin, errors, fields, open, parsed, put, save, stored, submit};
use crate::fake;
use crate::schema::send_as;
use crate::user::{between, configure};

#[tokio::test]
async fn an_address_alone_gives_the_kind_and_an_unused_name() {
    let (handle, user) = admin().await;
    configure(&handle, |it| {
        it.allow_targets = vec!["127.0.0.0/8".parse().unwrap()]
    });
    let page = user.get("/new-target").await.text;
    let first = between(&page, "<input id=", ">");
    assert!(first.starts_with("\"address\"") && first.contains("autofocus"));
    for (kind, address, name, probe) in [
        (
            "",
            "a.localhost",
            "a.localhost",
            json!({ "http": "https://a.localhost" }),
        ),
        (
            "",
            "a.localhost/up",
            "a.localhost-2",
            json!({ "http": "https://a.localhost/up" }),
        ),
        (
            "",
            "http://ann:pw@a.localhost/?k=1",
            "a.localhost-3",
            json!({ "http": "http://ann:pw@a.localhost/?k=1" }),
        ),
        (
            "",
            "a.localhost:22",
            "a.localhost:22",
            json!({ "tcp": "a.localhost:22" }),
        ),
        ("", "192.0.2.1", "192.0.2.1", json!({ "icmp": "192.0.2.1" })),
        (
            "",
            "2001:db8::1",
            "2001:db8::1",
            json!({ "icmp": "2001:db8::1" }),
        ),
        (
            "",
            "wss://b.localhost/",
            "b.localhost",
            json!({ "websocket": "wss://b.localhost/" }),
        ),
        (
            "",
            "postgres://ann@c.localhost/db",
            "c.localhost",
            json!({ "postgres": "postgres://ann@c.localhost/db" }),
        ),
        (
            "",
            "mysql://ann@my.localhost/db",
            "my.localhost",
            json!({ "mysql": "mysql://ann@my.localhost/db" }),
        ),
        (
            "",
            "grpcs://d.localhost",
            "d.localhost",
            json!({ "grpc": { "address": "d.localhost", "tls": true } }),
        ),
        (
            "grpc",
            "https://h.localhost:443",
            "h.localhost:443",
            json!({ "grpc": { "address": "h.localhost:443", "tls": true } }),
        ),
        (
            "tcp",
            "tls://i.localhost:993",
            "i.localhost:993",
            json!({ "tcp": { "address": "i.localhost:993", "tls": true } }),
        ),
        (
            "",
            "dns://e.example",
            "e.example",
            json!({ "dns": "e.example" }),
        ),
        (
            "http",
            "f.localhost:8443",
            "f.localhost:8443",
            json!({ "http": "https://f.localhost:8443" }),
        ),
        (
            "tls",
            "https://g.localhost/",
            "g.localhost",
            json!({ "tls": "g.localhost" }),
        ),
    ] {
        let changes = [("kind", kind), ("address", address), ("action", "infer")];
        let inferred = submit(&user, "/new-target", &fields(&page), &changes)
            .await
            .json();
        assert_eq!(inferred["name"], name);
        assert!(!kind.is_empty() || probe.get(inferred["kind"].as_str().unwrap()).is_some());
        let saved = submit(&user, "/new-target", &fields(&page), &changes[..2]).await;
        assert_eq!(saved.status, 303, "{address}: {:?}", errors(&saved.text));
        let definition = handle.view().get(name).expect(name).definition();
        assert_eq!(definition.probe, parsed(&probe).unwrap().probe, "{address}");
    }
}

#[tokio::test]
async fn ordinary_targets_need_no_yaml() {
    let url = "https://192.0.2.1/";
    let http = |mut keys: serde_json::Value| {
        keys["url"] = url.into();
        json!({ "http": keys })
    };
    #[rustfmt::skip]
    let targets = [
        (vec![("address", url)], http(json!({}))),
        (
            vec![("address", url), ("keyword", "Total (${net}): 1.50"), ("absent_keyword", "error?"), ("body", "a|b")],
            http(json!({ "expect": { "body": { "matches": [r"Total \(\$\{net\}\): 1\.50", "a|b"], "not_matches": r"error\?" } } })),
        ),
        (
            vec![("address", url), ("bearer", "s3${cret}"), ("json_path", "status"), ("json_value", "ok")],
            http(json!({ "auth": { "bearer": { "token": "s3$${cret}" } }, "expect": { "body": { "json": { "path": "$.status", "equals": "ok" } } } })),
        ),
        (
            vec![("address", url), ("json_path", "$.queue"), ("json_comparison", "less"), ("json_value", "10"), ("no_redirects", "on")],
            http(json!({ "follow_redirects": false, "expect": { "body": { "json": { "path": "$.queue", "less": 10 } } } })),
        ),
        (
            vec![("address", url), ("method", "POST"), ("headers", "Content-Type: text/plain\r\nX-A: b:c"), ("request_body", "${a}\r\nb")],
            http(json!({ "method": "POST", "headers": { "Content-Type": "text/plain", "X-A": "b:c" }, "body": "$${a}\nb" })),
        ),
        (
            vec![("address", url), ("insecure", "on"), ("username", "ann"), ("password", "pw")],
            http(json!({ "tls": { "verify": false }, "auth": { "basic": { "username": "ann", "password": "pw" } } })),
        ),
        (
            vec![("address", "192.0.2.1:5432"), ("depends_on", "login-eu-0001"), ("warn_latency", "1s"), ("from", "eu, us")],
            json!({ "tcp": "192.0.2.1:5432", "depends_on": "login-eu-0001", "warn": { "latency": "1s" }, "from": ["eu", "us"] }),
        ),
        (
            vec![("address", "udp://192.0.2.1:7"), ("send", r"PING\r\n"), ("expect", "PONG"), ("from_each", "all")],
            json!({ "udp": { "address": "192.0.2.1:7", "dialogue": [{ "send": "PING\r\n" }, { "expect": "PONG" }] }, "from": { "each": "all" } }),
        ),
        (vec![("address", "192.0.2.1")], json!({ "icmp": "192.0.2.1" })),
        (
            vec![("kind", "dns"), ("address", "a.example"), ("dns_type", "MX"), ("dns_server", "192.0.2.53"), ("dns_records", "10 mail.example")],
            json!({ "dns": { "name": "a.example", "type": "MX", "server": "192.0.2.53", "expect": { "records": "10 mail.example" } } }),
        ),
        (
            vec![("kind", "tls"), ("address", "192.0.2.1:587"), ("starttls", "smtp"), ("warn_certificate", "30d")],
            json!({ "tls": { "address": "192.0.2.1:587", "starttls": "smtp" }, "warn": { "cert_valid_for": "30d" } }),
        ),
        (
            vec![("kind", "tls"), ("address", "192.0.2.1:25"), ("starttls", "smtp"), ("warn_certificate", "off")],
            json!({ "tls": { "address": "192.0.2.1:25", "starttls": "smtp" }, "warn": { "cert_valid_for": "off" } }),
        ),
        (
            vec![("kind", "domain"), ("address", "a.example"), ("domain_expires", "2099-03-01")],
            json!({ "domain": { "name": "a.example", "expires": "2099-03-01" } }),
        ),
        (
            vec![("kind", "domain"), ("address", "https://www.a.example/shop"), ("warn_domain", "60d")],
            json!({ "domain": "www.a.example", "warn": { "domain_valid_for": "60d" } }),
        ),
        (
            vec![("kind", "push"), ("cron", "0 3 * * *"), ("zone", "Europe/Berlin"), ("grace", "30m"), ("push_token", "own")],
            json!({ "push": { "cron": "0 3 * * *", "zone": "Europe/Berlin", "grace": "30m", "token": "own" } }),
        ),
    ];
    for (mut changes, expected) in targets {
        let (handle, user) = admin().await;
        let empty = open(&user, "/new-target").await;
        assert!(
            // A single node hides the section on zones.
            (changes.iter()).all(|it| empty.contains_key(it.0) != it.0.starts_with("from")),
            "{changes:?}"
        );
        changes.push(("name", "t"));
        let saved = submit(&user, "/new-target", &empty, &changes).await;
        assert_eq!(
            stored(&handle),
            added(&expected),
            "{:?}",
            errors(&saved.text)
        );

        let form = open(&user, "/targets/t/edit").await;
        assert_eq!(form["settings"], "", "{expected}");
        assert_eq!(save(&user, &form, &[]).await.status, 303);
        assert_eq!(stored(&handle), added(&expected));
    }
}

#[tokio::test]
async fn a_section_is_collapsed_unless_it_has_a_value_or_an_error() {
    let (_, user) = admin().await;
    let open_sections = |page: &str| {
        let open = page.split(" open><summary>").skip(1);
        Vec::from_iter(open.map(|it| between(it, "", "<").to_owned()))
    };
    assert!(open_sections(&user.get("/new-target").await.text).is_empty());
    let page = add(&user, &[("method", "POST"), ("username", "ann")]).await;
    assert_eq!(open_sections(&page.text), ["Request", "Authentication"]);
}

#[tokio::test]
async fn a_new_heartbeat_gets_a_token_of_its_own() {
    let (handle, user) = admin().await;
    let form = open(&user, "/new-target?kind=push").await;
    submit(&user, "/new-target", &form, &[("every", "1d")]).await;
    submit(&user, "/new-target", &form, &[("every", "2d")]).await;
    let copy = open(&user, "/new-target?clone=heartbeat").await;
    submit(&user, "/new-target", &copy, &[]).await;
    let mut tokens = std::collections::BTreeSet::new();
    for name in ["heartbeat", "heartbeat-2", "heartbeat-3"] {
        let keys = target_with_secrets(&handle.view().get(name).expect(name).definition());
        let token = keys["push"]["token"].as_str().unwrap().to_owned();
        let path = format!("/v1/push/{name}?token={token}");
        assert_eq!(
            send_as(&user.router, "", "POST", &path, "").await.status,
            200
        );
        assert!(token.len() == 32 && tokens.insert(token));
    }
}

#[tokio::test]
async fn the_defaults_are_prefilled_and_do_not_hinder_a_heartbeat() {
    let (handle, user) = admin().await;
    let text = "defaults: { interval: 1m, timeout: 9s, fall: 5, from: { each: all } }";
    let config = config::parse("config", text, &|_| None).unwrap();
    configure(&handle, |it| it.defaults = config.defaults);
    let form = open(&user, "/new-target").await;
    submit(
        &user,
        "/new-target",
        &form,
        &[("name", "t"), ("address", "192.0.2.1")],
    )
    .await;
    let expected = json!({ "icmp": "192.0.2.1", "interval": "1m", "timeout": "9s", "fall": 5, "from": { "each": "all" } });
    assert_eq!(stored(&handle), parsed(&expected));
    let saved = submit(
        &user,
        "/new-target",
        &form,
        &[("kind", "push"), ("every", "1d")],
    )
    .await;
    assert_eq!(saved.status, 303, "{:?}", errors(&saved.text));
}

#[tokio::test]
async fn suggestions_are_existing_values_and_bounded() {
    let handle = fake::populated(1_000);
    configure(&handle, |_| {});
    let user = crate::user::User::sign_in(&roundsman_web::router(handle), "ada-token").await;
    let page = user.get("/new-target").await.text;
    for (field, value) in [
        ("group", "storage"),
        ("labels", "team=pay"),
        ("depends_on", "cart-ap-0019"),
    ] {
        let list = between(
            &page,
            &format!("<datalist id=\"{field}-list\">"),
            "</datalist>",
        );
        assert!(list.contains(&format!("\"{value}\"")), "{field}");
        assert!(list.matches("<option").count() <= 200, "{field}");
    }
}

#[tokio::test]
async fn a_clone_has_the_settings_but_not_the_secrets() {
    let (handle, user) = admin().await;
    let target = |token: &str| json!({ "http": { "url": "https://192.0.2.1/", "auth": { "bearer": { "token": token } } }, "group": "web" });
    put(&user, &target("hunter2")).await;
    // A target from the file, whose secret is a variable.
    let from_file = probes::target::parse_target("t", &target("${TOKEN}").to_string(), &|_| {
        Some("hunter2".into())
    });
    fake::redefine(&handle, "login-eu-0001", |it| {
        it.probe = from_file.unwrap().probe
    });
    for name in ["t", "login-eu-0001"] {
        let page = user.get(&format!("/new-target?clone={name}")).await.text;
        let form = fields(&page);
        assert!(!page.contains("hunter2") && form["group"] == "web" && form["settings"].is_empty());
        let refused = submit(&user, "/new-target", &form, &[]).await;
        assert_eq!(errors(&refused.text)[0].0, "bearer");
        submit(&user, "/new-target", &form, &[("bearer", "other")]).await;
        let copy = handle
            .view()
            .get(&format!("{name}-2"))
            .unwrap()
            .definition();
        assert_eq!(copy.probe, parsed(&target("other")).unwrap().probe);
    }
    assert_eq!(user.get("/new-target?clone=none").await.status, 404);
}

#[tokio::test]
async fn a_scheme_that_the_kind_would_ignore_is_refused() {
    let (handle, user) = admin().await;
    let reply = add(
        &user,
        &[("kind", "tcp"), ("address", "imaps://192.0.2.1:993")],
    )
    .await;
    assert!(errors(&reply.text)[0].1.contains("does not apply") && stored(&handle).is_none());
}

#[tokio::test]
async fn the_empty_fields_of_a_heartbeat_stay_automatic_in_an_edit() {
    let (handle, user) = admin().await;
    put(&user, &json!({ "push": "1d" })).await;
    save(
        &user,
        &open(&user, "/targets/t/edit").await,
        &[("every", "1h")],
    )
    .await;
    assert_eq!(stored(&handle), parsed(&json!({ "push": "1h" })));

    put(&user, &json!({ "push": { "every": "1h", "token": "old" } })).await;
    save(
        &user,
        &open(&user, "/targets/t/edit").await,
        &[("push_token", "")],
    )
    .await;
    let keys = target_with_secrets(&stored(&handle).unwrap());
    assert_eq!(keys["push"]["token"].as_str().map(str::len), Some(32));
}

#[tokio::test]
async fn the_editor_proposes_a_token_for_a_job_only_on_request() {
    let (handle, user) = admin().await;
    put(&user, &json!({ "push": "1d" })).await;
    assert_eq!(open(&user, "/targets/t/edit").await["push_token"], "");

    let form = open(&user, "/targets/t/edit?add=token").await;
    assert_eq!(form["push_token"].len(), 32);
    assert_eq!(save(&user, &form, &[]).await.status, 303);
    let keys = target_with_secrets(&stored(&handle).unwrap());
    assert_eq!(keys["push"]["token"], form["push_token"]);

    let again = open(&user, "/targets/t/edit?add=token").await;
    save(&user, &again, &[]).await;
    assert_eq!(target_with_secrets(&stored(&handle).unwrap()), keys);
}
