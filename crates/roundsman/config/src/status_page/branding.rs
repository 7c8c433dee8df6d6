//! The keys that give a page the look and the language of its owner.

use std::sync::Arc;

use config_reader::secret::{SecretError, read_bounded};
use config_reader::stand_in::PREFIX;
use config_reader::values::zone;
use config_reader::{Decoder, Fields, Message, Node, escape, message, quote, term};
use serde_json::Value;
use url::Url;

use super::strings::Text;
use super::{Logo, StatusPage, logo};

pub(super) const LANGUAGE: &str = "en";
const MARKDOWN_MAX: usize = 4 << 10;
const STYLESHEET_MAX: usize = 64 << 10;
const URL_MAX: usize = 2_000;
const LANGUAGE_MAX: usize = 35;

pub(super) fn read(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    page: &mut StatusPage,
    is_in_file: bool,
) {
    let images = [
        ("logo", "logo_file", &mut page.logo),
        ("icon", "icon_file", &mut page.icon),
    ];
    for (key, file_key, image) in images {
        let file = file(decoder, fields, (key, file_key), is_in_file);
        let inline = |url: &str| logo::from_url(key, url);
        *image = fields.read(decoder, key, |r, k, n| r.parsed(k, n, inline));
        if let Some(node) = file {
            let parse = |path: &str, bytes: Vec<u8>| logo::from_file(key, path, &bytes);
            *image = from_file(decoder, (key, file_key), &node, logo::FILE_MAX, parse);
        }
    }

    let keys = ("stylesheet", "stylesheet_file");
    let file = file(decoder, fields, keys, is_in_file);
    page.stylesheet = fields.read(decoder, keys.0, |r, k, n| text(r, k, n, STYLESHEET_MAX));
    if let Some(node) = file {
        page.stylesheet = from_file(decoder, keys, &node, STYLESHEET_MAX, stylesheet);
    }

    page.description = fields.read(decoder, "description", |r, k, n| {
        text(r, k, n, MARKDOWN_MAX)
    });
    page.footer = fields.read(decoder, "footer", |r, k, n| text(r, k, n, MARKDOWN_MAX));
    page.support_url = fields.read(decoder, "support_url", |r, k, n| {
        value(r, k, n, |text| link(k, text))
    });
    page.subscribe_url = fields.read(decoder, "subscribe_url", |r, k, n| {
        value(r, k, n, |text| link(k, text))
    });
    page.hides_title = fields
        .read(decoder, "hide_title", Decoder::boolean)
        .unwrap_or(false);
    page.accent = fields.read(decoder, "accent", |r, k, n| value(r, k, n, accent));
    if let Some(tag) = fields.read(decoder, "language", |r, k, n| value(r, k, n, language)) {
        page.language = tag;
    }
    if let Some(timezone) = fields.read(decoder, "timezone", zone) {
        page.timezone = timezone;
    }

    let strings = fields.take("strings");
    let strings = strings.and_then(|node| decoder.pairs(term::key("strings"), node));
    for (key, node) in strings.unwrap_or_default() {
        decoder.parsed(&key.text, &node, |text| page.strings.set(&key.text, text));
    }
}

/// The value of the key that names a file, if the page may have it. Call it before reading the inline key.
fn file<'a>(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'a>,
    (key, file_key): (&str, &'static str),
    is_in_file: bool,
) -> Option<Node<'a>> {
    let node = fields.take(file_key)?;
    let message = match (is_in_file, fields.has(key)) {
        (true, false) => return Some(node),
        (true, true) => message!(
            "{} conflicts with {}; remove one",
            term::key(file_key),
            term::key(key)
        ),
        (false, _) => {
            message!(
                "the API cannot read this node's files; use {} instead of {}",
                term::key(key),
                term::key(file_key)
            )
        }
    };
    decoder.fail(node.at, message)
}

fn from_file<T>(
    decoder: &mut Decoder<'_>,
    (key, file_key): (&str, &str),
    node: &Node<'_>,
    limit: usize,
    parse: impl FnOnce(&str, Vec<u8>) -> Result<T, String>,
) -> Option<T> {
    let written = decoder.written(file_key, node)?;
    if decoder.skips_file(node.at, written) {
        return None;
    }
    let path = decoder.expanded(file_key, node)?;
    let bytes = read_bounded(&path, limit as u64).map_err(|error| match error {
        SecretError::TooLong(_) => format!(
            "the {key} {} is too large (limit: {} KiB); use a smaller file",
            quote(&path),
            limit >> 10
        ),
        other => other.to_string(),
    });
    decoder.value(node.at, bytes.and_then(|bytes| parse(&path, bytes)))
}

