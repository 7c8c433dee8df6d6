//! Adds, updates and removes members.
//!
//! A change of members starts a pass over all targets, which `ranking.rs` runs a slice at a time.

use std::sync::Arc;

use super::{Contender, MEMBERS_MAX, MemberState, Ownership};
use crate::score::Scorer;
use crate::{Member, Standing};

impl Ownership {
    /// Adds or updates `members`, and starts to re-rank the targets if any member has changed.
    pub(super) fn join(&mut self, members: Vec<Member>) {
        let mut has_changed = false;
        for member in members {
            if self.is_unchanged(&member) {
                continue;
            }

            let may_rank_lower = self.may_rank_lower(&member);
            let Some(member_index) = self.insert_member(member) else {
                self.refused += 1;
                continue;
            };
            self.pass.add_newcomer(member_index);
            if may_rank_lower {
                self.pass.add_demoted(member_index);
            }
            has_changed = true;
        }

        if has_changed {
            self.pass.restart(self.targets.len());
            self.rank_slice();
        }
    }

    /// Whether an update may lower an existing member's rank. Always false for a new member.
    fn may_rank_lower(&self, member: &Member) -> bool {
        let Some(entry) = self.member_named(&member.name) else {
            return false;
        };
        let before = &entry.member;
        let has_begun_draining =
            before.standing == Standing::Usable && member.standing == Standing::Draining;
        has_begun_draining || before.weight != member.weight || before.zone != member.zone
    }

    fn is_unchanged(&self, member: &Member) -> bool {
        self.member_named(&member.name)
            .is_some_and(|entry| entry.member == *member)
    }

    /// Stores a member and returns its index, or `None` if there is no room for another member.
    fn insert_member(&mut self, member: Member) -> Option<u16> {
        let contender = Contender {
            standing: Some(member.standing),
            scorer: Scorer::new(&member.name, member.weight),
        };

        if let Some(&member_index) = self.by_name.get(&member.name) {
            self.replace_member(member_index, member, contender);
            Some(member_index)
        } else {
            self.add_member(member, contender)
        }
    }

    /// Updates the present member with the index `member_index`. It keeps its targets until they
    /// are re-ranked.
    fn replace_member(&mut self, member_index: u16, member: Member, contender: Contender) {
        let index = usize::from(member_index);
        self.enter_zone(&member.zone);
        let old = std::mem::replace(&mut self.members[index].member, member);
        self.leave_zone(&old.zone);
        self.contenders[index] = contender;
    }

    /// Stores a new member at a free index and returns that index, or `None` if there is none.
    fn add_member(&mut self, member: Member, contender: Contender) -> Option<u16> {
        let member_index = self.take_free_index()?;
        self.by_name.insert(Arc::clone(&member.name), member_index);
        self.enter_zone(&member.zone);

        let state = MemberState {
            member,
            owned: 0,
            is_present: true,
        };
        let index = usize::from(member_index);
        let is_reused_index = index < self.members.len();
        if is_reused_index {
            self.members[index] = state;
            self.contenders[index] = contender;
        } else {
            self.members.push(state);
            self.contenders.push(contender);
        }
        Some(member_index)
    }

    /// Returns the index of a departed member, or else the next unused one.
    fn take_free_index(&mut self) -> Option<u16> {
        // Reuse a departed member's index only after all changes are polled, because they may refer
        // to it.
        let is_drained = self.unpolled_changes.is_empty() && !self.has_moves();
        if is_drained && let Some(member_index) = self.departed.pop() {
            return Some(member_index);
        }

        if self.members.len() == MEMBERS_MAX {
            return None;
        }
        Some(u16::try_from(self.members.len()).expect("fewer than MEMBERS_MAX"))
    }

    /// Removes a member, and starts to re-rank the targets.
    pub(super) fn leave(&mut self, name: &str) {
        let Some(member_index) = self.by_name.remove(name) else {
            return;
        };

        // Keep the member's state, because changes that have not been polled yet need its name.
        let index = usize::from(member_index);
        self.members[index].is_present = false;
        // Ranking skips a member without a standing, so this one wins no more targets.
        self.contenders[index].standing = None;

        let zone = Arc::clone(&self.members[index].member.zone);
        self.leave_zone(&zone);
        self.unable.retain(|&(_, member)| member != member_index);
        // A member that joins later can reuse the index.
        self.departed.push(member_index);

        // Start a pass that finds new owners for the member's targets.
        self.pass.add_departed(member_index);
        self.pass.restart(self.targets.len());
        self.rank_slice();
    }

    fn enter_zone(&mut self, zone: &Arc<str>) {
        *self.zone_sizes.entry(Arc::clone(zone)).or_default() += 1;
    }

    fn leave_zone(&mut self, zone: &Arc<str>) {
        let count = self.zone_sizes.get_mut(zone).expect("it was counted");
        *count -= 1;
        if *count == 0 {
            self.zone_sizes.remove(zone);
        }
    }
}
