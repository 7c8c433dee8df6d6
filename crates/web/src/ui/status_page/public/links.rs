//! Turns HTTP URLs and `[text](URL)` in a notice into links. All other text stays text.

use maud::{Markup, html};
use url::Url;

/// One line of a notice.
pub(super) fn linked(line: &str) -> Markup {
    let (mut pieces, mut done, mut from) = (Vec::new(), 0, 0);
    while let Some(found) = line[from..].find("http") {
        let (start, before) = (from + found, &line[done..from + found]);
        let rest = &line[start..];
        let has_scheme = rest.starts_with("http://") || rest.starts_with("https://");
        if !has_scheme || before.ends_with(|c: char| c.is_ascii_alphanumeric()) {
            from = start + "http".len();
            continue;
        }
        let run = &rest[..length(rest)];
        from = start + run.len();
        let label = label(before).filter(|_| line[from..].starts_with(')'));
        let url = match label {
            Some(_) => run,
            None => run.trim_end_matches(['.', ',', ';', ':', '!', '?', '\'']),
        };
        if Url::parse(url).is_ok() {
            let (before, text) = label.unwrap_or((before, url));
            pieces.push((before, url, text));
            done = start + url.len() + usize::from(label.is_some());
            from = from.max(done);
        }
    }
    html! {
        @for (before, url, text) in pieces { (before) a href=(url) rel="nofollow noopener" { (text) } }
        (&line[done..])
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

/// Splits a text that ends with `[label](` into what precedes that, and the label.
fn label(text: &str) -> Option<(&str, &str)> {
    let (before, label) = text.strip_suffix("](")?.rsplit_once('[')?;
    (!label.trim().is_empty() && !label.contains(']')).then_some((before, label))
}
