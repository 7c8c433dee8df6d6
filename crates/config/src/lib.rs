//! Parses a node's YAML config into a [`Config`] and reports every error with its position.
//!
//! Start at [`parse`]. Sections and targets are parsed one at a time, so a large file is never in
//! memory as a tree. `${ENV}` is expanded in typed values. In probe settings it is validated but
//! kept, so that secrets are never replicated. Relative paths are resolved against the working
//! directory.

pub mod address;
pub mod diff;
pub mod export;
pub mod items;
mod lint;
pub mod list;
mod load;
pub mod replicated;
mod schema;
mod secrets;
mod sections;
pub mod status_page;
#[cfg(test)]
mod tests;
mod writers;

use std::net::SocketAddr;
use std::sync::Arc;

use config_reader::Secret;
use discovery::config::Discovery;
use ipnet::IpNet;
use model::{Cause, Definition, Targets};
use notify::Alerting;
use probes::blackbox::modules::Modules;
use probes::docker::Daemons;
use transport::{Address, Keyring};

use sections::tls::ServerTls;

pub use config_reader::values::check_node_name;
pub use lint::is_routed_to;
pub use load::directory::{read, reject_empty};
#[doc(hidden)]
pub use load::fuzz;
pub use load::startup::{DeferredTargets, load_at_startup};
pub use load::without_secrets::{PartialConfig, load_without_secrets, parse_without_secrets};
pub use load::{load, parse};
pub use replicated::SharedSections;
pub use replicated::outline::Outline;
pub use schema::schema;
pub use secrets::hide_credentials;
pub use sections::api_access::{CLOSE_READS, ReadCredentials, open_reads_warning};
pub use sections::oidc::Oidc;
pub use sections::tokens::{Role, Token};
pub use sections::{check_cluster_node, host_name};
pub use sections::{public_paths, tls};
pub use writers::{allows_generated_token, no_admin_warning};

/// The configuration of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The `node` section.
    pub node: Node,
    /// The `api` section.
    pub api: Api,
    /// The `cluster` section.
    pub cluster: Cluster,
    /// The `metrics` section.
    pub metrics: Metrics,
    /// The modules of `/probe`, which is disabled without them.
    pub probe_modules: Option<Arc<Modules>>,
    /// The `alerts` and `maintenance` sections.
    pub alerting: Alerting,
    /// The discovery sources, or `None` if the file has no `discover` section.
    pub discover: Option<Arc<[Discovery]>>,
    /// The `status_page` section, if the file has one.
    pub status_page: Option<Arc<status_page::StatusPage>>,
    /// The `status_pages` section.
    pub status_pages: Vec<Arc<status_page::StatusPage>>,
    /// `alerts`, `maintenance`, `discover` and the status pages in the form that is replicated.
    pub shared: SharedSections,
    /// The other sections as written, for comparison with another version.
    pub outline: Outline,
    /// The `defaults` section, if the file has one.
    pub defaults: Option<probes::target::defaults::Defaults>,
    /// The targets in file order. Their names and titles are unique.
    pub targets: Vec<Arc<Definition>>,
    /// An order-independent hash of the unexpanded `defaults`, `discover` and `targets`, or `None`
    /// if the file has no `targets` section.
    pub targets_written: Option<u64>,
    /// The settings and files that were found to have no effect while the config was read.
    pub without_effect: config_reader::Warnings,
}

/// The identity and capabilities of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Unique in the cluster; see [`check_node_name`]. Default: the machine's host name.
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
    /// The credentials for reads. Without them, reads are public.
    pub readers: Option<ReadCredentials>,
    /// Whether `read` is `open`, which overrides the setting of the Access page.
    pub is_read_open: bool,
    /// The provider for single sign-on. Default none.
    pub oidc: Option<Arc<Oidc>>,
    /// The server certificate. Without one, the API uses plain HTTP.
    pub tls: Option<ServerTls>,
    /// Addresses that API-made targets may reach although they are denied by default.
    pub allow_targets: Vec<IpNet>,
}

/// The settings of `/metrics`.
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

/// The settings of cluster membership and transport.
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
    /// The default listen address.
    pub const LISTEN: SocketAddr =
        SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 7717);
}

impl Default for Config {
    /// The config of a node without a file: no targets, and the API on loopback.
    fn default() -> Self {
        Self {
            node: Node {
                name: host_name(),
                zone: "".into(),
                weight: 1,
                exec: false,
                docker: Daemons::default(),
                discovers_containers: false,
                uplink: Vec::new(),
                retention_months: 25,
            },
            api: Api {
                listen: Api::LISTEN,
                public_listen: None,
                url: None,
                url_with_login: None,
                token: None,
                tokens: Vec::new(),
                readers: None,
                is_read_open: false,
                oidc: None,
                tls: None,
                allow_targets: Vec::new(),
            },
            cluster: Cluster::default(),
            metrics: Metrics::default(),
            probe_modules: None,
            alerting: Alerting::default(),
            discover: None,
            status_page: None,
            status_pages: Vec::new(),
            shared: SharedSections::default(),
            outline: Outline::default(),
            defaults: None,
            targets: Vec::new(),
            targets_written: None,
            without_effect: config_reader::Warnings::default(),
        }
    }
}

impl Config {
    /// Returns the cluster-wide parts of the config. The targets are encoded and removed from it,
    /// which takes too long for the event loop.
    pub fn take_file(&mut self, cause: Cause) -> model::File {
        let definitions = std::mem::take(&mut self.targets);
        let encode = |written| Targets::new(&definitions, written);
        model::File {
            targets: self.targets_written.map(encode),
            cause,
            sections: self.shared.sections.clone(),
            lacking_secrets: self.shared.lacking_secrets().clone(),
        }
    }

    /// In a cluster, fails for the first target that needs a node and names none.
    ///
    /// # Errors
    /// A message with the remedy.
    pub fn check_nodes_of_targets(&self) -> Result<(), String> {
        let lacks_node =
            |it: &&Arc<Definition>| probes::needs_node(&it.probe) && it.node().is_none();
        let mut targets = self
            .targets
            .iter()
            .filter(|_| self.cluster.listen.is_some());
        match targets.find(lacks_node) {
            Some(target) => Err(format!(
                "target '{}': {}",
                target.title(),
                probes::target::NEEDS_NODE
            )),
            None => Ok(()),
        }
    }

    /// Warnings about likely errors. `validate`, `run` and `reload` all report them.
    #[must_use]
    pub fn warnings(&self, now: base::Wall) -> Vec<String> {
        let mut warnings = lint::warnings(self, now);
        warnings.extend(sections::tokens::warning(&self.api));
        warnings.extend(sections::oidc::warnings(&self.api));
        warnings.extend(self.api.url.as_deref().and_then(public_paths::warning));
        warnings
    }

    /// One line for each maintenance window, with its next start times.
    #[must_use]
    pub fn next_windows(&self, now: base::Wall) -> Vec<String> {
        lint::next_windows(&self.alerting, now)
    }
}
