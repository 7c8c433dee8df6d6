//! `kubernetes_sd`: targets from the Kubernetes API, with Prometheus' settings and labels.
//!
//! The `kube` crate is not used because of its build time: version 5.3, with only `client`, `runtime`,
//! `rustls-tls` and `ring`, adds 37 crates and 60 CPU seconds to a development build.

mod annotation;
mod client;
mod object;
mod targets;
#[cfg(test)]
mod tests;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Duration;
use config_reader::{Decoder, Fields, Node, quote};
use tokio::task::JoinSet;

use super::{Listing, Poll, SourceKind, Update};
use crate::groups::Groups;
use client::{Client, Server};
pub(crate) use object::Object;
use watch::{Cache, Collection, Watcher};

/// Each namespace needs its own connections.
const NAMESPACES_MAX: usize = 100;
/// Prometheus' keys that are not supported.
const UNSUPPORTED: [&str; 9] = [
    "kubeconfig_file",
    "attach_metadata",
    "oauth2",
    "follow_redirects",
    "enable_http2",
    "http_headers",
    "no_proxy",
    "proxy_from_environment",
    "proxy_connect_header",
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KubernetesSd {
    role: Role,
    server: Server,
    namespaces: BTreeSet<String>,
    has_own_namespace: bool,
    selectors: BTreeMap<Role, Selector>,
    /// Whether annotations select the objects and specify their probes.
    pub(crate) uses_annotations: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Service,
    EndpointSlice,
    Pod,
    Ingress,
}

impl Role {
    const ALL: [Self; 4] = [Self::Service, Self::EndpointSlice, Self::Pod, Self::Ingress];

    const fn name(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::EndpointSlice => "endpointslice",
            Self::Pod => "pod",
            Self::Ingress => "ingress",
        }
    }

    /// The kinds of object that the role's labels come from, starting with its own.
    fn inputs(self) -> Vec<Self> {
        match self {
            Self::EndpointSlice => vec![self, Self::Service, Self::Pod],
            Self::Service | Self::Pod | Self::Ingress => vec![self],
        }
    }

    fn read(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>, among: &[Self]) -> Option<Self> {
        let choices: Vec<_> = among.iter().map(|&role| (role.name(), role)).collect();
        let fields = fields.require(decoder, "role");
        fields.read(decoder, "role", |r, k, n| r.choice(k, n, &choices))
    }
}

/// Filters that the API server applies. An empty filter matches every object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Selector {
    label: String,
    field: String,
}

/// The watchers of a source, which stop when this is dropped.
pub(crate) struct Watching {
    cache: tokio::sync::watch::Receiver<Cache>,
    _tasks: JoinSet<()>,
    error: Option<String>,
}

impl SourceKind for KubernetesSd {
    const KEY: &str = "kubernetes_sd";
    const REFRESH: Duration = Duration::from_mins(1);
    const IS_WATCHED: bool = true;

    type State = Option<Watching>;

    fn may_set(&self, label: &str) -> bool {
        let Some(name) = label.strip_prefix("__meta_kubernetes_") else {
            return false;
        };
        let object = name.split('_').next().unwrap_or(name);
        let has_object = name == "namespace"
            || object == self.role.name()
            || self.role == Role::EndpointSlice && matches!(object, "service" | "pod");
        has_object && targets::is_label(name)
    }

    fn parse(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Option<Self> {
        let role = Role::read(decoder, fields, &Role::ALL);
        let server = Server::parse(decoder, fields);
        let namespaces = fields.take("namespaces");
        let namespaces = namespaces.and_then(|node| self::namespaces(decoder, node));
        let (namespaces, has_own_namespace) = namespaces.unwrap_or_default();
        if has_own_namespace && matches!(server, Server::Explicit { .. }) {
            let message = "'own_namespace' cannot be used with 'api_server'; use 'names'";
            decoder.error(fields.at, message);
        }

        let inputs = role.map_or_else(|| Role::ALL.to_vec(), Role::inputs);
        let selectors = fields.take("selectors");
        let selectors = selectors.map(|node| self::selectors(decoder, node, &inputs));

        for key in UNSUPPORTED {
            // Taking an absent key would list it as valid in other errors.
            if fields.has(key)
                && let Some(node) = fields.take(key)
            {
                let message = format!("'kubernetes_sd' does not support '{key}'; remove the key");
                decoder.error(node.at, message);
            }
        }

        Some(Self {
            role: role?,
            server,
            namespaces,
            has_own_namespace,
            selectors: selectors.unwrap_or_default(),
            uses_annotations: false,
        })
    }

    async fn fetch(&self, state: &mut Self::State, poll: Poll) -> Update {
        let watching = match state {
            Some(watching) => watching,
            None => match self.start(poll.refresh).await {
                Ok(watching) => state.insert(watching),
                Err(error) => return Update::failed(error),
            },
        };
        let cache = watching.cache.borrow_and_update();
        let mut listing = None;
        if cache.has_changed() {
            let update = self.listing(&cache);
            (listing, watching.error) = (update.listing, update.error);
        }
        let error = watching.error.clone();
        Update { listing, error }
    }
}

impl KubernetesSd {
    /// Whether the role's objects can specify their probes in annotations.
    pub(crate) const fn supports_annotations(&self) -> bool {
        matches!(self.role, Role::Service | Role::Ingress)
    }

