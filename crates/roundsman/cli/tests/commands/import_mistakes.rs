//! `import` quotes each condition that cannot do what was meant, and does not call its check exact.

use serde_json::{Value, json};
use testkit::fixtures::TempFile;

use crate::support::assert_has;
use crate::support::process::roundsman;

const WEB: &str = "https://shop.example.com/";
const NOT_EXACT: &str = "checks: 0 carried over exactly";
const MISTAKE: &str = "may not do what was meant";

/// The warnings and the summary.
fn import(tool: &str, text: &str) -> String {
    let exit = roundsman(&["import", tool, TempFile::new(text).path()]);
    assert_eq!(exit.code, 0, "{text}: {}", exit.err);
    exit.err
}

fn gatus(url: &str, conditions: &[&str]) -> String {
    let endpoint = json!({ "name": "shop", "url": url, "conditions": conditions });
    import("gatus", &json!({ "endpoints": [endpoint] }).to_string())
}

fn kuma(mut monitor: Value) -> String {
    monitor["id"] = 1.into();
    monitor["name"] = "shop".into();
    monitor["url"] = "http://shop.example/".into();
    monitor["hostname"] = "shop.example".into();
    let backup = json!({ "version": "1.23", "monitorList": [monitor], "notificationList": [] });
    import("kuma", &backup.to_string())
}

fn dns(record_type: &str, conditions: &[[&str; 3]]) -> Value {
    let conditions = conditions.iter().map(|[join, operator, value]| {
        json!({ "andOr": join, "variable": "record", "operator": operator, "value": value })
    });
    let conditions = Vec::from_iter(conditions);
    json!({ "type": "dns", "dns_resolve_type": record_type, "conditions": conditions })
}

fn query(operator: &str, expected: &str) -> Value {
    json!({ "type": "json-query", "jsonPath": "a", "jsonPathOperator": operator, "expectedValue": expected })
}

#[test]
fn a_mistaken_gatus_condition_is_quoted_and_not_exact() {
    let mistaken = [
        "[STATUS] >= 200 && [STATUS] < 400",
        "[STATUS] >= 200 and < 400",
        "[STATUS] == 200 || [STATUS] == 301",
        "[STATUS] != 500 && [STATUS] != 503",
        "[STATUS] != 5xx",
        "[STATUS] != pat(5xx)",
        "[STATUS] == any(200, 3xx)",
        "[STATUS] >= 0",
        "[STATUS] < 1000",
        "[STATUS] < 0400",
        "[STATSU] == 200",
        "[STATUS]==200",
        "[STATUS] =< 299",
        "[CONNECTED] != False",
        "has([CONNECTED]) == true",
        "[RESPONSE_TIME] < 2 s",
        "[RESPONSE_TIME] < 2",
        "[RESPONSE_TIME] < 1,000",
        "[RESPONSE_TIME] < 500m",
        "[RESPONSE_TIME] >= 0",
        "[CERTIFICATE_EXPIRATION] > 14d",
        "[CERTIFICATE_EXPIRATION] > 30",
        "[CERTIFICATE_EXPIRATION] > 1m",
        "[DNS_RCODE] != SERVFAIL",
        "[BODY] != \"\"",
        "[BODY] != *error*",
        "[BODY] != contains(error)",
        "[BODY] != pat(*error*",
        "[BODY] == pat(*)",
        "[BODY] != pat(.*error.*)",
        "[BODY] != pat(*error|fail*)",
        "[CERTIFICATE_EXPIRATION] > 7776000",
        "[BODY] != pat(*a*) && pat(*b*)",
        "[BODY].state != down or failed",
        "[BODY].state == up && [BODY].db != down",
        "[BODY].state == 'up'",
        "[BODY].state != null",
        "[BODY].load > 0.5",
        "[BODY].free > 10%",
        "len([BODY]) > 1kb",
        "len([BODY].items) >= 0",
        "has([BODY].error) != True",
    ];
    for condition in mistaken {
        let printed = gatus(WEB, &["[CONNECTED] == true", condition]);
        assert_has(&printed, &[&format!("`{condition}`"), NOT_EXACT]);
    }
}

