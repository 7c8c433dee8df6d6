//! Tests the Helm chart against a real API server, and its config in imitated pods.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::api_server::{ApiServer, wait_until};
use super::pod::{GATEWAY, Pod, create_network};
use super::release::{NAME, NAMESPACE, Release, items, text};
use crate::process::{self, read};

/// The namespaces, and a substitute for the Prometheus Operator's resource that accepts any fields.
const SETUP: &str = "
apiVersion: v1
kind: Namespace
metadata: { name: monitoring, labels: { pod-security.kubernetes.io/warn: restricted } }
---
apiVersion: v1
kind: Namespace
metadata: { name: shop }
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: servicemonitors.monitoring.coreos.com }
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: { kind: ServiceMonitor, plural: servicemonitors }
  versions:
    - name: v1
      served: true
      storage: true
      schema: { openAPIV3Schema: { type: object, x-kubernetes-preserve-unknown-fields: true } }
";

/// Calls [`run_isolated`] in a new network namespace. Needs root.
pub(super) fn run(program: &Path) -> Result<()> {
    let mut isolated = Command::new("unshare");
    isolated.args([
        "--net",
        "sh",
        "-c",
        "ip link set lo up && exec \"$0\" \"$@\"",
    ]);
    // An earlier suite of the campaign may have replaced this program's file.
    let xtask = format!("/proc/{}/exe", std::process::id());
    isolated.arg(xtask).arg("isolated-chart");
    process::run(isolated.arg(program))
}

pub(crate) fn run_isolated(program: &Path) -> Result<()> {
    let routes = read(Command::new("ip").arg("route"))?;
    ensure!(routes.is_empty(), "run `cargo xtask kubernetes` instead");

    let server = ApiServer::start()?;
    server.apply(SETUP)?;
    create_network(server.port)?;

    let release = Release { server };
    release.helm(&["lint", "--strict", "--set=image=roundsman"], &json!({}))?;
    ensure!(release.helm(&["install", NAME], &json!({})).is_err());
    release.helm(&["install", "--set=image=roundsman", NAME], &json!({}))?;
    let keys = release.files("secret", NAME)?;

    invalid_values_are_rejected(&release)?;
    permissions_follow_the_config(&release)?;
    optional_objects_are_valid(&release)?;
    let scrape_token = service_monitor_token(&release)?;

    let mut cluster = Cluster {
        release,
        program,
        pods: Vec::new(),
    };
    cluster.upgrade(3, "first")?;
    ensure!(
        cluster.release.files("secret", NAME)? == keys,
        "the keys changed"
    );
    ensure!(
        service_monitor_token(&cluster.release)? == scrape_token,
        "the ServiceMonitor's token changed"
    );

    let result = cluster.run(&keys[0].1);
    for pod in cluster.pods.iter().filter(|_| result.is_err()) {
        eprintln!("{}: {}\n{}", pod.name, pod.get("/v1/members"), pod.log());
    }
    result
}

fn invalid_values_are_rejected(release: &Release) -> Result<()> {
    for (values, expected) in [
        (json!({ "replica": 5 }), "replica"),
        (json!({ "config": { "target": [] } }), "target"),
        (
            json!({ "config": { "node": { "name": "a" } } }),
            "is set by the chart",
        ),
    ] {
        let error = release.upgrade(&values).err();
        let error = error.with_context(|| format!("the chart accepts {values}"))?;
        ensure!(error.to_string().contains(expected), "{error}");
    }
    Ok(())
}

