//! The delivery record, and its stored form. All records of one subject at one sink are one value.

use std::iter::Peekable;

use base::Wall;
use base::wire::{DecodeError, Reader, Writer};
use model::alerting::{CERTAIN, Incident, Kind, Subject};

use super::uncertain::UncertainDelivery;

/// The tag of a record.
const RECORD_TAG: u64 = 1;
/// The tag of the ring and the flags of the preceding record.
const RING_TAG: u64 = 2;
/// The tag of an empty field that marks the preceding record as a copy with an unused key. 0.5.0 stores
/// such copies, which are not alerts.
const COPY_TAG: u64 = 3;

/// The stored numbers that say whether an alert was delivered.
mod delivered {
    pub(super) const NO: u64 = 0;
    pub(super) const YES: u64 = 1;
    /// Delivered, according to a record that was restored from a backup.
    pub(super) const BEFORE_RESTORE: u64 = 2;
}

/// The stored numbers of the variants of [`Ring`].
mod ring_variant {
    pub(super) const OWN: u64 = 0;
    pub(super) const SHARED: u64 = 1;
    pub(super) const RECHECK: u64 = 2;
}

/// The bits of the stored flags.
const GAP_FLAG: u64 = 1;
const ACKNOWLEDGED_FLAG: u64 = 2;

/// The [`DeliveryRecord::group`] of an incident that has not been sent or joined a group yet.
pub(in crate::alerts) const NO_GROUP: u64 = 0;

/// Which message has made the sink ring for an outage.
///
/// A pager *rings* once for each key that it has not seen. A later outage that may have the same cause
/// *joins* the group and *shares* its ring, so it wakes nobody. When the sharing ends, the target gets a
/// *recheck*: one more check, and a key of its own if that fails.
///
/// Of two concurrent values, the later variant wins, because it leads to another ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ring {
    /// The outage was in the first message of its group, which was sent at this time.
    Own(Wall),
    /// The outage has joined its group later.
    Shared,
    /// The sharing has ended. The target is checked at this time, and gets a new key if it fails.
    Recheck(Wall),
}

/// The stored note that a sink has received, or may have received, the alert about an incident.
///
/// It is written before the first request, updated after the response, and deleted once the recovery
/// is delivered. Any node can therefore take over as the sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeliveryRecord {
    pub(crate) kind: Kind,
    /// When the incident began; see [`Incident::began`].
    pub(crate) began: Wall,
    /// The severity that was sent; see [`Incident::level`].
    pub(crate) level: u8,
    /// The sink accepted the message.
    pub(crate) is_delivered: bool,
    /// The record was restored from a backup, so the sink may have received the recovery since.
    pub(crate) is_restored: bool,
    /// When the incident was last sent.
    pub(crate) sent_at: Wall,
    /// How often the incident was delivered.
    pub(crate) delivery_count: u16,
    /// Identifies the incident's group by its first message; [`NO_GROUP`] until the incident has
    /// one.
    pub(crate) group: u64,
    /// The recipients that the last message reached; empty unless it missed some.
    pub(crate) reached: Vec<u64>,
    /// The partly delivered message that `reached` describes was a recovery, not an alert.
    pub(crate) reached_is_for_recovery: bool,
    /// Set if the sink could not tell which recipients the last message reached. It counts those
    /// attempts, which are repeated only slowly.
    pub(crate) uncertain_delivery: Option<UncertainDelivery>,
    /// Whether the outage has rung by itself, or shares the ring of an earlier one.
    pub(crate) ring: Ring,
    /// The first alert said that the target cannot be checked, so an outage needs a key of its own.
    pub(crate) is_gap: bool,
    /// The sink was notified that the record's group is acknowledged.
    pub(crate) is_acknowledged: bool,
}

impl DeliveryRecord {
    /// The record for the first attempt to send an incident. It is stored before that attempt, so
    /// `at`, the time at which the alert was found to be due, stands in for the time of sending.
    pub(crate) const fn new(incident: &Incident, at: Wall) -> Self {
        Self {
            kind: incident.kind,
            began: incident.began,
            level: incident.level,
            is_delivered: false,
            is_restored: false,
            sent_at: at,
            delivery_count: 0,
            group: NO_GROUP,
            reached: Vec::new(),
            reached_is_for_recovery: false,
            uncertain_delivery: None,
            ring: Ring::Own(at),
            is_gap: false,
            is_acknowledged: false,
        }
    }

    /// Identifies the record among those of one subject. `group` is included because
    /// two nodes may have sent one incident in different messages, and each message needs its own
    /// recovery.
    pub(crate) const fn identity(&self) -> (Kind, Wall, u64) {
        (self.kind, self.began, self.group)
    }

    pub(crate) const fn has_group(&self) -> bool {
        self.group != NO_GROUP
    }

