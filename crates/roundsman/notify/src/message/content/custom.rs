//! Fills a sink's title and body templates within a size limit.
//!
//! Values are shortened before they are escaped, and then the template is rendered with fewer
//! items. The template's own text is never cut, so no escape and no markup is left incomplete.

use std::fmt;

use serde_json::Value;

use super::LINK_MAX;
use crate::message::layout::TEXT_MAX;
use crate::message::markup::Markup;
use crate::message::text::{is_link, one_line, shortened};
use crate::template::{Piece, pieces};

/// The longest title, in bytes. It is Pushover's limit, and leaves space for the body in a chat.
const TITLE_MAX: usize = 250;
/// The bytes to which values are shortened before items are left out, and if only one is left.
const VALUE_MIN: usize = 200;
const LAST_VALUE_MIN: usize = 20;

/// Why a template produced no message.
#[derive(Debug)]
pub(crate) struct Failure {
    /// The template's key in `message`.
    pub(crate) key: &'static str,
    /// `None` if the result is empty.
    pub(crate) error: Option<String>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let error = self.error.as_deref().unwrap_or("the result is empty");
        write!(f, "'message.{}': {error}", self.key)
    }
}

pub(super) fn title(source: &str, variables: Value, markup: Markup) -> Result<String, Failure> {
    let filled = fill(source, variables, markup, &|it| it.len() <= TITLE_MAX);
    let line = filled.map(|text| one_line(&text));
    unless_empty("title", line)
}

pub(super) fn body(
    source: &str,
    variables: Value,
    markup: Markup,
    fits: &dyn Fn(&str) -> bool,
) -> Result<String, Failure> {
    unless_empty("body", fill(source, variables, markup, fits))
}

fn unless_empty(key: &'static str, filled: Result<String, String>) -> Result<String, Failure> {
    match filled {
        Ok(text) if !text.trim().is_empty() => Ok(text),
        other => Err(Failure {
            key,
            error: other.err(),
        }),
    }
}

fn fill(
    source: &str,
    mut variables: Value,
    markup: Markup,
    fits: &dyn Fn(&str) -> bool,
) -> Result<String, String> {
    let total = variables["items"].as_array().map_or(0, Vec::len);
    let whole = pieces(source, &variables)?;
    let mut shown = total;
    let mut current = whole.clone();

    loop {
        let others = if current == whole {
            String::new()
        } else {
            format!("\nand {} more", total - shown)
        };
        let text = |width| Some(assemble(&current, markup, width)? + &others).filter(|it| fits(it));
        let least = if shown > 1 { VALUE_MIN } else { LAST_VALUE_MIN };

        if let Some(text) = widest(least, text) {
            return Ok(text);
        }
        if shown <= 1 {
            return Err("the result exceeds the size limit; shorten the template".to_owned());
        }

        shown = shown * 3 / 4;
        if let Some(items) = variables["items"].as_array_mut() {
            items.truncate(shown);
        }
        current = pieces(source, &variables)?;
    }
}

/// The text for the largest width, from `least` on, for which there is one.
fn widest(least: usize, text: impl Fn(usize) -> Option<String>) -> Option<String> {
    if let Some(whole) = text(TEXT_MAX) {
        return Some(whole);
    }
    let mut best = text(least)?;
    let mut low = least;
    let mut high = TEXT_MAX;
    while low + 1 < high {
        let middle = low.midpoint(high);
        match text(middle) {
            Some(wider) => (best, low) = (wider, middle),
            None => high = middle,
        }
    }
    Some(best)
}

/// Joins the pieces, with at most `width` bytes of each value. `None` if no service accepts that much.
fn assemble(pieces: &[Piece], markup: Markup, width: usize) -> Option<String> {
    let mut text = String::new();
    for piece in pieces {
        match piece {
            Piece::Literal(literal) => {
                text.extend(markup.separator(&text, literal));
                text.push_str(literal);
            }
            Piece::Value(value) => {
                // Half a link is useless.
                let least = if is_link(value) { LINK_MAX } else { 0 };
                let escaped = markup.escape(&text, &shortened(value, width.max(least)));
                text.push_str(&escaped);
            }
        }
        if text.len() > TEXT_MAX {
            return None;
        }
    }
    Some(text.trim().to_owned())
}
