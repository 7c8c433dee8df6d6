//! Gotify's message API.

use serde_json::{Value, json};

use super::{Content, Urgency};
use crate::layout::text;

pub(crate) fn payload(content: &Content<'_>) -> Value {
    json!({
        "title": content.title,
        "message": text(content.items, content.now),
        // The Android app interrupts the user from priority 8.
        "priority": if content.urgency == Urgency::Outage { 8 } else { 4 },
        "extras": {
            "client::display": { "contentType": "text/plain" },
            "client::notification": { "click": { "url": content.url } },
        },
    })
}
