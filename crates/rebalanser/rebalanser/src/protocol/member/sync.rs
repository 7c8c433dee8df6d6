//! Keeps the view up to date: one full read followed by a watch, or polling while the watch is stalled.
//!
//! A watch can stop without an error, for example behind a proxy. It counts as stalled if it does not deliver
//! a write that a response has revealed. The coordinator rewrites its record every few seconds, so a member
//! whose watch is quiet for longer reads that record to find such a write.

use std::time::Duration;

use registry::{Entry, Event, Op, Reply, Revision};

use super::pending::PendingRead;
use super::{Member, SessionEnd};
use crate::protocol::record::RecordId;
use crate::protocol::view::{ReplanTrigger, View};
use crate::protocol::{Defect, Output, Response, SessionId, Ticket};

/// The longest time between two writes of the coordinator's record.
pub(super) const LEAD_INTERVAL_MAX: Duration = Duration::from_secs(3);
/// After this long without an event, the member reads the coordinator's record.
const QUIET_MAX: Duration = Duration::from_millis(3_500);
/// How long a watch may deliver nothing while it is behind.
const BEHIND_MAX: Duration = Duration::from_secs(2);
/// After more than this many watches in a row have ended without an event, the member polls.
const EMPTY_WATCHES_MAX: u8 = 2;
/// Polling slows down in a large group, so that all members together read at most one key in this time.
const POLL_PER_KEY: Duration = Duration::from_micros(5);
/// The pause between two polls is at least this many times as long as a poll takes. An overloaded registry
/// delays watches too, and polling must not keep it overloaded.
const POLL_PAUSE: u32 = 5;

/// How far the watch is behind the writes that responses have revealed.
#[derive(Clone, Copy, Debug)]
struct Lag {
    /// The latest write that the watch has yet to deliver.
    revision: Revision,
    /// Since when the member has been waiting for it without any event.
    since: Duration,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ViewSync {
    /// Whether the view has been read, and the watch that follows that read has not ended.
    pub(super) is_watching: bool,
    /// The full reads in flight, each with the latest revision that was known when it was sent.
    full_reads: PendingRead<Revision>,
    /// The earliest time for the next full read, after a failed one.
    retry_at: Duration,
    /// When the last full read was sent.
    read_sent_at: Duration,
    /// When the last full read was applied, and how long its last attempt took. An outage must not count as
    /// slowness, or the member would poll rarely just when the group recovers.
    read_applied_at: Duration,
    read_duration: Duration,
    /// When the watch last delivered events, or was last started or probed.
    last_active: Duration,
    /// The probes in flight. A probe reads the coordinator's record to test a quiet watch.
    probes: PendingRead<()>,
    lag: Option<Lag>,
    /// How many watches in a row have ended without an event.
    empty_watches: u8,
    /// Whether full reads replace the watch, which has stalled or keeps ending.
    is_polling: bool,
}

impl ViewSync {
    /// Whether the ticket belongs to a full read or to a probe.
    pub(super) fn is_awaited(&self, ticket: Ticket) -> bool {
        self.full_reads.contains(ticket) || self.probes.contains(ticket)
    }
}

impl Member {
    /// Returns whether the member polls the registry, because its watch delivers no events.
    #[must_use]
    pub const fn is_polling(&self) -> bool {
        self.sync.is_polling
    }

    /// Switches to polling if the watch has stalled, and sends the reads that are due: a full read,
    /// and a *probe*, which tests a quiet watch by reading the coordinator's record. Also trims the
    /// view's memory of deleted locks.
    pub(super) fn sync_view(&mut self) {
        let now = self.now.long;
        if self.stalls_at().is_some_and(|at| at <= now) {
            self.sync.is_polling = true;
        }

        let response_deadline = now + self.config.ttl / 5;
        if self.full_read_due() <= now {
            self.send_full_read(response_deadline);
        }
        if self.probe_due().is_some_and(|at| at <= now) {
            self.send_probe(response_deadline);
        }

        self.forget_old_deletions();
    }

    /// The view remembers deleted locks, so that a late response to a read cannot bring them back.
    /// Forgets the deletions from before the oldest full read in flight. If there is no such read,
    /// forgets all up to the revision to which the view is complete.
    fn forget_old_deletions(&mut self) {
        let no_read_is_older_than = match self.sync.full_reads.oldest() {
            Some(&revision_at_request) => revision_at_request,
            None => self.view.synced_revision(),
        };
        self.view.forget_deletions_up_to(no_read_is_older_than);
    }

