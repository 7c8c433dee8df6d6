//! The parts of a node's config that the API needs.

use std::net::SocketAddr;
use std::sync::Arc;

use config::tls::ServerTls;
use config::{Config, Metrics, Oidc, ReadCredentials, Token};
use config_reader::secret::Secret;
use ipnet::IpNet;
use probes::blackbox::modules::Modules;
use probes::docker::Daemons;

/// The node's identity, which is fixed for the life of the process.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Unique in the cluster.
    pub name: Arc<str>,
    /// The cluster's label; empty without one.
    pub label: Box<str>,
    /// The failure domain.
    pub zone: Arc<str>,
    /// The node's relative share of the targets.
    pub weight: u32,
    pub address: SocketAddr,
    /// Milliseconds since the epoch at boot.
    pub incarnation: i64,
}

/// The part of the config that the API needs.
#[derive(Debug, Default)]
pub struct Settings {
    /// The unnamed admin token.
    pub token: Option<Secret>,
    pub tokens: Vec<Token>,
    /// The file's credentials for reads. See [`NodeHandle::reads`](super::NodeHandle::reads) for whether reads need any.
    pub readers: Option<ReadCredentials>,
    pub is_read_open: bool,
    /// Whether `ROUNDSMAN_READ` is `open`.
    pub opens_reads_by_default: bool,
    pub oidc: Option<Arc<Oidc>>,
    pub secured: Option<ServerTls>,
    /// Ranges that are denied by default but allowed for targets created through the API.
    pub allow_targets: Vec<IpNet>,
    pub has_public_listener: bool,
    /// The `defaults` section, which prefills the form for new targets.
    pub defaults: Option<probes::target::defaults::Defaults>,
    /// Which per-target series `/metrics` exports.
    pub metrics: Metrics,
    /// The modules for `/probe`.
    pub modules: Option<Arc<Modules>>,
    /// The file's `api.url`. [`NodeHandle::url`](super::NodeHandle::url) has the address in effect.
    pub url: Option<Arc<str>>,
    /// That URL as the file has it, if it has a login. Only an export with secrets uses it.
    pub url_with_login: Option<Secret>,
    pub runs_programs: bool,
    /// The Docker daemons that this node may query.
    pub daemons: Daemons,
    /// Whether the containers of all daemons become targets, without a source in the file.
    pub discovers_containers: bool,
    /// The servers that prove the uplink.
    pub uplink: Vec<Arc<str>>,
    /// The number of finished months that the ledger keeps.
    pub retention_months: u32,
}

impl Settings {
    /// Whether the config has any way to authenticate. `api.read: tokens` alone is none.
    pub fn has_credentials(&self) -> bool {
        let has_reader =
            (self.readers.as_ref()).is_some_and(|it| it.token.is_some() || it.basic.is_some());
        self.token.is_some() || !self.tokens.is_empty() || self.oidc.is_some() || has_reader
    }

    /// Whether this node's config leaves the generated token valid.
    pub fn allows_generated_token(&self) -> bool {
        config::allows_generated_token(self.token.as_ref(), &self.tokens)
    }

    pub fn of(config: &Config) -> Self {
        let api = &config.api;
        Self {
            token: api.token.clone(),
            tokens: api.tokens.clone(),
            readers: api.readers.clone(),
            is_read_open: api.is_read_open,
            opens_reads_by_default: api.opens_reads_by_default,
            oidc: api.oidc.clone(),
            secured: api.tls.clone(),
            allow_targets: api.allow_targets.clone(),
            has_public_listener: api.public_listen.is_some(),
            defaults: config.defaults.clone(),
            metrics: config.metrics.clone(),
            modules: config.probe_modules.clone(),
            url: api.url.clone(),
            url_with_login: api.url_with_login.clone(),
            runs_programs: config.node.exec,
            daemons: config.node.docker.clone(),
            discovers_containers: config.node.discovers_containers,
            uplink: config.node.uplink.clone(),
            retention_months: config.node.retention_months,
        }
    }
}
