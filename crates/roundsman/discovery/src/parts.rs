//! The parts from which a discovered target is built: an entry of a list, the template of its
//! `discover` item, and the labels that have a meaning of their own.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use config_reader::{Decoder, Key, Kind, Node, Position};
use model::redact;
use probes::target::defaults::Defaults;
use serde_json::Value;

use crate::relabel::Labels;

/// The label and value of a target that a Kubernetes annotation or a Docker label controls.
pub(crate) const RESTRICTED: (&str, &str) = ("configured_by", "annotation");
/// The label that chooses one of `probes`.
pub(crate) const MODULE: &str = "module";
/// Only the targets of `docker_sd` belong to a node, and each node removes its own.
pub(crate) const NO_NODE: &str =
    "a discovered target cannot have 'from: { node }'; use a zone, or `from: any`";
/// Keys that an item of `discover` shares with a target.
pub(crate) const SHARED: [&str; 12] = [
    "interval",
    "timeout",
    "fall",
    "rise",
    "confirm",
    "paused",
    "ignore_uplink",
    "labels",
    "group",
    "warn",
    "depends_on",
    "notify",
];

/// A target as its source lists it, before relabeling.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedTarget {
    /// A host, `HOST:PORT` or a URL. It may contain credentials.
    pub address: String,
    /// The labels, including internal ones that start with `__`.
    pub labels: BTreeMap<String, String>,
}

impl ListedTarget {
    /// Adds one of Prometheus' `__meta_*` labels. It overrides a label of the list.
    pub(crate) fn with_label(mut self, label: &str, value: &dyn fmt::Display) -> Self {
        self.labels.insert(label.to_owned(), value.to_string());
        self
    }
}

impl fmt::Debug for ListedTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ListedTarget")
            .field(&redact::url(&self.address))
            .finish_non_exhaustive()
    }
}

/// A target that an annotation specifies.
pub(crate) struct Annotated {
    /// The end of the target's name, which is unique within the object.
    pub(crate) name: String,
    pub(crate) listed: ListedTarget,
    pub(crate) probe: Probe,
    /// Target keys, which override those of the source.
    pub(crate) keys: Vec<(&'static str, Node<'static>)>,
}

/// The unexpanded settings from which each target is built.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Template {
    pub(crate) at: Position,
    pub(crate) probe: Option<Probe>,
    /// The probes by the value of the `module` label.
    pub(crate) probes: BTreeMap<Box<str>, Probe>,
    /// Prometheus' `relabel_configs`.
    pub(crate) rules: Vec<Value>,
    /// The labels that start with `__`. An entry has them before relabeling, unless it has its own.
    pub(crate) initial: Labels,
    /// The label whose value replaces the address in target names.
    pub(crate) name_from: Option<Box<str>>,
    pub(crate) labels: Vec<(Key<'static>, Node<'static>)>,
    pub(crate) keys: Vec<(&'static str, Node<'static>)>,
    pub(crate) defaults: Defaults,
}

impl fmt::Debug for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Template").finish_non_exhaustive()
    }
}

/// The kind of a probe and its settings without an address.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Probe {
    pub(crate) kind: Key<'static>,
    pub(crate) settings: Vec<(Key<'static>, Node<'static>)>,
}

/// Reads the settings of a probe, which may be empty.
pub(crate) fn probe_settings(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
) -> Option<Vec<(Key<'static>, Node<'static>)>> {
    let settings = if config_reader::decode::is_empty(&node) {
        Vec::new()
    } else {
        decoder.pairs("a probe", node)?
    };
    for (key, node) in &settings {
        if matches!(&*key.text, "port" | "scheme" | "path") {
            decoder.written(&key.text, node)?;
        }
    }
    let settings = settings.into_iter();
    Some(
        settings
            .map(|(key, node)| (key.into_owned(), node.into_owned()))
            .collect(),
    )
}

/// Escapes listed text so that it is not expanded.
///
/// Unlike [`config_reader::escape`], this also doubles a single `$`, because the parts of an
/// address are joined afterwards.
pub(crate) fn escaped(text: &str) -> String {
    text.replace('$', "$$")
}

/// A scalar that expands to `text`.
pub(crate) fn literal(at: Position, text: &str) -> Node<'static> {
    let kind = Kind::Scalar {
        text: Cow::Owned(escaped(text)),
        plain: false,
    };
    Node { at, kind }
}
