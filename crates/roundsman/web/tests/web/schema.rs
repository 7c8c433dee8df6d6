//! Validates responses against `openapi.json`.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex};

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Request, StatusCode};
use jsonschema::Validator;
use roundsman_web::api;
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::fake::TOKEN;

pub(crate) static DOCUMENT: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(&api::OPENAPI).expect("openapi.json is JSON"));

static VALIDATORS: LazyLock<Mutex<BTreeMap<String, Arc<Validator>>>> =
    LazyLock::new(Mutex::default);

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) text: String,
}

impl Reply {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|e| panic!("{e}: {}", self.text))
    }

    #[track_caller]
    pub(crate) fn assert_is(&self, status: u16, part: &str) {
        assert_eq!(self.status, status, "{part}: {}", self.text);
        assert_text(&self.text, &[part], &[]);
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .map_or("", |v| v.to_str().expect("text"))
    }
}

#[track_caller]
pub(crate) fn assert_text(text: &str, present: &[&str], absent: &[&str]) {
    for part in present {
        assert!(text.contains(part), "{part} is missing in {text}");
    }
    for part in absent {
        assert!(!text.contains(part), "{part} is in {text}");
    }
}

/// Sends a request to `router` and reads the response.
pub(crate) async fn execute(router: &Router, request: Request<Body>) -> Reply {
    let response = router
        .clone()
        .oneshot(request)
        .await
        .expect("a router always responds");
    let (head, body) = response.into_parts();
    let bytes = to_bytes(body, 256 << 20).await.expect("the body ends");
    Reply {
        status: head.status,
        headers: head.headers,
        text: String::from_utf8(bytes.to_vec()).expect("UTF-8"),
    }
}

pub(crate) async fn send_as(
    router: &Router,
    credentials: &str,
    method: &str,
    target: &str,
    body: &str,
) -> Reply {
    execute(router, request_as(credentials, method, target, body)).await
}

/// Sends a request with the token.
pub(crate) async fn send(router: &Router, method: &str, target: &str, body: &str) -> Reply {
    send_as(router, &format!("Bearer {TOKEN}"), method, target, body).await
}

/// Reads `target` without credentials.
pub(crate) async fn visit(router: &Router, target: &str) -> Reply {
    let request = Request::get(target).body(Body::empty());
    execute(router, request.expect("a request")).await
}

/// Sends a request with the token, and asserts that the response is documented for its route.
pub(crate) async fn call(router: &Router, method: &str, target: &str, body: &str) -> Reply {
    let reply = send(router, method, target, body).await;
    assert_documented(route(target), method, &reply);
    reply
}

/// Sends a JSON document with [`call`].
pub(crate) async fn put(router: &Router, target: &str, body: &Value) -> Reply {
    call(router, "PUT", target, &body.to_string()).await
}

/// Reads a JSON document, which must have status 200 and match its schema.
pub(crate) async fn read(router: &Router, target: &str) -> Value {
    let reply = call(router, "GET", target, "").await;
    assert_eq!(reply.status, 200, "{target}: {}", reply.text);
    reply.json()
}

/// The route that serves `target`, such as `/v1/targets/{name}`.
fn route(target: &str) -> &'static str {
    let path = target.split('?').next().unwrap_or_default();
    let matches = |route: &&str| {
        let mut segments = route.split('/').zip(path.split('/'));
        route.split('/').count() == path.split('/').count()
            && segments.all(|(expected, actual)| expected == actual || expected == "{name}")
    };
    let found = api::paths().into_iter().find(matches);
    found.unwrap_or_else(|| panic!("no route serves {target}"))
}

/// Percent-encodes a path segment or a query value.
pub(crate) fn encoded(text: &str) -> String {
    let text: String = url::form_urlencoded::byte_serialize(text.as_bytes()).collect();
    text.replace('+', "%20")
}

pub(crate) fn request_as(
    credentials: &str,
    method: &str,
    target: &str,
    body: &str,
) -> Request<Body> {
    let request = Request::builder().method(method).uri(target);
    let request = request.header("authorization", credentials);
    request
        .body(Body::from(body.to_owned()))
        .expect("a request")
}

pub(crate) async fn get(router: &Router, target: &str) -> Reply {
    send(router, "GET", target, "").await
}

/// The documented responses of `method` at `path`, if any.
pub(crate) fn operation(path: &str, method: &str) -> Option<&'static Value> {
    DOCUMENT["paths"][path].get(method.to_lowercase())
}

pub(crate) fn assert_documented(path: &str, method: &str, reply: &Reply) {
    assert_eq!(reply.header("x-content-type-options"), "nosniff");
    if reply.status == StatusCode::METHOD_NOT_ALLOWED {
        assert!(
            !reply.header("allow").is_empty(),
            "{method} {path} has no Allow header"
        );
        return assert_matches(&json!({"$ref": "#/components/schemas/Problem"}), reply);
    }
    let operation =
        operation(path, method).unwrap_or_else(|| panic!("{method} {path} is undocumented"));
    let documented = &operation["responses"][reply.status.as_str()];
    assert!(
        documented.is_object(),
        "{method} {path} responds {}: {}",
        reply.status,
        reply.text
    );
    let Some(content) = documented["content"].as_object() else {
        return assert_eq!(reply.text, "", "{method} {path} has no documented content");
    };
    let kind = reply.header("content-type");
    let (_, content) = content
        .iter()
        .find(|(name, _)| kind.split(';').next() == Some(name))
        .unwrap_or_else(|| panic!("{method} {path} responds with {kind}"));
    if kind.contains("json") {
        assert_matches(&content["schema"], reply);
    }
}

fn assert_matches(schema: &Value, reply: &Reply) {
    let value = reply.json();
    let validator = validator(schema);
    let wrong: Vec<String> = validator
        .iter_errors(&value)
        .map(|e| format!("{e} at {}", e.instance_path()))
        .collect();
    assert!(wrong.is_empty(), "{wrong:?} in {}", reply.text);
}

/// A validator of `schema`, in which no object may have keys that are not documented.
pub(crate) fn validator(schema: &Value) -> Arc<Validator> {
    let mut kept = VALIDATORS.lock().expect("no panic");
    let made = kept.entry(schema.to_string()).or_insert_with(|| {
        let mut whole = json!({
            "$schema": "https://json-schema.org/draft/2020-12/schema",
            "allOf": [schema],
            "components": DOCUMENT["components"],
        });
        close(&mut whole["components"]["schemas"]);
        Arc::new(jsonschema::validator_for(&whole).expect("the schemas are valid"))
    });
    Arc::clone(made)
}

fn close(schema: &mut Value) {
    if let Some(object) = schema.as_object_mut() {
        if object.contains_key("properties") && object.get("type") == Some(&json!("object")) {
            object.entry("additionalProperties").or_insert(json!(false));
        }
        object.values_mut().for_each(close);
    } else if let Some(list) = schema.as_array_mut() {
        list.iter_mut().for_each(close);
    }
}
