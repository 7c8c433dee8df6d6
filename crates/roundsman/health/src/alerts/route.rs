//! The first stage: finds the incidents that are due at one sink. `route/decide.rs` has the rules.
//!
//! A subject is routed when it or the sink's settings change. A decision is made again only if one of
//! its facts has changed or its time has come, so an outage that was sent costs nothing while it lasts.

mod decide;
mod dependents;
mod facts;
mod recoveries;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Time, Wall};
use model::alerting::{Kind, Patterns, Sink, Subject};

use super::agenda::lower;
use super::alert::{Alert, DeliveryRecord};
use super::context::Context;
use super::subjects::{Cursor, Subjects, after_key};
pub use decide::{Decision, Mute, Occasion, Wait};
pub(super) use facts::{Asker, Opening, Sources, is_routed};
pub(super) use recoveries::Course;

/// The subjects that are routed to one sink, and which of them need a new decision.
#[derive(Debug, Default)]
pub(super) struct Router {
    /// Each with the time at which its earliest [`Wait`] ends.
    routed: BTreeMap<Arc<str>, Option<Wall>>,
    timers: BTreeSet<(Wall, Arc<str>)>,
    /// The routed subjects that have changed, or that had a due alert at their last decision.
    unsettled: BTreeSet<Arc<str>>,
    next_scope: Scope,
    /// What all decisions of the last search had in common, and when it began.
    last_basis: (Basis, Wall),
    search: Option<Search>,
    /// By subject, the title of the silence that last suppressed its first alert.
    silenced_by: BTreeMap<Arc<str>, Arc<str>>,
    /// When the next periodic resend of all open incidents begins ([`Sink::repeat`]).
    repeat_at: Time,
    /// The incidents that have been delivered since the last one began.
    repeated: BTreeSet<(Arc<str>, Kind)>,
}

/// Which subjects a search visits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    Unsettled,
    Routed,
    /// All tracked subjects, which are routed again.
    #[default]
    Tracked,
}

/// The facts that concern every subject, so that a change needs all decisions to be made again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Basis {
    opening: Opening,
    silences_version: u64,
    awaits_targets: bool,
}

#[derive(Debug)]
struct Search {
    scope: Scope,
    last_visited: Option<Arc<str>>,
    /// The targets whose outage is due unless a dependency explains it.
    dependents: Vec<Arc<str>>,
}

/// The alerts that an evaluation has found so far.
#[derive(Debug, Default)]
pub(super) struct Due {
    pub(super) alerts: Vec<Alert>,
    /// When the next alert becomes due without further input.
    pub(super) next_at: Option<Wall>,
    /// Some incidents have not been matched against the silences yet, so their alerts may be missing.
    pub(super) is_incomplete: bool,
    /// The recheck of some target is under way. If it fails, its alert should share the message of
    /// the other new outages.
    pub(super) awaits_rechecks: bool,
}

impl Router {
    /// Has the next search route all subjects again.
    pub(super) const fn reroute(&mut self) {
        self.next_scope = Scope::Tracked;
    }

    /// Drops the state that only the sender needs.
    pub(super) fn reset(&mut self, now: Time) {
        *self = Self {
            silenced_by: std::mem::take(&mut self.silenced_by),
            repeat_at: now,
            ..Self::default()
        };
    }

    /// Routes a subject that has changed or was removed. Returns whether it is or was routed here.
    pub(super) fn route(
        &mut self,
        sink: &Sink,
        id: &Arc<str>,
        subject: Option<&Subject>,
        patterns: Patterns,
    ) -> bool {
        if self.next_scope == Scope::Tracked {
            return false;
        }
        if !subject.is_some_and(|subject| has_routed_incident(sink, subject, patterns)) {
            return self.remove(id);
        }
        self.routed.entry(Arc::clone(id)).or_default();
        self.unsettled.insert(Arc::clone(id));
        true
    }

    fn remove(&mut self, id: &Arc<str>) -> bool {
        let Some(timer) = self.routed.remove(id) else {
            return false;
        };
        if let Some(at) = timer {
            self.timers.remove(&(at, Arc::clone(id)));
        }
        self.unsettled.remove(id);
        true
    }

