//! Sessions with one ZooKeeper server each, and the meaning of their errors.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::{FutureExt, join_all};
use zookeeper_client::{
    Acls, Client, CreateMode, CreateOptions, Error, MultiReadResult, MultiWriteError, SessionState,
    Stat,
};

use super::{follow, write};
use crate::feed::Feed;
use crate::pinning::Report;
use crate::pool::{Backend, Failure};
use crate::{Identity, Key, Op, Refusal, Reply, Revision};

/// Determines only how long a server keeps the session of a client that is gone.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// The client library drops a connection that is silent for this long. Waiting requests fail over earlier.
const SILENCE: Duration = Duration::from_millis(2400);
/// How many nodes one request reads.
const AT_ONCE: usize = 128;
const IDENTITY: &str = "/rebalanser/identity";
const NODES: [&str; 4] = [
    "/rebalanser",
    "/rebalanser/clock",
    "/rebalanser/keys",
    "/rebalanser/log",
];

/// A connection, with the ACL for new nodes.
///
/// The client library may reconnect to the same address, but only the same ensemble accepts the session.
pub(super) struct Session {
    pub(super) client: Client,
    acls: Acls<'static>,
    /// How many batches of nodes have been read.
    batches: AtomicU64,
}

pub(super) struct Connector {
    user: Option<(String, String)>,
    /// The paths of the chroot's ancestors and of the chroot itself.
    root: Vec<String>,
}

impl Connector {
    pub(super) fn new(user: Option<(String, String)>, chroot: &str) -> Self {
        let mut root: Vec<String> = Vec::new();
        for name in chroot.split('/').filter(|name| !name.is_empty()) {
            root.push(format!("{}/{name}", root.last().map_or("", String::as_str)));
        }
        Self { user, root }
    }

    async fn open(&self, address: SocketAddr) -> Result<Session, Failure> {
        let mut connector = Client::connector()
            .with_session_timeout(SESSION_TIMEOUT)
            .with_connection_timeout(SILENCE)
            .with_fail_eagerly();
        let mut acls = Acls::anyone_all();
        if let Some((name, password)) = &self.user {
            connector = connector.with_auth("digest", format!("{name}:{password}").as_bytes());
            acls = Acls::creator_all();
        }

        // The library splits at the last colon, and takes IPv6 addresses without brackets.
        let address = address.to_string().replace(['[', ']'], "");
        match connector.connect(&address).await {
            Ok(client) => Ok(Session {
                client,
                acls,
                batches: AtomicU64::new(0),
            }),
            Err(Error::AuthFailed) => {
                Err(Refusal::Denied("wrong user or password".to_owned()).into())
            }
            Err(Error::NoHosts) => Err(Failure::Unsent(
                "cannot open a session; the server is down, has no quorum, or has reached \
                     maxClientCnxns"
                    .to_owned(),
            )),
            Err(error) => Err(Failure::Unsent(error.to_string())),
        }
    }

    /// Enters the chroot, creates missing nodes and reads the identity, all in one round trip.
    async fn prepare(&self, outer: &Session) -> Result<(Session, Report), Failure> {
        let chroot = self.root.last().map_or("/", String::as_str);
        let invalid = |_| Refusal::Invalid(format!("{chroot:?} is not a valid node path"));
        let session = Session {
            client: outer.client.clone().chroot(chroot).map_err(invalid)?,
            acls: outer.acls,
            batches: AtomicU64::new(0),
        };

        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(|error| Failure::Unsent(error.to_string()))?;
        // Requests are sent when they are made, and a session's requests are carried out in order.
        // The writes also bring the server up to date with what earlier sessions saw.
        let ancestors = join_all(self.root.iter().map(|node| outer.make(node)));
        let nodes = join_all(NODES.map(|node| session.make(node)));
        let readable = CreateMode::Persistent.with_acls(Acls::anyone_read());
        let created = session.client.create(IDENTITY, &random, &readable);
        let identity = session.client.get_data(IDENTITY);
        let config = outer.client.get_config();

        // On a shared ensemble a user may write only below the chroot. If that is missing, `nodes` reports it.
        ancestors.await;
        nodes.await.into_iter().collect::<Result<(), _>>()?;
        let identity = match (created.await, identity.await) {
            (_, Ok((bytes, _))) => <[u8; 16]>::try_from(bytes).map_err(|_| {
                Refusal::Invalid(format!(
                    "the node {IDENTITY} contains another program's data; use a chroot"
                ))
            })?,
            (Err(error), Err(Error::NoNode)) | (_, Err(error)) => return Err(error.into()),
        };

        let servers = |config: &[u8]| String::from_utf8_lossy(config).matches("server.").count();
        let report = Report {
            identity: Some(Identity(u128::from_be_bytes(identity))),
            is_standalone: config.await.is_ok_and(|(config, _)| servers(&config) <= 1),
        };
        Ok((session, report))
    }
}