fn stylesheet(path: &str, bytes: Vec<u8>) -> Result<Arc<str>, String> {
    let text = String::from_utf8(bytes).map(Arc::from);
    text.map_err(|_| format!("the stylesheet {} must be UTF-8 text", quote(path)))
}

/// Reads a text of any number of lines.
fn text(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>, limit: usize) -> Option<Arc<str>> {
    decoder.parsed(key, node, |text| match text.trim() {
        "" => Err(message!(
            "{} is empty; set a text or remove the key",
            term::key(key)
        )),
        text if text.len() > limit => Err(message!(
            "{} is too long (limit: {} KiB); shorten it",
            term::key(key),
            (limit >> 10).to_string()
        )),
        text => Ok(text.into()),
    })
}

/// Like [`Decoder::parsed`], but skips a value whose variable is unknown.
fn value<T>(
    decoder: &mut Decoder<'_>,
    key: &str,
    node: &Node<'_>,
    parse: impl FnOnce(&str) -> Result<T, Message>,
) -> Option<T> {
    let text = decoder.expanded(key, node)?;
    if decoder.stand_ins().is_some() && text.contains(PREFIX) {
        return None;
    }
    decoder.value(node.at, parse(&text))
}

fn link(key: &str, text: &str) -> Result<Arc<str>, Message> {
    let is_valid = |url: &Url| match url.scheme() {
        "http" | "https" => url.username().is_empty() && url.password().is_none(),
        "mailto" => url.path().contains('@'),
        _ => false,
    };
    let url = Url::parse(text).ok().filter(is_valid);
    let url = url.filter(|it| it.as_str().len() <= URL_MAX);
    url.map(|it| it.as_str().into()).ok_or_else(|| {
        message!(
            "{} must be a URL such as https://help.example.org or mailto:help@example.org, \
             without a login and with at most {URL_MAX} characters",
            term::key(key)
        )
    })
}

fn accent(text: &str) -> Result<[u8; 3], Message> {
    let is_valid = |it: &&str| it.len() == 6 && it.bytes().all(|it| it.is_ascii_hexdigit());
    let digits = text.strip_prefix('#').filter(is_valid);
    let number = digits.and_then(|it| u32::from_str_radix(it, 16).ok());
    let [_, red, green, blue] = number.map(u32::to_be_bytes).ok_or_else(|| {
        let text = quote(text);
        message!(
            "{} must be a colour of the form #rrggbb, such as '#0a66c2', not {text}",
            term::key("accent")
        )
    })?;
    Ok([red, green, blue])
}

fn language(text: &str) -> Result<Arc<str>, Message> {
    let is_primary =
        |it: &str| (2..=3).contains(&it.len()) && it.bytes().all(|it| it.is_ascii_alphabetic());
    let is_subtag =
        |it: &str| (1..=8).contains(&it.len()) && it.bytes().all(|it| it.is_ascii_alphanumeric());
    let mut parts = text.split('-');
    if text.len() <= LANGUAGE_MAX && parts.next().is_some_and(is_primary) && parts.all(is_subtag) {
        return Ok(text.into());
    }
    let text = quote(text);
    Err(message!(
        "{} must be a language tag such as de or pt-BR, not {text}",
        term::key("language")
    ))
}

impl StatusPage {
    /// Whether any of this module's keys other than the logo is set.
    pub(super) fn is_branded(&self) -> bool {
        let mut json = Value::Null;
        self.add_branding(&mut json);
        self.icon.is_some() || !json.is_null()
    }

    /// Adds this module's keys, other than the logo, unless they have their defaults.
    pub(super) fn add_branding(&self, json: &mut Value) {
        let accent = (self.accent).map(|[r, g, b]| format!("#{r:02x}{g:02x}{b:02x}"));
        let icon = self.icon.as_ref().and_then(Logo::to_url);
        let texts = [
            ("description", self.description.as_deref()),
            ("footer", self.footer.as_deref()),
            ("support_url", self.support_url.as_deref()),
            ("subscribe_url", self.subscribe_url.as_deref()),
            ("accent", accent.as_deref()),
            ("icon", icon.as_deref()),
            ("stylesheet", self.stylesheet.as_deref()),
            (
                "language",
                Some(&*self.language).filter(|it| *it != LANGUAGE),
            ),
            (
                "timezone",
                self.timezone.iana_name().filter(|it| *it != "UTC"),
            ),
        ];

        for (key, text) in texts {
            if let Some(text) = text {
                json[key] = escape(text).into();
            }
        }

        if self.hides_title {
            json["hide_title"] = true.into();
        }
        for text in Text::ALL.iter().copied() {
            let own = self.strings.get(text);
            if own != text.default_text() {
                json["strings"][text.key()] = escape(own).into();
            }
        }
    }
}
