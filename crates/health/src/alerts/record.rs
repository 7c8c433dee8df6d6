//! Delivery records: what a sink has received, or may have received, about a target or node.
//!
//! A record is written to the store before a message is sent, updated when it is acknowledged, and
//! deleted when the incident's end is delivered. Any node can therefore take over as sender.

use base::Wall;
use base::wire::{DecodeError, Reader, Writer};

use super::doubt::Doubt;
use super::{Incident, Kind, Subject};

/// The delivery record of one incident.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeliveryRecord {
    pub(crate) kind: Kind,
    /// When the incident began; see [`Incident::began`].
    pub(crate) began: Wall,
    pub(crate) level: u8,
    /// The sink acknowledged the message.
    pub(crate) is_delivered: bool,
    /// The record was restored from a backup, so the sink may have received the recovery since.
    pub(crate) is_restored: bool,
    /// When the incident was last sent.
    pub(crate) at: Wall,
    /// How often the incident was delivered.
    pub(crate) times: u16,
    /// Identifies the incident's group by its first message; 0 until the incident has a group.
    pub(crate) group: u64,
    /// The recipients that the last message reached; empty unless it missed some.
    pub(crate) reached: Vec<u64>,
    /// The partly delivered message that `reached` describes was a recovery, not an alert.
    pub(crate) is_ending: bool,
    /// Set if the last message may have reached only some recipients.
    pub(crate) doubt: Option<Doubt>,
}

impl DeliveryRecord {
    /// The record of an incident that has not been sent.
    pub(crate) const fn new(incident: &Incident, at: Wall) -> Self {
        Self {
            kind: incident.kind,
            began: incident.began,
            level: incident.level,
            is_delivered: false,
            is_restored: false,
            at,
            times: 0,
            group: 0,
            reached: Vec::new(),
            is_ending: false,
            doubt: None,
        }
    }

    /// Identifies the record among those of one target or node. `group` is part of the key because two nodes
    /// may have sent one incident in different messages, and each message needs its own recovery.
    pub(crate) const fn key(&self) -> (Kind, Wall, u64) {
        (self.kind, self.began, self.group)
    }

    /// Whether this record is about `incident` of `subject`.
    pub(crate) fn is(&self, subject: &Subject, incident: &Incident) -> bool {
        self.kind == incident.kind && self.began >= subject.floor(incident)
    }

    pub(crate) fn encode_all(all: &[Self]) -> Vec<u8> {
        let mut w = Writer::new();
        for record in all {
            w.field(1, |w| {
                w.number(record.kind.number());
                w.signed(record.began.0);
                w.number(u64::from(record.level));
                // Write 0 if the alert was not delivered, 1 if it was, and 2 if it was and the record comes
                // from a backup. Older releases read 2 as not delivered, and resend the alert at once.
                w.number(u64::from(record.is_delivered) << u8::from(record.is_restored));
                w.signed(record.at.0);
                w.number(u64::from(record.times));
                w.number(record.group);
                // Write `is_ending`, `reached` and `doubt` last, because older releases ignore trailing values.
                if !record.reached.is_empty() || record.doubt.is_some() {
                    w.number(u64::from(record.is_ending));
                    w.number(record.reached.len() as u64);
                    record.reached.iter().for_each(|one| w.number(*one));
                }
                if let Some(doubt) = record.doubt {
                    w.signed(doubt.at.0);
                    w.number(doubt.attempts.into());
                    w.number(doubt.level.into());
                }
            });
        }
        w.finish()
    }

    fn decode(mut r: Reader<'_>) -> Result<Option<Self>, DecodeError> {
        let Some(kind) = Kind::from_number(r.number()?) else {
            // Skip an incident kind that only a newer release knows.
            return Ok(None);
        };
        let began = Wall(r.signed()?);
        let level = r.small("level")?;
        let delivery = r.number()?;
        Ok(Some(Self {
            kind,
            began,
            level,
            is_delivered: delivery > 0,
            is_restored: delivery == 2,
            at: Wall(r.signed()?),
            times: r.small("times")?,
            group: r.number()?,
            is_ending: !r.is_empty() && r.number()? == 1,
            reached: match r.is_empty() {
                true => Vec::new(),
                false => (0..r.number()?)
                    .map(|_| r.number())
                    .collect::<Result<_, _>>()?,
            },
            doubt: match r.is_empty() {
                true => None,
                false => Some(Doubt {
                    at: Wall(r.signed()?),
                    attempts: r.small("attempts")?,
                    level: r.small("level")?,
                }),
            },
        }))
    }

    /// Merges concurrently written values of a key into one value.
    pub(crate) fn merge<'a>(entries: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
        Self::encode_all(&Self::decode_all(entries))
    }

    /// Decodes and merges concurrently written values, keeping every record that any of them has.
    pub(crate) fn decode_all<'a>(entries: impl IntoIterator<Item = &'a [u8]>) -> Vec<Self> {
        let mut all: Vec<Self> = Vec::new();
        for entry in entries {
            let mut r = Reader::new(entry);
            while let Ok(Some((tag, field))) = r.field() {
                if tag != 1 {
                    continue;
                }
                let Ok(Some(one)) = Self::decode(field) else {
                    continue;
                };
                let same = all.iter_mut().find(|record| record.key() == one.key());
                match same {
                    Some(record) => {
                        record.level = record.level.max(one.level);
                        record.is_delivered |= one.is_delivered;
                        if (&record.reached, record.is_ending) != (&one.reached, one.is_ending) {
                            // The values disagree on which recipients were reached, so send to all again.
                            (record.reached, record.is_ending, record.is_delivered) =
                                (Vec::new(), false, false);
                        }
                        record.doubt = record.doubt.max(one.doubt);
                        record.at = record.at.max(one.at);
                        record.times = record.times.max(one.times);
                    }
                    None => {
                        // Every node keeps this list for each open incident, and it rarely grows.
                        all.reserve_exact(1);
                        all.push(one);
                    }
                }
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD: DeliveryRecord = DeliveryRecord {
        kind: Kind::Outage,
        began: Wall(5),
        level: 2,
        is_delivered: false,
        is_restored: false,
        at: Wall(9),
        times: 1,
        group: 7,
        reached: Vec::new(),
        is_ending: false,
        doubt: None,
    };

    #[test]
    fn merging_concurrent_values_keeps_every_record_and_every_delivery() {
        let delivered = DeliveryRecord {
            is_delivered: true,
            ..RECORD
        };
        let other = DeliveryRecord {
            kind: Kind::Condition(crate::alerts::Condition::Slow),
            ..RECORD
        };
        let entries = [vec![RECORD], vec![delivered.clone(), other.clone()]]
            .map(|all| DeliveryRecord::encode_all(&all));
        let read = DeliveryRecord::decode_all(entries.iter().map(Vec::as_slice));
        assert_eq!(read, [delivered, other]);
        let damaged = DeliveryRecord::decode_all([&b"\x01\x7f\x00"[..]]);
        assert!(damaged.is_empty());
    }
}
