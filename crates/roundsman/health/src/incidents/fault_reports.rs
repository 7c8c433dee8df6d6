//! Turns the faults that the agent reports into warnings. They would otherwise appear only in the
//! log.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Time, Wall};
use model::State;

use crate::alerts::{Fault, Incident, Kind, Subject, fault_id};
use crate::timing::{FAULT_GRACE, GATHER, PROPAGATION_MAX};

/// How long the entry of a node that is not a member is kept. The entry may arrive before the news
/// that its node has joined, and this is the longest wait for such news.
const ORPHAN_GRACE: Duration = PROPAGATION_MAX;

/// How long it takes to notice that a fault is over: the time in which the nodes report. This only
/// describes the subject. `warning_wait` decides how long a fault's recovery waits.
const RECOVERY_NOTICED_WITHIN: Duration = GATHER;

/// The tag of the field that holds one fault in a stored entry.
const FAULT_TAG: u64 = 1;

/// One node's published faults, each with its start and description.
type Entry = BTreeMap<Fault, (Wall, Arc<str>)>;

/// How far the warning about a fault has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultDelivery {
    /// No node has published the fault, or a sink has yet to receive the warning.
    Pending,
    /// The sinks have received this node's warning.
    Own,
    /// The sinks have received a peer's warning, and this node has published none.
    Peer,
}

/// The agent's latest report about a fault.
#[derive(Debug)]
struct Report {
    /// The description of the fault; `None` while the fault is absent.
    text: Option<Arc<str>>,
    /// When the fault last appeared or disappeared.
    changed: Time,
    /// When the fault began; `None` if it has never been present. This is reset only if the fault
    /// returns after being over for at least [`FAULT_GRACE`].
    first_failure: Option<Time>,
}

/// This node's reports, and the published faults of all nodes.
///
/// A *fault* is a failure of the checker itself, such as a full disk. Once it has lasted for
/// [`FAULT_GRACE`], the node publishes it in its entry in the store, so that whichever node
/// notifies a sink can warn of it. The warning ends only when the agent reports that the fault is
/// over, or when the node is removed.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    reports: BTreeMap<Fault, Report>,
    entries: BTreeMap<Arc<str>, Entry>,
    /// Nodes that have an entry but are not members, and since when.
    orphans: BTreeMap<Arc<str>, Time>,
}

impl Faults {
    /// `text` describes the fault, and is `None` if it is absent.
    pub(crate) fn report(&mut self, now: Time, fault: Fault, text: Option<&str>) {
        let report = self.reports.entry(fault).or_insert(Report {
            text: None,
            changed: now,
            first_failure: None,
        });

        let was_present = report.text.is_some();
        let is_present = text.is_some();

        // A fault that has cleared only briefly, as on a nearly full disk, keeps its start time.
        let has_appeared = is_present && !was_present;
        if has_appeared && (report.first_failure.is_none() || report.is_over(now)) {
            report.first_failure = Some(now);
        }
        if is_present != was_present {
            report.changed = now;
        }
        report.text = text.map(Arc::from);
    }

    /// Restarts the wait before a failure of target discovery raises a warning. Call this while the
    /// node is disconnected: discovery is expected to fail then, and the warning could only arrive
    /// after the fault.
    pub(crate) fn disconnected(&mut self, now: Time) {
        if let Some(report) = self.reports.get_mut(&Fault::Discovery) {
            report.first_failure = report.first_failure.map(|_| now);
        }
    }

    /// Returns the encoded list of this node's faults, if it differs from the published one. After
    /// a restart, a published fault stays in the list until the agent reports that it is over.
    pub(crate) fn changed_entry(&self, me: &str, now: Time, wall: Wall) -> Option<Vec<u8>> {
        let published = self.entries.get(me).cloned().unwrap_or_default();
        let mut entry = published.clone();

        for (fault, report) in &self.reports {
            let Some(text) = &report.text else {
                // Withdraw the fault once it has stayed away for long enough.
                if report.is_over(now) {
                    entry.remove(fault);
                }
                continue;
            };

            if let Some((_began, published_text)) = entry.get_mut(fault) {
                *published_text = Arc::clone(text);
                continue;
            }

            let lasted = now.since(report.first_failure.unwrap_or(now));
            if lasted >= FAULT_GRACE && !self.is_published_by_peer(*fault, text) {
                let began = earlier_by(wall, lasted);
                entry.insert(*fault, (began, Arc::clone(text)));
            }
        }

        (entry != published).then(|| encode(&entry))
    }

    /// Whether a peer has published the same fault, and one warning suffices for the cluster.
    fn is_published_by_peer(&self, fault: Fault, text: &Arc<str>) -> bool {
        let mut published = self.entries.values().filter_map(|entry| entry.get(&fault));
        match fault {
            Fault::Discovery | Fault::Sink => published.any(|(_, other)| other == text),
            Fault::ReadsClosed => published.next().is_some(),
            _ => false,
        }
    }

