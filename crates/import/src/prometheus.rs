//! Imports Prometheus scrape configs, both blackbox_exporter jobs and direct scrapes.

use std::path::Path;

use config_reader::error::ConfigError;
use config_reader::quantity;
use discovery::relabel::{Labels, is_for_blackbox, relabel};
use serde_json::Value;

use crate::builder::{Builder, Entry, Keys, Node};
use crate::modules::{self, Modules};
use crate::{discover, file_error, items, pairs, text};

pub(crate) fn convert(files: &[(&Path, Value)]) -> Result<Builder, Vec<ConfigError>> {
    let maps = files
        .iter()
        .filter_map(|(_, tree)| tree.get("modules")?.as_object());
    let modules: Modules<'_> = maps
        .flatten()
        .map(|(name, module)| (&**name, module))
        .collect();
    let mut builder = Builder::default();
    let scrapes = files
        .iter()
        .filter(|(_, tree)| tree.get("modules").is_none());
    let mut interval = None;
    for (path, tree) in scrapes {
        let Some(jobs) = tree.get("scrape_configs").and_then(Value::as_array) else {
            let message = "expected a Prometheus config with 'scrape_configs' or a module file with \
                 'modules'";
            return Err(vec![file_error(path, message)]);
        };
        let global = &tree["global"];
        let default_interval = text(global, "scrape_interval").unwrap_or_else(|| "1m".to_owned());
        let default_interval = interval.get_or_insert(default_interval).clone();
        let timeout = text(global, "scrape_timeout");
        for job in jobs {
            let folder = path.parent().unwrap_or(Path::new(""));
            let timeout = text(job, "scrape_timeout").or_else(|| timeout.clone());
            let schedule = Schedule {
                default_interval: &default_interval,
                timeout: timeout.as_deref().unwrap_or(DEFAULT_TIMEOUT),
            };
            self::job(&mut builder, job, folder, &modules, &schedule);
        }
        let sections = tree.as_object().into_iter().flatten();
        for (name, _) in
            sections.filter(|(name, _)| !matches!(&***name, "global" | "scrape_configs"))
        {
            builder.skip(format!("'{name}'"));
        }
    }
    let mut defaults = Keys::default();
    defaults.put_plain("interval", interval);
    defaults.put("timeout", Node::plain(DEFAULT_TIMEOUT));
    builder.section("defaults", defaults.map());
    Ok(builder)
}

/// Prometheus' default `scrape_timeout`.
const DEFAULT_TIMEOUT: &str = "10s";

/// The default interval, and a job's timeout.
struct Schedule<'p> {
    default_interval: &'p str,
    timeout: &'p str,
}

impl Schedule<'_> {
    fn set(&self, target: &mut Entry, job: &Value, labels: &Labels, modules: &Modules<'_>) {
        let own = text(job, "scrape_interval").filter(|own| own != self.default_interval);
        target.keys.put_plain("interval", own.as_deref());
        let module = label(labels, "__param_module").or(label(labels, "module"));
        let module = module.filter(|_| is_for_blackbox(labels));
        let module = module.and_then(|name| text(modules.get(name)?, "timeout"));
        let interval = own.as_deref().unwrap_or(self.default_interval);
        let all = [Some(self.timeout), module.as_deref(), Some(interval)];
        let durations = all.into_iter().flatten();
        let durations = durations.filter_map(|duration| {
            Some((quantity::millis(duration).filter(|ms| *ms > 0)?, duration))
        });
        if let Some((ms, shortest)) = durations.min_by_key(|(ms, _)| *ms)
            && Some(ms) != quantity::millis(DEFAULT_TIMEOUT)
        {
            target.keys.put("timeout", Node::plain(shortest));
        }
    }
}

fn label<'l>(labels: &'l Labels, name: &str) -> Option<&'l str> {
    labels.get(name).map(String::as_str)
}

