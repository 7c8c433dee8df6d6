//! The zones that check a target (`from`), and the names of per-zone checks.

use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::zone::{own_zone, sole_node};

use super::DefinitionError;
use crate::ZONE_MAX;

/// Names of zones, sorted.
pub type Zones = Arc<[Arc<str>]>;

/// Where a target is checked from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Locations {
    /// One node of these zones checks the target, and only nodes of these zones vote. See also
    /// [`Self::on_node`].
    Only(Zones),
    /// Each of these zones checks the target; `None` stands for every zone of the cluster.
    Each(Option<Zones>, DownIf),
}

/// How many of the zones with fresh data must report a target as down for it to be down overall.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DownIf {
    /// At least one zone.
    Any = 0,
    /// More than half of the zones.
    #[default]
    Majority = 1,
    All = 2,
}

impl DownIf {
    pub const ALL: [Self; 3] = [Self::Any, Self::Majority, Self::All];

    /// The variant's name in the config and the API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Any => "any",
            Self::Majority => "majority",
            Self::All => "all",
        }
    }
}

impl Locations {
    /// The maximum number of zones in one list.
    pub const ZONES_MAX: usize = 64;

    /// Only this node checks the target. A standalone node checks it whatever its own name is, because a
    /// container gets a new host name whenever it is recreated.
    #[must_use]
    pub fn on_node(name: &str) -> Self {
        Self::Only([own_zone(name)].into())
    }

    #[must_use]
    pub fn node(&self) -> Option<&str> {
        match self {
            Self::Only(zones) => sole_node(zones),
            Self::Each(..) => None,
        }
    }

    /// Sorts names and removes duplicates.
    pub fn zones<T: Into<Arc<str>>>(names: impl IntoIterator<Item = T>) -> Zones {
        let mut names: Vec<Arc<str>> = names.into_iter().map(Into::into).collect();
        names.sort_unstable();
        names.dedup();
        names.into()
    }

    /// Returns the zones that the setting lists by name, or `None` for `each: all`, which means every zone.
    #[must_use]
    pub const fn named(&self) -> Option<&Zones> {
        match self {
            Self::Only(zones) => Some(zones),
            Self::Each(zones, _) => zones.as_ref(),
        }
    }

    pub(super) fn check(&self) -> Result<(), DefinitionError> {
        if let Some(node) = self.node() {
            return super::check_name(node).map_err(|_| DefinitionError::Zones);
        }
        let is_name = |zone: &Arc<str>| {
            (1..=ZONE_MAX).contains(&zone.len()) && !zone.contains(char::is_control)
        };
        let is_valid = self.named().is_none_or(|zones| {
            (1..=Self::ZONES_MAX).contains(&zones.len())
                && zones.is_sorted_by(|a, b| a < b)
                && zones.iter().all(is_name)
        });
        is_valid.then_some(()).ok_or(DefinitionError::Zones)
    }

    pub(super) fn put(&self, w: &mut Writer) {
        if let Self::Each(_, down_if) = self {
            w.field_number(1, *down_if as u64);
        }
        for zone in self.named().into_iter().flat_map(|zones| zones.iter()) {
            w.field_bytes(2, zone.as_bytes());
        }
    }

    pub(super) fn get(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut down_if = None;
        let mut zones = Vec::new();
        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => {
                    let what = "down_if";
                    let value = field.number()?;
                    let rule = DownIf::ALL.into_iter().find(|rule| *rule as u64 == value);
                    down_if = Some(rule.ok_or(DecodeError::Unknown { what, value })?);
                }
                2 => zones.push(field.rest_text()?.into()),
                _ => {}
            }
        }
        Ok(match down_if {
            Some(down_if) => Self::Each((!zones.is_empty()).then(|| zones.into()), down_if),
            None => Self::Only(zones.into()),
        })
    }
}

/// Separates target and zone in the name of a per-zone check. Neither may contain control characters.
const SEPARATOR: char = '\u{1f}';

/// The internal name of the check of `target` from `zone`.
#[must_use]
pub fn zone_check_name(target: &str, zone: &str) -> Arc<str> {
    format!("{target}{SEPARATOR}{zone}").into()
}

/// Splits the name of a per-zone check into target and zone. Any other name is returned without a zone.
#[must_use]
pub fn split_zone(name: &str) -> (&str, Option<&str>) {
    match name.split_once(SEPARATOR) {
        Some((target, zone)) => (target, Some(zone)),
        None => (name, None),
    }
}

pub fn is_zone_check(name: &str) -> bool {
    name.contains(SEPARATOR)
}
