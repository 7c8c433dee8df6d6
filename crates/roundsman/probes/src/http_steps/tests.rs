//! HTTP steps against local servers.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use model::{Outcome, Reason};
use net::guard::{Guard, Trust};
use serde_json::{Value, json};
use testkit::fixtures::{Authority, header, ok, response, serve_https};
use testkit::http::{Request, Server};

use crate::target::{parse_target, target_to_json};
use crate::tests::servers::{Target, assert_denied, assert_failed, assert_passed, parse, reason};

/// A value with a special meaning in every context.
const AWKWARD: &str = r#"a"b\ &c=/<d>?#é((v))${HOME}"#;

/// Checks `steps`, in which `URL` is the address of `site`.
fn check(site: &Server, steps: &str) -> Outcome {
    let steps = steps.replace("URL", &site.url);
    Target::new(&format!("http_steps:\n{steps}")).check()
}

/// Captures `value` as `v`, then sends a request with `keys`, which the server quotes.
fn pass_on(value: Value, keys: &str) -> (Outcome, Vec<Request>) {
    let site = Server::start(move |request| match request.number {
        1 => ok(&json!({ "v": value }).to_string()),
        _ => ok(&json!({ "line": request.lines().next(), "body": request.body }).to_string()),
    });
    let steps = format!(
        "- {{ name: get, url: URL, capture: {{ v: {{ json: $.v }} }} }}\n- {{ name: use, {keys} }}"
    );
    (check(&site, &steps), site.requests())
}

