//! Turns verdicts into status writes. An owner asks its peers before it writes `down`.
//!
//! The voting rules are in `cluster/votes.rs`. If a majority sees the target pass, its status stays
//! and is shown as contested, since the fault is probably the owner's. The voters' side is in
//! `confirmation_probes.rs`.

mod amend;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, NodeId, Origin, Slot, Time, Version, Wall, hash64};

use super::active_checks::Role;
use super::yielding::Unable;
use super::{Defect, Node};
use crate::cluster::{
    Ask, Notice, Ruling, Section, Stage, VoteRound, definition_key, patience, status_key,
};
use crate::definition;
use crate::definition::Source;
use crate::fleet::Vote;
use crate::fleet::Votes;
use crate::outcome::{Finding, Reason};
use crate::row::Row;
use crate::status::{State, Status};
use crate::status_entry::StatusEntry;
use crate::verdict::Counters;

/// How often a missing quorum is logged.
const TELL_EVERY: Duration = Duration::from_secs(60);
/// An owner that is outvoted this many times in a row yields the target to the next node.
const OUTVOTED_MAX: u8 = 3;

type Why = (Reason, Option<Arc<str>>);

/// Of two statuses of one target the greater is the newer one.
const fn age_of(status: &Status) -> (u32, Wall, u8) {
    (status.transition, status.since, status.state as u8)
}

/// What this node keeps of verdicts beside what the store holds.
#[derive(Debug, Default)]
pub(super) struct Verdicts {
    /// Statuses written by this node that are not on disk yet.
    pub(super) ahead: BTreeMap<Slot, Status>,
    /// Targets whose new status another node has already written, but which is not yet on this disk
    /// and therefore not shown.
    pub(super) awaited: BTreeSet<Slot>,
    /// How many times in a row this node was outvoted.
    pub(super) outvoted: BTreeMap<Slot, u8>,
    amendments: amend::Amendments,
    /// When a missing quorum was last logged.
    told_lacking: Option<Time>,
    /// Statuses without a definition, since when.
    pub(super) undefined: BTreeMap<Arc<str>, Time>,
    /// For statuses without a definition whose events were emitted: the time of the last one.
    pub(super) emitted: BTreeMap<Arc<str>, Wall>,
    /// Statuses in an older release's format, kept during boot until their targets are defined.
    pub(super) earlier: BTreeMap<Arc<str>, Status>,
}

impl Node {
    /// Acts on a conclusive outcome. `before` are the counters before it, `next` the new state that
    /// they call for, if any.
    ///
    /// `is_answered`: the target responded or is local, so the uplink cannot explain a failure.
    pub(super) fn conclude(
        &mut self,
        slot: Slot,
        (before, next): (Counters, Option<State>),
        why: Why,
        is_answered: bool,
    ) {
        let active = &mut self.active[slot.index()];
        let rule = active.rule;
        match (active.role, next) {
            (Role::None, _) => {}
            // A standby counts but never writes, so it stops one step short of a verdict.
            (Role::ActiveStandby, Some(State::Down)) => active.counters = before.held(rule),
            (Role::ActiveStandby, Some(_)) => active.counters = before,
            (Role::ActiveStandby, None) => {}
            (Role::Owner | Role::HandingOver, Some(State::Down)) if self.must_ask(slot) => {
                // The state must not change before the votes are in, so undo the transition.
                self.active[slot.index()].counters = before.held(rule);
                self.mark_dirty(slot);
                self.ask_peers(slot, why, is_answered);
            }
            // One node of a pair declared it down alone, and the partner is back to confirm it.
            (Role::Owner | Role::HandingOver, None)
                if why.0 != Reason::None && self.can_be_confirmed_now(slot) =>
            {
                if self.active[slot.index()].counters != before {
                    self.mark_dirty(slot);
                }
                self.ask_peers(slot, why, is_answered);
            }
            (Role::Owner | Role::HandingOver, Some(state)) => {
                self.drop_vote_round(slot);
                self.declare(slot, state, why.0, why.1);
            }
            (Role::Owner | Role::HandingOver, None) => {
                if self.active[slot.index()].counters.failures == 0 {
                    self.drop_vote_round(slot);
                    self.clear_contested(slot);
                }
                if self.active[slot.index()].counters != before {
                    self.mark_dirty(slot);
                }
            }
        }
        self.rest(slot);
    }

