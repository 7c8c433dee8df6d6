//! Gotify's message API.

use config_reader::{Message, message, term};
use net::http_client::HttpRequest;
use serde_json::json;

use crate::message::content::{Content, Urgency};
use crate::sinks::endpoint::{Endpoint, Keys};
use crate::sinks::service::Service;

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Gotify;

impl Service for Gotify {
    const NAME: &'static str = "gotify";

    fn parse(keys: &mut Keys<'_, '_, '_>) -> Result<Self, Message> {
        let token = keys.required_secret("token", "token_file");
        let token = token.ok_or_else(|| {
            message!(
                "a mapping with {} and {} (or {})",
                term::key("url"),
                term::key("token"),
                term::key("token_file")
            )
        })?;
        keys.endpoint.headers.push(("x-gotify-key".into(), token));
        keys.endpoint.append_path("/message");
        Ok(Self)
    }

    fn request(&self, endpoint: &Endpoint, content: &Content<'_>) -> Option<HttpRequest> {
        Some(endpoint.json(&json!({
            "title": content.title,
            "message": content.body,
            // The Android app interrupts the user from priority 8.
            "priority": if content.urgency == Urgency::Outage { 8 } else { 4 },
            "extras": {
                "client::display": { "contentType": "text/plain" },
                "client::notification": { "click": { "url": content.url } },
            },
        })))
    }
}
