//! ntfy's JSON publishing. Text is plain unless Markdown is requested.

use config_reader::secret::Secret;
use config_reader::{Message, message, term};
use net::http_client::HttpRequest;
use serde_json::{Value, json};

use crate::message::content::{Content, Format, Urgency};
use crate::sinks::endpoint::{Endpoint, Keys};
use crate::sinks::service::Service;

/// ntfy turns a message of 4,096 bytes into an attachment, and Android's push service limits the
/// whole notification to 4,000 bytes. The rest is left for the fields that the server adds.
const PAYLOAD_MAX: usize = 3_800;
const TOPIC_MAX: usize = 64;

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Ntfy {
    topic: String,
}

impl Service for Ntfy {
    const NAME: &'static str = "ntfy";
    const FORMAT: Format = Format {
        fits: |content| payload(&"t".repeat(TOPIC_MAX), content).to_string().len() <= PAYLOAD_MAX,
        ..Format::PLAIN
    };
    const DEFAULT_URL: Option<&'static str> = Some("https://ntfy.sh/");

    fn parse(keys: &mut Keys<'_, '_, '_>) -> Result<Self, Message> {
        let topic = keys.text("topic");
        if let Some(token) = keys.secret("token", "token_file") {
            let value = Secret::new(&format!("Bearer {}", token.expose()));
            keys.endpoint.headers.push(("authorization".into(), value));
        }
        // The URL of a topic ends in its name, but JSON is posted to the parent path.
        let path = keys.endpoint.url.path().trim_matches('/').to_owned();
        let (parent, last) = path.rsplit_once('/').unwrap_or(("", &path));
        let topic = topic.unwrap_or_else(|| last.to_owned());
        if topic == last {
            keys.endpoint.url.set_path(parent);
        }
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        if !(1..=TOPIC_MAX).contains(&topic.len()) || !topic.chars().all(is_allowed) {
            return Err(message!(
                "a {} of 1 to 64 letters, digits, '-' or '_', as in https://ntfy.sh/TOPIC",
                term::key("topic")
            ));
        }
        // The topic is the only credential on a public server.
        keys.endpoint.redacted.push(Secret::new(&topic));
        Ok(Self { topic })
    }

    fn request(&self, endpoint: &Endpoint, content: &Content<'_>) -> Option<HttpRequest> {
        Some(endpoint.json(&payload(&self.topic, content)))
    }
}

fn payload(topic: &str, content: &Content<'_>) -> Value {
    let (priority, tag) = match content.urgency {
        Urgency::Outage => (4, "rotating_light"),
        Urgency::Warning => (3, "warning"),
        Urgency::Recovery => (3, "white_check_mark"),
    };
    json!({
        "topic": topic, "title": content.title, "message": content.body, "click": content.url,
        "priority": priority, "tags": [tag],
    })
}
