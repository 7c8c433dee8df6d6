//! The ledger: when each target existed, with which labels, and when it was up, down or in maintenance.
//!
//! Every figure of uptime comes from it. Each process appends the changes that it observes to its own log
//! (`log.rs`). The first node also lists the targets (`catalog.rs`) and the services of status pages (`roster.rs`).
//! Every node keeps all logs (`gossip.rs`) in one file per month (`archive.rs`). No record is ever changed, so a
//! finished period has one answer on every node.
//!
//! A reader decodes each month (`excerpt.rs`), sorts the records by target (`timelines.rs`), chooses one state for
//! each moment (`course.rs`) and adds these up (`tally.rs`). See `docs/internals/ledger.md`.

mod archive;
mod catalog;
mod chunk;
mod course;
mod eras;
mod excerpt;
mod gossip;
mod lineage;
mod log;
mod month;
mod reach;
mod record;
mod recovery;
mod roster;
mod sides;
mod span;
mod tally;
#[cfg(test)]
mod tests;
mod timelines;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time, Wall};
use health::View;

pub use archive::{Archive, Folder};
pub use course::Course;
pub use excerpt::Excerpt;
pub use month::Month;
pub use record::{Activity, Mark, Phase, Profile, Record, Summary, Texts};
pub(crate) use recovery::{Buckets, Marker, PEERS_KEPT};
pub use roster::{Lineup, Membership, PageEvent, Rename, Roster, Rosters};
pub use span::{Span, Spans};
pub use tally::{Account, Caveat, Caveats, Figures, Outage, Tally};
pub use timelines::Timelines;

use crate::clock::TOLERANCE;
use crate::{Layout, NOTES_LAG, Output, STALLED};
use archive::Index;
use catalog::Catalog;
use gossip::Gossip;
use log::Log;

/// The finished months that the longest window of pages, badges and the uptime API needs.
const MONTHS_MIN: u32 = 12;
/// The least time between two chunks of changes.
const WRITE_SPACING: Duration = Duration::from_millis(250);
/// How often a log gets a chunk although nothing has changed, and one month's file is verified.
const HOURLY: Duration = Duration::from_hours(1);
/// How often folds, marks and failed writes are reviewed.
const REVIEW_EVERY: Duration = Duration::from_secs(1);
/// The longest time that a starting node waits for its peers' chunks.
const READY_WITHIN: Duration = Duration::from_mins(5);

/// A node counts as cut off for this much longer at both ends, because it notices a partition late, and then
/// needs time to catch up.
const CUT_OFF_MARGIN: Duration = Duration::from_secs(30);
/// A shorter loss of the majority is not recorded. A returning node's suspicions cause one on its peers.
const CUT_OFF_MIN: Duration = Duration::from_secs(2);

/// What a reader needs besides the chunks.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// The months with records, oldest first.
    pub months: Vec<Month>,
    /// For each of them, the offset at which its next chunks will begin.
    pub ends: BTreeMap<Month, u64>,
    /// How far the running logs reach.
    pub marks: Vec<Mark>,
    /// Earlier time may have expired.
    pub kept_from: Wall,
    /// Later time may still be added to.
    pub settled_until: Wall,
    /// The live peers whose chunks this node may lack.
    pub silent: Vec<Arc<str>>,
    /// The times that only the buckets have recorded, each with the value for its [`Record::Converted`].
    pub unconverted: Vec<(Span, Wall)>,
    /// The same for the checks of single zones, with the value for [`Record::ZonesConverted`].
    pub unconverted_zones: Vec<(Span, Wall)>,
    /// Whether this node is the one that converts them.
    pub is_first: bool,
}

impl Status {
    /// Whether the ledger still lacks a part of `range` that the buckets have.
    #[must_use]
    pub fn awaits_conversion(&self, range: Span) -> bool {
        let mut spans = self.unconverted.iter().chain(&self.unconverted_zones);
        spans.any(|(span, _)| !span.within(range).is_empty())
    }

    /// The months to read for a range. The one before it shows which targets existed when the range began.
    #[must_use]
    pub fn months_of(&self, range: Span) -> &[Month] {
        let first = Month::of(Wall(range.from));
        let last = Month::of(Wall(range.until));
        let first = self.months.partition_point(|it| *it < first);
        let end = self.months.partition_point(|it| *it <= last);
        &self.months[first.saturating_sub(1).min(end)..end]
    }
}

