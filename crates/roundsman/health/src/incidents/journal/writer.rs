//! The component that writes this node's observations to the journal.
//!
//! An entry normally gets its own record, in the same turn as the change that it describes. During a mass
//! outage, entries are collected into large records instead, which cost a fraction of the memory and traffic.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use base::{Duration, Slot, Time, Wall, hash64};
use model::alerting::{Act, Answer, Item, Kind, Message, Silence};
use model::outcome::Probed;
use model::{CheckResult, Reason, State, Status};

use super::expiry::Expiry;
use super::paths::Paths;
use super::retention::Retention;
use super::sighting::{SightingEntry, SightingFact, Topic};
use super::sightings::{Observed, Sightings};
use super::{Acknowledgement, Ending, Entry, Fact, IncidentKind, Notification, RecordId};
use crate::context::Context;
use crate::targets::StatusEntry;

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
/// The most records to delete per write. More than one are needed after a partition or for a large record.
const DELETIONS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct JournalWriter {
    retention: Retention,
    expiry: Option<Expiry>,
    /// The first failing response of each target whose next status is not decided yet.
    excerpts: BTreeMap<Slot, Arc<str>>,
    /// For each notification in flight, the entries to write if it is delivered.
    sending: BTreeMap<u64, Sending>,
    /// The delivered notifications whose entries did not fit into one turn, oldest first.
    delivered: VecDeque<Delivered>,
    sightings: Sightings,
    /// A record with sightings has been deleted since the last review.
    has_lost_sightings: bool,
    paths: Paths,
    /// The end of the current [`BURST_WINDOW`], and the number of entries in it.
    window: (Time, u32),
    collected: Vec<u8>,
}

#[derive(Debug, Default)]
struct Sending {
    outages: Vec<NotifiedOutage>,
    others: Vec<(Observed, Notification)>,
}

/// An outage that a notification is about. This is much smaller than its [`Entry`].
#[derive(Debug)]
struct NotifiedOutage {
    name: Arc<str>,
    began: Wall,
    notification: Notification,
}

/// The outages of a delivered notification that are not in the journal yet.
#[derive(Debug)]
struct Delivered {
    at: Wall,
    outages: std::vec::IntoIter<NotifiedOutage>,
    has_several: bool,
}

impl JournalWriter {
    /// Notes that this node has lost a network path at the time `at`, or no longer has. `at` may be in the
    /// past. A path that is no longer in use must be reported as not lost.
    pub(crate) fn path_changed(&mut self, at: Time, path: Arc<str>, is_lost: bool) {
        self.paths.changed(at, path, is_lost);
    }

