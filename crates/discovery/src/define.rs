//! What was found as definitions: the address is put where the kind of probe wants it.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config_reader::decode::{Decoder, Env};
use config_reader::error::{Errors, Position, shown};
use config_reader::yaml::{Key, Kind, Node};
use health::Definition;
use probes::discovered::Discovered;
use probes::target;

use crate::config::{Discovery, FOUND_BY, Found, MODULE, Probe, Template};
use crate::credentials::{Credentials, userinfo, without_credentials};
use crate::relabel::is_for_blackbox;

impl Discovery {
    /// The definitions of what a list has, and what is wrong with the rest. Who is named twice
    /// counts once.
    pub fn define(
        &self,
        found: &BTreeSet<Found>,
        env: Env<'_>,
    ) -> (BTreeMap<Arc<str>, Definition>, Vec<String>) {
        let mut decoder = Decoder::new(env);
        let mut defined = BTreeMap::new();
        let mut wrong = Vec::new();
        let mut variants: BTreeMap<String, BTreeMap<String, usize>> = BTreeMap::new();
        for listed in found {
            let Some(one) = &self.template.relabelled(listed) else {
                continue;
            };
            let credentials = Credentials::of([listed, one]);
            // Only values that relabeling made, and URLs, can hold a copy of the credentials.
            let labels = one.labels.iter().map(|(label, value)| {
                let is_plain =
                    listed.labels.get(label) == Some(value) && !value.contains(['@', '?']);
                let value = if is_plain {
                    value.clone()
                } else {
                    credentials.remove(value)
                };
                (label.clone(), value)
            });
            let mut public = Found {
                address: without_credentials(&one.address),
                labels: labels.collect(),
            };
            // Addresses that differ only in their credentials remain separate targets.
            let known = variants.entry(public.address.clone()).or_default();
            let next = known.len() + 1;
            if let number @ 2.. = *known.entry(one.address.clone()).or_insert(next) {
                public.address = format!("{} ({number})", public.address);
            }
            let name = self.template.title(&self.name, &public);
            let target = self
                .template
                .target(&mut decoder, &self.name, &public, &Place::of(one));
            let networks = self.networks.clone();
            match target.map(|target| Definition { networks, ..target }) {
                Ok(definition) => match defined.get(&*name) {
                    None => drop(defined.insert(name.into(), definition)),
                    Some(first) if *first == definition => {}
                    Some(_) => wrong.push(format!(
                        "{} is listed again with other labels: only the first counts",
                        shown(&name)
                    )),
                },
                Err(why) => {
                    let why = credentials.remove(&why);
                    wrong.push(format!("{}: {why}", shown(&public.address)));
                }
            }
        }
        (defined, wrong)
    }
}

impl Template {
    /// Tries every probe with some address, so that mistakes are told where they stand.
    pub(crate) fn check(&self, decoder: &mut Decoder<'_>, name: &str) {
        let modules = self.probes.keys().map(|module| Some(&**module));
        for module in modules.chain(self.probe.is_some().then_some(None)) {
            let label = |module: &str| (MODULE.to_owned(), module.to_owned());
            let sample = Found {
                address: "target.example:443".to_owned(),
                labels: module.map(label).into_iter().collect(),
            };
            match self.tree(name, &sample, &Place::of(&sample)) {
                Ok(tree) => drop(target::item(decoder, tree, &self.defaults)),
                Err(why) => decoder.error(self.at, why),
            }
        }
    }

    /// The target as the rules leave it; none if they drop it. What they would ask of
    /// blackbox_exporter is asked of the target itself.
    fn relabelled(&self, found: &Found) -> Option<Found> {
        let is_plain = |label: &String| !label.starts_with("__");
        if self.rules.is_empty() && found.labels.keys().all(is_plain) {
            return Some(found.clone());
        }
        let mut labels = found.labels.clone();
        labels.insert("__address__".to_owned(), found.address.clone());
        let mut labels = crate::relabel::relabel(labels, &self.rules)?;
        let address = labels.get("__address__").cloned();
        let asked = labels.get("__param_target").cloned().or(address)?;
        if is_for_blackbox(&labels) {
            if let Some(module) = labels.remove("__param_module") {
                labels.insert(MODULE.to_owned(), module);
            }
            labels.retain(|label, _| is_plain(label));
        }
        Some(Found {
            address: asked,
            labels,
        })
    }