    /// Whether the last message has reached some of its recipients, but not all.
    pub(crate) const fn is_partly_delivered(&self) -> bool {
        !self.reached.is_empty()
    }

    /// Whether this record is about `incident` of `subject`, and not about an earlier one of the
    /// same kind.
    pub(crate) fn is_about(&self, subject: &Subject, incident: &Incident) -> bool {
        self.kind == incident.kind && self.began >= subject.floor(incident)
    }

    /// Whether the sink needs no new key for `incident`, because it has this record's.
    ///
    /// An outage must ring again, with a new key, in three cases. It then gets a second record, and
    /// both end when the target recovers.
    ///
    /// - The record is about a gap, and the target can be checked again and turns out to be down.
    /// - The outage has shared a ring, and the target has failed its recheck.
    /// - The record is about the short outages of a flapping target, and this outage lasts.
    ///   [`Self::is_about`] is then false.
    pub(crate) fn suffices_for(&self, subject: &Subject, incident: &Incident) -> bool {
        let has_left_gap = (self.is_gap || self.is_unmarked_gap(subject)) && !subject.is_unchecked;
        self.is_about(subject, incident) && !has_left_gap && !self.has_outlasted_sharing(subject)
    }

    /// Whether this record is about a gap although `is_gap` is not set, because it was stored
    /// without flags. That is so if its alert was unconfirmed, and began before the target's outage did.
    fn is_unmarked_gap(&self, subject: &Subject) -> bool {
        // Such a record has no ring, which `decode` replaces with this value.
        let lacks_flags = self.kind == Kind::Outage && self.ring == Ring::Own(self.began);
        lacks_flags
            && self.level < CERTAIN
            && subject
                .outage_start(self.began, self.level)
                .is_some_and(|start| start > self.began)
    }

    pub(crate) const fn recheck_at(&self) -> Option<Wall> {
        match self.ring {
            Ring::Recheck(at) => Some(at),
            Ring::Own(_) | Ring::Shared => None,
        }
    }

    /// Whether the target has failed the recheck of this record, and so has a later one among its
    /// `records`. The records are stored, so a restarted node that has not seen that check knows
    /// this too.
    pub(crate) fn is_replaced(&self, records: &[Self]) -> bool {
        let is_later = |other: &Self| other.kind == self.kind && other.began > self.began;
        self.recheck_at().is_some() && records.iter().any(is_later)
    }

    /// Whether the target still fails after its recheck was due. This is already true while that
    /// check runs, but the outage is undecided then, so nothing is sent.
    pub(crate) fn has_outlasted_sharing(&self, subject: &Subject) -> bool {
        // `outlasted_end` is set to the time of the recheck once that is due.
        let failed_at = subject
            .outlasted_end
            .map_or(subject.since, |at| at.max(subject.since));
        self.recheck_at().is_some_and(|at| at <= failed_at)
    }

    /// Whether this record is about the target's current gap or its latest outage, which may have
    /// ended.
    pub(crate) fn is_about_latest_outage(&self, subject: &Subject) -> bool {
        if self.is_gap || subject.is_unchecked {
            let are_both_gaps = self.is_gap && subject.is_unchecked;
            let gap = subject.incident(Kind::Outage);
            return are_both_gaps && gap.is_some_and(|gap| self.is_about(subject, gap));
        }

        // `None` compares as less than any time. So this is true if the target has no recent
        // outage, and otherwise false if the record is about no outage at all.
        let latest_start = subject.outages.starts().next();
        latest_start <= subject.outage_start(self.began, self.level)
    }

    /// Encodes the records of one subject as one value of the store.
    pub(crate) fn encode_all(all: &[Self]) -> Vec<u8> {
        let mut w = Writer::new();
        for record in all {
            w.field(RECORD_TAG, |w| record.encode(w));
            w.field(RING_TAG, |w| record.encode_ring_and_flags(w));
        }
        w.finish()
    }

    /// Writes the record's main values, in a fixed order. [`Self::encode_ring_and_flags`] writes
    /// the rest.
    fn encode(&self, w: &mut Writer) {
        w.number(self.kind.number());
        w.signed(self.began.0);
        w.number(u64::from(self.level));

        w.number(match (self.is_delivered, self.is_restored) {
            (false, _) => delivered::NO,
            (true, false) => delivered::YES,
            (true, true) => delivered::BEFORE_RESTORE,
        });
        w.signed(self.sent_at.0);
        w.number(u64::from(self.delivery_count));
        w.number(self.group);

        // New values must come last, because a release ignores trailing values that it does not know.
        // The recipients and the uncertain delivery are optional. A reader finds the latter by its
        // position, so it needs the list of recipients before it, even if that list is empty.
        if self.is_partly_delivered() || self.uncertain_delivery.is_some() {
            w.number(u64::from(self.reached_is_for_recovery));
            w.number(self.reached.len() as u64);
            for recipient in &self.reached {
                w.number(*recipient);
            }
        }
        if let Some(uncertain_delivery) = self.uncertain_delivery {
            w.signed(uncertain_delivery.at.0);
            w.number(uncertain_delivery.attempts.into());
            w.number(uncertain_delivery.level.into());
        }
    }

