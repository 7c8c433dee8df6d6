//! Cookies of one check: what an answer sets, the next request of the same check carries.
//!
//! Many sites set a cookie, send the visitor back to the same page, and show it to whoever has the
//! cookie. RFC 6265, as far as it matters within seconds. Start reading at [`Jar::take`].
//! Does not know requests or redirects.

use std::time::SystemTime;

use url::{Host, Url};

/// More than browsers keep for a site.
const COOKIES_MAX: usize = 200;

/// The cookies of one check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Jar(Vec<Cookie>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Cookie {
    name: Vec<u8>,
    value: Vec<u8>,
    /// Whom it is for, in lower case.
    domain: String,
    /// It is for no host below `domain`.
    is_host_only: bool,
    path: String,
    is_secure: bool,
}

impl Jar {
    /// Takes one `Set-Cookie` of an answer from `url`; drops a cookie that it ends.
    pub(crate) fn take(&mut self, url: &Url, line: &[u8]) {
        let mut parts = line.split(|&b| b == b';');
        let pair = parts.next().unwrap_or_default();
        let (name, value) = halves(pair);
        // Without '=' all of it is the value.
        let (name, value) = value.map_or((&b""[..], name), |value| (name, value));
        let Some(host) = url.host_str().filter(|_| !pair.trim_ascii().is_empty()) else {
            return;
        };
        let mut cookie = Cookie {
            name: name.to_vec(),
            value: value.to_vec(),
            domain: host.to_ascii_lowercase(),
            is_host_only: true,
            path: folder_of(url.path()),
            is_secure: false,
        };
        let mut ends = None;
        for part in parts {
            let (name, value) = halves(part);
            let text = String::from_utf8_lossy(value.unwrap_or_default());
            match name.to_ascii_lowercase().as_slice() {
                b"secure" => cookie.is_secure = true,
                b"path" if text.starts_with('/') => cookie.path = text.into_owned(),
                b"domain" if !text.is_empty() => {
                    cookie.domain = text.trim_start_matches('.').to_ascii_lowercase();
                    cookie.is_host_only = false;
                }
                // Max-Age overrules Expires, wherever it stands.
                b"max-age" => ends = text.parse::<i64>().ok().map(|left| left <= 0).or(ends),
                b"expires" if ends.is_none() && is_past(&text) => ends = Some(true),
                _ => {}
            }
        }
        if !cookie.is_for(url) {
            return;
        }
        self.0.retain(|known| !known.is_replaced_by(&cookie));
        if ends != Some(true) && self.0.len() < COOKIES_MAX {
            self.0.push(cookie);
        }
    }

    /// What a request for `url` carries: `own` cookies of the target and those that were set since.
    pub(crate) fn header(&self, url: &Url, own: &[u8]) -> Option<Vec<u8>> {
        let fits = |cookie: &&Cookie| cookie.is_for(url) && cookie.covers(url);
        let mut set: Vec<&Cookie> = self.0.iter().filter(fits).collect();
        // The nearest path first.
        set.sort_by_key(|cookie| std::cmp::Reverse(cookie.path.len()));
        let is_set = |pair: &[u8]| set.iter().any(|cookie| cookie.name == halves(pair).0);
        let own = own.split(|&b| b == b';').map(<[u8]>::trim_ascii);
        let own = own.filter(|pair| !pair.is_empty() && !is_set(pair));
        let mut pairs: Vec<Vec<u8>> = own.map(<[u8]>::to_vec).collect();
        pairs.extend(set.iter().map(|cookie| cookie.pair()));
        (!pairs.is_empty()).then(|| pairs.join(&b"; "[..]))
    }
}

impl Cookie {
    fn is_for(&self, url: &Url) -> bool {
        let host = url.host_str().unwrap_or_default().to_ascii_lowercase();
        let is_below = || {
            let rest = host.strip_suffix(&*self.domain);
            rest.is_some_and(|rest| rest.ends_with('.'))
                && matches!(url.host(), Some(Host::Domain(_)))
        };
        host == self.domain || !self.is_host_only && is_below()
    }

