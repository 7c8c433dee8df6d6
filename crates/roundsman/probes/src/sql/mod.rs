//! What the `postgres` and `mysql` probes share: their keys, their stored form and the conditions
//! on a query's result. A [`Dialect`] supplies the differences.

mod codec;
mod config;
mod expect;
mod kind;
mod login;

use std::sync::Arc;

use base::Duration;
use config_reader::{Message, escape};
use model::{Reason, SecretSource};
use net::{Alpn, Close, ConnectOptions, Family, ProbeError, Tls, TlsOptions};

use crate::http::secret_file::{FRESH_FOR, SecretFile};
use crate::profile::Scheme;
use crate::{Discovered, Pattern, Preparer, Run};
pub(crate) use expect::Rows;
use expect::{Expect, equals};
pub(crate) use login::Parameters;
use login::{Login, SslMode};

pub(crate) const DEFAULT_QUERY: &str = "SELECT 1";
/// The most bytes that are read in one session.
pub(crate) const RESPONSE_MAX: usize = 256 << 10;

/// A kind of probe that logs in to a database. `kind.rs` implements [`crate::ProbeKind`] for it.
pub(crate) trait Dialect: Sized {
    /// See [`crate::ProbeKind::NAME`].
    const NAME: &'static str;
    /// See [`crate::ProbeKind::TAGS`].
    const TAGS: &'static [u64];
    /// See [`crate::ProbeKind::SCHEMA`].
    const SCHEMA: &'static str;
    /// See [`crate::ProbeKind::LABEL`].
    const LABEL: &'static str;
    /// See [`crate::ProbeKind::RANK`].
    const RANK: u8;
    /// See [`crate::ProbeKind::SCHEMES`].
    const SCHEMES: &'static [Scheme];

    const PORT: u16;
    /// The parameters of a URL. They include `user`, `password`, `dbname` and `sslmode`.
    const PARAMETERS: &'static [&'static str];
    /// The text of a true value in a result.
    const TRUE: &'static str;
    /// The text of a false value in a result.
    const FALSE: &'static str;
    /// See [`TlsOptions::keeps_rejected`].
    const KEEPS_REJECTED_TLS: bool = false;

    /// What a login needs, apart from the password.
    type Session;

    fn new(settings: Settings) -> Self;

    fn settings(&self) -> &Settings;

    /// Errors must not quote a value, because a misplaced password may be part of it.
    fn session(user: &str, given: &Parameters) -> Result<Self::Session, Message>;

    /// Performs one check. The caller enforces the timeout.
    async fn check(run: &Run<'_>, prepared: &Prepared<Self>) -> Result<(), ProbeError>;
}

/// A session with a database server. All text may contain `${…}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    /// A connection URL, or a host with an optional port.
    server: Box<str>,
    /// Whether `server` is a URL. Its text cannot show that, because it may be a variable.
    is_url: bool,
    user: Option<Box<str>>,
    password: Option<SecretSource>,
    database: Option<Box<str>>,
    sslmode: Option<SslMode>,
    tls: Option<Tls>,
    cert_valid_for: Option<Duration>,
    query: Box<str>,
    expect: Expect,
    family: Family,
}

impl Settings {
    fn with_url(url: &str) -> Self {
        Self {
            server: url.into(),
            is_url: true,
            user: None,
            password: None,
            database: None,
            sslmode: None,
            tls: None,
            cert_valid_for: None,
            query: DEFAULT_QUERY.into(),
            expect: Expect::default(),
            family: Family::Any,
        }
    }

