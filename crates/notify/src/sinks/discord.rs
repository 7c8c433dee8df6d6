//! Discord's webhooks.

use net::http_client::HttpRequest;
use serde_json::json;

use crate::endpoint::{Endpoint, Keys};
use crate::markdown::escape;
use crate::service::{Content, Service, utf16_len};

const CONTENT_MAX: usize = 2_000;
const SUPPRESS_EMBEDS: u32 = 1 << 2;

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Discord;

impl Service for Discord {
    const NAME: &'static str = "discord";

    fn parse(_: &mut Keys<'_, '_, '_>) -> Result<Self, &'static str> {
        Ok(Self)
    }

    fn request(&self, endpoint: &Endpoint, content: &Content<'_>) -> Option<HttpRequest> {
        let (title, url) = (escape(&content.title), escape(&content.url));
        let build = |text: &str| format!("**{title}**\n{}{url}", escape(text));
        let mut request = endpoint.json(&json!({
            "content": content.fit_below_title(build, |text| utf16_len(text) <= CONTENT_MAX),
            "allowed_mentions": { "parse": [] },
            "flags": SUPPRESS_EMBEDS,
        }));
        // Without `wait`, Discord reports success even if it fails to save the message.
        if !request.url.query_pairs().any(|(key, _)| key == "wait") {
            request.url.query_pairs_mut().append_pair("wait", "true");
        }
        Some(request)
    }
}
