//! Converts the annotation of a Service or Ingress to targets.

use std::collections::BTreeMap;

use config_reader::quote;

use super::object::{Object, Port};
use super::targets::{self, Meta};
use super::{KubernetesSd, Role};
use crate::annotation::{Annotation, Place, TARGETS_MAX, has_url, scheme, setting};
use crate::parts::{Annotated, ListedTarget};

const PREFIX: &str = "roundsman/";
const CHECK: &str = "roundsman/check";
const PLACE: Place = Place {
    noun: "annotation",
    name: CHECK,
    owner: "object",
};

/// Whether the object has any annotation with our prefix, so that misspelled ones are reported.
pub(super) fn is_annotated(object: &Object) -> bool {
    let mut names = object.metadata.annotations.keys();
    names.any(|name| name.starts_with(PREFIX))
}

impl KubernetesSd {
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
        let annotation = Annotation::parse(text, PLACE)?;
        match self.role {
            Role::Ingress => annotation.of_ingress(object),
            Role::Service | Role::EndpointSlice | Role::Pod => annotation.of_service(object),
        }
    }
}

impl Annotation {
    fn of_service(&self, service: &Object) -> Result<Vec<Annotated>, String> {
        let target = |port: &Port| {
            let uses_tls = http_uses_tls(port);
            let usual = if uses_tls.is_some() { "http" } else { "tcp" };
            let kind = self.kind.as_deref().unwrap_or(usual);
            let defaults = self.internal_defaults(kind, uses_tls == Some(true));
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
        let protocol = if self.uses_udp() { "UDP" } else { "TCP" };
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

        if found.is_empty() {
            Err("the ingress has no rule with a host other than a wildcard".to_owned())
        } else {
            Ok(found.into_values().collect())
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
