//! Imports a Prometheus config, with the blackbox_exporter modules that its jobs use.

mod client;
mod discover;
mod job;
mod module;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf, absolute};
use std::time::Duration;

use config_reader::error::ConfigError;
use config_reader::{duration_text, quantity};

use crate::builder::{Builder, Entry, Harm, Keys, Message, Node, Warning};
use crate::file_error;
use crate::input::{Document, Input};
use job::Job;
use module::Modules;

/// Keys of `global` and of a job that concern only the scraped metrics.
const METRICS_KEYS: [&str; 11] = [
    "always_scrape_classic_histograms",
    "convert_classic_histograms_to_nhcb",
    "extra_scrape_metrics",
    "keep_dropped_targets",
    "metric_name_escaping_scheme",
    "metric_name_validation_scheme",
    "scrape_classic_histograms",
    "scrape_failure_log_file",
    "scrape_native_histograms",
    "scrape_protocols",
    "fallback_scrape_protocol",
];

/// Limits at which a scrape fails. They have no equivalent, and 0 disables them.
const LIMIT_KEYS: [&str; 6] = [
    "body_size_limit",
    "label_limit",
    "label_name_length_limit",
    "label_value_length_limit",
    "sample_limit",
    "target_limit",
];

/// Differences that no key of the input causes, and that can let a check pass where the original
/// fails. Each is reported once, if it applies to any target.
const SCRAPE_NOTE: &str = "a scrape job's check passes on status 200, whereas Prometheus also \
    fails if the response is not in a metrics format";
const EXPORTER_NOTE: &str = "probes run on the roundsman nodes instead of blackbox_exporter's \
    host, and try every address of a name, whereas the exporter fails if the first one fails";
const HTTP_NOTE: &str = "unlike blackbox_exporter, an http probe has its own User-Agent, decodes \
    the body before matching, does not wait for the end of a stream or of a large body that it \
    does not match, and sends no custom headers to another origin";
const DIALOGUE_NOTE: &str = "in a tcp dialogue, 'expect' also matches an unfinished line or \
    several lines, whereas blackbox_exporter matches one complete line";

struct Importer<'a> {
    builder: Builder,
    modules: Modules<'a>,
    /// The `defaults` of the output.
    defaults: Schedule,
    notes: BTreeSet<&'static str>,
}

pub(crate) fn convert(documents: &[Document]) -> Result<Builder, Vec<ConfigError>> {
    let has = |document: &Document, key| document.root().peek().get(key).is_some();
    let (configs, others): (Vec<&Document>, Vec<&Document>) = documents
        .iter()
        .partition(|it| has(it, "scrape_configs") || has(it, "scrape_config_files"));

    if let Some(first) = others.first()
        && configs.is_empty()
        && !others.iter().any(|it| has(it, "modules"))
    {
        let message =
            "expected a Prometheus config with 'scrape_configs' or a module file with 'modules'";
        return Err(file_error(first.file(), message));
    }

    // The global settings also apply to the files that a config includes.
    let main = configs.iter().find(|it| has(it, "scrape_config_files"));
    let global = |document: &Document| {
        let owner = main.filter(|_| !has(document, "global"));
        let global = owner.map_or(document, |it| *it).root().get("global");
        Schedule::PROMETHEUS.overridden(global)
    };

    let mut builder = Builder::default();
    let modules = Modules::read(&others, &mut builder);
    let first = configs.first().map(|it| global(it));
    let mut importer = Importer {
        builder,
        modules,
        defaults: first.unwrap_or(Schedule::PROMETHEUS).supported(),
        notes: BTreeSet::new(),
    };

    for &document in &configs {
        importer.settings(document.root());
        importer.jobs(document, global(document));
        importer.included(document, global(document), documents)?;
    }
    Ok(importer.finish())
}