    /// Begins and ends the incidents that are not outages. Call this once a second. `end_of` returns the end
    /// of a gap or an absence, if this node knows that it is over.
    pub(crate) fn review(
        &mut self,
        cx: &mut Context<'_>,
        observed: Vec<Observed>,
        end_of: impl Fn(&Context<'_>, &Topic) -> Option<(Wall, Ending)>,
    ) {
        if std::mem::take(&mut self.has_lost_sightings) {
            self.sightings.retain(|id| self.retention.contains(id));
        }
        self.paths.record(cx, &mut self.sightings, false);
        if cx.members().is_ready() {
            self.sightings.end(cx, |id, sighting| match id.0.kind {
                IncidentKind::Uplink if id.0.name == cx.members().name && self.paths.holds(id) => {
                    None
                }
                IncidentKind::Uplink => Some((sighting.last?, Ending::Unknown)),
                _ => end_of(cx, &id.0),
            });
            self.sightings.begin(cx, observed);
        }
        self.write_sightings(cx);
        self.continue_expiry(cx);
    }

    /// Requests the deletion of the incidents that ended before this time.
    pub(crate) fn expire(&mut self, before: Wall) {
        if self.expiry.as_ref().is_none_or(|it| it.before != before) {
            self.expiry = Some(Expiry::new(before));
        }
    }

    /// Deletes the next batch of expired records. Another node keeps the request until it is the first.
    fn continue_expiry(&mut self, cx: &mut Context<'_>) {
        let Some(expiry) = self.expiry.as_mut().filter(|_| cx.cluster.is_first()) else {
            return;
        };
        let (expired, is_complete) = expiry.step(cx, &self.retention, &self.sightings);
        expired.into_iter().for_each(|id| self.delete(cx, id));
        self.expiry.take_if(|_| is_complete);
    }

    /// Writes everything that a shutdown would lose.
    pub(crate) fn stop(&mut self, cx: &mut Context<'_>) {
        self.paths.record(cx, &mut self.sightings, true);
        self.write_sightings(cx);
        self.record_delivered(cx, usize::MAX);
        self.flush(cx);
    }

    /// No status records a gap, so its notifications take its times from the journal.
    pub(crate) fn date_gaps(&self, cx: &Context<'_>, message: &mut Message) {
        for item in message.items.iter_mut().filter(|item| item.is_gap) {
            let topic = Topic::new(IncidentKind::Gap, &item.subject.name);
            if let Some((start, end)) = self.sightings.span(&topic, item.began, cx.wall()) {
                item.since = item.since.min(start);
                item.ended = item.ended.map(|(at, how)| (end.unwrap_or(at), how));
            }
        }
    }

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
        let Some(mut entry) = Entry::of_status(&cx.row(slot).shared_name(), &new.status).pop()
        else {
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
            // A retry for the remaining recipients is not another notification.
            item.kind == Kind::Outage
                && message.reached.is_empty()
                && match message.act {
                    Act::Begins => item.times <= REMINDERS_MAX,
                    Act::Ends => true,
                    Act::Repeats | Act::Acknowledges => false,
                }
        };

        let mut sending = Sending::default();
        for item in message.items.iter().filter(is_recorded) {
            let notification = Notification {
                sink: Arc::clone(&message.sink),
                is_recovery: message.act == Act::Ends,
                group: Some(item.group),
            };
            match Observed::of_item(item) {
                Some(about) => sending.others.push((about, notification)),
                None => sending.outages.push(NotifiedOutage {
                    name: Arc::clone(&item.subject.name),
                    began: item.began,
                    notification,
                }),
            }
        }

        self.sending.insert(message.id, sending);
    }

    /// Notes a notification if it has reached any recipient. [`Self::record_delivered`] must follow.
    pub(crate) fn answered(&mut self, cx: &mut Context<'_>, id: u64, answer: &Answer) {
        let sending = self.sending.remove(&id).unwrap_or_default();
        let is_partial = matches!(answer, Answer::Partial(reached, _) | Answer::Doubtful(reached, _) if !reached.is_empty());
        if *answer == Answer::Delivered || is_partial {
            for (about, notification) in sending.others {
                self.sightings.notified(cx, about, notification);
            }
            self.write_sightings(cx);

            self.delivered.push_back(Delivered {
                at: cx.wall(),
                has_several: sending.outages.len() > 1,
                outages: sending.outages.into_iter(),
            });
        }
    }

    /// Whether [`Self::record_delivered`] has work.
    pub(crate) fn has_unrecorded_deliveries(&self) -> bool {
        !self.delivered.is_empty()
    }

    /// Records at most `limit` outages of the delivered notifications.
    pub(crate) fn record_delivered(&mut self, cx: &mut Context<'_>, mut limit: usize) {
        while let Some(mut delivered) = self.delivered.pop_front() {
            for outage in delivered.outages.by_ref().take(limit) {
                let entry = Entry {
                    name: outage.name,
                    outage: outage.began,
                    number: 0,
                    at: delivered.at,
                    fact: Fact::Notified(outage.notification),
                };
                self.append(cx, entry);
                limit -= 1;
            }

            // After a crash, nobody would send this message again, so its entries must not wait.
            if delivered.has_several {
                self.flush(cx);
            }

            if delivered.outages.len() > 0 {
                return self.delivered.push_front(delivered);
            }
        }
    }

