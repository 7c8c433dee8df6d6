//! Escapes the data in a webhook's body for its content type, and keeps the template's own text.
//!
//! MiniJinja's own escaping knows neither forms nor where in the document a value is, and treats the
//! result of an expression as a whole. Here, the template's strings and the results of filters that escape
//! are [protected](super::protect), and [`Escape::apply`] escapes the rest.

use minijinja::value::{Rest, ValueKind};
use minijinja::{AutoEscape, Environment, Error, State, Value, filters};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value as Json;

use super::protect::{
    self, MARK, SERIALIZED, as_text, is_protected, map_text, plain_text, printable, protect,
    protected, unprotect, unprotected,
};
use super::punctuation::{
    is_entity, is_form_syntax, lacks_tag_name, starts_open_tag, starts_with_hex_byte,
};

const FORM_SPECIAL: &str = "\t\n\r !\"#$%&'()*+,/:;<=>?@[\\]^`{|}";
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// The syntax of a body.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Escape {
    Json,
    /// JSON in which a string of the template is text, unless it has an escape sequence or two quotes.
    JsonText,
    Form,
    /// Also HTML.
    Xml,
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

    const fn is_json(self) -> bool {
        matches!(self, Self::Json | Self::JsonText)
    }

    /// The characters for which it matters whether they are the template's or the data's.
    const fn special(self) -> &'static str {
        match self {
            Self::Json | Self::JsonText => "\"\\{}[],:",
            Self::Form => FORM_SPECIAL,
            Self::Xml => "<>&\"'",
        }
    }

    /// Protects a string of the template, except for characters that would make the body malformed.
    pub(super) fn protect_literal(self, text: &str) -> String {
        if self == Self::JsonText && !is_json_syntax(text) {
            return text.to_owned();
        }

        let final_backslashes = text.len() - text.trim_end_matches('\\').len();
        let is_form_text = !is_form_syntax(text);
        let last_tag_end = text.rfind('>');

        let converted = text.char_indices().map(|(at, c)| {
            let rest = &text[at + c.len_utf8()..];
            match (self, c) {
                (Self::Form, '&' | '+' | ';') if is_form_text => as_text(c),
                (Self::Form, '&') if rest.starts_with(' ') || is_entity(rest) => as_text(c),
                (Self::Form, '%') if !starts_with_hex_byte(rest) => c,
                (Self::Xml, '&') if !is_entity(rest) && rest != "#" && rest != "#x" => c,
                (Self::Xml, '<')
                    if last_tag_end < Some(at) && !starts_open_tag(&text[..at], rest) =>
                {
                    c
                }
                // Data may follow these, and must not become a tag or an escape sequence.
                (Self::Xml, '<') if lacks_tag_name(rest) => c,
                (Self::Json, '\\') if rest.is_empty() && final_backslashes % 2 == 1 => c,
                _ if self.special().contains(c) => protected(c),
                _ => c,
            }
        });
        converted.collect()
    }

    /// Adds the filters that escape. The result of the body's own filter is not escaped again.
    fn install_encoders(self, environment: &mut Environment<'static>) {
        let mut add =
            |name: &'static str, filter: Value, read: &'static str, written: &'static str| {
                environment.add_filter(name, move |state: &State<'_, '_>, mut all: Rest<Value>| {
                    if matches!(name, "e" | "escape") {
                        if all[0].is_safe() {
                            return Ok(all[0].clone());
                        }
                        all[0] = printable(&all[0]);
                    }
                    all[0] = map_text(&all[0], &|it| unprotect(it, read));
                    let result = filter.call(state, &all)?;
                    Ok::<_, Error>(map_text(&result, &|it| protect(it, written)))
                });
            };

        let written = if self == Self::Xml { "&" } else { "" };
        for name in ["e", "escape"] {
            add(
                name,
                Value::from_function(filters::escape),
                "<>&\"'/",
                written,
            );
        }
        let written = if self.is_json() { "\\" } else { "" };
        add(
            "tojson",
            Value::from_function(filters::tojson),
            "\t\n\r\"\\{}[],:<>&'+",
            written,
        );
        let written = if self == Self::Form { "%&=" } else { "" };
        add(
            "urlencode",
            Value::from_function(urlencode),
            FORM_SPECIAL,
            written,
        );
    }

    /// Makes an environment render the input of [`Self::apply`].
    pub(super) fn install(self, environment: &mut Environment<'static>) {
        protect::install(environment);
        self.install_encoders(environment);

        let join = Value::from_function(filters::join);
        environment.add_filter(
            "join",
            move |state: &State<'_, '_>, mut all: Rest<Value>| {
                if all[0].kind() == ValueKind::Seq {
                    all[0] = all[0].try_iter()?.map(|it| printable(&it)).collect();
                }
                // Within `autoescape`, the filter passes its elements to the formatter.
                let joined = map_text(&join.call(state, &all)?, &|it| {
                    it.replace([MARK, SERIALIZED], "")
                });
                // A list of values from `tojson` is still JSON when it is joined.
                let is_json =
                    self.is_json() && all[0].try_iter()?.all(|it| it.is_safe() || it.is_number());
                Ok::<_, Error>(if is_json {
                    Value::from_safe_string(joined.to_string())
                } else {
                    joined
                })
            },
        );

        let special = self.special();
        let trusted = if self == Self::Form { "%&=+" } else { special };
        let safe = Value::from_function(move |text: String| {
            Value::from_safe_string(protect(&text, trusted))
        });
        environment.add_filter("safe", move |state: &State<'_, '_>, value: &Value| {
            safe.call(state, &[printable(value)])
        });

        // The text of a `set` or `filter` block is the template's own, apart from the values in it.
        environment.add_filter("$captured", move |text: &Value| {
            map_text(text, &|text| {
                let parts = text.split(MARK).zip([special, ""].into_iter().cycle());
                let parts = parts.map(|(part, of_part)| match part.strip_prefix(SERIALIZED) {
                    Some(json) => protect(json, special),
                    None => protect(part, of_part),
                });
                parts.collect()
            })
        });

        environment.set_formatter(move |out, state, value| {
            let value = match state.auto_escape() {
                AutoEscape::None => printable(value),
                _ => state.apply_filter("e", std::slice::from_ref(value))?,
            };
            let text = match value.kind() {
                _ if !self.is_json() => value.to_string(),
                ValueKind::String if value.is_safe() => format!("{SERIALIZED}{value}"),
                ValueKind::String => value.to_string(),
                ValueKind::Undefined => String::new(),
                _ => format!(
                    "{SERIALIZED}{}",
                    serde_json::to_string(&value).unwrap_or_default()
                ),
            };
            Ok(write!(out, "{MARK}{text}{MARK}")?)
        });
    }

    /// Escapes the unprotected characters in the values of a rendered template.
    pub(super) fn apply(self, rendered: &str) -> String {
        let mut body = Body::new(self);
        for (part, is_value) in rendered.split(MARK).zip([false, true].into_iter().cycle()) {
            if !is_value {
                body.push(part);
            } else if self.is_json() && !body.is_quoted {
                body.push_json(part);
            } else {
                body.push_value(part.trim_start_matches(SERIALIZED));
            }
        }
        body.text
    }
}

