//! Delivery records: what a sink has or may have received about a subject.
//!
//! A record is written to the store before a message is sent, updated when it is acknowledged, and
//! deleted when the trouble's end is delivered. Any node can therefore take over as sender.

use base::Wall;
use base::wire::{DecodeError, Reader, Writer};

use super::subject::{Kind, Trouble};

/// The delivery record of one trouble.
#[derive(Clone, Debug, PartialEq, Eq)]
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
    /// Identifies the message that first reported it; 0 until there is one.
    pub(crate) group: u64,
    /// The recipients of the last message, if it has not reached all of them.
    pub(crate) reached: Vec<u64>,
    /// That message was the recovery.
    pub(crate) is_ending: bool,
}

impl Told {
    /// The record of a trouble that has not been sent.
    pub(crate) const fn new(trouble: &Trouble, at: Wall) -> Self {
        Self {
            kind: trouble.kind,
            began: trouble.began,
            level: trouble.level,
            is_heard: false,
            at,
            times: 0,
            group: 0,
            reached: Vec::new(),
            is_ending: false,
        }
    }

    /// Identifies the record among those of its subject. Two nodes may have sent one trouble in
    /// different groups, and each group needs its recovery.
    pub(crate) const fn key(&self) -> (Kind, Wall, u64) {
        (self.kind, self.began, self.group)
    }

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
                // Older releases ignore the rest of the field.
                if !told.reached.is_empty() {
                    w.number(u64::from(told.is_ending));
                    w.number(told.reached.len() as u64);
                    told.reached.iter().for_each(|one| w.number(*one));
                }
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
            is_ending: !r.is_empty() && r.number()? == 1,
            reached: match r.is_empty() {
                true => Vec::new(),
                false => (0..r.number()?)
                    .map(|_| r.number())
                    .collect::<Result<_, _>>()?,
            },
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
                let same = all.iter_mut().find(|told| told.key() == one.key());
                match same {
                    Some(told) => {
                        told.level = told.level.max(one.level);
                        told.is_heard |= one.is_heard;
                        if (&told.reached, told.is_ending) != (&one.reached, one.is_ending) {
                            // The siblings disagree on who has what, so send to everyone again.
                            (told.reached, told.is_ending, told.is_heard) =
                                (Vec::new(), false, false);
                        }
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
        reached: Vec::new(),
        is_ending: false,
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
        let entries =
            [vec![TOLD], vec![heard.clone(), other.clone()]].map(|all| Told::encode_all(&all));
        let read = Told::decode_all(entries.iter().map(Vec::as_slice));
        assert_eq!(read, [heard, other]);
        let damaged = Told::decode_all([&b"\x01\x7f\x00"[..]]);
        assert!(damaged.is_empty());
    }
}
