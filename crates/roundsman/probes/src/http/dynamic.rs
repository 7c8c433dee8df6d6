//! Requests with headers that change between checks: OAuth2 tokens, secrets from files, and
//! `traceparent`. Other targets send the same prepared bytes every time.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use model::{InconclusiveReason, Reason, SecretSource};
use net::proxy::basic;
use net::{ProbeError, lock};

use super::Http;
use super::auth::Auth;
use super::oauth2::cache::{Client, Token};
use super::oauth2::rejections::Rejections;
use super::prepare::PreparedHttp;
use super::request::Request;
use super::secret_file::{FRESH_FOR, SecretFile};
use crate::{Preparer, Run};

/// A request whose bytes are built for each check.
pub(crate) struct Dynamic {
    /// The conditions and limits, without request bytes.
    pub(crate) base: PreparedHttp,
    pub(crate) request: Request,
    files: Box<[(FileHeader, Arc<SecretFile>)]>,
    oauth2: Option<Arc<Client>>,
    rejections: Mutex<Rejections>,
    traceparent: bool,
}

/// The header that carries the content of a file.
enum FileHeader {
    Named(Box<str>),
    Bearer,
    /// With the user name.
    Basic(String),
}

impl Http {
    /// Whether the request can differ between checks.
    pub(super) fn is_dynamic(&self) -> bool {
        self.traceparent || self.oauth2.is_some() || self.has_secret_files()
    }
}

impl Preparer<'_> {
    /// Adds the changing headers of `http` to its prepared form.
    pub(crate) fn dynamic(&mut self, http: &Http, mut base: PreparedHttp) -> Option<Dynamic> {
        let Some(request) = Request::parse(&std::mem::take(&mut base.request)) else {
            return self.fail("the request has an invalid URL or header");
        };

        let mut files = Vec::new();
        for (name, path) in &http.header_files {
            files.push((FileHeader::Named(name.clone()), self.secret_file(path)?));
        }
        match &http.auth {
            Some(Auth::Bearer(SecretSource::File(path))) => {
                files.push((FileHeader::Bearer, self.secret_file(path)?));
            }
            Some(Auth::Basic(user, SecretSource::File(path))) => {
                let header = FileHeader::Basic(self.expanded(user)?);
                files.push((header, self.secret_file(path)?));
            }
            _ => {}
        }

        let oauth2 = match &http.oauth2 {
            Some(oauth2) => Some(self.oauth2(oauth2, http)?),
            None => None,
        };

        Some(Dynamic {
            base,
            request,
            files: files.into(),
            oauth2,
            rejections: Mutex::default(),
            traceparent: http.traceparent,
        })
    }
}

impl Dynamic {
    /// Completes `request` and passes it to `send`. After status 401 or 403, it does so once more
    /// if there are newer credentials.
    pub(crate) async fn run(
        &self,
        run: &Run<'_>,
        mut request: Request,
        mut send: impl AsyncFnMut(&Request) -> Result<(), ProbeError>,
    ) -> Result<(), ProbeError> {
        let started = Instant::now();

        if self.traceparent {
            request.replace("traceparent", traceparent(run)?);
        }
        self.read_files(run, &mut request, FRESH_FOR).await;
        self.files.iter().for_each(|(_, file)| file.report(run));
        let mut token = None;
        if let Some(client) = &self.oauth2 {
            authorize(run, &mut request, token.insert(client.token(run).await?));
        }

        let mut result = send(&request).await;
        if is_rejected(&result) {
            let rejected = request.headers.clone();
            self.read_files(run, &mut request, Duration::ZERO).await;
            if let (Some(client), Some(token)) = (&self.oauth2, &token)
                && token.received < started
                && lock(&self.rejections).allow_renewal(Instant::now(), token.received)
            {
                let is_repeated = lock(&self.rejections).is_latest();
                let token = client.renew(run, token, is_repeated).await?;
                authorize(run, &mut request, &token);
            }
            if request.headers != rejected {
                result = send(&request).await;
            }
        }

        lock(&self.rejections).record(Instant::now(), is_rejected(&result));
        result
    }

    /// The conditions and limits, with the bytes of `request`.
    pub(crate) fn prepared(&self, request: &Request) -> PreparedHttp {
        PreparedHttp {
            request: request.bytes(),
            ..self.base.clone()
        }
    }

    async fn read_files(&self, run: &Run<'_>, request: &mut Request, max_age: Duration) {
        for (header, file) in &self.files {
            file.refresh(run, max_age).await;
            let secret = file.value();
            let (name, value) = match header {
                FileHeader::Named(name) => (&**name, secret.as_ref().to_owned()),
                FileHeader::Bearer => ("Authorization", format!("Bearer {secret}")),
                FileHeader::Basic(user) => ("Authorization", basic(user, &secret)),
            };
            // A server may quote the credentials without their scheme.
            let credentials = value.rsplit(' ').next().unwrap_or_default().into();
            run.trace.remarks().secrets.extend([secret, credentials]);
            request.replace(name, value);
        }
    }
}

/// A token that was issued without a permission keeps getting 403 after that permission is granted.
fn is_rejected(result: &Result<(), ProbeError>) -> bool {
    let reason = result.as_ref().err().and_then(ProbeError::reason);
    matches!(reason, Some(Reason::Status(401 | 403)))
}

fn authorize(run: &Run<'_>, request: &mut Request, token: &Arc<Token>) {
    run.trace.remarks().secrets.push(Arc::clone(&token.value));
    request.replace("Authorization", format!("{} {}", token.scheme, token.value));
}

/// A W3C Trace Context header with the check's trace id and a new parent id. It is marked as
/// sampled, because a trace that was not recorded cannot be looked up.
fn traceparent(run: &Run<'_>) -> Result<String, ProbeError> {
    // An id of zero is invalid.
    let random = || {
        let unable = |error| format!("cannot generate a trace id: {error}");
        let number = getrandom::u64().map(|number| number.max(1));
        number.map_err(|error| ProbeError::local(InconclusiveReason::Unable, unable(error)))
    };
    let mut remarks = run.trace.remarks();
    let id = match remarks.trace_id {
        Some(id) => id,
        None => (u128::from(random()?) << 64) | u128::from(random()?),
    };
    remarks.trace_id = Some(id);
    Ok(format!("00-{id:032x}-{:016x}-01", random()?))
}
