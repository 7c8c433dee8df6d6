//! Makes the targets in effect, or those in the store, match a list of targets, one slice per tick.
//!
//! A revision's manifest is written after all its entries. Until then, the author *announces* it with its
//! file checksums, so that other nodes do not undo the entries. If the author dies, the others restore the
//! previous revision. If it restarts with the same file, it resumes.

use std::ops::Bound;
use std::sync::Arc;

use super::files::revision::Manifest;
use super::files::revision::RevisionTracker;
use super::revisions::Overwritten;
use super::{ConfigSync, Effect, file_row, is_durable};
use crate::cluster::definition_key;
use crate::context::Context;
use model::file::{Order, decode_entry};
use model::{Source, Targets};

/// The maximum number of batches of writes that may wait for the disk. It is small because all writes of one
/// disk commit are applied in a single turn.
const SLICES_IN_FLIGHT: usize = 4;

#[derive(Debug)]
pub(super) enum Goal {
    /// Define the targets of a node that has never been in a cluster, without a copy in the store.
    Define,
    /// Write the entries of this revision, and then its manifest.
    Publish(Box<Manifest>),
    /// Write the entries that the newest revision lacks.
    Repair,
}

/// The position of an [`Update`]. Targets are removed last, because a removed target loses its status even if
/// the removal is undone.
#[derive(Debug)]
enum Cursor {
    Target(usize),
    /// The update looks for removed targets among the definitions that are stored but not applied. `Row`
    /// searches the rows afterwards, because such a definition may get a row in the meantime.
    Unsettled(Bound<Arc<str>>),
    Row(usize),
    /// The update is restoring the definitions that were overwritten since the newest revision took effect.
    Overwritten(Bound<Arc<str>>),
    End,
}

/// A target's name and its new encoded definition, or `None` to remove the target.
type Change = (Arc<str>, Option<Vec<u8>>);

/// Each step compares one target with its current definition, so a newer update can replace it at any point.
#[derive(Debug)]
pub(super) struct Update {
    pub(super) goal: Goal,
    targets: Targets,
    cursor: Cursor,
    has_begun: bool,
}

impl Update {
    pub(super) const fn new(goal: Goal, targets: Targets) -> Self {
        Self {
            goal,
            targets,
            cursor: Cursor::Target(0),
            has_begun: false,
        }
    }

    pub(super) fn rollback() -> Self {
        Self {
            cursor: Cursor::Overwritten(Bound::Unbounded),
            ..Self::new(Goal::Repair, Targets::default())
        }
    }

    /// Advances the cursor by one target, and returns the change that this target needs, if any.
    fn step(
        &mut self,
        cx: &Context<'_>,
        revisions: &RevisionTracker,
        overwritten: Option<&Overwritten>,
    ) -> Option<Change> {
        let removal =
            |name: &str| (!self.targets.contains(name)).then(|| change(cx, name, None))?;
        let (next, change) = match &self.cursor {
            Cursor::Target(at) => match self.targets.get(Order::Schedule, *at) {
                Some((name, content)) => (Cursor::Target(at + 1), change(cx, name, Some(content))),
                None => (Cursor::Unsettled(Bound::Unbounded), None),
            },
            Cursor::Unsettled(after) => match revisions.next_unsettled(borrowed(after)) {
                Some(name) => (Cursor::Unsettled(excluding(name)), removal(name)),
                None => (Cursor::Row(0), None),
            },
            Cursor::Row(slot) if *slot < cx.targets.rows().capacity() => {
                let row = file_row(cx, *slot).filter(|row| !revisions.is_unsettled(row.name()));
                (
                    Cursor::Row(slot + 1),
                    row.and_then(|row| removal(row.name())),
                )
            }
            Cursor::Overwritten(after) => {
                let rest = (borrowed(after), Bound::Unbounded);
                match overwritten.and_then(|all| all.range::<str, _>(rest).next()) {
                    Some((name, old)) => (
                        Cursor::Overwritten(excluding(name)),
                        change(cx, name, old.as_deref()),
                    ),
                    None => (Cursor::End, None),
                }
            }
            Cursor::Row(_) | Cursor::End => (Cursor::End, None),
        };

        self.cursor = next;
        change
    }
}

fn borrowed(bound: &Bound<Arc<str>>) -> Bound<&str> {
    bound.as_ref().map(|name| &**name)
}

fn excluding(name: &Arc<str>) -> Bound<Arc<str>> {
    Bound::Excluded(Arc::clone(name))
}

