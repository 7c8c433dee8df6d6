//! Converts listed targets to definitions by combining each address with the source's template.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config_reader::{Decoder, Env, Key, Kind, Node, quote};
use model::Definition;
use model::definition::FOUND_BY;
use probes::{Discovered, target};

use crate::address::Address;
use crate::annotation::check_restricted;
use crate::credentials::{Credentials, without_credentials};
use crate::item::Discovery;
use crate::parts::{ListedTarget, MODULE, Probe, RESTRICTED, Template, escaped, literal};
use crate::source::{Listing, Source};

mod annotated;
mod containers;
mod names;
mod path_keys;
mod relabeling;

pub use containers::{Departures, StoredTarget};
use names::Named;
use relabeling::{Relabeling, SCHEDULE};

/// The targets of a list.
#[derive(Debug, Default)]
pub struct Defined {
    pub targets: BTreeMap<Arc<str>, Definition>,
    /// An error for each invalid target or annotation.
    pub errors: Vec<String>,
    is_complete: bool,
    /// `NAMESPACE/NAME` of the objects with an invalid annotation.
    invalid_objects: BTreeSet<String>,
}

impl Defined {
    /// Whether a stored target stays although it is missing from [`Self::targets`], because the
    /// list is partial or the annotation of its object is invalid.
    pub fn keeps(&self, name: &str) -> bool {
        // An annotated target is named `SOURCE/NAMESPACE/NAME/...`.
        let slashes: Vec<usize> = name.match_indices('/').take(3).map(|(at, _)| at).collect();
        !self.is_complete
            || matches!(slashes[..], [first, _, third] if self.invalid_objects.contains(&name[first + 1..third]))
    }
}

impl Discovery {
    pub fn define_all(&self, listing: &Listing, env: Env<'_>) -> Defined {
        let (targets, errors) = self.define(&listing.found, env);
        let mut defined = Defined {
            targets,
            errors,
            is_complete: !listing.is_partial,
            invalid_objects: BTreeSet::new(),
        };
        self.define_annotated(listing, env, &mut defined);
        defined
    }

    /// Returns the definitions of the valid targets, and an error for each invalid one. Identical
    /// duplicates count once.
    pub fn define(
        &self,
        found: &BTreeSet<ListedTarget>,
        env: Env<'_>,
    ) -> (BTreeMap<Arc<str>, Definition>, Vec<String>) {
        let mut decoder = Decoder::new(env);
        let mut defined = Named::default();
        let mut errors = Vec::new();
        let mut variants: BTreeMap<String, BTreeMap<String, usize>> = BTreeMap::new();
        let rules = Relabeling::new(&self.template, &self.name);
        let rewrites = rules.without_filters();

        for listed in found {
            let relabeled = match rules.apply(listed) {
                Ok(Some(relabeled)) => relabeled,
                Ok(None) => continue,
                Err(error) => {
                    let address = without_credentials(&listed.address);
                    errors.push(format!("{}: {error}", quote(&address)));
                    continue;
                }
            };

            let relabeled = &relabeled;
            let credentials = Credentials::of([listed, relabeled]);
            // Only values that relabeling made, and URLs, can hold a copy of the credentials.
            let labels = relabeled.labels.iter().map(|(label, value)| {
                let is_plain =
                    listed.labels.get(label) == Some(value) && !value.contains(['@', '?']);
                let value = if is_plain {
                    value.clone()
                } else {
                    credentials.remove(value)
                };
                (label.clone(), value)
            });
            let mut public = ListedTarget {
                address: without_credentials(&relabeled.address),
                labels: labels.collect(),
            };

            // Addresses that differ only in their credentials remain separate targets.
            let known = variants.entry(public.address.clone()).or_default();
            let next = known.len() + 1;
            if let number @ 2.. = *known.entry(relabeled.address.clone()).or_insert(next) {
                public.address = format!("{} ({number})", public.address);
            }

            let mut allowed = Ok(());
            if matches!(self.source, Source::Kubernetes(_))
                && annotated::is_directed(listed, relabeled, &rewrites)
            {
                allowed = self.template.restrict(&mut public);
            }

            let address = Address::of(relabeled);
            let target = allowed.and_then(|()| {
                self.template
                    .target(&mut decoder, &self.name, &public, &address)
            });
            let networks = self.networks.clone();
            let target = target.map(|target| Definition { networks, ..target });
            let target =
                target.map(|it| path_keys::hide(it, [&relabeled.address, &listed.address]));
            if let Err(error) = target.and_then(|target| defined.insert(target)) {
                let error = credentials.remove(&error);
                errors.push(format!("{}: {error}", quote(&public.address)));
            }
        }

        (defined.targets, errors)
    }
}

impl Template {
    /// Builds every probe for a sample address, so that errors are reported when the config loads.
    /// Returns the valid sample targets.
    pub(crate) fn check(&self, decoder: &mut Decoder<'_>, name: &str) -> Vec<Definition> {
        if self.probe.is_none() && self.probes.is_empty() {
            // Annotations specify the probes, but the other keys can be validated now.
            let at = self.at;
            let text = "tcp".into();
            let kind = Key { at, text };
            let settings = Vec::new();
            let probe = Some(Probe { kind, settings });
            return Self {
                probe,
                ..self.clone()
            }
            .check(decoder, name);
        }

        let mut samples = Vec::new();
        let modules = self.probes.keys().map(|module| Some(&**module));
        for module in modules.chain(self.probe.is_some().then_some(None)) {
            let label = |module: &str| (MODULE.to_owned(), module.to_owned());
            let sample = ListedTarget {
                address: "target.example:443".to_owned(),
                labels: module.map(label).into_iter().collect(),
            };
            match self.tree(name, &sample, &Address::of(&sample)) {
                Ok(tree) => {
                    samples.extend(target::check_sample(decoder, tree, &self.defaults, name))
                }
                Err(error) => decoder.error(self.at, error),
            }
        }
        samples
    }

