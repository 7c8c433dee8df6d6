//! Detects that the registry has lost writes, and limits the damage with what this member remembers.
//!
//! A resource's token never decreases: it stays in the lock, or in the floor once the lock is deleted. A
//! snapshot with a lower token therefore proves a wipe, a restore or a failover to a stale replica, whatever its
//! revision is. The member then issues only tokens above those that it has seen, and records the missing
//! resources in the registry, so that the warning outlasts its process.

use std::collections::BTreeMap;

use registry::{Change, Revision};

use super::Member;
use super::writes::BatchBudget;
use crate::protocol::View;
use crate::protocol::record::{self, Name, RecordId, Resource};
use crate::protocol::sequencer::{Purpose, WriteRequest};

#[derive(Debug, Default)]
pub(super) struct Loss {
    /// The last view of an ended session, until the next snapshot, and whether lost writes ended the session.
    previous: Option<(View, bool)>,
    /// The missing resources that are not recorded yet.
    unwritten: BTreeMap<Name, Resource>,
    /// The largest token that this member had seen when it last detected a loss.
    token: u64,
}

impl Loss {
    pub(super) const fn token(&self) -> u64 {
        self.token
    }

    pub(super) fn session_ended(&mut self, view: View, went_back: bool) {
        self.previous.get_or_insert((view, false)).1 |= went_back;
    }

    /// Compares a snapshot with the earlier view. `current` is the view of this session, of which the snapshot
    /// must include everything up to the revision `known`.
    pub(super) fn compare(&mut self, current: &View, known: Revision, snapshot: &View) {
        let previous = self.previous.take();
        let (old, known, went_back) = match &previous {
            Some((view, went_back)) => (view, Revision(u64::MAX), *went_back),
            None => (current, known, false),
        };
        let mut locks = old.locks.iter().filter(|(_, seen)| seen.revision <= known);
        let token = |name| snapshot.locks.get(name).map(|seen| seen.value.token);
        if !went_back
            && locks.all(|(name, seen)| token(name).unwrap_or(snapshot.floor()) >= seen.value.token)
        {
            return;
        }
        let tokens = old.locks.values().map(|seen| seen.value.token);
        self.token = tokens.fold(self.token.max(old.floor()), u64::max);
        let listed = old.lost.iter().chain(&old.resources);
        let missing = listed.filter(|(name, _)| !snapshot.resources.contains_key(*name));
        (self.unwritten).extend(missing.map(|(name, seen)| (name.clone(), seen.value.clone())));
    }
}

impl Member {
    pub(super) fn loss_report(&mut self) -> Option<WriteRequest> {
        // A declared list restores itself.
        if self.options.resources.is_some() {
            self.loss.unwritten.clear();
        }
        let view = &self.view;
        let is_known = |name| view.resources.contains_key(name) || view.lost.contains_key(name);
        let mut budget = BatchBudget::new(self.rejections.batch(self.now.long));
        let mut write = WriteRequest::new(Purpose::Housekeeping);
        let mut done = Vec::new();
        for (name, resource) in &self.loss.unwritten {
            if is_known(name) {
                done.push(name.clone());
                continue;
            }
            let key = self.keys.at(&RecordId::Lost(name.clone()));
            if !budget.try_add(&key) {
                break;
            }
            (write.compares).push(self.unchanged(&RecordId::Resource(name.clone()), None));
            (write.changes).push(Change::Put(key, record::write(resource)));
        }
        for name in done {
            self.loss.unwritten.remove(&name);
        }
        (!write.changes.is_empty()).then_some(write)
    }
}
