//! Tests of one node with its file, and of pairs of nodes. Larger clusters are in
//! `sim_protocols::history`.

mod merge;
mod slowest;

use std::collections::BTreeSet;
use std::sync::Mutex;

use super::*;
use model::{Phases, State};

/// The start time of the tests, in Unix milliseconds. It is a full hour.
const BEGIN: i64 = 1_760_000_400_000;
const DAY: i64 = 86_400_000;

#[derive(Clone, Debug, Default)]
struct File(Arc<Mutex<Content>>);

#[derive(Debug, Default)]
struct Content {
    bytes: Vec<u8>,
    /// Writes beyond this offset fail.
    limit: Option<usize>,
    dirty_pages: BTreeSet<u64>,
    /// The bytes at the last [`Pages::commit`].
    committed: Vec<u8>,
}

impl File {
    fn of(bytes: Vec<u8>) -> Self {
        Self(Arc::new(Mutex::new(Content {
            bytes,
            ..Content::default()
        })))
    }

    fn content(&self) -> std::sync::MutexGuard<'_, Content> {
        self.0.lock().unwrap()
    }
}

impl Pages for File {
    fn read(&mut self, at: u64, into: &mut [u8]) -> Result<(), Broken> {
        let content = self.content();
        let bytes = content.bytes.get(at as usize..).unwrap_or_default();
        let count = into.len().min(bytes.len());
        into[..count].copy_from_slice(&bytes[..count]);
        into[count..].fill(0);
        Ok(())
    }

    fn write(&mut self, at: u64, new: &[u8]) -> Result<(), Broken> {
        let (mut content, end) = (self.content(), at as usize + new.len());
        if content.limit.is_some_and(|limit| end > limit) {
            return Err(Broken);
        }
        let len = content.bytes.len().max(end);
        content.bytes.resize(len, 0);
        content.bytes[at as usize..end].copy_from_slice(new);
        content.dirty_pages.insert(at / 4_096);
        Ok(())
    }

    fn size(&self) -> u64 {
        self.content().bytes.len() as u64
    }

    fn commit(&mut self) {
        let content = &mut *self.content();
        content.committed.clone_from(&content.bytes);
    }
}

/// A test node with its history file. Each target's name hash equals its slot number.
struct Keeper {
    history: History,
    file: File,
    now: Time,
    wall: Wall,
}

impl Keeper {
    fn open(file: File, wall: Wall) -> Self {
        let history = History::new(Box::new(file.clone()), wall, 9);
        Self {
            history,
            file,
            now: Time::ZERO,
            wall,
        }
    }

    fn new() -> Self {
        Self::open(File::default(), Wall(BEGIN))
    }

    /// A node on which every resolution of target 0 is full, with a second of downtime in each past period.
    fn after_a_year() -> Self {
        let mut node = Self::new();
        let location = node.history.cell_store.location(0).unwrap();
        for resolution in Resolution::ALL {
            let now = resolution.period_at(node.wall);
            for period in now - 2 * resolution.count()..now {
                node.history
                    .cell_store
                    .put(location, resolution, period, cell(9_000, 1_000));
            }
        }
        node.handle(Input::Checkpoint);
        node
    }

    /// Simulates `kill -9` and a restart from the same file, with the clock moved by `by` milliseconds.
    fn restarted(&self, by: i64) -> Self {
        Self::open(self.file.clone(), Wall(self.wall.0 + by))
    }

    fn handle(&mut self, input: Input) {
        self.history.handle(self.now, self.wall, input);
        while self.history.deadline().is_some_and(|due| due <= self.now) {
            self.history.handle(self.now, self.wall, Input::Tick);
        }
    }

    fn advance(&mut self, millis: u64) {
        (self.now, self.wall) = (
            self.now + Duration::from_millis(millis),
            Wall(self.wall.0 + millis.cast_signed()),
        );
        self.handle(Input::Tick);
    }

    /// Checks targets once, then lets time pass.
    fn check(&mut self, targets: std::ops::Range<u32>, state: State, seconds: u64) {
        let seen = Seen {
            at: self.wall,
            state,
            passed: Some(Duration::from_millis(12)),
            phases: Phases([0; 5]),
            counts: true,
            is_excused: false,
        };
        self.handle(Input::Notes(
            targets
                .flat_map(|target| [terms(target), Note::Seen(Slot(target), seen)])
                .collect(),
        ));
        self.advance(seconds * 1_000);
    }

