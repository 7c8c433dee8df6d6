//! What is no mistake in a config and yet worth a look, as `roundsman validate` says it.

use std::collections::BTreeSet;
use std::sync::Arc;

use health::Definition;
use health::alerting::{Graph, Kind, Matcher, Patterns};
use notify::{Alerting, Way, fits};

/// So many things that fit nothing are named.
const IDLE_MAX: usize = 10;

/// What is no mistake, but worth a look: targets that no sink hears of, and when windows open next.
pub(crate) fn remarks(
    alerting: &Alerting,
    targets: &[Arc<Definition>],
    has_lists: bool,
    now: base::Wall,
) -> Vec<String> {
    let mut remarks = cycles(targets);
    let sinks = alerting.sinks.iter().filter(|way| way.sink.hears.down);
    let sinks: Vec<&Way> = sinks.collect();
    if !alerting.sinks.is_empty() {
        let is_heard = |target: &Arc<Definition>| {
            sinks
                .iter()
                .any(|way| way.sink.of.iter().all(|m| covers(m, target)))
        };
        let unheard = targets.iter().filter(|target| !is_heard(target));
        let unheard: Vec<&str> = unheard.map(|target| &*target.name).collect();
        let named = unheard
            .iter()
            .take(10)
            .copied()
            .collect::<Vec<_>>()
            .join(", ");
        match unheard.len() {
            0 => {}
            1..=10 => remarks.push(format!("no sink hears when these are down: {named}")),
            many => remarks.push(format!(
                "no sink hears when these are down: {named} and {} more",
                many - 10
            )),
        }
    }
    // What lists bring is not known here.
    if !has_lists {
        remarks.extend(idle(alerting, targets));
    }
    for window in &alerting.windows {
        let next = window.next(now, 3);
        let opens: Vec<String> = next.iter().map(|(open, _)| window.say(*open)).collect();
        remarks.push(match opens.is_empty() {
            true => format!("window '{}' never opens", window.name),
            false => format!("window '{}' opens {}", window.name, opens.join(", ")),
        });
    }
    remarks
}

/// What never comes to anything: most likely a slip of the pen.
fn idle(alerting: &Alerting, targets: &[Arc<Definition>]) -> Vec<String> {
    let is_for_some = |of: &[Matcher]| {
        let mut targets = targets.iter();
        of.is_empty() || targets.any(|target| of.iter().all(|m| covers(m, target)))
    };
    let mut idle = Vec::new();
    for way in &alerting.sinks {
        let (sink, hears) = (&way.sink, way.sink.hears);
        if !is_for_some(&sink.of) {
            idle.push(format!(
                "the 'match' of sink '{}' fits no target of this file",
                sink.name
            ));
        }
        if hears.up && !hears.down && !hears.unknown && !hears.warning {
            let message = "hears only of ends, and so of nothing: add a state that begins";
            idle.push(format!("sink '{}' {message}", sink.name));
        }
    }
    for window in &alerting.windows {
        if !is_for_some(&window.of) {
            idle.push(format!(
                "the 'match' of window '{}' fits no target of this file",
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
            idle.push(format!(
                "'{}' depends on '{parent}', which is no target of this file",
                target.name
            ));
        }
    }
    let more = idle.len().saturating_sub(IDLE_MAX);
    idle.truncate(IDLE_MAX);
    if more > 0 {
        idle.push(format!("and {more} more that fit nothing"));
    }
    idle
}

/// Warnings about cycles in `depends_on`.
fn cycles(targets: &[Arc<Definition>]) -> Vec<String> {
    let dependents = targets
        .iter()
        .filter_map(|t| Some((&*t.name, &*t.alerting.as_ref()?.depends_on)));
    let dependents: Vec<_> = dependents.collect();
    let cycles = Graph::new(dependents.iter().copied()).cycles();
    let describe = |members: &Vec<usize>| {
        let names = members.iter().take(IDLE_MAX).map(|n| dependents[*n].0);
        let mut names = names.collect::<Vec<_>>().join(", ");
        if members.len() > IDLE_MAX {
            names += &format!(" and {} more", members.len() - IDLE_MAX);
        }
        format!(
            "'depends_on' forms a cycle: {names}; if all of them are down, all alert. Remove one of the dependencies"
        )
    };
    let mut warnings: Vec<String> = cycles.iter().take(IDLE_MAX).map(describe).collect();
    if cycles.len() > IDLE_MAX {
        warnings.push(format!("and {} more cycles", cycles.len() - IDLE_MAX));
    }
    warnings
}

fn covers(matcher: &Matcher, target: &Definition) -> bool {
    let selects = |kind| matcher.selects(target, kind, Patterns(fits));
    match &*matcher.name {
        "alertname" => Kind::ALL.into_iter().any(selects),
        _ => selects(Kind::Outage),
    }
}
