//! Checks that all nodes show the sinks, maintenance windows and other items that operators have written
//! through the API (invariant groups F and G). The conditions are those of targets, in `config.rs`.

use base::Time;

use super::config::{binding, calm};
use super::truth::Truth;
use super::{Invariant, Violations};
use crate::record::{NodeRecord, Write};
use crate::scenario::Subject;
use crate::spans::{NEVER, Spans};

pub(super) fn items(truth: &Truth<'_>, violations: &mut Violations) {
    for item in 0..truth.env.items.len() {
        let action = |write: &Write| truth.env.effects[write.effect].step.action;
        let is_own = |it: &&Write| action(it).subject() == Subject::Item && it.target == item;
        let writes = Vec::from_iter(truth.record.writes.iter().filter(is_own));
        let binding = binding(truth, &writes);
        let deletion = writes.iter().find(|it| action(it).deletes_item());

        for (node, record) in truth.nodes() {
            let about = (Some(node), None);
            for (write, times) in &binding {
                let version = (!action(write).deletes_item()).then_some(write.effect);
                let wrong = (record.uptimes() & times) - &shows(record, item, version);
                violations.forbid(Invariant::OperatorOwnsItems, &wrong, about, |at| {
                    let step = &truth.env.effects[write.effect].step;
                    format!("{}, despite '{step}'", describe(truth, node, item, at))
                });
            }

            let listed = record.items[item].when(Option::is_some);
            let mut ends = listed.iter().map(|it| it.1);
            let removable = deletion.map_or(NEVER, |it| it.at);
            if let Some(at) = ends.find(|&at| at < removable && record.boot(at).is_some()) {
                let shown = describe(truth, node, item, at);
                let message = format!("{shown}, although no operator deleted it");
                violations.add(Invariant::OperatorOwnsItems, at, about, message);
            }
        }

        converges(truth, item, violations);
    }
}

fn converges(truth: &Truth<'_>, item: usize, violations: &mut Violations) {
    let (calm, spread) = calm(truth);
    let versions = truth.nodes().flat_map(|it| it.1.items[item].changes());
    let differs = |&(_, version): &(Time, Option<usize>)| {
        let mut with = Spans::default();
        let mut without = Spans::default();
        for (node, record) in truth.nodes() {
            let runs = truth.runs[node].clone();
            let shown = shows(record, item, version);
            with = with | &(runs.clone() & &shown);
            without = without | &(runs - &shown);
        }
        with & &without
    };
    let differs = (Spans::from_iter(versions.map(differs)) & &calm).held(spread);
    violations.forbid(Invariant::Convergence, &differs, (None, None), |at| {
        let nodes = truth.moment(at).running();
        Vec::from_iter(nodes.map(|node| describe(truth, node, item, at))).join(", ")
    });
}

/// Returns the times when a node shows this version of an item, or none.
fn shows(record: &NodeRecord, item: usize, version: Option<usize>) -> Spans {
    match version {
        Some(_) => record.items[item].when(|it| *it == version),
        None => record.items[item].when(Option::is_some).complement(),
    }
}

fn describe(truth: &Truth<'_>, node: usize, item: usize, at: Time) -> String {
    let name = truth.node_name(node);
    match truth.record.nodes[node].items[item].at(at) {
        Some(&Some(version)) => format!("{name} shows '{}'", truth.env.effects[version].step),
        _ => format!("{name} lacks {}", truth.env.items[item].1),
    }
}
