//! Queries on a view: the current plan, the next plan, and the state of each resource.

use std::collections::BTreeSet;

use super::View;
use super::divert::{BalanceFn, Released, plan_around_failures};
use super::plan::{Assignments, Candidate, Eligibility, Weights, adopt, plan as even_out};
use super::record::{MemberRecord, Name, SessionId};

/// Among shares of at most this many resources, a new member that has received a part of its share
/// cannot be distinguished from a member of a balanced group.
const SMALL_SHARE: usize = 3;

/// Whether a plan moves resources only to even out the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Balancing {
    EvenOut,
    KeepInPlace,
}

impl View {
    /// Returns the current plan: the planned owner of each resource.
    #[must_use]
    pub fn plan(&self) -> Assignments {
        self.targets
            .iter()
            .map(|(name, target)| (name.clone(), target.value.to.clone()))
            .collect()
    }

    /// Returns the plan that a coordinator would compute now.
    #[must_use]
    pub fn next_plan(&self) -> Assignments {
        self.plan_for(&self.candidates(), Balancing::EvenOut)
    }

    /// Like [`Self::next_plan`], but moves no resource only to even out the load.
    pub(crate) fn next_plan_in_place(&self) -> Assignments {
        self.plan_for(&self.candidates(), Balancing::KeepInPlace)
    }

    /// Returns the resources of `member` that no other member could take if `member` were drained.
    #[must_use]
    pub fn cannot_move(&self, member: &str) -> Vec<Name> {
        let next = self.plan_if_drained(member);

        // During a handover, a member may hold resources that are no longer assigned to it.
        let mut assigned_or_held: BTreeSet<&Name> = self.share_of(member).collect();
        if let Some(session) = self.session_of(member) {
            assigned_or_held.extend(self.held_by(session));
        }

        let finds_other_owner =
            |name: &Name| next.get(name).is_some_and(|owner| **owner != *member);
        assigned_or_held
            .into_iter()
            .filter(|name| self.resources.contains_key(*name) && !finds_other_owner(name))
            .cloned()
            .collect()
    }

    fn plan_if_drained(&self, member: &str) -> Assignments {
        let mut candidates = self.candidates();
        for candidate in &mut candidates {
            if *candidate.name == *member {
                candidate.door = Eligibility::Out;
            }
        }
        self.plan_for(&candidates, Balancing::EvenOut)
    }

    /// Returns whether a member holds the resource and has started its work, and the work neither hangs nor
    /// keeps failing there.
    ///
    /// A crashed member still counts as the holder until the others have seen no heartbeat from it for its
    /// TTL; see [`Group::silent`](crate::Group::silent).
    #[must_use]
    pub fn is_served(&self, resource: &str) -> bool {
        let Some(holder) = self.responsive_holder(resource) else {
            return false;
        };

        let marks = self.failing.get(resource);
        let keeps_failing = marks.is_some_and(|marks| marks.contains_key(&holder));
        self.is_started(resource) && !keeps_failing
    }

    /// Returns the members on which work on the resource keeps failing, or did until it was moved
    /// away.
    pub fn failing_on(&self, resource: &str) -> impl Iterator<Item = &Name> {
        let marks = self.failing.get(resource).into_iter().flatten();
        marks.filter_map(|(session, _)| self.name_of(*session))
    }

    /// The members that have given the resource up because its work kept failing there, earliest first.
    pub(crate) fn released_by(&self, resource: &str) -> Vec<&Name> {
        let marks = self.failing.get(resource).into_iter().flatten();
        let mut marks: Vec<_> = marks.filter(|(_, mark)| mark.value.asks_to_move).collect();
        marks.sort_by_key(|(_, mark)| mark.revision);
        let sessions = marks.into_iter().map(|(session, _)| *session);
        sessions
            .filter_map(|session| self.name_of(session))
            .collect()
    }

    /// Returns the holder of the resource's lock, if it is in the group and not recorded as silent.
    pub(super) fn responsive_holder(&self, resource: &str) -> Option<SessionId> {
        let holder = self.lock_holder(resource);
        holder.filter(|session| self.has_session(*session) && !self.silent.contains_key(session))
    }

    /// Computes the plan that follows the current one, for these candidates.
    fn plan_for(&self, candidates: &[Candidate], balancing: Balancing) -> Assignments {
        let weights: Weights = self
            .resources
            .iter()
            .map(|(name, seen)| (name.clone(), seen.value.weight))
            .collect();
        let mut current = self.plan();
        self.unassign_from_silent(&mut current);

        // While the group is paused, assign only the resources that have no eligible owner.
        let is_paused = self.settings().is_some_and(|settings| settings.paused);
        if is_paused {
            return adopt(candidates, &weights, &current);
        }

        let planner: BalanceFn = match balancing {
            Balancing::EvenOut => even_out,
            Balancing::KeepInPlace => {
                // A deploy may be in progress, so first give the resources of each departing
                // member to a new one, if there is one.
                self.pass_resources_to_successors(candidates, &mut current);
                adopt
            }
        };

        // Keep resources away from the members that have given them up after repeated failures.
        let released: Released<'_> = self
            .failing
            .keys()
            .filter(|name| weights.contains_key(*name))
            .map(|name| (name, self.released_by(name)))
            .collect();
        if released.is_empty() {
            planner(candidates, &weights, &current)
        } else {
            plan_around_failures(planner, candidates, &weights, &current, &released)
        }
    }

