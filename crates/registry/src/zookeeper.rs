//! A registry on ZooKeeper.
//!
//! ZooKeeper compares versions that begin anew with each node, reads from servers that may be behind, and its watches
//! say only that something happened. So every write leaves, in the same transaction, a record of what it did in the log of
//! each folder that it touched. Whoever watches reads those records in order, misses none, and knows when some are gone.
//!
//! | node | holds |
//! |---|---|
//! | `/rebalanser/clock` | nothing; written with every write and before every read, which proves that a majority is there |
//! | `/rebalanser/identity` | 16 random bytes that distinguish this ensemble from others |
//! | `/rebalanser/keys/FOLDER` | nothing; written when one of its keys is deleted, so that versions are compared within one life |
//! | `/rebalanser/keys/FOLDER/NAME` | the value of the key `FOLDER/NAME` |
//! | `/rebalanser/log/FOLDER/NUMBER` | what one write did in this folder; the last thousand or so |
//!
//! Revisions are ZooKeeper's transaction ids.

mod follow;
mod names;
mod session;
mod write;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use self::session::Connector;
use crate::pool::{Pool, REQUEST_TIMEOUT};
use crate::{Answer, Key, Op, Registry, Reply, Revision, Watch};

/// A registry on ZooKeeper servers. Clones share their session.
#[derive(Clone)]
pub struct ZooKeeper {
    pool: Arc<Pool<Connector>>,
}

impl ZooKeeper {
    /// Uses these servers, as `HOST:PORT`; nothing is connected yet.
    pub fn new(servers: impl IntoIterator<Item = String>) -> Self {
        Self::with_user(servers, None)
    }

    /// As [`Self::new`], with a user and password of ZooKeeper's scheme `digest`. What is written is then this user's only.
    pub fn with_user(
        servers: impl IntoIterator<Item = String>,
        user: Option<(String, String)>,
    ) -> Self {
        Self::below(servers, user, "")
    }

    /// As [`Self::with_user`], with everything below a node such as `/app`: ZooKeeper's chroot. It is made if it is missing.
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
            let link = self
                .pool
                .acquire(&mut (Instant::now() + REQUEST_TIMEOUT))
                .await?;
            let exhausted = timeout(REQUEST_TIMEOUT, follow::exhausted(&link.connection)).await;
            let mut warnings = self.pool.warnings();
            warnings.extend(exhausted.into_iter().flatten().flatten());
            Ok(warnings)
        })
    }
}
