//! Resolves the names that one part of a config uses for another.

use std::collections::{BTreeMap, BTreeSet};

use model::Locations;
use model::alerting::{Kind, Matcher, Patterns, label_name};
use notify::SinkConfig;
use notify::config::listed_values;

use super::covers;
use crate::Config;
use crate::items::sink::check_for_page;
use crate::replicated::settings::settings_of;
use crate::section_names::ALERTS;
use crate::status_page::{Access, GROUP_LABEL, LABEL, StatusPage, labelled_name};

/// The alerts that are no warnings.
const OUTAGES: [&str; 3] = ["TargetDown", "NodeDown", "ZoneUnreachable"];

/// Calls `warn` for each name that refers to nothing.
pub(super) fn check(config: &Config, warn: &mut dyn FnMut(String)) {
    let known = Known::of(config);
    for SinkConfig { sink, channel, .. } in &config.alerting.sinks {
        let subject = format!("sink '{}'", sink.name);
        for label in channel.labels().into_iter().filter(|_| known.is_complete) {
            if !known.labels.contains_key(&label) {
                warn(format!(
                    "the template of {subject} uses the label '{label}', which no target in this config has"
                ));
            }
        }
        known.matchers(&sink.of, &subject, warn);

        let names = sink.of.iter().filter(|it| &*it.name == "alertname");
        let wants = sink.subscriptions;
        for name in names.flat_map(listed_values).filter(|it| is_alert_name(it)) {
            let is_wanted = match &*name {
                "TargetDown" => wants.down || wants.unknown,
                name if OUTAGES.contains(&name) => wants.unknown,
                _ => wants.warning,
            };
            if let Some(key) = known.missing_key(&name, &sink.of) {
                warn(format!(
                    "'match' of {subject} lists {name}, but no target that it selects has '{key}'"
                ));
            }
            if !is_wanted {
                warn(format!(
                    "'states' of {subject} excludes {name}, which 'match' lists"
                ));
            }
        }
    }

    named_sinks(config, warn);
    for window in &config.alerting.windows {
        known.matchers(&window.of, &format!("window '{}'", window.name), warn);
    }

    let of_targets = config.targets.iter().flat_map(|target| {
        let parents = target.alerting.iter().flat_map(|it| &it.depends_on);
        parents.map(|parent| (&target.name, &**parent))
    });
    let sources = config.discover.iter().flat_map(|it| it.iter());
    let of_sources = sources.flat_map(|it| it.parents().map(|parent| (&it.name, parent)));
    for (name, parent) in of_targets.chain(of_sources) {
        if !known.may_be_target(parent) {
            warn(format!(
                "'{name}' depends on '{parent}', which is not a target in this config"
            ));
        }
    }

    for page in config.status_page.iter().chain(&config.status_pages) {
        known.any_page(page, warn);
    }
    known.status_page(warn);
    for page in &config.status_pages {
        known.named_page(page, warn);
    }

    for label in config.metrics.labels.iter().filter(|_| known.is_complete) {
        if !known.labels.contains_key(&**label) && &**label != "group" {
            warn(format!(
                "'metrics.labels' lists '{label}', which no target in this config has"
            ));
        }
    }
}

fn is_alert_name(name: &str) -> bool {
    let selects =
        |kind| Matcher::equal("alertname", name).holds(&example(), kind, Patterns::default());
    OUTAGES.contains(&name) || Kind::ALL.iter().copied().any(selects)
}

/// Warns once about each name in a `notify` that would receive nothing.
fn named_sinks(config: &Config, warn: &mut dyn FnMut(String)) {
    let mut first_users = BTreeMap::<&str, &str>::new();
    for target in &config.targets {
        for sink in target.notify() {
            first_users.entry(sink).or_insert(&target.name);
        }
    }
    for source in config.discover.iter().flat_map(|it| it.iter()) {
        for sink in source.sinks() {
            first_users.entry(sink).or_insert(&source.name);
        }
    }
    for (name, user) in first_users {
        let mut sinks = config.alerting.sinks.iter().map(|it| &it.sink);
        let problem = match sinks.find(|sink| *sink.name == *name) {
            None => "is not a sink in this config",
            Some(sink) if !sink.subscriptions.has_alerts() => "receives no alerts",
            Some(_) => continue,
        };
        warn(format!(
            "'notify' of '{user}' lists '{name}', which {problem}"
        ));
    }
}

