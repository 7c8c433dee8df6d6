//! The disk encoding of statuses, streaks, events and the node's origin. Unknown fields are skipped.

use std::net::IpAddr;

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Origin, Version, Wall};
use model::alerting::Flapping;
use model::{Event, Onset, Reason, State, Status, Transition};

use super::streak::Counters;

/// Encodes the node's event counter with the flag `is_ring_whole` set. The flag says that the ring buffer on
/// disk has all recent events. The migrations rebuild a ring buffer without it.
pub(crate) fn encode_version(version: Version) -> Vec<u8> {
    with_version(version, true)
}

pub(crate) fn with_version(version: Version, is_ring_whole: bool) -> Vec<u8> {
    let mut w = Writer::new();
    w.field_number(1, version.origin.0);
    w.field_number(2, version.seq);
    if is_ring_whole {
        w.field_number(3, 1);
    }
    w.finish()
}

/// Decodes the event counter, and whether the ring buffer of events is complete.
pub(crate) fn decode_version(bytes: &[u8]) -> Result<(Version, bool), DecodeError> {
    let mut r = Reader::new(bytes);
    let mut version = Version::default();
    let mut is_ring_whole = false;
    while let Some((tag, mut field)) = r.field()? {
        match tag {
            1 => version.origin = Origin(field.number()?),
            2 => version.seq = field.number()?,
            3 => is_ring_whole = true,
            _ => {}
        }
    }
    Ok((version, is_ring_whole))
}

/// Replaces the origin in the value of [`Key::Origin`](crate::Key::Origin), and keeps its sequence
/// number; `None` if the value cannot be decoded.
///
/// A restored backup needs a new origin: readers may have seen higher sequence numbers than the backup holds,
/// and no version may be used twice.
#[must_use]
pub fn count_on_under(origin: Origin, value: &[u8]) -> Option<Vec<u8>> {
    let (version, is_ring_whole) = decode_version(value).ok()?;
    Some(with_version(Version { origin, ..version }, is_ring_whole))
}

pub(crate) fn encode_event(event: &Event) -> Vec<u8> {
    let mut w = Writer::new();
    w.field_bytes(1, event.target.as_bytes());
    w.field(2, |w| put_transition(w, &event.transition));
    if let Some(detail) = &event.detail {
        w.field_bytes(3, detail.for_node().as_bytes());
    }
    if let Some(node) = &event.seen_only_by {
        w.field_bytes(4, node.as_bytes());
    }
    w.finish()
}

pub(crate) fn decode_event(bytes: &[u8]) -> Result<Event, DecodeError> {
    let mut r = Reader::new(bytes);
    let mut target = None;
    let mut transition = None;
    let mut detail = None;
    let mut seen_only_by = None;
    while let Some((tag, field)) = r.field()? {
        match tag {
            1 => target = Some(field.rest_text()?.into()),
            2 => transition = Some(get_transition(field)?),
            3 => detail = Some(field.rest_text()?.into()),
            4 => seen_only_by = Some(field.rest_text()?.into()),
            _ => {}
        }
    }
    Ok(Event {
        target: target.ok_or(DecodeError::Missing("target"))?,
        transition: transition.ok_or(DecodeError::Missing("transition"))?,
        detail,
        seen_only_by,
    })
}

/// Encodes a status as the fields with tags 1 to 6 and 12 to 14. Callers may append the tags 7 to 11.
pub(crate) fn put_status(w: &mut Writer, status: &Status) {
    w.field_number(1, state_number(status.state));
    w.field(2, |w| w.signed(status.since.0));
    w.field_number(3, u64::from(status.transition));
    w.field_number(4, u64::from(status.reason.to_stored()));
    if let Some(detail) = &status.detail {
        w.field_bytes(5, detail.for_node().as_bytes());
    }
    for transition in &status.recent {
        w.field(6, |w| put_transition(w, transition));
    }
    if let Some(at) = status.resumed.stored() {
        w.field(12, |w| w.signed(at.0));
    }
    if let Some(onset) = &status.onset {
        w.field(13, |w| put_onset(w, onset));
    }
    if let Some(flapping) = &status.flapping {
        w.field(14, |w| put_flapping(w, flapping));
    }
}

fn put_onset(w: &mut Writer, onset: &Onset) {
    w.signed(onset.failed_at.0);
    w.signed(onset.failed_at.0.wrapping_sub(onset.passed_at.0));
    match onset.address {
        Some(IpAddr::V4(address)) => w.bytes(&address.octets()),
        Some(IpAddr::V6(address)) => w.bytes(&address.octets()),
        None => w.bytes(&[]),
    }
}

fn get_onset(mut r: Reader<'_>) -> Result<Onset, DecodeError> {
    let failed_at = Wall(r.signed()?);
    let passed_at = Wall(failed_at.0.wrapping_sub(r.signed()?));
    let octets = r.bytes()?;
    let ipv4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    let ipv6 = <[u8; 16]>::try_from(octets).map(IpAddr::from);
    Ok(Onset {
        passed_at,
        failed_at,
        address: ipv4.or(ipv6).ok(),
    })
}

fn put_flapping(w: &mut Writer, flapping: &Flapping) {
    w.signed(flapping.floor.0);
    w.signed(flapping.changed_at.0);
    w.number(u64::try_from(flapping.downtime.as_millis()).unwrap_or(u64::MAX));
}

fn get_flapping(mut r: Reader<'_>) -> Result<Flapping, DecodeError> {
    Ok(Flapping {
        floor: Wall(r.signed()?),
        changed_at: Wall(r.signed()?),
        downtime: Duration::from_millis(r.number()?),
    })
}