fn is_json_syntax(text: &str) -> bool {
    let unescaped = serde_json::from_str::<String>(&format!("\"{text}\""));
    unescaped.is_ok_and(|it| it != text) || text.matches('"').count() > 1
}

struct Body {
    escape: Escape,
    text: String,
    /// The text ends inside a JSON string or a CDATA section.
    is_quoted: bool,
    is_after_backslash: bool,
    /// The quote of the XML attribute in which the text ends.
    attribute_quote: Option<char>,
    /// Data outside the quotes of JSON was not one value, and has been added as a string.
    has_stray_data: bool,
}

impl Body {
    const fn new(escape: Escape) -> Self {
        Self {
            escape,
            text: String::new(),
            is_quoted: false,
            is_after_backslash: false,
            attribute_quote: None,
            has_stray_data: false,
        }
    }

    fn push(&mut self, text: &str) {
        for c in text.chars().map(unprotected) {
            let is_after_equals = matches!(c, '"' | '\'') && self.text.trim_end().ends_with('=');
            self.text.push(c);
            match (self.escape, c) {
                (Escape::Json | Escape::JsonText, '"') => {
                    self.is_quoted ^= !self.is_after_backslash
                }
                (Escape::Xml, '[') => self.is_quoted |= self.text.ends_with("<![CDATA["),
                (Escape::Xml, '>') => self.is_quoted &= !self.text.ends_with("]]>"),
                (Escape::Xml, _) if c == '<' || self.attribute_quote == Some(c) => {
                    self.attribute_quote = None
                }
                (Escape::Xml, '"' | '\'') if is_after_equals => {
                    self.attribute_quote = self.attribute_quote.or(Some(c))
                }
                _ => {}
            }
            self.is_after_backslash = c == '\\' && !self.is_after_backslash;
        }
    }

