//! The cookies of one check. Many sites set a cookie and redirect to the same page.
//!
//! `cookie_store` implements RFC 6265. This module adds a limit, and accepts two things that
//! browsers accept: cookies without a name, and bytes that are not UTF-8.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use cookie_store::{Cookie, CookieStore};
use url::Url;

use super::response::Response;

/// More than browsers keep for a site. The size of each is limited by that of a response head.
const COOKIES_MAX: usize = 200;
/// Shorter cookie values are settings rather than session ids.
pub(crate) const SECRET_COOKIE_MIN: usize = 8;
/// Non-ASCII bytes are stored as private-use characters, at this offset.
const BYTE_OFFSET: u32 = 0xF700;
/// The stored name of a cookie without one. No byte maps to it.
const NO_NAME: &str = "\u{E000}";

#[derive(Default)]
pub(crate) struct Jar(CookieStore);

impl Jar {
    /// Applies one `Set-Cookie` header of a response from `url`. Invalid cookies are ignored.
    pub(crate) fn store(&mut self, url: &Url, line: &[u8]) {
        let line = to_text(line.trim_ascii());
        let line = match line.split(';').next().unwrap_or_default() {
            "" => return,
            pair if pair.starts_with('=') => format!("{NO_NAME}{line}"),
            pair if !pair.contains('=') => format!("{NO_NAME}={line}"),
            _ => line,
        };
        let Ok(cookie) = Cookie::parse(line, url) else {
            return;
        };
        let domain = String::from(&cookie.domain);
        self.0.remove(&domain, &cookie.path, cookie.name());
        if self.0.iter_any().count() < COOKIES_MAX {
            // The store rejects an expired cookie, which completes its deletion.
            let _ = self.0.insert(cookie, url);
        }
    }

    /// Applies all `Set-Cookie` headers of a response from `url`.
    pub(crate) fn store_all(&mut self, url: &Url, response: &Response) {
        for line in response.header("set-cookie") {
            self.store(url, line);
        }
    }

    /// The `Cookie` header for `url`: the `configured` cookies, overridden by the stored ones.
    pub(crate) fn header(&self, url: &Url, configured: &[u8]) -> Option<Vec<u8>> {
        let mut stored = self.0.matches(url);
        // The library would send `Secure` cookies to loopback addresses without TLS.
        stored.retain(|cookie| url.scheme() == "https" || cookie.secure() != Some(true));
        stored.sort_by_key(|cookie| std::cmp::Reverse(cookie.path.len()));
        let is_overridden = |pair: &str| {
            let name = pair.split('=').next().unwrap_or_default().trim();
            stored.iter().any(|cookie| cookie.name() == name)
        };
        let configured = to_text(configured);
        let kept = configured.split(';').map(str::trim);
        let kept = kept.filter(|pair| !pair.is_empty() && !is_overridden(pair));
        let mut pairs: Vec<String> = kept.map(str::to_owned).collect();
        pairs.extend(stored.iter().map(|cookie| match cookie.name_value() {
            (NO_NAME, value) => value.to_owned(),
            (name, value) => format!("{name}={value}"),
        }));
        (!pairs.is_empty()).then(|| to_bytes(&pairs.join("; ")))
    }

    /// The values of all cookies, without the quotes that a server removes when it reads them.
    pub(crate) fn values(&self) -> impl Iterator<Item = &str> {
        self.0.iter_any().map(|it| it.value().trim_matches('"'))
    }

    /// A hash of the contents, for detecting redirect loops. Expiry times are excluded.
    pub(crate) fn snapshot(&self) -> u64 {
        let hash = |cookie: &Cookie<'_>| {
            let key = (&cookie.domain, &*cookie.path, cookie.name_value());
            BuildHasherDefault::<DefaultHasher>::new().hash_one(key)
        };
        self.0.iter_any().map(hash).fold(0, u64::wrapping_add)
    }
}

fn to_text(bytes: &[u8]) -> String {
    let offset = |byte: u8| if byte.is_ascii() { 0 } else { BYTE_OFFSET };
    let code = |&byte: &u8| char::from_u32(offset(byte) + u32::from(byte));
    bytes.iter().filter_map(code).collect()
}

fn to_bytes(text: &str) -> Vec<u8> {
    let low_byte = |c: char| u32::from(c).to_le_bytes()[0];
    text.chars().map(low_byte).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The header sent to `to` after `from` has set the cookies in `set`.
    fn carried(from: &str, set: &[&str], to: &str) -> String {
        let mut jar = Jar::default();
        for line in set {
            jar.store(&Url::parse(from).unwrap(), line.as_bytes());
        }
        let header = jar.header(&Url::parse(to).unwrap(), b"own=1; a=old");
        String::from_utf8(header.unwrap()).unwrap()
    }

    #[test]
    fn cookies_match_by_domain_path_and_scheme() {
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
    fn a_cookie_can_be_replaced_and_deleted() {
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
    fn an_ip_address_has_no_subdomains() {
        let set = ["a=1; Domain=0.0.1"];
        let found = carried("http://127.0.0.1/", &set, "http://127.0.0.1/");
        assert_eq!(found, "own=1; a=old");
    }

    #[test]
    fn nameless_and_non_utf8_cookies_are_returned_unchanged() {
        let url = Url::parse("http://x/").unwrap();
        for line in [
            &b"token"[..],
            b"a=caf\xe9",
            b"a=\xc3\xa0",
            b"a=\"b c\"",
            b"a=%41",
        ] {
            let mut jar = Jar::default();
            jar.store(&url, line);
            assert_eq!(jar.header(&url, b"").as_deref(), Some(line));
        }
    }

    #[test]
    fn a_full_jar_accepts_only_replacements() {
        let lines: Vec<String> = (0..300).map(|n| format!("c{n}=1")).collect();
        let mut lines: Vec<&str> = lines.iter().map(String::as_str).collect();
        lines.push("c0=2");
        let header = carried("http://x/", &lines, "http://x/");
        assert_eq!(header.matches("; c").count(), COOKIES_MAX);
        assert!(header.ends_with("c199=1; c0=2"), "{header}");
    }
}
