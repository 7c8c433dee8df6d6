//! Microsoft Teams' workflow and connector webhooks.

use config_reader::Message;
use net::http_client::HttpRequest;
use serde_json::{Value, json};

use crate::message::content::{Content, Format, Layout};
use crate::message::markup::Markup;
use crate::sinks::endpoint::{Endpoint, Keys, Response, UNKNOWN};
use crate::sinks::service::Service;

/// Teams allows about 28 KB after its own conversion. This many bytes fit even as UTF-16.
const PAYLOAD_MAX: usize = 13_000;

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Teams;

impl Service for Teams {
    const NAME: &'static str = "teams";
    const FORMAT: Format = Format {
        layout: Layout::Card,
        markup: Markup::Markdown,
        template_markup: Markup::Markdown,
        fits: |content| card(content).to_string().len() <= PAYLOAD_MAX,
        ..Format::PLAIN
    };

    fn parse(_: &mut Keys<'_, '_, '_>) -> Result<Self, Message> {
        Ok(Self)
    }

    fn request(&self, endpoint: &Endpoint, content: &Content<'_>) -> Option<HttpRequest> {
        Some(endpoint.json(&card(content)))
    }

    /// Connectors report errors as a sentence with status 200. Success is `1` or an empty body.
    fn error(response: &Response) -> Option<u16> {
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
}

fn card(content: &Content<'_>) -> Value {
    let block = |text: &str, weight: &str| {
        let text = text.replace('\n', "\n\n");
        json!({ "type": "TextBlock", "text": text, "weight": weight, "wrap": true })
    };
    let open = json!({ "type": "Action.OpenUrl", "title": "Open", "url": content.url });
    let actions = Vec::from_iter((!content.url.is_empty()).then_some(open));
    json!({ "type": "message", "attachments": [{
        "contentType": "application/vnd.microsoft.card.adaptive",
        "content": {
            "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
            "type": "AdaptiveCard",
            "version": "1.4",
            // A workflow may read the second block, so it exists even without text.
            "body": [block(&content.title, "Bolder"), block(&content.body, "Default")],
            "actions": actions,
        },
    }] })
}
