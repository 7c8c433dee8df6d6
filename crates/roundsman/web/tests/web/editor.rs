//! Adding, testing, editing and deleting targets with the forms, without JavaScript.
//!
//! Saving looks up new host names, so the saved targets have IP addresses or names under `localhost`. The fake node
//! never checks them.

mod starting;
mod timing;

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::handle::NodeHandle;
use health::Definition;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::fake;
use crate::schema::{Reply, send};
use crate::user::{User, between, configure, node};

type Fields = BTreeMap<String, String>;

async fn admin() -> (Arc<NodeHandle>, User) {
    let (handle, router) = node(|_| {});
    (handle, User::sign_in(&router, "ada-token").await)
}

/// The values that a browser would submit for the page's form.
fn fields(page: &str) -> Fields {
    let text = |html: &str| {
        let html = html.replace("&quot;", "\"").replace("&lt;", "<");
        html.replace("&gt;", ">").replace("&amp;", "&")
    };
    let main = between(page, "<main>", "</main>");
    let mut all = Fields::new();
    let mut add = |tag: &str, value| all.insert(between(tag, "name=\"", "\"").to_owned(), value);
    for input in main.split("<input ").skip(1) {
        match between(input, "", ">") {
            tag if !tag.contains("type=\"checkbox\"") => {
                add(tag, text(between(tag, "value=\"", "\"")))
            }
            tag => add(
                tag,
                if tag.contains(" checked") { "on" } else { "" }.to_owned(),
            ),
        };
    }
    for select in main.split("<select ").skip(1) {
        let selected = between(select, "", "</select>").split_once("\" selected>");
        let value = selected.and_then(|it| it.0.rsplit('"').next());
        add(select, value.unwrap_or_default().to_owned());
    }
    for area in main.split("<textarea ").skip(1) {
        add(
            area,
            text(between(area, ">\n", "</textarea>")).replace('\n', "\r\n"),
        );
    }
    all
}

/// The names of the fields that show an error, and the errors.
fn errors(page: &str) -> Vec<(&str, &str)> {
    let fields = page.split("<label for=\"").skip(1);
    let invalid = fields.filter(|it| it.contains("aria-invalid"));
    Vec::from_iter(invalid.map(|it| {
        (
            between(it, "", "\""),
            between(it, "class=\"invalid\">", "</p>"),
        )
    }))
}

async fn submit(user: &User, path: &str, form: &Fields, changes: &[(&str, &str)]) -> Reply {
    let form = form.iter().map(|(name, value)| (&**name, &**value));
    user.post(path, &Vec::from_iter(form.chain(changes.iter().copied())))
        .await
}

async fn open(user: &User, path: &str) -> Fields {
    fields(&user.get(path).await.text)
}

async fn save(user: &User, form: &Fields, changes: &[(&str, &str)]) -> Reply {
    submit(user, "/targets/t/edit", form, changes).await
}

async fn add(user: &User, changes: &[(&str, &str)]) -> Reply {
    let defaults = [
        ("name", "t"),
        ("kind", "http"),
        ("address", "https://192.0.2.1/"),
    ];
    user.post("/new-target", &[&defaults, changes].concat())
        .await
}

async fn put(user: &User, body: &Value) {
    let reply = send(&user.router, "PUT", "/v1/targets/t", &body.to_string()).await;
    assert!(reply.status.is_success(), "{body}: {}", reply.text);
}

fn stored(handle: &NodeHandle) -> Option<Definition> {
    let definition = handle.view().get("t")?.definition();
    Some(Arc::unwrap_or_clone(definition))
}

fn parsed(body: &Value) -> Option<Definition> {
    Some(probes::target::parse_target("t", &body.to_string(), &|_| None).expect("a valid target"))
}

/// Like [`parsed`], with the timeout that the form gives a new target.
fn added(body: &Value) -> Option<Definition> {
    let mut body = body.clone();
    if body.get("push").is_none() {
        body["timeout"] = "10s".into();
    }
    parsed(&body)
}

