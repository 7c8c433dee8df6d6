//! The redirect policy of native checks: which response is evaluated, and how each hop connects.

use std::sync::Arc;

use model::Reason;
use net::connect::connect;
use net::{Alpn, Endpoint, Host, ProbeError, TlsOptions, TlsTarget, name_of};
use url::Url;

use super::cookie::Jar;
use super::expect::check_status;
use super::prepare::PreparedHttp;
use super::redirect::{self, Client, is_redirect, is_same_origin, location, redacted, unusable};
use super::request::Request;
use super::response::{ReadOptions, Response};
use super::{excerpt, exchange};
use crate::Run;

/// Follows the redirect in `response`, and those after it, and evaluates the final response.
pub(crate) async fn check(
    run: &Run<'_>,
    http: &PreparedHttp,
    response: Response,
) -> Result<(), ProbeError> {
    let mut check = Check::new(run, http, http.read_options());
    let response = Arc::new(response);
    if check.is_final(&response).await? {
        return Ok(());
    }
    let (request, url) = origin(run, http).ok_or_else(unparsable)?;
    let jar = &mut Jar::default();
    let last = redirect::follow(&mut check, jar, request, url, response, http.redirects);
    last.await.map(drop)
}

fn unparsable() -> ProbeError {
    let detail = "cannot rebuild the request for the redirect";
    ProbeError::new(Reason::BadRedirect, detail)
}

/// Consecutive requests that share cookies.
#[derive(Default)]
pub(crate) struct Session {
    pub(crate) jar: Jar,
    /// The response that decided the result of the last request.
    pub(crate) last: Option<Arc<Response>>,
}

impl Session {
    /// Sends a request, follows redirects if configured, and evaluates the final response.
    /// A secret body is not sent to another origin.
    pub(crate) async fn send(
        &mut self,
        run: &Run<'_>,
        http: &PreparedHttp,
        read: ReadOptions,
        is_body_secret: bool,
    ) -> Result<(), ProbeError> {
        self.last = None;
        excerpt::forget(run);

        let run = &run.extended(run.trace.untimed_total());
        let mut check = Check::new(run, http, ReadOptions { head: true, ..read });
        let (request, url) = origin(run, http).ok_or_else(unparsable)?;
        check.body_origin = is_body_secret.then(|| Box::new(url.clone()));

        let mut first = request.clone();
        if let Some(cookies) = self.jar.header(&url, request.header("Cookie")) {
            first.set("Cookie", cookies);
        }
        let response = Arc::new(check.send(&first, &url, &run.options.endpoint).await?);
        self.jar.store_all(&url, &response);

        let result = match check.is_final(&response).await {
            Ok(false) => {
                let jar = &mut self.jar;
                let limit = http.redirects;
                let last = redirect::follow(&mut check, jar, request, url, response, limit);
                last.await.map(drop)
            }
            result => result.map(drop),
        };
        self.last = check.last;
        result
    }
}

struct Check<'a> {
    run: &'a Run<'a>,
    http: &'a PreparedHttp,
    read: ReadOptions,
    /// The only origin that may receive the request body, if that is restricted.
    body_origin: Option<Box<Url>>,
    /// The latest request, unless it is the prepared one.
    sent: Option<Box<[u8]>>,
    /// The response with which the check passed or failed.
    last: Option<Arc<Response>>,
}

impl<'a> Check<'a> {
    const fn new(run: &'a Run<'a>, http: &'a PreparedHttp, read: ReadOptions) -> Self {
        Self {
            run,
            http,
            read,
            body_origin: None,
            sent: None,
            last: None,
        }
    }
}

impl Client for Check<'_> {
    type Error = ProbeError;
    const DETECTS_LOOPS: bool = true;

    async fn send(
        &mut self,
        request: &Request,
        url: &Url,
        endpoint: &Endpoint,
    ) -> Result<Response, ProbeError> {
        if let Some(origin) = &self.body_origin
            && !request.body.is_empty()
            && !is_same_origin(origin, url)
        {
            let detail = format!(
                "a body with captured values is not redirected to another origin ({}); set 'url' \
                 to the final URL",
                redacted(url)
            );
            return Err(ProbeError::new(Reason::BadRedirect, detail));
        }

        let secure = (url.scheme() == "https")
            .then(|| secure_for(self.run, &endpoint.host).ok_or_else(|| unusable(url)))
            .transpose()?;
        let socket = connect(self.run, endpoint, secure.as_ref(), false).await?;

        let mut response = self.http.response(ReadOptions {
            bodiless: request.method == "HEAD",
            ..self.read
        });
        let request = self.sent.insert(request.bytes());
        exchange::once(self.run, socket, endpoint, request, &mut response).await?;
        Ok(response)
    }

    /// True if the check passes with this response; an error if it fails.
    async fn is_final(&mut self, response: &Arc<Response>) -> Result<bool, ProbeError> {
        let expected = self.http.status.ranges();
        let status = response.status();
        self.run.trace.record_status(status);

        let contains = |&(from, to): &(u16, u16)| (from..=to).contains(&status);
        let is_last = self.http.redirects == 0
            || !is_redirect(status)
            || expected.iter().any(contains) && location(response).is_none();
        // `302` expects the redirect itself, whereas `200-399` applies to the final response.
        let only_redirects = |&(from, to): &(u16, u16)| from >= 300 && to <= 399;
        if !is_last && !expected.iter().any(|it| only_redirects(it) && contains(it)) {
            return Ok(false);
        }

        let result = match (
            check_status(&self.http.status, status),
            &self.http.conditions,
        ) {
            (Ok(()), Some(conditions)) => conditions.check(self.run, response).await,
            (result, _) => result,
        };

        // If other statuses are also expected, a later response may still pass.
        let may_continue = !is_last && !expected.iter().all(only_redirects);
        match result {
            Err(error) if may_continue && error.reason().is_some() => Ok(false),
            result => {
                self.last = Some(Arc::clone(response));
                if let Err(error) = &result {
                    let request = self.sent.as_ref().unwrap_or(&self.http.request);
                    excerpt::record(self.run, error, request, response);
                }
                result.map(|()| true)
            }
        }
    }
}

/// Recovers the first request and its URL from the prepared bytes.
fn origin(run: &Run<'_>, http: &PreparedHttp) -> Option<(Request, Url)> {
    let mut request = Request::parse(&http.request)?;
    request.set("Connection", "close");
    let scheme = if run.options.starts_secure {
        "https"
    } else {
        "http"
    };
    let url = format!("{scheme}://{}{}", run.options.endpoint, request.path);
    Some((request, Url::parse(&url).ok()?))
}

/// The target's TLS settings. Its `server_name` applies only to its own host.
pub(crate) fn secure_for(run: &Run<'_>, host: &Host) -> Option<TlsTarget> {
    let own = run.options.secure.as_deref();
    let name = name_of(host)?;
    match own {
        Some(secure) if *host == run.options.endpoint.host => Some(secure.clone()),
        Some(secure) => Some(TlsTarget {
            name,
            host: None,
            ..secure.clone()
        }),
        None => Some(TlsTarget {
            setup: run.shared.tls.get(TlsOptions::new(Alpn::Http)).ok()?,
            name,
            host: None,
            valid_for: None,
            min_version: None,
        }),
    }
}
