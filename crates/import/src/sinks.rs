//! Converts the notification settings of Gatus and Uptime Kuma to sinks.

use serde_json::Value;

use crate::builder::{Entry, Keys, Node};
use crate::{is_set, text};

/// A service's name in the source format, its roundsman name, and pairs of roundsman and source
/// keys.
type Service = (
    &'static str,
    &'static str,
    &'static [(&'static str, &'static str)],
);

const GATUS_SERVICES: [Service; 12] = [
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

const KUMA_SERVICES: [Service; 11] = [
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

/// Converts a Gatus provider. Its default alert controls recoveries and reminders.
pub(crate) fn from_gatus(kind: &str, settings: &Value) -> Entry {
    let mut sink = sink(&GATUS_SERVICES, kind, kind, settings);
    let default = &settings["default-alert"];
    if text(default, "send-on-resolved").as_deref() == Some("false") {
        let states = ["down", "unknown", "warning"].map(Node::plain);
        sink.keys.put("states", Node::List(states.into()));
    }
    sink.keys
        .put_plain("remind", text(default, "minimum-reminder-interval"));
    let client = &settings["client"];
    if is_set(client, "insecure") {
        skip_verification(&mut sink);
    }
    for key in ["overrides", "body"] {
        let is_present = settings.get(key).is_some_and(|value| {
            value.as_array().is_some_and(|all| !all.is_empty()) || value.is_string()
        });
        if is_present {
            sink.warn(format!("'{key}' of '{kind}' is ignored"));
        }
    }
    sink
}

pub(crate) fn from_kuma(name: &str, settings: &Value) -> Entry {
    let kind = text(settings, "type").unwrap_or_default();
    let mut sink = sink(&KUMA_SERVICES, name, &kind, settings);
    if is_set(settings, "smtpIgnoreTLSError") {
        skip_verification(&mut sink);
    }
    sink
}

fn skip_verification(sink: &mut Entry) {
    let tls = Node::single("verify", Node::plain(false));
    sink.keys.put("tls", tls);
}

fn sink(services: &[Service], name: &str, kind: &str, settings: &Value) -> Entry {
    let mut sink = Entry::named(name);
    let known = services.iter().find(|(source, ..)| *source == kind);
    let Some((_, sink_kind, keys)) = known else {
        sink.warn(format!(
            "'{name}' ({kind}) is not supported; consider a 'webhook' sink instead"
        ));
        return sink;
    };
    let value = |wanted: &str| {
        let (_, source) = keys.iter().find(|(key, _)| *key == wanted)?;
        text(settings, source)
    };
    let mut channel = Keys::default();
    for (key, _) in *keys {
        let value = match *key {
            "port" => None,
            "server" => value(key).map(|host| match value("port") {
                Some(port) => format!("{host}:{port}"),
                None => host,
            }),
            // A login requires a password. The user defaults to the sender's address.
            "user" if *sink_kind == "mail" => {
                value("password").and(value(key).or_else(|| value("from")))
            }
            key => value(key),
        };
        channel.put_text(key, value);
    }
    sink.keys.put(sink_kind, channel.map());
    sink
}
