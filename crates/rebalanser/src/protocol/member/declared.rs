//! Keeps the group's resources as the members' lists declare them.
//!
//! Each member publishes a hash of its list in its member record. Of the members with the same list, the first
//! adds the resources that are missing. It removes resources and changes weights only while all members declare
//! that list. During a rollout the group therefore has the union of the lists, and no resource comes and goes.

use std::collections::VecDeque;
use std::time::Duration;

use registry::Change;

use super::Member;
use super::writes::BatchBudget;
use crate::protocol::record::{self, Name, RecordId, Resource};
use crate::protocol::sequencer::{Purpose, WriteRequest};
use crate::protocol::{Defect, ResourceList};

/// How long after a change the list is compared with the view. One comparison then covers many changes.
const SCAN_DELAY: Duration = Duration::from_millis(50);

#[derive(Clone, Debug, Default)]
pub(super) struct Declared {
    scan_at: Option<Duration>,
    /// The resources that differed in the last comparison. Each is checked again before it is written.
    queue: VecDeque<Name>,
}

impl Declared {
    pub(super) const fn deadline(&self) -> Option<Duration> {
        self.scan_at
    }
}

impl Member {
    pub(super) fn declare(&mut self, list: ResourceList) {
        self.options.resources = Some(list);
        self.schedule_list_comparison();
    }

    pub(super) fn schedule_list_comparison(&mut self) {
        if self.options.resources.is_some() {
            self.declared
                .scan_at
                .get_or_insert(self.now.long + SCAN_DELAY);
        }
    }

    /// The next write that brings this member's record, or the group's resources, into line with its list.
    pub(super) fn declaration_write(&mut self) -> Option<WriteRequest> {
        let now = self.now.long;
        let list = self.options.resources.clone()?;
        // With nothing queued, there is work only if a comparison is due.
        if self.declared.queue.is_empty() {
            self.declared.scan_at.take_if(|at| *at <= now)?;
        }

        // The others must see the new hash before the new resources, or they would remove them again.
        let write = if self.view.declared_digest(self.session) != Some(list.digest()) {
            self.member_record_write(Purpose::Housekeeping)?
        } else if self.view.first_to_declare(list.digest()) == Some(self.session) {
            self.correction_write(&list)?
        } else {
            // Another member maintains this list.
            self.declared.queue.clear();
            return None;
        };

        // The next comparison finds the same differences if the write is not applied.
        self.schedule_list_comparison();
        Some(write)
    }

    /// Adds, reweights or removes the next batch of resources that differ from `list`.
    fn correction_write(&mut self, list: &ResourceList) -> Option<WriteRequest> {
        let view = &self.view;
        let weights = list.weights();
        let is_agreed =
            view.is_list_agreed() || self.config.defect == Some(Defect::EnforcesOwnList);
        let needs_correction = |name: &Name| match view.resources.get(name) {
            None => weights.contains_key(name),
            Some(seen) => {
                // A record that the watch has not reached may come from a member that is not in the view yet.
                let is_synced = seen.revision <= view.synced_revision();
                is_agreed && is_synced && weights.get(name) != Some(&seen.value.weight)
            }
        };

        // Compare the whole list only once the previous differences are used up.
        if self.declared.queue.is_empty() {
            let undeclared = view
                .resources
                .keys()
                .filter(|name| !weights.contains_key(*name));
            self.declared.queue = weights
                .keys()
                .chain(undeclared)
                .filter(|name| needs_correction(name))
                .cloned()
                .collect();
        }

        let mut budget = BatchBudget::new(self.rejections.batch_size(self.now.long));
        let mut write = WriteRequest::new(Purpose::Housekeeping);
        while let Some(name) = self.declared.queue.pop_front() {
            if !needs_correction(&name) {
                continue;
            }
            let id = RecordId::Resource(name.clone());
            let key = self.keys.at(&id);
            if !budget.try_add(&key) {
                self.declared.queue.push_front(name);
                break;
            }

            let revision = view.resources.get(&name).map(|seen| seen.revision);
            write.compares.push(self.unchanged(&id, revision));
            write.changes.push(match weights.get(&name) {
                Some(&weight) => Change::Put(key, record::write(&Resource { weight })),
                None => Change::Delete(key),
            });
        }
        (!write.changes.is_empty()).then_some(write)
    }
}