fn is_about_targets(alert: &str) -> bool {
    alert.starts_with("Target") || alert.ends_with("EndsSoon")
}

fn example() -> model::alerting::Subject {
    model::alerting::Subject::example("", model::State::Down, "")
}

/// The names that the targets of a config have.
struct Known<'a> {
    config: &'a Config,
    names: BTreeSet<&'a str>,
    /// The values of each label, also under its name in Prometheus.
    labels: BTreeMap<String, BTreeSet<&'a str>>,
    /// False if further targets are discovered, or if the file leaves all targets to the API or to other files.
    is_complete: bool,
}

impl<'a> Known<'a> {
    fn of(config: &'a Config) -> Self {
        let mut by_key: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for target in &config.targets {
            let group = target.group.as_deref().map(|group| ("group", group));
            let own = target.labels.iter().map(|(key, value)| (&**key, &**value));
            for (key, value) in own.chain(group) {
                by_key.entry(key).or_default().insert(value);
            }
        }

        let mut labels: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
        for (key, values) in by_key {
            for name in BTreeSet::from([key.to_owned(), label_name(key)]) {
                labels.entry(name).or_default().extend(&values);
            }
        }

        let targets = config.targets.iter();
        let names = targets.flat_map(|it| [&it.name].into_iter().chain(&it.title));
        Self {
            config,
            names: names.map(|it| &**it).collect(),
            labels,
            is_complete: !config.targets.is_empty()
                && config.discover.as_deref().unwrap_or_default().is_empty(),
        }
    }

