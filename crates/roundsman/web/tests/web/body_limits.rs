//! Each way of reading a body refuses one that exceeds its limit, and names that limit.

use std::io;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::Request;

use crate::fake::TOKEN;
use crate::schema::{Reply, execute};
use crate::user::{User, node};

/// Sends `body` to the API with the token.
async fn send(router: &Router, method: &str, path: &str, body: Body) -> Reply {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header("authorization", format!("Bearer {TOKEN}"));
    execute(router, request.body(body).expect("a request")).await
}

/// Returns a body whose chunks share one KiB of memory.
fn spaces(kibibytes: usize) -> Body {
    let chunk = Bytes::from_static(&[b' '; 1_024]);
    let chunks = std::iter::repeat_n(chunk, kibibytes).map(Ok::<_, io::Error>);
    Body::from_stream(tokio_stream::iter(chunks))
}

#[tokio::test]
async fn the_api_refuses_an_oversized_body() {
    let (_, router) = node(|_| {});
    for (method, path, limit) in [
        ("PUT", "/v1/targets/new", 64),
        ("POST", "/v1/tokens", 64),
        ("POST", "/v1/import", 16 << 10),
        ("POST", "/v1/config/diff", 256 << 10),
    ] {
        let reply = send(&router, method, path, spaces(limit + 1)).await;
        reply.assert_is(413, &format!("too large (limit: {limit} KiB)"));
    }
}

#[tokio::test]
async fn a_body_that_breaks_off_is_not_reported_as_too_large() {
    let (_, router) = node(|_| {});
    let chunks = [Ok("{"), Err(io::Error::other("length limit"))];
    let body = Body::from_stream(tokio_stream::iter(chunks));

    let reply = send(&router, "PUT", "/v1/targets/new", body).await;
    reply.assert_is(400, "the body ended early");
}

#[tokio::test]
async fn forms_refuse_an_oversized_body() {
    let (_, router) = node(|_| {});
    let admin = User::sign_in(&router, TOKEN).await;
    let visitor = User::anonymous(&router);
    let filler = "x".repeat(256 << 10);
    let fields = [("filler", filler.as_str())];

    for (user, path) in [(&admin, "/hide-first-steps"), (&visitor, "/sign-in")] {
        let reply = user.post(path, &fields).await;
        reply.assert_is(413, "too large (limit: 256 KiB)");
    }
}
