//! The `mysql` probe for MySQL and MariaDB: a login, one query and optional conditions on its result.

mod connection;
mod key;
mod login;
mod query;
mod run;
#[cfg(test)]
mod tests;

use base::wire::{DecodeError, Reader, Writer};
use config_reader::{Decoder, Node, Object};
use net::{ConnectOptions, ProbeError};

use crate::profile::{Address, Scheme};
use crate::sql::{self, Dialect, Parameters, Settings};
use crate::{Discovered, Preparer, ProbeKind, Run};
use login::Account;

/// A session with a MySQL or MariaDB server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MySql(pub(crate) Settings);

impl Dialect for MySql {
    const PORT: u16 = 3306;
    const PARAMETERS: &'static [&'static str] = &["user", "password", "dbname", "sslmode"];
    const TRUE: &'static str = "1";
    const FALSE: &'static str = "0";
    const KEEPS_REJECTED_TLS: bool = true;

    type Session = Account;

    fn session(user: &str, given: &Parameters) -> Result<Account, String> {
        Account::new(user, given.get("dbname"))
    }
}

impl ProbeKind for MySql {
    const NAME: &'static str = "mysql";
    const TAGS: &'static [u64] = &[700];
    const SCHEMA: &'static str = include_str!("schema.yaml");
    const LABEL: Option<&'static str> = Some("MySQL or MariaDB");
    const RANK: u8 = 81;
    const ADDRESS: Option<Address> = Some(Address::UrlOrSocket);
    const SCHEMES: &'static [Scheme] = &[Scheme::new("mysql"), Scheme::new("mariadb")];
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
