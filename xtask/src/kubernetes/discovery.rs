//! Compares the targets of `kubernetes_sd` with those of Prometheus, also across a server restart.
//!
//! Debian builds Prometheus without Kubernetes support, and conda-forge has version 2.34. That
//! version needs a beta API for endpoint slices, so this role is compared on Kubernetes 1.24.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::api_server::{ApiServer, Daemon, free_ports, wait_until};
use crate::process::read;
use crate::tools::conda_environment;

/// Prefixes of the labels that were added after Prometheus 2.34. Unit tests cover them.
const NEWER_LABELS: [&str; 6] = [
    "service_port_number",
    "service_loadbalancer_ip",
    "pod_container_image",
    "pod_container_id",
    "endpointslice_label",
    "endpointslice_annotation",
];
const POD_STATUS: &str = r#"{"status": {"phase": "Running", "podIP": "192.0.2.1",
    "podIPs": [{"ip": "192.0.2.1"}], "hostIP": "192.0.2.100",
    "conditions": [{"type": "Ready", "status": "True"}]}}"#;
const ANNOTATED: [&str; 4] = [
    "ingresses/shop/web/a.b.shop.example/",
    "ingresses/shop/web/www.shop.example/",
    "ingresses/shop/web/www.shop.example/cart",
    "services/shop/web/80",
];

/// The labels of each target, including `source` and `address`.
type Targets = BTreeSet<BTreeMap<String, String>>;

pub(super) fn run(program: &Path) -> Result<()> {
    let old = ["kubernetes-server=1.24", "kubernetes-client=1.34", "etcd"];
    let old = ApiServer::start_from(conda_environment("kubernetes-1.24", &old)?)?;
    compare(
        program,
        old,
        &["service", "endpointslice", "pod", "ingress"],
    )?;
    compare(program, ApiServer::start()?, &["service", "pod", "ingress"])
}

fn compare(program: &Path, mut server: ApiServer, roles: &[&str]) -> Result<()> {
    let kubectl = |server: &ApiServer, line: &str, last: &[&str]| {
        read(
            server
                .kubectl()
                .arg("-nshop")
                .args(line.split(' '))
                .args(last),
        )
    };
    server.apply(include_str!("objects.yaml"))?;
    // More than one page.
    server.apply(&(0..210).map(service).collect::<String>())?;
    for pod in ["web-0", "solo"] {
        let patch = format!("patch pod {pod} --subresource=status --type=merge -p");
        kubectl(&server, &patch, &[POD_STATUS])?;
    }
    let directory = tempfile::tempdir()?;
    let account = directory.path();
    fs::write(
        account.join("token"),
        kubectl(&server, "create token roundsman", &[])?,
    )?;
    fs::write(account.join("namespace"), "shop")?;
    fs::copy(server.ca_file(), account.join("ca.crt"))?;
    let mut sources: Vec<_> = roles
        .iter()
        .map(|&role| (role, json!({ "role": role })))
        .collect();
    let selectors =
        [json!({ "role": "service", "label": "team=pay", "field": "metadata.name!=a" })];
    let namespaces = json!({ "own_namespace": true });
    sources.push((
        "selected",
        json!({ "role": "service", "namespaces": namespaces, "selectors": selectors }),
    ));
    let pair = Pair::start(program, account, server.port, &sources)?;

    pair.wait_until_equal("after the first list", |all| {
        sources
            .iter()
            .all(|(name, _)| all.iter().any(|it| it["source"] == *name))
    })?;
    wait_until("the annotated targets exist", || {
        let all = pair.ours();
        Ok(ANNOTATED
            .iter()
            .all(|name| all.iter().any(|it| it["name"] == *name)))
    })?;
    let has = |all: &Targets, text: &str| all.iter().flatten().any(|(_, value)| value == text);
    // Prometheus does not update a slice when its pod changes, so this pod is in no slice.
    kubectl(&server, "delete service s0", &[])?;
    kubectl(&server, "label pod/solo ingress/web step=watched", &[])?;
    pair.wait_until_equal("after changes", |all| {
        has(all, "watched") && !has(all, "s0")
    })?;

    let before = pair.our_targets();
    server.stop();
    wait_until("the outage is visible", || {
        Ok(pair.sources_with(0) == sources.len() + 2)
    })?;
    ensure!(
        pair.our_targets() == before,
        "the outage changed the targets"
    );
    server.resume()?;
    kubectl(&server, "delete service/s1 endpointslice/web-1", &[])?;
    kubectl(
        &server,
        "label pod/solo ingress/web step=restarted --overwrite",
        &[],
    )?;
    pair.wait_until_equal("after a restart", |all| {
        has(all, "restarted") && !has(all, "s1")
    })?;
    wait_until("every source has recovered", || {
        Ok(pair.sources_with(1) == sources.len() + 2)
    })
}

