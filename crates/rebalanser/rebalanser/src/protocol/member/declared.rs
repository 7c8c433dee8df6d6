//! Keeps the group's resources as the members' lists declare them.
//!
//! Each member publishes a digest of its list in its member record. Of the members with the same
//! list, the first adds the resources that are missing. It removes resources and changes weights
//! only while all members declare that list. During a rollout the group therefore has the union of
//! the lists, and no resource comes and goes.

use std::collections::VecDeque;
use std::time::Duration;

use registry::Change;

use super::Member;
use super::writes::BatchBudget;
use crate::protocol::plan::Weights;
use crate::protocol::record::{self, Name, RecordId, Resource};
use crate::protocol::sequencer::{Purpose, WriteRequest};
use crate::protocol::{Defect, ResourceList, View};

/// How long after a change the list is compared with the view. One comparison then covers many changes.
const COMPARISON_DELAY: Duration = Duration::from_millis(50);

#[derive(Clone, Debug, Default)]
pub(super) struct Declared {
    /// When the list is next compared with the view.
    compare_at: Option<Duration>,
    /// The resources that differed in the last comparison. Each is checked again before it is written.
    queue: VecDeque<Name>,
}

impl Declared {
    pub(super) const fn next_comparison_at(&self) -> Option<Duration> {
        self.compare_at
    }

    /// Returns whether differences are left to write, or else a comparison is due. In the second
    /// case, clears the timer.
    fn take_due_work(&mut self, now: Duration) -> bool {
        !self.queue.is_empty() || self.compare_at.take_if(|at| *at <= now).is_some()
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
                .compare_at
                .get_or_insert(self.now.long + COMPARISON_DELAY);
        }
    }

    /// Returns the next write that brings this member's record, or the group's resources, into line
    /// with its list. Returns `None` if there is nothing to do now.
    ///
    /// Shortly after each change, the list is *compared* with the resources in the view. The
    /// differences are queued, and written in batches.
    pub(super) fn take_declaration_write(&mut self) -> Option<WriteRequest> {
        let now = self.now.long;
        let list = self.options.resources.clone()?;

        if !self.declared.take_due_work(now) {
            return None;
        }

        let is_digest_published = self.view.declared_digest(self.session) == Some(list.digest());
        let write = if !is_digest_published {
            // Publish the list's hash in this member's record first. Other members then see that
            // the lists differ, and do not remove the list's new resources.
            self.member_record_write(Purpose::Housekeeping)?
        } else if self.maintains(&list) {
            // If nothing differs, there is no write, and no further comparison is needed.
            self.compare_and_take_corrections(&list)?
        } else {
            // Another member maintains this list.
            self.declared.queue.clear();
            return None;
        };

        // Compare again later, in case the write is not applied.
        self.schedule_list_comparison();
        Some(write)
    }

    /// Whether this member is the one that writes the corrections for `list`.
    fn maintains(&self, list: &ResourceList) -> bool {
        self.view.first_to_declare(list.digest()) == Some(self.session)
    }

    /// Returns the write that adds, reweights or removes the next batch of resources that differ
    /// from `list`.
    fn compare_and_take_corrections(&mut self, list: &ResourceList) -> Option<WriteRequest> {
        let comparison = Comparison {
            view: &self.view,
            declared: list.weights(),
            is_agreed: self.view.all_declare_same_list()
                || self.config.has_test_defect(Defect::EnforcesOwnList),
        };
        // Compare the whole list only once the previous differences are used up.
        if self.declared.queue.is_empty() {
            self.declared.queue = comparison.differences();
        }

        let mut budget = BatchBudget::new(self.batch_size());
        let mut write = WriteRequest::new(Purpose::Housekeeping);
        while let Some(name) = self.declared.queue.pop_front() {
            // The view may have changed since the resource was queued.
            if !comparison.needs_correction(&name) {
                continue;
            }
            let id = RecordId::Resource(name.clone());
            let key = self.keys.at(&id);
            if !budget.try_add(&key) {
                self.declared.queue.push_front(name);
                break;
            }

            let revision = self.view.resources.get(&name).map(|stored| stored.revision);
            write.compares.push(self.unchanged(&id, revision));
            write.changes.push(match list.weights().get(&name) {
                Some(&weight) => Change::Put(key, record::write(&Resource { weight })),
                None => Change::Delete(key),
            });
        }
        (!write.changes.is_empty()).then_some(write)
    }
}

/// Compares the group's resources with a declared list.
struct Comparison<'a> {
    view: &'a View,
    declared: &'a Weights,
    /// Whether all members declare this list, so that resources may also be removed or reweighted.
    is_agreed: bool,
}

impl Comparison<'_> {
    /// Returns all resources that must be added, reweighted or removed.
    fn differences(&self) -> VecDeque<Name> {
        let undeclared = self
            .view
            .resources
            .keys()
            .filter(|name| !self.declared.contains_key(*name));
        self.declared
            .keys()
            .chain(undeclared)
            .filter(|name| self.needs_correction(name))
            .cloned()
            .collect()
    }

    fn needs_correction(&self, name: &Name) -> bool {
        let Some(stored) = self.view.resources.get(name) else {
            return self.declared.contains_key(name);
        };

        // Leave a record alone until the watch has reached it. It may come from a member with
        // another list that is not in the view yet.
        let is_synced = stored.revision <= self.view.synced_revision();
        let differs = self.declared.get(name) != Some(&stored.value.weight);
        self.is_agreed && is_synced && differs
    }
}
