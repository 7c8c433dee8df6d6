//! Writes to the disk of a replica that is not running: a few entries, or all of them under a new origin.

use std::collections::BTreeMap;

use base::{Origin, Version};

use crate::message::Sent;
use crate::{Record, Store, record};

impl Store {
    /// The disk records to add to this store's, so that the new `origin` has made these writes. `None` deletes
    /// a key. Each key must occur only once.
    #[must_use]
    pub fn appended(&self, origin: Origin, writes: &[(Vec<u8>, Option<Vec<u8>>)]) -> Vec<Record> {
        let entries = (1..).zip(writes).map(|(seq, (key, value))| {
            let context = self.context_of_new_write(key);
            record::entry(
                origin,
                &self.wire_form(seq, key, value.as_deref(), &context),
            )
        });
        let seen = record::prefix(origin, writes.len() as u64);
        entries.chain([seen, record::own(origin)]).collect()
    }

    /// The disk records of a store that has this one's values, written by `origin`. Each value passes through
    /// `edit`, which also gets its key.
    ///
    /// The result has no memory of what was deleted, so it must never meet a replica of the old store. The caller
    /// ensures that.
    ///
    /// One origin cannot hold concurrent writes, and only their reader knows how to merge them. A key's
    /// further siblings therefore go to the origins that follow `origin`, in their present order.
    #[must_use]
    pub fn rewritten(&self, origin: Origin, edit: impl Fn(&[u8], &[u8]) -> Vec<u8>) -> Vec<Record> {
        let mut last_seqs = BTreeMap::<Origin, u64>::new();
        let mut records = Vec::new();
        for (key, siblings) in self.live_values() {
            // A key's first value goes to `origin`, its second to `origin + 1`, and so on.
            for (offset, value) in (0..).zip(siblings.into_values()) {
                let writer = Origin(origin.0.wrapping_add(offset));
                let seq = last_seqs.entry(writer).or_default();
                *seq += 1;

                let entry = Sent {
                    seq: *seq,
                    key: key.clone(),
                    value: Some(edit(&key, value)),
                    over: Vec::new(),
                    copy_of: None,
                };
                records.push(record::entry(writer, &entry));
            }
        }

        // Record that all writes of the new origins have been seen, and that this node made them.
        for (writer, seq) in last_seqs {
            records.push(record::prefix(writer, seq));
            records.push(record::own(writer));
        }
        records
    }

    /// Each key's concurrent values (siblings), by version. Tombstones are left out.
    fn live_values(&self) -> BTreeMap<Vec<u8>, BTreeMap<Version, &[u8]>> {
        let mut values = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (key, held) in self.iter() {
            if let Some(value) = held.value {
                let siblings = values.entry(key.into_owned()).or_default();
                siblings.insert(held.version, value);
            }
        }
        values
    }
}

#[cfg(test)]
mod tests {
    use base::NodeId;

    use super::*;
    use crate::Config;

    fn store(records: Vec<Record>) -> Store {
        Store::new(Config::lan(NodeId(1), Origin(1), 7), records).unwrap()
    }

    fn write(origin: u64, key: &str, value: Option<&str>, over: &[u64]) -> Record {
        let entry = Sent {
            seq: 1,
            key: key.into(),
            value: value.map(Vec::from),
            over: over.iter().map(|other| (Origin(*other), 1)).collect(),
            copy_of: None,
        };
        record::entry(Origin(origin), &entry)
    }

    #[test]
    fn appended_writes_replace_all_siblings_of_their_keys() {
        let mut records = vec![
            write(10, "replaced", Some("one"), &[]),
            write(11, "replaced", Some("other"), &[]),
            write(12, "deleted", Some("old"), &[]),
        ];
        let writes = [
            ("replaced".into(), Some("new".into())),
            ("deleted".into(), None),
        ];

        records.extend(store(records.clone()).appended(Origin(5), &writes));

        let new = store(records);
        assert_eq!(new.get(b"replaced"), Some(&b"new"[..]));
        assert_eq!(new.entries(b"replaced").len(), 1);
        assert_eq!(new.get(b"deleted"), None);
    }

    #[test]
    fn a_rewrite_keeps_values_and_siblings_and_forgets_everything_else() {
        let old = store(vec![
            write(10, "replaced", Some("old"), &[]),
            write(11, "replaced", Some("new"), &[10]),
            write(12, "deleted", Some("old"), &[]),
            write(13, "deleted", None, &[12]),
            write(15, "concurrent", Some("winner"), &[]),
            write(14, "concurrent", Some("loser"), &[]),
        ]);

        let new = store(old.rewritten(Origin(100), |_, value| value.to_vec()));

        assert_eq!(new.get(b"replaced"), Some(&b"new"[..]));
        assert_eq!(new.get(b"concurrent"), Some(&b"winner"[..]));
        assert_eq!(new.entries(b"concurrent").len(), 2);
        assert_eq!(new.len(), 3);
        assert_eq!(new.origin_count(), 2);
    }
}
