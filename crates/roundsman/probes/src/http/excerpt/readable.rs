//! Removes markup and escapes from a body. They waste space, and would disguise secrets.

use std::sync::LazyLock;

use html_escape::decode_html_entities;
use regex::{Captures, Regex};

use crate::http::content::is_unprintable;

/// Many servers declare HTML for every response, so the text decides.
static HTML: LazyLock<Regex> = LazyLock::new(|| {
    let tags = "!doctype html|html|head|body|title|h[1-6]|p|div|span|br|b|pre|center";
    Regex::new(&format!(r"(?i-u)<({tags})[\s>/]")).expect("the regex is valid")
});

/// Comments, elements without visible text, and tags. The last one may be cut.
static INVISIBLE: LazyLock<Regex> = LazyLock::new(|| {
    let elements = ["script", "style", "svg", "template", "noscript"];
    let elements = elements.map(|name| format!(r"<{name}[ \t\r\n>].*?(</{name}[^>]*>|$)"));
    let tag = r#"<[a-z/!?](= *"[^"]*("|$)|= *'[^']*('|$)|[^>])*(>|$)"#;
    let all = format!("(?is)<!--.*?(-->|$)|{}|{tag}", elements.join("|"));
    Regex::new(&all).expect("the regex is valid")
});

static JSON_ESCAPES: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(\\u[0-9a-fA-F]{4})+").expect("the regex is valid"));

/// The text of `body` as a person would read it. White space within a text is kept.
pub(super) fn text(body: &str) -> String {
    let body = body.trim();
    let text = if !body.starts_with('<') {
        JSON_ESCAPES.replace_all(body, unescaped).into_owned()
    } else if HTML.is_match(body) {
        let parts = INVISIBLE.split(body).map(str::trim);
        let visible = Vec::from_iter(parts.filter(|part| !part.is_empty())).join("\n");
        decode_html_entities(&visible).into_owned()
    } else {
        decode_html_entities(body).into_owned()
    };
    text.replace(is_unprintable, "")
}

fn unescaped(escapes: &Captures<'_>) -> String {
    let units = escapes[0].split("\\u");
    let units = Vec::from_iter(units.filter_map(|hex| u16::from_str_radix(hex, 16).ok()));
    // A quote must not end its string.
    String::from_utf16_lossy(&units).replace('"', "\\\"")
}
