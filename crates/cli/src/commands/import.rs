//! `import`: converts another tool's config, and prints it or saves it on a running node.

use std::path::PathBuf;

use api::{ImportItem, ImportOutcome, ImportRequest, ImportResult, ItemSettings};
use clap::{Args, ValueEnum};
use import::Source;

use crate::client::Client;
use crate::failure::Failure;
use crate::out;
use crate::table::plain;

/// Arguments of `import`.
#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Tool to import from
    #[arg(value_enum, value_name = "TOOL")]
    from: Origin,

    /// Files to convert. For prometheus, also specify the blackbox_exporter module files
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,

    /// Save the items on a running node; for kuma, gatus and list (requires the API token)
    #[arg(long)]
    apply: bool,

    /// Show what --apply would do, and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// The tool whose configuration is imported.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Origin {
    /// Gatus YAML config
    Gatus,
    /// Uptime Kuma database (kuma.db), data directory or JSON backup
    Kuma,
    /// blackbox_exporter module file
    Blackbox,
    /// Prometheus scrape configs
    Prometheus,
    /// URL, host:port or name=URL lines, or a CSV file such as UptimeRobot's export
    List,
}

pub(crate) fn import(
    node: impl FnOnce() -> Result<Client, Failure>,
    options: &Import,
) -> Result<(), Failure> {
    let source = match options.from {
        Origin::Gatus => Source::Gatus,
        Origin::List => Source::List,
        Origin::Kuma => Source::Kuma,
        Origin::Blackbox => Source::Blackbox,
        Origin::Prometheus => Source::Prometheus,
    };
    match source {
        _ if !options.apply && !options.dry_run => print(source, &options.files),
        Source::Gatus | Source::List | Source::Kuma => apply(&node()?, source, options),
        Source::Blackbox | Source::Prometheus => Err(Failure::Input(
            "only kuma, gatus and list can be imported into a running node; omit --apply and \
             --dry-run to get a config file"
                .to_owned(),
        )),
    }
}

/// The text comes from the input files, and may contain terminal escape sequences.
fn warn(line: &str) {
    out::eprint_line(line.replace(char::is_control, " "));
}

fn print(source: Source, files: &[PathBuf]) -> Result<(), Failure> {
    let imported = import::import(source, files).map_err(Failure::Config)?;
    out::bytes(imported.config.as_bytes());
    imported.columns.iter().for_each(|it| warn(it));
    for cause in &imported.causes {
        warn(&format!("warning: {}", cause.text));
        if let Some(items) = cause.first_items() {
            warn(&format!("  affects {items}"));
        }
    }
    if source != Source::Blackbox {
        out::eprint_line(format!("checks: {}", imported.counts));
    }
    match imported.errors.is_empty() {
        true => Ok(()),
        false => Err(Failure::Config(imported.errors)),
    }
}

fn apply(node: &Client, source: Source, options: &Import) -> Result<(), Failure> {
    let converted = import::items(source, &options.files).map_err(Failure::Config)?;
    converted.columns.iter().for_each(|it| warn(it));
    for cause in &converted.causes {
        warn(&format!("warning: {}", cause.text));
        if !cause.items.is_empty() {
            warn(&format!("  affects {}", cause.items.join(", ")));
        }
    }
    out::eprint_line(format!("checks: {}", converted.counts));
    if converted.items.is_empty() {
        return Err(Failure::Other("there is nothing to import".to_owned()));
    }
    let items = converted.items.into_iter().map(|it| ImportItem {
        section: it.section.to_owned(),
        name: it.name,
        settings: ItemSettings(it.settings),
    });
    let outcomes = send(node, items.collect(), options.dry_run)?;
    let verb = if options.dry_run {
        "would be added"
    } else {
        "added"
    };
    for item in &outcomes {
        let result = match (&item.error, &*item.outcome) {
            (Some(error), _) => format!("cannot be added: {error}"),
            (None, ImportOutcome::EXISTS) => "already exists".to_owned(),
            (None, _) => verb.to_owned(),
        };
        let name = if item.name.is_empty() {
            "/status"
        } else {
            &item.name
        };
        out::print_line(plain(&format!("{name} ({}): {result}", item.description)));
    }
    let count = |outcome: &str| outcomes.iter().filter(|it| it.outcome == outcome).count();
    let added = count(ImportOutcome::ADDED);
    let existing = count(ImportOutcome::EXISTS);
    out::print_line(format!("{added} {verb}, {existing} already existed"));
    match count(ImportOutcome::FAILED) {
        0 => Ok(()),
        failed => Err(Failure::Other(format!(
            "{failed} cannot be added; remove the causes and import again"
        ))),
    }
}

/// Adds the items that do not exist yet, and returns the outcome of each.
pub(crate) fn send(
    node: &Client,
    items: Vec<ImportItem>,
    dry_run: bool,
) -> Result<Vec<ImportOutcome>, Failure> {
    let response = node.upload("/v1/import", &ImportRequest { items, dry_run })?;
    Ok(node.decode::<ImportResult>(&response)?.items)
}
