//! The component that writes this node's observations to the journal.
//!
//! An entry normally gets its own record, in the same turn as the change that it describes. During a mass
//! outage, entries are collected into large records instead, which cost a fraction of the memory and traffic.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Slot, Time, Wall, hash64};

use super::retention::Retention;
use super::{Acknowledgement, Entry, Fact, Notification, RecordId};
use crate::alerts::{Act, Answer, Item, Kind, Message, Quieting, Silence};
use crate::context::Context;
use crate::input::{Output, Probed};
use crate::outcome::{CheckResult, Reason};
use crate::status::{State, Status};
use crate::status_entry::StatusEntry;

/// In each `BURST_WINDOW`, only the first `SINGLE_MAX` entries get a record of their own, and only the first
/// `WITH_EXCERPT_MAX` keep their excerpt.
const BURST_WINDOW: Duration = Duration::from_secs(10);
const SINGLE_MAX: u32 = 20;
const WITH_EXCERPT_MAX: u32 = 200;
/// Collected entries are written at this size, or within a second. One more entry always fits the store.
const COLLECTED_MAX: usize = 32 << 10;
/// The most excerpts that wait for their target's verdict.
const EXCERPTS_MAX: usize = 1_000;
/// Later reminders are not recorded, because they would displace the start of a long outage.
const REMINDERS_MAX: u16 = 10;

/// Writes entries to the journal, and keeps the journal within its bounds.
#[derive(Debug, Default)]
pub(crate) struct JournalWriter {
    retention: Retention,
    /// The first failing response of each target whose next status is not decided yet.
    excerpts: BTreeMap<Slot, Arc<str>>,
    /// For each notification in flight, the entries to write if it is delivered.
    sending: BTreeMap<u64, Vec<Entry>>,
    /// The end of the current [`BURST_WINDOW`], and the number of entries in it.
    window: (Time, u32),
    collected: Vec<u8>,
}

impl JournalWriter {
    /// Keeps the excerpt of a check that may begin an outage or change its cause.
    pub(crate) fn probed(&mut self, cx: &Context<'_>, probed: &Probed) {
        match (probed.result, &probed.excerpt) {
            (CheckResult::Passed, _) => self.forget(probed.slot),
            (CheckResult::Failed(reason), Some(excerpt))
                if self.excerpts.len() < EXCERPTS_MAX && cx.row(probed.slot).reason() != reason =>
            {
                let first = self.excerpts.entry(probed.slot);
                first.or_insert_with(|| Arc::clone(excerpt));
            }
            _ => {}
        }
    }

    /// Drops the excerpt of a target that has passed a check, or that this node no longer checks.
    pub(crate) fn forget(&mut self, slot: Slot) {
        if !self.excerpts.is_empty() {
            self.excerpts.remove(&slot);
        }
    }

    /// Records a status that this node has written, if it begins, amends or ends an outage.
    pub(crate) fn status_written(&mut self, cx: &mut Context<'_>, slot: Slot, new: StatusEntry) {
        let Some(mut entry) = Entry::of_status(&cx.row(slot).title(), &new.status).pop() else {
            return;
        };
        if let Fact::Failing(seen) = &mut entry.fact {
            seen.excerpt = self.excerpts.remove(&slot).map(Into::into);
            seen.node = new.by;
            seen.votes = new.votes.map(|it| it.votes.clone()).unwrap_or_default();
        }
        self.append(cx, entry);
    }

    /// Ends the outage of a target that was deleted at the time `at`, if it has one.
    pub(crate) fn target_deleted(
        &mut self,
        cx: &mut Context<'_>,
        name: &Arc<str>,
        last: &Status,
        at: Time,
    ) {
        if last.is_outage() {
            let ago = i64::try_from(cx.now.since(at).as_millis()).unwrap_or(i64::MAX);
            let at = Wall(cx.wall().0.saturating_sub(ago));
            let closed = last.changed(State::Paused, at, Reason::Deleted, None, 0);
            if let Some(entry) = Entry::of_status(name, &closed).pop() {
                self.append(cx, entry);
            }
        }
    }

