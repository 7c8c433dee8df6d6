//! The token that all targets with the same OAuth2 settings share.
//!
//! One check at a time requests a token, within its own timeout, while the others wait. Failures
//! are shared too, so the load on the endpoint does not depend on the number of targets.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use model::{Phase, Reason, SecretSource};
use net::{Alpn, ConnectOptions, Family, ProbeError, Trace, endpoint_of, lock};
use tokio::time::timeout;

use super::OAuth2;
use super::grant::{ACTIVITY, Denied, Grant, Issued, Style};
use crate::http::Http;
use crate::http::secret_file::{FRESH_FOR, SecretFile};
use crate::{Preparer, Run};

/// The lifetime of a token whose response specifies none.
const DEFAULT_LIFETIME: Duration = Duration::from_mins(5);
/// A token is refreshed this long before it expires, but not in the first half of its lifetime.
const REFRESH_MARGIN: Duration = Duration::from_mins(1);
/// The delay after a failed request starts at one second and doubles this many times.
const DOUBLINGS_MAX: u32 = 3;
/// The same after a client error, which rarely goes away by itself and may lock the account.
const DOUBLINGS_AFTER_REJECTION_MAX: u32 = 8;
/// On average, a rejected token is replaced at most this often.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
/// The number of replacements that may be made in advance of that rate.
const RENEWAL_BURST: u32 = 2;

/// One client of a token endpoint.
pub(crate) struct Client {
    grant: Grant,
    options: ConnectOptions,
    secret_file: Option<Arc<SecretFile>>,
    /// Held during a token request.
    requesting: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

pub(crate) struct Token {
    pub(crate) scheme: Box<str>,
    pub(crate) value: Arc<str>,
    pub(crate) received: Instant,
    refresh_at: Instant,
    expires: Instant,
}

#[derive(Default)]
struct State {
    secret: Arc<str>,
    style: Style,
    token: Option<Arc<Token>>,
    failure: Option<Failure>,
    /// When the replacements so far will have been paid off at [`RENEWAL_INTERVAL`].
    renewals_until: Option<Instant>,
}

struct Failure {
    error: ProbeError,
    /// The number of consecutive failures before this one.
    earlier: u32,
    retry_at: Instant,
    /// How long the request had been pending, if it was abandoned.
    waited: Option<Duration>,
}

impl Preparer<'_> {
    /// The client uses the proxy and the resolver of `http`.
    pub(in crate::http) fn oauth2(&mut self, oauth2: &OAuth2, http: &Http) -> Option<Arc<Client>> {
        let scopes = oauth2.scopes.iter().map(|scope| self.expanded(scope));
        let scopes = scopes.collect::<Option<_>>()?;
        let parameters = oauth2.endpoint_params.iter();
        let parameters = parameters.map(|(k, v)| Some((k.as_ref().to_owned(), self.expanded(v)?)));
        let parameters = parameters.collect::<Option<_>>()?;
        let grant = Grant {
            url: self.url(&oauth2.token_url)?,
            client_id: self.expanded(&oauth2.client_id)?,
            scopes,
            parameters,
        };

        let (secret, secret_file) = match &oauth2.client_secret {
            Some(SecretSource::File(path)) => (String::new(), Some(self.secret_file(path)?)),
            Some(source) => (self.secret(source)?, None),
            None => (String::new(), None),
        };

        let tls = (grant.url.scheme() == "https").then_some((&oauth2.tls, None, Alpn::Http));
        let options = self.options(endpoint_of(&grant.url)?, Family::Any, tls)?;
        let options = self.routed(http, options)?;

        // A target must not receive a token that its own address rules or TLS options would deny it.
        let secure = options.secure.as_deref();
        let connection = (
            &options.guard,
            secure.map(|tls| (Arc::as_ptr(&tls.setup), &tls.name, tls.min_version)),
            [&http.proxy, &http.resolver].map(|it| it.as_deref().map(self.expander())),
        );
        let path = secret_file.as_deref().map(SecretFile::path);
        let key = format!("{:?}", (&grant, &secret, path, connection));

        Some(self.shared.oauth2_clients.get(key, || Client {
            grant,
            options,
            secret_file,
            requesting: tokio::sync::Mutex::default(),
            state: Mutex::new(State {
                secret: secret.into(),
                ..State::default()
            }),
        }))
    }
}

impl Client {
    /// A valid token, from the cache if possible.
    pub(crate) async fn token(&self, run: &Run<'_>) -> Result<Arc<Token>, ProbeError> {
        if let Some(file) = &self.secret_file {
            file.refresh(run, FRESH_FOR).await;
            file.report(run);
        }
        let cached = self.state().valid_token();
        if let Some(token) = cached {
            let is_due = token.refresh_at <= Instant::now()
                && self.state().recent_error(Duration::ZERO).is_none()
                && self.requesting.try_lock().is_ok();
            if !is_due {
                return Ok(token);
            }
            // The old token still works, so this request must not make the check fail.
            let refresh = self.replace(run, Some(&token), |_| true);
            let _ = timeout(time_left(run) / 2, refresh).await;
            resume(run);
            if let Some(token) = self.state().valid_token() {
                return Ok(token);
            }
        }
        self.replace(run, None, |_| true).await
    }