    /// Adds a value outside quotes.
    fn push_json(&mut self, value: &str) {
        if let Some(json) = value.strip_prefix(SERIALIZED) {
            return self.push(json);
        }
        let text = plain_text(value);
        // Examples are a label that holds a number, and `{{ ',' if not loop.last }}`.
        let is_json = matches!(
            serde_json::from_str(&text),
            Ok(Json::Number(_) | Json::Bool(_) | Json::Null)
        ) || matches!(text.trim(), "" | ",") && !self.text.trim_end().ends_with(':');
        if is_json {
            return self.push(&text);
        }

        let has_structure = match self.escape {
            Escape::JsonText => value.contains(protected('"')),
            _ => value.contains(is_json_structure),
        };
        if has_structure {
            let mut fragment = Self::new(self.escape);
            fragment.push_value(value);
            if !fragment.has_stray_data {
                return self.push(&fragment.text);
            }
        }
        self.push(&Json::from(text).to_string());
    }

    /// Adds the data between two pieces of the template's JSON, so that it is at most one value.
    fn push_unquoted(&mut self, data: &str) {
        let text = plain_text(data);
        if text.trim().is_empty() || serde_json::from_str::<serde::de::IgnoredAny>(&text).is_ok() {
            self.push(&text);
        } else {
            self.has_stray_data = true;
            self.push(&Json::from(text).to_string());
        }
    }

    fn push_value(&mut self, mut value: &str) {
        let outer_quote = self.attribute_quote;
        while let Some(first) = value.chars().next() {
            if self.escape.is_json() && !self.is_quoted && !is_json_structure(first) {
                let end = value.find(is_json_structure).unwrap_or(value.len());
                self.push_unquoted(&value[..end]);
                value = &value[end..];
                continue;
            }

            value = &value[first.len_utf8()..];
            let c = unprotected(first);
            let is_well_formed = match (self.escape, c) {
                (Escape::Xml, '<') => {
                    value.starts_with(|it: char| it.is_alphabetic() || "_/!?".contains(it))
                }
                _ => outer_quote != Some(c),
            };
            let mut buffer = [0; 4];
            let next = &*c.encode_utf8(&mut buffer);
            match self.escape {
                _ if is_protected(first) && is_well_formed => self.push(next),
                Escape::Json | Escape::JsonText if self.is_after_backslash => self.push(next),
                Escape::Json | Escape::JsonText => {
                    let quoted = Json::from(next).to_string();
                    self.push(&quoted[1..quoted.len() - 1]);
                }
                Escape::Form => self.text.extend(utf8_percent_encode(next, RESERVED)),
                Escape::Xml => self.push(self.xml(c).unwrap_or(next)),
            }
        }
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

/// Whether `c` is a bracket, separator or quote that the template has written.
fn is_json_structure(c: char) -> bool {
    is_protected(c) && c != protected('\\')
}

/// The filter `urlencode`: percent-encodes a value, or makes a query string of a mapping.
pub(super) fn urlencode(state: &State<'_, '_>, value: &Value) -> Result<String, Error> {
    let encode = |value: &Value| {
        // `lower` rejects a misspelled name, but accepts a missing label.
        if value.is_undefined() {
            state.apply_filter("lower", std::slice::from_ref(value))?;
        }
        let text = if value.is_none() {
            String::new()
        } else {
            value.to_string()
        };
        Ok::<_, Error>(utf8_percent_encode(&text, RESERVED).to_string())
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
