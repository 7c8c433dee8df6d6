//! Measures what a node uses, and subtracts the allowances for what it is meant to keep.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use agent::storage::disk;
use base::wire::Reader;
use health::Key;

use crate::support::node::Node;

/// The values of [`Usage::unexplained`], each with the difference that noise can cause.
pub(super) const GAUGES: [(&str, i64); 6] = [
    ("memory", 1 << 20),
    ("disk space", 1 << 20),
    ("the number of store records", 100),
    ("the number of metric series", 60),
    ("the number of threads", 8),
    ("the number of open files", 8),
];

/// The bytes of memory and of disk space that one item may take.
type Allowance = (i64, i64);

/// A record of the journal, which holds up to 32 MiB.
const JOURNAL: Allowance = (500, 250);
/// One of the last 8,192 events.
const EVENT: Allowance = (200, 150);
/// A silence, for five days after its end.
const SILENCE: Allowance = (1_500, 250);
/// An entry of the change log or its version. The log holds about 15,000 entries.
const CHANGE: Allowance = (1_500, 1_000);
/// A deleted target: its history for eight days, and its entries in the ledger.
const TARGET: Allowance = (300, 600);

#[derive(Debug, Default)]
pub(super) struct Usage {
    memory: i64,
    disk: i64,
    series: i64,
    threads: i64,
    files: i64,
    /// The targets that have ever been created.
    targets: i64,
    /// The records in the store file. Those of `origins` describe the processes that have ever written.
    journal: i64,
    events: i64,
    silences: i64,
    changes: i64,
    origins: i64,
    other_records: i64,
}

impl Usage {
    pub(super) fn of(node: &Node, targets: u32) -> Self {
        let process = Path::new("/proc").join(node.pid().to_string());
        let entries = |name| fs::read_dir(process.join(name)).expect("it runs").count() as i64;
        let status = fs::read_to_string(process.join("status")).expect("it runs");
        // The rest of the resident memory is the program's code.
        let anonymous = status.split("RssAnon:").nth(1);
        let kib = anonymous.and_then(|it| it.split_whitespace().next()?.parse::<i64>().ok());
        let mut usage = Self {
            memory: kib.expect("a number") << 10,
            threads: entries("task"),
            files: entries("fd"),
            series: node.text("/metrics").lines().count() as i64,
            disk: space(&node.data()),
            targets: targets.into(),
            ..Self::default()
        };
        usage.count_records(node);
        usage
    }

    fn count_records(&mut self, node: &Node) {
        let copy = tempfile::tempdir().expect("a directory");
        // A copy of a stopped process's file is what a crash would leave.
        node.signal("STOP");
        let copied = fs::copy(disk::path_in(&node.data()), disk::path_in(copy.path()));
        node.signal("CONT");
        copied.expect("a store file");
        for record in disk::open(copy.path()).expect("a valid store").1 {
            let count = match &record.key {
                Key::Event(_) => &mut self.events,
                Key::Store(key) if key[0] != b'e' => &mut self.origins,
                Key::Store(_) => match entry_key(&record.value) {
                    [b'j', ..] => &mut self.journal,
                    [b'n', b's', ..] => &mut self.silences,
                    key if key.starts_with(b"echanges/") || key.starts_with(b"eversions/") => {
                        &mut self.changes
                    }
                    _ => &mut self.other_records,
                },
                _ => &mut self.other_records,
            };
            *count += 1;
        }
    }

    pub(super) fn unexplained(&self) -> [i64; GAUGES.len()] {
        let kept = [
            (self.journal, JOURNAL),
            (self.events, EVENT),
            (self.silences, SILENCE),
            (self.changes, CHANGE),
            (self.targets, TARGET),
        ];
        let memory: i64 = kept.iter().map(|(count, each)| count * each.0).sum();
        let disk: i64 = kept.iter().map(|(count, each)| count * each.1).sum();
        [
            self.memory - memory,
            self.disk - disk,
            self.other_records,
            self.series,
            self.threads,
            self.files,
        ]
    }
}

/// The key of an entry of the replicated store, which follows its length and flags.
fn entry_key(record: &[u8]) -> &[u8] {
    let mut reader = Reader::new(record);
    let length = reader.number().expect("an entry") >> 2;
    reader.raw(length as usize).expect("an entry")
}

/// The space that is allocated to a file or a directory tree. The store file is sparse, and grows in large steps.
fn space(path: &Path) -> i64 {
    let own = fs::metadata(path).map_or(0, |it| it.blocks());
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    own.cast_signed() * 512 + entries.map(|it| space(&it.path())).sum::<i64>()
}