    /// Notes a notification that is being sent. [`Self::answered`] must follow.
    pub(crate) fn sending(&mut self, message: &Message) {
        let is_recorded = |item: &&Item| {
            let is_outage = item.kind == Kind::Outage && !item.subject.is_node;
            // A retry for the remaining recipients is not another notification.
            is_outage
                && message.reached.is_empty()
                && match message.act {
                    Act::Begins => !item.subject.is_unchecked && item.times <= REMINDERS_MAX,
                    Act::Ends => true,
                    Act::Repeats => false,
                }
        };
        let entry = |item: &Item| Entry {
            name: Arc::clone(&item.subject.name),
            outage: item.began,
            number: 0,
            at: item.began,
            fact: Fact::Notified(Notification {
                sink: Arc::clone(&message.sink),
                is_recovery: message.act == Act::Ends,
            }),
        };
        let entries = message.items.iter().filter(is_recorded).map(entry);
        self.sending.insert(message.id, entries.collect());
    }

    /// Records a notification if it has reached any recipient.
    pub(crate) fn answered(&mut self, cx: &mut Context<'_>, id: u64, answer: &Answer) {
        let entries = self.sending.remove(&id).unwrap_or_default();
        let is_partial = matches!(answer, Answer::Partial(reached, _) | Answer::Doubtful(reached, _) if !reached.is_empty());
        if *answer == Answer::Delivered || is_partial {
            let (at, is_batch) = (cx.wall(), entries.len() > 1);
            for entry in entries {
                self.append(cx, Entry { at, ..entry });
            }
            // After a crash, nobody would send this message again, so its entries must not wait.
            if is_batch {
                self.flush(cx);
            }
        }
    }

    /// Records a silence if it is a new acknowledgement.
    pub(crate) fn silenced(&mut self, cx: &mut Context<'_>, silence: &Silence) {
        if let (Quieting::Acknowledgement(outage), [target]) = (&silence.kind, &*silence.of)
            && silence.until > silence.updated
        {
            let entry = Entry {
                name: Arc::from(&*target.value),
                outage: *outage,
                number: 0,
                at: silence.from,
                fact: Fact::Acknowledged(Acknowledgement {
                    by: Arc::clone(&silence.by),
                    comment: Arc::clone(&silence.why),
                }),
            };
            // The operator gets a confirmation, so the entry must not wait with the collected ones.
            self.write(cx, RecordId::hash_of(&entry.name), entry.encode());
        }
    }

    fn append(&mut self, cx: &mut Context<'_>, mut entry: Entry) {
        if cx.now >= self.window.0 {
            self.window = (cx.now + BURST_WINDOW, 0);
        }
        self.window.1 = self.window.1.saturating_add(1);
        if self.window.1 <= SINGLE_MAX {
            return self.write(cx, RecordId::hash_of(&entry.name), entry.encode());
        }
        if let Fact::Failing(seen) = &mut entry.fact
            && self.window.1 > WITH_EXCERPT_MAX
        {
            seen.excerpt = None;
        }
        self.collected.extend(entry.encode());
        if self.collected.len() >= COLLECTED_MAX {
            self.flush(cx);
        }
    }

    /// Writes the collected entries. Call this once a second, and before a shutdown.
    pub(crate) fn flush(&mut self, cx: &mut Context<'_>) {
        if !self.collected.is_empty() {
            let record = std::mem::take(&mut self.collected);
            self.write(cx, RecordId::MIXED, record);
        }
    }

    fn write(&mut self, cx: &mut Context<'_>, target: u64, record: Vec<u8>) {
        let id = RecordId {
            at: cx.wall(),
            target,
            content: hash64(&record),
        };
        // Each writer makes room for its own record, so no node has to be elected for the cleanup.
        for old in self.retention.add(id, record.len()) {
            cx.cluster.write(cx.now, old.to_key(), None);
        }
        cx.cluster.write(cx.now, id.to_key(), Some(record));
    }

    /// Reads a record that was added to the store or deleted from it.
    pub(crate) fn record_stored(&mut self, cx: &mut Context<'_>, id: RecordId) -> Output {
        let record = cx.cluster.store.share(&id.to_key());
        let length = record.as_ref().map(|(bytes, from)| bytes.len() - from);
        self.retention.set(id, length);
        Output::Journal(id, record)
    }
}
