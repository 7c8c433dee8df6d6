//! Tests of the settings and labels, and the functions that all `kubernetes_sd` tests use.

mod annotations;
mod protocol;

use config_reader::yaml::Reader;
use probes::target::defaults::Defaults;
use serde_json::{Value, json};

use super::*;
use crate::config::Discovery;
use crate::source::Source;

/// Parses a `discover` item named `k` with these keys.
fn source(keys: &str) -> Result<Discovery, String> {
    let mut decoder = Decoder::new(&|_| Some("secret".to_owned()));
    let text = format!("[{{ name: k, {keys} }}]");
    let mut reader = Reader::open(&text).unwrap().unwrap();
    let node = reader.node(&mut decoder.errors).unwrap();
    let mut all = crate::config::read(&mut decoder, node, &Defaults::built_in(), &[]);
    match decoder.errors.into_sorted("").into_iter().next() {
        Some(error) => Err(error.message.into()),
        None => Ok(all.pop().unwrap()),
    }
}

/// The listing of a source that has read one array of objects per input of its role.
fn listing(discovery: &Discovery, inputs: &[Value]) -> Listing {
    let Source::Kubernetes(source) = &discovery.source else {
        panic!("another kind of source");
    };
    let mut cache = Cache::new();
    for (role, objects) in source.role.inputs().into_iter().zip(inputs) {
        let mut collection = Collection::default();
        for object in objects.as_array().unwrap() {
            collection.insert(serde_json::from_value(object.clone()).unwrap());
        }
        cache.insert((None, role), Ok(collection));
    }
    source.listing(&cache).listing.unwrap()
}

/// Each target as `ADDRESS LABEL=VALUE...`, without the labels' common prefix.
fn targets(role: &str, inputs: &[Value]) -> Vec<String> {
    let source = source(&format!("probe: tcp, kubernetes_sd: {{ role: {role} }}")).unwrap();
    let found = listing(&source, inputs).found.into_iter();
    let show = |target: crate::ListedTarget| {
        let labels = target.labels.iter().map(|(k, v)| format!(" {k}={v}"));
        target.address.clone() + &labels.collect::<String>().replace("__meta_kubernetes_", "")
    };
    found.map(show).collect()
}

#[test]
fn unsupported_and_contradictory_settings_are_rejected_by_name() {
    let server = "role: pod, api_server: 'https://a.example'";
    for (settings, expected) in [
        ("role: node", "not 'node'"),
        ("role: endpoints", "not 'endpoints'"),
        (
            "role: pod, kubeconfig_file: a",
            "not support 'kubeconfig_file'",
        ),
        (
            "role: pod, attach_metadata: {}",
            "not support 'attach_metadata'",
        ),
        ("role: pod, bearer_token: abc", "require 'api_server'"),
        (
            "role: pod, namespaces: { names: [a/b] }",
            "invalid namespace",
        ),
        ("role: pod, selectors: [{ role: service }]", "must be pod"),
        (
            "role: pod, selectors: [{ role: pod }, { role: pod }]",
            "duplicate",
        ),
        (
            &format!("{server}, namespaces: {{ own_namespace: true }}"),
            "'own_namespace'",
        ),
        (&format!("{server}, authorization: {{}}"), "'credentials'"),
        (
            &format!("{server}, bearer_token: a, authorization: {{ credentials: b }}"),
            "exclusive",
        ),
    ] {
        let error = source(&format!("probe: tcp, kubernetes_sd: {{ {settings} }}")).unwrap_err();
        assert!(error.contains(expected), "{settings}: {error}");
    }
    for (keys, expected) in [
        ("kubernetes_sd: { role: pod }", "requires 'probe'"),
        (
            "kubernetes_sd: { role: service }, name_from: a",
            "'name_from'",
        ),
        (
            "kubernetes_sd: { role: service }, interval: soon",
            "'interval'",
        ),
    ] {
        let error = source(keys).unwrap_err();
        assert!(error.contains(expected), "{keys}: {error}");
    }
}

#[test]
fn a_service_has_a_target_per_port() {
    let balanced = json!({
        "metadata": { "name": "a", "namespace": "n", "labels": { "x.io/y": "1", "e": "" } },
        "spec": { "type": "LoadBalancer", "clusterIP": "10.0.0.1", "loadBalancerIP": "10.0.0.9",
            "ports": [{ "name": "web", "port": 80, "protocol": "TCP" }] },
        "status": { "loadBalancer": { "ingress": [{ "ip": "10.0.0.2" }, {}, { "ip": "10.0.0.3" }] } }
    });
    let external = json!({
        "metadata": { "name": "b", "namespace": "n", "annotations": { "k": "v" } },
        "spec": { "type": "ExternalName", "externalName": "b.example", "ports": [{ "port": 1 }] }
    });
    let expected = [
        "a.n.svc:80 namespace=n service_cluster_ip=10.0.0.1 service_label_x_io_y=1 \
         service_labelpresent_e=true service_labelpresent_x_io_y=true \
         service_loadbalancer_ip=10.0.0.2,10.0.0.3 service_name=a service_port_name=web \
         service_port_number=80 service_port_protocol=TCP service_type=LoadBalancer",
        "b.n.svc:1 namespace=n service_annotation_k=v service_annotationpresent_k=true \
         service_external_name=b.example service_name=b service_port_number=1 \
         service_type=ExternalName",
    ];
    assert_eq!(targets("service", &[json!([balanced, external])]), expected);
}

