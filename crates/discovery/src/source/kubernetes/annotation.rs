//! Converts the annotation of a Service or Ingress to targets.
//!
//! Anyone who can edit an object controls its annotation, so the text is untrusted. It is validated
//! here, and the label [`RESTRICTED`] makes the probing node treat the target like one from the API.

use std::collections::BTreeMap;

use config_reader::secret::is_public_header;
use config_reader::yaml::Reader;
use config_reader::{Decoder, Key, Kind, Node, Position, quote};

use super::object::{Object, Port};
use super::targets::{self, Meta};
use super::{KubernetesSd, Role};
use crate::config::{self, FOUND_BY, Probe, RESTRICTED, SHARED};
use crate::define::{Annotated, literal};
use crate::relabel::Labels;
use crate::source::ListedTarget;

const PREFIX: &str = "roundsman/";
const CHECK: &str = "roundsman/check";
const BYTES_MAX: usize = 16 << 10;
/// The maximum number of targets of one object.
const TARGETS_MAX: usize = 100;

type Settings = Vec<(Key<'static>, Node<'static>)>;

/// Whether the object has any annotation with our prefix, so that misspelled ones are reported.
pub(super) fn is_annotated(object: &Object) -> bool {
    let mut names = object.metadata.annotations.keys();
    names.any(|name| name.starts_with(PREFIX))
}

/// Fails if a probe whose address an annotation controls would use this node's files, variables or
/// credentials.
pub(crate) fn check_restricted(probe: &Probe) -> Result<(), String> {
    check_settings(&probe.settings)?;
    let is_secret = |(key, node): &&(Key<'_>, Node<'_>)| match (&*key.text, &node.kind) {
        ("headers", Kind::Map(all)) => all.iter().any(|(name, _)| !is_public_header(&name.text)),
        (key, _) => key == "auth",
    };
    match probe.settings.iter().find(is_secret) {
        Some((key, _)) => Err(format!("'{}' may contain credentials", key.text)),
        None => Ok(()),
    }
}

/// Rejects files, variables and proxies, which would bypass the address restrictions.
fn check_settings(settings: &[(Key<'_>, Node<'_>)]) -> Result<(), String> {
    settings.iter().try_for_each(|(key, node)| {
        if key.text.ends_with("_file") || key.text == "file" || key.text == "proxy" {
            return Err(format!("{} is not allowed", quote(&key.text)));
        }
        check_value(node)
    })
}

fn check_value(node: &Node<'_>) -> Result<(), String> {
    match &node.kind {
        Kind::Scalar { text, .. } if text.contains("${") => {
            Err("variables ('${') are not allowed".to_owned())
        }
        Kind::Scalar { .. } | Kind::Refused => Ok(()),
        Kind::List(items) => items.iter().try_for_each(check_value),
        Kind::Map(settings) => check_settings(settings),
    }
}

/// A parsed annotation.
#[derive(Default)]
struct Annotation {
    /// The kind of probe, or `None` to derive it from the port.
    kind: Option<String>,
    settings: Settings,
    /// Port names or numbers.
    ports: Vec<String>,
    labels: Labels,
    keys: Vec<(&'static str, Node<'static>)>,
}

impl KubernetesSd {
    /// The targets that the annotation of `object` specifies.
    pub(crate) fn annotated(&self, object: &Object) -> Result<Vec<Annotated>, String> {
        let annotations = &object.metadata.annotations;
        let mut names = annotations.keys();
        if let Some(name) = names.find(|name| name.starts_with(PREFIX) && *name != CHECK) {
            let name = quote(name);
            return Err(format!(
                "unknown annotation {name}; put all settings in '{CHECK}'"
            ));
        }
        let text = annotations.get(CHECK).map_or("", |text| text.trim());
        if text.eq_ignore_ascii_case("false") {
            return Ok(Vec::new());
        }
        let annotation = Annotation::parse(text)?;
        match self.role {
            Role::Ingress => annotation.of_ingress(object),
            Role::Service | Role::EndpointSlice | Role::Pod => annotation.of_service(object),
        }
    }
}

