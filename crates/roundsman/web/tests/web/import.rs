//! The upload of a file from Uptime Kuma or Gatus, `POST /v1/import`, and Kuma's push URLs.

mod filters;
mod losses;
mod merging;
mod property;

use axum::Router;
use axum::body::Body;
use axum::http::Request;
use serde_json::{Value, json};

use crate::schema::{Reply, assert_text, call, execute, get, put, send_as, visit};
use crate::user::{User, between, node, private};

const PATH: &str = "/new-targets/import";
const SECRETS: [&str; 3] = ["hunter2", "hook-secret", "push-secret"];

/// A database as Uptime Kuma leaves it, after the statements `more`.
fn database(more: &str) -> Vec<u8> {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("kuma.db");
    let tables = r#"
        PRAGMA journal_mode = WAL; PRAGMA synchronous = OFF;
        CREATE TABLE monitor (id, name, type, url, interval, auth_method, basic_auth_user, basic_auth_pass, push_token);
        INSERT INTO monitor VALUES
            (1, 'Shop ${HOME}', 'http', 'https://192.0.2.1/', 60, 'basic', 'bob', 'hunter2$$', NULL),
            (2, 'Backup', 'push', NULL, 3600, NULL, NULL, NULL, 'push-secret'),
            (3, 'Box', 'radius', NULL, 60, NULL, NULL, NULL, NULL);
        CREATE TABLE notification (id, name, config);
        INSERT INTO notification VALUES (1, 'Team', '{"type":"slack","slackwebhookURL":"https://192.0.2.2/hook-secret"}');
        CREATE TABLE monitor_notification (monitor_id, notification_id);
        INSERT INTO monitor_notification VALUES (1, 1);
        CREATE TABLE maintenance (id, title, active, strategy, cron, duration, timezone);
        INSERT INTO maintenance VALUES (1, 'Patches', 1, 'cron', '0 2 * * 0', 3600, 'UTC');
        CREATE TABLE monitor_maintenance (monitor_id, maintenance_id);
        INSERT INTO monitor_maintenance VALUES (1, 1);
        CREATE TABLE status_page (id, slug, title);
        INSERT INTO status_page VALUES (1, 'default', 'Acme'), (2, 'office', 'Office');
        CREATE TABLE "group" (id, name, public, status_page_id);
        INSERT INTO "group" VALUES (1, 'Services', 1, 1), (2, 'Jobs', 1, 2);
        CREATE TABLE monitor_group (monitor_id, group_id);
        INSERT INTO monitor_group VALUES (1, 1), (2, 2);
    "#;
    let database = rusqlite::Connection::open(&path).expect("a new database");
    database
        .execute_batch(&format!("{tables}{more}"))
        .expect("valid statements");
    drop(database);
    std::fs::read(path).expect("the database")
}

fn request(user: &User, field: &str, content: &[u8]) -> Request<Body> {
    let head =
        |name: &str| format!("--cut\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n");
    let start = format!(
        "{}{}\r\n{}",
        head("form_token"),
        user.form_token,
        head(field)
    );
    let body = [start.as_bytes(), content, b"\r\n--cut--\r\n"].concat();
    let request = Request::post(PATH)
        .header("accept", "text/html")
        .header("cookie", &user.cookie)
        .header("content-type", "multipart/form-data; boundary=cut");
    request.body(Body::from(body)).expect("a request")
}

async fn upload(user: &User, file: &[u8]) -> Reply {
    execute(&user.router, request(user, "file", file)).await
}

async fn save(user: &User, preview: &Reply) -> Reply {
    let items = between(&preview.text, "name=\"items\" value=\"", "\"");
    execute(&user.router, request(user, "items", items.as_bytes())).await
}