#[tokio::test]
async fn fields_and_yaml_make_the_same_target_as_the_api() {
    let (handle, user) = admin().await;
    let form = [
        ("status", "200, 301-302"),
        ("body", "ok|fine"),
        ("interval", " 1m "),
        ("fall", "2 of 4"),
        ("group", "web"),
        ("labels", "team=pay, env = prod,"),
        ("public", "Shop"),
        (
            "settings",
            "http:\r\n  expect: { latency: 1s }\r\nlabels: { v: 1.10 }",
        ),
    ];
    assert_eq!(add(&user, &form).await.header("location"), "/targets/t");
    let expect =
        json!({ "status": [200, "301-302"], "body": { "matches": "ok|fine" }, "latency": "1s" });
    let expected = added(&json!({
        "http": { "url": "https://192.0.2.1/", "expect": expect },
        "interval": "1m", "fall": "2 of 4", "group": "web",
        "labels": { "team": "pay", "env": "prod", "status_page": "Shop", "v": "1.10" },
    }));
    assert_eq!(stored(&handle), expected);

    let again = add(&user, &[]).await;
    assert_eq!(
        (again.status.as_u16(), errors(&again.text)[0].0),
        (409, "name")
    );
    assert_eq!(stored(&handle), expected);
}

#[tokio::test]
async fn each_error_is_shown_at_its_field_and_the_input_is_kept() {
    let (handle, user) = admin().await;
    let check = async |form: &[(&str, &str)], field: &str, message: &str| {
        let page = add(&user, form).await;
        let found = errors(&page.text);
        assert!(
            page.status == 422 && found.len() == 1,
            "{form:?}: {found:?}"
        );
        assert!(
            found[0].0 == field && found[0].1.contains(message),
            "{form:?}: {found:?}"
        );
        for (name, value) in form {
            assert_eq!(fields(&page.text)[*name].replace('\r', ""), *value);
        }
    };
    for (field, value, message) in [
        ("name", "a\tb", "control"),
        ("name", "..", "URL"),
        ("address", "", "Enter the address"),
        ("address", "\"><b>shop", "Invalid URL"),
        ("settings", "group: ${HOME}", "only in config files"),
        ("headers", "Accept", "name: value"),
        ("password", "secret", "both a user name and a password"),
        ("json_value", "ok", "JSON path is missing"),
        (
            "depends_on",
            "gatewey",
            "No other target is named 'gatewey'",
        ),
        ("dns_server", "192.0.2.53", "does not apply"),
        ("status", "200, ok", "'Expected status' must"),
        ("body", "(", "regex"),
        ("interval", "often", "Invalid duration"),
        ("timeout", "1h", "Timeout 1h is longer than interval 10s"),
        ("fall", "0", "'Failures until down' must"),
        ("rise", "x", "'Successes until up' must"),
        ("labels", "a=1, a=2", "conflicts"),
        (
            "settings",
            "\nconfirm: 1\nconfrim: 2",
            "Line 3: unknown key",
        ),
        ("settings", "http: [", "invalid YAML"),
        ("settings", "</textarea>", "expected keys"),
        ("settings", "name: other", "remove 'name'"),
    ] {
        check(&[(field, value)], field, message).await;
    }
    check(
        &[("rise", "1"), ("settings", "rise: 2")],
        "rise",
        "conflicts",
    )
    .await;
    check(
        &[("kind", "udp"), ("address", "db:1")],
        "send",
        "text to send",
    )
    .await;
    check(&[("settings", "tcp: db:1")], "kind", "'tcp'").await;
    check(
        &[("kind", ""), ("address", "redis://db:6379")],
        "address",
        "host:port",
    )
    .await;
    check(
        &[("kind", "push"), ("address", "")],
        "every",
        "period or a cron",
    )
    .await;
    check(
        &[("kind", "push"), ("every", "1d")],
        "address",
        "no address",
    )
    .await;
    check(
        &[("json_path", "$.status")],
        "json_value",
        "Enter the value",
    )
    .await;
    check(
        &[("kind", "tcp"), ("address", "db:1"), ("status", "200")],
        "status",
        "does not apply",
    )
    .await;
    check(
        &[("kind", "http_steps"), ("address", "")],
        "settings",
        "steps",
    )
    .await;
    assert_eq!(stored(&handle), None);
}

