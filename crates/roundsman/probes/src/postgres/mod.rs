//! The `postgres` probe: a login, one query and optional conditions on its result.

mod run;
mod stream;
#[cfg(test)]
mod tests;

use config_reader::Message;
use net::ProbeError;
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, SslMode, SslNegotiation};

use crate::Run;
use crate::profile::Scheme;
use crate::sql::{Dialect, Parameters, Prepared, Settings};

const CHANNEL_BINDINGS: [(&str, ChannelBinding); 3] = [
    ("disable", ChannelBinding::Disable),
    ("prefer", ChannelBinding::Prefer),
    ("require", ChannelBinding::Require),
];

/// A session with a PostgreSQL server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Postgres(pub(crate) Settings);

impl Dialect for Postgres {
    const NAME: &'static str = "postgres";
    const TAGS: &'static [u64] = &[430];
    const SCHEMA: &'static str = include_str!("schema.yaml");
    const LABEL: &'static str = "PostgreSQL";
    const RANK: u8 = 80;
    const SCHEMES: &'static [Scheme] = &[Scheme::new("postgres"), Scheme::new("postgresql")];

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

    fn new(settings: Settings) -> Self {
        Self(settings)
    }

    fn settings(&self) -> &Settings {
        &self.0
    }

    fn session(user: &str, given: &Parameters) -> Result<Config, Message> {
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

    async fn check(run: &Run<'_>, prepared: &Prepared<Self>) -> Result<(), ProbeError> {
        run::run(run, prepared).await
    }
}