/// Uploads and saves a file, and returns the result, which must say what the preview said.
async fn import(user: &User, file: &[u8]) -> Reply {
    let preview = upload(user, file).await;
    let saved = save(user, &preview).await;
    let summary = |page: &Reply| {
        between(&page.text, "id=\"summary\"", "id=\"items\"").replace("will be added", "added")
    };
    assert_eq!(summary(&preview), summary(&saved));
    saved
}

/// The list with this ID in a preview or a result.
fn section<'a>(page: &'a Reply, id: &str) -> &'a str {
    between(&page.text, &format!("id=\"{id}\""), "</ul>")
}

/// The sinks that a target names.
async fn ticks(router: &Router, target: &str) -> Value {
    get(router, &format!("/v1/targets/{target}/explain"))
        .await
        .json()["definition"]["notify"]
        .take()
}

async fn settings(router: &Router, path: &str) -> Value {
    get(router, path).await.json()["settings"].take()
}

async fn admin() -> (User, Router) {
    let router = node(private).1;
    (User::sign_in(&router, "ada-token").await, router)
}

async fn count(router: &Router, path: &str) -> usize {
    let list = get(router, path).await.json();
    list["items"].as_array().expect("a list").len()
}

#[tokio::test]
async fn a_database_is_previewed_on_one_node_and_saved_on_another() {
    let (user, first) = admin().await;
    let preview = upload(&user, &database("")).await;
    let shown = ["6 items will be added", "Box is skipped", "kuma.db-wal"];
    assert_text(&preview.text, &shown, &SECRETS);
    user.assert_sees("/new-targets", "32 GiB").await;
    assert_eq!(
        count(&first, "/v1/targets").await,
        3,
        "nothing is saved yet"
    );

    let (handle, router) = node(private);
    let user = User {
        router: router.clone(),
        ..user
    };
    let saved = save(&user, &preview).await;
    saved.assert_is(200, "6 items added");
    let shop = handle.view().get("Shop ${HOME}").unwrap().definition();
    let shop = probes::target::target_with_secrets(&shop);
    assert_eq!(shop["http"]["auth"]["basic"]["password"], "hunter2$$$$");
    assert_eq!(
        (&shop["interval"], &shop["fall"]),
        (&json!("1m"), &json!(1))
    );
    for path in [
        "sinks/Team",
        "maintenance/Patches",
        "status-page",
        "status-pages/office",
    ] {
        let item = get(&router, &format!("/v1/{path}")).await.json();
        assert_eq!(
            (&item["source"], &item["updated_by"]),
            (&json!("api"), &json!("ada"))
        );
    }
    let page = get(&router, "/v1/status-page").await.json();
    assert_eq!(page["settings"]["targets"], json!(["Shop $${HOME}"]));
}

#[tokio::test]
async fn a_second_import_adds_nothing_and_undoes_no_edit() {
    let (user, router) = admin().await;
    let preview = upload(&user, &database("")).await;
    let other_tab = upload(&user, &database("")).await;
    // Both clicks of a double-click show the result of the first.
    let (first, second) = tokio::join!(save(&user, &preview), save(&user, &preview));
    for saved in [first, second] {
        saved.assert_is(200, "6 items added");
    }
    let window = |target: &str| json!({ "cron": "0 2 * * sun", "for": "1h", "zone": "UTC", "match": { "target": target } });
    put(&router, "/v1/maintenance/Updates", &window("Shop $${HOME}")).await;
    call(&router, "DELETE", "/v1/maintenance/Patches", "").await;
    let edited = json!({ "title": "Nightly", "push": "2d" });
    put(&router, "/v1/targets/Backup", &edited).await;
    put(&router, "/v1/status-page", &json!({ "title": "Mine" })).await;

    let again = upload(&user, &database("")).await;
    assert_text(
        &again.text,
        &["0 items will", "Skipped 5", "Already exists"],
        &["id=\"save\""],
    );
    let saved = save(&user, &other_tab).await;
    saved.assert_is(200, "0 items added");
    assert_eq!(count(&router, "/v1/maintenance").await, 1);
    assert_eq!(count(&router, "/v1/targets").await, 5);
    get(&router, "/v1/targets/Backup")
        .await
        .assert_is(200, "Nightly");
    get(&router, "/v1/status-page").await.assert_is(200, "Mine");

    put(&router, "/v1/maintenance/Updates", &window("Backup")).await;
    let again = upload(&user, &database("")).await;
    assert_text(
        &again.text,
        &["0 items will", "keep their maintenance"],
        &[],
    );
}

