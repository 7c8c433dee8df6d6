//! A registry on etcd.
//!
//! Keys and revisions are etcd's own, so `etcdctl get --prefix rebalanser/` shows what groups keep there.

mod line;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use etcd_client as etcd;
use etcd_client::{
    Client, CompareOp, ConnectOptions, EventType, GetOptions, KeyValue, ResponseHeader, Txn, TxnOp,
    TxnOpResponse, WatchOptions,
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::line::{Line, NO_CONNECTION};
use crate::feed::{self, Feed};
use crate::{
    Answer, Change, Compare, Entry, Error, Event, Identity, Key, Op, Refusal, Registry, Reply,
    Revision, Tls, Watch, identity,
};

/// A request ends within this time.
const WITHIN: Duration = Duration::from_secs(4);
/// One server has this long to answer before the next is asked.
const EACH: Duration = Duration::from_millis(2500);
const AGAIN: Duration = Duration::from_millis(50);

/// A registry on etcd servers. Clones share their connections.
#[derive(Clone)]
pub struct Etcd {
    shared: Arc<Shared>,
}

struct Shared {
    servers: Vec<Line>,
    user: Option<(String, String)>,
    /// The server that is asked, and the connection to it if there is one. A client for all servers at
    /// once would go on sending a part of the requests to those that are down.
    current: Mutex<(usize, Option<Client>)>,
}

/// What a failed request means.
enum Failure {
    /// No server has seen it.
    Unsent(String),
    /// It will fail again.
    Final(Refusal),
    Unknown(String),
}

impl Etcd {
    /// Uses these servers, as `HOST:PORT`; nothing is connected yet.
    pub fn new(servers: impl IntoIterator<Item = String>) -> Self {
        Self::with_user(servers, None)
    }

    /// As [`Self::new`], with a user and password.
    pub fn with_user(
        servers: impl IntoIterator<Item = String>,
        user: Option<(String, String)>,
    ) -> Self {
        Self::with_tls(servers, user, None)
    }

    /// As [`Self::with_user`], over encrypted connections. A file that can't be used is told with each request.
    pub fn with_tls(
        servers: impl IntoIterator<Item = String>,
        user: Option<(String, String)>,
        tls: Option<Tls>,
    ) -> Self {
        let servers = servers
            .into_iter()
            .map(|server| Line::new(server, tls.clone()))
            .collect();
        let shared = Shared {
            servers,
            user,
            current: Mutex::new((0, None)),
        };
        Self {
            shared: Arc::new(shared),
        }
    }
}

impl std::fmt::Debug for Etcd {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Etcd")
            .field("servers", &self.shared.servers)
            .finish_non_exhaustive()
    }
}

impl Shared {
    fn current<T>(&self, ask: impl FnOnce(&mut (usize, Option<Client>)) -> T) -> T {
        ask(&mut self.current.lock().unwrap_or_else(PoisonError::into_inner))
    }

    async fn client(&self) -> Result<(usize, Client), Failure> {
        let (at, client) = self.current(|current| current.clone());
        if let Some(client) = client {
            return Ok((at, client));
        }
        let Some(line) = self.servers.get(at) else {
            return Err(Failure::Unsent("no server was given".to_owned()));
        };
        // A server that is cut off says so, and watches on it end.
        let mut options = ConnectOptions::new().with_require_leader(true);
        if let Some((name, password)) = &self.user {
            options = options
                .with_user(name, password)
                .with_auto_token_refresh(true);
        }
        let connect = async {
            let channel = etcd::Channel::Tonic(line.open(EACH).await?);
            Client::from_channel(channel, Some(options)).await
        };
        let client = match timeout(EACH, connect).await {
            Ok(Ok(client)) => client,
            // Nothing but the login was sent.
            Ok(Err(error)) => {
                return Err(match classify(&error) {
                    Failure::Unknown(why) => Failure::Unsent(why),
                    known => known,
                });
            }
            Err(_) => {
                return Err(Failure::Unsent(format!(
                    "{} did not answer within {EACH:?}",
                    line.server
                )));
            }
        };
        self.current(|current| {
            if current.0 == at {
                current.1 = Some(client.clone());
            }
        });
        Ok((at, client))
    }

    /// The next server's turn, unless somebody else has said so. The old connection goes, with all that waits on it.
    fn give_up(&self, at: usize) {
        self.current(|current| {
            if current.0 == at {
                *current = ((at + 1) % self.servers.len().max(1), None);
            }
        });
    }

