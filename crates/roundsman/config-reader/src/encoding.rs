//! Decodes text files, and finds whitespace that only looks like a space.
//!
//! A file is UTF-8 unless its byte order mark says UTF-16. Other encodings could only be guessed.

use std::borrow::Cow;

use encoding_rs::UTF_8;

use crate::Position;

/// The text without its byte order mark, or the position and description of the first invalid byte.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, (Position, String)> {
    let (text, encoding, is_broken) = UTF_8.decode(bytes);
    if is_broken {
        let valid = text.split('\u{fffd}').next().unwrap_or_default();
        let message = format!("invalid {}; save the file as UTF-8", encoding.name());
        return Err((Position::of_offset(valid), message));
    }
    Ok(text)
}

/// Like [`decode`], but invalid bytes become U+FFFD.
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

/// Finds non-ASCII whitespace that may have caused the error at `position`.
pub fn find_unicode_space(text: &str, position: Position) -> Option<String> {
    let is_odd = |c: char| c.is_whitespace() && !c.is_ascii();
    let line = usize::try_from(position.line).unwrap_or(usize::MAX);
    // The parser fails on the same line or the next one.
    let near = text
        .lines()
        .enumerate()
        .skip(line.saturating_sub(2))
        .take(2);
    for (at, line) in near {
        let mut before = ' ';
        for (column, c) in line.chars().enumerate() {
            // Elsewhere it is a harmless part of a value.
            if is_odd(c) && matches!(before, ' ' | ':' | '-') {
                let line = at + 1;
                let column = column + 1;
                return Some(format!(
                    "non-ASCII whitespace U+{:04X} at {line}:{column}; replace it with a \
                         space",
                    u32::from(c)
                ));
            }
            before = c;
        }
    }
    None
}