/// A target of each kind, with `hunter2` wherever the kind can have a secret.
fn examples() -> Vec<Value> {
    let url = "https://ann:hunter2@shop.example/?key=hunter2";
    let dialogue = json!([{ "send": "AUTH hunter2\r\n" }, { "send_hex": "68756e74657232" }, { "expect": "^\\+OK" }]);
    let oauth2 = json!({
        "token_url": "https://login.example/?key=hunter2", "client_id": "id", "client_secret": "hunter2",
        "endpoint_params": { "assertion": "hunter2" },
    });
    vec![
        json!({
            "http": {
                "url": url, "method": "POST", "body": "a=hunter2\r\n", "max_redirects": 3,
                "headers": { "X-Key": "hunter2", "Accept": "*/*" },
                "expect": {
                    "status": [200, "300-399"],
                    "body": { "matches": [" a", "b"], "json": [{ "path": "$.a", "equals": "1" }, { "path": "$.b", "equals": 1.5 }] },
                },
            },
            "fall": "2 of 5", "confirm": 1, "paused": true, "group": " $${odd} ", "from": ["eu-1"],
            "labels": { "a": "1,2", "b=c": "d", "e": "", "f": "null", "g": "\u{2028}😀\u{85}", "status_page": "Shop" },
            "warn": { "latency": "1s" }, "depends_on": ["login-eu-0001"],
        }),
        json!({ "http": { "url": "https://a.example/", "auth": { "basic": { "username": "hunter2", "password": "hunter2" } } } }),
        json!({ "http": { "url": "https://a.example/", "auth": { "oauth2": oauth2 } } }),
        json!({ "http_steps": [
            { "name": "a", "url": url, "capture": { "id": { "json": "$.id" } } },
            { "name": "b", "url": "https://a.example/((id))?key=hunter2", "method": "POST", "body": "((id))hunter2",
              "headers": { "X-Id": "((id))" }, "auth": { "bearer": { "token": "hunter2" } } },
        ] }),
        json!({ "websocket": { "url": "wss://a.example/?key=hunter2", "send": "hunter2", "expect": "ok" } }),
        json!({ "tcp": { "address": "db.example:6379", "dialogue": dialogue } }),
        json!({ "udp": { "address": "db.example:53", "dialogue": dialogue } }),
        json!({ "postgres": "postgres://ann:hunter2@db.example/shop" }),
        json!({ "postgres": { "address": "db.example", "user": "ann", "password": "hunter2" } }),
        json!({ "mysql": "mariadb://ann:hunter2@db.example/shop" }),
        json!({ "mysql": { "address": "db.example", "user": "ann", "password": "hunter2" } }),
        json!({ "push": { "every": "1h", "token": "hunter2" } }),
        json!({ "push": { "cron": "0 3 * * *", "zone": "Europe/Berlin" } }),
        json!({ "tls": "a.example:443" }),
        json!({ "tcp": { "address": "a.example:1", "tls": true, "dialogue": [{ "send": "a\\n\n" }, { "expect": "[$${a}]" }] } }),
        json!({ "icmp": "a.example", "from": ["any"] }),
        json!({ "icmp": "a.example", "from": { "each": "all", "down_if": "any" }, "timeout": "1s" }),
        json!({ "http": { "url": "https://a.example/a$$b", "body": "\nab", "follow_redirects": false, "expect": { "body": {
            "matches": ["a\\.b", "c+"], "not_matches": "\\d", "json": { "path": "$.a", "equals": "true" },
        } } } }),
        json!({ "dns": { "name": "a.example", "type": "MX" } }),
        json!({ "icmp": { "address": "a.example", "packets": 3, "source": "192.0.2.7", "ttl": 9 } }),
        json!({ "domain": { "name": "a.example", "expires": "2099-03-01" } }),
        json!({ "domain": "a.example", "warn": { "domain_valid_for": "60d" } }),
        json!({ "domain": { "name": "a.example", "server": "https://192.0.2.1/rdap/", "tls": { "verify": false } } }),
        json!({ "grpc": { "address": "a.example:443", "service": "shop" } }),
        json!({ "docker": "shop-web-1", "from": { "node": "host-1" } }),
    ]
}

