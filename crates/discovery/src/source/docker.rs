//! `docker_sd`: the containers of a Docker or Podman daemon. `define/containers.rs` decides which
//! of them are targets.

mod label;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Duration;
use config_reader::{Decoder, Fields, quote};
use probes::docker::api::{Status, Summary};
use probes::docker::{self, Client, DaemonAddress, Daemons};

use super::{Listing, Poll, SourceKind, Update};
pub(crate) use label::{Label, Networks};

/// The time limit of one request. A busy daemon needs seconds to list hundreds of containers.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Compose sets these labels.
pub(crate) const PROJECT: &str = "com.docker.compose.project";
pub(crate) const SERVICE: &str = "com.docker.compose.service";
const ONE_OFF: &str = "com.docker.compose.oneoff";
/// Swarm and Kubernetes give each replacement of a container a new name.
const ORCHESTRATED: [&str; 2] = ["com.docker.swarm.task.id", "io.kubernetes.pod.name"];

/// What a source needs to know about the node that reads it.
#[derive(Clone, Debug)]
pub struct Machine {
    /// The node's name.
    pub node: Arc<str>,
    /// Whether the node has a cluster port, so that other nodes may have containers with equal names.
    pub is_member: bool,
    /// The daemons that the node names.
    pub daemons: Daemons,
}

/// The settings of `docker_sd`.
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

/// A listed container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Container {
    pub(crate) name: String,
    pub(crate) summary: Summary,
    pub(crate) stage: Stage,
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
    /// It has done its work.
    Finished,
    /// It does not run for another reason.
    Stopped,
}

/// What the source remembers between two lists.
#[derive(Default)]
pub(crate) struct State {
    client: Option<Client>,
    /// The IDs of the containers that had exited before the first list, and have not run since.
    old: Option<BTreeSet<String>>,
    /// The status and stage of each ID in the last list, so that few containers need a request of their own.
    known: BTreeMap<String, (Status, Stage)>,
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
        let listed = client.list(TIMEOUT).await?;
        let exited = listed.iter().filter(|it| it.state == Status::Exited);
        let exited = BTreeSet::from_iter(exited.map(|it| it.id.clone()));
        let old = state.old.get_or_insert_with(|| exited.clone());
        old.retain(|id| exited.contains(id));

        let mut containers = Vec::new();
        for summary in listed {
            let Some(name) = summary.name().filter(|name| !is_transient(name, &summary)) else {
                continue;
            };
            let stage = match state.known.get(&summary.id) {
                Some((_, Stage::Starting(_))) | None => None,
                Some((status, stage)) => (*status == summary.state).then_some(*stage),
            };
            let stage = match stage {
                Some(stage) => stage,
                None => {
                    self.stage(client, &summary, old.contains(&summary.id))
                        .await?
                }
            };
            state
                .known
                .insert(summary.id.clone(), (summary.state, stage));
            let name = name.to_owned();
            containers.push(Container {
                name,
                summary,
                stage,
            });
        }
        let ids = BTreeSet::from_iter(containers.iter().map(|it| &it.summary.id));
        state.known.retain(|id, _| ids.contains(id));
        Ok(containers)
    }

    async fn stage(
        &self,
        client: &Client,
        summary: &Summary,
        is_old: bool,
    ) -> Result<Stage, String> {
        let is_id = summary.id.bytes().all(|it| it.is_ascii_hexdigit());
        let usual = match summary.state {
            Status::Running if label::is_set(summary) => Stage::Running,
            Status::Exited => Stage::Stopped,
            Status::Running | Status::Paused => return Ok(Stage::Running),
            Status::Restarting => return Ok(Stage::Failing),
            Status::Created => return Ok(Stage::Stopped),
        };
        if !is_id {
            return Ok(usual);
        }
        let Some(container) = client.inspect(&summary.id, TIMEOUT).await? else {
            return Ok(usual);
        };
        let limit = self.grace + container.health_delay();
        Ok(match usual {
            Stage::Running if container.age() < limit && !container.is_healthy() => {
                Stage::Starting(limit)
            }
            Stage::Stopped if container.has_ended_normally() => Stage::Finished,
            Stage::Stopped if container.has_crashed() && !is_old => Stage::Failing,
            _ => usual,
        })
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
