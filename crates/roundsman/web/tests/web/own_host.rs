//! No way of saving a status page may take away the host name at which its author uses the web UI.

use axum::Router;
use axum::body::Body;
use axum::http::Request;
use serde_json::{Value, json};

use crate::schema::{Reply, execute, read};
use crate::user::node;

const REFUSAL: &str = "you reach the web UI at the host name status.example";

async fn send_to(router: &Router, host: &str, method: &str, path: &str, body: &Value) -> Reply {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header("host", host)
        .header("authorization", "Bearer ada-token")
        .body(Body::from(body.to_string()));
    execute(router, request.expect("a valid request")).await
}

#[tokio::test]
async fn the_api_and_an_import_refuse_a_page_on_the_authors_host() {
    let (_handle, router) = node(|_| {});
    let page = json!({ "host": "status.example" });
    let path = "/v1/status-pages/shop";

    let reply = send_to(&router, "status.example:7717", "PUT", path, &page).await;
    reply.assert_is(422, REFUSAL);
    let item = json!({ "section": "status_pages", "name": "shop", "settings": page });
    let import = json!({ "items": [item] });
    let reply = send_to(&router, "status.example", "POST", "/v1/import", &import).await;
    reply.assert_is(200, REFUSAL);
    assert_eq!(read(&router, "/v1/status-pages").await["items"], json!([]));

    let reply = send_to(&router, "ops.example", "PUT", path, &page).await;
    reply.assert_is(201, "status.example");
}
