//! A scrape job's lists of targets, as `discover` follows them.
//!
//! Does not know what stands in the lists.

use std::path::{Path, PathBuf, absolute};

use config_reader::files::is_like;
use discovery::relabel::{Labels, is_for_blackbox};
use serde_json::Value;

use crate::draft::{Keys, Node, Target};
use crate::modules::{self, Modules};
use crate::{items, others, text};

/// An item of `discover` for each list of the job; `sample` has the labels of some target of it.
pub(crate) fn discovered(
    job: &Value,
    folder: &Path,
    sample: &Labels,
    modules: &Modules<'_>,
) -> Vec<Target> {
    let name = text(job, "job_name").unwrap_or_default();
    let lists = [
        ("file_sd", "file_sd_configs"),
        ("http_sd", "http_sd_configs"),
        ("dns_sd", "dns_sd_configs"),
    ];
    let lists = lists
        .iter()
        .flat_map(|(kind, key)| items(job, key).iter().map(move |list| (*kind, list)));
    let mut made = Vec::new();
    for (kind, list) in lists {
        let mut keys = match kind {
            "file_sd" => files(list, folder),
            "http_sd" => service(list),
            _ => records(list),
        };
        keys.put_plain("refresh", text(list, "refresh_interval"));
        let mut target = Target {
            name: name.clone(),
            remarks: unread(kind, list),
            ..Target::default()
        };
        target.keys.put(kind, keys.map());
        asked(&mut target, job, sample, modules);
        target.keys.put("relabel_configs", rules(job, sample));
        if names_instances(job) {
            target.keys.put("name_from", Node::text("instance"));
        }
        made.push(target);
    }
    made
}

/// How a list is asked for beyond what is followed here.
fn unread(kind: &str, list: &Value) -> Vec<String> {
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
    let mut unread = others(list, known);
    if kind == "http_sd" {
        unread.extend(modules::scraped("", list).2);
    }
    let unread = unread.into_iter();
    unread
        .map(|key| format!("'{key}' of its {kind} is left out"))
        .collect()
}

fn files(list: &Value, folder: &Path) -> Keys {
    let patterns = items(list, "files").iter().filter_map(Value::as_str);
    let places = patterns.map(|pattern| Node::text(place(folder, pattern).display().to_string()));
    let mut keys = Keys::default();
    keys.put("files", Node::List(places.collect()));
    keys
}

/// Where the files are that `pattern` names: there, or beside the config, where people put what they
/// copied.
fn place(folder: &Path, pattern: &str) -> PathBuf {
    let folder = absolute(folder).unwrap_or_else(|_| folder.to_owned());
    let there = folder.join(pattern);
    let name = there
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned();
    let has_one = |place: &Path| {
        let entries = std::fs::read_dir(place).into_iter().flatten().flatten();
        let mut names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
        names.any(|file| is_like(&file, &name))
    };
    let beside = folder.join(&name);
    // What has a star in it would take the config beside it for a list.
    let is_one_file = !name.contains('*');
    match !is_one_file || there.parent().is_some_and(has_one) || !has_one(&folder) {
        true => there,
        false => beside,
    }
}

