//! Tests of the table, partly against a plain map.

use std::collections::BTreeMap;

use base::Rng;

use super::*;

#[test]
fn sharing_a_value_preserves_it_and_keeps_one_copy_in_memory() {
    let values: [(&[u8], &[u8], usize); 7] = [
        (b"key", b"value", 3),
        // The key "fname" reuses "name" from its value. For "sname", "name" starts too late in the
        // value.
        (b"fname", b"..name and more", 0),
        (b"sname", b"0123456789012345name", 5),
        (b"f", b"", 1),
        (b"fname", b"012345678901234name", 0),
        (b"\xffname", b"name", 5),
        (&[b'k'; crate::KEY_MAX], b"value", crate::KEY_MAX),
    ];
    for (key, value, from) in values {
        let mut table = Table::new();
        let at = table.insert(0, crate::message::SEQ_MAX, key, Some(value));
        assert_eq!(table.seq(at), crate::message::SEQ_MAX);
        let other = table.insert(0, 2, b"other", None);
        let (shared, begins) = table.share(at);
        assert_eq!((&shared[begins..], begins), (value, from));
        assert!(Arc::ptr_eq(&shared, &table.share(at).0));
        assert_eq!(
            (&*table.key(at).whole(), table.key(at).len()),
            (key, key.len())
        );
        assert_eq!(table.value(at), Some(value));
        assert_eq!(table.under(key).collect::<Vec<_>>(), [at]);
        for n in 0..99 {
            table.insert(1, n + 1, format!("k{n}").as_bytes(), None);
        }
        assert_eq!(
            table.under(key).collect::<Vec<_>>(),
            [at],
            "the index has grown"
        );
        assert_eq!(
            (&*table.key(other).whole(), table.value(other)),
            (&b"other"[..], None)
        );
        table.remove(at);
        assert_eq!((&shared[begins..], Arc::strong_count(&shared)), (value, 1));
        assert_eq!(table.under(key).count(), 0);
    }
}

#[test]
fn an_entry_takes_forty_bytes() {
    assert_eq!(size_of::<Entry>(), 40);
}

/// A reference model of the table, which maps each dot to (key, value, index).
type Model = BTreeMap<(u16, u64), (Vec<u8>, Option<Vec<u8>>, EntryId)>;

#[test]
fn the_table_behaves_like_a_plain_map() {
    for seed in 0..200 {
        let mut rng = Rng::new(seed);
        let mut table = Table::new();
        let mut model = Model::new();
        for _ in 0..400 {
            let origin = u16::try_from(rng.below(3)).expect("small");
            let seq = rng.below(200) + 1;
            if let Some((_, _, at)) = model.remove(&(origin, seq)) {
                table.remove(at);
            } else {
                let key = format!("k{}", rng.below(40)).into_bytes();
                let value = rng.chance(70).then(|| {
                    if rng.chance(50) {
                        vec![7; rng.below(9) as usize]
                    } else {
                        [b".", &key[1..], b"!"].concat()
                    }
                });
                let at = table.insert(origin, seq, &key, value.as_deref());
                if rng.chance(50) {
                    table.share(at);
                }
                model.insert((origin, seq), (key, value, at));
            }
        }
        assert_eq!(table.len(), model.len(), "seed {seed}");
        assert_eq!(table.iter().count(), model.len(), "seed {seed}");
        for (dot, (key, value, at)) in &model {
            let Dot { slot, seq } = table.dot(*at);
            assert_eq!((slot, seq), *dot);
            assert_eq!(table.value(*at), value.as_deref());
            assert!(table.under(key).any(|found| found == *at), "seed {seed}");
        }
        for origin in 0..3 {
            let listed: Vec<u64> = table.of_origin(origin).map(|at| table.seq(at)).collect();
            let expected: Vec<u64> = model
                .keys()
                .rev()
                .filter(|dot| dot.0 == origin)
                .map(|dot| dot.1)
                .collect();
            assert_eq!(listed, expected, "seed {seed}");
            assert_eq!(table.count_of(origin), expected.len());
        }
    }
}
