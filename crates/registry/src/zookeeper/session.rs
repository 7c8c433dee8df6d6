//! Connections to ZooKeeper, and what their errors mean.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;
use zookeeper_client::{
    Acls, Client, CreateMode, CreateOptions, Error, MultiReadResult, MultiWriteError, Stat,
};

use crate::Refusal;

/// Nothing depends on it but how long a server waits for a client that is gone.
const SESSION: Duration = Duration::from_secs(10);
const CONNECT: Duration = Duration::from_millis(2500);
/// So many nodes are read by one request.
const AT_ONCE: usize = 128;

/// A connection, with the rights that new nodes get.
pub(super) struct Session {
    pub(super) client: Client,
    acls: Acls<'static>,
}

/// One session for all who ask, made when it is needed.
pub(super) struct Sessions {
    servers: String,
    user: Option<(String, String)>,
    /// The names of the nodes that lead to the chroot.
    root: Vec<String>,
    current: Mutex<Option<Arc<Session>>>,
    /// One connects, the others wait for it.
    connecting: tokio::sync::Mutex<()>,
}

/// What a failed request means.
#[derive(Debug)]
pub(super) enum Failure {
    /// No server has seen it.
    Unsent(String),
    /// It will fail again.
    Final(Refusal),
    Unknown(String),
}

impl std::fmt::Debug for Sessions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sessions")
            .field("servers", &self.servers)
            .finish_non_exhaustive()
    }
}

impl Sessions {
    pub(super) fn new(servers: String, user: Option<(String, String)>, root: &str) -> Self {
        let root = root.split('/').filter(|name| !name.is_empty());
        Self {
            servers,
            user,
            root: root.map(str::to_owned).collect(),
            current: Mutex::default(),
            connecting: tokio::sync::Mutex::default(),
        }
    }

    fn current<T>(&self, ask: impl FnOnce(&mut Option<Arc<Session>>) -> T) -> T {
        ask(&mut self.current.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) async fn get(&self) -> Result<Arc<Session>, Failure> {
        let _only = self.connecting.lock().await;
        if let Some(session) = self.current(|current| current.clone()) {
            return Ok(session);
        }
        let mut connector = Client::connector()
            .with_session_timeout(SESSION)
            .with_connection_timeout(Duration::from_secs(1))
            .with_fail_eagerly();
        let mut acls = Acls::anyone_all();
        if let Some((name, password)) = &self.user {
            connector = connector.with_auth("digest", format!("{name}:{password}").as_bytes());
            acls = Acls::creator_all();
        }
        let unsent = |why: String| Failure::Unsent(format!("{}: {why}", self.servers));
        let client = match timeout(CONNECT, connector.connect(&self.servers)).await {
            Ok(Ok(client)) => client,
            Ok(Err(Error::AuthFailed)) => {
                return Err(Failure::Final(Refusal::Denied(
                    "wrong user or password".to_owned(),
                )));
            }
            Ok(Err(error)) => return Err(unsent(error.to_string())),
            Err(_) => return Err(unsent(format!("no session within {CONNECT:?}"))),
        };
        let session = Arc::new(Session { client, acls }.below(&self.root).await?);
        // A server may be behind what an earlier session saw; written to, it is not.
        let nodes = [
            "/rebalanser",
            "/rebalanser/clock",
            "/rebalanser/keys",
            "/rebalanser/log",
        ];
        // A session's requests are carried out in order, so none has to wait for the answer to its parent's.
        for made in join_all(nodes.map(|node| session.make(node))).await {
            made?;
        }
        self.current(|current| *current = Some(session.clone()));
        Ok(session)
    }

    /// Forgets the session, and all that waits in it is never sent.
    pub(super) fn give_up(&self) {
        self.current(Option::take);
    }

    /// As [`Self::give_up`], unless there is another one by now.
    pub(super) fn give_up_on(&self, session: &Arc<Session>) {
        self.current(|current| {
            if current
                .as_ref()
                .is_some_and(|current| Arc::ptr_eq(current, session))
            {
                *current = None;
            }
        });
    }
}

impl Session {
    /// The same connection with a chroot.
    async fn below(mut self, root: &[String]) -> Result<Self, Failure> {
        let mut node = String::new();
        for name in root {
            node = format!("{node}/{name}");
            match self.make(&node).await {
                // On a shared ensemble a user may write below its node only. If that is missing, the next write says so.
                Ok(()) | Err(Failure::Final(Refusal::Denied(_))) => {}
                Err(failure) => return Err(failure),
            }
        }
        if !node.is_empty() {
            let wrong = Failure::Final(Refusal::Invalid(format!("{node:?} is no path of a node")));
            self.client = self.client.chroot(node).map_err(|_| wrong)?;
        }
        Ok(self)
    }

    pub(super) fn options(&self, mode: CreateMode) -> CreateOptions<'_> {
        mode.with_acls(self.acls)
    }

    /// Makes a node if it is missing. Harmless whenever it happens.
    pub(super) async fn make(&self, node: &str) -> Result<(), Failure> {
        match self
            .client
            .create(node, b"", &self.options(CreateMode::Persistent))
            .await
        {
            Ok(_) | Err(Error::NodeExists) => Ok(()),
            Err(error) => Err(match Failure::from(error) {
                Failure::Unknown(why) => Failure::Unsent(why),
                known => known,
            }),
        }
    }

    /// What stands at these nodes, read one after the other; a few requests, however many nodes there are.
    pub(super) async fn get(
        &self,
        nodes: impl IntoIterator<Item = String>,
    ) -> Result<Vec<Option<(Vec<u8>, Stat)>>, Failure> {
        let nodes: Vec<String> = nodes.into_iter().collect();
        let mut asked = Vec::with_capacity(nodes.len().div_ceil(AT_ONCE));
        for some in nodes.chunks(AT_ONCE) {
            let mut reader = self.client.new_multi_reader();
            for node in some {
                reader.add_get_data(node)?;
            }
            asked.push(reader.commit());
        }
        let mut found = Vec::with_capacity(nodes.len());
        for some in join_all(asked).await {
            for got in some? {
                found.push(match got {
                    MultiReadResult::Data { data, stat } => Some((data, stat)),
                    MultiReadResult::Error { err: Error::NoNode } => None,
                    MultiReadResult::Error { err } => return Err(err.into()),
                    other => {
                        let why = format!("a read was answered with {other:?}");
                        return Err(Failure::Unknown(why));
                    }
                });
            }
        }
        Ok(found)
    }

    /// Writes to the clock: what is read afterwards is at least as new as the revision that this returns.
    pub(super) async fn tick(&self) -> Result<i64, Failure> {
        let stat = self.client.set_data("/rebalanser/clock", b"", None).await?;
        Ok(stat.mzxid)
    }
}

impl From<Error> for Failure {
    /// Errors do not tell sent from unsent; only what the server itself refused is certain.
    fn from(error: Error) -> Self {
        use Error as E;
        match error {
            E::NoAuth | E::AuthFailed | E::InvalidAcl => {
                Self::Final(Refusal::Denied(error.to_string()))
            }
            E::QuotaExceeded => Self::Final(Refusal::Invalid(error.to_string())),
            E::Unimplemented => {
                let why = "this ZooKeeper is older than 3.6";
                Self::Final(Refusal::Invalid(why.to_owned()))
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
            MultiWriteError::OperationFailed { source, .. } => match source.into() {
                Self::Unknown(why) => Self::Unsent(why),
                known => known,
            },
        }
    }
}
