//! `import`: converts another tool's config, and prints it or saves it on a running node.

use std::path::PathBuf;

use api::{ImportItem, ImportOutcome, ImportRequest, ImportResult};
use clap::{Args, ValueEnum};
use import::{APPRISE_URL, Cause, Items, Options, Refusal, Report, Source, Summary};
use service::edits::import::own_files;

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

    /// With --apply or --dry-run, take Gatus' variables and APPRISE_URL from this environment
    #[arg(long)]
    env: bool,

    /// Import Uptime Kuma's unsupported servers, such as MongoDB, as checks of their TCP port
    #[arg(long)]
    port_checks: bool,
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
    for file in &options.files {
        if let Some(explanation) = own_files::explain_file(file) {
            return Err(Failure::Input(format!("{}: {explanation}", file.display())));
        }
    }

    let source = match options.from {
        Origin::Gatus => Source::Gatus,
        Origin::List => Source::List,
        Origin::Kuma => Source::Kuma,
        Origin::Blackbox => Source::Blackbox,
        Origin::Prometheus => Source::Prometheus,
    };
    match source {
        _ if !options.apply && !options.dry_run => print(source, options),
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

fn print(source: Source, options: &Import) -> Result<(), Failure> {
    if options.env {
        return Err(Failure::Input(
            "a config file keeps its variables; add --apply or --dry-run, or omit --env".to_owned(),
        ));
    }

    let choices = Options {
        port_checks: options.port_checks,
        ..Options::default()
    };
    let imported = import::import_with(source, &options.files, choices).map_err(Failure::Config)?;
    out::bytes(imported.config.as_bytes());

    if matches!(source, Source::Gatus | Source::Kuma | Source::List) {
        warn(imported.why_empty.as_ref().unwrap_or(&imported.headline));
    }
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

    if imported.errors.is_empty() {
        Ok(())
    } else {
        Err(Failure::Config(imported.errors))
    }
}

fn apply(node: &Client, source: Source, options: &Import) -> Result<(), Failure> {
    let choices = Options {
        values: &|name| options.env.then(|| std::env::var(name).ok()).flatten(),
        port_checks: options.port_checks,
    };
    let Items { items, report } =
        import::items(source, &options.files, choices).map_err(|refusal| match refusal {
            Refusal::Invalid(errors) => Failure::Config(errors),
            Refusal::TooMany(_) => Failure::Other(refusal.to_string()),
        })?;

    if let Some(why) = &report.why_empty {
        print_causes(
            "Not imported",
            &report.summary(&ImportResult::default()).not_imported,
        );
        print_hints(&report, options);
        return Err(Failure::Other(plain(why)));
    }

    let result = send(node, items, options.dry_run)?;

    let summary = report.summary(&result);
    warn(&summary.headline);
    summary.left_behind.into_iter().for_each(warn);
    print_causes("Not imported", &summary.not_imported);
    print_hints(&report, options);
    print_causes("Check these", &summary.to_check);
    print_causes("Other differences", &summary.details);
    warn("");
    report.columns.iter().for_each(|it| warn(it));
    warn(&format!("checks: {}", report.counts));

    print_outcomes(&result.items, options)?;

    if report
        .variables
        .iter()
        .any(|it| it.name == APPRISE_URL && !it.is_given)
    {
        return Err(Failure::Other(format!(
            "a notification cannot be added without {APPRISE_URL}"
        )));
    }
    Ok(())
}

fn print_causes(heading: &str, causes: &[Cause]) {
    if !causes.is_empty() {
        out::eprint_line(format!("\n{heading}:"));
    }
    for cause in causes {
        warn(&format!("warning: {}", cause.text));
        if !cause.items.is_empty() {
            warn(&format!("  affects {}", cause.items.join(", ")));
        }
    }
}

/// Names the flags that would import more.
fn print_hints(report: &Report, options: &Import) {
    let missing = report
        .variables
        .iter()
        .filter(|it| !it.is_given && !it.has_default);
    let names = Vec::from_iter(missing.map(|it| &*it.name)).join(", ");
    if !names.is_empty() {
        warn(&format!(
            "hint: set {names} in the environment, and use --env"
        ));
    }
    if !report.servers.is_empty() && !options.port_checks {
        warn(&format!(
            "hint: --port-checks imports {} as port checks",
            report.servers.join(", ")
        ));
    }
}

/// Fails if an item cannot be added.
fn print_outcomes(outcomes: &[ImportOutcome], options: &Import) -> Result<(), Failure> {
    let verb = if options.dry_run {
        "would be added"
    } else {
        "added"
    };
    for item in outcomes {
        let mut result = match (&item.error, &*item.outcome) {
            (Some(error), _) => format!("cannot be added: {error}"),
            (None, _) if item.skipped.is_some() => "skipped".to_owned(),
            (None, ImportOutcome::EXISTS) => "already exists".to_owned(),
            (None, _) => verb.to_owned(),
        };
        if let Some(name) = &item.saved_as {
            result += &format!(" as '{name}'");
        }
        let name = Summary::name_of(item);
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
) -> Result<ImportResult, Failure> {
    let response = node.upload("/v1/import", &ImportRequest { items, dry_run })?;
    Ok(node.decode::<ImportResult>(&response)?)
}
