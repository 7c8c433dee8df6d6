//! Executes a write as one ZooKeeper transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures_util::future::join_all;
use zookeeper_client::{CreateMode, Error as ZkError, MultiWriteError, MultiWriteResult, Stat};

use super::session::Session;
use super::{follow, names};
use crate::pool::Failure;
use crate::{Change, Compare, Entry, Event, Key, Refusal, Reply, Revision};

/// How many records of a folder's log are kept.
const KEPT: u64 = 1024;
/// Every this many records, a writer deletes the oldest ones.
const SWEEP_EVERY: u64 = 32;
/// ZooKeeper's default `jute.maxbuffer`, less a margin. It closes the connection on a larger request.
const MAX_REQUEST: usize = 1_000_000;

/// The state of a write's keys just before the write.
struct View {
    /// Versions of the folders: they change when a key is deleted.
    folders: BTreeMap<String, Option<i32>>,
    found: BTreeMap<Key, (Entry, i32)>,
    /// The numbers of the records in each folder's log.
    logs: BTreeMap<String, Range<u64>>,
}

pub(super) async fn write(
    session: &Session,
    compares: &[Compare],
    changes: &[Change],
) -> Result<Reply, Failure> {
    check_size(session, compares, changes)?;

    let mut latest = None;
    // Only the commit can change keys.
    let tick = || async { session.tick().await.map_err(Failure::unsent) };
    loop {
        let view = View::take(session, compares, changes)
            .await
            .map_err(Failure::unsent)?;

        if !compares.iter().all(|compare| view.holds(compare)) {
            // The server may be stale. A write brings it up to date.
            let Some(revision) = latest else {
                latest = Some(tick().await?);
                continue;
            };
            let present = compares
                .iter()
                .map(|compare| view.entry(compare.key()).cloned());
            return Ok(Reply::Refused {
                revision: at(revision),
                present: present.collect(),
            });
        }

        let missing = view.missing();
        let made = join_all(missing.iter().map(|node| session.make(node))).await;
        made.into_iter().collect::<Result<(), _>>()?;

        if missing.is_empty() {
            sweep(session, &view);
            match commit(session, &view, compares, changes).await {
                Ok(revision) => return Ok(Reply::Written(at(revision))),
                // A concurrent write came first, so read again.
                Err(MultiWriteError::OperationFailed {
                    source:
                        ZkError::NoNode | ZkError::NodeExists | ZkError::BadVersion | ZkError::NotEmpty,
                    ..
                }) => latest = Some(tick().await?),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Escaped names take up to three times the bytes of their keys, so `Op::check` alone is not enough.
fn check_size(session: &Session, compares: &[Compare], changes: &[Change]) -> Result<(), Refusal> {
    // Each operation carries the full path, a header, and possibly an ACL.
    let size = |node: String| session.client.path().len() + node.len() + 64;
    let mut bytes = 0;
    let mut folders = BTreeSet::new();
    let mut written = BTreeSet::new();

    for change in changes {
        let key = change.key();
        folders.insert(names::split(key).0);
        written.insert(key);
        bytes += match change {
            Change::Put(_, value) => size(names::node(key)) + key.len() + 2 * value.len(),
            Change::Delete(_) => 2 * size(names::node(key)),
        };
    }

    for compare in compares {
        folders.insert(names::split(compare.key()).0);
        bytes += match compare {
            _ if written.contains(compare.key()) => 0,
            Compare::Absent(key) => 2 * size(names::node(key)),
            Compare::Unchanged(key, _) => size(names::node(key)),
        };
    }

    bytes += folders
        .iter()
        .map(|folder| 3 * size(names::keys(folder)))
        .sum::<usize>();

    if bytes > MAX_REQUEST {
        Err(Refusal::Invalid(format!(
            "the write is too large for ZooKeeper: {bytes} bytes (limit: {MAX_REQUEST}); \
                 split the write"
        )))
    } else {
        Ok(())
    }
}

pub(super) fn at(zxid: i64) -> Revision {
    Revision(u64::try_from(zxid).unwrap_or(0))
}

impl View {
    async fn take(
        session: &Session,
        compares: &[Compare],
        changes: &[Change],
    ) -> Result<Self, Failure> {
        let keys: BTreeSet<&Key> = compares
            .iter()
            .map(Compare::key)
            .chain(changes.iter().map(Change::key))
            .collect();
        let names: BTreeSet<&str> = keys.iter().map(|key| names::split(key).0).collect();

        // Read the folders first, to detect a key that is deleted and created again in between.
        let folders = names.iter().map(|folder| names::keys(folder));
        let logs = names.iter().map(|folder| names::log(folder));
        let nodes = folders
            .chain(logs)
            .chain(keys.iter().map(|key| names::node(key)));
        let mut got = session.get(nodes).await?.into_iter();

        let mut view = Self {
            folders: BTreeMap::new(),
            found: BTreeMap::new(),
            logs: BTreeMap::new(),
        };
        for (folder, got) in names.iter().copied().zip(got.by_ref()) {
            let version = got.map(|(_, stat)| stat.version);
            view.folders.insert(folder.to_owned(), version);
        }
        for (folder, got) in names.into_iter().zip(got.by_ref()) {
            let log = got.map(|(_, stat)| (folder.to_owned(), follow::numbers(&stat)));
            view.logs.extend(log);
        }

        for (key, got) in keys.into_iter().zip(got) {
            let Some((value, stat)) = got else {
                continue;
            };
            let entry = Entry {
                key: key.clone(),
                value: value.into(),
                revision: at(stat.mzxid),
            };
            view.found.insert(key.clone(), (entry, stat.version));
        }

        Ok(view)
    }

    /// The nodes that must be created before the commit.
    fn missing(&self) -> Vec<String> {
        let folders = self.folders.iter();
        let incomplete = folders
            .filter(|(folder, version)| version.is_none() || !self.logs.contains_key(*folder));
        incomplete
            .flat_map(|(folder, _)| [names::keys(folder), names::log(folder)])
            .collect()
    }

    fn entry(&self, key: &Key) -> Option<&Entry> {
        self.found.get(key).map(|(entry, _)| entry)
    }

    fn holds(&self, compare: &Compare) -> bool {
        match compare {
            Compare::Absent(key) => self.entry(key).is_none(),
            Compare::Unchanged(key, revision) => self
                .entry(key)
                .is_some_and(|entry| entry.revision == *revision),
        }
    }
}

/// Applies all changes atomically, provided that the view is still current.
async fn commit(
    session: &Session,
    view: &View,
    compares: &[Compare],
    changes: &[Change],
) -> Result<i64, MultiWriteError> {
    let mut multi = session.client.new_multi_writer();
    let plain = session.options(CreateMode::Persistent);

    // The result of this first operation contains the transaction id.
    multi.add_set_data("/rebalanser/clock", b"", None)?;
    for (folder, version) in &view.folders {
        multi.add_check_version(&names::keys(folder), version.unwrap_or(0))?;
    }

    // A key that is put, or deleted while it exists, is guarded by that operation. A deletion of a missing key
    // needs a guard like a comparison: this server may not have seen the key yet.
    let mut guarded: BTreeSet<&Key> = compares.iter().map(Compare::key).collect();
    for change in changes {
        match change {
            Change::Delete(key) if !view.found.contains_key(key) => guarded.insert(key),
            _ => guarded.remove(change.key()),
        };
    }
    for key in guarded {
        let node = names::node(key);
        match view.found.get(key) {
            Some((_, version)) => multi.add_check_version(&node, *version)?,
            None => {
                multi.add_create(&node, b"", &plain)?;
                multi.add_delete(&node, None)?;
            }
        }
    }

    let mut done: BTreeMap<&str, Vec<Event>> = BTreeMap::new();
    let mut shrunk = BTreeSet::new();
    for change in changes {
        let key = change.key();
        let node = names::node(change.key());
        let (folder, _) = names::split(key);
        // Readers fill in the revision, which is not known yet.
        let revision = Revision(0);
        let event = match (change, view.found.get(key)) {
            (Change::Put(_, value), found) => {
                match found {
                    Some((_, version)) => multi.add_set_data(&node, value, Some(*version))?,
                    None => multi.add_create(&node, value, &plain)?,
                }
                Event::Put(Entry {
                    key: key.clone(),
                    value: value.clone(),
                    revision,
                })
            }
            (Change::Delete(_), Some((_, version))) => {
                multi.add_delete(&node, Some(*version))?;
                shrunk.insert(folder);
                Event::Deleted {
                    key: key.clone(),
                    revision,
                }
            }
            (Change::Delete(_), None) => continue,
        };
        done.entry(folder).or_default().push(event);
    }

    for folder in shrunk {
        multi.add_set_data(&names::keys(folder), b"", None)?;
    }

    let numbered = session.options(CreateMode::PersistentSequential);
    for (folder, events) in &done {
        let record = postcard::to_vec(events).map_err(|error| {
            ZkError::UnexpectedError(format!("cannot encode a record: {error}"))
        })?;
        multi.add_create(&format!("{}/", names::log(folder)), &record, &numbered)?;
    }

    let results = multi.commit().await?;
    match results.first() {
        Some(MultiWriteResult::SetData {
            stat: Stat { mzxid, .. },
        }) => Ok(*mzxid),
        other => Err(ZkError::UnexpectedError(format!(
            "unexpected response to a transaction: {other:?}"
        ))
        .into()),
    }
}

/// Deletes old records without waiting for the responses.
///
/// The requests precede the commit, so they are carried out even if the process exits right after its write.
fn sweep(session: &Session, view: &View) {
    for (folder, log) in &view.logs {
        if log.end.is_multiple_of(SWEEP_EVERY) {
            for number in (log.start..log.end.saturating_sub(KEPT)).take(512) {
                drop(session.client.delete(&names::record(folder, number), None));
            }
        }
    }
}