#[tokio::test]
async fn an_edit_changes_only_its_field_and_shows_no_secret() {
    let (handle, user) = admin().await;
    let mut untested = Vec::from_iter(probes::Probe::kinds());
    for mut target in examples() {
        untested.retain(|kind| target.get(kind).is_none());
        put(&user, &target).await;
        let page = user.get("/targets/t/edit").await;
        assert_eq!(page.status, 200, "{target}");
        let form = fields(&page.text);
        let invalid = save(&user, &form, &[("interval", "x")]).await;
        for text in [&page.text, &invalid.text] {
            assert!(
                !text.contains("hunter2") && !text.contains("68 75 6e"),
                "{text}"
            );
        }
        let form = fields(&invalid.text);
        let saved = save(&user, &form, &[("interval", "7m")]).await;
        assert_eq!(saved.status, 303, "{target}: {:?}", errors(&saved.text));
        target["interval"] = "7m".into();
        assert_eq!(stored(&handle), parsed(&target), "{target}");
    }
    assert_eq!(untested, ["exec"], "add the new kind to the examples");
}

#[tokio::test]
async fn an_edit_keeps_a_key_in_the_path_without_showing_it() {
    let (handle, user) = admin().await;
    let url = "https://a.example/v3/hunter2Lw2KpXv9RbN4mYc8/health";
    for mut target in [
        json!({ "http": url }),
        json!({ "websocket": url.replace("https", "wss") }),
        json!({ "http_steps": [{ "name": "a", "url": url }] }),
        json!({ "domain": { "name": "example.org", "server": url }, "interval": "2h" }),
    ] {
        put(&user, &target).await;
        let page = user.get("/targets/t/edit").await.text;
        assert!(
            page.contains("/v3/***/health") && !page.contains("hunter2"),
            "{page}"
        );
        let saved = save(&user, &fields(&page), &[("interval", "7h")]).await;
        assert_eq!(saved.status, 303, "{target}: {:?}", errors(&saved.text));
        target["interval"] = "7h".into();
        assert_eq!(stored(&handle), parsed(&target), "{target}");
    }
}

#[tokio::test]
async fn a_placeholder_is_never_stored_and_never_gets_another_secret() {
    let (handle, user) = admin().await;
    let tcp = |steps: Value| json!({ "tcp": { "address": "db:1", "dialogue": steps } });
    let (first, second) = (
        json!({ "send": "USER first" }),
        json!({ "send": "PASS second" }),
    );
    let (hidden, ok) = (json!({ "send": "***" }), json!({ "expect": "ok" }));
    let original = tcp(json!([first, second]));
    for (edited, expected) in [
        (
            json!([ok, hidden, hidden]),
            Some(json!([ok, first, second])),
        ),
        (
            json!([{ "send": "new" }, hidden]),
            Some(json!([{ "send": "new" }, second])),
        ),
        (json!([hidden]), None),
        (json!([hidden, { "send": "*** more" }]), None),
    ] {
        put(&user, &original).await;
        let form = open(&user, "/targets/t/edit").await;
        let settings = json!({ "tcp": { "dialogue": edited } }).to_string();
        let page = save(&user, &form, &[("settings", &settings)]).await;
        assert_eq!(
            errors(&page.text).len(),
            usize::from(expected.is_none()),
            "{edited}"
        );
        assert_eq!(
            stored(&handle),
            parsed(&expected.map_or(original.clone(), tcp))
        );
    }
    put(&user, &json!({ "http": "https://a.example/?key=hunter2" })).await;
    let form = open(&user, "/targets/t/edit").await;
    let moved = [("address", "https://b.example/?key=***")];
    let page = save(&user, &form, &moved).await;
    assert!(
        matches!(errors(&page.text)[..], [("address", text)] if text.contains("enter the secret again"))
    );
}

