//! Discord's webhooks.

use net::http_client::HttpRequest;
use serde_json::json;

use super::markdown::escape;
use super::{Content, utf16_len};
use crate::hook::Hook;

const CONTENT_MAX: usize = 2_000;
/// The message flag that turns link previews off.
const SUPPRESS_EMBEDS: u32 = 1 << 2;

pub(crate) fn request(hook: &Hook, content: &Content<'_>) -> HttpRequest {
    let (title, url) = (escape(&content.title), escape(&content.url));
    let build = |text: &str| format!("**{title}**\n{}\n{url}", escape(text));
    let mut post = hook.json(&json!({
        "content": content.fit(build, |text| utf16_len(text) <= CONTENT_MAX),
        "allowed_mentions": { "parse": [] },
        "flags": SUPPRESS_EMBEDS,
    }));
    // Without `wait`, Discord reports success even if it fails to save the message.
    if !post.url.query_pairs().any(|(key, _)| key == "wait") {
        post.url.query_pairs_mut().append_pair("wait", "true");
    }
    post
}
