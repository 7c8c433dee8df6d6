//! Where redirects lead: resolved as browsers do, followed with what may travel along.
//!
//! Every hop is a fresh connection, guarded like the first one. Cookies travel as in a browser;
//! the target's own headers go only to its own place, since any of them may be a secret.
//! Start reading at [`follow`].
//! Does not know how a request is sent.

use std::sync::Arc;

use health::{Phase, Reason};
use net::connect::connect;
use net::endpoint::{Host, endpoint_of, name_of};
use net::proxy;
use net::tls::{Alpn, TlsOptions, TlsTarget};
use net::trace::ProbeError;
use url::Url;

use super::cookie::Jar;
use super::expect::check_status;
use super::http2;
use super::prepare::PreparedHttp;
use super::request::{Request, authority, path_of};
use super::response::Response;
use super::run::converse;
use crate::Run;

/// Whether an answer with this status sends elsewhere.
pub(crate) const fn is_redirect(status: u16) -> bool {
    matches!(status, 301 | 302 | 303 | 307 | 308)
}

/// The result of the check if it ends at this response; `None` if the redirect is to be followed.
async fn conclude(
    run: &Run<'_>,
    ask: &PreparedHttp,
    response: &Arc<Response>,
) -> Option<Result<(), ProbeError>> {
    let status = response.status();
    run.trace.answered(status);
    let holds = |&(from, to): &(u16, u16)| (from..=to).contains(&status);
    let is_last =
        !is_redirect(status) || ask.status.iter().any(holds) && location(response).is_none();
    // 302 names a redirect; 200-399 says that any answer will do, and the last one counts.
    let names_redirects = |&(from, to): &(u16, u16)| from >= 300 && to <= 399;
    let mut named = ask.status.iter().filter(|range| names_redirects(range));
    if !is_last && !named.any(holds) {
        return None;
    }
    let result = match (check_status(&ask.status, status), &ask.conditions) {
        (Ok(()), Some(conditions)) => conditions.check(run, response).await,
        (result, _) => result,
    };
    let has_failed = result.as_ref().is_err_and(|fault| fault.reason().is_some());
    (is_last || !has_failed || ask.status.iter().all(names_redirects)).then_some(result)
}

/// Follows the redirect in `response`, and those after it, and evaluates the final response.
pub(crate) async fn follow(
    run: &Run<'_>,
    ask: &PreparedHttp,
    response: Response,
) -> Result<(), ProbeError> {
    let mut response = Arc::new(response);
    if let Some(result) = conclude(run, ask, &response).await {
        return result;
    }
    let (own, mut url) = origin(run, ask)
        .ok_or_else(|| ProbeError::new(Reason::BadRedirect, "the request can't be sent again"))?;
    let mut way = Way::new(url.clone(), own);
    let mut seen = vec![(url.clone(), Jar::default())];
    let mut wanted = ask.wanted();
    for _ in 0..ask.redirects {
        let next = way.follow(&url, &response)?;
        let here = (next.clone(), way.jar.clone());
        let is_get = way.own.method == "GET" || way.own.method == "HEAD";
        // Once may be a server that remembers who has been there by other means than cookies.
        if is_get && seen.iter().filter(|&before| *before == here).count() > 1 {
            return Err(ProbeError::new(
                Reason::RedirectLoop,
                format!("{} again", shown(&next)),
            ));
        }
        seen.push(here);
        wanted.bodiless = way.own.method == "HEAD";
        // Its memory reservation is released before the next response may wait for one.
        drop(response);
        let mut received = Response::new(wanted);
        hop(run, &way.request(&next), &next, &mut received).await?;
        response = Arc::new(received);
        if let Some(result) = conclude(run, ask, &response).await {
            return result;
        }
        url = next;
    }
    let detail = format!(
        "more than {} redirects, the last to {}",
        ask.redirects,
        shown(&url)
    );
    Err(ProbeError::new(Reason::RedirectLoop, detail))
}

/// What is carried along from answer to answer.
pub(crate) struct Way {
    /// Where the target's own request goes, and its secrets with it.
    start: Url,
    pub(crate) own: Request,
    jar: Jar,
}

impl Way {
    /// The way that begins with `own` at `start`.
    pub(crate) fn new(start: Url, own: Request) -> Self {
        let jar = Jar::default();
        Self { start, own, jar }
    }

    /// Takes along what the answer from `url` gives, and says where it sends.
    pub(crate) fn follow(&mut self, url: &Url, response: &Response) -> Result<Url, ProbeError> {
        for line in response.header("set-cookie") {
            self.jar.take(url, line);
        }
        let next = target(url, response)?;
        self.rewrite(response.status());
        Ok(next)
    }

    /// An answer may turn the request into one that only asks.
    fn rewrite(&mut self, status: u16) {
        let to_get = match status {
            303 => self.own.method != "HEAD",
            301 | 302 => self.own.method == "POST",
            _ => false,
        };
        if to_get {
            "GET".clone_into(&mut self.own.method);
            self.own.body.clear();
            for name in [
                "Content-Length",
                "Content-Type",
                "Content-Encoding",
                "Transfer-Encoding",
            ] {
                self.own.remove(name);
            }
        }
    }

