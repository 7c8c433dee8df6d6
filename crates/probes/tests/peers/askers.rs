//! Three ways to ask the same servers the same: is the status good, and does the body say `ready`?

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use health::{Definition, Finding, Rule};
use net::guard::Trust;
use net::tls::options::Tls;
use roundsman_probes::Probe;
use roundsman_probes::blackbox::{Exporter, ProbeRequest};
use roundsman_probes::http::{BodyRule, Http};
use roundsman_probes::{Shared, prepare, probe_once};
use tempfile::NamedTempFile;

use crate::stand::Stand;

const TIMEOUT: Duration = Duration::from_secs(3);

/// What one asker says of one server.
pub(crate) struct Asked {
    /// If only the status counts.
    pub(crate) status: Verdict,
    /// If the body counts, too.
    pub(crate) body: Verdict,
}

#[derive(Default)]
pub(crate) struct Verdict {
    pub(crate) passed: bool,
    words: String,
    /// What is measured besides, but for times.
    pub(crate) figures: BTreeMap<String, f64>,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.passed { "passes" } else { "fails" };
        write!(f, "{verdict} ({})", self.words)
    }
}

pub(crate) fn roundsman(stand: &Stand) -> Vec<Asked> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().expect("a runtime can be made");
    let shared = Shared::new();
    let ask = |url: &str, body: &[BodyRule]| {
        let mut http = Http::get(url);
        http.expect.body = body.into();
        if url.starts_with("https") {
            http.tls = Tls {
                ca_file: stand.ca.path().to_str().map(Box::from),
                ..Tls::default()
            };
        }
        let definition = Definition {
            name: "it".into(),
            probe: Probe::Http(Box::new(http)).spec(),
            interval: Duration::from_secs(10),
            timeout: TIMEOUT,
            rule: Rule::default(),
            confirm: 0,
            paused: false,
            labels: Box::default(),
            group: None,
            alerting: None,
            networks: None,
        };
        let prepared = prepare(&definition, Trust::File, &shared).expect("the definition is good");
        let outcome = runtime.block_on(probe_once(&prepared, &shared, TIMEOUT));
        Verdict {
            passed: outcome.finding == Finding::Passed,
            words: format!("{:?} {:?}", outcome.finding, outcome.detail),
            ..Verdict::default()
        }
    };
    let ready = [BodyRule::Matches("ready".into())];
    let asked = stand.urls.iter().map(|url| Asked {
        status: ask(url, &[]),
        body: ask(url, &ready),
    });
    asked.collect()
}

/// One process for each: curl 7.88 gives up on all URLs that follow some answers.
pub(crate) fn curl(stand: &Stand, program: &Path) -> Vec<Asked> {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let file = folder.path().join("body");
    let ask = |url: &String| {
        let output = Command::new(program)
            // Whatever this machine's user likes, and whatever proxy it has.
            .args(["--disable", "--noproxy", "*", "--silent", "--compressed"])
            .args(["--location", "--max-redirs", "10", "--max-time", "3"])
            .args(["--cookie", "", "--write-out", "%{exitcode} %{http_code}"])
            .arg("--cacert")
            .arg(stand.ca.path())
            .arg("--output")
            .arg(&file)
            .arg(url)
            .output();
        let words = output.expect("curl runs").stdout;
        let words = String::from_utf8_lossy(&words).into_owned();
        let body = fs::read(&file).unwrap_or_default();
        let _ = fs::remove_file(&file);
        let is_good = words.starts_with("0 2");
        let says_ready = body.windows(5).any(|part| part == b"ready");
        let verdict = |passed| Verdict {
            passed,
            words: words.clone(),
            ..Verdict::default()
        };
        Asked {
            status: verdict(is_good),
            body: verdict(is_good && says_ready),
        }
    };
    stand.urls.iter().map(ask).collect()
}

/// The exporter under test, ended with it.
struct Peer(Child);

