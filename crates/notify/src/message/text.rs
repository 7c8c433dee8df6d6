//! Recognizes links, and shortens text to a number of bytes.

pub(crate) fn is_link(text: &str) -> bool {
    (text.starts_with("https://") || text.starts_with("http://"))
        && !text.contains(char::is_whitespace)
}

/// `text` in at most `limit` bytes. The middle is dropped, because the end of a title holds the
/// state and the end of a detail holds the exit status.
pub(crate) fn shortened(text: &str, limit: usize) -> String {
    if text.len() <= limit {
        return text.to_owned();
    }
    let end = tail(text, limit / 3);
    let start = text.floor_char_boundary(limit.saturating_sub(end.len() + '…'.len_utf8()));
    format!("{}…{end}", &text[..start])
}

pub(super) fn tail(text: &str, limit: usize) -> &str {
    &text[text.ceil_char_boundary(text.len().saturating_sub(limit))..]
}