fn service(number: u32) -> String {
    format!(
        "---\napiVersion: v1\nkind: Service\nmetadata: {{ name: s{number}, namespace: shop }}\n\
         spec: {{ clusterIP: None, ports: [{{ port: 80 }}] }}\n"
    )
}

/// A node and a Prometheus server with the same sources. Neither connects to a target.
struct Pair {
    _daemons: [Daemon; 2],
    ports: [u16; 2],
    log: PathBuf,
}

impl Pair {
    fn start(
        program: &Path,
        account: &Path,
        api_port: u16,
        sources: &[(&str, Value)],
    ) -> Result<Self> {
        let ports = free_ports()?;
        let identity = [
            "__address__",
            "__meta_kubernetes_pod_container_name",
            "__meta_kubernetes_ingress_path",
        ];
        let rules = json!([
            { "action": "labelmap", "regex": "__meta_kubernetes_(.+)" },
            { "source_labels": ["__address__"], "target_label": "address" },
            { "source_labels": identity, "target_label": "id" },
        ]);
        let ours = sources.iter().map(|(name, source)| {
            json!({ "name": name, "kubernetes_sd": source, "probe": "icmp", "paused": true,
                "name_from": "id", "relabel_configs": rules })
        });
        let annotated = [("services", "service"), ("ingresses", "ingress")].map(|(name, role)| {
            json!({ "name": name, "kubernetes_sd": { "role": role }, "paused": true })
        });
        let ours = json!({ "discover": ours.chain(annotated).collect::<Value>() });
        fs::write(account.join("roundsman.yaml"), ours.to_string())?;
        let jobs = sources.iter().map(|(name, source)| {
            json!({ "job_name": name, "kubernetes_sd_configs": [source],
                "relabel_configs": [{ "action": "drop" }] })
        });
        let theirs = json!({ "scrape_configs": jobs.collect::<Value>() });
        fs::write(account.join("prometheus.yml"), theirs.to_string())?;

        let mut node = in_pod(program, account, api_port);
        node.args(["run", "roundsman.yaml", "--data-dir=node", "--log=warn"])
            .env("ROUNDSMAN_READ", "open")
            .arg(format!("--listen=127.0.0.1:{}", ports[0]));
        let programs = conda_environment("prometheus", &["prometheus=2.34"])?;
        let mut prometheus = in_pod(&programs.join("prometheus"), account, api_port);
        prometheus.arg(format!("--web.listen-address=127.0.0.1:{}", ports[1]));
        let log = account.join("node.log");
        let _daemons = [
            Daemon::start(&mut node, &log)?,
            Daemon::start(&mut prometheus, &account.join("prometheus.log"))?,
        ];
        Ok(Self {
            _daemons,
            ports,
            log,
        })
    }

