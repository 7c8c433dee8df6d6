//! Merges the JSON logs of all nodes into one chronological timeline.
//!
//! It reads the output of `--log-format json` and of the simulator. Where the logs show a response
//! before its request, it corrects the clock and reports that. For a simulator run with a planted
//! defect, it names the first line that differs from the run without the defect.
//!
//! Members of a rebalanser group count as nodes; [`holders`] lists who held each resource.

mod clocks;
mod holders;
mod line;
mod output;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use crate::process::cargo;
use line::Line;

/// The logs to read and the filters to apply.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// JSON log files of one cluster or group (one per node), or a directory that contains them
    files: Vec<PathBuf>,
    /// Show only this target, or this resource of a group
    #[arg(long, visible_alias = "resource")]
    target: Option<String>,
    /// Start time: a timestamp as in the logs, or seconds since the first line
    #[arg(long, value_name = "TIME")]
    from: Option<String>,
    /// End time, in the same format as --from
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Include debug and trace lines, such as single checks
    #[arg(long)]
    all: bool,
    /// Run this simulator scenario instead of reading files, for example `mixed:7` or `FILE:NAME`
    #[arg(
        long,
        alias = "course",
        value_name = "GENERATOR:SEED",
        conflicts_with = "files"
    )]
    scenario: Option<String>,
    /// Plant this defect, for example `VotesIgnored`, and report the first wrong step
    #[arg(long, value_name = "NAME", requires = "scenario")]
    mutation: Option<String>,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let Some(scenario) = &options.scenario else {
        if options.files.is_empty() {
            bail!("specify log files, or a simulator run with --scenario GENERATOR:SEED");
        }
        return print(&read(&options.files)?, options);
    };
    let baseline = simulate(scenario, None)?;
    let Some(defect) = &options.mutation else {
        return print(&baseline, options);
    };
    let mutated = simulate(scenario, Some(defect))?;
    print(&mutated, options)?;
    println!("{}", output::first_divergence(&mutated, &baseline));
    Ok(())
}

/// Runs the simulator, which prints each log line after the name of its node.
fn simulate(scenario: &str, defect: Option<&str>) -> Result<Vec<Line>> {
    let mut command = cargo(&[
        "run",
        "--quiet",
        "-p",
        "roundsman-sim",
        "--example",
        "explore",
        "--",
    ]);
    let output = crate::process::read(command.args(["logs", scenario]).args(defect))?;
    let lines = output.lines().filter_map(|line| line.split_once(' '));
    Ok(lines
        .flat_map(|(node, json)| line::read(node, json))
        .collect())
}

fn logs_in(directory: &Path) -> Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(directory)
        .with_context(|| format!("cannot read {}", directory.display()))?;
    let mut files = Vec::new();
    for entry in entries {
        files.push(entry?.path());
    }
    files.sort();
    Ok(files)
}

fn read(files: &[PathBuf]) -> Result<Vec<Line>> {
    let mut lines = Vec::new();
    for file in files {
        if file.is_dir() {
            let mut inside = logs_in(file)?;
            inside.retain(|path| path.is_file());
            lines.extend(read(&inside)?);
            continue;
        }
        let bytes =
            std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
        // The commands of `rebalanser run` share its log and may write invalid UTF-8.
        let text = String::from_utf8_lossy(&bytes);
        let stem = file.file_stem().map(|stem| stem.to_string_lossy());
        lines.extend(line::read(&stem.unwrap_or_default(), &text));
    }
    if lines.is_empty() {
        bail!("the files contain no JSON log lines; run the nodes with --log-format json");
    }
    Ok(lines)
}

fn print(lines: &[Line], options: &Options) -> Result<()> {
    let mut lines = lines.to_vec();
    let clocks = clocks::correct(&mut lines);
    lines.sort_by_key(|line| line.at);
    for note in &clocks {
        println!("{note}");
    }

    let first = lines.first().map_or(0, |line| line.at);
    let from = options
        .from
        .as_deref()
        .map(|t| parse_time(t, first))
        .transpose()?;
    let until = options
        .until
        .as_deref()
        .map(|t| parse_time(t, first))
        .transpose()?;
    let is_selected = |line: &&Line| {
        (options.all || !line.is_verbose())
            && from.is_none_or(|from| line.at >= from)
            && until.is_none_or(|until| line.at <= until)
            && options.target.as_ref().is_none_or(|t| line.concerns(t))
    };

    let chosen: Vec<&Line> = lines.iter().filter(is_selected).collect();
    for text in output::render(&chosen) {
        println!("{text}");
    }
    for text in holders::render(&lines, options.target.as_deref()) {
        println!("{text}");
    }

    let nodes: BTreeSet<&str> = lines.iter().map(|line| &*line.node).collect();
    println!(
        "{} of {} lines of {} nodes",
        chosen.len(),
        lines.len(),
        nodes.len()
    );
    Ok(())
}

/// Parses a timestamp, or seconds since `first`, into microseconds since the epoch.
fn parse_time(text: &str, first: u64) -> Result<u64> {
    if let Ok(seconds) = text.parse::<f64>() {
        let span = std::time::Duration::try_from_secs_f64(seconds)?;
        return Ok(first + u64::try_from(span.as_micros())?);
    }
    let at = text.parse().or_else(|_| format!("{text}Z").parse());
    let at: jiff::Timestamp = at.with_context(|| {
        format!("'{text}' must be a time such as 2026-01-31T12:00:00Z or a number of seconds")
    })?;
    Ok(u64::try_from(at.as_microsecond())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_a_timestamp_or_seconds_since_the_first_line() {
        assert_eq!(parse_time("2.5", 1_000_000).unwrap(), 3_500_000);
        assert_eq!(parse_time("1970-01-01T00:00:02Z", 9).unwrap(), 2_000_000);
        assert_eq!(parse_time("1970-01-01 00:00:02.25", 9).unwrap(), 2_250_000);
        for wrong in ["noon", "-1", "12:00"] {
            assert!(parse_time(wrong, 0).is_err(), "{wrong}");
        }
    }
}