    fn send_full_read(&mut self, deadline: Duration) {
        let ticket = self.next_ticket();
        self.sync.read_sent_at = self.now.long;
        self.sync
            .full_reads
            .send(ticket, deadline, self.view.synced_revision());

        let prefix = self.keys.shared();
        self.outputs
            .push_back(Output::Submit(ticket, Op::Read { prefix }));
    }

    /// Tests a quiet watch by reading the coordinator's record.
    fn send_probe(&mut self, deadline: Duration) {
        let ticket = self.next_ticket();
        self.sync.probes.send(ticket, deadline, ());
        self.sync.last_active = self.now.long;

        let prefix = self.keys.at(&RecordId::Lead);
        self.outputs
            .push_back(Output::Submit(ticket, Op::Read { prefix }));
    }

    pub(super) fn sync_due(&self) -> Duration {
        let others = self.stalls_at().into_iter().chain(self.probe_due());
        others.fold(self.full_read_due(), Duration::min)
    }

    /// Returns when to read all watched keys next.
    fn full_read_due(&self) -> Duration {
        let due = if self.sync.is_polling {
            self.sync.read_applied_at + self.poll_interval()
        } else if self.sync.is_watching {
            self.refresh_due()
        } else {
            // There is no watch yet, or it has ended, so read at once.
            Duration::ZERO
        };

        // Wait for the retry delay after a failure, and for the timeout of a read in flight.
        let timeout = self.sync.full_reads.timeout().unwrap_or_default();
        due.max(self.sync.retry_at).max(timeout)
    }

    fn poll_interval(&self) -> Duration {
        // Each member reads about three keys per resource: its record, its assignment and its lock.
        let keys = self.view.members().len() * (3 * self.view.resources.len() + 1);
        let for_size = POLL_PER_KEY.saturating_mul(u32::try_from(keys).unwrap_or(u32::MAX));
        let for_slowness = self.sync.read_duration * POLL_PAUSE;
        for_size
            .max(for_slowness)
            .clamp(self.read_interval(), self.config.ttl * 2)
    }

    /// Returns when to read all keys although the watch seems to work. Even a working watch may
    /// miss events after the registry is restored from a backup, so the keys are read while the
    /// coordinator is silent, and periodically.
    fn refresh_due(&self) -> Duration {
        let ttl = self.config.ttl;
        let while_coordinator_silent =
            (self.sync.read_applied_at + ttl * 2).max(self.coordinator_silent_at());

        // The period differs between members, to spread the reads.
        let SessionId(random) = self.session;
        let stagger = u32::try_from(random % 5).expect("below 5");
        let periodic = self.sync.read_applied_at + ttl * (6 + stagger);

        while_coordinator_silent.min(periodic)
    }

    fn trusts_watch(&self) -> bool {
        self.sync.is_watching && !self.sync.is_polling
    }

    fn probe_due(&self) -> Option<Duration> {
        let needs_probe = self.trusts_watch() && self.sync.lag.is_none();
        needs_probe.then(|| self.sync.last_active + QUIET_MAX.min(self.config.ttl / 2))
    }

    /// When a watch that is behind counts as stalled, unless it delivers an event first.
    fn stalls_at(&self) -> Option<Duration> {
        if !self.trusts_watch() {
            return None;
        }
        Some(self.sync.lag?.since + BEHIND_MAX.min(self.config.ttl / 2))
    }

    /// Records that the watch must deliver an entry that a response has revealed. If it does not do
    /// so in time, it counts as stalled.
    pub(super) fn expect_event(&mut self, entry: &Entry) {
        let is_undelivered =
            entry.revision > self.view.synced_revision() && self.keys.is_shared(&entry.key);
        if is_undelivered && !self.config.has_test_defect(Defect::TrustsWatch) {
            let lag = self.sync.lag.get_or_insert(Lag {
                revision: entry.revision,
                since: self.now.long,
            });
            lag.revision = lag.revision.max(entry.revision);
        }
    }

    fn record_view_progress(&mut self) {
        let now = self.now.long;
        let synced = self.view.synced_revision();

        // A watch that is still behind has at least made progress, so its wait starts again.
        self.sync.lag = match self.sync.lag {
            Some(lag) if lag.revision > synced => Some(Lag { since: now, ..lag }),
            _ => None,
        };
        self.sync.last_active = now;
        self.sequencer.observe_revision(synced);
    }

