//! Converts notifications to sinks, and links them to targets.

use std::collections::BTreeMap;

use config_reader::duration_text;
use serde_json::Value;

use super::http::with_login;
use super::{Monitors, Names, address, column, ignore, skip};
use crate::apprise;
use crate::builder::{Builder, Entry, Harm, Keys, Message, Node, Warning};
use crate::input::Input;

/// Settings that change only the appearance of a message.
const IRRELEVANT: &str = "id name userId isDefault applyExisting active slackbutton slackiconemo \
    slackusername slackrichmessage slackIncludeGroupName mattermosticonemo mattermosticonurl \
    mattermostusername discordUsername discordMessageFormat disableUrl teamsEnableTags \
    telegramTemplateParseMode pushovertitle ntfyIcon htmlBody";

/// The monitors of one notification, each with the seconds between its reminders.
type Recipients = BTreeMap<usize, Option<u64>>;

pub(super) fn convert(
    tables: Input<'_>,
    monitors: &mut Monitors<'_>,
    names: &mut Names,
    builder: &mut Builder,
) {
    let mut links = links(tables, monitors);
    if !tables.get("notification").exists() {
        let message = "the input has no notifications, so NO ALERT IS SENT; import kuma.db instead";
        builder.skip(Warning::new(Harm::LostAlerts, message));
    }

    for row in tables.get("notification").items() {
        let recipients = row.get("id").text().and_then(|id| links.remove(&id));
        let recipients = recipients.unwrap_or_default();
        let mut sink = sink(row);
        sink.origin = Some(builder.sinks.len().to_string());
        let mut is_default = column(row, "is_default")
            .flag()
            .unwrap_or_else(|| row.get("config").get("isDefault").is_true());

        // Reminders belong to a monitor in Kuma and to a sink here, so each interval gets a sink.
        let mut by_reminder: BTreeMap<Option<u64>, Vec<usize>> = BTreeMap::new();
        for (at, reminder) in recipients {
            let reminder = reminder.filter(|_| !sink.keys.is_empty());
            by_reminder.entry(reminder).or_default().push(at);
        }
        if by_reminder.is_empty() {
            by_reminder = [(None, Vec::new())].into();
        }

        for (reminder, members) in by_reminder {
            let reminder = reminder.map(|it| duration_text(std::time::Duration::from_secs(it)));
            let mut copy = sink.clone();
            copy.name = names.unique(&sink.name, reminder.as_deref());
            copy.keys.put_plain("remind", reminder);
            // A new target must not notify the same destination twice.
            if std::mem::take(&mut is_default) && !copy.keys.is_empty() {
                copy.keys.put("default", Node::plain(true));
            }
            for at in members {
                monitors.all[at].entry.sinks.push(copy.name.clone());
            }
            builder.sinks.push(copy);
        }
    }

    for (id, recipients) in links {
        for at in recipients.into_keys() {
            let message = Message::new(
                "its notification {} is not in the input, so NO ALERT IS SENT to it",
                [Message::value(&id)],
            );
            let warning = Warning::new(Harm::LostAlerts, message);
            monitors.all[at].entry.warn(warning);
        }
    }
}

/// The recipients of each notification ID. A group is down when one of its members is down.
fn links(tables: Input<'_>, monitors: &Monitors<'_>) -> BTreeMap<String, Recipients> {
    let mut pairs = Vec::new();
    for link in tables.get("monitor_notification").items() {
        pairs.extend(
            monitors
                .linked(link)
                .zip(link.get("notification_id").text()),
        );
    }

    let mut reminders = Vec::new();
    for (at, monitor) in monitors.all.iter().enumerate() {
        let ids = monitor.get("notificationIDList").entries().into_iter();
        pairs.extend(
            ids.filter(|(_, on)| on.is_true())
                .map(|(id, _)| (at, id.to_owned())),
        );
        // The column counts failed checks.
        let count = monitor
            .get("resend_interval")
            .integer()
            .filter(|&it| it > 0);
        reminders.push(count.map(|count| count.saturating_mul(monitor.interval)));
    }

    let mut links: BTreeMap<String, Recipients> = BTreeMap::new();
    for (at, id) in pairs {
        let recipients = links.entry(id).or_default();
        for member in monitors.members(at) {
            let known = recipients.entry(member).or_default();
            *known = known.iter().chain(&reminders[at]).min().copied();
        }
    }
    links
}

fn sink(row: Input<'_>) -> Entry {
    // Kuma also sends notifications that are marked as inactive.
    ignore(row, "user_id is_default active");
    let mut sink = Entry::named(row.get("name").text().unwrap_or_default());
    let config = row.get("config");
    let provider = config.get("type").text().unwrap_or_default();

    let Some((kind, channel)) = channel(&provider, config, &mut sink) else {
        let reason = Message::new(
            "its service {} is not supported; {}",
            [Message::parenthesized(&provider), apprise::REMEDY.into()],
        );
        skip(&mut sink, row, reason);
        return sink;
    };

    sink.keys.put(kind, channel.map());
    if kind == "mail" && config.get("smtpIgnoreTLSError").is_true() {
        sink.keys.put_unverified_tls();
    }

    ignore(config, IRRELEVANT);
    // The form also saves the options that are turned off.
    for (_, value) in config.entries() {
        value.take(|value| (value == "" || value == false).then_some(()));
    }
    sink.report_unread(row);
    sink
}

