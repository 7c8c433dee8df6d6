//! Turns the changes of the list of targets into the times in which one target had each profile.
//!
//! A month begins with a list that only *repeats* what its writer knew. In a partition that may be outdated, so it
//! counts only for targets whose last actual change is older than the months that were read.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::Wall;

use super::Profile;

/// A change of a target's definition. At equal times, they apply in this order.
#[derive(Clone, Debug)]
pub(super) enum Change {
    Delete,
    Define(Arc<Profile>),
    Repeat(Arc<Profile>),
    Assume(Arc<Profile>),
}

/// A time from which a target had a profile, and whether it existed.
pub(super) type Era = (i64, Arc<Profile>, bool);

/// The times of the whole lists, each of which ends the targets that it lacks.
#[derive(Debug, Default)]
pub(super) struct Lists {
    pub(super) actual: BTreeSet<Wall>,
    pub(super) repeated: BTreeSet<Wall>,
}

#[derive(Debug, Default)]
struct Eras {
    all: Vec<Era>,
    /// Whether the last one comes from an actual change.
    is_actual: bool,
}

impl Eras {
    fn current(&self) -> Option<&Era> {
        self.all.last().filter(|it| it.2)
    }

    fn begin(&mut self, at: Wall, profile: Arc<Profile>, is_actual: bool) {
        if self.all.is_empty() {
            self.all.push((i64::MIN / 2, Arc::clone(&profile), false));
        }
        self.all.push((at.0, profile, true));
        self.is_actual = is_actual;
    }

    fn end(&mut self, at: Wall, is_actual: bool) {
        let ended = self.current().map(|it| (at.0, Arc::clone(&it.1), false));
        self.all.extend(ended);
        self.is_actual = is_actual && !self.all.is_empty();
    }

    /// Ends the current era at the next list that counts, if there is one until `until`.
    fn follow(&mut self, lists: &Lists, until: Wall) {
        let Some(after) = self.current().map(|it| Wall(it.0 + 1)) else {
            return;
        };
        let actual = lists.actual.range(after..).next().map(|at| (*at, true));
        let repeated = lists.repeated.range(after..).next().map(|at| (*at, false));
        let next = actual
            .into_iter()
            .chain(repeated.filter(|_| !self.is_actual));
        if let Some((at, is_actual)) = next.min().filter(|it| it.0 <= until) {
            self.end(at, is_actual);
        }
    }
}

/// The eras in order. The first begins before all time, and has the first profile.
pub(super) fn resolve(mut changes: Vec<(Wall, Change)>, lists: &Lists) -> Vec<Era> {
    let order = |change: &Change| match change {
        Change::Delete => 0,
        Change::Define(_) => 1,
        Change::Repeat(_) => 2,
        Change::Assume(_) => 3,
    };
    changes.sort_by_key(|(at, it)| (*at, order(it)));
    let mut eras = Eras::default();
    for (at, change) in changes {
        eras.follow(lists, at);
        match change {
            Change::Delete => eras.end(at, true),
            Change::Define(profile) => eras.begin(at, profile, true),
            Change::Repeat(_) if eras.is_actual => {}
            Change::Assume(_) if eras.current().is_some() => {}
            Change::Repeat(profile) | Change::Assume(profile) => eras.begin(at, profile, false),
        }
    }
    eras.follow(lists, Wall(i64::MAX));
    eras.all
}