/// The ledger of one node. [`super::History`] drives it.
#[derive(Debug)]
pub struct Ledger {
    me: Arc<str>,
    retention: u32,
    archive: Archive,
    log: Log,
    catalog: Catalog,
    gossip: Gossip,
    now: Time,
    wall: Wall,
    written_at: Time,
    review_at: Time,
    hourly_at: Time,
    verified: Month,
    joined_at: Option<Time>,
    is_ready: bool,
    /// Since when this node has had no majority.
    cut_off_since: Option<Time>,
    /// When it was last without one for long enough.
    cut_off_until: Option<Time>,
    /// What the log's part of this month says about that.
    is_logged_as_cut_off: bool,
    /// The checksum of the list of targets that this node keeps, according to that part.
    held: Option<u64>,
    /// This node's zone, once the layout is known.
    zone: Option<Arc<str>>,
}

impl Ledger {
    /// Opens the ledger of the node `me`. Nothing expires before [`Self::set_retention`].
    #[must_use]
    pub fn new(me: Arc<str>, folder: Box<dyn Folder>) -> Self {
        Self {
            me,
            retention: u32::MAX,
            archive: Archive::open(folder),
            log: Log::default(),
            catalog: Catalog::default(),
            gossip: Gossip::default(),
            now: Time::ZERO,
            wall: Wall(0),
            written_at: Time::ZERO,
            review_at: Time::ZERO,
            hourly_at: Time::ZERO + HOURLY,
            verified: Month::UNDATED,
            joined_at: None,
            is_ready: false,
            cut_off_since: None,
            cut_off_until: None,
            is_logged_as_cut_off: false,
            held: None,
            zone: None,
        }
    }

    /// Sets the number of finished months for which incidents are kept. Uptime is kept as long, and at least a year.
    pub const fn set_retention(&mut self, months: u32) {
        self.retention = months;
    }

    pub const fn archive(&mut self) -> &mut Archive {
        &mut self.archive
    }

    /// Writes the pending changes, and describes the ledger for a reader.
    pub fn status(&mut self) -> Status {
        self.write_changes(false);
        let marks = self.gossip.marks.values().map(|(mark, _)| *mark);
        let marks = marks.filter(|mark| !self.archive.covers(mark));
        let marks = Vec::from_iter(marks.chain([self.log.mark(self.wall)]));

        let months = Vec::from_iter(self.archive.months().filter(|it| *it != Month::UNDATED));
        let reached = marks.iter().map(|it| it.until).min().unwrap_or_default();
        // A month in a time zone east of UTC begins earlier.
        let kept_from = Wall(self.oldest_month().start().0 - 14 * 3_600_000);
        Status {
            ends: months
                .iter()
                .map(|it| (*it, self.archive.end_of(*it)))
                .collect(),
            months,
            kept_from,
            // Changes are noted late, and folds are closed at the review after that.
            settled_until: Wall(reached.0 - NOTES_LAG - REVIEW_EVERY.as_millis() as i64),
            marks,
            silent: self.gossip.silent(self.now),
            unconverted: self.unconverted(|index| &index.converted),
            unconverted_zones: self.unconverted(|index| &index.zones_converted),
            is_first: self.is_first(),
        }
    }

    /// Stores records that were derived from the buckets.
    pub fn add_converted(&mut self, records: BTreeMap<Month, Vec<Record>>) {
        for (month, records) in records {
            self.append(month, records);
        }
    }

    /// Records that the status page with this name has had the services in `lineup` since `at`. Only the first
    /// node does so, and only if it has a majority and its peers' records. Returns whether this node did.
    pub fn list_services(&mut self, page: &str, lineup: &Lineup, at: Wall) -> bool {
        if !self.keeps_rosters() {
            return false;
        }
        let roster = self.archive.rosters().of(page);
        let month = self.log.month;
        // A membership that lasts is written again before its record expires.
        let expiring = self.oldest_month().min(Month(month.0 - 1));
        let records = roster
            .recorded_by(expiring)
            .chain(roster.changes(&page.into(), lineup, at));
        let (members, lasting): (Vec<_>, Vec<_>) =
            records.partition(|it| matches!(it, Record::Membership(_)));
        for (month, records) in [(Month::UNDATED, lasting), (month, members)] {
            if !records.is_empty() {
                self.append(month, records);
            }
        }
        true
    }

