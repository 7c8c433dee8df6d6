//! Microsoft Teams' workflow and connector webhooks.

use serde_json::{Value, json};

use super::markdown::escape;
use super::{Content, UNKNOWN, size};
use crate::hook::Response;

/// Teams allows about 28 KB after its own conversion. This many bytes fit even as UTF-16.
const PAYLOAD_MAX: usize = 13_000;

pub(crate) fn payload(content: &Content<'_>) -> Value {
    let block = |text: &str, weight: &str| {
        let text = escape(text).replace('\n', "\n\n");
        json!({ "type": "TextBlock", "text": text, "weight": weight, "wrap": true })
    };
    let card = |text: &str| {
        json!({ "type": "message", "attachments": [{
            "contentType": "application/vnd.microsoft.card.adaptive",
            "content": {
                "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                "type": "AdaptiveCard",
                "version": "1.4",
                "body": [block(&content.title, "Bolder"), block(text, "Default")],
                "actions": [{ "type": "Action.OpenUrl", "title": "Open", "url": content.url }],
            },
        }] })
    };
    content.fit(card, |card| size(card) <= PAYLOAD_MAX)
}

/// Connectors report errors as a sentence with status 200. Success is `1` or an empty body.
pub(crate) fn error(response: &Response) -> Option<u16> {
    if !response.is_success() || response.json.is_object() {
        return None;
    }
    let text = response.text.to_lowercase();
    let status = text.split_once("http error ");
    let status = status.and_then(|(_, rest)| rest.get(..3)?.parse().ok());
    let signs = ["error", "fail", "invalid", "bad ", "required", "exception"];
    status.or_else(|| {
        signs
            .iter()
            .any(|sign| text.contains(sign))
            .then_some(UNKNOWN)
    })
}