    /// Starts the watchers, and waits until each has its objects or has failed.
    async fn start(&self, refresh: Duration) -> Result<Watching, String> {
        let client = Arc::new(Client::new(&self.server)?);
        let mut namespaces: BTreeSet<_> = self.namespaces.iter().cloned().map(Some).collect();
        if self.has_own_namespace {
            namespaces.insert(Some(client::own_namespace()?));
        }
        if namespaces.is_empty() {
            namespaces.insert(None);
        }

        let (sender, mut cache) = tokio::sync::watch::channel(Cache::new());
        let mut tasks = JoinSet::new();
        for namespace in namespaces {
            for role in self.role.inputs() {
                let watcher = Watcher {
                    client: Arc::clone(&client),
                    key: (namespace.clone(), role),
                    selector: self.selectors.get(&role).cloned().unwrap_or_default(),
                    refresh,
                    cache: sender.clone(),
                };
                tasks.spawn(watcher.run());
            }
        }

        let has_all = cache.wait_for(|cache| cache.len() == tasks.len()).await;
        has_all.map(drop).map_err(|error| error.to_string())?;
        cache.mark_changed();
        Ok(Watching {
            cache,
            _tasks: tasks,
            error: None,
        })
    }

    /// Converts the cached objects. A namespace with an error is omitted instead of being listed as
    /// it was last seen, so that outdated objects never overwrite what another node has written.
    fn listing(&self, cache: &Cache) -> Update {
        let mut groups = Groups::default();
        let mut annotated = Vec::new();
        let mut error = cache.values().find_map(|it| it.as_ref().err().cloned());

        for (namespace, _) in cache.keys().filter(|(_, role)| *role == self.role) {
            let inputs = self.role.inputs().into_iter();
            let inputs = inputs.map(|role| cache.get(&(namespace.clone(), role))?.as_ref().ok());
            let Some(inputs) = inputs.collect::<Option<Vec<&Collection>>>() else {
                continue;
            };

            let mut objects = inputs[0].objects();
            if self.uses_annotations {
                annotated.extend(objects.filter(|it| annotation::is_annotated(it)).cloned());
                continue;
            }
            let mut add = |address, labels| groups.add(vec![address], &labels);
            let added = objects.try_for_each(|it| targets::list(self.role, it, &inputs, &mut add));
            if let Err(too_large) = added {
                (groups, error) = (Groups::default(), Some(too_large));
                break;
            }
        }

        let listing = Some(Listing {
            found: groups.found,
            annotated,
            is_partial: error.is_some(),
            ..Listing::default()
        });
        Update { listing, error }
    }
}

/// Reads `namespaces.names` and `namespaces.own_namespace`.
fn namespaces(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<(BTreeSet<String>, bool)> {
    let mut fields = decoder.fields("'namespaces'", node)?;
    let has_own = fields.read(decoder, "own_namespace", Decoder::boolean);
    let nodes = fields
        .take("names")
        .and_then(|it| decoder.list("names", it));
    let nodes = nodes.unwrap_or_default();
    decoder.at_most(fields.at, "names", nodes.len(), "items", NAMESPACES_MAX);
    fields.finish(decoder, &[]);
    let names = nodes
        .iter()
        .filter_map(|node| decoder.parsed("names", node, checked_namespace));
    Some((names.collect(), has_own.unwrap_or(false)))
}

fn checked_namespace(name: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if (1..=63).contains(&name.len()) && name.chars().all(is_allowed) {
        Ok(name.to_owned())
    } else {
        Err(format!(
            "invalid namespace {}; use 1 to 63 lowercase letters, digits and '-'",
            quote(name)
        ))
    }
}

/// The API server validates their syntax.
fn selectors(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    roles: &[Role],
) -> BTreeMap<Role, Selector> {
    let mut selectors = BTreeMap::new();
    for node in decoder.list("selectors", node).unwrap_or_default() {
        let Some(mut fields) = decoder.fields("a selector", node) else {
            continue;
        };
        let role = Role::read(decoder, &mut fields, roles);
        let [label, field] = ["label", "field"].map(|key| {
            fields
                .read(decoder, key, Decoder::expanded)
                .unwrap_or_default()
        });
        if let Some(role) = role
            && selectors.insert(role, Selector { label, field }).is_some()
        {
            let message = format!("duplicate selector for '{}'; merge them", role.name());
            decoder.error(fields.at, message);
        }
        fields.finish(decoder, &[]);
    }
    selectors
}
