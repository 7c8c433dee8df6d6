//! `diff`: prints what a config would change in the running cluster. The node compares them.

mod probe;

use std::path::PathBuf;
use std::process::ExitCode;

use api::{Change, ConfigDiff, ConfigFile, DiffRequest};
use clap::Args;
use serde_json::{Value, json};

use crate::client::{Client, RequestError, error_line};
use crate::failure::Failure;
use crate::out;
use crate::table::{cut, plain, scalar, text, thousands};

const REFUSED: u8 = 2;
const DIFFERENT: u8 = 3;
const CHECK_FAILS: u8 = 4;
/// The maximum width of a value in text output.
const VALUE_MAX: usize = 200;

/// Arguments of `diff`.
#[derive(Debug, Args)]
pub(crate) struct Diff {
    /// Path of the new config file or directory
    config: PathBuf,

    /// Run the new and changed checks once from this machine, without alerts, and compare the
    /// results with the current states
    #[arg(long)]
    probe: bool,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn diff(node: &Client, options: &Diff) -> Result<ExitCode, Failure> {
    let files = config::read(&options.config).map_err(Failure::Config)?;

    let copies = files
        .iter()
        .cloned()
        .map(|(name, text)| ConfigFile { name, text });
    let body = DiffRequest {
        files: copies.collect(),
    };
    let mut document = match node.upload("/v1/config/diff", &body) {
        Err(RequestError::Problem { status: 404, .. }) => {
            let text = "the node does not support `diff`; upgrade it";
            return Err(Failure::Other(text.to_owned()));
        }
        result => result?,
    };

    if !document["changes"].is_array() {
        let text = "unexpected response; check that --api is the address of a roundsman node";
        return Err(Failure::Other(text.to_owned()));
    }
    let report: ConfigDiff = node.decode(&document)?;

    let mut status = match () {
        () if !report.errors.is_empty() => REFUSED,
        () if report.changes.len() + report.restart.len() + report.unknown_variables.len() > 0 => {
            DIFFERENT
        }
        () => 0,
    };
    if !options.json {
        print(&report, status);
    }

    if options.probe && status != REFUSED {
        let trials = probe::run(&files, &report)?;
        if trials.iter().any(probe::Trial::is_new_failure) {
            status = CHECK_FAILS;
        }
        if options.json {
            document["probes"] = json!({ "from": &*config::host_name(), "items": trials });
        } else {
            probe::print(&trials);
        }
    }

    if options.json {
        // The values are needed only to run the checks, and one in `send_hex` may be a secret.
        document.as_object_mut().map(|it| it.remove("variables"));
        out::json(&document);
    }
    Ok(ExitCode::from(status))
}

fn print(report: &ConfigDiff, status: u8) {
    let node = plain(&report.node);
    let changes = &report.changes;
    let mut lines: Vec<String> = changes.iter().flat_map(change_lines).collect();
    let list = |names: &[String]| (!names.is_empty()).then(|| plain(&names.join(", ")));

    lines.extend(
        list(&report.restart).map(|keys| format!("! restart of '{node}' required: {keys}")),
    );
    let unknown = Vec::from_iter(report.unknown_variables.clone());
    let unknown = list(&unknown).filter(|_| status != REFUSED);
    lines.extend(unknown.map(|names| {
        format!(
            "! compared with stand-ins, because the node does not reveal these variables: {names}"
        )
    }));
    lines.extend(report.notes.iter().map(|note| format!("! {}", plain(note))));
    let warnings = report.warnings.iter();
    lines.extend(warnings.map(|warning| format!("! warning: {}", plain(warning))));

    let count = |kind: &str| {
        let is_counted = |it: &&Change| it.section == "targets" && it.change == kind;
        let count = changes.iter().filter(is_counted).count();
        format!("{} {kind}", thousands(count as u64))
    };
    let counts = ["added", "changed", "removed"].map(count).join(", ");
    let unchanged = thousands(report.unchanged as u64);
    if status == 0 {
        lines.push(format!("no differences; targets: {unchanged} unchanged"));
    } else if status != REFUSED || !changes.is_empty() {
        lines.push(format!("targets: {counts}, {unchanged} unchanged"));
    }

    if !lines.is_empty() {
        out::print_line(lines.join("\n"));
    }
    if status == REFUSED {
        let errors = report.errors.iter();
        errors.map(error_line).for_each(out::eprint_line);
        out::eprint_line(format!("roundsman: node '{node}' would refuse this config"));
    }
}

pub(crate) fn change_lines(change: &Change) -> Vec<String> {
    let sign = match &*change.change {
        "added" => '+',
        "removed" => '-',
        _ => '~',
    };
    let subject = match (plain(&change.section), text(change.name.as_deref())) {
        (section, name) if section == "targets" => name,
        (section, name) if name.is_empty() => format!("{section}:"),
        (section, name) => format!("{section}: {name}"),
    };
    let collision = match change.collision.as_deref() {
        Some("overrides_api") => " (overrides the target that was created through the API)",
        Some("overrides_discovered") => " (overrides a discovered target)",
        Some(_) => " (the API or discovered target with this name applies again)",
        None => "",
    };

    let value = |value: &Value| match value {
        Value::Null => "(not set)".to_owned(),
        value => cut(&plain(&scalar(value)), VALUE_MAX),
    };
    let keys = change.keys.iter().map(|key| {
        let name = plain(&key.key);
        let old = value(&key.old);
        let new = value(&key.new);
        if key.old == key.new {
            format!("    {name}: {old} (hidden value changed)")
        } else {
            format!("    {name}: {old} -> {new}")
        }
    });

    let head = format!("{sign} {subject}{collision}");
    std::iter::once(head).chain(keys).collect()
}
