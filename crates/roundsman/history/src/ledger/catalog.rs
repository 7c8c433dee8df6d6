//! Records which targets exist, and their profiles. Only the first node in name order does so.
//!
//! It writes the differences from its previous list. If the month's latest list is another one, or there is
//! none, it writes a whole list.

use std::sync::Arc;

use base::wire::Writer;
use base::{Duration, Time, Wall, hash64};
use health::{Pauses, Placement, Row, View};
use model::{DownIf, Locations};

use super::{Activity, Profile, Record};
use crate::name_of;

/// What each target adds to the time between two comparisons, which keeps them below 5 % CPU.
const COMPARE_EACH: Duration = Duration::from_micros(40);
/// How often the targets are compared although no change is apparent. This is also the least time between two
/// lists that overrule another node's, in case two nodes take themselves for the first.
const COMPARE_EVERY: Duration = Duration::from_mins(1);

fn activity(row: &Row) -> Activity {
    if row.is_paused() {
        Activity::Paused
    } else if row.transition() == 0 || row.awaits_first_heartbeat() {
        Activity::New
    } else {
        Activity::Active
    }
}

fn pace_ms(row: &Row) -> u32 {
    let (interval, timeout) = row.interval_and_timeout();
    u32::try_from((interval + timeout).as_millis()).unwrap_or(u32::MAX)
}

/// See [`Profile::follows_any_zone`].
pub(super) fn follows_any_zone(row: &Row) -> bool {
    row.is_overall() && matches!(row.locations(), Some(Locations::Each(_, DownIf::Any)))
}

impl Profile {
    #[must_use]
    pub fn of(row: &Row) -> Self {
        let labels = row.labels().map(|(key, value)| (key.into(), value.into()));
        Self {
            name: row.name().into(),
            title: row.own_title().map(Arc::from),
            group: row.group().map(Arc::from),
            labels: labels.collect(),
            pace_ms: pace_ms(row),
            activity: activity(row),
            follows_any_zone: follows_any_zone(row),
        }
    }
}

/// The hashes of a target's name and of its whole profile.
fn hashes(row: &Row, activity: Activity) -> (u64, u64) {
    let mut w = Writer::new();
    w.number(activity as u64);
    w.number(pace_ms(row).into());
    let texts = [Some(row.name()), row.own_title(), row.group()].map(Option::unwrap_or_default);
    let labels = row.labels().flat_map(<[&str; 2]>::from);
    let texts = texts.into_iter().chain(labels);
    texts.for_each(|text| w.bytes(text.as_bytes()));
    if follows_any_zone(row) {
        w.number(1);
    }
    (name_of(row.name()), hash64(&w.finish()))
}

#[derive(Debug, Default)]
pub(super) struct Catalog {
    /// The checksum and the sorted [`hashes`] of the list that this node compared last.
    list: Option<(u64, Vec<(u64, u64)>)>,
    /// That list's placement and its numbers of paused and unknown targets, one of which most changes alter.
    token: (Placement, usize, usize),
    /// That list's pauses, because a pause and a resume together leave the numbers unchanged.
    pauses: Arc<Pauses>,
    /// Whether that list has a target without a result. If not, the number of unknown targets does not matter.
    /// It changes all the time in an overloaded cluster, which has no CPU time to spare.
    has_new: bool,
    compared_at: Time,
    overruled_at: Option<Time>,
    /// The time of the latest list of another node that this node has overruled, or that equalled its own.
    agreed_at: Wall,
}

impl Catalog {
    pub(super) fn checksum(&self) -> Option<u64> {
        self.list.as_ref().map(|(sum, _)| *sum)
    }