    fn covers(&self, url: &Url) -> bool {
        let inside = url.path().strip_prefix(&*self.path);
        let inside = inside.is_some_and(|rest| {
            rest.is_empty() || rest.starts_with('/') || self.path.ends_with('/')
        });
        inside && (!self.is_secure || url.scheme() == "https")
    }

    fn is_replaced_by(&self, other: &Self) -> bool {
        (&self.name, &self.domain, &self.path) == (&other.name, &other.domain, &other.path)
    }

    fn pair(&self) -> Vec<u8> {
        if self.name.is_empty() {
            return self.value.clone();
        }
        [&self.name, &b"="[..], &self.value].concat()
    }
}

/// `name=value`, both without spaces around them.
fn halves(pair: &[u8]) -> (&[u8], Option<&[u8]>) {
    let at = pair.iter().position(|&b| b == b'=');
    let (name, value) = at.map_or((pair, None), |at| (&pair[..at], Some(&pair[at + 1..])));
    (name.trim_ascii(), value.map(<[u8]>::trim_ascii))
}

/// The path up to its last slash.
fn folder_of(path: &str) -> String {
    match path.rfind('/') {
        Some(0) | None => "/".to_owned(),
        Some(end) => path[..end].to_owned(),
    }
}

/// Whether a date of HTTP, or of the many servers that write dashes in it, is over.
fn is_past(date: &str) -> bool {
    let parsed = httpdate::parse_http_date(date);
    let parsed = parsed.or_else(|_| httpdate::parse_http_date(&date.replace('-', " ")));
    parsed.is_ok_and(|date| date <= SystemTime::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What `to` is asked with after `from` has set these.
    fn carried(from: &str, set: &[&str], to: &str) -> String {
        let mut jar = Jar::default();
        for line in set {
            jar.take(&Url::parse(from).unwrap(), line.as_bytes());
        }
        let header = jar.header(&Url::parse(to).unwrap(), b"own=1; a=old");
        String::from_utf8(header.unwrap()).unwrap()
    }

    #[test]
    fn a_cookie_goes_where_it_belongs() {
        let own = "own=1; a=old";
        for (set, to, expected) in [
            ("a=1", "http://x.example/", "own=1; a=1"),
            ("a=1; Path=/", "https://x.example:8443/b/c", "own=1; a=1"),
            ("a=1", "http://y.example/", own),
            ("a=1", "http://sub.x.example/", own),
            (
                "a=1; Domain=.X.example",
                "http://sub.x.example/",
                "own=1; a=1",
            ),
            ("a=1; domain=other.example", "http://other.example/", own),
            ("a=1; path=/shop", "http://x.example/shop/1", "own=1; a=1"),
            ("a=1; path=/shop", "http://x.example/shopping", own),
            ("a=1; Secure; HttpOnly", "http://x.example/", own),
            ("a=1; Secure; HttpOnly", "https://x.example/", "own=1; a=1"),
            (
                "b=x=y; SameSite=Lax",
                "http://x.example/",
                "own=1; a=old; b=x=y",
            ),
        ] {
            assert_eq!(
                carried("http://x.example/", &[set], to),
                expected,
                "{set} {to}"
            );
        }
    }

    #[test]
    fn a_cookie_can_be_replaced_and_ended() {
        for (again, expected) in [
            ("a=2", "own=1; a=2"),
            ("a=; Max-Age=0", "own=1; a=old"),
            ("a=; Expires=Thu, 01 Jan 1970 00:00:00 GMT", "own=1; a=old"),
            ("a=; Expires=Thu, 01-Jan-1970 00:00:00 GMT", "own=1; a=old"),
            (
                "a=3; Expires=Thu, 01 Jan 1970 00:00:00 GMT; Max-Age=9",
                "own=1; a=3",
            ),
            ("a=4; Expires=Fri, 31 Dec 9999 23:59:59 GMT", "own=1; a=4"),
        ] {
            let found = carried("http://x/", &["a=1", again], "http://x/");
            assert_eq!(found, expected, "{again}");
        }
    }

    #[test]
    fn addresses_have_no_hosts_below_them() {
        let set = ["a=1; Domain=0.0.1"];
        let found = carried("http://127.0.0.1/", &set, "http://127.0.0.1/");
        assert_eq!(found, "own=1; a=old");
    }
}
