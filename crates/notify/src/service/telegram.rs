//! Telegram's `sendMessage`. Text is plain without a `parse_mode`.

use serde_json::{Value, json};

use super::{BAD_SINK, Content, UNKNOWN, utf16_len};
use crate::hook::Response;

const TEXT_MAX: usize = 4_096;

pub(crate) fn payload(chat: &str, content: &Content<'_>) -> Value {
    let build = |text: &str| format!("{}\n{text}\n{}", content.title, content.url);
    json!({
        "chat_id": chat,
        "text": content.fit(build, |text| utf16_len(text) <= TEXT_MAX),
        "disable_web_page_preview": true,
    })
}

/// The body decides. A wrong chat has the same code as a wrong message.
pub(crate) fn error(response: &Response) -> Option<u16> {
    let json = &response.json;
    if json["ok"] != false {
        return None;
    }
    if response.text.contains("chat not found")
        || json["parameters"]["migrate_to_chat_id"].is_number()
    {
        return Some(BAD_SINK);
    }
    let code = json["error_code"]
        .as_u64()
        .and_then(|code| code.try_into().ok());
    code.filter(|code| *code >= 400)
        .or_else(|| response.is_success().then_some(UNKNOWN))
}
