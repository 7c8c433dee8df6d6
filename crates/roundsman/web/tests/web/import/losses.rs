//! What an import says about the things that it leaves behind, and the questions of its preview.

use serde_json::json;

use super::{PATH, admin, count, database, import, section, settings, ticks, upload};
use crate::schema::{Reply, assert_text, get, put};
use crate::user::{User, between};

async fn answer(user: &User, preview: &Reply, fields: &[(&str, &str)]) -> Reply {
    let sealed = between(&preview.text, "name=\"items\" value=\"", "\"");
    user.post(PATH, &[fields, &[("items", sealed)]].concat())
        .await
}

#[tokio::test]
async fn the_result_counts_the_source_and_names_each_loss() {
    let (user, router) = admin().await;
    let more = r#"
        INSERT INTO notification VALUES
            (2, 'Local', '{"type":"slack","slackwebhookURL":"http://127.0.0.1:9/"}'),
            (3, 'Pigeon', '{"type":"pigeon"}'),
            (4, 'Unused', '{"type":"slack","slackwebhookURL":"http://192.0.2.2/"}');
        INSERT INTO monitor_notification VALUES (2, 1), (2, 2), (2, 3);
        ALTER TABLE monitor ADD resend_interval;
        UPDATE monitor SET resend_interval = 5 WHERE id = 1;
    "#;
    let saved = import(&user, &database(more)).await;
    let headline =
        "2 of 3 monitors, 2 of 4 notifications, 1 of 1 maintenance window, 2 of 2 status pages";
    assert_text(
        &saved.text,
        &[headline, "descriptions"],
        &["general difference"],
    );
    assert_text(
        section(&saved, "not-imported"),
        &["Box", "Local", "Pigeon"],
        &["Unused"],
    );
    let to_check = section(&saved, "check");
    assert_text(
        between(to_check, "SENT to 'Local'", "</li>"),
        &["Backup"],
        &["Shop"],
    );
    assert_text(
        to_check,
        &["Backup: NO ALERT IS SENT to 'Pigeon'", "alerts about nodes"],
        &[],
    );
    assert_eq!(
        ticks(&router, "Backup").await,
        json!(["Local (not imported)", "Team"])
    );

    put(
        &router,
        "/v1/sinks/all",
        &json!({ "slack": "http://192.0.2.2/" }),
    )
    .await;
    assert_text(
        &upload(&user, &database("")).await.text,
        &[],
        &["alerts about nodes"],
    );
}

#[tokio::test]
async fn the_preview_asks_for_missing_values_and_saves_nothing_after_a_wrong_one() {
    let (user, router) = admin().await;
    let file = br#"
storage: { path: "${UNRELATED}" }
alerting: { opsgenie: { api-key: "${KEY}" } }
endpoints: [{ name: db, url: "${ADDRESS}", conditions: ["[CONNECTED] == true"], alerts: [{ type: opsgenie }] }]
"#;
    let preview = upload(&user, file).await;
    let asked = [
        "value-ADDRESS",
        "value-KEY",
        "value-APPRISE_URL",
        "nothing to import",
    ];
    assert_text(&preview.text, &asked, &["UNRELATED", "id=\"save\""]);

    let values = |server| {
        [
            ("value-ADDRESS", "tcp://192.0.2.1:5432"),
            ("value-KEY", "k"),
            ("value-APPRISE_URL", server),
        ]
    };
    answer(&user, &preview, &values("htp:/x"))
        .await
        .assert_is(200, "Nothing is saved yet");
    assert_eq!(count(&router, "/v1/targets").await, 3);
    let saved = answer(&user, &preview, &values("http://192.0.2.3:8000")).await;
    saved.assert_is(200, "1 of 1 endpoint, 1 of 1 notification");
    assert_eq!(ticks(&router, "db").await, json!(["opsgenie"]));
    assert_eq!(get(&router, "/v1/targets/db").await.json()["probe"], "tcp");
}

#[tokio::test]
async fn unsupported_servers_become_port_checks_on_request() {
    let (user, router) = admin().await;
    let more = "ALTER TABLE monitor ADD database_connection_string;
        DELETE FROM monitor WHERE id = 3;
        INSERT INTO monitor (id, name, type, database_connection_string) VALUES
            (4, 'my', 'mongodb', 'mongodb://app:hunter2@192.0.2.4/shop'),
            (5, 'ms', 'sqlserver', 'Server=192.0.2.5,1500;Password=hunter2');
        INSERT INTO monitor_notification VALUES (4, 1)";
    let preview = upload(&user, &database(more)).await;
    assert_text(&preview.text, &["2 of 4 monitors", "as port checks"], &[]);
    let saved = answer(&user, &preview, &[("port_checks", "on")]).await;
    let shown = [
        "4 of 4 monitors",
        "192.0.2.4:27017",
        "192.0.2.5:1500",
        "only its port",
    ];
    assert_text(&saved.text, &shown, &["hunter2"]);
    assert_eq!(ticks(&router, "my").await, json!(["Team"]));
}

