//! Converts JSON to text that the YAML parser accepts.
//!
//! The parser rejects two things that JSON allows: escaped surrogate pairs, and tabs as
//! indentation.

use std::borrow::Cow;

/// Converts `text` if it starts like a JSON object, and returns it unchanged otherwise.
pub fn to_yaml(text: &str) -> Cow<'_, str> {
    let is_json = text.trim_start().starts_with('{');
    if !is_json || !(text.contains('\t') || text.contains("\\u")) {
        return Cow::Borrowed(text);
    }

    let mut yaml = String::with_capacity(text.len());
    let mut quoted = false;
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        if quoted && let Some((wide, after)) = surrogates(rest) {
            yaml.push(wide);
            rest = after;
            continue;
        }

        let mut take = c.len_utf8();
        match c {
            '"' => quoted = !quoted,
            '\\' if quoted => take += rest[1..].chars().next().map_or(0, char::len_utf8),
            _ => {}
        }
        if c == '\t' && !quoted {
            yaml.push(' ');
        } else {
            yaml.push_str(&rest[..take]);
        }
        rest = &rest[take..];
    }
    Cow::Owned(yaml)
}

/// Decodes an escaped surrogate pair at the start of `text`.
fn surrogates(text: &str) -> Option<(char, &str)> {
    let high = code_unit(text)?;
    let low = code_unit(text.get(6..)?)?;
    let wide = char::decode_utf16([high, low]).next()?.ok()?;
    // Two ordinary escapes are left to the parser.
    (u32::from(wide) > 0xffff).then(|| (wide, &text[12..]))
}

fn code_unit(text: &str) -> Option<u16> {
    let digits = text.strip_prefix("\\u")?.get(..4)?;
    u16::from_str_radix(digits, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn surrogate_pairs_are_decoded_only_inside_quotes() {
        assert_eq!(to_yaml(r#"{"a": "\ud83d\ude00!"}"#), "{\"a\": \"😀!\"}");
        assert_eq!(to_yaml(r#"{"a": "\\ud83d"}"#), r#"{"a": "\\ud83d"}"#);
        assert_eq!(
            to_yaml(r#"{"a": "\u0041\u0042"}"#),
            r#"{"a": "\u0041\u0042"}"#
        );
        assert_eq!(to_yaml(r#"{"a": "\ud83d"}"#), r#"{"a": "\ud83d"}"#);
        assert_eq!(to_yaml(r"a: \ud83d\ude00"), r"a: \ud83d\ude00");
    }

    #[test]
    fn tabs_outside_of_quotes_become_spaces() {
        assert_eq!(to_yaml("{\n\t\"a\":\t\"\t\"}"), "{\n \"a\": \"\t\"}");
    }

    #[test]
    fn malformed_json_does_not_panic() {
        for text in [
            "{\"\\",
            "{\"\\u",
            "{\t\"\\ud83d\\u",
            "{\"\\ä\t",
            "{\t\"\\ud83d\\uzzzz\"",
        ] {
            to_yaml(text);
        }
    }
}
