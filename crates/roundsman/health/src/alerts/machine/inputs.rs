//! Applies the inputs. An input only changes the state, and the next turn finds the alerts that follow.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Time, Wall};
use model::State;
use model::alerting::{Answer, Kind, Plan, Subject};
use ownership::Member;

use super::Alerts;
use crate::alerts::agenda::SLICE_EVERY;
use crate::alerts::context::UsableSinks;
use crate::alerts::pipeline::Pipeline;
use crate::cluster::keys::alerts::Key;
use crate::cluster::uplink::Avoided;
use crate::timing::{CATCH_UP, SPREAD, STARTUP};

#[derive(Clone, Debug)]
pub(crate) enum Input {
    /// The config in effect.
    Plan(Arc<Plan>),
    /// The live members, each with the sinks that it can send to.
    Members(Vec<(Member, UsableSinks)>),
    /// The current state of the subject with this id; `None` if it was removed.
    Subject(Arc<str>, Option<Arc<Subject>>),
    /// All targets and nodes that have an incident have been passed in as [`Input::Subject`]. Until then, no
    /// alerts are evaluated, because a missing incident would look like a recovery.
    Complete,
    /// The current values of a store key. There are several if they were written concurrently.
    Stored(Key, Vec<Vec<u8>>),
    /// The write with this number is on two nodes' disks, or on this node's if it has no peers.
    Safe(u64),
    /// The result of an attempt to deliver a message.
    Answered(u64, Answer),
    /// These servers of sinks have failed this node's uplink tests, so this node must avoid sending to them.
    Avoid(Avoided),
    /// This process was stalled.
    StoodStill,
    /// A node has returned, perhaps from the other side of a partition.
    Reconnected,
    /// The delivery records were restored from a backup.
    Restored,
    /// Whether this node is about to pass its sinks to other nodes. It starts no message meanwhile,
    /// because the next sender would not know of it.
    HandingOver(bool),
    /// The process is about to exit, so no further message may be started.
    Stopping,
}

impl Alerts {
    /// Applies an input. Call [`Self::turn`] afterwards.
    pub(crate) fn handle(&mut self, now: Time, wall: Wall, input: Input) {
        self.cx.now = now;
        self.cx.wall = wall;
        self.cx.agenda.evaluate_soon();

        let node = &mut self.cx.node;
        match input {
            Input::Plan(plan) => self.apply_plan(&plan),
            Input::Members(members) => {
                // A node that has just started does not know yet which alerts are due.
                if node.members.replace(members).is_none() {
                    node.switches_suspended_until = now + STARTUP;
                }
                self.for_each_sink(|pipeline, cx| pipeline.choose_senders(cx));
            }
            Input::Subject(id, subject) => self.apply_subject(&id, subject),
            Input::Complete => node.has_received_incidents = true,
            Input::Stored(key, entries) => self.apply_stored(key, &entries),
            Input::Safe(write) => {
                if self
                    .pipelines
                    .values_mut()
                    .any(|it| it.confirm_write(write))
                {
                    self.cx.agenda.dispatch_at(now);
                }
            }
            Input::Answered(id, answer) => {
                // The next queued message may have been waiting for this response.
                self.cx.agenda.dispatch_at(now);
                self.for_each_sink(|pipeline, cx| pipeline.answered(cx, id, &answer));
            }
            Input::Avoid(servers) => {
                let before = std::mem::replace(&mut node.bad_links, servers);
                self.for_each_sink(|pipeline, cx| {
                    pipeline.links_changed(&before, &cx.node.bad_links)
                });
            }
            // A peer may have sent the same alerts during the stall, so wait for its writes.
            Input::StoodStill => {
                node.catch_up_until = now + CATCH_UP;
                self.for_each_sink(Pipeline::withdraw_unsent);
            }
            // A peer that keeps reconnecting must not block all alerts, so ignore a reconnection during
            // or just after a pause.
            Input::Reconnected => {
                if now >= node.catch_up_until + SPREAD / 2 {
                    node.catch_up_until = now + SPREAD;
                }
            }
            Input::Restored => self.for_each_sink(Pipeline::mark_restored),
            Input::HandingOver(is_handing_over) => node.is_handing_over = is_handing_over,
            Input::Stopping => {
                node.is_stopping = true;
                self.for_each_sink(Pipeline::withdraw_unsent);
                self.issue_queued_writes();
            }
        }
    }