    pub(crate) fn publishers(&self, fault: Fault) -> impl Iterator<Item = &Arc<str>> {
        let entries = self.entries.iter();
        entries.filter_map(move |(node, entry)| entry.contains_key(&fault).then_some(node))
    }

    /// Applies the concurrent `values` of a node's entry, of which a removed node has none. Returns
    /// the id and the new subject of each changed fault. The subject is `None` if the node was
    /// removed.
    pub(crate) fn apply_stored(
        &mut self,
        node: &Arc<str>,
        values: &[Vec<u8>],
        wall: Wall,
    ) -> Vec<(Arc<str>, Option<Arc<Subject>>)> {
        if values.is_empty() {
            return self.forget_node(node);
        }

        let old_entry = self.entries.get(node);
        let new_entry = decode_entry(values);

        let mut changes = Vec::new();
        for &fault in Fault::ALL {
            let old = old_entry.and_then(|entry| entry.get(&fault));
            let new = new_entry.get(&fault);
            if new == old {
                continue;
            }

            let subject = match new {
                Some((began, text)) => subject_with_fault(node, fault, *began, text),
                None => subject_without_fault(node, wall),
            };
            changes.push((fault_id(node, fault), Some(Arc::new(subject))));
        }

        self.entries.insert(Arc::clone(node), new_entry);
        changes
    }

    /// Forgets a removed node's entry. Returns the id of each of its faults, without a subject.
    fn forget_node(&mut self, node: &Arc<str>) -> Vec<(Arc<str>, Option<Arc<Subject>>)> {
        let entry = self.entries.remove(node).unwrap_or_default();
        Fault::ALL
            .iter()
            .filter(|fault| entry.contains_key(fault))
            .map(|fault| (fault_id(node, *fault), None))
            .collect()
    }

    pub(crate) fn has_entry(&self, node: &str) -> bool {
        self.entries.contains_key(node)
    }

    /// Returns the nodes with an entry that have not been members for [`ORPHAN_GRACE`], as after a
    /// rename.
    pub(crate) fn track_orphans(
        &mut self,
        now: Time,
        is_member: impl Fn(&str) -> bool,
    ) -> Vec<Arc<str>> {
        let previous_orphans = std::mem::take(&mut self.orphans);
        let mut expired = Vec::new();
        for node in self.entries.keys().filter(|node| !is_member(node)) {
            let orphaned_at = previous_orphans.get(node).copied().unwrap_or(now);
            self.orphans.insert(Arc::clone(node), orphaned_at);
            if now.since(orphaned_at) >= ORPHAN_GRACE {
                expired.push(Arc::clone(node));
            }
        }
        expired
    }
}

impl Report {
    /// Whether the fault has been absent for long enough that its warning ends.
    fn is_over(&self, now: Time) -> bool {
        self.text.is_none() && now.since(self.changed) >= FAULT_GRACE
    }
}

fn subject_with_fault(node: &Arc<str>, fault: Fault, began: Wall, text: &Arc<str>) -> Subject {
    Subject {
        state: State::Up,
        detail: Some(Arc::clone(text)),
        incidents: [Incident::warning(Kind::Fault(fault), began)].into(),
        rises_in: RECOVERY_NOTICED_WITHIN,
        ..Subject::lost_node(node, began, "")
    }
}

/// The subject has no incident, which ends the warning.
fn subject_without_fault(node: &Arc<str>, wall: Wall) -> Subject {
    Subject {
        rises_in: RECOVERY_NOTICED_WITHIN,
        ..Subject::returned_node(node, wall)
    }
}

fn earlier_by(wall: Wall, duration: Duration) -> Wall {
    let millis = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    Wall(wall.0.saturating_sub(millis))
}

fn encode(entry: &Entry) -> Vec<u8> {
    let mut w = Writer::new();
    for (fault, (began, text)) in entry {
        w.field(FAULT_TAG, |w| {
            w.number(Kind::Fault(*fault).number());
            w.signed(began.0);
            w.bytes(text.as_bytes());
        });
    }
    w.finish()
}

fn decode_entry(values: &[Vec<u8>]) -> Entry {
    let mut entry = Entry::new();
    for value in values {
        // If the value is corrupt, ignore the error and keep the faults decoded up to that point.
        let _ = decode_into(&mut entry, value);
    }
    entry
}

/// Among concurrent values, the earliest start wins.
fn decode_into(entry: &mut Entry, value: &[u8]) -> Result<(), DecodeError> {
    let mut r = Reader::new(value);
    while let Some((tag, mut field)) = r.field()? {
        if tag != FAULT_TAG {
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
