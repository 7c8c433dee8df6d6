//! Pushover's message API. Text is plain unless HTML is requested.

use base::Duration;
use config_reader::secret::Secret;
use config_reader::{Message, message, term};
use net::http_client::HttpRequest;
use serde_json::json;

use crate::message::content::{Content, Format, Urgency};
use crate::message::text::shortened;
use crate::sinks::endpoint::{BAD_SINK, Endpoint, Keys, Response, UNKNOWN};
use crate::sinks::service::Service;

/// Limits in characters.
const TITLE_MAX: usize = 250;
const MESSAGE_MAX: usize = 1_024;

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Pushover {
    token: Secret,
    user: Secret,
}

impl Service for Pushover {
    const NAME: &'static str = "pushover";
    const FORMAT: Format = Format {
        fits: |content| content.body.chars().count() <= MESSAGE_MAX,
        ..Format::PLAIN
    };
    const DEFAULT_URL: Option<&'static str> = Some("https://api.pushover.net/1/messages.json");
    const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(5);

    fn parse(keys: &mut Keys<'_, '_, '_>) -> Result<Self, Message> {
        let token = keys.secret("token", "token_file");
        let both = token.zip(keys.secret("user", "user_file"));
        let (token, user) = both.ok_or_else(|| {
            message!(
                "a mapping with {} and {}",
                term::key("token"),
                term::key("user")
            )
        })?;
        Ok(Self { token, user })
    }

    fn request(&self, endpoint: &Endpoint, content: &Content<'_>) -> Option<HttpRequest> {
        Some(endpoint.json(&json!({
            "token": self.token.expose(),
            "user": self.user.expose(),
            "title": shortened(&content.title, TITLE_MAX),
            "message": content.body,
            "url": content.url,
            // Priority 1 bypasses the user's quiet hours.
            "priority": i32::from(content.urgency == Urgency::Outage),
        })))
    }

    /// Only `"status": 1` is success. An invalid parameter is named in the body.
    fn error(response: &Response) -> Option<u16> {
        let json = &response.json;
        if json["token"] == "invalid"
            || json["user"] == "invalid"
            || response.text.contains("no active devices")
        {
            return Some(BAD_SINK);
        }
        let has_failed = json["status"].as_i64().is_some_and(|status| status != 1);
        (response.is_success() && has_failed).then_some(UNKNOWN)
    }
}
