//! Keeps the tracked subjects, applies their time limits, and drops those that are healthy again.
//!
//! A *subject* is a target or a node. It is tracked while it has an incident, or a sink has a
//! delivery record of it. A target is *flapping* if it has gone down three times in ten minutes. It
//! is *stable* again after ten minutes without a change of state.

use std::sync::Arc;

use base::{Time, Wall, hash64};

use super::cursor::following;
use super::{Alerts, Kind, Subject};

/// How many texts [`SharedTexts`] remembers.
const TEXTS_MAX: usize = 4_096;

/// Lets subjects share the texts that many of them have, such as a reason or a label.
///
/// Each text has one place, which its hash selects, and displaces the text that was there. So the
/// size is bounded, and nothing needs to be cleaned up.
#[derive(Debug, Default)]
pub(super) struct SharedTexts(Vec<Option<Arc<str>>>);

impl SharedTexts {
    pub(super) fn share_texts_of(&mut self, subject: &mut Subject) {
        self.share(&mut subject.reason);
        if let Some(group) = &mut subject.group {
            self.share(group);
        }
        for (name, value) in &mut subject.labels {
            self.share(name);
            self.share(value);
        }
        for name in subject.notify.iter_mut().chain(&mut subject.depends_on) {
            self.share(name);
        }
    }

    /// Replaces `text` with an equal one that is in use already, if one is known.
    fn share(&mut self, text: &mut Arc<str>) {
        // A node without incidents allocates nothing.
        self.0.resize(TEXTS_MAX, None);

        let index = hash64(text.as_bytes()) % TEXTS_MAX as u64;
        match &mut self.0[index as usize] {
            Some(known) if known == text => *text = Arc::clone(known),
            place => *place = Some(Arc::clone(text)),
        }
    }
}

impl Alerts {
    /// Tracks `subject` under `id`, in place of any earlier state.
    pub(super) fn track_subject(&mut self, id: Arc<str>, mut subject: Arc<Subject>) {
        if let Some(unshared) = Arc::get_mut(&mut subject) {
            self.shared_texts.share_texts_of(unshared);
        }
        let timeout = flapping_timeout(&subject);

        if let Some(before) = self.subjects.insert(Arc::clone(&id), subject) {
            self.cancel_flapping_timeout(&id, &before);
        }
        if let Some(at) = timeout {
            self.flapping_timeouts.insert((at, id));
        }
    }

    pub(super) fn forget_subject(&mut self, id: &Arc<str>) {
        if let Some(before) = self.subjects.remove(id) {
            self.cancel_flapping_timeout(id, &before);
        }
        self.silences.forget(id);
    }

    fn cancel_flapping_timeout(&mut self, id: &Arc<str>, subject: &Subject) {
        if let Some(at) = flapping_timeout(subject) {
            self.flapping_timeouts.remove(&(at, Arc::clone(id)));
        }
    }

    /// Whether `subject` has an incident, or a sink may need its recovery.
    pub(super) fn must_track(&self, id: &str, subject: &Subject) -> bool {
        let mut deliveries = self.deliveries.values();
        !subject.incidents.is_empty()
            || deliveries.any(|delivery| delivery.records.contains_key(id))
    }

    /// Drops those of the next slice of subjects that need not be tracked any more. Returns whether
    /// all subjects have now been visited.
    pub(super) fn drop_healthy_subjects(&mut self) -> bool {
        let last_swept = self.last_swept.take();
        let mut unvisited = following(&self.subjects, last_swept.as_deref());
        let mut healthy = Vec::new();
        let mut last = None;
        for (id, subject) in unvisited.by_ref().take(self.slice_size) {
            if !self.must_track(id, subject) {
                healthy.push(Arc::clone(id));
            }
            last = Some(id);
        }

        let is_finished = unvisited.next().is_none();
        if !is_finished {
            self.last_swept = last.cloned();
        }

        for id in &healthy {
            self.forget_subject(id);
        }
        is_finished
    }

    /// Applies the time limits of flapping targets, and schedules an evaluation for the next limit.
    /// This needs a timer, because no input arrives when a target merely stays in its state.
    pub(super) fn expire_flapping(&mut self, now: Time, wall: Wall) {
        self.expire_stability_timers(now);

        while let Some((at, id)) = self.flapping_timeouts.first().cloned() {
            if at > wall {
                return self.evaluate_at_wall(now, wall, at);
            }
            self.apply_flapping_timeouts(id, wall);
        }
    }

    /// Lets the recovery of a flapping warning go out once its target has been stable long enough.
    /// This uses the monotonic clock, so that a wrong wall clock cannot send the recovery early.
    fn expire_stability_timers(&mut self, now: Time) {
        self.stable_at.retain(|_, until| *until > now);
        if let Some(until) = self.stable_at.values().min() {
            self.evaluate_at(*until);
        }
    }

    /// Applies those of the two timeouts of the flapping target `id` that have passed.
    ///
    /// The short outages of a flapping shop share one alert. If the shop stays down, that outage
    /// gets an alert of its own. If the shop stays in one state long enough, the flapping ends.
    fn apply_flapping_timeouts(&mut self, id: Arc<str>, wall: Wall) {
        let has_passed = |timeout: Wall| timeout <= wall;
        let mut subject = Subject::clone(&self.subjects[&id]);

        let needs_own_alert = subject.continues_until.is_some_and(has_passed);
        if needs_own_alert {
            subject.continues_until = None;
            // Match the silences afresh, because an acknowledgement of the earlier outages no
            // longer covers the current outage.
            self.silences.forget(&id);
        }

        let has_become_stable = subject.look_at.is_some_and(has_passed);
        if has_become_stable {
            end_flapping(&mut subject);
        }

        self.track_subject(id, Arc::new(subject));
    }
}

/// The earlier of the two timeouts of a flapping target; `None` for any other subject.
fn flapping_timeout(subject: &Subject) -> Option<Wall> {
    let timeouts = [subject.continues_until, subject.look_at];
    timeouts.into_iter().flatten().min()
}

/// Removes the flapping incident of a target that has become stable.
fn end_flapping(subject: &mut Subject) {
    subject.look_at = None;
    let mut incidents = std::mem::take(&mut subject.incidents).into_vec();
    incidents.retain(|incident| incident.kind != Kind::Flapping);
    subject.incidents = incidents.into();
}
