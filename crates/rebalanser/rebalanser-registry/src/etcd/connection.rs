//! Logs in to an etcd server and reads its identity.
//!
//! The cluster ID alone is no identity: etcd derives it from the peer URLs, so two clusters with default settings
//! share it, as does a wiped server with its former self. A key would be out of reach for a user who may access
//! only one group. Any user may grant and read a lease, so the random part is the TTL of a lease with a fixed ID.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use etcd_client as etcd;
use etcd_client::{Client, ConnectOptions, LeaseGrantOptions, ResponseHeader};
use tokio::sync::OnceCell;
use tokio::time::{sleep, timeout};
use tonic::Code;

use super::kv::{self, classify, is};
use super::transport::{self, Health};
use crate::feed::Feed;
use crate::pinning::Report;
use crate::pool::{Backend, Failure};
use crate::{Error, Identity, Key, Op, Refusal, Reply, Revision, Tls, identity};

const LEASE: i64 = i64::from_be_bytes(*b"rebalans");
/// 63 years. With 32 random bits added, the TTL stays below etcd's limit of 9,000,000,000 s.
const MIN_TTL: i64 = 2_000_000_000;
/// A follower forwards lease requests to the leader, and waits 7 s if that has just failed.
const LEASE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Connector {
    pub(super) user: Option<(String, String)>,
    pub(super) tls: Option<Tls>,
}

pub(super) struct Connection {
    client: Client,
    pub(super) cluster: u64,
    /// The server's quota in bytes, once it has been looked up.
    pub(super) quota: OnceCell<Option<u64>>,
    health: Arc<Health>,
    user: Option<(String, String)>,
    /// Set by the login: false if the server had authentication disabled.
    is_logged_in: OnceCell<bool>,
}

impl Connector {
    async fn establish(
        &self,
        channel: etcd::Channel,
        health: Arc<Health>,
    ) -> Result<(Connection, Report), etcd::Error> {
        // With this option a server that has lost its leader rejects requests and ends watches.
        let options = ConnectOptions::new()
            .with_require_leader(true)
            .with_auto_token_refresh(true);
        let mut connection = Connection {
            client: Client::from_channel(channel, Some(options)).await?,
            cluster: 0,
            quota: OnceCell::new(),
            health,
            user: self.user.clone(),
            is_logged_in: OnceCell::new(),
        };

        // A login costs the server a password hash, and most probes are discarded. Only recent versions need one here.
        let (cluster, report) = match identify(&connection.client).await {
            Err(error) if is(&error, "user name is empty") || is(&error, "permission denied") => {
                identify(connection.client().await?).await?
            }
            other => other?,
        };
        connection.cluster = cluster;
        Ok((connection, report))
    }
}

/// The cluster ID and the identity.
async fn identify(client: &Client) -> Result<(u64, Report), etcd::Error> {
    let mut cluster = client.cluster_client();
    let ((), members) = tokio::try_join!(check(client), cluster.member_list())?;
    let cluster = members.header().map_or(0, ResponseHeader::cluster_id);
    let late = |_| etcd::Error::Internal("the leader does not respond".to_owned());
    let random = timeout(LEASE_TIMEOUT, lease(client))
        .await
        .map_err(late)??;
    let report = Report {
        identity: random.map(|random| Identity(u128::from(cluster) << 64 | u128::from(random))),
        is_standalone: members.members().len() == 1,
    };
    Ok((cluster, report))
}

/// A linearizable read. etcd confirms the quorum before it checks permissions.
async fn check(client: &Client) -> Result<(), etcd::Error> {
    loop {
        match client.kv_client().get(identity::KEY, None).await {
            Err(error) if is(&error, "leader changed") => sleep(Duration::from_millis(10)).await,
            Err(error) if is(&error, "permission denied") || is(&error, "user name is empty") => {
                return Ok(());
            }
            other => return other.map(drop),
        }
    }
}

/// The random part of the identity, which the first client creates. `None` if etcd is too full for that.
async fn lease(client: &Client) -> Result<Option<u64>, etcd::Error> {
    let mut leases = client.lease_client();
    loop {
        match leases.time_to_live(LEASE, None).await {
            Ok(found) if found.granted_ttl() > 0 => {
                return Ok(Some(found.granted_ttl().unsigned_abs()));
            }
            // Other implementations of etcd's API may lack leases.
            Err(etcd::Error::GRpcStatus(status)) if status.code() == Code::Unimplemented => {
                return Ok(Some(0));
            }
            Err(error) if !is(&error, "lease not found") => return Err(error),
            _ => {}
        }

        let random = getrandom::u32().map_err(|error| etcd::Error::Internal(error.to_string()))?;
        let options = LeaseGrantOptions::new().with_id(LEASE);
        match leases
            .grant(MIN_TTL + i64::from(random), Some(options))
            .await
        {
            Ok(granted) => return Ok(Some(granted.ttl().unsigned_abs())),
            Err(error) if is(&error, "lease already exists") => {}
            Err(error) if is(&error, "database space exceeded") => return Ok(None),
            Err(error) => return Err(error),
        }
    }
}

impl Connection {
    /// The client, which logs in at its first use. Its clones share the token.
    pub(super) async fn client(&self) -> Result<&Client, etcd::Error> {
        let log_in = || async {
            match self.client.clone().update_user(self.user.clone()).await {
                Err(error) if is(&error, "authentication is not enabled") => Ok(false),
                other => other.map(|()| true),
            }
        };
        self.is_logged_in.get_or_try_init(log_in).await?;
        Ok(&self.client)
    }

    fn classify(&self, error: &etcd::Error) -> Failure {
        match classify(error) {
            // Authentication has been enabled since; the next connection logs in.
            Failure::Final(Error::Refused(Refusal::Denied(why)))
                if self.is_logged_in.get() == Some(&false) =>
            {
                Failure::Unsent(why)
            }
            failure => failure,
        }
    }
}

impl Backend for Connector {
    type Connection = Connection;

    async fn connect(
        &self,
        server: &str,
        address: SocketAddr,
    ) -> Result<(Connection, Report), Refusal> {
        let (channel, health) = transport::open(server, address, self.tls.as_ref()).await?;
        let established = self
            .establish(etcd::Channel::Tonic(channel), health.clone())
            .await;
        established.map_err(|error| {
            health
                .mismatch()
                .unwrap_or_else(|| classify(&error).into_refusal())
        })
    }

    fn is_open(connection: &Connection) -> bool {
        connection.health.is_open()
    }

    async fn check(connection: &Connection) -> Result<(), Failure> {
        let checked = check(&connection.client).await;
        checked.map_err(|error| connection.classify(&error))
    }

    async fn submit(connection: &Connection, op: &Op) -> Result<Reply, Failure> {
        let client = connection
            .client()
            .await
            .map_err(|error| classify(&error).unsent())?;
        let reply = kv::execute(client, op).await;
        reply.map_err(|error| connection.classify(&error))
    }

    async fn follow(
        connection: &Connection,
        prefix: &Key,
        after: &mut Revision,
        feed: &Feed,
    ) -> Result<(), Failure> {
        let client = connection
            .client()
            .await
            .map_err(|error| classify(&error))?;
        let ended = kv::follow(client, prefix, after, feed).await;
        ended.map_err(|error| connection.classify(&error))
    }
}
