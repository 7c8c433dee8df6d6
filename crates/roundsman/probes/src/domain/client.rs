//! Fetches and caches the documents of registries, for all targets and threads of a process.
//!
//! One check at a time requests a document, while the others wait. Failures are cached too, so the
//! load on a registry depends neither on the number of targets nor on their intervals.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base::Wall;
use model::{InconclusiveReason, Reason};
use net::connect::connect;
use net::{Clock, Endpoint, ProbeError, Trace, endpoint_of, lock};
use tokio::time::{sleep, timeout};
use url::Url;

use super::bootstrap::Bootstrap;
use super::recent::Recent;
use super::registration::Registration;
use super::server::{Backoff, RATE_LIMIT_PAUSE, Server, queued};
use crate::Run;
use crate::http::cookie::Jar;
use crate::http::exchange;
use crate::http::follow::secure_for;
use crate::http::oauth2::grant::retry_after;
use crate::http::redirect::{self, is_redirect, unusable};
use crate::http::request::{Request, authority};
use crate::http::response::{Body, ReadOptions, Response};

/// How long a document is used while it cannot be refreshed.
const USABLE_FOR: Duration = Duration::from_hours(7 * 24);
/// The first and the longest pause after a request for a document has failed.
const DOCUMENT_PAUSE: (Duration, Duration) = (Duration::from_mins(1), Duration::from_mins(30));
/// A request may take this long even if the target's timeout is shorter, because the default
/// timeout is too short for many registries.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a single check waits for its turn. Unlike a scheduled check, it has no next attempt.
const SINGLE_WAIT_MAX: Duration = Duration::from_mins(1);
const REDIRECTS_MAX: u8 = 5;
const READ: ReadOptions = ReadOptions {
    bodiless: false,
    head: true,
    redirect: true,
    body: Body::Store,
    max_body: 1 << 20,
};

/// A digest of a target's address rules, proxy and TLS options. A target must not receive a
/// document that these settings would deny it.
pub(super) type Route = [u8; 32];

/// The cached documents, and the state of each server.
#[derive(Default)]
pub(crate) struct Registries {
    bootstraps: Recent<(Route, String), Entry<Bootstrap>, 16>,
    /// Has room for a registry's and a registrar's record of 100,000 domains.
    registrations: Recent<(Route, String), Entry<Registration>, 200_000>,
    servers: Recent<String, Mutex<Server>, 4_096>,
    /// How far a test has advanced the clocks.
    #[cfg(test)]
    pub(super) ahead: Mutex<Duration>,
}

impl Registries {
    /// The monotonic and the wall-clock time.
    pub(super) fn now(&self) -> (Instant, Wall) {
        let now = (Instant::now(), Clock::start().wall());
        #[cfg(test)]
        let now = {
            let ahead = *lock(&self.ahead);
            (now.0 + ahead, model::alerting::after(now.1, ahead))
        };
        now
    }
}

/// A response that can be cached.
pub(super) trait Document {
    /// How long it is used without another request.
    fn fresh_for(&self, received: Wall) -> Duration;
}

/// A document, and the time of the request for it.
pub(super) struct Received<T> {
    pub(super) document: T,
    pub(super) wall: Wall,
    at: Instant,
}

/// A document, with the error that prevented its refresh if it is no longer fresh.
pub(super) type Lookup<T> = Result<(Arc<Received<T>>, Option<ProbeError>), ProbeError>;

struct Entry<T> {
    /// Held during a request.
    requesting: tokio::sync::Mutex<()>,
    state: Mutex<(Option<Arc<Received<T>>>, Backoff)>,
}

impl<T> Default for Entry<T> {
    fn default() -> Self {
        Self {
            requesting: tokio::sync::Mutex::default(),
            state: Mutex::default(),
        }
    }
}

impl<T: Document> Entry<T> {
    /// The result of a lookup, unless a request is due.
    fn cached(&self, now: Instant) -> Option<Lookup<T>> {
        let (last, backoff) = {
            let state = lock(&self.state);
            (state.0.clone(), state.1.check(now))
        };
        match last.filter(|it| now < it.at + it.document.fresh_for(it.wall)) {
            Some(fresh) => Some(Ok((fresh, None))),
            None => backoff.err().map(|error| self.stale(now, error)),
        }
    }

