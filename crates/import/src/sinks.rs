//! Where other checkers send their messages, as sinks of ours.
//!
//! Both name their services and settings otherwise; what each setting means is in the tables here.
//! Does not know who is told of which target (`Draft`).

use serde_json::Value;

use crate::draft::{Keys, Node, Target};
use crate::{is_set, text};

/// A service by their name and ours, and the settings: ours, theirs.
type Service = (
    &'static str,
    &'static str,
    &'static [(&'static str, &'static str)],
);

const OF_GATUS: [Service; 12] = [
    ("slack", "slack", &[("url", "webhook-url")]),
    ("mattermost", "slack", &[("url", "webhook-url")]),
    ("discord", "discord", &[("url", "webhook-url")]),
    ("teams", "teams", &[("url", "webhook-url")]),
    ("teams-workflows", "teams", &[("url", "webhook-url")]),
    (
        "telegram",
        "telegram",
        &[("url", "api-url"), ("token", "token"), ("chat", "id")],
    ),
    ("pagerduty", "pagerduty", &[("key", "integration-key")]),
    (
        "pushover",
        "pushover",
        &[("token", "application-token"), ("user", "user-key")],
    ),
    (
        "ntfy",
        "ntfy",
        &[("url", "url"), ("topic", "topic"), ("token", "token")],
    ),
    (
        "gotify",
        "gotify",
        &[("url", "server-url"), ("token", "token")],
    ),
    (
        "email",
        "mail",
        &[
            ("server", "host"),
            ("port", "port"),
            ("from", "from"),
            ("to", "to"),
            ("user", "username"),
            ("password", "password"),
        ],
    ),
    ("custom", "webhook", &[("url", "url")]),
];

const OF_KUMA: [Service; 11] = [
    ("slack", "slack", &[("url", "slackwebhookURL")]),
    ("mattermost", "slack", &[("url", "mattermostWebhookUrl")]),
    ("discord", "discord", &[("url", "discordWebhookUrl")]),
    ("teams", "teams", &[("url", "webhookUrl")]),
    (
        "telegram",
        "telegram",
        &[("token", "telegramBotToken"), ("chat", "telegramChatID")],
    ),
    (
        "PagerDuty",
        "pagerduty",
        &[
            ("url", "pagerdutyIntegrationUrl"),
            ("key", "pagerdutyIntegrationKey"),
        ],
    ),
    (
        "pushover",
        "pushover",
        &[("token", "pushoverapptoken"), ("user", "pushoveruserkey")],
    ),
    (
        "ntfy",
        "ntfy",
        &[
            ("url", "ntfyserverurl"),
            ("topic", "ntfytopic"),
            ("token", "ntfyaccesstoken"),
        ],
    ),
    (
        "gotify",
        "gotify",
        &[
            ("url", "gotifyserverurl"),
            ("token", "gotifyapplicationToken"),
        ],
    ),
    (
        "smtp",
        "mail",
        &[
            ("server", "smtpHost"),
            ("port", "smtpPort"),
            ("from", "smtpFrom"),
            ("to", "smtpTo"),
            ("user", "smtpUsername"),
            ("password", "smtpPassword"),
        ],
    ),
    ("webhook", "webhook", &[("url", "webhookURL")]),
];

/// A provider of Gatus. Its default alert says whether the end is told, and how often it reminds.
pub(crate) fn of_gatus(kind: &str, settings: &Value) -> Target {
    let mut sink = sink(&OF_GATUS, kind, kind, settings);
    let usual = settings.get("default-alert").unwrap_or(&Value::Null);
    if text(usual, "send-on-resolved").as_deref() == Some("false") {
        let states = ["down", "unknown", "warning"].map(Node::plain);
        sink.keys.put("states", Node::List(states.into()));
    }
    sink.keys
        .put_plain("remind", text(usual, "minimum-reminder-interval"));
    let client = settings.get("client").unwrap_or(&Value::Null);
    if is_set(client, "insecure") {
        distrust(&mut sink);
    }
    for key in ["overrides", "body"] {
        let is_there = settings.get(key).is_some_and(|value| {
            value.as_array().is_some_and(|all| !all.is_empty()) || value.is_string()
        });
        if is_there {
            let remark = format!("'{key}' of '{kind}' is left out");
            sink.remarks.push(remark);
        }
    }
    sink
}

/// A notification of Uptime Kuma.
pub(crate) fn of_kuma(name: &str, settings: &Value) -> Target {
    let kind = text(settings, "type").unwrap_or_default();
    let mut sink = sink(&OF_KUMA, name, &kind, settings);
    if is_set(settings, "smtpIgnoreTLSError") {
        distrust(&mut sink);
    }
    sink
}

fn distrust(sink: &mut Target) {
    let takes_any = vec![("verify".to_owned(), Node::plain(false))];
    sink.keys.put("tls", Node::Map(takes_any));
}

fn sink(services: &[Service], name: &str, kind: &str, settings: &Value) -> Target {
    let mut sink = Target {
        name: name.to_owned(),
        ..Target::default()
    };
    let known = services.iter().find(|(theirs, ..)| *theirs == kind);
    let Some((_, ours, keys)) = known else {
        let remark =
            format!("'{name}' ({kind}) has no equal in this version; a 'webhook' may reach it");
        sink.remarks.push(remark);
        return sink;
    };
    let value = |wanted: &str| {
        let (_, theirs) = keys.iter().find(|(ours, _)| *ours == wanted)?;
        text(settings, theirs)
    };
    let mut channel = Keys::default();
    for (key, _) in *keys {
        let value = match *key {
            "port" => None,
            "server" => value(key).map(|host| match value("port") {
                Some(port) => format!("{host}:{port}"),
                None => host,
            }),
            // Who has no password does not log in; who has one and no name is the sender.
            "user" if *ours == "mail" => {
                value("password").and(value(key).or_else(|| value("from")))
            }
            key => value(key),
        };
        channel.put_text(key, value);
    }
    sink.keys.put(ours, channel.map());
    sink
}