    /// Counts the last check towards the watermark, unless a verdict is pending.
    pub(super) fn rest(&mut self, slot: Slot) {
        let now = self.now;
        let active = &self.active[slot.index()];
        // An unconfirmed outage keeps its failure count, but its status has been written.
        let said = active.counters.state == State::Unknown && self.is_unconfirmed(slot);
        let ignores = Defect::WatermarkIgnoresPending.is_in(self.config.defect);
        if active.role != Role::Owner || !(active.counters.is_at_rest() || said || ignores) {
            return;
        }
        let (interval, began, stamp) = (active.interval, active.last_start, active.stamp);
        if self.staging.owned(slot).is_fallback {
            return;
        }
        if self.verdicts.awaited.contains(&slot) {
            // The watermark would vouch for a status that is not shown yet.
            return;
        }
        let rounds = &mut self.cluster.rounds;
        self.active[slot.index()].stamp = rounds.rested(now, slot, interval, began, stamp);
    }

    fn is_unconfirmed(&self, slot: Slot) -> bool {
        self.newest(slot).is_unconfirmed()
    }

    /// The newest known status, including those not yet on disk or shown. The next status must be
    /// derived from it, because a write supersedes everything that the store holds.
    pub(super) fn newest(&self, slot: Slot) -> Status {
        let ahead = self.verdicts.ahead.get(&slot).cloned();
        let known = ahead.unwrap_or_else(|| self.row(slot).status());
        match self.held_status(self.row(slot).name()).0 {
            Some(held) if age_of(&held.status) > age_of(&known) => held.status,
            _ => known,
        }
    }

    pub(super) fn must_ask(&self, slot: Slot) -> bool {
        self.row(slot).definition().confirm > 0
            && self.quorum_of(slot).others() > 0
            && !Defect::VotesIgnored.is_in(self.config.defect)
    }

    pub(super) fn drop_vote_round(&mut self, slot: Slot) {
        self.cluster.vote_rounds.drop(slot);
        self.verdicts.outvoted.remove(&slot);
    }

    /// Whether the target was declared down by one node of a pair alone.
    fn is_down_on_one_vote(&self, slot: Slot) -> bool {
        let row = self.row(slot);
        row.state() == State::Down && row.entry().sole_voter().is_some()
    }

    /// Whether such a target can now be confirmed because a peer is alive again.
    fn can_be_confirmed_now(&self, slot: Slot) -> bool {
        self.is_down_on_one_vote(slot) && self.cluster.living_in(self.zones_of(slot)) > 1
    }

