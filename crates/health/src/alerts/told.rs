//! Delivery records: what a sink has or may have received about a subject.
//!
//! A record is written to the store before a message is sent, updated when it is acknowledged, and
//! deleted when the trouble's end is delivered. Any node can therefore take over as sender.

use base::Wall;
use base::wire::{DecodeError, Reader, Writer};

use super::subject::{Kind, Trouble};

/// The delivery record of one trouble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Told {
    pub(crate) kind: Kind,
    /// Since when, as [`Trouble::began`].
    pub(crate) began: Wall,
    pub(crate) level: u8,
    /// The sink acknowledged the message.
    pub(crate) is_heard: bool,
    /// When it was last told.
    pub(crate) at: Wall,
    /// How often it was told.
    pub(crate) times: u16,
    /// Identifies the message that first reported it.
    pub(crate) group: u64,
}

impl Told {
    /// Whether this record is about `trouble`.
    pub(crate) fn is(&self, trouble: &Trouble) -> bool {
        self.kind == trouble.kind && self.began >= trouble.floor
    }

    pub(crate) fn encode_all(all: &[Self]) -> Vec<u8> {
        let mut w = Writer::new();
        for told in all {
            w.field(1, |w| {
                w.number(told.kind as u64);
                w.signed(told.began.0);
                w.number(u64::from(told.level));
                w.number(u64::from(told.is_heard));
                w.signed(told.at.0);
                w.number(u64::from(told.times));
                w.number(told.group);
            });
        }
        w.finish()
    }

    fn decode(mut r: Reader<'_>) -> Result<Option<Self>, DecodeError> {
        let Some(kind) = Kind::from_number(r.number()?) else {
            // A kind from a newer release; skip it.
            return Ok(None);
        };
        Ok(Some(Self {
            kind,
            began: Wall(r.signed()?),
            level: r.small("level")?,
            is_heard: r.number()? == 1,
            at: Wall(r.signed()?),
            times: r.small("times")?,
            group: r.number()?,
        }))
    }

    /// Decodes and merges sibling entries, keeping every record that any of them has.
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
                let same = all
                    .iter_mut()
                    .find(|told| (told.kind, told.began) == (one.kind, one.began));
                match same {
                    Some(told) => {
                        told.level = told.level.max(one.level);
                        told.is_heard |= one.is_heard;
                        told.at = told.at.max(one.at);
                        told.times = told.times.max(one.times);
                    }
                    None => all.push(one),
                }
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOLD: Told = Told {
        kind: Kind::Outage,
        began: Wall(5),
        level: 2,
        is_heard: false,
        at: Wall(9),
        times: 1,
        group: 7,
    };

    #[test]
    fn of_entries_side_by_side_whatever_one_says_may_have_been_heard() {
        let heard = Told {
            is_heard: true,
            ..TOLD
        };
        let other = Told {
            kind: Kind::Slow,
            ..TOLD
        };
        let entries = [vec![TOLD], vec![heard, other]].map(|all| Told::encode_all(&all));
        let read = Told::decode_all(entries.iter().map(Vec::as_slice));
        assert_eq!(read, [heard, other]);
        let damaged = Told::decode_all([&b"\x01\x7f\x00"[..]]);
        assert!(damaged.is_empty());
    }
}
