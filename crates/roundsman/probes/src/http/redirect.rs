//! The redirect loop, shared by native checks and `/probe`.
//!
//! Every hop uses a new connection. Cookies are handled as in a browser. The target's own headers
//! are sent only to its origin, because any of them may be a secret.

use std::sync::Arc;

use model::Reason;
use net::{Endpoint, ProbeError, endpoint_of};
use url::Url;

use super::cookie::Jar;
use super::request::{Request, authority, path_of};
use super::response::Response;

/// The headers that are also sent to other origins.
const SAFE_HEADERS: [&str; 9] = [
    "Host",
    "User-Agent",
    "Accept",
    "Accept-Encoding",
    "Accept-Language",
    "Connection",
    "Content-Length",
    "Content-Type",
    "traceparent",
];

/// The behavior in which native checks and `/probe` differ.
pub(crate) trait Client {
    type Error: From<ProbeError>;
    /// Whether to fail before the limit is reached if the same request keeps recurring.
    const DETECTS_LOOPS: bool;

    /// Connects to `endpoint` and sends `request`, which is for `url`.
    async fn send(
        &mut self,
        request: &Request,
        url: &Url,
        endpoint: &Endpoint,
    ) -> Result<Response, Self::Error>;

    /// Whether to stop at `response` instead of following it.
    async fn is_final(&mut self, response: &Arc<Response>) -> Result<bool, Self::Error>;
}

pub(crate) const fn is_redirect(status: u16) -> bool {
    matches!(status, 301 | 302 | 303 | 307 | 308)
}

/// Follows the redirect that `request` received from `origin`, and up to `limit` in total.
/// Returns the final response. The cookies of all responses go to `jar`.
pub(crate) async fn follow<C: Client>(
    client: &mut C,
    jar: &mut Jar,
    mut request: Request,
    origin: Url,
    mut response: Arc<Response>,
    limit: u8,
) -> Result<Arc<Response>, C::Error> {
    let mut url = origin.clone();
    let mut visited = vec![(url.clone(), jar.snapshot())];
    jar.store_all(&url, &response);

    for _ in 0..limit {
        url = target(&url, &response)?;
        change_method(&mut request, response.status());
        // This releases its memory reservation before the next response may wait for one.
        drop(response);

        if C::DETECTS_LOOPS && matches!(&*request.method, "GET" | "HEAD") {
            let state = (url.clone(), jar.snapshot());
            // One repeat is allowed, because a server may track clients without cookies.
            if visited.iter().filter(|&earlier| *earlier == state).count() > 1 {
                let detail = format!("redirect loop detected at {}", redacted(&url));
                return Err(ProbeError::new(Reason::RedirectLoop, detail).into());
            }
            visited.push(state);
        }

        let endpoint = endpoint_of(&url).ok_or_else(|| unusable(&url))?;
        let next = redirected(&request, &origin, &url, jar);
        response = Arc::new(client.send(&next, &url, &endpoint).await?);
        jar.store_all(&url, &response);
        if client.is_final(&response).await? {
            return Ok(response);
        }
    }

    let last = redacted(&url);
    let detail = format!("too many redirects (limit: {limit}); the last redirect was to {last}");
    Err(ProbeError::new(Reason::RedirectLoop, detail).into())
}

/// Turns `request` into a GET where browsers do (RFC 9110, section 15.4).
fn change_method(request: &mut Request, status: u16) {
    let to_get = match status {
        303 => request.method != "HEAD",
        301 | 302 => request.method == "POST",
        _ => false,
    };
    if to_get {
        "GET".clone_into(&mut request.method);
        request.body.clear();
        for name in [
            "Content-Length",
            "Content-Type",
            "Content-Encoding",
            "Transfer-Encoding",
        ] {
            request.remove(name);
        }
    }
}

/// Adapts `request`, which was made for `origin`, to `url`.
fn redirected(request: &Request, origin: &Url, url: &Url, jar: &Jar) -> Request {
    let mut request = request.clone();
    request.path = path_of(url);
    if authority(origin) != authority(url) || origin.scheme() != url.scheme() {
        request.set("Host", authority(url));
    }
    if !is_same_origin(origin, url) {
        let is_safe = |name: &str| SAFE_HEADERS.iter().any(|it| it.eq_ignore_ascii_case(name));
        request.headers.retain(|(name, _)| is_safe(name));
    }
    if let Some(cookies) = jar.header(url, request.header("Cookie")) {
        request.set("Cookie", cookies);
    }
    request
}

/// The `Location` header, unless it is missing or empty.
pub(crate) fn location(response: &Response) -> Option<String> {
    let values = response.header("location");
    let value = values.first()?.trim_ascii();
    // Non-ASCII bytes are escaped one by one, because their charset is unknown.
    let escaped = value.iter().map(|&byte| match byte {
        0x80.. => format!("%{byte:02X}"),
        byte => char::from(byte).to_string(),
    });
    Some(escaped.collect()).filter(|escaped: &String| !escaped.is_empty())
}

fn target(from: &Url, response: &Response) -> Result<Url, ProbeError> {
    let bad = |detail: &str| ProbeError::new(Reason::BadRedirect, detail);
    let location = location(response).ok_or_else(|| bad("redirect has no Location header"))?;
    let next = from.join(&location);
    let mut next = next.map_err(|_| bad("the Location header is not a valid URL"))?;
    next.set_fragment(None);
    match next.scheme() {
        "http" | "https" => Ok(next),
        other => Err(bad(&format!(
            "cannot follow a redirect to {other}: only http and https are supported"
        ))),
    }
}

/// The error for a redirect to a host or port that cannot be used.
pub(crate) fn unusable(url: &Url) -> ProbeError {
    let detail = format!("invalid host or port in the redirect to {}", redacted(url));
    ProbeError::new(Reason::BadRedirect, detail)
}

/// The same scheme, host and port, or an upgrade from port 80 to 443 on the same host.
pub(super) fn is_same_origin(from: &Url, next: &Url) -> bool {
    let ports = (from.port_or_known_default(), next.port_or_known_default());
    let is_upgrade =
        from.scheme() == "http" && next.scheme() == "https" && ports == (Some(80), Some(443));
    let is_same = from.scheme() == next.scheme() && ports.0 == ports.1;
    from.host() == next.host() && (is_upgrade || is_same)
}

/// A URL without credentials, query, path parameters or the keys in its path.
pub(crate) fn redacted(url: &Url) -> String {
    format!(
        "{}://{}{}",
        url.scheme(),
        authority(url),
        model::redact::url(url.path())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgrade_to_https_keeps_the_origin() {
        let table = [
            ("http://a/", "http://a/x", true),
            ("http://a/", "https://a/", true),
            ("https://a/", "http://a/", false),
            ("http://a:1/", "http://a:2/", false),
            ("http://a/", "https://a:8443/", false),
            ("http://a:8080/", "https://a/", false),
            ("http://a/", "http://b/", false),
        ];
        for (from, next, same) in table {
            let url = |text: &str| Url::parse(text).unwrap();
            assert_eq!(
                is_same_origin(&url(from), &url(next)),
                same,
                "{from} to {next}"
            );
        }
    }
}