    /// Opens a vote round and asks the next nodes in the target's ownership order to probe it.
    fn ask_peers(&mut self, slot: Slot, (reason, detail): Why, is_answered: bool) {
        let now = self.now;
        let checked = self.active[slot.index()].last_start;
        let definition = self.row(slot).definition();
        let asks_once = Defect::AsksOnce.is_in(self.config.defect);
        if asks_once && self.is_unconfirmed(slot) {
            return;
        }
        let zones = self.zones_of(slot).cloned();
        let electorate = zones
            .as_ref()
            .filter(|_| !Defect::OtherZonesVote.is_in(self.config.defect));
        let cluster = &mut self.cluster;
        let open = cluster.vote_rounds.of(slot);
        if open.is_some_and(|vote_round| vote_round.stage != Stage::Overdue) {
            return;
        }
        // Dead members count too: losing voters must not shrink the majority.
        let seats = usize::from(definition.confirm).min(cluster.quorum_in(electorate).others());
        let members = cluster.ownership.members();
        let members = members.filter(|member| member.is_eligible(electorate));
        let members: Vec<ownership::Member> = members.cloned().collect();
        let order = ownership::order(&definition.name, &members);
        let others = order
            .into_iter()
            .filter(|member| member.name != cluster.name);
        let mut voters: Vec<NodeId> = others
            .filter_map(|member| cluster.living(&member.name))
            .collect();
        // Unresponsive members go last. The sort is stable, so ownership order is otherwise kept.
        voters.sort_by_key(|id| !cluster.may_answer(*id, open));
        voters.truncate(seats);
        // The time of the streak's first failure is not stored; derive it from the rule.
        let beats = u32::from(definition.rule.of.max(definition.rule.fall)) - 1;
        let since = now
            .0
            .saturating_sub(crate::clock::micros(definition.interval * beats) + 1);
        let vote_round = VoteRound {
            id: 0,
            slot,
            zones,
            since: Time(since),
            opened: now,
            until: now + patience(definition.timeout),
            reason,
            detail,
            checked,
            is_answered,
            voters: voters.iter().map(|id| (*id, None)).collect(),
            seats,
            members: 0,
            stage: Stage::Asked,
        };
        let Some(id) = cluster.vote_rounds.open(vote_round) else {
            return;
        };
        let ask = Ask {
            vote_round: id,
            target: Arc::clone(&definition.name),
            sum: hash64(&definition::encode(&definition)),
        };
        let vote_round = cluster.vote_rounds.of(slot).expect("it was opened above");
        // A reopened round keeps its recent votes, so ask only for the missing ones.
        let silent = vote_round.voters.iter().filter(|(_, vote)| vote.is_none());
        for voter in silent.map(|(id, _)| *id).collect::<Vec<_>>() {
            cluster.say(voter, &Section::Ask(ask.clone()));
        }
        let of = voters.iter().map(|id| cluster.name_of(*id)).collect();
        self.notify(Notice::Asked {
            target: ask.target,
            vote_round: id,
            of,
        });
    }

    /// Acts on new votes and expired vote rounds.
    pub(super) fn rule(&mut self) {
        self.rule_open_rounds();
        self.add_late_votes();
    }

    /// Ends the vote rounds that can be decided, and repeats unanswered requests.
    fn rule_open_rounds(&mut self) {
        let now = self.now;
        let cluster = &mut self.cluster;
        if cluster.vote_rounds.is_empty() && !cluster.vote_rounds.has_new_votes() {
            return;
        }
        let mut vote_rounds = std::mem::take(&mut cluster.vote_rounds);
        let ruled = vote_rounds.rule(now, |zones, since, members| {
            cluster.quorum_in(zones).is_met(since, members)
        });
        cluster.vote_rounds = vote_rounds;
        let reminded = cluster.vote_rounds.remind(now);
        for vote_round in reminded {
            self.remind(&vote_round);
        }
        for (vote_round, ruling) in ruled {
            self.end_vote_round(&vote_round, ruling);
        }
    }

    fn remind(&mut self, vote_round: &VoteRound) {
        let definition = self.row(vote_round.slot).definition();
        let ask = Ask {
            vote_round: vote_round.id,
            target: Arc::clone(&definition.name),
            sum: hash64(&definition::encode(&definition)),
        };
        let silent = vote_round.voters.iter().filter(|(_, vote)| vote.is_none());
        for (id, _) in silent {
            self.cluster.say(*id, &Section::Ask(ask.clone()));
            // A voter with a long probe queue can still answer a call, which counts for the quorum.
            self.cluster.say(*id, &Section::Call);
        }
    }

    /// In a pair whose other member is gone, writes `down` for failures that the uplink cannot
    /// explain.
    pub(super) fn decide_alone(&mut self) {
        let cluster = &mut self.cluster;
        let undeniable = cluster.vote_rounds.undeniable(self.uplink.heard());
        let alone = undeniable.filter(|round| cluster.lost_partner(round.zones.as_ref()).is_some());
        for slot in alone.map(|round| round.slot).collect::<Vec<_>>() {
            let Some(vote_round) = self.cluster.vote_rounds.drop(slot) else {
                continue;
            };
            self.end_vote_round(&vote_round, Ruling::Alone);
        }
    }

