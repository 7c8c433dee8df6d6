//! Converts a scrape job's service discovery configs to entries of `discover`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use config_reader::expand::escape;
use discovery::address::url_path;
use discovery::relabel::{self, Labels, Rule};
use discovery::{ListedTarget, groups};
use serde_json::{Map, Value, json};

use super::client::{self, Client};
use super::job::{Job, Scraped, label};
use super::module::{DEFAULT_MODULE, Probe};
use super::{Importer, SCRAPE_NOTE, Schedule, duration, matching, millis};
use crate::builder::{self, Entry, Keys, Message, Node, Warning};
use crate::input::Input;

/// The keys of a source, and those of its entries that can be read now.
type Source = (Keys, Vec<ListedTarget>);

impl Importer<'_> {
    /// Returns one entry for each discovery config of the job.
    pub(super) fn sources(&mut self, job: &Job<'_>) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (key, configs) in job.input.entries() {
            let Some(kind) = key
                .strip_suffix("_configs")
                .filter(|it| it.ends_with("_sd"))
            else {
                continue;
            };

            for config in configs.items() {
                let name: String = job.name.replace('/', "-").chars().take(50).collect();
                let mut entry = Entry::named(name);
                let report = &mut entry;
                let source = match kind {
                    "file_sd" => Ok(file_sd(config, job.folder, report)),
                    "http_sd" => Ok((http_sd(config, job.folder, report), Vec::new())),
                    "dns_sd" => Ok((dns_sd(config), Vec::new())),
                    "kubernetes_sd" => kubernetes_sd(config, job.folder).map(|it| (it, Vec::new())),
                    _ => Err("this kind of service discovery is not supported".into()),
                };
                let converted = source.and_then(|(mut keys, listed)| {
                    if let Some(ms) = millis(config.get("refresh_interval")) {
                        keys.put("refresh", duration(ms));
                    }
                    self.source(job, kind, (keys, listed), report)
                });

                match converted {
                    Ok(keys) => entry.keys = keys,
                    Err(reason) => {
                        config.skip_all();
                        entry.warn(Warning::predicate(Message::new(
                            "has {}, which are skipped: {}",
                            [Message::quoted(key), reason],
                        )));
                    }
                }
                entries.push(entry);
            }
        }
        entries
    }

    fn source(
        &mut self,
        job: &Job<'_>,
        kind: &str,
        (settings, listed): Source,
        report: &mut Entry,
    ) -> Result<Keys, Message> {
        let mut keys = Keys::default();
        keys.put(kind, settings.map());

        let samples = samples(job, &listed);
        let scraped = samples.iter();
        let scraped: Vec<_> = scraped
            .map(|it| job.scraped(it, &self.modules, report))
            .collect();

        let mut labels = job.parameter_labels();
        let mut rules = Vec::new();
        if job.parameters.values().any(|values| values.len() > 1) {
            report.warn("discovered targets get only the first value of each of 'params'");
        }

        let reads = |name: &str| job.rules.iter().any(|rule| rule.reads(name));
        let schedule = if scraped.contains(&Scraped::Blackbox) {
            if scraped.iter().any(|it| *it != Scraped::Blackbox) {
                report.warn("some listed targets do not use blackbox_exporter; split the list");
            }
            if reads("__metrics_path__") {
                report.warn("the rules do not see the job's 'metrics_path' in '__metrics_path__'");
            }
            // Rules that test for a missing module must still find none.
            if !reads("__param_module") {
                let module = labels.entry("__param_module".to_owned());
                module.or_insert_with(|| DEFAULT_MODULE.to_owned());
            }
            if reads("__scheme__") {
                labels.insert("__scheme__".to_owned(), job.scheme.clone());
            }
            let probes = self.probes(job, &samples, report)?;
            let schedule = schedule(job, &probes, &samples, &mut rules, report);
            put_probes(&mut keys, probes, &labels);
            schedule
        } else {
            let mut http = Keys::default();
            http.put("scheme", Node::text(&*job.scheme));
            // This label keeps discovery from taking the exporter for blackbox_exporter, and shows
            // the path to the rules without its escapes.
            if scraped.contains(&Scraped::OtherExporter)
                || labels.contains_key("__param_module")
                || url_path(&job.path) != job.path
            {
                labels.insert("__metrics_path__".to_owned(), job.path.clone());
            } else {
                http.put("path", Node::text(url_path(&job.path)));
            }
            job.put_scrape(&mut http, None);
            keys.put("probe", Node::single("http", http.map()));
            self.notes.insert(SCRAPE_NOTE);
            job.schedule
        };

        if reads("job") {
            labels.insert("job".to_owned(), job.name.clone());
        }
        let own = job.written_rules.iter().filter_map(rule);
        let rules = own.chain(rules.iter().filter_map(rule));
        keys.put("labels", Node::pairs(labels.into_iter().collect()));
        keys.put("relabel_configs", Node::List(rules.collect()));
        if job.rules.iter().any(|it| it.writes("instance").is_some()) {
            keys.put("name_from", Node::text("instance"));
        }

        keys.put("group", Node::text(&*job.name));
        schedule.put(&mut keys, self.defaults, report);
        Ok(keys)
    }

    /// The probes of all modules that the job's targets can select.
    fn probes(
        &mut self,
        job: &Job<'_>,
        samples: &[Labels],
        report: &mut Entry,
    ) -> Result<BTreeMap<String, Probe>, Message> {
        let module = |labels: &Labels| {
            let module = labels.get("__param_module");
            module.map_or(DEFAULT_MODULE, String::as_str).to_owned()
        };

        let mut names: BTreeSet<String> = samples.iter().map(module).collect();
        let default = module(&job.parameter_labels());
        for written in job
            .rules
            .iter()
            .filter_map(|it| it.writes("__param_module"))
        {
            if written.contains('$') {
                names.extend(self.modules.names());
            } else {
                names.insert(written.to_owned());
            }
            names.extend(self.modules.is_defined(&default).then(|| default.clone()));
        }

        // A job that reads the module without setting it expects it in the list.
        let is_read = job.rules.iter().any(|it| it.reads("__param_module"));
        if is_read && !job.parameters.contains_key("module") {
            names.extend(self.modules.names());
        }

        let mut probes = BTreeMap::new();
        for name in names {
            match self.probe(&name, None, None, report) {
                Ok(probe) => drop(probes.insert(name, probe)),
                Err(reason) => {
                    report.warn(Message::new("some targets are not checked: {}", [reason]))
                }
            }
        }

        for labels in samples {
            let module = module(labels);
            let target = label(labels, "__param_target");
            let error = probes.get(&module).and_then(|it| it.rejects(target));
            if let Some(error) = error.filter(|_| labels.contains_key(LISTED)) {
                report.warn_weaker(Message::new(
                    "module {}: {}",
                    [Message::quoted(&module), error.into()],
                ));
            }
        }

        // One invalid probe would invalidate the whole source.
        if probes.len() > 1 {
            probes.retain(|name, probe| {
                let warn = |error: &Message| {
                    report.warn(Message::new(
                        "module {} is skipped: {}",
                        [Message::quoted(name), error.clone()],
                    ))
                };
                validate(probe).inspect_err(warn).is_ok()
            });
        }

        if probes.is_empty() {
            Err("none of their modules can be imported".into())
        } else {
            Ok(probes)
        }
    }
}

