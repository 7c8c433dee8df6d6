//! `discover`: lists of targets that other programs keep, and how their targets are checked.
//!
//! A target that is found is read as if it stood in `targets`: the item's own keys, with the
//! address put where the kind of probe wants it. So whatever a target may say, the item may, too.
//! Does not know how a list is fetched (`crate::discover`).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Duration;
use config_reader::check::Check;
use config_reader::decode::{Decoder, Fields};
use config_reader::error::{Position, shown};
use config_reader::values::network;
use config_reader::yaml::{Key, Kind, Node};
use net::http_client::{Route, route};
use probes::dns::config::dns_name;
use probes::http::auth::{self, Auth};
use probes::http::config::Pairs;
use probes::target::defaults::Defaults;

pub(crate) use crate::credentials::without_credentials;

/// The label that names the item of `discover` by which a target was found.
pub const FOUND_BY: &str = "discovered_by";
/// The label that chooses one of `probes`.
pub(crate) const MODULE: &str = "module";
/// The most networks in `allow_targets`; every target stores them.
const NETWORKS_MAX: usize = 256;
/// Keys that an item of `discover` shares with a target.
const SHARED: [&str; 10] = [
    "interval",
    "timeout",
    "fall",
    "rise",
    "confirm",
    "paused",
    "labels",
    "group",
    "warn",
    "depends_on",
];

/// An item of `discover`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Discovery {
    /// Unique among them; the names of its targets begin with it.
    pub name: Arc<str>,
    pub list: List,
    /// How often the list is asked for.
    pub refresh: Duration,
    /// `allow_targets`, in the form of [`health::Definition::networks`].
    pub networks: Option<Arc<str>>,
    pub(crate) template: Template,
}

/// Where a list of targets is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum List {
    /// Files in Prometheus' format; a star in a file's name stands for anything.
    Files(Vec<Box<str>>),
    /// A service that answers in the same format.
    Http(Box<Service>),
    /// Records of name servers.
    Dns(Records),
}

/// A service that is asked for a list, as written: nothing is expanded.
#[derive(Clone, PartialEq, Eq)]
pub struct Service {
    pub(crate) url: Box<str>,
    pub(crate) headers: Pairs,
    /// Headers whose values are files' contents.
    pub(crate) header_files: Pairs,
    pub(crate) auth: Option<Auth>,
    pub(crate) route: Route,
}

/// Names whose records are targets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Records {
    pub(crate) names: Vec<Box<str>>,
    pub(crate) kind: RecordKind,
    /// Where the record says none.
    pub(crate) port: Option<u16>,
}

/// The records that can be targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordKind {
    Srv,
    A,
    Aaaa,
    Mx,
    Ns,
}

const KINDS: [(&str, RecordKind); 5] = [
    ("SRV", RecordKind::Srv),
    ("A", RecordKind::A),
    ("AAAA", RecordKind::Aaaa),
    ("MX", RecordKind::Mx),
    ("NS", RecordKind::Ns),
];

/// How targets are checked, as written.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Template {
    pub(crate) at: Position,
    pub(crate) probe: Option<Probe>,
    /// By the target's label `module`.
    pub(crate) probes: BTreeMap<Box<str>, Probe>,
    /// Prometheus' `relabel_configs`.
    pub(crate) rules: Vec<serde_json::Value>,
    /// The label whose value takes the address's place in names.
    pub(crate) name_from: Option<Box<str>>,
    pub(crate) labels: Vec<(Key<'static>, Node<'static>)>,
    pub(crate) keys: Vec<(&'static str, Node<'static>)>,
    pub(crate) defaults: Defaults,
}

/// The kind of a probe and its settings without an address.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Probe {
    pub(crate) kind: Key<'static>,
    pub(crate) settings: Vec<(Key<'static>, Node<'static>)>,
}

/// A target as a list has it.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Found {
    pub address: String,
    pub labels: BTreeMap<String, String>,
}

impl Found {
    /// The same with one of the labels that Prometheus adds, for rules that look for it.
    pub(crate) fn noting(mut self, label: &str, value: &dyn std::fmt::Display) -> Self {
        let value = || value.to_string();
        self.labels.entry(label.to_owned()).or_insert_with(value);
        self
    }
}

