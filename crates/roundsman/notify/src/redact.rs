//! Removes a sink's secrets from text that a server or program returned.
//!
//! Servers echo requests escaped, truncated or in another case, so an exact search is not enough.
//! Secrets and text are compared as alphanumeric words, which survive those changes.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use url::{Position, Url};

/// The longest excerpt, in bytes.
const EXCERPT_MAX: usize = 200;
/// A word that shares this many consecutive bytes with a secret is hidden.
const OVERLAP: usize = 6;
/// Fixed words of the services' URLs and headers, which error messages also use.
const PUBLIC: &str = "alerts api basic bearer hook hooks http https json key message messages services token webhook webhooks";

/// The words of a sink's secrets, in lower case.
#[derive(Default)]
pub(crate) struct Redactor(BTreeSet<String>);

impl Redactor {
    pub(crate) fn add(&mut self, secret: &str) {
        for form in [secret, &decoded(secret), &STANDARD.encode(secret)] {
            let words = form.split(is_separator).map(str::to_lowercase);
            let is_public = |word: &str| PUBLIC.split(' ').any(|public| public == word);
            self.0
                .extend(words.filter(|word| !word.is_empty() && !is_public(word)));
        }
    }

    /// Adds the credentials, path and query of a URL.
    pub(crate) fn add_url(&mut self, url: &Url) {
        self.add(&url[Position::BeforePath..]);
        let password = url.password().unwrap_or_default();
        self.add(&decoded(&format!("{}:{password}", url.username())));
    }

    /// Adds a script or template, except short plain words that are not the value of an option.
    pub(crate) fn add_source(&mut self, source: &str) {
        let mut is_value = !source.contains(char::is_whitespace);
        for word in source.split_whitespace() {
            let bare = word.trim_matches(['\'', '"', ';']);
            if is_value || bare.len() >= 8 || !bare.chars().all(char::is_alphabetic) {
                self.add(word);
            }
            is_value = word.starts_with('-');
        }
    }

    /// The start of `text` on one line, without secrets.
    pub(crate) fn excerpt(&self, text: &str) -> String {
        let text = decoded(text);
        let text: Vec<&str> = text.split_whitespace().collect();
        let mut shown = String::new();
        for piece in text.join(" ").split_inclusive(is_separator) {
            if shown.len() + piece.len() > EXCERPT_MAX {
                shown.push('…');
                break;
            }
            let word = piece.trim_end_matches(is_separator);
            shown.push_str(if self.hides(word) { "***" } else { word });
            shown.extend(piece[word.len()..].chars().filter(|c| !c.is_control()));
        }
        shown
    }

    fn hides(&self, word: &str) -> bool {
        let word = word.to_lowercase();
        let parts: BTreeSet<&[u8]> = word.as_bytes().windows(OVERLAP).collect();
        self.0.iter().any(|secret| match secret.len() {
            ..4 => word == *secret,
            4..OVERLAP => word.contains(secret),
            _ => secret
                .as_bytes()
                .windows(OVERLAP)
                .any(|part| parts.contains(part)),
        })
    }
}

fn is_separator(c: char) -> bool {
    !c.is_alphanumeric()
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}
