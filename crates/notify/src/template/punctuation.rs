//! Decides which punctuation in a template's quoted strings is text rather than syntax.
//!
//! The `&` of `join('&')` separates fields, but that of `'Q&A'` does not. Text is escaped like data.
//! Only the string itself decides, so the result never depends on the data.

/// The longest name of an HTML entity, with its semicolon.
const ENTITY_MAX: usize = 32;

/// Whether a string is a piece of an encoded form, such as `'&'`, `'a=1&b='` or `'%20'`.
pub(super) fn is_form_syntax(text: &str) -> bool {
    let name = text.split_once('=').map(|(name, _)| name);
    // A sentence, a link or a base64 key may contain an `=` too.
    let has_field = name.is_some_and(|it| !it.contains([' ', '?', '+']));
    let mut after_percent = text.split('%').skip(1);
    let is_encoded = after_percent.any(|it| starts_with_hex_byte(it) && !is_padded_number(it));
    let has_separator = text.starts_with('&') || text.ends_with('&');
    text == "+" || has_field || is_encoded || has_separator
}

/// Whether the text after a `%` is a specifier of the filter `format`, as in `%02d`.
fn is_padded_number(after: &str) -> bool {
    matches!(after.as_bytes(), [b'0', b'1'..=b'9', b'd', ..])
}

pub(super) fn starts_with_hex_byte(text: &str) -> bool {
    let digits = text.as_bytes().get(..2);
    digits.is_some_and(|it| it.iter().all(u8::is_ascii_hexdigit))
}

/// Whether the text after an `&` completes an entity or a character reference. No name has one letter.
pub(super) fn is_entity(after: &str) -> bool {
    let mut start = after.char_indices().take(ENTITY_MAX);
    let end = start.find(|(_, c)| !c.is_ascii_alphanumeric() && *c != '#');
    matches!(end, Some((2.., ';')))
}

/// Whether the text after a `<` leaves the name of a start or end tag to the data.
pub(super) fn lacks_tag_name(after: &str) -> bool {
    let name = after.strip_prefix('/').unwrap_or(after);
    name.is_empty() || name.starts_with('%')
}

/// Whether a `<` between `before` and `after` starts markup that another string ends, as in `'<a href="'`.
pub(super) fn starts_open_tag(before: &str, after: &str) -> bool {
    let is_in_name = |c: char| c.is_alphanumeric() || "-_.:".contains(c);
    let attributes = after.trim_start_matches(is_in_name);
    let has_ended = attributes.is_empty() || attributes.starts_with(char::is_whitespace);
    let follows_name = attributes.trim_start().trim_start_matches(is_in_name);
    // After other text, as in `'p95<limit'`, only an attribute proves a tag.
    let before = before.trim_end();
    let is_likely = before.is_empty() || before.ends_with('>') || follows_name.starts_with('=');
    after.starts_with(['/', '!', '?']) || has_ended && is_likely
}