    /// The key without which no target raises this alert, if all selected ones lack it.
    fn missing_key(&self, alert: &str, matchers: &[Matcher]) -> Option<&'static str> {
        let targets = self.config.targets.iter();
        let mut targets = targets.filter(|target| matchers.iter().all(|it| covers(it, target)));
        let (key, is_present) = match alert {
            "TargetSlow" => (
                "warn.latency",
                targets.any(|it| it.alerting.as_ref().is_some_and(|it| it.latency.is_some())),
            ),
            "TargetDownFromSomeZones" => (
                "from.each",
                targets.any(|it| matches!(it.from, Some(Locations::Each(..)))),
            ),
            "CertificateEndsSoon" => ("tls", targets.any(|it| probes::target::may_use_tls(it))),
            "DomainEndsSoon" => (
                "domain",
                targets.any(|it| probes::kind_of(it.probe.tag()) == "domain"),
            ),
            _ => return None,
        };
        (self.is_complete && !is_present).then_some(key)
    }

    /// The name of a discovered target starts with that of its source.
    fn may_be_target(&self, name: &str) -> bool {
        let source = name.split_once('/').map(|(source, _)| source);
        let mut sources = self.config.discover.iter().flat_map(|it| it.iter());
        self.config.targets_written.is_none()
            || self.names.contains(name)
            || sources.any(|it| Some(&*it.name) == source)
    }

    fn may_match(&self, label: &str, value: &str) -> bool {
        self.labels.get(label).is_some_and(|it| it.contains(value))
            || match label {
                "alertname" => is_alert_name(value),
                "target" => self.may_be_target(value),
                "instance" | "name" => self.may_be_target(value) || !self.is_complete,
                _ => value.is_empty() || !self.is_complete || self.is_about_nodes(label),
            }
    }

    /// The names of other nodes and their zones are unknown here.
    fn is_about_nodes(&self, label: &str) -> bool {
        matches!(label, "node" | "zone") && !self.labels.contains_key(label)
    }

    fn matchers(&self, matchers: &[Matcher], subject: &str, warn: &mut dyn FnMut(String)) {
        let mut is_checkable = self.is_complete && !matchers.is_empty();

        let names = matchers.iter().filter(|it| &*it.name == "alertname");
        let is_for_nodes = names
            .flat_map(listed_values)
            .any(|it| is_alert_name(&it) && !is_about_targets(&it));
        let mut names = matchers
            .iter()
            .filter(|it| &*it.name == "alertname")
            .flat_map(listed_values);
        let names_node =
            |it: &Matcher| &*it.name == "node" && !listed_values(it).contains(&String::new());
        let is_only_for_nodes = is_for_nodes && names.all(|it| !is_about_targets(&it))
            || self.is_complete && self.is_about_nodes("node") && matchers.iter().any(names_node);

        for matcher in matchers {
            let label = &*matcher.name;
            let is_listed = listed_values(matcher).into_iter().any(|it| !it.is_empty());
            let is_of_targets =
                !matches!(label, "node" | "zone") && self.labels.contains_key(label);
            if is_only_for_nodes && is_listed && is_of_targets {
                warn(format!(
                    "'match' of {subject} selects nothing, because alerts about nodes have no label '{label}'"
                ));
            }

            // Unlike a node's name, a zone is easily taken for a property of its targets.
            let is_zone = label == "zone" && self.is_about_nodes(label);
            if self.is_complete && is_listed && is_zone && !is_for_nodes {
                warn(format!(
                    "'match' of {subject} selects only alerts about a zone, not about its \
                     targets; add the label 'zone' to the targets, or match 'alertname: ZoneUnreachable'"
                ));
            }

            for value in listed_values(matcher) {
                is_checkable &= !is_for_nodes && !self.is_about_nodes(label);
                // In such an alert, `target` is the name of a node or a zone.
                let is_unknown_here =
                    is_for_nodes && matches!(label, "target" | "name" | "instance");
                if !is_unknown_here && !self.may_match(label, &value) {
                    is_checkable = false;
                    let hint = match label {
                        "alertname" => "; no alert has that name",
                        _ if value.contains(['!', '*', '~']) => "; values are not patterns",
                        _ => "",
                    };
                    warn(format!(
                        "'match' of {subject} selects no target in this config with {label} '{value}'{hint}"
                    ));
                }
            }
        }

        let mut targets = self.config.targets.iter();
        if is_checkable && !targets.any(|target| matchers.iter().all(|it| covers(it, target))) {
            warn(format!(
                "'match' of {subject} selects no target in this config"
            ));
        }
    }

    /// Checks the keys that mean the same on every page.
    fn any_page(&self, page: &StatusPage, warn: &mut dyn FnMut(String)) {
        let subject = format!("status page '{}'", page.id());
        if let Some(selection) = &page.selection {
            self.matchers(&selection.matchers, &subject, warn);
        }
        let sinks = self.config.shared.items(ALERTS);
        for name in &page.notify {
            let item = sinks.iter().find(|it| it.name == *name);
            let settings = item.map(|it| settings_of(ALERTS, it));
            // A file without the section leaves the sinks to the API or to other files.
            if (settings.is_some() || self.config.shared.has(ALERTS))
                && let Ok(Some(text)) | Err(text) = check_for_page(name, settings.as_ref())
            {
                warn(format!("{subject}: {text}"));
            }
        }
        if page.access != Access::Open && self.config.api.is_read_open {
            warn(format!(
                "{subject} has a password, but the web UI and the API show its targets and notices \
                 without one; {}",
                crate::sections::api_access::CLOSE_READS
            ));
        }
    }

    fn named_page(&self, page: &StatusPage, warn: &mut dyn FnMut(String)) {
        let subject = format!("status page '{}'", page.id());
        for target in page.targets.keys().filter(|it| !self.may_be_target(it)) {
            warn(format!(
                "{subject} lists '{target}', which is not a target in this config"
            ));
        }
        if page.selection.is_none() && page.targets.is_empty() {
            warn(format!(
                "{subject} shows no target; add 'targets' or 'match'"
            ));
        }

        let mut missing =
            BTreeSet::from_iter(page.groups.iter().flat_map(|it| &it.1).map(|it| &**it));
        for target in &self.config.targets {
            let is_selected = || page.selection.as_ref().is_some_and(|it| it.selects(target));
            if missing.is_empty() || !self.is_complete {
                return;
            }
            let listed = page.entry(&target.name, target.title());
            if let Some(name) = listed.flatten() {
                missing.remove(name);
            } else if listed.is_some() || is_selected() {
                missing.remove(&*target.name);
                missing.remove(target.title());
            }
        }

        for service in missing.into_iter().filter(|_| self.is_complete) {
            warn(format!(
                "'groups' of {subject} lists '{service}', but the page shows no target under that name"
            ));
        }
    }

    fn status_page(&self, warn: &mut dyn FnMut(String)) {
        let groups = self.config.status_page.iter().flat_map(|it| &it.groups);
        let listed = groups.flat_map(|(group, all)| all.iter().map(move |it| (&**it, group)));
        let listed = BTreeMap::from_iter(listed);
        let mut public = BTreeSet::new();
        let mut labelled = BTreeMap::new();
        let page = self.config.status_page.clone().unwrap_or_default();

        for target in page.targets.keys().filter(|it| !self.may_be_target(it)) {
            warn(format!(
                "'status_page.targets' lists '{target}', which is not a target in this config"
            ));
        }

        for target in &self.config.targets {
            let label = |name: &str| {
                let found = target.labels.iter().find(|(key, _)| **key == *name);
                found.map(|(_, value)| value)
            };
            let value = label(LABEL).map(|it| &**it);
            let group = label(GROUP_LABEL);
            let is_labelled = value.is_some_and(|it| labelled_name(&target.name, it).is_some());
            if is_labelled && page.entry(&target.name, target.title()).is_some() {
                warn(format!(
                    "the label '{LABEL}' of '{}' overrides its entry in 'status_page.targets'; remove one",
                    target.name
                ));
            }

            let name = page.public_name((&target.name, target.title()), value);
            let is_selected = || page.selection.as_ref().is_some_and(|it| it.selects(target));
            let name = name.or_else(|| is_selected().then(|| target.title()));
            public.extend(name);
            public.extend((name == Some(target.title())).then_some(&*target.name));

            match (name, group) {
                (Some(name), Some(group)) => {
                    if listed.get(name).is_some_and(|it| *it != group) {
                        warn(format!(
                            "'status_page.groups' overrides the label '{GROUP_LABEL}' of '{}'; remove one",
                            target.name
                        ));
                    }
                    if *labelled.entry(name).or_insert(group) != group {
                        warn(format!(
                            "the targets of the public service '{name}' differ in '{GROUP_LABEL}'; use one group"
                        ));
                    }
                }
                (None, Some(_)) if value.is_none() => warn(format!(
                    "'{}' has the label '{GROUP_LABEL}', but is not public without the label '{LABEL}'",
                    target.name
                )),
                _ => {}
            }
        }

        let is_misspelled = |key: &&str| {
            let letters = key.replace(['-', '_', '.', ' '], "").to_ascii_lowercase();
            letters == "statuspage" && *key != LABEL
        };
        let keys = self.config.targets.iter().flat_map(|it| &it.labels);
        let keys = BTreeSet::from_iter(keys.map(|(key, _)| &**key));
        for key in keys.into_iter().filter(is_misspelled) {
            warn(format!(
                "the label '{key}' does not publish a target; rename it to '{LABEL}'"
            ));
        }

        if let Some(page) = self
            .config
            .status_page
            .as_ref()
            .filter(|_| self.is_complete)
        {
            if public.is_empty() && listed.is_empty() {
                warn(format!(
                    "'status_page' shows no target in this config; list some in its 'targets', or give them the label '{LABEL}'"
                ));
            }
            let labelled = self.labels.get(GROUP_LABEL);
            for (group, services) in &page.groups {
                if services.is_empty() && labelled.is_none_or(|it| !it.contains(&**group)) {
                    warn(format!(
                        "the group '{group}' of 'status_page' is empty; list its 'services'"
                    ));
                }
            }
        }

        for service in listed.into_keys().filter(|_| self.is_complete) {
            if !public.contains(service) {
                warn(format!(
                    "'status_page.groups' lists '{service}', but no target in this config has that \
                     public name; publish a target under that name"
                ));
            }
        }
    }
}