/// The change that sets a target's file definition to `content`; `None` if it already has that content.
fn change(cx: &Context<'_>, name: &str, content: Option<&[u8]>) -> Option<Change> {
    let current = if cx.members().is_sole {
        cx.targets.file_content(name)
    } else {
        let stored = cx.cluster.store.get(&definition_key(Source::File, name));
        stored.map(Into::into)
    };
    (current.as_deref() != content).then(|| (name.into(), content.map(<[u8]>::to_vec)))
}

impl ConfigSync {
    /// Whether [`Self::advance`] or [`Self::report_loads`] may have anything to do.
    pub(crate) fn is_busy(&self) -> bool {
        !self.loads.is_empty() || self.update.is_some() || self.revisions.has_garbage()
    }

    /// Whether work is left that can continue in the next slice, without waiting for the disk.
    pub(crate) fn has_bulk_work(&self) -> bool {
        self.loads.iter().any(|load| load.is_comparing())
            || self.may_update()
            || self.revisions.has_garbage()
    }

    /// Whether the update may process another slice. The store shows a write only once it is on disk, so a
    /// new update must wait for the previous update's writes before it compares entries.
    fn may_update(&self) -> bool {
        let limit = |it: &Update| if it.has_begun { SLICES_IN_FLIGHT } else { 1 };
        let update = self.update.as_ref();
        update.is_some_and(|it| self.in_flight.len() < limit(it))
    }

    /// Does one turn's share of the work. The diffs of loaded files are computed first, because they must
    /// compare with the targets as they were before the update.
    pub(crate) fn advance(&mut self, cx: &mut Context<'_>) {
        self.in_flight.retain(|last| !is_durable(cx, *last));
        let newest = self.files.revisions.manifest();
        if self.publishing().is_some_and(|own| newest.outranks(own)) {
            // A newer revision has won over the one that this node is writing, so stop writing. The nodes
            // that have the newer revision restore any of its entries that this node overwrote.
            self.update = None;
        }
        if self.loads.iter_mut().all(|load| load.compare(cx)) && self.may_update() {
            self.continue_update(cx);
        }
        self.revisions.free_garbage(&mut cx.cluster.slice);
        if self.own_file.reading.publishing.as_ref() != self.publishing() {
            self.publish_checksums(cx);
        }
        self.update_announced(cx);
    }

    fn continue_update(&mut self, cx: &mut Context<'_>) {
        let mut update = self.update.take().expect("an update may proceed");
        update.has_begun = true;
        let mut last_write = None;
        while !matches!(update.cursor, Cursor::End) && cx.cluster.slice.take_read() {
            let Some((name, content)) =
                update.step(cx, &self.files.revisions, self.revisions.overwritten())
            else {
                continue;
            };

            cx.cluster.slice.take();
            if cx.members().is_sole {
                let definition = content.as_deref().map(decode_entry);
                self.effects
                    .push(Effect::Define(name, Source::File, definition));
            } else {
                // Do not delete a removed target's status here, because another revision may still win. The
                // target's owner deletes the status once the removal takes effect.
                let key = definition_key(Source::File, &name);
                last_write = Some(cx.cluster.write(cx.now, key, content));
            }
        }
        self.in_flight.extend(last_write);

        if !matches!(update.cursor, Cursor::End) {
            self.update = Some(update);
            return;
        }

        match update.goal {
            Goal::Define => self.effects.push(Effect::Applied { has_targets: true }),
            Goal::Publish(manifest) => self.commit_revision(cx, *manifest, update.targets),
            Goal::Repair => {}
        }
    }

    pub(super) fn publishing(&self) -> Option<&Manifest> {
        match &self.update.as_ref()?.goal {
            Goal::Publish(manifest) => Some(manifest),
            Goal::Define | Goal::Repair => None,
        }
    }

    pub(super) fn is_about_to_define(&self, name: &str) -> bool {
        let update = self.update.as_ref();
        update.is_some_and(|it| it.targets.contains(name))
    }

    /// Finds the newest revision that a live member, perhaps this one, is still writing.
    pub(super) fn update_announced(&mut self, cx: &Context<'_>) {
        let all = self
            .files
            .announced_revisions(cx.members())
            .chain(self.publishing());
        let newest = all
            .reduce(|a, b| if b.outranks(a) { b } else { a })
            .cloned();
        self.files.revisions.set_announced(newest);
    }
}
