//! The etcd backend.
//!
//! Keys and revisions are etcd's own, so `etcdctl get --prefix rebalanser/` shows the stored
//! records.

mod connection;
mod growth;
mod kv;
mod transport;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::timeout;

use self::connection::Connector;
use self::growth::Growth;
use crate::pool::{Pool, REQUEST_TIMEOUT};
use crate::{Answer, Identity, Key, Op, Registry, Reply, Revision, Tls, Watch, identity};

/// A registry backed by etcd. Clones share their connections.
#[derive(Clone)]
pub struct Etcd {
    pool: Arc<Pool<Connector>>,
    /// The key or prefix of the latest request, which the user presumably may read.
    key: Arc<Mutex<Key>>,
    growth: Arc<tokio::sync::Mutex<Growth>>,
}

impl Etcd {
    /// Creates a client for these servers, given as `HOST:PORT`. It connects on first use.
    pub fn new(servers: impl IntoIterator<Item = String>) -> Self {
        Self::with_user(servers, None)
    }

    /// Like [`Self::new`], with a user and password.
    pub fn with_user(
        servers: impl IntoIterator<Item = String>,
        user: Option<(String, String)>,
    ) -> Self {
        Self::with_tls(servers, user, None)
    }

    /// Like [`Self::with_user`], with TLS. If a file in `tls` is unusable, each request returns an
    /// error.
    pub fn with_tls(
        servers: impl IntoIterator<Item = String>,
        user: Option<(String, String)>,
        tls: Option<Tls>,
    ) -> Self {
        Self {
            pool: Pool::new(Connector { user, tls }, servers),
            key: Arc::new(Mutex::new(identity::KEY.into())),
            growth: Arc::default(),
        }
    }

    fn key(&self) -> std::sync::MutexGuard<'_, Key> {
        self.key.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl std::fmt::Debug for Etcd {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Etcd")
            .field("servers", &self.pool.servers)
            .finish_non_exhaustive()
    }
}

impl Registry for Etcd {
    fn submit(&self, op: Op) -> Answer<'_, Reply> {
        let key = match &op {
            Op::Read { prefix } => Some(kv::key_within(prefix).into()),
            Op::Write { changes, .. } => changes.first().map(|change| change.key().clone()),
        };
        if let Some(key) = key {
            *self.key() = key;
        }
        Box::pin(async move { self.pool.submit(&op).await })
    }

    /// An election timeout of up to 2 s, and the election.
    fn failover(&self) -> Duration {
        Duration::from_secs(3)
    }

    fn watch(&self, prefix: Key, after: Revision) -> Watch {
        self.pool.watch(prefix, after)
    }

    /// A cluster that was restored from a backup has another cluster ID.
    fn identity(&self) -> Answer<'_, Identity> {
        Box::pin(async {
            let stored = identity::stored(self).await?;
            let link = self.pool.link().await?;
            Ok(Identity(stored.0 ^ u128::from(link.connection.cluster)))
        })
    }

    fn warnings(&self) -> Answer<'_, Vec<String>> {
        Box::pin(async {
            let link = self.pool.link().await?;
            let key = self.key().clone();
            let tls = self.pool.backend.tls.as_ref();
            let mut growth = self.growth.lock().await;
            // After a timeout, the earlier warnings remain.
            let _ = timeout(2 * REQUEST_TIMEOUT, growth.inspect(&link, tls, &key)).await;
            let warnings = self.pool.warnings().into_iter();
            Ok(warnings.chain(growth.warnings()).collect())
        })
    }
}