impl Annotation {
    fn parse(text: &str) -> Result<Self, String> {
        if text.len() > BYTES_MAX {
            return Err("the annotation is larger than 16 KiB".to_owned());
        }
        if text.eq_ignore_ascii_case("true") {
            return Ok(Self::default());
        }
        let text = match text {
            _ if text.starts_with('/') => format!("http: {{ path: {} }}", serde_json::json!(text)),
            _ if probes::Probe::kinds().any(|kind| kind == text) => format!("{text}:"),
            _ => text.to_owned(),
        };
        let mut decoder = Decoder::without_files(&|_| None);
        let usage = || {
            format!(
                "'{CHECK}' must be true, false, a path, a kind of probe or a mapping of settings"
            )
        };
        let mut reader = Reader::open(&text)
            .map_err(|it| it.message)?
            .ok_or_else(usage)?;
        let node = reader.node(&mut decoder.errors).map_err(|it| it.message)?;
        reader.close().map_err(|it| it.message)?;
        if !matches!(node.kind, Kind::Map(_)) {
            return Err(usage());
        }
        check_value(&node)?;
        let annotation = Self::read(&mut decoder, node);
        match decoder.errors.into_sorted("").into_iter().next() {
            Some(error) => Err(error.message),
            None => annotation.ok_or_else(usage),
        }
    }

    fn read(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        let at = node.at;
        let mut fields = decoder.fields("the annotation", node)?;
        let mut this = Self::default();
        for kind in probes::Probe::kinds() {
            let Some(node) = fields.take(kind) else {
                continue;
            };
            if this.kind.replace(kind.to_owned()).is_some() {
                decoder.error(at, "the annotation has more than one probe; keep one");
            }
            this.settings = config::settings(decoder, node)?;
        }
        let inner = this.settings.extract_if(.., |(key, _)| key.text == "port");
        for node in inner
            .map(|(_, node)| node)
            .chain(fields.take("port").map(Node::into_owned))
        {
            for port in decoder.one_or_more("port", node)? {
                this.ports.push(decoder.expanded("port", &port)?);
            }
        }
        if let Some(node) = fields.take("labels") {
            for (key, value) in decoder.pairs("'labels'", node)? {
                if key.text.starts_with("__") || [FOUND_BY, RESTRICTED.0].contains(&&*key.text) {
                    decoder.error(
                        key.at,
                        format!("the label {} is reserved", quote(&key.text)),
                    );
                }
                let value = decoder.expanded(&key.text, &value)?;
                this.labels.insert(key.text.into_owned(), value);
            }
        }
        let keys = SHARED
            .into_iter()
            .filter(|key| *key != "labels")
            .chain(["from"]);
        let keys = keys.filter_map(|key| Some((key, fields.take(key)?.into_owned())));
        this.keys = keys.collect();
        fields.finish(decoder, &[]);
        decoder.value(at, this.check_address())?;
        Some(this)
    }

    /// The host always comes from the object, so no setting may replace or extend it.
    fn check_address(&self) -> Result<(), String> {
        let is_scheme = |text| matches!(text, "http" | "https" | "ws" | "wss");
        if self.setting("url").or(self.setting("address")).is_some() {
            Err("the address comes from the object; use 'port', 'scheme' and 'path'".to_owned())
        } else if self.setting("path").is_some_and(|it| !it.starts_with('/')) {
            Err("'path' must start with '/'".to_owned())
        } else if self.setting("scheme").is_some_and(|it| !is_scheme(it)) {
            Err("'scheme' must be http, https, ws or wss".to_owned())
        } else {
            Ok(())
        }
    }

