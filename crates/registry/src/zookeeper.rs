//! A registry on ZooKeeper.
//!
//! ZooKeeper compares versions that begin anew with each node, reads from servers that may be behind, and its watches
//! say only that something happened. So every write leaves, in the same transaction, a record of what it did in the log of
//! each folder that it touched. Whoever watches reads those records in order, misses none, and knows when some are gone.
//!
//! | node | holds |
//! |---|---|
//! | `/rebalanser/clock` | nothing; written with every write and before every read, which proves that a majority is there |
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

use tokio::time::{Instant, sleep, timeout_at};

use self::session::{Failure, Sessions};
use crate::feed::{self, Feed};
use crate::{Answer, Error, Key, Op, Refusal, Registry, Reply, Revision, Watch};

/// A request ends within this time.
const WITHIN: Duration = Duration::from_secs(4);
const AGAIN: Duration = Duration::from_millis(50);

/// A registry on ZooKeeper servers. Clones share their session.
#[derive(Clone, Debug)]
pub struct ZooKeeper {
    sessions: Arc<Sessions>,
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
        let servers: Vec<String> = servers.into_iter().collect();
        Self {
            sessions: Arc::new(Sessions::new(servers.join(","), user, node)),
        }
    }

    async fn submit(&self, op: Op) -> Result<Reply, Error> {
        op.check()?;
        let until = Instant::now() + WITHIN;
        loop {
            let asked = async {
                // Before there is a session, nothing can have been sent.
                let Ok(session) = timeout_at(until, self.sessions.get()).await else {
                    return Err(Failure::Unsent("no session in time".to_owned()));
                };
                let session = session?;
                let answered = async {
                    match &op {
                        Op::Read { prefix } => follow::read(&session, prefix).await,
                        Op::Write { compares, changes } => {
                            write::write(&session, compares, changes).await
                        }
                    }
                };
                let late = |_| Err(Failure::Unknown("no answer in time".to_owned()));
                timeout_at(until, answered).await.unwrap_or_else(late)
            };
            let why = match asked.await {
                Ok(reply) => return Ok(reply),
                Err(Failure::Final(refusal)) => return Err(refusal.into()),
                Err(Failure::Unknown(why)) => {
                    // What waits in this session would be sent when it is connected again.
                    self.sessions.give_up();
                    if matches!(op, Op::Write { .. }) {
                        return Err(Error::Unknown(why));
                    }
                    why
                }
                Err(Failure::Unsent(why)) => {
                    self.sessions.give_up();
                    why
                }
            };
            if Instant::now() + AGAIN >= until {
                return Err(Refusal::Unreachable(why).into());
            }
            sleep(AGAIN).await;
        }
    }

    /// Follows the logs again and again, from where it was. Returns when events were lost.
    async fn feed(&self, prefix: Key, mut after: Revision, feed: Feed) {
        loop {
            if let Ok(session) = self.sessions.get().await {
                match follow::follow(&session, &prefix, &mut after, &feed).await {
                    Ok(()) => return,
                    Err(_) => self.sessions.give_up_on(&session),
                }
            }
            sleep(AGAIN).await;
        }
    }
}

impl Registry for ZooKeeper {
    fn submit(&self, op: Op) -> Answer<'_, Reply> {
        Box::pin(self.submit(op))
    }

    /// Debian's `syncLimit` of five ticks of 2 s, and the election.
    fn failover(&self) -> Duration {
        Duration::from_secs(11)
    }

    fn watch(&self, prefix: Key, after: Revision) -> Watch {
        let this = self.clone();
        feed::fed(
            after,
            |feed| async move { this.feed(prefix, after, feed).await },
        )
    }
}