fn job(
    builder: &mut Builder,
    job: &Value,
    folder: &Path,
    modules: &Modules<'_>,
    schedule: &Schedule<'_>,
) {
    let name = text(job, "job_name").unwrap_or_default();
    let keys = job.as_object().into_iter().flatten().map(|(key, _)| key);
    let known = ["file_sd_configs", "http_sd_configs", "dns_sd_configs"];
    let others = keys.filter(|key| key.ends_with("_sd_configs") && !known.contains(&&***key));
    let warnings: Vec<String> = others
        .map(|key| format!("job '{name}': '{key}' is not supported"))
        .collect();
    if !warnings.is_empty() {
        builder.targets.push(Entry {
            warnings,
            ..Entry::named(&name)
        });
    }
    let sample = sample(job);
    for mut list in discover::discovered(job, folder, &sample, modules) {
        schedule.set(&mut list, job, &sample, modules);
        builder.discover.push(list);
    }
    for group in items(job, "static_configs") {
        for address in items(group, "targets").iter().filter_map(Value::as_str) {
            let Some(labels) = labelled(job, group, address) else {
                continue;
            };
            let mut target = target(job, &labels, modules);
            if !target.keys.is_empty() {
                schedule.set(&mut target, job, &labels, modules);
                let shown = labels.iter().filter(|(name, _)| {
                    !name.starts_with("__") && !matches!(&***name, "job" | "instance" | "module")
                });
                let shown = shown.map(|(name, value)| (name.clone(), value.clone()));
                target.keys.put("labels", Node::pairs(shown.collect()));
            }
            target.group = Some(name.clone());
            builder.targets.push(target);
        }
    }
}

/// The labels of a sample target after relabeling, ignoring the rules that drop targets.
fn sample(job: &Value) -> Labels {
    let rules = items(job, "relabel_configs").iter().cloned();
    let rules = rules.filter(|rule| text(rule, "action").is_none_or(|action| action == "replace"));
    let rules: Vec<Value> = rules.collect();
    // Rules may match only addresses with a port or a scheme.
    let samples = [
        "target.example",
        "target.example:9100",
        "http://target.example:80/",
    ];
    let samples = samples.map(|address| {
        let labels = initial(job, &Value::Null, address);
        relabel(labels.clone(), &rules).unwrap_or(labels)
    });
    let [first, ..] = samples.clone();
    let mut samples = samples.into_iter();
    samples
        .find(|labels| labels.contains_key("__param_target"))
        .unwrap_or(first)
}

/// The labels of a target after relabeling, or `None` if it is dropped.
fn labelled(job: &Value, group: &Value, address: &str) -> Option<Labels> {
    relabel(initial(job, group, address), items(job, "relabel_configs"))
}

fn initial(job: &Value, group: &Value, address: &str) -> Labels {
    let mut labels: Labels = pairs(group.get("labels")).into_iter().collect();
    let mut add = |name: &str, value: String| {
        labels.entry(name.to_owned()).or_insert(value);
    };
    add("__address__", address.to_owned());
    add("job", text(job, "job_name").unwrap_or_default());
    add(
        "__scheme__",
        text(job, "scheme").unwrap_or_else(|| "http".to_owned()),
    );
    add(
        "__metrics_path__",
        text(job, "metrics_path").unwrap_or_else(|| "/metrics".to_owned()),
    );
    for (name, values) in job
        .get("params")
        .and_then(Value::as_object)
        .into_iter()
        .flatten()
    {
        if let Some(first) = values.get(0).and_then(Value::as_str) {
            add(&format!("__param_{name}"), first.to_owned());
        }
    }
    labels
}

fn target(job: &Value, labels: &Labels, modules: &Modules<'_>) -> Entry {
    let label = |name: &str| label(labels, name);
    let address = label("__address__").unwrap_or_default();
    let probed = label("__param_target").unwrap_or(address);
    let mut target = Entry::named(label("instance").unwrap_or(probed));
    let converted = if is_for_blackbox(labels) {
        let module = label("__param_module")
            .or(label("module"))
            .unwrap_or("http_2xx");
        let hostname = label("__param_hostname").unwrap_or_default();
        modules::probe(module, modules.get(module).copied(), probed, hostname)
    } else {
        // Prometheus considers a target up if it can be scraped.
        let scheme = label("__scheme__").unwrap_or("http");
        let path = label("__metrics_path__").unwrap_or_default();
        let parameters = labels
            .iter()
            .filter_map(|(name, value)| Some((name.strip_prefix("__param_")?, value)));
        let query = url::form_urlencoded::Serializer::new(String::new())
            .extend_pairs(parameters)
            .finish();
        let mark = if query.is_empty() { "" } else { "?" };
        let url = format!("{scheme}://{address}{path}{mark}{query}");
        let (kind, probe, ignored) = modules::scraped(&url, job);
        let ignored = ignored.into_iter();
        let warnings = ignored.map(|key| format!("'{key}' of the job is ignored"));
        Ok((kind, probe, warnings.collect()))
    };
    match converted {
        Ok((kind, probe, warnings)) => {
            target.keys.put(kind, probe);
            target.warnings = warnings;
        }
        Err(reason) => target.warnings = vec![format!("{}: {reason}", target.name)],
    }
    target
}
