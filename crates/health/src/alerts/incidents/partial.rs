//! Keeps the warning about a partial outage open under one key while it comes and goes.
//!
//! This is the rule of `recurrence.rs` for a target that has no checks of its own, so it counts intervals. The
//! stored warning ends as usual, because verdicts and status pages depend on it. Only its alert stays open, as a
//! pending incident, which causes neither reminders nor a recovery. A restart merely lets that alert end early.

use std::collections::BTreeMap;

use base::{Slot, Time};
use model::State;

use super::recurrence::CHECKS;
use crate::alerts::{Condition, Incident, Kind, PENDING, Subject};

#[derive(Debug)]
struct Episode {
    incident: Incident,
    /// The warning has returned soon after its end.
    is_recurring: bool,
    has_ended: bool,
    /// When the episode is over unless the target fails again; `None` while it fails from any zone.
    stable_at: Option<Time>,
}

/// The targets that have a partial outage, or have had one recently.
#[derive(Debug, Default)]
pub(super) struct PartialOutages(BTreeMap<Slot, Episode>);

impl PartialOutages {
    pub(super) fn forget(&mut self, slot: Slot) {
        self.0.remove(&slot);
    }

    /// Follows a target's warning, and adds a pending one to `subject` while its alert must stay open.
    /// `is_clean` says that no zone sees the target fail.
    pub(super) fn apply(&mut self, now: Time, slot: Slot, subject: &mut Subject, is_clean: bool) {
        if !subject.is_overall || subject.state == State::Paused {
            return self.forget(slot);
        }

        let Some(incident) = subject.incident(Kind::Condition(Condition::Partial)) else {
            return self.hold(now, slot, subject, is_clean);
        };

        let known = self.0.get(&slot);
        let episode = Episode {
            incident: incident.clone(),
            is_recurring: known.is_some_and(|known| known.is_recurring || known.has_ended),
            has_ended: false,
            stable_at: None,
        };
        self.0.insert(slot, episode);
    }

    fn hold(&mut self, now: Time, slot: Slot, subject: &mut Subject, is_clean: bool) {
        let Some(episode) = self.0.get_mut(&slot) else {
            return;
        };

        let wait = subject.interval * u32::from(CHECKS);
        let stable_at = episode.stable_at.unwrap_or(now + wait);
        episode.stable_at = (is_clean && subject.state == State::Up).then_some(stable_at);
        episode.has_ended = true;

        if episode.is_recurring {
            let pending = Incident {
                level: PENDING,
                ..episode.incident
            };
            let others = subject.incidents.iter().cloned();
            subject.incidents = others.chain([pending]).collect();
        }
    }

    /// Ends the episodes of the targets that have become stable, and returns those targets.
    pub(super) fn take_stable(&mut self, now: Time) -> impl Iterator<Item = Slot> {
        let is_stable = move |episode: &Episode| episode.stable_at.is_some_and(|at| at <= now);
        let ended = self.0.extract_if(.., move |_, episode| is_stable(episode));

        ended.map(|(slot, _)| slot)
    }
}
