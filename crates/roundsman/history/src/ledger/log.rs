//! Writes this process's [`Log`]: the changes of phase of the targets that it owns.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Wall;
use base::wire::Writer;

use super::chunk::{self, FULL, Head};
use super::record::Encoder;
use super::{Mark, Month, Phase, Record, Span, Summary};

const DAY_MS: i64 = 86_400_000;

/// The milliseconds into which a target's changes are folded, by the number of its changes and folds that day.
const fn fold_ms(changes: u16) -> Option<i64> {
    match changes {
        ..=100 => None,
        101..=130 => Some(10_000),
        131..=160 => Some(60_000),
        _ => Some(900_000),
    }
}

/// Some seconds or minutes in which the changes of a target that keeps changing become one summary.
///
/// No fold crosses a quarter of an hour, so days and months stay exact in every time zone.
#[derive(Debug)]
struct Fold {
    span: Span,
    summary: Summary,
    phase: Option<Phase>,
    since: i64,
    /// Whether the current outage is among [`Summary::unplanned`].
    is_unplanned: bool,
}

impl Fold {
    fn enter(&mut self, at: i64, phase: Option<Phase>) {
        let at = at.max(self.since);
        let summary = &mut self.summary;
        if let Some(last) = std::mem::replace(&mut self.phase, phase) {
            summary.millis[last as usize] += at - self.since;
        }
        self.since = at;
        // An outage continues through unobserved time.
        let Some(phase) = phase else { return };
        if !std::mem::replace(&mut summary.ends_down, phase.is_down()) && phase.is_down() {
            (summary.outages, self.is_unplanned) = (summary.outages + 1, false);
        }
        if phase == Phase::Down && !std::mem::replace(&mut self.is_unplanned, true) {
            summary.unplanned += 1;
        }
    }
}

/// The records that one process appends to the ledger.
#[derive(Debug, Default)]
pub(super) struct Log {
    pub(super) id: u64,
    /// The month to which changes are written.
    pub(super) month: Month,
    /// The number of chunks written to each month.
    chunks: BTreeMap<Month, u32>,
    pending: Vec<Record>,
    /// The number of each target's changes and folds on `day`.
    changes: BTreeMap<u64, u16>,
    day: i64,
    folds: BTreeMap<u64, Fold>,
}

impl Log {
    /// Starts over under a new id. All changes must have been taken.
    pub(super) fn restart(&mut self, id: u64) {
        (self.id, self.chunks) = (id, BTreeMap::new());
    }

    pub(super) fn mark(&self, until: Wall) -> Mark {
        Mark {
            log: self.id,
            month: self.month,
            chunks: self.chunks.get(&self.month).copied().unwrap_or(0),
            until,
        }
    }

    pub(super) const fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Repeats a target's phase at the start of a log or a month.
    pub(super) fn restate(&mut self, name: u64, at: Wall, phase: Phase) {
        self.pending.push(Record::Phase(name, at, Some(phase)));
    }

    /// States the node's zone, at the start of a log or a month.
    pub(super) fn state_zone(&mut self, zone: &Arc<str>) {
        self.pending.push(Record::Zone(Arc::clone(zone)));
    }

    pub(super) fn change(&mut self, name: u64, at: Wall, phase: Option<Phase>) {
        match self.folds.get_mut(&name) {
            Some(fold) if at.0 < fold.span.until => return fold.enter(at.0, phase),
            Some(_) => self.end_fold(name, at),
            None => {}
        }

        if at.0 / DAY_MS != self.day && at.0 / DAY_MS != self.day - 1 {
            (self.day, self.changes) = (at.0 / DAY_MS, BTreeMap::new());
        }
        let changes = self.changes.entry(name).or_default();
        *changes = changes.saturating_add(1);
        let Some(length) = fold_ms(*changes) else {
            return self.pending.push(Record::Phase(name, at, phase));
        };

        // If the process dies during the fold, that time is unobserved.
        self.pending.push(Record::Phase(name, at, None));
        let mut fold = Fold {
            span: Span {
                from: at.0,
                until: (at.0 / length + 1) * length,
            },
            summary: Summary::default(),
            phase: None,
            since: at.0,
            is_unplanned: false,
        };
        fold.enter(at.0, phase);
        fold.summary.begins_down = fold.summary.ends_down;
        self.folds.insert(name, fold);
    }

    fn end_fold(&mut self, name: u64, at: Wall) {
        let mut fold = self.folds.remove(&name).expect("the target has a fold");
        let phase = fold.phase;
        let end = fold.span.until.min(at.0).max(fold.since);
        fold.enter(end, None);
        fold.span.until = end;
        let summary = Record::Summary(name, fold.span, Box::new(fold.summary));
        let next = Record::Phase(name, Wall(end), phase);
        self.pending.extend([summary, next]);
    }

    /// Ends the folds that are over at the time `at`, or all of them.
    pub(super) fn end_folds(&mut self, at: Wall, all: bool) {
        let folds = self.folds.iter();
        let over = folds.filter(|(_, fold)| all || fold.span.until <= at.0);
        for name in Vec::from_iter(over.map(|(name, _)| *name)) {
            self.end_fold(name, at);
        }
    }

    /// Returns the pending changes as chunks, which also say that the log ran until `at`.
    pub(super) fn take(&mut self, at: Wall) -> Vec<u8> {
        let records = std::mem::take(&mut self.pending);
        self.encode((self.month, at, true), records)
    }

    /// Returns at least one chunk of a month, given with [`Head::at`] and [`Head::is_complete`].
    pub(super) fn encode(
        &mut self,
        (month, at, is_complete): (Month, Wall, bool),
        records: impl IntoIterator<Item = Record>,
    ) -> Vec<u8> {
        let mut records = records.into_iter().peekable();
        let mut bytes = Vec::new();
        loop {
            let mut w = Writer::new();
            let mut encoder = Encoder::default();
            while let Some(record) = records.next_if(|_| w.len() < FULL) {
                encoder.put(&mut w, at, &record);
            }

            let count = self.chunks.entry(month).or_default();
            let is_last = records.peek().is_none();
            let head = Head {
                month,
                log: self.id,
                number: std::mem::replace(count, *count + 1),
                at,
                is_complete: is_complete && is_last,
            };
            bytes.extend(chunk::encode(head, &w.finish()));
            if is_last {
                return bytes;
            }
        }
    }
}
