//! Finds the settings of a `discover` item that have no effect.

use serde_json::Value;

use crate::address::HOSTNAME;
use crate::config::{MODULE, Template};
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
    let writes_in_vain = |(index, rule): (usize, &Rule)| {
        rule.target().is_some_and(|label| {
            label.starts_with("__")
                && !label.contains('$')
                && !label.starts_with("__param_")
                && !IMPLICIT.iter().chain(&USED).any(|it| *it == label)
                && template.name_from.as_deref() != Some(label)
                && !rules[index + 1..].iter().any(|later| later.reads(label))
        })
    };
    let selects_missing = |rule: &Rule| {
        let module = rule
            .writes(MODULE)
            .filter(|it| !it.is_empty() && !it.contains('$'));
        module.is_some_and(|it| !template.probes.is_empty() && !template.probes.contains_key(it))
    };
    let checks = [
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
