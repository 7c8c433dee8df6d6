//! Escapes text for each service, so that it causes no formatting, no mention and no labelled link.

use crate::message::markdown;
use crate::message::text::is_link;

/// A zero-width space, which separates characters that have a meaning together and no escape.
const GAP: char = '\u{200b}';

/// How a service interprets the text of a message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Markup {
    Plain,
    /// Plain text in which `@name` notifies a user.
    Mentions,
    Markdown,
    /// Markdown with code, in which mentions are enabled.
    Discord,
    /// Telegram's subset of HTML.
    Html,
    /// Slack's text without formatting. Mattermost accepts the same request, and reads it as Markdown.
    Slack,
    /// Slack's text with formatting.
    Mrkdwn,
    /// Any of the above. Apprise passes plain text unescaped to services that read markup.
    Unknown,
}

impl Markup {
    /// Escapes `text`, which follows the finished text `before`.
    pub(crate) fn escape(self, before: &str, text: &str) -> String {
        if ends_in_link(before) && !(before.ends_with('@') && notifies_many(text)) {
            let stem = "http://a/";
            return (self.escape("", &format!("{stem}{text}"))).split_off(stem.len());
        }
        let text = text.replace(|c: char| c.is_control() && c != '\n', " ");
        let inert = || self.without_mentions_and_labels(before, &text);
        match self {
            Self::Plain => text.clone(),
            Self::Mentions => inert(),
            Self::Markdown => markdown::escape(&inert()),
            // Code shows backslashes, so a backtick has no escape there.
            Self::Discord if before.matches('`').count() % 2 == 1 => inert().replace('`', "ˋ"),
            Self::Discord => markdown::escape(&inert().replace('`', "ˋ")),
            Self::Html => (entities(&inert()).replace('"', "&quot;")).replace('\'', "&#39;"),
            Self::Slack => entities(&inert()),
            Self::Mrkdwn => entities(&mrkdwn(before, &inert())),
            Self::Unknown => without_tags(&inert()),
        }
    }

    /// What keeps a value at the end of `before` from being the label of a link in a template's `text`.
    pub(crate) fn separator(self, before: &str, text: &str) -> Option<char> {
        (self != Self::Plain && completes_label(before, text)).then_some(GAP)
    }

    /// Breaks up `@name`, `[label](url)` and `[label]: url`, also where `before` has their start.
    /// A gap would break a link, so links are percent-encoded instead.
    fn without_mentions_and_labels(self, before: &str, text: &str) -> String {
        let continues =
            before.trim_end_matches(['&', '!']).ends_with('@') || completes_label(before, text);
        let mut inert = String::from_iter(continues.then_some(GAP));
        for (head, c, tail, place) in in_words(text) {
            let is_name = || tail.starts_with(char::is_alphabetic) && !notifies_many(tail);
            match (c, place) {
                ('@', _) if self.is_address(head, tail) => inert.push(c),
                ('@', Place::Path) if is_name() => inert.push(c),
                ('@', Place::Text) => inert.extend([c, GAP]),
                ('@', _) => inert.push_str("%40"),
                (']', Place::Text) if completes_label("]", tail) => inert.extend([c, GAP]),
                (']', _) if completes_label("]", tail) => inert.push_str("%5D"),
                _ => inert.push(c),
            }
        }
        inert
    }

    /// Whether an `@` is part of an address, such as `ops@example.org`, and cannot be a mention.
    fn is_address(self, head: &str, tail: &str) -> bool {
        let is_id = tail.bytes().take_while(u8::is_ascii_digit).count() > 3;
        let resembles_mention = is_id || ["everyone", "here"].iter().any(|it| tail.starts_with(it));
        // Only Discord and Apprise find a mention within a word.
        let is_domain = || !matches!(self, Self::Discord | Self::Unknown) && tail.contains('.');
        let is_hidden_login = head.ends_with("***") && head.contains("://");
        tail.starts_with(char::is_alphanumeric)
            && if head.ends_with(|c: char| c.is_ascii_alphanumeric()) {
                !resembles_mention || is_domain()
            } else {
                is_hidden_login && !is_id && !notifies_many(tail)
            }
    }
}

