//! Sorts the records of some months into one timeline per target.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Wall;
use health::Row;
use model::split_zone;

use super::chunk::Chunk;
use super::eras::{self, Change, Lists};
use super::excerpt::{Entry, Excerpt, Fact};
use super::lineage::Lineages;
use super::reach::{self, Reach};
use super::sides::Side;
use super::{Course, Mark, Month, Phase, Profile, Record, Span, Summary, Texts, catalog};
use crate::name_of;

/// What one log says about a span.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Content {
    /// The phase, and whether a lost chunk may have ended it.
    Phase(Phase, bool),
    Summary(Arc<Summary>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Piece {
    pub(super) span: Span,
    pub(super) content: Content,
    pub(super) side: Side,
}

impl Piece {
    /// Of overlapping pieces, the greatest counts. The majority's record outranks the minority's, and on one side,
    /// an outage outranks uptime. With `follows_any_zone`, the outage of a zone that was cut off outranks uptime too.
    pub(super) fn rank(&self, follows_any_zone: bool) -> (u8, bool, &Self) {
        let is_minority = self.side.is_minority();
        let is_own_zone = self.side == Side::Apart && follows_any_zone;
        let rank = match &self.content {
            Content::Summary(it) if it.is_converted => 0,
            Content::Summary(_) | Content::Phase(Phase::Down, _) if is_own_zone => 5,
            Content::Phase(Phase::Up | Phase::MaintenanceUp, _) if is_minority => 1,
            Content::Phase(Phase::Down, _) if is_minority => 3,
            _ if is_minority => 2,
            Content::Phase(Phase::Up, _) => 4,
            Content::Phase(Phase::MaintenanceUp, _) => 6,
            Content::Phase(Phase::MaintenanceDown, _) => 7,
            Content::Summary(_) => 8,
            Content::Phase(Phase::Down, _) => 9,
        };
        let is_doubtful = matches!(self.content, Content::Phase(_, true));
        (rank, !is_doubtful, self)
    }
}

/// Everything that the ledger says about one target.
#[derive(Clone, Debug, Default)]
struct Timeline {
    pieces: Vec<Piece>,
    changes: Vec<(Wall, Change)>,
}

/// What is needed to interpret the entries of an excerpt.
struct Context<'a> {
    excerpt: &'a Excerpt,
    reaches: Vec<Reach>,
    lineages: Lineages,
}

/// The timelines of some targets, while their records are being read.
#[derive(Debug, Default)]
pub struct Timelines {
    /// The hashes of the targets to keep; `None` for all.
    selected: Option<BTreeSet<u64>>,
    targets: BTreeMap<u64, Timeline>,
    /// See [`Self::describe`].
    following_any_zone: BTreeSet<u64>,
    lists: Lists,
    records: usize,
}

impl Timelines {
    /// The most records that are held. They take about 500 MB.
    pub const RECORDS_MAX: usize = Excerpt::RECORDS_MAX;

    /// Keeps only the targets that have a profile in these months for which `selects` is true.
    pub fn select(&mut self, month: &[u8], selects: impl Fn(&Profile) -> bool) {
        let selected = self.selected.get_or_insert_default();
        for record in Chunk::all(month).flat_map(|(_, chunk)| chunk.records()) {
            if let Record::Define(_, profile) | Record::Assume(_, profile) = record
                && selects(&profile)
            {
                selected.insert(name_of(&profile.name));
            }
        }
    }

    /// Keeps the target or the zone's check with this name.
    pub fn include(&mut self, name: &str) {
        let selected = self.selected.get_or_insert_default();
        selected.insert(name_of(name));
        selected.insert(name_of(split_zone(name).0));
    }

    /// Supplies what the stored records of a target may lack. Call it before adding months.
    pub fn describe(&mut self, row: &Row) {
        if catalog::follows_any_zone(row) {
            self.following_any_zone.insert(name_of(row.name()));
        }
    }

    /// The hashes of the targets that are kept; `None` if all are.
    #[must_use]
    pub const fn selected(&self) -> Option<&BTreeSet<u64>> {
        self.selected.as_ref()
    }

    /// Includes a target that exists, even if the ledger lists it only from `now` on, or not yet.
    pub fn assume_present(&mut self, row: &Row, now: Wall) {
        let timeline = self.targets.get(&name_of(row.name()));
        let changes = timeline.map_or(&[][..], |timeline| &timeline.changes);
        let was_listed = changes.iter().any(|(at, _)| *at < now);

        if !was_listed {
            let profile = Arc::new(Profile::of(row));
            self.add(Record::Assume(Wall(now.0 - 1), profile));
        }
    }

