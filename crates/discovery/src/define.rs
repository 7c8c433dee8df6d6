//! Converts listed targets to definitions by combining each address with the source's template.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config_reader::{Decoder, Env, Key, Kind, Node, Position, quote};
use health::Definition;
use probes::{Discovered, target};

use crate::config::{Discovery, FOUND_BY, MODULE, Probe, RESTRICTED, Template};
use crate::credentials::{Credentials, userinfo, without_credentials};
use crate::relabel::{self, Rule, is_for_blackbox};
use crate::source::kubernetes::check_restricted;
use crate::source::{ListedTarget, Listing, Source};

mod annotated;

pub(crate) use annotated::Annotated;

/// The targets of a list.
#[derive(Debug, Default)]
pub struct Defined {
    /// The valid targets by name.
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
    /// Converts every entry of a list.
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
        let mut defined = BTreeMap::new();
        let mut errors = Vec::new();
        let mut variants: BTreeMap<String, BTreeMap<String, usize>> = BTreeMap::new();
        let rules = self.template.compiled_rules();
        let mut rewrites = rules.clone();
        rewrites.retain(|rule| !relabel::is_filter(rule));
        for listed in found {
            let Some(relabeled) = &relabeled(listed, &rules) else {
                continue;
            };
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
            let name = self.template.target_name(&self.name, &public);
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
            match target.map(|target| Definition { networks, ..target }) {
                Ok(definition) => match defined.get(&*name) {
                    None => drop(defined.insert(name.into(), definition)),
                    Some(first) if *first == definition => {}
                    Some(_) => errors.push(format!(
                        "duplicate target {} with different labels; only the first is used",
                        quote(&name)
                    )),
                },
                Err(error) => {
                    let error = credentials.remove(&error);
                    errors.push(format!("{}: {error}", quote(&public.address)));
                }
            }
        }
        (defined, errors)
    }
}

impl Template {
    /// Builds every probe for a sample address, so that errors are reported when the config loads.
    pub(crate) fn check(&self, decoder: &mut Decoder<'_>, name: &str) {
        if self.probe.is_none() && self.probes.is_empty() {
            // Annotations specify the probes, but the other keys can be validated now.
            let (at, text) = (self.at, "tcp".into());
            let (kind, settings) = (Key { at, text }, Vec::new());
            let probe = Some(Probe { kind, settings });
            return Self {
                probe,
                ..self.clone()
            }
            .check(decoder, name);
        }
        let modules = self.probes.keys().map(|module| Some(&**module));
        for module in modules.chain(self.probe.is_some().then_some(None)) {
            let label = |module: &str| (MODULE.to_owned(), module.to_owned());
            let sample = ListedTarget {
                address: "target.example:443".to_owned(),
                labels: module.map(label).into_iter().collect(),
            };
            match self.tree(name, &sample, &Address::of(&sample)) {
                Ok(tree) => drop(target::item(decoder, tree, &self.defaults)),
                Err(error) => decoder.error(self.at, error),
            }
        }
    }

    fn compiled_rules(&self) -> Vec<Rule<'_>> {
        relabel::compile(&self.rules).expect("the rules were validated with the config")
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
        let tree = self.tree(name, found, address)?;
        if let (_, Some(definition)) = target::item(decoder, tree, &self.defaults) {
            return Ok(definition);
        }
        let errors = std::mem::take(&mut decoder.errors).into_sorted("");
        let messages: Vec<String> = errors.into_iter().map(|error| error.message).collect();
        Err(messages.join("; "))
    }

    /// The value of the `module` label, if the source has several probes.
    fn module<'f>(&self, found: &'f ListedTarget) -> Option<&'f str> {
        let module = found.labels.get(MODULE).filter(|_| !self.probes.is_empty());
        module.map(String::as_str)
    }

    /// The target's name. It includes the module, because one address may have several probes.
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
        let at = self.at;
        let probe = self.probe_of(found)?;
        let key = |text: &'static str| Key {
            at,
            text: Cow::Borrowed(text),
        };
        let target_name = self.target_name(name, found);
        let mut pairs = vec![
            (key("name"), literal(at, &target_name)),
            (probe.kind.clone(), probe.with_address(address)?),
            (key("labels"), self.labels(name, found)),
        ];
        let keys = self
            .keys
            .iter()
            .map(|(name, node)| (key(name), node.clone()));
        pairs.extend(keys);
        if !self.keys.iter().any(|(name, _)| *name == "group") {
            pairs.push((key("group"), literal(at, name)));
        }
        let kind = Kind::Map(pairs);
        Ok(Node { at, kind })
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

