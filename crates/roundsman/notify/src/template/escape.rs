//! Escapes what a template inserts into a webhook's body, unless it has the content type's filter or `safe`.
//!
//! MiniJinja's own escaping knows neither forms nor where in the document a value is. Here, each value is
//! rendered as an [`Inserted`] between two [`MARK`]s, and [`Escape::apply`] writes it for its position.

use minijinja::value::{Rest, ValueKind, ValueOrKwargs};
use minijinja::{Environment, Error, HtmlEscape, State, Value, filters};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::sandbox::MARK;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// The syntax of a body.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Escape {
    Json,
    Form,
    /// Also HTML.
    Xml,
}

/// The result of an expression. It is rendered as JSON, which cannot contain a [`MARK`].
#[derive(Serialize, Deserialize)]
enum Inserted {
    Text(String),
    /// Text that is escaped already.
    Safe(String),
    /// A value other than a string, as JSON.
    Serialized(String),
    /// A missing label, or an `if` without `else`.
    Nothing,
}

impl Inserted {
    fn text(&self) -> &str {
        match self {
            Self::Text(text) | Self::Safe(text) | Self::Serialized(text) => text,
            Self::Nothing => "",
        }
    }
}

/// The values of a rendered template, and the template's own text between them as `Err`.
fn parts(rendered: &str) -> impl Iterator<Item = Result<Inserted, &str>> {
    let parts = rendered.split(MARK).zip([false, true].into_iter().cycle());
    let parts = parts.filter(|(part, _)| !part.is_empty());
    parts.map(|(part, is_value)| {
        let value = is_value.then(|| serde_json::from_str(part).ok());
        value.flatten().ok_or(part)
    })
}

impl Escape {
    pub(crate) fn of(content_type: &str) -> Option<Self> {
        let essence = content_type.split(';').next()?.trim().to_ascii_lowercase();
        match essence.rsplit(['/', '+']).next()? {
            "json" => Some(Self::Json),
            "x-www-form-urlencoded" => Some(Self::Form),
            "xml" | "html" => Some(Self::Xml),
            _ => None,
        }
    }

    /// Whether the result of the filter `name` is inserted as it is.
    pub(super) fn trusts(self, name: &str) -> bool {
        matches!(
            (self, name),
            (_, "safe")
                | (Self::Json, "tojson")
                | (Self::Form, "urlencode")
                | (Self::Xml, "e" | "escape")
        )
    }

    /// Makes an environment with auto-escaping render the input of [`Self::apply`].
    pub(super) fn install(self, environment: &mut Environment<'static>) {
        let encoders = [
            ("e", Value::from_function(html)),
            ("escape", Value::from_function(html)),
            ("tojson", Value::from_function(filters::tojson)),
            ("urlencode", Value::from_function(urlencode)),
        ];
        for (name, filter) in encoders {
            environment.add_filter(
                name,
                move |state: &mut State<'_, '_>, all: Rest<ValueOrKwargs>| {
                    let text = filter.call(state, &all.into_values())?.to_string();
                    Ok::<_, Error>(if self.trusts(name) {
                        Value::from_safe_string(text)
                    } else {
                        text.into()
                    })
                },
            );
        }

        environment.add_filter("$inserted", move |state: &mut State<'_, '_>, it: &Value| {
            self.mark(state, it)
        });
        environment.add_filter("$captured", move |block: &str| self.captured(block));

        // MiniJinja also calls this for text that it combines with a safe value, as in `join` and `~`.
        environment.set_formatter(move |out, _, value| {
            let text = value.to_string();
            if value.is_safe() {
                return Ok(out.write_str(&text)?);
            }
            let mut body = Body::new(self);
            body.push_escaped(&text);
            Ok(out.write_str(&body.text)?)
        });
    }

    fn mark(self, state: &mut State<'_, '_>, value: &Value) -> Result<Value, Error> {
        let inserted = match value.as_str() {
            // The result of a recursive loop has its marks already.
            Some(text) if value.is_safe() && text.contains(MARK) => return Ok(value.clone()),
            Some(text) if value.is_safe() => Inserted::Safe(text.to_owned()),
            None if value.is_undefined() => text_of(state, value).map(|_| Inserted::Nothing)?,
            None if self == Self::Json => {
                Inserted::Serialized(serde_json::to_string(value).unwrap_or_default())
            }
            _ => Inserted::Text(value.to_string()),
        };
        let json = serde_json::to_string(&inserted).expect("it holds only text");
        Ok(Value::from_safe_string(format!("{MARK}{json}{MARK}")))
    }

    /// The value of a `set` or `filter` block. Like the result of `~`, it is safe if a part of it is.
    fn captured(self, block: &str) -> Value {
        if parts(block).any(|it| matches!(it, Ok(Inserted::Safe(_)))) {
            return Value::from_safe_string(self.apply(block));
        }
        let mut text = String::new();
        for part in parts(block) {
            text += part.as_ref().map_or_else(|own| *own, Inserted::text);
        }
        text.into()
    }

    /// Turns a rendered template into the body.
    pub(super) fn apply(self, rendered: &str) -> String {
        let mut body = Body::new(self);
        let mut parts = parts(rendered).peekable();
        while let Some(part) = parts.next() {
            let is_json_value = self == Self::Json && !body.is_quoted;
            match part {
                Err(own) => body.push(own),
                Ok(Inserted::Safe(text)) => body.push_safe(&text),
                Ok(Inserted::Text(text)) if is_json_value => {
                    body.push(&Json::from(text).to_string());
                }
                Ok(Inserted::Serialized(json)) if is_json_value => body.push(&json),
                Ok(Inserted::Nothing) if is_json_value => {
                    if matches!(parts.peek(), Some(Err(next)) if body.lacks_value_before(next)) {
                        body.push("null");
                    }
                }
                Ok(value) => body.push_escaped(value.text()),
            }
        }
        body.text
    }
}