    /// Records that a status page was deleted at `at`, if this node is the one that lists services.
    pub fn delete_page(&mut self, page: &str, at: Wall) {
        if self.keeps_rosters() {
            let record = self.archive.rosters().of(page).deletion(page, at);
            self.append(Month::UNDATED, [record]);
        }
    }

    fn keeps_rosters(&self) -> bool {
        self.is_first() && self.cut_off_since.is_none() && self.gossip.silent(self.now).is_empty()
    }

    /// Reads the months of a range at once. The agent reads them in pieces instead, so that recording goes on.
    pub fn read(&mut self, range: Span, timelines: &mut Timelines) -> Status {
        let status = self.status();
        for month in status.months_of(range) {
            let mut bytes = Vec::new();
            let mut offset = 0;
            while let (more, next) = self.archive.read(*month, offset)
                && !more.is_empty()
            {
                bytes.extend(more);
                offset = next;
            }
            timelines.add_month(*month, &bytes, &status.marks);
        }
        status
    }

    /// The start of the oldest month that is kept, if the ledger is full.
    pub(crate) fn expired_before(&self) -> Option<Wall> {
        self.first_month().map(Month::start)
    }

    /// The start of the oldest month whose incidents are kept, once enough months are recorded.
    pub(crate) fn incidents_expired_before(&self) -> Option<Wall> {
        self.first_of_last(self.retention).map(Month::start)
    }

    /// Continues as a new log. [`Self::begin`] must follow.
    pub(crate) fn restart(&mut self, id: u64) {
        self.log.restart(id);
    }

    /// Begins the log's part of a month at the time `at`, with the phases that have been restated.
    pub(crate) fn begin(&mut self, at: Wall) {
        self.log.month = Month::of(at);
        self.is_logged_as_cut_off = false;
        self.held = None;
        if let Some(zone) = &self.zone {
            self.log.state_zone(zone);
        }
        self.write(at);
        self.log_cut_off(at);
    }

    /// Writes all changes until `at`, including those in open folds.
    pub(crate) fn save(&mut self, at: Wall) {
        self.log.end_folds(at, true);
        self.write(at);
    }

    /// Stores the marks that have stopped advancing, because their writers can no longer do so.
    pub(crate) fn save_marks(&mut self, older_than: Duration) {
        let now = self.now;
        let is_old = |_: &u64, (_, at): &mut (Mark, Time)| now.since(*at) >= older_than;
        for (_, (mark, _)) in Vec::from_iter(self.gossip.marks.extract_if(.., is_old)) {
            if !self.archive.covers(&mark) {
                self.append(mark.month, [Record::Mark(mark)]);
            }
        }
    }

    pub(crate) const fn month(&self) -> Month {
        self.log.month
    }

    pub(crate) fn change(&mut self, name: u64, at: Wall, phase: Option<Phase>) {
        self.log.change(name, at, phase);
    }

    pub(crate) fn restate(&mut self, name: u64, at: Wall, phase: Phase) {
        self.log.restate(name, at, phase);
    }

    pub(crate) const fn set_time(&mut self, now: Time, wall: Wall) {
        (self.now, self.wall) = (now, wall);
    }

    pub(crate) fn set_layout(&mut self, layout: &Layout) {
        self.gossip.set_peers(&layout.peers);
        if self.zone.as_ref() != Some(&layout.zone) {
            self.log
                .state_zone(self.zone.insert(Arc::clone(&layout.zone)));
        }
        self.log_cut_off(self.wall);
        self.cut_off_since = layout
            .is_cut_off
            .then(|| self.cut_off_since.unwrap_or(self.now));
        if layout.is_joined && self.joined_at.is_none() {
            (self.joined_at, self.gossip.progress_at) = (Some(self.now), self.now);
        }
    }

    pub(crate) fn note_heard(&mut self, peer: &str) {
        self.gossip.note_heard(peer);
    }

