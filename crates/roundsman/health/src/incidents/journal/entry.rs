//! The entries of the journal, and their encoding.

use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{Wall, hash64};
use model::{Private, Reason, State, Status, Transition, split_zone};

use crate::cluster::Vote;
use crate::targets::{get_state, is_outage, state_number};

/// Longer texts are cut, and further votes are omitted, so that a record always fits the store.
const TEXT_MAX: usize = 8 << 10;
const VOTES_MAX: usize = 32;

/// Identifies a *record*: one value of the store, with one or more entries. Records sort by the time of writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordId {
    pub(super) at: Wall,
    /// The hash of the target's name, [`Self::MIXED`], or the pool of a record with sightings.
    pub(super) target: u64,
    /// The hash of the record's content.
    pub(super) content: u64,
}

impl RecordId {
    /// Marks a record with the entries of any number of targets.
    pub(super) const MIXED: u64 = 0;

    /// Sightings are kept in *pools* with bounds of their own, so that they displace no outage, and a
    /// flapping uplink displaces no lost node.
    pub(super) const GAPS: u64 = 1;
    pub(super) const ABSENCES: u64 = 2;
    pub(super) const UPLINKS: u64 = 3;

    pub(super) const fn has_sightings(self) -> bool {
        matches!(self.target, Self::GAPS | Self::ABSENCES | Self::UPLINKS)
    }

    /// The value of `target` for a target and for its per-zone checks.
    pub(super) fn hash_of(name: &str) -> u64 {
        hash64(split_zone(name).0.as_bytes()).max(Self::UPLINKS + 1)
    }

    pub(crate) fn to_key(self) -> Vec<u8> {
        let parts = [self.at.0.cast_unsigned(), self.target, self.content];
        let bytes = parts.into_iter().flat_map(u64::to_be_bytes);
        std::iter::once(b'j').chain(bytes).collect()
    }

    /// Parses the part of a key after its first byte.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (&[at, target, content], []) = bytes.as_chunks() else {
            return None;
        };
        Some(Self {
            at: Wall(i64::from_be_bytes(at)),
            target: u64::from_be_bytes(target),
            content: u64::from_be_bytes(content),
        })
    }
}

/// One fact about an outage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The name of the target, or of one of its per-zone checks.
    pub name: Arc<str>,
    /// When the outage began. This comes from the target's status, so the writer's clock does not matter.
    pub outage: Wall,
    /// The number of the status's transition; 0 for a notification or an acknowledgement.
    pub number: u32,
    pub at: Wall,
    pub fact: Fact,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact {
    /// The outage began, or its cause or its votes changed.
    Failing(Observation),
    /// The outage ended with a change to this state, for this reason.
    Ended(State, Reason),
    Notified(Notification),
    Acknowledged(Acknowledgement),
}

/// How a target failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observation {
    pub reason: Reason,
    /// The cause of an incident that is not an outage, in place of `reason`.
    pub summary: Option<Arc<str>>,
    /// The values that explain the failure.
    pub detail: Option<Private>,
    /// The start of the failing response, with its secrets redacted.
    pub excerpt: Option<Private>,
    /// The node that checked the target; empty if it is not known.
    pub node: Arc<str>,
    /// What each voter saw.
    pub votes: Vec<Vote>,
}

/// A delivered notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    pub sink: Arc<str>,
    pub is_recovery: bool,
    /// The key of the incident's group at this sink. A stored entry may lack it.
    pub group: Option<u64>,
}

impl Notification {
    pub(super) fn encode(&self, w: &mut Writer) {
        text(w, &self.sink);
        w.number(self.is_recovery.into());
        if let Some(group) = self.group {
            w.number(group);
        }
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            sink: r.text()?.into(),
            is_recovery: r.number()? == 1,
            group: if r.is_empty() {
                None
            } else {
                Some(r.number()?)
            },
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    pub by: Arc<str>,
    /// The operator's comment, which may be empty.
    pub comment: Arc<str>,
}

impl Acknowledgement {
    pub(super) fn encode(&self, w: &mut Writer) {
        text(w, &self.by);
        text(w, &self.comment);
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            by: r.text()?.into(),
            comment: r.text()?.into(),
        })
    }
}

fn text(w: &mut Writer, text: &str) {
    w.bytes(&text.as_bytes()[..text.floor_char_boundary(TEXT_MAX)]);
}

