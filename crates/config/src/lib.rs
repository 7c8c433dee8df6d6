//! A YAML file to a [`Config`], with every mistake in it named at its line and column.
//!
//! Start reading at [`parse`]. A file of 100,000 targets is never a tree in memory: sections
//! are read one by one, targets one by one (`config/yaml.rs`). `${ENV}` is expanded where a
//! value is typed and only verified where it is text of a probe, which keeps it unexpanded, so
//! that secrets never travel (`probe/prepare.rs`). Relative file names start at the working
//! directory of the process. [`target_to_json`] goes the other way.
//! Does not know what is done with a config.

pub mod begin;
mod building;
mod folder;
#[doc(hidden)]
pub mod fuzz;
mod readers;
mod remarks;
pub mod sections;
pub mod secured;
pub mod shared;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use config_reader::error::ConfigError;
use config_reader::secret::Secret;
use discovery::config::Discovery;
use health::{Cause, Definition, Targets};
use ipnet::IpNet;
use notify::Alerting;
use probes::blackbox::modules::Modules;
use transport::{Address, Keyring};

use building::parse_all;
use secured::Secured;

pub use begin::{Rest, begin};
pub use readers::Readers;
pub use sections::check_node_name;
pub use sections::check_seat;
pub use shared::SharedSections;

/// What a node does, as its config file says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Who this node is.
    pub node: Node,
    /// Where the API listens and who may write.
    pub api: Api,
    /// The other nodes, and how they are spoken to.
    pub cluster: Cluster,
    /// What `/metrics` says of targets.
    pub metrics: Metrics,
    /// How `/probe` asks; without them nobody can ask there.
    pub probe_modules: Option<Arc<Modules>>,
    /// Who is told of what.
    pub alerting: Alerting,
    /// Where more targets are found; `None` without `discover`: the file says nothing of them then.
    pub discover: Option<Arc<[Discovery]>>,
    /// `alerts`, `maintenance` and `discover` in the form that is replicated.
    pub shared: SharedSections,
    /// What to check, in the order of the file; every name once.
    pub targets: Vec<Arc<Definition>>,
    /// The hash of `defaults`, `discover` and `targets` as written, whatever their order; `None` without
    /// `targets`: the file says nothing of them then.
    pub targets_written: Option<u64>,
    /// The file says nothing at all.
    pub is_blank: bool,
}

/// Who a node is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Unique in the cluster; see [`check_node_name`]. Default: the machine's host name.
    pub name: Arc<str>,
    /// Where it stands; opinions are asked of other zones first. Default empty: no zone.
    pub zone: Arc<str>,
    /// Its share of the targets relative to other nodes. Default 1; 1 to 1000.
    pub weight: u32,
    /// Whether it runs the programs of `exec` targets. Default false: whoever writes the config of
    /// one node could run programs on all.
    pub exec: bool,
}

/// The API and its page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Api {
    /// Default 127.0.0.1:7717.
    pub listen: SocketAddr,
    /// Where people find the page, for links in alerts. Default: where it listens.
    pub url: Option<Arc<str>>,
    /// Needed for writes; without one every write is refused.
    pub token: Option<Secret>,
    /// What a reader must show; without it everybody may read.
    pub readers: Option<Readers>,
    /// The certificate that the port answers with; without one it speaks plain HTTP.
    pub secured: Option<Secured>,
    /// Addresses that API-made targets may reach although they are denied by default.
    pub allow_targets: Vec<IpNet>,
}

/// What `/metrics` says of targets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Metrics {
    /// Whether it has lines for every target. Default true.
    pub per_target: bool,
    /// Which labels of a target its state carries. Default none.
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

/// The other nodes, and how they are spoken to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// Where the cluster port listens; none means that this node is alone.
    pub listen: Option<SocketAddr>,
    /// Where others may be found; looked up anew at each try. Default none: others find this one.
    pub join: Vec<Address>,
    /// The keys of `key_file`; plain without one.
    pub keyring: Keyring,
    /// Nodes with another label are not heard. Default empty; at most 200 characters.
    pub label: Box<str>,
}

impl Api {
    /// Where the API listens unless told otherwise.
    pub const LISTEN: SocketAddr =
        SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 7717);
}

impl Default for Config {
    /// What a node without a file does: nothing but answer on loopback.
    fn default() -> Self {
        Self {
            node: Node {
                name: sections::host_name(),
                zone: "".into(),
                weight: 1,
                exec: false,
            },
            api: Api {
                listen: Api::LISTEN,
                url: None,
                token: None,
                readers: None,
                secured: None,
                allow_targets: Vec::new(),
            },
            cluster: Cluster::default(),
            metrics: Metrics::default(),
            probe_modules: None,
            alerting: Alerting::default(),
            discover: None,
            shared: SharedSections::default(),
            targets: Vec::new(),
            targets_written: None,
            is_blank: true,
        }
    }
}

impl Config {
    /// What concerns all nodes, as the node takes it in; the targets go with it.
    pub fn take_file(&mut self, cause: Cause) -> health::File {
        let definitions = std::mem::take(&mut self.targets);
        health::File {
            targets: self.targets_written.map(|written| Targets {
                definitions,
                written,
            }),
            cause,
            sections: self.shared.sections.clone(),
        }
    }

    /// What is no mistake, but worth a look: targets that no sink hears of, and when windows open.
    #[must_use]
    pub fn remarks(&self, now: base::Wall) -> Vec<String> {
        let lists = self.discover.as_deref();
        let has_lists = lists.is_some_and(|lists| !lists.is_empty());
        remarks::remarks(&self.alerting, &self.targets, has_lists, now)
    }
}

/// Reads the file at `path`, or all files of a folder, with the variables of this process.
///
/// A file that can't be read is one fault at 1:1.
pub fn load(path: &Path) -> Result<Config, Vec<ConfigError>> {
    let files = folder::read(path)?;
    parse_all(&borrowed(&files), &|name| std::env::var(name).ok(), &|| {})
}

/// The same, but for a file in which nothing stands: it is being written, or was lost, and what it had
/// would be taken away.
pub fn load_unless_emptied(path: &Path) -> Result<Config, Vec<ConfigError>> {
    let files = folder::read(path)?;
    let blank = files.iter().filter(|(_, text)| text.trim().is_empty());
    let errors = blank.map(|(file, _)| ConfigError {
        file: file.as_str().into(),
        line: 1,
        column: 1,
        message: EMPTIED.to_owned(),
    });
    let errors: Vec<ConfigError> = errors.collect();
    if !errors.is_empty() {
        return Err(errors);
    }
    parse_all(&borrowed(&files), &|name| std::env::var(name).ok(), &|| {})
}

/// What is wrong with a file in which nothing stands.
pub const EMPTIED: &str =
    "the file is empty; to take every target away on purpose, write `targets: []`";

/// The config that `text` describes, or every mistake in it; `file` names it in messages.
///
/// An empty text gives the default. At most [`ERRORS_MAX`] mistakes are listed, and then one
/// that says how many more there are.
pub fn parse(
    file: &str,
    text: &str,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Config, Vec<ConfigError>> {
    parse_all(&[(file, text)], env, &|| {})
}

fn borrowed(files: &[(String, String)]) -> Vec<(&str, &str)> {
    let files = files.iter();
    files.map(|(file, text)| (&**file, &**text)).collect()
}
