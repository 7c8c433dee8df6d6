//! Reuses or adds the sinks of an import, and makes the ticks of its targets follow them.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use agent::handle::NodeHandle;
use config::items::sink::{filter_of, kind_of};
use config::replicated::Resolved;
use config_reader::Diagnostic;
use health::Definition;
use health::alerting::Sink;
use notify::SinkConfig;
use notify::config::MATCH_NONE;
use tokio::task::JoinSet;

use super::names::{Names, is_derived};
use super::pending::{is_placeholder, placeholder};
use super::targets::Existing;
use super::{Item, Outcome, Run};
use crate::edits::{sinks, targets};
use crate::items::SINKS;
use crate::targets::routing::{Routing, is_matched};

pub(super) struct Checked {
    item: Item,
    /// Why it cannot be added. An equal sink of the config file may still be usable.
    error: Option<Diagnostic>,
    warnings: Vec<String>,
}

/// A sink that receives alerts, as in the request and as on the node.
pub(super) struct Route {
    pub(super) source: Sink,
    /// `None` if it has failed.
    pub(super) actual: Option<Sink>,
}

/// Validates the sinks and looks up their hosts.
pub(super) async fn check(handle: &Arc<NodeHandle>, items: Vec<Item>) -> Vec<Checked> {
    let mut all = Vec::new();
    for batch in items.chunks(SINKS.limit) {
        let checks = batch.iter().cloned().map(|item| {
            let handle = Arc::clone(handle);
            async move {
                let admitted = sinks::admit(&handle, &item.name, &item.settings).await;
                let warnings = admitted
                    .iter()
                    .flat_map(|(sink, _)| sink.warnings())
                    .collect();
                let error = admitted.err().map(Into::into);
                Checked {
                    item,
                    error,
                    warnings,
                }
            }
        });
        all.extend(JoinSet::from_iter(checks).join_all().await);
    }
    all.sort_by_key(|it| it.item.at);
    all
}

impl Run {
    pub(super) async fn add_sinks(&mut self, sinks: Vec<Checked>) {
        let before = Routing::of(&self.handle);
        let routes = if sinks.is_empty() {
            Vec::new()
        } else {
            self.routes(sinks).await
        };
        self.tick(&before, &routes);
        self.complete_ticks(&routes).await;

        let differing = self
            .existing
            .iter()
            .filter(|it| is_routed_differently(it, &routes));
        self.outcomes.warn_about(
            differing.map(|it| it.source.at),
            "these targets already exist with other notifications, which are kept; edit them to change that",
        );

        let mut all = routes
            .iter()
            .filter_map(|it| it.actual.as_ref())
            .chain(before.sinks());
        if !all.any(receives_node_alerts) {
            self.outcomes.warn("no notification receives alerts about nodes, such as a lost network; let one receive all alerts");
        }
    }

    async fn routes(&mut self, sinks: Vec<Checked>) -> Vec<Route> {
        let known = usable_sinks(&self.handle);
        let mut names = Names {
            taken: names_in_use(&self.handle, sinks.iter().any(|sink| sink.item.is_confined)),
            requested: sinks.iter().map(|it| it.item.name.clone()).collect(),
        };

        let mut routes = Vec::new();
        for sink in sinks {
            let at = sink.item.at;
            let source = filter_of(&sink.item.name, &sink.item.settings);
            let has_alerts = has_alerts(&sink.item, &source);
            let actual = match find_equal(&sink.item, &known) {
                Some(equal) => Ok(self.reuse(&sink.item, &source, equal)),
                None => self.add_sink(sink, &source, &mut names).await,
            };
            let actual = actual.map_err(|error| self.outcomes.fail(at, error)).ok();

            if let Some(actual) = &actual {
                self.outcomes.name(at, &actual.name);
            }
            self.sink_names.insert(
                source.name.to_string(),
                actual.as_ref().map(|it| Arc::clone(&it.name)),
            );
            if has_alerts {
                routes.push(Route { source, actual });
            }
        }
        routes
    }

    fn reuse(&mut self, item: &Item, source: &Sink, equal: &Sink) -> Sink {
        let outcome = if self.origin.keeps_filter(&item.settings) && source.of != equal.of {
            Outcome::Skipped("a sink with this name has another filter")
        } else {
            Outcome::Exists
        };
        self.outcomes.settle(item.at, Ok(outcome));

        let matches_all = !equal.matches_none && equal.of.is_empty();
        if source.is_default && !equal.is_default && !matches_all {
            self.outcomes.warn(format!(
                "the notification '{}' already exists, and is not ticked for new targets; edit it to make it a default",
                equal.name
            ));
        }
        equal.clone()
    }

    async fn add_sink(
        &mut self,
        sink: Checked,
        source: &Sink,
        names: &mut Names,
    ) -> Result<Sink, Diagnostic> {
        let mut item = sink.item;
        let name = &*source.name;
        if !item.is_confined
            && let Ok(current) = SINKS.get(&self.handle, name)
        {
            // No target would tick a copy, and its filter would send the node's alerts elsewhere.
            self.outcomes.settle(
                item.at,
                Ok(Outcome::Skipped("a sink with this name has other settings")),
            );
            return Ok(filter_of(name, &current.settings.into()));
        }
        sink.error.map_or(Ok(()), Err)?;

        let view = self.handle.view_owned();
        let is_too_wide = item.is_confined
            && !source.matches_none
            && has_alerts(&item, source)
            && view
                .rows(None)
                .any(|row| is_matched(source, &row.definition()));
        if is_too_wide {
            item.settings["match"] = MATCH_NONE.into();
        }

        if item.is_confined {
            item.rename(&names.claim(name));
        } else {
            item.rename(name);
        }
        self.put(&item).await?;

        for warning in sink.warnings {
            self.outcomes.warn(warning);
        }
        if is_too_wide {
            self.outcomes.warn(format!("the filter of the notification '{name}' would select existing targets, so the imported targets tick it instead"));
        }
        if item.name != name {
            self.outcomes.warn(format!(
                "the notification '{name}' is imported as '{}', because its name is in use",
                item.name
            ));
        }
        Ok(filter_of(&item.name, &item.settings))
    }

