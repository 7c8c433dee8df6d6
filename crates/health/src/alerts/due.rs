//! What is left to tell a sink: the difference between how things are and what it has heard.
//!
//! Start reading at [`Sight::begins`] and [`Sight::ends`]. Does not know who sends, or when.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Time, Wall};

use super::delivery::Delivery;
use super::plan::Sink;
use super::quiet::Quiet;
use super::subject::{CERTAIN, Kind, Subject, Trouble, after, is_node};
use super::told::Told;
use super::warning::STEPS;

/// An outage of a target that flaps is told by itself once it lasts so long.
const STAYS: Duration = Duration::from_mins(2);

/// Clocks of nodes differ by less.
const AHEAD: Duration = Duration::from_mins(10);

/// The current state that delivery records are compared with.
pub(super) struct Sight<'a> {
    pub(super) subjects: &'a BTreeMap<Arc<str>, Arc<Subject>>,
    /// Recently recovered subjects, with the time of recovery.
    pub(super) returned: &'a BTreeMap<Arc<str>, Time>,
    pub(super) quiet: &'a Quiet,
    pub(super) now: Time,
    pub(super) wall: Wall,
}

/// Troubles that are to be told, each as it will be recorded.
#[derive(Debug, Default)]
pub(super) struct Begins {
    pub(super) items: Vec<(Arc<str>, Told)>,
    /// What silences hold back: of which subject, and what the silence is called.
    pub(super) held: Vec<(Arc<str>, Arc<str>)>,
    /// When more becomes due without further input.
    pub(super) next: Option<Wall>,
}

impl Begins {
    fn wake(&mut self, at: Wall) {
        self.next = Some(self.next.map_or(at, |next| next.min(at)));
    }
}

