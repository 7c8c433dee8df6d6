//! What editors, shells and web pages make of a text: UTF-16, and blanks that are no spaces.
//!
//! Anything else that is not UTF-8 is refused: which code page it is in can only be guessed.

use encoding_rs::{UTF_16BE, UTF_16LE};

use crate::error::Position;

/// The text of a file in UTF-16, with or without its mark; `None` if it is not in UTF-16.
pub(crate) fn utf_16(bytes: &[u8]) -> Option<Result<String, (Position, String)>> {
    // A config begins with a character of ASCII, half of which is zero.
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
        let message = "not UTF-16 from here on, though the file begins so; save it as UTF-8";
        return Some(Err((Position::of_offset(valid), message.to_owned())));
    }
    Some(Ok(text.into_owned()))
}

/// Says so where a mistake at `fault` may come from a blank that only looks like a space.
pub fn odd_blank(text: &str, fault: Position) -> Option<String> {
    let is_odd = |c: char| c.is_whitespace() && !c.is_ascii();
    let line = usize::try_from(fault.line).unwrap_or(usize::MAX);
    // Where the parser stumbles is the line itself or the next.
    let near = text
        .lines()
        .enumerate()
        .skip(line.saturating_sub(2))
        .take(2);
    for (at, line) in near {
        let mut before = ' ';
        for (column, c) in line.chars().enumerate() {
            // Elsewhere it belongs to a value, and does no harm.
            if is_odd(c) && matches!(before, ' ' | ':' | '-') {
                let (line, column) = (at + 1, column + 1);
                return Some(format!(
                    "the blank at {line}:{column} is no space but U+{:04X}; type a space",
                    u32::from(c)
                ));
            }
            before = c;
        }
    }
    None
}
