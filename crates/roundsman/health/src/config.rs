//! Keeps the targets and sections in line with the config files and the API.
//!
//! A loaded file becomes the next revision ([`Manifest`]) when an operator reloads it, or when the nodes
//! choose it. Start reading at [`ConfigSync::load`], and apply [`ConfigSync::take_effects`] after every call.

mod api;
mod file;
pub(crate) mod files;
pub(crate) mod items;
mod loads;
mod manifests;
mod publish;
mod revisions;
mod sections;
mod update;

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Duration, NodeId, Slot, Time, Version};
use model::file::TARGETS;
use model::{Definition, ProbeKinds, Source};

use crate::cluster::{LogEvent, Reply, Request};
use crate::context::Context;
use crate::targets::Row;
use crate::view::Diff;
use file::OwnFile;
use files::Files;
use files::revision::Manifest;
pub(crate) use items::{ApiItem, ItemId, Items};
use loads::Load;
use publish::Publisher;
use revisions::Revisions;
use sections::Sections;
use update::Update;

/// When several nodes would make the same write, each waits this long per node whose name sorts earlier.
const RANK: Duration = Duration::from_millis(300);

#[derive(Debug)]
pub(crate) enum Effect {
    /// Have the agent read the config file again.
    ReadFile,
    Section(Arc<str>, Option<Arc<model::section::Section>>),
    Event(LogEvent),
    Define(Arc<str>, Source, Option<Arc<Definition>>),
    /// The stored definition of this name is invalid in this release.
    Unreadable(Arc<str>),
    Reply(Request, Reply),
    /// A member's config file or the revision in effect may have changed, so refresh the view of the members.
    FilesChanged,
    /// An operator has reloaded this node's file. Emitted only if the node is or has been in a cluster.
    Reloaded,
    /// A node that never had peers has applied its file. `has_targets` is false if the file has no `targets` key.
    Applied {
        has_targets: bool,
    },
    Loaded(Diff),
}

#[derive(Debug, Default)]
pub(crate) struct ConfigSync {
    probes: ProbeKinds,
    targets_max: u32,
    files: Files,
    own_file: OwnFile,
    publisher: Publisher,
    sections: Sections,
    revisions: Revisions,
    loads: VecDeque<Load>,
    update: Option<Update>,
    /// For each batch of target writes that may not be on disk yet, the version of its last write.
    in_flight: Vec<Version>,
    /// A revision header with a new cluster id or member count, and since when it has waited to be written.
    identity: Option<(Manifest, Time)>,
    effects: Vec<Effect>,
}

impl ConfigSync {
    pub(crate) fn new(probes: ProbeKinds, targets_max: u32) -> Self {
        Self {
            probes,
            targets_max,
            ..Self::default()
        }
    }

    /// The effects since the last call, in the order in which they must be applied.
    pub(crate) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// When the config files must next be compared, if this node is waiting to publish its own.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.publisher.deadline()
    }

    pub(crate) const fn files(&self) -> &Files {
        &self.files
    }

    /// Whether a member's file matches all revisions in effect; `None` if its file is unknown.
    pub(crate) fn is_file_in_effect(&self, id: NodeId) -> Option<bool> {
        let targets = (TARGETS, self.files.revisions.manifest());
        let parts = self.sections.manifests().chain([targets]);
        let agrees = parts.filter_map(|(part, manifest)| self.files.agrees(id, part, manifest));
        agrees.min()
    }
}

fn wall_ms(cx: &Context<'_>) -> u64 {
    cx.wall().0.max(0).unsigned_abs()
}

/// Whether a write of this node is on its disk.
fn is_durable(cx: &Context<'_>, write: Version) -> bool {
    !cx.cluster.store.is_behind() || cx.cluster.store.claims(write)
}

/// The row in slot `index`, if the config file has its target, and it is not one zone's copy of a target.
fn file_row<'a>(cx: &Context<'a>, index: usize) -> Option<&'a Row> {
    let row = cx.targets.rows().get(Slot(u32::try_from(index).ok()?))?;
    let is_in_file = row.source == Source::File || cx.targets.is_set_aside(row.slot);
    (is_in_file && row.zone().is_none()).then_some(row)
}