impl Entry {
    /// The entries that the recent transitions of a status imply, oldest first. Only the last has a detail.
    pub(super) fn of_status(name: &Arc<str>, status: &Status) -> Vec<Self> {
        let mut began = None;
        let entry = |transition: &Transition| {
            let (outage, fact) = if is_outage(transition) {
                // The status of a target without a live node has a reason of its own.
                let is_last = transition.number == status.transition && status.is_outage();
                let observation = Observation {
                    reason: if is_last {
                        status.reason
                    } else {
                        transition.reason
                    },
                    detail: status.detail.clone().filter(|_| is_last),
                    ..Observation::default()
                };
                // A change of cause keeps `since`, so it may be older than all recent transitions.
                let start = match transition.from {
                    State::Down => transition.at.min(status.since),
                    _ => transition.at,
                };
                (*began.get_or_insert(start), Fact::Failing(observation))
            } else {
                (began.take()?, Fact::Ended(transition.to, transition.reason))
            };

            Some(Self {
                name: Arc::clone(name),
                outage,
                number: transition.number,
                at: transition.at,
                fact,
            })
        };

        status.recent.iter().filter_map(entry).collect()
    }

    /// Encodes the entry as a record. The concatenation of records is also a record.
    pub(super) fn encode(&self) -> Vec<u8> {
        let tag = match self.fact {
            Fact::Failing(_) => 1,
            Fact::Ended(..) => 2,
            Fact::Notified(_) => 3,
            Fact::Acknowledged(_) => 4,
        };

        let mut w = Writer::new();
        w.field(tag, |w| {
            text(w, &self.name);
            w.signed(self.outage.0);
            w.signed(self.at.0.wrapping_sub(self.outage.0));
            w.number(self.number.into());
            match &self.fact {
                Fact::Failing(seen) => {
                    w.number(seen.reason.to_stored().into());
                    text(w, seen.detail.as_ref().map_or("", Private::for_node));
                    text(w, seen.excerpt.as_ref().map_or("", Private::for_node));
                    text(w, &seen.node);
                    let votes = seen.votes.iter().take(VOTES_MAX);
                    w.number(votes.len() as u64);
                    votes.for_each(|vote| w.field(1, |w| vote.encode(w)));
                }
                Fact::Ended(state, reason) => {
                    w.number(state_number(*state));
                    w.number(reason.to_stored().into());
                }
                Fact::Notified(notification) => notification.encode(w),
                Fact::Acknowledged(acknowledgement) => acknowledgement.encode(w),
            }
        });
        w.finish()
    }
}

/// An entry whose fact is not decoded yet, so that a search allocates nothing for the entries that it skips.
pub(super) struct RawEntry<'a> {
    pub(super) name: &'a str,
    pub(super) outage: Wall,
    pub(super) at: Wall,
    tag: u64,
    fact: Reader<'a>,
}

impl<'a> RawEntry<'a> {
    /// The entries of a record, up to the first that is damaged.
    pub(super) fn all(record: &'a [u8]) -> impl Iterator<Item = Self> {
        let mut r = Reader::new(record);
        std::iter::from_fn(move || {
            let (tag, mut fact) = r.field().ok()??;
            let name = fact.text().ok()?;
            let outage = fact.signed().ok()?;
            Some(Self {
                name,
                outage: Wall(outage),
                at: Wall(outage.wrapping_add(fact.signed().ok()?)),
                tag,
                fact,
            })
        })
    }

    pub(super) const fn is_failing(&self) -> bool {
        self.tag == 1
    }

    pub(super) const fn is_end(&self) -> bool {
        self.tag == 2
    }

    /// Fails for a fact from a newer release. Values that a newer release has appended are ignored.
    pub(super) fn decode(self) -> Result<Entry, DecodeError> {
        let mut r = self.fact;
        let optional = |text: &str| (!text.is_empty()).then(|| text.into());
        let number = r.small("transition")?;
        let fact = match self.tag {
            1 => Fact::Failing(Observation {
                reason: Reason::from_stored(r.small("reason")?),
                summary: None,
                detail: optional(r.text()?),
                excerpt: optional(r.text()?),
                node: r.text()?.into(),
                votes: (0..r.number()?)
                    .map(|_| Vote::decode(r.field()?.ok_or(DecodeError::Missing("vote"))?.1))
                    .collect::<Result<_, _>>()?,
            }),
            2 => Fact::Ended(
                get_state(r.number()?)?,
                Reason::from_stored(r.small("reason")?),
            ),
            3 => Fact::Notified(Notification::decode(&mut r)?),
            4 => Fact::Acknowledged(Acknowledgement::decode(&mut r)?),
            value => {
                return Err(DecodeError::Unknown {
                    what: "fact",
                    value,
                });
            }
        };

        Ok(Entry {
            name: self.name.into(),
            outage: self.outage,
            number,
            at: self.at,
            fact,
        })
    }
}