/// All items of `discover`.
pub fn read(decoder: &mut Decoder<'_>, node: Node<'_>, defaults: Defaults) -> Vec<Discovery> {
    let mut names = BTreeSet::new();
    let mut all = Vec::new();
    for node in decoder.list("discover", node).unwrap_or_default() {
        let at = node.at;
        let Some(one) = item(decoder, node, defaults) else {
            continue;
        };
        if !names.insert(Arc::clone(&one.name)) {
            let message = format!("there are two named {} in 'discover'", shown(&one.name));
            decoder.error(at, message);
        }
        all.push(one);
    }
    all
}

fn item(decoder: &mut Decoder<'_>, node: Node<'_>, defaults: Defaults) -> Option<Discovery> {
    let before = decoder.errors.count();
    let mut fields = decoder.fields("an item of 'discover'", node)?;
    let at = fields.at;
    if !fields.has("name") {
        decoder.error(at, "an item of 'discover' needs a 'name'");
    }
    let name = fields.read(decoder, "name", name);
    let list = list(decoder, &mut fields);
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
    let mut keys = Vec::new();
    let mut labels = Vec::new();
    for key in SHARED {
        match fields.take(key) {
            Some(node) if key == "labels" => {
                let pairs = decoder.pairs("'labels'", node).unwrap_or_default();
                let pairs = pairs.into_iter();
                labels = pairs
                    .map(|(key, node)| (key.into_owned(), node.into_owned()))
                    .collect();
            }
            Some(node) => keys.push((key, node.into_owned())),
            None => {}
        }
    }
    fields.finish(decoder, &[]);
    if probe.is_none() && probes.is_empty() && decoder.errors.count() == before {
        let message =
            "say how its targets are checked, such as `probe: { http: { path: /healthz } }`";
        decoder.error(at, message);
    }
    let template = Template {
        at,
        probe,
        probes,
        rules,
        name_from: name_from.map(Into::into),
        labels,
        keys,
        defaults,
    };
    let (name, (list, refresh)) = (name?, list?);
    if decoder.errors.count() > before {
        return None;
    }
    template.check(decoder, &name);
    Some(Discovery {
        name,
        list,
        refresh,
        networks,
        template,
    })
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

/// Prometheus' rules, as they are.
fn rules(decoder: &mut Decoder<'_>, node: Node<'_>) -> Vec<serde_json::Value> {
    let mut rules = Vec::new();
    for node in decoder.list("relabel_configs", node).unwrap_or_default() {
        let at = node.at;
        let rule = node.into_value();
        if let Err(message) = crate::relabel::check(&rule) {
            decoder.error(at, message);
        }
        rules.push(rule);
    }
    rules
}

fn name(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Arc<str>> {
    let name = decoder.expanded(key, node)?;
    let fits = !name.is_empty()
        && name.chars().count() <= 60
        && !name.contains(|c: char| c.is_control() || c == '/');
    let message = "'name' has 1 to 60 characters, without '/' and control characters";
    decoder.value(node.at, fits.then(|| name.into()).ok_or(message.to_owned()))
}

/// Where the list is, and how often it is asked for.
fn list(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Option<(List, Duration)> {
    let at = fields.at;
    let given = ["file_sd", "http_sd", "dns_sd"].map(|key| (key, fields.take(key)));
    let mut given = given
        .into_iter()
        .filter_map(|(key, node)| Some((key, node?)));
    let (first, second) = (given.next(), given.next());
    if let (Some((one, _)), Some((other, _))) = (&first, &second) {
        decoder.error(
            at,
            format!("this has '{one}' and '{other}'; make two items"),
        );
        return None;
    }
    match first {
        Some(("file_sd", node)) => {
            let mut fields = decoder.fields("'file_sd'", node)?;
            let files = fields.take("files");
            let refresh = fields.read(decoder, "refresh", Decoder::duration);
            fields.finish(decoder, &[]);
            let Some(files) = files else {
                decoder.error(at, "'file_sd' needs 'files', such as [\"targets/*.json\"]");
                return None;
            };
            let files = decoder.one_or_more("files", files)?;
            let files = files.iter().filter_map(|file| pattern(decoder, file));
            let refresh = refresh.unwrap_or(Duration::from_mins(5));
            Some((List::Files(files.collect()), refresh))
        }
        Some(("http_sd", node)) => {
            let mut fields = decoder.fields("'http_sd'", node)?;
            let url = fields.read(decoder, "url", |r, k, n| r.text(k, n, Check::URL));
            let headers = fields.take("headers");
            let auth = fields
                .take("auth")
                .and_then(|node| auth::auth(decoder, node));
            let route = route::route(decoder, &mut fields).unwrap_or_default();
            let refresh = fields.read(decoder, "refresh", Decoder::duration);
            let was_given = url.is_some() || decoder.errors.count() > 0;
            fields.finish(decoder, &[]);
            if !was_given {
                decoder.error(at, "'http_sd' needs a 'url'");
            }
            let headers = headers.and_then(|node| probes::http::config::headers(decoder, node));
            let (headers, header_files) = headers.unwrap_or_default();
            let service = Service {
                url: url?,
                headers,
                header_files,
                auth,
                route,
            };
            let refresh = refresh.unwrap_or(Duration::from_mins(1));
            Some((List::Http(Box::new(service)), refresh))
        }
        Some((_, node)) => records(decoder, node),
        None => {
            let message = "an item of 'discover' needs 'file_sd', 'http_sd' or 'dns_sd'";
            decoder.error(at, message);
            None
        }
    }
}

fn records(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<(List, Duration)> {
    let mut fields = decoder.fields("'dns_sd'", node)?;
    let at = fields.at;
    let names = fields.take("names");
    let kind = fields.read(decoder, "type", |r, k, n| r.choice(k, n, &KINDS));
    let kind = kind.unwrap_or(RecordKind::Srv);
    let port = fields.read(decoder, "port", |r, k, n| r.whole(k, n, 1..=65_535));
    let refresh = fields.read(decoder, "refresh", Decoder::duration);
    fields.finish(decoder, &[]);
    match (kind, port) {
        (RecordKind::Srv, Some(_)) => {
            let message =
                "SRV records say their ports; for addresses write 'type: A' beside 'port'";
            decoder.error(at, message);
        }
        (RecordKind::Srv, None) | (_, Some(_)) => {}
        (_, None) => decoder.error(at, "only SRV records say a port; give the others a 'port'"),
    }
    let Some(names) = names else {
        decoder.error(
            at,
            "'dns_sd' needs 'names', such as [_http._tcp.shop.example]",
        );
        return None;
    };
    let names = decoder.one_or_more("names", names)?;
    let names = names
        .iter()
        .filter_map(|name| decoder.text("names", name, Check::Text(dns_name)));
    let records = Records {
        names: names.collect(),
        kind,
        port: port.and_then(|port| u16::try_from(port).ok()),
    };
    Some((
        List::Dns(records),
        refresh.unwrap_or(Duration::from_secs(30)),
    ))
}

/// As Prometheus has it: the ending says the format, and only the last part may have stars.
fn pattern(decoder: &mut Decoder<'_>, node: &Node<'_>) -> Option<Box<str>> {
    let path = decoder.expanded("files", node)?;
    let (folder, file) = path.rsplit_once('/').unwrap_or(("", &path));
    let is_known = [".json", ".yml", ".yaml"]
        .iter()
        .any(|ending| file.ends_with(ending));
    let message = match () {
        () if folder.contains('*') => "only the file's name may have a '*', not its folder",
        () if !is_known => "a list of targets ends with .json, .yml or .yaml",
        () => return Some(path.into()),
    };
    decoder.error(node.at, message);
    None
}

/// `{ http: {…} }`, or only the kind.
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
        decoder.error(
            at,
            "'probe' has one kind, such as { http: { path: /healthz } }",
        );
        return None;
    };
    let settings = match config_reader::decode::is_empty(&settings) {
        true => Vec::new(),
        false => decoder.pairs("a probe", settings)?,
    };
    for (key, node) in &settings {
        if matches!(&*key.text, "port" | "scheme" | "path") {
            decoder.written(&key.text, node)?;
        }
    }
    let settings = settings.into_iter();
    Some(Probe {
        kind: kind.into_owned(),
        settings: settings
            .map(|(key, node)| (key.into_owned(), node.into_owned()))
            .collect(),
    })
}
