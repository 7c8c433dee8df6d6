//! The steps, on the data that releases have written. `crates/roundsman/cli/tests/node/stored.rs` compares its meaning.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::process::Command;

use ::history::{History, Input};
use tempfile::TempDir;

use super::*;
use crate::storage::disk::{self, OpenError, RestoreOptions};
use crate::storage::history::{HistoryFile, at_rest};

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../cli/tests/node/stored");
/// Shortly after the data was recorded.
const NOW: Wall = Wall(1_799_535_600_000);

thread_local! {
    /// How many more changes of files happen before a crash.
    static CRASH_AFTER: Cell<Option<u32>> = const { Cell::new(None) };
}

pub(super) fn may_crash() {
    match CRASH_AFTER.take() {
        Some(0) => resume_unwind(Box::new("crash")),
        left => CRASH_AFTER.set(left.map(|it| it - 1)),
    }
}

fn unpack(commit: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.args([
        "--extract",
        "--no-same-owner",
        "--strip-components=1",
        "--file",
    ]);
    tar.arg(format!("{STORED}/{commit}/data.tar.gz"));
    assert!(tar.current_dir(&directory).status().unwrap().success());
    directory
}

fn start(path: &Path) -> Vec<Record> {
    let (store, mut records) = disk::open(path).unwrap();
    let directory = Directory {
        path,
        store: &store,
        records: &mut records,
        node: &"test".into(),
        origin: Origin(7),
        now: NOW,
    };
    run(directory).unwrap();
    records
}

/// The files beside the store, with their content.
fn files(directory: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = fs::read_dir(directory).unwrap().flatten();
    let names = entries.map(|it| it.file_name().into_string().unwrap());
    let names = names.filter(|name| !name.starts_with("store.") && name != "ledger");
    let with_content = |name: String| (name.clone(), fs::read(directory.join(name)).unwrap());
    names.map(with_content).collect()
}

fn open_history(path: &Path) -> History {
    History::new(Box::new(HistoryFile::open(path)), NOW, 1)
}

/// A format 1 file beside a conversion that has recorded a run since.
fn with_conversion(is_rolled_back: bool) -> TempDir {
    let directory = unpack("bc4e453");
    let path = directory.path().join(HISTORY);
    let converted = path.with_extension("converted");
    fs::copy(&path, &converted).unwrap();
    history::upgrade_copy(&converted, NOW).unwrap();
    let mut history = open_history(&converted);
    history.handle(base::Time::ZERO, NOW, Input::Running(true));
    history.handle(base::Time::ZERO, NOW, Input::Checkpoint);

    let mut original = fs::read(&path).unwrap();
    original.extend(is_rolled_back.then_some(0));
    let sum = ring::digest::digest(&ring::digest::SHA256, &original);
    fs::write(path.with_extension("original-sum"), sum).unwrap();
    directory
}

fn restore(directory: &Path, backup: &Path) -> Result<disk::Restored, disk::RestoreError> {
    let options = RestoreOptions {
        is_forced: true,
        resets_origins: false,
        amend: |_| BTreeMap::new(),
    };
    disk::restore(directory, backup, options)
}

#[test]
fn a_crash_at_any_point_changes_nothing_about_the_result() {
    let cases: [&dyn Fn() -> TempDir; 4] = [
        &|| unpack("7853938"),
        &|| unpack("bc4e453"),
        &|| with_conversion(false),
        &|| with_conversion(true),
    ];
    for (case, prepare) in cases.into_iter().enumerate() {
        let whole = prepare();
        let expected = (start(whole.path()), files(whole.path()));
        assert_eq!(Vec::from_iter(expected.1.keys()), ["format", "history"]);
        assert!(expected.1["history"].starts_with(b"roundsman hist 2"));

        for changes in 0.. {
            let directory = prepare();
            let path = directory.path();
            CRASH_AFTER.set(Some(changes));
            if catch_unwind(AssertUnwindSafe(|| start(path))).is_ok() {
                CRASH_AFTER.set(None);
                assert!(changes > 9, "case {case}");
                break;
            }
            for name in files(path).keys().filter(|it| it.ends_with(".migrating")) {
                fs::write(path.join(name), "torn").unwrap();
            }
            assert!(
                (start(path), files(path)) == expected,
                "case {case}, after {changes}"
            );
        }
    }
}

