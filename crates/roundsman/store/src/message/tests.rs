//! Tests of the encoding of messages.

use base::wire::Writer;
use proptest::prelude::*;

use super::*;

fn sent() -> impl Strategy<Value = Sent> {
    (
        1_u64..1 << 40,
        prop::collection::vec(any::<u8>(), 1..20),
        prop::option::of(prop::collection::vec(any::<u8>(), 0..20)),
        prop::collection::vec((any::<u64>().prop_map(Origin), 0..SEQ_MAX), 0..3),
        prop::option::of((any::<u64>().prop_map(Origin), any::<u64>(), 1_u64..1 << 20)),
    )
        .prop_map(|(seq, key, value, over, copy_of)| Sent {
            seq,
            key,
            value,
            over,
            copy_of: copy_of.map(|(origin, seq, times)| CopyOf {
                original: (origin, seq),
                times,
            }),
        })
}

fn seen() -> impl Strategy<Value = Seen> {
    (
        0_u64..100,
        prop::collection::vec((1_u64..500, 0_u64..9), 0..9),
    )
        .prop_map(|(prefix, ranges)| {
            let mut seen = Seen::up_to(prefix);
            ranges.iter().for_each(|(a, b)| seen.add(*a, a + b));
            seen
        })
}

fn vector() -> impl Strategy<Value = Vector> {
    let origin = || any::<u64>().prop_map(Origin);
    (
        prop::collection::vec((origin(), seen()), 0..4),
        prop::collection::vec((origin(), seen()), 0..3),
    )
        .prop_map(|(seen, retired)| Vector { seen, retired })
}

fn groups() -> impl Strategy<Value = Vec<(Origin, Vec<Sent>)>> {
    let group = prop::collection::vec(sent(), 0..5).prop_map(|mut entries| {
        entries.sort_by_key(|entry| entry.seq);
        entries
    });
    prop::collection::vec((any::<u64>().prop_map(Origin), group), 0..4)
}

fn message() -> impl Strategy<Value = Message> {
    let marker = (
        vector(),
        prop::option::of(Just(Live {
            entries: vec![(Origin(4), vec![1, 5, 9])],
            originals: vec![(Origin(5), vec![2])],
        })),
    );
    prop_oneof![
        any::<u64>().prop_map(Message::Pull),
        any::<u64>().prop_map(Message::Same),
        (any::<u32>(), any::<bool>(), vector()).prop_map(|(exchange, answer, vector)| {
            Message::Vector {
                exchange,
                answer,
                vector,
            }
        }),
        (
            any::<u32>(),
            any::<u32>(),
            groups(),
            prop::option::of(marker)
        )
            .prop_map(|(exchange, number, entries, marker)| Message::Part {
                exchange,
                number,
                whole: number % 2 == 0,
                entries,
                marker: marker.map(|(vector, live)| Box::new(Marker {
                    floors: vec![(Origin(3), 8)],
                    vector,
                    live,
                })),
            }),
        (any::<u32>(), any::<u32>()).prop_map(|(a, b)| Message::More(a, b)),
        (any::<bool>(), any::<u64>(), groups()).prop_map(|(ack, closings, entries)| {
            Message::News {
                ack,
                closings,
                floors: vec![(Origin(7), 9)],
                entries,
            }
        }),
        (any::<u64>(), seen()).prop_map(|(o, seen)| Message::Ack(Origin(o), seen)),
    ]
}

proptest! {
    #[test]
    fn messages_survive_an_encode_decode_round_trip(message in message()) {
        prop_assert_eq!(Message::decode(&message.encode()), Ok(message));
    }

    #[test]
    fn decoding_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = Message::decode(&bytes);
        // Repeat with a valid checksum, to reach the rest of the decoder.
        let mut sealed = vec![WIRE_VERSION];
        sealed.extend(checksum(&bytes).to_le_bytes());
        sealed.extend(&bytes);
        let _ = Message::decode(&sealed);
    }

    #[test]
    fn a_flipped_bit_is_detected(message in message(), at: prop::sample::Index, bit in 0..8) {
        let mut bytes = message.encode();
        let at = at.index(bytes.len());
        bytes[at] ^= 1_u8 << bit;
        prop_assert_ne!(Message::decode(&bytes), Ok(message));
    }
}

#[test]
fn the_pull_and_same_messages_take_at_most_sixteen_bytes_each() {
    assert!(Message::Pull(u64::MAX).encode().len() <= 16);
    assert!(Message::Same(u64::MAX).encode().len() <= 16);
}

#[test]
fn a_newer_wire_version_is_rejected_as_too_new() {
    let mut bytes = Message::Pull(1).encode();
    bytes[0] = WIRE_VERSION + 1;
    assert_eq!(Message::decode(&bytes), Err(DecodeError::TooNew(2)));
}

#[test]
fn a_count_that_exceeds_the_message_is_rejected_before_allocating() {
    let mut w = Writer::new();
    w.raw(&[5, 0, 0]);
    w.number(u64::MAX / 2);
    let content = w.finish();
    let mut bytes = vec![WIRE_VERSION];
    bytes.extend(checksum(&content).to_le_bytes());
    bytes.extend(&content);
    let refused = Message::decode(&bytes);
    assert!(
        matches!(refused, Err(DecodeError::TooLong { .. })),
        "{refused:?}"
    );
}
