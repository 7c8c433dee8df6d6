//! Converts a container's label `roundsman.check` to checks of its ports.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use config_reader::{Node, quote};
use model::{Distance, Subnet};
use probes::docker::api::{Network, Port, Summary};

use super::{Container, NetworkConfig, PROJECT, SERVICE};
use crate::annotation::{Annotation, Place, TARGETS_MAX, has_url};
use crate::parts::{Annotated, ListedTarget};
use crate::relabel::Labels;

/// Our label, and its spelling in Kubernetes.
const NAMES: [&str; 2] = ["roundsman.check", "roundsman/check"];
const PLACE: Place = Place {
    noun: "label",
    name: NAMES[0],
    owner: "container",
};
/// The labels for relabeling, named as in Prometheus.
pub(super) const META_NAME: &str = "__meta_docker_container_name";
pub(super) const META_LABEL: &str = "__meta_docker_container_label_";

/// The labels with our prefix, so that misspelled ones are reported.
fn ours(summary: &Summary) -> impl Iterator<Item = (&String, &String)> {
    let labels = summary.labels.iter();
    labels.filter(|(name, _)| name.starts_with("roundsman.") || name.starts_with("roundsman/"))
}

pub(super) fn is_set(summary: &Summary) -> bool {
    ours(summary).next().is_some()
}

/// What a container's label says.
pub(crate) enum Label {
    Absent,
    OptOut,
    Valid(Annotation),
    Invalid(String),
}

impl Label {
    pub(crate) fn of(summary: &Summary) -> Self {
        let text = match Vec::from_iter(ours(summary))[..] {
            [] => return Self::Absent,
            [(name, text)] if NAMES.contains(&name.as_str()) => text.trim(),
            ref several => {
                let mut names = several.iter().map(|(name, _)| name.as_str());
                let name = names.find(|name| *name != NAMES[0]).unwrap_or_default();
                let name = quote(name);
                return Self::Invalid(format!(
                    "unknown label {name}; put all settings in '{}'",
                    NAMES[0]
                ));
            }
        };

        if text.eq_ignore_ascii_case("false") {
            return Self::OptOut;
        }
        // `docker run --label NAME` sets an empty value.
        match Annotation::parse(if text.is_empty() { "true" } else { text }, PLACE) {
            Ok(label) if label.keys.iter().any(|(key, _)| *key == "from") => {
                Self::Invalid("each node checks its own containers; remove 'from'".to_owned())
            }
            Ok(label) => Self::Valid(label),
            Err(error) => Self::Invalid(error),
        }
    }

    /// The target keys, which apply to the container's own target and to its checks.
    pub(crate) fn keys(&self) -> Vec<(&'static str, Node<'static>)> {
        match self {
            Self::Valid(label) => label.keys.clone(),
            Self::Absent | Self::OptOut | Self::Invalid(_) => Vec::new(),
        }
    }

    /// The entry of `container` at `address`, before relabeling.
    pub(crate) fn listed(&self, container: &Container, address: String) -> ListedTarget {
        let mut labels = match self {
            Self::Valid(label) => label.labels.clone(),
            Self::Absent | Self::OptOut | Self::Invalid(_) => Labels::new(),
        };
        for (name, value) in &container.summary.labels {
            let name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
            labels.insert(format!("{META_LABEL}{name}"), value.clone());
        }
        labels.insert(META_NAME.to_owned(), format!("/{}", container.name));
        labels.insert("container".to_owned(), container.name.clone());
        for (from, to) in [(PROJECT, "project"), (SERVICE, "service")] {
            let value = container.summary.labels.get(from);
            labels.extend(value.map(|value| (to.to_owned(), value.clone())));
        }
        ListedTarget { address, labels }
    }

    /// The checks of a running container. Their names are ports, or the kind of a probe without one.
    pub(crate) fn checks(
        &self,
        container: &Container,
        config: &NetworkConfig,
        networks: &Networks<'_>,
    ) -> Result<Vec<Annotated>, String> {
        let label = match self {
            Self::Valid(label) if label.kind.is_some() || !label.ports.is_empty() => label,
            _ => return Ok(Vec::new()),
        };
        if let Some(kind @ "icmp") = label.kind.as_deref() {
            let address = networks.address(container, config)?.to_string();
            let listed = self.listed(container, address);
            return Ok(vec![label.target(
                kind.to_owned(),
                listed,
                kind,
                Vec::new(),
            )]);
        }

        let protocol = if label.uses_udp() { "udp" } else { "tcp" };
        let check = |port: u16| {
            let usual = if matches!(port, 80 | 443) {
                "http"
            } else {
                "tcp"
            };
            let kind = label.kind.as_deref().unwrap_or(usual);
            let listed = self.listed(
                container,
                networks.socket(container, config, port, protocol)?,
            );
            let defaults = label.internal_defaults(kind, port == 443);
            Ok(label.target(port.to_string(), listed, kind, defaults))
        };
        ports(label, config, protocol)?
            .into_iter()
            .map(check)
            .collect()
    }
}