    /// Sets whether a config revision is waiting to be applied. Meanwhile, an unknown target does not
    /// count as removed and gets no recovery, because the revision may define it.
    pub(crate) const fn set_revision_pending(&mut self, is_pending: bool) {
        if self.cx.node.awaits_targets && !is_pending {
            self.cx.agenda.evaluate_soon();
        }
        self.cx.node.awaits_targets = is_pending;
    }

    pub(crate) const fn set_lossy_peer(&mut self, has_lossy_peer: bool) {
        self.cx.node.has_lossy_peer = has_lossy_peer;
    }

    fn apply_plan(&mut self, plan: &Plan) {
        let sinks = BTreeMap::from_iter(plan.sinks.iter().map(|sink| (&sink.name, sink)));
        for name in plan.elsewhere.iter().chain(sinks.keys().copied()) {
            self.pipelines
                .entry(Arc::clone(name))
                .or_insert_with_key(Pipeline::new);
        }

        for (name, pipeline) in &mut self.pipelines {
            let is_elsewhere = plan.elsewhere.contains(name);
            pipeline.configure(sinks.get(name).copied(), is_elsewhere, plan.is_new);
            pipeline.choose_senders(&self.cx);
        }
        self.cx.silences.set_windows(&plan.windows);
    }

    fn apply_subject(&mut self, id: &Arc<str>, subject: Option<Arc<Subject>>) {
        let before = self.cx.subjects.get(id).cloned();
        let subject = match before.as_deref() {
            Some(before) => Some(continued_from(before, subject, self.cx.wall)),
            None => subject,
        };

        match subject.as_deref().filter(|it| self.is_flapping(id, it)) {
            None => self.cx.subjects.mark_stable(id),
            Some(subject) if before.as_ref().is_none_or(|it| it.since != subject.since) => {
                self.cx.subjects.mark_unstable(id, self.cx.now);
            }
            Some(_) => {}
        }
        if before != subject {
            self.cx.silences.forget(id);
        }

        match subject.filter(|it| !it.incidents.is_empty() || self.has_records(id)) {
            Some(subject) => self.cx.subjects.track(Arc::clone(id), subject),
            None => self.forget_subject(id),
        }
        self.announce_change(id);
    }

    /// Whether an active target is flapping, according to its own incidents or to a delivery record.
    fn is_flapping(&self, id: &str, subject: &Subject) -> bool {
        if subject.is_gone || subject.state == State::Paused {
            return false;
        }
        let usable = self.pipelines.values().filter(|it| it.sink().is_some());
        let mut records = usable.flat_map(|pipeline| pipeline.records().of(id));
        subject.incident(Kind::Flapping).is_some() || records.any(|it| it.kind == Kind::Flapping)
    }

    fn apply_stored(&mut self, key: Key, entries: &[Vec<u8>]) {
        match &key {
            Key::Delivery(sink, _) | Key::OpenGroup(sink, _) | Key::Failure(sink, _) => {
                let pipeline = self.pipelines.entry(Arc::clone(sink));
                let pipeline = pipeline.or_insert_with_key(Pipeline::new);
                pipeline.apply_stored(&self.cx, key, entries);
            }
            Key::Silence(id) => self.apply_silence(Arc::clone(id), entries),
            // Other components apply these keys.
            Key::Warnings(_)
            | Key::Heartbeat(_)
            | Key::Run(..)
            | Key::Container(_)
            | Key::Isolation(_)
            | Key::Dropped(_)
            | Key::UsableSinks(_)
            | Key::Faults(_)
            | Key::Gaps(_) => {}
        }
    }

    pub(super) fn apply_silence(&mut self, id: Arc<str>, entries: &[Vec<u8>]) {
        self.cx.silences.apply_stored(self.cx.now, id, entries);
        self.pipelines
            .values_mut()
            .for_each(Pipeline::silences_changed);
        // Wake up soon, to publish the change to the API and the web UI.
        self.cx.agenda.dispatch_at(self.cx.now + SLICE_EVERY);
    }
}

/// The new state of a subject, with the facts from its state `before` that its recovery needs.
fn continued_from(before: &Subject, subject: Option<Arc<Subject>>, wall: Wall) -> Arc<Subject> {
    let Some(mut subject) = subject else {
        // A removed target is kept without incidents, so that its recovery can be described.
        return Arc::new(before.clone().gone(wall));
    };

    // The keys of the maps keep the earlier copy of the name alive.
    if before.name == subject.name
        && let Some(unshared) = Arc::get_mut(&mut subject)
    {
        unshared.name = Arc::clone(&before.name);
    }
    // Later outages are compared with the onset, to see whether they have the same cause.
    if subject.state == State::Up {
        Arc::make_mut(&mut subject).onset = before.onset;
    }
    subject
}
