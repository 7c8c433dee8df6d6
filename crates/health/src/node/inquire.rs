//! Fetches a target's account (recent outcomes and counters) from its owner, for a reader on any
//! node.
//!
//! Recent outcomes live in the agent: the owner requests them with [`Output::Inquired`] and gets
//! them as [`crate::Input::Tell`]. Requests to peers are bounded in number and retried for half a
//! second. The owner keeps no state per request, and accounts influence no decision.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, NodeId, Slot, Time};

use super::Node;
use crate::account::{Account, Findings, Missing};
use crate::active_checks::Role;
use crate::cluster::{Cluster, Inquire, Section, Tell};
use crate::input::{Asker, Inquiry, Output, Request};

/// How long an owner has for its answer.
const PATIENCE: Duration = Duration::from_millis(500);
/// How soon it is asked again: a datagram may be lost.
const AGAIN: Duration = Duration::from_millis(120);
/// Questions that wait for other nodes at most.
const WAITING_MAX: usize = 1_024;
/// Questions of other nodes that are answered in a second at most.
const ANSWERS_MAX: u32 = 2_000;

/// Questions that wait for other nodes, and how many of theirs were answered.
#[derive(Debug, Default)]
pub(super) struct Inquiries {
    waiting: BTreeMap<u64, Waiting>,
    last: u64,
    /// The count of answers in the current one-second window, and its start.
    answered: (u32, Time),
}

/// A question that waits.
#[derive(Debug)]
struct Waiting {
    request: Request,
    target: Arc<str>,
    whom: NodeId,
    again: Time,
    until: Time,
}

impl Inquiries {
    /// When a question is to be asked again, or given up.
    pub(super) fn deadline(&self) -> Option<Time> {
        let due = |waiting: &Waiting| waiting.again.min(waiting.until);
        self.waiting.values().map(due).min()
    }

    /// The numbers of the questions that wait.
    #[cfg(test)]
    pub(super) fn numbers(&self) -> Vec<u64> {
        self.waiting.keys().copied().collect()
    }

    /// Whether one more question of another node may be answered now.
    fn may_answer(&mut self, now: Time) -> bool {
        if now.since(self.answered.1) >= Duration::from_secs(1) {
            self.answered = (0, now);
        }
        self.answered.0 += 1;
        self.answered.0 <= ANSWERS_MAX
    }
}

impl Inquiries {
    /// The next request number. The first is random, so that a late answer from before a restart
    /// matches no new request.
    fn number(&mut self, cluster: &mut Cluster) -> u64 {
        if self.last == 0 {
            self.last = cluster.draw() >> 1;
        }
        self.last += 1;
        self.last
    }
}

impl Waiting {
    fn ask(&self, number: u64, cluster: &mut Cluster) {
        let target = Arc::clone(&self.target);
        let section = Section::Inquire(Inquire { number, target });
        cluster.say(self.whom, &section);
    }
}

impl Node {
    /// A reader here wants the owner's account of a target.
    pub(super) fn inquire(&mut self, request: Request, name: &Arc<str>) {
        let missing = match self.known(name).map(|entry| entry.slot) {
            None => Missing::NoTarget,
            Some(slot) if self.owns(slot) => {
                let asker = Asker::Here(request);
                let inquiry = Inquiry { slot, asker };
                self.outputs.push_back(Output::Inquired(inquiry, slot));
                return;
            }
            Some(slot) => match self.ask_owner(request, slot, name) {
                Ok(()) => return,
                Err(missing) => missing,
            },
        };
        self.outputs.push_back(Output::Told(request, Err(missing)));
    }

    /// Sends a history message to a peer; dropped if the peer is not alive.
    pub(super) fn post(&mut self, to: &str, bytes: Vec<u8>) {
        if let Some(whom) = self.cluster.living(to) {
            let section = Section::History(bytes);
            self.cluster.say_at_length(whom, &section);
        }
    }

    pub(super) fn posted(&mut self, from: NodeId, bytes: Vec<u8>) {
        let name = self.cluster.name_of(from);
        self.outputs.push_back(Output::Posted(name, bytes));
    }

    /// Whether this node owns the slot's target.
    #[must_use]
    pub fn owns(&self, slot: Slot) -> bool {
        self.active[slot.index()].role == Role::Owner
    }

    /// A target's row, including changes that the view does not show yet.
    pub(crate) fn latest_row(&self, slot: Slot) -> Option<&crate::Row> {
        self.rows.get(slot)
    }

    /// Whether some node has yielded a target, and no watermark has covered it for too long.
    pub(crate) fn is_passed_around(&self, row: &crate::Row) -> bool {
        let is_stale = || {
            let carried = self.staging.owned(row.slot).carried.get();
            carried.is_some_and(|at| self.view().is_stale(row, Some(at.age(self.now))))
        };
        self.verdicts.yields().nodes(row.name()).next().is_some() && is_stale()
    }