impl Drop for Peer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A module for the status, and one for the body.
pub(crate) fn modules(stand: &Stand) -> NamedTempFile {
    let mut modules = NamedTempFile::new().expect("a file can be made");
    let ca = stand.ca.path().display();
    let module = |name: &str, rule: &str| {
        format!(
            "  {name}:\n    prober: http\n    timeout: 3s\n    http:\n      preferred_ip_protocol: ip4\n      tls_config: {{ ca_file: {ca} }}\n{rule}"
        )
    };
    let body = "      fail_if_body_not_matches_regexp: [ready]\n";
    let text = format!("modules:\n{}{}", module("status", ""), module("body", body));
    modules
        .write_all(text.as_bytes())
        .expect("it can be written");
    modules
}

/// The same modules, asked by roundsman in the exporter's place.
pub(crate) fn stand_in(stand: &Stand, modules: &NamedTempFile) -> Vec<Asked> {
    let modules = roundsman_probes::blackbox::modules::read(&modules.path().display().to_string())
        .expect("it is valid");
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().expect("a runtime can be made");
    let exporter = Exporter::default();
    let ask = |module: &str, url: &str| {
        let wish = ProbeRequest::new(&modules, module, url, &[]).expect("the module is there");
        let found = runtime.block_on(exporter.probe(wish));
        let found = found.expect("there is room for it");
        Verdict {
            words: found.log.join("; "),
            ..measured(&found.metrics)
        }
    };
    let asked = stand.urls.iter().map(|url| Asked {
        status: ask("status", url),
        body: ask("body", url),
    });
    asked.collect()
}

pub(crate) fn blackbox(stand: &Stand, modules: &NamedTempFile, program: &Path) -> Vec<Asked> {
    let port = TcpListener::bind("127.0.0.1:0").and_then(|l| l.local_addr());
    let address = format!(
        "127.0.0.1:{}",
        port.expect("loopback has free ports").port()
    );
    let child = Command::new(program)
        .arg(format!("--config.file={}", modules.path().display()))
        .arg(format!("--web.listen-address={address}"))
        .stderr(Stdio::null())
        .spawn();
    let _exporter = Peer(child.expect("the exporter runs"));
    let begin = Instant::now();
    while TcpStream::connect(&address).is_err() {
        assert!(
            begin.elapsed() < Duration::from_secs(30),
            "the exporter does not listen"
        );
        std::thread::sleep(Duration::from_millis(20));
    }
    let ask = |module: &str, url: &str| {
        let answer = get(
            &address,
            &format!("/probe?debug=true&module={module}&target={url}"),
        );
        Verdict {
            words: said(&answer),
            ..measured(&answer)
        }
    };
    let asked = stand.urls.iter().map(|url| Asked {
        status: ask("status", url),
        body: ask("body", url),
    });
    asked.collect()
}

fn get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("the exporter listens");
    let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("it hears");
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).expect("it answers");
    String::from_utf8_lossy(&answer).into_owned()
}

fn measured(answer: &str) -> Verdict {
    let lines = answer.lines().filter(|line| line.starts_with("probe_"));
    let lines = lines.filter(|line| !line.contains("duration_") && !line.contains("lookup_"));
    let figures = lines.filter_map(|line| {
        let (name, value) = line.rsplit_once(' ')?;
        Some((name.to_owned(), value.parse().ok()?))
    });
    let figures: BTreeMap<String, f64> = figures.collect();
    Verdict {
        passed: figures.get("probe_success") == Some(&1.0),
        words: String::new(),
        figures,
    }
}

/// The exporter's own words on what went wrong.
fn said(answer: &str) -> String {
    let wrong = answer
        .lines()
        .filter(|line| line.contains("level=error") || line.contains("status code"));
    wrong
        .map(|line| line.split("msg=").last().unwrap_or(line))
        .collect::<Vec<_>>()
        .join("; ")
}
