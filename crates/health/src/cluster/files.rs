//! Collects the members' config file checksums as input for `choice.rs`.

pub(crate) mod checksums;
pub(crate) mod choice;
pub(crate) mod revision;

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, NodeId};
use membership::{Member, State};
use model::file::TARGETS;

use super::first_sync::Sources;
use super::{Cluster, Reading, RevisionTracker};
use crate::timing::micros;
use checksums::PartChecksums;
use choice::{ABSENCE_GRACE, Absent, ChoiceInput, FileState, choose};
use revision::Manifest;

/// In a two-node cluster, a node may choose a config file alone once the other has been away this long.
const PAIR_TIMEOUT: Duration = Duration::from_secs(10);

/// What this node knows of the members' config files, and of the revision in effect.
#[derive(Debug, Default)]
pub(crate) struct Files {
    pub(crate) revisions: RevisionTracker,
    /// The checksums of each node's config file.
    pub(crate) readings: BTreeMap<NodeId, Reading>,
    /// The sync progress with each peer. Used only while a node with a new data directory first syncs.
    pub(super) sources: Sources,
}

const fn is_live(member: &Member) -> bool {
    matches!(member.state, State::Alive | State::Suspect)
}

impl Cluster {
    /// Chooses a node's version of the config part `part` to replace the current revision, `manifest`.
    /// Returns the checksums of that version, or `None` to keep the revision.
    pub(crate) fn chosen(
        &self,
        part: &str,
        manifest: &Manifest,
        now: u64,
    ) -> Option<PartChecksums> {
        let members = || self.membership.members().filter(|member| is_live(member));
        let living: Vec<FileState> = members().map(|it| self.file_state(it.id, part)).collect();
        let files = members().filter_map(|member| self.files.readings.get(&member.id));
        let edited = files.filter(|file| !file.previous(part).is_empty());
        let edits: Vec<PartChecksums> = edited
            .filter_map(|it| it.parts.get(part).copied())
            .collect();
        choose(&ChoiceInput {
            manifest,
            living: &living,
            edits: &edits,
            absent: &self.absent(part, now),
            is_majority: self.is_majority(),
            now,
        })
    }

    fn file_state(&self, id: NodeId, part: &str) -> FileState {
        let reading = self.files.readings.get(&id);
        reading.map_or(FileState::Unknown, |reading| {
            let checksums = reading.parts.get(part);
            checksums.map_or(FileState::Missing, |checksums| {
                FileState::Present(*checksums)
            })
        })
    }

    /// The members that are dead, have left or have not been seen since boot, but may return with their file.
    fn absent(&self, part: &str, now: u64) -> Vec<Absent> {
        let members = self.membership.members();
        let gone = members.filter(|member| !is_live(member) && !self.peers.is_replaced(member));
        let unseen = self.peers.unseen(&self.membership).into_iter();
        let away = gone.map(|member| member.id).chain(unseen);
        let absent = away.filter_map(|id| {
            let checksums = *self.files.readings.get(&id)?.parts.get(part)?;
            let since = self.peers.away_since(id).unwrap_or_else(|| self.began());
            let since = now.saturating_sub(micros(self.now.since(since)) / 1_000);
            Some(Absent { checksums, since })
        });
        absent.collect()
    }

    fn is_majority(&self) -> bool {
        let living = self.membership.living();
        let is_long_alone = || {
            let others = self.membership.members().filter(|member| !is_live(member));
            let last = others.filter_map(|member| self.peers.away_since(member.id));
            let last = last.max().unwrap_or_default().max(self.began());
            living == 1 && self.total == 2 && self.now.since(last) >= PAIR_TIMEOUT
        };
        living * 2 > self.total || is_long_alone()
    }

    /// Whether some live member's file matches this revision, or is unknown and so might match.
    pub(crate) fn is_vouched(&self, part: &str, manifest: &Manifest) -> bool {
        if !self.is_ready || manifest.written == 0 {
            return true;
        }
        let matches_revision = |member: &Member| match self.file_state(member.id, part) {
            FileState::Present(checksums) => checksums.is_in(manifest),
            FileState::Unknown => true,
            FileState::Missing => false,
        };
        let mut members = self.membership.members();
        members.any(|member| is_live(member) && matches_revision(member))
    }

    /// The revisions of the targets that live peers are still writing.
    pub(crate) fn announced_revisions(&self) -> impl Iterator<Item = &Manifest> {
        self.files.readings.iter().filter_map(|(&id, reading)| {
            let manifest = reading.publishing.as_ref().filter(|_| id != self.me)?;
            is_live(self.membership.member(id)?).then_some(manifest)
        })
    }

    /// Counts the live nodes whose names sort before this node's and that could publish the same revision. A
    /// node could do so if `part` of its config file matches `checksums`, or if its file is unknown.
    pub(crate) fn before_me(&self, part: &str, checksums: &PartChecksums) -> u32 {
        let may_write = |member: &Member| match self.file_state(member.id, part) {
            FileState::Present(theirs) => theirs.is_same(checksums),
            FileState::Unknown => true,
            FileState::Missing => false,
        };
        let members = self.membership.members();
        let before = members.filter(|m| is_live(m) && m.name < self.name && may_write(m));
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

    /// Like [`Self::agrees`], for the targets and all `sections` together.
    pub(super) fn is_file_in_effect(
        &self,
        id: NodeId,
        sections: &[(&str, &Manifest)],
    ) -> Option<bool> {
        let targets = (TARGETS, self.files.revisions.manifest());
        let parts = sections.iter().chain([&targets]);
        parts
            .filter_map(|(part, manifest)| self.agrees(id, part, manifest))
            .min()
    }

    /// The other members whose config files contribute to the shared config, each with whether it is alive. A
    /// member that has left is included for a while, because it may only be restarting.
    pub(crate) fn peers_with_files(&self) -> Vec<(NodeId, bool)> {
        let is_gone = |member: &Member| {
            let since = self
                .peers
                .away_since(member.id)
                .unwrap_or_else(|| self.began());
            let is_long_away = self.now.since(since) >= Duration::from_millis(ABSENCE_GRACE);
            self.peers.is_replaced(member) || member.state == State::Left && is_long_away
        };
        let members = self.membership.members();
        let peers = members.filter(|m| m.id != self.me && (is_live(m) || !is_gone(m)));
        let unseen = self.peers.unseen(&self.membership).into_iter();
        peers
            .map(|m| (m.id, is_live(m)))
            .chain(unseen.map(|id| (id, false)))
            .collect()
    }

    /// The node ids that this data directory had before.
    pub(crate) fn former_ids(&self) -> impl Iterator<Item = &NodeId> {
        self.peers.former()
    }

    /// The live members whose file matches a revision.
    pub(crate) fn holders(&self, part: &str, manifest: &Manifest) -> Vec<Arc<str>> {
        let members = self.membership.members().filter(|member| is_live(member));
        let holders = members.filter(|m| self.agrees(m.id, part, manifest) == Some(true));
        holders.map(|member| Arc::clone(&member.name)).collect()
    }
}
