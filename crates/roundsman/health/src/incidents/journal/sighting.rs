//! The entries about incidents that no status records: gaps, lost nodes, lost zones and uplink losses.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Wall;
use base::wire::{DecodeError, Reader, Writer};
use model::alerting::{AlertReason, Subject};

use super::{Acknowledgement, Ending, Incident, IncidentKind, Notification, Observation};

const CAUSE_MAX: usize = 512;
/// The position of an ending is its stored number.
const ENDINGS: [Ending; 5] = [
    Ending::Unknown,
    Ending::Recovered,
    Ending::Paused,
    Ending::Deleted,
    Ending::Down,
];

/// What an incident is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Topic {
    pub(crate) kind: IncidentKind,
    /// The name of the target, node or zone.
    pub(crate) name: Arc<str>,
    /// The lost path of an uplink incident.
    pub(super) path: Option<Arc<str>>,
}

impl Topic {
    pub(crate) fn new(kind: IncidentKind, name: &Arc<str>) -> Self {
        Self {
            kind,
            name: Arc::clone(name),
            path: None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cause {
    summary: Arc<str>,
    /// This may quote the output of a plugin, so readers get it as private text.
    detail: Option<Arc<str>>,
}

impl Cause {
    pub(crate) fn new(summary: &Arc<str>) -> Self {
        Self {
            summary: Arc::clone(summary),
            detail: None,
        }
    }

    pub(crate) fn of(subject: &Subject) -> Self {
        match &subject.detail {
            // This detail repeats the reason, and only adds the zones.
            Some(detail) if subject.typed_reason == AlertReason::NO_LIVE_NODE => Self::new(detail),
            detail => Self {
                detail: detail.clone(),
                ..Self::new(&subject.reason)
            },
        }
    }
}

/// Identifies a sighting by its topic and its start.
pub(super) type SightingId = (Topic, Wall);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SightingFact {
    /// This node observes the incident, with this cause.
    Seen(Arc<str>, Cause),
    Ended(Ending),
    Notified(Notification),
    Acknowledged(Acknowledgement),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SightingEntry {
    pub(super) id: SightingId,
    pub(super) at: Wall,
    pub(super) fact: SightingFact,
}

impl SightingEntry {
    /// The first three values are those of every entry, so that a reader of incidents can skip this one.
    pub(super) fn encode(&self) -> Vec<u8> {
        let (topic, began) = &self.id;
        let tag = match self.fact {
            SightingFact::Seen(..) => 5,
            SightingFact::Ended(_) => 6,
            SightingFact::Notified(_) => 7,
            SightingFact::Acknowledged(_) => 8,
        };

        let mut w = Writer::new();
        w.field(tag, |w| {
            w.bytes(topic.name.as_bytes());
            w.signed(began.0);
            w.signed(self.at.0.wrapping_sub(began.0));
            w.number(topic.kind as u64);
            w.bytes(topic.path.as_deref().unwrap_or_default().as_bytes());
            match &self.fact {
                SightingFact::Seen(node, cause) => {
                    w.bytes(node.as_bytes());
                    for text in [&*cause.summary, cause.detail.as_deref().unwrap_or_default()] {
                        w.bytes(&text.as_bytes()[..text.floor_char_boundary(CAUSE_MAX)]);
                    }
                }
                SightingFact::Ended(ending) => {
                    w.number(ENDINGS.iter().position(|it| it == ending).unwrap_or(0) as u64);
                }
                SightingFact::Notified(notification) => notification.encode(w),
                SightingFact::Acknowledged(acknowledgement) => acknowledgement.encode(w),
            }
        });
        w.finish()
    }

    /// The entries of a record whose kind and name are wanted. Those of a newer release are skipped.
    pub(super) fn all(
        record: &[u8],
        is_wanted: impl Fn(IncidentKind, &str) -> bool,
    ) -> impl Iterator<Item = Self> {
        let mut r = Reader::new(record);
        let fields = std::iter::from_fn(move || r.field().ok()?);
        fields.filter_map(move |(tag, field)| Self::decode(tag, field, &is_wanted).ok()?)
    }

    fn decode(
        tag: u64,
        mut r: Reader<'_>,
        is_wanted: impl Fn(IncidentKind, &str) -> bool,
    ) -> Result<Option<Self>, DecodeError> {
        let name = r.text()?;
        let began = r.signed()?;
        let offset = r.signed()?;
        let kind = IncidentKind::ALL.get(usize::from(r.small::<u8>("kind")?));
        let Some(&kind) = kind.filter(|kind| is_wanted(**kind, name)) else {
            return Ok(None);
        };

        let path = Some(r.text()?).filter(|it| !it.is_empty()).map(Arc::from);
        let fact = match tag {
            5 => {
                let node = r.text()?.into();
                let summary = r.text()?.into();
                let detail = Some(r.text()?).filter(|it| !it.is_empty()).map(Arc::from);
                SightingFact::Seen(node, Cause { summary, detail })
            }
            6 => {
                let ending = ENDINGS.get(usize::from(r.small::<u8>("ending")?));
                SightingFact::Ended(ending.copied().unwrap_or(Ending::Unknown))
            }
            7 => SightingFact::Notified(Notification::decode(&mut r)?),
            8 => SightingFact::Acknowledged(Acknowledgement::decode(&mut r)?),
            _ => return Ok(None),
        };

        let name = name.into();
        Ok(Some(Self {
            id: (Topic { kind, name, path }, Wall(began)),
            at: Wall(began.wrapping_add(offset)),
            fact,
        }))
    }
}

/// An incident as one node has observed it. Readers join the sightings that overlap.
///
/// It is the sum of its entries, which does not depend on their order.
#[derive(Clone, Debug, Default)]
pub(super) struct Sighting {
    /// The observer and the cause; `None` if that entry has not arrived, or was deleted.
    pub(super) seen: Option<(Arc<str>, Cause)>,
    /// When the incident was last recorded as lasting.
    pub(super) last: Option<Wall>,
    /// The first recorded end. A node that was cut off may record the same end much later.
    end: Option<(Wall, Ending)>,
    /// An end as [`Ending::Unknown`]. It is only a guess, which any later entry of the observer corrects.
    guessed_end: Option<Wall>,
}

impl Sighting {
    pub(super) fn add(&mut self, at: Wall, fact: &SightingFact) {
        match fact {
            SightingFact::Seen(node, cause) => {
                let new = (Arc::clone(node), cause.clone());
                self.seen = self.seen.take().into_iter().chain([new]).min();
                self.last = self.last.max(Some(at));
            }
            SightingFact::Ended(Ending::Unknown) => {
                self.guessed_end = self.guessed_end.max(Some(at));
            }
            SightingFact::Ended(how) => self.end = self.end.into_iter().chain([(at, *how)]).min(),
            SightingFact::Notified(_) | SightingFact::Acknowledged(_) => {}
        }
    }

    pub(super) fn ended(&self) -> Option<(Wall, Ending)> {
        let guessed = self.guessed_end.filter(|at| Some(*at) >= self.last);
        self.end.or(guessed.map(|at| (at, Ending::Unknown)))
    }

    pub(super) fn is_open(&self) -> bool {
        self.seen.is_some() && self.ended().is_none()
    }
}

/// The incidents that these entries describe.
pub(super) fn assemble(entries: impl Iterator<Item = SightingEntry>) -> Vec<Incident> {
    let mut sightings: BTreeMap<SightingId, (Sighting, Vec<_>, Vec<_>)> = BTreeMap::new();
    for SightingEntry { id, at, fact } in entries {
        let (sighting, notifications, acknowledgements) = sightings.entry(id).or_default();
        sighting.add(at, &fact);
        match fact {
            SightingFact::Notified(it) => notifications.push((at, it)),
            SightingFact::Acknowledged(it) => acknowledgements.push((at, it)),
            SightingFact::Seen(..) | SightingFact::Ended(_) => {}
        }
    }

    let mut all: Vec<(Topic, Incident)> = Vec::new();
    for ((topic, began), (sighting, notifications, acknowledgements)) in sightings {
        // The clock of the node that recorded the end may be behind the observer's.
        let ended = sighting.ended().map(|(at, how)| (at.max(began), how));
        let Some((node, cause)) = sighting.seen else {
            continue;
        };

        let observation = Observation {
            summary: Some(cause.summary),
            detail: cause.detail.map(Into::into),
            node,
            ..Observation::default()
        };
        let incident = Incident {
            kind: topic.kind,
            target: Arc::clone(&topic.name),
            zone: None,
            began,
            ended,
            observations: vec![(began, observation)],
            zones: Vec::new(),
            notifications,
            acknowledgements,
        };

        match all.last_mut() {
            Some((of, last)) if *of == topic && began.0 <= last.until().0.saturating_add(1) => {
                join(last, incident);
            }
            _ => all.push((topic, incident)),
        }
    }

    let mut all = Vec::from_iter(all.into_iter().map(|(_, incident)| incident));
    for incident in &mut all {
        incident.notifications.sort_by_key(|(at, _)| *at);
        incident.acknowledgements.sort_by_key(|(at, _)| *at);
    }
    all
}

fn join(incident: &mut Incident, later: Incident) {
    if later.until() > incident.until() {
        incident.ended = later.ended;
    }
    for (at, seen) in later.observations {
        let mut known = incident.observations.iter();
        if known.all(|(_, it)| it.summary != seen.summary) {
            incident.observations.push((at, seen));
        }
    }
    incident.notifications.extend(later.notifications);
    incident.acknowledgements.extend(later.acknowledgements);
}
