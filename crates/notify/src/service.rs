//! Chat, push and paging services. Each module holds one service's payload, limits and errors.

mod discord;
mod gotify;
mod markdown;
mod ntfy;
mod pagerduty;
mod pushover;
mod slack;
mod teams;
mod telegram;

use std::fmt;

use base::Wall;
use config_reader::secret::Secret;
use health::alerting::{Act, Answer, Item, Kind, Message};
use net::http_client::HttpClient;
use serde_json::Value;

use crate::hook::{self, Hook, Response};
use crate::layout::fitted;
use crate::words::{Origin, link, title};

/// The longest link to a target's page, in bytes. It is Pushover's limit, and leaves space for
/// text where the link counts against the message.
const LINK_MAX: usize = 512;

// The statuses that errors in a response body stand for.
const BAD_MESSAGE: u16 = 400;
const BAD_SINK: u16 = 403;
const THROTTLED: u16 = 429;
const UNKNOWN: u16 = 502;

/// A service, with the settings that go into its payload.
#[derive(Clone, PartialEq, Eq)]
pub enum Service {
    Slack,
    Discord,
    Teams,
    /// The topic, which is the only credential on a public server.
    Ntfy(String),
    Gotify,
    /// Token and user.
    Pushover(Secret, Secret),
    /// The chat.
    Telegram(String),
    /// The routing key.
    PagerDuty(Secret),
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Service").finish_non_exhaustive()
    }
}

/// What decides the priority of a message.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Urgency {
    Outage,
    Warning,
    Recovery,
}

/// The parts from which each service builds its payload.
struct Content<'m> {
    items: &'m [Item],
    now: Wall,
    title: String,
    url: String,
    urgency: Urgency,
}

impl<'m> Content<'m> {
    fn new(message: &'m Message, origin: &Origin) -> Self {
        let items = &message.items;
        let url = Some(link(items, origin)).filter(|url| url.len() <= LINK_MAX);
        Self {
            items,
            now: origin.now,
            title: title(items, origin.now),
            url: url.unwrap_or_else(|| link(&[], origin)),
            urgency: match message.act {
                Act::Ends => Urgency::Recovery,
                _ if items.iter().any(|item| item.kind == Kind::Outage) => Urgency::Outage,
                _ => Urgency::Warning,
            },
        }
    }

    /// Builds a payload from the most detailed text for which it fits. Measuring the result
    /// accounts for escaping and for the other fields.
    fn fit<T>(&self, build: impl Fn(&str) -> T, fits: impl Fn(&T) -> bool) -> T {
        build(&fitted(self.items, self.now, |text| fits(&build(text))))
    }
}

impl Service {
    /// Fails if the service would reject every message.
    pub(crate) fn check(&self) -> Result<(), String> {
        match self {
            Self::Ntfy(topic) => ntfy::check(topic),
            _ => Ok(()),
        }
    }

    pub(crate) async fn send(
        &self,
        hook: &Hook,
        message: &Message,
        origin: &Origin,
        postman: &HttpClient,
    ) -> Answer {
        let content = Content::new(message, origin);
        let mut secrets = hook.secrets();
        let post = match self {
            Self::Slack => hook.json(&slack::payload(&content)),
            Self::Discord => discord::request(hook, &content),
            Self::Teams => hook.json(&teams::payload(&content)),
            Self::Gotify => hook.json(&gotify::payload(&content)),
            Self::Telegram(chat) => hook.json(&telegram::payload(chat, &content)),
            Self::Ntfy(topic) => {
                secrets.add(topic);
                hook.json(&ntfy::payload(topic, &content))
            }
            Self::Pushover(token, user) => {
                secrets.add(token.expose());
                secrets.add(user.expose());
                hook.json(&pushover::payload(token, user, &content))
            }
            Self::PagerDuty(key) => {
                secrets.add(key.expose());
                match pagerduty::payload(key, &content) {
                    Some(event) => hook.json(&event),
                    None => return Answer::Heard,
                }
            }
        };
        hook::send(postman, &post, &secrets, |response| self.error(response)).await
    }

    /// The status that a response stands for, if its status line is misleading.
    fn error(&self, response: &Response) -> Option<u16> {
        let specific = match self {
            Self::Slack => slack::error(response),
            Self::Teams => teams::error(response),
            Self::Pushover(..) => pushover::error(response),
            Self::Telegram(_) => telegram::error(response),
            Self::PagerDuty(_) => pagerduty::error(response),
            Self::Discord | Self::Ntfy(_) | Self::Gotify => None,
        };
        let error = &response.json["error"];
        let has_error = error.is_object() || error.as_str().is_some_and(|e| !e.is_empty());
        match specific.unwrap_or(response.status) {
            // The URL is the same for every message, so the hook was deleted or mistyped.
            404 | 410 => Some(BAD_SINK),
            // No service responds with HTML: this is a login page or a proxy's error page.
            200..=299 if has_error || response.text.starts_with('<') => Some(UNKNOWN),
            _ => specific,
        }
    }
}

/// The length in UTF-16 code units, which is never less than the length in characters.
fn utf16_len(text: &str) -> usize {
    text.encode_utf16().count()
}

/// The size of a payload in bytes.
fn size(payload: &Value) -> usize {
    payload.to_string().len()
}
