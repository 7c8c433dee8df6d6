//! The parsed `node`, `api`, `cluster` and `metrics` sections.

use std::net::SocketAddr;
use std::sync::Arc;

use config_reader::Secret;
use ipnet::IpNet;
use probes::docker::Daemons;
use transport::{Address, Keyring};

use crate::sections::tls::ServerTls;
use crate::{Oidc, ReadCredentials, Token};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Unique in the cluster; see [`check_node_name`](crate::check_node_name). Default: the
    /// machine's host name.
    pub name: Arc<str>,
    /// The failure domain. Nodes in other zones are preferred for confirmations. Default: none.
    pub zone: Arc<str>,
    /// Its share of the targets relative to other nodes. Default 1; 1 to 1000.
    pub weight: u32,
    /// Whether the node runs `exec` targets. Default false, because write access to one node's
    /// config would otherwise allow running programs on every node.
    pub exec: bool,
    /// The Docker daemons that this node may query. Default: none.
    pub docker: Daemons,
    /// Whether the containers of all those daemons become targets. Only `--docker-sd` sets this.
    pub discovers_containers: bool,
    /// The servers, as `HOST:PORT`, whose responses prove that the uplink works. Default: none.
    pub uplink: Vec<Arc<str>>,
    /// For how many finished months reports and incidents are kept. Default 25; 1 to 120.
    pub retention_months: u32,
}

/// The settings of the HTTP API and web UI.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Api {
    /// Default 127.0.0.1:7717.
    pub listen: SocketAddr,
    /// The address of a second listener, which serves only the public page. Default none.
    pub public_listen: Option<SocketAddr>,
    /// The external URL, for links in notifications. It has no login. Default: the listen address.
    pub url: Option<Arc<str>>,
    /// That URL as the file has it, if it has a login. Only an export with secrets uses it.
    pub url_with_login: Option<Secret>,
    /// The unnamed admin token. Without any token, the node generates one.
    pub token: Option<Secret>,
    /// The named tokens. Their names and values are unique.
    pub tokens: Vec<Token>,
    /// Set if `read` requires credentials, with those that it accepts besides the API tokens.
    pub readers: Option<ReadCredentials>,
    /// Whether `read` is `open`, which overrides the setting of the Access page.
    pub is_read_open: bool,
    /// Whether reads are open if neither the file nor the Access page decides. `ROUNDSMAN_READ` sets this.
    pub opens_reads_by_default: bool,
    /// The provider for single sign-on. Default none.
    pub oidc: Option<Arc<Oidc>>,
    /// The server certificate. Without one, the API uses plain HTTP.
    pub tls: Option<ServerTls>,
    /// Addresses that API-made targets may reach although they are denied by default.
    pub allow_targets: Vec<IpNet>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Metrics {
    /// Whether to export series for each target. Default true.
    pub per_target: bool,
    /// The target labels to add to the state series. Default none.
    pub labels: Vec<Box<str>>,
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            per_target: true,
            labels: Vec::new(),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The address of the cluster port, or `None` for a standalone node.
    pub listen: Option<Address>,
    /// The address at which other nodes reach this node. Defaults to `listen`, or to a detected
    /// address if that is a wildcard.
    pub advertise: Option<Address>,
    /// The seed addresses, which are resolved again for each attempt. Default none.
    pub join: Vec<Address>,
    /// Forget a dead member once `join` has resolved without it for this long. Default never.
    pub forget_unlisted_after: Option<base::Duration>,
    /// The keys from `key_file`. Without keys, traffic is not encrypted.
    pub keyring: Keyring,
    /// Nodes with a different label are ignored. Default empty; at most 200 characters.
    pub label: Box<str>,
}

impl Cluster {
    /// Checks that a cluster port that other machines can reach has a key.
    ///
    /// # Errors
    /// A message with the remedy.
    pub fn check_key(&self) -> Result<(), String> {
        match &self.listen {
            Some(listen) if self.keyring.is_plain() && !listen.is_loopback() => Err(format!(
                "cluster.listen is {listen}, but there is no cluster key: create one with \
                 `roundsman keygen` and set cluster.key_file, or use a loopback address such as \
                 127.0.0.1:7718"
            )),
            _ => Ok(()),
        }
    }
}

impl Api {
    pub const LISTEN: SocketAddr =
        SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 7717);
}
