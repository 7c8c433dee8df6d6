//! Parses the Markdown of public texts: paragraphs, lists, bold, italics, code and links.
//!
//! Raw HTML, images and links with other schemes stay text. Start reading at [`parse`].

use pulldown_cmark::{Event, Parser, Tag, TagEnd};
use url::Url;

/// Noncharacters stand in for these strings while the text is parsed, because the parser has no options
/// to disable HTML, quotations and entities, or link definitions, which would swallow "\[EU\]: restored".
const MASKS: [(&str, &str); 5] = [
    ("<", "\u{fdd0}"),
    (">", "\u{fdd1}"),
    ("&", "\u{fdd2}"),
    ("]:", "]\u{fdd3}"),
    ("\\", "\u{fdd4}"),
];
/// A backslash escapes only these characters, so that a path such as `\\files\.old` keeps its own.
const ESCAPED: [char; 5] = ['*', '_', '`', '[', ']'];
/// Deeper lists are not indented further in plain text, so that its size stays linear.
const INDENTS_MAX: usize = 4;

/// The text without markup, for mail and chat. A link's URL follows its label.
pub fn plain(text: &str) -> String {
    let mut out = String::new();
    let mut link = None;
    // The next number of each open list, if it is numbered.
    let mut lists: Vec<Option<u64>> = Vec::new();
    let indent = |depth: usize| "  ".repeat(depth.min(INDENTS_MAX));
    let end_lines = |out: &mut String, count: usize| {
        out.truncate(out.trim_end().len());
        out.push_str(&"\n".repeat(count));
    };

    for event in parse(text) {
        match event {
            Event::Text(text) | Event::Code(text) => out.push_str(&text),
            Event::SoftBreak | Event::HardBreak => {
                out.push('\n');
                out.push_str(&indent(lists.len()));
            }
            Event::Start(Tag::Link { dest_url, .. }) => link = Some(dest_url),
            Event::End(TagEnd::Link) => {
                let url = link.take();
                let url = url.as_deref().unwrap_or_default();
                let url = url.trim_start_matches("mailto:");
                if !out.ends_with(url) {
                    out.extend([" (", url, ")"]);
                }
            }
            Event::Start(Tag::List(first)) => lists.push(first),
            Event::Start(Tag::Item) => {
                if !out.ends_with('\n') {
                    end_lines(&mut out, 1);
                }
                out.push_str(&indent(lists.len().saturating_sub(1)));
                match lists.last_mut() {
                    Some(Some(number)) => {
                        out.extend([number.to_string().as_str(), ". "]);
                        *number += 1;
                    }
                    _ => out.push_str("- "),
                }
            }
            Event::End(TagEnd::List(_)) => {
                lists.pop();
                end_lines(&mut out, if lists.is_empty() { 2 } else { 1 });
            }
            Event::End(TagEnd::Paragraph | TagEnd::Heading(_) | TagEnd::CodeBlock) => {
                end_lines(&mut out, 2);
            }
            _ => {}
        }
    }

    out.trim().to_owned()
}

