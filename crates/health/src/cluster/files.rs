//! The members and their config files, as the choice between files needs them.
//!
//! Does not know which file counts (`choice.rs`) or how one takes effect.

use std::sync::Arc;

use base::{Duration, NodeId};
use membership::{Member, State};

use super::Cluster;
use super::choice::{Absent, BACK_SOON, Scene, Voice, choose};
use super::reading::Said;
use super::revision::Manifest;
use crate::clock::micros;
use crate::file::TARGETS;

/// Of two members, one that has been away for so long does not keep the other from deciding.
const PAIR: Duration = Duration::from_secs(10);

const fn lives(member: &Member) -> bool {
    matches!(member.state, State::Alive | State::Suspect)
}

impl Cluster {
    /// What is to take effect of a part instead of this revision of it, if anything.
    pub(crate) fn chosen(&self, part: &str, manifest: &Manifest, now: u64) -> Option<Said> {
        let members = || self.membership.members().filter(|member| lives(member));
        let living: Vec<Voice> = members().map(|it| self.voice(it.id, part)).collect();
        let files = members().filter_map(|member| self.readings.get(&member.id));
        let edited = files.filter(|file| !file.previous(part).is_empty());
        let edits: Vec<Said> = edited
            .filter_map(|it| it.parts.get(part).copied())
            .collect();
        choose(&Scene {
            manifest,
            living: &living,
            edits: &edits,
            absent: &self.absent(part, now),
            is_majority: self.is_majority(),
            now,
        })
    }

    fn voice(&self, id: NodeId, part: &str) -> Voice {
        let reading = self.readings.get(&id);
        reading.map_or(Voice::Unknown, |reading| {
            let said = reading.parts.get(part);
            said.map_or(Voice::Silent, |said| Voice::Says(*said))
        })
    }

    /// Members that are away, and may come back with the file that they had.
    fn absent(&self, part: &str, now: u64) -> Vec<Absent> {
        let members = self.membership.members();
        let gone = members.filter(|member| !lives(member) && !self.peers.is_succeeded(member));
        let unseen = self.peers.unseen(&self.membership).into_iter();
        let away = gone.map(|member| member.id).chain(unseen);
        let absent = away.filter_map(|id| {
            let said = *self.readings.get(&id)?.parts.get(part)?;
            let since = self.peers.away_since(id).unwrap_or_else(|| self.began());
            let since = now.saturating_sub(micros(self.now.since(since)) / 1_000);
            Some(Absent { said, since })
        });
        absent.collect()
    }

    fn is_majority(&self) -> bool {
        let living = self.membership.living();
        let is_long_alone = || {
            let others = self.membership.members().filter(|member| !lives(member));
            let last = others.filter_map(|member| self.peers.away_since(member.id));
            let last = last.max().unwrap_or_default().max(self.began());
            living == 1 && self.total == 2 && self.now.since(last) >= PAIR
        };
        living * 2 > self.total || is_long_alone()
    }

    /// Whether some live member's file matches this revision, or may do so.
    pub(crate) fn is_vouched(&self, part: &str, manifest: &Manifest) -> bool {
        if !self.is_ready || manifest.written == 0 {
            return true;
        }
        let vouches = |member: &Member| match self.voice(member.id, part) {
            Voice::Says(said) => said.is_in(manifest),
            Voice::Unknown => true,
            Voice::Silent => false,
        };
        let mut members = self.membership.members();
        members.any(|member| lives(member) && vouches(member))
    }

    /// The revisions of the targets that live peers are still writing.
    pub(crate) fn announced_revisions(&self) -> impl Iterator<Item = &Manifest> {
        self.readings.iter().filter_map(|(&id, reading)| {
            let manifest = reading.publishing.as_ref().filter(|_| id != self.me)?;
            lives(self.membership.member(id)?).then_some(manifest)
        })
    }

    /// How many other nodes are to write this part before this one, in the order of their names.
    pub(crate) fn before_me(&self, part: &str, said: &Said) -> u32 {
        let may_write = |member: &Member| match self.voice(member.id, part) {
            Voice::Says(theirs) => theirs.is_same(said),
            Voice::Unknown => true,
            Voice::Silent => false,
        };
        let members = self.membership.members();
        let before = members.filter(|m| lives(m) && m.name < self.name && may_write(m));
        u32::try_from(before.count()).unwrap_or(u32::MAX)
    }

    /// Whether a member's file says what a revision does; `None` if it says nothing, or nobody knows.
    pub(crate) fn agrees(&self, id: NodeId, part: &str, manifest: &Manifest) -> Option<bool> {
        match self.voice(id, part) {
            Voice::Says(said) if manifest.revision > 0 => Some(said.is_in(manifest)),
            Voice::Says(_) | Voice::Silent | Voice::Unknown => None,
        }
    }

    /// Like [`Self::agrees`], for the targets and all `sections` together.
    pub(super) fn is_file_in_effect(
        &self,
        id: NodeId,
        sections: &[(&str, &Manifest)],
    ) -> Option<bool> {
        let targets = (TARGETS, self.revisions.manifest());
        let parts = sections.iter().chain([&targets]);
        parts
            .filter_map(|(part, manifest)| self.agrees(id, part, manifest))
            .min()
    }

    /// The other members whose files count, and whether each is alive. A member that has left
    /// counts for a while, because it may only be restarting.
    pub(crate) fn peers_with_files(&self) -> Vec<(NodeId, bool)> {
        let is_gone = |member: &Member| {
            let since = self
                .peers
                .away_since(member.id)
                .unwrap_or_else(|| self.began());
            let is_long_away = self.now.since(since) >= Duration::from_millis(BACK_SOON);
            self.peers.is_succeeded(member) || member.state == State::Left && is_long_away
        };
        let members = self.membership.members();
        let peers = members.filter(|m| m.id != self.me && (lives(m) || !is_gone(m)));
        let unseen = self.peers.unseen(&self.membership).into_iter();
        peers
            .map(|m| (m.id, lives(m)))
            .chain(unseen.map(|id| (id, false)))
            .collect()
    }

    /// Identities that this disk had before.
    pub(crate) fn former_ids(&self) -> impl Iterator<Item = &NodeId> {
        self.peers.former()
    }

    /// Members whose file says what a revision does.
    pub(crate) fn holders(&self, part: &str, manifest: &Manifest) -> Vec<Arc<str>> {
        let members = self.membership.members().filter(|member| lives(member));
        let holders = members.filter(|m| self.agrees(m.id, part, manifest) == Some(true));
        holders.map(|member| Arc::clone(&member.name)).collect()
    }
}