    fn end_vote_round(&mut self, vote_round: &VoteRound, ruling: Ruling) {
        let slot = vote_round.slot;
        let ruling = self.weighed(vote_round, ruling);
        self.count_sample_ruling(slot, ruling);
        let votes = self.votes_of(vote_round, ruling);
        let (reason, detail) = (vote_round.reason, vote_round.detail.clone());
        self.notify(Notice::Ruled {
            target: self.row(slot).title(),
            vote_round: vote_round.id,
            ruling: ruling.name(),
            votes: votes.votes.clone(),
        });
        match ruling {
            Ruling::Down | Ruling::Alone => self.falls(slot, (reason, detail), votes),
            Ruling::Outvoted => self.outvoted(slot, votes),
            Ruling::Unconfirmed => {
                self.notify_missing_quorum(vote_round);
                if !self.is_unconfirmed(slot) {
                    let why = (Reason::Unconfirmed, Some(reason.words().into()));
                    self.declare_with(slot, State::Unknown, why, Some(votes));
                }
                // The round stays open for late votes; the next failure asks again.
                let active = &mut self.active[slot.index()];
                active.counters.failures = active.rule.fall;
                self.rest(slot);
            }
        }
        self.expect_late_votes(vote_round);
    }

    /// Adjusts a ruling for a target that is down on a single vote, or for a suspect uplink.
    fn weighed(&mut self, vote_round: &VoteRound, ruling: Ruling) -> Ruling {
        let slot = vote_round.slot;
        let is_down = self.is_down_on_one_vote(slot);
        let sees_little = self.uplink.is_sample(slot) || self.may_see_nothing(vote_round);
        let agrees = Defect::SilenceAgrees.is_in(self.config.defect);
        match ruling {
            Ruling::Unconfirmed if agrees => Ruling::Down,
            // Already down on a single vote, and no peer contradicts it.
            Ruling::Unconfirmed if is_down && !vote_round.passes_elsewhere() => Ruling::Alone,
            // A contradicted single vote must not leave the target down.
            Ruling::Outvoted if is_down => Ruling::Unconfirmed,
            // The uplink is suspect, so only the peers' votes are compared.
            Ruling::Unconfirmed if !is_down && sees_little && vote_round.rather_passes() => {
                self.cluster.vote_rounds.drop(slot);
                Ruling::Outvoted
            }
            other => other,
        }
    }

    /// Of two members, whether this one may be cut off from all targets: the target was silent, and
    /// nothing else has answered since.
    fn may_see_nothing(&self, vote_round: &VoteRound) -> bool {
        let is_pair = self.quorum_of(vote_round.slot).others() == 1;
        is_pair && !vote_round.is_answered && self.uplink.heard() <= vote_round.checked
    }

    /// Writes `down`, or only updates the votes if the target is already down on a single vote.
    fn falls(&mut self, slot: Slot, why: Why, votes: Votes) {
        self.cluster.vote_rounds.drop(slot);
        self.verdicts.outvoted.remove(&slot);
        let newest = self.newest(slot);
        if newest.state != State::Down || !self.is_down_on_one_vote(slot) {
            self.declare_with(slot, State::Down, why, Some(votes));
        } else if self.row(slot).votes().as_deref() != Some(&votes) {
            self.write_entry(slot, newest, Some(votes));
        }
    }

    /// Logs, at most once a minute, which members are missing from the quorum.
    fn notify_missing_quorum(&mut self, vote_round: &VoteRound) {
        let now = self.now;
        let cluster = &self.cluster;
        let is_told = self
            .verdicts
            .told_lacking
            .is_some_and(|at| now.since(at) < TELL_EVERY);
        let quorum = cluster.quorum_in(vote_round.zones.as_ref());
        if is_told || quorum.is_met(vote_round.since, vote_round.members) {
            return;
        }
        let silent = quorum.silent(vote_round.since);
        let mut silent: Vec<Arc<str>> = silent.map(|id| cluster.name_of(id)).collect();
        silent.sort_unstable();
        let members = quorum.members().max(vote_round.members);
        let unmet = quorum.unmet();
        self.verdicts.told_lacking = Some(now);
        let notice = Notice::Lacking {
            members,
            silent,
            unmet,
        };
        self.say(notice);
    }