impl Importer<'_> {
    /// Accounts for everything except the jobs.
    fn settings(&mut self, root: Input<'_>) {
        root.irrelevant(&["otlp", "remote_read", "remote_write"]);
        root.irrelevant(&["runtime", "storage", "tracing"]);
        let global = root.get("global");
        global.irrelevant(&["evaluation_interval", "query_log_file", "rule_query_offset"]);
        ignore_metrics(global);
        if !root.get("rule_files").strings().is_empty() {
            self.builder.skip_key(
                "'rule_files' (set 'fall' for a rule's 'for', and 'expect' or 'warn' for rules on \
                 latency or certificates)",
            );
        }
        if root.get("alerting").exists() {
            root.irrelevant(&["alerting"]);
            let key = "'alerting' (NO ALERT IS SENT until you add a sink to 'alerts')";
            let mut warning = Warning::not_imported(key);
            warning.harm = Harm::LostAlerts;
            self.builder.skip(warning);
        }
    }

    fn jobs(&mut self, document: &Document, global: Schedule) {
        for input in document.root().get("scrape_configs").items() {
            self.job(input, &folder(document), global);
        }
    }

    /// Imports the jobs of `scrape_config_files`, unless their file is among `given`.
    fn included(
        &mut self,
        document: &Document,
        global: Schedule,
        given: &[Document],
    ) -> Result<(), Vec<ConfigError>> {
        let mut seen: Vec<_> = given
            .iter()
            .map(|it| it.file().canonicalize().ok())
            .collect();

        for pattern in document.root().get("scrape_config_files").strings() {
            let files = matching(&folder(document).join(&pattern));
            if files.is_empty() {
                self.builder.skip_key(Message::new(
                    "{} of 'scrape_config_files' (no file matches; add the files to the \
                     command)",
                    [Message::quoted(pattern)],
                ));
            }

            for path in files {
                if seen.contains(&path.canonicalize().ok()) {
                    continue;
                }
                seen.push(path.canonicalize().ok());
                let included = crate::documents(std::slice::from_ref(&path))?.remove(0);
                self.jobs(&included, global);
                for key in included.remainder() {
                    self.builder.skip_key(Message::new(
                        "{} of {}",
                        [Message::quoted(key), Message::value(path.display())],
                    ));
                }
            }
        }
        Ok(())
    }

    fn job(&mut self, input: Input<'_>, folder: &Path, global: Schedule) {
        let name = input.get("job_name").text().unwrap_or_default();
        let mut report = Entry::named(&name);
        let job = match Job::read(input, name, folder, global, &mut report) {
            Ok(job) => job,
            Err(reason) => {
                input.skip_all();
                report.warn(skipped(reason));
                return self.builder.targets.push(report);
            }
        };

        let mut targets = self.static_targets(&job);
        let mut sources = self.sources(&job);
        report.report_unread(input);
        if targets.is_empty() && sources.is_empty() {
            report.warn(Warning::predicate("has no targets"));
            return self.builder.targets.push(report);
        }

        for entry in targets.iter_mut().chain(&mut sources) {
            entry.warnings.extend_from_slice(&report.warnings);
            // The entries of a list cause the same warnings.
            let mut seen = BTreeSet::new();
            entry.warnings.retain(|it| seen.insert(it.clone()));
        }

        self.builder.targets.append(&mut targets);
        self.builder.discover.append(&mut sources);
    }

    fn finish(mut self) -> Builder {
        self.modules.report_unused(&mut self.builder);
        for note in self.notes {
            if note == SCRAPE_NOTE {
                // An error page with status 200 is common enough to be a risk.
                self.builder.skip(Warning::general(note).weaker());
            } else {
                self.builder.warn_general(note);
            }
        }
        let mut defaults = Keys::default();
        defaults.put("interval", duration(self.defaults.interval_ms));
        defaults.put("timeout", duration(self.defaults.timeout_ms));
        self.builder.section("defaults", defaults.map());
        self.builder
    }
}

/// The warning about a job or a target that is left out.
fn skipped(reason: Message) -> Warning {
    Warning::predicate(Message::new("is skipped: {}", [reason]))
}

/// Accounts for the keys of `global` or of a job that do not affect a verdict.
fn ignore_metrics(input: Input<'_>) {
    input.irrelevant(&METRICS_KEYS);
    for key in LIMIT_KEYS {
        input.get(key).accept(&["0"]);
    }
}

/// The directory to which the paths in a Prometheus config are relative.
fn folder(document: &Document) -> PathBuf {
    let file = absolute(document.file()).unwrap_or_else(|_| document.file().to_owned());
    file.parent().map(Path::to_owned).unwrap_or_default()
}

/// The files that match a pattern, sorted by name.
fn matching(pattern: &Path) -> Vec<PathBuf> {
    let mut files = discovery::matching_files(&pattern.to_string_lossy()).unwrap_or_default();
    files.sort();
    files
}

/// An interval, and a timeout that is no longer than the interval.
#[derive(Clone, Copy, PartialEq)]
struct Schedule {
    interval_ms: u64,
    timeout_ms: u64,
}

impl Schedule {
    const PROMETHEUS: Self = Self {
        interval_ms: 60_000,
        timeout_ms: 10_000,
    };
    /// The default of the exporter's `--timeout-offset`.
    const OFFSET_MS: u64 = 500;

    /// Applies the keys of `global` or of a job.
    fn overridden(self, input: Input<'_>) -> Self {
        let interval = input.get("scrape_interval");
        let timeout = input.get("scrape_timeout");
        self.with(millis(interval), millis(timeout))
    }

    fn with(self, interval_ms: Option<u64>, timeout_ms: Option<u64>) -> Self {
        let interval_ms = interval_ms.unwrap_or(self.interval_ms);
        Self {
            interval_ms,
            timeout_ms: timeout_ms.unwrap_or(self.timeout_ms).min(interval_ms),
        }
    }

    /// The time that blackbox_exporter allows a module, so that it can respond to the scrape.
    fn for_module(self, module_ms: Option<u64>) -> Self {
        let left = self.timeout_ms.saturating_sub(Self::OFFSET_MS);
        let left = if left == 0 { self.timeout_ms } else { left };
        self.with(None, Some(left.min(module_ms.unwrap_or(left))))
    }

    /// Limits the interval to the range that a target may have.
    fn supported(self) -> Self {
        self.with(Some(self.interval_ms.clamp(100, 86_400_000)), None)
    }

    /// Adds the values that differ from `defaults`.
    fn put(self, keys: &mut Keys, defaults: Self, report: &mut Entry) {
        let supported = self.supported();
        if supported != self {
            let interval = duration_text(Duration::from_millis(supported.interval_ms));
            report.warn(Message::new(
                "the interval is out of range and becomes {}",
                [Message::value(interval)],
            ));
        }
        if supported.interval_ms != defaults.interval_ms {
            keys.put("interval", duration(supported.interval_ms));
        }
        if supported.timeout_ms != defaults.timeout_ms {
            keys.put("timeout", duration(supported.timeout_ms));
        }
    }
}

/// Takes a duration. Zero selects the default.
fn millis(input: Input<'_>) -> Option<u64> {
    input.accept(&["0", "0s"]);
    input.parse(quantity::millis).filter(|ms| *ms > 0)
}

fn duration(ms: u64) -> Node {
    Node::plain(match ms % 1_000 {
        0 => duration_text(Duration::from_millis(ms)),
        _ => format!("{ms}ms"),
    })
}