    /// Unassigns the resources that are planned for a silent member but that it does not hold, so
    /// that they can go to other members. A silent member (`Silence::Wait`) keeps the locks that it
    /// has.
    fn unassign_from_silent(&self, current: &mut Assignments) {
        for &session in self.silent.keys() {
            let Some(member) = self.name_of(session) else {
                continue;
            };
            for name in self.share_of(member) {
                if self.lock_holder(name) != Some(session) {
                    current.remove(name);
                }
            }
        }
    }

    /// Changes `assignments` so that all resources of each member that is gone or leaving go to one
    /// new member, its *successor*, if there is one.
    ///
    /// In a rolling deploy, new members replace old ones one at a time. If each old member's
    /// resources were spread over all members, the last new members would get too few.
    ///
    /// A member counts as new if it has no resources, or so few that the takeover leaves it with at
    /// most one more than the fullest owner has now. The `max_count` functions have the details.
    fn pass_resources_to_successors(
        &self,
        candidates: &[Candidate],
        assignments: &mut Assignments,
    ) {
        let mut members_by_count = self.possible_successors_by_count(candidates);
        let owners = BTreeSet::from_iter(assignments.values().cloned());
        let max_count_after = self.max_count_after_takeover(&owners);

        let departing_owners = owners.iter().filter(|owner| !self.is_staying(owner));
        for owner in departing_owners {
            let incoming_count = self.share_size(owner);
            let max_count_before = max_count_before_takeover(max_count_after, incoming_count);

            // Choose the fullest member that counts as new. It may already have received some of
            // these resources, and the emptier ones remain for other departing members.
            let Some(successor) = take_fullest_up_to(&mut members_by_count, max_count_before)
            else {
                continue;
            };
            for resource in self.share_of(owner) {
                assignments.insert(resource.clone(), successor.clone());
            }
        }
    }

    /// Returns how many resources a successor may have after it has taken over a share: one more
    /// than the largest share of these `owners`. A large plan takes several writes, so a new member
    /// may already have a part.
    ///
    /// If all shares are small, returns 0, so that only members without any resources count as new.
    fn max_count_after_takeover(&self, owners: &BTreeSet<Name>) -> usize {
        let largest_share = owners.iter().map(|owner| self.share_size(owner)).max();
        match largest_share {
            Some(size) if size > SMALL_SHARE => size + 1,
            _ => 0,
        }
    }

    /// Returns the members that may take over all resources of a departing member, as `(number of
    /// resources, name)`. A low number suggests a new member that was started as a replacement.
    fn possible_successors_by_count<'a>(
        &self,
        candidates: &'a [Candidate],
    ) -> BTreeSet<(usize, &'a Name)> {
        // Leave out the members on which work keeps failing. Such a member may have few resources
        // without being new.
        let failing: BTreeSet<&Name> = self
            .failing
            .values()
            .flat_map(|marks| marks.keys())
            .filter_map(|session| self.name_of(*session))
            .collect();

        candidates
            .iter()
            .filter(|candidate| candidate.eligibility() == Eligibility::Open)
            .filter(|candidate| !failing.contains(&candidate.name))
            .map(|candidate| (self.share_size(&candidate.name), &candidate.name))
            .collect()
    }

    fn is_staying(&self, member: &Name) -> bool {
        let record = self.member(member).map(|stored| &stored.value);
        record.is_some_and(|record| record.session().is_some() && !record.leaving)
    }

    fn candidates(&self) -> Vec<Candidate> {
        self.members()
            .map(|(name, record)| Candidate {
                name: name.clone(),
                share: record.share,
                most: record.most,
                door: self.eligibility(name, record),
            })
            .collect()
    }

    /// Decides whether a member must give up its resources (`Out`), keeps them but gains none
    /// (`Shut`), or takes part in balancing (`Open`).
    fn eligibility(&self, member: &Name, record: &MemberRecord) -> Eligibility {
        // A leaving member with a grace period is expected to return, so it keeps its assignments.
        let leaves_for_good = record.leaving && record.grace_ms == 0;
        let is_absent_or_silent = record
            .session()
            .is_none_or(|session| self.silent.contains_key(&session));

        if leaves_for_good || self.drained.contains(member) {
            Eligibility::Out
        } else if record.leaving || is_absent_or_silent {
            Eligibility::Shut
        } else {
            Eligibility::Open
        }
    }
}

/// Removes and returns the member with the most resources, among those with at most `max_count`.
/// The set holds `(number of resources, name)`, so it is sorted from the emptiest to the fullest.
fn take_fullest_up_to<'a>(
    members_by_count: &mut BTreeSet<(usize, &'a Name)>,
    max_count: usize,
) -> Option<&'a Name> {
    let &(count, member) = members_by_count
        .iter()
        .rfind(|(count, _)| *count <= max_count)?;
    members_by_count.remove(&(count, member));
    Some(member)
}

/// Returns the most resources that a member may have to count as new, and so to take over
/// `incoming` more without exceeding `max_count_after`. The result is at least 0, so a member
/// without resources always counts as new.
///
/// `incoming` counts as at least [`SMALL_SHARE`], or old members would have room for it too. For
/// example, if they have 9 or 10 resources each, the limit is 11. All could take 1 more, but none
/// can take 3.
fn max_count_before_takeover(max_count_after: usize, incoming: usize) -> usize {
    max_count_after.saturating_sub(incoming.max(SMALL_SHARE))
}
