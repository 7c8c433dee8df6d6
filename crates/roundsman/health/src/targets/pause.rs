//! [`Pause`]s, their selectors and their encoding. See docs/internals/checking.md.

pub(crate) mod replication;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Wall;
use base::wire::{DecodeError, Reader, Writer};
use model::split_zone;

use super::row::Row;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Selector {
    /// All present and future targets with all these labels. The key `group` also matches a target's group.
    Labels(BTreeMap<Arc<str>, Arc<str>>),
    Name(Arc<str>),
}

impl Selector {
    /// Whether the selector matches the row's target. Selecting a target also selects its per-zone checks.
    #[must_use]
    pub fn selects(&self, row: &Row) -> bool {
        match self {
            Self::Name(name) => split_zone(row.name()).0 == &**name,
            Self::Labels(labels) => labels.iter().all(|(key, value)| {
                row.labels().any(|label| label == (&**key, &**value))
                    || &**key == "group" && row.group() == Some(value)
            }),
        }
    }

    /// Whether the selector is usable: it is not an empty label set, and it fits in a store key.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let is_empty = matches!(self, Self::Labels(labels) if labels.is_empty());
        !is_empty && self.to_key().len() <= store::KEY_MAX
    }

    pub(crate) fn to_key(&self) -> Vec<u8> {
        let mut w = Writer::new();
        match self {
            Self::Name(name) => {
                w.raw(b"pn");
                w.raw(name.as_bytes());
            }
            Self::Labels(labels) => {
                w.raw(b"pl");
                for (key, value) in labels {
                    w.bytes(key.as_bytes());
                    w.bytes(value.as_bytes());
                }
            }
        }
        w.finish()
    }

    pub(crate) fn from_key(key: &[u8]) -> Option<Self> {
        if let Some(name) = key.strip_prefix(b"pn") {
            return Some(Self::Name(std::str::from_utf8(name).ok()?.into()));
        }
        let mut r = Reader::new(key.strip_prefix(b"pl")?);
        let mut labels = BTreeMap::new();
        while !r.is_empty() {
            labels.insert(r.text().ok()?.into(), r.text().ok()?.into());
        }
        Some(Self::Labels(labels)).filter(|it| it.is_valid() && it.to_key() == key)
    }
}

/// An operator's request, at run time, to stop checking the selected targets, whatever their source. It is a
/// store entry whose key is its [`Selector`], so pausing the same targets again replaces it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pause {
    /// When the pause was set, by the clock of `node`.
    pub since: Wall,
    /// When the pause expires, by the clock of `node`; `None` if it does not.
    pub until: Option<Wall>,
    /// The node that accepted the request.
    pub node: Arc<str>,
    pub by: Arc<str>,
    pub comment: Arc<str>,
    /// Targets that the selector matches, but that are exempt because they were resumed by name.
    pub except: BTreeSet<Arc<str>>,
}

impl Pause {
    /// The maximum number of names in `except`. A pause with this many long names fits in one store entry.
    pub const EXCEPTIONS_MAX: usize = 64;

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        w.field(1, |w| w.signed(self.since.0));
        if let Some(until) = self.until {
            w.field(2, |w| w.signed(until.0));
        }
        w.field_bytes(3, self.node.as_bytes());
        w.field_bytes(4, self.by.as_bytes());
        w.field_bytes(5, self.comment.as_bytes());
        for name in &self.except {
            w.field_bytes(6, name.as_bytes());
        }
        w.finish()
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let mut pause = Self {
            since: Wall(0),
            until: None,
            node: "".into(),
            by: "".into(),
            comment: "".into(),
            except: BTreeSet::new(),
        };
        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => pause.since = Wall(field.signed()?),
                2 => pause.until = Some(Wall(field.signed()?)),
                3 => pause.node = field.rest_text()?.into(),
                4 => pause.by = field.rest_text()?.into(),
                5 => pause.comment = field.rest_text()?.into(),
                6 => drop(pause.except.insert(field.rest_text()?.into())),
                _ => {}
            }
        }
        Ok(pause)
    }

    /// Whether both pauses are versions of the same request, and so differ at most in their exceptions.
    pub(crate) fn is_version_of(&self, other: &Self) -> bool {
        (self.since, self.until, &self.node) == (other.since, other.until, &other.node)
    }

    /// Merges concurrent writes. The latest pause wins, and gets the exceptions from all of its versions.
    pub(crate) fn merge<'a>(siblings: impl Iterator<Item = &'a [u8]>) -> Option<Self> {
        let mut all: Vec<Self> = siblings.filter_map(|it| Self::decode(it).ok()).collect();
        all.sort_by_cached_key(|pause| (pause.since, pause.encode()));
        let mut latest = all.pop()?;
        all.retain(|other| other.is_version_of(&latest));
        latest
            .except
            .extend(all.into_iter().flat_map(|other| other.except));
        Some(latest)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pauses {
    pub(crate) all: BTreeMap<Selector, Arc<Pause>>,
}

impl Pauses {
    pub const MAX: usize = 10_000;
    /// The limit on pauses by label, which is low because every target is compared with each such pause.
    pub const BY_LABEL_MAX: usize = 100;

    /// All pauses, those by label first.
    pub fn iter(&self) -> impl Iterator<Item = (&Selector, &Arc<Pause>)> + Clone {
        self.all.iter()
    }

    pub(crate) fn by_label(&self) -> impl Iterator<Item = (&Selector, &Arc<Pause>)> {
        self.all.range(..Selector::Name("".into()))
    }

    pub fn of<'a>(&'a self, row: &'a Row) -> impl Iterator<Item = (&'a Selector, &'a Arc<Pause>)> {
        // Most clusters have no pauses, so skip the lookups in that case.
        let used = (!self.all.is_empty()).then(|| {
            let name = split_zone(row.name()).0;
            let named = self.all.get_key_value(&Selector::Name(name.into()));
            let labelled = self.by_label();
            named.into_iter().chain(
                labelled.filter(move |(of, pause)| of.selects(row) && !pause.except.contains(name)),
            )
        });
        used.into_iter().flatten()
    }
}
