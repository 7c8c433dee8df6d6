//! Handles UTF-16 files and whitespace that only looks like a space.
//!
//! Other encodings than UTF-8 and UTF-16 are rejected, because they could only be guessed.

use encoding_rs::{UTF_16BE, UTF_16LE};

use crate::Position;

/// Decodes UTF-16, with or without a byte order mark. Returns `None` for other encodings.
pub(crate) fn utf_16(bytes: &[u8]) -> Option<Result<String, (Position, String)>> {
    // A config starts with an ASCII character, so one of its two bytes is zero.
    let (encoding, start) = match bytes {
        [0xff, 0xfe, ..] => (UTF_16LE, 2),
        [0xfe, 0xff, ..] => (UTF_16BE, 2),
        [1..0x80, 0, ..] => (UTF_16LE, 0),
        [0, 1..0x80, ..] => (UTF_16BE, 0),
        _ => return None,
    };
    let (text, is_broken) = encoding.decode_without_bom_handling(&bytes[start..]);
    if is_broken {
        let valid = text.split('\u{fffd}').next().unwrap_or_default();
        let message = "invalid UTF-16; save the file as UTF-8";
        return Some(Err((Position::of_offset(valid), message.to_owned())));
    }
    Some(Ok(text.into_owned()))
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
