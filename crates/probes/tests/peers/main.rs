//! A few hundred servers, each odd in its own way, asked by roundsman, by curl and by
//! Prometheus' blackbox_exporter side by side.
//!
//! What two others agree on is what users see in their browser and in the tool they come from. Where
//! roundsman says otherwise, `differences.rs` says why; a difference without a row there is a fault,
//! and so is a row that nothing needs any more.

mod askers;
mod differences;
mod ground;
mod servers;
mod stand;

use std::collections::BTreeSet;
use std::thread;

use askers::{blackbox, curl, modules, roundsman, stand_in};
use differences::{DIFFERENCES, Difference, FIGURES};
use stand::Stand;

#[test]
fn every_server_is_judged_as_others_judge_it_or_a_row_says_why_not() {
    let curl_path = testkit::program("ROUNDSMAN_TEST_CURL", "curl");
    let exporter = testkit::program("ROUNDSMAN_TEST_BLACKBOX", "prometheus-blackbox-exporter");
    let (Some(curl_path), Some(exporter)) = (curl_path, exporter) else {
        return;
    };
    if !testkit::enter_network() {
        return;
    }
    ground::prepare();
    let stand = Stand::open(servers::all());
    let modules = modules(&stand);
    let (ours, peers) = thread::scope(|scope| {
        let curl = scope.spawn(|| curl(&stand, &curl_path));
        let exporter = scope.spawn(|| blackbox(&stand, &modules, &exporter));
        let ours = roundsman(&stand);
        let curl = curl.join().expect("curl was asked");
        let exporter = exporter.join().expect("the exporter was asked");
        (ours, [("curl", curl), ("blackbox_exporter", exporter)])
    });
    // Nobody's verdict is compared if nobody was asked.
    let passed = ours.iter().filter(|asked| asked.status.passed).count();
    let failed = ours.len() - passed;
    assert!(passed > 100 && failed > 100, "{passed} and {failed}");
    let mut faults = Vec::new();
    let mut used = vec![false; DIFFERENCES.len()];
    for (at, name) in stand.names.iter().enumerate() {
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
                    None => faults.push(format!("{name}, {what}: roundsman {our}, {peer} {their}")),
                }
            }
        }
    }
    let (_, exporter) = &peers[1];
    for (at, found) in stand_in(&stand, &modules).iter().enumerate() {
        for (what, our, their) in [
            ("status", &found.status, &exporter[at].status),
            ("body", &found.body, &exporter[at].body),
        ] {
            // What is judged otherwise is measured otherwise; the row above says why.
            let name = &stand.names[at];
            let is_explained = |row: &Difference| row.fits(name, peers[1].0, what, our.passed);
            if our.passed != their.passed && DIFFERENCES.iter().any(is_explained) {
                continue;
            }
            let names = our.figures.keys().chain(their.figures.keys());
            let names: BTreeSet<&String> = names.collect();
            for figure in names {
                let (ours, theirs) = (our.figures.get(figure), their.figures.get(figure));
                let is_known = |(servers, known): &(&str, &str)| {
                    name.starts_with(servers) && figure.starts_with(known)
                };
                if ours != theirs && !FIGURES.iter().any(is_known) {
                    faults.push(format!(
                        "{name}, {what}, {figure}: /probe says {ours:?} ({our}), the exporter {theirs:?} ({their})"
                    ));
                }
            }
        }
    }
    for (row, _) in DIFFERENCES.iter().zip(used).filter(|(_, used)| !used) {
        faults.push(format!("nothing needs the row {row:?}"));
    }
    assert!(
        faults.is_empty(),
        "{} faults\n{}",
        faults.len(),
        faults.join("\n")
    );
}
