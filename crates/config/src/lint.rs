//! The warnings that concern several sections of a valid config. The parser of each section reports
//! the others.

mod references;

use std::collections::BTreeSet;
use std::sync::Arc;

use config_reader::warning::LISTED_MAX;
use health::Definition;
use health::alerting::{Graph, Kind, Matcher, Patterns};
use notify::{Alerting, SinkConfig, pattern_matches};

use crate::Config;

/// Warnings about likely errors.
pub(crate) fn warnings(config: &Config, now: base::Wall) -> Vec<String> {
    let mut warnings = cycles(&config.targets);
    warnings.extend(config.without_effect.lines());
    warnings.extend(unrouted(&config.alerting, &config.targets));
    let mut count = 0;
    let mut warn = |warning| {
        count += 1;
        warnings.extend((count <= LISTED_MAX).then_some(warning));
    };
    references::check(config, &mut warn);
    alerting(&config.alerting, now, &mut warn);
    node(config, &mut warn);
    if count > LISTED_MAX {
        warnings.push(format!(
            "and {} more settings without effect",
            count - LISTED_MAX
        ));
    }
    warnings
}

fn unrouted(alerting: &Alerting, targets: &[Arc<Definition>]) -> Option<String> {
    let sinks = alerting.sinks.iter();
    let sinks: Vec<&SinkConfig> = sinks.filter(|it| it.sink.subscriptions.down).collect();
    let is_routed = |target: &Arc<Definition>| {
        let mut sinks = sinks.iter();
        sinks.any(|route| route.sink.of.iter().all(|m| covers(m, target)))
    };
    let unrouted = targets
        .iter()
        .filter(|it| !alerting.sinks.is_empty() && !is_routed(it));
    let unrouted: Vec<&str> = unrouted.map(|target| &*target.name).collect();
    let message = "no sink is notified when these targets are down";
    (!unrouted.is_empty()).then(|| format!("{message}: {}", abbreviate(&unrouted)))
}

pub(crate) fn next_windows(alerting: &Alerting, now: base::Wall) -> Vec<String> {
    let lines = alerting.windows.iter().filter_map(|window| {
        let next = window.next(now, 3).into_iter();
        let starts: Vec<String> = next.map(|(open, _)| window.format_time(open)).collect();
        let (name, starts) = (&window.name, starts.join(", "));
        (!starts.is_empty()).then(|| format!("maintenance window '{name}' next starts at {starts}"))
    });
    lines.collect()
}

fn alerting(alerting: &Alerting, now: base::Wall, warn: &mut dyn FnMut(String)) {
    for sink in alerting.sinks.iter().map(|it| &it.sink) {
        let wants = sink.subscriptions;
        if wants.up && !wants.down && !wants.unknown && !wants.warning {
            let message = "receives no notifications because 'states' has only 'up'; add 'down', \
                 'warning' or 'unknown'";
            warn(format!("sink '{}' {message}", sink.name));
        }
    }
    let mut names = BTreeSet::new();
    for window in &alerting.windows {
        let (name, next) = (&window.name, window.next(now, 50));
        if next.is_empty() {
            warn(format!("maintenance window '{name}' never starts"));
        } else if next.windows(2).any(|pair| pair[1].0 < pair[0].1) {
            warn(format!(
                "maintenance window '{name}' starts again before it ends; shorten 'for' or change 'cron'"
            ));
        }
        if !names.insert(name) {
            warn(format!(
                "two maintenance windows are named '{name}'; rename one"
            ));
        }
    }
}

fn node(config: &Config, warn: &mut dyn FnMut(String)) {
    let (cluster, zone) = (&config.cluster, &config.node.zone);
    if !config.metrics.per_target && !config.metrics.labels.is_empty() {
        warn("'metrics.labels' has no effect with 'per_target: false'; remove one".to_owned());
    }
    if cluster.listen.is_some()
        && cluster.forget_unlisted_after.is_some()
        && cluster.join.is_empty()
    {
        warn("'cluster.forget_unlisted_after' has no effect without 'cluster.join'".to_owned());
    }
    // A file without a zone may be part of a config that gets its cluster settings from flags.
    if cluster.listen.is_none() && !zone.is_empty() {
        let is_elsewhere = |target: &&Arc<Definition>| {
            let zones = target.from.as_ref().and_then(|from| from.named());
            zones.is_some_and(|zones| !zones.contains(zone))
        };
        let names = Vec::from_iter(
            config
                .targets
                .iter()
                .filter(is_elsewhere)
                .map(|it| &*it.name),
        );
        if !names.is_empty() {
            let names = abbreviate(&names);
            warn(format!(
                "a standalone node in zone '{zone}' cannot check these targets; change their 'from': {names}"
            ));
        }
    }
}

/// Warnings about cycles in `depends_on`.
fn cycles(targets: &[Arc<Definition>]) -> Vec<String> {
    let dependents = targets
        .iter()
        .filter_map(|t| Some((&*t.name, &*t.alerting.as_ref()?.depends_on)));
    let dependents: Vec<_> = dependents.collect();
    let cycles = Graph::new(dependents.iter().copied()).cycles();
    let describe = |members: &Vec<usize>| {
        let names: Vec<&str> = members.iter().map(|n| dependents[*n].0).collect();
        let names = abbreviate(&names);
        format!(
            "'depends_on' forms a cycle: {names}; if all of them are down, none is \
                 suppressed; remove one of the dependencies"
        )
    };
    let mut warnings: Vec<String> = cycles.iter().take(LISTED_MAX).map(describe).collect();
    if cycles.len() > LISTED_MAX {
        warnings.push(format!("and {} more cycles", cycles.len() - LISTED_MAX));
    }
    warnings
}

/// Joins the first [`LISTED_MAX`] names and counts the others.
fn abbreviate(names: &[&str]) -> String {
    match names.split_at(names.len().min(LISTED_MAX)) {
        (all, []) => all.join(", "),
        (first, rest) => format!("{} and {} more", first.join(", "), rest.len()),
    }
}

fn covers(matcher: &Matcher, target: &Definition) -> bool {
    let selects = |kind| matcher.selects(target, kind, Patterns(pattern_matches));
    match &*matcher.name {
        "alertname" => Kind::ALL.into_iter().any(selects),
        _ => selects(Kind::Outage),
    }
}
