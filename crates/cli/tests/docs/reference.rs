//! Compares the reference pages with the product, and checks the links between pages.

use std::collections::BTreeSet;
use std::fs;

use health::{InconclusiveReason, Reason};
use serde_json::Value;

use super::{Sandbox, WAIT_FOR_NODE, assert_success, page, pages, root};

/// Starts a node and returns its response to `GET path`.
fn get(sandbox: &Sandbox, path: &str) -> String {
    let output = sandbox.run(&format!(
        "roundsman run examples/quickstart.yaml &\n{WAIT_FOR_NODE}\n\
         curl -fsS http://127.0.0.1:7717{path}"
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

/// Returns the destinations of a page's relative links.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let prose = text.split("```").step_by(2);
    let starts = prose.flat_map(|prose| prose.split("](").skip(1));
    let links = starts.filter_map(|rest| rest.split(')').next());
    links.filter(|link| !link.contains("://"))
}

/// Returns the anchors that GitHub derives from a page's headings.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    let lines = text.split("```").step_by(2).flat_map(str::lines);
    lines.filter(|line| line.starts_with('#')).map(|line| {
        let title = line.trim_start_matches('#').trim().to_lowercase();
        let is_kept = |c: &char| c.is_alphanumeric() || "-_ ".contains(*c);
        let kept: String = title.chars().filter(is_kept).collect();
        kept.replace(' ', "-")
    })
}

#[test]
fn links_lead_to_existing_files_and_headings() {
    let others = ["ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md"];
    let others = others.map(|path| (path.to_owned(), page(path)));
    let mut broken = Vec::new();
    for (path, text) in pages().into_iter().chain(others) {
        let source = root().join(&path);
        for link in links(&text) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = match file {
                "" => source.clone(),
                file => source.with_file_name(file),
            };
            let has_anchor = |text: String| anchors(&text).any(|found| found == anchor);
            let is_valid = match anchor {
                "" => target.exists(),
                _ => fs::read_to_string(&target).is_ok_and(has_anchor),
            };
            if !is_valid {
                broken.push(format!("{path}: {link}"));
            }
        }
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

#[test]
fn index_links_to_every_page() {
    let (index, pages) = (page("docs/README.md"), pages());
    let linked = links(&index).filter(|link| !link.starts_with(".."));
    let paths = pages.iter().map(|(path, _)| path);
    let paths = paths.filter_map(|path| path.strip_prefix("docs/"));
    let paths = paths.filter(|path| *path != "README.md");
    assert_documents("docs/README.md", &linked.collect(), &paths.collect());
}

/// The campaign runs the file, and users copy the text.
#[test]
fn the_readme_and_the_docker_guide_show_the_compose_file_that_is_tested() {
    let file = page("compose.yaml");
    let settings = &file[file.find("name:").expect("a project name")..];
    assert!(page("README.md").contains(settings));
    assert!(page("docs/guides/docker.md").contains(settings));
}
