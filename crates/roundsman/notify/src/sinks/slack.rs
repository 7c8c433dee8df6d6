//! Slack's incoming webhooks.

use config_reader::Message;
use net::http_client::HttpRequest;
use serde_json::json;

use crate::message::content::{Content, Format, Layout};
use crate::message::markup::Markup;
use crate::sinks::endpoint::{BAD_MESSAGE, BAD_SINK, Endpoint, Keys, Response, THROTTLED, UNKNOWN};
use crate::sinks::service::Service;

/// Slack may split or truncate a text of more bytes.
const TEXT_MAX: usize = 4_000;

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Slack;

impl Service for Slack {
    const NAME: &'static str = "slack";
    const FORMAT: Format = Format {
        layout: Layout::Chat,
        markup: Markup::Slack,
        template_markup: Markup::Mrkdwn,
        fits: |content| content.joined().len() <= TEXT_MAX,
        ..Format::PLAIN
    };

    fn parse(_: &mut Keys<'_, '_, '_>) -> Result<Self, Message> {
        Ok(Self)
    }

    fn request(&self, endpoint: &Endpoint, content: &Content<'_>) -> Option<HttpRequest> {
        Some(endpoint.json(&json!({
            "text": content.joined(),
            "mrkdwn": content.is_custom,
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
