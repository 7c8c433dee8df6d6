//! The hints in errors: the nearest name of a target, and instructions for the config file.

use agent::handle::ConfigSource;
use roundsman_web as web;

use crate::fake;
use crate::schema::{assert_text, call, send, send_as, visit};
use crate::user::{User, configure, node, private};

#[tokio::test]
async fn a_mistyped_target_gets_the_nearest_name_however_many_there_are() {
    let rows = (0..1_200).map(|n| fake::row(n, &format!("host-{n:04}")));
    let router = web::router(fake::handle(
        rows.chain([fake::row(1_200, "shop")]).collect(),
    ));
    for typed in ["shpo", "sho", "shoop", "shap", "SHOP"] {
        let reply = call(&router, "GET", &format!("/v1/targets/{typed}"), "").await;
        reply.assert_is(404, "; did you mean 'shop'?");
    }
    let reply = send(
        &router,
        "POST",
        "/v1/pauses",
        r#"{"targets": ["hsot_0007"]}"#,
    )
    .await;
    reply.assert_is(404, "did you mean 'host-0007'?");
    let reply = send(&router, "GET", "/v1/targets/database", "").await;
    assert_eq!(reply.json()["detail"], "there is no target 'database'");
}

#[tokio::test]
async fn no_name_is_suggested_to_a_caller_who_may_not_read() {
    let router = node(private).1;
    for path in [
        "/v1/targets/shop-eu-000",
        "/v1/targets/shop-eu-000/badge.svg",
        "/v1/push/shop-eu-000",
    ] {
        assert_text(&visit(&router, path).await.text, &[], &["shop-eu-0000"]);
        let reply = send_as(&router, "Bearer rita-token", "GET", path, "").await;
        reply.assert_is(404, "did you mean 'shop-eu-0000'?");
    }
}

#[tokio::test]
async fn instructions_for_the_config_file_fit_the_node_and_show_paths_only_to_admins() {
    let flags = ConfigSource::Flags("--data-dir /srv/private".to_owned());
    let file = ConfigSource::File("/srv/private.yaml".into());
    for (source, expected) in [
        (flags, "roundsman run FILE --data-dir /srv/private"),
        (file, "/srv/private.yaml"),
    ] {
        let has_file = matches!(source, ConfigSource::File(_));
        let handle = fake::started_with(source, Vec::new());
        configure(&handle, |_| {});
        let router = web::router(handle);
        let admin = User::sign_in(&router, "ada-token").await;
        let loopback = [("address", "http://127.0.0.1:9/"), ("name", "a")];
        admin
            .post("/new-target", &loopback)
            .await
            .assert_is(422, expected);
        admin.assert_sees("/nodes", expected).await;
        send(&router, "GET", "/probe", "")
            .await
            .assert_is(404, expected);
        let body = r#"{"http": {"url": "http://a", "auth": {"bearer": {"token_file": "/x"}}}}"#;
        send(&router, "PUT", "/v1/targets/a", body)
            .await
            .assert_is(422, expected);
        assert_text(&admin.get("/new-target").await.text, &[], &[expected]);

        let operator = User::sign_in(&router, "otto-token").await;
        for text in [
            operator.get("/nodes").await.text,
            visit(&router, "/probe").await.text,
        ] {
            assert_text(&text, &[], &["/srv/private"]);
            assert_eq!(text.contains("runs without a config file"), !has_file);
        }
    }
}

#[tokio::test]
async fn a_users_text_about_the_config_file_gets_no_instructions() {
    let source = ConfigSource::File("/srv/private.yaml".into());
    let handle = fake::started_with(source, vec![fake::row(0, "shop")]);
    configure(&handle, |_| {});
    let router = web::router(handle);
    let comment = "will fix it in the config file";
    let notice = format!(r#"{{"title": "{comment}", "text": "{comment}"}}"#);
    send(&router, "POST", "/v1/notices", &notice).await;
    let admin = User::sign_in(&router, "ada-token").await;
    let page = admin.get("/notices").await.text;
    assert_text(&page, &[comment], &["/srv/private.yaml"]);

    let reply = send(
        &router,
        "GET",
        "/v1/targets/fix%20it%20in%20the%20config%20file",
        "",
    )
    .await;
    assert_text(&reply.text, &["no target"], &["/srv/private.yaml"]);
}
