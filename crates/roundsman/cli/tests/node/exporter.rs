//! A real Prometheus scrapes a node in place of blackbox_exporter.

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use testkit::fixtures::TempFile;
use testkit::{Process, free_address};

use crate::support::node::Node;
use crate::support::targets::{Mode, Targets};

/// Debian's package has it beside `promtool`.
fn program() -> Option<PathBuf> {
    let tool = std::env::var_os("ROUNDSMAN_TEST_PROMTOOL").map(PathBuf::from);
    let beside = tool.and_then(|tool| Some(tool.parent()?.join("prometheus")));
    let places = beside.into_iter().chain(["/usr/bin/prometheus".into()]);
    places.into_iter().find(|place| place.is_file())
}

#[test]
fn prometheus_changes_nothing_but_the_port() {
    let Some(program) = program() else {
        return testkit::skip("needs prometheus");
    };
    let targets = Targets::start();
    targets.set(1, Mode::Status503);
    let folder = tempfile::tempdir().expect("a folder");
    let text = "modules:\n  http_2xx: { prober: http, timeout: 2s, http: { preferred_ip_protocol: ip4 } }\n  \
                tcp_connect: { prober: tcp }\n";
    let modules = TempFile::new(text);
    let node = Node::start(&format!("probe_modules: {modules}\ntargets: []\n"));
    let (good, bad) = (targets.url(0), targets.url(1));
    let tcp = targets.address(0).to_string();
    // The usual scrape config, with the node's address in place of the exporter's.
    let config = format!(
        "global: {{ scrape_interval: 1s, scrape_timeout: 1s }}\nscrape_configs:\n\
         - job_name: blackbox\n  metrics_path: /probe\n  params: {{ module: [http_2xx] }}\n  static_configs:\n  \
         - targets: [\"{good}\", \"{bad}\"]\n  - targets: [\"{tcp}\"]\n    labels: {{ module: tcp_connect }}\n  relabel_configs:\n  \
         - {{ source_labels: [__address__], target_label: __param_target }}\n  \
         - {{ source_labels: [__param_target], target_label: instance }}\n  \
         - {{ source_labels: [module], regex: (.+), target_label: __param_module }}\n  \
         - {{ target_label: __address__, replacement: \"{}\" }}\n",
        node.address
    );
    let file = folder.path().join("prometheus.yml");
    std::fs::write(&file, config).expect("a file");
    let listen = free_address();
    let storage = folder.path().join("data");
    let _prometheus = Process::start(
        Command::new(program)
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--storage.tsdb.path={}", storage.display()))
            .arg(format!("--web.listen-address={listen}")),
    );
    let value = |instance: &str| -> Option<String> {
        let url = format!("http://{listen}/api/v1/query");
        let query = format!("probe_success{{instance=\"{instance}\"}}");
        let mut response = ureq::get(url).query("query", query).call().ok()?;
        let response: Value = response.body_mut().read_json().ok()?;
        let value = response.pointer("/data/result/0/value/1")?.as_str()?;
        Some(value.to_owned())
    };
    node.wait("all three are scraped", || {
        let found = [&good, &bad, &tcp].map(|instance| value(instance));
        found == ["1", "0", "1"].map(|value| Some(value.to_owned()))
    });
}
