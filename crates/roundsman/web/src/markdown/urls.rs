//! Finds bare URLs, which Markdown leaves as text, and makes them links.

use maud::{Html, html};
use service::status_pages::markdown::is_allowed;

pub(super) const REL: &str = "nofollow noopener";

/// The text, with its HTTP URLs as links.
pub(super) fn linked(text: &str) -> Html {
    let mut pieces = Vec::new();
    let mut done = 0;
    let mut from = 0;
    while let Some(found) = text[from..].find("http") {
        let start = from + found;
        let before = &text[done..from + found];
        let rest = &text[start..];
        let has_scheme = rest.starts_with("http://") || rest.starts_with("https://");
        if !has_scheme || before.ends_with(|c: char| c.is_ascii_alphanumeric()) {
            from = start + "http".len();
            continue;
        }

        let run = &rest[..length(rest)];
        from = start + run.len();
        let url = run.trim_end_matches(['.', ',', ';', ':', '!', '?', '\'']);
        if is_allowed(url) {
            pieces.push((before, url));
            done = start + url.len();
        }
    }

    html! {
        @for (before, url) in pieces { (before) a href=(url) rel=(REL) { (url) } }
        (&text[done..])
    }
}

/// The length of the URL at the start of `text`. A bracket that it has not opened ends it.
fn length(text: &str) -> usize {
    let mut depth = 0_usize;
    let is_end = |c: char| {
        match c {
            '(' | '[' => depth += 1,
            ')' | ']' if depth == 0 => return true,
            ')' | ']' => depth -= 1,
            _ => {}
        }
        c.is_whitespace() || "<>\"\u{fffd}".contains(c)
    };
    text.find(is_end).unwrap_or(text.len())
}