#[tokio::test]
async fn an_item_that_cannot_be_saved_is_explained_and_the_others_are_saved() {
    let (user, router) = admin().await;
    let more = "INSERT INTO monitor (id, name, type, url) VALUES \
        (4, 'Local', 'http', 'http://127.0.0.1:9/'), (5, 'denied', 'http', 'http://192.0.2.3/')";
    let preview = upload(&user, &database(more)).await;
    let shown = ["3 of 5 monitors", "allow_targets", "reads its config from"];
    assert_text(&preview.text, &shown, &[]);
    let saved = save(&user, &preview).await;
    assert_text(
        &saved.text,
        &["6 items added", "2 of 5 monitors", "a denied range"],
        &SECRETS,
    );
    assert_eq!(count(&router, "/v1/targets").await, 5);
}

#[tokio::test]
async fn a_preview_can_be_larger_than_other_forms() {
    let (user, _) = admin().await;
    let more = "INSERT INTO monitor (id, name, type, url) \
        WITH RECURSIVE n(i) AS (SELECT 10 UNION ALL SELECT i + 1 FROM n WHERE i < 109) \
        SELECT i, i, 'http', 'https://192.0.2.1/' || hex(randomblob(1500)) FROM n";
    let preview = upload(&user, &database(more)).await;
    assert!(between(&preview.text, "name=\"items\"", ">").len() > 256 << 10);
    let saved = save(&user, &preview).await;
    saved.assert_is(200, "106 items added");
}

#[tokio::test]
async fn a_gatus_file_reads_no_variable_and_no_file() {
    let (handle, router) = node(private);
    let user = User::sign_in(&router, "ada-token").await;
    let file = br#"
alerting: { slack: { webhook-url: "https://192.0.2.2/${PATH}" } }
endpoints:
  - { name: host, url: "https://${PATH}/", conditions: ["[STATUS] == 200"] }
  - name: header
    url: https://192.0.2.1/
    headers: { X-Key: "${PATH}" }
    conditions: ["[STATUS] == 200"]
    alerts: [{ type: slack }]
  - name: file
    url: https://192.0.2.1/
    client: { tls: { certificate-file: /no/such.pem, private-key-file: /no/such.key } }
    conditions: ["[STATUS] == 200"]
  - { name: "${APP:-plain}", url: "https://192.0.2.1/${PATH:-health}", conditions: ["[STATUS] == 200"] }
"#;
    let preview = upload(&user, file).await;
    let warnings = [
        "skipped because it needs the variable 'PATH'",
        "needs a file",
        "its default applies",
    ];
    assert_text(&preview.text, &warnings, &[&std::env::var("PATH").unwrap()]);
    assert_eq!(save(&user, &preview).await.status, 200);
    let view = handle.view_owned();
    let target = |name| probes::target::target_with_secrets(&view.get(name).unwrap().definition());
    assert!(view.get("host").is_none() && count(&router, "/v1/sinks").await == 0);
    for name in ["header", "file"] {
        assert_text(
            &target(name).to_string(),
            &["\"paused\":true"],
            &["X-Key", "such"],
        );
    }
    assert_eq!(target("plain")["http"]["url"], "https://192.0.2.1/health");
    assert!(target("plain")["paused"].is_null());
}