    pub(crate) fn from_url<D: Dialect>(scheme: &str, rest: &str) -> Result<Self, &'static str> {
        let probe = Self::with_url(&escape(&format!("{scheme}://{rest}")));
        let login = Login::<D>::of(&probe, &|_| Ok(format!("{scheme}://{rest}")));
        login.map_err(|_| "USER[:PASSWORD]@HOST[:PORT][/DATABASE][?sslmode=MODE]")?;
        Ok(probe)
    }

    /// Whether there is no `query`, and `expect` rejects the result of the default one.
    pub(crate) fn contradicts_default_query<D: Dialect>(&self) -> bool {
        let expect = &self.expect;
        &*self.query == DEFAULT_QUERY
            && ((expect.value.as_deref())
                .is_some_and(|it| !equals::<D>("1", it) && !it.contains('$'))
                || (expect.matches.as_deref())
                    .is_some_and(|it| !it.contains(['1', '.', '\\', '[', '$']))
                || expect.rows.or(expect.min_rows).is_some_and(|it| it != 1))
    }

    /// Whether the probe may see a certificate, and the validity that it requires.
    pub(crate) fn certificate(&self) -> (bool, Option<Duration>) {
        let is_plain =
            self.sslmode == Some(SslMode::Disable) || self.server.contains("sslmode=disable");
        (!is_plain, self.cert_valid_for)
    }

    pub(crate) fn reveal(&self, json: &mut serde_json::Value) {
        json[if self.is_url { "url" } else { "address" }] = (&*self.server).into();
        if let Some(SecretSource::Text(password)) = &self.password {
            json["password"] = (&**password).into();
        }
    }

    pub(crate) fn address(&self) -> &str {
        &self.server
    }

    pub(crate) fn reads_files(&self) -> bool {
        matches!(self.password, Some(SecretSource::File(_)))
            || self.tls.as_ref().is_some_and(Tls::reads_files)
    }

    pub(crate) fn prepare<D: Dialect>(
        &self,
        preparer: &mut Preparer<'_>,
    ) -> Option<(ConnectOptions, Box<Prepared<D>>)> {
        let expect = self.expect.prepare(preparer);
        preparer.hide_variables(&self.query);
        let query = preparer.expanded(&self.query);

        let mut login = preparer.value(Login::<D>::of(self, &preparer.expander()))?;
        let mut password_file = None;
        match &self.password {
            Some(SecretSource::File(path)) => password_file = Some(preparer.secret_file(path)?),
            Some(source) => login.password = Some(preparer.secret(source)?),
            None => {}
        }
        if let Some(password) = &login.password {
            preparer.secrets.add(password);
        }

        let base = TlsOptions {
            names: login.name_rule(),
            keeps_rejected: D::KEEPS_REJECTED_TLS,
            ..TlsOptions::new(Alpn::None)
        };
        let tls = login.tls.as_ref();
        let tls = tls.map(|tls| (tls, self.cert_valid_for, base));
        let options = ConnectOptions {
            // The server logs a reset as an error.
            close: Close::Fin,
            ..preparer.options_with(login.endpoint, self.family, tls)?
        };

        let prepared = Prepared {
            session: login.session,
            password: login.password.map(Arc::from),
            password_file,
            requires_tls: login.sslmode != SslMode::Prefer,
            query: query?.into(),
            expect: expect?,
        };
        Some((options, Box::new(prepared)))
    }
}

pub(crate) fn from_discovered<D: Dialect>(
    target: &mut Discovered<'_>,
) -> Result<(&'static str, String), String> {
    match target.scheme {
        Some(_) => target.url(D::NAME, D::NAME),
        None => Ok(("address", target.authority())),
    }
}

/// [`Settings`] with variables expanded.
pub(crate) struct Prepared<D: Dialect> {
    pub(crate) session: D::Session,
    password: Option<Arc<str>>,
    password_file: Option<Arc<SecretFile>>,
    /// Applies only if the connection has TLS options.
    pub(crate) requires_tls: bool,
    pub(crate) query: Box<str>,
    pub(crate) expect: Expect<Pattern>,
}

impl<D: Dialect> Prepared<D> {
    /// The current password. One from a file is also hidden in the outcome.
    pub(crate) async fn password(&self, run: &Run<'_>) -> Option<Arc<str>> {
        let Some(file) = &self.password_file else {
            return self.password.clone();
        };
        file.refresh(run, FRESH_FOR).await;
        file.report(run);
        let password = file.value();
        run.trace.remarks().secrets.push(Arc::clone(&password));
        Some(password)
    }
}

pub(crate) fn closed() -> ProbeError {
    ProbeError::new(Reason::ClosedEarly, "the server closed the connection")
}

pub(crate) fn no_tls() -> ProbeError {
    ProbeError::new(Reason::TlsHandshake, "the server does not support TLS")
}

pub(crate) fn too_large() -> ProbeError {
    let detail = "the response exceeds 256 KiB; add a LIMIT to the query";
    ProbeError::new(Reason::TooLarge, detail)
}
