//! Compares native checks and `/probe` with curl and Prometheus' blackbox_exporter on a few hundred
//! unusual servers.
//!
//! Every difference needs an entry with its reason in `differences.rs`. An unused entry also fails
//! the test.

mod clients;
mod differences;
mod fixture;
mod network;
mod servers;

use std::collections::BTreeSet;
use std::thread;

use clients::{blackbox, curl, modules, probe_endpoint, roundsman};
use differences::{DIFFERENCES, Difference, METRICS};
use fixture::Fixture;

#[test]
fn results_match_curl_and_blackbox_exporter() {
    let curl_path = testkit::program("ROUNDSMAN_TEST_CURL", "curl");
    let exporter = testkit::program("ROUNDSMAN_TEST_BLACKBOX", "prometheus-blackbox-exporter");
    let (Some(curl_path), Some(exporter)) = (curl_path, exporter) else {
        return;
    };
    if !testkit::enter_network() {
        return;
    }
    network::prepare();
    let fixture = Fixture::open(servers::all());
    let modules = modules(&fixture);
    let (ours, peers) = thread::scope(|scope| {
        let curl = scope.spawn(|| curl(&fixture, &curl_path));
        let exporter = scope.spawn(|| blackbox(&fixture, &modules, &exporter));
        let ours = roundsman(&fixture);
        let curl = curl.join().expect("the curl thread finishes");
        let exporter = exporter.join().expect("the exporter thread finishes");
        (ours, [("curl", curl), ("blackbox_exporter", exporter)])
    });
    // Guards against a setup in which every probe fails, or every probe passes.
    let passed = ours.iter().filter(|results| results.status.passed).count();
    let failed = ours.len() - passed;
    assert!(passed > 100 && failed > 100, "{passed} and {failed}");
    let mut errors = Vec::new();
    let mut used = vec![false; DIFFERENCES.len()];
    for (at, name) in fixture.names.iter().enumerate() {
        for (peer, theirs) in &peers {
            for (what, our, their) in [
                ("status", &ours[at].status, &theirs[at].status),
                ("body", &ours[at].body, &theirs[at].body),
            ] {
                if our.passed == their.passed {
                    continue;
                }
                let fits = |row: &Difference| row.fits(name, peer, what, our.passed);
                match DIFFERENCES.iter().position(fits) {
                    Some(row) => used[row] = true,
                    None => errors.push(format!("{name}, {what}: roundsman {our}, {peer} {their}")),
                }
            }
        }
    }
    let (_, exporter) = &peers[1];
    for (at, found) in probe_endpoint(&fixture, &modules).iter().enumerate() {
        for (what, our, their) in [
            ("status", &found.status, &exporter[at].status),
            ("body", &found.body, &exporter[at].body),
        ] {
            // Different results imply different metrics, and that difference is already explained.
            let name = &fixture.names[at];
            let is_explained = |row: &Difference| row.fits(name, peers[1].0, what, our.passed);
            if our.passed != their.passed && DIFFERENCES.iter().any(is_explained) {
                continue;
            }
            let names = our.metrics.keys().chain(their.metrics.keys());
            let names: BTreeSet<&String> = names.collect();
            for metric in names {
                let (ours, theirs) = (our.metrics.get(metric), their.metrics.get(metric));
                let is_known = |(servers, known): &(&str, &str)| {
                    name.starts_with(servers) && metric.starts_with(known)
                };
                if ours != theirs && !METRICS.iter().any(is_known) {
                    errors.push(format!(
                        "{name}, {what}, {metric}: /probe has {ours:?} ({our}), the exporter {theirs:?} ({their})"
                    ));
                }
            }
        }
    }
    for (row, _) in DIFFERENCES.iter().zip(used).filter(|(_, used)| !used) {
        errors.push(format!("unused entry: {row:?}"));
    }
    assert!(
        errors.is_empty(),
        "{} differences\n{}",
        errors.len(),
        errors.join("\n")
    );
}
