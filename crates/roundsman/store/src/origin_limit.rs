//! The limit on the number of origins.
//!
//! Every process that writes has its own origin. The store remembers an origin even after its process and its
//! entries are gone, so that its old writes cannot reappear. A message that would exceed the limit is dropped
//! and counted. Messages that name only known origins are still accepted. `rewrite.rs` is the way out.

use std::collections::BTreeSet;

use base::Origin;

use crate::message::{Live, Marker, Message, Sent, Vector};
use crate::{Slot, Store};

/// The maximum number of origins accepted from peers. The remaining `Slot` values are reserved for this node,
/// which needs a new origin after each restart.
pub const ORIGINS_MAX: usize = Slot::MAX as usize - 535;

impl Store {
    /// The number of origins that count towards [`Config::origin_limit`](crate::Config::origin_limit).
    #[must_use]
    pub const fn origin_count(&self) -> usize {
        self.origins.len()
    }

    /// Whether all origins in a message of `bytes` bytes fit within the limit.
    pub(crate) fn fits_origin_limit(&self, message: &Message, bytes: usize) -> bool {
        let limit = self.config.origin_limit;

        // Fast path: each origin takes eight bytes, so the message's size bounds how many it can add.
        if self.origins.len() + bytes / size_of::<Origin>() <= limit {
            return true;
        }
        let mut new_origins = origins_in(message);
        new_origins.retain(|origin| !self.slots.contains_key(origin));
        new_origins.is_empty() || self.origins.len() + new_origins.len() <= limit
    }

    /// Whether this origin is already known, or there is room for another one.
    pub(crate) fn can_admit_origin(&self, origin: Origin) -> bool {
        self.origins.len() < self.config.origin_limit || self.slots.contains_key(&origin)
    }
}

fn origins_in(message: &Message) -> BTreeSet<Origin> {
    let mut origins = BTreeSet::new();
    match message {
        Message::Pull(_) | Message::Same(_) | Message::More(..) => {}
        Message::Vector { vector, .. } => add_from_vector(vector, &mut origins),
        Message::Part {
            entries, marker, ..
        } => {
            add_from_entries(entries, &mut origins);
            if let Some(marker) = marker {
                add_from_marker(marker, &mut origins);
            }
        }
        Message::News {
            floors, entries, ..
        } => {
            origins.extend(floors.iter().map(|(origin, _)| origin));
            add_from_entries(entries, &mut origins);
        }
        Message::Ack(origin, _) => {
            origins.insert(*origin);
        }
    }
    origins
}

fn add_from_marker(marker: &Marker, origins: &mut BTreeSet<Origin>) {
    add_from_vector(&marker.vector, origins);
    origins.extend(marker.floors.iter().map(|(origin, _)| origin));
    if let Some(Live { entries, originals }) = &marker.live {
        origins.extend(entries.iter().chain(originals).map(|(origin, _)| origin));
    }
}

fn add_from_vector(vector: &Vector, origins: &mut BTreeSet<Origin>) {
    let each = vector.seen.iter().chain(&vector.retired);
    origins.extend(each.map(|(origin, _)| origin));
}

fn add_from_entries(groups: &[(Origin, Vec<Sent>)], origins: &mut BTreeSet<Origin>) {
    for (origin, entries) in groups {
        origins.insert(*origin);
        for entry in entries {
            origins.extend(entry.over.iter().map(|(origin, _)| origin));
            if let Some(copy) = entry.copy_of {
                let (original_origin, _) = copy.original;
                origins.insert(original_origin);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use base::{NodeId, Time, Way};

    use super::*;
    use crate::{Config, CopyOf, Input, Seen, record};

    fn store() -> Store {
        Store::new(Config::lan(NodeId(1), Origin(1), 7), Vec::new()).expect("an empty disk")
    }

    fn receive(store: &mut Store, message: &Message) {
        let input = Input::Received(NodeId(2), Way::Stream, message.encode());
        store.handle(Time(1), input);
        while store.poll().is_some() {}
    }

    fn vector_of(range: std::ops::Range<u64>) -> Message {
        Message::Vector {
            exchange: 0,
            answer: false,
            vector: Vector {
                seen: range.map(|n| (Origin(n), Seen::up_to(1))).collect(),
                retired: Vec::new(),
            },
        }
    }

    #[test]
    fn a_message_that_exceeds_the_origin_limit_is_counted_and_dropped() {
        let mut store = store();
        let max = ORIGINS_MAX as u64;
        receive(&mut store, &vector_of(10..10 + max));
        assert_eq!(
            (store.origins.len(), store.counters().crowded),
            (ORIGINS_MAX, 0)
        );
        receive(&mut store, &vector_of(10..10 + max + 1));
        receive(&mut store, &Message::Ack(Origin(5), Seen::up_to(1)));
        store.handle(Time(1), Input::Retire(Origin(6)));
        assert_eq!(
            (store.origins.len(), store.counters().crowded),
            (ORIGINS_MAX, 2)
        );
        // At the limit, the store must accept local writes, and messages that name only known origins.
        receive(&mut store, &vector_of(10..20));
        store.handle(Time(2), Input::Put(b"key".to_vec(), b"value".to_vec()));
        assert_eq!(store.counters().crowded, 2);
        assert!(store.is_behind(), "the write is staged");
    }

    #[test]
    #[should_panic(expected = "roundsman restore --reset-origins")]
    fn a_node_without_a_slot_for_its_own_origin_names_the_remedy() {
        let records = (0..=u64::from(Slot::MAX)).map(|number| record::own(Origin(number)));
        let config = Config::lan(NodeId(1), Origin(1), 7);
        let mut store = Store::new(config, records.collect()).unwrap();

        store.handle(Time(1), Input::Put(b"key".to_vec(), b"value".to_vec()));
    }

    #[test]
    fn origins_in_every_field_of_a_message_count_towards_the_limit() {
        let sent = Sent {
            seq: 1,
            key: b"k".to_vec(),
            value: None,
            over: vec![(Origin(2), 1)],
            copy_of: Some(CopyOf {
                original: (Origin(3), 1),
                times: 1,
            }),
        };
        let marker = Marker {
            vector: Vector {
                seen: vec![(Origin(4), Seen::up_to(1))],
                retired: vec![(Origin(5), Seen::up_to(1))],
            },
            floors: vec![(Origin(6), 1)],
            live: Some(Live {
                entries: vec![(Origin(7), vec![1])],
                originals: vec![(Origin(8), vec![1])],
            }),
        };
        let part = Message::Part {
            exchange: 0,
            number: 0,
            whole: false,
            entries: vec![(Origin(1), vec![sent.clone()])],
            marker: Some(Box::new(marker)),
        };
        assert_eq!(origins_in(&part), (1..=8).map(Origin).collect());
        let news = Message::News {
            ack: false,
            closings: 0,
            floors: vec![(Origin(4), 1)],
            entries: vec![(Origin(1), vec![sent])],
        };
        assert_eq!(origins_in(&news), (1..=4).map(Origin).collect());
    }
}
