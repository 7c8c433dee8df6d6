//! Writes the buckets and the ledger of a data directory, by running the node's [`History`] in simulated time.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use anyhow::{Result, ensure};
use base::{Duration, Slot, Time, Version, Wall};
use health::{Definition, OpenRow, ProbeSpec, Reason, Source, State, Status, View};
use history::ledger::{Folder, Ledger, Month};
use history::{Broken, History, Input, Layout, Note, Pages, Seen, Terms, name_of};

use crate::{INTERVAL, node};

pub(crate) const DAY_MS: i64 = 86_400_000;
/// The time between two results. More results would fill the same buckets, and add nothing to the ledger.
pub(crate) const STEP_MS: i64 = 300_000;
/// Each target fails for two steps in every 15 days.
const OUTAGE_EVERY_MS: i64 = 15 * DAY_MS;

pub(crate) fn now() -> Wall {
    Wall(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64)
}

/// The history of a single node that owns all targets.
#[derive(Debug)]
pub(crate) struct Recorder {
    history: History,
    view: Arc<View>,
    start: Wall,
    wall: Wall,
}

impl Recorder {
    pub(crate) fn start(directory: &Path, names: &[String], start: Wall) -> Result<Self> {
        let ledger = directory.join("ledger");
        fs::create_dir(&ledger)?;
        let mut history = History::new(create(&directory.join("history")), start, 1);
        history.keep_ledger(Ledger::new(node::NAME.into(), Box::new(NewFolder(ledger))));
        let slots = || (0..).map(Slot).zip(names);
        let rows = slots().map(|(slot, name)| row(slot, name));
        let mut recorder = Self {
            history,
            view: Arc::new(View::of(Version::default(), rows.collect())),
            start,
            wall: start,
        };

        let targets = names.iter().map(|name| (name_of(name), std::iter::empty()));
        let layout = Layout::new(node::NAME, Vec::new(), true, targets);
        recorder.feed(Input::Layout(layout));
        let notes = slots().map(|(slot, name)| Note::Terms(slot, terms(name)));
        recorder.feed(Input::Notes(notes.collect()));
        Ok(recorder)
    }

    /// Records results and then shuts down. `end` may advance meanwhile, as the real clock does.
    pub(crate) fn run_until(mut self, end: impl Fn() -> Wall) -> Result<()> {
        self.check_all();
        while self.wall.0 + STEP_MS < end().0 {
            self.wall.0 += STEP_MS;
            self.check_all();
        }
        self.wall = end();
        self.check_all();
        self.feed(Input::Checkpoint);
        let failures = self.history.totals().failures;
        ensure!(failures == 0, "cannot write the history; check the disk");
        Ok(())
    }

    fn check_all(&mut self) {
        let slots = (0..).map(Slot).take(self.view.len());
        let notes = slots.map(|slot| Note::Seen(slot, self.result(slot)));
        self.feed(Input::Notes(notes.collect()));
        self.feed(Input::Targets(Arc::clone(&self.view)));
        self.feed(Input::Running(true));
    }

    fn result(&self, slot: Slot) -> Seen {
        // The targets fail an hour apart.
        let offset_ms = i64::from(slot.0 + 1) * 3_600_000;
        let is_up = (self.wall.0 - self.start.0 + offset_ms) % OUTAGE_EVERY_MS >= 2 * STEP_MS;
        Seen {
            at: self.wall,
            state: if is_up { State::Up } else { State::Down },
            passed: is_up.then_some(Duration::from_millis(20)),
            phases: health::Phases::default(),
            counts: true,
            is_excused: false,
        }
    }

    fn feed(&mut self, input: Input) {
        let now = Time::ZERO + Duration::from_millis(self.wall.0.abs_diff(self.start.0));
        self.history.handle(now, self.wall, input);
        while self.history.deadline().is_some_and(|due| due <= now) {
            self.history.handle(now, self.wall, Input::Tick);
        }
    }
}

fn terms(name: &str) -> Terms {
    Terms {
        name: name_of(name),
        good_for: Duration::from_millis(2 * STEP_MS.unsigned_abs()),
        content: Duration::from_millis(500),
    }
}

fn row(slot: Slot, name: &str) -> OpenRow {
    let definition = Arc::new(Definition {
        interval: INTERVAL,
        ..Definition::new(name, ProbeSpec::new(2, |_| {}))
    });
    let status = Status::new(Wall(0)).changed(State::Up, Wall(0), Reason::None, None, 1);
    OpenRow::new(slot, definition, (Source::File, false), status, None)
}

/// A folder that starts empty, and in which nothing expires.
#[derive(Debug)]
struct NewFolder(PathBuf);

impl Folder for NewFolder {
    fn months(&self) -> Vec<Month> {
        Vec::new()
    }

    fn open(&self, month: Month) -> Box<dyn Pages> {
        create(&self.0.join(month.to_string()))
    }

    fn remove(&self, _: Month) {}
}

fn create(path: &Path) -> Box<dyn Pages> {
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false);
    let file = options.open(path).expect("the directory was just created");
    Box::new(FilePages(file))
}

#[derive(Debug)]
struct FilePages(File);

impl Pages for FilePages {
    fn read(&mut self, at: u64, into: &mut [u8]) -> Result<(), Broken> {
        let length = into.len().min(self.size().saturating_sub(at) as usize);
        let (written, rest) = into.split_at_mut(length);
        rest.fill(0);
        self.0.read_exact_at(written, at).map_err(|_| Broken)
    }

    fn write(&mut self, at: u64, bytes: &[u8]) -> Result<(), Broken> {
        self.0.write_all_at(bytes, at).map_err(|_| Broken)
    }

    fn size(&self) -> u64 {
        self.0.metadata().map_or(0, |metadata| metadata.len())
    }
}