    /// The request that belongs to `next`.
    pub(crate) fn request(&self, next: &Url) -> Request {
        let mut request = self.own.clone();
        request.path = path_of(next);
        if authority(&self.start) != authority(next) || self.start.scheme() != next.scheme() {
            request.set("Host", authority(next));
        }
        if !is_same_place(&self.start, next) {
            let is_plain = |name: &str| PLAIN.iter().any(|plain| plain.eq_ignore_ascii_case(name));
            request.headers.retain(|(name, _)| is_plain(name));
        }
        if let Some(cookies) = self.jar.header(next, request.header("Cookie")) {
            request.set("Cookie", cookies);
        }
        request
    }
}

/// The target's own request and URL, taken from its bytes.
fn origin(run: &Run<'_>, ask: &PreparedHttp) -> Option<(Request, Url)> {
    let mut request = Request::parse(&ask.request)?;
    request.set("Connection", "close");
    let scheme = if run.options.starts_secure {
        "https"
    } else {
        "http"
    };
    let endpoint = &run.options.endpoint;
    let host = match &endpoint.host {
        Host::Ip(std::net::IpAddr::V6(ip)) => format!("[{ip}]"),
        Host::Ip(ip) => ip.to_string(),
        Host::Name(name) => name.as_ref().to_owned(),
    };
    let url = format!("{scheme}://{host}:{}{}", endpoint.port, request.path);
    Some((request, Url::parse(&url).ok()?))
}

/// Where an answer sends, if it says so: an empty Location says nothing.
pub(crate) fn location(response: &Response) -> Option<String> {
    let values = response.header("location");
    let value = values.first()?.trim_ascii();
    // Bytes beyond ASCII go back as they came, whatever they mean to the server.
    let written = value.iter().map(|&byte| match byte {
        0x80.. => format!("%{byte:02X}"),
        byte => char::from(byte).to_string(),
    });
    Some(written.collect()).filter(|written: &String| !written.is_empty())
}

/// The URL that an answer sends to.
fn target(from: &Url, response: &Response) -> Result<Url, ProbeError> {
    let bad = |detail: &str| ProbeError::new(Reason::BadRedirect, detail);
    let location = location(response).ok_or_else(|| bad("no Location"))?;
    let mut next = from
        .join(&location)
        .map_err(|_| bad("Location is not a URL"))?;
    next.set_fragment(None);
    if !matches!(next.scheme(), "http" | "https") {
        return Err(bad(&format!(
            "to {}: only http and https are followed",
            next.scheme()
        )));
    }
    Ok(next)
}

/// The headers that go wherever a redirect leads.
const PLAIN: [&str; 8] = [
    "Host",
    "User-Agent",
    "Accept",
    "Accept-Encoding",
    "Accept-Language",
    "Connection",
    "Content-Length",
    "Content-Type",
];

/// The same host and port, or the same host's ordinary step from port 80 to port 443.
fn is_same_place(from: &Url, next: &Url) -> bool {
    let ports = (from.port_or_known_default(), next.port_or_known_default());
    let is_secured =
        from.scheme() == "http" && next.scheme() == "https" && ports == (Some(80), Some(443));
    let is_same = from.scheme() == next.scheme() && ports.0 == ports.1;
    from.host() == next.host() && (is_secured || is_same)
}

/// One more request and its answer.
async fn hop(
    run: &Run<'_>,
    request: &Request,
    url: &Url,
    response: &mut Response,
) -> Result<(), ProbeError> {
    let bad = || {
        ProbeError::new(
            Reason::BadRedirect,
            format!("{} can't be asked", shown(url)),
        )
    };
    let endpoint = endpoint_of(url).ok_or_else(bad)?;
    let secure = if url.scheme() == "https" {
        Some(secure_for(run, &endpoint.host).ok_or_else(bad)?)
    } else {
        None
    };
    let mut socket = connect(run, &endpoint, secure.as_ref(), false).await?;
    let request = request.bytes();
    if http2::is_chosen(&socket) {
        return Box::pin(http2::converse(run, socket, &request, response)).await;
    }
    let request = proxy::proxied_request(run, &request, url.scheme() == "https", &endpoint);
    converse(run, &mut socket, &request, response).await?;
    run.enter(Phase::Transfer);
    socket.close(run.options.close);
    Ok(())
}

/// The target's TLS settings; its own server name only for its own host.
fn secure_for(run: &Run<'_>, host: &Host) -> Option<TlsTarget> {
    let own = run.options.secure.as_deref();
    let name = name_of(host)?;
    match own {
        Some(secure) if *host == run.options.endpoint.host => Some(secure.clone()),
        Some(secure) => Some(TlsTarget {
            name,
            ..secure.clone()
        }),
        None => Some(TlsTarget {
            setup: run.shared.tls.of(TlsOptions::usual(Alpn::Http)).ok()?,
            name,
            valid_for: None,
            min_version: None,
        }),
    }
}

/// A URL without what may be secret in it.
pub(crate) fn shown(url: &Url) -> String {
    format!(
        "{}://{}{}",
        url.scheme(),
        authority(url),
        health::redact::parameters(url.path())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_origin_or_its_step_to_https_is_the_same_place() {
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
                is_same_place(&url(from), &url(next)),
                same,
                "{from} to {next}"
            );
        }
    }
}