    /// Whether records were left out, because there are more than [`Self::RECORDS_MAX`].
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.records > Self::RECORDS_MAX
    }

    /// Reads all chunks of one month. `marks` are those of [`super::Status`].
    pub fn add_month(&mut self, month: Month, bytes: &[u8], marks: &[Mark]) {
        let mut excerpt = Excerpt::new(month, Texts::Kept, self.selected.clone());
        excerpt.add([bytes]);
        self.add_excerpt(&excerpt, marks);
    }

    /// Like [`Self::add_month`], for an excerpt that has the selected targets.
    pub fn add_excerpt(&mut self, excerpt: &Excerpt, marks: &[Mark]) {
        if excerpt.is_full() {
            self.records += Self::RECORDS_MAX + 1;
        }

        let reaches = reach::of_parts(excerpt, marks);
        let lineages = Lineages::of(excerpt, &reaches);
        for part in &excerpt.parts {
            for at in &part.resets {
                // A list that repeats the previous month's has been true since this month began.
                if part.repeat == Some(*at) {
                    self.lists.repeated.insert(excerpt.month.start());
                } else {
                    self.lists.actual.insert(*at);
                }
            }
        }
        self.lists
            .actual
            .extend(lineages.returns.iter().map(|(at, _)| *at));

        let context = Context {
            excerpt,
            reaches,
            lineages,
        };
        let names = self
            .selected
            .as_ref()
            .map(|names| Vec::from_iter(names.iter().copied()));
        for name in names.unwrap_or_else(|| excerpt.names()) {
            let entries = excerpt.entries_of(name);
            for of_log in entries.chunk_by(|a, b| a.part == b.part) {
                self.add_log(name, of_log, &context);
            }
            self.add_returns(name, &entries, &context.lineages);
        }
    }

    /// Adds the entries that one log has about a target.
    fn add_log(&mut self, name: u64, entries: &[&Entry], context: &Context<'_>) {
        let position = entries[0].part as usize;
        let part = &context.excerpt.parts[position];
        let reach = &context.reaches[position];
        let lacks_zones = part.zone.is_none() && self.following_any_zone.contains(&name);

        // The phase, and the entry and time at which it began.
        let mut open: Option<(Phase, &Entry, Wall)> = None;
        for entry in entries {
            match &entry.fact {
                Fact::Phase(phase) => {
                    let mut at = entry.at;
                    if let Some((last, start, since)) = open {
                        at = at.max(since);
                        self.add_phase(
                            name,
                            last,
                            Span {
                                from: since.0,
                                until: at.0,
                            },
                            reach,
                            start.chunk,
                        );
                    }
                    open = phase.map(|phase| (phase, *entry, at));
                }
                Fact::Summary(it) => {
                    let (span, summary) = &**it;
                    let side = reach.sides.of(*span).map(|(_, side)| side).max();
                    let content = Content::Summary(Arc::clone(summary));
                    self.add_piece(name, *span, content, side.unwrap_or(Side::Majority));
                }
                Fact::Define(profile) => {
                    let mut profile = Arc::clone(profile);
                    if lacks_zones {
                        Arc::make_mut(&mut profile).follows_any_zone = true;
                    }
                    if part.repeat == Some(entry.at) {
                        self.add_change(
                            name,
                            context.excerpt.month.start(),
                            Change::Repeat(profile),
                        );
                    } else {
                        self.add_change(name, entry.at, Change::Define(profile));
                    }
                }
                Fact::Assume(profile) => {
                    self.add_change(name, entry.at, Change::Assume(Arc::clone(profile)))
                }
                Fact::Delete => self.add_change(name, entry.at, Change::Delete),
            }
        }

        if let Some((phase, start, since)) = open {
            self.add_phase(
                name,
                phase,
                Span {
                    from: since.0,
                    until: reach.until.0,
                },
                reach,
                start.chunk,
            );
        }
    }

    /// Defines a target again wherever a lineage that has it returns.
    fn add_returns(&mut self, name: u64, entries: &[&Entry], lineages: &Lineages) {
        for (at, root) in &lineages.returns {
            let changes = entries.iter().filter(|entry| {
                matches!(entry.fact, Fact::Define(_) | Fact::Delete)
                    && entry.at <= *at
                    && lineages.root_of(entry.part, entry.at) == Some(*root)
            });
            if let Some(Fact::Define(profile)) = changes
                .max_by_key(|entry| entry.at)
                .map(|entry| &entry.fact)
            {
                self.add_change(name, *at, Change::Define(Arc::clone(profile)));
            }
        }
    }

    /// Adds a phase that began in the chunk with this number.
    fn add_phase(&mut self, name: u64, phase: Phase, span: Span, reach: &Reach, chunk: u32) {
        let hole = reach.hole_after(chunk);
        let certain = hole.map_or(span.until, |at| span.until.min(at.0).max(span.from));
        let before = Span {
            until: certain,
            ..span
        };
        let after = Span {
            from: certain,
            ..span
        };
        for (part, is_doubtful) in [(before, false), (after, true)] {
            for (span, side) in reach.sides.of(part) {
                self.add_piece(name, span, Content::Phase(phase, is_doubtful), side);
            }
        }
    }

    fn add_piece(&mut self, name: u64, span: Span, content: Content, side: Side) {
        if !span.is_empty()
            && let Some(timeline) = self.timeline(name)
        {
            timeline.pieces.push(Piece {
                span,
                content,
                side,
            });
        }
    }

    /// Adds a record that does not depend on its log: a summary, or a change of the targets.
    pub fn add(&mut self, record: Record) {
        let (name, at, change) = match record {
            Record::Summary(name, span, it) => {
                return self.add_piece(name, span, Content::Summary(it.into()), Side::Majority);
            }
            Record::Reset(at) => return self.lists.actual.extend([at]),
            Record::Define(at, it) => (name_of(&it.name), at, Change::Define(it)),
            Record::Assume(at, it) => (name_of(&it.name), at, Change::Assume(it)),
            Record::Delete(name, at) => (name, at, Change::Delete),
            _ => return,
        };
        self.add_change(name, at, change);
    }

    fn add_change(&mut self, name: u64, at: Wall, mut change: Change) {
        let Some(timeline) = self.timeline(name) else {
            return;
        };
        // Each month repeats the profiles, and one copy of each saves most of a long report's memory.
        if let Change::Define(new) | Change::Repeat(new) = &mut change
            && let Some((_, Change::Define(old) | Change::Repeat(old))) = timeline.changes.last()
            && new == old
        {
            *new = Arc::clone(old);
        }
        timeline.changes.push((at, change));
    }

    fn is_selected(&self, name: u64) -> bool {
        self.selected.as_ref().is_none_or(|it| it.contains(&name))
    }

    fn timeline(&mut self, name: u64) -> Option<&mut Timeline> {
        (self.is_selected(name) && !self.is_full()).then(|| {
            self.records += 1;
            self.targets.entry(name).or_default()
        })
    }

    /// The course of a target, or of its checks from one zone. Results are not expected after `now`.
    #[must_use]
    pub fn course_of(&self, name: &str, now: Wall) -> Course {
        let (target, zone) = split_zone(name);
        let timeline = |name| self.targets.get(&name_of(name));
        let changes = timeline(target).map(|it| it.changes.clone());
        let mut eras = eras::resolve(changes.unwrap_or_default(), &self.lists);
        let pieces = timeline(name)
            .map(|it| it.pieces.clone())
            .unwrap_or_default();
        // The ledger lists a new target a moment after its first result.
        if eras.is_empty() {
            eras.push((
                Span::ALWAYS.from,
                Arc::new(Profile::named(name.into())),
                false,
            ));
        }
        let course = Course::resolve(pieces, &eras, now);
        match zone {
            // The checks of a zone have no profile, and the zone may be younger than its target.
            Some(_) => course.since_first_result(),
            None => course,
        }
    }

    /// The courses of all targets, in no useful order. The checks of single zones are left out.
    pub fn finish(self, now: Wall) -> impl Iterator<Item = Course> {
        self.targets.into_values().filter_map(move |timeline| {
            let eras = eras::resolve(timeline.changes, &self.lists);
            (!eras.is_empty()).then(|| Course::resolve(timeline.pieces, &eras, now))
        })
    }
}

#[cfg(test)]
mod tests {
    use base::Slot;
    use health::OpenRow;
    use model::{Source, Status};

    use super::*;
    use crate::testing::definition;

    #[test]
    fn a_target_that_is_listed_while_a_report_is_read_has_a_row() {
        let now = Wall(60_000);
        let status = Status::new(Wall(0));
        let open = OpenRow::new(
            Slot(0),
            definition("a"),
            (Source::File, false),
            status,
            None,
        );
        let row = open.row();

        for listed_at in [now.0 - 10, now.0, now.0 + 10] {
            let mut timelines = Timelines::default();
            timelines.add(Record::Reset(Wall(listed_at)));
            timelines.add(Record::Define(Wall(listed_at), Arc::new(Profile::of(row))));
            timelines.assume_present(row, now);

            let course = timelines.finish(now).next().unwrap();
            let account = course.account(Span::ALWAYS, |_| Some(()));
            assert_eq!(account.rows.len(), 1, "listed at {listed_at}");
        }
    }
}