    /// Once a second, checks target 0 and reports that the node is running.
    fn run_checks(&mut self, seconds: u64, seen: Seen) {
        for _ in 0..seconds {
            let seen = Seen {
                at: self.wall,
                ..seen
            };
            self.handle(Input::Notes(vec![Note::Seen(Slot(0), seen)]));
            self.handle(Input::Running(true));
            self.advance(1_000);
        }
    }

    fn set_layout(&mut self, me: &str, nodes: &[&str], targets: std::ops::Range<u64>) {
        let nodes: Vec<Arc<str>> = nodes.iter().map(|node| Arc::from(*node)).collect();
        self.handle(Input::Layout(Layout::new(
            me,
            nodes.clone(),
            true,
            targets.map(|name| (name, nodes.iter())),
        )));
    }

    fn read_history(&mut self, name: u64, resolutions: &[Resolution]) -> TargetHistory {
        let slice = |resolution: &Resolution| {
            (
                *resolution,
                resolution.period_at(self.wall) + 1 - resolution.count(),
                resolution.period_at(self.wall),
            )
        };
        self.handle(Input::Request(Question {
            number: 1,
            targets: vec![(name, Vec::new())],
            slices: resolutions.iter().map(slice).collect(),
        }));
        let Some(Output::Response(_, mut histories, _)) = self.history.outputs.pop_back() else {
            panic!("no result")
        };
        histories.remove(0)
    }

    /// A target's uptime and downtime in seconds, and whether the history is partial.
    fn sum(&mut self, name: u64, resolution: Resolution) -> (u64, u64, bool) {
        let sum = Sum::of(self.read_history(name, &[resolution]).into_values());
        (sum.up_ms / 1_000, sum.down_ms / 1_000, sum.is_partial)
    }

    fn sent(&mut self) -> Option<Vec<u8>> {
        match self.history.poll()? {
            Output::Send(_, bytes) => Some(bytes),
            Output::Response(..) => panic!("an unexpected result"),
        }
    }
}

const PASSED: Seen = Seen {
    at: Wall(0),
    state: State::Up,
    passed: None,
    phases: Phases([0; 5]),
    counts: true,
    is_excused: false,
};

fn terms(target: u32) -> Note {
    let terms = Terms {
        name: target.into(),
        good_for: Duration::from_hours(48),
        content: Duration::from_millis(500),
    };
    Note::Terms(Slot(target), terms)
}

fn cell(up_ms: u32, down_ms: u32) -> Cell {
    Cell {
        up_ms,
        down_ms,
        ..Cell::default()
    }
}

/// Lets nodes `a` and `b` exchange messages for two seconds, and returns the bytes sent.
fn exchange(a: &mut Keeper, b: &mut Keeper, targets: u64) -> usize {
    a.set_layout("a", &["a", "b"], 0..targets);
    b.set_layout("b", &["a", "b"], 0..targets);
    let mut total = 0;
    let mut deliver = |from: &mut Keeper, name: &str, to: &mut Keeper| {
        from.advance(10);
        while let Some(bytes) = from.sent() {
            assert!(bytes.len() < 1 << 20);
            total += bytes.len();
            to.handle(Input::Received(name.into(), bytes));
        }
    };
    for _ in 0..200 {
        deliver(a, "a", b);
        deliver(b, "b", a);
    }
    total
}

#[test]
fn an_outage_survives_a_crash_right_after_it_begins() {
    let mut node = Keeper::new();
    node.check(0..1, State::Up, 20);
    node.check(0..1, State::Down, 0);
    assert!(
        node.restarted(0)
            .read_history(0, &[Resolution::Minutes])
            .values()
            .any(|cell| cell.down_ms > 0)
    );
    node.advance(12_000);
    node.check(0..1, State::Up, 0);
    for resolution in [Resolution::Hours, Resolution::Days, Resolution::Weeks] {
        assert_eq!(node.restarted(2 * DAY).sum(0, resolution), (20, 12, false));
    }
}

