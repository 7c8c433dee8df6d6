//! The daemons that a node's file, flags or environment name.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::{Arc, Mutex};

use config_reader::{Decoder, Kind, Node, quote};
use net::{Endpoint, lock, parse_address};

use super::Client;

/// The name of a daemon that is given without one.
pub const DEFAULT_DAEMON: &str = "docker";
/// The maximum number of daemons of one node.
const DAEMONS_MAX: usize = 100;

/// Where a daemon, or a proxy of its socket, listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DaemonAddress {
    Socket(PathBuf),
    /// Plain HTTP over TCP.
    Tcp(Endpoint),
}

impl FromStr for DaemonAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("unix", text));
        let address = match scheme {
            "unix" => rest.starts_with('/').then(|| Self::Socket(rest.into())),
            "tcp" | "http" => parse_address(rest.trim_end_matches('/')).map(Self::Tcp),
            _ => None,
        };
        address.ok_or_else(|| {
            format!(
                "invalid Docker daemon {}; use the absolute path of a socket, or tcp://HOST:PORT for \
                 a socket proxy without TLS",
                quote(&model::redact::url(text))
            )
        })
    }
}

impl fmt::Display for DaemonAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(path) => write!(f, "{}", path.display()),
            Self::Tcp(endpoint) => write!(f, "{endpoint}"),
        }
    }
}

/// The addresses of a node's daemons, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Daemons(BTreeMap<Arc<str>, DaemonAddress>);

impl Daemons {
    /// Reads `node.docker`: one address, or a mapping of names to addresses.
    pub fn read(decoder: &mut Decoder<'_>, node: Node<'_>) -> Self {
        let mut daemons = Self::default();
        if !matches!(node.kind, Kind::Map(_)) {
            let address = decoder.parsed("docker", &node, str::parse);
            daemons
                .0
                .extend(address.map(|it| (DEFAULT_DAEMON.into(), it)));
            return daemons;
        }
        let at = node.at;
        let pairs = decoder.pairs("'docker'", node).unwrap_or_default();
        decoder.at_most(at, "docker", pairs.len(), "daemons", DAEMONS_MAX);
        for (name, node) in pairs {
            decoder.value(name.at, check_daemon_name(&name.text));
            let address = decoder.parsed(&name.text, &node, str::parse);
            daemons.0.extend(address.map(|it| (name.text.into(), it)));
        }
        daemons
    }

    /// Adds the daemons of `other`, which replace those with the same names.
    pub fn extend(&mut self, other: &Self) {
        self.0.extend(other.0.clone());
    }

    /// The names and addresses, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &DaemonAddress)> {
        self.0.iter()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The address of the daemon `name`. The error says how to name it.
    pub fn get(&self, name: &str) -> Result<&DaemonAddress, String> {
        self.0.get(name).ok_or_else(|| unknown(name))
    }
}

/// Parses `[NAME=]ADDRESS`, or several of them separated by commas.
impl FromStr for Daemons {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut daemons = Self::default();
        for entry in text.split(',').map(str::trim).filter(|it| !it.is_empty()) {
            let named = entry
                .split_once('=')
                .filter(|(name, _)| !name.contains('/'));
            let (name, address) = named.unwrap_or((DEFAULT_DAEMON, entry));
            check_daemon_name(name)?;
            if daemons.0.insert(name.into(), address.parse()?).is_some() {
                return Err(format!(
                    "two Docker daemons are named '{name}'; write each as NAME=ADDRESS"
                ));
            }
        }
        match daemons.0.len() {
            ..=DAEMONS_MAX => Ok(daemons),
            count => Err(format!(
                "{count} Docker daemons are named (limit: {DAEMONS_MAX})"
            )),
        }
    }
}

impl fmt::Display for Daemons {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entry = |(name, address): (&Arc<str>, &DaemonAddress)| match address {
            DaemonAddress::Socket(_) => format!("{name}={address}"),
            DaemonAddress::Tcp(_) => format!("{name}=tcp://{address}"),
        };
        f.write_str(&Vec::from_iter(self.iter().map(entry)).join(","))
    }
}

/// Validates the name of a daemon, which can also be the name of a discovery source.
pub fn check_daemon_name(name: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
    if (1..=60).contains(&name.len()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    Err(format!(
        "invalid daemon name {}; use 1 to 60 letters, digits, '_', '.' and '-'. Only 'node.docker', \
         --docker and ROUNDSMAN_DOCKER can give its address",
        quote(&model::redact::url(name))
    ))
}

fn unknown(name: &str) -> String {
    let value = match name {
        DEFAULT_DAEMON => "/var/run/docker.sock".to_owned(),
        _ => format!("{name}=ADDRESS"),
    };
    format!(
        "the node has no Docker daemon named '{name}'; set 'node.docker', or start the node with \
         ROUNDSMAN_DOCKER={value}"
    )
}

/// The clients that all checks of a process share.
#[derive(Default)]
pub(crate) struct Clients(Mutex<BTreeMap<Arc<str>, Arc<Client>>>);

impl Clients {
    pub(crate) fn set(&self, daemons: &Daemons) {
        let client = |address: &DaemonAddress| Arc::new(Client::new(address.clone()));
        let clients = daemons
            .iter()
            .map(|(name, address)| (Arc::clone(name), client(address)));
        *lock(&self.0) = clients.collect();
    }

    pub(crate) fn get(&self, name: &str) -> Result<Arc<Client>, String> {
        lock(&self.0)
            .get(name)
            .cloned()
            .ok_or_else(|| unknown(name))
    }
}
