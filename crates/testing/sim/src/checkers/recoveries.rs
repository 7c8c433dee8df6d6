//! The times for which the manual lets an alert stay open although its problem is over.

use std::collections::{BTreeMap, BTreeSet};

use base::{Duration, Time};

use super::alerts::{TARGET_DOWN, WARNINGS};
use super::pairing::Incident;
use super::truth::{Truth, recovery_time, warning_wait};
use crate::record::State;
use crate::scenario::Action;
use crate::spans::{NEVER, Spans};

/// Three outages within this time are flapping, and a target that is up for as long is stable.
const FLAPPING_WINDOW: Duration = Duration::from_mins(10);
/// A flapping target's outage of this length may be notified again.
pub(super) const LASTING_OUTAGE: Duration = Duration::from_mins(2);
/// A warning that returns within this many checks stays open until as many are clean.
const STABLE_CHECKS: u32 = 20;
/// The recoveries of a group with this many targets wait for each other.
const LARGE_GROUP: usize = 5;

impl Truth<'_> {
    /// Returns the times from a target's third outage in ten minutes until it is stable.
    pub(super) fn flapping(&self, target: usize) -> Spans {
        let mut starts: BTreeMap<u32, Time> = BTreeMap::new();
        for event in self.record.nodes.iter().flat_map(|it| &it.events) {
            if event.target == target && event.to == Some(State::Down) && !event.was_down {
                let start = starts.entry(event.number).or_insert(event.at);
                *start = event.at.min(*start);
            }
        }
        let starts: Vec<Time> = starts.into_values().collect();
        let thirds = starts
            .windows(3)
            .filter(|it| it[2].since(it[0]) <= FLAPPING_WINDOW);
        let down = self.any_shows(target, |it| it.state == State::Down);
        Spans::after(thirds.map(|it| it[2]), FLAPPING_WINDOW)
            .extended_by(&down.recently(FLAPPING_WINDOW))
    }

    /// Returns the times at which the bounds for an incident's recovery begin again.
    pub(super) fn postponed(&self, incident: &Incident<'_>) -> Spans {
        let target = self.env.target(incident.name);
        let warning = WARNINGS
            .into_iter()
            .find(|(alertname, _)| *alertname == incident.alertname);

        match (target, warning) {
            (Some(target), Some((_, cause))) => self.recurring(target, cause),
            (Some(target), None) if incident.alertname == TARGET_DOWN => {
                self.flapping(target) | &self.recoveries_in_group(incident, target)
            }
            _ => Spans::default(),
        }
    }

    /// Returns the times that do not count towards the bounds for a warning's recovery, because the warning has
    /// returned soon after its end.
    fn recurring(&self, target: usize, cause: Action) -> Spans {
        let interval = self.longest(target, |edition| edition.interval);
        let warned = self.spans(cause, target);
        let clean = (self.healthy(target) & &self.any_runs()) - &warned;
        let stable = clean.held(interval * STABLE_CHECKS);

        let periods = warned.iter().zip(warned.iter().skip(1));
        let holds = periods.filter_map(|((_, ended), (returned, over))| {
            // The warning ends up to three checks after its cause, and returns at the first check or later.
            let is_soon = clean.length(ended, returned) <= interval * (STABLE_CHECKS + 3);
            let until = (stable.clone() & &Spans::since(over))
                .first()
                .unwrap_or(NEVER);

            // The bounds include the checks of an ordinary recovery.
            is_soon.then(|| (over, until - self.longest(target, recovery_time)))
        });

        holds.collect()
    }

    /// Returns how long the recovery of a warning may wait, because its key has other warnings.
    pub(super) fn recovery_wait(&self, incident: &Incident<'_>) -> Duration {
        let (opening, first) = incident.alerts[0];
        let has_others = self.alerts().any(|(request, alert)| {
            request.sink == opening.sink && alert.group == first.group && alert.key != first.key
        });

        let target = self.target_of(incident.alertname, incident.name);
        let waiting = target.filter(|_| incident.alertname != TARGET_DOWN && has_others);

        waiting.map_or(Duration::ZERO, |target| self.longest(target, warning_wait))
    }

    /// Returns the moments at which other targets of a large group recover, or can be checked again.
    fn recoveries_in_group(&self, incident: &Incident<'_>, target: usize) -> Spans {
        let (opening, first) = incident.alerts[0];
        let alerts = self
            .alerts()
            .filter(|(request, alert)| request.sink == opening.sink && alert.group == first.group);
        let alerts = Vec::from_iter(alerts);
        let members: BTreeSet<usize> = alerts
            .iter()
            .filter_map(|(_, it)| self.env.target(&it.name))
            .collect();
        if members.len() < LARGE_GROUP {
            return Spans::default();
        }
        let events = self.record.nodes.iter().flat_map(|it| &it.events);
        let recoveries = events.filter(|it| {
            it.to == Some(State::Up) && it.target != target && members.contains(&it.target)
        });

        // The end of a gap is no transition, so it has no event.
        let ends_of_gaps = alerts.iter().filter_map(|(request, alert)| {
            let other = self.env.target(&alert.name)?;
            let is_gap = alert.state == State::Unchecked && alert.end.is_none();
            (is_gap && other != target).then(|| self.end_of_gap(other, request.node, request.at))
        });

        let moments = recoveries.map(|event| event.at).chain(ends_of_gaps);
        Spans::after(moments, Duration::from_millis(1))
    }
}
