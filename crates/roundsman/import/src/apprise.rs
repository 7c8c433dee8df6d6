//! Converts the providers that have no sink of their own to Apprise URLs.
//!
//! In a pattern, `{key}` is the percent-encoded value of the provider's setting, and `{key:FORM}`
//! is a part of it. The first pattern of a provider whose settings all exist is used. A query
//! parameter whose setting is missing is left out.
//!
//! | Form | Result |
//! |---|---|
//! | `raw` | The value as it is |
//! | `list` | The items of a list, or of a text with commas, as path segments |
//! | `mail` | A mail address whose `@` separates the parts of the URL |
//! | `unset` | Nothing, and only if the setting is missing |
//! | `^PREFIX` | The rest of a value that starts with the prefix |
//! | `s`, `login`, `host` | Of a URL: `s` for HTTPS; `USER:PASSWORD@`, if any; the host and port |
//! | `/PREFIX` | The rest of a URL's path after the prefix |
//! | `=PATH` | Nothing, and only if a URL has this path or none |

use config_reader::expand::{Piece, Pieces};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::builder::{Entry, Keys, Node};
use crate::input::Input;

/// The remedy for a provider without a conversion.
pub(crate) const REMEDY: &str = "consider Apprise or a webhook";
/// The variable with the address of the Apprise API server.
pub const APPRISE_URL: &str = "APPRISE_URL";
/// The warning about each `apprise` sink in a config file.
pub(crate) const SERVER_NOTE: &str =
    "it needs an Apprise API server; set APPRISE_URL to that server's address";
/// Quoted YAML, so that it stays a variable where the input's `$` is escaped.
const SERVER: &str = r#""${APPRISE_URL:-http://localhost:8000}""#;
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// The providers of one tool, each with the pattern of its URL and that of its query.
pub(crate) struct Table {
    rows: &'static [(&'static str, &'static str, &'static str)],
    /// Whether `${NAME}` in a setting is a variable.
    has_variables: bool,
}

/// Without these, Apprise would look for another server, extend the room's ID and need a key store.
const MATRIX: &str = "mode=off&discovery=no&hsreq=no&e2ee=no";

