//! The `postgres` probe: a login, one query and optional conditions on its result.

mod codec;
mod config;
mod expect;
mod login;
mod run;
mod stream;
#[cfg(test)]
mod tests;

use base::Duration;
use base::wire::{DecodeError, Reader, Writer};
use config_reader::{Decoder, Node, Object, escape};
use model::SecretSource;
use net::{Alpn, Close, ConnectOptions, Family, ProbeError, Tls, TlsOptions};

use crate::profile::{Address, Scheme};
use crate::{Discovered, Preparer, ProbeKind, Run};
use expect::Expect;
use login::{Login, SslMode};
pub(crate) use stream::TLS_REQUEST;

const DEFAULT_QUERY: &str = "SELECT 1";

/// A session with a PostgreSQL server. All text may contain `${…}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Postgres {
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

impl Postgres {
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
}

impl Postgres {
    /// Whether there is no `query`, and `expect` rejects the result of the default one.
    pub(crate) fn contradicts_default_query(&self) -> bool {
        let expect = &self.expect;
        &*self.query == DEFAULT_QUERY
            && ((expect.value.as_deref()).is_some_and(|it| it != "1" && !it.contains('$'))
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
}

impl ProbeKind for Postgres {
    const NAME: &'static str = "postgres";
    const TAGS: &'static [u64] = &[430];
    const SCHEMA: &'static str = include_str!("schema.yaml");
    const LABEL: Option<&'static str> = Some("PostgreSQL");
    const RANK: u8 = 80;
    const ADDRESS: Option<Address> = Some(Address::UrlOrSocket);
    const SCHEMES: &'static [Scheme] = &[Scheme::new("postgres"), Scheme::new("postgresql")];
    const HAS_CERTIFICATE: bool = true;

    type Prepared = Box<run::PreparedPostgres>;

    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        config::parse(decoder, node)
    }

    fn to_json(&self) -> Object {
        config::to_json(self)
    }

    fn reveal(&self, json: &mut serde_json::Value) {
        json[if self.is_url { "url" } else { "address" }] = (&*self.server).into();
        if let Some(SecretSource::Text(password)) = &self.password {
            json["password"] = (&**password).into();
        }
    }

    fn from_url(scheme: &str, rest: &str) -> Result<Self, &'static str> {
        let probe = Self::with_url(&escape(&format!("{scheme}://{rest}")));
        let login = Login::of(&probe, &|_| Ok(format!("{scheme}://{rest}")));
        login.map_err(|_| "USER[:PASSWORD]@HOST[:PORT][/DATABASE][?sslmode=MODE]")?;
        Ok(probe)
    }

    fn from_discovered(target: &mut Discovered<'_>) -> Result<(&'static str, String), String> {
        match target.scheme {
            Some(_) => target.url("postgres", "postgres"),
            None => Ok(("address", target.authority())),
        }
    }

    fn encode(&self, w: &mut Writer) {
        codec::encode(w, self);
    }

    fn decode(r: Reader<'_>) -> Result<Self, DecodeError> {
        codec::decode(r)
    }

    fn address(&self) -> &str {
        &self.server
    }

    fn reads_files(&self) -> bool {
        matches!(self.password, Some(SecretSource::File(_)))
            || self.tls.as_ref().is_some_and(Tls::reads_files)
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        let expect = self.expect.prepare(preparer);
        preparer.hide_variables(&self.query);
        let query = preparer.expanded(&self.query);
        let mut login = preparer.value(Login::of(self, &preparer.expander()))?;
        let mut password_file = None;
        match &self.password {
            Some(SecretSource::File(path)) => password_file = Some(preparer.secret_file(path)?),
            Some(source) => _ = login.session.password(preparer.secret(source)?),
            None => {}
        }
        if let Some(password) = login.session.get_password() {
            preparer.secrets.add(&String::from_utf8_lossy(password));
        }
        let base = TlsOptions {
            names: login.name_rule(),
            ..TlsOptions::new(Alpn::None)
        };
        let tls = login.tls.as_ref();
        let tls = tls.map(|tls| (tls, self.cert_valid_for, base));
        let options = ConnectOptions {
            // The server logs a reset as an error.
            close: Close::Fin,
            ..preparer.options_with(login.endpoint, self.family, tls)?
        };
        let prepared = run::PreparedPostgres {
            session: login.session,
            password_file,
            requires_tls: login.sslmode != SslMode::Prefer,
            query: query?.into(),
            expect: expect?,
        };
        Some((options, Box::new(prepared)))
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        run::run(run, prepared).await
    }
}