    /// Forgets a subject that is no longer tracked.
    pub(super) fn forget(&mut self, id: &str) {
        self.silenced_by.remove(id);
    }

    /// Begins a search. `changed` are the subjects whose records have changed since the last one.
    /// Returns whether all records must be visited too.
    pub(super) fn begin_search(
        &mut self,
        cx: &mut Context,
        sink: &Sink,
        opening: Opening,
        changed: BTreeSet<Arc<str>>,
    ) -> bool {
        let basis = Basis {
            opening,
            silences_version: cx.silences.version(),
            awaits_targets: cx.node.awaits_targets,
        };
        let (last_basis, last_wall) = std::mem::replace(&mut self.last_basis, (basis, cx.wall));
        let mut scope = std::mem::replace(&mut self.next_scope, Scope::Unsettled);
        // The timers assume that the wall clock only advances.
        if basis != last_basis || cx.wall < last_wall {
            scope = scope.max(Scope::Routed);
        }
        if let Some(abandoned) = self.search.take() {
            scope = scope.max(abandoned.scope);
        }
        if scope == Scope::Tracked {
            self.routed.clear();
            self.timers.clear();
            self.unsettled.clear();
        }

        let changed = changed
            .into_iter()
            .filter(|id| self.routed.contains_key(id));
        let expired = self.timers.iter().take_while(|(at, _)| *at <= cx.wall);
        self.unsettled
            .extend(changed.chain(expired.map(|(_, id)| Arc::clone(id))));
        self.search = Some(Search {
            scope,
            last_visited: None,
            dependents: Vec::new(),
        });

        let is_repeat_due = self.schedule_repeats(cx, sink);
        is_repeat_due || scope != Scope::Unsettled
    }

    /// Returns whether the next periodic resend of all open incidents begins now.
    fn schedule_repeats(&mut self, cx: &mut Context, sink: &Sink) -> bool {
        let Some(every) = sink.repeat else {
            return false;
        };
        let is_due = cx.now >= self.repeat_at;
        if is_due {
            self.repeat_at = cx.now + every;
            self.repeated.clear();
        }
        cx.agenda.evaluate_at(self.repeat_at);
        is_due
    }

    pub(super) const fn opening(&self) -> Opening {
        self.last_basis.0.opening
    }

    /// Adds the due alerts about the next `slice_size` subjects to `due`. Returns whether the search
    /// is finished.
    pub(super) fn search_slice(
        &mut self,
        sources: &mut Sources<'_>,
        slice_size: usize,
        due: &mut Due,
    ) -> bool {
        let Some(mut search) = self.search.take() else {
            return true;
        };
        let mut ids = self.unvisited(&search, sources.subjects, slice_size.saturating_add(1));
        let is_finished = ids.len() <= slice_size;
        ids.truncate(slice_size);

        let mut subjects = Cursor::new(sources.subjects.all());
        for id in &ids {
            let subject = subjects.get(id).expect("a routed subject is tracked");
            if search.scope == Scope::Tracked
                && !self.route(sources.sink, id, Some(subject), sources.patterns())
            {
                continue;
            }
            self.visit(sources, id, subject, &mut search, due);
        }

        if is_finished {
            drop_explained_outages(sources, &search.dependents, due);
            due.next_at = self.timers.first().map(|(at, _)| *at);
        } else {
            search.last_visited = ids.pop();
            self.search = Some(search);
        }
        is_finished
    }

    fn unvisited(&self, search: &Search, subjects: &Subjects, count: usize) -> Vec<Arc<str>> {
        let range = after_key(search.last_visited.as_deref());
        let ids: &mut dyn Iterator<Item = &Arc<str>> = match search.scope {
            Scope::Unsettled => &mut self.unsettled.range::<str, _>(range),
            Scope::Routed => &mut self.routed.range::<str, _>(range).map(|(id, _)| id),
            Scope::Tracked => &mut subjects.all().range::<str, _>(range).map(|(id, _)| id),
        };
        ids.take(count).cloned().collect()
    }

