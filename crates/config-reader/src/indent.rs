//! Accepts lists, mappings and quoted strings whose further lines are indented too little.
//!
//! The YAML specification and our parser reject those, but the Go library of Prometheus and Gatus
//! ignores indentation inside brackets and quotes, so many files rely on that. The repair also
//! replaces a tab after a key with a space.

use saphyr_parser::Parser;

/// Indents such lines, unless the text is valid as it is. Line numbers stay the same.
#[must_use]
pub fn repair(text: String) -> String {
    let is_valid =
        || Parser::new_from_str(text.trim_start_matches('\u{feff}')).all(|it| it.is_ok());
    match indented(&text) {
        Some(repaired) if !is_valid() => repaired,
        _ => text,
    }
}

/// `None` if no line needs more indentation, or if a bracket is never closed.
fn indented(text: &str) -> Option<String> {
    let mut out = String::new();
    let mut copied = 0;
    let mut offset = 0;
    // The open value with the indentation that it needs, or the indentation of a block scalar's key.
    let (mut open, mut block): (Option<(Flow, usize)>, Option<usize>) = (None, None);

    for line in text.split_inclusive('\n') {
        let start = offset;
        offset += line.len();
        let line = line.trim_start_matches('\u{feff}');
        let indent = line.len() - line.trim_start_matches(' ').len();
        if line.trim().is_empty() || block.is_some_and(|key| indent > key) {
            continue;
        }
        block = None;

        if let Some((flow, needed)) = &mut open {
            if indent < *needed {
                out.push_str(&text[copied..start]);
                out.extend(std::iter::repeat_n(' ', *needed - indent));
                copied = start;
                // Real files grow little, but one deep key could indent each of many short lines.
                if out.len() > 8 * text.len() {
                    return None;
                }
            }
            if flow.scan(line).is_some() {
                open = None;
            }
            continue;
        }

        let spaced = line.replacen(":\t", ": ", 1);
        let (value, parent) = value_of(&spaced, indent);
        if let Some(colon) = line.find(":\t").filter(|at| *at < line.len() - value.len()) {
            let tab = offset - line.len() + colon + 1;
            out.push_str(&text[copied..tab]);
            out.push(' ');
            copied = tab + 1;
        }

        let mut flow = Flow::default();
        match value.bytes().next() {
            Some(b'|' | b'>') => block = Some(parent.unwrap_or(indent.saturating_sub(1))),
            Some(b'[' | b'{' | b'"' | b'\'') if flow.scan(value).is_none() => {
                open = Some((flow, parent.map_or(indent, |column| column + 1)));
            }
            _ => {}
        }
    }

    (open.is_none() && copied > 0).then(|| out + &text[copied..])
}

/// The value of a line outside brackets, and the column of its key or dash, if it has one.
fn value_of(line: &str, indent: usize) -> (&str, Option<usize>) {
    let mut rest = &line[indent..];
    let mut parent = None;
    loop {
        let column = line.len() - rest.len();
        let end = match rest.as_bytes() {
            [b'&' | b'!', ..] => {
                rest = rest
                    .split_once(' ')
                    .map_or("", |(_, rest)| rest.trim_start());
                continue;
            }
            [b'-', b' ', ..] => Some(1),
            [b'"' | b'\'', ..] => {
                let end = Flow::default().scan(rest);
                end.filter(|end| rest[*end..].starts_with(':'))
                    .map(|end| end + 1)
            }
            [b'[' | b'{' | b'#' | b'|' | b'>', ..] => None,
            _ if parent.is_some_and(|key| !line[key..].starts_with("- ")) => None,
            _ => rest.find(": ").map(|at| at + 1),
        };

        let Some(end) = end else {
            return (rest, parent);
        };
        (rest, parent) = (rest[end..].trim_start(), Some(column));
    }
}

/// The state inside brackets or quotes.
#[derive(Default)]
struct Flow {
    depth: usize,
    quote: Option<u8>,
    /// Inside an unquoted string, where quotes are ordinary characters.
    is_plain: bool,
}

impl Flow {
    /// Reads a line. Returns the offset after the end of the value, if that is in the line.
    fn scan(&mut self, line: &str) -> Option<usize> {
        let bytes = line.as_bytes();
        let mut at = 0;
        while let Some(&byte) = bytes.get(at) {
            let follows_space = at == 0 || bytes[at - 1].is_ascii_whitespace();
            at += 1;
            let next = bytes.get(at).copied().unwrap_or(b' ');

            match (self.quote, byte) {
                (Some(b'"'), b'\\') => at += 1,
                (Some(b'\''), b'\'') if next == b'\'' => at += 1,
                (Some(quote), _) => self.quote = (byte != quote).then_some(quote),
                (None, b'#') if follows_space => return None,
                (None, b'"' | b'\'') if !self.is_plain => self.quote = Some(byte),
                (None, b'[' | b'{') => (self.depth, self.is_plain) = (self.depth + 1, false),
                (None, b']' | b'}') => self.depth = self.depth.saturating_sub(1),
                (None, b',') => self.is_plain = false,
                (None, b':') => self.is_plain &= !next.is_ascii_whitespace(),
                (None, _) => self.is_plain |= !byte.is_ascii_whitespace(),
            }
            if self.depth == 0 && self.quote.is_none() {
                return Some(at);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::error::Errors;
    use crate::yaml::Reader;

    fn parse(text: &str) -> Result<Value, String> {
        let text = repair(text.to_owned());
        let mut reader = Reader::open(&text).map_err(|it| it.message)?.unwrap();
        reader.allow_all();
        let node = reader.node(&mut Errors::default());
        node.map(|it| it.into_value()).map_err(|it| it.message)
    }

    #[test]
    fn indentation_inside_brackets_and_quotes_does_not_matter() {
        let list = json!(["a]", "it's"]);
        for (text, expected) in [
            (
                "k:\n  - t: [\n    'a]',\n    it's\n    ]\n    u: x\n",
                json!({ "k": [{ "t": list, "u": "x" }] }),
            ),
            (
                "k:\n  t: [ # ]\n\"a]\",\r\n'it''s'\n]\nu: x\n",
                json!({ "k": { "t": list }, "u": "x" }),
            ),
            (
                "\u{feff}\"k\": &a {\nt: ['a]',\nit's]}\n",
                json!({ "k": { "t": list } }),
            ),
            (
                "k:\ta\nl:\t\t'b:\tc'\ns: |\n  d:\te\n",
                json!({ "k": "a", "l": "b:\tc", "s": "d:\te\n" }),
            ),
            ("k:\n  t: \"a\nb\"\n", json!({ "k": { "t": "a b" } })),
            (
                "s: |\n  x: [\n  y\nk: [\na\n]\n",
                json!({ "s": "x: [\ny\n", "k": ["a"] }),
            ),
        ] {
            assert_eq!(parse(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn valid_text_and_unclosed_brackets_are_left_alone() {
        for text in ["a: b\n  [c\nd: e]\n", "a: [b\nc: d\n"] {
            assert_eq!(repair(text.to_owned()), text);
        }
    }
}