impl Backend for Connector {
    type Connection = Session;

    async fn connect(&self, _: &str, address: SocketAddr) -> Result<(Session, Report), Refusal> {
        let prepared = async { self.prepare(&self.open(address).await?).await };
        prepared.await.map_err(Failure::into_refusal)
    }

    fn is_open(session: &Session) -> bool {
        session.client.state() == SessionState::SyncConnected
    }

    fn progress(session: &Session) -> u64 {
        session.batches.load(Ordering::Relaxed)
    }

    async fn check(session: &Session) -> Result<(), Failure> {
        session.tick().await.map(drop)
    }

    async fn submit(session: &Session, op: &Op) -> Result<Reply, Failure> {
        match op {
            Op::Read { prefix } => follow::read(session, prefix).await,
            Op::Write { compares, changes } => write::write(session, compares, changes).await,
        }
    }

    async fn follow(
        session: &Session,
        prefix: &Key,
        after: &mut Revision,
        feed: &Feed,
    ) -> Result<(), Failure> {
        follow::follow(session, prefix, after, feed).await
    }
}

impl Session {
    pub(super) fn options(&self, mode: CreateMode) -> CreateOptions<'_> {
        mode.with_acls(self.acls)
    }

    /// Creates a node if it is missing, which is harmless whenever it happens. Sends the request at once.
    pub(super) fn make<'a>(
        &'a self,
        node: &'a str,
    ) -> impl Future<Output = Result<(), Failure>> + Send + 'a {
        let created = self
            .client
            .create(node, b"", &self.options(CreateMode::Persistent));
        async move {
            match created.await {
                Ok(_) | Err(Error::NodeExists) => Ok(()),
                Err(error) => Err(Failure::from(error).unsent()),
            }
        }
    }

    /// Reads these nodes in order, with many nodes per request.
    pub(super) async fn get(
        &self,
        nodes: impl IntoIterator<Item = String>,
    ) -> Result<Vec<Option<(Vec<u8>, Stat)>>, Failure> {
        let nodes: Vec<String> = nodes.into_iter().collect();
        let mut pending = Vec::with_capacity(nodes.len().div_ceil(AT_ONCE));
        for some in nodes.chunks(AT_ONCE) {
            let mut reader = self.client.new_multi_reader();
            for node in some {
                reader.add_get_data(node)?;
            }
            pending.push(reader.commit().inspect(|_| {
                self.batches.fetch_add(1, Ordering::Relaxed);
            }));
        }

        let mut found = Vec::with_capacity(nodes.len());
        for some in join_all(pending).await {
            for got in some? {
                found.push(match got {
                    MultiReadResult::Data { data, stat } => Some((data, stat)),
                    MultiReadResult::Error { err: Error::NoNode } => None,
                    MultiReadResult::Error { err } => return Err(err.into()),
                    other => {
                        let why = format!("unexpected response to a read: {other:?}");
                        return Err(Failure::Unknown(why));
                    }
                });
            }
        }
        Ok(found)
    }

    /// Writes to the clock node. Later reads are at least as new as the returned revision.
    pub(super) async fn tick(&self) -> Result<i64, Failure> {
        let stat = self.client.set_data("/rebalanser/clock", b"", None).await?;
        Ok(stat.mzxid)
    }
}

impl From<Error> for Failure {
    /// Errors do not show whether a request was sent, so only a rejection by the server is certain.
    fn from(error: Error) -> Self {
        use Error as E;
        match error {
            E::NoAuth | E::AuthFailed | E::InvalidAcl => Refusal::Denied(error.to_string()).into(),
            E::QuotaExceeded => Refusal::Invalid(error.to_string()).into(),
            E::Unimplemented => {
                let why = "ZooKeeper 3.6 or later is required";
                Refusal::Invalid(why.to_owned()).into()
            }
            E::Throttled | E::NotReadOnly | E::SessionMoved => Self::Unsent(error.to_string()),
            other => Self::Unknown(other.to_string()),
        }
    }
}

impl From<MultiWriteError> for Failure {
    fn from(error: MultiWriteError) -> Self {
        match error {
            MultiWriteError::RequestFailed { source } => source.into(),
            // One operation failed, so none was carried out.
            MultiWriteError::OperationFailed { source, .. } => Self::from(source).unsent(),
        }
    }
}
