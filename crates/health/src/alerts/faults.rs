//! Faults of the checker itself, which would otherwise appear only in its log.
//!
//! The agent detects each [`Fault`] and reports whether it is present. Once a fault has lasted for [`FAULT_GRACE`],
//! the node publishes it under its own store key. Every node turns these entries into warnings, so that
//! whichever node sends to a sink can send them. A warning ends only when the agent reports that the fault is
//! over, or when the node is removed.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{Time, Wall};
use model::State;

use super::{Fault, Incident, Kind, Subject, fault_id};
use crate::timing::{FAULT_GRACE, GATHER, NEWS_MAX};

/// The longest description, in bytes.
const TEXT_MAX: usize = 2_000;

/// One node's published faults, each with its start and description.
type Entry = BTreeMap<Fault, (Wall, Arc<str>)>;

/// The agent's latest report about a fault.
#[derive(Debug)]
struct Report {
    /// The description of the fault; `None` while the fault is absent.
    text: Option<Arc<str>>,
    /// When the fault last appeared or disappeared.
    changed: Time,
    /// When the fault began. This is reset only if the fault returns after being over for at least [`FAULT_GRACE`].
    first_failure: Option<Time>,
}

/// This node's reports, and the published faults of all nodes.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    reports: BTreeMap<Fault, Report>,
    entries: BTreeMap<Arc<str>, Entry>,
    /// Nodes that have an entry but are not members, and since when.
    orphans: BTreeMap<Arc<str>, Time>,
}

impl Faults {
    /// Records the agent's report about a fault: its description, or `None` if the fault is absent.
    pub(crate) fn report(&mut self, now: Time, fault: Fault, text: Option<&str>) {
        let report = self.reports.entry(fault).or_insert(Report {
            text: None,
            changed: now,
            first_failure: None,
        });

        let was_present = report.text.is_some();
        let is_present = text.is_some();
        if is_present != was_present {
            // A fault that clears only briefly, as on a nearly full disk, keeps its start time.
            let is_new_fault =
                is_present && (report.first_failure.is_none() || report.is_over(now));
            if is_new_fault {
                report.first_failure = Some(now);
            }
            report.changed = now;
        }
        report.text = text.map(|text| text[..text.floor_char_boundary(TEXT_MAX)].into());
    }

    /// Restarts the wait before a failure of target discovery raises a warning. Call this while the node is
    /// disconnected: discovery is expected to fail then, and the warning could only arrive after the fault.
    pub(crate) fn disconnected(&mut self, now: Time) {
        if let Some(report) = self.reports.get_mut(&Fault::Discovery) {
            report.first_failure = report.first_failure.and(Some(now));
        }
    }

    /// The new value of this node's store entry, if its faults have changed. After a restart, a stored fault
    /// stays in the entry until the agent reports that it is over.
    pub(crate) fn changed_entry(&self, me: &str, now: Time, wall: Wall) -> Option<Vec<u8>> {
        let before = self.entries.get(me).cloned().unwrap_or_default();
        let mut entry = before.clone();

        for (fault, report) in &self.reports {
            let lasted = now.since(report.first_failure.unwrap_or(now));
            match (&report.text, entry.get_mut(fault)) {
                // A published fault continues, perhaps with another description.
                (Some(text), Some((_, published_text))) => *published_text = Arc::clone(text),
                // A new fault has lasted long enough to be published.
                (Some(text), None) if lasted >= FAULT_GRACE && !self.is_shared(*fault, text) => {
                    let millis = i64::try_from(lasted.as_millis()).unwrap_or(i64::MAX);
                    let began = Wall(wall.0.saturating_sub(millis));
                    entry.insert(*fault, (began, Arc::clone(text)));
                }
                // A published fault has been absent long enough to be withdrawn.
                (None, Some(_)) if report.is_over(now) => {
                    entry.remove(fault);
                }
                (Some(_), None) | (None, _) => {}
            }
        }

        (entry != before).then(|| encode(&entry))
    }