#[test]
fn a_temporarily_wrong_clock_deletes_no_history() {
    for days in [1, 93, 371, 3_650, -1, -93, -371, -20_000] {
        for is_restart in [false, true] {
            let mut node = Keeper::after_a_year();
            let before = node.read_history(0, &Resolution::ALL);
            node.check(0..1, State::Up, 0);
            for (by, seconds) in [(days * DAY, 600), (-days * DAY - 600_000, 100)] {
                node.handle(Input::Checkpoint);
                node.wall.0 += by;
                if is_restart {
                    node = node.restarted(0);
                }
                node.check(0..1, State::Up, seconds);
            }
            let after = node.read_history(0, &Resolution::ALL);
            for (key, cell) in before {
                assert_eq!(
                    after.get(&key).map(|kept| kept.down_ms),
                    Some(cell.down_ms),
                    "{days} days, {key:?}"
                );
            }
            assert_eq!(
                after[&(
                    Resolution::Minutes,
                    Resolution::Minutes.period_at(node.wall)
                )]
                    .up_ms,
                100_000
            );
        }
    }
}

#[test]
fn a_new_replica_with_a_wrong_clock_receives_all_history() {
    for skew in [400 * DAY, -400 * DAY] {
        let (mut a, mut b) = (Keeper::after_a_year(), Keeper::new().restarted(skew));
        exchange(&mut a, &mut b, 1);
        assert_eq!(
            b.restarted(-skew).read_history(0, &Resolution::ALL),
            a.read_history(0, &Resolution::ALL)
        );
    }
}

#[test]
fn a_year_of_history_takes_under_five_kibibytes_per_target() {
    assert!(Keeper::after_a_year().file.size() / (block::GROUP as u64) < 4_700);
}

#[test]
fn a_damaged_file_loses_at_most_one_period_per_damaged_block() {
    let mut node = Keeper::new();
    node.check(0..2, State::Down, 7_000);
    node.handle(Input::Checkpoint);
    let whole = node.file.content().bytes.clone();
    let before = node.read_history(1, &Resolution::ALL);
    let flips = (0..block::HEADER)
        .step_by(5)
        .chain((4_096..whole.len()).step_by(511))
        .map(|at| (at..at + 1, 1));
    let pages = (0..whole.len())
        .step_by(4_096)
        .map(|at| (at..whole.len().min(at + 4_096), 4));
    for (range, most) in flips.chain(pages) {
        let mut bytes = whole.clone();
        bytes[range.clone()]
            .iter_mut()
            .for_each(|byte| *byte = if most == 1 { !*byte } else { 0 });
        let mut file = File::of(bytes);
        assert_eq!(is_history(&mut file), Ok(true));
        assert_eq!(migrations::is_format_1(&mut file), Ok(false));
        let mut damaged = Keeper::open(file, node.wall);
        damaged.handle(Input::Tick);
        assert!(damaged.history.totals().damaged > 0, "{range:?}");
        let mut again = damaged.restarted(0);
        assert_eq!(again.history.totals().damaged, 0);
        let after = again.read_history(1, &Resolution::ALL);
        let lost = before
            .iter()
            .filter(|(key, cell)| after.get(key).map(Cell::seen_ms) != Some(cell.seen_ms()))
            .count();
        assert!(
            lost <= most && (lost == 0 || Sum::of(after.into_values()).is_partial),
            "{range:?}: {lost} periods"
        );
    }
}

#[test]
fn damage_at_run_time_is_found_and_repaired_from_a_peer() {
    let (mut a, mut b) = (Keeper::after_a_year(), Keeper::new());
    exchange(&mut a, &mut b, 1);
    b = b.restarted(0);
    b.file.content().bytes.truncate(100_000);
    b.handle(Input::Verify);
    assert!(b.history.totals().damaged > 0 && b.sum(0, Resolution::Weeks).2);
    exchange(&mut a, &mut b, 1);
    assert_eq!(
        b.restarted(0).read_history(0, &Resolution::ALL),
        a.read_history(0, &Resolution::ALL)
    );
}

#[test]
fn history_that_was_copied_to_a_peer_is_not_sent_again_after_a_restart() {
    let (mut a, mut b) = (Keeper::new(), Keeper::new().restarted(1_800_000));
    a.check(0..2_000, State::Down, 1_800);
    a.check(0..2_000, State::Paused, 0);
    exchange(&mut a, &mut b, 2_000);
    assert!(b.history.totals().is_ready && a.history.totals().backlog == 0);
    assert!((0..2_000).all(|name| b.sum(name, Resolution::Hours) == (0, 1_800, false)));
    assert!(exchange(&mut a.restarted(0), &mut b.restarted(0), 2_000) < 2_000 * 100);
}