    /// The text of a probe setting, which is empty for a list or a mapping.
    fn setting(&self, name: &str) -> Option<&str> {
        let (_, node) = self.settings.iter().find(|(key, _)| key.text == name)?;
        Some(match &node.kind {
            Kind::Scalar { text, .. } => text,
            Kind::List(_) | Kind::Map(_) | Kind::Refused => "",
        })
    }

    fn of_service(&self, service: &Object) -> Result<Vec<Annotated>, String> {
        let target = |port: &Port| {
            let uses_tls = http_uses_tls(port);
            let usual = if uses_tls.is_some() { "http" } else { "tcp" };
            let kind = self.kind.as_deref().unwrap_or(usual);
            let mut defaults = scheme(kind, uses_tls == Some(true));
            let is_secure = |scheme| matches!(scheme, "https" | "wss");
            let is_secure = self
                .setting("scheme")
                .map_or(uses_tls == Some(true), is_secure);
            if has_url(kind) && is_secure {
                // As for the kubelet's probes: public CAs do not sign internal names.
                let at = Position::START;
                let verify = setting("verify", "false");
                let kind = Kind::Map(vec![verify]);
                defaults.push((
                    Key {
                        at,
                        text: "tls".into(),
                    },
                    Node { at, kind },
                ));
            }
            let address = targets::service_address(service, port);
            let meta = targets::service_labels(service, port);
            let listed = self.listed(Role::Service, service, address, meta);
            self.target(port.port.unwrap_or(0).to_string(), listed, kind, defaults)
        };
        Ok(self
            .service_ports(service)?
            .into_iter()
            .map(target)
            .collect())
    }

    fn service_ports<'s>(&self, service: &'s Object) -> Result<Vec<&'s Port>, String> {
        let kind = self.kind.as_deref().unwrap_or_default();
        let is_udp = kind == "udp" || kind == "dns" && self.setting("transport").is_none();
        let protocol = if is_udp { "UDP" } else { "TCP" };
        let ports = service.spec.ports.iter();
        let ports = ports.filter(|it| it.protocol.as_deref().unwrap_or("TCP") == protocol);
        let mut ports: Vec<&Port> = ports.collect();
        let is = |port: &Port, text: &String| {
            port.name.as_ref() == Some(text) || port.port == text.parse().ok()
        };
        if let Some(missing) = self
            .ports
            .iter()
            .find(|it| !ports.iter().any(|p| is(p, it)))
        {
            return Err(format!(
                "the service has no {protocol} port {}",
                quote(missing)
            ));
        }
        if !self.ports.is_empty() {
            ports.retain(|port| self.ports.iter().any(|text| is(port, text)));
        } else if has_url(kind) && ports.iter().any(|it| http_uses_tls(it).is_some()) {
            ports.retain(|it| http_uses_tls(it).is_some());
        }
        match ports.len() {
            0 => Err(format!("the service has no {protocol} port")),
            count => check_count(count).map(|()| ports),
        }
    }

    fn of_ingress(&self, ingress: &Object) -> Result<Vec<Annotated>, String> {
        let kind = self.kind.as_deref().unwrap_or("http");
        let port = match &self.ports[..] {
            [] => None,
            [port] if port.parse::<u16>().is_ok() => Some(port.as_str()),
            _ => return Err("'port' must be one number for an ingress".to_owned()),
        };
        let uses_paths = has_url(kind) && self.setting("path").is_none();
        let mut found = BTreeMap::new();
        let rules = ingress.spec.rules.iter();
        for rule in rules.filter(|it| !it.host.is_empty() && !it.host.starts_with('*')) {
            let uses_tls = targets::has_tls(ingress, &rule.host);
            let usual = if uses_tls || kind == "tls" {
                "443"
            } else {
                "80"
            };
            let address = match port.or((!has_url(kind) && kind != "dns").then_some(usual)) {
                Some(port) => format!("{}:{port}", rule.host),
                None => rule.host.clone(),
            };
            for pattern in targets::paths(rule).take(if uses_paths { usize::MAX } else { 1 }) {
                let mut name = rule.host.clone();
                let mut defaults = scheme(kind, uses_tls);
                if uses_paths {
                    let path = literal_path(pattern)?;
                    name.push_str(path);
                    defaults.push(setting("path", path));
                }
                let meta = targets::ingress_labels(ingress, rule, pattern);
                let listed = self.listed(Role::Ingress, ingress, address.clone(), meta);
                found.insert(name.clone(), self.target(name, listed, kind, defaults));
                check_count(found.len())?;
            }
        }
        match found.is_empty() {
            true => Err("the ingress has no rule with a host other than a wildcard".to_owned()),
            false => Ok(found.into_values().collect()),
        }
    }

    fn listed(&self, role: Role, object: &Object, address: String, meta: Meta) -> ListedTarget {
        let mut labels = meta.0;
        labels.extend(self.labels.clone());
        // These come last, so that an annotation cannot claim another namespace's alerts.
        labels.insert("namespace".to_owned(), object.metadata.namespace.clone());
        labels.insert(role.name().to_owned(), object.metadata.name.clone());
        ListedTarget { address, labels }
    }

    /// The annotation's settings override `defaults`.
    fn target(
        &self,
        name: String,
        listed: ListedTarget,
        kind: &str,
        mut defaults: Settings,
    ) -> Annotated {
        defaults.retain(|(key, _)| self.setting(&key.text).is_none());
        let at = Position::START;
        let text = kind.to_owned().into();
        let probe = Probe {
            kind: Key { at, text },
            settings: [defaults, self.settings.clone()].concat(),
        };
        let keys = self.keys.clone();
        Annotated {
            name,
            listed,
            probe,
            keys,
        }
    }
}

