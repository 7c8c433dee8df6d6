//! The course of a service on a status page. It is down whenever one of the targets that it had then was down.

use std::sync::Arc;

use base::Wall;

use super::{Course, State, Stretch};
use crate::ledger::{Caveat, Caveats, Phase, Profile, Span, Spans};

impl Course {
    /// Combines the courses of a service's targets, each with the times in which it belonged to the service.
    #[must_use]
    pub fn of_service(name: &str, members: &[(Self, &Spans)]) -> Self {
        let profile = Arc::new(Profile::named(name.into()));
        let clipped = members
            .iter()
            .map(|(course, times)| course.during(times, &profile));
        let mut courses = Vec::from_iter(clipped);
        // Merging in pairs keeps the cost near linear for a service of many targets.
        while courses.len() > 1 {
            let mut rest = courses.into_iter();
            courses = Vec::new();
            while let Some(first) = rest.next() {
                courses.push(match rest.next() {
                    Some(second) => first.worse(&second),
                    None => first,
                });
            }
        }
        courses.pop().unwrap_or_else(|| Self {
            stretches: vec![idle(Span::ALWAYS, &profile)],
            first_check: None,
            now: Wall(0),
        })
    }

    /// This course within `times`, under the service's profile.
    fn during(&self, times: &Spans, profile: &Arc<Profile>) -> Self {
        let mut stretches =
            Vec::from_iter(times.outside(Span::ALWAYS).map(|span| idle(span, profile)));
        for part in times.parts() {
            stretches.extend(self.overlapping(part).map(|it| Stretch {
                span: it.span.within(part),
                profile: Arc::clone(profile),
                ..it.clone()
            }));
        }
        stretches.sort_by_key(|it| it.span);
        let joined = times.parts().next().map(|it| it.from);
        let first_check = self
            .first_check
            .zip(joined)
            .map(|(checked, joined)| checked.max(joined));
        Self {
            stretches,
            first_check,
            now: self.now,
        }
    }

    fn worse(&self, other: &Self) -> Self {
        let now = self.now.min(other.now);
        let mut stretches: Vec<Stretch> = Vec::new();
        for own in &self.stretches {
            for theirs in other.overlapping(own.span) {
                let span = own.span.within(theirs.span);
                let mut caveats = Caveats(own.caveats.0 | theirs.caveats.0);
                let (worse, better) = if severity(&theirs.state) > severity(&own.state) {
                    (theirs, own)
                } else {
                    (own, theirs)
                };
                // A target that was not checked may have been down.
                let has_gap = matches!(better.state, State::Missing(late_at) if span.until.min(now.0) > late_at.max(span.from));
                caveats.mark(Caveat::Unchecked, has_gap);
                let exists = own.exists || theirs.exists;

                match stretches.last_mut() {
                    Some(last)
                        if (&last.state, last.caveats, last.exists)
                            == (&worse.state, caveats, exists) =>
                    {
                        last.span.until = span.until;
                    }
                    _ => stretches.push(Stretch {
                        span,
                        caveats,
                        exists,
                        ..worse.clone()
                    }),
                }
            }
        }

        let first_check = self.first_check.into_iter().chain(other.first_check).min();
        Self {
            stretches,
            first_check,
            now,
        }
    }
}

fn idle(span: Span, profile: &Arc<Profile>) -> Stretch {
    Stretch {
        span,
        state: State::Idle,
        caveats: Caveats::default(),
        profile: Arc::clone(profile),
        exists: false,
    }
}

/// Of two summaries, the one with the greater shares of downtime and then of observed time counts.
fn severity(state: &State) -> (u8, [i128; 2]) {
    let rank = match state {
        State::Idle => 0,
        State::Missing(_) => 1,
        State::Phase(Phase::MaintenanceUp) => 2,
        State::Phase(Phase::MaintenanceDown) => 3,
        State::Phase(Phase::Up) => 5,
        State::Phase(Phase::Down) => 7,
        State::Summary(whole, summary) => {
            let share = |phase: Phase| {
                (i128::from(summary.millis[phase as usize]) << 40) / i128::from(whole.length())
            };
            let down = share(Phase::Down);
            return (if down > 0 { 6 } else { 4 }, [down, share(Phase::Up)]);
        }
    };
    (rank, [0; 2])
}