#[tokio::test]
async fn a_stored_secret_does_not_follow_a_new_destination() {
    let (handle, user) = admin().await;
    let examples = examples();
    let [
        _,
        basic,
        oauth2,
        steps,
        _,
        tcp,
        _,
        _,
        postgres,
        _,
        mysql,
        ..,
    ] = &examples[..]
    else {
        panic!("too few examples");
    };
    let resolver = "http:\r\n  resolver: 192.0.2.1:53\r\n";
    let pattern = json!({ "http": {
        "url": "https://a.example/?key=hunter2", "expect": { "body": { "matches": "[***]" } },
    } });
    for (target, field, from, to, is_saved) in [
        (basic, "address", "a.example", "b.example", false),
        (basic, "address", "a.example", "a.example:8443", false),
        (basic, "address", "https", "http", false),
        (basic, "settings", "", resolver, false),
        (oauth2, "address", "a.example", "b.example", false),
        (
            oauth2,
            "settings",
            "login.example/?key=***",
            "a.example/",
            false,
        ),
        (
            steps,
            "settings",
            "a.example/((id))?key=***",
            "b.example/((id))",
            false,
        ),
        (tcp, "address", "db.example", "b.example", false),
        (postgres, "address", "db.example", "b.example", false),
        (mysql, "address", "db.example", "b.example", false),
        (basic, "address", "a.example/", "a.example:443/health", true),
        (
            &pattern,
            "address",
            "a.example/?key=***",
            "192.0.2.1/",
            true,
        ),
    ] {
        put(&user, target).await;
        let form = open(&user, "/targets/t/edit").await;
        let value = form[field].replace(from, to);
        let page = save(&user, &form, &[(field, &value)]).await;
        assert_eq!(stored(&handle) != parsed(target), is_saved, "{value}");
        if !is_saved {
            let changes = [(field, &*value), ("action", "test")];
            let tested = save(&user, &form, &changes).await;
            for page in [page, tested] {
                let found = errors(&page.text);
                assert!(found[0].1.contains("destination was changed"), "{found:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_concurrent_change_stops_an_edit_or_deletion() {
    let (handle, user) = admin().await;
    let confirm = async |form: &Fields| submit(&user, "/targets/t/delete", form, &[]).await;
    let job = |token: &str| json!({ "push": { "every": "1h", "token": token } });
    put(&user, &job("first")).await;
    let edit = open(&user, "/targets/t/edit").await;
    let delete = open(&user, "/targets/t/delete").await;
    put(&user, &job("second")).await;
    let page = save(&user, &edit, &[("group", "mine")]).await;
    assert!(page.status == 409 && fields(&page.text)["group"] == "mine");
    assert_eq!(confirm(&delete).await.status, 409);
    assert_eq!(stored(&handle), parsed(&job("second")));

    let edit = open(&user, "/targets/t/edit").await;
    let delete = open(&user, "/targets/t/delete").await;
    assert_eq!(confirm(&delete).await.status, 303);
    assert_eq!(save(&user, &edit, &[]).await.status, 404);
    assert_eq!(stored(&handle), None);
}

#[tokio::test]
async fn targets_from_the_file_or_discovery_can_only_be_paused() {
    let (handle, user) = admin().await;
    fake::label(&handle, "shop-eu-0000", discovery::config::FOUND_BY, "vms");
    for (name, source) in [
        ("login-eu-0001", "defined in the config file"),
        ("shop-eu-0000", "discovered by vms"),
    ] {
        let page = user.get(&format!("/targets/{name}")).await.text;
        assert!(page.contains(&format!("Read-only: this target is {source}")));
        assert!(page.contains("/pause\"") && !page.contains("/edit\""));
        for path in ["edit", "rename", "delete"].map(|it| format!("/targets/{name}/{it}")) {
            assert_eq!(user.get(&path).await.status, 409, "{path}");
            assert_eq!(user.post(&path, &[]).await.status, 409, "{path}");
        }
    }
    let fields = [("pause_duration", "soon"), ("pause_comment", "kept")];
    let page = user
        .post("/targets/login-eu-0001/pause", &fields)
        .await
        .text;
    assert!(errors(&page)[0].0 == "pause_duration" && page.contains("value=\"kept\""));
}

async fn listen(host: &str) -> (TcpListener, String) {
    let listener = TcpListener::bind((host, 0)).await.expect("a port");
    let url = format!("http://{}/", listener.local_addr().expect("bound"));
    (listener, url)
}

async fn test(user: &User, address: &str, settings: &str) -> Reply {
    let timing = [("interval", "1m"), ("timeout", "30s"), ("action", "test")];
    add(
        user,
        &[&timing[..], &[("address", address), ("settings", settings)]].concat(),
    )
    .await
}

async fn respond(listener: &TcpListener, head: &str) {
    let (mut stream, _) = listener.accept().await.expect("a connection");
    assert!(stream.read(&mut [0; 4_096]).await.expect("a request") > 0);
    let response = format!("HTTP/1.1 {head}\r\ncontent-length: 0\r\n\r\n");
    stream
        .write_all(response.as_bytes())
        .await
        .expect("written");
}

#[tokio::test]
async fn a_test_has_the_restrictions_of_api_targets_and_saves_nothing() {
    let (handle, user) = admin().await;
    let (server, url) = listen("127.0.0.1").await;
    let (_other, other_url) = listen("127.0.0.2").await;
    let denied = test(&user, &url, "").await.text;
    assert!(
        denied.contains("address denied")
            && denied.contains("add 127.0.0.1/32 to api.allow_targets")
    );

    configure(&handle, |it| {
        it.allow_targets = vec!["127.0.0.1/32".parse().unwrap()];
        it.runs_programs = true;
    });
    let (page, ()) = tokio::join!(test(&user, &url, ""), respond(&server, "200 OK"));
    assert!(page.text.contains(">passed<") && fields(&page.text)["address"] == url);
    let redirect = format!("302 Found\r\nlocation: {other_url}");
    let (page, ()) = tokio::join!(test(&user, &url, ""), respond(&server, &redirect));
    assert!(page.text.contains("address denied"));
    let proxy = format!("http: {{ proxy: '{url}' }}");
    for (address, settings, message) in [
        ("", "exec: /bin/true", "only for targets of the config file"),
        (
            &*url,
            "http: { auth: { bearer: { token_file: Cargo.toml } } }",
            "cannot read files",
        ),
        (
            &*url,
            "http: { headers: { X-A: '${PATH}' } }",
            "only in config files",
        ),
        (&*url, &*proxy, "cannot use 'proxy'"),
    ] {
        let page = test(&user, address, settings).await.text;
        assert!(
            matches!(errors(&page)[..], [("settings", text)] if text.contains(message)),
            "{settings}: {:?}",
            errors(&page)
        );
    }
    assert_eq!(stored(&handle), None);
}

#[tokio::test]
async fn a_restricted_address_is_rejected_with_the_line_that_allows_it() {
    let (handle, user) = admin().await;
    let (server, url) = listen("127.0.0.1").await;
    let address = server.local_addr().unwrap().to_string();
    let by_name = url.replace("127.0.0.1", "localhost");
    let steps = format!("http_steps: [{{ name: a, url: '{url}' }}]");
    let mut line = String::new();
    for (form, field) in [
        (vec![("address", &*url)], "address"),
        (vec![("address", &by_name)], "address"),
        (vec![("kind", ""), ("address", &address)], "address"),
        (
            vec![
                ("kind", "dns"),
                ("address", "a.example"),
                ("dns_server", &address),
            ],
            "dns_server",
        ),
        (
            vec![("kind", ""), ("address", ""), ("settings", &steps)],
            "settings",
        ),
    ] {
        let page = add(&user, &form).await;
        let found = errors(&page.text);
        assert!(
            page.status == 422 && found[0].0 == field,
            "{form:?}: {found:?}"
        );
        line = format!(
            "api: {{{}}}",
            between(found[0].1, "api: {", "}").replace("&quot;", "\"")
        );
        assert_eq!(stored(&handle), None);
    }
    // The API accepts it, as it always has.
    put(&user, &json!({ "http": url })).await;
    let form = open(&user, "/targets/t/edit").await;
    assert_eq!(save(&user, &form, &[]).await.status, 422);

    let config = config::parse("line", &line, &|_| None).expect("a valid config");
    configure(&handle, |it| it.allow_targets = config.api.allow_targets);
    assert_eq!(save(&user, &form, &[]).await.status, 303);
    // One of its two addresses is allowed now.
    let page = add(&user, &[("name", "u"), ("address", &by_name)]).await;
    assert_eq!(page.status, 303);
}

#[tokio::test]
async fn renaming_changes_only_the_title() {
    let (handle, user) = admin().await;
    let job = json!({ "push": { "every": "1h", "token": "hunter2" } });
    put(&user, &job).await;
    add(&user, &[("name", "child"), ("depends_on", "t")]).await;
    let rename = async |name| {
        let revision = &open(&user, "/targets/t/rename").await["revision"];
        let fields = [("revision", &**revision), ("name", name)];
        user.post("/targets/t/rename", &fields).await
    };
    for (name, status) in [("child", 409), ("..", 422), ("a\tb", 422), ("t", 303)] {
        assert_eq!(rename(name).await.status, status, "{name}");
        assert_eq!(stored(&handle), parsed(&job));
    }
    assert_eq!(rename("a/b").await.header("location"), "/targets/t");
    assert_eq!(stored(&handle), parsed(&job).map(|it| it.with_title("a/b")));
    let list = user.get("/?sort=name").await.text;
    assert!(between(&list, "data-row>a/b<", "data-row>child<").contains("</tr>"));

    let form = open(&user, "/targets/child/edit").await;
    assert_eq!(form["depends_on"], "a/b");
    assert_eq!(
        submit(&user, "/targets/child/edit", &form, &[])
            .await
            .status,
        303
    );
    rename("Job").await;
    assert_eq!(
        open(&user, "/targets/child/edit").await["depends_on"],
        "Job"
    );
    assert_eq!(add(&user, &[]).await.status, 409);
}

#[tokio::test]
async fn at_most_four_tests_run_at_once() {
    let (handle, user) = admin().await;
    configure(&handle, |it| {
        it.allow_targets = vec!["127.0.0.1/32".parse().unwrap()]
    });
    let (server, url) = listen("127.0.0.1").await;
    let (mut running, mut connections) = (tokio::task::JoinSet::new(), Vec::new());
    for _ in 0..4 {
        let (user, url) = (user.clone(), url.clone());
        running.spawn(async move { test(&user, &url, "").await.status });
        connections.push(server.accept().await.unwrap());
    }
    assert_eq!(test(&user, &url, "").await.status, 429);
    drop((server, connections));
    assert_eq!(running.join_all().await, [200; 4]);
    let (_denied, url) = listen("127.0.0.2").await;
    assert_eq!(test(&user, &url, "").await.status, 200);
}
