//! A parsed item of `discover`: its source, and the template of its targets.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Duration;
use config_reader::{Kind, Position};
use probes::target::defaults::Defaults;

use crate::parts::Template;
use crate::relabel::Labels;
use crate::source::docker::DockerSd;
use crate::source::{Fetcher, Machine, Source, SourceKind};

/// An item of `discover`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Discovery {
    /// The unique name, which is the prefix of its targets' names.
    pub name: Arc<str>,
    pub(crate) source: Source,
    pub refresh: Duration,
    /// `allow_targets`, in the form of [`model::Definition::networks`].
    pub networks: Option<Arc<str>>,
    pub(crate) template: Template,
}

impl Discovery {
    /// The zones that `from` names. Only their nodes read the list, because the same path or URL may
    /// hold a different list elsewhere.
    pub fn zones(&self) -> Option<&model::Zones> {
        self.template.defaults.zones()
    }

    /// The source of `--docker-sd` for one daemon: `{ name: DAEMON, docker_sd: { daemon: DAEMON } }`.
    pub fn of_daemon(daemon: &Arc<str>, defaults: &Defaults) -> Self {
        Self {
            name: Arc::clone(daemon),
            source: Source::Docker(Box::new(DockerSd::of_daemon(daemon))),
            refresh: DockerSd::REFRESH,
            networks: None,
            template: Template {
                at: Position::START,
                probe: None,
                probes: BTreeMap::new(),
                rules: Vec::new(),
                initial: Labels::new(),
                name_from: None,
                labels: Vec::new(),
                keys: Vec::new(),
                defaults: defaults.clone().without_from(),
            },
        }
    }

    /// The source as the node on `machine` reads it. Fails if the source needs a daemon that the node lacks.
    pub fn on(mut self, machine: &Machine) -> Result<Self, String> {
        if let Source::Docker(docker) = &mut self.source {
            docker.bind(machine)?;
        }
        Ok(self)
    }

    /// Whether every node reads a list of its own, and is the only one to check its targets.
    pub const fn is_per_node(&self) -> bool {
        matches!(self.source, Source::Docker(_))
    }

    /// Replaces each name in `depends_on` for which `replacement` returns another.
    pub fn replace_parents(&mut self, replacement: impl Fn(&str) -> Option<Arc<str>>) {
        let keys = self.template.keys.iter_mut();
        for (_, node) in keys.filter(|it| it.0 == "depends_on") {
            let items = match &mut node.kind {
                Kind::List(items) => &mut items[..],
                _ => std::slice::from_mut(node),
            };
            for item in items {
                if let Kind::Scalar { text, plain } = &mut item.kind
                    && let Some(name) = replacement(text)
                {
                    (*text, *plain) = (config_reader::escape(&name).into_owned().into(), false);
                }
            }
        }
    }

    /// The names in `depends_on`, apart from those with variables.
    pub fn parents(&self) -> impl Iterator<Item = &str> {
        self.names_in("depends_on")
    }

    /// The names in its own `notify` and in that of `defaults`, apart from those with variables.
    pub fn sinks(&self) -> impl Iterator<Item = &str> {
        let inherited = self.template.defaults.notify().iter();
        self.names_in("notify").chain(inherited.map(|name| &**name))
    }

    fn names_in(&self, key: &'static str) -> impl Iterator<Item = &str> {
        let keys = self.template.keys.iter().filter(move |it| it.0 == key);
        let items = keys.flat_map(|(_, node)| match &node.kind {
            Kind::List(items) => items,
            _ => std::slice::from_ref(node),
        });
        items.filter_map(|item| match &item.kind {
            Kind::Scalar { text, .. } if !text.contains('$') => Some(&**text),
            _ => None,
        })
    }

    pub fn fetcher(&self) -> Fetcher {
        Fetcher::new(&self.source, self.refresh)
    }
}