fn channel(provider: &str, config: Input<'_>, sink: &mut Entry) -> Option<(&'static str, Keys)> {
    let text = |key: &str| config.get(key).text();
    let (kind, pairs) = match provider {
        "slack" => ("slack", vec![("url", text("slackwebhookURL"))]),
        "mattermost" => ("slack", vec![("url", text("mattermostWebhookUrl"))]),
        "discord" => ("discord", vec![("url", discord_url(config))]),
        "teams" => ("teams", vec![("url", text("webhookUrl"))]),
        "telegram" => {
            let url = text("telegramServerUrl").filter(|url| url != "https://api.telegram.org");
            let token = text("telegramBotToken");
            let chat = text("telegramChatID");
            (
                "telegram",
                vec![
                    ("url", url),
                    ("token", token),
                    ("chat", chat),
                    ("topic", text("telegramMessageThreadID")),
                ],
            )
        }
        "PagerDuty" => {
            config.get("pagerdutyAutoResolve").accept(&["resolve"]);
            config.get("pagerdutyPriority").accept(&["critical"]);
            let url = text("pagerdutyIntegrationUrl");
            let key = text("pagerdutyIntegrationKey");
            ("pagerduty", vec![("url", url), ("key", key)])
        }
        "pushover" => {
            let token = text("pushoverapptoken");
            let user = text("pushoveruserkey");
            ("pushover", vec![("token", token), ("user", user)])
        }
        "ntfy" => {
            let (url, token) = ntfy_login(config);
            (
                "ntfy",
                vec![("url", url), ("topic", text("ntfytopic")), ("token", token)],
            )
        }
        "gotify" => {
            config.get("gotifyPriority").accept(&["8"]);
            let url = text("gotifyserverurl");
            let token = text("gotifyapplicationToken");
            ("gotify", vec![("url", url), ("token", token)])
        }
        "smtp" => return Some(("mail", mail(config, sink))),
        "webhook" => return Some(("webhook", webhook(config, sink))),
        _ => {
            let settings = |key: &str| apprise::setting(config.get(key));
            return Some(("apprise", apprise::KUMA.convert(provider, &settings, sink)?));
        }
    };

    let mut channel = Keys::default();
    for (key, value) in pairs {
        channel.put_text(key, value);
    }
    if channel.is_empty() {
        // Validation then names the missing setting.
        channel.put("url", Node::text(""));
    }
    Some((kind, channel))
}

fn discord_url(config: Input<'_>) -> Option<String> {
    let url = config.get("discordWebhookUrl").text()?;
    let kind = config.get("discordChannelType");
    let thread = config.get("threadId").text();
    kind.accept(&["channel", "postToThread"]);
    let separator = if url.contains('?') { '&' } else { '?' };
    Some(match thread.filter(|_| kind.peek() == "postToThread") {
        Some(thread) => format!("{url}{separator}thread_id={thread}"),
        None => url,
    })
}

/// The URL and the token.
fn ntfy_login(config: Input<'_>) -> (Option<String>, Option<String>) {
    let text = |key: &str| config.get(key).text();
    let url = text("ntfyserverurl");
    let token = text("ntfyaccesstoken");
    let user = text("ntfyusername");
    let password = text("ntfypassword").unwrap_or_default();
    // Before the method could be selected, a user name was enough.
    match (text("ntfyAuthenticationMethod").as_deref(), user) {
        (Some("usernamePassword") | None, Some(user)) => {
            (url.and_then(|url| with_login(&url, &user, &password)), None)
        }
        (Some("accessToken") | None, _) => (url, token),
        _ => (url, None),
    }
}

fn mail(config: Input<'_>, sink: &mut Entry) -> Keys {
    let text = |key: &str| config.get(key).text();
    let is_secure = config.get("smtpSecure").is_true();
    let port = config.get("smtpPort").integer();
    let port = port.unwrap_or(if is_secure { 465 } else { 587 });

    let mut mail = Keys::default();
    mail.put_text("server", text("smtpHost").map(|host| address(&host, port)));
    match (is_secure, config.get("smtpIgnoreSTARTTLS").is_true()) {
        (true, _) => mail.put("tls", Node::plain("tls")),
        (false, true) => mail.put("tls", Node::text("none")),
        (false, false) if matches!(port, 465 | 587) => {}
        (false, false) => sink.warn(Warning::with_remedies(
            "STARTTLS is required; if the server lacks it,",
            "set 'tls: none'",
            "set Encryption to None",
        )),
    }

    mail.put_text("user", text("smtpUsername"));
    mail.put_text("password", text("smtpPassword"));
    mail.put_text("from", text("smtpFrom"));
    let to = ["smtpTo", "smtpCC", "smtpBCC"].into_iter().filter_map(text);
    mail.put("to", Node::texts(to.collect()));
    if text("smtpBCC").is_some() {
        sink.warn("BCC recipients are listed in 'to', where other recipients can see them");
    }
    mail
}

fn webhook(config: Input<'_>, sink: &mut Entry) -> Keys {
    config.get("httpMethod").accept(&["post", "POST"]);
    config.get("webhookContentType").accept(&["json"]);
    sink.warn(Warning::with_remedies(
        "the request has a different JSON body; adapt the receiver or",
        "set 'body'",
        "fill in Body",
    ));

    let mut webhook = Keys::default();
    webhook.put(
        "url",
        Node::text(config.get("webhookURL").text().unwrap_or_default()),
    );

    let headers = config.get("webhookAdditionalHeaders").parse(|text| {
        let headers: BTreeMap<String, Value> = serde_json::from_str(text).ok()?;
        let text = |value: Value| {
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned)
        };
        Some(
            headers
                .into_iter()
                .map(|(name, value)| (name, text(value)))
                .collect(),
        )
    });
    webhook.put("headers", Node::pairs(headers.unwrap_or_default()));
    webhook
}
