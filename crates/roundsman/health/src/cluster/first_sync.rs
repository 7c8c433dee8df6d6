//! Decides when the [`FirstSync`] ends. Start reading at [`Cluster::advance_first_sync`].

use std::collections::BTreeMap;
use std::sync::Arc;

use base::NodeId;
use membership::{Member, Standing};

use super::joining::ALONE_AFTER;
use super::{Cluster, Effect};
use crate::defect::Defect;

/// How many live peers a node compares its store with before it concludes that none has a config.
const SOURCES_MAX: usize = 5;

/// The *first sync*, in which a new data directory sees enough of the cluster to choose a config. Until it
/// ends, a missing revision may simply not have arrived yet, so the node neither publishes one nor deletes
/// entries that look unused. Only a node that no peer has ever contacted may stop waiting after a timeout.
/// The progress survives a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum FirstSync {
    /// No packet has arrived from any peer.
    #[default]
    NoContact,
    Running,
    Done,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    /// The peer has never been seen to accept targets, so it may be new too.
    Starting,
    /// The peer has accepted targets or has left, so it may have a config.
    Serving,
    /// All of the peer's data is on this node's disk.
    Synced,
}

/// The sync state of each peer, by name. An entry stays even if `membership` drops the peer after a timeout.
pub(super) type Sources = BTreeMap<Arc<str>, Source>;

/// What other modules need to know of the targets' newest revision. Updated after every call of `config`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RevisionState {
    /// The cluster's id; 0 until one is assigned.
    pub(crate) cluster_id: u64,
    /// The cluster's recorded member count; 0 while the cluster is new.
    pub(crate) cluster_size: u64,
    pub(crate) exists: bool,
    /// A revision is still being written, received or applied, so targets may be missing.
    pub(crate) is_pending: bool,
    pub(crate) is_applying: bool,
    /// No revision is in effect yet, because this node started while one was being written.
    pub(crate) lacks_targets: bool,
    /// A live member is writing the cluster's first revision.
    pub(crate) is_first_announced: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct StoredConfig {
    /// The stored targets match the newest revision.
    pub(crate) is_complete: bool,
    /// They are complete, and the store has the checksums of some node's file that matches them.
    pub(crate) has_file: bool,
    /// They are exactly the targets that this node published from its present file.
    pub(crate) is_own: bool,
}

impl Cluster {
    fn first_sync(&self) -> FirstSync {
        if self.members.is_alone || Defect::ChoosesBeforeSync.is_in(self.members.defect) {
            return FirstSync::Done;
        }
        self.members.peers.first_sync
    }

    pub(crate) fn is_syncing(&self) -> bool {
        self.first_sync() == FirstSync::Running
    }

    pub(crate) fn awaits_contact(&self) -> bool {
        self.search.expects_peers && self.first_sync() == FirstSync::NoContact
    }

    pub(crate) fn may_publish(&self) -> bool {
        !self.is_syncing() && (self.members.is_ready || !self.awaits_contact())
    }

    /// Whether the store or the targets may be incomplete, so that targets may arrive before their revision.
    pub(crate) fn is_store_partial(&self) -> bool {
        self.is_syncing() || self.is_merging()
    }

    fn is_merging(&self) -> bool {
        self.revision.is_applying
            || self.store.is_catching_up() && !Defect::ChoosesBeforeSync.is_in(self.members.defect)
    }

    /// Whether this node may write the missing store entries of the current revision again. This is safe once
    /// no newer revision can be in transit. The first sync waits for a complete revision, so repairs must be
    /// possible before that sync ends.
    pub(crate) fn may_repair(&self, config: StoredConfig) -> bool {
        !self.is_merging() && (!self.is_syncing() || self.has_all_sources(config))
    }

    /// Whether this node may delete the store entries of targets that no longer exist.
    pub(crate) fn may_sweep(&self) -> bool {
        self.is_informed() && self.rank() == 0
    }

    /// Whether this node has the whole store, and has applied the config in it.
    pub(crate) fn is_informed(&self) -> bool {
        let is_synced = self.members.is_ready && !self.is_syncing() && !self.is_store_partial();
        is_synced && !self.revision.is_pending
    }

    fn set_first_sync(&mut self, next: FirstSync) {
        self.members.peers.first_sync = next;
        if next != FirstSync::Running {
            self.sources.clear();
        }
        self.effects.push_back(Effect::FirstSync);
    }

    pub(super) fn note_contact(&mut self) {
        if self.first_sync() == FirstSync::NoContact {
            self.set_first_sync(FirstSync::Running);
        }
    }

