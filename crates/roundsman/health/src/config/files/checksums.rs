//! The checksums that each node publishes of its config file. They show whose file is in effect, and let a
//! restarted node detect that its file has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};

use super::revision::Manifest;

const PARTS_MAX: usize = 32;
/// The maximum number of ids in `Reading::unusable`, so that they fit into one store entry.
const UNUSABLE_MAX: usize = 4_096;
/// The same for `Reading::lacking_secrets`.
const LACKING_MAX: usize = 1_024;
/// The name of a dummy config part that encodes the flag `Reading::shares_sections`.
const SHARES_SECTIONS: &str = "sections";

/// The checksums of a *part* of a config file: the targets, or one other cluster-wide section.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PartChecksums {
    /// The hash of the text as written.
    pub(crate) written: u64,
    /// The checksum of the parsed content.
    pub(crate) sum: u64,
    /// When the node first stored this content, in wall-clock milliseconds. The value is always later than
    /// the timestamp of the revision that was in effect at that moment, even if the nodes' clocks disagree.
    pub(crate) since: u64,
}

impl PartChecksums {
    pub(crate) const fn is_same(&self, other: &Self) -> bool {
        self.written == other.written || self.sum == other.sum
    }

    pub(crate) const fn is_in(&self, manifest: &Manifest) -> bool {
        manifest.revision > 0 && (self.written == manifest.written || self.sum == manifest.sum)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reading {
    pub(crate) parts: BTreeMap<Arc<str>, PartChecksums>,
    /// The entry covers all config sections. One that has not been rewritten since an upgrade may cover only the targets.
    pub(crate) shares_sections: bool,
    /// For each part, the `PartChecksums::sum` of its most recent earlier versions, newest first.
    pub(crate) previous: BTreeMap<Arc<str>, Vec<u64>>,
    /// The ids of config items that the node cannot use, such as a sink whose secret it lacks.
    pub(crate) unusable: BTreeSet<u64>,
    /// The ids of the file's items that have an unset placeholder for a secret. They are not marked in the
    /// items themselves, because nodes with the same file must have the same checksums.
    pub(crate) lacking_secrets: BTreeSet<u64>,
    /// The revision of the targets that the node is currently writing to the store.
    pub(crate) publishing: Option<Manifest>,
}

impl Reading {
    pub(crate) fn previous(&self, part: &str) -> &[u64] {
        self.previous.get(part).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn sum(&self, part: &str) -> Option<u64> {
        self.parts.get(part).map(|checksums| checksums.sum)
    }

    pub(crate) fn set_unusable(&mut self, items: BTreeSet<u64>) {
        self.unusable = items.into_iter().take(UNUSABLE_MAX).collect();
    }

    pub(crate) fn set_lacking_secrets(&mut self, items: BTreeSet<u64>) {
        self.lacking_secrets = items.into_iter().take(LACKING_MAX).collect();
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        let parts = self
            .parts
            .iter()
            .map(|(name, checksums)| (&**name, *checksums));
        let marker = self
            .shares_sections
            .then(|| (SHARES_SECTIONS, PartChecksums::default()));
        for (name, checksums) in parts.chain(marker).take(PARTS_MAX) {
            w.field(1, |w| {
                w.bytes(name.as_bytes());
                w.raw(&checksums.written.to_le_bytes());
                w.raw(&checksums.sum.to_le_bytes());
                w.number(checksums.since);
                for previous in self.previous(name) {
                    w.number(*previous);
                }
            });
        }

        for item in &self.unusable {
            w.field_number(2, *item);
        }
        if let Some(manifest) = &self.publishing {
            w.field_bytes(3, &manifest.encode());
        }
        for item in &self.lacking_secrets {
            w.field_number(4, *item);
        }
        w.finish()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let mut reading = Self::default();

        while let Some((tag, mut field)) = r.field()? {
            if tag == 2 {
                reading.unusable.insert(field.number()?);
            }
            if tag == 3 {
                reading.publishing = Some(Manifest::decode(field.raw(field.left())?)?);
            }
            if tag == 4 {
                reading.lacking_secrets.insert(field.number()?);
            }
            if tag != 1 || reading.parts.len() == PARTS_MAX {
                continue;
            }

            let name: Arc<str> = field.text()?.into();
            let written = crate::cluster::fixed(&mut field)?;
            let sum = crate::cluster::fixed(&mut field)?;
            let since = field.number()?;
            let checksums = PartChecksums {
                written,
                sum,
                since,
            };
            while !field.is_empty() {
                let previous = reading.previous.entry(Arc::clone(&name)).or_default();
                previous.push(field.number()?);
            }
            reading.parts.insert(name, checksums);
        }

        reading.shares_sections = reading.parts.remove(SHARES_SECTIONS).is_some();
        Ok(reading)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_checksums_round_trip_despite_an_unknown_field() {
        let checksums = |n: u64| PartChecksums {
            written: n,
            sum: n << 40,
            since: 1_700_000_000_000 + n,
        };
        let mut reading = Reading::default();
        reading.parts.insert("targets".into(), checksums(1));
        reading.parts.insert("alerts".into(), checksums(2));
        reading.previous.insert("alerts".into(), vec![7, 6]);
        (reading.shares_sections, reading.unusable) = (true, [8, u64::MAX].into());
        reading.lacking_secrets = [9].into();
        reading.publishing = Some(Manifest::default().next(5, 6, (7, 8), "n1".into()));
        let bytes = [reading.encode(), vec![9, 1, 7]].concat();
        assert_eq!(Reading::decode(&bytes), Ok(reading));
        assert!(Reading::decode(&[1, 1, 9]).is_err());
    }
}