impl Sight<'_> {
    /// Current troubles that are unsent, unacknowledged, escalated or due for a reminder.
    pub(super) fn begins(&self, sink: &Sink, delivery: &Delivery) -> Begins {
        let mut begins = Begins::default();
        for (id, subject) in self.subjects {
            for trouble in &subject.troubles {
                self.consider(sink, delivery, (id, subject, trouble), &mut begins);
            }
        }
        begins
    }

    fn consider(
        &self,
        sink: &Sink,
        delivery: &Delivery,
        (id, subject, trouble): (&Arc<str>, &Subject, &Trouble),
        begins: &mut Begins,
    ) {
        // Both sides of a partition may have left a record; use the most advanced.
        let told = delivery.told.get(id).into_iter().flatten();
        let told = told.copied().filter(|told| told.is(trouble));
        let told = told.max_by_key(|told| (told.is_heard, told.level, told.at));
        let is_for_it = || {
            let mut of = sink.of.iter();
            of.all(|m| m.holds(subject, trouble.kind, self.quiet.patterns))
        };
        if !hears(sink, subject, trouble) || !is_for_it() {
            return;
        }
        let due = match told {
            Some(told) if !told.is_heard || trouble.level > told.level => Wall(i64::MIN),
            Some(told) => match sink.remind {
                // Certificates have their own reminder schedule, `STEPS`.
                Some(remind) if trouble.kind != Kind::Certificate => after(told.at, remind),
                _ => return,
            },
            None if sink.after.is_zero() => Wall(i64::MIN),
            None if trouble.kind == Kind::Certificate => after(step(trouble), sink.after),
            // The start is far in the future, so the writer's clock was wrong: do not wait for it.
            None if trouble.began > after(self.wall, AHEAD) => Wall(i64::MIN),
            None => after(trouble.began, sink.after),
        };
        if due > self.wall {
            return begins.wake(due);
        }
        if let Some(until) = self.explained_until(sink, subject, trouble) {
            return begins.wake(until);
        }
        if let Some(silence) = self.quiet.over(subject, trouble.kind, self.wall) {
            begins.wake(silence.until);
            if told.is_none_or(|told| !told.is_heard) {
                let title = Arc::clone(silence.title());
                begins.held.push((Arc::clone(id), title));
            }
            return;
        }
        let fresh = Told {
            kind: trouble.kind,
            began: trouble.began,
            level: trouble.level,
            is_heard: false,
            at: self.wall,
            times: 0,
            group: 0,
        };
        let told = told.map_or(fresh, |told| Told {
            level: trouble.level,
            times: if is_worse(trouble, &told) {
                0
            } else {
                told.times
            },
            ..told
        });
        begins.items.push((Arc::clone(id), told));
    }

    /// Until when an outage is suppressed because the subject flaps, or a dependency is down or has
    /// just recovered.
    fn explained_until(&self, sink: &Sink, subject: &Subject, trouble: &Trouble) -> Option<Wall> {
        if trouble.kind != Kind::Outage {
            return None;
        }
        let lasts_long = after(trouble.began, STAYS);
        if is_flapping(sink, subject) && lasts_long > self.wall {
            return Some(lasts_long);
        }
        let mut until = None;
        for parent in &subject.depends_on {
            let is_out = self.subjects.get(parent).is_some_and(|parent| {
                // Two targets that depend on each other must not suppress each other.
                parent.trouble(Kind::Outage).is_some() && !parent.depends_on.contains(&subject.name)
            });
            if is_out {
                // No timer is needed: the dependency's recovery triggers an evaluation.
                return Some(Wall(i64::MAX));
            }
            if let Some(at) = self.returned.get(parent) {
                let since = self.now.since(*at);
                if since < subject.rises_in {
                    until = until.max(Some(after(self.wall, subject.rises_in - since)));
                }
            }
        }
        until
    }

    /// Delivery records whose trouble has ended.
    pub(super) fn ends(&self, sink: &Sink, delivery: &Delivery) -> Vec<(Arc<str>, Told)> {
        let mut ends = Vec::new();
        for (id, all) in &delivery.told {
            let subject = self.subjects.get(id);
            for told in all {
                // A node that has just started does not know yet which nodes are missing.
                let is_open = subject.is_none() && is_node(id);
                let lasts = is_open
                    || subject.is_some_and(|subject| {
                        let was_short = after(told.began, STAYS) > subject.since;
                        let hides = told.kind == Kind::Outage && is_flapping(sink, subject);
                        hides && was_short
                            || subject.troubles.iter().any(|trouble| told.is(trouble))
                    });
                if !lasts {
                    ends.push((Arc::clone(id), *told));
                }
            }
        }
        ends
    }
}

/// When the trouble of a certificate came to its present level: so many days before the certificate
/// ends. The first level begins on a day that the target chooses and that is not known here; it is
/// taken to begin with the second.
fn step(trouble: &Trouble) -> Wall {
    let passed = usize::from(trouble.level).saturating_sub(2);
    let days = STEPS[passed.min(STEPS.len() - 1)];
    Wall(
        trouble
            .began
            .0
            .saturating_sub(i64::try_from(days * 86_400_000).unwrap_or(i64::MAX)),
    )
}

/// Whether an outage sent as unconfirmed is now confirmed, which is not counted as a reminder.
fn is_worse(trouble: &Trouble, told: &Told) -> bool {
    trouble.kind == Kind::Outage && trouble.level > told.level
}

/// A sink that hears of warnings hears that a target flaps instead of each of its outages.
fn is_flapping(sink: &Sink, subject: &Subject) -> bool {
    sink.hears.warning && subject.trouble(Kind::Flapping).is_some()
}

const fn hears(sink: &Sink, subject: &Subject, trouble: &Trouble) -> bool {
    let hears = sink.hears;
    match trouble.kind {
        Kind::Outage if subject.is_node => hears.unknown,
        Kind::Outage if trouble.level >= CERTAIN => hears.down,
        Kind::Outage => hears.unknown,
        Kind::Flapping | Kind::Certificate | Kind::Slow => hears.warning,
    }
}
