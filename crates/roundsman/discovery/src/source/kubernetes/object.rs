//! The fields of Kubernetes objects that discovery uses.

use std::hash::{Hash, Hasher};

use serde::Deserialize;

use crate::relabel::Labels;

/// Declares structs whose fields are all optional in JSON.
macro_rules! json {
    ($($(#[$doc:meta])* $name:ident { $($(#[$meta:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Debug, Default, PartialEq, Eq, Hash, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        pub(crate) struct $name { $($(#[$meta])* pub(super) $field: $type,)* }
    )*};
}

json! {
    /// A Service, EndpointSlice, Pod or Ingress. The fields of the other kinds are empty.
    Object {
        metadata: Metadata,
        spec: Spec,
        status: Status,
        address_type: String,
        endpoints: Option<Vec<Endpoint>>,
        ports: Option<Vec<Port>>,
    }
    Metadata {
        name: String,
        namespace: String,
        uid: String,
        labels: Labels,
        annotations: Labels,
        owner_references: Vec<Reference>,
    }
    Reference {
        kind: String,
        namespace: String,
        name: String,
        controller: Option<bool>,
    }
    Spec {
        // Services
        r#type: String,
        ports: Vec<Port>,
        #[serde(rename = "clusterIP")]
        cluster_ip: String,
        external_name: String,
        #[serde(rename = "loadBalancerIP")]
        load_balancer_ip: String,
        ip_families: Vec<String>,
        ip_family_policy: String,
        // Pods
        node_name: String,
        containers: Vec<Container>,
        init_containers: Vec<Container>,
        // Ingresses
        ingress_class_name: String,
        rules: Vec<Rule>,
        tls: Vec<Certificate>,
    }
    Status {
        load_balancer: LoadBalancer,
        phase: String,
        #[serde(rename = "podIP")]
        pod_ip: String,
        #[serde(rename = "hostIP")]
        host_ip: String,
        conditions: Vec<Condition>,
        container_statuses: Vec<ContainerStatus>,
        init_container_statuses: Vec<ContainerStatus>,
    }
    /// A port of a Service, an EndpointSlice or a container.
    Port {
        name: Option<String>,
        #[serde(alias = "containerPort")]
        port: Option<i32>,
        protocol: Option<String>,
        app_protocol: Option<String>,
    }
    LoadBalancer { ingress: Vec<LoadBalancerAddress>, }
    LoadBalancerAddress { ip: String, }
    Container {
        name: String,
        image: String,
        ports: Vec<Port>,
    }
    ContainerStatus {
        name: String,
        #[serde(rename = "containerID")]
        container_id: String,
    }
    Condition { r#type: String, status: String, }
    Endpoint {
        addresses: Vec<String>,
        conditions: EndpointConditions,
        hostname: String,
        node_name: String,
        zone: String,
        target_ref: Option<Reference>,
        deprecated_topology: Labels,
    }
    EndpointConditions {
        ready: Option<bool>,
        serving: Option<bool>,
        terminating: Option<bool>,
    }
    Rule { host: String, http: Paths, }
    Paths { paths: Vec<Path>, }
    Path { path: String, }
    Certificate { hosts: Vec<String>, }
}

impl Object {
    /// `NAMESPACE/NAME`.
    pub(crate) fn id(&self) -> String {
        format!("{}/{}", self.metadata.namespace, self.metadata.name)
    }

    /// An estimate of the memory that the object uses, in bytes.
    pub(super) fn size(&self) -> usize {
        let mut size = Size(size_of::<Self>());
        self.hash(&mut size);
        size.0
    }
}

/// Adds up the size of every value that is hashed.
struct Size(usize);

impl Hasher for Size {
    fn write(&mut self, bytes: &[u8]) {
        // A string is written in two parts, which together account for its header and allocation.
        self.0 += bytes.len() + 16;
    }

    fn finish(&self) -> u64 {
        self.0 as u64
    }
}
