//! Queries on a view: the current plan, the next plan, and the state of each resource.

use std::collections::BTreeSet;

use super::View;
use super::divert::{Balance, Released, plan_around};
use super::plan::{Assignments, Candidate, Eligibility, Weights, adopt, plan};
use super::record::{MemberRecord, Name, SessionId};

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
        // Plan as if the member were drained.
        let mut candidates = self.candidates();
        for candidate in &mut candidates {
            if *candidate.name == *member {
                candidate.door = Eligibility::Out;
            }
        }
        let next = self.plan_for(&candidates, Balancing::EvenOut);

        let mut own: BTreeSet<&Name> = self.share_of(member).collect();
        if let Some(session) = self.cards.get(member).and_then(|record| record.value.life) {
            own.extend(self.held_by(session));
        }

        own.into_iter()
            .filter(|name| self.resources.contains_key(*name))
            .filter(|name| next.get(*name).is_none_or(|owner| **owner == *member))
            .cloned()
            .collect()
    }

    /// Returns whether a member holds the resource and has started its work, and the work neither hangs nor
    /// keeps failing there.
    ///
    /// A crashed member still counts as the holder until the others have seen no heartbeat from it for its
    /// TTL; see [`Group::silent`](crate::Group::silent).
    #[must_use]
    pub fn is_served(&self, resource: &str) -> bool {
        let holder = self.responsive_holder(resource);
        let marks = self.failing.get(resource);
        holder.is_some_and(|session| {
            // Members of earlier releases acknowledge no start.
            (self.is_started(resource) || !self.traits(session).acknowledges)
                && marks.is_none_or(|marks| !marks.contains_key(&session))
        })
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
        let mut marks: Vec<_> = marks.filter(|(_, mark)| mark.value.release).collect();
        marks.sort_by_key(|(_, mark)| mark.revision);
        let sessions = marks.into_iter().map(|(session, _)| *session);
        sessions
            .filter_map(|session| self.name_of(session))
            .collect()
    }

    pub(super) fn responsive_holder(&self, resource: &str) -> Option<SessionId> {
        let holder = self.locks.get(resource)?.value.holder;
        holder.filter(|session| self.has_session(*session) && !self.silent.contains_key(session))
    }

    fn plan_for(&self, candidates: &[Candidate], balancing: Balancing) -> Assignments {
        let weights: Weights = self
            .resources
            .iter()
            .map(|(name, seen)| (name.clone(), seen.value.weight))
            .collect();
        let mut current = self.plan();
        self.unassign_from_silent(&mut current);

        let is_paused = self
            .charter
            .as_ref()
            .is_some_and(|settings| settings.value.paused);
        if is_paused {
            return adopt(candidates, &weights, &current);
        }

        let balance: Balance = match balancing {
            Balancing::EvenOut => plan,
            Balancing::KeepInPlace => {
                self.pass_shares_to_successors(candidates, &mut current);
                adopt
            }
        };

        let released: Released<'_> = self
            .failing
            .keys()
            .filter(|name| weights.contains_key(*name))
            .map(|name| (name, self.released_by(name)))
            .collect();
        if released.is_empty() {
            balance(candidates, &weights, &current)
        } else {
            plan_around(balance, candidates, &weights, &current, &released)
        }
    }

    /// A silent member (`Silence::Wait`) keeps its locks. Unassigns the resources that are planned for it but
    /// that it does not hold, so that they can go to other members.
    fn unassign_from_silent(&self, current: &mut Assignments) {
        for &session in self.silent.keys() {
            let Some(member) = self.name_of(session) else {
                continue;
            };
            for name in self.share_of(member) {
                let holder = self.locks.get(name).and_then(|lock| lock.value.holder);
                if holder != Some(session) {
                    current.remove(name);
                }
            }
        }
    }

    /// Gives all resources of each member that is gone or leaving to one new member, if there is one. Spreading
    /// them would leave the last new members of a deploy with too few.
    fn pass_shares_to_successors(&self, candidates: &[Candidate], current: &mut Assignments) {
        let mut successors = self.successors_by_share_size(candidates);
        let owners = BTreeSet::from_iter(current.values().cloned());

        // A large plan takes several writes, so a new member may already have a part. Among shares of three or fewer,
        // such a member cannot be distinguished from one of a balanced group.
        let largest_share = owners.iter().map(|owner| self.share_size(owner)).max();
        let limit = match largest_share {
            Some(size) if size > 3 => size + 1,
            _ => 0,
        };

        for owner in owners.iter().filter(|owner| !self.is_staying(owner)) {
            // Choose the fullest successor that stays within the limit with this owner's resources.
            let room = limit.saturating_sub(self.share_size(owner).max(3));
            let Some(&(size, successor)) = successors.iter().rfind(|(size, _)| *size <= room)
            else {
                continue;
            };

            successors.remove(&(size, successor));
            for name in self.share_of(owner) {
                current.insert(name.clone(), successor.clone());
            }
        }
    }

    /// The members that may take over a whole share, each after the number of resources that it already has.
    fn successors_by_share_size<'a>(
        &self,
        candidates: &'a [Candidate],
    ) -> BTreeSet<(usize, &'a Name)> {
        // A member on which work keeps failing has few resources, but is not new.
        let failing: BTreeSet<&Name> = self
            .failing
            .values()
            .flat_map(|marks| marks.keys())
            .filter_map(|session| self.name_of(*session))
            .collect();

        candidates
            .iter()
            .filter(|candidate| candidate.door == Eligibility::Open)
            .filter(|candidate| !failing.contains(&candidate.name))
            .map(|candidate| (self.share_size(&candidate.name), &candidate.name))
            .collect()
    }

    fn is_staying(&self, member: &Name) -> bool {
        let record = self.cards.get(member).map(|seen| &seen.value);
        record.is_some_and(|record| record.life.is_some() && !record.leaving)
    }

    fn candidates(&self) -> Vec<Candidate> {
        self.cards
            .iter()
            .map(|(name, record)| Candidate {
                name: name.clone(),
                share: record.value.share,
                most: record.value.most,
                door: self.eligibility(name, &record.value),
            })
            .collect()
    }

    fn eligibility(&self, member: &Name, record: &MemberRecord) -> Eligibility {
        // A leaving member with a grace period is expected to return, so it keeps its assignments.
        let leaves_for_good = record.leaving && record.grace_ms == 0;
        let is_absent_or_silent = record
            .life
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
