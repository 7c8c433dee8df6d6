//! Owns the stages of one sink, and tells them what has changed. `pipeline/evaluation.rs` moves the
//! alerts through them.

mod evaluation;
mod sorting;

use std::sync::Arc;

use base::{Duration, Time};
use model::alerting::{Answer, Sink, Subject};

use super::context::Context;
use super::deliver::{Deliveries, Stages};
use super::group::Groups;
use super::queue::Queue;
use super::records::{Records, RecordsWrite};
use super::retries::Retries;
use super::route::Router;
use super::senders::{Senders, Switch};
use crate::cluster::keys::alerts::Key;
use crate::cluster::uplink::Avoided;
use evaluation::Evaluation;

/// All that this node knows about one sink. It outlives the sink's settings, because its records must
/// match the store.
#[derive(Debug, Default)]
pub(super) struct Pipeline {
    /// `None` if this node cannot send to the sink.
    sink: Option<Arc<Sink>>,
    /// The sink is configured, but only other nodes have the secrets or files that it needs.
    is_elsewhere: bool,
    /// Since when no node has had the sink.
    removed_since: Option<Time>,
    records: Records,
    retries: Retries,
    senders: Senders,
    switch: Switch,
    router: Router,
    groups: Groups,
    queue: Queue,
    deliveries: Deliveries,
    evaluation: Option<Evaluation>,
    /// The last sorting was discarded, so the next one is not sliced.
    was_sorting_discarded: bool,
}

impl Pipeline {
    pub(super) fn new(name: &Arc<str>) -> Self {
        Self {
            records: Records::new(Arc::clone(name)),
            ..Self::default()
        }
    }

    pub(super) fn sink(&self) -> Option<&Sink> {
        self.sink.as_deref()
    }

    /// Whether the config has the sink, even if only other nodes can send to it.
    pub(super) const fn is_configured(&self) -> bool {
        self.sink.is_some() || self.is_elsewhere
    }

    pub(super) const fn records(&self) -> &Records {
        &self.records
    }

    pub(super) const fn retries(&self) -> &Retries {
        &self.retries
    }

    pub(super) const fn senders(&self) -> &Senders {
        &self.senders
    }

    pub(super) fn is_switch_suspended(&self, cx: &Context) -> bool {
        self.sink()
            .is_some_and(|sink| self.switch.is_suspended(cx, sink))
    }

    pub(super) const fn is_sending(&self) -> bool {
        self.deliveries.is_sending()
    }

    /// Applies the sink's settings, and discards what was based on the earlier ones.
    pub(super) fn configure(
        &mut self,
        sink: Option<&Sink>,
        is_elsewhere: bool,
        is_new_config: bool,
    ) {
        let was_evaluating = self.evaluation.take().is_some();
        if was_evaluating || self.sink() != sink {
            self.router.reroute();
        }
        self.queue.discard();
        self.sink = sink.cloned().map(Arc::new);
        self.is_elsewhere = is_elsewhere;

        // A changed config may have repaired the sink, so its failed alerts are retried at once.
        if is_new_config && sink.is_some() {
            self.retries = Retries::default();
            self.senders.forget_pause();
        }
    }

    pub(super) fn choose_senders(&mut self, cx: &Context) {
        self.senders
            .choose(cx, self.records.sink(), self.is_elsewhere);
    }

    /// Ends the back-off if the sink has become reachable again.
    pub(super) fn links_changed(&mut self, before: &Avoided, after: &Avoided) {
        let has_returned = |sink| before.error(sink).is_some() && after.error(sink).is_none();
        if self.sink().is_some_and(has_returned) {
            self.retries = Retries::default();
            self.discard_sorting();
        }
    }

    /// Notes the new state of a subject, which is `None` if it is no longer tracked.
    pub(super) fn subject_changed(
        &mut self,
        cx: &Context,
        id: &Arc<str>,
        subject: Option<&Subject>,
    ) {
        let Some(sink) = &self.sink else {
            return;
        };
        let has_records = self.records.subject_changed(id, subject);
        let is_routed = self.router.route(sink, id, subject, cx.silences.patterns());
        // The recovery that closes a group has no record.
        if has_records || is_routed || !self.queue.is_empty() {
            self.queue.hold_back(id);
        }
    }

