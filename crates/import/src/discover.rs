//! Converts a scrape job's service discovery configs to entries of `discover`.

use std::path::{Path, PathBuf, absolute};

use config_reader::files::matches_glob;
use discovery::relabel::{Labels, is_for_blackbox};
use serde_json::Value;

use crate::builder::{Entry, Keys, Node};
use crate::modules::{self, Modules};
use crate::{items, text, unknown_keys};

/// Returns one entry per discovery config of `job`. `sample` holds the labels of a typical target.
pub(crate) fn discovered(
    job: &Value,
    folder: &Path,
    sample: &Labels,
    modules: &Modules<'_>,
) -> Vec<Entry> {
    let name = text(job, "job_name").unwrap_or_default();
    let lists = [
        ("file_sd", "file_sd_configs"),
        ("http_sd", "http_sd_configs"),
        ("dns_sd", "dns_sd_configs"),
    ];
    let lists = lists
        .iter()
        .flat_map(|(kind, key)| items(job, key).iter().map(move |list| (*kind, list)));
    let mut entries = Vec::new();
    for (kind, list) in lists {
        let mut keys = match kind {
            "file_sd" => files(list, folder),
            "http_sd" => http_sd(list),
            _ => dns_sd(list),
        };
        keys.put_plain("refresh", text(list, "refresh_interval"));
        let mut target = Entry {
            name: name.clone(),
            warnings: ignored_keys(kind, list),
            ..Entry::default()
        };
        target.keys.put(kind, keys.map());
        add_probes(&mut target, job, sample, modules);
        target.keys.put("relabel_configs", rules(job, sample));
        if names_instances(job) {
            target.keys.put("name_from", Node::text("instance"));
        }
        entries.push(target);
    }
    entries
}

/// Warns about the keys of a discovery config that are not imported.
fn ignored_keys(kind: &str, list: &Value) -> Vec<String> {
    let known: &[&str] = match kind {
        "file_sd" => &["files", "refresh_interval"],
        "http_sd" => &[
            "url",
            "refresh_interval",
            "authorization",
            "bearer_token",
            "bearer_token_file",
            "basic_auth",
            "tls_config",
            "proxy_url",
            "http_headers",
            "follow_redirects",
            "enable_http2",
        ],
        _ => &["names", "type", "port", "refresh_interval"],
    };
    let mut ignored_keys = unknown_keys(list, known);
    if kind == "http_sd" {
        ignored_keys.extend(modules::scraped("", list).2);
    }
    let ignored_keys = ignored_keys.into_iter();
    ignored_keys
        .map(|key| format!("'{key}' of {kind} is ignored"))
        .collect()
}

fn files(list: &Value, folder: &Path) -> Keys {
    let patterns = items(list, "files").iter().filter_map(Value::as_str);
    let places = patterns.map(|pattern| Node::text(locate(folder, pattern).display().to_string()));
    let mut keys = Keys::default();
    keys.put("files", Node::List(places.collect()));
    keys
}

/// Resolves `pattern`. Falls back to a file of that name next to the config, where users put the
/// files that they copied from the Prometheus server.
fn locate(folder: &Path, pattern: &str) -> PathBuf {
    let folder = absolute(folder).unwrap_or_else(|_| folder.to_owned());
    let configured = folder.join(pattern);
    let name = configured
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned();
    let has_one = |locate: &Path| {
        let entries = std::fs::read_dir(locate).into_iter().flatten().flatten();
        let mut names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
        names.any(|file| matches_glob(&file, &name))
    };
    let beside = folder.join(&name);
    // A wildcard could match the config file itself.
    let is_one_file = !name.contains('*');
    match !is_one_file || configured.parent().is_some_and(has_one) || !has_one(&folder) {
        true => configured,
        false => beside,
    }
}

fn http_sd(list: &Value) -> Keys {
    let url = text(list, "url").unwrap_or_default();
    let mut keys = Keys::default();
    match modules::scraped(&url, list).1 {
        Node::Map(settings) => {
            let settings = settings.into_iter();
            settings
                .filter(|(key, _)| key != "follow_redirects")
                .for_each(|(key, value)| keys.put(&key, value));
        }
        url => keys.put("url", url),
    }
    keys
}

fn dns_sd(list: &Value) -> Keys {
    let names = items(list, "names").iter().filter_map(Value::as_str);
    let mut keys = Keys::default();
    keys.put("names", Node::List(names.map(Node::text).collect()));
    keys.put_text("type", text(list, "type").filter(|kind| kind != "SRV"));
    keys.put_plain("port", text(list, "port"));
    keys
}