    /// Asks one server after the other, as long as nothing can have happened.
    async fn submit(&self, op: &Op) -> Result<(Reply, u64), Error> {
        op.check()?;
        let until = Instant::now() + WITHIN;
        let mut known = None;
        loop {
            let at = self.current(|current| current.0);
            let asked = async {
                let (_, client) = self.client().await?;
                self.ask(client, op).await.map_err(|error| classify(&error))
            };
            let late = || {
                Err(Failure::Unknown(format!(
                    "{} did not answer in time",
                    self.servers
                        .get(at)
                        .map_or("no server", |line| &line.server)
                )))
            };
            let failure = match timeout_at(until, asked).await.unwrap_or_else(|_| late()) {
                Ok(reply) => return Ok(reply),
                Err(Failure::Final(refusal)) => {
                    // A new connection logs in anew, which helps once users or their rights have changed.
                    if matches!(refusal, Refusal::Denied(_)) {
                        self.give_up(at);
                    }
                    return Err(refusal.into());
                }
                Err(failure) => failure,
            };
            self.give_up(at);
            // gRPC calls most of them "transport error".
            let trouble = self.servers.get(at).and_then(Line::trouble);
            if trouble.is_some() {
                known.clone_from(&trouble);
            }
            let (is_sent, why) = match failure {
                Failure::Unknown(why) => (true, why),
                Failure::Unsent(why) => (false, why),
                Failure::Final(refusal) => return Err(refusal.into()),
            };
            if is_sent && matches!(op, Op::Write { .. }) {
                return Err(Error::Unknown(trouble.map_or(why, |trouble| trouble.why)));
            }
            if Instant::now() + AGAIN >= until {
                // The last try may have been cut short; an earlier one knows more.
                let refusal = match known {
                    Some(trouble) if trouble.is_handshake => Refusal::Handshake(trouble.why),
                    Some(trouble) => Refusal::Unreachable(trouble.why),
                    None => Refusal::Unreachable(why),
                };
                return Err(refusal.into());
            }
            sleep(AGAIN).await;
        }
    }

    async fn ask(&self, client: Client, op: &Op) -> Result<(Reply, u64), etcd::Error> {
        let mut client = client.kv_client().max_decoding_message_size(usize::MAX);
        let (compares, changes) = match op {
            Op::Read { prefix } => {
                let got = client
                    .get(&**prefix, Some(GetOptions::new().with_prefix()))
                    .await?;
                let entries = got.kvs().iter().filter_map(entry).collect();
                let (revision, cluster) = about(got.header());
                return Ok((Reply::Entries { revision, entries }, cluster));
            }
            Op::Write { compares, changes } => (compares, changes),
        };
        let hold = compares.iter().map(|compare| match compare {
            Compare::Absent(key) => etcd::Compare::version(&**key, CompareOp::Equal, 0),
            Compare::Unchanged(key, revision) => {
                let revision = i64::try_from(revision.0).unwrap_or(i64::MAX);
                etcd::Compare::mod_revision(&**key, CompareOp::Equal, revision)
            }
        });
        let then = changes.iter().map(|change| match change {
            Change::Put(key, value) => TxnOp::put(&**key, value.to_vec(), None),
            Change::Delete(key) => TxnOp::delete(&**key, None),
        });
        let look = compares
            .iter()
            .map(|compare| TxnOp::get(&**compare.key(), None));
        let txn = Txn::new()
            .when(hold.collect::<Vec<_>>())
            .and_then(then.collect::<Vec<_>>())
            .or_else(look.collect::<Vec<_>>());
        let done = client.txn(txn).await?;
        let (revision, cluster) = about(done.header());
        if done.succeeded() {
            return Ok((Reply::Written(revision), cluster));
        }
        let present = done
            .op_responses()
            .into_iter()
            .map(|response| match response {
                TxnOpResponse::Get(got) => got.kvs().first().and_then(entry),
                TxnOpResponse::Put(_) | TxnOpResponse::Delete(_) | TxnOpResponse::Txn(_) => None,
            });
        Ok((
            Reply::Refused {
                revision,
                present: present.collect(),
            },
            cluster,
        ))
    }

    /// Watches again and again, from where it was. Returns when events were lost.
    async fn feed(&self, prefix: Key, mut after: Revision, feed: Feed) {
        // Only the revision matters, so this finds nothing. It stays within the prefix, beyond which a user may have no rights.
        let look = Op::Read {
            prefix: format!("{prefix}\u{1}").into(),
        };
        loop {
            // etcd would wait for a revision that it has not reached; only one that was set back is behind.
            match self.submit(&look).await {
                Ok((Reply::Entries { revision, .. }, _)) if revision < after => return,
                Ok(_) => {}
                Err(_) => {
                    sleep(AGAIN).await;
                    continue;
                }
            }
            let at = self.current(|current| current.0);
            if let Ok(false) = self.listen(&prefix, &mut after, &feed).await {
                return;
            }
            self.give_up(at);
            sleep(AGAIN).await;
        }
    }