/// The ports to check. An image often exposes ports that nothing listens on, so several are not guessed.
fn ports(label: &Annotation, config: &NetworkConfig, protocol: &str) -> Result<Vec<u16>, String> {
    if label.ports.len() > TARGETS_MAX {
        return Err(format!("too many ports (limit: {TARGETS_MAX})"));
    }
    if !label.ports.is_empty() {
        let number = |text: &String| {
            let number = text.parse().ok().filter(|it| *it != 0);
            number.ok_or_else(|| format!("'port' must be from 1 to 65535, not {}", quote(text)))
        };
        return label.ports.iter().map(number).collect();
    }

    let exposed = config.exposed.iter().filter(|(_, own)| own == protocol);
    let exposed = Vec::from_iter(exposed.map(|(port, _)| *port));
    let is_web = label.kind.as_deref().is_some_and(has_url);
    let web = [80, 443]
        .iter()
        .find(|port| is_web && exposed.contains(port));
    match (web, &exposed[..]) {
        (Some(port), _) | (None, [port]) => Ok(vec![*port]),
        (None, all) => Err(format!(
            "the container exposes {} {} ports; set 'port', as in {{ port: 8080, http: {{ path: / }} }}",
            all.len(),
            protocol.to_uppercase()
        )),
    }
}

/// Finds the addresses at which this node reaches containers.
pub(crate) struct Networks<'a> {
    by_id: BTreeMap<&'a str, &'a Summary>,
    /// `docker_sd.host`.
    host: Option<&'a str>,
    subnets: &'a [Subnet],
}

impl<'a> Networks<'a> {
    pub(crate) fn new(all: &'a [Container], host: Option<&'a str>, subnets: &'a [Subnet]) -> Self {
        let by_id = all.iter().map(|it| (&*it.summary.id, &it.summary));
        Self {
            by_id: by_id.collect(),
            host,
            subnets,
        }
    }

    /// Whether `address` is that of a check which still leads to `container`.
    pub(crate) fn leads_to(&self, address: &str, container: &Container) -> bool {
        let own = container
            .network
            .as_ref()
            .and_then(|it| self.address(container, it).ok());
        let own = own.map(|it| it.to_string());
        let mut parts = address
            .split(['/', '[', ']'])
            .flat_map(|it| [it, it.rsplit_once(':').map_or(it, |it| it.0)]);
        self.host.is_some() || parts.any(|it| Some(it) == own.as_deref())
    }

    /// The container whose network this one uses, which is usually itself.
    fn network_owner<'c>(
        &'c self,
        container: &'c Container,
        config: &NetworkConfig,
    ) -> &'c Summary {
        let other = config.mode.strip_prefix("container:");
        other
            .and_then(|id| self.by_id.get(id).copied())
            .unwrap_or(&container.summary)
    }

    fn socket(
        &self,
        container: &Container,
        config: &NetworkConfig,
        port: u16,
        protocol: &str,
    ) -> Result<String, String> {
        let Some(host) = self.host else {
            return Ok(SocketAddr::new(self.address(container, config)?, port).to_string());
        };
        if config.mode == "host" {
            return Ok(format!("{host}:{port}"));
        }
        let is_published =
            |it: &&Port| it.private_port == port && it.protocol == protocol && it.public_port != 0;
        let ports = self.network_owner(container, config).ports.iter();
        let published = ports.filter(is_published).map(|it| it.public_port).min();
        let published = published.ok_or_else(|| {
            format!("port {port} is not published; publish it, or remove 'host' from 'docker_sd'")
        })?;
        Ok(format!("{host}:{published}"))
    }

    /// Prefers a network that this node is attached to, because Docker isolates networks from each other.
    fn address(&self, container: &Container, config: &NetworkConfig) -> Result<IpAddr, String> {
        let address = if config.mode == "host" {
            self.address_of_host()
        } else {
            let address = |it: &Network| it.address.parse().or(it.address_v6.parse()).ok();
            let all = networks_of(self.network_owner(container, config)).filter_map(address);
            all.min_by_key(|address| !self.subnets.iter().any(|it| it.contains(*address)))
        };
        address.ok_or_else(|| {
            "the container has no IP address; publish the port and set 'host' in 'docker_sd'"
                .to_owned()
        })
    }

    /// Labels may not lead to loopback, so this is the gateway of a bridge, or else an address of this
    /// machine. The gateway of any other network may be a router.
    fn address_of_host(&self) -> Option<IpAddr> {
        let is_own = |text: &str| {
            text.parse()
                .is_ok_and(|it| Distance::of(it, self.subnets) == Distance::Local)
        };
        let networks = self.by_id.values().flat_map(|it| networks_of(it));
        let bridges = networks.filter(|it| is_own(&it.gateway) || is_own(&it.address));
        let gateway = bridges.filter_map(|it| it.gateway.parse().ok()).min();
        let own = self.subnets.iter().map(|it| it.address);
        gateway.or(own.filter(IpAddr::is_ipv4).min())
    }
}

fn networks_of(summary: &Summary) -> impl Iterator<Item = &Network> {
    summary.network_settings.networks.values().flatten()
}
