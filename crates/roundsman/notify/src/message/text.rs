//! Recognizes links, and fits text to a line or a number of bytes.

pub(crate) use model::text::{shortened, tail};

pub(crate) fn is_link(text: &str) -> bool {
    (text.starts_with("https://") || text.starts_with("http://"))
        && !text.contains(|c: char| c.is_whitespace() || c.is_control())
}

/// `text` without control characters, which headers and environment variables cannot hold.
pub(crate) fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}
