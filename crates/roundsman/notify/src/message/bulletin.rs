//! A message from a status page to its subscribers. It uses none of the wording, links or templates of alerts.

use base::Wall;
use net::text::rfc3339;
use serde_json::{Value, json};

use crate::message::content::{Content, Format, Layout, Urgency};
use crate::message::text::{one_line, shortened};

/// Leaves space for the text within the smallest limit of a service.
const TITLE_MAX: usize = 250;

/// A message in the words of a status page. All parts are plain text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bulletin {
    /// The same on all nodes and in all attempts.
    pub id: u64,
    /// The subject.
    pub title: String,
    /// Its end is cut if the service requires that.
    pub text: String,
    /// A link to the page; empty if it has no known address.
    pub url: String,
    /// Whether it reports the end of a problem.
    pub is_resolved: bool,
}

impl Bulletin {
    /// The test of a sink that customers read.
    pub(crate) fn test(now: Wall) -> Self {
        Self {
            id: now.0.unsigned_abs(),
            title: "Test message".to_owned(),
            text: "This is only a test.".to_owned(),
            url: String::new(),
            is_resolved: true,
        }
    }

    /// The variables of a webhook. They have the names of an alert's, so that one template can serve both.
    pub(crate) fn context(&self, now: Wall) -> Value {
        let title = self.content(Format::PLAIN).title;
        let text = format!("{title}\n\n{}\n\n{}", self.text, self.url);
        json!({
            "event": "notice",
            "incident": "notice",
            "state": if self.is_resolved { "up" } else { "warning" },
            "title": title,
            "text": text.trim_end(),
            "count": 0,
            "cause": null,
            "key": format!("{:016x}", self.id),
            "closes_key": false,
            "url": self.url,
            "node": "",
            "sink": "",
            "time": rfc3339(now),
            "local_time": rfc3339(now),
            "items": [],
        })
    }

    pub(crate) fn content(&self, format: Format) -> Content<'static> {
        let title = shortened(&one_line(&self.title), TITLE_MAX);
        let mut content = Content {
            items: &[],
            now: Wall(0),
            title: format!(
                "{0}{1}{0}",
                format.emphasis,
                format.markup.escape("", &title)
            ),
            body: String::new(),
            url: self.url.clone(),
            urgency: if self.is_resolved {
                Urgency::Recovery
            } else {
                Urgency::Warning
            },
            is_custom: false,
        };

        let mut end = self.text.len();
        loop {
            let cut = if end < self.text.len() { "…" } else { "" };
            let mut body = format!("{}{cut}", &self.text[..end]);
            if matches!(format.layout, Layout::Letter | Layout::Chat) && !self.url.is_empty() {
                body = format!("{body}\n\n{}", self.url);
            }

            content.body = format.markup.escape("", &body);
            if end == 0 || (format.fits)(&content) {
                return content;
            }
            end = self.text.floor_char_boundary(end * 7 / 8);
        }
    }
}