/// A body that is being written, and the position at its end.
pub(super) struct Body {
    escape: Escape,
    text: String,
    /// The text ends inside a JSON string or a CDATA section.
    pub(super) is_quoted: bool,
    is_after_backslash: bool,
    last_visible: Option<char>,
}

impl Body {
    pub(super) const fn new(escape: Escape) -> Self {
        Self {
            escape,
            text: String::new(),
            is_quoted: false,
            is_after_backslash: false,
            last_visible: None,
        }
    }

    pub(super) fn push(&mut self, text: &str) {
        for c in text.chars() {
            self.text.push(c);
            match (self.escape, c) {
                (Escape::Json, '"') => self.is_quoted ^= !self.is_after_backslash,
                (Escape::Xml, '[') => self.is_quoted |= self.text.ends_with("<![CDATA["),
                (Escape::Xml, '>') => self.is_quoted &= !self.text.ends_with("]]>"),
                _ => {}
            }
            self.is_after_backslash = c == '\\' && !self.is_after_backslash;
            if !c.is_whitespace() {
                self.last_visible = Some(c);
            }
        }
    }

    fn push_safe(&mut self, text: &str) {
        // A whole JSON value, such as the result of `tojson`, is text inside the quotes of a string.
        let is_value = || serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok();
        if self.escape == Escape::Json && self.is_quoted && text.contains('"') && is_value() {
            self.push_escaped(text);
        } else {
            self.push(text);
        }
    }

    fn push_escaped(&mut self, text: &str) {
        match self.escape {
            Escape::Json => {
                let quoted = Json::from(text).to_string();
                self.push(&quoted[1..quoted.len() - 1]);
            }
            Escape::Form => self.text.extend(utf8_percent_encode(text, RESERVED)),
            Escape::Xml => {
                for c in text.chars() {
                    self.push(self.xml(c).unwrap_or(c.encode_utf8(&mut [0; 4])));
                }
            }
        }
    }

    /// Whether JSON needs a value between the text so far and `next`.
    fn lacks_value_before(&self, next: &str) -> bool {
        matches!(self.last_visible, Some(':' | ',' | '['))
            && next.trim_start().starts_with([',', ']', '}'])
    }

    fn xml(&self, c: char) -> Option<&'static str> {
        Some(match c {
            '\t' | '\n' | '\r' => return None,
            // XML 1.0 forbids these even as references.
            ..' ' | '\u{FFFE}' | '\u{FFFF}' => "\u{FFFD}",
            '>' if self.is_quoted && self.text.ends_with("]]") => "]]><![CDATA[>",
            _ if self.is_quoted => return None,
            '&' => "&amp;",
            '<' => "&lt;",
            '>' => "&gt;",
            '"' => "&quot;",
            '\'' => "&#39;",
            _ => return None,
        })
    }
}

/// The text of a value. A misspelled name is an error, but a missing label is empty.
fn text_of(state: &mut State<'_, '_>, value: &Value) -> Result<String, Error> {
    // MiniJinja's own filters tell the two apart.
    if value.is_undefined() {
        state.apply_filter("lower", std::slice::from_ref(value))?;
    }
    Ok(value.to_string())
}

/// The filter `escape`. MiniJinja's would escape for the content type, even if that is not HTML.
fn html(state: &mut State<'_, '_>, value: &Value) -> Result<String, Error> {
    let text = text_of(state, value)?;
    if value.is_safe() {
        return Ok(text);
    }
    let is_forbidden = |c| Body::new(Escape::Xml).xml(c) == Some("\u{FFFD}");
    Ok(HtmlEscape(&text.replace(is_forbidden, "\u{FFFD}")).to_string())
}

/// The filter `urlencode`: percent-encodes a value, or makes a query string of a mapping.
pub(super) fn urlencode(state: &mut State<'_, '_>, value: &Value) -> Result<String, Error> {
    let mut encode = |value: &Value| {
        if value.is_none() {
            return Ok(String::new());
        }
        text_of(state, value).map(|text| utf8_percent_encode(&text, RESERVED).to_string())
    };

    if value.kind() != ValueKind::Map {
        return encode(value);
    }

    let pair = |key: Value| {
        Ok(format!(
            "{}={}",
            encode(&key)?,
            encode(&value.get_item(&key)?)?
        ))
    };
    let pairs: Result<Vec<_>, Error> = value.try_iter()?.map(pair).collect();
    Ok(pairs?.join("&"))
}

/// Encodes a mapping as a form. A list repeats its key, and an inner mapping is written as JSON.
pub(super) fn form(fields: &Json) -> String {
    let mut form = url::form_urlencoded::Serializer::new(String::new());
    for (key, value) in fields.as_object().into_iter().flatten() {
        for one in value
            .as_array()
            .map_or(std::slice::from_ref(value), Vec::as_slice)
        {
            match one {
                Json::String(text) => form.append_pair(key, text),
                Json::Null => form.append_pair(key, ""),
                other => form.append_pair(key, &other.to_string()),
            };
        }
    }
    form.finish()
}