/// Marks a sample that is an entry of a real list.
const LISTED: &str = "__listed";

/// The labels of the listed targets after relabeling, or of an invented target if there are none.
fn samples(job: &Job<'_>, listed: &[ListedTarget]) -> Vec<Labels> {
    let relabeled = listed.iter().filter_map(|it| {
        let mut labels = job.relabel(&it.address, &it.labels, &job.rules)?;
        labels.insert(LISTED.to_owned(), String::new());
        Some(labels)
    });
    let mut samples: Vec<Labels> = relabeled.collect();
    if samples.is_empty() {
        let rewrites = job.rules.iter().filter(|rule| !rule.is_filter());
        let rewrites: Vec<Rule> = rewrites.cloned().collect();
        let labels = job.relabel("target.example", &Labels::new(), &rewrites);
        let mut labels = labels.unwrap_or_default();
        // The rule may depend on labels that only real targets have.
        if job
            .rules
            .iter()
            .any(|it| it.writes("__param_target").is_some())
        {
            labels.insert("__param_target".to_owned(), "target.example".to_owned());
        }
        samples.push(labels);
    }
    samples
}

/// The source's schedule. Adds a rule for each module with a shorter timeout.
fn schedule(
    job: &Job<'_>,
    probes: &BTreeMap<String, Probe>,
    samples: &[Labels],
    rules: &mut Vec<Value>,
    report: &mut Entry,
) -> Schedule {
    const TIMEOUT: &str = "__scrape_timeout__";
    if samples.iter().any(|labels| labels.contains_key(TIMEOUT))
        || job.rules.iter().any(|rule| rule.writes(TIMEOUT).is_some())
    {
        report.warn_weaker("'__scrape_timeout__' applies even if the module's timeout is shorter");
    }

    let timeout = |probe: &Probe| job.schedule.for_module(probe.timeout_ms).timeout_ms;
    let longest = probes.values().map(timeout).max();
    let default = job.parameter_labels().remove("__param_module");
    for (name, probe) in probes.iter().filter(|it| Some(timeout(it.1)) != longest) {
        let is_default = name == default.as_deref().unwrap_or(DEFAULT_MODULE);
        rules.push(json!({
            "source_labels": ["__param_module"],
            "regex": regex::escape(name) + if is_default { "|" } else { "" },
            "target_label": TIMEOUT,
            "replacement": format!("{}ms", timeout(probe)),
        }));
    }
    job.schedule.with(None, longest)
}