    pub(crate) fn list_targets(&mut self, view: &View) {
        if !self.is_first() {
            self.catalog = Catalog::default();
            return self.log_holding(self.wall);
        }

        let logs = self
            .archive
            .index(self.log.month)
            .into_iter()
            .flat_map(|it| &it.logs);
        let all = logs.filter_map(|(log, it)| Some((it.checksum?, *log)));
        // A list that a wrong clock has dated in the future is overruled once its time has come.
        let all = all.filter(|((at, _), _)| at.0 <= self.wall.0 + TOLERANCE.cast_signed());
        let foreign = all
            .clone()
            .filter(|it| it.1 != self.log.id)
            .map(|it| it.0.0);

        let previous = self.past_months().find(|it| *it < self.log.month);
        let previous = previous.and_then(|it| self.archive.index(it));
        let previous = previous.into_iter().flat_map(|it| it.logs.values());
        let previous = previous.filter_map(|it| it.checksum).max().map(|it| it.1);

        let foreign = foreign.max().unwrap_or_default();
        let latest = (all.map(|it| it.0).max(), foreign, previous);
        if let Some(records) = self.catalog.update((self.now, self.wall), view, latest) {
            self.append(self.log.month, records);
            // The records say so, unlike when this node adopts a list that another one has written.
            self.held = self.held.and(self.catalog.checksum());
        }

        // A list is dated after the previous one, whose writer's clock may be ahead.
        let listed = self
            .archive
            .segment(self.log.month, self.log.id)
            .and_then(|it| it.checksum);
        self.log_holding(listed.map_or(self.wall, |(at, _)| at.max(self.wall)));
    }

    /// Records which list of targets this node keeps, if that has changed; see `lineage.rs`.
    fn log_holding(&mut self, at: Wall) {
        let sum = self
            .catalog
            .checksum()
            .filter(|_| self.cut_off_since.is_none());
        if std::mem::replace(&mut self.held, sum) != sum {
            self.append(self.log.month, [Record::Holds(at, sum)]);
        }
    }

    pub(crate) fn work(&mut self) {
        let now = self.now;
        if let Some(joined_at) = self.joined_at.filter(|_| !self.is_ready) {
            let limit = (self.gossip.progress_at + STALLED).min(joined_at + READY_WITHIN);
            self.is_ready = now >= limit || self.gossip.silent(now).is_empty();
        }

        if now >= self.review_at {
            self.review_at = now + REVIEW_EVERY;
            self.log.end_folds(Wall(self.wall.0 - NOTES_LAG), false);
            self.save_marks(self.gossip.timeout());
            self.log_cut_off(self.wall);
            self.archive.flush();
            if let Some(first) = self.first_month() {
                self.archive.expire(first);
            }
        }

        if now >= self.hourly_at {
            self.hourly_at = now + HOURLY;
            let next = self.archive.months().find(|it| *it > self.verified);
            self.verified = next.unwrap_or_default();
            self.archive.verify(self.verified);
            self.write_changes(true);
        }

        if now >= self.written_at + WRITE_SPACING {
            self.write_changes(false);
        }
        self.gossip();
    }

    pub(crate) fn poll(&mut self) -> Option<Output> {
        self.gossip.outputs.pop_front()
    }

