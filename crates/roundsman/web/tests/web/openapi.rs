//! `openapi.json` against OpenAPI 3.1's own rules, and against the router.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use roundsman_web::{api, router};
use serde_json::Value;

use crate::fake;
use crate::schema::{DOCUMENT, operation, send};

fn operations() -> Vec<(&'static String, &'static String, &'static Value)> {
    let paths = DOCUMENT["paths"].as_object().expect("paths");
    paths
        .iter()
        .flat_map(|(path, item)| {
            let item = item.as_object().expect("a path item");
            item.iter()
                .filter(|(method, _)| *method != "parameters")
                .map(move |(method, operation)| (path, method, operation))
        })
        .collect()
}

fn each<'a>(value: &'a Value, see: &mut impl FnMut(&'a str, &'a Value)) {
    match value {
        Value::Object(object) => {
            for (key, inner) in object {
                see(key, inner);
                each(inner, see);
            }
        }
        Value::Array(list) => list.iter().for_each(|inner| each(inner, see)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[test]
fn the_document_is_valid_openapi() {
    assert_eq!(DOCUMENT["openapi"], "3.1.0");
    assert!(DOCUMENT["info"]["title"].is_string() && DOCUMENT["info"]["version"].is_string());
    let mut ids = BTreeSet::new();
    for (path, method, operation) in operations() {
        let id = operation["operationId"].as_str().expect("an operationId");
        assert!(ids.insert(id), "{id} twice");
        let responses = operation["responses"].as_object().expect("responses");
        assert!(!responses.is_empty(), "{method} {path}");
        for (status, reply) in responses {
            assert!(reply["description"].is_string(), "{method} {path} {status}");
        }
        let shared = DOCUMENT["paths"][path]["parameters"].as_array();
        let own = operation["parameters"].as_array();
        let parameters: Vec<&Value> = shared.into_iter().chain(own).flatten().collect();
        for name in path
            .split('/')
            .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'))
        {
            let found = parameters
                .iter()
                .find(|p| p["name"] == name)
                .expect("a path parameter");
            assert!(
                found["in"] == "path" && found["required"] == true,
                "{path} {name}"
            );
        }
        for parameter in parameters {
            assert!(
                parameter["in"].is_string() && parameter["schema"].is_object(),
                "{parameter}"
            );
        }
    }
}

#[test]
fn every_reference_resolves_and_every_schema_is_used() {
    let mut used = BTreeSet::new();
    each(&DOCUMENT, &mut |key, value| {
        if key == "$ref" {
            let pointer = value
                .as_str()
                .expect("text")
                .strip_prefix('#')
                .expect("local");
            assert!(DOCUMENT.pointer(pointer).is_some(), "{pointer}");
            used.insert(pointer.rsplit('/').next().expect("a name"));
        }
    });
    let text = DOCUMENT["paths"].to_string();
    for name in DOCUMENT["components"]["schemas"]
        .as_object()
        .expect("schemas")
        .keys()
    {
        assert!(
            used.contains(&**name) || text.contains(&**name),
            "{name} is not used"
        );
    }
}

#[test]
fn the_document_has_the_routes_of_the_router_and_no_others() {
    let routes: BTreeSet<&str> = api::paths().into_iter().collect();
    let documented: BTreeSet<&str> = DOCUMENT["paths"]
        .as_object()
        .expect("paths")
        .keys()
        .map(String::as_str)
        .collect();
    assert_eq!(routes, documented);
}

#[tokio::test]
async fn every_route_has_the_documented_methods_and_no_others() {
    let router = router(fake::populated(3));
    for path in api::paths() {
        let reply = send(&router, "TRACE", &path.replace("{name}", "x"), "").await;
        assert_eq!(reply.status, StatusCode::METHOD_NOT_ALLOWED, "{path}");
        let allowed: BTreeSet<&str> = reply.header("allow").split(',').map(str::trim).collect();
        for method in ["GET", "PUT", "POST", "DELETE", "PATCH"] {
            let is_documented = operation(path, method).is_some();
            assert_eq!(allowed.contains(method), is_documented, "{method} {path}");
        }
    }
}

#[test]
fn the_document_lists_every_kind_of_probe() {
    let kinds: Vec<_> = probes::Probe::kinds().collect();
    let mut lists = Vec::new();
    each(&DOCUMENT, &mut |key, value| {
        if key == "probe" && value["enum"].is_array() {
            lists.push(value["enum"].clone());
        }
    });
    assert_eq!(lists, [Value::from(kinds)]);
}
