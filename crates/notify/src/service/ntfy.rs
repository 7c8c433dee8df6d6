//! ntfy's JSON publishing. Text is plain unless Markdown is requested.

use serde_json::{Value, json};

use super::{Content, Urgency, size};

/// ntfy turns a message of 4,096 bytes into an attachment, and Android's push service limits the
/// whole notification to 4,000 bytes. The rest is left for the fields that the server adds.
const PAYLOAD_MAX: usize = 3_800;

pub(crate) fn payload(topic: &str, content: &Content<'_>) -> Value {
    let (priority, tag) = match content.urgency {
        Urgency::Outage => (4, "rotating_light"),
        Urgency::Warning => (3, "warning"),
        Urgency::Recovery => (3, "white_check_mark"),
    };
    let build = |text: &str| {
        json!({
            "topic": topic, "title": content.title, "message": text, "click": content.url,
            "priority": priority, "tags": [tag],
        })
    };
    content.fit(build, |payload| size(payload) <= PAYLOAD_MAX)
}

pub(crate) fn check(topic: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    match (1..=64).contains(&topic.len()) && topic.chars().all(is_allowed) {
        true => Ok(()),
        false => Err("an ntfy topic must have 1 to 64 letters, digits, '-' or '_'".into()),
    }
}
