//! Discord's webhooks.

use config_reader::Message;
use net::http_client::HttpRequest;
use serde_json::json;

use crate::message::content::{Content, Format, Layout};
use crate::message::description::Scope;
use crate::message::markup::Markup;
use crate::sinks::endpoint::{Endpoint, Keys};
use crate::sinks::service::{Service, utf16_len};

const CONTENT_MAX: usize = 2_000;
const SUPPRESS_EMBEDS: u32 = 1 << 2;

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Discord;

impl Service for Discord {
    const NAME: &'static str = "discord";
    const FORMAT: Format = Format {
        scope: Scope::Change,
        layout: Layout::Chat,
        markup: Markup::Markdown,
        template_markup: Markup::Discord,
        emphasis: "**",
        fits: |content| utf16_len(&content.joined()) <= CONTENT_MAX,
    };

    fn parse(_: &mut Keys<'_, '_, '_>) -> Result<Self, Message> {
        Ok(Self)
    }

    fn request(&self, endpoint: &Endpoint, content: &Content<'_>) -> Option<HttpRequest> {
        // Escaped values mention nobody, so these can come only from a template's own text.
        let mentions: &[&str] = if content.is_custom {
            &["users", "roles", "everyone"]
        } else {
            &[]
        };
        let mut request = endpoint.json(&json!({
            "content": content.joined(),
            "allowed_mentions": { "parse": mentions },
            "flags": SUPPRESS_EMBEDS,
        }));
        // Without `wait`, Discord reports success even if it fails to save the message.
        if !request.url.query_pairs().any(|(key, _)| key == "wait") {
            request.url.query_pairs_mut().append_pair("wait", "true");
        }
        Some(request)
    }
}