    /// A replacement for a token that the target rejected, or the same token if the rate limit
    /// allows none. A target that keeps rejecting tokens leaves the burst to the others.
    pub(crate) async fn renew(
        &self,
        run: &Run<'_>,
        rejected: &Arc<Token>,
        is_repeated: bool,
    ) -> Result<Arc<Token>, ProbeError> {
        let burst = if is_repeated { 0 } else { RENEWAL_BURST };
        let is_allowed = |state: &mut State| {
            let now = Instant::now();
            let until = state.renewals_until.map_or(now, |until| until.max(now));
            let is_allowed = until <= now + RENEWAL_INTERVAL * burst;
            if is_allowed {
                state.renewals_until = Some(until + RENEWAL_INTERVAL);
            }
            is_allowed
        };
        self.replace(run, Some(rejected), is_allowed).await
    }

    /// A valid token other than `old`. Returns `old` if that needs a request that is not allowed.
    async fn replace(
        &self,
        run: &Run<'_>,
        old: Option<&Arc<Token>>,
        is_allowed: impl FnOnce(&mut State) -> bool,
    ) -> Result<Arc<Token>, ProbeError> {
        run.enter(Phase::Processing);
        run.trace.remarks().activity = Some(ACTIVITY);
        let _requesting = self.requesting.lock().await;
        let known = {
            let mut state = self.state();
            let is_new = |token: &Arc<Token>| old.is_none_or(|old| !Arc::ptr_eq(old, token));
            let new = state.valid_token().filter(is_new).map(Ok);
            new.or_else(|| state.recent_error(time_left(run)).map(Err))
                .or_else(|| old.filter(|_| !is_allowed(&mut state)).cloned().map(Ok))
        };
        let token = match known {
            Some(result) => result?,
            None => Box::pin(self.request(run)).await?,
        };
        resume(run);
        Ok(token)
    }

    async fn request(&self, run: &Run<'_>) -> Result<Arc<Token>, ProbeError> {
        let (secret, style) = {
            let state = self.state();
            (Arc::clone(&state.secret), state.style)
        };
        // The endpoint's address, status and certificate are not those of the target.
        let trace = Trace::start();
        let started = Instant::now();
        let own = Run::new(&self.options, run.shared, &trace, started, time_left(run));
        let mut pending = Pending(Some((self, started)));
        let result = self.grant.fetch(&own, &secret, style).await;
        pending.0 = None;
        let mut state = self.state();
        match result {
            Ok(issued) => Ok(state.store(issued)),
            Err(Denied { error, retry_after }) => {
                state.fail(error.clone(), None, retry_after);
                Err(error)
            }
        }
    }

    /// The state, without the results of a secret that has since been rotated.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = lock(&self.state);
        if let Some(secret) = self.secret_file.as_deref().map(SecretFile::value)
            && secret != state.secret
        {
            (state.secret, state.token, state.failure) = (secret, None, None);
        }
        state
    }
}

fn time_left(run: &Run<'_>) -> Duration {
    (run.until + run.trace.untimed_total()).saturating_duration_since(Instant::now())
}

/// Returns to the target. The wait for a token is not part of its latency.
fn resume(run: &Run<'_>) {
    run.trace.remarks().activity = None;
    run.trace.exclude_elapsed();
}

/// A token request in progress. If its check times out, this records the failure, or else every
/// waiting check would send a request in turn.
struct Pending<'a>(Option<(&'a Client, Instant)>);

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if let Some((client, started)) = self.0 {
            let waited = started.elapsed();
            let detail = format!("no response within {}ms", waited.as_millis());
            let error = ProbeError::new(Reason::Timeout(Phase::Processing), detail);
            client.state().fail(error, Some(waited), None);
        }
    }
}

impl State {
    fn valid_token(&self) -> Option<Arc<Token>> {
        let token = self.token.as_ref();
        token.filter(|it| Instant::now() < it.expires).cloned()
    }

    /// The last error, until a retry is due. A timeout does not apply to a check that can wait
    /// considerably longer.
    fn recent_error(&self, time_left: Duration) -> Option<ProbeError> {
        let failure = self.failure.as_ref()?;
        let may_succeed = failure.waited.is_some_and(|it| time_left > it + it / 4);
        (Instant::now() < failure.retry_at && !may_succeed).then(|| failure.error.clone())
    }

    fn store(&mut self, issued: Issued) -> Arc<Token> {
        let now = Instant::now();
        let lifetime = issued.lifetime.unwrap_or(DEFAULT_LIFETIME);
        let token = Arc::new(Token {
            scheme: issued.scheme.into(),
            value: issued.token.into(),
            received: now,
            refresh_at: now + (lifetime - REFRESH_MARGIN.min(lifetime / 2)),
            expires: now + lifetime,
        });
        (self.style, self.failure) = (issued.style, None);
        self.token = Some(Arc::clone(&token));
        token
    }

    fn fail(&mut self, error: ProbeError, waited: Option<Duration>, retry_after: Option<Duration>) {
        let last = self.failure.as_ref();
        let earlier = last.map_or(0, |it| it.earlier.saturating_add(1));
        let doublings = match error.reason() {
            Some(Reason::Status(400..500)) => DOUBLINGS_AFTER_REJECTION_MAX,
            _ => DOUBLINGS_MAX,
        };
        let delay = Duration::from_secs(1 << earlier.min(doublings));
        self.failure = Some(Failure {
            error,
            earlier,
            retry_at: Instant::now() + delay.max(retry_after.unwrap_or_default()),
            waited,
        });
    }
}