    /// One stream of events; false once the watch is over.
    async fn listen(
        &self,
        prefix: &str,
        after: &mut Revision,
        feed: &Feed,
    ) -> Result<bool, etcd::Error> {
        let Ok((_, client)) = self.client().await else {
            return Ok(true);
        };
        let start = i64::try_from(after.0).unwrap_or(i64::MAX).saturating_add(1);
        let options = WatchOptions::new()
            .with_prefix()
            .with_start_revision(start)
            .with_progress_notify();
        let mut client = client.watch_client().max_decoding_message_size(usize::MAX);
        let mut stream = client.watch(prefix, Some(options)).await?;
        while let Some(response) = stream.message().await? {
            if response.canceled() {
                return Ok(response.compact_revision() == 0);
            }
            let events: Vec<Event> = response.events().iter().filter_map(change).collect();
            let last = events.last().map(Event::revision);
            if !feed.events(events).await {
                return Ok(false);
            }
            // A header without events says only that the watch was made.
            *after = last.unwrap_or(*after);
        }
        Ok(true)
    }
}

/// Nothing for a key that is no text: nobody here wrote it.
fn entry(kv: &KeyValue) -> Option<Entry> {
    Some(Entry {
        key: kv.key_str().ok()?.into(),
        value: kv.value().into(),
        revision: revision(kv.mod_revision()),
    })
}

fn change(event: &etcd::Event) -> Option<Event> {
    let kv = event.kv()?;
    match event.event_type() {
        EventType::Put => entry(kv).map(Event::Put),
        EventType::Delete => Some(Event::Deleted {
            key: kv.key_str().ok()?.into(),
            revision: revision(kv.mod_revision()),
        }),
    }
}

fn revision(number: i64) -> Revision {
    Revision(u64::try_from(number).unwrap_or(0))
}

fn about(header: Option<&ResponseHeader>) -> (Revision, u64) {
    header.map_or((Revision(0), 0), |header| {
        (revision(header.revision()), header.cluster_id())
    })
}

/// gRPC's codes do not tell what was sent: `Unavailable` is both. What is not known to be harmless is unknown.
fn classify(error: &etcd::Error) -> Failure {
    let etcd::Error::GRpcStatus(status) = error else {
        return Failure::Unknown(error.to_string());
    };
    let said = status.message().to_owned();
    let denied = [
        "user name is empty",
        "authentication failed",
        "permission denied",
        "invalid auth token",
    ];
    if denied.iter().any(|word| said.contains(word)) {
        return Failure::Final(Refusal::Denied(said));
    }
    // Somebody has changed users or roles meanwhile.
    if said.contains("revision of auth store is old") {
        return Failure::Unsent(said);
    }
    // Not a refusal: etcd may apply the very write that it answers so.
    if said.contains("database space exceeded") {
        return Failure::Unknown(format!(
            "{said}; compact and defragment etcd, disarm its alarm, and run it with --auto-compaction-retention"
        ));
    }
    const INVALID_ARGUMENT: i32 = 3;
    if status.code() as i32 == INVALID_ARGUMENT {
        return Failure::Final(Refusal::Invalid(said));
    }
    if said.contains(NO_CONNECTION) || said.ends_with("no leader") {
        return Failure::Unsent(said);
    }
    Failure::Unknown(said)
}

impl Registry for Etcd {
    fn submit(&self, op: Op) -> Answer<'_, Reply> {
        Box::pin(async move { Ok(self.shared.submit(&op).await?.0) })
    }

    /// An election timeout of up to 2 s, and the election.
    fn failover(&self) -> Duration {
        Duration::from_secs(3)
    }

    fn watch(&self, prefix: Key, after: Revision) -> Watch {
        let shared = self.shared.clone();
        feed::fed(after, |feed| async move {
            shared.feed(prefix, after, feed).await
        })
    }

    /// A cluster made from a backup has an id of its own.
    fn identity(&self) -> Answer<'_, Identity> {
        Box::pin(async {
            let stored = identity::stored(self).await?;
            let look = Op::Read {
                prefix: identity::KEY.into(),
            };
            let (_, cluster) = self.shared.submit(&look).await?;
            Ok(Identity(stored.0 ^ u128::from(cluster)))
        })
    }
}
