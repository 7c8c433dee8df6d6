//! The parts of Docker's API that we read. Podman serves the same API.
//!
//! No type has a field for a container's environment, command or health check output, so these are
//! skipped while a response is parsed, and cannot reach a log, an alert or the disk.

use std::collections::BTreeMap;

use base::{Duration, Wall};
use model::container::{self, Exit, Phase, Role};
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
    #[serde(default, deserialize_with = "or_default")]
    pub network_settings: NetworkSettings,
}

impl Summary {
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
    #[serde(rename = "IPAddress")]
    pub address: String,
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

/// The interval and the timeout of a health check that sets none.
const HEALTH_DEFAULT: Duration = Duration::from_secs(30);

impl Container {
    /// What the rules need to know.
    pub(super) fn facts(&self) -> container::Container {
        let number = self.config.labels.container_number.parse::<u32>();
        container::Container {
            id: self.id.clone(),
            name: self.name.trim_start_matches('/').to_owned(),
            role: self.role(),
            is_extra_replica: number.is_ok_and(|number| number > 1),
            created: self.created,
            started: self.state.started_at,
            finished: self.state.finished_at,
            phase: match self.state.status {
                Status::Created => Phase::Created,
                Status::Running => Phase::Running,
                Status::Paused => Phase::Paused,
                Status::Restarting => Phase::Restarting,
                Status::Exited => Phase::Exited,
            },
            exit: self.exit(),
            restart_count: self.restart_count,
            health_check: self.health_check(),
        }
    }

    fn role(&self) -> Role {
        if self.is_shell() {
            Role::Shell
        } else if self.is_service() {
            Role::Service
        } else {
            Role::Other
        }
    }

    fn health_check(&self) -> Option<container::HealthCheck> {
        let health = match self.state.health.status {
            Health::None => return None,
            Health::Starting => container::Health::Starting,
            Health::Healthy => container::Health::Healthy,
            Health::Unhealthy => container::Health::Unhealthy,
        };
        let or_default = |nanoseconds| match nanoseconds {
            0 => HEALTH_DEFAULT,
            _ => Duration::from_nanos(nanoseconds),
        };
        let settings = &self.config.healthcheck;
        let interval = or_default(settings.interval);

        Some(container::HealthCheck {
            health,
            failures: self.state.health.failing_streak,
            start_delay: Duration::from_nanos(settings.start_period) + interval,
            period: interval + or_default(settings.timeout),
        })
    }

    /// Whether it has exited with status 0 and may be a job, or was a person's shell.
    #[must_use]
    pub fn may_have_finished(&self) -> bool {
        let may_be_done = match self.role() {
            Role::Service => false,
            Role::Other => self.state.exit_code == 0,
            Role::Shell => true,
        };
        self.state.status == Status::Exited && may_be_done
    }

    #[must_use]
    pub fn has_restart_policy(&self) -> bool {
        !matches!(&*self.host_config.restart_policy.name, "" | "no")
    }

    #[must_use]
    pub fn publishes_port(&self) -> bool {
        let mut bindings = self.host_config.port_bindings.values().flatten();
        bindings.any(|binding| !binding.is_empty())
    }

    /// The length of its current or last run.
    #[must_use]
    pub fn run_time(&self) -> Duration {
        match self.state.status {
            Status::Running | Status::Paused => self.age(),
            Status::Created | Status::Restarting | Status::Exited => {
                model::between(self.state.started_at, self.state.finished_at)
            }
        }
    }

    /// Many servers exit with 0 when they are stopped, so a restart policy or a published port counts
    /// as a sign of one.
    fn is_service(&self) -> bool {
        let policy = &*self.host_config.restart_policy.name;
        matches!(policy, "always" | "unless-stopped") || self.publishes_port()
    }

    /// Whether it is from `docker run -it`. A shell exits with the status of its last command.
    fn is_shell(&self) -> bool {
        let is_attached = match self.engine {
            Engine::Docker => self.config.stdin_once,
            // Podman does not say whether the container was detached.
            Engine::Podman => self.config.open_stdin && !self.is_service(),
        };
        // A service from `docker create -it` looks attached too.
        self.config.tty && is_attached && !self.has_restart_policy()
    }

    pub(super) const fn exit(&self) -> Exit {
        Exit {
            status: self.state.exit_code,
            has_oom_flag: self.state.has_oom_flag,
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
        let check = self.health_check();
        check.map_or(Duration::ZERO, |check| check.start_delay)
    }
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct State {
    pub(super) status: Status,
    #[serde(default)]
    pub(super) exit_code: i64,
    #[serde(default, rename = "OOMKilled")]
    pub(super) has_oom_flag: bool,
    /// Why the daemon could not start it.
    #[serde(default, deserialize_with = "or_default")]
    pub(super) error: String,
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
    failing_streak: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Health {
    /// Podman has two more words for a health check that has not run since a start or a stop.
    #[serde(alias = "reset", alias = "stopped")]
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
    #[serde(deserialize_with = "or_default")]
    labels: Labels,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Labels {
    #[serde(rename = "com.docker.compose.container-number")]
    container_number: String,
}

/// In nanoseconds; 0 stands for the default.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct HealthCheck {
    interval: u64,
    start_period: u64,
    timeout: u64,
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
