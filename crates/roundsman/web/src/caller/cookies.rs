//! Reads and writes the cookies of the web UI.

use agent::handle::NodeHandle;
use axum::http::{HeaderMap, header};
use cookie::time::Duration;
use cookie::{Cookie, SameSite};

/// The lifetime of a cookie that outlasts sessions.
pub(crate) const YEAR_SECONDS: i64 = 365 * 86_400;

/// The names and values of a request's cookies.
pub(crate) fn cookies(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    // Other applications on the host may have cookies that are not UTF-8, which must not hide ours.
    let lines = headers.get_all(header::COOKIE).iter();
    lines
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b';'))
        .filter_map(|pair| Cookie::parse(str::from_utf8(pair).ok()?).ok())
        .filter_map(|cookie| cookie.name_raw().zip(cookie.value_raw()))
}

/// Where a browser sends a cookie.
#[derive(Clone, Debug)]
pub(crate) struct Scope {
    pub(crate) path: String,
    pub(crate) is_secure: bool,
}

impl Scope {
    /// The pages of the web UI, for the browser that sent `headers`.
    pub(crate) fn of(handle: &NodeHandle, headers: &HeaderMap) -> Self {
        // A proxy may terminate TLS, so the browser's own view of the scheme comes first.
        // After a redirect from another site, the origin may be `null`.
        let is_secure = match headers.get(header::ORIGIN).filter(|it| *it != "null") {
            Some(origin) => origin.as_bytes().starts_with(b"https://"),
            None => handle.settings().secured.is_some() || has_https_address(handle, headers),
        };
        let prefix = handle.prefix();
        let path = if prefix.is_empty() { "/" } else { &prefix };
        Self {
            path: path.to_owned(),
            is_secure,
        }
    }

    /// The same for all paths of the host.
    pub(crate) fn widened(&self) -> Self {
        Self {
            path: "/".to_owned(),
            is_secure: self.is_secure,
        }
    }

    /// The `Set-Cookie` value of a cookie that lasts `seconds`, or else until the browser is closed.
    pub(crate) fn set(&self, name: &str, value: &str, seconds: Option<i64>) -> String {
        let mut cookie = Cookie::new(name, value);
        cookie.set_path(&self.path);
        cookie.set_http_only(true);
        // With `Strict`, a link in a notification would open the page signed out.
        cookie.set_same_site(SameSite::Lax);
        cookie.set_secure(self.is_secure);
        cookie.set_max_age(seconds.map(Duration::seconds));
        cookie.to_string()
    }

    /// The `Set-Cookie` value that removes a cookie.
    pub(crate) fn remove(&self, name: &str) -> String {
        self.set(name, "", Some(0))
    }
}

/// Whether the browser uses a public address with HTTPS.
///
/// One from the Access page may be wrong, and a `Secure` cookie over HTTP would keep the administrator from
/// correcting it. Browsers send `Sec-Fetch-Site` only where they accept such a cookie.
fn has_https_address(handle: &NodeHandle, headers: &HeaderMap) -> bool {
    let page = handle.page();
    let host = page
        .strip_prefix("https://")
        .and_then(|it| it.split('/').next());
    host.is_some_and(|host| {
        handle.settings().url.is_some()
            || headers.contains_key("sec-fetch-site")
            || headers.get(header::HOST).is_some_and(|it| it == host)
    })
}
