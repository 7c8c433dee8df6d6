//! Remembers since when nodes and zones have been absent, and delays the alerts about them.
//! `nodes.rs` detects the absences and ends their incidents.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Time, Wall};

use crate::alerts::{Subject, node_id, zone_as_node};
use crate::timing::{RESTART, STARTUP};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Why {
    /// The description for the alert; `None` while the absence is not confirmed.
    pub(crate) text: Option<Arc<str>>,
    /// The node's zone, if all of it is absent. The zone's alert then suppresses the node's.
    pub(crate) lost_zone: Option<Arc<str>>,
}

impl Why {
    pub(super) const SUSPECTED: Self = Self {
        text: None,
        lost_zone: None,
    };

    const fn is_confirmed(&self) -> bool {
        self.text.is_some()
    }

    pub(super) fn make_unconfirmed(&mut self) {
        self.text = None;
    }
}

/// The inverse of [`node_id`], which puts one control character before the name.
pub(super) fn name_in_id(id: &str) -> &str {
    &id[1..]
}

/// A zone is alerted on like a node with a special name.
fn zone_subject_id(zone: &str) -> Arc<str> {
    node_id(&zone_as_node(zone))
}

#[derive(Debug)]
struct Absence {
    since: Wall,
    grace_ends_at: Time,
    why: Why,
    is_notifiable: bool,
}

impl Absence {
    fn new(why: Why, since: Wall, grace_ends_at: Time, now: Time) -> Self {
        Self {
            since,
            grace_ends_at,
            is_notifiable: why.is_confirmed() && grace_ends_at <= now,
            why,
        }
    }

    /// A reason that changes before the absence is notifiable restarts the grace period, as when a
    /// dead node returns but is late with its checks.
    fn continues_as(&self, why: &Why) -> bool {
        self.why == *why || (self.is_notifiable && why.is_confirmed())
    }

    /// Whether the change from `old` can start or stop an alert.
    fn alerts_differently_from(&self, old: &Self) -> bool {
        self.is_notifiable != old.is_notifiable || self.why.lost_zone != old.why.lost_zone
    }

    fn subject(&self, name: &Arc<str>) -> Subject {
        let lost_zone = self.why.lost_zone.as_deref().map(zone_subject_id);
        let description = self.why.text.as_deref().unwrap_or("");
        let subject = Subject {
            // If the node's whole zone is lost, the alert about the zone suppresses this one.
            depends_on: lost_zone.into_iter().collect(),
            // Nodes that were lost together may return a restart apart. Each recovery waits up to
            // that long, so that the recoveries share one message.
            rises_in: RESTART,
            ..Subject::lost_node(name, self.since, description)
        };
        if self.is_notifiable {
            subject
        } else {
            subject.pending()
        }
    }
}

/// The nodes and zones that are absent, by name.
///
/// An *absence* is a time in which a node is dead, late with its checks or isolated, or in which a
/// zone that targets need has no live node. A mere restart must not cause an alert, so its incident
/// is pending until the absence is *notifiable*: confirmed, and past a grace period of [`RESTART`].
#[derive(Debug, Default)]
pub(crate) struct Absences(BTreeMap<Arc<str>, Absence>);

impl Absences {
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Whether a node or zone with a confirmed absence is no longer in `absent`.
    pub(crate) fn has_any_returned(&self, absent: &BTreeMap<Arc<str>, Why>) -> bool {
        let mut before = self.0.iter();
        before.any(|(name, absence)| absence.why.is_confirmed() && !absent.contains_key(name))
    }

    /// The subject id and the start time of each confirmed absence.
    pub(crate) fn starts(&self) -> impl Iterator<Item = (Arc<str>, Wall)> {
        let confirmed = self
            .0
            .iter()
            .filter(|(_, absence)| absence.why.is_confirmed());
        confirmed.map(|(name, absence)| (node_id(name), absence.since))
    }

    /// The name, start and description of each absence that may be notified.
    pub(crate) fn notifiable(&self) -> impl Iterator<Item = (&Arc<str>, Wall, &Arc<str>)> {
        let notifiable = self.0.iter().filter(|(_, absence)| absence.is_notifiable);
        notifiable
            .filter_map(|(name, absence)| Some((name, absence.since, absence.why.text.as_ref()?)))
    }

    /// Records that exactly the nodes and zones in `absent` are missing now. Returns the id and the
    /// subject of each absence that is new, or that has changed in a way that affects its alert.
    ///
    /// `restored_start` looks up, by subject id, the start of an absence that began before this
    /// node restarted.
    pub(crate) fn update(
        &mut self,
        now: Time,
        wall: Wall,
        absent: BTreeMap<Arc<str>, Why>,
        restored_start: impl Fn(&str) -> Option<Wall>,
    ) -> Vec<(Arc<str>, Subject)> {
        let mut before = std::mem::take(&mut self.0);
        let mut changed = Vec::new();
        for (name, why) in absent {
            let previous = before.remove(&name);
            let continued = previous.as_ref().filter(|old| old.continues_as(&why));
            let absence = if let Some(old) = continued {
                Absence::new(why, old.since, old.grace_ends_at, now)
            } else {
                let restored = restored_start(&node_id(&name));
                let since = restored.map_or(wall, |start| start.min(wall));
                let grace_ends_at = now + grace_left(since, wall);
                Absence::new(why, since, grace_ends_at, now)
            };

            if previous.is_none_or(|old| absence.alerts_differently_from(&old)) {
                changed.push((node_id(&name), absence.subject(&name)));
            }
            self.0.insert(name, absence);
        }
        changed
    }
}

/// What is left at `wall` of the grace period of an absence that began at `since`. At least
/// [`STARTUP`] is left, so that a restarted node can find its peers first.
fn grace_left(since: Wall, wall: Wall) -> Duration {
    let elapsed = Duration::from_millis(wall.0.abs_diff(since.0));
    RESTART.saturating_sub(elapsed).max(STARTUP)
}
