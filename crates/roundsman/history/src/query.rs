//! Queries: merges the local history of some targets with the copies on their other replicas.
//!
//! A result is partial if a replica does not respond, if no replica has a complete copy, or if the
//! clocks disagree.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time};

use crate::message::{Extension, NAMES_MAX, RECORDS_MAX};
use crate::{Cell, History, Message, Output, Record, Resolution, Slice};

/// How long peers have to respond.
const TIMEOUT: Duration = Duration::from_millis(400);

/// One target's uptime history, by period.
pub type TargetHistory = BTreeMap<(Resolution, u32), Cell>;

/// A request for the history of some targets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    pub number: u64,
    /// The targets' name hashes, each with the peers to query. At most [`Question::targets_max`] entries.
    pub targets: Vec<(u64, Vec<Arc<str>>)>,
    /// The periods to read.
    pub slices: Vec<Slice>,
}

impl Question {
    /// The most targets whose history for these periods fits in one message.
    #[must_use]
    pub fn targets_max(slices: &[Slice]) -> usize {
        let periods = |(resolution, from, to): &Slice| {
            to.saturating_sub(*from).min(resolution.count()) as usize + 1
        };
        (RECORDS_MAX / slices.iter().map(periods).sum::<usize>().max(1)).clamp(1, NAMES_MAX / 2)
    }
}

/// Marks the last period of each range as partial, because the result may lack recorded data.
pub(crate) fn mark_partial(history: &mut TargetHistory, slices: &[Slice]) {
    for (resolution, _, last) in slices {
        let cell = history.entry((*resolution, *last)).or_default();
        cell.is_partial = true;
        cell.is_uncertain = true;
    }
}

/// A query that is waiting for peers.
#[derive(Debug)]
pub(crate) struct PendingQuery {
    query: Question,
    histories: Vec<TargetHistory>,
    /// For each target of the query, whether any replica read so far has the target's complete history.
    complete: Vec<bool>,
    silent: BTreeSet<Arc<str>>,
    until: Time,
}

impl History {
    /// The local history of a target, including the period in progress.
    pub(crate) fn read_local(&mut self, name: u64, slices: &[Slice]) -> Vec<Record> {
        let wall = self.wall;
        let period = self.period;
        let slot = self.by_name.get(&name).copied();
        let accumulator = slot
            .and_then(|slot| self.at(slot))
            .map(|accumulator| accumulator.as_of(wall));
        let accumulator = accumulator.filter(|accumulator| accumulator.is_unsaved());

        let location = match accumulator {
            Some(_) => self.cell_store.location(name),
            None => self.cell_store.find(name),
        };
        let Some(location) = location else {
            return Vec::new();
        };

        let accumulator = accumulator.map(|accumulator| {
            (
                period,
                accumulator.added_to(
                    self.cell_store.get(location, Resolution::Minutes, period),
                    period,
                ),
            )
        });
        let of = |slice: &Slice| {
            Record::all(
                name,
                slice.0,
                self.cell_store
                    .cells_with_slowest(location, *slice, accumulator),
            )
        };
        let mut records = Vec::from_iter(slices.iter().flat_map(of));

        if let Some(slot) = slot {
            self.add_unsaved_slowest(slot, &mut records);
        }
        records
    }

    fn is_complete(&self, name: u64, slices: &[Slice]) -> bool {
        let is_lost = |(resolution, first, _): &Slice| {
            self.cell_store
                .pager
                .header
                .gap
                .is_some_and(|(_, until)| until > resolution.start(*first))
        };
        self.has_copy(name) && !slices.iter().any(is_lost)
    }

    pub(crate) fn start_query(&mut self, query: Question) {
        let mut peers: BTreeMap<Arc<str>, Vec<u64>> = BTreeMap::new();
        let mut histories = Vec::new();
        let mut complete = Vec::new();
        for (name, replicas) in &query.targets {
            let records = self.read_local(*name, &query.slices).into_iter();
            histories.push(
                records
                    .map(|record| ((record.resolution, record.period), record.cell))
                    .collect(),
            );
            complete.push(self.is_complete(*name, &query.slices));
            for peer in replicas {
                peers.entry(Arc::clone(peer)).or_default().push(*name);
            }
        }

        let number = self.next_number();
        let silent: BTreeSet<Arc<str>> = peers.keys().cloned().collect();
        for (peer, names) in peers {
            let request = Message::Request(number, query.slices.clone(), names);
            self.outputs.push_back(Output::Send(peer, request.encode()));
        }

        let until = self.now + TIMEOUT;
        self.finish_or_wait(
            number,
            PendingQuery {
                query,
                histories,
                complete,
                silent,
                until,
            },
        );
    }

    /// Responds to a peer's query with this node's history of the targets in `names`.
    pub(crate) fn serve(&mut self, peer: &Arc<str>, number: u64, slices: &[Slice], names: &[u64]) {
        let mut records = Vec::new();
        let mut extension = self.extension(peer);
        for name in names.iter().take(NAMES_MAX) {
            records.extend(self.read_local(*name, slices));
            if !self.is_complete(*name, slices) {
                extension.incomplete.push(*name);
            }
        }
        self.send(peer, &Message::Response(number, records), &extension);
    }

    /// Merges a peer's response into the results of the pending query `number`.
    pub(crate) fn collect(
        &mut self,
        peer: &Arc<str>,
        number: u64,
        records: Vec<Record>,
        extension: &Extension,
    ) {
        let is_skewed = extension.is_skewed(self.wall);
        let Some(mut pending) = self.pending_queries.remove(&number) else {
            return;
        };
        pending.silent.remove(peer);

        let mut indexes = BTreeMap::new();
        for (at, (name, replicas)) in pending.query.targets.iter().enumerate() {
            if replicas.contains(peer) {
                indexes.insert(*name, at);
                pending.complete[at] |= !extension.incomplete.contains(name);
                if is_skewed {
                    mark_partial(&mut pending.histories[at], &pending.query.slices);
                }
            }
        }

        for record in records {
            if let Some(at) = indexes.get(&record.name) {
                let cell = pending.histories[*at]
                    .entry((record.resolution, record.period))
                    .or_default();
                *cell = cell.or(record.cell);
            }
        }

        self.finish_or_wait(number, pending);
    }

    /// When the next query times out. All queries have the same timeout, so the oldest one expires first.
    pub(crate) fn query_deadline(&self) -> Option<Time> {
        self.pending_queries.values().next().map(|it| it.until)
    }

    /// Emits the results of queries that have timed out.
    pub(crate) fn expire_queries(&mut self) {
        while self.query_deadline().is_some_and(|at| at <= self.now)
            && let Some((_, pending)) = self.pending_queries.pop_first()
        {
            self.finish_query(pending);
        }
    }

    fn finish_or_wait(&mut self, number: u64, pending: PendingQuery) {
        if pending.silent.is_empty() {
            self.finish_query(pending);
        } else {
            self.pending_queries.insert(number, pending);
        }
    }

    fn finish_query(&mut self, pending: PendingQuery) {
        let query = pending.query;
        let mut histories = pending.histories;
        let silent = pending.silent;
        for (at, (_, replicas)) in query.targets.iter().enumerate() {
            // If `clock.offset` is nonzero, the local clock is wrong, so the query named the wrong periods.
            if !pending.complete[at]
                || self.clock.offset != 0
                || replicas.iter().any(|peer| silent.contains(peer))
            {
                mark_partial(&mut histories[at], &query.slices);
            }
        }
        let silent = silent.into_iter().collect();
        self.outputs
            .push_back(Output::Response(query.number, histories, silent));
    }
}
