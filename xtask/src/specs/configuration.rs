//! The specs' configurations, their expected results, and the table of actual results.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use super::tlc::{Check, Run, Tlc};
use crate::process::root;

pub(super) const HEAD: &str =
    "| configuration | must | came out | states | distinct | seconds |\n|---|---|---|---|---|---|";
const RULE: &str = "|---|---|---|---|---|---|";

/// One `.cfg`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Configuration {
    /// The file name without its extension.
    name: String,
    /// The property that must be violated, if any.
    must_fail: Option<String>,
    /// The temporal properties that it names.
    properties: Vec<String>,
}

impl Configuration {
    fn read(name: &str, text: &str) -> Result<Self> {
        let first = text.lines().next().unwrap_or_default();
        let must_fail = match first.strip_prefix("\\* must ") {
            Some("hold") => None,
            Some(rest) => Some(
                rest.strip_prefix("fail: ")
                    .with_context(|| format!("{name}.cfg: first line is {first:?}"))?
                    .to_owned(),
            ),
            None => {
                bail!("{name}.cfg: first line must be `\\* must hold` or `\\* must fail: NAME`")
            }
        };

        let properties = text
            .lines()
            .filter_map(|line| {
                line.strip_prefix("PROPERTIES ")
                    .or_else(|| line.strip_prefix("PROPERTY "))
            })
            .flat_map(|line| line.split_whitespace().map(str::to_owned))
            .collect();
        Ok(Self {
            name: name.to_owned(),
            must_fail,
            properties,
        })
    }

    /// The module that it configures.
    fn spec(&self) -> &str {
        self.name.split('_').next().unwrap_or(&self.name)
    }

    /// The files that decide its result.
    pub(super) fn files(&self) -> [String; 2] {
        [format!("{}.cfg", self.name), format!("{}.tla", self.spec())]
    }

    pub(super) fn check(&self, tlc: &Tlc) -> Result<Row> {
        let run = tlc.run(&Check {
            folder: &root().join("specs"),
            module: self.spec(),
            config: &self.name,
            name: &self.name,
            // TLC finds a counterexample quickly.
            is_short: self.must_fail.is_some(),
        })?;
        Ok(self.evaluate(&run))
    }

    /// Whether `run` had the expected result.
    fn evaluate(&self, run: &Run) -> Row {
        // TLC does not name a violated temporal property, so there must be only one.
        let violated = run.violated.clone().or_else(|| {
            (run.is_temporal && self.properties.len() == 1).then(|| self.properties[0].clone())
        });
        let actual = match (&violated, run.holds) {
            (None, true) => "holds".to_owned(),
            // Configurations with larger constants may run until the time limit.
            (None, false) if run.is_timed_out && self.name.ends_with("_long") => {
                "holds so far".to_owned()
            }
            (Some(name), false) => format!("{name} fails"),
            _ => format!("broke: {}", run.first_error),
        };

        Row {
            name: self.name.clone(),
            must: self
                .must_fail
                .as_ref()
                .map_or_else(|| "hold".to_owned(), |name| format!("fail {name}")),
            is_expected: !actual.starts_with("broke") && violated == self.must_fail,
            actual,
            states: run.states,
            distinct: run.distinct,
            seconds: run.seconds,
        }
    }
}

#[derive(Debug)]
pub(super) struct Row {
    pub(super) name: String,
    must: String,
    pub(super) actual: String,
    pub(super) is_expected: bool,
    states: u64,
    distinct: u64,
    seconds: u64,
}

impl Row {
    pub(super) fn line(&self) -> String {
        format!(
            "| {} | {} | {} | {} | {} | {} |",
            self.name, self.must, self.actual, self.states, self.distinct, self.seconds
        )
    }
}

/// The configurations in `folder` whose names contain `only`. Those that must hold come first,
/// because they take longest.
pub(super) fn all(folder: &Path, only: &str, long: bool) -> Result<Vec<Configuration>> {
    let mut files: Vec<PathBuf> = fs::read_dir(folder)
        .with_context(|| folder.display().to_string())?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<Result<_, _>>()?;
    files.retain(|file| file.extension().is_some_and(|end| end == "cfg"));
    files.sort();
    let mut found = Vec::new();
    for file in files {
        let name = file
            .file_stem()
            .and_then(|stem| stem.to_str())
            .context("a configuration's file name is not valid UTF-8")?;
        if !name.contains(only) || (name.ends_with("_long") && !long) {
            continue;
        }
        found.push(Configuration::read(name, &fs::read_to_string(&file)?)?);
    }
    if found.is_empty() {
        bail!("no configuration found in {}", folder.display());
    }
    found.sort_by_key(|configuration| configuration.must_fail.is_some());
    Ok(found)
}

