//! The parts of Docker's API that we read. Podman serves the same API.
//!
//! No type has a field for a container's environment, command or health check output, so these are
//! skipped while a response is parsed, and cannot reach a log, an alert or the disk.

use std::collections::BTreeMap;

use base::{Duration, Wall};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};

/// An item of `GET /containers/json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Summary {
    /// The ID, which changes when the container is recreated.
    pub id: String,
    /// The container's name and its links from other containers, each with a leading slash.
    #[serde(default, deserialize_with = "or_default")]
    pub names: Vec<String>,
    /// The phase of its life.
    pub state: Status,
    /// Text such as `Up 5 minutes`, which also changes when the container runs again between two lists.
    #[serde(default, rename = "Status")]
    pub description: String,
    /// Its labels, including those of its image.
    #[serde(default, deserialize_with = "or_default")]
    pub labels: BTreeMap<String, String>,
    /// The published ports while it runs, and with Docker also the exposed ones.
    #[serde(default, deserialize_with = "or_default")]
    pub ports: Vec<Port>,
    /// Its addresses.
    #[serde(default, deserialize_with = "or_default")]
    pub network_settings: NetworkSettings,
}

impl Summary {
    /// The container's own name.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        let mut names = self.names.iter().map(|it| it.trim_start_matches('/'));
        names.find(|name| !name.contains('/'))
    }
}

/// The phase of a container's life.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// It has not run yet.
    #[serde(alias = "configured", alias = "initialized")]
    Created,
    /// Its process runs.
    Running,
    /// Its processes are frozen.
    Paused,
    /// It has exited, and waits for its restart.
    Restarting,
    /// It has ended, or is about to.
    #[default]
    #[serde(other)]
    Exited,
}

/// A port of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Port {
    /// The number inside the container.
    pub private_port: u16,
    /// The number on the host, or 0 if the port is not published.
    pub public_port: u16,
    /// `tcp`, `udp` or `sctp`.
    #[serde(rename = "Type")]
    pub protocol: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct HostConfig {
    network_mode: String,
    #[serde(deserialize_with = "or_default")]
    restart_policy: RestartPolicy,
    /// Podman also lists the ports that are only exposed, without a binding.
    #[serde(deserialize_with = "or_default")]
    port_bindings: BTreeMap<String, Option<Vec<IgnoredAny>>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct RestartPolicy {
    name: String,
}

/// The networks of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkSettings {
    /// By the name of the network.
    #[serde(deserialize_with = "or_default")]
    pub networks: BTreeMap<String, Option<Network>>,
}

/// A container's place in one network. The addresses are empty unless it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Network {
    /// The IPv4 address.
    #[serde(rename = "IPAddress")]
    pub address: String,
    /// The IPv6 address.
    #[serde(rename = "GlobalIPv6Address")]
    pub address_v6: String,
    /// The IPv4 gateway, which is the host in a bridge network.
    #[serde(rename = "Gateway")]
    pub gateway: String,
}

/// The response to `GET /containers/NAME/json`.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Container {
    pub(super) id: String,
    pub(super) name: String,
    #[serde(deserialize_with = "time")]
    pub(super) created: Wall,
    pub(super) state: State,
    /// The restarts by its policy since it was last started by hand.
    #[serde(default)]
    pub(super) restart_count: u32,
    #[serde(default, deserialize_with = "or_default")]
    host_config: HostConfig,
    #[serde(default, deserialize_with = "or_default")]
    config: Config,
    /// The time of the response on the daemon's clock, which may differ from this node's.
    #[serde(skip)]
    pub(super) now: Wall,
    #[serde(skip)]
    pub(super) engine: Engine,
}

/// The program that serves the API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Engine {
    #[default]
    Docker,
    Podman,
}

impl Container {
    /// Whether it has exited with status 0 and is no service, or was a person's shell.
    #[must_use]
    pub fn has_ended_normally(&self) -> bool {
        let is_finished = self.state.exit_code == 0 && !self.is_service();
        self.state.status == Status::Exited && (is_finished || self.is_shell())
    }

