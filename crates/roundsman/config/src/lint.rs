//! The warnings that concern several sections of a valid config. The parser of each section reports
//! the others.

pub(crate) mod jobs;
mod references;
pub(crate) mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config_reader::warning::LISTED_MAX;
use model::Definition;
use model::alerting::{Graph, Kind, Matcher, Patterns, Sink};
use notify::{Alerting, SinkConfig, pattern_matches};

use crate::Config;
use crate::sections::{oidc, public_paths, tokens};

impl Config {
    /// Warnings about likely errors. `validate`, `run` and `reload` all report them.
    #[must_use]
    pub fn warnings(&self, now: base::Wall) -> Vec<String> {
        let mut warnings = warnings(self, now);
        warnings.extend(tokens::warning(&self.api));
        warnings.extend(oidc::warnings(&self.api));
        warnings.extend(self.api.url.as_deref().and_then(public_paths::warning));
        warnings
    }

    /// One line for each maintenance window, with its next start times.
    #[must_use]
    pub fn next_windows(&self, now: base::Wall) -> Vec<String> {
        next_windows(&self.alerting, now)
    }
}

fn warnings(config: &Config, now: base::Wall) -> Vec<String> {
    let mut warnings = cycles(&config.targets);
    warnings.extend(config.without_effect.lines());
    warnings.extend(unrouted(&config.alerting, &config.targets));
    let mut count = 0;
    let mut warn = |warning| {
        count += 1;
        warnings.extend((count <= LISTED_MAX).then_some(warning));
    };
    references::check(config, &mut warn);
    dependencies(config, &mut warn);
    alerting(&config.alerting, now, &mut warn);
    node(config, &mut warn);
    api(config, &mut warn);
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
        sinks.any(|route| is_routed_to(&route.sink, target))
    };
    let unrouted = targets
        .iter()
        .filter(|it| !alerting.sinks.is_empty() && !is_routed(it));
    let unrouted: Vec<&str> = unrouted.map(|target| &*target.name).collect();
    let message = "no sink is notified when these targets are down";
    (!unrouted.is_empty()).then(|| format!("{message}: {}", abbreviate(&unrouted)))
}

/// A dependency suppresses alerts only for a sink that is notified about both targets.
fn dependencies(config: &Config, warn: &mut dyn FnMut(String)) {
    let pairs = config.targets.iter().flat_map(|target| {
        let parents = target.alerting.iter().flat_map(|it| &it.depends_on);
        parents.map(move |parent| (target, &**parent))
    });
    let mut parents = BTreeMap::from_iter(pairs.clone().map(|(_, name)| (name, None)));
    for target in &config.targets {
        if let Some(parent) = parents.get_mut(&*target.name) {
            *parent = Some(target);
        }
    }

    let receives = |sink: &Sink, target| sink.subscriptions.down && is_routed_to(sink, target);
    for (target, name) in pairs {
        let sinks = config.alerting.sinks.iter().map(|it| &it.sink);
        let mut sinks = sinks.filter(|sink| receives(sink, target)).peekable();

        if parents[name].is_some_and(|it| it.paused) && !target.paused {
            warn(format!(
                "'{}' depends on '{name}', which is paused, so nothing is suppressed",
                target.name
            ));
        }

        let after = sinks.clone().map(|it| it.after).min();
        let down_within = target.interval + target.tolerated_failure();
        let notified = after.map(|after| after + down_within);
        if let (Some(parent), Some(notified)) = (parents[name], notified)
            && parent.interval > notified.max(base::Duration::from_mins(1)) * 2
            && !target.paused
        {
            warn(format!(
                "'{}' is notified long before '{name}', on which it depends, is checked again; \
                 shorten the 'interval' of '{name}'",
                target.name
            ));
        }

        if let (Some(parent), Some(_)) = (parents[name], sinks.peek())
            // The alert of the parent's own dependency also suppresses.
            && parent.alerting.iter().all(|it| it.depends_on.is_empty())
            && !sinks.any(|sink| receives(sink, parent))
        {
            warn(format!(
                "'{}' depends on '{name}', but no sink is notified about both, so nothing is suppressed",
                target.name
            ));
        }
    }
}