#[test]
fn a_node_with_an_unresponsive_peer_becomes_ready_with_partial_history_after_ten_seconds() {
    let mut node = Keeper::new();
    node.set_layout("a", &["a", "b"], 0..1);
    node.advance(9_999);
    assert!(!node.history.totals().is_ready);
    node.advance(1);
    assert!(node.history.totals().is_ready && node.sum(0, Resolution::Days).2);
}

#[test]
fn format_1_is_imported_whole_even_with_a_wrong_clock_or_a_damaged_header() {
    let (mut old, mut expected) = (File::default(), TargetHistory::new());
    old.write(16, &Resolution::Hours.period_at(Wall(BEGIN)).to_le_bytes())
        .unwrap();
    old.write(4_096, &block::entry_of(1)).unwrap();
    // `at(page)` is the file offset of the fourth target in the second group of 256 targets.
    let at = |page: u32| 4_096 + (1 << 20) + u64::from(page) * 3_072 + 36;
    old.write(at(0), &block::entry_of(7)).unwrap();
    for ((resolution, page), scale) in Resolution::ALL
        .into_iter()
        .zip([1, 25, 195, 288])
        .zip([1, 20, 1_000, 10_000])
    {
        let now = resolution.period_at(Wall(BEGIN));
        for period in now + 1 - resolution.count()..=now {
            let cell = cell(scale * (9_000 + period % 50), scale * 1_000);
            old.write(
                at(page + period % resolution.count()),
                &cell.encode(resolution, period),
            )
            .unwrap();
            expected.insert((resolution, period), cell);
        }
    }
    for (magic, skew) in [
        ("roundsman hist 1", 0),
        ("roundsman hist 1", 4_000 * DAY),
        ("roundsman hist 1", -4_000 * DAY),
        ("????", 0),
    ] {
        old.write(0, magic.as_bytes()).unwrap();
        assert_eq!(migrations::is_format_1(&mut old), Ok(true));
        let new = File::default();
        migrations::convert(&mut old, Box::new(new.clone()), Wall(BEGIN + skew)).unwrap();
        let read_history = Keeper::open(new, Wall(BEGIN))
            .read_history(7, &Resolution::ALL)
            .into_iter();
        assert_eq!(
            read_history
                .map(|(key, cell)| (key, cell.with_flags(0)))
                .collect::<TargetHistory>(),
            expected
        );
    }
}

#[test]
fn history_that_a_full_disk_rejects_is_saved_once_there_is_space() {
    for is_full_from_the_start in [true, false] {
        let mut node = Keeper::new();
        node.file.content().limit = Some(if is_full_from_the_start { 0 } else { 16_384 });
        node.check(0..1, State::Down, 10_800);
        assert!(node.history.totals().failures > 0);
        assert_eq!(node.sum(0, Resolution::Hours), (0, 10_800, false));
        let mut killed = Keeper::open(File::of(node.file.content().bytes.clone()), node.wall);
        assert!(is_full_from_the_start || killed.sum(0, Resolution::Hours).2);
        node.file.content().limit = None;
        node.advance(2_000);
        assert_eq!(
            node.restarted(0).sum(0, Resolution::Hours),
            (0, 10_800, false)
        );
    }
}

#[test]
fn downtime_and_checkpoints_are_committed_at_once_but_healthy_time_is_not() {
    let mut node = Keeper::new();
    (0..240).for_each(|_| node.check(0..50, State::Up, 30));
    assert!(node.file.content().committed.is_empty());
    let committed = |node: &Keeper| {
        let file = File::of(node.file.content().committed.clone());
        Keeper::open(file, node.wall).sum(0, Resolution::Hours)
    };
    node.check(0..1, State::Down, 10);
    node.check(0..1, State::Up, 30);
    assert_eq!(committed(&node).1, 10);
    node.handle(Input::Checkpoint);
    assert_eq!(committed(&node).0, node.sum(0, Resolution::Hours).0);
}

