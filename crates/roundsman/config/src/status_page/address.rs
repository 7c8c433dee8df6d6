//! Where a page is served, and which sites may embed a page.

use std::sync::Arc;

use config_reader::{Message, message, quote, term};
use url::Url;

use super::{DEFAULT, StatusPage};
use crate::sections::public_paths::{is_reserved, prefix};

const SEGMENT_MAX: usize = 63;
const PATH_MAX: usize = 200;
const HOST_MAX: usize = 253;
const SEGMENT: &str = "lower-case letters, digits, '-' and '_'";

fn is_segment(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_".contains(c);
    (1..=SEGMENT_MAX).contains(&text.len()) && text.chars().all(is_allowed)
}

pub(super) fn default_path(name: &str) -> Arc<str> {
    format!("/status/{name}").into()
}

pub fn check_name(text: &str) -> Result<Arc<str>, Message> {
    let name = quote(text);
    if !is_segment(text) {
        return Err(message!(
            "{} must have 1 to {SEGMENT_MAX} {SEGMENT}, not {name}",
            term::key("name")
        ));
    }
    if text == DEFAULT || is_reserved(&default_path(text)) {
        return Err(message!("the name {name} is reserved; choose another"));
    }
    Ok(text.into())
}

pub(super) fn path(text: &str) -> Result<Arc<str>, Message> {
    let path = text.strip_suffix('/').unwrap_or(text);
    let shown = quote(text);
    let rest = path.strip_prefix('/').unwrap_or_default();
    if path.len() > PATH_MAX || !rest.split('/').all(is_segment) {
        return Err(message!(
            "{} must be a path such as /customers/acme, with at most {PATH_MAX} {SEGMENT}, not \
             {shown}",
            term::key("path")
        ));
    }
    if is_reserved(path) {
        return Err(message!(
            "the path {shown} belongs to the web UI, the API or the default page; choose another"
        ));
    }
    Ok(path.into())
}

/// The name in lower case and without a final dot, if it is made of valid labels.
fn domain(text: &str) -> Option<String> {
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    (name.len() <= HOST_MAX && name.split('.').all(is_segment)).then_some(name)
}

pub(super) fn host(text: &str) -> Result<Arc<str>, Message> {
    let shown = quote(text);
    let name = domain(text).ok_or_else(|| {
        message!(
            "{} must be an ASCII host name such as status.example.org, without a scheme or port, \
             not {shown}",
            term::key("host")
        )
    })?;
    if name == "localhost" || name.parse::<std::net::Ipv4Addr>().is_ok() {
        return Err(message!(
            "a page at {shown} would make the web UI and the API unreachable there; use a host name of its own"
        ));
    }
    Ok(name.into())
}

/// An origin becomes part of a header, so it is rebuilt from validated parts.
pub(super) fn origin(text: &str) -> Result<Arc<str>, Message> {
    let parse = || {
        let (scheme, rest) = text.split_once("://")?;
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        let (name, port) = match rest.split_once(':') {
            Some((name, port)) => (name, format!(":{}", port.parse::<u16>().ok()?)),
            None => (rest, String::new()),
        };
        let (wildcard, name) = name.strip_prefix("*.").map_or(("", name), |it| ("*.", it));
        let scheme = scheme.to_ascii_lowercase();
        let name = domain(name)?;
        matches!(&*scheme, "http" | "https").then(|| format!("{scheme}://{wildcard}{name}{port}"))
    };
    parse().map(Arc::from).ok_or_else(|| {
        let text = quote(text);
        message!(
            "{} must list origins such as https://www.example.org, without a path, not {text}",
            term::key("embed")
        )
    })
}

/// Whether one path equals the other or lies below it.
fn overlap(a: &str, b: &str) -> bool {
    a.split('/').zip(b.split('/')).all(|(a, b)| a == b)
}

impl StatusPage {
    /// Whether this is the page's own host. `authority` is the value of a `Host` header.
    #[must_use]
    pub fn has_host(&self, authority: &str) -> bool {
        let name = authority.split_once(':').map_or(authority, |it| it.0);
        let name = name.strip_suffix('.').unwrap_or(name);
        (self.host.as_ref()).is_some_and(|host| host.eq_ignore_ascii_case(name))
    }

    /// The error if this page and another one cannot both be served.
    #[must_use]
    pub fn collision(&self, other: &Self) -> Option<String> {
        let own = self.id();
        let name = other.id();
        if let Some(host) = self.host.as_ref().filter(|_| self.host == other.host) {
            return Some(format!(
                "the status pages '{own}' and '{name}' have the same host {host}; change one"
            ));
        }
        // Named pages may lie below the default page, whose own paths are reserved.
        let are_named = self.name.is_some() && other.name.is_some();
        (are_named && overlap(&self.path, &other.path)).then(|| {
            format!(
                "the path {} of the status page '{own}' collides with {} of '{name}'; change one",
                self.path, other.path
            )
        })
    }

    /// The error if this page would hide the web UI or the default page.
    #[must_use]
    pub fn displacement(&self, api_url: Option<&str>, default: &Self) -> Option<String> {
        let default = self.name.is_some().then_some(default);
        let urls = [
            ("api.url", api_url),
            ("status_page.url", default.and_then(|it| it.url.as_deref())),
        ];
        let error = urls.into_iter().find_map(|(key, url)| {
            let parsed = Url::parse(url?).ok()?;
            let prefix = prefix(url?);
            let (part, value) = match parsed.host_str().filter(|it| self.has_host(it)) {
                Some(host) => ("host", host),
                None if !prefix.is_empty() && overlap(prefix, &self.path) => ("path", &*self.path),
                None => return None,
            };
            Some(format!(
                "the {part} {value} of the status page '{}' collides with {key}; change one",
                self.id()
            ))
        });
        error.or_else(|| self.collision(default?))
    }
}