#[test]
fn a_gatus_condition_is_judged_with_its_endpoint_and_the_other_conditions() {
    let cases = [
        (
            "tcp://db:5432",
            &["[CONNECTED] == true", "[STATUS] < 400"][..],
        ),
        (WEB, &["[DOMAIN_EXPIRATION] > 30d"]),
        (WEB, &["[STATUS] == 200", "[STATUS] == 204"]),
        (WEB, &["[BODY].state == up", "[BODY].state == ok"]),
    ];
    for (url, conditions) in cases {
        let last = conditions[conditions.len() - 1];
        assert_has(&gatus(url, conditions), &[last, MISTAKE, NOT_EXACT]);
    }
}

#[test]
fn sound_gatus_conditions_stay_exact() {
    let sound = [
        "[STATUS] >= 200",
        "400 > [STATUS]",
        "[STATUS] == any(200, 999)",
        "[STATUS] == pat(2*)",
        "[RESPONSE_TIME] < 30000",
        "[RESPONSE_TIME] < 1.5s",
        "[CERTIFICATE_EXPIRATION] > 48h",
        "[BODY] == pat(*up and running && more*)",
        "[BODY] != pat(*<h1>Error</h1>*)",
        "[BODY] == pat(*Home | Shop*)",
        "[BODY].version == pat(1.*)",
        "[BODY].state == up and running",
        "[BODY].version == 1.2",
        "[BODY].count > 0",
        "len([BODY].items) > 0",
        "has([BODY].id) == true",
    ];
    assert_has(&gatus(WEB, &sound), &["1 carried over exactly"]);
    assert_has(
        &gatus("ssh://shell", &["[STATUS] == 0"]),
        &["1 carried over exactly"],
    );
}

#[test]
fn a_mistaken_kuma_condition_is_quoted_and_not_exact() {
    let statuses = |text: &str| json!({ "accepted_statuscodes": ["200-299", text] });
    let keyword = |text: &str| json!({ "type": "keyword", "keyword": text });
    let both = [
        ["and", "equals", "a.example"],
        ["and", "equals", "b.example"],
    ];
    let either = [["and", "not_equals", "a"], ["or", "not_equals", "b"]];
    let cases = [
        (statuses("3xx"), "accepted status 3xx"),
        (statuses("299-200"), "accepted status 299-200"),
        (keyword(""), "`body contains ''` is always true"),
        (keyword("up || ok"), "body contains 'up || ok'"),
        (keyword("up|ok"), "body contains 'up|ok'"),
        (keyword("^error$"), "body contains '^error$'"),
        (keyword("/error/i"), "body contains '/error/i'"),
        (keyword("*error"), "body contains '*error'"),
        (
            dns("TXT", &[["and", "is", "a"]]),
            "`record is 'a'` is never true",
        ),
        (query("<", "5s"), "`a < 5s` is never true"),
        (query("!=", "\"down\""), "a != \"down\""),
        (query("contains", ""), "is always true"),
        (
            dns("A", &[["and", "equals", "192.0.2.0/24"]]),
            "192.0.2.0/24",
        ),
        (
            dns("CNAME", &[["and", "not_equals", "a.example."]]),
            "a.example.",
        ),
        (
            dns("CNAME", &both),
            "and record equals 'b.example'` is never true",
        ),
        (
            dns("TXT", &either),
            "or record not equals 'b'` is always true",
        ),
    ];
    for (monitor, quoted) in cases {
        assert_has(&kuma(monitor), &[quoted, MISTAKE, NOT_EXACT]);
    }
}

#[test]
fn sound_kuma_conditions_are_not_called_mistaken() {
    let parts = [["and", "starts_with", "192."], ["and", "ends_with", ".1"]];
    let monitors = [
        json!({ "type": "keyword", "keyword": "Login or register" }),
        query("<", "0.5"),
        query("==", "up"),
        dns("A", &parts),
    ];
    for monitor in monitors {
        let printed = kuma(monitor);
        assert!(!printed.contains(MISTAKE), "{printed}");
    }
}

#[test]
fn a_row_with_a_value_in_a_dropped_column_is_not_exact() {
    let list = "url,Max latency\nhttps://a.example,2s\nhttps://b.example,\n";
    let expected = [
        "warning: the column 'Max latency' is dropped",
        "1 carried over exactly, 1 with warnings",
    ];
    assert_has(&import("list", list), &expected);
}
