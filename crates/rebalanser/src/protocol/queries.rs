//! Queries on a view: the current plan, the next plan, and the state of each resource.

use std::collections::BTreeSet;

use super::View;
use super::divert::{Released, plan_around};
use super::plan::{Assignments, Candidate, Eligibility, Weights, adopt, plan};
use super::record::{MemberRecord, Name, SessionId};
use super::view::Versioned;

impl View {
    /// Returns the current plan: the planned owner of each resource.
    #[must_use]
    pub fn plan(&self) -> Assignments {
        let owner = |(name, seen): (&Name, &Versioned<_>)| {
            let target: &super::record::Target = &seen.value;
            (name.clone(), target.to.clone())
        };
        self.targets.iter().map(owner).collect()
    }

    /// Returns the plan that a coordinator would compute now.
    #[must_use]
    pub fn next_plan(&self) -> Assignments {
        self.plan_for(&self.candidates(), true)
    }

    /// Like [`Self::next_plan`], but moves no resource only to even out the load.
    pub(crate) fn next_plan_in_place(&self) -> Assignments {
        self.plan_for(&self.candidates(), false)
    }

    /// Returns the resources of `member` that no other member could take if `member` were drained.
    #[must_use]
    pub fn cannot_move(&self, member: &str) -> Vec<Name> {
        let mut candidates = self.candidates();
        for candidate in candidates
            .iter_mut()
            .filter(|candidate| *candidate.name == *member)
        {
            candidate.door = Eligibility::Out;
        }
        let next = self.plan_for(&candidates, true);
        let session = self.cards.get(member).and_then(|record| record.value.life);
        let held = session
            .into_iter()
            .flat_map(|session| self.held_by(session));
        let own: BTreeSet<&Name> = held.chain(self.share_of(member)).collect();
        let stays = |name: &&Name| next.get(*name).is_none_or(|to| **to == *member);
        let own = own
            .into_iter()
            .filter(|name| self.resources.contains_key(*name));
        own.filter(stays).cloned().collect()
    }

    /// Returns whether a member holds the resource and has started its work, and the work neither hangs nor
    /// keeps failing there.
    ///
    /// A crashed member still counts as the holder until the others have seen no heartbeat from it for its
    /// TTL; see [`Group::silent`](crate::Group::silent).
    #[must_use]
    pub fn is_served(&self, resource: &str) -> bool {
        let holder = self.holder(resource);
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

    pub(super) fn holder(&self, resource: &str) -> Option<SessionId> {
        let holder = self.locks.get(resource)?.value.holder;
        holder.filter(|session| self.has_session(*session) && !self.silent.contains_key(session))
    }

    fn plan_for(&self, candidates: &[Candidate], balances: bool) -> Assignments {
        let resources = self.resources.iter();
        let weights: Weights = resources
            .map(|(name, seen)| (name.clone(), seen.value.weight))
            .collect();
        let mut current = self.plan();
        // A silent member (`Silence::Wait`) keeps its locks. Unassign the resources that are planned for it
        // but that it does not hold, so that they can go to other members.
        for (session, member) in self
            .silent
            .keys()
            .filter_map(|session| Some((session, self.name_of(*session)?)))
        {
            let holds = |name: &Name| {
                self.locks
                    .get(name)
                    .is_some_and(|lock| lock.value.holder == Some(*session))
            };
            for name in self.share_of(member).filter(|name| !holds(name)) {
                current.remove(name);
            }
        }
        if self.charter.as_ref().is_some_and(|c| c.value.paused) {
            return adopt(candidates, &weights, &current);
        }
        if !balances {
            self.pass_on(candidates, &mut current);
        }
        let failing = self
            .failing
            .keys()
            .filter(|name| weights.contains_key(*name));
        let released: Released<'_> = failing.map(|name| (name, self.released_by(name))).collect();
        let balance = if balances { plan } else { adopt };
        match released.is_empty() {
            true => balance(candidates, &weights, &current),
            false => plan_around(balance, candidates, &weights, &current, &released),
        }
    }

    /// Gives all resources of each member that is gone or leaving to one new member, if there is one. Spreading
    /// them would leave the last new members of a deploy with too few.
    fn pass_on(&self, candidates: &[Candidate], current: &mut Assignments) {
        // A member on which work keeps failing has few resources, but is not new.
        let marks = self.failing.values().flat_map(|marks| marks.keys());
        let failing = BTreeSet::from_iter(marks.filter_map(|session| self.name_of(*session)));
        let open = candidates.iter();
        let open = open.filter(|it| it.door == Eligibility::Open && !failing.contains(&it.name));
        let mut successors =
            BTreeSet::from_iter(open.map(|it| (self.share_size(&it.name), &it.name)));
        let stays = |name: &Name| {
            let record = self.cards.get(name).map(|seen| &seen.value);
            record.is_some_and(|it| it.life.is_some() && !it.leaving)
        };
        let owners = BTreeSet::from_iter(current.values().cloned());
        let largest = owners.iter().map(|it| self.share_size(it)).max();
        // A large plan takes several writes, so a new member may already have a part. Among shares of three or fewer,
        // such a member cannot be distinguished from one of a balanced group.
        let limit = largest.filter(|it| *it > 3).map_or(0, |it| it + 1);
        for owner in owners.iter().filter(|it| !stays(it)) {
            let room = limit.saturating_sub(self.share_size(owner).max(3));
            if let Some(successor) = successors
                .iter()
                .rev()
                .find(|(has, _)| *has <= room)
                .copied()
            {
                successors.remove(&successor);
                for name in self.share_of(owner) {
                    current.insert(name.clone(), successor.1.clone());
                }
            }
        }
    }

    fn candidates(&self) -> Vec<Candidate> {
        let candidate = |(name, seen): (&Name, &Versioned<MemberRecord>)| {
            let record = &seen.value;
            // A leaving member with a grace period is expected to return, so it keeps its assignments.
            let for_good = record.leaving && record.grace_ms == 0;
            let door = if for_good || self.drained.contains(name) {
                Eligibility::Out
            } else if record.leaving
                || record
                    .life
                    .is_none_or(|session| self.silent.contains_key(&session))
            {
                Eligibility::Shut
            } else {
                Eligibility::Open
            };
            Candidate {
                name: name.clone(),
                share: record.share,
                most: record.most,
                door,
            }
        };
        self.cards.iter().map(candidate).collect()
    }
}