fn service(list: &Value) -> Keys {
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

fn records(list: &Value) -> Keys {
    let names = items(list, "names").iter().filter_map(Value::as_str);
    let mut keys = Keys::default();
    keys.put("names", Node::List(names.map(Node::text).collect()));
    keys.put_text("type", text(list, "type").filter(|kind| kind != "SRV"));
    keys.put_plain("port", text(list, "port"));
    keys
}

/// How what is found is asked: by blackbox_exporter's modules, or scraped.
fn asked(target: &mut Target, job: &Value, sample: &Labels, modules: &Modules<'_>) {
    let label = |name: &str| sample.get(name).map(String::as_str);
    let path = label("__metrics_path__").unwrap_or_default();
    if !is_for_blackbox(sample) {
        // Prometheus calls a target up if it can be scraped.
        let mut http = Keys::default();
        http.put_text(
            "scheme",
            text(job, "scheme").filter(|scheme| scheme != "http"),
        );
        http.put("path", Node::text(path));
        let (_, settings, left_out) = modules::scraped("", job);
        if let Node::Map(settings) = settings {
            let settings = settings.into_iter().filter(|(key, _)| key != "url");
            settings.for_each(|(key, value)| http.put(&key, value));
        }
        let left_out = left_out.into_iter();
        let remarks = left_out.map(|key| format!("'{key}' of the job is left out"));
        target.remarks.extend(remarks);
        let mut probe = Keys::default();
        probe.put("http", http.map());
        target.keys.put("probe", probe.map());
        return;
    }
    let usual = label("__param_module").unwrap_or("http_2xx");
    let hostname = label("__param_hostname").unwrap_or_default();
    let mut of = |name: &str, module| match modules::probe(name, module, "", hostname) {
        Ok((kind, probe, remarks)) => {
            target.remarks.extend(remarks);
            Some(aimless(kind, probe))
        }
        Err(reason) => {
            target.remarks.push(reason);
            None
        }
    };
    let probe = of(usual, modules.get(usual).copied());
    // Which of the others a target's label chooses only the list knows.
    let is_chosen = leads_to(job, "__param_module");
    let others = modules
        .iter()
        .filter(|(name, _)| is_chosen && **name != usual);
    let mut others: Vec<_> = others.collect();
    others.sort_by_key(|(name, _)| **name);
    let mut probes = Keys::default();
    for (name, module) in others {
        if let Some(probe) = of(name, Some(*module)) {
            probes.put(name, probe);
        }
    }
    if let Some(probe) = probe {
        target.keys.put("probe", probe);
    }
    target.keys.put("probes", probes.map());
}

/// Whether a rule of the job writes this label.
fn leads_to(job: &Value, label: &str) -> bool {
    let mut rules = items(job, "relabel_configs").iter();
    rules.any(|rule| text(rule, "target_label").as_deref() == Some(label))
}

/// A probe without whom it asks: the list says that.
fn aimless(kind: &str, probe: Node) -> Node {
    let settings = match probe {
        Node::Map(settings) => settings,
        _ => Vec::new(),
    };
    let rest = settings.into_iter();
    let rest = rest.filter(|(key, _)| !matches!(&**key, "url" | "address" | "server"));
    let rest: Vec<_> = rest.collect();
    match rest.is_empty() {
        true => Node::text(kind),
        false => Node::Map(vec![(kind.to_owned(), Node::Map(rest))]),
    }
}

/// Whether a rule gives targets names of their own.
fn names_instances(job: &Value) -> bool {
    let names = |rule: &Value| {
        let from = items(rule, "source_labels").first().and_then(Value::as_str);
        let is_address = matches!(from, Some("__address__" | "__param_target") | None);
        text(rule, "target_label").as_deref() == Some("instance") && !is_address
    };
    items(job, "relabel_configs").iter().any(names)
}

/// The job's rules, unless they only lead Prometheus to blackbox_exporter. What leads it to another
/// exporter is needed whole, with the path and the parameters that the job says beside them.
fn rules(job: &Value, sample: &Labels) -> Node {
    let rules = items(job, "relabel_configs");
    let is_elsewhere = !is_for_blackbox(sample);
    if is_elsewhere && (leads_to(job, "__param_target") || job.get("params").is_some()) {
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
        all.extend(rules.iter().map(written));
        return Node::List(all);
    }
    let is_usual = |rule: &Value| {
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
    match rules.iter().all(is_usual) {
        true => Node::List(Vec::new()),
        false => Node::List(rules.iter().map(written).collect()),
    }
}

/// A value of the user's own as it is.
fn written(value: &Value) -> Node {
    match value {
        Value::Object(object) => {
            let pairs = object.iter();
            Node::Map(
                pairs
                    .map(|(key, value)| (key.clone(), written(value)))
                    .collect(),
            )
        }
        Value::Array(items) => Node::List(items.iter().map(written).collect()),
        Value::String(text) => Node::text(&**text),
        other => Node::plain(other),
    }
}
