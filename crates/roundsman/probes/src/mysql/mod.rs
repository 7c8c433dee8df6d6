//! The `mysql` probe for MySQL and MariaDB: a login, one query and optional conditions on its result.

mod connection;
mod key;
mod login;
mod query;
mod run;
#[cfg(test)]
mod tests;

use config_reader::Message;
use net::ProbeError;

use crate::Run;
use crate::profile::Scheme;
use crate::sql::{Dialect, Parameters, Prepared, Settings};
use login::Account;

/// A session with a MySQL or MariaDB server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MySql(pub(crate) Settings);

impl Dialect for MySql {
    const NAME: &'static str = "mysql";
    const TAGS: &'static [u64] = &[700];
    const SCHEMA: &'static str = include_str!("schema.yaml");
    const LABEL: &'static str = "MySQL or MariaDB";
    const RANK: u8 = 81;
    const SCHEMES: &'static [Scheme] = &[Scheme::new("mysql"), Scheme::new("mariadb")];

    const PORT: u16 = 3306;
    const PARAMETERS: &'static [&'static str] = &["user", "password", "dbname", "sslmode"];
    const TRUE: &'static str = "1";
    const FALSE: &'static str = "0";
    const KEEPS_REJECTED_TLS: bool = true;

    type Session = Account;

    fn new(settings: Settings) -> Self {
        Self(settings)
    }

    fn settings(&self) -> &Settings {
        &self.0
    }

    fn session(user: &str, given: &Parameters) -> Result<Account, Message> {
        Account::new(user, given.get("dbname"))
    }

    async fn check(run: &Run<'_>, prepared: &Prepared<Self>) -> Result<(), ProbeError> {
        run::run(run, prepared).await
    }
}
