//! Which responses are compressed, and what their size can reveal.

use std::io::Read as _;

use axum::body::{Body, to_bytes};
use axum::http::Request;
use axum::response::Response;
use serde_json::json;
use tower::ServiceExt as _;

use crate::schema::{assert_text, put};
use crate::user::{User, between, node};

async fn fetch(user: &User, path: &str, site: &str) -> Response {
    let request = Request::get(path)
        .header("host", "node:7717")
        .header("cookie", &user.cookie)
        .header("accept-encoding", "gzip, br")
        .header("sec-fetch-site", site)
        .body(Body::empty())
        .expect("a request");
    user.router
        .clone()
        .oneshot(request)
        .await
        .expect("a response")
}

#[tokio::test]
async fn a_page_is_compressed_except_for_its_form_tokens() {
    let ada = User::sign_in(&node(|_| {}).1, "ada-token").await;
    let response = fetch(&ada, "/", "same-origin").await;
    assert_eq!(response.headers()["vary"], "accept-encoding");
    let packed = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    let mut page = String::new();
    flate2::read::GzDecoder::new(&packed[..])
        .read_to_string(&mut page)
        .unwrap();
    assert_text(&page, &["shop-eu-0000", "</html>", &ada.form_token], &[]);
    assert!(packed.len() * 2 < page.len());

    let verbatim = String::from_utf8_lossy(&packed)
        .matches(&ada.form_token)
        .count();
    assert_eq!(verbatim, page.matches(&ada.form_token).count());
}

#[tokio::test]
async fn streams_secrets_and_responses_to_other_sites_are_not_compressed() {
    let ada = User::sign_in(&node(|_| {}).1, "ada-token").await;
    put(
        &ada.router,
        "/v1/targets/job",
        &json!({ "push": { "every": "1d", "token": "s3cret" } }),
    )
    .await;
    assert_text(
        &ada.get("/targets/job?fragment=1").await.text,
        &[],
        &["s3cret"],
    );
    let page = ada.get("/").await.text;
    for (path, site, is_compressed) in [
        ("/?fragment=1", "same-origin", true),
        (
            between(&page, "stylesheet\" href=\"", "\""),
            "same-origin",
            true,
        ),
        ("/", "cross-site", false),
        ("/", "same-site", false),
        ("/v1/events", "same-origin", false),
        ("/targets/job", "same-origin", false),
    ] {
        let response = fetch(&ada, path, site).await;
        assert_eq!(response.status(), 200, "{path}");
        assert_eq!(
            response.headers().contains_key("content-encoding"),
            is_compressed,
            "{path} {site}"
        );
    }
}