    /// Whether another node has already published the same discovery fault, so that one warning suffices.
    fn is_shared(&self, fault: Fault, text: &Arc<str>) -> bool {
        let mut published = self.entries.values().filter_map(|entry| entry.get(&fault));
        fault == Fault::Discovery && published.any(|(_, other)| other == text)
    }

    /// Applies the stored values of a node's entry. Returns the alert id and the new state of each fault that
    /// has changed. The state is `None` if the node was removed.
    pub(crate) fn apply_stored(
        &mut self,
        node: &Arc<str>,
        values: &[Vec<u8>],
        wall: Wall,
    ) -> Vec<(Arc<str>, Option<Arc<Subject>>)> {
        let mut entry = Entry::new();
        for value in values {
            // If the value is corrupt, ignore the error and keep the faults decoded up to that point.
            let _ = decode_into(&mut entry, value);
        }

        let is_removed = values.is_empty();
        let before = self.entries.remove(node).unwrap_or_default();
        let mut subjects = Vec::new();
        for &fault in Fault::ALL {
            if before.get(&fault) == entry.get(&fault) {
                continue;
            }
            let mut subject = match entry.get(&fault) {
                Some((began, text)) => subject_with_fault(node, fault, *began, text),
                None => Subject::returned_node(node, wall),
            };
            subject.rises_in = GATHER;
            let state = (!is_removed).then(|| Arc::new(subject));
            subjects.push((fault_id(node, fault), state));
        }

        if !is_removed {
            self.entries.insert(Arc::clone(node), entry);
        }
        subjects
    }

    /// Whether a node has an entry in the store.
    pub(crate) fn has_entry(&self, node: &str) -> bool {
        self.entries.contains_key(node)
    }

    /// The nodes whose entries are to be deleted because they have not been members for
    /// [`NEWS_MAX`], for example after a rename.
    pub(crate) fn orphans(&mut self, now: Time, is_member: impl Fn(&str) -> bool) -> Vec<Arc<str>> {
        let since = |node| self.orphans.get(node).copied().unwrap_or(now);
        let unknown = self.entries.keys().filter(|node| !is_member(node));
        self.orphans = unknown
            .map(|node| (Arc::clone(node), since(node)))
            .collect();

        let all = self.orphans.iter();
        let expired = all.filter(|(_, since)| now.since(**since) >= NEWS_MAX);
        expired.map(|(node, _)| Arc::clone(node)).collect()
    }
}

impl Report {
    fn is_over(&self, now: Time) -> bool {
        self.text.is_none() && now.since(self.changed) >= FAULT_GRACE
    }
}

fn subject_with_fault(node: &Arc<str>, fault: Fault, began: Wall, text: &Arc<str>) -> Subject {
    Subject {
        state: State::Up,
        detail: Some(Arc::clone(text)),
        incidents: [Incident::warning(Kind::Fault(fault), began)].into(),
        ..Subject::lost_node(node, began, "")
    }
}

fn encode(entry: &Entry) -> Vec<u8> {
    let mut w = Writer::new();
    for (fault, (began, text)) in entry {
        w.field(1, |w| {
            w.number(Kind::Fault(*fault).number());
            w.signed(began.0);
            w.bytes(text.as_bytes());
        });
    }
    w.finish()
}

/// Decodes a stored value and adds its faults to `entry`. Among concurrent values, the earliest start wins.
fn decode_into(entry: &mut Entry, value: &[u8]) -> Result<(), DecodeError> {
    let mut r = Reader::new(value);
    while let Some((tag, mut field)) = r.field()? {
        if tag != 1 {
            continue;
        }
        if let Some(Kind::Fault(fault)) = Kind::from_number(field.number()?) {
            let read = (Wall(field.signed()?), Arc::from(field.text()?));
            let earliest = entry.entry(fault).or_insert_with(|| read.clone());
            *earliest = read.min(earliest.clone());
        }
    }
    Ok(())
}
