//! The `postgres` probe: a login, one query and optional conditions on its result.

mod run;
mod stream;
#[cfg(test)]
mod tests;

use base::wire::{DecodeError, Reader, Writer};
use config_reader::{Decoder, Node, Object};
use net::{ConnectOptions, ProbeError};
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, SslMode, SslNegotiation};

use crate::profile::{Address, Scheme};
use crate::sql::{self, Dialect, Parameters, Settings};
use crate::{Discovered, Preparer, ProbeKind, Run};

const CHANNEL_BINDINGS: [(&str, ChannelBinding); 3] = [
    ("disable", ChannelBinding::Disable),
    ("prefer", ChannelBinding::Prefer),
    ("require", ChannelBinding::Require),
];

/// A session with a PostgreSQL server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Postgres(pub(crate) Settings);

impl Dialect for Postgres {
    const PORT: u16 = 5432;
    const PARAMETERS: &'static [&'static str] = &[
        "user",
        "password",
        "dbname",
        "sslmode",
        "channel_binding",
        "application_name",
        "options",
    ];
    const TRUE: &'static str = "t";
    const FALSE: &'static str = "f";

    type Session = Config;

    fn session(user: &str, given: &Parameters) -> Result<Config, String> {
        let binding = given.choice("channel_binding", &CHANNEL_BINDINGS)?;
        let mut session = Config::new();
        session
            .user(user)
            .application_name(given.get("application_name").unwrap_or("roundsman"))
            .channel_binding(binding.unwrap_or(ChannelBinding::Prefer))
            // The library then sends no TLS request and takes the stream as it is.
            .ssl_mode(SslMode::Require)
            .ssl_negotiation(SslNegotiation::Direct);
        if let Some(database) = given.get("dbname") {
            session.dbname(database);
        }
        if let Some(options) = given.get("options") {
            session.options(options);
        }
        Ok(session)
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

    type Prepared = Box<sql::Prepared<Self>>;

    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        sql::parse::<Self>(decoder, node).map(Self)
    }

    fn to_json(&self) -> Object {
        sql::to_json(&self.0)
    }

    fn reveal(&self, json: &mut serde_json::Value) {
        self.0.reveal(json);
    }

    fn from_url(scheme: &str, rest: &str) -> Result<Self, &'static str> {
        Settings::from_url::<Self>(scheme, rest).map(Self)
    }

    fn from_discovered(target: &mut Discovered<'_>) -> Result<(&'static str, String), String> {
        sql::from_discovered::<Self>(target)
    }

    fn encode(&self, w: &mut Writer) {
        sql::encode(w, &self.0);
    }

    fn decode(r: Reader<'_>) -> Result<Self, DecodeError> {
        sql::decode(r).map(Self)
    }

    fn address(&self) -> &str {
        self.0.address()
    }

    fn reads_files(&self) -> bool {
        self.0.reads_files()
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        self.0.prepare(preparer)
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        run::run(run, prepared).await
    }
}
