//! The `discover` section: where each target list comes from and how its targets are checked.
//!
//! A discovered target is parsed as if it were an item of `targets`, built from the keys of its
//! `discover` item and its address. The keys of each source are in that source's file.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use config_reader::expand::expand;
use config_reader::{Decoder, Fields, Key, Kind, Node, network, quote};
use probes::target::defaults::Defaults;
use serde_json::Value;

use crate::parts::{NO_NODE, Probe, RESTRICTED, SHARED, Template, probe_settings};
use crate::relabel::{Labels, Rule};
use crate::source::docker::DockerSd;
use crate::source::{self, Source, SourceKind};

pub use crate::item::Discovery;
pub use model::definition::FOUND_BY;

/// The maximum number of networks in `allow_targets`. Every target stores them.
const NETWORKS_MAX: usize = 256;

/// Whether a discovered target has the restrictions of one that was created through the API.
pub fn is_restricted(definition: &model::Definition) -> bool {
    let mut labels = definition.labels.iter();
    labels.any(|(key, value)| (&**key, &**value) == RESTRICTED)
}

/// Reads the `discover` section. `known` holds the items of other files.
pub fn read(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    defaults: &Defaults,
    known: &[Discovery],
) -> Vec<Discovery> {
    let mut all = Vec::new();
    for node in decoder.list("discover", node).unwrap_or_default() {
        let at = node.at;
        let Some(new) = item(decoder, node, defaults.clone()) else {
            continue;
        };
        if known.iter().chain(&all).any(|it| it.name == new.name) {
            let message = format!(
                "duplicate name {} in 'discover'; rename one",
                quote(&new.name)
            );
            decoder.error(at, message);
        }
        all.push(new);
    }
    all
}

fn item(decoder: &mut Decoder<'_>, node: Node<'_>, mut defaults: Defaults) -> Option<Discovery> {
    let before = decoder.errors.count();
    let mut fields = decoder.fields("a 'discover' item", node)?;
    let at = fields.at;
    let name = fields.require(decoder, "name").read(decoder, "name", name);

    let is_docker = fields.has(DockerSd::KEY);
    let mut source = source::parse(decoder, &mut fields);
    if is_docker {
        defaults = defaults.without_from();
        refuse_for_docker(decoder, &mut fields);
    }

    let probe = fields.take("probe").and_then(|node| probe(decoder, node));
    let mut probes = BTreeMap::new();
    if let Some(node) = fields.take("probes") {
        for (module, node) in decoder.pairs("'probes'", node).unwrap_or_default() {
            if let Some(probe) = self::probe(decoder, node) {
                probes.insert(module.text.into(), probe);
            }
        }
    }

    let networks = fields.take("allow_targets");
    let networks = networks.map(|node| allowed(decoder, node, probe.iter().chain(probes.values())));
    let rules = fields.take("relabel_configs");
    let rules = rules.map_or_else(Vec::new, |node| self::rules(decoder, node));
    let name_from = fields.read(decoder, "name_from", Decoder::expanded);

    // As a default, it gives way to the shorter interval that an entry of the list may have.
    let sets_retry_interval = fields.has("retry_interval");
    defaults.read_retry_interval(decoder, &mut fields);
    defaults.read_from(decoder, &mut fields);
    if defaults
        .zones()
        .is_some_and(|zones| base::zone::sole_node(zones).is_some())
    {
        decoder.error(at, NO_NODE);
    }

    let mut keys = Vec::new();
    let mut labels = Vec::new();
    let mut initial = Labels::new();
    for key in SHARED {
        match fields.take(key) {
            Some(node) if key == "labels" => {
                for (key, node) in decoder.pairs("'labels'", node).unwrap_or_default() {
                    if !key.text.starts_with("__") {
                        labels.push((key.into_owned(), node.into_owned()));
                    } else if let Some(value) = initial_label(decoder, &key.text, &node) {
                        initial.insert(key.text.into_owned(), value);
                    }
                }
            }
            Some(node) => keys.push((key, node.into_owned())),
            None => {}
        }
    }
    fields.finish(decoder, &[]);

    let has_probe = probe.is_some() || !probes.is_empty();
    if let Some((Source::Kubernetes(kubernetes), _)) = &mut source
        && kubernetes.supports_annotations()
        && !has_probe
    {
        kubernetes.uses_annotations = true;
        if name_from.is_some() {
            let message = "annotated targets are named after their objects; remove 'name_from'";
            decoder.error(at, message);
        }
    } else if !has_probe && !is_docker && decoder.errors.count() == before {
        let message = "a 'discover' item requires 'probe' or 'probes', such as `probe: { http: { \
                 path: /healthz } }`";
        decoder.error(at, message);
    }

    let template = Template {
        at,
        probe,
        probes,
        rules,
        initial,
        name_from: name_from.map(Into::into),
        labels,
        keys,
        defaults,
    };
    let name = name?;
    let (source, refresh) = source?;
    if decoder.errors.count() > before {
        return None;
    }

    let samples = template.check(decoder, &name);
    if sets_retry_interval && samples.iter().all(|sample| sample.retry_interval.is_none()) {
        let message = "'retry_interval' applies only if 'interval' is longer and 'fall' or 'rise' \
                       is above 1; change or remove it in";
        decoder.warnings.add(message, &name);
    }
    for message in crate::lint::warnings(&source, &template) {
        decoder.warnings.add(message, &name);
    }

    Some(Discovery {
        name,
        source,
        refresh,
        networks,
        template,
    })
}