#[test]
fn fifty_targets_with_frequent_outages_write_under_15_mb_a_day() {
    let (mut node, mut pages) = (Keeper::new(), 0);
    for step in 0..240 {
        node.check(
            0..1,
            if step % 2 == 0 {
                State::Down
            } else {
                State::Up
            },
            0,
        );
        node.check(1..50, State::Up, 30);
        // Linux writes a dirty page back after 30 s.
        pages += std::mem::take(&mut node.file.content().dirty_pages).len();
    }
    assert!(
        pages * 4_096 * 12 < 15_000_000,
        "{pages} pages in two hours"
    );
}

#[test]
fn a_deleted_targets_history_expires_by_recorded_days_instead_of_by_the_clock() {
    let mut node = Keeper::new();
    node.check(0..3, State::Up, 10);
    node.handle(Input::Notes(vec![Note::Gone(Slot(1)), Note::Gone(Slot(2))]));
    node.set_layout("a", &[], 0..2);
    node.wall.0 += 400 * DAY;
    for day in 0..11 {
        assert!(day > 6 || node.history.totals().targets == 3, "day {day}");
        node.check(0..1, State::Up, 10);
        node.check(0..1, State::Paused, 86_400);
    }
    assert_eq!(node.restarted(0).history.totals().targets, 2);
}

#[test]
fn the_previous_owners_state_counts_as_uptime_only_if_the_target_has_recent_history() {
    for (pause, up) in [(0, 3_660), (DAY, 60)] {
        let mut node = Keeper::new();
        node.check(0..1, State::Up, 60);
        node.handle(Input::Checkpoint);
        node = node.restarted(pause);
        node.handle(Input::Notes(vec![
            terms(0),
            Note::Trusted(Slot(0), node.wall, State::Up, Duration::from_hours(1)),
        ]));
        node.advance(7_200_000);
        assert_eq!(node.sum(0, Resolution::Hours), (up, 0, false));
    }
}

#[test]
fn no_uptime_is_counted_after_check_results_were_dropped() {
    let mut node = Keeper::new();
    node.check(0..1, State::Up, 10);
    node.handle(Input::Checkpoint);
    node.handle(Input::Notes(vec![Note::Dropped]));
    node.advance(600_000);
    assert_eq!(node.restarted(0).sum(0, Resolution::Weeks).0, 10);
}

#[test]
fn syncing_a_damaged_file_with_a_new_peer_leaves_the_history_partial_on_both() {
    let mut a = Keeper::after_a_year();
    a.file.content().bytes.truncate(100_000);
    let mut b = Keeper::new();
    b.check(0..1, State::Up, 1);
    for _ in 0..2 {
        (a, b) = (a.restarted(0), b.restarted(0));
        exchange(&mut a, &mut b, 1);
        assert!(a.sum(0, Resolution::Weeks).2 && b.sum(0, Resolution::Weeks).2);
    }
}

#[test]
fn history_appended_to_an_export_replaces_the_exported_history_of_the_same_target() {
    let year = Keeper::after_a_year().read_history(0, &Resolution::ALL);
    let mut node = Keeper::new();
    node.check(0..2, State::Down, 7);
    node.handle(Input::Checkpoint);
    let (mut export, mut copy) = (Export::START, File::default());
    while let Some((at, bytes)) = node.history.export(&mut export) {
        copy.write(at, &bytes).unwrap();
    }
    for names in [1..90, 90..92] {
        let (at, bytes) = export.append(names.map(|name| (name, year.clone())));
        copy.write(at, &bytes).unwrap();
    }
    let mut restored = Keeper::open(copy, node.wall);
    assert_eq!(restored.sum(0, Resolution::Days), (0, 7, false));
    restored = restored.restarted(0);
    for name in [1, 89, 91] {
        assert_eq!(restored.read_history(name, &Resolution::ALL), year);
    }
}

#[test]
fn all_resolutions_report_the_same_uptime_across_a_week_boundary() {
    let end = Resolution::Weeks.start(Resolution::Weeks.period_at(Wall(BEGIN)));
    let mut node = Keeper::open(File::default(), Wall(end.0 - 61_237));
    node.check(0..1, State::Up, 3_000);
    for resolution in Resolution::ALL {
        let sum = Sum::of(node.read_history(0, &[resolution]).into_values());
        assert_eq!(sum.up_ms, 3_000_000, "{resolution:?}");
    }
}
