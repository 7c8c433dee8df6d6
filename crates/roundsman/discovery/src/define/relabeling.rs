//! Turns a list entry into the target that Prometheus would scrape or blackbox_exporter would probe.

use config_reader::Kind;

use crate::address::HOSTNAME;
use crate::parts::{ListedTarget, MODULE, Template};
use crate::relabel::{self, Labels, Rule};

/// The labels with which an entry overrides keys of its source.
pub(super) const SCHEDULE: [(&str, &str); 2] = [
    ("__scrape_interval__", "interval"),
    ("__scrape_timeout__", "timeout"),
];

/// The compiled rules of a source.
#[derive(Clone)]
pub(super) struct Relabeling<'t> {
    template: &'t Template,
    rules: Vec<Rule>,
    /// The labels that Prometheus takes from the job, for rules that read them.
    implicit: Labels,
}

impl<'t> Relabeling<'t> {
    pub(super) fn new(template: &'t Template, source: &str) -> Self {
        let rule = |rule| Rule::parse(rule).expect("the rules were validated with the config");
        let settings = template.probe.iter().flat_map(|probe| &probe.settings);
        let mut implicit = [
            ("job", source),
            ("__scheme__", "http"),
            ("__metrics_path__", "/metrics"),
        ];

        for (key, node) in template.labels.iter().filter(|(key, _)| key.text == "job") {
            if let Kind::Scalar { text, .. } = &node.kind {
                implicit[0] = (&*key.text, &**text);
            }
        }
        for (key, node) in settings {
            match (&*key.text, &node.kind) {
                ("scheme", Kind::Scalar { text, .. }) => implicit[1].1 = &**text,
                ("path", Kind::Scalar { text, .. }) => implicit[2].1 = &**text,
                _ => {}
            }
        }

        Self {
            template,
            rules: template.rules.iter().map(rule).collect(),
            implicit: implicit.map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
        }
    }

    /// The same rules, except those that keep or drop targets.
    pub(super) fn without_filters(&self) -> Self {
        let mut rewrites = self.clone();
        rewrites.rules.retain(|rule| !rule.is_filter());
        rewrites
    }

    /// Returns `None` if the rules drop the target. If they point to blackbox_exporter, the result
    /// is the target that the exporter would probe.
    pub(super) fn apply(&self, found: &ListedTarget) -> Result<Option<ListedTarget>, String> {
        let initial = &self.template.initial;
        let mut labels = found.labels.clone();
        labels.retain(|_, value| !value.is_empty());
        for (name, value) in initial {
            labels.entry(name.clone()).or_insert_with(|| value.clone());
        }
        labels.insert("__address__".to_owned(), found.address.clone());

        let Some(mut labels) = relabel::apply(labels, &self.implicit, &self.rules) else {
            return Ok(None);
        };
        // Prometheus sends a job's `params` even if a rule removes their labels.
        for (name, value) in initial.iter().filter(|it| it.0.starts_with("__param_")) {
            labels.entry(name.clone()).or_insert_with(|| value.clone());
        }

        let is_for_blackbox = self.template.default_module().is_some()
            || !initial.contains_key("__metrics_path__") && looks_like_blackbox(&labels);
        let (target, missing) = match labels.get("__param_target") {
            None if !is_for_blackbox => (labels.get("__address__"), "__address__"),
            target => (target, "__param_target"),
        };
        let address = target.cloned();
        let address = address.ok_or_else(|| format!("no label '{missing}' after relabeling"))?;

        if is_for_blackbox {
            for (from, to) in [("__param_module", MODULE), ("__param_hostname", HOSTNAME)] {
                if let Some(value) = labels.remove(from) {
                    labels.insert(to.to_owned(), value);
                }
            }
            labels.retain(|label, _| {
                !label.starts_with("__")
                    || label == HOSTNAME
                    || SCHEDULE.iter().any(|(name, _)| name == label)
            });
        }
        Ok(Some(ListedTarget { address, labels }))
    }
}

impl Template {
    /// The module that `probe` replaces, if the source replaces a job for blackbox_exporter.
    pub(super) fn default_module(&self) -> Option<&String> {
        let module = self.initial.get("__param_module");
        module.filter(|_| !self.initial.contains_key("__metrics_path__"))
    }
}

/// Other exporters that use `__param_target` mostly have their own paths and parameters.
fn looks_like_blackbox(labels: &Labels) -> bool {
    const PARAMETERS: [&str; 4] = ["target", "module", "hostname", "debug"];
    let path = labels.get("__metrics_path__");
    let names = labels.keys();
    let mut parameters = names.filter_map(|name| name.strip_prefix("__param_"));
    labels.contains_key("__param_target")
        && path.is_none_or(|path| path.ends_with("/probe"))
        && parameters.all(|name| PARAMETERS.contains(&name))
}
