//! `docker_sd`: the containers of a Docker or Podman daemon. `define/containers.rs` decides which
//! of them are targets.

mod label;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use base::Duration;
use config_reader::{Decoder, Fields, quote};
use model::container::LONG_RUN;
use probes::docker::api::{self, Status, Summary};
use probes::docker::{self, Client, DaemonAddress, Daemons};

use super::{Listing, Poll, SourceKind, Update};
pub(crate) use label::{Label, Networks};

/// The time limit of a list. A busy daemon needs seconds to list hundreds of containers.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The same for the description of one container.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(3);
/// After this many failed descriptions, the other containers wait for the next list.
const FAILURES_MAX: usize = 3;
/// A mistyped command has ended by this time.
const TRIAL_RUN: Duration = Duration::from_secs(10);
/// Compose sets these labels.
pub(crate) const PROJECT: &str = "com.docker.compose.project";
pub(crate) const SERVICE: &str = "com.docker.compose.service";
/// Unlike the other two, this one is not in the images that Compose builds, from which `docker run` would copy it.
const NUMBER: &str = "com.docker.compose.container-number";
const ONE_OFF: &str = "com.docker.compose.oneoff";
/// Swarm and Kubernetes give each replacement of a container a new name, and the other two remove their
/// containers after one job or test.
const ORCHESTRATED: [&str; 4] = [
    "com.docker.swarm.task.id",
    "io.kubernetes.pod.name",
    "com.gitlab.gitlab-runner.managed",
    "org.testcontainers",
];

/// What a source needs to know about the node that reads it.
#[derive(Clone, Debug)]
pub struct Machine {
    pub node: Arc<str>,
    /// Whether the node has a cluster port, so that other nodes may have containers with equal names.
    pub is_member: bool,
    /// The daemons that the node names.
    pub daemons: Daemons,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DockerSd {
    pub(crate) daemon: Box<str>,
    pub(crate) grace: Duration,
    /// The host on which the containers publish their ports.
    pub(crate) host: Option<Box<str>>,
    /// Set once the source runs on a node.
    pub(crate) reader: Option<Reader>,
}

/// The node that reads a source, and the address of its daemon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reader {
    pub(crate) node: Arc<str>,
    pub(crate) is_member: bool,
    address: DaemonAddress,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Container {
    pub(crate) name: String,
    pub(crate) summary: Summary,
    pub(crate) stage: Stage,
    /// Whether it is meant to keep running, as opposed to a command at a terminal or a step of a build.
    pub(crate) is_lasting: bool,
    /// Known only for a running container with our label.
    pub(crate) network: Option<NetworkConfig>,
}

/// What only the description of a container says reliably about its network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NetworkConfig {
    mode: String,
    /// The numbers and protocols of the exposed ports.
    exposed: Vec<(u16, String)>,
}

/// What a container's state means for discovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It has our label and has just started. Its checks may fail for this long.
    Starting(Duration),
    /// It runs or is paused.
    Running,
    /// It is restarting, or has crashed since the source began.
    Failing,
    /// It may have done its work. The check of its target knows whether it was stopped instead.
    Finished,
    /// It does not run for another reason.
    Stopped,
}

/// What the source remembers between two lists.
#[derive(Default)]
pub(crate) struct State {
    client: Option<Client>,
    /// When the first list was requested. Containers that had stopped by then are ignored.
    began: Option<Instant>,
    /// The described containers of the last list by ID, so that few need a request of their own.
    known: BTreeMap<String, Container>,
}

impl SourceKind for DockerSd {
    const KEY: &str = "docker_sd";
    const REFRESH: Duration = Duration::from_secs(5);

    type State = State;

    fn may_set(&self, label: &str) -> bool {
        label == label::META_NAME
            || label.starts_with(label::META_LABEL)
            || !label.starts_with("__")
    }

    fn parse(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Option<Self> {
        let daemon = fields.read(decoder, "daemon", docker::read_daemon);
        let grace = fields.read(decoder, "grace", docker::read_grace);
        let host = fields.read(decoder, "host", |r, k, n| r.parsed(k, n, checked_host));
        Some(Self {
            grace: grace.unwrap_or(docker::GRACE),
            host,
            ..Self::of_daemon(daemon.as_deref().unwrap_or(docker::DEFAULT_DAEMON))
        })
    }

    async fn fetch(&self, state: &mut State, _: Poll) -> Update {
        match self.containers(state).await {
            Ok(containers) => Update {
                listing: Some(Listing {
                    containers,
                    ..Listing::default()
                }),
                error: None,
            },
            Err(error) => Update::failed(error),
        }
    }
}

impl DockerSd {
    pub(crate) fn of_daemon(daemon: &str) -> Self {
        Self {
            daemon: daemon.into(),
            grace: docker::GRACE,
            host: None,
            reader: None,
        }
    }

    pub(crate) fn bind(&mut self, machine: &Machine) -> Result<(), String> {
        self.reader = Some(Reader {
            node: Arc::clone(&machine.node),
            is_member: machine.is_member,
            address: machine.daemons.get(&self.daemon)?.clone(),
        });
        Ok(())
    }

