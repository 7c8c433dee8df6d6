//! Applies the file of a sole node, which takes effect without a copy in the store.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{ConfigSync, Effect};
use crate::context::Context;
use crate::definition::{Definition, Source};
use crate::file::Targets;
use crate::input::Diff;
use crate::schedule::phase;

impl ConfigSync {
    pub(super) fn load_at_once(&mut self, cx: &Context<'_>, targets: Option<Targets>) {
        let has_targets = targets.is_some();
        let diff = match targets {
            Some(targets) => self.define_all(cx, targets.definitions),
            // A file without a targets part leaves the targets unchanged.
            None => self.empty_diff(cx),
        };
        self.effects.push(Effect::Applied { has_targets, diff });
    }

    fn define_all(&mut self, cx: &Context<'_>, mut definitions: Vec<Arc<Definition>>) -> Diff {
        let names: BTreeSet<&str> = definitions.iter().map(|it| &*it.name).collect();
        let (catalogue, rows) = (cx.targets.catalogue, cx.targets.rows);
        let mut diff = Diff::default();
        for name in catalogue.names_without(Source::File, |it| names.contains(it), rows) {
            match cx.known(&name).is_some_and(|entry| entry.in_api) {
                true => diff.changed.push(Arc::clone(&name)),
                false => diff.removed.push(Arc::clone(&name)),
            }
            self.effects.push(Effect::Define(name, Source::File, None));
        }
        for new in &definitions {
            match cx.known(&new.name).map(|it| cx.row(it.slot).definition()) {
                None => diff.added.push(Arc::clone(&new.name)),
                Some(old) if old == *new => diff.unchanged += 1,
                Some(_) => diff.changed.push(Arc::clone(&new.name)),
            }
        }
        // Slots are assigned in schedule order, so that consecutive checks touch adjacent memory.
        definitions.sort_by_cached_key(|it| (it.interval, phase(&it.name, it.interval)));
        let define =
            |it: Arc<Definition>| Effect::Define(Arc::clone(&it.name), Source::File, Some(it));
        self.effects.extend(definitions.into_iter().map(define));
        diff
    }
}