#[test]
fn steps_share_cookies_captured_values_and_a_trace_id() {
    let site = Server::start(|request| match request.number {
        1 => response(200, "Set-Cookie: a=1\r\n", "<input value='csrf-1'>"),
        2 => response(303, "Set-Cookie: b=2\r\nLocation: /home\r\n", ""),
        3 => {
            let headers = "Set-Cookie: a=; Max-Age=0\r\nLink: </orders/17>\r\n";
            response(200, headers, r#"{"token": "t0ken"}"#)
        }
        _ => ok(""),
    });
    let steps = r#"
  traceparent: true
  steps:
    - { name: form, url: URL/form, capture: { csrf: { regex: "value='(.*?)'" } } }
    - name: log in
      url: URL/login
      method: POST
      body: csrf=((csrf))&note=((!csrf))
      capture: { token: { json: $.token }, id: { header: link, regex: '\d+' } }
    - { name: order, url: URL/orders/((id)), auth: { bearer: { token: ((token)) } } }"#;
    assert_passed(&check(&site, steps));
    let requests = site.requests();
    assert!(requests[1].ends_with("\r\n\r\ncsrf=csrf-1&note=((csrf))"));
    assert_eq!(header(&requests[1], "Content-Length"), "25");
    assert_eq!(header(&requests[1], "Cookie"), "a=1");
    assert_eq!(header(&requests[2], "Cookie").len(), "a=1; b=2".len());
    assert_eq!(header(&requests[3], "Cookie"), "b=2");
    assert!(requests[3].contains("GET /orders/17 "));
    assert_eq!(header(&requests[3], "Authorization"), "Bearer t0ken");
    let id = |at: usize| &header(&requests[at], "traceparent")[..35];
    assert!((1..4).all(|at| id(at) == id(0)));
}

#[test]
fn a_value_is_encoded_for_its_place() {
    let percent = "a%22b%5C%20%26c%3D%2F%3Cd%3E%3F%23%C3%A9%28%28v%29%29%24%7BHOME%7D";
    let (outcome, requests) = pass_on(
        json!(AWKWARD),
        "url: 'URL/((v))?q=((v))', headers: { X-V: ((v)) }, body: 'f=((v))'",
    );
    assert_passed(&outcome);
    assert!(requests[1].starts_with(&format!("GET /{percent}?q={percent} HTTP")));
    assert!(requests[1].contains(&format!("\r\nX-V: {AWKWARD}\r\n")));
    assert!(requests[1].ends_with(&format!("\r\nf={percent}")));

    let body = |value: Value, keys: &str| {
        pass_on(value, &format!("url: URL, {keys}"))
            .1
            .remove(1)
            .body
    };
    let template = r#"body: '["\"((v))", ((v))]'"#;
    for value in [json!(AWKWARD), json!("1, 2"), json!("a\nb"), json!(17)] {
        let text = value.as_str().unwrap_or("17");
        let sent: Value = serde_json::from_str(&body(value.clone(), template)).unwrap();
        assert_eq!(sent, json!([format!("\"{text}"), value]));
    }
    let xml = "headers: { Content-Type: text/xml }, body: '<a>((v))</a>'";
    assert_eq!(body(json!("<b>&"), xml), "<a>&lt;b&gt;&amp;</a>");
}

#[test]
fn a_value_that_cannot_stay_text_is_not_sent() {
    let many = format!("url: URL, body: '{}'", "((v))".repeat(100));
    for (value, keys, reason, detail) in [
        (
            "a\r\nX-Admin: 1",
            "url: URL, headers: { X-V: ((v)) }",
            Reason::Unexpected,
            "step 'use': the captured value 'v' contains control",
        ),
        ("..", "url: URL/a/((v))/b", Reason::Unexpected, "'..'"),
        (&"a".repeat(16_000), &many, Reason::TooLarge, "1 MiB"),
        (&"a".repeat(17_000), "url: URL", Reason::TooLarge, "16 KiB"),
    ] {
        let (outcome, requests) = pass_on(json!(value), keys);
        assert_failed(&outcome, reason, detail);
        assert_eq!(requests.len(), 1);
    }
}

#[test]
fn captured_values_are_redacted_in_every_encoding() {
    for (keys, path, shown) in [
        ("url: URL/((v))", "$.line", r#""GET /*** HTTP/1.1""#),
        ("url: URL, body: 'f=((v))'", "$.body", r#""f=***""#),
        ("url: URL, body: '[\"((v))\"]'", "$.body", r#""[\"***\"]""#),
        (
            "url: URL, body: '<a>((v))</a>'",
            "$.body",
            r#""<a>***</a>""#,
        ),
    ] {
        let keys = format!("{keys}, expect: {{ body: {{ json: {{ path: {path}, equals: x }} }} }}");
        let outcome = pass_on(json!(r#"a"b\ &c=/<d>é"#), &keys).0;
        assert_failed(&outcome, Reason::JsonMismatch, &format!("found {shown}"));
    }
}

#[test]
fn a_failing_step_does_not_reveal_its_own_values_or_cookies() {
    let body = r#"{"a": "primrose", "b": "marigold", "c": "bluebell"}"#;
    let cookies = "Set-Cookie: s=marigold\r\nSet-Cookie: q=\"bluebell\"\r\n";
    let site = Server::start(move |_| response(200, cookies, body));
    let steps = "- { name: primrose, url: URL, capture: { a: { json: $.x }, b: { json: $.a } }, \
                 expect: { body: { json: { path: $, equals: 1 } } } }";
    let detail = r#"step 'primrose': expected $ == 1, found {"a":"***","b":"***","c":"***"}"#;
    assert_eq!(check(&site, steps).detail.as_deref(), Some(detail));
}

#[test]
fn a_capture_that_finds_nothing_fails_its_step() {
    for (source, reason) in [
        ("json: $.missing", Reason::JsonMismatch),
        ("json: $.empty", Reason::JsonMismatch),
        ("json: $.none", Reason::JsonMismatch),
        ("json: $", Reason::JsonMismatch),
        ("header: X-Missing", Reason::HeaderMismatch),
        ("regex: 'empty(x)?'", Reason::BodyMismatch),
    ] {
        let site = Server::start(|_| ok(r#"{"empty": "", "none": null}"#));
        let steps = format!(
            "- {{ name: a, url: URL, capture: {{ v: {{ {source} }} }} }}\n- {{ name: b, url: URL }}"
        );
        let outcome = check(&site, &steps);
        assert_failed(&outcome, reason, "step 'a': cannot capture 'v': no ");
        assert_eq!(site.requests().len(), 1);
    }
}

#[test]
fn a_redirect_can_be_inspected_and_cookies_stay_with_their_host() {
    let site = Server::start(|request| match request.number {
        1 => response(302, "Location: /next/17\r\nSet-Cookie: a=1\r\n", ""),
        _ => response(500, "", ""),
    });
    let steps = format!(
        "- {{ name: a, url: URL, follow_redirects: false, expect: {{ status: 302 }}, \
         capture: {{ v: {{ header: Location }} }} }}\n\
         - {{ name: b, url: 'http://localhost:{}/?to=((v))' }}",
        site.address.port()
    );
    assert_failed(&check(&site, &steps), Reason::Status(500), "step 'b': ");
    assert!(site.requests()[1].starts_with("GET /?to=%2Fnext%2F17 "));
    assert_eq!(header(&site.requests()[1], "Cookie"), "");
}

#[test]
fn a_body_with_captured_values_is_not_redirected_to_another_origin() {
    for (status, body, is_followed) in [
        (307, "((v))", false),
        (303, "((v))", true),
        (308, "a", true),
    ] {
        let other = Server::accepting();
        let away = format!("Location: http://{}/\r\n", other.address);
        let site = Server::start(move |request| match request.number {
            1 => ok("primrose"),
            2 => response(307, "Location: /here\r\n", ""),
            _ => response(status, &away, ""),
        });
        let steps = format!(
            "- {{ name: a, url: URL, capture: {{ v: {{ regex: .+ }} }} }}\n\
             - {{ name: b, url: URL, method: POST, body: {body} }}"
        );
        let outcome = check(&site, &steps);
        if is_followed {
            assert_passed(&outcome);
        } else {
            assert_failed(&outcome, Reason::BadRedirect, "another origin");
        }
        assert_eq!(site.requests().len(), 3);
        assert!(!other.requests().iter().any(|it| it.contains("primrose")));
    }
}

#[test]
fn a_step_with_oauth2_replaces_its_token_without_repeating_earlier_steps() {
    let tokens = Server::start(|request| ok(&format!("access_token=token-{}", request.number)));
    let site =
        Server::start(|request| response(if request.number == 4 { 401 } else { 200 }, "", ""));
    let target = Target::new(&format!(
        "http_steps: [{{ name: a, url: 'http://{0}/a' }}, {{ name: b, url: 'http://{0}/b', auth: \
         {{ oauth2: {{ token_url: 'http://{1}', client_id: me, client_secret: plum }} }} }}]",
        site.address, tokens.address
    ));
    (0..2).for_each(|_| assert_passed(&target.check()));
    let requests = site.requests();
    let sent = Vec::from_iter(requests.iter().map(|it| header(it, "Authorization")));
    let (old, new) = ("Bearer token-1", "Bearer token-2");
    assert_eq!(sent, ["", old, "", old, new]);
}

#[test]
fn a_timeout_names_the_step() {
    let silent = Server::start(|_| String::new()).address;
    let target = Target::new(&format!(
        "http_steps: [{{ name: a, url: 'http://{silent}' }}]"
    ));
    let outcome = target.check_within(Duration::from_millis(50));
    assert!(reason(&outcome).code().starts_with("timeout"));
    assert!(outcome.detail.unwrap().starts_with("step 'a': "));
}

#[test]
fn a_latency_limit_applies_to_its_own_step() {
    let site = Server::start(|_| {
        std::thread::sleep(Duration::from_millis(100));
        ok("")
    });
    let steps = "- { name: a, url: URL }\n- { name: b, url: URL, expect: { latency: 1ms } }";
    let outcome = check(&site, steps);
    let detail = outcome.detail.unwrap();
    let took = detail.strip_prefix("step 'b': the response was valid but took ");
    let took: u128 = took.unwrap().split("ms").next().unwrap().parse().unwrap();
    assert!(took + 100 <= outcome.phases.total().as_millis(), "{detail}");
}

#[test]
fn address_rules_apply_to_every_step() {
    let site = Server::accepting().address;
    // The second address belongs to a listener of this test that must not be reached.
    let denied = std::net::TcpListener::bind("127.0.0.2:0").unwrap();
    let yaml = format!(
        "http_steps: [{{ name: a, url: 'http://{site}' }}, {{ name: b, url: 'http://{}' }}]",
        denied.local_addr().unwrap()
    );
    let guard = Guard::opening(vec!["127.0.0.1/32".parse().unwrap()]);
    let outcome = Target::on(&Arc::default(), Trust::Api(Arc::new(guard)), &yaml).check();
    assert_denied(&outcome, "step 'b': 127.0.0.2");
    assert_eq!(outcome.http_status, None);
}

#[test]
fn the_earliest_certificate_expiry_of_all_steps_is_reported() {
    let (authority, day) = (Authority::default(), Duration::from_hours(24));
    let step = |days: u32| {
        let end = SystemTime::now() + days * day;
        let identity = authority.leaf(|params| params.not_after = end.into());
        let (address, ca) = (serve_https(identity.config()), &authority.file);
        format!("- {{ name: d{days}, url: 'https://{address}', tls: {{ ca_file: {ca} }} }}\n")
    };
    let outcome = Target::new(&format!("http_steps:\n{}", [90, 5, 60].map(step).concat())).check();
    assert_passed(&outcome);
    let expiry = Duration::from_millis(outcome.cert_expiry.unwrap().0.unsigned_abs());
    assert!(SystemTime::UNIX_EPOCH + expiry < SystemTime::now() + 6 * day);
}

#[test]
fn invalid_steps_are_config_errors() {
    let first = "{ name: a, url: 'http://a', capture: { v: { json: $.v } } }";
    for (keys, error) in [
        ("url: 'http://a/((w))'", "no earlier step captures 'w'"),
        (
            "url: 'http://a/((w))', capture: { w: { regex: a } }",
            "no earlier step captures 'w'",
        ),
        ("url: 'http://a/{{v}}'", "write ((v))"),
        ("url: 'http://a((v))/'", "only in the path and the query"),
        ("url: 'http://((v))@a/'", "only in the path and the query"),
        ("url: '${UNSET:-http://a}((v))'", "only in the path"),
        ("url: 'http://a', headers: { host: ((v)) }", "'Host' header"),
        (
            "url: 'http://a', expect: { body: { matches: ((v)) } }",
            "supported only in",
        ),
        (
            "url: 'http://a', method: HEAD, capture: { w: { regex: a } }",
            "no body to capture",
        ),
        ("url: 'http://a', keep_alive: true", "unknown key"),
        ("url: 'http://a', capture: { w: {} }", "requires 'json'"),
        (
            "url: 'http://a', capture: { 1: { regex: a } }",
            "capture name",
        ),
        (
            "url: 'http://a', expect: { cert_valid_for: 1d }",
            "https://",
        ),
    ] {
        let found = parse(&format!("http_steps: [{first}, {{ name: b, {keys} }}]")).unwrap_err();
        assert!(found.contains(error), "{keys}: {found}");
    }
    let twice = parse(&format!("http_steps: [{first}, {first}]"));
    assert!(twice.unwrap_err().contains("duplicate step name"));
    assert!(parse("http_steps: []").unwrap_err().contains("one step"));
}

#[test]
fn the_json_form_shows_placeholders_and_hides_secrets() {
    let yaml = "http_steps:
  traceparent: true
  steps:
    - { name: a, url: 'http://a', capture: { v: { json: $.v, regex: a }, w: { header: X } } }
    - { name: b, url: 'http://a/((v))?k=((w))', headers: { X-V: Bearer ((v)) }, body: ((w)) }";
    let definition = parse(yaml).unwrap();
    let json = target_to_json(&definition).to_string();
    assert_eq!(parse_target("shop", &json, &|_| None), Ok(definition));
    let secret = parse(&yaml.replace("body: ", "body: hunter2")).unwrap();
    assert!(!target_to_json(&secret).to_string().contains("hunter2"));
}

#[test]
fn a_value_is_decoded_for_the_place_where_it_was_found() {
    const HTML: &str = "Content-Type: text/html; charset=utf-8\r\n";
    const BODY: &str = r#"regex: 'v="?([^"]+)'"#;
    const LINK: &str = "header: link, regex: 'v=([^&>]+)'";
    for (headers, body, capture, sent) in [
        (
            HTML,
            r#"<a v="a&#43;b&#x2B;&plus;&amp;%41">"#,
            BODY,
            "a%2Bb%2B%2B%26%2541",
        ),
        (
            HTML,
            r#"<a href="/x?a=1&amp;v=a%2Bb+c">"#,
            BODY,
            "a%2Bb%20c",
        ),
        (
            HTML,
            r#"<a v="/x?a=%20&amp;b">"#,
            BODY,
            "%2Fx%3Fa%3D%2520%26b",
        ),
        (
            "Content-Type: text/plain\r\n",
            "v=a&amp;%41",
            BODY,
            "a%26amp%3B%2541",
        ),
        ("Link: </x?v=a%3D%3D&b>\r\n", "", LINK, "a%3D%3D"),
        ("Link: </x?v=a+b/c=>\r\n", "", LINK, "a%2Bb%2Fc%3D"),
        (
            "Link: </x?v=Zm9v+mFyYmF6cXV4>\r\n",
            "",
            LINK,
            "Zm9v%2BmFyYmF6cXV4",
        ),
        (
            "Link: </x?v=openid+profile+email>\r\n",
            "",
            LINK,
            "openid%20profile%20email",
        ),
    ] {
        let site = Server::start(move |_| response(200, headers, body));
        let steps = format!(
            "- {{ name: get, url: URL, capture: {{ v: {{ {capture} }} }} }}\n\
             - {{ name: use, url: URL, method: POST, body: v=((v)) }}"
        );
        assert_passed(&check(&site, &steps));
        let request = site.last();
        assert!(request.ends_with(&format!("\r\nv={sent}")), "{request}");
    }
}