    /// Records the acknowledgement of the incident that began at the time `began`.
    pub(crate) fn acknowledged(
        &mut self,
        cx: &mut Context<'_>,
        topic: Topic,
        began: Wall,
        silence: &Silence,
    ) {
        let acknowledgement = Acknowledgement {
            by: Arc::clone(&silence.by),
            comment: Arc::clone(&silence.why),
        };

        if topic.kind == IncidentKind::Outage {
            let entry = Entry {
                name: topic.name,
                outage: began,
                number: 0,
                at: silence.from,
                fact: Fact::Acknowledged(acknowledgement),
            };
            // The operator gets a confirmation, so the entry must not wait with the collected ones.
            self.write(cx, RecordId::hash_of(&entry.name), entry.encode());
        } else if let Some((start, _)) = self.sightings.span(&topic, began, cx.wall()) {
            let fact = SightingFact::Acknowledged(acknowledgement);
            self.sightings.append((topic, start), silence.from, fact);
            self.write_sightings(cx);
        }
    }

    fn append(&mut self, cx: &mut Context<'_>, mut entry: Entry) {
        // In a shared record, a noisy target's entries would escape its own limit.
        if self.retention.is_noisy(RecordId::MIXED, &entry.name) {
            return self.write(cx, RecordId::hash_of(&entry.name), entry.encode());
        }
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

    fn write_sightings(&mut self, cx: &mut Context<'_>) {
        let mut records: BTreeMap<u64, Vec<u8>> = BTreeMap::new();
        for entry in std::mem::take(&mut self.sightings.unwritten) {
            let pool = match entry.id.0.kind {
                IncidentKind::Outage | IncidentKind::Gap => RecordId::GAPS,
                IncidentKind::Node | IncidentKind::Zone => RecordId::ABSENCES,
                IncidentKind::Uplink => RecordId::UPLINKS,
            };
            if self.retention.is_noisy(pool, &entry.id.0.name) {
                self.write(cx, pool, entry.encode());
                continue;
            }
            let record = records.entry(pool).or_default();
            if record.len() >= COLLECTED_MAX {
                self.write(cx, pool, std::mem::take(record));
            }
            record.extend(entry.encode());
        }
        for (pool, record) in records {
            self.write(cx, pool, record);
        }
    }

    fn write(&mut self, cx: &mut Context<'_>, target: u64, record: Vec<u8>) {
        let id = RecordId {
            at: cx.wall(),
            target,
            content: hash64(&record),
        };
        self.add(cx, id, record);
    }

    /// Adds a record to the store. Each writer makes room for its own record, so no node has to be elected for
    /// the cleanup.
    pub(crate) fn add(&mut self, cx: &mut Context<'_>, id: RecordId, record: Vec<u8>) {
        self.retention.set(id, Some(&record));
        for _ in 0..DELETIONS_MAX {
            match self.retention.next_excess(id) {
                Some((old, true)) if self.would_reopen(cx, old) => self.retention.share(old),
                Some((old, _)) => self.delete(cx, old),
                None => break,
            }
        }
        self.read_sightings(id, &record);
        cx.cluster.write(cx.now, id.to_key(), Some(record));
    }

    /// Whether a record ends a sighting whose start is in another record, which would then be ongoing again.
    fn would_reopen(&self, cx: &Context<'_>, id: RecordId) -> bool {
        // The store does not show a record until it is on disk. Such a record may end anything.
        id.has_sightings()
            && cx.cluster.store.get(&id.to_key()).is_none_or(|record| {
                let mut starts = self.sightings.started_in(record);
                starts.any(|start| start != id && self.retention.contains(start))
            })
    }

    fn delete(&mut self, cx: &mut Context<'_>, id: RecordId) {
        self.retention.set(id, None);
        self.has_lost_sightings |= id.has_sightings();
        cx.cluster.write(cx.now, id.to_key(), None);
    }

    fn read_sightings(&mut self, id: RecordId, record: &[u8]) {
        if id.has_sightings() {
            for entry in SightingEntry::all(record, |_, _| true) {
                self.sightings.add(&entry, Some(id));
            }
        }
    }

    /// Reads a record that was added to the store or deleted from it.
    pub(crate) fn record_stored(
        &mut self,
        cx: &mut Context<'_>,
        id: RecordId,
    ) -> Option<(Arc<[u8]>, usize)> {
        let record = cx.cluster.store.share(&id.to_key());
        let content = record.as_ref().map(|(bytes, from)| &bytes[*from..]);
        self.retention.set(id, content);
        match content {
            Some(content) => self.read_sightings(id, content),
            None => self.has_lost_sightings |= id.has_sightings(),
        }
        record
    }
}