#[rustfmt::skip]
pub(crate) const KUMA: Table = Table { has_variables: false, rows: &[
    ("apprise", "{appriseURL:raw}", ""),
    ("Bark", "bark{barkEndpoint:s}://{barkEndpoint:host}/{barkEndpoint:/}", "group={barkGroup}&sound={barkSound}"),
    ("Brevo", "brevo://{brevoApiKey}:{brevoFromEmail:mail}/{brevoToEmail:list}", "cc={brevoCcEmail}&bcc={brevoBccEmail}"),
    ("clicksendsms", "clicksend://{clicksendsmsLogin}:{clicksendsmsPassword}@{clicksendsmsToNumber}", ""),
    ("DingDing", "dingtalk://{secretKey}@{webHookUrl:^https://oapi.dingtalk.com/robot/send?access_token=}", ""),
    ("Elks", "46elks://{elksUsername}:{elksAuthToken}@{elksFromNumber}/{elksToNumber:list}", ""),
    ("Feishu", "feishu://{feishuWebHookUrl:^https://open.feishu.cn/open-apis/bot/v2/hook/}", ""),
    ("Feishu", "lark://{feishuWebHookUrl:^https://open.larksuite.com/open-apis/bot/v2/hook/}", ""),
    ("GoogleChat", "{googleChatWebhookURL:raw}", ""),
    ("HomeAssistant", "hassio{homeAssistantUrl:s}://{homeAssistantUrl:host}{homeAssistantUrl:=}/{longLivedAccessToken}/notify.{notificationService}", ""),
    ("HomeAssistant", "hassio{homeAssistantUrl:s}://{homeAssistantUrl:host}{homeAssistantUrl:=}/{longLivedAccessToken}/notify.notify", ""),
    ("Kook", "kook://{kookBotToken}/{kookGuildID}", ""),
    ("line", "line://{lineChannelAccessToken}/{lineUserID}", ""),
    ("matrix", "matrix{homeserverUrl:s}://{accessToken}@{homeserverUrl:host}{homeserverUrl:=}/{internalRoomId}", MATRIX),
    ("Opsgenie", "opsgenie://{opsgenieApiKey}", "region={opsgenieRegion}&priority={opsgeniePriority}"),
    ("pushbullet", "pbul://{pushbulletAccessToken}", ""),
    ("PushByTechulus", "push://{pushAPIKey}", ""),
    ("PushDeer", "pushdeers://api2.pushdeer.com{pushdeerServer:unset}/{pushdeerKey}", ""),
    ("PushDeer", "pushdeer{pushdeerServer:s}://{pushdeerServer:host}{pushdeerServer:=}/{pushdeerKey}", ""),
    ("PushPlus", "pushplus://{pushPlusSendKey}", ""),
    ("pushy", "pushy://{pushyAPIKey}/%40{pushyToken}", ""),
    ("Resend", "resend://{resendApiKey}:{resendFromEmail:mail}/{resendToEmail:list}", ""),
    ("rocket.chat", "rocket{rocketwebhookURL:s}://{rocketwebhookURL:/hooks/}@{rocketwebhookURL:host}", "mode=webhook&to={rocketchannel}"),
    ("SendGrid", "sendgrid://{sendgridApiKey}:{sendgridFromEmail:mail}/{sendgridToEmail:list}", "cc={sendgridCcEmail}&bcc={sendgridBccEmail}"),
    ("ServerChan", "schan://SCT{serverChanSendKey:^SCT}", ""),
    ("SevenIO", "seven://{sevenioApiKey}/{sevenioReceiver:list}", "from={sevenioSender}"),
    ("signal", "signal{signalURL:s}://{signalURL:login}{signalURL:host}{signalURL:=/v2/send}/{signalNumber}/{signalRecipients:list}", ""),
    ("SIGNL4", "signl4://{webhookURL:^https://connect.signl4.com/webhook/}", ""),
    ("threema", "threema://{threemaSenderIdentity}@{threemaSecret}/{threemaRecipient}", ""),
    ("twilio", "twilio://{twilioAccountSID}:{twilioAuthToken}@{twilioFromNumber}/{twilioToNumber}", "apikey={twilioApiKey}"),
    ("WeCom", "wecombot://{weComBotKey}", ""),
] };

#[rustfmt::skip]
pub(crate) const GATUS: Table = Table { has_variables: true, rows: &[
    ("aws-ses", "ses://{from:mail}/{access-key-id}/{secret-access-key}/{region}/{to:list}", ""),
    ("ifttt", "ifttt://{webhook-key}@{event-name}", ""),
    ("line", "line://{channel-access-token}/{user-ids:list}", ""),
    ("matrix", "matrixs://{access-token}@matrix-client.matrix.org{server-url:unset}/{internal-room-id}", MATRIX),
    ("matrix", "matrix{server-url:s}://{access-token}@{server-url:host}{server-url:=}/{internal-room-id}", MATRIX),
    ("messagebird", "msgbird://{access-key}/{originator}/{recipients:list}", ""),
    ("opsgenie", "opsgenie://{api-key}{priority:unset}", "priority=P1&tags={tags}"),
    ("opsgenie", "opsgenie://{api-key}", "priority={priority}&tags={tags}"),
    ("sendgrid", "sendgrid://{api-key}:{from:mail}/{to:list}", ""),
    ("signal", "signal{api-url:s}://{api-url:login}{api-url:host}{api-url:=/v2/send}/{number}/{recipients:list}", ""),
    ("signl4", "signl4://{team-secret}", ""),
    ("twilio", "twilio://{sid}:{token}@{from}/{to}", ""),
    ("vonage", "vonage://{api-key}:{api-secret}@{from}/{to:list}", ""),
] };

/// Takes a setting. The items of a list are joined with commas.
pub(crate) fn setting(input: Input<'_>) -> Option<String> {
    let list = || Some(input.strings().join(",")).filter(|it| !it.is_empty());
    input.text().or_else(list)
}