    fn stale(&self, now: Instant, error: ProbeError) -> Lookup<T> {
        let last = lock(&self.state).0.clone();
        match last.filter(|it| now < it.at + USABLE_FOR) {
            Some(last) => Ok((last, Some(error))),
            None => Err(error),
        }
    }
}

/// Why a request returned no document.
pub(super) enum Failure {
    /// The server is paused or busy, so it was not contacted.
    Deferred(ProbeError),
    /// The address rules deny the server.
    Denied(ProbeError),
    /// What went wrong, and how long the server wants no further request.
    Server(String, Duration),
}

impl From<ProbeError> for Failure {
    fn from(error: ProbeError) -> Self {
        match error.reason() {
            Some(Reason::Denied) => Self::Denied(error),
            _ => Self::Server(error.description(), Duration::ZERO),
        }
    }
}

/// The lookups of one check.
pub(super) struct Client<'a> {
    run: &'a Run<'a>,
    registries: &'a Registries,
    route: Route,
    /// The check waits for its turn until this time.
    deadline: Instant,
    /// The host and port of the latest request.
    host: String,
}

impl<'a> Client<'a> {
    pub(super) fn new(run: &'a Run<'a>, route: Route) -> Self {
        Self {
            run,
            registries: &run.shared.registries,
            route,
            deadline: match run.idle {
                Some(_) => run.until,
                None => run.until.max(Instant::now() + SINGLE_WAIT_MAX),
            },
            host: String::new(),
        }
    }

    pub(super) async fn bootstrap(&mut self, url: &Url) -> Lookup<Bootstrap> {
        let key = (self.route, url.to_string());
        let entry = self.registries.bootstraps.get(key);
        let parse = |response: &Response, body: &[u8]| Bootstrap::parse(response.status(), body);
        self.get(&entry, url, parse).await
    }

    pub(super) async fn registration(&mut self, url: &Url, domain: &str) -> Lookup<Registration> {
        // A faulty registry may give several domains the same link to a registrar.
        let key = (self.route, format!("{domain} {url}"));
        let entry = self.registries.registrations.get(key);
        let parse = |response: &Response, body: &[u8]| Registration::parse(domain, response, body);
        self.get(&entry, url, parse).await
    }

    /// Looks up a name below a private suffix at the registry of its parent. A refusal is no failure
    /// of the server, which would pause the requests for all its other domains.
    pub(super) async fn private_registration(
        &mut self,
        url: &Url,
        domain: &str,
    ) -> Lookup<Registration> {
        let entry = (self.registries.registrations).get((self.route, url.to_string()));
        let parse =
            |response: &Response, body: &[u8]| Registration::parse_private(domain, response, body);
        self.get(&entry, url, parse).await
    }

    async fn get<T: Document>(
        &mut self,
        entry: &Entry<T>,
        url: &Url,
        parse: impl Fn(&Response, &[u8]) -> Result<T, String>,
    ) -> Lookup<T> {
        if let Some(cached) = entry.cached(self.now()) {
            return cached;
        }

        let Ok(_requesting) = timeout(self.time_left(), entry.requesting.lock()).await else {
            return entry.stale(self.now(), queued(&authority(url)));
        };
        if let Some(cached) = entry.cached(self.now()) {
            return cached;
        }

        // The time before the request, because a renewal may follow at any moment after it.
        let (at, wall) = self.registries.now();
        let response = Box::pin(self.fetch(url)).await;
        let server = self.registries.servers.get(self.host.clone());

        let error = match response.and_then(|it| read(&it, parse)) {
            Ok(document) => {
                let received = Arc::new(Received { document, wall, at });
                *lock(&entry.state) = (Some(Arc::clone(&received)), Backoff::default());
                lock(&server).succeed();
                return Ok((received, None));
            }
            Err(Failure::Deferred(error)) => return entry.stale(self.now(), error),
            Err(Failure::Denied(error)) => error,
            Err(Failure::Server(detail, pause)) => {
                let detail = format!("{}: {detail}", self.host);
                let error = ProbeError::local(InconclusiveReason::RegistryUnavailable, detail);
                lock(&server).fail(self.now(), pause, &error);
                error
            }
        };

        let now = self.now();
        lock(&entry.state).1.fail(now, DOCUMENT_PAUSE, &error);
        entry.stale(now, error)
    }

