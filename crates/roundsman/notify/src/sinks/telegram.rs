//! Telegram's `sendMessage`. Text is plain without a `parse_mode`.

use config_reader::{Message, message, term};
use net::http_client::HttpRequest;
use serde_json::json;

use crate::message::content::{Content, Format, Layout};
use crate::message::markup::Markup;
use crate::sinks::endpoint::{BAD_SINK, Endpoint, Keys, Response, UNKNOWN};
use crate::sinks::service::{Service, utf16_len};

const TEXT_MAX: usize = 4_096;
const TOPIC_MAX: u64 = i32::MAX as u64;
/// Links show this ID for the topic "General", but the API rejects it. Messages without an ID go there.
const GENERAL: u64 = 1;

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Telegram {
    chat: String,
    topic: Option<u64>,
}

impl Service for Telegram {
    const NAME: &'static str = "telegram";
    const FORMAT: Format = Format {
        layout: Layout::Chat,
        markup: Markup::Mentions,
        template_markup: Markup::Html,
        fits: |content| utf16_len(&content.joined()) <= TEXT_MAX,
        ..Format::PLAIN
    };
    const DEFAULT_URL: Option<&'static str> = Some("https://api.telegram.org/");

    fn parse(keys: &mut Keys<'_, '_, '_>) -> Result<Self, Message> {
        let topic = keys.fields.read(keys.decoder, "topic", |r, k, n| {
            r.integer(k, n, 1..=TOPIC_MAX)
        });
        let both = keys.secret("token", "token_file").zip(keys.text("chat"));
        let (token, chat) = both.ok_or_else(|| {
            message!(
                "a mapping with {} and {}",
                term::key("token"),
                term::key("chat")
            )
        })?;
        let path = format!("/bot{}/sendMessage", token.expose());
        keys.endpoint.append_path(&path);
        Ok(Self { chat, topic })
    }

    fn request(&self, endpoint: &Endpoint, content: &Content<'_>) -> Option<HttpRequest> {
        let mut payload = json!({
            "chat_id": self.chat,
            "text": content.joined(),
            "disable_web_page_preview": true,
        });
        if let Some(topic) = self.topic.filter(|it| *it != GENERAL) {
            payload["message_thread_id"] = topic.into();
        }
        if content.is_custom {
            payload["parse_mode"] = "HTML".into();
        }
        Some(endpoint.json(&payload))
    }

    /// The body decides. A wrong chat or topic has the same code as a wrong message.
    fn error(response: &Response) -> Option<u16> {
        let json = &response.json;
        if json["ok"] != false {
            return None;
        }
        let of_sink = [
            "chat not found",
            "thread not found",
            "TOPIC_CLOSED",
            "TOPIC_DELETED",
        ];
        if of_sink.iter().any(|it| response.text.contains(it))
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
}