    fn votes_of(&self, vote_round: &VoteRound, ruling: Ruling) -> Votes {
        let mine = Vote {
            node: Arc::clone(&self.cluster.name),
            passed: Some(false),
        };
        let others = vote_round.voters.iter().map(|(id, vote)| Vote {
            node: self.cluster.name_of(*id),
            passed: match vote {
                Some((Finding::Passed, _)) => Some(true),
                Some((Finding::Failed(_), _)) => Some(false),
                Some((Finding::Inconclusive(_), _)) | None => None,
            },
        });
        let mut votes: Vec<Vote> = [mine].into_iter().chain(others).collect();
        if ruling == Ruling::Alone && votes.len() == 1 {
            // No voter was left. List the partner as silent so that readers see who is missing.
            let partner = self.cluster.lost_partner(vote_round.zones.as_ref());
            votes.extend(partner.map(|node| Vote { node, passed: None }));
        }
        let contested = ruling == Ruling::Outvoted;
        Votes { votes, contested }
    }

    /// Keeps the status of a target that the peers see pass, and marks it as contested.
    fn outvoted(&mut self, slot: Slot, votes: Votes) {
        let active = &mut self.active[slot.index()];
        // Reset the streak, so that the next vote round takes `fall` new failures.
        active.counters = Counters::new(active.counters.state);
        let times = self.verdicts.outvoted.entry(slot).or_default();
        *times = times.saturating_add(1);
        let is_enough = *times >= OUTVOTED_MAX;
        // The same status with new votes: no transition, and so no event.
        let status = self.newest(slot);
        self.write_entry(slot, status, Some(votes));
        if is_enough {
            self.say_unable(slot, Unable::Outvoted);
        }
    }

    /// Writes a new state, for all nodes; readers see it once the disk has it.
    pub(super) fn declare(
        &mut self,
        slot: Slot,
        to: State,
        reason: Reason,
        detail: Option<Arc<str>>,
    ) {
        self.declare_with(slot, to, (reason, detail), None);
    }

    pub(super) fn declare_with(&mut self, slot: Slot, to: State, why: Why, votes: Option<Votes>) {
        if !matches!(
            self.active[slot.index()].role,
            Role::Owner | Role::HandingOver
        ) {
            return;
        }
        let at = self.clock.wall(self.now);
        let newest = self.newest(slot);
        self.active[slot.index()].counters = Counters::new(to);
        if self.streaks.is_kept(self.row(slot).name()) {
            // The counters on disk belong to the previous status and must be removed.
            self.mark_dirty(slot);
        }
        if newest.state == to && newest.transition > self.row(slot).transition() {
            // Another node wrote this transition already; it is shown once it is on disk.
            self.verdicts.awaited.insert(slot);
            return;
        }
        let status = newest.changed(to, at, why.0, why.1, 0);
        self.write_entry(slot, status, votes);
    }

    pub(super) fn write_entry(&mut self, slot: Slot, status: Status, votes: Option<Votes>) {
        let now = self.now;
        let key = status_key(self.row(slot).name());
        let entry = StatusEntry {
            status: status.clone(),
            by: Arc::clone(&self.cluster.name),
            votes: votes.map(Arc::new),
            is_chosen: false,
        };
        self.verdicts.ahead.insert(slot, status);
        self.cluster.write(now, key, Some(entry.encode()));
    }

    /// What the store holds of a target's status: the sibling that all nodes choose, and how many
    /// there are.
    pub(super) fn held_status(&self, name: &str) -> (Option<StatusEntry>, usize) {
        let (best, siblings) = self.held_write(name);
        (best.map(|(entry, _)| entry), siblings)
    }