    /// Many servers exit with 0 when they are stopped, so a restart policy or a published port counts
    /// as a sign of one.
    pub(super) fn is_service(&self) -> bool {
        let policy = &*self.host_config.restart_policy.name;
        let mut bindings = self.host_config.port_bindings.values().flatten();
        matches!(policy, "always" | "unless-stopped") || bindings.any(|it| !it.is_empty())
    }

    /// Whether it is from `docker run -it`. A shell exits with the status of its last command.
    pub(super) fn is_shell(&self) -> bool {
        let is_attached = match self.engine {
            Engine::Docker => self.config.stdin_once,
            // Podman does not say whether the container was detached.
            Engine::Podman => self.config.open_stdin && !self.is_service(),
        };
        // A service from `docker create -it` looks attached too.
        let has_policy = !matches!(&*self.host_config.restart_policy.name, "" | "no");
        self.config.tty && is_attached && !has_policy
    }

    /// How its last run ended.
    pub(super) const fn exit(&self) -> Exit {
        Exit {
            status: self.state.exit_code,
            is_out_of_memory: self.state.is_out_of_memory,
        }
    }

    /// Whether it has exited with a failure in the last `period`.
    #[must_use]
    pub fn has_crashed_within(&self, period: Duration) -> bool {
        self.state.status == Status::Exited
            && self.state.exit_code != 0
            && model::between(self.state.finished_at, self.now) < period
    }

    /// `host`, `container:ID` or the name of a network. Podman's list omits or misstates it.
    #[must_use]
    pub fn network_mode(&self) -> &str {
        &self.host_config.network_mode
    }

    /// The numbers and protocols of the exposed ports.
    pub fn exposed_ports(&self) -> impl Iterator<Item = (u16, &str)> {
        self.config.exposed_ports.keys().filter_map(|port| {
            let (number, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
            Some((number.parse().ok()?, protocol))
        })
    }

    /// Whether it runs and its health check has passed.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.state.status == Status::Running && self.state.health.status == Health::Healthy
    }

    /// How long it has run since its last start.
    #[must_use]
    pub fn age(&self) -> Duration {
        model::between(self.state.started_at, self.now)
    }

    /// How long after its start the health check may stay undecided by its own settings.
    #[must_use]
    pub fn health_delay(&self) -> Duration {
        /// The interval of a health check that sets none.
        const INTERVAL: Duration = Duration::from_secs(30);
        if self.state.health.status == Health::None {
            return Duration::ZERO;
        }
        let check = &self.config.healthcheck;
        let interval = match check.interval {
            0 => INTERVAL,
            nanoseconds => Duration::from_nanos(nanoseconds),
        };
        Duration::from_nanos(check.start_period) + interval
    }
}

/// The end of a container's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Exit {
    pub(super) status: i64,
    pub(super) is_out_of_memory: bool,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct State {
    pub(super) status: Status,
    #[serde(default)]
    pub(super) exit_code: i64,
    #[serde(default, rename = "OOMKilled")]
    pub(super) is_out_of_memory: bool,
    #[serde(deserialize_with = "time")]
    pub(super) started_at: Wall,
    /// The end of the last run that has ended.
    #[serde(deserialize_with = "time")]
    pub(super) finished_at: Wall,
    #[serde(default, deserialize_with = "or_default")]
    pub(super) health: HealthState,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct HealthState {
    pub(super) status: Health,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Health {
    Starting,
    Healthy,
    Unhealthy,
    /// There is no health check. Docker writes `none` or nothing, and Podman an empty string.
    #[default]
    #[serde(other)]
    None,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Config {
    tty: bool,
    open_stdin: bool,
    /// Docker closes the input when the attached client leaves.
    stdin_once: bool,
    #[serde(deserialize_with = "or_default")]
    healthcheck: HealthCheck,
    #[serde(deserialize_with = "or_default")]
    exposed_ports: BTreeMap<String, IgnoredAny>,
}

/// In nanoseconds; 0 stands for the default.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct HealthCheck {
    interval: u64,
    start_period: u64,
}

/// Go writes an empty map or list as `null`.
fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// An RFC 3339 time. An event that has not happened has the year 1.
fn time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Wall, D::Error> {
    let text = String::deserialize(deserializer)?;
    let time: jiff::Timestamp = text.parse().map_err(serde::de::Error::custom)?;
    Ok(Wall(time.as_millisecond()))
}
