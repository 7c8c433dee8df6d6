//! Validates expanded text: URLs, addresses, patterns and files.
//!
//! A definition stores unexpanded text, so the result of a validation is discarded and the probe
//! compiles the text again. Messages never contain expanded text, which may be a secret.

use std::net::Ipv6Addr;

use model::redact::HIDDEN;
use url::Url;

use crate::expand::expand;
use crate::host::{check_address, is_host};
use crate::{Env, Message, message, regexes, term};

/// The error for a secret that was copied from redacted output.
pub const PLACEHOLDER_ERROR: &str =
    "'***' is the placeholder for a hidden secret; use the real value";

/// A validation of expanded text. Feature crates define their own next to the keys that use them.
#[derive(Clone, Copy, Debug)]
pub enum Check {
    /// A cheap validation of the text itself.
    Text(fn(&str) -> Result<(), Message>),
    /// Reads the file that the text names. Results are cached under the given name.
    File(&'static str, fn(&str) -> Result<(), Message>),
    /// Compiles the text and returns the compiled size. Results are cached under the given name.
    Compiled(&'static str, fn(&str) -> Result<usize, Message>),
}

impl Check {
    pub const ANY: Self = Self::Text(|_| Ok(()));
    /// An `http://` or `https://` URL.
    pub const URL: Self = Self::Text(url);
    /// `HOST:PORT`.
    pub const ADDRESS: Self = Self::Text(address);
    /// A host without a port.
    pub const HOST: Self = Self::Text(host);
    /// A host with an optional port.
    pub const ANY_PORT: Self = Self::Text(any_port);
    pub const HEADER_VALUE: Self = Self::Text(header_value);
    pub const PATTERN: Self = Self::Compiled("pattern", pattern);
    pub const SECRET_FILE: Self = Self::File("secret", secret_file);
    /// A non-empty secret that fits in a header.
    pub const TOKEN: Self = Self::Text(token);
    /// A token, or the empty string.
    pub const PASSWORD: Self = Self::Text(password);
    /// A user name for basic authentication.
    pub const USERNAME: Self = Self::Text(username);

    /// Expands and validates `written`; returns its compiled size in bytes.
    pub fn run(self, written: &str, env: Env<'_>) -> Result<usize, Message> {
        self.validate(&expand(written, env).map_err(|error| error.to_string())?)
    }

    pub(crate) fn validate(self, text: &str) -> Result<usize, Message> {
        match self {
            Self::Text(check) | Self::File(_, check) => check(text).map(|()| 0),
            Self::Compiled(_, compile) => compile(text),
        }
    }
}

fn url(text: &str) -> Result<(), Message> {
    let lower = text.get(..8).unwrap_or(text).to_ascii_lowercase();
    if !lower.starts_with("http://") && !lower.starts_with("https://") {
        return Err("the URL must start with http:// or https://".into());
    }

    // The URL standard accepts any number of slashes, but a third one means a missing host.
    let after = text.split_once("://").map_or("", |(_, after)| after);
    if after.starts_with('/') {
        return Err("the URL has no host after '://'".into());
    }
    // The URL standard silently drops or rewrites these characters.
    if text.contains(|c: char| c.is_control() || c == ' ' || c == '\\') {
        return Err(
            "the URL contains a space, backslash or control character; percent-encode it".into(),
        );
    }

    let url = Url::parse(text).map_err(|error| format!("invalid URL: {error}"))?;
    if url.host_str().is_none_or(str::is_empty) {
        return Err("the URL has no host".into());
    }
    if url.username() == HIDDEN || url.password() == Some(HIDDEN) {
        return Err("'***' is the placeholder for hidden credentials; use the real values".into());
    }
    if text
        .split(['?', ';', '&', '=', '#'])
        .any(|part| part == HIDDEN)
    {
        return Err("'***' in the query is the placeholder for a hidden value; use the real value, or %2A for an asterisk".into());
    }
    if url.path().split('/').any(|segment| segment == HIDDEN) {
        return Err("'***' in the path is the placeholder for a hidden key; use the real value, or %2A for an asterisk".into());
    }
    if url.port() == Some(0) {
        return Err("the URL's port must be from 1 to 65535".into());
    }
    Ok(())
}

fn host(text: &str) -> Result<(), Message> {
    if text.parse::<Ipv6Addr>().is_ok() || is_host(text) {
        return Ok(());
    }
    Err("expected a host without a scheme or port, such as db.example, 10.0.0.9 or fd00::9".into())
}

fn address(text: &str) -> Result<(), Message> {
    check_address(text).map_err(Message::from)
}

fn any_port(text: &str) -> Result<(), Message> {
    host(text).or_else(|_| address(text))
}

/// Whether `text` is an RFC 9110 token, as methods and header names must be.
pub fn is_token(text: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b);
    !text.is_empty() && text.bytes().all(allowed)
}

fn header_value(text: &str) -> Result<(), Message> {
    if text.bytes().any(|b| (b < 32 && b != b'\t') || b == 127) {
        return Err(
            "a header value must not contain line breaks or other control characters".into(),
        );
    }
    if text.trim_matches([' ', '\t']) != text {
        return Err("a header value must not start or end with a space".into());
    }
    Ok(())
}

fn pattern(text: &str) -> Result<usize, Message> {
    let size = regexes::compile(text, false).map(|(_, size)| size);
    size.map_err(|reason| message!("invalid regex: {reason}"))
}

fn secret_file(path: &str) -> Result<(), Message> {
    // The path is expanded already; a dollar in it must not be expanded again.
    let secret = crate::secret::read_file(path).map_err(|error| error.to_string())?;
    token(secret.expose()).map_err(|why| message!("file '{path}': {}", why))
}

fn token(text: &str) -> Result<(), Message> {
    if text.is_empty() {
        return Err("the secret is empty".into());
    }
    if text == HIDDEN {
        return Err(PLACEHOLDER_ERROR.into());
    }
    if text.bytes().any(|b| b < 32 || b == 127) {
        return Err("the secret must not contain line breaks or other control characters".into());
    }
    Ok(())
}

/// Services that use an API key for basic authentication leave the user or the password empty.
fn password(text: &str) -> Result<(), Message> {
    if text.is_empty() {
        return Ok(());
    }
    token(text)
}

fn username(text: &str) -> Result<(), Message> {
    if text.contains(':') {
        return Err(message!("{} must not contain ':'", term::key("username")));
    }
    password(text)
}