/// Reports the keys that mean nothing for containers.
fn refuse_for_docker(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) {
    const BY_LABEL: &str = "add checks with the container's label 'roundsman.check'";
    let keys = [
        ("probe", BY_LABEL),
        ("probes", BY_LABEL),
        ("name_from", "targets are named after their containers"),
        ("from", "each node checks its own containers"),
    ];
    for (key, why) in keys {
        if let Some(node) = fields.take(key) {
            decoder.error(
                node.at,
                format!("'{key}' does not apply to 'docker_sd'; {why}"),
            );
        }
    }
}

/// The networks of `allow_targets`.
fn allowed<'p>(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    probes: impl Iterator<Item = &'p Probe>,
) -> Arc<str> {
    let at = node.at;
    let mut settings = probes.flat_map(|probe| &probe.settings);
    if settings.any(|(key, _)| key.text == "proxy") {
        let message = "'allow_targets' cannot be enforced through a 'proxy'; remove one of them";
        decoder.error(at, message);
    }

    let items = decoder.list("allow_targets", node).unwrap_or_default();
    if items.len() > NETWORKS_MAX {
        let count = items.len();
        decoder.error(
            at,
            format!(
                "'allow_targets' has {count} networks (limit: {NETWORKS_MAX}); use wider ranges"
            ),
        );
    }

    let networks = items.iter().filter_map(|item| network(decoder, item));
    let networks: Vec<String> = networks.map(|network| network.to_string()).collect();
    networks.join(" ").into()
}

/// Reads and validates `relabel_configs`.
fn rules(decoder: &mut Decoder<'_>, node: Node<'_>) -> Vec<Value> {
    let mut rules = Vec::new();
    for node in decoder.list("relabel_configs", node).unwrap_or_default() {
        let at = node.at;
        let rule = as_written(node);
        if let Err(message) = Rule::parse(&rule) {
            decoder.error(at, message);
        }
        rules.push(rule);
    }
    rules
}

/// Keeps scalars as text, so that `1.10` does not become `1.1`.
fn as_written(node: Node<'_>) -> Value {
    if config_reader::is_empty(&node) {
        return Value::Null;
    }
    match node.kind {
        Kind::Scalar { text, .. } => Value::from(text),
        Kind::List(items) => items.into_iter().map(as_written).collect(),
        Kind::Map(pairs) => {
            let pairs = pairs.into_iter();
            pairs.map(|(k, v)| (k.text, as_written(v))).collect()
        }
        Kind::Refused => Value::Null,
    }
}

/// Variables are rejected, because relabeling would copy their values into stored targets.
fn initial_label(decoder: &mut Decoder<'_>, name: &str, node: &Node<'_>) -> Option<String> {
    let value = expand(decoder.written(name, node)?, &|_| None);
    let message = |_| format!("label {} cannot contain a variable", quote(name));
    let value = decoder.value(node.at, value.map_err(message));
    value.filter(|value| !value.is_empty())
}

fn name(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Arc<str>> {
    let name = decoder.expanded(key, node)?;
    let fits = !name.is_empty()
        && name.chars().count() <= 60
        && !name.contains(|c: char| c.is_control() || c == '/');
    let message = "'name' must have 1 to 60 characters, without '/' or control characters";
    decoder.value(node.at, fits.then(|| name.into()).ok_or(message.to_owned()))
}

/// Reads `{ http: {…} }`, or only the name of a kind.
fn probe(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Probe> {
    let at = node.at;
    if let Kind::Scalar { text, .. } = node.kind {
        let text = Cow::Owned(text.into_owned());
        return Some(Probe {
            kind: Key { at, text },
            settings: Vec::new(),
        });
    }
    let mut pairs = decoder.pairs("'probe'", node)?;
    let (Some((kind, settings)), true) = (pairs.pop(), pairs.is_empty()) else {
        return decoder.fail(
            at,
            "'probe' must have exactly one kind, such as { http: { path: /healthz } }",
        );
    };
    let settings = probe_settings(decoder, settings)?;
    let kind = kind.into_owned();
    Some(Probe { kind, settings })
}