#[test]
fn an_ingress_has_a_target_per_path_and_a_wildcard_certificate_covers_one_label() {
    let ingress = json!({
        "metadata": { "name": "i", "namespace": "n" },
        "spec": { "tls": [{ "hosts": ["*.example"] }], "rules": [
            { "host": "a.example", "http": { "paths": [{ "path": "/x" }, {}] } },
            { "host": "b.a.example" }] }
    });
    let expected = [
        ("a", "/", "https"),
        ("a", "/x", "https"),
        ("b.a", "/", "http"),
    ];
    let expected = expected.map(|(host, path, scheme)| {
        format!(
            "{host}.example ingress_host={host}.example ingress_name=i ingress_path={path} \
             ingress_scheme={scheme} namespace=n"
        )
    });
    assert_eq!(targets("ingress", &[json!([ingress])]), expected);
}

fn pod() -> Value {
    json!({
        "metadata": { "name": "p", "namespace": "n" },
        "spec": { "containers": [{ "name": "c", "image": "i", "ports": [{ "containerPort": 80 }] }],
            "initContainers": [{ "name": "d", "ports": [{ "containerPort": 90 }] }, { "name": "e" }] },
        "status": { "podIP": "fd00::1", "containerStatuses": [{ "name": "c", "containerID": "x://1" }] }
    })
}

const POD: &str = "pod_ip=fd00::1 pod_name=p pod_ready=unknown";

#[test]
fn a_pod_with_an_address_has_a_target_per_port_or_portless_container() {
    let mut pending = pod();
    (pending["metadata"]["name"], pending["status"]) = (json!("q"), json!({}));
    let expected = [
        "[fd00::1]:80 namespace=n pod_container_id=x://1 pod_container_image=i \
         pod_container_init=false pod_container_name=c pod_container_port_number=80",
        "[fd00::1]:90 namespace=n pod_container_init=true pod_container_name=d \
         pod_container_port_number=90",
        "fd00::1 namespace=n pod_container_init=true pod_container_name=e",
    ];
    let expected = expected.map(|start| format!("{start} {POD}"));
    assert_eq!(targets("pod", &[json!([pod(), pending])]), expected);
}

#[test]
fn an_endpoint_slice_is_joined_with_its_service_and_pods_in_the_primary_family() {
    let slice = |name: &str, family: &str| {
        json!({
            "metadata": { "name": name, "namespace": "n",
                "labels": { "kubernetes.io/service-name": "s" } },
            "addressType": family, "ports": [{ "port": 80, "name": "" }],
            "endpoints": [{ "addresses": ["fd00::1"], "zone": "z", "nodeName": "m",
                "conditions": { "serving": true, "terminating": false },
                "targetRef": { "kind": "Pod", "namespace": "n", "name": "p" } }]
        })
    };
    let empty = json!({ "metadata": { "name": "e" }, "endpoints": null, "ports": null });
    let service = json!({
        "metadata": { "name": "s", "namespace": "n" },
        "spec": { "ipFamilyPolicy": "PreferDualStack", "ipFamilies": ["IPv6", "IPv4"] }
    });
    let slices = json!([slice("six", "IPv6"), slice("four", "IPv4"), empty]);
    let shared = "endpointslice_label_kubernetes_io_service_name=s \
        endpointslice_labelpresent_kubernetes_io_service_name=true endpointslice_name=six";
    let expected = [
        format!(
            "[fd00::1]:80 endpointslice_address_target_kind=Pod endpointslice_address_target_name=p \
             endpointslice_address_type=IPv6 endpointslice_endpoint_conditions_serving=true \
             endpointslice_endpoint_conditions_terminating=false endpointslice_endpoint_node_name=m \
             endpointslice_endpoint_zone=z {shared} endpointslice_port=80 namespace=n \
             pod_container_image=i pod_container_init=false pod_container_name=c \
             pod_container_port_number=80 {POD} service_name=s"
        ),
        format!(
            "[fd00::1]:90 endpointslice_address_type=IPv6 {shared} namespace=n \
             pod_container_init=true pod_container_name=d pod_container_port_number=90 {POD} \
             service_name=s"
        ),
    ];
    let inputs = [slices, json!([service]), json!([pod()])];
    assert_eq!(targets("endpointslice", &inputs), expected);
}
