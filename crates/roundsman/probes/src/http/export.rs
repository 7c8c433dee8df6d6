//! The JSON form of an `http` probe, with secrets hidden.

use config_reader::export::pair;
use config_reader::secret::is_public_header as is_public;
use config_reader::{
    Object, choice_name, hide_sent, put, put_duration, put_if, put_object, put_some,
};
use model::redact::{self, HIDDEN, hide, is_sensitive};
use net::{put_connection, tls_json};
use serde_json::{Value, json};

use super::auth::auth_json;
use super::config::expect::COMPARES;
use super::{BodyRule, Compare, Expect, HeaderCondition, HeaderRule, Http, JsonRule};

pub(crate) fn to_json(http: &Http) -> Object {
    let mut out = Object::new();
    put(&mut out, "url", hide_url(&http.url));
    put_if(&mut out, "method", &*http.method, "GET");

    let header = |(name, value): &(Box<str>, Box<str>)| pair(name, &redact_header(name, value));
    let file =
        |(name, path): &(Box<str>, Box<str>)| (name.as_ref().to_owned(), json!({ "file": path }));
    let headers = http.headers.iter().map(header);
    let headers: Object = headers.chain(http.header_files.iter().map(file)).collect();
    put_object(&mut out, "headers", headers);

    let proxy = http.proxy.as_deref().map(hide_url);
    put_some(&mut out, "proxy", proxy.as_deref());
    put_if(&mut out, "http2", http.http2, false);
    put_some(&mut out, "resolver", http.resolver.as_deref());
    put_some(&mut out, "body", http.body.as_deref().map(hide_sent));
    if http.redirects == 0 {
        put(&mut out, "follow_redirects", false);
    } else {
        put_if(&mut out, "max_redirects", http.redirects, Http::REDIRECTS);
    }

    put_object(&mut out, "expect", expect(&http.expect));
    put_if(&mut out, "max_body", http.max_body, Http::MAX_BODY);
    put_if(&mut out, "stream", http.stream, false);
    put_object(&mut out, "tls", tls_json(&http.tls));

    if let Some(scheme) = &http.auth {
        put(&mut out, "auth", auth_json(scheme));
    }
    if let Some(oauth2) = &http.oauth2 {
        put(&mut out, "auth", json!({ "oauth2": oauth2.to_json() }));
    }

    put_if(&mut out, "traceparent", http.traceparent, false);
    put_if(&mut out, "keep_alive", http.keep_alive, false);
    put_connection(&mut out, http.family, http.close);
    out
}

/// Writes the hidden values into the result of [`to_json`].
pub(crate) fn reveal(http: &Http, json: &mut Value) {
    json["url"] = json!(http.url);
    for (name, value) in &http.headers {
        json["headers"][&**name] = json!(value);
    }
    for (key, value) in [("proxy", &http.proxy), ("body", &http.body)] {
        if let Some(value) = value {
            json[key] = json!(value);
        }
    }
    if let Some(auth) = &http.auth {
        super::auth::reveal(auth, &mut json["auth"]);
    }
    if let Some(oauth2) = &http.oauth2 {
        oauth2.reveal(&mut json["auth"]["oauth2"]);
    }
}

fn expect(expect: &Expect) -> Object {
    let mut out = Object::new();
    let status = |&(low, high): &(u16, u16)| {
        if low == high {
            json!(low)
        } else {
            json!(format!("{low}-{high}"))
        }
    };
    if !expect.status.is_empty() {
        let all: Vec<Value> = expect.status.iter().map(status).collect();
        put(&mut out, "status", all);
    }
    put_object(&mut out, "body", body(&expect.body));
    put_object(&mut out, "headers", header_rules(&expect.headers));
    put_duration(&mut out, "cert_valid_for", expect.cert_valid_for);
    put_duration(&mut out, "latency", expect.latency);
    out
}

fn body(rules: &[BodyRule]) -> Object {
    let mut out = Object::new();
    for rule in rules {
        match rule {
            BodyRule::Matches(pattern) => append(&mut out, "matches", json!(pattern)),
            BodyRule::NotMatches(pattern) => append(&mut out, "not_matches", json!(pattern)),
            BodyRule::Json(rule) => append(&mut out, "json", json_rule(rule)),
        }
    }
    out
}

fn append(out: &mut Object, key: &str, value: Value) {
    let list = out.entry(key).or_insert_with(|| json!([]));
    if let Value::Array(list) = list {
        list.push(value);
    }
}

fn json_rule(rule: &JsonRule) -> Value {
    let mut out = Object::new();
    put(&mut out, "path", &*rule.path);
    let value = match rule.compare {
        Compare::Exists | Compare::Absent => Value::Bool(true),
        _ => serde_json::from_str(&rule.value).unwrap_or_else(|_| json!(rule.value)),
    };
    put(&mut out, choice_name(&COMPARES, rule.compare), value);
    put_if(&mut out, "any", rule.any, false);
    out.into()
}