    /// Reviews need no deadline, because the node reports every second that it is running.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let write_at = self.written_at + WRITE_SPACING;
        let write_at = self.log.has_pending().then_some(write_at);
        write_at.into_iter().chain(self.gossip_deadline()).min()
    }

    /// Whether the peers' chunks have arrived, or waiting for them has timed out.
    pub(crate) const fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// Whether this node has records that no peer has.
    pub(crate) fn is_unshared(&self) -> bool {
        self.log.has_pending() || self.gossip.is_unshared(self.log.mark(self.wall))
    }

    /// Whether some time in the buckets has yet to be converted.
    pub(crate) fn has_unconverted(&self) -> bool {
        let index = self.archive.index(Month::UNDATED);
        index.is_some_and(|it| it.older.len() > it.converted.len().min(it.zones_converted.len()))
    }

    pub(crate) const fn failures(&self) -> u64 {
        self.archive.failures
    }

    pub(crate) fn is_written(&self) -> bool {
        self.archive.is_written()
    }

    fn is_first(&self) -> bool {
        self.is_ready && self.gossip.is_first(&self.me)
    }

    /// Records a change in whether this node has a majority. One without may not know of windows and pauses.
    fn log_cut_off(&mut self, at: Wall) {
        if self
            .cut_off_since
            .is_some_and(|at| self.now.since(at) >= CUT_OFF_MIN)
        {
            self.cut_off_until = Some(self.now);
        }
        let is_recent = |until| self.now.since(until) < CUT_OFF_MARGIN;
        let is_cut_off = self.cut_off_until.is_some_and(is_recent);
        if std::mem::replace(&mut self.is_logged_as_cut_off, is_cut_off) != is_cut_off {
            let at = Wall(at.0 - CUT_OFF_MARGIN.as_millis() as i64 * i64::from(is_cut_off));
            self.append(self.log.month, [Record::CutOff(at, is_cut_off)]);
        }
    }

    fn write_changes(&mut self, even_if_none: bool) {
        if even_if_none || self.log.has_pending() {
            self.write(self.wall);
        }
    }

    fn write(&mut self, until: Wall) {
        self.written_at = self.now;
        let chunks = self.log.take(until);
        self.merge(&chunks);
    }

    fn append(&mut self, month: Month, records: impl IntoIterator<Item = Record>) {
        let chunks = self.log.encode((month, self.wall, false), records);
        self.merge(&chunks);
    }

    /// Stores chunks, and returns whether any was new.
    fn merge(&mut self, chunks: &[u8]) -> bool {
        let was_written = self.archive.is_written();
        let has_added = self.archive.merge(chunks) > 0;
        self.gossip.has_news |= has_added;
        // A failed write is repeated only once a second.
        if was_written {
            self.archive.flush();
        }
        has_added
    }

    /// The recorded months up to the present one, newest first.
    fn past_months(&self) -> impl Iterator<Item = Month> {
        let months = self.archive.months().rev();
        months.filter(|it| *it != Month::UNDATED && *it <= self.log.month)
    }

    /// The start of the oldest month that has a file.
    fn stored_from(&self) -> Wall {
        let oldest = self.archive.months().find(|it| *it != Month::UNDATED);
        oldest.map(Month::start).unwrap_or_default()
    }

    /// The oldest month that a report can cover.
    fn oldest_month(&self) -> Month {
        self.oldest_of_last(self.retention.max(MONTHS_MIN))
    }

    /// The oldest month to store, once enough are recorded.
    fn first_month(&self) -> Option<Month> {
        self.first_of_last(self.retention.max(MONTHS_MIN))
    }

    /// The oldest of the last finished `months`. A month expires only if it is old, and enough newer ones are
    /// recorded, so a clock jump of any size costs at most one month.
    fn oldest_of_last(&self, months: u32) -> Month {
        let by_age = Month(self.log.month.0.saturating_sub(months));
        let by_count = self.past_months().take(months as usize + 1).last();
        by_count.map_or(by_age, |it| it.min(by_age))
    }

    /// The month before those, once they are all recorded. It is a spare one for [`Status::months_of`].
    fn first_of_last(&self, months: u32) -> Option<Month> {
        self.past_months().nth(months as usize)?;
        Some(Month(self.oldest_of_last(months).0.saturating_sub(1)))
    }

    /// Since when no log had run at the time `at`; `at` itself if one ran.
    fn unrecorded_since(&self, at: Wall) -> Wall {
        let ends = self.archive.spans().filter(|(from, _)| *from < at);
        let last = ends.map(|(_, until)| until).max().unwrap_or_default();
        if last.0 + NOTES_LAG >= at.0 { at } else { last }
    }

    fn unconverted(&self, converted: fn(&Index) -> &BTreeSet<Wall>) -> Vec<(Span, Wall)> {
        let Some(index) = self.archive.index(Month::UNDATED) else {
            return Vec::new();
        };

        let spans = index.older.iter().map(|(at, until)| {
            let span = Span {
                from: self.unrecorded_since(*at).0,
                until: until.unwrap_or(self.wall).0,
            };
            (span, *at)
        });
        let (done, mut pending): (Vec<_>, Vec<_>) =
            spans.partition(|(_, at)| converted(index).contains(at));

        // A second conversion would see other targets, windows and incidents than the first, so only deleted months get one.
        let stored_from = self.stored_from();
        for done in Spans::from_iter(done.into_iter().map(|it| it.0)).parts() {
            for (span, _) in &mut pending {
                if done.from <= span.from && span.until > stored_from.0 {
                    span.from = span.from.max(done.until);
                }
            }
        }
        pending
    }
}