    /// The records that bring the ledger up to date with `view`. `latest` is the month's latest checksum, and
    /// `foreign` the time of the latest one from another log. `previous` is the previous month's latest.
    pub(super) fn update<'a>(
        &mut self,
        (now, wall): (Time, Wall),
        view: &'a View,
        (latest, foreign, previous): (Option<(Wall, u64)>, Wall, Option<u64>),
    ) -> Option<impl Iterator<Item = Record> + use<'a>> {
        let counts = view.counts();
        let waited = now.since(self.compared_at);
        let own = self.checksum();
        // A node that was cut off may have written its own list between two of this node's changes.
        let is_mixed = foreign > self.agreed_at && latest.is_some_and(|(at, _)| foreign < at);
        let is_mine = own.is_some() && own == latest.map(|(_, sum)| sum) && !is_mixed;
        let is_same = self.token.0.is_same(view.placement())
            && Arc::ptr_eq(&self.pauses, view.pauses())
            && self.token.1 == counts.paused
            && (self.token.2 == counts.unknown || !self.has_new);
        let overrules = own.is_some() && latest.is_some() && !is_mine;

        let is_early = own.is_some() && waited < COMPARE_EACH * view.len() as u32
            || is_mine && is_same && waited < COMPARE_EVERY
            || overrules
                && self
                    .overruled_at
                    .is_some_and(|at| now.since(at) < COMPARE_EVERY);
        if is_early {
            return None;
        }

        self.token = (view.placement().clone(), counts.paused, counts.unknown);
        self.pauses = Arc::clone(view.pauses());
        (self.compared_at, self.has_new) = (now, false);
        let before = self.list.take().filter(|_| is_mine);
        let before = before.map(|(_, list)| list).unwrap_or_default();

        let mut list = Vec::with_capacity(view.len());
        let mut changed = Vec::new();
        for row in view.rows(None) {
            let activity = activity(row);
            self.has_new |= activity == Activity::New;
            let hashes = hashes(row, activity);
            changed.extend(before.binary_search(&hashes).is_err().then_some(row));
            list.push(hashes);
        }
        list.sort_unstable();
        let sum = list.iter().fold(0, |sum, it| it.1.wrapping_add(sum));

        let is_gone = |name: &u64| list.binary_search_by_key(name, |it| it.0).is_err();
        let deleted = Vec::from_iter(before.iter().map(|it| it.0).filter(is_gone));
        self.list = Some((sum, list));

        if let Some((at, _)) = latest.filter(|it| it.1 == sum && !(is_mixed && own.is_some())) {
            if !is_mine || foreign == at {
                self.agreed_at = at;
            }
            return None;
        }

        if overrules {
            self.overruled_at = Some(now);
        }
        // The previous writer's clock may be ahead.
        let at = latest.map_or(wall, |(at, _)| wall.max(Wall(at.0 + 1)));
        if !is_mine {
            self.agreed_at = foreign;
        }

        let changed = changed.into_iter();
        let first = [Record::Checksum(at, sum)].into_iter();
        let records = first
            .chain((latest.is_none() && previous == Some(sum)).then_some(Record::Repeat(at)))
            .chain((!is_mine).then_some(Record::Reset(at)))
            .chain(deleted.into_iter().map(move |it| Record::Delete(it, at)))
            .chain(changed.map(move |row| Record::Define(at, Arc::new(Profile::of(row)))));
        Some(records)
    }
}

#[cfg(test)]
mod tests {
    use base::{Slot, Version};
    use health::OpenRow;
    use model::{Reason, Source, State, Status};

    use super::*;
    use crate::testing::definition;

    fn with_one_paused(view: &View, paused: &str) -> View {
        let rows = (0..).map(Slot).zip(["a", "b"]).map(|(slot, name)| {
            let is_paused = name == paused;
            let state = if is_paused { State::Paused } else { State::Up };
            let status = Status::new(Wall(0)).changed(state, Wall(0), Reason::None, None, 1);
            let row = OpenRow::new(slot, definition(name), (Source::File, false), status, None);
            (slot, Some(row.row().clone().with_suspended(is_paused)))
        });
        let view = view.with(Version::default(), rows);
        view.with_pauses(Some(Arc::default()))
    }

    #[test]
    fn a_pause_and_a_resume_between_two_comparisons_are_recorded_at_once() {
        let mut catalog = Catalog::default();
        let mut view = View::empty();
        let mut latest = None;
        for (second, paused) in [(1, "a"), (2, "b")] {
            view = with_one_paused(&view, paused);
            let now = (Time::ZERO + Duration::from_secs(second), Wall(0));
            let records = catalog.update(now, &view, (latest, Wall(0), None));
            let mut recorded = Vec::new();
            for record in records.into_iter().flatten() {
                match record {
                    Record::Checksum(at, sum) => latest = Some((at, sum)),
                    Record::Define(_, it) if it.activity == Activity::Paused => {
                        recorded.push(it.name.to_string());
                    }
                    _ => {}
                }
            }
            assert_eq!(recorded, [paused]);
        }
    }
}