    /// Writes the ring and the flags. The ring's time is stored relative to `began`, which is
    /// shorter.
    fn encode_ring_and_flags(&self, w: &mut Writer) {
        let (variant, at) = match self.ring {
            Ring::Own(at) => (ring_variant::OWN, at),
            Ring::Shared => (ring_variant::SHARED, self.began),
            Ring::Recheck(at) => (ring_variant::RECHECK, at),
        };
        w.number(variant);
        w.signed(at.0.wrapping_sub(self.began.0));

        let flag = |is_set, bit| if is_set { bit } else { 0 };
        w.number(flag(self.is_gap, GAP_FLAG) | flag(self.is_acknowledged, ACKNOWLEDGED_FLAG));
    }

    /// The inverse of [`Self::encode_ring_and_flags`].
    fn decode_ring_and_flags(&mut self, mut r: Reader<'_>) -> Result<(), DecodeError> {
        let variant = r.number()?;
        let at = Wall(self.began.0.wrapping_add(r.signed()?));
        let flags = r.number()?;

        self.ring = match variant {
            ring_variant::OWN => Ring::Own(at),
            ring_variant::RECHECK => Ring::Recheck(at),
            _ => Ring::Shared,
        };
        self.is_gap = flags & GAP_FLAG != 0;
        self.is_acknowledged = flags & ACKNOWLEDGED_FLAG != 0;
        Ok(())
    }

    /// The inverse of [`Self::encode`]. Returns `None` for a kind of incident that only a newer
    /// release knows.
    fn decode(mut r: Reader<'_>) -> Result<Option<Self>, DecodeError> {
        let Some(kind) = Kind::from_number(r.number()?) else {
            return Ok(None);
        };
        let began = Wall(r.signed()?);
        let level = r.small("level")?;
        let delivered_state = r.number()?;
        let sent_at = Wall(r.signed()?);
        let delivery_count = r.small("times")?;
        let group = r.number()?;

        // The remaining values are written only after a partial or uncertain delivery.
        let reached_is_for_recovery = !r.is_empty() && r.number()? == 1;
        let mut reached = Vec::new();
        if !r.is_empty() {
            let count = r.number()?;
            for _ in 0..count {
                reached.push(r.number()?);
            }
        }
        let mut uncertain_delivery = None;
        if !r.is_empty() {
            uncertain_delivery = Some(UncertainDelivery {
                at: Wall(r.signed()?),
                attempts: r.small("attempts")?,
                level: r.small("level")?,
            });
        }

        Ok(Some(Self {
            kind,
            began,
            level,
            is_delivered: delivered_state != delivered::NO,
            is_restored: delivered_state == delivered::BEFORE_RESTORE,
            sent_at,
            delivery_count,
            group,
            reached_is_for_recovery,
            reached,
            uncertain_delivery,
            // These three are defaults for a record that is stored without them.
            // `Ring::Own` means that the pager has already rung, so it does not ring again.
            ring: Ring::Own(began),
            is_gap: false,
            is_acknowledged: false,
        }))
    }

    /// Decodes the records of one value, which is a list of tagged fields. Skips those that are
    /// damaged, unknown or marked with [`COPY_TAG`].
    fn decode_value(value: &[u8]) -> impl Iterator<Item = Self> {
        let mut fields = tagged_fields(value).peekable();
        std::iter::from_fn(move || Self::decode_next(&mut fields))
    }

    /// Takes the next record from `fields`. Skips damaged records, unknown kinds of incident, and
    /// copies.
    fn decode_next<'a>(
        fields: &mut Peekable<impl Iterator<Item = (u64, Reader<'a>)>>,
    ) -> Option<Self> {
        loop {
            let (_, record_field) = fields.find(|(tag, _)| *tag == RECORD_TAG)?;
            let Ok(Some(mut record)) = Self::decode(record_field) else {
                continue;
            };

            // The next field may mark the record as a copy, or hold the record's ring
            // and flags.
            match fields.next_if(|(tag, _)| *tag == COPY_TAG || *tag == RING_TAG) {
                Some((COPY_TAG, _)) => continue,
                Some((_, ring_field)) => record.set_ring_and_flags(ring_field),
                None => {}
            }
            return Some(record);
        }
    }