/// Adds the probes for discovered targets: blackbox_exporter modules, or a scrape.
fn add_probes(target: &mut Entry, job: &Value, sample: &Labels, modules: &Modules<'_>) {
    let label = |name: &str| sample.get(name).map(String::as_str);
    let path = label("__metrics_path__").unwrap_or_default();
    if !is_for_blackbox(sample) {
        // Prometheus considers a target up if it can be scraped.
        let mut http = Keys::default();
        http.put_text(
            "scheme",
            text(job, "scheme").filter(|scheme| scheme != "http"),
        );
        http.put("path", Node::text(path));
        let (_, settings, ignored) = modules::scraped("", job);
        if let Node::Map(settings) = settings {
            let settings = settings.into_iter().filter(|(key, _)| key != "url");
            settings.for_each(|(key, value)| http.put(&key, value));
        }
        let ignored = ignored.into_iter();
        let warnings = ignored.map(|key| format!("'{key}' of the job is ignored"));
        target.warnings.extend(warnings);
        target.keys.put("probe", Node::single("http", http.map()));
        return;
    }
    let default = label("__param_module").unwrap_or("http_2xx");
    let hostname = label("__param_hostname").unwrap_or_default();
    let mut convert = |name: &str, module| match modules::probe(name, module, "", hostname) {
        Ok((kind, probe, warnings)) => {
            target.warnings.extend(warnings);
            Some(without_address(kind, probe))
        }
        Err(reason) => {
            target.warnings.push(reason);
            None
        }
    };
    let probe = convert(default, modules.get(default).copied());
    // If a label selects the module, any of the other modules may be needed.
    let is_chosen = writes_label(job, "__param_module");
    let others = modules
        .iter()
        .filter(|(name, _)| is_chosen && **name != default);
    let mut others: Vec<_> = others.collect();
    others.sort_by_key(|(name, _)| **name);
    let mut probes = Keys::default();
    for (name, module) in others {
        if let Some(probe) = convert(name, Some(*module)) {
            probes.put(name, probe);
        }
    }
    if let Some(probe) = probe {
        target.keys.put("probe", probe);
    }
    target.keys.put("probes", probes.map());
}

/// Whether a relabeling rule of the job writes `label`.
fn writes_label(job: &Value, label: &str) -> bool {
    let mut rules = items(job, "relabel_configs").iter();
    rules.any(|rule| text(rule, "target_label").as_deref() == Some(label))
}

/// Removes the address from a probe, because discovery supplies it.
fn without_address(kind: &str, probe: Node) -> Node {
    let settings = match probe {
        Node::Map(settings) => settings,
        _ => Vec::new(),
    };
    let rest = settings.into_iter();
    let rest = rest.filter(|(key, _)| !matches!(&**key, "url" | "address" | "server"));
    let rest: Vec<_> = rest.collect();
    match rest.is_empty() {
        true => Node::text(kind),
        false => Node::single(kind, Node::Map(rest)),
    }
}

/// Whether a rule sets `instance` to something other than the address.
fn names_instances(job: &Value) -> bool {
    let names = |rule: &Value| {
        let from = items(rule, "source_labels").first().and_then(Value::as_str);
        let is_address = matches!(from, Some("__address__" | "__param_target") | None);
        text(rule, "target_label").as_deref() == Some("instance") && !is_address
    };
    items(job, "relabel_configs").iter().any(names)
}

/// The job's relabeling rules, unless they only redirect the scrape to blackbox_exporter. For any
/// other exporter, all rules are kept, and the job's path and parameters are added as rules.
fn rules(job: &Value, sample: &Labels) -> Node {
    let rules = items(job, "relabel_configs");
    let is_other_exporter = !is_for_blackbox(sample);
    if is_other_exporter && (writes_label(job, "__param_target") || job.get("params").is_some()) {
        let set = |label: &str, value: &str| {
            let (label, value) = (Node::text(label), Node::text(value));
            let rule = [("target_label", label), ("replacement", value)];
            Node::Map(rule.map(|(key, value)| (key.to_owned(), value)).into())
        };
        let path = text(job, "metrics_path").unwrap_or_else(|| "/metrics".to_owned());
        let mut all = vec![set("__metrics_path__", &path)];
        let parameters = job.get("params").and_then(Value::as_object);
        for (name, values) in parameters.into_iter().flatten() {
            if let Some(value) = values.get(0).and_then(Value::as_str) {
                all.push(set(&format!("__param_{name}"), value));
            }
        }
        all.extend(rules.iter().map(to_node));
        return Node::List(all);
    }
    let is_boilerplate = |rule: &Value| {
        let from = items(rule, "source_labels");
        let from = from.first().and_then(Value::as_str).unwrap_or_default();
        let to = text(rule, "target_label").unwrap_or_default();
        let is_whole = |regex: &str| matches!(regex, "(.*)" | "(.+)" | ".*" | ".+");
        let is_plain = ["action", "replacement"]
            .iter()
            .all(|key| rule.get(key).is_none())
            && text(rule, "regex").is_none_or(|regex| is_whole(&regex))
            && items(rule, "source_labels").len() < 2;
        match (from, &*to) {
            ("", "__address__") => true,
            ("__address__", "__param_target") | ("__param_target", "instance" | "target") => {
                is_plain
            }
            ("module" | "__param_module", "__param_module" | "module") => is_plain,
            _ => false,
        }
    };
    match rules.iter().all(is_boilerplate) {
        true => Node::List(Vec::new()),
        false => Node::List(rules.iter().map(to_node).collect()),
    }
}

/// Converts a JSON value unchanged.
fn to_node(value: &Value) -> Node {
    match value {
        Value::Object(map) => Node::Map(map.iter().map(|(k, v)| (k.clone(), to_node(v))).collect()),
        Value::Array(items) => Node::List(items.iter().map(to_node).collect()),
        Value::String(text) => Node::text(&**text),
        other => Node::plain(other),
    }
}
