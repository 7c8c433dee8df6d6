//! Converts the notification settings of Uptime Kuma to sinks.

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