    /// Requests `url` and follows its redirects.
    async fn fetch(&mut self, url: &Url) -> Result<Arc<Response>, Failure> {
        let accept = "application/rdap+json, application/json";
        let headers = vec![("Accept".to_owned(), accept.to_owned())];
        let request = Request::new("GET", url, headers, None, false);
        self.host = authority(url);
        let endpoint = endpoint_of(url).ok_or_else(|| unusable(url))?;
        let response = self.send_in_turn(&request, url, &endpoint, self.time_left());
        let response = Arc::new(response.await?);
        if !is_redirect(response.status()) {
            return Ok(response);
        }
        let jar = &mut Jar::default();
        redirect::follow(self, jar, request, url.clone(), response, REDIRECTS_MAX).await
    }

    async fn send_in_turn(
        &mut self,
        request: &Request,
        url: &Url,
        endpoint: &Endpoint,
        wait_max: Duration,
    ) -> Result<Response, Failure> {
        self.host = authority(url);
        let server = self.registries.servers.get(self.host.clone());
        let wait = lock(&server).reserve(self.now(), wait_max, &self.host);
        sleep(wait.map_err(Failure::Deferred)?).await;
        let pause = lock(&server).backoff.check(self.now());
        pause.map_err(Failure::Deferred)?;

        // The server's address, timings and certificate are not those of the target.
        let trace = Trace::start();
        let limit = self.run.timeout.max(REQUEST_TIMEOUT);
        let options = self.run.options;
        let shared = self.run.shared;
        let run = Run::new(options, shared, &trace, Instant::now(), limit);

        let attempts = std::pin::pin!(async {
            loop {
                match send(&run, request, url, endpoint).await {
                    Err(error) if run.retries_with_openssl(&error) => {}
                    result => return result,
                }
            }
        });
        let response = trace.until(run.until, attempts).await;
        Ok(response.unwrap_or_else(|| Err(trace.timed_out(limit)))?)
    }

    fn now(&self) -> Instant {
        self.registries.now().0
    }

    fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}

impl redirect::Client for Client<'_> {
    type Error = Failure;
    const DETECTS_LOOPS: bool = true;

    async fn send(
        &mut self,
        request: &Request,
        url: &Url,
        endpoint: &Endpoint,
    ) -> Result<Response, Failure> {
        // Giving up now would waste the request that led here.
        let wait_max = self.time_left() + REQUEST_TIMEOUT;
        self.send_in_turn(request, url, endpoint, wait_max).await
    }

    async fn is_final(&mut self, response: &Arc<Response>) -> Result<bool, Failure> {
        Ok(!is_redirect(response.status()))
    }
}

async fn send(
    run: &Run<'_>,
    request: &Request,
    url: &Url,
    endpoint: &Endpoint,
) -> Result<Response, ProbeError> {
    let secure = (url.scheme() == "https")
        .then(|| secure_for(run, &endpoint.host).ok_or_else(|| unusable(url)))
        .transpose()?;
    let socket = connect(run, endpoint, secure.as_ref(), false).await?;
    let mut response = Response::new(READ);
    exchange::once(run, socket, endpoint, &request.bytes(), &mut response).await?;
    Ok(response)
}

fn read<T>(
    response: &Response,
    parse: impl Fn(&Response, &[u8]) -> Result<T, String>,
) -> Result<T, Failure> {
    let body = response.text().unwrap_or_default();
    parse(response, &body).map_err(|detail| {
        let unspecified = (response.status() == 429).then_some(RATE_LIMIT_PAUSE);
        let pause = retry_after(response).or(unspecified);
        Failure::Server(detail, pause.unwrap_or_default())
    })
}
