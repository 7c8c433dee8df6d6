//! Writes config items through the API, and builds a node's alerting plan from those that it has stored.
//!
//! The content of an item is the index of the step that wrote it. That step has the item's settings.

use std::sync::Arc;

use base::{Time, Wall};
use health::alerting::{Matcher, Plan, Quieting, Silence};
use health::{ApiItem, Input, ItemId, Request};
use world::EPOCH_MS;

use super::process::Message;
use super::{Cluster, config};
use crate::environment::Environment;
use crate::scenario::ItemKind;

/// An input that asks for a new plan. The plan is built when its turn comes, as the agent does, so that it
/// includes the items of all earlier turns.
pub(super) fn replan() -> Input {
    Input::Alerting(Arc::default())
}

fn id((kind, name): &(ItemKind, String)) -> ItemId {
    let section = match kind {
        ItemKind::Sink => "alerts",
        ItemKind::Window => "maintenance",
        ItemKind::Opaque => "tokens",
    };
    ItemId {
        section: section.into(),
        name: name.as_str().into(),
    }
}

/// The names of the targets that a version of an item selects.
fn targets(env: &Environment, version: usize) -> impl Iterator<Item = &str> {
    let targets = env.targets_named(&env.effects[version].step.targets);
    targets.into_iter().map(|it| &*env.targets[it].name)
}

/// A window as one silence per target, because the simulator has no regex engine.
fn silences(env: &Environment, item: usize, version: usize) -> impl Iterator<Item = Silence> {
    let wall = |at: Time| Wall((EPOCH_MS + at.0 / 1_000).cast_signed());
    let effect = &env.effects[version];
    targets(env, version).map(move |target| Silence {
        id: format!("{}/{target}", env.items[item].1).into(),
        of: [Matcher::equal("target", target)].into(),
        from: wall(effect.from + effect.step.delay),
        until: wall(effect.until),
        by: "operator".into(),
        why: "maintenance".into(),
        kind: Quieting::Window("UTC".into()),
        updated: Wall(0),
    })
}

impl Cluster {
    pub(super) fn item_request(&mut self, node: usize, effect: usize, item: usize) -> Input {
        let request = Request(self.record.writes.len() as u64);
        self.record_write(node, (effect, item), None);
        let stored = ApiItem {
            content: effect.to_le_bytes().into(),
            by: "operator".into(),
            at: self.wall(node),
        };
        let is_put = !self.env.effects[effect].step.action.deletes_item();
        Input::Item(
            request,
            id(&self.env.items[item]),
            is_put.then(|| stored.into()),
        )
    }

    pub(super) fn apply_item(&mut self, node: usize, changed: &ItemId, stored: Option<&ApiItem>) {
        let item = self.env.items.iter().position(|it| id(it) == *changed);
        let item = item.expect("only the scenario writes items");
        let content = stored.map(|it| (*it.content).try_into().expect("it is unchanged"));
        let version = content.map(usize::from_le_bytes);
        match version {
            Some(version) => self.process(node).items.insert(item, version),
            None => self.process(node).items.remove(&item),
        };
        self.record.nodes[node].items[item].set(self.now, version);
        let step = version.map(|it| self.env.effects[it].step.to_string());
        self.log(Some(node), None, || {
            format!("has {}: {step:?}", changed.name)
        });
        self.send_at(self.now, node, Message::Input(replan()));
    }

    /// The plan for the sinks of the file and the items of the process, unless the node has it already.
    pub(super) fn changed_plan(&mut self, node: usize) -> Option<Arc<Plan>> {
        let env = &self.env;
        let process = self.machines[node].process.as_mut()?;
        let mut plan = Plan::default();
        for (index, sink) in env.scenario.sinks.iter().enumerate() {
            match env.item_of(index).map(|item| process.items.get(&item)) {
                None => plan.sinks.push(config::sink(sink, std::iter::empty())),
                Some(Some(&version)) => plan.sinks.push(config::sink(sink, targets(env, version))),
                Some(None) => {}
            }
        }
        for (&item, &version) in &process.items {
            if env.items[item].0 == ItemKind::Window {
                plan.windows.extend(silences(env, item, version));
            }
        }
        let before = process.plan.replace(plan.clone());
        let is_new = before.is_some();
        (before.as_ref() != Some(&plan)).then(|| Arc::new(Plan { is_new, ..plan }))
    }
}
