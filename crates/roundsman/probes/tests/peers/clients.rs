//! The clients that are compared. Each checks for a 2xx status and for `ready` in the body.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use model::{CheckResult, Definition};
use net::guard::Trust;
use roundsman_probes::Probe;
use roundsman_probes::blackbox::{Exporter, ProbeRequest};
use roundsman_probes::http::{BodyRule, Http};
use roundsman_probes::{Shared, prepare, probe_once};
use testkit::fixtures::{Blackbox, TempFile, block_on};

use crate::fixture::Fixture;

const TIMEOUT: Duration = Duration::from_secs(3);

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
    let shared = Shared::new();
    let probe = |url: &str, body: &[BodyRule]| {
        let mut http = Http::get(url);
        http.expect.body = body.into();
        if url.starts_with("https") {
            http.tls.ca_file = Some(fixture.ca.path().into());
        }
        let definition = Definition {
            timeout: TIMEOUT,
            confirm: 0,
            ..Definition::new("it", Probe::Http(Box::new(http)).spec())
        };
        let prepared = prepare(&definition, Trust::File, &shared).expect("the definition is good");
        let outcome = block_on(probe_once(&prepared, &shared, TIMEOUT));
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

/// A module for the status, and one for the body.
pub(crate) fn modules(fixture: &Fixture) -> TempFile {
    let ca = &fixture.ca;
    let module = |name: &str, rule: &str| {
        format!(
            "  {name}:\n    prober: http\n    timeout: 3s\n    http:\n      preferred_ip_protocol: ip4\n      tls_config: {{ ca_file: {ca} }}\n{rule}"
        )
    };
    let body = "      fail_if_body_not_matches_regexp: [ready]\n";
    let text = format!("modules:\n{}{}", module("status", ""), module("body", body));
    TempFile::new(text)
}

/// Runs the same modules through roundsman's `/probe`.
pub(crate) fn probe_endpoint(fixture: &Fixture, modules: &TempFile) -> Vec<Results> {
    let modules = roundsman_probes::blackbox::modules::read(modules.path()).expect("it is valid");
    let exporter = Exporter::default();
    let probe = |module: &str, url: &str| {
        let request = ProbeRequest::new(&modules, module, url, &[]).expect("the module is there");
        let found = block_on(exporter.probe(request));
        let found = found.expect("the queue is not full");
        Verdict {
            detail: found.log.join("; "),
            ..measured(&found.metrics)
        }
    };
    with_both_modules(fixture, probe)
}

pub(crate) fn blackbox(fixture: &Fixture, modules: &TempFile, program: &Path) -> Vec<Results> {
    let exporter = Blackbox::start(program, modules.path());
    let probe = |module: &str, url: &str| {
        let response = exporter.get(&format!("/probe?debug=true&module={module}&target={url}"));
        Verdict {
            detail: logged_errors(&response),
            ..measured(&response)
        }
    };
    with_both_modules(fixture, probe)
}

fn with_both_modules(fixture: &Fixture, probe: impl Fn(&str, &str) -> Verdict) -> Vec<Results> {
    let results = fixture.urls.iter().map(|url| Results {
        status: probe("status", url),
        body: probe("body", url),
    });
    results.collect()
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