    fn wait_until_equal(&self, when: &str, is_current: impl Fn(&Targets) -> bool) -> Result<()> {
        let (mut ours, mut theirs) = (Targets::new(), Targets::new());
        let result = wait_until(&format!("the targets are equal {when}"), || {
            (ours, theirs) = (self.our_targets(), self.their_targets());
            Ok(ours == theirs && is_current(&theirs))
        });
        result.with_context(|| {
            let [extra, missing] = [ours.difference(&theirs), theirs.difference(&ours)]
                .map(|it| it.take(5).collect::<Vec<_>>());
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            format!("only in roundsman: {extra:#?}\nonly in Prometheus: {missing:#?}\n{log}")
        })?;
        println!(
            "kubernetes_sd: {} targets equal those of Prometheus {when}",
            ours.len()
        );
        Ok(())
    }

    fn ours(&self) -> Vec<Value> {
        items(self.ports[0], "/v1/targets?limit=1000", "/items")
    }

    fn our_targets(&self) -> Targets {
        let listed = self
            .ours()
            .into_iter()
            .filter(|it| it["labels"]["id"].is_string());
        let is_newer = |name: &str| NEWER_LABELS.iter().any(|it| name.starts_with(it));
        let convert = |target: Value| {
            // Prometheus 2.34 sets this label only for the role `pod`.
            let is_slice = target["labels"]["discovered_by"] == "endpointslice";
            labels(&target["labels"], |name| match name {
                "discovered_by" => Some("source"),
                "id" => None,
                "pod_container_init" if is_slice => None,
                _ => Some(name).filter(|name| !is_newer(name)),
            })
        };
        listed.map(convert).collect()
    }

    fn their_targets(&self) -> Targets {
        let dropped = items(self.ports[1], "/api/v1/targets", "/data/droppedTargets");
        let convert = |target: &Value| {
            labels(&target["discoveredLabels"], |name| match name {
                "job" => Some("source"),
                "__address__" => Some("address"),
                _ => name.strip_prefix("__meta_kubernetes_"),
            })
        };
        dropped.iter().map(convert).collect()
    }

    /// The number of sources whose `roundsman_discovery_successful` has this value.
    fn sources_with(&self, value: u8) -> usize {
        let (metrics, end) = (get(self.ports[0], "/metrics"), format!(" {value}"));
        let lines = metrics
            .lines()
            .filter(|it| it.starts_with("roundsman_discovery_successful{"));
        lines.filter(|line| line.ends_with(&end)).count()
    }
}

/// Runs `program` with a pod's variables, and with `account` mounted in a namespace of its own.
fn in_pod(program: &Path, account: &Path, api_port: u16) -> Command {
    const SCRIPT: &str = "mount -t tmpfs none /var/run && mkdir -p /var/run/secrets/kubernetes.io \
        && ln -s \"$PWD\" /var/run/secrets/kubernetes.io/serviceaccount && exec \"$0\" \"$@\"";
    let mut command = Command::new("unshare");
    command
        .args(["--map-root-user", "--mount", "sh", "-c", SCRIPT])
        .arg(program)
        .current_dir(account)
        .env("KUBERNETES_SERVICE_HOST", "127.0.0.1")
        .env("KUBERNETES_SERVICE_PORT", api_port.to_string());
    command
}

/// The non-empty labels for which `rename` returns a name.
fn labels(all: &Value, rename: impl Fn(&str) -> Option<&str>) -> BTreeMap<String, String> {
    let pairs = all.as_object().into_iter().flatten();
    let pairs = pairs.filter_map(|(name, value)| Some((rename(name)?, value.as_str()?)));
    let pairs = pairs.filter(|(_, value)| !value.is_empty());
    pairs
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

/// The body of a response, which is empty until the server has started.
fn get(port: u16, path: &str) -> String {
    let url = format!("http://127.0.0.1:{port}{path}");
    read(Command::new("curl").args(["-sf", "-m30", "--noproxy", "*", &url])).unwrap_or_default()
}

fn items(port: u16, path: &str, pointer: &str) -> Vec<Value> {
    let body: Value = serde_json::from_str(&get(port, path)).unwrap_or_default();
    body.pointer(pointer)
        .and_then(Value::as_array)
        .cloned()
        .unwrap_or_default()
}
