//! Removes a probe's secrets from text that a server or plugin sent back.
//!
//! Error details quote responses, and responses often quote the request. By then a secret may be
//! escaped, percent-encoded or truncated, so [`Redactor::redact`] accepts those forms too.

use std::borrow::Cow;
use std::sync::LazyLock;

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};
use model::redact::{HIDDEN, is_harmless, is_key, is_sensitive, path_of, split_userinfo};
use percent_encoding::percent_decode_str;

use crate::expand::{Piece, Pieces};

/// Shorter values occur in ordinary text too often to be replaced.
const LENGTH_MIN: usize = 4;
/// A prefix of this length counts as the secret, whatever follows it.
const PREFIX_MIN: usize = 10;
/// No excerpt of a response is longer.
const LENGTH_MAX: usize = 1_024;
/// Limits the work per check for a body that consists of thousands of identifiers.
const GUESSES_MAX: usize = 256;

/// Plugins inherit the environment of the node, including the secrets of other targets.
pub static ENVIRONMENT: LazyLock<Redactor> = LazyLock::new(|| {
    let mut redactor = Redactor::default();
    for (name, value) in std::env::vars_os() {
        let value = value.to_string_lossy();
        if is_sensitive(&name.to_string_lossy()) && value.len() >= 6 && !value.starts_with('/') {
            redactor.add(&value);
        } else if value.contains("://") {
            redactor.url(&value);
        }
    }
    redactor
});

/// A set of secret values.
#[derive(Clone, Default)]
pub struct Redactor(Vec<Box<[u8]>>);

impl Redactor {
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a secret, along with its Base64 and percent-decoded forms.
    pub fn add(&mut self, secret: &str) {
        let secret = &secret.as_bytes()[..secret.len().min(LENGTH_MAX)];
        if secret.len() < LENGTH_MIN || self.0.iter().any(|known| **known == *secret) {
            return;
        }
        self.0.push(secret.into());
        self.0
            .push(BASE64_STANDARD_NO_PAD.encode(secret).as_bytes().into());
        if let Cow::Owned(decoded) = percent_encoding::percent_decode(secret).into() {
            self.0.push(decoded.into());
        }
    }

    /// Adds the values of the variables that unexpanded text refers to.
    pub fn variables(&mut self, written: &str) {
        for piece in Pieces(written) {
            if let Ok(Piece::Variable { name, default }) = piece {
                self.add(&std::env::var(name).unwrap_or_default());
                self.add(default.unwrap_or_default());
            }
        }
    }

    /// Adds the userinfo, the keys in the path and the query values of a URL.
    pub fn url(&mut self, url: &str) {
        if let Some((_, userinfo, _)) = split_userinfo(url) {
            self.login(&percent_decode_str(userinfo).decode_utf8_lossy());
        }
        let (_, path) = path_of(url);
        for segment in path.split('/').filter(|it| is_key(it)).take(GUESSES_MAX) {
            self.add(segment);
            // A server may quote the key without its prefix, such as Telegram's `bot123:`.
            self.add(
                segment
                    .rsplit([':', '='])
                    .find(|it| is_key(it))
                    .unwrap_or_default(),
            );
        }
        for pair in url.split(['?', '&', ';', '#']).skip(1).take(GUESSES_MAX) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, pair));
            if !is_harmless(name, value) {
                self.add(value);
            }
        }
    }

    fn login(&mut self, login: &str) {
        self.add(login);
        match login.split_once(':') {
            Some((user, password)) => {
                self.add(password);
                if password.len() < LENGTH_MIN || looks_generated(user) {
                    self.add(user);
                }
            }
            None => self.add(&format!("{login}:")),
        }
    }

    /// Adds the value of a request header, unless the header is known to be public.
    pub fn header(&mut self, name: &str, value: &str) {
        let is_framing = matches!(name, "Connection" | "Content-Length");
        if is_framing || is_public_header(name) || is_harmless(name, value) {
            return;
        }
        self.add(value);
        self.text(value);
        let credentials = value.rsplit(' ').next().unwrap_or(value);
        self.add(credentials);
        if value.starts_with("Basic ")
            && let Ok(login) = BASE64_STANDARD.decode(credentials)
        {
            self.login(&String::from_utf8_lossy(&login));
        }
    }

    /// Adds text that is sent to a server. A long word on its own may answer a password prompt.
    pub fn line(&mut self, line: &str) {
        self.text(line);
        let word = line.trim();
        if word.len() > 6 && !word.contains(|c: char| c.is_whitespace() || "{=".contains(c)) {
            self.add(word);
        }
    }

    /// Adds the credentials in a body, a dialogue line or a shell command.
    pub fn text(&mut self, text: &str) {
        let is_separator =
            |c: char| c.is_whitespace() || c.is_control() || "\"'=:,;&{}[]()<>".contains(c);
        // Text that a script prints is its message, not a secret.
        let prints = text.contains("echo ") || text.contains("print");

        let mut rest = text;
        let most = self.0.len() + GUESSES_MAX;
        while !rest.is_empty() && self.0.len() < most {
            let (word, after) = rest.split_at(rest.find(is_separator).unwrap_or(rest.len()));
            let near = &after[..after.floor_char_boundary(LENGTH_MAX)];
            let assigned = near
                .trim_start_matches(['"', '\'', ' '])
                .strip_prefix(['=', ':', '>']);
            if near.starts_with("://") {
                self.url(first_value(near));
            } else if let Some(value) = assigned.filter(|_| is_sensitive(word)) {
                self.add(first_value(value));
            } else if word.starts_with('-') {
                self.option(word, first_value(near));
            } else if !prints
                && ["auth", "pass", "login"]
                    .iter()
                    .any(|verb| verb.eq_ignore_ascii_case(word))
            {
                let line = near.lines().next().unwrap_or_default();
                line.split([' ', '"']).for_each(|word| self.add(word));
            } else if !prints && looks_generated(word) {
                self.add(word);
            }
            rest = after.trim_start_matches(is_separator);
        }
    }

    /// Adds the value of a command-line option that commonly takes a credential.
    pub fn option(&mut self, option: &str, next: &str) {
        let mut short = ["-p", "-P", "-a", "-A", "-C", "-X"].iter();
        let value = match (
            short.find_map(|flag| option.strip_prefix(flag)),
            option.split_once('='),
        ) {
            // `-p` is also a port or a path.
            (Some(""), _) if next.parse::<u16>().is_ok() || next.starts_with(['/', '-']) => return,
            (Some(""), _) => next,
            (Some(attached), _) => attached,
            (None, Some((name, value))) if is_sensitive(name) => value,
            (None, None) if option.starts_with('-') && is_sensitive(option) => next,
            (None, None) if matches!(option, "-u" | "--user") && next.contains(':') => next,
            (None, _) => return,
        };
        self.login(value);
    }

    /// Replaces every secret in `text` with `***`.
    pub fn redact(&self, text: &str) -> String {
        let mut safe = String::with_capacity(text.len());
        let mut hidden_until = 0;
        for (at, c) in text.char_indices() {
            let lengths = self
                .0
                .iter()
                .filter_map(|secret| occurrence(secret, &text.as_bytes()[at..]));
            let length = lengths.max();
            match length {
                _ if at < hidden_until => {}
                Some(_) => safe.push_str(HIDDEN),
                None => safe.push(c),
            }
            hidden_until = hidden_until.max(at + length.unwrap_or(0));
        }
        safe
    }
}

