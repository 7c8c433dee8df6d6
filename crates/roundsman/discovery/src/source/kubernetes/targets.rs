//! Converts Kubernetes objects to the addresses and `__meta_kubernetes_*` labels of Prometheus 3.

use std::collections::BTreeMap;

use super::Role;
use super::object::{Container, Endpoint, Object, Port, Rule};
use super::watch::Collection;
use crate::relabel::Labels;

/// Receives a target's address and labels. An error ends the conversion.
type Add<'a> = &'a mut dyn FnMut(String, Labels) -> Result<(), String>;

/// The names that follow `pod_`, `service_`, `ingress_` or `endpointslice_`. One that ends in `_` is a
/// prefix.
const NAMES: [(&str, &str); 5] = [
    (
        "",
        "name label_ labelpresent_ annotation_ annotationpresent_",
    ),
    (
        "pod",
        "ip ready phase node_name host_ip uid controller_kind controller_name container_name \
         container_image container_init container_id container_port_name container_port_number \
         container_port_protocol",
    ),
    (
        "service",
        "port_name port_number port_protocol type external_name cluster_ip loadbalancer_ip",
    ),
    ("ingress", "class_name scheme host path"),
    (
        "endpointslice",
        "address_type port port_name port_protocol port_app_protocol endpoint_conditions_ready \
         endpoint_conditions_serving endpoint_conditions_terminating endpoint_hostname \
         endpoint_node_name endpoint_zone endpoint_topology_ address_target_kind address_target_name",
    ),
];

/// Whether any target can have this label, given without `__meta_kubernetes_`.
pub(super) fn is_label(label: &str) -> bool {
    let Some((object, name)) = label.split_once('_') else {
        return label == "namespace";
    };
    let lists = NAMES.iter().filter(|it| ["", object].contains(&it.0));
    let mut names = lists.flat_map(|it| it.1.split(' '));
    names.any(|it| it == name || it.ends_with('_') && name.starts_with(it))
}

/// Labels with the prefix `__meta_kubernetes_`.
#[derive(Clone, Default)]
pub(super) struct Meta(pub(super) Labels);

impl Meta {
    /// As in Prometheus, an empty label is the same as none.
    fn with(mut self, name: &str, value: &str) -> Self {
        debug_assert!(is_label(name), "add {name} to NAMES");
        if !value.is_empty() {
            let name = format!("__meta_kubernetes_{name}");
            self.0.insert(name, value.to_owned());
        }
        self
    }

    fn with_some(self, name: &str, value: Option<impl ToString>) -> Self {
        self.with(name, &value.map(|it| it.to_string()).unwrap_or_default())
    }

    /// Adds `{prefix}_KEY` and `{present}_KEY` for each entry.
    fn with_map(self, prefix: &str, present: &str, map: &Labels) -> Self {
        map.iter().fold(self, |meta, (key, value)| {
            let key = key.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
            meta.with(&format!("{prefix}_{key}"), value)
                .with(&format!("{present}_{key}"), "true")
        })
    }

    fn with_metadata(mut self, role: Role, object: &Object) -> Self {
        let role = role.name();
        let metadata = &object.metadata;
        for (kind, map) in [
            ("label", &metadata.labels),
            ("annotation", &metadata.annotations),
        ] {
            self = self.with_map(
                &format!("{role}_{kind}"),
                &format!("{role}_{kind}present"),
                map,
            );
        }
        self.with(&format!("{role}_name"), &metadata.name)
    }

    fn of(role: Role, object: &Object) -> Self {
        let meta = Self::default().with("namespace", &object.metadata.namespace);
        meta.with_metadata(role, object)
    }

