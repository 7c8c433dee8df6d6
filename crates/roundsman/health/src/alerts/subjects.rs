//! Keeps the tracked subjects, and applies the time limits of those that flap.

mod cursor;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Time, Wall, hash64};
use model::alerting::{FLAPS_FOR, Incident, Kind, PENDING, Subject};

pub(super) use cursor::{Cursor, after_key};

/// How many texts [`SharedTexts`] remembers.
const TEXTS_MAX: usize = 4_096;

/// The *tracked* subjects: those that have an incident, or a delivery record at some sink.
#[derive(Debug, Default)]
pub(super) struct Subjects {
    by_id: BTreeMap<Arc<str>, Arc<Subject>>,
    texts: SharedTexts,
    /// The subjects that are tracked only for their records.
    without_incidents: BTreeSet<Arc<str>>,
    /// The last of those that [`Self::sweep`] has visited; `None` between two sweeps.
    last_swept: Option<Arc<str>>,
    /// The targets that have a [`PENDING`] incident.
    pending: BTreeSet<Arc<str>>,
    with_dependencies: usize,
    awaiting_check: usize,
    /// The next timeout of each flapping target, earliest first.
    flapping_timeouts: BTreeSet<(Wall, Arc<str>)>,
    /// When each flapping target will count as stable again. A wrong wall clock cannot affect these times.
    stable_at: BTreeMap<Arc<str>, Time>,
}

impl Subjects {
    pub(super) const fn all(&self) -> &BTreeMap<Arc<str>, Arc<Subject>> {
        &self.by_id
    }

    pub(super) fn get(&self, id: &str) -> Option<&Arc<Subject>> {
        self.by_id.get(id)
    }

    pub(super) fn incident(&self, id: &str, kind: Kind) -> Option<&Incident> {
        self.get(id)?.incident(kind)
    }

    /// Whether the target `id` has a gap because this node has lost its uplink.
    pub(super) fn lacks_uplink(&self, id: &str) -> bool {
        self.get(id).is_some_and(|subject| subject.lacks_uplink())
    }

    /// Whether any subject depends on another.
    pub(super) const fn has_dependents(&self) -> bool {
        self.with_dependencies > 0
    }

    /// Whether [`Subject::awaits_check`] holds for any subject.
    pub(super) const fn awaits_checks(&self) -> bool {
        self.awaiting_check > 0
    }

    /// The incidents of targets that wait for a check to confirm them.
    pub(super) fn pending(&self) -> impl Iterator<Item = (&Arc<str>, &Subject, &Incident)> {
        self.pending.iter().flat_map(|id| {
            let subject = &*self.by_id[id];
            let incidents = subject.incidents.iter().filter(|it| it.level == PENDING);
            incidents.map(move |incident| (id, subject, incident))
        })
    }

    /// Tracks `subject` under `id`, in place of any earlier state.
    pub(super) fn track(&mut self, id: Arc<str>, mut subject: Arc<Subject>) {
        if let Some(unshared) = Arc::get_mut(&mut subject) {
            self.texts.share_texts_of(unshared);
        }
        // The other maps share this copy of the id, which saves memory in a mass outage.
        let id = self.forget(&id).unwrap_or(id);

        if subject.incidents.is_empty() {
            self.without_incidents.insert(Arc::clone(&id));
        }
        if !subject.is_node && subject.incidents.iter().any(|it| it.level == PENDING) {
            self.pending.insert(Arc::clone(&id));
        }
        if let Some(at) = flapping_timeout(&subject) {
            self.flapping_timeouts.insert((at, Arc::clone(&id)));
        }
        self.with_dependencies += usize::from(!subject.depends_on.is_empty());
        self.awaiting_check += usize::from(subject.awaits_check);
        self.by_id.insert(id, subject);
    }

    /// Returns the id under which the subject was tracked, if it was.
    pub(super) fn forget(&mut self, id: &str) -> Option<Arc<str>> {
        let (id, subject) = self.by_id.remove_entry(id)?;
        self.without_incidents.remove(&id);
        self.pending.remove(&id);
        if let Some(at) = flapping_timeout(&subject) {
            self.flapping_timeouts.remove(&(at, Arc::clone(&id)));
        }
        self.with_dependencies -= usize::from(!subject.depends_on.is_empty());
        self.awaiting_check -= usize::from(subject.awaits_check);
        Some(id)
    }

    /// The next `slice_size` of the subjects without an incident.
    pub(super) fn sweep(&mut self, slice_size: usize) -> Vec<Arc<str>> {
        let last_swept = self.last_swept.take();
        let unvisited = after_key(last_swept.as_deref());
        let mut unvisited = self.without_incidents.range::<str, _>(unvisited);
        let slice = Vec::from_iter(unvisited.by_ref().take(slice_size).cloned());
        self.last_swept = unvisited.next().and(slice.last()).cloned();
        slice
    }

    /// Whether [`Self::sweep`] has subjects left to visit.
    pub(super) const fn is_sweeping(&self) -> bool {
        self.last_swept.is_some()
    }

    /// Notes that a flapping target has changed its state, so that it is not stable for [`FLAPS_FOR`].
    pub(super) fn mark_unstable(&mut self, id: &Arc<str>, now: Time) {
        self.stable_at.insert(Arc::clone(id), now + FLAPS_FOR);
    }

    pub(super) fn mark_stable(&mut self, id: &str) {
        self.stable_at.remove(id);
    }

    pub(super) fn is_unstable(&self, id: &str) -> bool {
        self.stable_at.contains_key(id)
    }

    /// Returns the flapping targets that have now become stable.
    pub(super) fn expire_instability(&mut self, now: Time) -> Vec<Arc<str>> {
        let stable = self.stable_at.extract_if(.., |_, at| *at <= now);
        stable.map(|(id, _)| id).collect()
    }

    pub(super) fn next_stable_at(&self) -> Option<Time> {
        self.stable_at.values().min().copied()
    }

    pub(super) fn next_flapping_timeout(&self) -> Option<(Wall, Arc<str>)> {
        self.flapping_timeouts.first().cloned()
    }

    /// Applies those of the two timeouts of the flapping target `id` that have passed. Returns
    /// whether its outage has now lasted so long that it gets an alert of its own.
    pub(super) fn apply_flapping_timeouts(&mut self, id: &Arc<str>, wall: Wall) -> bool {
        let mut subject = Subject::clone(&self.by_id[id]);
        let needs_own_alert = subject.continues_until.take_if(|at| *at <= wall).is_some();

        let has_become_stable = subject.look_at.take_if(|at| *at <= wall).is_some();
        if has_become_stable {
            let incidents = std::mem::take(&mut subject.incidents).into_iter();
            subject.incidents = incidents.filter(|it| it.kind != Kind::Flapping).collect();
        }

        self.track(Arc::clone(id), Arc::new(subject));
        needs_own_alert
    }
}

/// The earlier of the two timeouts of a flapping target; `None` for any other subject.
fn flapping_timeout(subject: &Subject) -> Option<Wall> {
    let timeouts = [subject.continues_until, subject.look_at];
    timeouts.into_iter().flatten().min()
}

/// Lets subjects share the texts that many of them have, such as a reason or a label.
///
/// Each text has one place, which its hash selects, and displaces the text that was there. So the
/// size is bounded, and nothing needs to be cleaned up.
#[derive(Debug, Default)]
struct SharedTexts(Vec<Option<Arc<str>>>);

impl SharedTexts {
    fn share_texts_of(&mut self, subject: &mut Subject) {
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