/// Whether a header is known never to contain a secret.
pub fn is_public_header(name: &str) -> bool {
    const NAMES: [&str; 19] = [
        "accept",
        "accept-charset",
        "accept-encoding",
        "accept-language",
        "cache-control",
        "content-encoding",
        "content-type",
        "expect",
        "from",
        "host",
        "origin",
        "pragma",
        "range",
        "te",
        "user-agent",
        "x-forwarded-for",
        "x-forwarded-host",
        "x-forwarded-proto",
        "x-requested-with",
    ];
    NAMES.iter().any(|known| name.eq_ignore_ascii_case(known))
}

/// Whether a word resembles a token more than a number, path, host name or ordinary word.
fn looks_generated(word: &str) -> bool {
    word.len() >= 8
        && !word.starts_with(['/', '$'])
        && !word.contains('.')
        && word.contains(char::is_alphabetic)
        && word.contains(char::is_numeric)
}

/// The quoted string or the word at the start of `text`.
fn first_value(text: &str) -> &str {
    let text = text.trim_start();
    let value = match text.chars().next() {
        Some(quote @ ('"' | '\'')) => text[1..].split(quote).next(),
        _ => text
            .split(|c: char| c.is_whitespace() || "\"'&;<".contains(c))
            .next(),
    };
    value.unwrap_or(text)
}

/// The length of `secret`, or of a recognizable prefix of it, at the start of `text`.
fn occurrence(secret: &[u8], text: &[u8]) -> Option<usize> {
    let hex = |high: &u8, low: &u8| {
        Some(char::from(*high).to_digit(16)? * 16 + char::from(*low).to_digit(16)?)
    };

    let mut rest = text;
    let mut matched = 0;
    for byte in secret {
        rest = match rest {
            [b'%', high, low, tail @ ..] | [b'\\', b'x', high, low, tail @ ..]
                if hex(high, low) == Some(u32::from(*byte)) =>
            {
                tail
            }
            [b'\\', escaped, tail @ ..] if escaped == byte && byte.is_ascii_punctuation() => tail,
            [b'\\', b'n' | b'r' | b't' | b'0', tail @ ..] if byte.is_ascii_control() => tail,
            [b'+', tail @ ..] if *byte == b' ' => tail,
            [first, tail @ ..] if first.eq_ignore_ascii_case(byte) => tail,
            _ => break,
        };
        matched += 1;
    }

    let is_truncated = || matches!(rest, [] | [b'"', ..]) || rest.starts_with("…".as_bytes());
    let is_secret =
        matched >= PREFIX_MIN.min(secret.len()) || matched >= LENGTH_MIN && is_truncated();
    is_secret.then_some(text.len() - rest.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_encoded_and_truncated_secrets_are_removed() {
        let mut redactor = Redactor::default();
        redactor.add("plüm \"77\"/x");
        for (echo, safe) in [
            (r#"bad plüm \"77\"\/x!"#, "bad ***!"),
            ("/pl%C3%BCm+%2277%22%2fx/", "/***/"),
            (r#"got "pl\xc3\xbcm""#, r#"got "***""#),
            ("cGzDvG0gIjc3Ii94", "***"),
            ("plums", "plums"),
        ] {
            assert_eq!(redactor.redact(echo), safe);
        }
    }

    #[test]
    fn credentials_are_found_in_free_text_and_messages_are_kept() {
        for sent in [
            "AUTH default harbour\r\n",
            r#"{"user": "bob", "password": "harbour"}"#,
            "user=bob&pwd=harbour&x=1",
            "PGPASSWORD='harbour' psql -p 5432",
            "check --password harbour -H db01.example",
            "mysql -pharbour",
            "psql postgres://bob:harbour@db01.example/",
            "echo login refused; curl -u bob:harbour",
        ] {
            let mut redactor = Redactor::default();
            redactor.text(sent);
            assert_eq!(
                redactor.redact("db01.example:5432 refused harbour"),
                "db01.example:5432 refused ***",
                "{sent}"
            );
        }
    }
}
