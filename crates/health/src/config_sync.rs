//! The component that keeps the targets and sections in line with the config files and the API.
//!
//! A loaded file (`file.rs`) becomes the next revision at an operator's request, or when the nodes
//! choose it (`publish.rs`). A revision is a manifest (`manifests.rs`) with either the targets
//! (`revisions.rs`) or a section (`sections.rs`). A sole node needs no revisions of its targets. Start
//! reading at [`ConfigSync::load`], and apply [`ConfigSync::take_effects`] after every call. Does not
//! know how a target is checked.

mod api;
mod file;
mod manifests;
mod publish;
mod revisions;
mod sections;
mod sole;

use std::sync::Arc;

use base::{Duration, Time, Version};

use crate::cluster::{Manifest, Notice};
use crate::context::Context;
use crate::definition::{Definition, ProbeKinds, Source};
use crate::input::{Answer, Diff, Output, Request};
use file::OwnFile;
use publish::Publisher;
use revisions::Revisions;
use sections::Sections;

/// The delay per rank among nodes that would all make the same write.
const RANK: Duration = Duration::from_millis(300);

/// What the rest of the node must do.
#[derive(Debug)]
pub(crate) enum Effect {
    /// Pass this to the agent.
    Output(Output),
    /// Log this.
    Event(Notice),
    /// Set or remove the definition that this source has for the name.
    Define(Arc<str>, Source, Option<Arc<Definition>>),
    /// The stored definition of this name is invalid in this release.
    Unreadable(Arc<str>),
    /// Respond to a request.
    Answer(Request, Answer),
    /// Respond to a request once this write is durable.
    AnswerWhenSafe(Version, Request, Answer),
    /// The set of members whose file is in effect may have changed.
    FilesChanged,
    /// An operator has reloaded the file of a cluster member.
    Reloaded,
    /// A sole node has defined all targets of its file, which may have no `targets` key.
    Applied { has_targets: bool, diff: Diff },
    /// Report the result of a load.
    Loaded(Diff),
}

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct ConfigSync {
    probes: ProbeKinds,
    targets_max: u32,
    own_file: OwnFile,
    publisher: Publisher,
    sections: Sections,
    revisions: Revisions,
    /// A pending update of the manifest's cluster identity, and since when it has been stable.
    identity: Option<(Manifest, Time)>,
    effects: Vec<Effect>,
}

impl ConfigSync {
    pub(crate) fn new(probes: ProbeKinds, targets_max: u32) -> Self {
        Self {
            probes,
            targets_max,
            own_file: OwnFile::default(),
            publisher: Publisher::default(),
            sections: Sections::default(),
            revisions: Revisions::default(),
            identity: None,
            effects: Vec::new(),
        }
    }

    /// The effects since the last call, in the order in which they must be applied.
    pub(crate) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// When a timer expires.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.publisher.deadline()
    }

    /// The newest revision of every section.
    pub(crate) fn section_manifests(&self) -> impl Iterator<Item = (&str, &Manifest)> {
        self.sections.manifests()
    }

    fn output(&mut self, output: Output) {
        self.effects.push(Effect::Output(output));
    }
}

fn wall_ms(cx: &Context<'_>) -> u64 {
    cx.wall().0.max(0).unsigned_abs()
}
