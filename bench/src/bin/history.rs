//! What a memory of months costs: time for each check, writes, and bytes on disk.
//!
//! The memory alone, over pages that only count. Virtual time: an hour of checks, as many a second as
//! asked for.
#![expect(clippy::print_stdout, reason = "a tool for people")]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use base::{Duration, Slot, Time, Wall};
use clap::Parser;
use health::State;
use health::history::{Broken, History, Input, Note, Pages, Seen, Terms};

/// An hour of a memory of months.
#[derive(Debug, Parser)]
struct Arguments {
    /// How many targets this node owns
    #[arg(long, value_delimiter = ',', default_values_t = [1_000, 100_000])]
    targets: Vec<u32>,
    /// How many checks come back in a second
    #[arg(long, default_value_t = 10_000)]
    checks: u32,
}

const BEGIN: i64 = 1_767_225_600_000;
const BLOCK: u64 = 4_096;

/// Bytes in blocks, as a sparse file has them, and what was written.
#[derive(Clone, Debug, Default)]
struct Counted(Arc<Mutex<Sheets>>);

#[derive(Debug, Default)]
struct Sheets {
    blocks: BTreeMap<u64, Box<[u8]>>,
    writes: u64,
    bytes: u64,
}

impl Pages for Counted {
    fn size(&self) -> u64 {
        let sheets = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        sheets
            .blocks
            .keys()
            .last()
            .map_or(0, |last| (last + 1) * BLOCK)
    }

    fn read(&mut self, at: u64, into: &mut [u8]) -> Result<(), Broken> {
        let sheets = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut done = 0;
        while done < into.len() {
            let place = at + done as u64;
            let from = (place % BLOCK) as usize;
            let count = (BLOCK as usize - from).min(into.len() - done);
            match sheets.blocks.get(&(place / BLOCK)) {
                Some(block) => into[done..done + count].copy_from_slice(&block[from..from + count]),
                None => into[done..done + count].fill(0),
            }
            done += count;
        }
        Ok(())
    }

    fn write(&mut self, at: u64, bytes: &[u8]) -> Result<(), Broken> {
        let mut sheets = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        sheets.writes += 1;
        sheets.bytes += bytes.len() as u64;
        let mut done = 0;
        while done < bytes.len() {
            let place = at + done as u64;
            let from = (place % BLOCK) as usize;
            let count = (BLOCK as usize - from).min(bytes.len() - done);
            let empty = || vec![0; BLOCK as usize].into();
            let block = sheets.blocks.entry(place / BLOCK).or_insert_with(empty);
            block[from..from + count].copy_from_slice(&bytes[done..done + count]);
            done += count;
        }
        Ok(())
    }
}

fn main() {
    let arguments = Arguments::parse();
    println!(
        "targets    ns/check   writes/s   written/s   on disk after an hour   of a year, each"
    );
    for &targets in &arguments.targets {
        hour(targets, arguments.checks);
    }
}

fn hour(targets: u32, checks: u32) {
    let pages = Counted::default();
    let mut history = History::new(Box::new(pages.clone()), Wall(BEGIN), 1);
    let terms = |slot: u32| Terms {
        name: base::hash64(&slot.to_le_bytes()),
        good_for: Duration::from_secs(60),
        content: Duration::from_millis(500),
    };
    let all = (0..targets).map(|slot| Note::Terms(Slot(slot), terms(slot)));
    give(&mut history, 0, Input::Notes(all.collect()));
    let (mut next, begin) = (0, Instant::now());
    for second in 1..=3_600_u32 {
        let notes = (0..checks).map(|check| {
            next = (next + 1) % targets;
            let seen = Seen {
                at: Wall(BEGIN + i64::from(second) * 1_000),
                state: State::Up,
                is_excused: false,
                passed: Some(Duration::from_micros(u64::from(20_000 + check % 97 * 31))),
                counts: true,
            };
            Note::Seen(Slot(next), seen)
        });
        give(&mut history, second, Input::Notes(notes.collect()));
    }
    let nanos = begin.elapsed().as_nanos() as f64 / (3_600.0 * f64::from(checks));
    let sheets = pages.0.lock().unwrap_or_else(PoisonError::into_inner);
    let (writes, bytes) = (
        sheets.writes as f64 / 3_600.0,
        sheets.bytes as f64 / 3_600.0,
    );
    let kept = sheets.blocks.len() as u64 * BLOCK / 1_024;
    println!(
        "{targets:<9}  {nanos:>8.0}   {writes:>8.1}   {bytes:>7.0} B   {kept:>17} KiB   4,515 B"
    );
}

fn give(history: &mut History, second: u32, input: Input) {
    let time = Time(u64::from(second) * 1_000_000);
    let wall = Wall(BEGIN + i64::from(second) * 1_000);
    history.handle(time, wall, input);
    while history.poll().is_some() {}
    // What waits to be written is written in parts.
    while history.deadline().is_some_and(|due| due <= time) {
        history.handle(time, wall, Input::Tick);
        while history.poll().is_some() {}
    }
}