/// Applies the relabeling rules; `None` if they drop the target. If they point to
/// blackbox_exporter, the result is the target that the exporter would probe.
fn relabeled(found: &ListedTarget, rules: &[Rule<'_>]) -> Option<ListedTarget> {
    let is_plain = |label: &String| !label.starts_with("__");
    if rules.is_empty() && found.labels.keys().all(is_plain) {
        return Some(found.clone());
    }
    let mut labels = found.labels.clone();
    labels.insert("__address__".to_owned(), found.address.clone());
    let mut labels = relabel::apply(labels, rules)?;
    let address = labels.get("__address__").cloned();
    let target = labels.get("__param_target").cloned().or(address)?;
    if is_for_blackbox(&labels) {
        if let Some(module) = labels.remove("__param_module") {
            labels.insert(MODULE.to_owned(), module);
        }
        labels.retain(|label, _| is_plain(label));
    }
    Some(ListedTarget {
        address: target,
        labels,
    })
}

impl Probe {
    /// The probe's settings with the address filled in.
    fn with_address(&self, address: &Address<'_>) -> Result<Node<'_>, String> {
        let target = Discovered {
            scheme: address.scheme.map(escaped),
            userinfo: escaped(address.userinfo),
            host: escaped(&address.host),
            port: address.port.map(escaped),
            path: escaped(address.path),
            query: escaped(&address.query),
            settings: self.settings.clone(),
        };
        target.into_node(&self.kind)
    }
}

/// The parts of a target's address (a host, `HOST:PORT` or a URL), overridden by Prometheus'
/// `__scheme__`, `__metrics_path__` and `__param_*` labels.
#[derive(PartialEq)]
struct Address<'a> {
    scheme: Option<&'a str>,
    /// With its `@`; only `http` probes use it.
    userinfo: &'a str,
    /// An IPv6 address is in brackets.
    host: Cow<'a, str>,
    port: Option<&'a str>,
    path: &'a str,
    /// With its question mark, if there is one.
    query: String,
}

impl<'a> Address<'a> {
    fn of(found: &'a ListedTarget) -> Self {
        let label = |name: &str| found.labels.get(name).map(String::as_str);
        let address = Self::at(label("__address__").unwrap_or(&found.address));
        let parameters = found.labels.iter();
        let parameters =
            parameters.filter_map(|(k, value)| Some((k.strip_prefix("__param_")?, value)));
        let query = url::form_urlencoded::Serializer::new(String::new())
            .extend_pairs(parameters)
            .finish();
        Self {
            scheme: label("__scheme__").or(address.scheme),
            path: label("__metrics_path__").unwrap_or(address.path),
            query: if query.is_empty() {
                query
            } else {
                format!("?{query}")
            },
            ..address
        }
    }

    fn at(address: &'a str) -> Self {
        let (scheme, rest) = match address.split_once("://") {
            Some((scheme, rest)) => (Some(scheme), rest),
            None => (None, address),
        };
        let (userinfo, rest) = rest.split_at(userinfo(address).len());
        let end = rest.find(['/', '?']).unwrap_or(rest.len());
        let (authority, path) = rest.split_at(end);
        let is_bare = !authority.starts_with('[') && authority.matches(':').count() > 1;
        let (host, port) = match authority.rsplit_once(':') {
            _ if is_bare => (Cow::Owned(format!("[{authority}]")), None),
            Some((host, port)) if !port.ends_with(']') => (Cow::Borrowed(host), Some(port)),
            Some(_) | None => (Cow::Borrowed(authority), None),
        };
        Self {
            scheme,
            userinfo,
            host,
            port,
            path,
            query: String::new(),
        }
    }
}

/// Escapes listed text so that it is not expanded.
fn escaped(text: &str) -> String {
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
