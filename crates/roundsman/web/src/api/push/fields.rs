//! Finds the fields of a heartbeat in a JSON object, a form or a multipart form.
//!
//! A parser would need the whole body and would reject what shell scripts send: truncated
//! documents, and logs pasted in without escaping. This scanner streams, and keeps what it has
//! found. The first byte selects the format, because `curl -d` labels everything as a form.

use percent_encoding::percent_decode;

use super::excerpt::Excerpt;

pub(super) const NAMES: [&str; 4] = ["status", "exit", "msg", "ping"];
const SUCCESS: [&str; 6] = ["up", "ok", "success", "succeeded", "true", "0"];
const FAILURE: [&str; 7] = ["down", "fail", "failed", "failure", "error", "false", "1"];
/// Longer keys are truncated.
const KEY_MAX: usize = 256;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Format {
    #[default]
    Unknown,
    Json,
    Form,
    Multipart,
    /// No fields follow.
    Text,
}

#[derive(Debug, Default)]
pub(super) struct Fields {
    format: Format,
    /// The raw value of each of [`NAMES`], followed by that of all other fields.
    values: [Excerpt; NAMES.len() + 1],
    /// Unescaped text was found between or after the fields, so they do not hold all the output.
    pub(super) has_stray_text: bool,
    /// Whether `status` and `exit` have reported a failure.
    has_failed: [bool; 2],
    key: Vec<u8>,
    /// The index of the value being read.
    current: Option<usize>,
    /// JSON: the nesting depth, and the position within a string.
    depth: usize,
    in_string: bool,
    is_escaped: bool,
    /// Multipart: the delimiter line, the field that the headers name, and the current line.
    boundary: Vec<u8>,
    part: Vec<u8>,
    line: Excerpt,
}

impl Fields {
    pub(super) fn scan(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            if self.format == Format::Unknown {
                self.format = match byte {
                    b'{' => Format::Json,
                    b'-' => Format::Multipart,
                    b' ' | b'\t' | b'\r' | b'\n' => continue,
                    _ => Format::Form,
                };
            }
            match self.format {
                Format::Json => self.json(byte),
                Format::Form => self.form(byte),
                Format::Multipart => self.multipart(byte),
                Format::Unknown | Format::Text => return,
            }
        }
    }

    /// The decoded value of one of [`NAMES`], or of the other fields for any other name.
    pub(super) fn get(&self, name: &str) -> Option<String> {
        let raw = self.values[index(name.as_bytes())].bytes();
        let text = String::from_utf8_lossy(raw);
        let text = match self.format {
            Format::Json if text == "null" => return None,
            Format::Json => unescape(&text),
            Format::Form => {
                let text = text.replace('+', " ");
                percent_decode(text.as_bytes()).decode_utf8_lossy().into()
            }
            Format::Multipart => text.into(),
            Format::Unknown | Format::Text => return None,
        };
        Some(text.trim().to_owned()).filter(|text| !text.is_empty())
    }

    /// Whether the body consists of fields rather than plain output.
    pub(super) fn is_structured(&self) -> bool {
        let has_parts = self.format == Format::Multipart && !self.part.is_empty();
        let is_word = |value: String| !value.contains(char::is_whitespace);
        has_parts
            || self.get("msg").is_some()
            || NAMES.iter().any(|name| self.get(name).is_some_and(is_word))
    }

    fn append(&mut self, byte: u8) {
        match self.current {
            Some(at) => self.values[at].extend(&[byte]),
            None if self.key.len() < KEY_MAX => self.key.push(byte),
            None => {}
        }
    }

    fn begin_value(&mut self) {
        let mut at = index(&self.key);
        // A URL or an object in an unescaped log must not replace the job's own result.
        if self.has_failed.get(at) == Some(&true) {
            at = NAMES.len();
        }
        self.key.clear();
        if at == NAMES.len() {
            self.values[at].extend(b"\n");
        } else {
            self.values[at] = Excerpt::default();
        }
        self.current = Some(at);
    }

    fn end_value(&mut self) {
        if let Some(at) = self.current.filter(|at| *at < self.has_failed.len()) {
            let result = self
                .get(NAMES[at])
                .and_then(|word| result_of(NAMES[at], &word));
            self.has_failed[at] = result == Some(false);
        }
        self.key.clear();
        self.current = None;
    }

    fn json(&mut self, byte: u8) {
        if self.in_string {
            self.in_string = self.is_escaped || byte != b'"';
            self.is_escaped = !self.is_escaped && byte == b'\\';
            if self.in_string {
                self.append(byte);
            }
            return;
        }
        let is_closed = self.depth == 0 && self.current.is_some();
        match byte {
            _ if byte.is_ascii_whitespace() => {}
            // A second object means that this is a log with one object per line.
            b'{' if is_closed && !self.has_stray_text => self.format = Format::Text,
            // The log's own quotes may have ended the object early; keep what was found.
            _ if is_closed => self.has_stray_text = true,
            b'"' => self.in_string = true,
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => self.depth = self.depth.saturating_sub(1),
            b':' if self.depth == 1 && self.current.is_none() => self.begin_value(),
            b',' if self.depth == 1 => self.end_value(),
            _ => self.append(byte),
        }
    }

    fn form(&mut self, byte: u8) {
        let is_first_key = |fields: &Self| {
            fields.current.is_none() && fields.values.iter().all(|v| v.bytes().is_empty())
        };
        self.has_stray_text |= match self.current {
            Some(at) => at == NAMES.len() && byte == b' ',
            None => byte.is_ascii_whitespace(),
        };
        match byte {
            b'&' => self.end_value(),
            b'=' if self.current.is_none() => self.begin_value(),
            b' ' | b'\n' if is_first_key(self) => self.format = Format::Text,
            _ => self.append(byte),
        }
    }

    fn multipart(&mut self, byte: u8) {
        self.line.extend(&[byte]);
        if byte != b'\n' {
            return;
        }
        let whole = std::mem::take(&mut self.line);
        let line = whole.bytes().trim_ascii_end();
        if self.boundary.is_empty() {
            self.boundary = line.to_vec();
        } else if line.starts_with(&self.boundary) {
            self.end_value();
        } else if let Some(at) = self.current {
            self.values[at].extend(whole.bytes());
        } else if line.is_empty() {
            self.key.clone_from(&self.part);
            self.begin_value();
        } else if let Some((_, rest)) = String::from_utf8_lossy(line).split_once("; name=") {
            let name = rest.split(';').next().unwrap_or_default();
            self.part = name.trim_matches('"').into();
        }
    }
}

/// Whether the value of `status` or `exit` means success; `None` if it is not understood.
pub(super) fn result_of(name: &str, word: &str) -> Option<bool> {
    if name == "exit" {
        return word
            .trim_end_matches(".0")
            .parse::<i64>()
            .ok()
            .map(|code| code == 0);
    }
    let is_in = |words: &[&str]| words.iter().any(|known| known.eq_ignore_ascii_case(word));
    (is_in(&SUCCESS) || is_in(&FAILURE)).then(|| is_in(&SUCCESS))
}

fn index(name: &[u8]) -> usize {
    let known = NAMES.iter().position(|known| known.as_bytes() == name);
    known.unwrap_or(NAMES.len())
}

/// Decodes the content of a JSON string. If it is malformed, only line breaks are decoded.
fn unescape(text: &str) -> String {
    let quoted = format!("\"{}\"", text.replace('\n', "\\n"));
    serde_json::from_str(&quoted).unwrap_or_else(|_| text.replace("\\n", "\n"))
}
