//! Pushover's message API. Text is plain unless HTML is requested.

use config_reader::secret::Secret;
use serde_json::{Value, json};

use super::{BAD_SINK, Content, UNKNOWN, Urgency};
use crate::hook::Response;
use crate::layout::shortened;

/// Limits in characters.
const TITLE_MAX: usize = 250;
const MESSAGE_MAX: usize = 1_024;

pub(crate) fn payload(token: &Secret, user: &Secret, content: &Content<'_>) -> Value {
    json!({
        "token": token.expose(),
        "user": user.expose(),
        "title": shortened(&content.title, TITLE_MAX),
        "message": content.fit(str::to_owned, |text| text.chars().count() <= MESSAGE_MAX),
        "url": content.url,
        // Priority 1 bypasses the user's quiet hours.
        "priority": i32::from(content.urgency == Urgency::Outage),
    })
}

/// Only `"status": 1` is success. An invalid parameter is named in the body.
pub(crate) fn error(response: &Response) -> Option<u16> {
    let json = &response.json;
    if json["token"] == "invalid"
        || json["user"] == "invalid"
        || response.text.contains("no active devices")
    {
        return Some(BAD_SINK);
    }
    let has_failed = json["status"].as_i64().is_some_and(|status| status != 1);
    (response.is_success() && has_failed).then_some(UNKNOWN)
}