/// The events of the supported syntax. Adjacent texts are merged, so that a bare URL is in one piece.
pub fn parse(text: &str) -> Vec<Event<'static>> {
    let source = mask(text);
    let mut parser = Parser::new(&source).into_offset_iter();
    let mut events = Vec::new();
    let mut pending = String::new();
    // For each open emphasis, its delimiter if that is part of a word, as in `2*4*8` or `https://a/__init__.py`.
    let mut delimiters = Vec::new();
    let mut numbers = Vec::new();

    while let Some((event, range)) = parser.next() {
        let typed = source.get(range).unwrap_or_default();
        let literal = match &event {
            Event::Text(text) => Some(&**text),
            Event::Start(tag) if is_refused(tag, typed) => {
                let mut depth = 1;
                for (inner, _) in parser.by_ref() {
                    depth += i32::from(matches!(inner, Event::Start(_)));
                    depth -= i32::from(matches!(inner, Event::End(_)));
                    if depth == 0 {
                        break;
                    }
                }
                Some(typed)
            }
            Event::Start(tag @ (Tag::Emphasis | Tag::Strong)) => {
                let word = pending.rsplit(char::is_whitespace).next();
                let is_in_url = word.is_some_and(|it| it.contains("://"));
                let length = if matches!(tag, Tag::Strong) { 2 } else { 1 };
                let is_in_word = pending.ends_with(|c: char| c.is_ascii_alphanumeric() || c == '/');
                let is_text = is_in_url || (is_in_word && length == 1);
                let delimiter = typed.get(..length).filter(|_| is_text);
                delimiters.push(delimiter);
                delimiter
            }
            Event::End(TagEnd::Emphasis | TagEnd::Strong) => delimiters.pop().flatten(),
            _ => None,
        };

        if let Some(literal) = literal {
            pending.push_str(literal);
            continue;
        }

        // Every text is inside a block, whose end arrives here.
        if !pending.is_empty() {
            events.push(Event::Text(unmask(&pending).into()));
            pending.clear();
        }
        if let Some(number) = skipped_to(&mut numbers, &event, typed) {
            events.push(Event::End(TagEnd::List(true)));
            events.push(Event::Start(Tag::List(Some(number))));
        }

        let mut event = event.into_static();
        if let Event::Code(text) | Event::Start(Tag::Link { dest_url: text, .. }) = &mut event {
            *text = unmask(text).into();
        }
        events.push(event);
    }

    events
}

/// The number of a list item that does not follow its predecessor, as in a list of dates. Markdown would
/// replace it, which is wanted only for `1.`. `expected` has the next number of each open list.
fn skipped_to(expected: &mut Vec<Option<u64>>, event: &Event<'_>, typed: &str) -> Option<u64> {
    match event {
        Event::Start(Tag::List(first)) => expected.push(*first),
        Event::End(TagEnd::List(_)) => {
            expected.pop();
        }
        Event::Start(Tag::Item) => {
            let next = expected.last_mut()?.as_mut()?;
            let number: u64 = typed.trim_start().split(['.', ')']).next()?.parse().ok()?;
            let follows = std::mem::replace(next, number + 1) == number;
            return (!follows && number != 1).then_some(number);
        }
        _ => {}
    }
    None
}

/// Whether an element is shown as it was typed.
fn is_refused(tag: &Tag<'_>, typed: &str) -> bool {
    match tag {
        Tag::Image { .. } => true,
        Tag::Link { dest_url, .. } => {
            let has_label = !typed.trim_start_matches(['[', ' ']).starts_with(']');
            !has_label || !is_allowed(&unmask(dest_url))
        }
        _ => false,
    }
}

/// Also replaces the characters that XML cannot represent, and other controls.
fn mask(text: &str) -> String {
    let is_invalid = |c: char| {
        c.is_control() && c != '\n' && c != '\t'
            || matches!(c, '\u{fdd0}'..='\u{fdd4}' | '\u{fffe}' | '\u{ffff}')
    };
    let text = text.replace("\r\n", "\n").replace(is_invalid, "\u{fffd}");
    let text = MASKS
        .into_iter()
        .fold(text, |text, (typed, masked)| text.replace(typed, masked));
    ESCAPED.into_iter().fold(text, |text, c| {
        text.replace(&format!("\u{fdd4}{c}"), &format!("\\{c}"))
    })
}

fn unmask(text: &str) -> String {
    let restore = |text: String, (typed, masked): (&str, &str)| text.replace(masked, typed);
    MASKS.into_iter().fold(text.to_owned(), restore)
}

/// Whether `url` may become a link.
pub fn is_allowed(url: &str) -> bool {
    let has_prefix = |prefix: &str| {
        let start = url.get(..prefix.len());
        start.is_some_and(|it| it.eq_ignore_ascii_case(prefix))
    };
    ["http://", "https://", "mailto:"]
        .into_iter()
        .any(has_prefix)
        && Url::parse(url).is_ok()
}