    pub(super) fn note_source(&mut self, member: &Member) {
        if self.is_syncing() && member.name != self.members.name {
            let is_starting = member.meta.standing == Standing::Draining
                && member.state != membership::State::Left;
            let seen = if is_starting {
                Source::Starting
            } else {
                Source::Serving
            };
            let source = self.sources.entry(Arc::clone(&member.name)).or_insert(seen);
            *source = seen.max(*source);
        }
    }

    /// On an operator's request, stops waiting for the absent peer `name`, or for all absent peers if `None`.
    pub(crate) fn stop_waiting_for(&mut self, name: Option<&str>) {
        if !self.is_syncing() {
            return;
        }
        let peers = &self.members.peers;
        self.sources.retain(|source, _| {
            peers.living(source).is_some() || name.is_some_and(|name| **source != *name)
        });
        if self.sources.is_empty() {
            self.set_first_sync(FirstSync::NoContact);
        }
    }

    /// Ends the first sync if it is complete. Call it only after the node has applied all effects.
    pub(crate) fn advance_first_sync(&mut self, config: StoredConfig) {
        if !self.is_syncing() {
            return;
        }
        let has_live_sources = self.sync_with_live_sources();
        if self.revision.is_pending {
            return;
        }
        let is_alone = self.members.membership.living() == 1;
        if self.has_all_sources(config) || self.has_established_config(config) {
            self.set_first_sync(FirstSync::Done);
            self.set_ready();
        } else if is_alone && config.is_own {
            // All peers went away before they sent a config, and this node has already published its own
            // config. Continue as if no peer had ever made contact.
            self.set_first_sync(FirstSync::NoContact);
        } else if has_live_sources && self.has_waited() && self.revision.exists {
            // Become ready before the sync ends, so that the targets received so far are checked.
            self.set_ready();
        }
    }

    fn has_waited(&self) -> bool {
        self.members.now.since(self.members.began()) >= ALONE_AFTER
    }

    fn has_all_sources(&self, config: StoredConfig) -> bool {
        // Two new nodes may find each other before the existing cluster responds, so wait for all join
        // addresses.
        let has_met_all = self.search.unmet.is_empty() || self.has_waited();
        self.pending_source().is_none()
            && self.sources.values().any(|it| *it == Source::Synced)
            && (config.has_file || !self.lacks_source(config) && has_met_all)
    }

    /// Records the peers whose sync has finished, and returns whether no live peer is left to sync with.
    fn sync_with_live_sources(&mut self) -> bool {
        let peers = self
            .members
            .living_members()
            .filter(|member| member.id != self.members.me);
        let synced = peers.filter(|peer| self.store.has_synced(peer.id));
        let synced = Vec::from_iter(synced.map(|peer| (Arc::clone(&peer.name), Source::Synced)));
        self.sources.extend(synced);
        let pending = self.pending_source();
        if let Some(peer) = pending.filter(|_| self.members.membership.living() > SOURCES_MAX + 1) {
            // In a large cluster, the next regular sync with this peer may be minutes away.
            self.store.pull_next_from(peer);
        }
        pending.is_none()
    }

    /// The next peer to sync with, among the [`SOURCES_MAX`] live ones that are most likely to have a config.
    fn pending_source(&self) -> Option<NodeId> {
        let mut peers = Vec::from_iter(
            self.members
                .living_members()
                .filter(|it| it.id != self.members.me),
        );
        // Prefer peers that accept targets. Among those, prefer the peer that has run longest, which has the
        // lowest incarnation number because that number starts as the boot time.
        peers.sort_by_key(|peer| (peer.meta.standing == Standing::Draining, peer.incarnation));
        let is_pending = |peer: &&Member| self.sources.get(&peer.name) != Some(&Source::Synced);
        let pending = peers.into_iter().take(SOURCES_MAX).find(is_pending);
        pending.map(|peer| peer.id)
    }

    /// Whether a peer that may have a config, or missing entries of it, went away before the sync with it.
    fn lacks_source(&self, config: StoredConfig) -> bool {
        self.sources.iter().any(|(name, source)| {
            let is_needed = match source {
                Source::Starting => !config.is_complete,
                Source::Serving => true,
                Source::Synced => false,
            };
            is_needed && self.members.living(name).is_none()
        })
    }

    /// Whether this node has synced a larger cluster's whole config, and need not wait for unreachable peers.
    fn has_established_config(&self, config: StoredConfig) -> bool {
        let has_delivered = |peer: &Member| {
            peer.meta.standing == Standing::Usable
                && self.sources.get(&peer.name) == Some(&Source::Synced)
        };
        self.revision.cluster_size > 1
            && config.has_file
            && self.members.living_members().any(has_delivered)
    }
}
