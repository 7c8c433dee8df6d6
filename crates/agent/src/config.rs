//! A YAML file to a [`Config`], with every mistake in it named at its line and column.
//!
//! Start reading at [`parse`]. A file of 100,000 targets is never a tree in memory: sections
//! are read one by one, targets one by one (`config/yaml.rs`). `${ENV}` is expanded where a
//! value is typed and only verified where it is text of a probe, which keeps it unexpanded, so
//! that secrets never travel (`probe/prepare.rs`). Relative file names start at the working
//! directory of the process. [`target_to_json`] goes the other way.
//! Does not know what is done with a config.

mod alerting;
mod alerts;
mod begin;
mod building;
mod connection;
mod discover;
mod dns;
mod encoding;
mod exec;
mod expect;
mod export;
mod fault;
mod folder;
#[doc(hidden)]
pub mod fuzz;
pub(crate) mod groups;
mod grpc;
mod http;
mod icmp;
mod json;
mod modules;
mod push;
mod quantity;
mod readers;
mod remarks;
mod sections;
pub(crate) mod shared;
mod take;
mod target;
mod tcp;
#[cfg(test)]
mod tests;
mod udp;
mod verify;
mod yaml;

use std::fs::File;
use std::io::Read;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use health::{Cause, Definition, Targets};
use ipnet::IpNet;

pub(crate) use begin::{Rest, begin};
use building::parse_all;
pub use discover::Discovery;
pub(crate) use discover::{
    FOUND_BY, Found, List, RecordKind, Records, Service, without_credentials,
};
pub use export::target_to_json;
pub use fault::{FAULTS_MAX, Fault};
pub use modules::Modules;
pub(crate) use modules::read as read_modules;
pub(crate) use modules::{
    Addresses, Credentials, DnsModule, Exchange, GrpcModule, HeaderMatch, HttpModule, IcmpModule,
    Module, ProxyModule, RecordRules, SecretText, TcpModule, TlsModule, TokenModule,
};
pub(crate) use quantity::duration_text;
pub use readers::Readers;
pub use sections::check_node_name;
pub(crate) use sections::check_seat;
pub use shared::SharedSections;
pub use target::parse_target;
pub(crate) use verify::resolver as parse_resolver;

pub use crate::alerts::Alerting;
use crate::cluster::{Address, Keyring};
use crate::secret::Secret;
use crate::secured::Secured;
use fault::{Faults, Position};
use yaml::{Broken, Node as Tree, Reader};

/// The longest config file, in bytes.
pub const FILE_MAX: u64 = 256 << 20;
/// The most targets of one file.
pub const TARGETS_MAX: usize = 1_000_000;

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
pub fn load(path: &Path) -> Result<Config, Vec<Fault>> {
    let files = folder::read(path)?;
    parse_all(&borrowed(&files), &|name| std::env::var(name).ok(), &|| {})
}

/// The same, but for a file in which nothing stands: it is being written, or was lost, and what it had
/// would be taken away.
pub fn load_unless_emptied(path: &Path) -> Result<Config, Vec<Fault>> {
    let files = folder::read(path)?;
    let blank = files.iter().filter(|(_, text)| text.trim().is_empty());
    let faults = blank.map(|(file, _)| Fault {
        file: file.as_str().into(),
        line: 1,
        column: 1,
        message: EMPTIED.to_owned(),
    });
    let faults: Vec<Fault> = faults.collect();
    if !faults.is_empty() {
        return Err(faults);
    }
    parse_all(&borrowed(&files), &|name| std::env::var(name).ok(), &|| {})
}

/// What is wrong with a file in which nothing stands.
pub(crate) const EMPTIED: &str =
    "the file is empty; to take every target away on purpose, write `targets: []`";

/// The name that messages give to the file at `path`, and its text.
fn read_named(path: &Path) -> Result<(String, String), Vec<Fault>> {
    let file = path.display().to_string();
    match read(path) {
        Ok(text) => Ok((file, text)),
        Err((at, message)) => Err(vec![Fault {
            file: file.into(),
            line: at.line,
            column: at.column,
            message,
        }]),
    }
}

fn read(path: &Path) -> Result<String, (Position, String)> {
    let unreadable = |error| (Position::START, format!("the file can't be read: {error}"));
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(unreadable)?;
    let length = file.take(FILE_MAX + 1).read_to_end(&mut bytes);
    if length.map_err(unreadable)? as u64 > FILE_MAX {
        let message = "the file is longer than 256 MiB; split it over several nodes or files";
        return Err((Position::START, message.to_owned()));
    }
    if let Some(text) = encoding::utf_16(&bytes) {
        return text;
    }
    String::from_utf8(bytes).map_err(|error| {
        let valid = error.utf8_error().valid_up_to();
        let before = String::from_utf8_lossy(&error.as_bytes()[..valid]).into_owned();
        let message = "not UTF-8 from here on; save the file as UTF-8";
        (Position::of_offset(&before), message.to_owned())
    })
}

/// The milliseconds of a duration as people write it.
pub(crate) fn millis(text: &str) -> Option<u64> {
    u64::try_from(quantity::duration(text).ok()?.as_millis()).ok()
}

/// Any file of YAML or JSON as values, for what other programs read: aliases are written out.
pub(crate) fn tree(path: &Path) -> Result<serde_json::Value, Vec<Fault>> {
    let fault = |(at, message): (Position, String)| {
        vec![Fault {
            file: path.display().to_string().into(),
            line: at.line,
            column: at.column,
            message,
        }]
    };
    let text = read(path).map_err(fault)?;
    if let Ok(value) = serde_json::from_str(text.trim_start_matches('\u{feff}')) {
        return Ok(value);
    }
    let node = || {
        let Some(mut reader) = Reader::open(&text)? else {
            return Ok(serde_json::Value::Null);
        };
        reader.allow_all();
        reader.node(&mut Faults::default()).map(Tree::into_value)
    };
    node().map_err(|Broken { at, message }| fault((at, message)))
}

/// The config that `text` describes, or every mistake in it; `file` names it in messages.
///
/// An empty text gives the default. At most [`FAULTS_MAX`] mistakes are listed, and then one
/// that says how many more there are.
pub fn parse(
    file: &str,
    text: &str,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Config, Vec<Fault>> {
    parse_all(&[(file, text)], env, &|| {})
}

fn borrowed(files: &[(String, String)]) -> Vec<(&str, &str)> {
    let files = files.iter();
    files.map(|(file, text)| (&**file, &**text)).collect()
}
