//! Incidents of nodes and zones. Any node may report a node or zone that it cannot reach.
//!
//! Only the return of a node, or its removal from the cluster, ends its incident. The caller
//! detects the absences.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Time, Wall};

use crate::alerts::{Subject, node_id, zone_as_node};
use crate::timing::{RESTART, STARTUP};

/// Why a node or a zone is absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Why {
    /// The description for the alert; `None` while the absence is only suspected.
    pub(crate) text: Option<Arc<str>>,
    /// The node's zone, if the whole zone is absent. The zone's alert then suppresses the node's alert.
    pub(crate) zone: Option<Arc<str>>,
}

#[derive(Debug)]
struct Absence {
    since: Wall,
    /// When the grace period ends and the absence may be notified.
    due: Time,
    why: Why,
    is_reported: bool,
}

/// The nodes and zones that are absent, by name.
#[derive(Debug, Default)]
pub(crate) struct Absences(BTreeMap<Arc<str>, Absence>);

impl Absences {
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Whether a node or zone that was known to be absent, not just suspected, is no longer in `absent`.
    pub(crate) fn has_returned(&self, absent: &BTreeMap<Arc<str>, Why>) -> bool {
        let mut before = self.0.iter();
        before.any(|(name, it)| it.why.text.is_some() && !absent.contains_key(name))
    }

    /// The alert id ([`node_id`]) and the start time of each confirmed absence.
    pub(crate) fn starts(&self) -> impl Iterator<Item = (Arc<str>, Wall)> {
        let certain = self.0.iter().filter(|(_, it)| it.why.text.is_some());
        certain.map(|(name, it)| (node_id(name), it.since))
    }

    /// The name, start and description of each absence that may be notified.
    pub(crate) fn reported(&self) -> impl Iterator<Item = (&Arc<str>, Wall, &Arc<str>)> {
        let reported = self.0.iter().filter(|(_, it)| it.is_reported);
        reported.filter_map(|(name, it)| Some((name, it.since, it.why.text.as_ref()?)))
    }

    /// Sets the nodes and zones that are absent now, and returns a [`Subject`] for each new or changed
    /// absence. `inherited` looks up the start time of an absence that began before this node restarted.
    pub(crate) fn update(
        &mut self,
        (now, wall): (Time, Wall),
        absent: BTreeMap<Arc<str>, Why>,
        inherited: impl Fn(&str) -> Option<Wall>,
    ) -> Vec<(Arc<str>, Subject)> {
        let mut before = std::mem::take(&mut self.0);
        let mut changed = Vec::new();
        for (name, why) in absent {
            let known = before.remove(&name);
            // If the reason for an absence changes before the absence is reported, restart the grace period.
            // For example, the reason changes when a dead node returns but is late with its checks.
            let is_same = |it: &&Absence| it.why == why || it.is_reported && why.text.is_some();
            let (since, due) = match known.as_ref().filter(is_same) {
                Some(known) => (known.since, known.due),
                None => {
                    let since = inherited(&node_id(&name)).map_or(wall, |it| it.min(wall));
                    let elapsed = Duration::from_millis(wall.0.abs_diff(since.0));
                    (since, now + RESTART.saturating_sub(elapsed).max(STARTUP))
                }
            };
            let is_reported = why.text.is_some() && due <= now;
            if known.is_none_or(|it| it.is_reported != is_reported || it.why.zone != why.zone) {
                let zone = why.zone.iter().map(|zone| node_id(&zone_as_node(zone)));
                let subject = Subject {
                    depends_on: zone.collect(),
                    rises_in: RESTART,
                    ..Subject::lost_node(&name, since, why.text.as_deref().unwrap_or(""))
                };
                let subject = if is_reported {
                    subject
                } else {
                    subject.pending()
                };
                changed.push((node_id(&name), subject));
            }
            self.0.insert(
                name,
                Absence {
                    since,
                    due,
                    why,
                    is_reported,
                },
            );
        }
        changed
    }
}
