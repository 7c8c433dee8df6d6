//! Prometheus' scrape configs: what blackbox_exporter asks for it, and what it scrapes itself.

use std::path::Path;

use config_reader::error::ConfigError;
use config_reader::quantity;
use discovery::relabel::{Labels, is_for_blackbox, relabel};
use serde_json::Value;

use crate::draft::{Draft, Keys, Node, Target};
use crate::modules::{self, Modules};
use crate::{fault, items, lists, pairs, text};

pub(crate) fn draft(files: &[(&Path, Value)]) -> Result<Draft, Vec<ConfigError>> {
    let maps = files
        .iter()
        .filter_map(|(_, tree)| tree.get("modules")?.as_object());
    let modules: Modules<'_> = maps
        .flatten()
        .map(|(name, module)| (&**name, module))
        .collect();
    let mut draft = Draft::default();
    let scrapes = files
        .iter()
        .filter(|(_, tree)| tree.get("modules").is_none());
    let mut interval = None;
    for (path, tree) in scrapes {
        let Some(jobs) = tree.get("scrape_configs").and_then(Value::as_array) else {
            let message = "this is neither a config of Prometheus, with 'scrape_configs', nor a module file, with 'modules'";
            return Err(vec![fault(path, message)]);
        };
        let global = tree.get("global").unwrap_or(&Value::Null);
        let common = text(global, "scrape_interval").unwrap_or_else(|| "1m".to_owned());
        let common = interval.get_or_insert(common).clone();
        let patience = text(global, "scrape_timeout");
        for job in jobs {
            let folder = path.parent().unwrap_or(Path::new(""));
            let patience = text(job, "scrape_timeout").or_else(|| patience.clone());
            let pace = Pace {
                common: &common,
                patience: patience.as_deref().unwrap_or(USUAL),
            };
            self::job(&mut draft, job, folder, &modules, &pace);
        }
        let sections = tree.as_object().into_iter().flatten();
        for (name, _) in
            sections.filter(|(name, _)| !matches!(&***name, "global" | "scrape_configs"))
        {
            draft.leave_out(format!("'{name}'"));
        }
    }
    let mut defaults = Keys::default();
    defaults.put_plain("interval", interval);
    defaults.put("timeout", Node::plain(USUAL));
    draft.section("defaults", defaults.map());
    Ok(draft)
}

/// How long Prometheus waits for an answer unless it is told otherwise.
const USUAL: &str = "10s";

/// How often a job asks if it does not say, and how long it waits.
struct Pace<'p> {
    common: &'p str,
    patience: &'p str,
}

impl Pace<'_> {
    fn set(&self, target: &mut Target, job: &Value, labels: &Labels, modules: &Modules<'_>) {
        let own = text(job, "scrape_interval").filter(|own| own != self.common);
        target.keys.put_plain("interval", own.as_deref());
        let module = label(labels, "__param_module").or(label(labels, "module"));
        let module = module.filter(|_| is_for_blackbox(labels));
        let module = module.and_then(|name| text(modules.get(name)?, "timeout"));
        let interval = own.as_deref().unwrap_or(self.common);
        let all = [Some(self.patience), module.as_deref(), Some(interval)];
        let spans = all.into_iter().flatten();
        let spans =
            spans.filter_map(|span| Some((quantity::millis(span).filter(|ms| *ms > 0)?, span)));
        if let Some((ms, least)) = spans.min_by_key(|(ms, _)| *ms)
            && Some(ms) != quantity::millis(USUAL)
        {
            target.keys.put("timeout", Node::plain(least));
        }
    }
}

fn label<'l>(labels: &'l Labels, name: &str) -> Option<&'l str> {
    labels.get(name).map(String::as_str)
}

fn job(draft: &mut Draft, job: &Value, folder: &Path, modules: &Modules<'_>, pace: &Pace<'_>) {
    let name = text(job, "job_name").unwrap_or_default();
    let keys = job.as_object().into_iter().flatten().map(|(key, _)| key);
    let known = ["file_sd_configs", "http_sd_configs", "dns_sd_configs"];
    let others = keys.filter(|key| key.ends_with("_sd_configs") && !known.contains(&&***key));
    let remarks: Vec<String> = others
        .map(|key| format!("job '{name}': '{key}' has no equal in this version"))
        .collect();
    if !remarks.is_empty() {
        draft.target(Target {
            name: name.clone(),
            remarks,
            ..Target::default()
        });
    }
    let sample = sample(job);
    for mut list in lists::discovered(job, folder, &sample, modules) {
        pace.set(&mut list, job, &sample, modules);
        draft.list(list);
    }
    for group in items(job, "static_configs") {
        for address in items(group, "targets").iter().filter_map(Value::as_str) {
            let Some(labels) = labelled(job, group, address) else {
                continue;
            };
            let mut target = target(job, &labels, modules);
            if !target.keys.is_empty() {
                pace.set(&mut target, job, &labels, modules);
                let shown = labels.iter().filter(|(name, _)| {
                    !name.starts_with("__") && !matches!(&***name, "job" | "instance" | "module")
                });
                let shown = shown.map(|(name, value)| (name.clone(), value.clone()));
                target.keys.put("labels", Node::pairs(shown.collect()));
            }
            target.group = Some(name.clone());
            draft.target(target);
        }
    }
}

/// The labels of a target that no rule drops.
fn sample(job: &Value) -> Labels {
    let rules = items(job, "relabel_configs").iter().cloned();
    let rules = rules.filter(|rule| text(rule, "action").is_none_or(|action| action == "replace"));
    let rules: Vec<Value> = rules.collect();
    // Rules may look for a port or a URL.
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

/// All labels of one target, once the job's rules are through with them.
fn labelled(job: &Value, group: &Value, address: &str) -> Option<Labels> {
    relabel(initial(job, group, address), items(job, "relabel_configs"))
}

/// All labels of one target before.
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

fn target(job: &Value, labels: &Labels, modules: &Modules<'_>) -> Target {
    let label = |name: &str| label(labels, name);
    let address = label("__address__").unwrap_or_default();
    let asked = label("__param_target").unwrap_or(address);
    let mut target = Target {
        name: label("instance").unwrap_or(asked).to_owned(),
        ..Target::default()
    };
    let made = if is_for_blackbox(labels) {
        let module = label("__param_module")
            .or(label("module"))
            .unwrap_or("http_2xx");
        let hostname = label("__param_hostname").unwrap_or_default();
        modules::probe(module, modules.get(module).copied(), asked, hostname)
    } else {
        // Prometheus calls a target up if it can be scraped.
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
        let (kind, probe, left_out) = modules::scraped(&url, job);
        let left_out = left_out.into_iter();
        let remarks = left_out.map(|key| format!("'{key}' of the job is left out"));
        Ok((kind, probe, remarks.collect()))
    };
    match made {
        Ok((kind, probe, remarks)) => {
            target.keys.put(kind, probe);
            target.remarks = remarks;
        }
        Err(reason) => target.remarks = vec![format!("{}: {reason}", target.name)],
    }
    target
}