fn permissions_follow_the_config(release: &Release) -> Result<()> {
    let annotated = ["ingresses.networking.k8s.io", "services"];
    let slices = ["endpointslices.discovery.k8s.io", "pods", "services"];
    let source = json!({ "role": "endpointslice", "namespaces": { "own_namespace": true } });
    let discover = json!([{ "name": "slices", "kubernetes_sd": source, "probe": "tcp" }]);
    let cases: [(Value, &[&str], &[&str]); 4] = [
        (
            json!({ "discovery": { "enabled": true } }),
            &annotated,
            &annotated,
        ),
        (
            json!({ "discovery": { "enabled": true, "namespaces": ["shop"] } }),
            &[],
            &annotated,
        ),
        (json!({ "config": { "discover": discover } }), &slices, &[]),
        (json!({}), &[], &[]),
    ];

    for (values, own, shop) in cases {
        release.upgrade(&values)?;
        for (namespace, resources) in [(NAMESPACE, own), ("shop", shop)] {
            let expected = resources.iter().map(|name| format!("{name} [list watch]"));
            let found = release.permissions(namespace)?;
            ensure!(
                expected.eq(found.clone()),
                "{values} in {namespace}: {found:?}"
            );
        }

        let pod = &release.get("statefulset", NAME)?["spec"]["template"]["spec"];
        let needs_token = own.len() + shop.len() > 0;
        ensure!(
            pod["automountServiceAccountToken"] == needs_token,
            "{values}"
        );
    }
    Ok(())
}

fn optional_objects_are_valid(release: &Release) -> Result<()> {
    let config_volume = || -> Result<Value> {
        Ok(release.get("statefulset", NAME)?["spec"]["template"]["spec"]["volumes"][0].take())
    };
    let unmonitored = config_volume()?;
    release.upgrade(&json!({ "existingSecret": NAME, "serviceMonitor": { "enabled": true } }))?;
    ensure!(
        config_volume()? != unmonitored,
        "running pods would reload a config that names a file which they lack"
    );
    let monitor = release.get("servicemonitor", NAME)?;
    let labels = monitor["spec"]["selector"]["matchLabels"].as_object();
    let labels = labels.into_iter().flatten();
    let labels = labels.map(|(key, value)| Ok(format!("{key}={}", text(value)?)));
    let selector = labels.collect::<Result<Vec<_>>>()?.join(",");
    let selected = release.kubectl(&["get", "services", "-o", "name", "-l", &selector])?;
    ensure!(
        selected.trim() == "service/roundsman-headless",
        "{selected}"
    );
    let headless = &release.get("service", "roundsman-headless")?["spec"];
    ensure!(headless["publishNotReadyAddresses"] == true && headless["clusterIP"] == "None");
    // The volume claims of a StatefulSet cannot be changed, so this needs another release.
    let values = json!({ "image": "roundsman", "persistence": { "enabled": false }, "ipv6": true });
    release.helm(&["install", &"a".repeat(53)], &values)
}

/// The token that the Prometheus Operator would give to Prometheus.
fn service_monitor_token(release: &Release) -> Result<String> {
    let monitor = release.get("servicemonitor", NAME)?;
    let selector = &monitor["spec"]["endpoints"][0]["authorization"]["credentials"];
    let mut files = release
        .files("secret", text(&selector["name"])?)?
        .into_iter();
    let file = files.find(|(key, _)| selector["key"] == **key);
    Ok(file
        .context("the ServiceMonitor's key is not in its Secret")?
        .1)
}

/// The release and its imitated pods.
struct Cluster<'a> {
    release: Release,
    program: &'a Path,
    pods: Vec<Pod>,
}

