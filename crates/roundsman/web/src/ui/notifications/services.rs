//! The services that the form offers, with their fields.

use crate::ui::common::document::{Control, Setting};
use crate::ui::common::form::Field;

/// The kind of a dead man's switch, which receives no notifications.
pub(super) const SWITCH: &str = "alive";

pub(super) struct Service {
    /// The key in the config file.
    pub(super) kind: &'static str,
    pub(super) label: &'static str,
    pub(super) summary: &'static str,
    /// Their keys are those of the long form, such as `slack: { url: URL }`.
    pub(super) required: &'static [Setting],
    pub(super) optional: &'static [Setting],
}

/// Builds a setting from its kind and key, control, label, example and hint. The key names the field.
macro_rules! setting {
    ($kind:ident.$key:ident, $control:expr, $label:expr, $example:expr, $hint:expr) => {
        Setting {
            field: Field::new(stringify!($key), $label, $example, $hint),
            keys: &[stringify!($kind), stringify!($key)],
            control: $control,
        }
    };
}

const ENCRYPTIONS: Control = Control::Choice(&[
    ("", "Automatic"),
    ("starttls", "STARTTLS"),
    ("tls", "TLS"),
    ("none", "None"),
]);
const METHODS: Control = Control::Choice(&[("", "GET"), ("POST", "POST")]);

#[rustfmt::skip]
pub(super) static SERVICES: [Service; 13] = [
    Service {
        kind: "slack", label: "Slack", summary: "A channel",
        required: &[setting!(slack.url, Control::Text, "Webhook URL", "https://hooks.slack.com/services/…",
            "In your Slack app, open Incoming Webhooks and add one for the channel.")],
        optional: &[],
    },
    Service {
        kind: "discord", label: "Discord", summary: "A channel",
        required: &[setting!(discord.url, Control::Text, "Webhook URL", "https://discord.com/api/webhooks/…",
            "In the channel's settings, open Integrations and create a webhook.")],
        optional: &[],
    },
    Service {
        kind: "teams", label: "Microsoft Teams", summary: "A channel or chat",
        required: &[setting!(teams.url, Control::Text, "Webhook URL", "https://…",
            "In the channel's Workflows, create one that posts when a webhook request is received.")],
        optional: &[],
    },
    Service {
        kind: "telegram", label: "Telegram", summary: "A chat",
        required: &[
            setting!(telegram.token, Control::Text, "Bot token", "123456:ABC…", "@BotFather creates the bot and its token."),
            setting!(telegram.chat, Control::Text, "Chat ID", "-1001234567890", "The bot must be a member of the chat."),
        ],
        optional: &[setting!(telegram.topic, Control::Text, "Topic ID", "",
            "Only for a group with topics. It is the last number in the topic's link.")],
    },
    Service {
        kind: "mail", label: "Email", summary: "Through SMTP",
        required: &[
            setting!(mail.to, Control::List, "To", "ops@example.org", "Separate several addresses with commas."),
            setting!(mail.from, Control::Text, "From", "roundsman@example.org", ""),
            setting!(mail.server, Control::Text, "SMTP server", "mail.example.org:587", "The default port is 587."),
        ],
        optional: &[
            setting!(mail.user, Control::Text, "User name", "", ""),
            setting!(mail.password, Control::Text, "Password", "", ""),
            setting!(mail.tls, ENCRYPTIONS, "Encryption", "", "Automatic is TLS on port 465, and STARTTLS otherwise."),
        ],
    },
    Service {
        kind: "ntfy", label: "ntfy", summary: "Push to a phone",
        required: &[setting!(ntfy.url, Control::Text, "Topic URL", "https://ntfy.sh/TOPIC",
            "On a public server, anyone who knows the topic can read it.")],
        optional: &[setting!(ntfy.token, Control::Text, "Access token", "", "Only for a protected topic.")],
    },
    Service {
        kind: "gotify", label: "Gotify", summary: "Push to a phone",
        required: &[
            setting!(gotify.url, Control::Text, "Server URL", "https://gotify.example.org", ""),
            setting!(gotify.token, Control::Text, "Application token", "", ""),
        ],
        optional: &[],
    },
    Service {
        kind: "pushover", label: "Pushover", summary: "Push to a phone",
        required: &[
            setting!(pushover.user, Control::Text, "User key", "", ""),
            setting!(pushover.token, Control::Text, "Application token", "", ""),
        ],
        optional: &[],
    },
    Service {
        kind: "pagerduty", label: "PagerDuty", summary: "Page the on-call",
        required: &[setting!(pagerduty.key, Control::Text, "Integration key", "",
            "The routing key of an Events API v2 integration.")],
        optional: &[],
    },
    Service {
        kind: "apprise", label: "Apprise", summary: "Matrix, SMS and many more",
        required: &[setting!(apprise.url, Control::Text, "Apprise API URL", "http://apprise.example.org:8000/notify/KEY",
            "Your Apprise API server, with the key of a stored configuration unless you enter service URLs below.")],
        optional: &[
            setting!(apprise.tag, Control::Text, "Tag", "all",
                "Selects services of the stored configuration. Without a tag, only those without tags are notified."),
            setting!(apprise.urls, Control::Text, "Service URLs", "matrixs://TOKEN@matrix.example.org/ROOM",
                "Apprise URLs, separated by spaces, in place of a stored configuration."),
        ],
    },
    Service {
        kind: "alertmanager", label: "Alertmanager", summary: "Prometheus routing",
        required: &[setting!(alertmanager.url, Control::List, "URL", "http://alertmanager.example.org:9093",
            "Separate the instances of a cluster with commas.")],
        optional: &[],
    },
    Service {
        kind: "webhook", label: "Webhook", summary: "JSON to any URL",
        required: &[setting!(webhook.url, Control::Text, "URL", "https://example.org/hook", "Receives a POST request.")],
        optional: &[
            setting!(webhook.headers, Control::Pairs, "Headers", "Authorization: Bearer …", "One per line."),
            setting!(webhook.body, Control::Template, "Body", r#"{"text": "{{ title }}"}"#,
                "A template with fields such as title, text, state and url. By default, all fields are sent as JSON."),
        ],
    },
    Service {
        kind: SWITCH, label: "Dead man's switch", summary: "Monitors the alerting",
        required: &[setting!(alive.url, Control::Text, "Ping URL", "https://example.org/ping/…",
            "An outside monitor, which raises an alarm when the calls stop.")],
        optional: &[
            setting!(alive.every, Control::Duration, "Interval", "1m", ""),
            setting!(alive.method, METHODS, "Method", "", ""),
        ],
    },
];

pub(super) fn find(kind: &str) -> Option<&'static Service> {
    SERVICES.iter().find(|service| service.kind == kind)
}

pub(in crate::ui) fn label(kind: &str) -> &'static str {
    match find(kind) {
        Some(service) => service.label,
        None if kind == "exec" => "Program",
        None => "Unknown service",
    }
}

impl Service {
    pub(super) fn settings(&self) -> impl Iterator<Item = &'static Setting> {
        self.required.iter().chain(self.optional)
    }
}