const BEGIN: &str = "<!-- written by cargo xtask specs --write -->";
const END: &str = "<!-- end -->";

/// Updates the table in `file` with `rows`, and keeps the other rows.
pub(super) fn write_table(file: &Path, rows: &[Row]) -> Result<()> {
    let text = fs::read_to_string(file).with_context(|| file.display().to_string())?;
    let (before, rest) = text
        .split_once(BEGIN)
        .context("README.md has no start marker for the table")?;
    let (table, after) = rest
        .split_once(END)
        .context("README.md has no end marker for the table")?;
    let folder = file
        .parent()
        .context("the table's file has no parent directory")?;
    let lines = merged(table, rows, |name| {
        folder.join(format!("{name}.cfg")).is_file()
    });
    let text = format!("{before}{BEGIN}\n{HEAD}\n{lines}{END}{after}");
    fs::write(file, text).with_context(|| file.display().to_string())
}

/// Merges `rows` into the lines of `table`, sorted by name.
fn merged(table: &str, rows: &[Row], is_there: impl Fn(&str) -> bool) -> String {
    let old = table.lines().skip_while(|line| *line != RULE).skip(1);
    let named = old.filter_map(|line| Some((line.split(' ').nth(1)?.to_owned(), line.to_owned())));
    let mut lines: BTreeMap<String, String> = named.filter(|(name, _)| is_there(name)).collect();
    lines.extend(rows.iter().map(|row| (row.name.clone(), row.line())));
    lines
        .into_values()
        .fold(String::new(), |all, line| all + &line + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failing(property: &str) -> Configuration {
        let text = format!("\\* must fail: {property}\nSPECIFICATION Spec\nPROPERTY Converges\n");
        Configuration::read("Swim_x", &text).unwrap()
    }

    fn run(holds: bool, violated: Option<&str>, is_temporal: bool) -> Run {
        Run {
            holds,
            violated: violated.map(str::to_owned),
            is_temporal,
            ..Run::default()
        }
    }

    /// Whether `run` is the expected result of a variant that must violate `property`.
    fn is_expected(property: &str, run: &Run) -> bool {
        failing(property).evaluate(run).is_expected
    }

    #[test]
    fn a_variant_that_passes_is_wrong() {
        assert!(!is_expected("Converges", &run(true, None, false)));
    }

    #[test]
    fn a_variant_must_fail_by_the_named_property() {
        assert!(is_expected("Converges", &run(false, None, true)));
        assert!(!is_expected("Clean", &run(false, None, true)));
        let clean = run(false, Some("Clean"), false);
        assert!(is_expected("Clean", &clean));
        assert!(!is_expected("Converges", &clean));
    }

    #[test]
    fn a_run_with_an_error_never_passes() {
        let holding = Configuration::read("Swim_x", "\\* must hold\n").unwrap();
        assert!(holding.evaluate(&run(true, None, false)).is_expected);
        assert!(!holding.evaluate(&run(false, None, false)).is_expected);
        assert!(!is_expected("Converges", &run(false, None, false)));
    }

    #[test]
    fn only_a_long_check_that_must_hold_may_be_cut_off() {
        let cut_off = Run {
            is_timed_out: true,
            ..Run::default()
        };
        let read = |name, text| Configuration::read(name, text).unwrap();
        let long = read("Swim_x_long", "\\* must hold\n").evaluate(&cut_off);
        assert!(long.is_expected && long.actual == "holds so far");
        assert!(
            !read("Swim_x", "\\* must hold\n")
                .evaluate(&cut_off)
                .is_expected
        );
        let failing = read("Swim_x_long", "\\* must fail: Clean\n");
        assert!(!failing.evaluate(&cut_off).is_expected);
    }

    #[test]
    fn a_configuration_without_an_expected_result_is_rejected() {
        assert!(Configuration::read("Swim_x", "SPECIFICATION Spec\n").is_err());
        assert!(Configuration::read("Swim_x", "\\* must be nice\n").is_err());
    }

    #[test]
    fn the_spec_name_ends_at_the_first_underscore() {
        assert_eq!(failing("Converges").spec(), "Swim");
    }

    #[test]
    fn rows_of_skipped_checks_are_kept_while_their_configurations_exist() {
        let row = failing("Converges").evaluate(&run(false, None, true));
        let table = format!("\n{HEAD}\n| Old | hold | holds | 1 | 1 | 1 |\n| Swim_a | hold |\n");
        let merged = merged(&table, &[row], |name| name != "Old");
        let lines: Vec<&str> = merged.lines().collect();
        assert_eq!(lines.len(), 2);
        assert!(lines[0].starts_with("| Swim_a |"));
        assert!(lines[1].starts_with("| Swim_x | fail Converges |"));
    }
}
