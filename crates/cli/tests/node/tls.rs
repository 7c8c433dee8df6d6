//! The OpenSSL fallback is visible in `check`, `explain` and the metrics.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use crate::cluster::Fleet;

const CIPHER: &str = "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA";

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn the_fallback_is_reported_by_check_metrics_and_explain_on_every_node() {
    let folder = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(["a.example".to_owned()]).unwrap();
    let pem = made.cert.pem() + &made.signing_key.serialize_pem();
    std::fs::write(folder.path().join("server.pem"), pem).unwrap();
    let mut command = Command::new("openssl");
    command
        .current_dir(&folder)
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    command.args(["s_server", "-accept", "127.0.0.1:0", "-www", "-tls1_2"]);
    command.args(["-cipher", "ECDHE-ECDSA-AES128-SHA"]);
    let Ok(mut server) = command.spawn().map(Server) else {
        testkit::skip("needs openssl");
        return;
    };
    let mut lines = BufReader::new(server.0.stdout.take().unwrap()).lines();
    let address = lines.find_map(|line| Some(line.ok()?.strip_prefix("ACCEPT ")?.to_owned()));
    let http = format!(
        "{{url: 'https://{}/', tls: {{verify: false}}}}",
        address.unwrap()
    );
    let config = format!("targets:\n  - {{name: old, interval: 2s, http: {http}}}\n");
    let line = format!("OpenSSL, TLS 1.2, {CIPHER}");

    let file = folder.path().join("check.yaml");
    std::fs::write(&file, &config).unwrap();
    let check = |flags: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_roundsman"));
        let output = command
            .arg("check")
            .arg(&file)
            .arg("old")
            .args(flags)
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    assert!(check(&[]).contains(&line));
    let document: Value = serde_json::from_str(&check(&["--json"])).unwrap();
    assert_eq!(
        document["items"][0]["tls_fallback"],
        json!({"version": "TLS 1.2", "cipher": CIPHER})
    );

    let fleet = Fleet::start(2, &config);
    let series =
        format!("tls_fallback_info{{target=\"old\",version=\"TLS 1.2\",cipher=\"{CIPHER}\"}} 1");
    fleet.wait_until(
        "both nodes explain the fallback, and only the owner exports it",
        |fleet| {
            let nodes = || fleet.nodes.iter();
            let metrics = nodes().map(|node| node.try_get("/metrics").unwrap().1);
            let mut explanations = nodes().map(|node| node.ask(&["explain", "old"]).stdout);
            metrics.filter(|text| text.contains(&series)).count() == 1
                && explanations.all(|text| String::from_utf8_lossy(&text).contains(&line))
        },
    );
}
