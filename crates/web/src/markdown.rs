//! Renders the Markdown of public texts: paragraphs, lists, bold, italics, code and links.
//!
//! Raw HTML, images and links with other schemes stay text. Start reading at [`parse`].

mod urls;

use maud::{Markup, PreEscaped, html};
use pulldown_cmark::{Event, Parser, Tag, TagEnd};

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

/// The text as block elements. It has no character that XML cannot represent.
pub(crate) fn html(text: &str) -> Markup {
    let (mut out, mut is_literal) = (String::new(), false);
    for event in parse(text) {
        let markup = match event {
            Event::Text(text) if is_literal => html! { (&*text) }.into_string(),
            Event::Text(text) => urls::linked(&text).into_string(),
            Event::Code(text) => html! { code { (&*text) } }.into_string(),
            Event::Start(Tag::Link { dest_url, .. }) => {
                is_literal = true;
                let url = html! { (&*dest_url) }.into_string();
                format!("<a href=\"{url}\" rel=\"{}\">", urls::REL)
            }
            Event::End(TagEnd::Link) => {
                is_literal = false;
                "</a>".to_owned()
            }
            Event::Start(Tag::List(Some(first))) if first != 1 => format!("<ol start=\"{first}\">"),
            Event::Start(tag) => element(tag.to_end())[0].to_owned(),
            Event::End(tag) => element(tag)[1].to_owned(),
            Event::SoftBreak | Event::HardBreak => "<br>".to_owned(),
            Event::Rule => "<hr>".to_owned(),
            _ => continue,
        };
        out.push_str(&markup);
    }
    PreEscaped(out)
}

const fn element(tag: TagEnd) -> [&'static str; 2] {
    match tag {
        TagEnd::Paragraph => ["<p>", "</p>"],
        // The levels of headings belong to the surrounding page.
        TagEnd::Heading(_) => ["<p><strong>", "</strong></p>"],
        TagEnd::CodeBlock => ["<pre>", "</pre>"],
        TagEnd::List(true) => ["<ol>", "</ol>"],
        TagEnd::List(false) => ["<ul>", "</ul>"],
        TagEnd::Item => ["<li>", "</li>"],
        TagEnd::Emphasis => ["<em>", "</em>"],
        TagEnd::Strong => ["<strong>", "</strong>"],
        _ => ["", ""],
    }
}

/// The text without markup, for mail and chat. A link's URL follows its label.
pub(crate) fn plain(text: &str) -> String {
    let (mut out, mut link) = (String::new(), None);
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
fn parse(text: &str) -> Vec<Event<'static>> {
    let source = mask(text);
    let mut parser = Parser::new(&source).into_offset_iter();
    let (mut events, mut pending) = (Vec::new(), String::new());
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
            !has_label || !urls::is_allowed(&unmask(dest_url))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_supported_syntax_becomes_elements() {
        let text = "# Cause\n\na\n**b** *c* `<d>`\n\n- e\n- [f](mailto:g@h.example)\n\n3. i";
        assert_eq!(
            html(text).into_string(),
            "<p><strong>Cause</strong></p><p>a<br><strong>b</strong> <em>c</em> <code>&lt;d&gt;</code></p>\
             <ul><li>e</li><li><a href=\"mailto:g@h.example\" rel=\"nofollow noopener\">f</a></li></ul>\
             <ol start=\"3\"><li>i</li></ol>"
        );
        assert_eq!(
            plain(text),
            "Cause\n\na\nb c <d>\n\n- e\n- f (g@h.example)\n\n3. i"
        );
    }

    #[test]
    fn everything_else_stays_text() {
        for text in [
            "<script>alert(1)</script>",
            "<!-- a --> &amp; &#0;",
            "> 5% of requests",
            "[EU]: restored",
            r"\\files\share and C:\Users\.old",
            "2*4 nodes with 3*8 disks",
            "/v1/*/users and /v2/*/orders",
            "*.a.example, *.b.example and max_open_files",
            "![a](b.png)",
            "[a](javascript:b) [c](/d) [e](data:f) [](mailto:g)",
        ] {
            assert_eq!(html(text).0, html! { p { (text) } }.0);
            assert_eq!(plain(text), text);
        }
    }

    #[test]
    fn a_backslash_escapes_a_delimiter() {
        assert_eq!(html(r"\*a\* \[b\]").0, "<p>*a* [b]</p>");
    }

    #[test]
    fn a_list_keeps_its_numbers() {
        assert_eq!(
            html("24. Dezember\n25. Dezember\n31. Dezember").0,
            "<ol start=\"24\"><li>Dezember</li><li>Dezember</li></ol>\
             <ol start=\"31\"><li>Dezember</li></ol>"
        );
        assert_eq!(plain("24. a\n31. b"), "24. a\n\n31. b");
        assert_eq!(plain("1. a\n1. b"), "1. a\n2. b");
    }

    #[test]
    fn a_bare_url_keeps_its_underscores_and_can_be_bold() {
        let url = "https://a.example/__init__.py?b=_c_&d";
        let link = html! { a href=(url) rel="nofollow noopener" { (url) } };
        assert_eq!(html(url).0, html! { p { (link) } }.0);
        assert_eq!(
            html(&format!("**{url}**")).0,
            html! { p { strong { (link) } } }.0
        );
    }
}