    async fn containers(&self, state: &mut State) -> Result<Vec<Container>, String> {
        let reader = self.reader.as_ref().ok_or("the source runs on no node")?;
        let client = state
            .client
            .get_or_insert_with(|| Client::new(reader.address.clone()));
        let requested = Instant::now();
        let listed = client.list(TIMEOUT).await?;
        let began = *state.began.get_or_insert(requested);

        let mut known = std::mem::take(&mut state.known);
        let mut containers = Vec::new();
        let mut failures = 0;

        for mut container in listed.into_iter().filter_map(Container::listed) {
            let summary = &container.summary;
            let is_current = |it: &Container| {
                (it.summary.state, &it.summary.description) == (summary.state, &summary.description)
                    && !it.changes_with_time()
            };
            let mut is_described = false;
            if let Some(known) = known.remove(&summary.id).filter(is_current) {
                container.stage = known.stage;
                container.is_lasting = known.is_lasting;
                container.network = known.network;
                is_described = true;
            } else if container.needs_description() {
                // One broken container must not stop the discovery of the others.
                let description = if failures < FAILURES_MAX {
                    client.inspect(&summary.id, INSPECTION_TIMEOUT).await.ok()
                } else {
                    None
                };
                match description {
                    Some(Some(details)) => {
                        container.complete(&details, self.grace, began.elapsed());
                        is_described = true;
                    }
                    Some(None) => {}
                    None => {
                        failures += 1;
                        // It may be a service, whose target must then report that it cannot be checked.
                        container.is_lasting = true;
                    }
                }
            }

            if is_described {
                state
                    .known
                    .insert(container.summary.id.clone(), container.clone());
            }
            // A list must equal the previous one while only time passes.
            container.summary.description.clear();
            containers.push(container);
        }
        Ok(containers)
    }
}

impl Container {
    /// Returns `None` for a container that is never a target.
    fn listed(mut summary: Summary) -> Option<Self> {
        // Docker lists them in a random order.
        summary.ports.sort_unstable();
        let name = summary
            .name()
            .filter(|name| !is_transient(name, &summary))?;
        let stage = match summary.state {
            Status::Running | Status::Paused => Stage::Running,
            Status::Restarting => Stage::Failing,
            Status::Created | Status::Exited => Stage::Stopped,
        };
        let is_lasting = summary.labels.contains_key(NUMBER)
            || label::is_set(&summary)
            || summary.state == Status::Restarting;
        Some(Self {
            name: name.to_owned(),
            is_lasting,
            summary,
            stage,
            network: None,
        })
    }

    fn needs_description(&self) -> bool {
        let summary = &self.summary;
        let is_id = summary.id.bytes().all(|it| it.is_ascii_hexdigit());
        let is_needed = match summary.state {
            Status::Exited => true,
            Status::Running => label::is_set(summary) || !self.is_lasting,
            Status::Paused => !self.is_lasting,
            Status::Created | Status::Restarting => false,
        };
        is_id && is_needed
    }

    /// Whether its description must be read again, even if the list says the same about it.
    const fn changes_with_time(&self) -> bool {
        match self.stage {
            Stage::Starting(_) => true,
            Stage::Running => !self.is_lasting,
            Stage::Failing | Stage::Finished | Stage::Stopped => false,
        }
    }

    /// Adds what the list lacks. The source has run for `followed`.
    fn complete(&mut self, details: &api::Container, grace: Duration, followed: Duration) {
        let has_public_port = self.summary.ports.iter().any(|port| port.public_port != 0);
        let trial = if has_public_port || details.publishes_port() {
            TRIAL_RUN
        } else {
            LONG_RUN
        };
        self.is_lasting |= details.has_restart_policy() || details.run_time() >= trial;

        if self.stage == Stage::Stopped {
            if details.may_have_finished() {
                self.stage = Stage::Finished;
            } else if details.has_crashed_within(followed) {
                self.stage = Stage::Failing;
            }
            return;
        }
        if self.summary.state != Status::Running || !label::is_set(&self.summary) {
            return;
        }

        let limit = grace + details.health_delay();
        if details.age() < limit && !details.is_healthy() {
            self.stage = Stage::Starting(limit);
        }

        let exposed = details
            .exposed_ports()
            .map(|(port, protocol)| (port, protocol.to_owned()));
        self.network = Some(NetworkConfig {
            mode: details.network_mode().to_owned(),
            exposed: exposed.collect(),
        });
    }
}

/// Whether a container's name lasts too briefly to be a target.
fn is_transient(name: &str, summary: &Summary) -> bool {
    let labels = &summary.labels;
    // `docker compose run` copies the labels of the service, including ours.
    let is_one_off = labels
        .get(ONE_OFF)
        .is_some_and(|it| it.eq_ignore_ascii_case("true"));
    // While Compose replaces a container, one of the two has a short ID in front of its name.
    let has_id =
        |(id, _): (&str, &str)| id.len() == 12 && id.bytes().all(|it| it.is_ascii_hexdigit());
    let is_replacement = labels.contains_key(PROJECT)
        && summary.state != Status::Running
        && name.split_once('_').is_some_and(has_id);
    is_one_off || is_replacement || ORCHESTRATED.iter().any(|it| labels.contains_key(*it))
}

/// A host in the form that precedes `:PORT`.
fn checked_host(text: &str) -> Result<Box<str>, String> {
    let host = match text.parse::<std::net::Ipv6Addr>() {
        Ok(address) => format!("[{address}]"),
        Err(_) => text.to_owned(),
    };
    match net::parse_address(&format!("{host}:1")) {
        Some(_) if !host.contains('/') => Ok(host.into()),
        _ => Err(format!(
            "'host' must be a name or an IP address, not {}",
            quote(text)
        )),
    }
}
