//! Finds the settings of a `discover` item that have no effect.

use serde_json::Value;

use crate::address::HOSTNAME;
use crate::parts::{MODULE, Template};
use crate::relabel::Rule;
use crate::source::Source;

/// The labels that every entry has before relabeling.
const IMPLICIT: [&str; 4] = ["__address__", "__scheme__", "__metrics_path__", "job"];
/// The further labels that start with `__` and are used after relabeling.
const USED: [&str; 3] = [HOSTNAME, "__scrape_interval__", "__scrape_timeout__"];

/// Messages that the item's name will follow.
pub(crate) fn warnings(source: &Source, template: &Template) -> Vec<&'static str> {
    let rules = Vec::from_iter(template.rules.iter().flat_map(Rule::parse));
    let may_exist = |label: &str, earlier: &[Rule]| {
        // A file could hold such a label, but the rule was much more likely copied.
        let is_foreign =
            label.starts_with("__meta_kubernetes_") && matches!(source, Source::File(_));
        source.may_set(label) && !is_foreign
            || IMPLICIT.contains(&label)
            || template.initial.contains_key(label)
            || earlier.iter().any(|rule| rule.may_write(label))
    };

    // Rules often test whether other labels are missing, so only the source's own are checked.
    let reads_missing = |(index, rule): (usize, &Rule)| {
        let mut labels = rule.sources().iter();
        labels.any(|it| it.starts_with("__meta_") && !may_exist(it, &rules[..index]))
    };

    let probes = || template.probe.iter().chain(template.probes.values());
    // A source without probes takes them from annotations.
    let has_urls = probes().next().is_none()
        || probes().any(|it| ["http", "http_steps", "websocket"].contains(&&*it.kind.text));
    let is_dropped = |label: &str, later: &[Rule]| {
        let is_used = match label {
            "__scheme__" | "__metrics_path__" => has_urls,
            _ => IMPLICIT.iter().chain(&USED).any(|it| *it == label),
        };
        label.starts_with("__")
            && !label.contains('$')
            && !label.starts_with("__param_")
            && !is_used
            && template.name_from.as_deref() != Some(label)
            && !later.iter().any(|later| later.reads(label))
    };
    let writes_in_vain = |(index, rule): (usize, &Rule)| {
        (rule.target()).is_some_and(|label| is_dropped(label, &rules[index + 1..]))
    };

    let is_removed = |label: &str| {
        let mut last = rules.iter().rev();
        let last = last.find(|it| it.removes(label) || it.may_write(label));
        last.is_some_and(|it| it.removes(label))
    };

    let module = template.labels.iter().any(|(key, _)| key.text == MODULE);
    let selects_missing = |rule: &Rule| {
        let module = rule
            .writes(MODULE)
            .filter(|it| !it.is_empty() && !it.contains('$'));
        module.is_some_and(|it| !template.probes.is_empty() && !template.probes.contains_key(it))
    };

    let checks = [
        (
            template.initial.keys().any(|it| is_dropped(it, &rules)),
            "a label that starts with '__' is used by neither the probe nor a rule; check 'labels' of",
        ),
        (
            module && template.probes.is_empty(),
            "the label 'module' selects no probe without 'probes'; set the check in 'probe' of",
        ),
        (
            template.name_from.as_deref().is_some_and(is_removed),
            "a relabeling rule removes the label in 'name_from' of",
        ),
        (
            !template.initial.contains_key("__param_module") && rules.iter().any(selects_missing),
            "a relabeling rule sets 'module' to a name that is not a key of 'probes' of",
        ),
        (
            rules.iter().enumerate().any(writes_in_vain),
            "a relabeling rule sets a label that is dropped because it starts with '__'; check \
             'target_label' of",
        ),
        (
            rules.iter().any(Rule::uses_missing_group),
            "a relabeling rule refers to a group that its 'regex' does not have; check \
             'replacement' (by default $1) and 'action' of",
        ),
        (
            template.rules.iter().any(has_unused_key),
            "a relabeling rule has keys that its 'action' does not use; check 'relabel_configs' of",
        ),
        (
            rules.iter().enumerate().any(reads_missing),
            "a relabeling rule reads a label that this source never sets; check \
             'source_labels' of",
        ),
        (
            (template.name_from.as_ref()).is_some_and(|it| !may_exist(it, &rules)),
            "neither the source nor a relabeling rule sets the label in 'name_from' of",
        ),
    ];

    let found = checks.into_iter().filter(|(applies, _)| *applies);
    found.map(|(_, message)| message).collect()
}

fn has_unused_key(rule: &Value) -> bool {
    let action = rule["action"].as_str().unwrap_or("replace");
    let unused: &[&str] = match &*action.to_ascii_lowercase() {
        "keep" | "drop" => &["target_label", "modulus"],
        "labeldrop" | "labelkeep" | "labelmap" => &["source_labels", "target_label", "modulus"],
        "hashmod" => &[],
        _ => &["modulus"],
    };
    // Prometheus prints unused keys with empty values.
    let is_empty = |value: &Value| {
        value.is_null()
            || value == ""
            || value == "0"
            || value.as_array().is_some_and(Vec::is_empty)
    };
    unused.iter().any(|key| !is_empty(&rule[*key]))
}