#[tokio::test]
async fn a_backup_is_recognized_and_other_files_are_refused_with_a_remedy() {
    let (user, _) = admin().await;
    let backup = json!({ "monitorList": [{ "id": 1, "name": "a", "type": "http", "url": "https://192.0.2.1/" }] });
    upload(&user, backup.to_string().as_bytes())
        .await
        .assert_is(200, "1 item will be added");
    let whole = database("");
    for (file, message) in [
        (&b""[..], "not empty"),
        (b"\x89PNG\xff", "choose kuma.db"),
        (b"\x37\x7f\x06\x82", "log of a database"),
        (b"endpoints: [\n\n}", "Line 3"),
        (&whole[..17], "Cannot read the database"),
        (&whole[..whole.len() / 2], "kuma.db-wal"),
        (&database("DROP TABLE monitor"), "kuma.db-wal"),
        (
            &database("DELETE FROM monitor"),
            "no monitors; if Uptime Kuma was running",
        ),
        (
            &database("ALTER TABLE monitor ADD x AS (id + 1)"),
            "computed",
        ),
    ] {
        upload(&user, file).await.assert_is(422, message);
    }
    let mut large = request(&user, "file", b"");
    large
        .headers_mut()
        .insert("content-length", (33_u64 << 30).into());
    execute(&user.router, large).await.assert_is(413, "--apply");
}

#[tokio::test]
async fn an_upload_needs_the_form_token_and_a_preview_its_user() {
    let (user, router) = admin().await;
    let preview = upload(&user, &database("")).await;
    let stale = User {
        form_token: "other".to_owned(),
        ..user
    };
    let operator = User::sign_in(&router, "otto-token").await;
    for user in [stale, operator] {
        assert_eq!(upload(&user, &database("")).await.status, 403);
        assert_eq!(save(&user, &preview).await.status, 403);
    }
    let other = User::sign_in(&router, crate::fake::TOKEN).await;
    save(&other, &preview).await.assert_is(400, "another user");
    assert_eq!(count(&router, "/v1/targets").await, 3);
}

#[tokio::test]
async fn the_route_reports_each_item_and_a_dry_run_changes_nothing() {
    let router = node(|_| {}).1;
    let target = |name: &str, settings: Value| json!({ "section": "targets", "name": name, "settings": settings });
    let items = [
        (target("new", json!({ "tcp": "192.0.2.1:1" })), "added"),
        (target("new", json!({ "tcp": "192.0.2.1:2" })), "failed"),
        (target("shop-eu-0000", json!({ "push": "1h" })), "exists"),
        (
            target("variable", json!({ "http": "http://${PATH}/" })),
            "failed",
        ),
        (target("program", json!({ "exec": "true" })), "failed"),
        (
            json!({ "section": "alerts", "name": "a", "settings": { "exec": "true" } }),
            "failed",
        ),
        (json!({ "section": "api", "settings": {} }), "failed"),
    ];
    for (dry_run, targets) in [(true, 3), (false, 4)] {
        let body =
            json!({ "items": Vec::from_iter(items.iter().map(|it| &it.0)), "dry_run": dry_run });
        let result = call(&router, "POST", "/v1/import", &body.to_string())
            .await
            .json();
        for (at, (item, outcome)) in items.iter().enumerate() {
            assert_eq!(result["items"][at]["outcome"], *outcome, "{item}");
        }
        assert_eq!(count(&router, "/v1/targets").await, targets);
    }
}

#[tokio::test]
async fn a_push_url_of_kuma_follows_its_token_while_reads_are_closed() {
    let router = node(private).1;
    let url = "/api/push/first?status=up&msg=OK&ping=";
    let job = |token: &str| json!({ "push": { "every": "1h", "token": token } });
    visit(&router, url).await.assert_is(404, "\"ok\":false");
    put(&router, "/v1/targets/job", &job("first")).await;
    for method in ["GET", "POST", "PUT", "PATCH"] {
        assert_eq!(
            send_as(&router, "", method, url, "").await.json(),
            json!({ "ok": true })
        );
    }
    put(&router, "/v1/targets/twin", &job("first")).await;
    visit(&router, url).await.assert_is(404, "several");
    for name in ["job", "twin"] {
        put(&router, &format!("/v1/targets/{name}"), &job(name)).await;
    }
    assert_eq!(visit(&router, url).await.status, 404);
    assert_eq!(visit(&router, "/api/push/twin").await.status, 200);
}

