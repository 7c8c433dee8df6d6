//! The bytes of the history file, format 2: a header page, then blocks of 1 KiB in any order.
//!
//! Every block has a [`Key`] that identifies its content, and its own checksum, so it is readable without the
//! header or any other block.

use base::{Wall, hash64};

use crate::cell::BYTES;
use crate::pager::{Broken, Pages};
use crate::resolution::Resolution;

pub(crate) const MAGIC: &[u8; 16] = b"roundsman hist 2";
pub(crate) const HEADER: usize = 64;
/// The size of every read and write of the file, except those of its header.
pub const BLOCK: usize = 1_024;
/// The number of targets in a *group*, which is a set of targets that share their blocks.
pub(crate) const GROUP: usize = 83;

/// One entry for each target of a group.
pub(crate) type Entries = [[u8; BYTES]; GROUP];
pub(crate) const EMPTY: Entries = [[0; BYTES]; GROUP];

/// What a block holds. `Names` blocks sort before `Cells` blocks, so a target's name is written before its cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    /// An unused block. Unused blocks get this key on disk, so that a block of zeros always means damage.
    Free,
    /// The name hashes of a group's targets, which are stored twice: (group number, copy number).
    Names(u32, u32),
    /// The cells of a group's targets for one period: (group number, resolution, period number).
    Cells(u32, Resolution, u32),
    /// The slowest checks of a group's targets in two hours: (group number, number of the first hour / 2).
    Slowest(u32, u32),
}

impl Key {
    /// The block with a group's slowest checks of `hour`.
    pub(crate) const fn slowest(group: u32, hour: u32) -> Self {
        Self::Slowest(group, hour / 2)
    }
}

pub(crate) const fn offset(position: u32) -> u64 {
    4_096 + position as u64 * BLOCK as u64
}

pub(crate) fn encode(key: Key, entries: &Entries) -> [u8; BLOCK] {
    let numbers = match key {
        Key::Free => [5, 0, 0],
        // This shares its kind with `Free`, whose group is zero.
        Key::Slowest(group, pair) => [5, group.saturating_add(1), pair],
        Key::Names(group, copy) => [4, group, copy],
        Key::Cells(group, resolution, period) => [resolution as u32, group, period],
    };
    let mut block = [0; BLOCK];
    block[..12].copy_from_slice(numbers.map(u32::to_le_bytes).as_flattened());
    // The key has its own checksum. If only the entries are damaged, the key still shows what was lost.
    seal(&mut block[..20]);
    block[20..BLOCK - 8].copy_from_slice(entries.as_flattened());
    seal(&mut block);
    block
}

/// Whether a file has this format, although it may be damaged or empty.
///
/// # Errors
/// If the file cannot be read.
pub fn is_history(pages: &mut dyn Pages) -> Result<bool, Broken> {
    let start = start_of(pages)?;
    Ok(has_blocks(&start) || start.starts_with(MAGIC) || pages.size() < MAGIC.len() as u64)
}

/// As much of a file as it takes to recognize its format, even if the header is damaged.
pub(crate) fn start_of(pages: &mut dyn Pages) -> Result<Vec<u8>, Broken> {
    let mut start = vec![0; pages.size().clamp(8_192, 1 << 20) as usize];
    pages.read(0, &mut start)?;
    Ok(start)
}

pub(crate) fn has_blocks(start: &[u8]) -> bool {
    let (blocks, _) = start[offset(0) as usize..].as_chunks::<BLOCK>();
    blocks.iter().any(|block| key(block).is_some())
}

/// The key of a block, unless the key itself is damaged.
pub(crate) fn key(block: &[u8; BLOCK]) -> Option<Key> {
    let numbers = unseal(&block[..20])?.as_chunks().0;
    let [kind, group, period] = [0, 1, 2].map(|at| u32::from_le_bytes(numbers[at]));
    Some(match kind {
        5 if group == 0 => Key::Free,
        5 => Key::Slowest(group - 1, period),
        4 => Key::Names(group, period),
        resolution => Key::Cells(group, *Resolution::ALL.get(resolution as usize)?, period),
    })
}

/// The entries of an undamaged block.
pub(crate) fn entries(block: &[u8; BLOCK]) -> Option<&Entries> {
    unseal(block)?[20..].as_chunks().0.try_into().ok()
}

/// The file header. It records which data has been lost, because the remaining blocks cannot show that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Header {
    /// The number of blocks written. A file with fewer blocks has been truncated.
    pub(crate) blocks: u32,
    /// A time span that covers all data lost to damage.
    pub(crate) gap: Option<(Wall, Wall)>,
    /// Since when some blocks exist only in memory, because the disk is full.
    pub(crate) unsaved_since: Option<Wall>,
    /// This node has copied the history from its peers into this file at least once.
    pub(crate) is_replica: bool,
}

impl Header {
    pub(crate) fn encode(self) -> [u8; HEADER] {
        let (from, until) = self.gap.unwrap_or_default();
        let unsaved = self.unsaved_since.unwrap_or_default();
        let numbers = [
            self.blocks.into(),
            from.0,
            until.0,
            unsaved.0,
            self.is_replica.into(),
        ];
        let mut bytes = [0; HEADER];
        bytes[..16].copy_from_slice(MAGIC);
        bytes[16..56].copy_from_slice(numbers.map(i64::to_le_bytes).as_flattened());
        seal(&mut bytes);
        bytes
    }

    pub(crate) fn decode(bytes: &[u8; HEADER]) -> Option<Self> {
        let numbers = unseal(bytes)?.strip_prefix(MAGIC)?.as_chunks().0;
        let [blocks, from, until, unsaved, replica] =
            [0, 1, 2, 3, 4].map(|at| i64::from_le_bytes(numbers[at]));
        Some(Self {
            blocks: blocks.try_into().ok()?,
            gap: (until != 0).then_some((Wall(from), Wall(until))),
            unsaved_since: (unsaved != 0).then_some(Wall(unsaved)),
            is_replica: replica != 0,
        })
    }
}

/// Writes a checksum of the preceding bytes into the last eight bytes.
fn seal(bytes: &mut [u8]) {
    let (content, sum) = bytes.split_at_mut(bytes.len() - 8);
    sum.copy_from_slice(&hash64(content).to_le_bytes());
}

fn unseal(bytes: &[u8]) -> Option<&[u8]> {
    let (content, sum) = bytes.split_last_chunk()?;
    (hash64(content).to_le_bytes() == *sum).then_some(content)
}

/// Encodes a name's hash and a checksum as an entry of a `Names` block.
pub(crate) fn entry_of(name: u64) -> [u8; BYTES] {
    let mut entry = [0; BYTES];
    entry[..8].copy_from_slice(&name.to_le_bytes());
    let sum = hash64(&entry[..8]) as u32 | 1;
    entry[8..].copy_from_slice(&sum.to_le_bytes());
    entry
}

pub(crate) fn name_in(entry: &[u8; BYTES]) -> Option<u64> {
    let name = u64::from_le_bytes(*entry.first_chunk()?);
    (entry_of(name) == *entry).then_some(name)
}