    /// Applies a [`RING_TAG`] field. If it is damaged, assumes that the pager has not rung for this
    /// outage yet, because ringing twice is better than not at all.
    fn set_ring_and_flags(&mut self, field: Reader<'_>) {
        if self.decode_ring_and_flags(field).is_err() {
            self.ring = Ring::Shared;
        }
    }

    /// Merges a record of the same incident and group, which another node has written concurrently,
    /// into this one. Counts and times keep the greater value, and a flag is set if either record
    /// has it. `is_restored` keeps this record's value.
    fn merge_concurrent(&mut self, other: &Self) {
        self.level = self.level.max(other.level);
        self.uncertain_delivery = self.uncertain_delivery.max(other.uncertain_delivery);
        self.sent_at = self.sent_at.max(other.sent_at);
        self.delivery_count = self.delivery_count.max(other.delivery_count);
        // Rings are ordered as `Own` < `Shared` < `Recheck`, and then by their time.
        self.ring = self.ring.max(other.ring);
        self.is_gap |= other.is_gap;
        self.is_acknowledged |= other.is_acknowledged;

        let agree_on_recipients = self.reached == other.reached
            && self.reached_is_for_recovery == other.reached_is_for_recovery;
        if agree_on_recipients {
            self.is_delivered |= other.is_delivered;
        } else {
            // Count the message as undelivered, so that it is sent to all recipients again.
            self.reached = Vec::new();
            self.reached_is_for_recovery = false;
            self.is_delivered = false;
        }
    }

    /// Merges concurrently written values of the store into one value.
    pub(crate) fn merge<'a>(entries: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
        Self::encode_all(&Self::decode_all(entries))
    }

    /// Decodes and merges concurrently written values, keeping every record that any of them has.
    pub(crate) fn decode_all<'a>(entries: impl IntoIterator<Item = &'a [u8]>) -> Vec<Self> {
        let mut all: Vec<Self> = Vec::new();
        for decoded in entries.into_iter().flat_map(Self::decode_value) {
            match all
                .iter_mut()
                .find(|record| record.identity() == decoded.identity())
            {
                Some(record) => record.merge_concurrent(&decoded),
                None => {
                    // Allocate no spare capacity, because a node keeps many of these lists.
                    all.reserve_exact(1);
                    all.push(decoded);
                }
            }
        }
        all
    }
}

/// The fields of a value with their tags, up to its end or the first malformed field.
fn tagged_fields(value: &[u8]) -> impl Iterator<Item = (u64, Reader<'_>)> {
    let mut r = Reader::new(value);
    std::iter::from_fn(move || r.field().ok().flatten())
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
        sent_at: Wall(9),
        delivery_count: 1,
        group: 7,
        reached: Vec::new(),
        reached_is_for_recovery: false,
        uncertain_delivery: None,
        ring: Ring::Own(Wall(8)),
        is_gap: false,
        is_acknowledged: false,
    };

    #[test]
    fn the_ring_and_the_flags_are_stored() {
        for ring in [
            Ring::Own(Wall(i64::MIN)),
            Ring::Shared,
            Ring::Recheck(Wall(70)),
        ] {
            for (is_gap, is_acknowledged) in [(true, false), (false, true), (true, true)] {
                let record = DeliveryRecord {
                    ring,
                    is_gap,
                    is_acknowledged,
                    ..RECORD
                };
                let value = DeliveryRecord::encode_all(std::slice::from_ref(&record));
                assert_eq!(DeliveryRecord::decode_all([&*value]), [record]);
            }
        }
    }

    #[test]
    fn a_record_without_a_ring_is_read_as_one_that_has_rung() {
        let value = DeliveryRecord::encode_all(&[RECORD]);
        let (tag, mut field) = Reader::new(&value).field().unwrap().unwrap();
        let mut old = Writer::new();
        old.field_bytes(tag, field.raw(field.left()).unwrap());

        let expected = DeliveryRecord {
            ring: Ring::Own(RECORD.began),
            ..RECORD
        };
        assert_eq!(DeliveryRecord::decode_all([&*old.finish()]), [expected]);
    }

    #[test]
    fn the_copy_that_the_last_release_stores_is_no_alert() {
        let mut w = Writer::new();
        w.raw(&DeliveryRecord::encode_all(&[RECORD]));
        let copy = DeliveryRecord { group: 8, ..RECORD };
        w.field(RECORD_TAG, |w| copy.encode(w));
        w.field_bytes(3, &[]);
        assert_eq!(DeliveryRecord::decode_all([&*w.finish()]), [RECORD]);
    }

    #[test]
    fn merging_concurrent_values_keeps_every_record_and_every_delivery() {
        let delivered = DeliveryRecord {
            is_delivered: true,
            ..RECORD
        };
        let other = DeliveryRecord {
            kind: Kind::Condition(model::alerting::Condition::Slow),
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