    /// Handles the response to a read that keeps the view up to date: a full read of the group's
    /// state, or a probe that tests the watch.
    pub(super) fn handle_sync_response(&mut self, ticket: Ticket, response: Response) {
        if let Some(revision_at_request) = self.sync.full_reads.finish(ticket, &response) {
            self.handle_full_read(response, revision_at_request);
        } else {
            self.handle_probe_response(ticket, response);
        }
    }

    /// Handles the response to a *probe*, which tests the watch by reading the coordinator's
    /// record. If the record is newer than the view, a working watch must deliver it soon.
    fn handle_probe_response(&mut self, ticket: Ticket, response: Response) {
        self.sync.probes.finish(ticket, &response);

        if let Response::Reply(Reply::Entries { entries, .. }) = response {
            for entry in &entries {
                self.expect_event(entry);
            }
        }
    }

    /// Replaces the view with the snapshot that a full read has returned, and starts a watch from
    /// there. Retries a failed read later. `revision_at_request` is the revision of the view when
    /// the read was sent.
    fn handle_full_read(&mut self, response: Response, revision_at_request: Revision) {
        let Response::Reply(Reply::Entries { revision, entries }) = response else {
            if let Response::Failed(why) = response {
                self.log_error(why);
            }
            let retry_delay = self.config.ttl / 20;
            self.sync.retry_at = self.now.long + retry_delay;
            return;
        };
        // Revisions decrease only if the registry has lost writes.
        if revision < revision_at_request {
            self.end_session(SessionEnd::RegistryLostWrites);
            return;
        }

        let snapshot = View::of(&self.keys, &entries);
        // Also look for losses that the revision does not reveal. These do not end the session.
        self.loss
            .detect_lost_writes(&self.view, revision_at_request, &snapshot);

        self.replace_view(snapshot, revision);
        self.start_watch(revision);

        // Anything may have changed, so re-evaluate all resources and the plan.
        self.mark_all_dirty();
        self.schedule_follow_up_tasks(ReplanTrigger::Debounced);
    }

    /// Replaces the view with the `snapshot` of a full read, and records the timing of that read.
    fn replace_view(&mut self, snapshot: View, revision: Revision) {
        // The snapshot may take resources from this member. Mark them for re-evaluation while the
        // old view still lists them.
        self.mark_own_dirty();
        self.view.apply_snapshot(snapshot, revision);
        self.record_view_progress();

        // These times decide when the next full read is due.
        self.sync.read_applied_at = self.now.long;
        self.sync.read_duration = self.now.long.saturating_sub(self.sync.read_sent_at);
    }

    /// Starts to watch for the changes after `revision`. A member that is polling does so too,
    /// because only a new watch can show that watches work again.
    fn start_watch(&mut self, revision: Revision) {
        self.sync.is_watching = true;
        let prefix = self.keys.shared();
        self.outputs.push_back(Output::Watch(prefix, revision));
    }

    /// Applies the events that the watch has delivered to the view.
    pub(super) fn apply_events(&mut self, events: &[Event]) {
        // Ignore late events from a watch that has ended: the registry may have been replaced since.
        if !self.sync.is_watching || events.is_empty() {
            return;
        }

        // If the settings are deleted while the group has members, the registry has been wiped.
        let settings = self.keys.at(&RecordId::Settings);
        let is_wipe =
            |event: &Event| matches!(event, Event::Deleted { key, .. } if *key == settings);
        if self.has_joined() && events.iter().any(is_wipe) {
            return self.end_session(SessionEnd::RegistryLostWrites);
        }

        let mut most_urgent = ReplanTrigger::Nothing;
        for event in events {
            let trigger = self.view.apply_event(&self.keys, event);
            most_urgent = most_urgent.max(trigger);
            self.mark_dirty(event.key());
        }

        // The events show that the watch works.
        self.sync.empty_watches = 0;
        self.sync.is_polling = false;
        self.record_view_progress();
        self.schedule_follow_up_tasks(most_urgent);
    }

    /// Handles the end of the watch, after which the view is read again. If every watch ends at
    /// once, that would be a busy loop, so the member then polls.
    pub(super) fn watch_ended(&mut self) {
        if std::mem::take(&mut self.sync.is_watching) {
            self.sync.empty_watches = self.sync.empty_watches.saturating_add(1);
            if self.sync.empty_watches > EMPTY_WATCHES_MAX {
                self.sync.is_polling = true;
            }
        }
    }
}
