//! Reads a scrape job, decides what each of its targets checks, and converts its static targets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use config_reader::quantity;
use discovery::address::{url_path, url_query};
use discovery::relabel::{self, Labels, Rule};
use discovery::without_credentials;
use serde_json::{Map, Value};

use super::client::Client;
use super::module::{DEFAULT_MODULE, Modules};
use super::{Importer, SCRAPE_NOTE, Schedule, ignore_metrics, skipped};
use crate::builder::{Entry, Keys, Message, Node};
use crate::input::Input;

/// The names and default ports of other exporters that serve `/probe?target=`.
const OTHER_EXPORTERS: [(&str, &str); 9] = [
    ("json", "7979"),
    ("mysqld", "9104"),
    ("postgres", "9187"),
    ("ssl", "9219"),
    ("domain", "9222"),
    ("script", "9469"),
    ("iperf3", "9579"),
    ("fortigate", "9710"),
    ("snmp", "9116"),
];

pub(super) struct Job<'a> {
    pub(super) input: Input<'a>,
    pub(super) name: String,
    pub(super) folder: &'a Path,
    pub(super) schedule: Schedule,
    pub(super) scheme: String,
    pub(super) path: String,
    pub(super) parameters: BTreeMap<String, Vec<String>>,
    pub(super) client: Client,
    pub(super) rules: Vec<Rule>,
    /// The rules with only their known keys.
    pub(super) written_rules: Vec<Value>,
}

/// The program that Prometheus scrapes for a target.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Scraped {
    Target,
    Blackbox,
    /// Another exporter, which is given the target as a parameter.
    OtherExporter,
}

impl<'a> Job<'a> {
    pub(super) fn read(
        input: Input<'a>,
        name: String,
        folder: &'a Path,
        global: Schedule,
        report: &mut Entry,
    ) -> Result<Self, Message> {
        ignore_metrics(input);
        input.irrelevant(&[
            "enable_compression",
            "honor_labels",
            "honor_timestamps",
            "metric_relabel_configs",
            "native_histogram_bucket_limit",
            "native_histogram_min_bucket_factor",
            "track_timestamps_staleness",
        ]);

        let rules = input.get("relabel_configs").items();
        let written_rules: Vec<Value> = rules.into_iter().map(known_keys).collect();
        let rules = written_rules.iter().map(Rule::parse);
        let parameters = input.get("params").entries().into_iter();
        let text = |key: &str, default: &str| {
            let text = input.get(key).text();
            text.unwrap_or_else(|| default.to_owned())
        };

        let mut client = Client::read(input, folder, report);
        client.read_oauth2(input.get("oauth2"), folder);
        Ok(Self {
            input,
            name,
            folder,
            schedule: global.overridden(input),
            scheme: text("scheme", "http"),
            path: text("metrics_path", "/metrics"),
            parameters: parameters
                .map(|(k, v)| (k.to_owned(), v.strings()))
                .collect(),
            client,
            rules: rules
                .collect::<Result<_, _>>()
                .map_err(|error| Message::foreign(&error))?,
            written_rules,
        })
    }

    /// The labels of the job's `params`.
    pub(super) fn parameter_labels(&self) -> Labels {
        let label = |(name, values): (&String, &Vec<String>)| {
            let first = values.first().filter(|value| !value.is_empty())?;
            Some((format!("__param_{name}"), first.clone()))
        };
        self.parameters.iter().filter_map(label).collect()
    }

    /// The labels of a target after `rules`, or `None` if they drop it.
    pub(super) fn relabel(&self, address: &str, own: &Labels, rules: &[Rule]) -> Option<Labels> {
        let mut labels = self.parameter_labels();
        let mut set = |name: &str, value: &str| labels.insert(name.to_owned(), value.to_owned());
        set("job", &self.name);
        set("__scheme__", &self.scheme);
        set("__metrics_path__", &self.path);
        for (name, value) in own.iter().filter(|(_, value)| !value.is_empty()) {
            set(name, value);
        }
        set("__address__", address);
        let relabeled = relabel::apply(labels, &Labels::new(), rules)?;
        // Prometheus sends the job's `params` even if a rule removes their labels.
        let mut labels = self.parameter_labels();
        labels.extend(relabeled);
        Some(labels)
    }

    /// Nothing in a job names its exporter, so this weighs the address, parameters and job name.
    pub(super) fn scraped(
        &self,
        labels: &Labels,
        modules: &Modules<'_>,
        report: &mut Entry,
    ) -> Scraped {
        if !labels.contains_key("__param_target") {
            return Scraped::Target;
        }

        let address = label(labels, "__address__").to_lowercase();
        let port = address.rsplit_once(':').map_or("", |(_, port)| port);
        let names = format!("{address} {}", self.name.to_lowercase()).replace(['-', '_'], "");
        let is_other = |(name, default): &(&str, &str)| {
            port == *default || names.contains(&format!("{name}exporter"))
        };
        let is_foreign = |name: &str| !["target", "module", "hostname", "debug"].contains(&name);
        let mut parameters = labels.keys().filter_map(|it| it.strip_prefix("__param_"));

        let is_blackbox = match labels.get("__param_module") {
            _ if !url_path(label(labels, "__metrics_path__")).ends_with("/probe") => false,
            _ if port == "9115" || address.contains("blackbox") => true,
            _ if OTHER_EXPORTERS.iter().any(is_other) => false,
            _ if names.contains("blackbox") => true,
            Some(module) if modules.is_defined(module) => true,
            _ if parameters.any(is_foreign) => false,
            Some(module) => ["http_2xx", "tcp_connect", "icmp"].contains(&&**module),
            None if modules.is_empty() => false,
            None => {
                report.warn(Message::new(
                    "{} is assumed to be blackbox_exporter",
                    [Message::quoted(&address)],
                ));
                true
            }
        };

        if is_blackbox {
            return Scraped::Blackbox;
        }
        report.warn_weaker(
            "the job is not recognized as one for blackbox_exporter, so its checks request the \
             exporter's URL as Prometheus does and ignore the results in the response",
        );
        Scraped::OtherExporter
    }

