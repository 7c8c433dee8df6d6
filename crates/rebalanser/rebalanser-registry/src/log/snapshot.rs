//! A snapshot's description as it is stored and sent, and its transfer in chunks.

use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use serde::{Deserialize, Serialize};

use super::{LogId, StoredMembership, Types, Vote};

/// A chunk must arrive within its timeout on a slow link.
const CHUNK_BYTES: usize = 1 << 20;

pub(super) type Snapshot = SnapshotOf<Types, Vec<u8>>;
pub(super) type EngineMeta = SnapshotMetaOf<Types>;

/// An [`EngineMeta`] with an id, which tells the chunks of different snapshots apart.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Meta {
    pub(super) last_log_id: Option<LogId>,
    pub(super) last_membership: StoredMembership,
    pub(super) id: String,
}

impl From<EngineMeta> for Meta {
    fn from(meta: EngineMeta) -> Self {
        let last = meta.last_log_id;
        Self {
            last_log_id: last,
            last_membership: meta.last_membership,
            id: last.map_or_else(|| "0".to_owned(), |id| id.to_string()),
        }
    }
}

impl Meta {
    pub(super) fn with(self, bytes: Vec<u8>) -> Snapshot {
        let meta = EngineMeta {
            last_log_id: self.last_log_id,
            last_membership: self.last_membership,
        };
        Snapshot {
            meta,
            snapshot: bytes,
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Chunk {
    /// The sender's vote.
    pub(super) vote: Vote,
    pub(super) meta: Meta,
    pub(super) offset: u64,
    pub(super) data: Vec<u8>,
    pub(super) is_last: bool,
}

/// The receiver lacks the bytes before a chunk, so the sender must start again. Each is a snapshot's id and an offset.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Mismatch {
    pub(super) expected: (String, u64),
    pub(super) received: (String, u64),
}

/// Divides a snapshot. An encoded state is never empty, so there is at least one chunk.
pub(super) fn chunks(vote: Vote, snapshot: &Snapshot) -> impl Iterator<Item = Chunk> {
    let meta = Meta::from(snapshot.meta.clone());
    let bytes = &snapshot.snapshot;
    (0..bytes.len()).step_by(CHUNK_BYTES).map(move |start| {
        let end = bytes.len().min(start + CHUNK_BYTES);
        Chunk {
            vote,
            meta: meta.clone(),
            offset: start as u64,
            data: bytes[start..end].to_vec(),
            is_last: end == bytes.len(),
        }
    })
}

/// The snapshot that a server is receiving. Its chunks may arrive on different connections, and repeatedly.
#[derive(Default)]
pub(super) struct Incoming {
    /// The sender's vote and the snapshot's id.
    source: Option<(Vote, String)>,
    bytes: Vec<u8>,
}

impl Incoming {
    /// Returns the snapshot if `chunk` completes it.
    pub(super) fn add(&mut self, chunk: Chunk) -> Result<Option<Snapshot>, Mismatch> {
        let source = Some((chunk.vote, chunk.meta.id.clone()));
        let offset = usize::try_from(chunk.offset).unwrap_or(usize::MAX);
        if offset > 0 && (source != self.source || offset > self.bytes.len()) {
            return Err(Mismatch {
                expected: (chunk.meta.id.clone(), 0),
                received: (chunk.meta.id, chunk.offset),
            });
        }
        self.source = source;
        self.bytes.truncate(offset);
        self.bytes.extend(chunk.data);
        let complete = || chunk.meta.with(std::mem::take(self).bytes);
        Ok(chunk.is_last.then(complete))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_complete_only_with_all_chunks_of_one_sender() {
        let bytes: Vec<u8> = (0..251).cycle().take(3 * CHUNK_BYTES).collect();
        let snapshot = Meta::default().with(bytes.clone());
        let of = |term| Vec::from_iter(chunks(Vote::new_committed(term, 1), &snapshot));
        let (ours, theirs) = (of(1), of(2));
        let mut incoming = Incoming::default();
        let mut add = |chunk: &Chunk| incoming.add(chunk.clone());

        assert!(add(&ours[1]).is_err(), "no beginning");
        assert!(add(&ours[0]).unwrap().is_none());
        assert!(add(&ours[2]).is_err(), "a gap");
        assert!(add(&theirs[1]).is_err(), "another sender");
        for _repeated in 0..2 {
            assert!(add(&ours[1]).unwrap().is_none());
        }
        assert!(add(&ours[2]).unwrap().unwrap().snapshot == bytes);
        assert!(add(&ours[2]).is_err(), "already complete");
    }
}
