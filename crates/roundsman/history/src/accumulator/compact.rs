//! Small forms of an accumulator's fields. A node has an accumulator for each target that it checks.

use base::Wall;

use crate::cell::Cell;

/// An `Option<Wall>` in half the memory.
#[derive(Clone, Copy, Debug)]
pub(super) struct OptionalWall(i64);

impl OptionalWall {
    pub(super) const NONE: Self = Self(i64::MIN);

    pub(super) const fn get(self) -> Option<Wall> {
        if self.0 == Self::NONE.0 {
            None
        } else {
            Some(Wall(self.0))
        }
    }
}

impl From<Option<Wall>> for OptionalWall {
    fn from(time: Option<Wall>) -> Self {
        time.map_or(Self::NONE, |time| Self(time.0))
    }
}

/// The durations and flags of a [`Cell`], without its response times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counted {
    pub(super) up_ms: u32,
    pub(super) down_ms: u32,
    pub(super) has_exclusion: bool,
}

impl Counted {
    pub(super) fn cell(self) -> Cell {
        Cell {
            up_ms: self.up_ms,
            down_ms: self.down_ms,
            has_exclusion: self.has_exclusion,
            ..Cell::default()
        }
    }
}
