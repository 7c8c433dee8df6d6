//! The role of every route, and the authors of writes.

use axum::Router;
use axum::http::StatusCode;
use config::Role;
use roundsman_web as web;
use serde_json::{Value, json};
use tower::ServiceExt as _;

use crate::fake::TOKEN;
use crate::schema::{Reply, execute, get, request_as, send, send_as};
use crate::user::{node, private};

/// The intended policy, independent of the router's table: reads need `read` and writes `admin`,
/// except for these.
fn expected(method: &str, path: &str) -> Option<Role> {
    let is_under = |prefixes: &[&str]| prefixes.iter().any(|it| path.starts_with(it));
    let action = path.rsplit('/').next().unwrap_or_default();
    match (method, action) {
        _ if is_under(&["/v1/tokens"]) => Some(Role::Admin),
        (_, "healthz" | "readyz" | "healthy" | "sign-in" | "invitation") => None,
        _ if is_under(&["/sign-in/oidc"]) => None,
        (_, "sign-in-links" | "account") => Some(Role::Read),
        _ if is_under(&["/access"]) => Some(Role::Admin),
        (_, "import" | "export" | "exclusion") => Some(Role::Admin),
        _ if is_under(&["/status", "/v1/push/", "/api/push/"]) => None,
        (_, "backup" | "new-target" | "new-targets" | "edit" | "rename" | "delete")
            if is_under(&["/v1/backup", "/new-target", "/targets/"]) =>
        {
            Some(Role::Admin)
        }
        (_, "test") if is_under(&["/notifications/"]) => Some(Role::Operate),
        _ if is_under(&["/notifications/"]) => Some(Role::Admin),
        _ if is_under(&["/notices", "/maintenance/", "/-/changes", "/v1/changes"]) => {
            Some(Role::Operate)
        }
        (_, "note" | "unacknowledge") => Some(Role::Operate),
        ("GET", _) | (_, "probe" | "sign-out") => Some(Role::Read),
        (_, "ack" | "acknowledge" | "silence" | "end-silence" | "pause" | "resume") => {
            Some(Role::Operate)
        }
        _ if is_under(&["/api/v2/", "/v1/alerts/", "/v1/pauses", "/v1/notices"]) => {
            Some(Role::Operate)
        }
        _ if is_under(&["/v1/maintenance/"]) => Some(Role::Operate),
        _ => Some(Role::Admin),
    }
}

#[tokio::test]
async fn every_route_admits_exactly_its_roles() {
    let router = node(private).1;
    let unnamed = format!("Bearer {TOKEN}");
    let callers = [
        ("", None),
        ("Bearer wrong", None),
        ("Basic b3BzOnBhc3M=", Some(Role::Read)),
        ("Bearer reader", Some(Role::Read)),
        ("Bearer rita-token", Some(Role::Read)),
        ("Bearer otto-token", Some(Role::Operate)),
        ("Bearer ada-token", Some(Role::Admin)),
        (&unnamed, Some(Role::Admin)),
    ];
    // The handler of heartbeats checks their tokens itself.
    for path in web::paths()
        .into_iter()
        .filter(|it| !it.starts_with("/v1/push/"))
    {
        let target = path.replace(['{', '}'], "");
        let methods = send(&router, "TRACE", &target, "").await;
        assert_eq!(methods.status, StatusCode::METHOD_NOT_ALLOWED, "{path}");
        for method in methods.header("allow").split(',').map(str::trim) {
            let needed = expected(&method.replace("HEAD", "GET"), path);
            for (credentials, role) in callers {
                let case = format!("{method} {path} with '{credentials}'");
                let request = || request_as(credentials, method, &target, "");
                // The body of an event stream never ends.
                let status = router.clone().oneshot(request()).await.unwrap().status();
                let lacks_token = path == "/v1/sign-in-links" && credentials.starts_with("Basic");
                if role >= needed && !lacks_token {
                    assert!(![401, 403].contains(&status.as_u16()), "{case}: {status}");
                } else if credentials.ends_with("-token") {
                    assert_eq!(status, StatusCode::FORBIDDEN, "{case}");
                    let text = execute(&router, request()).await.text;
                    let role = format!("requires the role '{}'", needed.unwrap().name());
                    assert!(method == "HEAD" || text.contains(&role), "{case}: {text}");
                } else {
                    assert_eq!(status, StatusCode::UNAUTHORIZED, "{case}");
                }
            }
        }
    }
}

async fn post(router: &Router, path: &str, token: &str, body: Value) -> Reply {
    let credentials = format!("Bearer {token}");
    let reply = send_as(router, &credentials, "POST", path, &body.to_string()).await;
    assert_eq!(reply.status, StatusCode::OK, "{}", reply.text);
    let id = reply.json()["silenceID"]
        .as_str()
        .expect("an id")
        .to_owned();
    get(router, &format!("/api/v2/silence/{id}")).await
}

#[tokio::test]
async fn the_author_of_a_silence_or_acknowledgement_cannot_be_forged() {
    let router = node(|_| {}).1;
    for (token, given, recorded) in [
        ("otto-token", "", "otto"),
        ("otto-token", "otto", "otto"),
        ("otto-token", "ada", "otto (ada)"),
        ("otto-token", "ottokar", "otto (ottokar)"),
        ("otto-token", "otto (ada)", "otto (ada)"),
        (TOKEN, "eve", "eve"),
        (TOKEN, "", "admin"),
        (TOKEN, " ada", "admin (ada)"),
    ] {
        let silence = json!({
            "matchers": [{ "name": "target", "value": "shop-eu-0000" }],
            "startsAt": "2020-01-01T00:00:00Z", "endsAt": "2999-01-01T00:00:00Z", "createdBy": given,
        });
        let stored = post(&router, "/api/v2/silences", token, silence).await;
        assert_eq!(stored.json()["createdBy"], recorded);
        let ack = "/v1/targets/login-eu-0001/ack";
        let stored = post(&router, ack, token, json!({ "by": given })).await;
        assert_eq!(stored.json()["createdBy"], recorded);
    }
}

#[tokio::test]
async fn only_an_admin_token_replaces_the_token_of_a_heartbeat() {
    let router = node(|_| {}).1;
    let job = r#"{"push": {"every": "1h", "token": "own"}}"#;
    send(&router, "PUT", "/v1/targets/job", job).await;
    for (token, status) in [("own", 200), ("ada-token", 200), ("otto-token", 401)] {
        let credentials = format!("Bearer {token}");
        let reply = send_as(&router, &credentials, "POST", "/v1/push/job", "").await;
        assert_eq!(reply.status, status, "{token}");
    }
}
