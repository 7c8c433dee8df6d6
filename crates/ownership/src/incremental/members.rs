//! Adds, updates and removes members.
//!
//! Each member has an index, by which targets refer to it. A change of members starts a *pass* over
//! all targets, which `ranking.rs` runs a slice at a time.

use std::sync::Arc;

use super::{Contender, Entry, MEMBERS_MAX, Ownership};
use crate::Member;
use crate::score::Scorer;

impl Ownership {
    /// Adds or updates `members`, and starts to re-rank the targets if any member has changed.
    pub(super) fn join(&mut self, members: Vec<Member>) {
        let mut has_changed = false;
        for member in members {
            if self.is_unchanged(&member) {
                continue;
            }

            let is_worse = self.is_worse_than_before(&member);
            let Some(at) = self.insert_member(member) else {
                self.refused += 1;
                continue;
            };
            self.pass.add(at, is_worse);
            has_changed = true;
        }

        if has_changed {
            self.pass.restart(self.targets.len());
            self.rank_slice();
        }
    }

    /// Whether an update may lower an existing member's rank. Always false for a new member.
    fn is_worse_than_before(&self, member: &Member) -> bool {
        let Some(entry) = self.entry_named(&member.name) else {
            return false;
        };
        let before = &entry.member;
        let has_begun_draining = before.standing < member.standing;
        has_begun_draining || before.weight != member.weight || before.zone != member.zone
    }

    fn is_unchanged(&self, member: &Member) -> bool {
        self.entry_named(&member.name)
            .is_some_and(|entry| entry.member == *member)
    }

    /// Stores a member and returns its index, or `None` if there is no room for another member.
    fn insert_member(&mut self, member: Member) -> Option<u16> {
        let contender = Contender {
            standing: Some(member.standing),
            scorer: Scorer::new(&member.name, member.weight),
        };

        if let Some(&at) = self.by_name.get(&member.name) {
            self.replace_member(at, member, contender);
            Some(at)
        } else {
            self.add_member(member, contender)
        }
    }

    /// Updates the present member with the index `at`. It keeps its targets until they are re-ranked.
    fn replace_member(&mut self, at: u16, member: Member, contender: Contender) {
        let index = usize::from(at);
        self.enter_zone(&member.zone);
        let old = std::mem::replace(&mut self.members[index].member, member);
        self.leave_zone(&old.zone);
        self.contenders[index] = contender;
    }

    /// Stores a new member at a free index, if there is one.
    fn add_member(&mut self, member: Member, contender: Contender) -> Option<u16> {
        let at = self.take_free_index()?;
        self.by_name.insert(Arc::clone(&member.name), at);
        self.enter_zone(&member.zone);

        let entry = Entry {
            member,
            owned: 0,
            is_present: true,
        };
        let index = usize::from(at);
        if index < self.members.len() {
            self.members[index] = entry;
            self.contenders[index] = contender;
        } else {
            self.members.push(entry);
            self.contenders.push(contender);
        }
        Some(at)
    }

    /// Returns the index of a departed member, or else the next unused one.
    fn take_free_index(&mut self) -> Option<u16> {
        // Reuse a departed member's index only after all changes are polled, because they may refer to it.
        let is_drained = self.changed.is_empty() && !self.has_moves();
        if is_drained && let Some(at) = self.departed.pop() {
            return Some(at);
        }

        if self.members.len() == MEMBERS_MAX {
            return None;
        }
        Some(u16::try_from(self.members.len()).expect("fewer than MEMBERS_MAX"))
    }

    /// Removes a member, and starts to re-rank the targets.
    pub(super) fn leave(&mut self, name: &str) {
        let Some(at) = self.by_name.remove(name) else {
            return;
        };

        let index = usize::from(at);
        self.members[index].is_present = false;
        self.contenders[index].standing = None;
        let zone = Arc::clone(&self.members[index].member.zone);
        self.leave_zone(&zone);
        self.departed.push(at);
        self.unable.retain(|&(_, member)| member != at);

        self.pass.remove(at);
        self.pass.restart(self.targets.len());
        self.rank_slice();
    }

    fn enter_zone(&mut self, zone: &Arc<str>) {
        *self.zones.entry(Arc::clone(zone)).or_default() += 1;
    }

    fn leave_zone(&mut self, zone: &Arc<str>) {
        let count = self.zones.get_mut(zone).expect("it was counted");
        *count -= 1;
        if *count == 0 {
            self.zones.remove(zone);
        }
    }
}
