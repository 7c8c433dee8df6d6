//! Splits a listed address into its parts, and escapes the parts of a URL as Prometheus does.

use std::borrow::Cow;

use net::text::{RESERVED, encode_segment};
use percent_encoding::{AsciiSet, utf8_percent_encode};

use crate::credentials::userinfo;
use crate::parts::ListedTarget;

/// The internal label that holds blackbox_exporter's `hostname` parameter after relabeling.
pub(crate) const HOSTNAME: &str = "__hostname__";

const PATH: &AsciiSet = &RESERVED
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b'/')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'@');

/// The path of the URL that Prometheus requests for a `metrics_path`. Even `?` is part of the path.
pub fn url_path(path: &str) -> String {
    let slash = if path.starts_with('/') { "" } else { "/" };
    format!("{slash}{}", utf8_percent_encode(path, PATH))
}

/// A `__metrics_path__` with its query and its escapes as written.
fn written_path(path: &str) -> String {
    let (path, query) = path.split_at(path.find('?').unwrap_or(path.len()));
    let escaped = url_path(path);
    let mut parts = escaped.split("%25");
    let mut path = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_escape = part
            .as_bytes()
            .get(..2)
            .is_some_and(|it| it.iter().all(u8::is_ascii_hexdigit));
        path += if is_escape { "%" } else { "%25" };
        path += part;
    }
    path + &query.replace(' ', "%20").replace('#', "%23")
}

/// The query of a URL with its `?`, or an empty string if there are no parameters.
pub fn url_query<'a>(parameters: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let escape = |text: &str| encode_segment(text).replace("%20", "+");
    let mut query = String::new();
    for (name, value) in parameters {
        query.push(if query.is_empty() { '?' } else { '&' });
        query.push_str(&format!("{}={}", escape(name), escape(value)));
    }
    query
}

/// The parts of a target's address (a host, `HOST:PORT` or a URL), overridden by Prometheus'
/// `__scheme__`, `__metrics_path__` and `__param_*` labels.
#[derive(PartialEq)]
pub(crate) struct Address<'a> {
    pub(crate) scheme: Option<&'a str>,
    /// With its `@`; only `http` probes use it.
    pub(crate) userinfo: &'a str,
    /// An IPv6 address is in brackets.
    pub(crate) host: Cow<'a, str>,
    pub(crate) port: Option<&'a str>,
    /// Empty if the probe's `path` applies. It includes the query of a listed URL.
    pub(crate) path: Cow<'a, str>,
    /// The parameters from labels, to be appended to the path.
    pub(crate) query: String,
    /// The name to send instead of the host's.
    pub(crate) hostname: Option<&'a str>,
}

impl<'a> Address<'a> {
    pub(crate) fn of(found: &'a ListedTarget) -> Self {
        let label = |name: &str| found.labels.get(name).map(String::as_str);
        let address = label("__address__").unwrap_or(&found.address);
        let (scheme, rest) = match address.split_once("://") {
            Some((scheme, rest)) => (Some(scheme), rest),
            None => (None, address),
        };
        let (userinfo, rest) = rest.split_at(userinfo(address).len());
        let end = rest.find(['/', '?']).unwrap_or(rest.len());
        let (authority, path) = rest.split_at(end);

        let is_bare = !authority.starts_with('[') && authority.matches(':').count() > 1;
        let (host, port) = match authority.rsplit_once(':') {
            _ if is_bare => (Cow::Owned(format!("[{authority}]")), None),
            Some((host, port)) if !port.ends_with(']') => (Cow::Borrowed(host), Some(port)),
            Some(_) | None => (Cow::Borrowed(authority), None),
        };

        let parameters = found.labels.iter();
        let parameters =
            parameters.filter_map(|(k, v)| Some((k.strip_prefix("__param_")?, v.as_str())));

        Self {
            scheme: label("__scheme__").or(scheme),
            userinfo,
            host,
            port,
            path: match label("__metrics_path__") {
                Some(path) => Cow::Owned(written_path(path)),
                None => Cow::Borrowed(if path == "/" { "" } else { path }),
            },
            query: url_query(parameters),
            hostname: label(HOSTNAME),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metrics_path_keeps_its_query_and_its_escapes() {
        for (written, path) in [
            ("/health?full=1&a=b", "/health?full=1&a=b"),
            ("a b/c%2Fd%?#", "/a%20b/c%2Fd%25?%23"),
        ] {
            let found = ListedTarget {
                address: "a.example:80".to_owned(),
                labels: [("__metrics_path__".to_owned(), written.to_owned())].into(),
            };
            assert_eq!(Address::of(&found).path, path);
        }
    }
}