    pub(super) fn forget_subject(&mut self, id: &str) {
        self.router.forget(id);
    }

    /// Ensures that the alerts that wait to be sent are matched against the changed silences.
    pub(super) fn silences_changed(&mut self) {
        self.queue.discard();
        self.discard_sorting();
        if let Some(evaluation) = &mut self.evaluation {
            evaluation.note_silences_changed();
        }
    }

    /// Call this when the silences or the retries change during a sorting, because the alerts before
    /// and after the change would end up in different messages.
    fn discard_sorting(&mut self) {
        let discarded = self.evaluation.take_if(|it| it.is_sorting());
        self.was_sorting_discarded |= discarded.is_some();
    }

    /// Applies the current values of one of the sink's keys.
    pub(super) fn apply_stored(&mut self, cx: &Context, key: Key, entries: &[Vec<u8>]) {
        // The stored value would undo a change that waits to be written, and that replaces it.
        if self.records.has_queued_value(&key) {
            return;
        }

        let newest = entries.last().map(Vec::as_slice);
        match key {
            Key::Delivery(_, id) => {
                self.queue.hold_back(&id);
                self.records.apply_stored(cx, id, entries);
            }
            Key::OpenGroup(_, group) => self.records.apply_left_open(group, newest),
            Key::Failure(_, node) => self.senders.apply_stored(cx.now, &node, newest),
            _ => {}
        }
    }

    pub(super) fn mark_restored(&mut self, cx: &mut Context) {
        self.records.mark_restored(&mut cx.outbox);
    }

    pub(super) fn dispatch(&mut self, cx: &mut Context) {
        self.deliver(|deliveries, stages| deliveries.dispatch(cx, stages));
    }

    /// Applies the result of the message `id`, if that was for this sink.
    pub(super) fn answered(&mut self, cx: &mut Context, id: u64, answer: &Answer) {
        self.deliver(|deliveries, stages| deliveries.answered(cx, stages, id, answer));
    }

    pub(super) fn withdraw_unsent(&mut self, cx: &mut Context) {
        self.deliver(|deliveries, stages| deliveries.withdraw_unsent(cx, stages));
    }

    /// Runs a `step` of the last stage, if this node can send to the sink.
    fn deliver(&mut self, step: impl FnOnce(&mut Deliveries, &mut Stages<'_>)) {
        let Some(sink) = &self.sink else {
            return self.deliveries.note_unusable();
        };
        let mut stages = Stages {
            sink,
            records: &mut self.records,
            retries: &mut self.retries,
            senders: &mut self.senders,
            router: &mut self.router,
            groups: &mut self.groups,
            queue: &mut self.queue,
            have_retries_changed: false,
        };
        step(&mut self.deliveries, &mut stages);
        if stages.have_retries_changed {
            self.discard_sorting();
        }
    }

    /// Notes that a write is durable, and returns whether a message has waited only for that.
    pub(super) fn confirm_write(&mut self, number: u64) -> bool {
        self.deliveries.confirm_write(number)
    }

    pub(super) fn issue_queued_writes(&mut self, cx: &mut Context) {
        for number in self.records.issue_queued_writes(cx) {
            self.deliveries.note_write_issued(cx, number);
        }
    }

    pub(super) fn take_queued_write(&mut self, cx: &mut Context, id: &str) -> Option<RecordsWrite> {
        let write = self.records.take_queued_write(id)?;
        self.deliveries.note_write_issued(cx, write.number);
        Some(write)
    }

    pub(super) const fn renew_write_slice(&mut self) {
        self.records.renew_slice();
    }

    /// How long no node has had the sink; `None` while this one has it, or it `is_announced` by another.
    pub(super) fn track_removal(&mut self, now: Time, is_announced: bool) -> Option<Duration> {
        let is_in_use = self.is_configured() || is_announced;
        self.removed_since = (!is_in_use).then(|| self.removed_since.unwrap_or(now));
        self.removed_since.map(|at| now.since(at))
    }

    /// The keys of everything that the store holds about the sink.
    pub(super) fn keys(&self) -> impl Iterator<Item = Key> {
        let failures = self.senders.keys(self.records.sink());
        self.records.keys().chain(failures)
    }
}
