//! Applies Prometheus' `relabel_configs` to the labels of one target.

use std::collections::BTreeMap;

use config_reader::decode::unknown_key;
use config_reader::pattern;
use regex::Regex;
use serde_json::Value;

/// Label values by name.
pub type Labels = BTreeMap<String, String>;

/// Applies the rules. Returns `None` if they drop the target or contain an invalid regex.
pub fn relabel(labels: Labels, rules: &[Value]) -> Option<Labels> {
    apply(labels, &compile(rules)?)
}

/// A rule and its regex.
pub(crate) type Rule<'a> = (&'a Value, Regex);

/// Compiles the regexes, which takes much longer than applying them to a target.
pub(crate) fn compile(rules: &[Value]) -> Option<Vec<Rule<'_>>> {
    rules
        .iter()
        .map(|rule| Some((rule, regex(rule).ok()?)))
        .collect()
}

/// Whether the rule only keeps or drops targets.
pub(crate) fn is_filter((rule, _): &Rule<'_>) -> bool {
    let action = text(rule, "action").unwrap_or_default().to_lowercase();
    matches!(&*action, "keep" | "drop" | "keepequal" | "dropequal")
}

/// Returns `None` if the rules drop the target.
pub(crate) fn apply(mut labels: Labels, rules: &[Rule<'_>]) -> Option<Labels> {
    for (rule, regex) in rules {
        let separator = text(rule, "separator").unwrap_or_else(|| ";".to_owned());
        let sources = rule.get("source_labels").and_then(Value::as_array);
        let sources = sources.into_iter().flatten().filter_map(Value::as_str);
        let values = sources.map(|name| labels.get(name).cloned().unwrap_or_default());
        let value = values.collect::<Vec<_>>().join(&separator);
        let replacement = text(rule, "replacement").unwrap_or_else(|| "$1".to_owned());
        let target = text(rule, "target_label").unwrap_or_default();
        let is_match = regex.is_match(&value);
        match text(rule, "action")
            .unwrap_or_default()
            .to_lowercase()
            .as_str()
        {
            "" | "replace" => {
                if let Some(groups) = regex.captures(&value) {
                    let (mut name, mut filled) = (String::new(), String::new());
                    groups.expand(&target, &mut name);
                    groups.expand(&replacement, &mut filled);
                    set(&mut labels, name, filled);
                }
            }
            "keep" if !is_match => return None,
            "drop" if is_match => return None,
            "keepequal" if labels.get(&target) != Some(&value) => return None,
            "dropequal" if labels.get(&target) == Some(&value) => return None,
            "lowercase" => set(&mut labels, target, value.to_lowercase()),
            "uppercase" => set(&mut labels, target, value.to_uppercase()),
            "labeldrop" => labels.retain(|name, _| !regex.is_match(name)),
            "labelkeep" => labels.retain(|name, _| regex.is_match(name)),
            "labelmap" => {
                let named = labels.iter().filter(|(name, _)| regex.is_match(name));
                let new = named.map(|(name, value)| {
                    let new = regex.replace(name, &*replacement).into_owned();
                    (new, value.clone())
                });
                let new: Vec<_> = new.collect();
                labels.extend(new);
            }
            _ => {}
        }
    }
    Some(labels)
}

/// Whether Prometheus would scrape blackbox_exporter to probe `__param_target`. Other exporters
/// that use this label have their own paths and parameters.
pub fn is_for_blackbox(labels: &Labels) -> bool {
    const BLACKBOX_PARAMETERS: [&str; 4] = ["target", "module", "hostname", "debug"];
    let path = labels.get("__metrics_path__");
    let mut parameters = labels
        .keys()
        .filter_map(|name| name.strip_prefix("__param_"));
    labels.contains_key("__param_target")
        && path.is_none_or(|path| path.ends_with("/probe"))
        && parameters.all(|name| BLACKBOX_PARAMETERS.contains(&name))
}

/// Validates a rule.
pub(crate) fn check(rule: &Value) -> Result<(), String> {
    const KEYS: [&str; 7] = [
        "source_labels",
        "separator",
        "regex",
        "target_label",
        "replacement",
        "action",
        "modulus",
    ];
    const ACTIONS: [&str; 11] = [
        "replace",
        "keep",
        "drop",
        "keepequal",
        "dropequal",
        "lowercase",
        "uppercase",
        "labeldrop",
        "labelkeep",
        "labelmap",
        "",
    ];
    let keys = rule.as_object().ok_or(
        "a relabeling rule must be a mapping, such as { source_labels: [a], target_label: b }",
    )?;
    if let Some(unknown) = keys.keys().find(|key| !KEYS.contains(&&***key)) {
        return Err(unknown_key(unknown, "a relabeling rule", &KEYS, &[]));
    }
    let action = text(rule, "action").unwrap_or_default().to_lowercase();
    if !ACTIONS.contains(&&*action) {
        return Err(format!(
            "the relabeling action '{action}' is not in this version of roundsman"
        ));
    }
    if rule
        .get("source_labels")
        .is_some_and(|labels| !labels.is_array())
    {
        return Err("'source_labels' must be a list, such as [__address__]".to_owned());
    }
    regex(rule).map(drop)
}

/// As in Prometheus, the regex is anchored and a dot also matches line breaks.
fn regex(rule: &Value) -> Result<Regex, String> {
    let written = text(rule, "regex").unwrap_or_else(|| "(.*)".to_owned());
    let invalid = |reason: String| format!("invalid regex '{written}': {reason}");
    let ours = pattern::from_go(&written).map_err(|reason| invalid(reason.to_owned()))?;
    let last = |error: regex::Error| {
        error
            .to_string()
            .lines()
            .last()
            .unwrap_or_default()
            .to_owned()
    };
    Regex::new(&format!("^(?s:{ours})$")).map_err(|error| invalid(last(error)))
}

/// A scalar as text.
fn text(rule: &Value, key: &str) -> Option<String> {
    match rule.get(key)? {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// An empty value removes the label.
fn set(labels: &mut Labels, name: String, value: String) {
    if value.is_empty() {
        labels.remove(&name);
    } else {
        labels.insert(name, value);
    }
}