/// Adds the default module as `probe`, and the others as `probes`.
fn put_probes(keys: &mut Keys, all: BTreeMap<String, Probe>, labels: &Labels) {
    let default = labels.get("__param_module");
    let mut probes = Keys::default();
    for (name, probe) in all {
        let node = probe.without_address();
        if name == default.map_or(DEFAULT_MODULE, String::as_str) {
            keys.put("probe", node.clone());
        }
        if Some(&name) != default {
            probes.put(&name, node);
        }
    }
    keys.put("probes", probes.map());
}

/// Parses a source with only this probe.
fn validate(probe: &Probe) -> Result<(), Message> {
    fn to_json(node: &Node) -> Value {
        match node {
            Node::Text(text) => Value::from(escape(text)),
            Node::Plain(text) => text.parse().unwrap_or_else(|_| Value::from(&**text)),
            Node::List(items) => items.iter().map(to_json).collect(),
            Node::Map(pairs) => pairs.iter().map(|(k, v)| (&**k, to_json(v))).collect(),
        }
    }
    let probe = to_json(&probe.without_address());
    let source = json!({ "name": "a", "file_sd": { "files": "a.json" }, "probe": probe });
    let parsed = builder::validate("", &json!({ "discover": [source] }).to_string());
    parsed.map_err(|errors| builder::reasons(&errors))
}

/// A relabeling rule with its keys in the usual order, unless it has none.
fn rule(rule: &Value) -> Option<Node> {
    let scalar = |value: &Value| match value {
        Value::String(text) => Node::text(&**text),
        Value::Null => Node::text(""),
        other => Node::text(other.to_string()),
    };
    let written: &Map<String, Value> = rule.as_object()?;
    let mut keys = Keys::default();
    for key in relabel::KEYS {
        match written.get(key) {
            Some(Value::Array(names)) => {
                keys.put(key, Node::List(names.iter().map(scalar).collect()))
            }
            Some(value) if key != "source_labels" => keys.put(key, scalar(value)),
            _ => {}
        }
    }
    (!keys.is_empty()).then(|| keys.map())
}

fn file_sd(config: Input<'_>, folder: &Path, report: &mut Entry) -> Source {
    let mut patterns = Vec::new();
    let mut listed = Vec::new();

    for written in config.get("files").strings() {
        let pattern = locate(folder, &written);
        let files = matching(&pattern);
        if files.is_empty() {
            report.warn(Message::new(
                "no file matches {} here, so its targets and their modules were not examined; \
                 run the import where the files are",
                [Message::quoted(written)],
            ));
        }

        for file in files {
            match groups::in_file(&file) {
                Ok(found) => listed.extend(found.into_iter().map(|mut target| {
                    let path = file.display().to_string();
                    target.labels.insert("__meta_filepath".to_owned(), path);
                    target
                })),
                Err(error) => report.warn(Message::new(
                    "cannot read {}: {}",
                    [Message::value(file.display()), Message::foreign(&error)],
                )),
            }
        }
        patterns.push(Node::text(pattern.display().to_string()));
    }

    let mut keys = Keys::default();
    keys.put("files", Node::List(patterns));
    (keys, listed)
}