#[test]
fn repeating_all_steps_changes_nothing() {
    for commit in ["7853938", "bc4e453", "f063056", "b0805461"] {
        let directory = unpack(commit);
        let path = directory.path();
        let first = (start(path), files(path));
        assert_eq!(format_of(path).unwrap(), FORMAT);
        assert!(
            !first
                .0
                .iter()
                .any(|it| matches!(it.key, Key::Definition(_) | Key::Alert(_)))
        );
        repeat_at_next_start(path).unwrap();
        assert!((start(path), files(path)) == first, "{commit}");
    }
}

#[test]
fn a_conversion_beside_its_original_keeps_what_it_has_recorded() {
    for is_rolled_back in [false, true] {
        let directory = with_conversion(is_rolled_back);
        let backed_up = at_rest(directory.path()).unwrap().next().unwrap().unwrap();
        assert_eq!(backed_up.1.starts_with(b"roundsman hist 1"), is_rolled_back);

        start(directory.path());
        let totals = open_history(&directory.path().join(HISTORY)).totals();
        assert!(totals.last_run.is_some() && totals.targets > 0 && totals.damaged == 0);
    }
}

#[test]
fn a_newer_format_is_refused_and_the_directory_is_unchanged() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    fs::write(path.join(FORMAT_FILE), format!("{}\n", FORMAT + 1)).unwrap();

    let error = disk::open(path).unwrap_err();
    assert!(matches!(
        error,
        OpenError::Format(MigrationError::Newer { .. })
    ));
    assert!(error.to_string().contains("into an empty directory"));
    assert!(restore(path, format!("{STORED}/b0805461/node.backup").as_ref()).is_err());
    assert_eq!(fs::read_dir(path).unwrap().count(), 1);
}

#[test]
fn a_node_starts_although_the_format_cannot_be_recorded() {
    let directory = unpack("b0805461");
    fs::create_dir(directory.path().join("format.migrating")).unwrap();
    assert!(!start(directory.path()).is_empty());
    assert_eq!(format_of(directory.path()).unwrap(), 0);
}

#[test]
fn a_backup_without_history_gets_an_undamaged_file_after_a_restore() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    start(path);
    restore(path, format!("{STORED}/bc4e453/node.backup").as_ref()).unwrap();
    start(path);

    assert!(files(path)["history"].starts_with(b"roundsman hist 2"));
    let totals = open_history(&path.join(HISTORY)).totals();
    assert!(totals.damaged == 0 && !totals.has_gap);
}

#[test]
fn a_restore_converts_format_1_in_the_backup_and_in_the_directory() {
    let source = unpack("bc4e453");
    let backup = source.path().join("backup");
    let (_store, snapshot) = disk::at_rest(source.path()).unwrap().unwrap();
    let out = fs::File::create(&backup).unwrap();
    snapshot
        .write(at_rest(source.path()).unwrap(), std::iter::empty(), out)
        .unwrap();

    for directory in [tempfile::tempdir().unwrap(), unpack("bc4e453")] {
        restore(directory.path(), &backup).unwrap();
        let totals = open_history(&directory.path().join(HISTORY)).totals();
        assert!(totals.targets > 0 && totals.damaged == 0 && !totals.has_gap);
    }
}

#[test]
fn a_node_with_an_unreadable_history_starts_and_repeats_the_steps_later() {
    let directory = unpack("b0805461");
    let path = directory.path().join(HISTORY);
    fs::remove_file(&path).unwrap();
    // Reading the start of this file fails even for root.
    std::os::unix::fs::symlink("/proc/self/mem", &path).unwrap();
    start(directory.path());
    assert_eq!(format_of(directory.path()).unwrap(), 0);
}