impl Cluster<'_> {
    fn run(&mut self, token: &str) -> Result<()> {
        for host in 10..13 {
            self.add_pod(host)?;
        }
        self.wait_for_members()?;
        self.wait_for_outage("first")?;
        self.wait("the annotated Service is up", |pod| {
            let name = "services%2Fmonitoring%2Froundsman%2F7717";
            pod.get(&format!("/v1/targets/{name}"))["state"] == "up"
        })?;
        self.wait("the generated token works", |pod| pod.accepts(token))?;
        self.check_scrapes()?;
        self.change_files(token)?;

        eprintln!("replacing a killed pod, with a new address and an empty volume");
        self.pods.pop();
        self.add_pod(20)?;
        self.wait_for_members()?;

        eprintln!("scaling down to one pod, while the others cannot announce that they leave");
        self.pods.truncate(1);
        self.publish_addresses()?;
        self.upgrade(1, "third")?;
        self.pods[0].sync_volumes(&self.release)?;
        self.wait_for_members()?;
        self.wait_for_outage("third")
    }

    fn check_scrapes(&self) -> Result<()> {
        let token = service_monitor_token(&self.release)?;
        self.wait("the ServiceMonitor's token can only read", |pod| {
            pod.request(&token, "/metrics").is_some() && !pod.accepts(&token)
        })?;
        self.wait("a visitor cannot read", |pod| {
            pod.request("", "/metrics").is_none()
        })
    }

    /// Delivers a new config and token to one pod, restarts another, then updates all.
    fn change_files(&mut self, old_token: &str) -> Result<()> {
        let template = |release: &Release| -> Result<Value> {
            Ok(release.get("statefulset", NAME)?["spec"]["template"].take())
        };

        let before = template(&self.release)?;
        self.upgrade(3, "second")?;
        ensure!(
            template(&self.release)? == before,
            "new targets restart the pods"
        );

        self.pods[0].sync_volumes(&self.release)?;
        self.wait_for_outage("second")?;
        self.pods[1].start(self.program)?;
        self.wait_for_members()?;
        for _ in 0..20 {
            let is_old = |pod: &Pod| !pod.get("/v1/targets/first").is_null();
            ensure!(!self.pods.iter().any(is_old), "the old config is back");
            std::thread::sleep(Duration::from_millis(500));
        }

        let patch = r#"--patch={"stringData":{"api-token":"rotated"}}"#;
        self.release.kubectl(&["patch", "secret", NAME, patch])?;
        for pod in &mut self.pods {
            pod.sync_volumes(&self.release)?;
        }
        self.wait("the token is rotated and all files agree", |pod| {
            let members = pod.get("/v1/members");
            let agree = items(&members["items"]).all(|member| member["file_in_effect"] == true);
            agree && pod.accepts("rotated") && !pod.accepts(old_token)
        })
    }

    /// Upgrades to a config with discovery and one target, which refuses connections.
    fn upgrade(&self, replicas: u8, target: &str) -> Result<()> {
        let target = json!({ "name": target, "tcp": format!("{GATEWAY}:1"), "interval": "1s" });
        self.release.upgrade(&json!({
            "replicas": replicas,
            "discovery": { "enabled": true },
            "serviceMonitor": { "enabled": true },
            "service": { "annotations": { "roundsman/check": "/healthz" } },
            "config": { "targets": [target] },
        }))
    }

    fn add_pod(&mut self, host: u8) -> Result<()> {
        let ordinal = self.pods.len();
        self.pods.push(Pod::create(&self.release, ordinal, host)?);
        self.publish_addresses()?;
        self.pods[ordinal].start(self.program)
    }

    /// Lists every pod under the name of the headless Service, and the first under the API Service's.
    fn publish_addresses(&self) -> Result<()> {
        let set = self.release.get("statefulset", NAME)?;
        let service = text(&set["spec"]["serviceName"])?;
        let line = |pod: &Pod| format!("{} {service}.{NAMESPACE}.svc.cluster.local\n", pod.address);
        let mut hosts = String::from_iter(self.pods.iter().map(line));
        hosts += &format!("{} {NAME}.{NAMESPACE}.svc\n", self.pods[0].address);
        self.pods.iter().try_for_each(|pod| pod.write_hosts(&hosts))
    }

    fn wait(&self, condition: &str, is_met: impl Fn(&Pod) -> bool) -> Result<()> {
        wait_until(condition, || Ok(self.pods.iter().all(&is_met)))?;
        eprintln!("ok: {condition}");
        Ok(())
    }

    fn wait_for_members(&self) -> Result<()> {
        let member = |pod: &Pod| json!([pod.name, format!("{}:7718", pod.address), "alive"]);
        let expected = Vec::from_iter(self.pods.iter().map(member));
        self.wait("the pods are ready and are the only members", |pod| {
            let members = pod.get("/v1/members");
            let members = items(&members["items"]).filter(|member| member["state"] != "left");
            let members = members.map(|it| json!([it["name"], it["address"], it["state"]]));
            members.eq(expected.clone()) && pod.passes_probes()
        })
    }

    fn wait_for_outage(&self, target: &str) -> Result<()> {
        self.wait(&format!("the target '{target}' is down"), |pod| {
            pod.get(&format!("/v1/targets/{target}"))["state"] == "down"
        })
    }
}