fn entities(text: &str) -> String {
    let text = text.replace('&', "&amp;");
    text.replace('<', "&lt;").replace('>', "&gt;")
}

/// Where a character is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Text,
    /// In a web link, but services may not recognize it as such.
    Link,
    /// In a web link, after a host name with a dot.
    Path,
}

/// Each character with the parts of its word before and after it. A word includes the space that ends it.
fn in_words(text: &str) -> impl Iterator<Item = (&str, char, &str, Place)> {
    text.split_inclusive(char::is_whitespace).flat_map(|word| {
        let rest = word.trim_start_matches(['(', '"', '\'']);
        let link = rest.split(['<', '>', '"', ')']).next().unwrap_or_default();
        let link = Some(link.trim_end()).filter(|it| is_link(it));
        let link = link.unwrap_or_default();
        let start = word.len() - rest.len();
        let path = link.match_indices('/').nth(2).map(|(at, _)| at);
        let path = path.filter(|at| link[..*at].trim_end_matches('.').contains('.'));
        word.char_indices().map(move |(at, c)| {
            let place = match path {
                _ if !(start..start + link.len()).contains(&at) => Place::Text,
                Some(path) if at > start + path => Place::Path,
                _ => Place::Link,
            };
            (&word[..at], c, &word[at + c.len_utf8()..], place)
        })
    })
}

/// Whether the next character would continue a web link, as in `https://example.org/{{ name }}`.
fn ends_in_link(text: &str) -> bool {
    let mut words = text.rsplit(|c: char| c.is_whitespace() || "<>()[]|\"'*`".contains(c));
    words.next().is_some_and(is_link)
}

/// Whether `name` begins like that of a group in some service.
fn notifies_many(name: &str) -> bool {
    let groups = ["everyone", "here", "all", "channel", "room", "subteam"];
    groups.iter().any(|it| name.starts_with(it))
}

/// Whether `text` may have the URL for a label at the end of `before`, unlike in `[::1]:80`.
fn completes_label(before: &str, text: &str) -> bool {
    before.ends_with(']')
        && match text.strip_prefix(':') {
            Some(rest) => !rest.starts_with(|c: char| c.is_ascii_digit()),
            None => text.starts_with('('),
        }
}

/// Slack has no escape for its formatting characters, so similar ones take their place.
fn mrkdwn(before: &str, text: &str) -> String {
    // Between a template's `<` and `>`, a value may be a URL or a label, but not `!channel`.
    let tag = before.rfind('<').map(|at| &before[at..]);
    let starts_tag = tag.is_some_and(|tag| !tag.contains(['>', ':'])) && !is_link(text);
    let mut inert = String::from_iter(starts_tag.then_some(GAP));
    for (head, c, tail, place) in in_words(text) {
        let is_in_word =
            head.ends_with(char::is_alphanumeric) && tail.starts_with(char::is_alphanumeric);
        match (c, place) {
            ('|', Place::Text) => inert.push('¦'),
            ('|', _) => inert.push_str("%7C"),
            ('_', Place::Text) if !is_in_word => inert.push('ˍ'),
            ('*', Place::Text) => inert.push('∗'),
            ('~', Place::Text) => inert.push('∼'),
            ('`', Place::Text) => inert.push('ˋ'),
            _ => inert.push(c),
        }
    }
    inert
}

/// Apprise restores Slack's `<!channel>` and `<url|label>` from entities, even without the `<`.
fn without_tags(text: &str) -> String {
    let mut inert = String::new();
    for (_, c, tail, place) in in_words(text) {
        match (c, place) {
            ('<', _) => inert.push('‹'),
            ('>', _) => inert.push('›'),
            ('|', Place::Text) => inert.push('¦'),
            ('|', _) => inert.push_str("%7C"),
            ('!', Place::Text) if tail.starts_with(char::is_alphabetic) => inert.extend([c, GAP]),
            ('!', _) if notifies_many(tail) => inert.push_str("%21"),
            _ => inert.push(c),
        }
    }
    inert
}