    fn with_pod(self, pod: &Object) -> Self {
        let mut conditions = pod.status.conditions.iter();
        let ready = conditions.find(|it| it.r#type == "Ready");
        let mut owners = pod.metadata.owner_references.iter();
        let controller = owners.find(|it| it.controller == Some(true));
        self.with_metadata(Role::Pod, pod)
            .with("pod_ip", &pod.status.pod_ip)
            .with(
                "pod_ready",
                &ready.map_or("unknown", |it| &it.status).to_lowercase(),
            )
            .with("pod_phase", &pod.status.phase)
            .with("pod_node_name", &pod.spec.node_name)
            .with("pod_host_ip", &pod.status.host_ip)
            .with("pod_uid", &pod.metadata.uid)
            .with_some("pod_controller_kind", controller.map(|it| &it.kind))
            .with_some("pod_controller_name", controller.map(|it| &it.name))
    }

    fn with_container(self, container: &Container, is_init: bool) -> Self {
        self.with("pod_container_name", &container.name)
            .with("pod_container_image", &container.image)
            .with_some("pod_container_init", Some(is_init))
    }

    fn with_port(self, prefix: &str, port: &Port) -> Self {
        self.with_some(&format!("{prefix}_port_name"), port.name.as_ref())
            .with_some(&format!("{prefix}_port_number"), port.port)
            .with_some(&format!("{prefix}_port_protocol"), port.protocol.as_ref())
    }
}

/// Lists the targets of an object. `inputs` are the collections of [`Role::inputs`].
pub(super) fn list(
    role: Role,
    object: &Object,
    inputs: &[&Collection],
    add: Add<'_>,
) -> Result<(), String> {
    match role {
        Role::Service => object.spec.ports.iter().try_for_each(|port| {
            add(
                service_address(object, port),
                service_labels(object, port).0,
            )
        }),
        Role::Ingress => object.spec.rules.iter().try_for_each(|rule| {
            let labels = |path| ingress_labels(object, rule, path).0;
            paths(rule).try_for_each(|path| add(rule.host.clone(), labels(path)))
        }),
        Role::Pod => pod(object, add),
        Role::EndpointSlice => endpoint_slice(object, inputs[1], inputs[2], add),
    }
}

fn address(host: &str, port: &Port) -> String {
    match port.port {
        None => host.to_owned(),
        Some(port) if host.contains(':') => format!("[{host}]:{port}"),
        Some(port) => format!("{host}:{port}"),
    }
}

pub(super) fn service_address(service: &Object, port: &Port) -> String {
    let name = &service.metadata.name;
    let namespace = &service.metadata.namespace;
    address(&format!("{name}.{namespace}.svc"), port)
}

pub(super) fn service_labels(service: &Object, port: &Port) -> Meta {
    let spec = &service.spec;
    let meta = Meta::of(Role::Service, service)
        .with_port("service", port)
        .with("service_type", &spec.r#type);
    if spec.r#type == "ExternalName" {
        return meta.with("service_external_name", &spec.external_name);
    }
    let assigned = service.status.load_balancer.ingress.iter();
    let assigned: Vec<&str> = assigned
        .map(|it| &*it.ip)
        .filter(|ip| !ip.is_empty())
        .collect();
    let balancer = if assigned.is_empty() {
        spec.load_balancer_ip.clone()
    } else {
        assigned.join(",")
    };
    let balancer = (spec.r#type == "LoadBalancer").then_some(balancer);
    meta.with("service_cluster_ip", &spec.cluster_ip)
        .with_some("service_loadbalancer_ip", balancer)
}

/// A missing or empty path is `/`.
pub(super) fn paths(rule: &Rule) -> impl Iterator<Item = &str> {
    let paths = rule.http.paths.iter();
    let paths = paths.map(|it| if it.path.is_empty() { "/" } else { &it.path });
    paths.chain(rule.http.paths.is_empty().then_some("/"))
}

/// Whether a certificate of the Ingress covers `host`. A wildcard matches one DNS label.
pub(super) fn has_tls(ingress: &Object, host: &str) -> bool {
    let parent = host.split_once('.').map(|(_, parent)| parent);
    let mut patterns = ingress.spec.tls.iter().flat_map(|it| &it.hosts);
    patterns.any(|it| it == host || parent.is_some() && it.strip_prefix("*.") == parent)
}

pub(super) fn ingress_labels(ingress: &Object, rule: &Rule, path: &str) -> Meta {
    let scheme = if has_tls(ingress, &rule.host) {
        "https"
    } else {
        "http"
    };
    Meta::of(Role::Ingress, ingress)
        .with("ingress_class_name", &ingress.spec.ingress_class_name)
        .with("ingress_scheme", scheme)
        .with("ingress_host", &rule.host)
        .with("ingress_path", path)
}

/// A pod's containers, and whether each is an init container.
fn containers(pod: &Object) -> impl Iterator<Item = (&Container, bool)> {
    let init = pod.spec.init_containers.iter().map(|it| (it, true));
    pod.spec.containers.iter().map(|it| (it, false)).chain(init)
}

fn pod(pod: &Object, add: Add<'_>) -> Result<(), String> {
    let ip = &pod.status.pod_ip;
    if ip.is_empty() {
        return Ok(());
    }

    let shared = Meta::default()
        .with("namespace", &pod.metadata.namespace)
        .with_pod(pod);
    for (container, is_init) in containers(pod) {
        let statuses = if is_init {
            &pod.status.init_container_statuses
        } else {
            &pod.status.container_statuses
        };
        let status = statuses.iter().find(|it| it.name == container.name);
        let meta = shared.clone().with_container(container, is_init);
        let meta = meta.with_some("pod_container_id", status.map(|it| &it.container_id));

        if container.ports.is_empty() {
            add(ip.clone(), meta.0.clone())?;
        }
        for port in &container.ports {
            add(
                address(ip, port),
                meta.clone().with_port("pod_container", port).0,
            )?;
        }
    }
    Ok(())
}

fn endpoint_slice(
    slice: &Object,
    services: &Collection,
    pods: &Collection,
    add: Add<'_>,
) -> Result<(), String> {
    let mut shared = Meta::of(Role::EndpointSlice, slice)
        .with("endpointslice_address_type", &slice.address_type);
    let name = slice.metadata.labels.get("kubernetes.io/service-name");
    if let Some(service) = name.and_then(|name| services.get(&slice.metadata.namespace, name)) {
        // A dual-stack service has a slice per family, and both list the same pods.
        let policy = &service.spec.ip_family_policy;
        let families = &service.spec.ip_families;
        let is_secondary = families.first().is_some_and(|it| *it != slice.address_type);
        if policy.ends_with("DualStack") && is_secondary {
            return Ok(());
        }
        shared = shared.with_metadata(Role::Service, service);
    }

    let ports = slice.ports.as_deref().unwrap_or_default();
    let mut seen = BTreeMap::new();
    for endpoint in slice.endpoints.iter().flatten() {
        let reference = endpoint.target_ref.as_ref().filter(|it| it.kind == "Pod");
        let pod = reference.and_then(|it| pods.get(&it.namespace, &it.name));
        for port in ports {
            let meta = endpoint_labels(shared.clone(), endpoint, port, pod);
            for host in &endpoint.addresses {
                add(address(host, port), meta.0.clone())?;
                seen.extend(pod.map(|pod| (pod.id(), pod)));
            }
        }
    }

    // The pods' other ports are targets too.
    for pod in seen
        .into_values()
        .filter(|pod| !pod.status.pod_ip.is_empty())
    {
        for (container, is_init) in containers(pod) {
            let is_other = |own: &&Port| ports.iter().all(|it| it.port != own.port);
            for port in container.ports.iter().filter(is_other) {
                let meta = shared
                    .clone()
                    .with_pod(pod)
                    .with_container(container, is_init);
                add(
                    address(&pod.status.pod_ip, port),
                    meta.with_port("pod_container", port).0,
                )?;
            }
        }
    }
    Ok(())
}

fn endpoint_labels(shared: Meta, endpoint: &Endpoint, port: &Port, pod: Option<&Object>) -> Meta {
    let conditions = &endpoint.conditions;
    let target = endpoint.target_ref.as_ref();
    let meta = shared
        .with_some("endpointslice_port", port.port)
        .with_some("endpointslice_port_name", port.name.as_ref())
        .with_some("endpointslice_port_protocol", port.protocol.as_ref())
        .with_some(
            "endpointslice_port_app_protocol",
            port.app_protocol.as_ref(),
        )
        .with_some("endpointslice_endpoint_conditions_ready", conditions.ready)
        .with_some(
            "endpointslice_endpoint_conditions_serving",
            conditions.serving,
        )
        .with_some(
            "endpointslice_endpoint_conditions_terminating",
            conditions.terminating,
        )
        .with("endpointslice_endpoint_hostname", &endpoint.hostname)
        .with("endpointslice_endpoint_node_name", &endpoint.node_name)
        .with("endpointslice_endpoint_zone", &endpoint.zone)
        .with_some(
            "endpointslice_address_target_kind",
            target.map(|it| &it.kind),
        )
        .with_some(
            "endpointslice_address_target_name",
            target.map(|it| &it.name),
        )
        .with_map(
            "endpointslice_endpoint_topology",
            "endpointslice_endpoint_topology_present",
            &endpoint.deprecated_topology,
        );
    let Some(pod) = pod else { return meta };

    // If several containers declare the port, the last one applies.
    let declared = containers(pod).filter_map(|(container, is_init)| {
        let own = container.ports.iter().find(|own| own.port == port.port)?;
        Some((container, is_init, own))
    });
    match (meta.with_pod(pod), declared.last()) {
        (meta, None) => meta,
        (meta, Some((container, is_init, own))) => meta
            .with_container(container, is_init)
            .with_port("pod_container", own),
    }
}