    /// Gives each new target the node's names of its sinks.
    fn tick(&mut self, before: &Routing, routes: &[Route]) {
        let mut unnotified = BTreeMap::<&str, Vec<usize>>::new();

        for target in &mut self.new {
            let definition = &target.definition;
            let mut ticks = definition.notify().to_vec();
            ticks.retain(|name| routes.iter().all(|it| it.source.name != *name));
            if let Some(name) = ticks
                .iter()
                .filter(|name| !is_placeholder(name))
                .find(|name| before.sinks().iter().all(|it| it.name != **name))
            {
                self.outcomes
                    .fail(target.at, targets::unknown_sink(name).into());
                continue;
            }

            if !target.has_ticks {
                ticks.extend(before.defaults());
            }

            for route in routes.iter().filter(|it| reaches(definition, &it.source)) {
                let is_ticked = definition.notify().contains(&route.source.name);
                match &route.actual {
                    None => {
                        ticks.extend(placeholder(&route.source.name));
                        unnotified
                            .entry(&route.source.name)
                            .or_default()
                            .push(target.at);
                    }
                    Some(sink) if is_ticked || !is_matched(sink, definition) => {
                        ticks.push(Arc::clone(&sink.name))
                    }
                    Some(_) => {}
                }
            }
            target.definition = definition.clone().with_notify(ticks);
        }

        for (sink, positions) in unnotified {
            self.outcomes.warn_about(
                positions,
                format!("NO ALERT IS SENT to '{sink}', which is not imported"),
            );
        }
    }
}

fn has_alerts(item: &Item, filter: &Sink) -> bool {
    kind_of(&item.settings) != "alive" && filter.subscriptions.has_alerts()
}

pub(super) fn reaches(target: &Definition, sink: &Sink) -> bool {
    target.notify().contains(&sink.name) || is_matched(sink, target)
}

fn is_routed_differently(target: &Existing, routes: &[Route]) -> bool {
    let source = &target.source.definition;
    let current = &*target.current;
    let mut wanted = source.notify().to_vec();
    wanted.retain(|name| routes.iter().all(|it| it.source.name != *name));
    if wanted.iter().any(|name| !current.notify().contains(name)) {
        return true;
    }
    for route in routes.iter().filter(|it| reaches(source, &it.source)) {
        match &route.actual {
            Some(sink) if reaches(current, sink) => wanted.push(Arc::clone(&sink.name)),
            _ => return true,
        }
    }
    target.source.has_ticks && current.notify().iter().any(|name| !wanted.contains(name))
}

fn receives_node_alerts(sink: &Sink) -> bool {
    let is_subscribed = sink.subscriptions.unknown || sink.subscriptions.warning;
    is_subscribed && sink.is_routed(&[], |it| matches!(&*it.name, "node" | "alertname"))
}

/// The names of the sinks. `with_deleted` adds those that targets and pages still notify.
fn names_in_use(handle: &NodeHandle, with_deleted: bool) -> HashSet<String> {
    let mut names = HashSet::from_iter(SINKS.list(handle).into_iter().map(|it| it.name));
    if with_deleted {
        for row in handle.view_owned().rows(None) {
            names.extend(row.definition().notify().iter().map(ToString::to_string));
        }
        for page in handle
            .named_pages()
            .iter()
            .chain([&handle.status_page_owned()])
        {
            names.extend(page.notify.iter().map(ToString::to_string));
        }
    }
    names
}

/// The sinks in effect whose secrets this node has.
fn usable_sinks(handle: &NodeHandle) -> Vec<SinkConfig> {
    let applied = handle.applied().sinks();
    let stored = handle.items();
    let config_of = |item: api::Item| {
        if item.source == "file" {
            return applied
                .iter()
                .find(|it| *it.sink.name == item.name)
                .cloned();
        }
        match &stored.get(SINKS.key, &item.name)?.resolved {
            Some(Ok(Resolved::Sink(sink))) => Some(SinkConfig::clone(sink)),
            _ => None,
        }
    };
    SINKS
        .list(handle)
        .into_iter()
        .filter_map(config_of)
        .collect()
}

/// The sink with the name of `item`, or a copy from an earlier import, that differs at most in its targets.
fn find_equal<'a>(item: &Item, known: &'a [SinkConfig]) -> Option<&'a Sink> {
    let Ok(Resolved::Sink(new)) = item.parse() else {
        return None;
    };
    let timing = |sink: &Sink| Sink {
        name: Arc::default(),
        of: Box::default(),
        matches_none: false,
        is_default: false,
        servers: Vec::new(),
        ..sink.clone()
    };
    known
        .iter()
        .filter(|it| is_derived(&it.sink.name, &item.name))
        .find(|it| {
            it.channel == new.channel
                && it.every == new.every
                && timing(&it.sink) == timing(&new.sink)
        })
        .map(|it| &it.sink)
}
