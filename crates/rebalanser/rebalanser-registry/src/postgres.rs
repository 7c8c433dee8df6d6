//! The PostgreSQL backend.
//!
//! Every request is one call of a stored routine, and `postgres/schema.sql` has the semantics. A
//! failover can lose acknowledged writes, so the new primary refuses a group's reads and writes until its
//! leases have expired (`postgres/failover.sql`).

mod connect;
mod failure;
mod follow;
mod install;
mod leases;
mod migrations;
mod request;
mod servers;
mod session;
mod settings;
mod survey;
mod warnings;

use std::sync::Arc;
use std::time::Duration;

use self::request::{Outcome, Request};
use self::servers::Servers;
use self::settings::Settings;
use crate::url::libpq::Parts;
use crate::{
    Answer, Compare, Error, Identity, Key, Op, Refusal, Registry, Reply, Revision, Tls, Watch,
};

/// A request ends within this time, once the client has connected for the first time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// A registry in a PostgreSQL database.
pub(crate) struct Postgres(Arc<Servers>);

impl Postgres {
    /// Creates a client, which connects on first use.
    pub(crate) fn new(url: &Parts<'_>, tls: &Tls) -> Result<Self, String> {
        let settings = Settings::new(url, tls, |name| std::env::var(name).ok())?;
        Ok(Self(Servers::new(settings)))
    }

    async fn execute(&self, op: Op) -> Result<Reply, Error> {
        op.check()?;
        let request = Request::Op(op);
        let response = self.0.request(&request).await?;
        if let (Outcome::Waiting, Some(waiting)) = (response.outcome, response.waiting) {
            let group = request.keys().first().and_then(|key| leases::group(key));
            return Err(Refusal::Handshake(warnings::pause(group, waiting.length_seconds)).into());
        }
        let revision = response.revision();
        let Request::Op(Op::Write { compares, .. }) = request else {
            let entries = response.into_entries();
            return Ok(Reply::Entries { revision, entries });
        };
        if response.outcome == Outcome::Done {
            return Ok(Reply::Written(revision));
        }
        let entries = response.into_entries();
        let find = |compare: &Compare| entries.iter().find(|it| it.key == *compare.key()).cloned();
        let present = compares.iter().map(find).collect();
        Ok(Reply::Refused { revision, present })
    }
}

impl Registry for Postgres {
    fn submit(&self, op: Op) -> Answer<'_, Reply> {
        Box::pin(self.execute(op))
    }

    fn watch(&self, prefix: Key, after: Revision) -> Watch {
        follow::watch(self.0.clone(), prefix, after)
    }

    fn register_lease(&self, ttl: Duration) {
        self.0.register_lease("", ttl);
    }

    fn register_lease_on(&self, prefix: &str, ttl: Duration) {
        self.0.register_lease(prefix, ttl);
    }

    fn identity(&self) -> Answer<'_, Identity> {
        Box::pin(async { Ok(self.0.request(&Request::Status).await?.position.identity) })
    }

    fn warnings(&self) -> Answer<'_, Vec<String>> {
        Box::pin(warnings::all(&self.0))
    }
}