fn check_count(count: usize) -> Result<(), String> {
    let message = || format!("too many targets (limit: {TARGETS_MAX}); set 'port' or 'path'");
    (count <= TARGETS_MAX).then_some(()).ok_or_else(message)
}

/// The path to request for the path of an Ingress rule. Some controllers accept `/*` or a regex.
fn literal_path(pattern: &str) -> Result<&str, String> {
    let path = pattern.strip_suffix('*').filter(|it| it.ends_with('/'));
    let path = path.unwrap_or(pattern);
    if !path.starts_with('/') || path.contains(|c| "*?()[]{}|^$\\".contains(c)) {
        let pattern = quote(pattern);
        return Err(format!(
            "the path {pattern} is a pattern; specify a path in '{CHECK}'"
        ));
    }
    Ok(path)
}

/// Whether a port serves HTTPS or HTTP, or `None` if nothing indicates either. Port names follow the
/// convention `PROTOCOL` or `PROTOCOL-SUFFIX`.
fn http_uses_tls(port: &Port) -> Option<bool> {
    let prefix = port.name.as_deref().and_then(|name| name.split('-').next());
    let protocol = port.app_protocol.as_deref().or(prefix).unwrap_or_default();
    match (&*protocol.to_ascii_lowercase(), port.port) {
        ("http", _) => Some(false),
        ("https", _) => Some(true),
        ("grpc" | "tcp" | "tls", _) => None,
        (_, Some(number @ (80 | 443))) if port.app_protocol.is_none() => Some(number == 443),
        _ => None,
    }
}

fn has_url(kind: &str) -> bool {
    matches!(kind, "http" | "websocket")
}

/// The `scheme` setting, for the kinds of probe that have one.
fn scheme(kind: &str, uses_tls: bool) -> Settings {
    let scheme = match (kind, uses_tls) {
        ("http", false) => "http",
        ("http", true) => "https",
        ("websocket", false) => "ws",
        ("websocket", true) => "wss",
        _ => return Vec::new(),
    };
    vec![setting("scheme", scheme)]
}

fn setting(key: &'static str, value: &str) -> (Key<'static>, Node<'static>) {
    let at = Position::START;
    let text = key.into();
    (Key { at, text }, literal(at, value))
}