    /// The URL that Prometheus scrapes.
    fn url(&self, labels: &Labels) -> Result<String, Message> {
        let address = label(labels, "__address__");
        if address.is_empty() || address.contains('/') {
            return Err("Prometheus rejects an address that is empty or contains '/'".into());
        }
        let mut parameters = self.parameters.clone();
        for (name, value) in labels {
            if let Some(name) = name.strip_prefix("__param_") {
                let values = parameters.entry(name.to_owned()).or_default();
                values.splice(..values.len().min(1), [value.clone()]);
            }
        }
        let pairs = parameters.iter();
        let query = url_query(pairs.flat_map(|(k, all)| all.iter().map(|v| (&**k, &**v))));
        let path = url_path(label(labels, "__metrics_path__"));
        let scheme = label(labels, "__scheme__");
        Ok(format!("{scheme}://{address}{path}{query}"))
    }

    /// Adds the settings of a scrape. `url` is `None` if discovery supplies it.
    pub(super) fn put_scrape(&self, keys: &mut Keys, url: Option<&str>) {
        self.client.clone().put_probe(keys, url);
        keys.put("expect", Node::single("status", Node::plain(200)));
    }
}

impl Importer<'_> {
    pub(super) fn static_targets(&mut self, job: &Job<'_>) -> Vec<Entry> {
        let mut targets = Vec::new();
        let mut seen = BTreeSet::new();
        for group in job.input.get("static_configs").items() {
            let own: Labels = group.get("labels").pairs().into_iter().collect();
            for address in group.get("targets").strings() {
                let labels = job.relabel(&address, &own, &job.rules);
                let Some(labels) = labels.filter(|labels| seen.insert(labels.clone())) else {
                    continue;
                };
                let names = ["instance", "__param_target", "__address__"];
                let name = names.iter().find_map(|name| labels.get(*name));
                let mut target = Entry::named(shown(name.unwrap_or(&address)));
                target.group = Some(job.name.clone());
                match self.target(job, &labels, &mut target) {
                    Ok(keys) => target.keys = keys,
                    Err(reason) => target.warn(skipped(reason)),
                }
                targets.push(target);
            }
        }
        targets
    }

    fn target(
        &mut self,
        job: &Job<'_>,
        labels: &Labels,
        report: &mut Entry,
    ) -> Result<Keys, Message> {
        let millis = |name| quantity::millis(label(labels, name)).filter(|ms| *ms > 0);
        let interval = millis("__scrape_interval__");
        let timeout = millis("__scrape_timeout__");
        let mut schedule = job.schedule.with(interval, timeout);

        let mut keys = Keys::default();
        if job.scraped(labels, &self.modules, report) == Scraped::Blackbox {
            let module = labels.get("__param_module");
            let module = module.map_or(DEFAULT_MODULE, String::as_str);
            let hostname = labels.get("__param_hostname").map(String::as_str);
            let target = Some(label(labels, "__param_target"));
            let probe = self.probe(module, target, hostname, report)?;
            schedule = schedule.for_module(probe.timeout_ms);
            keys.put(probe.kind, probe.keys.short(probe.address_key));
        } else {
            let url = job.url(labels)?;
            let mut http = Keys::default();
            http.put("url", Node::text(&*url));
            job.put_scrape(&mut http, Some(&url));
            keys.put("http", http.map());
            self.notes.insert(SCRAPE_NOTE);
        }
        schedule.put(&mut keys, self.defaults, report);

        if labels.contains_key(config::status_page::LABEL) {
            report.warn_about_public_label();
        }

        // The name and the group already show `instance` and `job`.
        let kept = labels.iter().filter(|(name, value)| {
            !name.starts_with("__")
                && *name != "instance"
                && *name != config::status_page::LABEL
                && (*name != "job" || **value != job.name)
        });
        let kept = kept.map(|(name, value)| {
            if value.contains("://") {
                (name.clone(), shown(value))
            } else {
                (name.clone(), value.clone())
            }
        });
        keys.put("labels", Node::pairs(kept.collect()));
        Ok(keys)
    }
}

/// An address as a name or a label shows it.
fn shown(address: &str) -> String {
    model::redact::path_keys(&without_credentials(address)).into_owned()
}

/// The value of a label, which is empty if the label is missing.
pub(super) fn label<'l>(labels: &'l Labels, name: &str) -> &'l str {
    labels.get(name).map_or("", String::as_str)
}

/// Takes the known keys of a relabeling rule, including those without a value.
fn known_keys(rule: Input<'_>) -> Value {
    let known = rule.entries().into_iter();
    let known = known.filter(|(key, _)| relabel::KEYS.contains(key));
    let known = known.map(|(key, value)| {
        value.skip_all();
        (key.to_owned(), value.peek().clone())
    });
    Value::Object(known.collect::<Map<_, _>>())
}