fn next_windows(alerting: &Alerting, now: base::Wall) -> Vec<String> {
    let lines = alerting.windows.iter().filter_map(|window| {
        // This is not a warning, so that a valid config stays valid as time passes.
        if let Some(why) = window.once().and_then(|_| window.why_over(now)) {
            return Some(format!("maintenance window '{}' {why}", window.name));
        }
        let all = window.next(now, 4).into_iter();
        let next = all
            .filter(|(open, _)| open.as_millisecond() >= now.0)
            .take(3);
        let starts: Vec<String> = next.map(|(open, _)| window.format_time(open)).collect();
        let name = &window.name;
        let starts = starts.join(", ");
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
        let name = &window.name;
        let next = window.next(now, 50);
        if let Some(why) = window.why_over(now).filter(|_| window.once().is_none()) {
            warn(format!(
                "maintenance window '{name}' {why}; change or remove it"
            ));
        } else if next.windows(2).any(|pair| pair[1].0 < pair[0].1)
            || next.len() > 1 && next.windows(2).all(|pair| pair[1].0 == pair[0].1)
        {
            warn(format!(
                "maintenance window '{name}' does not end before its next start; shorten 'for' or change 'cron'"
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
    let cluster = &config.cluster;
    if !config.metrics.per_target && !config.metrics.labels.is_empty() {
        warn("'metrics.labels' has no effect with 'per_target: false'; remove one".to_owned());
    }
    if cluster.listen.is_some()
        && cluster.forget_unlisted_after.is_some()
        && cluster.join.is_empty()
    {
        warn("'cluster.forget_unlisted_after' has no effect without 'cluster.join'".to_owned());
    }
    let api_port = config.api.listen.port();
    let is_api =
        |port| port == api_port && cluster.listen.as_ref().is_some_and(|it| it.port() != port);
    if cluster.join.iter().any(|it| is_api(it.port())) {
        warn(format!(
            "'cluster.join' lists {api_port}, the port of the API; use the port of 'cluster.listen'"
        ));
    }
    if cluster.listen.is_none() && cluster.join.is_empty() {
        standalone(config, warn);
    }
}

fn api(config: &Config, warn: &mut dyn FnMut(String)) {
    let api = &config.api;
    let reader = api.readers.as_ref().and_then(|it| it.token.as_ref());
    let mut writers = api.token.iter();
    if writers.any(|it| Some(it) == reader) {
        warn(
            "the token of 'api.read' is also the admin token, so it allows writes; use two tokens"
                .to_owned(),
        );
    }

    let is_wildcard = |url: &str| url.contains("//0.0.0.0") || url.contains("//[::]");
    if api.url.as_deref().is_some_and(is_wildcard) {
        warn(
            "'api.url' is for links, and a wildcard address leads nowhere; use a host name"
                .to_owned(),
        );
    }

    let collides = |it: std::net::SocketAddr| {
        let is_shared = it.ip().is_unspecified() || api.listen.ip().is_unspecified();
        it.port() != 0 && it.port() == api.listen.port() && (is_shared || it == api.listen)
    };
    if api.public_listen.is_some_and(collides) {
        warn("'api.public_listen' has the port of 'api.listen'; use another".to_owned());
    }

    let guard = net::guard::Guard::opening(Vec::new());
    for range in &api.allow_targets {
        let is_private = |address| match address {
            std::net::IpAddr::V4(address) => address.is_private(),
            std::net::IpAddr::V6(_) => false,
        };
        let ends = [range.network(), range.broadcast()];
        if ends
            .iter()
            .all(|it| is_private(*it) && guard.denies(*it).is_none())
            && range.prefix_len() >= 8
        {
            warn(format!(
                "'api.allow_targets' restricts nothing, and {range} is allowed without it; remove it"
            ));
        }
    }
}

/// Settings that need other nodes. A node applies its flags first, so only `validate` can be wrong.
fn standalone(config: &Config, warn: &mut dyn FnMut(String)) {
    let Config { cluster, node, .. } = config;
    let keys = [
        ("cluster.label", !cluster.label.is_empty()),
        ("cluster.key_file", !cluster.keyring.is_plain()),
        ("node.weight", node.weight != 1),
    ];
    for (key, _) in keys.into_iter().filter(|(_, is_set)| *is_set) {
        warn(format!(
            "'{key}' has no effect without 'cluster.listen' or --cluster-listen"
        ));
    }

    let mut report = |message: &str, applies: &dyn Fn(&Definition) -> bool| {
        let targets = config.targets.iter().filter(|it| applies(it));
        let names = Vec::from_iter(targets.map(|it| &*it.name));
        if !names.is_empty() {
            warn(format!("{message}: {}", abbreviate(&names)));
        }
    };

    // An exported definition lists the default, which is 0 or 2.
    report(
        "'confirm' has no effect without 'cluster.listen' or --cluster-listen; remove it from",
        &|it| !matches!(it.confirm, 0 | 2),
    );
    report(
        "a standalone node runs no commands without 'node.exec: true', so it does not check",
        &|it| !node.exec && probes::kind_of(it.probe.tag()) == "exec",
    );
    report(
        "'each' has no effect without 'cluster.listen' or --cluster-listen; remove it from",
        &|it| matches!(it.from, Some(model::Locations::Each(None, _))),
    );
    // A file without a zone may be shared by nodes that get their cluster settings from flags.
    let zone = &node.zone;
    report(
        &format!(
            "a standalone node in zone '{zone}' cannot check these targets; change their 'from'"
        ),
        &|it| {
            let zones = it.from.as_ref().and_then(|from| from.named());
            !zone.is_empty() && zones.is_some_and(|zones| !zones.contains(zone))
        },
    );
}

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

/// Whether some kind of alert about the target is routed to the sink.
#[must_use]
pub fn is_routed_to(sink: &Sink, target: &Definition) -> bool {
    sink.is_routed(target.notify(), |matcher| covers(matcher, target))
}

/// Whether the matcher selects some kind of alert about the target.
fn covers(matcher: &Matcher, target: &Definition) -> bool {
    let selects = |kind| matcher.selects(target, kind, Patterns(pattern_matches));
    match &*matcher.name {
        "alertname" => Kind::ALL.iter().copied().any(selects),
        _ => selects(Kind::Outage),
    }
}
