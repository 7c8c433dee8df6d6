//! The warnings for a valid config.

use std::collections::BTreeSet;
use std::sync::Arc;

use health::Definition;
use health::alerting::{Graph, Kind, Matcher, Patterns};
use notify::{Alerting, SinkConfig, pattern_matches};
use probes::Probe;

/// The maximum number of items that a warning lists.
const LISTED_MAX: usize = 10;

/// Warnings about likely errors.
pub(crate) fn warnings(
    alerting: &Alerting,
    targets: &[Arc<Definition>],
    has_lists: bool,
    now: base::Wall,
) -> Vec<String> {
    let mut warnings = cycles(targets);
    warnings.extend(unused_keep_alive(targets));
    let sinks = alerting
        .sinks
        .iter()
        .filter(|route| route.sink.subscriptions.down);
    let sinks: Vec<&SinkConfig> = sinks.collect();
    if !alerting.sinks.is_empty() {
        let is_routed = |target: &Arc<Definition>| {
            sinks
                .iter()
                .any(|route| route.sink.of.iter().all(|m| covers(m, target)))
        };
        let unrouted = targets.iter().filter(|target| !is_routed(target));
        let unrouted: Vec<&str> = unrouted.map(|target| &*target.name).collect();
        if !unrouted.is_empty() {
            let names = abbreviate(&unrouted);
            warnings.push(format!(
                "no sink is notified when these targets are down: {names}"
            ));
        }
    }
    // Discovered targets, which are unknown here, may match.
    if !has_lists {
        warnings.extend(ineffective(alerting, targets));
    }
    for window in &alerting.windows {
        if window.next(now, 1).is_empty() {
            warnings.push(format!("maintenance window '{}' never starts", window.name));
        }
    }
    warnings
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

/// Released versions accept this combination, so it cannot be an error.
fn unused_keep_alive(targets: &[Arc<Definition>]) -> Option<String> {
    let is_unused = |target: &&Arc<Definition>| matches!(Probe::of(target), Probe::Http(http) if http.ignores_keep_alive());
    let names = targets.iter().filter(is_unused).map(|target| &*target.name);
    let names: Vec<&str> = names.collect();
    (!names.is_empty()).then(|| {
        let names = abbreviate(&names);
        format!("'keep_alive' has no effect with 'http2' or 'proxy'; remove it from: {names}")
    })
}

/// Warnings about settings that have no effect, which are probably typos.
fn ineffective(alerting: &Alerting, targets: &[Arc<Definition>]) -> Vec<String> {
    let is_for_some = |of: &[Matcher]| {
        let mut targets = targets.iter();
        of.is_empty() || targets.any(|target| of.iter().all(|m| covers(m, target)))
    };
    let mut ineffective = Vec::new();
    for route in &alerting.sinks {
        let (sink, wants) = (&route.sink, route.sink.subscriptions);
        if !is_for_some(&sink.of) {
            ineffective.push(format!(
                "'match' of sink '{}' selects no target in this config",
                sink.name
            ));
        }
        if wants.up && !wants.down && !wants.unknown && !wants.warning {
            let message = "receives no notifications because 'states' has only 'up'; add 'down', \
                 'warning' or 'unknown'";
            ineffective.push(format!("sink '{}' {message}", sink.name));
        }
    }
    for window in &alerting.windows {
        if !is_for_some(&window.of) {
            ineffective.push(format!(
                "'match' of window '{}' selects no target in this config",
                window.name
            ));
        }
    }
    let names: BTreeSet<&str> = targets.iter().map(|target| &*target.name).collect();
    for target in targets {
        let parents = target
            .alerting
            .iter()
            .flat_map(|alerting| &alerting.depends_on);
        for parent in parents.filter(|parent| !names.contains(&***parent)) {
            ineffective.push(format!(
                "'{}' depends on '{parent}', which is not a target in this config",
                target.name
            ));
        }
    }
    let more = ineffective.len().saturating_sub(LISTED_MAX);
    ineffective.truncate(LISTED_MAX);
    if more > 0 {
        ineffective.push(format!("and {more} more settings without effect"));
    }
    ineffective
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
