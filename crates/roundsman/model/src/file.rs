//! The cluster-wide settings of a config file, in parts that are compared separately.
//!
//! `defaults` and `targets` together form one part. Every other cluster-wide section is a part of its own.
//! Variables stay unexpanded, so that the same file compares equal on nodes with different environments. This
//! module does not parse YAML or decide which node's file takes effect.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use base::hash64;

use crate::definition::{self, Definition, phase};
use crate::section::Item;

/// The name of the part that consists of `defaults` and `targets`.
pub const TARGETS: &str = "targets";

/// A config file, as it was read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct File {
    /// The file's targets. `None` means that the file has no `targets` key, which leaves the cluster's
    /// targets as they are. An empty list removes them all.
    pub targets: Option<Targets>,
    /// Other sections that concern all nodes, by name.
    pub sections: BTreeMap<Arc<str>, Vec<Item>>,
    /// The ids of the items in `sections` that have an unset placeholder for a secret.
    pub lacking_secrets: BTreeSet<u64>,
    pub cause: Cause,
}

/// The targets of a file, encoded and indexed.
///
/// The data is kept in a few large allocations, so the event loop can clone and drop it in constant time.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Targets {
    encoded: Arc<Encoded>,
    /// A hash of the targets as written in the file, with variables unexpanded. Spaces, comments and the
    /// order of targets do not affect it.
    pub written: u64,
}

#[derive(Default, PartialEq, Eq)]
struct Encoded {
    /// The encoded definitions, concatenated in the order of the file. `ends` has the end offset of each.
    bytes: Box<[u8]>,
    ends: Box<[usize]>,
    by_name: Box<[usize]>,
    by_schedule: Box<[usize]>,
    /// The hash of each name with the target's position, sorted. A search of `by_name` would miss the CPU
    /// cache three times per step.
    by_hash: Box<[(u32, u32)]>,
    sum: u64,
}

#[derive(Clone, Copy, Debug)]
pub enum Order {
    File,
    Name,
    /// By interval, then by offset within the interval. If targets are added to a node in this order, targets
    /// that are checked one after another get adjacent slots.
    Schedule,
}

impl Targets {
    /// Encodes valid definitions with unique names. This takes seconds for a million of them, so
    /// call it on the thread that parsed the file.
    #[must_use]
    pub fn new(definitions: &[Arc<Definition>], written: u64) -> Self {
        let mut bytes = Vec::new();
        let mut ends = Vec::new();
        let mut sum = 0_u64;
        for definition in definitions {
            let entry = definition::encode(definition);
            sum = sum.wrapping_add(hash64(&entry));
            bytes.extend(entry);
            ends.push(bytes.len());
        }

        let mut by_name = Box::from_iter(0..definitions.len());
        let mut by_schedule = by_name.clone();
        by_name.sort_unstable_by_key(|&at| &definitions[at].name);
        by_schedule.sort_by_cached_key(|&at| {
            let Definition { name, interval, .. } = &*definitions[at];
            (*interval, phase(name, *interval))
        });

        let hashes = definitions.iter().map(|it| short_hash(&it.name));
        let mut by_hash = Box::from_iter(hashes.zip(0..));
        by_hash.sort_unstable();

        let encoded = Arc::new(Encoded {
            bytes: bytes.into(),
            ends: ends.into(),
            by_name,
            by_schedule,
            by_hash,
            sum,
        });
        Self { encoded, written }
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.encoded.ends.len()
    }

    /// Decodes the definitions, in the order of the file.
    pub fn definitions(&self) -> impl Iterator<Item = Arc<Definition>> {
        (0..self.count()).map(|at| decode_entry(self.entry(at)))
    }

    /// The sum of the hashes of the encoded definitions.
    pub fn sum(&self) -> u64 {
        self.encoded.sum
    }

    /// The total size of the encoded definitions.
    pub fn bytes(&self) -> usize {
        self.encoded.bytes.len()
    }

    /// The name and the encoded definition at a position in `order`.
    pub fn get(&self, order: Order, position: usize) -> Option<(&str, &[u8])> {
        let at = match order {
            Order::File => (position < self.count()).then_some(position)?,
            Order::Name => *self.encoded.by_name.get(position)?,
            Order::Schedule => *self.encoded.by_schedule.get(position)?,
        };
        let entry = self.entry(at);
        Some((definition::name_in(entry), entry))
    }

    pub fn contains(&self, name: &str) -> bool {
        let all = &self.encoded.by_hash;
        let hash = short_hash(name);
        let rest = all[all.partition_point(|it| it.0 < hash)..].iter();
        rest.take_while(|it| it.0 == hash)
            .any(|it| definition::name_in(self.entry(it.1 as usize)) == name)
    }

    fn entry(&self, at: usize) -> &[u8] {
        let Encoded { bytes, ends, .. } = &*self.encoded;
        &bytes[at.checked_sub(1).map_or(0, |before| ends[before])..ends[at]]
    }
}

fn short_hash(name: &str) -> u32 {
    (hash64(name.as_bytes()) >> 32) as u32
}

impl fmt::Debug for Targets {
    /// Omits the bytes, which may contain secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Targets({}, sum {:x})", self.count(), self.sum())
    }
}

pub fn decode_entry(entry: &[u8]) -> Arc<Definition> {
    Arc::new(definition::decode(entry).expect("this process has encoded it"))
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Cause {
    /// The process has started, or an operator has requested a reload.
    #[default]
    Requested,
    /// An operator has requested that this file take effect even if it is unchanged.
    Forced,
    /// The file changed on disk. This normally acts like [`Self::Requested`]. However, if the cluster was not
    /// using this node's previous file, the new file is not applied either. The new file may be a delayed
    /// copy of a config that the cluster has already replaced.
    Changed,
    /// The node itself wants the file to be read again, in order to publish the targets as a revision.
    Wanted,
}

impl From<Vec<Arc<Definition>>> for File {
    /// A file that contains only these targets.
    fn from(definitions: Vec<Arc<Definition>>) -> Self {
        let mut targets = Targets::new(&definitions, 0);
        targets.written = targets.sum().wrapping_add(1);
        Self {
            targets: Some(targets),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::ProbeSpec;

    #[test]
    fn names_with_the_same_hash_are_distinct_targets() {
        let mut seen = BTreeMap::new();
        let mut names = (0..1_000_000).map(|it| format!("t{it}"));
        let pair = names.find_map(|it| Some((seen.insert(short_hash(&it), it.clone())?, it)));
        let (first, second) = pair.expect("32 bits collide");
        let all = [&*first, &*second, "web"];
        for listed in [&all[..0], &all[..1], &all[1..], &all[..]] {
            let probe = || ProbeSpec::http_get("http://127.0.0.1/");
            let definitions = listed
                .iter()
                .map(|it| Arc::new(Definition::new(it, probe())));
            let targets = Targets::new(&Vec::from_iter(definitions), 0);
            for name in all {
                assert_eq!(
                    targets.contains(name),
                    listed.contains(&name),
                    "{name} in {listed:?}"
                );
            }
        }
    }
}