    fn ask_owner(
        &mut self,
        request: Request,
        slot: Slot,
        target: &Arc<str>,
    ) -> Result<(), Missing> {
        let now = self.now;
        let owner = self.cluster.ownership.owners(slot).next();
        let owner = owner.map(|member| Arc::clone(&member.name));
        let owner = owner.ok_or(Missing::Unowned)?;
        let whom = self.cluster.living(&owner).ok_or(Missing::Unowned)?;
        if whom == self.cluster.me {
            return Err(Missing::Disowned(owner));
        }
        if self.inquiries.waiting.len() >= WAITING_MAX {
            self.cluster.dropped.inquiries += 1;
            return Err(Missing::TooMany);
        }
        let number = self.inquiries.number(&mut self.cluster);
        let waiting = Waiting {
            request,
            target: Arc::clone(target),
            whom,
            again: now + AGAIN,
            until: now + PATIENCE,
        };
        waiting.ask(number, &mut self.cluster);
        self.inquiries.waiting.insert(number, waiting);
        Ok(())
    }

    /// Retries unanswered requests and fails those that have timed out.
    pub(super) fn ask_again(&mut self) {
        let now = self.now;
        if self.inquiries.deadline().is_none_or(|due| due > now) {
            return;
        }
        let mut waiting = std::mem::take(&mut self.inquiries.waiting);
        for (_, late) in waiting.extract_if(.., |_, waiting| waiting.until <= now) {
            let missing = Missing::Silent(self.cluster.name_of(late.whom));
            let told = Output::Told(late.request, Err(missing));
            self.outputs.push_back(told);
        }
        for (number, waiting) in waiting.iter_mut().filter(|(_, w)| w.again <= now) {
            waiting.again = now + AGAIN;
            waiting.ask(*number, &mut self.cluster);
        }
        self.inquiries.waiting = waiting;
    }

    /// Another node wants this one's account of a target.
    pub(super) fn inquired(&mut self, from: NodeId, inquire: &Inquire) {
        let now = self.now;
        if !self.inquiries.may_answer(now) {
            self.cluster.dropped.inquiries += 1;
            return;
        }
        let slot = self.known(&inquire.target).map(|entry| entry.slot);
        match slot.filter(|slot| self.owns(*slot)) {
            Some(slot) => {
                let asker = Asker::There(from, inquire.number);
                let inquiry = Inquiry { slot, asker };
                self.outputs.push_back(Output::Inquired(inquiry, slot));
            }
            None => self.reply(from, inquire.number, None),
        }
    }

    /// Combines the agent's findings with the counters and answers the inquiry.
    pub(super) fn tell(&mut self, inquiry: Inquiry, findings: Findings) {
        let account = self.explain(inquiry.slot).map(|explanation| Account {
            by: self.own_name(),
            explanation,
            findings,
            unable: self.unable_for(inquiry.slot),
        });
        match inquiry.asker {
            Asker::Here(request) => {
                let told = account.map(Box::new).ok_or(Missing::NoTarget);
                self.outputs.push_back(Output::Told(request, told));
            }
            Asker::There(from, number) => self.reply(from, number, account),
        }
    }

    /// The nodes that have currently yielded this target.
    fn unable_for(&self, slot: Slot) -> Vec<Arc<str>> {
        let nodes = self.verdicts.yields().nodes(self.row(slot).name());
        nodes.cloned().collect()
    }

    fn own_name(&self) -> Arc<str> {
        Arc::clone(&self.cluster.name)
    }

    fn reply(&mut self, to: NodeId, number: u64, account: Option<Account>) {
        let now = self.now;
        let account = account.map(|account| account.encode(now));
        let section = Section::Tell(Tell { number, account });
        self.cluster.say_at_length(to, &section);
    }

    /// Handles a peer's answer: an account, or none if the peer does not own the target.
    pub(super) fn told(&mut self, from: NodeId, tell: &Tell) {
        let now = self.now;
        let waiting = &mut self.inquiries.waiting;
        let is_asked = waiting.get(&tell.number).is_some_and(|w| w.whom == from);
        let account = tell.account.as_deref();
        let account = account.map(|bytes| Account::decode(bytes, now)).transpose();
        let (true, Ok(account)) = (is_asked, account) else {
            self.cluster.dropped.accounts += 1;
            return;
        };
        let asked = waiting.remove(&tell.number).expect("it was there above");
        let disowned = || Missing::Disowned(self.cluster.name_of(from));
        let told = account.map(Box::new).ok_or_else(disowned);
        self.outputs.push_back(Output::Told(asked.request, told));
    }
}
