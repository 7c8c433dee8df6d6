//! The ZooKeeper backend.
//!
//! ZooKeeper's versions restart when a node is created again, its reads may be stale, and its
//! watches report only that something changed. Every write therefore also appends a record of its
//! changes to the log of each affected folder, in the same transaction. Watches read those records
//! in order, and detect when some have been deleted.
//!
//! | Node | Content |
//! |---|---|
//! | `/rebalanser/clock` | Empty. Written with every write and before every read, which proves that the server has a quorum. |
//! | `/rebalanser/identity` | 16 random bytes that distinguish this ensemble from others. |
//! | `/rebalanser/keys/FOLDER` | Empty. Written when one of its keys is deleted, so that a comparison detects a key that was created again. |
//! | `/rebalanser/keys/FOLDER/NAME` | The value of the key `FOLDER/NAME`. |
//! | `/rebalanser/log/FOLDER/NUMBER` | The changes of one write in this folder. About the last 1,000 are kept. |
//!
//! Revisions are ZooKeeper's transaction ids.

mod follow;
mod names;
mod session;
mod write;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use self::session::Connector;
use crate::pool::{Pool, REQUEST_TIMEOUT};
use crate::{Answer, Key, Op, Registry, Reply, Revision, Watch};

/// A registry backed by ZooKeeper. Clones share their session.
#[derive(Clone)]
pub struct ZooKeeper {
    pool: Arc<Pool<Connector>>,
}

impl ZooKeeper {
    /// Creates a client for these servers, given as `HOST:PORT`. It connects on first use.
    pub fn new(servers: impl IntoIterator<Item = String>) -> Self {
        Self::with_user(servers, None)
    }

    /// Like [`Self::new`], with a user and password for ZooKeeper's `digest` scheme. Only that user
    /// can access the nodes that the client creates.
    pub fn with_user(
        servers: impl IntoIterator<Item = String>,
        user: Option<(String, String)>,
    ) -> Self {
        Self::below(servers, user, "")
    }

    /// Like [`Self::with_user`], with a chroot such as `/app`. The chroot node is created if it is
    /// missing.
    pub fn below(
        servers: impl IntoIterator<Item = String>,
        user: Option<(String, String)>,
        node: &str,
    ) -> Self {
        Self {
            pool: Pool::new(Connector::new(user, node), servers),
        }
    }
}

impl std::fmt::Debug for ZooKeeper {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ZooKeeper")
            .field("servers", &self.pool.servers)
            .finish_non_exhaustive()
    }
}

impl Registry for ZooKeeper {
    fn submit(&self, op: Op) -> Answer<'_, Reply> {
        Box::pin(async move { self.pool.submit(&op).await })
    }

    /// Debian's `syncLimit` of five ticks of 2 s, and the election.
    fn failover(&self) -> Duration {
        Duration::from_secs(11)
    }

    fn watch(&self, prefix: Key, after: Revision) -> Watch {
        self.pool.watch(prefix, after)
    }

    fn warnings(&self) -> Answer<'_, Vec<String>> {
        Box::pin(async {
            let link = self.pool.link().await?;
            let exhausted = timeout(REQUEST_TIMEOUT, follow::exhausted(&link.connection)).await;
            let mut warnings = self.pool.warnings();
            warnings.extend(exhausted.into_iter().flatten().flatten());
            Ok(warnings)
        })
    }
}
