//! Draws SVG badges, for the API and for status pages.

use axum::http::header;
use axum::response::{IntoResponse, Response};
use maud::{Html, html};
use service::Error;
use service::Parameters;
use service::format::format_percent;

/// The longest label, in characters.
const LETTERS: usize = 48;
pub(crate) const OPTIONS: [&str; 3] = ["show", "over", "label"];

/// Rejects the options that only other badges support. Any other parameter is ignored, because
/// wikis and dashboards append arbitrary ones to bypass caches.
pub(crate) fn allow(query: &Parameters, supported: &[&str]) -> Result<(), Error> {
    query.only(&OPTIONS).allow(supported, &[])
}

/// A badge whose label may be too long.
pub(crate) fn picture(label: &str, text: &str, colour: &str) -> Response {
    response(&truncate(label), text, colour)
}

pub(crate) fn response(label: &str, text: &str, colour: &str) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "image/svg+xml; charset=utf-8"),
        // Without this, image proxies cache the badge indefinitely.
        (header::CACHE_CONTROL, "no-cache, max-age=0"),
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'"),
    ];
    (headers, draw(label, text, colour).into_string()).into_response()
}

pub(crate) const GREEN: &str = "#267a45";
pub(crate) const AMBER: &str = "#9a5b00";
pub(crate) const RED: &str = "#c0271f";
pub(crate) const GREY: &str = "#66707a";

pub(crate) fn uptime(percent: Option<f64>) -> (String, &'static str) {
    match percent {
        None => ("no data".to_owned(), GREY),
        Some(percent) => {
            let colour = match percent {
                99.0.. => GREEN,
                95.0..99.0 => AMBER,
                _ => RED,
            };
            (format_percent(percent), colour)
        }
    }
}

pub(crate) fn truncate(text: &str) -> String {
    match text.char_indices().nth(LETTERS) {
        None => text.to_owned(),
        Some(_) => text.chars().take(LETTERS - 1).chain(['…']).collect(),
    }
}

/// Estimates the width of a text. `textLength` then scales the text to exactly this width.
fn width(text: &str) -> u32 {
    let wide = |c: char| match c {
        'i' | 'j' | 'l' | 'I' | '.' | ',' | ':' | ';' | '|' | '\'' | '!' | ' ' | '(' | ')' => 4,
        'm' | 'w' | 'M' | 'W' | '%' | '@' | '…' => 11,
        'A'..='Z' => 8,
        c if c > '\u{2e80}' => 12,
        _ => 7,
    };
    text.chars().map(wide).sum::<u32>().max(4)
}

fn draw(label: &str, text: &str, colour: &str) -> Html {
    let left = width(label);
    let right = width(text);
    let middle = left + 12;
    let all = left + right + 24;
    html! {
        svg xmlns="http://www.w3.org/2000/svg" width=(all) height="20" role="img" aria-label={ (label) ": " (text) } {
            title { (label) ": " (text) }
            clipPath id="r" { rect width=(all) height="20" rx="3" {} }
            g clip-path="url(#r)" {
                rect width=(middle) height="20" fill="#3d454c" {}
                rect x=(middle) width=(right + 12) height="20" fill=(colour) {}
            }
            g fill="#fff" font-family="Verdana,DejaVu Sans,sans-serif" font-size="11" {
                text x="6" y="14" textLength=(left) { (label) }
                text x=(middle + 6) y="14" textLength=(right) { (text) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// healthchecks #237 and #240, shields #1170: names that break the picture.
    #[test]
    fn target_names_are_escaped() {
        for name in [
            "<script>alert(1)</script>",
            "a & b",
            "\"onload=\"x",
            "läden ☕ 東京",
        ] {
            let picture = draw(&truncate(name), "up", GREEN).into_string();
            assert!(!picture.contains("<script") && !picture.contains("\"onload=\""));
            assert!(picture.starts_with("<svg xmlns=") && picture.ends_with("</svg>"));
        }
    }

    /// waffle #3155: a long title ran out of the badge.
    #[test]
    fn a_long_name_is_cut_and_fits_its_badge() {
        let label = truncate(&"long-name-".repeat(20));
        assert_eq!(label.chars().count(), LETTERS);
        assert!(label.ends_with('…'));
        let picture = draw(&label, "up", GREEN).into_string();
        assert!(picture.contains(&format!("textLength=\"{}\"", width(&label))));
    }
}
