//! Undoes the escaping of the place where a regex has found a value, as a browser would.

use percent_encoding::percent_decode_str;

use crate::http::response::Response;

/// How far before a value the start of its URL is searched.
const URL_MAX: usize = 16 << 10;

/// Whether a body is HTML or XML. Without a content type, its first character decides.
pub(super) fn is_markup(response: &Response, body: &[u8]) -> bool {
    let Some(kind) = response.header("Content-Type").pop() else {
        return body.trim_ascii_start().starts_with(b"<");
    };
    let kind = String::from_utf8_lossy(kind).to_ascii_lowercase();
    let kind = kind.split(';').next().unwrap_or_default().trim();
    kind == "text/html" || kind.ends_with("xml")
}

/// Decodes a value that follows the text `before`. A whole URL keeps its percent-encoding.
pub(super) fn decoded(before: &[u8], value: Vec<u8>, is_markup: bool) -> Vec<u8> {
    let mut value = match String::from_utf8(value) {
        Ok(value) => value,
        Err(error) => return error.into_bytes(),
    };
    if is_markup {
        value = html_escape::decode_html_entities(&value).into_owned();
    }

    let is_delimiter = |byte: &u8| byte.is_ascii_whitespace() || b"\"'<>".contains(byte);
    let before = &before[before.len().saturating_sub(URL_MAX)..];
    let url = before.rsplit(is_delimiter).next().unwrap_or_default();
    let is_parameter = url.ends_with(b"=") && url.iter().any(|it| b"?#".contains(it));
    if !is_parameter && !url.ends_with(b"/") {
        return value.into_bytes();
    }

    // Some servers put Base64 into a query without escaping it.
    let has = |class: fn(&u8) -> bool| value.as_bytes().iter().any(class);
    let is_base64 = value.contains(['/', '='])
        || value.len() >= 16
            && value.len().is_multiple_of(4)
            && !has(|it| !it.is_ascii_alphanumeric() && *it != b'+')
            && has(u8::is_ascii_uppercase)
            && has(u8::is_ascii_digit);
    let spaced = if is_parameter && !is_base64 {
        value.replace('+', " ")
    } else {
        value.clone()
    };

    let decoded = percent_decode_str(&spaced).decode_utf8();
    decoded.map_or(value, |it| it.into_owned()).into_bytes()
}