#[tokio::test]
async fn an_empty_or_oversized_file_is_an_error_with_its_cause() {
    let (user, _) = admin().await;
    upload(&user, b"endpoints: []")
        .await
        .assert_is(422, "several files");
    let unsupported = database("DELETE FROM monitor WHERE id < 3");
    upload(&user, &unsupported)
        .await
        .assert_is(422, "(radius) is not supported");
    // None of these would become an item, so only a count before the conversion finds too many.
    for key in ["endpoints", "monitorList"] {
        let file = json!({ key: vec![json!({}); 20_001] }).to_string();
        upload(&user, file.as_bytes())
            .await
            .assert_is(413, "20001 checks");
    }
}

#[tokio::test]
async fn a_domain_is_kept_only_if_neither_the_administrator_nor_a_job_can_need_it() {
    let no_job = "UPDATE monitor SET type = 'http', url = 'http://192.0.2.1/' WHERE id = 2";
    for (host, more, has_own_job, is_kept) in [
        ("admin.example", no_job, false, true),
        ("admin.example", no_job, true, false),
        ("admin.example", "", false, false),
        ("Status.example:7717", no_job, false, false),
        ("localhost:7717", no_job, false, false),
        ("127.0.0.1:7717", no_job, false, false),
    ] {
        let (user, router) = admin().await;
        if has_own_job {
            put(&router, "/v1/targets/job", &json!({ "push": "1h" })).await;
        }
        let domain = "CREATE TABLE status_page_cname AS SELECT 2 AS status_page_id, 'status.example' AS domain;";
        let preview = upload(&user, &database(&format!("{domain}{more}"))).await;
        let sealed = between(&preview.text, "name=\"items\" value=\"", "\"");
        let mut request = super::request(&user, "items", sealed.as_bytes());
        request.headers_mut().insert("host", host.parse().unwrap());
        let saved = crate::schema::execute(&router, request).await;

        let page = settings(&router, "/v1/status-pages/office").await;
        assert_eq!(page["title"], "Office");
        assert_eq!(page["host"].is_string(), is_kept, "{host}");
        assert_eq!(
            section(&saved, "check").contains("status.example"),
            !is_kept
        );
    }
}

/// A Gatus config with one endpoint that alerts `hook`.
fn alerting(name: &str, port: u16, hook: &str) -> Vec<u8> {
    let endpoint = json!({
        "name": name, "url": format!("tcp://192.0.2.1:{port}"),
        "conditions": ["[CONNECTED] == true"], "alerts": [{ "type": "slack" }],
    });
    let file = json!({ "alerting": { "slack": { "webhook-url": hook } }, "endpoints": [endpoint] });
    file.to_string().into_bytes()
}

#[tokio::test]
async fn a_repeat_adds_the_notification_that_lacked_a_value_or_was_refused() {
    for unusable in ["${HOOK}", "http://127.0.0.1:9/"] {
        let (user, router) = admin().await;
        import(&user, &alerting("db", 1, unusable)).await;

        // Another team has a target and a sink with the same names.
        import(&user, &alerting("db", 2, "http://192.0.2.2/theirs")).await;
        import(&user, &alerting("cache", 3, "http://192.0.2.2/ours")).await;
        let corrected = alerting("db", 1, "http://192.0.2.2/ours");
        upload(&user, &corrected)
            .await
            .assert_is(200, "id=\"save\"");
        assert_eq!(ticks(&router, "db").await, json!(["slack (not imported)"]));

        let saved = import(&user, &corrected).await;
        assert_text(
            &saved.text,
            &["an earlier import"],
            &["other notifications"],
        );
        assert_eq!(ticks(&router, "db").await, json!(["slack (imported)"]));
    }
}

#[tokio::test]
async fn warnings_use_the_words_of_the_forms() {
    let (user, _) = admin().await;
    let more = r#"INSERT INTO notification VALUES (2, 'Pigeon', '{"type":"pigeon"}'), (3, 'Mail',
        '{"type":"smtp","smtpHost":"192.0.2.2","smtpPort":25,"smtpFrom":"a@a.example","smtpTo":"b@a.example"}')"#;
    let preview = upload(&user, &database(more)).await;
    assert_text(
        &preview.text,
        &["set Encryption to None"],
        &["tls: none", " sink"],
    );
}