#[tokio::test]
async fn a_mistaken_condition_and_a_dropped_column_are_among_the_things_to_check() {
    let gatus =
        "endpoints: [{ name: a, url: 'https://192.0.2.1/', conditions: ['[STATUS] != 5xx'] }]";
    let sheet = "Name,URL,Max latency\na,https://192.0.2.1/,2s\n";
    for (file, named) in [(gatus, "[STATUS] != 5xx"), (sheet, "Max latency")] {
        let (user, _) = admin().await;
        let preview = upload(&user, file.as_bytes()).await;
        assert!(section(&preview, "check").contains(named), "{file}");
    }
}

#[tokio::test]
async fn a_spreadsheet_gives_the_same_report_and_target_whether_uploaded_or_pasted() {
    let sheet =
        "Name,URL,Keyword,Interval,Password\nendpoints,https://192.0.2.1/,Basket,5,hunter2\n";
    for is_pasted in [false, true] {
        let (handle, router) = node(private);
        let user = User::sign_in(&router, "ada-token").await;
        let page = if is_pasted {
            user.post("/new-targets", &[("list", sheet), ("action", "add")])
                .await
        } else {
            upload(&user, sheet.as_bytes()).await
        };
        assert_text(
            &page.text,
            &["becomes the interval", "is dropped; if a check"],
            &SECRETS,
        );
        if !is_pasted {
            save(&user, &page).await;
        }
        let target = handle.view().get("endpoints").unwrap().definition();
        let target = probes::target::target_with_secrets(&target).to_string();
        assert_text(&target, &["Basket", "\"5s\""], &SECRETS);
    }
}

#[tokio::test]
async fn an_upload_reports_that_it_cannot_set_the_uplink() {
    let file = b"endpoints: [{ name: a, url: 'tcp://192.0.2.1:1' }]\nconnectivity: { checker: { target: '192.0.2.1:53' } }";
    let page = upload(&admin().await.0, file).await;
    assert_text(&page.text, &["node.uplink", "192.0.2.1:53"], &[]);
}

#[test]
fn an_upload_that_would_fill_the_disk_is_refused_before_it_begins() {
    let (handle, _) = node(private);
    let error = service::edits::import::spool::Spool::create(&handle, 1 << 60).unwrap_err();
    assert_text(error.detail(), &["too little free space", "--apply"], &[]);
}

#[tokio::test]
async fn an_upload_of_an_export_or_a_backup_says_what_it_is_and_how_to_use_it() {
    let (user, _) = admin().await;
    let export = user.get("/access/export").await.text;
    let mut backup = Vec::new();
    let records = [Ok((b"key".to_vec(), vec![0xff; 9]))].into_iter();
    agent::storage::backup::write(records, &mut backup).unwrap();

    let of_export = upload(&user, export.as_bytes()).await;
    let of_backup = upload(&user, &backup).await;

    assert_text(
        &of_export.text,
        &["is an export of roundsman", "roundsman run FILE"],
        &[],
    );
    assert_text(
        &of_backup.text,
        &["is a backup of roundsman", "roundsman restore FILE"],
        &[],
    );
}

#[tokio::test]
async fn an_export_has_the_servers_of_the_uplink() {
    let router = node(|settings| settings.uplink = vec!["192.0.2.1:443".into()]).1;

    let export = get(&router, "/v1/export").await;

    assert_text(&export.text, &["\n  uplink:", "192.0.2.1:443"], &[]);
}