fn header_rules(rules: &[HeaderRule]) -> Object {
    let mut out = Object::new();
    for rule in rules {
        let entry = out.entry(&*rule.name).or_insert_with(|| json!({}));
        let Value::Object(entry) = entry else {
            continue;
        };
        match &rule.condition {
            HeaderCondition::Present => put(entry, "present", true),
            HeaderCondition::Absent => put(entry, "present", false),
            HeaderCondition::Matches(pattern) => append(entry, "matches", json!(pattern)),
            HeaderCondition::NotMatches(pattern) => append(entry, "not_matches", json!(pattern)),
        }
    }
    out
}

/// Whether a header value is the placeholder for a secret.
pub(crate) fn is_placeholder(name: &str, value: &str) -> bool {
    value.contains(HIDDEN)
        && (is_sensitive(name) || !is_public(name) && redact_header(name, value) == value)
}

/// Redacts a header value that may be secret, keeping its scheme ("Bearer") and variables.
fn redact_header(name: &str, value: &str) -> String {
    const SCHEMES: [&str; 3] = ["Bearer", "Basic", "Token"];
    if is_public(name) {
        return value.to_owned();
    }
    match value.split_once(' ') {
        Some((scheme, rest)) if SCHEMES.iter().any(|s| s.eq_ignore_ascii_case(scheme)) => {
            format!("{scheme} {}", hide(rest))
        }
        _ => hide(value).to_owned(),
    }
}

/// Like [`redact::url`], but keeps variables in the userinfo, so that the result can be read back.
fn hide_url(url: &str) -> String {
    let Some((scheme, userinfo, rest)) = redact::split_userinfo(url) else {
        return redact::url(url).into_owned();
    };
    let parts: Vec<&str> = userinfo.splitn(2, ':').map(hide).collect();
    let rest = redact::parameters(rest);
    format!("{scheme}{}@{}", parts.join(":"), redact::path_keys(&rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_hidden_unless_it_only_names_variables() {
        for (text, expected) in [
            ("${TOKEN}", "${TOKEN}"),
            ("${A}${B}", "${A}${B}"),
            ("hunter2", HIDDEN),
            ("${TOKEN:-hunter2}", HIDDEN),
            ("hunter2${TOKEN}", HIDDEN),
            ("$${TOKEN}", HIDDEN),
            ("${TOKEN", HIDDEN),
        ] {
            assert_eq!(hide(text), expected, "{text}");
        }
    }

    #[test]
    fn headers_that_hold_secrets_hide_them() {
        for (name, value, expected) in [
            ("Accept", "text/html", "text/html"),
            ("Authorization", "Bearer ${T}", "Bearer ${T}"),
            ("authorization", "Bearer hunter2", "Bearer ***"),
            ("AUTHORIZATION", "hunter2", "***"),
            ("Cookie", "session=hunter2", "***"),
            ("X-Api-Key", "${KEY}", "${KEY}"),
            ("X-Auth-Token", "hunter2", "***"),
            ("X-Acme-Access", "hunter2", "***"),
            ("user-agent", "probe/1", "probe/1"),
            ("Proxy-Authorization", "Basic aHVudGVyMg==", "Basic ***"),
        ] {
            assert_eq!(redact_header(name, value), expected, "{name}: {value}");
        }
    }

    #[test]
    fn query_values_and_sent_text_are_hidden() {
        for (url, expected) in [
            (
                "http://a/b?x=1&token=hunter2#c",
                "http://a/b?x=1&token=***#c",
            ),
            ("http://a/?api_key=${K}&q", "http://a/?api_key=${K}&q"),
            ("http://a/b", "http://a/b"),
        ] {
            assert_eq!(hide_url(url), expected);
        }
        assert_eq!(hide_sent("AUTH hunter2\r\n"), HIDDEN);
        assert_eq!(hide_sent("PING\r\n"), "PING\r\n");
        assert_eq!(hide_sent("{\"password\":\"x\"}"), HIDDEN);
    }

    #[test]
    fn a_url_hides_user_and_password_wherever_they_are_written() {
        for (url, expected) in [
            ("http://a/b@c", "http://a/b@c"),
            ("http://a?b@c", "http://a?***"),
            ("http://bob:pw@a/b", "http://***:***@a/b"),
            ("http://b@b:p:w@a/b", "http://***:***@a/b"),
            ("http://token@a", "http://***@a"),
            ("http://${U}:${P}@a", "http://${U}:${P}@a"),
            ("http://bob:${P}@a", "http://***:${P}@a"),
            ("http://${U:-bob}:${P}@a", "http://***:***@a"),
            ("${BASE:-http://bob:pw@a}/x", "${BASE:-http://***:***@a}/x"),
            ("${S}bob:pw@a/x", "***:***@a/x"),
            ("${S:-x}bob:pw@a/?u=http://z", "***:***@a/?u=***"),
            ("http://${H:-bob:pw@a}/x", "http://***:***@a}/x"),
            ("http://ä:ö@ü/", "http://***:***@ü/"),
        ] {
            let hidden = hide_url(url);
            assert_eq!(hidden, expected, "{url}");
            assert!(!hidden.contains("pw"), "{url}");
        }
    }
}