    /// Decides about each incident of one subject, and notes when that is needed again.
    fn visit(
        &mut self,
        sources: &mut Sources<'_>,
        id: &Arc<str>,
        subject: &Subject,
        search: &mut Search,
        due: &mut Due,
    ) {
        let mut is_settled = !sources.may_inherit(subject);
        let mut timer = None;
        for incident in &subject.incidents {
            match sources.decide(id, subject, incident, None) {
                Decision::Due(occasion) => {
                    is_settled = false;
                    due.alerts
                        .push(sources.alert(id, subject, incident, occasion));
                    if incident.kind == Kind::Outage && !subject.depends_on.is_empty() {
                        search.dependents.push(Arc::clone(id));
                    }
                }
                Decision::Wait(wait) => wait
                    .until()
                    .into_iter()
                    .for_each(|at| lower(&mut timer, at)),
                // The alert names the silence if it is sent after that has ended. A reminder does not.
                Decision::Muted(Mute::Silence(silence)) if incident.kind != Kind::Flapping => {
                    let sent = sources.sent(id, subject, incident);
                    if sent.is_none_or(|sent| !sent.is_delivered) {
                        let title = Arc::clone(silence.title());
                        self.silenced_by.insert(Arc::clone(id), title);
                    }
                }
                Decision::Muted(_) | Decision::Sent => {}
            }
        }

        let lacks_answer = std::mem::take(&mut sources.lacks_answer);
        due.is_incomplete |= lacks_answer;
        if is_settled && !lacks_answer {
            self.unsettled.remove(id);
        } else {
            self.unsettled.insert(Arc::clone(id));
        }
        self.set_timer(id, timer);
    }

    fn set_timer(&mut self, id: &Arc<str>, timer: Option<Wall>) {
        if let Some(Some(old)) = self.routed.insert(Arc::clone(id), timer) {
            self.timers.remove(&(old, Arc::clone(id)));
        }
        if let Some(at) = timer {
            self.timers.insert((at, Arc::clone(id)));
        }
    }

    /// Takes the title of the silence that has delayed the alert about `id`, for its message.
    pub(super) fn take_silenced_by(&mut self, id: &str) -> Option<Arc<str>> {
        self.silenced_by.remove(id)
    }

    /// Whether the sink has yet to get an open incident in this round of repeats. An alert that is
    /// about to be sent again anyway needs no repeat.
    pub(super) fn is_repeat_due(
        &self,
        sink: &Sink,
        id: &Arc<str>,
        record: &DeliveryRecord,
    ) -> bool {
        sink.repeat.is_some()
            && record.is_delivered
            && !self.repeated.contains(&(Arc::clone(id), record.kind))
    }

    /// Counts a delivered alert as its incident's repeat in this round.
    pub(super) fn note_repeated(&mut self, alert: &Alert) {
        self.repeated.insert(alert.incident());
    }
}

fn has_routed_incident(sink: &Sink, subject: &Subject, patterns: Patterns) -> bool {
    let mut incidents = subject.incidents.iter();
    incidents.any(|incident| is_routed(sink, subject, incident.kind, patterns))
}

/// Decides about the outages of `dependents` again with their causes, and drops those that are muted.
/// The causes are searched for all at once, so that a long chain is followed only once.
fn drop_explained_outages(sources: &mut Sources<'_>, dependents: &[Arc<str>], due: &mut Due) {
    let subjects = sources.subjects;
    let mut causes = sources.causes(dependents.iter());
    causes.retain(|id, cause| {
        let subject = &subjects.all()[id];
        let mut outage = subject.incident(Kind::Outage).into_iter();
        !outage.any(|it| {
            matches!(
                sources.decide(id, subject, it, Some(cause)),
                Decision::Due(_)
            )
        })
    });
    due.is_incomplete |= std::mem::take(&mut sources.lacks_answer);
    due.alerts
        .retain(|alert| alert.record.kind != Kind::Outage || !causes.contains_key(&alert.id));
}
