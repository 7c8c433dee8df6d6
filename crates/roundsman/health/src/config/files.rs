//! Compares the members' config files with each other and with the revision in effect.

pub(super) mod checksums;
pub(super) mod choice;
pub(crate) mod revision;

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, NodeId};
use membership::Member;
use model::file::TARGETS;

use crate::cluster::{Members, RevisionState, StoredConfig, is_live};
use crate::timing::micros;
use checksums::{PartChecksums, Reading};
use choice::{ABSENCE_GRACE, Absent, ChoiceInput, FileState, choose};
use revision::{Manifest, RevisionTracker};

#[derive(Debug, Default)]
pub(crate) struct Files {
    pub(crate) revisions: RevisionTracker,
    pub(crate) readings: BTreeMap<NodeId, Reading>,
}

impl Files {
    pub(crate) fn state(&self) -> RevisionState {
        let revisions = &self.revisions;
        let manifest = self.revisions.manifest();
        let is_first = |announced: &Manifest| manifest.revision == 0 && !announced.has_predecessor;
        RevisionState {
            cluster_id: manifest.root.id,
            cluster_size: manifest.root.size,
            exists: manifest.revision > 0,
            is_pending: revisions.is_pending(),
            is_applying: revisions.is_applying(),
            lacks_targets: revisions.lacks_targets(),
            is_first_announced: revisions.announced().is_some_and(is_first),
        }
    }

    pub(crate) fn stored(&self, members: &Members) -> StoredConfig {
        let is_complete = self.revisions.is_complete();
        let manifest = self.revisions.manifest();
        let targets = |file: &Reading| file.parts.get(TARGETS).copied();
        let has_no_targets = manifest.revision == 0 && manifest.root.id != 0;
        let mut files = self.readings.values().filter_map(targets);
        let is_own = match self.readings.get(&members.me).and_then(targets) {
            Some(targets) => manifest.by == members.name && targets.is_in(manifest),
            None => manifest.revision == 0 && members.is_ready(),
        };
        StoredConfig {
            is_complete,
            has_file: is_complete && (has_no_targets || files.any(|it| it.is_in(manifest))),
            is_own: is_complete && is_own,
        }
    }

    /// The members that are dead, have left or have not been seen since boot, but may return with their file.
    fn absent(&self, members: &Members, part: &str, now: u64) -> Vec<Absent> {
        Vec::from_iter(members.away().filter_map(|(id, _, away)| {
            let checksums = *self.readings.get(&id)?.parts.get(part)?;
            let since = now.saturating_sub(micros(away) / 1_000);
            Some(Absent { checksums, since })
        }))
    }

    /// The version of `part` that should replace the current revision, `manifest`; `None` to keep it.
    pub(crate) fn chosen(
        &self,
        members: &Members,
        part: &str,
        manifest: &Manifest,
        now: u64,
    ) -> Option<PartChecksums> {
        let living: Vec<FileState> = members
            .live()
            .map(|it| self.file_state(it.id, part))
            .collect();

        let files = members
            .live()
            .filter_map(|member| self.readings.get(&member.id));
        let edited = files.filter(|file| !file.previous(part).is_empty());
        let edits: Vec<PartChecksums> = edited
            .filter_map(|it| it.parts.get(part).copied())
            .collect();

        choose(&ChoiceInput {
            manifest,
            living: &living,
            edits: &edits,
            absent: &self.absent(members, part, now),
            is_majority: members.is_majority(),
            is_parser_outdated: manifest.parser < members.own_wire().into()
                && members.are_live_upgraded(),
            now,
        })
    }

    fn file_state(&self, id: NodeId, part: &str) -> FileState {
        let reading = self.readings.get(&id);
        reading.map_or(FileState::Unknown, |reading| {
            let checksums = reading.parts.get(part);
            checksums.map_or(FileState::Missing, |checksums| {
                FileState::Present(*checksums)
            })
        })
    }

    /// Whether some live member's file matches this revision, or is unknown and so might match.
    pub(crate) fn is_vouched(&self, members: &Members, part: &str, manifest: &Manifest) -> bool {
        if !members.is_ready() || manifest.written == 0 {
            return true;
        }
        let matches_revision = |member: &Member| match self.file_state(member.id, part) {
            FileState::Present(checksums) => checksums.is_in(manifest),
            FileState::Unknown => true,
            FileState::Missing => false,
        };
        members.live().any(matches_revision)
    }

    pub(crate) fn announced_revisions<'a>(
        &'a self,
        members: &Members,
    ) -> impl Iterator<Item = &'a Manifest> {
        self.readings.iter().filter_map(|(&id, reading)| {
            let manifest = reading.publishing.as_ref().filter(|_| id != members.me)?;
            is_live(members.membership.member(id)?).then_some(manifest)
        })
    }

    /// Counts the live nodes that precede this one in name order, and could publish the same revision.
    pub(crate) fn before_me(
        &self,
        members: &Members,
        part: &str,
        checksums: &PartChecksums,
    ) -> u32 {
        let may_write = |member: &Member| match self.file_state(member.id, part) {
            FileState::Present(theirs) => theirs.is_same(checksums),
            FileState::Unknown => true,
            FileState::Missing => false,
        };
        let before = members
            .live()
            .filter(|m| m.name < members.name && may_write(m));
        u32::try_from(before.count()).unwrap_or(u32::MAX)
    }

    /// Whether a member's file matches a revision; `None` if it lacks the part or is unknown.
    pub(crate) fn agrees(&self, id: NodeId, part: &str, manifest: &Manifest) -> Option<bool> {
        match self.file_state(id, part) {
            FileState::Present(checksums) if manifest.revision > 0 => {
                Some(checksums.is_in(manifest))
            }
            FileState::Present(_) | FileState::Missing | FileState::Unknown => None,
        }
    }

    pub(crate) fn holders(
        &self,
        members: &Members,
        part: &str,
        manifest: &Manifest,
    ) -> Vec<Arc<str>> {
        let holders = members
            .live()
            .filter(|m| self.agrees(m.id, part, manifest) == Some(true));
        holders.map(|member| Arc::clone(&member.name)).collect()
    }
}

/// The other members whose config files contribute to the shared config, each with whether it is alive. A
/// member that has left is included for a while, because it may only be restarting.
pub(super) fn peers_with_files(members: &Members) -> Vec<(NodeId, bool)> {
    let grace = Duration::from_millis(ABSENCE_GRACE);
    let away = members.away();
    let away = away.filter(|(_, has_left, away)| !has_left || *away < grace);
    let live = members.live().map(|it| (it.id, true));
    let all = live.chain(away.map(|(id, ..)| (id, false)));
    all.filter(|(id, _)| *id != members.me).collect()
}
