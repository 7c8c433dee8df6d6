//! Slack's incoming webhooks.

use net::http_client::HttpRequest;
use serde_json::json;

use crate::endpoint::{BAD_MESSAGE, BAD_SINK, Endpoint, Keys, Response, THROTTLED, UNKNOWN};
use crate::service::{Content, Service};

/// Slack may split or truncate a text of more bytes.
const TEXT_MAX: usize = 4_000;

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Slack;

impl Service for Slack {
    const NAME: &'static str = "slack";

    fn parse(_: &mut Keys<'_, '_, '_>) -> Result<Self, &'static str> {
        Ok(Self)
    }

    fn request(&self, endpoint: &Endpoint, content: &Content<'_>) -> Option<HttpRequest> {
        let build = |text: &str| {
            format!("{}\n{text}{}", content.title, content.url)
                .replace('&', "&amp;")
                .replace('<', "&lt;")
                .replace('>', "&gt;")
        };
        Some(endpoint.json(&json!({
            "text": content.fit_below_title(build, |text| text.len() <= TEXT_MAX),
            // Slack has no escape for `*`, `_`, `~` and backticks.
            "mrkdwn": false,
            "unfurl_links": false,
            "unfurl_media": false,
        })))
    }

    /// Webhooks respond with a bare error code. The Web API puts it in JSON, with status 200.
    fn error(response: &Response) -> Option<u16> {
        match response.json["error"].as_str().unwrap_or(&response.text) {
            "rate_limited" | "ratelimited" => Some(THROTTLED),
            "invalid_payload" | "msg_too_long" | "no_text" => Some(BAD_MESSAGE),
            "invalid_token"
            | "invalid_auth"
            | "no_service"
            | "channel_not_found"
            | "channel_is_archived" => Some(BAD_SINK),
            _ => (response.is_success() && response.json["ok"] == false).then_some(UNKNOWN),
        }
    }
}