    /// Marks a target that an annotation directs. Fails if its probe would expose a secret.
    fn restrict(&self, found: &mut ListedTarget) -> Result<(), String> {
        check_restricted(self.probe_of(found)?).map_err(|reason| {
            format!(
                "an annotation sets the address or module, so the probe is restricted: {reason}"
            )
        })?;
        found
            .labels
            .insert(RESTRICTED.0.to_owned(), RESTRICTED.1.to_owned());
        Ok(())
    }

    fn probe_of(&self, found: &ListedTarget) -> Result<&Probe, String> {
        match self.module(found) {
            Some(module) => self.probes.get(module).ok_or_else(|| {
                let module = quote(module);
                format!("label 'module' is {module}, which is not a key of 'probes'")
            }),
            None => self.probe.as_ref().ok_or_else(|| {
                "the target has no 'module' label and the source has no default 'probe'".to_owned()
            }),
        }
    }

    fn target(
        &self,
        decoder: &mut Decoder<'_>,
        name: &str,
        found: &ListedTarget,
        address: &Address<'_>,
    ) -> Result<Definition, String> {
        self.parse(decoder, self.tree(name, found, address)?)
    }

    fn parse(&self, decoder: &mut Decoder<'_>, tree: Node<'_>) -> Result<Definition, String> {
        if let (_, Some(definition)) = target::item(decoder, tree, &self.defaults) {
            return Ok(definition);
        }
        let errors = std::mem::take(&mut decoder.errors).into_sorted("");
        let messages: Vec<String> = errors
            .into_iter()
            .map(|error| error.message.into())
            .collect();
        Err(messages.join("; "))
    }

    /// The value of the `module` label, unless `probe` applies regardless of the label.
    fn module<'f>(&self, found: &'f ListedTarget) -> Option<&'f str> {
        let module = found.labels.get(MODULE)?;
        let selects = match self.default_module() {
            Some(default) => module != default || self.probes.contains_key(&**module),
            None => !self.probes.is_empty(),
        };
        selects.then_some(module)
    }

    /// Includes the module, because one address may have several probes.
    fn target_name(&self, name: &str, found: &ListedTarget) -> String {
        let label = self.name_from.as_ref();
        let label = label.and_then(|label| found.labels.get(&**label));
        let label_or_address = label.unwrap_or(&found.address);
        match self.module(found) {
            Some(module) => format!("{name}/{module}/{label_or_address}"),
            None => format!("{name}/{label_or_address}"),
        }
    }

    /// The target as an item of `targets`.
    fn tree(
        &self,
        name: &str,
        found: &ListedTarget,
        address: &Address<'_>,
    ) -> Result<Node<'_>, String> {
        let probe = self.probe_of(found)?;
        let settings = probe.with_address(address)?;
        Ok(self.tree_with(name, found, (probe.kind.clone(), settings)))
    }

    /// Like [`Self::tree`], with the key and the complete settings of the probe.
    fn tree_with<'t>(
        &'t self,
        name: &str,
        found: &ListedTarget,
        probe: (Key<'t>, Node<'t>),
    ) -> Node<'t> {
        let at = self.at;
        let key = |text: &'static str| Key {
            at,
            text: Cow::Borrowed(text),
        };

        let target_name = self.target_name(name, found);
        let mut pairs = vec![
            (key("name"), literal(at, &target_name)),
            probe,
            (key("labels"), self.labels(name, found)),
        ];
        let keys = self
            .keys
            .iter()
            .map(|(name, node)| (key(name), node.clone()));
        pairs.extend(keys);

        for (label, name) in SCHEDULE {
            if let Some(value) = found.labels.get(label) {
                pairs.retain(|(key, _)| key.text != name);
                pairs.push((key(name), literal(at, value)));
            }
        }
        if !self.keys.iter().any(|(name, _)| *name == "group") {
            pairs.push((key("group"), literal(at, name)));
        }

        let kind = Kind::Map(pairs);
        Node { at, kind }
    }

    /// The target's labels, which override the source's. Internal `__` labels are dropped.
    fn labels(&self, name: &str, found: &ListedTarget) -> Node<'_> {
        let at = self.at;
        let key = |text: &str| Key {
            at,
            text: Cow::Owned(text.to_owned()),
        };
        let mut labels = vec![(key(FOUND_BY), literal(at, name))];
        let listed = found.labels.iter();
        let listed = listed.filter(|(label, _)| !label.starts_with("__") && **label != FOUND_BY);
        labels.extend(listed.map(|(label, value)| (key(label), literal(at, value))));
        for (label, value) in &self.labels {
            if !labels.iter().any(|(known, _)| known.text == label.text) {
                labels.push((label.clone(), value.clone()));
            }
        }
        let kind = Kind::Map(labels);
        Node { at, kind }
    }
}

impl Probe {
    /// The probe's settings with the address filled in.
    fn with_address(&self, address: &Address<'_>) -> Result<Node<'_>, String> {
        let target = Discovered {
            scheme: address.scheme.map(escaped),
            userinfo: escaped(address.userinfo),
            host: escaped(&address.host),
            port: address.port.map(escaped),
            path: escaped(&address.path),
            query: escaped(&address.query),
            hostname: address.hostname.map(escaped),
            settings: self.settings.clone(),
        };
        target.into_node(&self.kind)
    }
}
