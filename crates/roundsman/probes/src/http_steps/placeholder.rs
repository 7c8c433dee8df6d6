//! `((name))` placeholders, and the encoding of captured values for their place in a request.
//!
//! Before a step is prepared, each placeholder becomes its name between two random markers. The
//! markers survive URL parsing, and no variable or file can contain them. Values are inserted into
//! the finished request in one pass, so a value is never interpreted.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use config_reader::{Message, Object, message, quote, term};
use model::{InconclusiveReason, Reason, SecretSource};
use net::ProbeError;
use net::text::encode_segment;
use regex::{Captures, Regex};
use serde_json::Value;

use crate::http::Http;
use crate::http::auth::Auth;
use crate::http::request::Request;

/// The most bytes that captured values may add to one request.
const INSERTED_MAX: usize = 1 << 20;

/// Group 1 is the `!` of an escaped placeholder. Group 2 also matches some invalid names, so that
/// they are reported.
static PLACEHOLDER: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"\(\((!?) *([A-Za-z][A-Za-z0-9_.-]*) *\)\)").expect("the regex is valid")
});

pub(super) type Values = BTreeMap<Box<str>, Arc<str>>;

pub(super) fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// Validates the placeholders in a setting that supports them, or in one that does not.
pub(super) fn check_names(
    text: &str,
    is_supported: bool,
    captured: &[String],
) -> Result<(), Message> {
    let is_captured = |name: &str| captured.iter().any(|known| known == name);
    for found in PLACEHOLDER.captures_iter(text) {
        let name = &found[2];
        if !found[1].is_empty() || is_supported == is_captured(name) {
            continue;
        }
        return Err(if is_supported {
            message!(
                "no earlier step captures {}; add it to {}, or write ((!name)) for the literal \
                 text ((name))",
                quote(name),
                term::key("capture")
            )
        } else {
            message!(
                "(({name})) is supported only in {}, {}, {} and {}",
                term::key("url"),
                term::key("headers"),
                term::key("body"),
                term::key("auth.bearer.token")
            )
        });
    }

    // Other tools use this syntax, which would be sent unchanged.
    let is_foreign = |name: &&String| text.contains(&format!("{{{{{name}}}}}"));
    match captured.iter().find(is_foreign) {
        Some(name) if is_supported => Err(message!("write (({name})) to insert a captured value")),
        _ => Ok(()),
    }
}

/// Fails if a captured value could choose the server, or would not be sent.
pub(super) fn check_host(
    http: &Http,
    expand: impl Fn(&str) -> Option<String>,
) -> Result<(), Message> {
    let http = marked(http, "\0");
    let url = expand(&http.url).unwrap_or_default();
    let rest = url.split_once("://").map_or(&*url, |(_, rest)| rest);
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let fragment = rest.split_once('#').unwrap_or_default().1;
    if authority.contains('\0') || fragment.contains('\0') {
        return Err(message!(
            "a captured value is allowed only in the path and the query of {}",
            term::key("url")
        ));
    }
    let mut headers = http.headers.iter();
    if headers.any(|(name, value)| name.eq_ignore_ascii_case("host") && value.contains('\0')) {
        Err("a captured value is not allowed in the 'Host' header".into())
    } else {
        Ok(())
    }
}

/// `http` with `marker`, the name and `marker` in place of each placeholder.
pub(super) fn marked(http: &Http, marker: &str) -> Http {
    rewritten(http, |found| match &found[1] {
        "" => format!("{marker}{}{marker}", &found[2]),
        _ => found[0].replacen('!', "", 1),
    })
}

/// The JSON form of `http`, in which placeholders are displayed wherever variables are.
pub(super) fn shown(http: &Http, to_json: impl Fn(&Http) -> Object) -> Object {
    static VARIABLE: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"\$\{0captured_([A-Za-z0-9_]+)\}").expect("the regex is valid")
    });
    // The name of a real variable cannot start with a digit.
    let disguised = rewritten(http, |found| match &found[1] {
        "" => format!("${{0captured_{}}}", &found[2]),
        _ => found[0].to_owned(),
    });
    let json = Value::from(to_json(&disguised)).to_string();
    serde_json::from_str(&VARIABLE.replace_all(&json, "(($1))")).unwrap_or_default()
}