    /// Like [`Self::held_status`], with the version of the chosen write.
    fn held_write(&self, name: &str) -> (Option<(StatusEntry, Version)>, usize) {
        let held = self.cluster.store.entries(&status_key(name));
        let siblings = held.len();
        let read = |held: &store::Held<'_>| {
            let entry = StatusEntry::decode(held.value?).ok()?;
            Some((entry, held.version))
        };
        let entries = held.iter().filter_map(read);
        let best = entries.max_by(|(a, _), (b, _)| a.rank().cmp(&b.rank()));
        (best, siblings)
    }

    /// Gives `row` the stored status, if any, sharing the bytes with the store.
    pub(super) fn as_stored(&mut self, name: &str, row: Row) -> Row {
        match self.held_write(name).0 {
            Some((entry, version)) => {
                self.note_found(&entry.by, version);
                self.verdicts.amendments.track(row.slot, &entry);
                let bytes = self.share_status(name, version);
                row.with_entry(bytes, entry.status.state)
            }
            None => row,
        }
    }

    fn share_status(&mut self, name: &str, version: Version) -> (Arc<[u8]>, usize) {
        let shared = self.cluster.store.share_write(&status_key(name), version);
        shared.expect("it was just read")
    }

    /// Applies a status change from the store to the row and emits events for new transitions.
    pub(super) fn adopt_status(&mut self, name: &Arc<str>) {
        let Some(slot) = self.known(name).map(|entry| entry.slot) else {
            // A status can arrive before its definition, or after the definition's delete.
            return self.orphan(name);
        };
        self.unmask(slot);
        self.adopt_stored(slot, name);
        self.mask(slot);
    }

    fn adopt_stored(&mut self, slot: Slot, name: &Arc<str>) {
        let (Some((entry, version)), _) = self.held_write(name) else {
            return self.begin_anew(slot);
        };
        self.note_found(&entry.by, version);
        let bytes = self.share_status(name, version);
        self.verdicts.awaited.remove(&slot);
        self.verdicts.amendments.track(slot, &entry);
        let is_mine = self
            .verdicts
            .ahead
            .get(&slot)
            .is_some_and(|ahead| entry.status.transition >= ahead.transition);
        if is_mine {
            self.verdicts.ahead.remove(&slot);
        }
        let is_behind = self.verdicts.ahead.contains_key(&slot);
        let row = self.row(slot).clone();
        let shown = row.entry();
        if shown.status != entry.status || shown.votes != entry.votes {
            self.show_status(&row, &entry, bytes);
        } else if !row.keeps_entry(&bytes.0) {
            // Same content in a new write, as after an origin is retired: release the old bytes.
            self.place(row.with_entry(bytes, entry.status.state));
        }
        if shown.status == entry.status {
            self.recount(slot);
        } else {
            self.uncover_if_foreign(slot, &entry, version.origin);
        }
        let active = &mut self.active[slot.index()];
        // While a newer local write is in flight, the counters already belong to that one.
        if !is_behind && active.counters.state != entry.status.state {
            active.counters = Counters::new(entry.status.state);
        }
        if row.transition() == 0 && !std::mem::replace(&mut active.was_checked, true) {
            // Another node has checked it, so cancel the early first check.
            active.waits = false;
        }
        if self.active[slot.index()].role == Role::Owner {
            self.collapse(slot);
            self.pause_or_resume(slot);
        }
    }

    /// Stops older watermarks from covering a status that the owner may not know: one written by
    /// another node, chosen among siblings, or written before the owner's restart. If this node is
    /// the owner, it must check the target again before its watermark covers it.
    fn uncover_if_foreign(&mut self, slot: Slot, entry: &StatusEntry, origin: Origin) {
        let now = self.now;
        let epoch = self.recount(slot);
        let is_watermarked = self.is_watermarked(slot);
        let is_this_life = self.cluster.writes_as(&entry.by, origin);
        let mut owned = self.staging.owned(slot);
        let is_owners =
            owned.three[0] == self.cluster.assignments.place(&entry.by) && !entry.is_chosen;
        if is_owners && is_this_life || Defect::WatermarkHoldsAtOnce.is_in(self.config.defect) {
            return;
        }
        owned.epoch = epoch.unwrap_or(owned.epoch);
        if is_owners {
            owned.anew(now);
        }
        self.staging.own(slot, owned);
        let active = &mut self.active[slot.index()];
        if active.role == Role::Owner && is_watermarked {
            let stamp = std::mem::take(&mut active.stamp);
            let rounds = &mut self.cluster.rounds;
            rounds.unsettle(now, slot, active.interval, stamp);
        }
    }

    /// Resets a target whose status was deleted while its name is defined again.
    fn begin_anew(&mut self, slot: Slot) {
        let row = self.row(slot).clone();
        if row.transition() == 0 || self.verdicts.ahead.contains_key(&slot) {
            return;
        }
        self.close_outage(&row);
        self.counts.remove(row.state());
        self.counts.add(State::Unknown);
        let status = Status::new(self.clock.wall(self.now));
        self.active[slot.index()].counters = Counters::new(State::Unknown);
        self.place(row.with_status(&status, &None));
        self.recount(slot);
        if self.active[slot.index()].role == Role::Owner {
            self.drop_vote_round(slot);
            self.pause_or_resume(slot);
        }
    }

    fn show_status(&mut self, row: &Row, entry: &StatusEntry, bytes: (Arc<[u8]>, usize)) {
        let seen = row.transition();
        self.emit_transitions(&row.title(), entry, |it| it.number > seen);
        self.counts.remove(row.state());
        self.counts.add(entry.status.state);
        self.place(row.with_entry(bytes, entry.status.state));
    }

    /// Replaces concurrent status writes with the winner, keeping its transition number and
    /// `since`.
    pub(super) fn collapse(&mut self, slot: Slot) {
        let name = self.row(slot).title();
        let (Some(entry), siblings) = self.held_status(&name) else {
            return;
        };
        let waits = self.verdicts.ahead.contains_key(&slot);
        if siblings > 1 && !waits && !Defect::NoCollapse.is_in(self.config.defect) {
            let now = self.now;
            self.verdicts.ahead.insert(slot, entry.status.clone());
            let chosen = StatusEntry {
                is_chosen: true,
                ..entry
            };
            self.cluster
                .write(now, status_key(&name), Some(chosen.encode()));
            self.notify(Notice::Collapsed { target: name });
        }
    }

    /// A planted defect: what was missed in a pause is made up for.
    pub(super) fn after_a_pause(&mut self, away: Duration) {
        if !Defect::BurstAfterPause.is_in(self.config.defect) || away < Duration::from_secs(2) {
            return;
        }
        for slot in self.live_slots() {
            let active = &self.active[slot.index()];
            if active.is_live && active.role == Role::Owner && !active.in_flight {
                self.start(slot, self.now);
            }
        }
    }

    /// Deletes the status of a removed target. The owner may have written it concurrently with the
    /// removal, and a later target of the same name must not inherit it.
    pub(super) fn unwrite_status(&mut self, name: &str) {
        let now = self.now;
        let store = &self.cluster.store;
        let mut sources = [Source::File, Source::Api].into_iter();
        // Ask the store, not the catalogue: it may hold a definition that only a newer release can
        // read.
        let is_defined = sources.any(|source| store.get(&definition_key(source, name)).is_some());
        if !is_defined && store.get(&status_key(name)).is_some() {
            self.cluster.write(now, status_key(name), None);
        }
    }

    /// Tracks a status that has no definition. The first node by name deletes it after [`ORPHAN_TTL`].
    fn orphan(&mut self, name: &Arc<str>) {
        let now = self.now;
        let is_held = self.held_status(name).0.is_some();
        if is_held {
            self.verdicts
                .undefined
                .entry(Arc::clone(name))
                .or_insert(now);
        } else {
            self.verdicts.undefined.remove(name);
            self.verdicts.emitted.remove(name);
        }
    }

    pub(super) fn sweep_statuses(&mut self) {
        let now = self.now;
        let cluster = &self.cluster;
        if self.verdicts.undefined.is_empty() || !cluster.is_first() || cluster.is_store_partial() {
            return;
        }
        let due: BTreeMap<Arc<str>, Time> = self
            .verdicts
            .undefined
            .extract_if(.., |_, since| now.since(*since) > ORPHAN_TTL)
            .collect();
        for name in due.into_keys() {
            if self.known(&name).is_none() {
                self.cluster.write(now, status_key(&name), None);
            }
        }
    }
}

/// How long a status may exist without a definition; the two replicate independently.
const ORPHAN_TTL: Duration = Duration::from_secs(60);
