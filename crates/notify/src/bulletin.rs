//! A message from a status page to its subscribers. It uses none of the wording, links or templates of alerts.

use crate::content::{Content, Format, Layout, Urgency};
use crate::layout::shortened;
use crate::sinks::KINDS;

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

/// Whether a sink of this kind takes a title and a text for people, and opens no incident for them.
#[must_use]
pub fn carries_bulletins(kind: &str) -> bool {
    (KINDS.iter()).any(|it| it.name == kind && it.format.is_some() && !it.keeps_open)
}

impl Bulletin {
    pub(crate) fn content(&self, format: Format) -> Content<'static> {
        let title = shortened(&self.title.replace(char::is_control, " "), TITLE_MAX);
        let mut content = Content {
            items: &[],
            now: base::Wall(0),
            title: format!(
                "{0}{1}{0}",
                format.emphasis,
                format.markup.escape("", &title)
            ),
            body: String::new(),
            url: self.url.clone(),
            urgency: match self.is_resolved {
                true => Urgency::Recovery,
                false => Urgency::Warning,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_fits_each_service_keeps_its_link_and_mentions_nobody() {
        let bulletin = Bulletin {
            id: 1,
            title: "Acme\r\nBcc: x".to_owned(),
            text: "<!channel> é ".repeat(1_200),
            url: "https://status.example.org/".to_owned(),
            is_resolved: false,
        };
        for kind in KINDS.iter().filter(|it| carries_bulletins(it.name)) {
            let format = kind.format.unwrap();
            let content = bulletin.content(format);
            assert!((format.fits)(&content), "{}", kind.name);
            assert!(content.body.contains('é') && !content.title.contains('\n'));
            assert!(format.layout != Layout::Chat || content.body.ends_with(&bulletin.url));
            assert!(kind.name != "slack" || !content.body.contains("<!"));
        }
        for kind in ["pagerduty", "alertmanager", "alive", "exec", "webhook"] {
            assert!(!carries_bulletins(kind), "{kind}");
        }
    }
}