fn rewritten(http: &Http, replace: impl Fn(&Captures<'_>) -> String) -> Http {
    let mut http = http.clone();
    let token = match &mut http.auth {
        Some(Auth::Bearer(SecretSource::Text(token))) => Some(token),
        _ => None,
    };
    let headers = http.headers.iter_mut().map(|(_, value)| value);
    let others = [Some(&mut http.url), http.body.as_mut(), token];
    for text in headers.chain(others.into_iter().flatten()) {
        *text = PLACEHOLDER.replace_all(text, &replace).into();
    }
    http
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Percent,
    Json,
    Xml,
    /// Unchanged, but without control characters.
    Line,
    Verbatim,
}

impl Encoding {
    fn of_body(request: &Request) -> Self {
        let kind = String::from_utf8_lossy(request.header("Content-Type")).to_ascii_lowercase();
        let kind = kind.split(';').next().unwrap_or_default().trim();
        match (kind, request.body.trim_ascii_start().first()) {
            ("application/x-www-form-urlencoded", _) => Self::Percent,
            _ if kind.contains("json") || kind == "application/graphql" => Self::Json,
            _ if kind.ends_with("xml") || kind == "text/html" => Self::Xml,
            _ if kind.starts_with("multipart/") => Self::Line,
            ("", Some(b'{' | b'[')) => Self::Json,
            ("", Some(b'<')) => Self::Xml,
            ("", _) if request.body.contains(&b'=') => Self::Percent,
            _ => Self::Verbatim,
        }
    }

    /// `None` if `value` cannot be represented. `is_quoted` is true within a JSON string.
    fn apply(self, value: &str, is_quoted: bool) -> Option<String> {
        Some(match self {
            Self::Percent => encode_segment(value),
            Self::Json => {
                let string = Value::from(value).to_string();
                match serde_json::from_str(value) {
                    _ if is_quoted => string[1..string.len() - 1].to_owned(),
                    Ok(Value::Number(_) | Value::Bool(_)) => value.to_owned(),
                    _ => string,
                }
            }
            Self::Xml => value
                .replace('&', "&amp;")
                .replace('<', "&lt;")
                .replace('>', "&gt;")
                .replace('"', "&quot;")
                .replace('\'', "&#39;"),
            Self::Line if value.contains(char::is_control) => return None,
            Self::Line | Self::Verbatim => value.to_owned(),
        })
    }
}

/// Inserts captured values into one request.
pub(super) struct Filler<'a> {
    pub(super) marker: &'a str,
    pub(super) values: &'a Values,
    /// Receives the encoded forms of the values, which a server may quote.
    pub(super) secrets: &'a mut Vec<Arc<str>>,
    pub(super) inserted: usize,
}

impl Filler<'_> {
    pub(super) fn request(mut self, template: &Request) -> Result<Request, ProbeError> {
        let mut request = template.clone();
        request.path = self.fill(&template.path, Encoding::Percent)?;
        let path = request.path.split('?').next().unwrap_or_default();
        // Servers resolve these segments even if they are percent-encoded.
        if path.split('/').any(|segment| matches!(segment, "." | "..")) {
            let detail = "a captured value would add '.' or '..' to the path";
            return Err(ProbeError::new(Reason::Unexpected, detail));
        }
        for (_, value) in &mut request.headers {
            *value = self
                .fill(&String::from_utf8_lossy(value), Encoding::Line)?
                .into();
        }
        let body = String::from_utf8_lossy(&template.body);
        if body.contains(self.marker) {
            request.body = self.fill(&body, Encoding::of_body(template))?.into();
            request.replace("Content-Length", request.body.len().to_string());
        }
        Ok(request)
    }

    fn fill(&mut self, template: &str, encoding: Encoding) -> Result<String, ProbeError> {
        let mut text = String::new();
        let mut is_quoted = false;
        let mut is_escaped = false;
        let mut pieces = template.split(self.marker);
        while let Some(literal) = pieces.next() {
            text.push_str(literal);
            for byte in literal.bytes() {
                is_quoted ^= byte == b'"' && !is_escaped;
                is_escaped = byte == b'\\' && !is_escaped;
            }
            if let Some(name) = pieces.next() {
                text.push_str(&self.encoded(name, encoding, is_quoted)?);
            }
        }
        Ok(text)
    }

    fn encoded(
        &mut self,
        name: &str,
        encoding: Encoding,
        is_quoted: bool,
    ) -> Result<Arc<str>, ProbeError> {
        let value = self.values.get(name).ok_or_else(|| {
            ProbeError::local(
                InconclusiveReason::Unable,
                format!("no earlier step captures '{name}'"),
            )
        })?;

        let encoded: Arc<str> = encoding
            .apply(value, is_quoted)
            .ok_or_else(|| {
                let detail = format!("the captured value '{name}' contains control characters");
                ProbeError::new(Reason::Unexpected, detail)
            })?
            .into();

        self.inserted += encoded.len();
        if self.inserted > INSERTED_MAX {
            let detail = "the captured values add more than 1 MiB to the request";
            return Err(ProbeError::new(Reason::TooLarge, detail));
        }

        if encoded != *value && !self.secrets.contains(&encoded) {
            self.secrets.push(Arc::clone(&encoded));
        }
        Ok(encoded)
    }
}
