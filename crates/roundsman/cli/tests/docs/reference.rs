//! Compares the reference pages with the product.

use std::collections::BTreeSet;

use health::{InconclusiveReason, Reason};
use serde_json::Value;

use super::{Sandbox, WAIT_FOR_NODE, assert_success, page};

/// Starts a node and returns its response to `GET path`.
fn get(sandbox: &Sandbox, path: &str) -> String {
    let output = sandbox.run(&format!(
        "roundsman run examples/quickstart.yaml &\n{WAIT_FOR_NODE}\n\
         curl -fsS -H \"Authorization: Bearer $(cat roundsman-data/token)\" http://127.0.0.1:7717{path}"
    ));
    assert_success(&output);
    String::from_utf8(output.stdout).expect("UTF-8")
}

/// Returns the code spans in the first column of a page's tables.
fn table_keys(text: &str) -> impl Iterator<Item = &str> {
    let rows = text.lines().filter_map(|line| line.strip_prefix('|'));
    let cells = rows.filter_map(|row| row.split('|').next());
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2))
}

fn assert_documents(path: &str, documented: &BTreeSet<&str>, actual: &BTreeSet<&str>) {
    assert!(!actual.is_empty());
    let missing: Vec<_> = actual.difference(documented).collect();
    let obsolete: Vec<_> = documented.difference(actual).collect();
    assert!(
        missing.is_empty() && obsolete.is_empty(),
        "{path}: add {missing:?}, remove {obsolete:?}"
    );
}

#[test]
fn api_page_lists_exactly_the_routes_in_openapi_json() {
    let Some(sandbox) = Sandbox::new() else {
        return;
    };
    let openapi: Value = serde_json::from_str(&get(&sandbox, "/openapi.json")).expect("JSON");
    let mut routes = Vec::new();
    for (path, item) in openapi["paths"].as_object().expect("paths") {
        let keys = item.as_object().expect("a path item").keys();
        let methods = keys.filter(|key| *key != "parameters");
        routes.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    let path = "docs/reference/api.md";
    let text = page(path);
    let documented = table_keys(&text).filter(|key| key.contains(" /")).collect();
    let routes = routes.iter().map(String::as_str).collect();
    assert_documents(path, &documented, &routes);
}

/// A node declares every family with a `# TYPE` line, even if the family has no series.
#[test]
fn metrics_page_lists_exactly_the_exported_metrics() {
    let Some(sandbox) = Sandbox::new() else {
        return;
    };
    let metrics = get(&sandbox, "/metrics");
    let types = metrics.lines().filter_map(|l| l.strip_prefix("# TYPE "));
    let exported = types.filter_map(|line| line.split(' ').next()).collect();
    let path = "docs/reference/metrics.md";
    let text = page(path);
    let is_metric = |key: &&str| key.starts_with("roundsman_") || key.starts_with("probe_");
    let documented = table_keys(&text).filter(is_metric).collect();
    assert_documents(path, &documented, &exported);
}

#[test]
fn reasons_page_lists_exactly_the_reason_codes() {
    let failures = (0..=255)
        .map(Reason::from_stored)
        .chain([Reason::Unfinished]);
    let failures = failures.filter(|reason| *reason != Reason::None);
    let failures = failures.map(|reason| match reason {
        Reason::Timeout(_) => "timeout_PHASE".to_owned(),
        other => other.code().replace("_0", "_N"),
    });
    let doubts = InconclusiveReason::ALL.map(|doubt| doubt.description().replace(' ', "_"));
    let codes: Vec<String> = failures.chain(doubts).collect();
    let path = "docs/reference/reasons.md";
    let text = page(path);
    let (_, tables) = text.split_once("## Failure reasons").expect("the heading");
    let codes = codes.iter().map(String::as_str).collect();
    assert_documents(path, &table_keys(tables).collect(), &codes);
}

#[test]
fn guarantees_page_names_every_invariant_with_a_known_failure() {
    let known_failures = page("crates/testing/sim/known_failures.txt");
    let invariants: BTreeSet<&str> = known_failures
        .lines()
        .filter_map(|line| line.strip_prefix("scenario ")?.split_once('/'))
        .flat_map(|(invariants, _summary)| invariants.split(','))
        .collect();

    let path = "docs/reference/guarantees.md";
    let text = page(path);
    let missing: Vec<&str> = invariants
        .into_iter()
        .filter(|invariant| !text.contains(&format!("`{invariant}`")))
        .collect();
    assert!(
        missing.is_empty(),
        "{path}: say what the known failures of {missing:?} mean for an operator"
    );
}

/// The campaign runs the file, and users copy the text.
#[test]
fn the_readme_and_the_docker_guide_show_the_compose_file_that_is_tested() {
    let file = page("compose.yaml");
    let settings = &file[file.find("name:").expect("a project name")..];
    assert!(page("README.md").contains(settings));
    assert!(page("docs/guides/docker.md").contains(settings));
}
