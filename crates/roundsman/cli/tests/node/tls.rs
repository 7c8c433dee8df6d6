//! The OpenSSL fallback is visible in `check`, `explain` and the metrics.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use testkit::Process;
use testkit::fixtures::{Identity, TempFile};

use crate::cluster::Cluster;
use crate::support::process::roundsman;

const CIPHER: &str = "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA";

/// Starts an HTTPS server that needs the fallback, and returns its address.
pub(crate) fn serve(folder: &Path) -> Option<(Process, String)> {
    let pem = Identity::self_signed("a.example").bundle();
    std::fs::write(folder.join("server.pem"), pem).expect("a file");
    let mut command = Command::new("openssl");
    command
        .current_dir(folder)
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    command.args(["s_server", "-accept", "127.0.0.1:0", "-www", "-tls1_2"]);
    command.args(["-cipher", "ECDHE-ECDSA-AES128-SHA"]);
    let Ok(mut server) = command.spawn().map(Process) else {
        testkit::skip("needs openssl");
        return None;
    };
    let mut lines = BufReader::new(server.0.stdout.take().expect("a pipe")).lines();
    let address = lines.find_map(|line| Some(line.ok()?.strip_prefix("ACCEPT ")?.to_owned()));
    Some((server, address.expect("openssl listens")))
}

#[test]
fn the_fallback_is_reported_by_check_metrics_and_explain_on_every_node() {
    let folder = tempfile::tempdir().unwrap();
    let Some((_server, address)) = serve(folder.path()) else {
        return;
    };
    let http = format!("{{url: 'https://{address}/', tls: {{verify: false}}}}");
    let config = format!("targets:\n  - {{name: old, interval: 2s, http: {http}}}\n");
    let line = format!("OpenSSL, TLS 1.2, {CIPHER}");

    let file = TempFile::new(&config);
    let check = |flags: &[&str]| roundsman(&[&["check", file.path(), "old"], flags].concat()).out;
    assert!(check(&[]).contains(&line));
    let document: Value = serde_json::from_str(&check(&["--json"])).unwrap();
    assert_eq!(
        document["items"][0]["tls_fallback"],
        json!({"version": "TLS 1.2", "cipher": CIPHER})
    );

    let cluster = Cluster::start(2, &config);
    let series =
        format!("tls_fallback_info{{target=\"old\",version=\"TLS 1.2\",cipher=\"{CIPHER}\"}} 1");
    cluster.wait_until(
        "both nodes explain the fallback, and only the owner exports it",
        |cluster| {
            let nodes = || cluster.nodes.iter();
            let exporters = nodes().filter(|node| node.shows("/metrics", &series));
            exporters.count() == 1
                && nodes().all(|node| node.cli(&["explain", "old"]).out.contains(&line))
        },
    );
}