    fn target(
        &self,
        decoder: &mut Decoder<'_>,
        name: &str,
        found: &Found,
        place: &Place<'_>,
    ) -> Result<Definition, String> {
        let tree = self.tree(name, found, place)?;
        if let (_, Some(definition)) = target::item(decoder, tree, &self.defaults) {
            return Ok(definition);
        }
        let errors = std::mem::take::<Errors>(&mut decoder.errors).into_sorted("");
        let messages: Vec<String> = errors.into_iter().map(|fault| fault.message).collect();
        Err(messages.join("; "))
    }

    /// The probe that the target's label chooses among several.
    fn module<'f>(&self, found: &'f Found) -> Option<&'f str> {
        let module = found.labels.get(MODULE).filter(|_| !self.probes.is_empty());
        module.map(String::as_str)
    }

    /// What people call the target: one address may be asked in several ways.
    fn title(&self, name: &str, found: &Found) -> String {
        let label = self.name_from.as_ref();
        let label = label.and_then(|label| found.labels.get(&**label));
        let called = label.unwrap_or(&found.address);
        match self.module(found) {
            Some(module) => format!("{name}/{module}/{called}"),
            None => format!("{name}/{called}"),
        }
    }

    /// The target as it would stand in `targets`.
    fn tree(&self, name: &str, found: &Found, place: &Place<'_>) -> Result<Node<'_>, String> {
        let at = self.at;
        let probe = match self.module(found) {
            Some(module) => self.probes.get(module).ok_or_else(|| {
                format!(
                    "its label 'module' is {}, which 'probes' lacks",
                    shown(module)
                )
            })?,
            None => self
                .probe
                .as_ref()
                .ok_or("it has no label 'module', and there is no 'probe' for such")?,
        };
        let key = |text: &'static str| Key {
            at,
            text: Cow::Borrowed(text),
        };
        let title = self.title(name, found);
        let mut pairs = vec![
            (key("name"), literal(at, &title)),
            (probe.kind.clone(), probe.aim(place)?),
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

    /// The item's labels and the list's, which come first; those for Prometheus alone stay out.
    fn labels(&self, name: &str, found: &Found) -> Node<'_> {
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
    /// The probe's settings with the place in them.
    fn aim(&self, place: &Place<'_>) -> Result<Node<'_>, String> {
        let target = Discovered {
            scheme: place.scheme.map(escaped),
            userinfo: escaped(place.userinfo),
            host: escaped(&place.host),
            port: place.port.map(escaped),
            path: escaped(place.path),
            query: escaped(&place.query),
            settings: self.settings.clone(),
        };
        target.into_node(&self.kind)
    }
}

/// Where a target is: its address, which is a host, `HOST:PORT` or a URL, and what labels for
/// Prometheus say of the URL that it would scrape.
struct Place<'a> {
    scheme: Option<&'a str>,
    /// With its `@`; only `http` probes use it.
    userinfo: &'a str,
    /// IPv6 stands in brackets.
    host: Cow<'a, str>,
    port: Option<&'a str>,
    path: &'a str,
    /// With its question mark, if there is one.
    query: String,
}

impl<'a> Place<'a> {
    fn of(found: &'a Found) -> Self {
        let label = |name: &str| found.labels.get(name).map(String::as_str);
        let place = Self::at(label("__address__").unwrap_or(&found.address));
        let parameters = found.labels.iter();
        let parameters =
            parameters.filter_map(|(k, value)| Some((k.strip_prefix("__param_")?, value)));
        let query = url::form_urlencoded::Serializer::new(String::new())
            .extend_pairs(parameters)
            .finish();
        Self {
            scheme: label("__scheme__").or(place.scheme),
            path: label("__metrics_path__").unwrap_or(place.path),
            query: if query.is_empty() {
                query
            } else {
                format!("?{query}")
            },
            ..place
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

/// Text of others, of which nothing is to be taken for a variable.
fn escaped(text: &str) -> String {
    text.replace('$', "$$")
}

fn literal(at: Position, text: &str) -> Node<'static> {
    let kind = Kind::Scalar {
        text: Cow::Owned(escaped(text)),
        plain: false,
    };
    Node { at, kind }
}
