//! The parsed config file as a whole.

use std::sync::Arc;

use discovery::config::Discovery;
use model::{Cause, Definition, Targets};
use notify::Alerting;
use probes::blackbox::modules::Modules;
use probes::docker::Daemons;

use crate::replicated::SharedSections;
use crate::sections::host_name;
use crate::{Api, Cluster, Metrics, Node, Outline, status_page};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    pub node: Node,
    pub api: Api,
    pub cluster: Cluster,
    pub metrics: Metrics,
    /// The modules of `/probe`, which is disabled without them.
    pub probe_modules: Option<Arc<Modules>>,
    /// The `alerts` and `maintenance` sections.
    pub alerting: Alerting,
    /// The discovery sources, or `None` if the file has no `discover` section.
    pub discover: Option<Arc<[Discovery]>>,
    /// The `status_page` section, if the file has one.
    pub status_page: Option<Arc<status_page::StatusPage>>,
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
                opens_reads_by_default: false,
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
}
