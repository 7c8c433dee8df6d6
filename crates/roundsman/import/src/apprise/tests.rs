//! Imports of providers that need Apprise.

use serde_json::{Value, json};

use crate::tests::import_text;
use crate::{Imported, Source};

fn kuma(config: &Value) -> Imported {
    let monitor = json!({ "id": 1, "name": "a", "type": "port", "hostname": "a", "port": 1,
        "notificationIDList": { "1": true } });
    let sink = json!({ "id": 1, "name": "n", "config": config.to_string() });
    let backup = json!({ "monitorList": [monitor], "notificationList": [sink] });
    import_text(Source::Kuma, &backup.to_string()).unwrap()
}

fn gatus(provider: &str, settings: &str) -> Imported {
    let text = format!(
        "alerting: {{ {provider}: {{ {settings} }} }}\nendpoints: [{{ name: a, url: 'tcp://a:1', \
         conditions: ['[CONNECTED] == true'], alerts: [{{ type: {provider} }}] }}]"
    );
    import_text(Source::Gatus, &text).unwrap()
}

#[track_caller]
fn assert_converted(found: &Imported, url: &str) {
    assert_eq!(found.errors, [], "{}", found.config);
    found.assert_contains("\"${APPRISE_URL:-http://localhost:8000}\"");
    let words = found.config.split([' ', '"', '\n']);
    assert_eq!(words.filter(|it| *it == url).count(), 1, "{}", found.config);
    let all = found.left_out.join("\n");
    assert_eq!(all.matches("Apprise API server").count(), 1, "{all}");
    assert!(!all.contains("not imported"), "{all}");
}

#[test]
fn kuma_providers_become_apprise_urls_with_encoded_secrets() {
    for (config, url) in [
        (
            json!({ "type": "matrix", "homeserverUrl": "https://m.example.org/", "accessToken": "a/b${c}", "internalRoomId": "!r:example.org" }),
            "matrixs://a%2Fb%24%7Bc%7D@m.example.org/%21r%3Aexample.org?mode=off&discovery=no&hsreq=no&e2ee=no",
        ),
        (
            json!({ "type": "rocket.chat", "rocketwebhookURL": "http://r/hooks/a/b", "rocketchannel": "#ops" }),
            "rocket://a%2Fb@r:80?mode=webhook&to=%23ops",
        ),
        (
            json!({ "type": "signal", "signalURL": "http://u:p@s:8080/v2/send", "signalNumber": "+1", "signalRecipients": "+2, +3" }),
            "signal://u:p@s:8080/%2B1/%2B2/%2B3",
        ),
        (
            json!({ "type": "Opsgenie", "opsgenieApiKey": "k", "opsgeniePriority": 2 }),
            "opsgenie://k?priority=2",
        ),
        (
            json!({ "type": "Feishu", "feishuWebHookUrl": "https://open.larksuite.com/open-apis/bot/v2/hook/a-b" }),
            "lark://a-b",
        ),
        (
            json!({ "type": "apprise", "appriseURL": "json://h/a%20b?x=1" }),
            "json://h/a%20b?x=1",
        ),
    ] {
        let found = kuma(&config);
        assert_converted(&found, url);
        assert_eq!(found.parsed().alerting.sinks[0].hosts, ["localhost"]);
    }
}

#[test]
fn gatus_providers_keep_their_variables() {
    for (provider, settings, url) in [
        (
            "twilio",
            "sid: AC1, token: '${TOKEN}', from: '+1', to: '${TO:-+2}'",
            "twilio://AC1:${TOKEN}@%2B1/${TO:-%2B2}",
        ),
        (
            "line",
            "channel-access-token: a+b, user-ids: [U1, U2]",
            "line://a%2Bb/U1/U2",
        ),
        (
            "sendgrid",
            "api-key: k, from: a@example.org, to: 'b@example.org,c@example.org'",
            "sendgrid://k:a@example.org/b%40example.org/c%40example.org",
        ),
        ("opsgenie", "api-key: k", "opsgenie://k?priority=P1"),
    ] {
        assert_converted(&gatus(provider, settings), url);
    }
}

#[test]
fn a_provider_that_cannot_be_converted_names_the_apprise_sink() {
    let matrix = |url: &str| {
        let settings = format!("server-url: '{url}', access-token: t, internal-room-id: r");
        gatus("matrix", &settings)
    };
    for found in [
        kuma(&json!({ "type": "nostr" })),
        gatus("datadog", "api-key: k"),
        // The token must not go to another server than before.
        matrix("${SERVER}"),
        matrix("https://example.org/matrix"),
    ] {
        found.assert_reports("consider Apprise");
        assert!(!found.config.contains("urls"), "{}", found.config);
    }
}