/// Resolves `pattern`. Falls back to a file of that name next to the config, where users put the
/// files that they copied from the Prometheus server.
fn locate(folder: &Path, pattern: &str) -> PathBuf {
    let configured = folder.join(pattern);
    let beside = folder.join(configured.file_name().unwrap_or_default());
    if !configured.exists() && beside.is_file() {
        beside
    } else {
        configured
    }
}

fn http_sd(config: Input<'_>, folder: &Path, report: &mut Entry) -> Keys {
    let mut keys = Keys::default();
    keys.put_text("url", config.get("url").text());
    let mut client = Client::read(config, folder, report);
    if !client.follows_redirects {
        report.warn("'http_sd' follows redirects despite 'follow_redirects: false'");
    }
    // Prometheus ignores the proxy variables unless it is configured to use them.
    if !config.get("proxy_from_environment").is_true() {
        let proxy = client.proxy.take().unwrap_or_else(|| "none".to_owned());
        keys.put("proxy", Node::text(proxy));
    }
    client.put_request(&mut keys);
    keys
}

fn dns_sd(config: Input<'_>) -> Keys {
    let mut keys = Keys::default();
    keys.put("names", texts(config.get("names")));
    let kind = config.get("type").text().map(|kind| kind.to_uppercase());
    let port = config.get("port").integer();
    if let Some(kind) = kind.filter(|kind| kind != "SRV") {
        keys.put("type", Node::text(kind));
        keys.put_plain("port", port);
    }
    keys
}

fn kubernetes_sd(config: Input<'_>, folder: &Path) -> Result<Keys, Message> {
    let role = config.get("role").text().unwrap_or_default();
    if !["service", "endpointslice", "pod", "ingress"].contains(&&*role) {
        return Err(Message::new(
            "the role {} is not supported",
            [Message::quoted(role)],
        ));
    }
    if config.get("kubeconfig_file").text().is_some() {
        return Err("'kubeconfig_file' is not supported; use 'api_server'".into());
    }

    // `kubernetes_sd` has the keys of Prometheus.
    let copy = |input: Input<'_>, names: &[&str]| {
        let mut keys = Keys::default();
        for name in names {
            let text = input.get(name).text();
            let resolve = |text: String| {
                if name.ends_with("_file") {
                    folder.join(text).display().to_string()
                } else {
                    text
                }
            };
            keys.put_text(name, text.map(resolve));
        }
        keys
    };

    let tokens = ["bearer_token", "bearer_token_file"];
    let mut keys = copy(
        config,
        &[&["role", "api_server", "proxy_url"], &tokens[..]].concat(),
    );
    for (key, names) in [
        ("authorization", ["type", "credentials", "credentials_file"]),
        ("basic_auth", ["username", "password", "password_file"]),
    ] {
        keys.put(key, copy(config.get(key), &names).map());
    }
    keys.put(
        "tls_config",
        client::tls(config.get("tls_config"), folder).map(),
    );

    let input = config.get("namespaces");
    let mut namespaces = Keys::default();
    namespaces.put("names", texts(input.get("names")));
    namespaces.put_plain("own_namespace", input.get("own_namespace").flag());
    keys.put("namespaces", namespaces.map());

    let selectors = config.get("selectors").items().into_iter();
    let selectors = selectors.map(|it| copy(it, &["role", "label", "field"]));
    let selectors = selectors.filter(|it| !it.is_empty()).map(Keys::map);
    keys.put("selectors", Node::List(selectors.collect()));

    config.irrelevant(&["enable_http2", "follow_redirects"]);
    Ok(keys)
}

fn texts(list: Input<'_>) -> Node {
    Node::List(list.strings().into_iter().map(Node::Text).collect())
}