pub(crate) fn encode_status(status: &Status, counters: &Counters) -> Vec<u8> {
    let mut w = Writer::new();
    put_status(&mut w, status);
    w.field(7, |w| {
        w.number(u64::from(counters.failures));
        w.number(u64::from(counters.successes));
        w.number(counters.window);
    });
    w.finish()
}

/// A streak on the disk, which is stored after its target's status.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SavedStreak {
    pub(crate) counters: Counters,
    /// The time of the write, if the record has one.
    pub(crate) at: Option<Wall>,
    pub(crate) onset: Option<Onset>,
}

impl SavedStreak {
    pub(crate) fn encode(&self, status: &Status) -> Vec<u8> {
        let mut w = Writer::new();
        w.raw(&encode_status(status, &self.counters));
        if let Some(at) = self.at {
            w.field(8, |w| w.signed(at.0));
        }
        if let Some(onset) = &self.onset {
            w.field(15, |w| put_onset(w, onset));
        }
        w.finish()
    }

    pub(crate) fn decode(bytes: &[u8], counters: Counters) -> Self {
        let at = field_in(bytes, 8).and_then(|mut field| field.signed().ok());
        Self {
            counters,
            at: at.map(Wall),
            onset: field_in(bytes, 15).and_then(|field| get_onset(field).ok()),
        }
    }
}

pub(crate) fn decode_status(bytes: &[u8]) -> Result<(Status, Counters), DecodeError> {
    let mut r = Reader::new(bytes);
    let mut status = Status::default();
    let mut recent = Vec::new();
    let mut counters = Counters::default();

    while let Some((tag, mut field)) = r.field()? {
        match tag {
            1 => status.state = get_state(field.number()?)?,
            2 => status.since = Wall(field.signed()?),
            3 => status.transition = field.small("transition")?,
            4 => status.reason = Reason::from_stored(field.small("reason")?),
            5 => status.detail = Some(field.rest_text()?.into()),
            6 => recent.push(get_transition(field)?),
            7 => {
                counters.failures = field.small("failures")?;
                counters.successes = field.small("successes")?;
                counters.window = field.number()?;
            }
            12 => status.resumed = model::Resumed::from_stored(Wall(field.signed()?)),
            13 => status.onset = Some(get_onset(field)?),
            14 => status.flapping = Some(get_flapping(field)?),
            _ => {}
        }
    }

    let skip = recent.len().saturating_sub(Status::RECENT_MAX);
    status.recent = recent.split_off(skip).into();
    counters.state = status.state;
    Ok((status, counters))
}

/// Reads only the number of the last transition from a valid encoded status.
pub(crate) fn transition_in(bytes: &[u8]) -> u32 {
    let number = field_in(bytes, 3).and_then(|mut field| field.small("transition").ok());
    number.unwrap_or(0)
}

pub(crate) fn since_in(bytes: &[u8]) -> Wall {
    let since = field_in(bytes, 2).and_then(|mut field| field.signed().ok());
    since.map(Wall).unwrap_or_default()
}

pub(crate) fn reason_in(bytes: &[u8]) -> Reason {
    let stored = field_in(bytes, 4).and_then(|mut field| field.small("reason").ok());
    stored.map_or(Reason::None, Reason::from_stored)
}

fn field_in(bytes: &[u8], wanted: u64) -> Option<Reader<'_>> {
    let mut r = Reader::new(bytes);
    loop {
        let (tag, field) = r.field().ok()??;
        if tag == wanted {
            return Some(field);
        }
    }
}

fn put_transition(w: &mut Writer, transition: &Transition) {
    w.number(u64::from(transition.number));
    w.signed(transition.at.0);
    w.number(state_number(transition.from));
    w.number(state_number(transition.to));
    w.number(u64::from(transition.reason.to_stored()));
    w.number(transition.seq);
}

fn get_transition(mut r: Reader<'_>) -> Result<Transition, DecodeError> {
    Ok(Transition {
        number: r.small("transition")?,
        at: Wall(r.signed()?),
        from: get_state(r.number()?)?,
        to: get_state(r.number()?)?,
        reason: Reason::from_stored(r.small("reason")?),
        seq: r.number()?,
    })
}

pub(crate) const fn state_number(state: State) -> u64 {
    match state {
        State::Unknown => 0,
        State::Up => 1,
        State::Down => 2,
        State::Paused => 3,
    }
}

pub(crate) const fn get_state(value: u64) -> Result<State, DecodeError> {
    match value {
        0 => Ok(State::Unknown),
        1 => Ok(State::Up),
        2 => Ok(State::Down),
        3 => Ok(State::Paused),
        value => Err(DecodeError::Unknown {
            what: "state",
            value,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Phase;

    #[test]
    fn a_status_round_trips_with_its_transitions_and_counters() {
        let mut status = Status::new(Wall(-5));
        for i in 1..=11 {
            let to = if i % 2 == 0 { State::Up } else { State::Down };
            let reason = Reason::Timeout(Phase::Tls);
            status = status.changed(
                to,
                Wall(i),
                reason,
                Some("after 2s".into()),
                40 + i.unsigned_abs(),
            );
        }
        let counters = Counters {
            state: State::Down,
            failures: 0,
            successes: 1,
            window: 5,
        };
        assert_eq!(
            decode_status(&encode_status(&status, &counters)),
            Ok((status, counters))
        );
    }

    #[test]
    fn a_version_round_trips() {
        let version = Version {
            origin: Origin(u64::MAX),
            seq: 7,
        };
        for is_ring_whole in [false, true] {
            let bytes = with_version(version, is_ring_whole);
            assert_eq!(decode_version(&bytes), Ok((version, is_ring_whole)));
        }
    }

    #[test]
    fn decoding_an_unknown_state_from_a_newer_release_fails() {
        let mut w = Writer::new();
        w.field_number(1, 9);
        assert!(decode_status(&w.finish()).is_err());
    }
}