/// Returns the value of a provider's setting.
type Settings<'a> = &'a dyn Fn(&str) -> Option<String>;

impl Table {
    /// The keys of an `apprise` sink, or `None` if no pattern fits. Warnings go to `sink`.
    pub(crate) fn convert(
        &self,
        provider: &str,
        settings: Settings<'_>,
        sink: &mut Entry,
    ) -> Option<Keys> {
        let mut rows = self.rows.iter().filter(|row| row.0 == provider);
        let url = rows.find_map(|(_, base, query)| {
            let base = self.fill(base, settings)?;
            let query = query.split_terminator('&');
            let query = Vec::from_iter(query.filter_map(|it| self.fill(it, settings)));
            let separator = if query.is_empty() { "" } else { "?" };
            Some(format!("{base}{separator}{}", query.join("&")))
        })?;

        if url.starts_with("opsgenie:") || url.starts_with("signl4:") {
            sink.warn("a recovery no longer closes the service's alert");
        }
        if self.has_variables && url.contains("${") {
            sink.warn("its variables are now part of a URL; percent-encode '/', '?', '#' and '%' in their values");
        }

        let mut keys = Keys::default();
        keys.put("url", Node::plain(SERVER));
        keys.put("urls", Node::Text(url));
        Some(keys)
    }

    fn fill(&self, pattern: &str, settings: Settings<'_>) -> Option<String> {
        let mut parts = pattern.split('{');
        let mut filled = parts.next()?.to_owned();
        for part in parts {
            let (field, literal) = part.split_once('}')?;
            let (key, form) = field.split_once(':').unwrap_or((field, ""));
            match (settings(key), form) {
                (None, "unset") => {}
                (None, _) | (Some(_), "unset") => return None,
                (Some(value), _) => filled.push_str(&self.part(value.trim(), form)?),
            }
            filled.push_str(literal);
        }
        Some(filled)
    }

    fn part(&self, value: &str, form: &str) -> Option<String> {
        if let Some(prefix) = form.strip_prefix('^') {
            return Some(self.encode(value.strip_prefix(prefix)?.trim_end_matches('/')));
        }
        match form {
            "" => Some(self.encode(value)),
            "raw" => Some(value.to_owned()),
            "mail" => Some(self.encode(value).replace("%40", "@")),
            "list" => {
                let items = self.encode(value).replace("%20", "");
                Some(items.replace("%2C", "/"))
            }
            _ => self.part_of_url(value, form),
        }
    }

    /// The URL is split by hand, because its host may be a variable.
    fn part_of_url(&self, url: &str, form: &str) -> Option<String> {
        let (rest, s) = match url.strip_prefix("https://") {
            Some(rest) => (rest, "s"),
            None => (url.strip_prefix("http://")?, ""),
        };
        let rest = rest.trim_end_matches('/');
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (login, host) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));
        match (form, form.strip_prefix('=')) {
            ("s", _) => Some(s.to_owned()),
            ("login", _) => Some(login.to_owned()),
            // Apprise has other default ports for some services.
            ("host", _) if s.is_empty() && !host.contains([':', '$']) => Some(format!("{host}:80")),
            ("host", _) => Some(host.to_owned()),
            (_, Some(usual)) => (path.is_empty() || path == usual).then(String::new),
            (prefix, None) => Some(self.encode(path.strip_prefix(prefix)?)),
        }
    }

    /// Percent-encodes all but the references to variables.
    fn encode(&self, text: &str) -> String {
        let encode = |text: &str| utf8_percent_encode(text, RESERVED).to_string();
        if !self.has_variables {
            return encode(text);
        }
        let pieces = Pieces(text).flatten().map(|piece| match piece {
            Piece::Literal(literal) => encode(literal),
            Piece::Variable { name, default } => {
                let default = default.map(|it| format!(":-{}", encode(it)));
                format!("${{{name}{}}}", default.unwrap_or_default())
            }
        });
        pieces.collect()
    }
}

#[cfg(test)]
mod tests;
