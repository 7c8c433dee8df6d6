//! Random requests must get a documented response, never a 500.

use proptest::prelude::*;
use proptest::sample::select;
use roundsman_web::{api, router};

use crate::browser::runtime;
use crate::fake;
use crate::schema::{assert_documented, encoded, get, send};

fn text() -> impl Strategy<Value = String> {
    prop_oneof![
        "[a-z]{1,8}",
        "\\PC{1,12}",
        select(fake::ODD.to_vec()).prop_map(str::to_owned),
        select(vec![
            "down",
            "up,down",
            "1",
            "1000",
            "true",
            "2026-01-31T12:00:00Z",
            "team=pay",
            "shop-eu-0000",
            "login-eu-0001",
            "000000000000feed-1",
            "c2hvcA"
        ])
        .prop_map(str::to_owned),
    ]
}

fn parameter() -> impl Strategy<Value = String> {
    let known = select(vec![
        "state",
        "group",
        "label",
        "q",
        "limit",
        "cursor",
        "stale",
        "since",
        "after",
        "min_version",
        "follow",
    ]);
    let key = prop_oneof![4 => known.prop_map(str::to_owned), 1 => text()];
    (key, text()).prop_map(|(key, value)| format!("{}={}", encoded(&key), encoded(&value)))
}

fn body() -> impl Strategy<Value = String> {
    prop_oneof![
        Just(String::new()),
        text(),
        text().prop_map(|t| serde_json::json!({ "http": t }).to_string()),
        text().prop_map(|t| serde_json::json!({ "tcp": t, "interval": t }).to_string()),
        Just(r#"{"http": "http://127.0.0.1:9/"}"#.to_owned()),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(600))]

    #[test]
    fn any_response_matches_the_schema(
        path in select(api::paths()),
        method in select(vec!["GET", "GET", "GET", "PUT", "POST", "DELETE", "PATCH", "OPTIONS"]),
        name in text(),
        parameters in prop::collection::vec(parameter(), 0..4),
        body in body(),
    ) {
        let mut target = path.replace("{name}", &encoded(&name));
        // A stream that follows would not end.
        let mut parameters = parameters;
        if path == "/v1/events" {
            parameters.retain(|p| !p.starts_with("follow"));
            parameters.push("follow=false".to_owned());
        }
        if !parameters.is_empty() {
            target = format!("{target}?{}", parameters.join("&"));
        }
        runtime().block_on(async {
            let router = router(fake::populated(20));
            let reply = send(&router, method, &target, &body).await;
            assert!(reply.status.as_u16() != 500, "{method} {target}: {}", reply.text);
            assert_documented(path, method, &reply);
        });
    }

    #[test]
    fn pages_never_contain_unescaped_input(
        name in text(),
        parameters in prop::collection::vec(parameter(), 0..4),
        is_target in any::<bool>(),
    ) {
        let path = if is_target { format!("/targets/{}", encoded(&name)) } else { "/".to_owned() };
        let target = format!("{path}?{}&page=2", parameters.join("&"));
        runtime().block_on(async {
            let reply = get(&router(fake::odd()), &target).await;
            assert!([200, 400, 404].contains(&reply.status.as_u16()), "{target}: {}", reply.status);
            assert!(!reply.text.contains("<script>"), "{target}");
        });
    }
}
