//! The clients that are compared. Each checks for a 2xx status and for `ready` in the body.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use model::{CheckResult, Definition};
use net::guard::Trust;
use net::tls::options::Tls;
use roundsman_probes::Probe;
use roundsman_probes::blackbox::{Exporter, ProbeRequest};
use roundsman_probes::http::{BodyRule, Http};
use roundsman_probes::{Shared, prepare, probe_once};
use tempfile::NamedTempFile;

use crate::fixture::Fixture;

const TIMEOUT: Duration = Duration::from_secs(3);

/// The results of one client for one server.
pub(crate) struct Results {
    /// The result of checking only the status.
    pub(crate) status: Verdict,
    /// The result of also checking the body.
    pub(crate) body: Verdict,
}

#[derive(Default)]
pub(crate) struct Verdict {
    pub(crate) passed: bool,
    detail: String,
    /// The reported metrics, except for durations.
    pub(crate) metrics: BTreeMap<String, f64>,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.passed { "passes" } else { "fails" };
        write!(f, "{verdict} ({})", self.detail)
    }
}

pub(crate) fn roundsman(fixture: &Fixture) -> Vec<Results> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().expect("a runtime can be made");
    let shared = Shared::new();
    let probe = |url: &str, body: &[BodyRule]| {
        let mut http = Http::get(url);
        http.expect.body = body.into();
        if url.starts_with("https") {
            http.tls = Tls {
                ca_file: fixture.ca.path().to_str().map(Box::from),
                ..Tls::default()
            };
        }
        let definition = Definition {
            timeout: TIMEOUT,
            confirm: 0,
            ..Definition::new("it", Probe::Http(Box::new(http)).spec())
        };
        let prepared = prepare(&definition, Trust::File, &shared).expect("the definition is good");
        let outcome = runtime.block_on(probe_once(&prepared, &shared, TIMEOUT));
        Verdict {
            passed: outcome.result == CheckResult::Passed,
            detail: format!("{:?} {:?}", outcome.result, outcome.detail),
            ..Verdict::default()
        }
    };
    let ready = [BodyRule::Matches("ready".into())];
    let results = fixture.urls.iter().map(|url| Results {
        status: probe(url, &[]),
        body: probe(url, &ready),
    });
    results.collect()
}

/// Runs one process per URL, because after some responses curl 7.88 fails all later URLs.
pub(crate) fn curl(fixture: &Fixture, program: &Path) -> Vec<Results> {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let file = folder.path().join("body");
    let probe = |url: &String| {
        let output = Command::new(program)
            // Ignore the user's curl configuration and proxy settings.
            .args(["--disable", "--noproxy", "*", "--silent", "--compressed"])
            .args(["--location", "--max-redirs", "10", "--max-time", "3"])
            .args(["--cookie", "", "--write-out", "%{exitcode} %{http_code}"])
            .arg("--cacert")
            .arg(fixture.ca.path())
            .arg("--output")
            .arg(&file)
            .arg(url)
            .output();
        let detail = output.expect("curl runs").stdout;
        let detail = String::from_utf8_lossy(&detail).into_owned();
        let body = fs::read(&file).unwrap_or_default();
        let _ = fs::remove_file(&file);
        let is_good = detail.starts_with("0 2");
        let has_ready = body.windows(5).any(|part| part == b"ready");
        let verdict = |passed| Verdict {
            passed,
            detail: detail.clone(),
            ..Verdict::default()
        };
        Results {
            status: verdict(is_good),
            body: verdict(is_good && has_ready),
        }
    };
    fixture.urls.iter().map(probe).collect()
}

/// Kills the exporter when dropped.
struct ExporterProcess(Child);

impl Drop for ExporterProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A module for the status, and one for the body.
pub(crate) fn modules(fixture: &Fixture) -> NamedTempFile {
    let mut modules = NamedTempFile::new().expect("a file can be made");
    let ca = fixture.ca.path().display();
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

/// Runs the same modules through roundsman's `/probe`.
pub(crate) fn probe_endpoint(fixture: &Fixture, modules: &NamedTempFile) -> Vec<Results> {
    let modules = roundsman_probes::blackbox::modules::read(&modules.path().display().to_string())
        .expect("it is valid");
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().expect("a runtime can be made");
    let exporter = Exporter::default();
    let probe = |module: &str, url: &str| {
        let request = ProbeRequest::new(&modules, module, url, &[]).expect("the module is there");
        let found = runtime.block_on(exporter.probe(request));
        let found = found.expect("the queue is not full");
        Verdict {
            detail: found.log.join("; "),
            ..measured(&found.metrics)
        }
    };
    let results = fixture.urls.iter().map(|url| Results {
        status: probe("status", url),
        body: probe("body", url),
    });
    results.collect()
}

pub(crate) fn blackbox(fixture: &Fixture, modules: &NamedTempFile, program: &Path) -> Vec<Results> {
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
    let _exporter = ExporterProcess(child.expect("the exporter runs"));
    let begin = Instant::now();
    while TcpStream::connect(&address).is_err() {
        assert!(
            begin.elapsed() < Duration::from_secs(30),
            "the exporter does not listen"
        );
        std::thread::sleep(Duration::from_millis(20));
    }
    let probe = |module: &str, url: &str| {
        let response = get(
            &address,
            &format!("/probe?debug=true&module={module}&target={url}"),
        );
        Verdict {
            detail: logged_errors(&response),
            ..measured(&response)
        }
    };
    let results = fixture.urls.iter().map(|url| Results {
        status: probe("status", url),
        body: probe("body", url),
    });
    results.collect()
}

fn get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("the exporter listens");
    let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n");
    stream
        .write_all(request.as_bytes())
        .expect("the request is sent");
    let mut response = Vec::new();
    stream
        .read_to_end(&mut response)
        .expect("the exporter responds");
    String::from_utf8_lossy(&response).into_owned()
}

fn measured(response: &str) -> Verdict {
    let lines = response.lines().filter(|line| line.starts_with("probe_"));
    let lines = lines.filter(|line| !line.contains("duration_") && !line.contains("lookup_"));
    let metrics = lines.filter_map(|line| {
        let (name, value) = line.rsplit_once(' ')?;
        // Only newer releases of the exporter have this label.
        let labels = name
            .split(',')
            .filter(|it| !it.starts_with("serialnumber="));
        Some((labels.collect::<Vec<_>>().join(","), value.parse().ok()?))
    });
    let metrics: BTreeMap<String, f64> = metrics.collect();
    Verdict {
        passed: metrics.get("probe_success") == Some(&1.0),
        detail: String::new(),
        metrics,
    }
}

/// The errors in the exporter's debug log.
fn logged_errors(response: &str) -> String {
    let wrong = response
        .lines()
        .filter(|line| line.contains("level=error") || line.contains("status code"));
    wrong
        .map(|line| line.split("msg=").last().unwrap_or(line))
        .collect::<Vec<_>>()
        .join("; ")
}
