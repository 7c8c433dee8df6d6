//! Reads whole folders and follows their logs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::Pin;
use std::time::Duration;

use futures_util::future::{FutureExt, join_all, try_join};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::timeout;
use zookeeper_client::{Error as ZkError, Stat};

use super::names;
use super::session::Session;
use super::write::at;
use crate::feed::Feed;
use crate::pool::Failure;
use crate::{Entry, Event, Key, Reply, Revision};

/// The polling interval for logs, in case a notification was lost with its connection.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The number of records per read.
const AT_ONCE: u64 = 64;

/// The merged logs of all folders that may have keys with a prefix.
struct Logs<'a> {
    prefix: &'a str,
    /// The next record number to read in each log.
    next: BTreeMap<String, u64>,
    /// The server is known to have applied all writes up to this revision.
    shown: Revision,
    /// Events that are held back because another log may have earlier ones.
    ahead: Vec<Event>,
}

/// Required records have been deleted.
struct Lost;

/// Reads a consistent snapshot of all entries whose keys start with `prefix`.
pub(super) async fn read(session: &Session, prefix: &str) -> Result<Reply, Failure> {
    let mut logs = Logs::from_now(session, prefix).await?;
    let mut entries = BTreeMap::new();
    let folders: Vec<_> = logs
        .next
        .keys()
        .map(|folder| keys_in(session, folder, prefix))
        .collect();
    for folder in join_all(folders).await {
        let (found, latest) = folder?;
        logs.shown = logs.shown.max(latest);
        entries.extend(found.into_iter().map(|entry| (entry.key.clone(), entry)));
    }

    // The keys were read one by one, none after this revision. The logs contain the writes made in
    // the meantime.
    let revision = logs.shown;
    let Ok(events) = logs.advance(session).await? else {
        let why = "the registry changes faster than it can be read";
        return Err(Failure::Unknown(why.to_owned()));
    };
    for event in events {
        match event {
            Event::Put(entry) => entries.insert(entry.key.clone(), entry),
            Event::Deleted { key, .. } => entries.remove(&key),
        };
    }

    Ok(Reply::Entries {
        revision,
        entries: entries.into_values().collect(),
    })
}

/// Reads the keys of one folder, not atomically, and a revision that was reached after the last
/// read.
async fn keys_in(
    session: &Session,
    folder: &str,
    prefix: &str,
) -> Result<(Vec<Entry>, Revision), Failure> {
    let node = names::keys(folder);
    let children = match session.client.get_children(&node).await {
        Ok((children, _)) => children,
        Err(ZkError::NoNode) => return Ok((Vec::new(), Revision(0))),
        Err(error) => return Err(error.into()),
    };

    let keys = children.iter().filter_map(|child| {
        let key = folder.to_owned() + &names::decode(child)?;
        key.starts_with(prefix)
            .then(|| (key, format!("{node}/{child}")))
    });
    let (keys, nodes): (Vec<String>, Vec<String>) = keys.unzip();

    // Deletions write to the folder, so its state is requested after the keys, and shows any that they reflect.
    let values = session.get(nodes);
    let (got, stat) = try_join(values, async {
        Ok(session.client.check_stat(&node).await?)
    })
    .await?;

    let found = keys.into_iter().zip(got);
    let entries = found.filter_map(|(key, got)| {
        let (value, stat) = got?;
        Some(Entry {
            key: key.into(),
            value: value.into(),
            revision: at(stat.mzxid),
        })
    });
    let entries: Vec<Entry> = entries.collect();

    let deleted = stat.map_or(Revision(0), |stat| at(stat.mzxid));
    let written = entries.iter().map(|entry| entry.revision).max();
    Ok((entries, written.unwrap_or_default().max(deleted)))
}

/// Forwards the events after a revision. Returns when events were lost, and fails if the connection
/// does.
pub(super) async fn follow(
    session: &Session,
    prefix: &Key,
    after: &mut Revision,
    feed: &Feed,
) -> Result<(), Failure> {
    let mut logs = Logs::from_now(session, prefix).await?;
    // Only a restored registry can be behind a revision that was already seen.
    if logs.shown < *after || logs.rewind(session, *after).await?.is_err() {
        return Ok(());
    }

    let mut watched = Watched::new(&logs);
    loop {
        let Ok(events) = logs.read_notified(session, &mut watched).await? else {
            return Ok(());
        };
        let last = events.last().map(Event::revision);
        if !feed.events(events).await {
            return Ok(());
        }
        *after = last.unwrap_or(*after);
        if logs.ahead.is_empty() {
            watched.wait(session, &logs).await?;
        }
    }
}

impl<'a> Logs<'a> {
    /// Starts after the last record of each log.
    async fn from_now(session: &Session, prefix: &'a str) -> Result<Self, Failure> {
        let listed = async { Ok(session.client.get_children(names::LOGS).await?) };
        let (shown, (nodes, _)) = try_join(session.tick(), listed).await?;
        let mut logs = Self {
            prefix,
            next: BTreeMap::new(),
            shown: at(shown),
            ahead: Vec::new(),
        };
        logs.next = heads(session, logs.unknown(&nodes)).await?;
        Ok(logs)
    }

    /// The matching folders whose logs have not been read yet.
    fn unknown(&self, nodes: &[String]) -> Vec<String> {
        let folders = nodes.iter().filter_map(|node| names::decode(node));
        let may_have =
            |folder: &String| folder.starts_with(self.prefix) || self.prefix.starts_with(folder);
        folders
            .filter(|folder| may_have(folder) && !self.next.contains_key(folder))
            .collect()
    }

    /// Reads the new records of every log, and returns the events that are known to be complete, in
    /// order.
    async fn advance(&mut self, session: &Session) -> Result<Result<Vec<Event>, Lost>, Failure> {
        // The server had applied this revision before the first log is read, so every log is read
        // at least that far.
        let complete = self.shown;
        let (nodes, _) = session.client.get_children(names::LOGS).await?;
        for folder in self.unknown(&nodes) {
            self.next.insert(folder, 0);
        }
        for (folder, head) in heads(session, self.next.keys().cloned().collect()).await? {
            let mut next = self.next.get(&folder).copied().unwrap_or(0);
            while next < head {
                let end = head.min(next + AT_ONCE);
                let Some(some) = records(session, &folder, next..end).await? else {
                    return Ok(Err(Lost));
                };
                self.take(some.into_iter().flatten());
                next = end;
            }
            self.next.insert(folder, head);
        }
        Ok(Ok(self.until(complete)))
    }

    /// Like [`Self::advance`], but reads only the logs for which a notification arrived.
    async fn read_notified(
        &mut self,
        session: &Session,
        watched: &mut Watched,
    ) -> Result<Result<Vec<Event>, Lost>, Failure> {
        // A server sends notifications before it returns later data, so all writes up to here have
        // been notified.
        let complete = self.shown;
        watched.collect();

        if std::mem::take(&mut watched.others) {
            let (nodes, _, notification) =
                session.client.get_and_watch_children(names::LOGS).await?;
            watched
                .notifications
                .push(Box::pin(notification.changed().map(|_| None)));
            for folder in self.unknown(&nodes) {
                watched.grown.insert(folder.clone(), 0);
                self.next.insert(folder, 0);
            }
        }

        let grown = std::mem::take(&mut watched.grown).into_iter();
        let tails = grown.map(|(folder, end)| {
            let next = self.next.get(&folder).copied().unwrap_or(0);
            tail(session, folder, next, end)
        });
        for tail in join_all(tails.collect::<Vec<_>>()).await {
            let Some(Tail {
                folder,
                next,
                events,
                notification,
            }) = tail?
            else {
                return Ok(Err(Lost));
            };
            self.take(events.into_iter());
            self.next.insert(folder, next);
            watched.notifications.push(notification);
        }

        Ok(Ok(self.until(complete)))
    }

    /// Takes the buffered events up to a revision, in order.
    fn until(&mut self, complete: Revision) -> Vec<Event> {
        self.ahead.sort_by_key(Event::revision);
        let until = self
            .ahead
            .partition_point(|event| event.revision() <= complete);
        self.ahead.drain(..until).collect()
    }

    fn take(&mut self, events: impl Iterator<Item = Event>) {
        for event in events {
            self.shown = self.shown.max(event.revision());
            if event.key().starts_with(self.prefix) {
                self.ahead.push(event);
            }
        }
    }

    /// Reads the logs backwards to find the events after a revision.
    async fn rewind(
        &mut self,
        session: &Session,
        after: Revision,
    ) -> Result<Result<(), Lost>, Failure> {
        for (folder, mut end) in self.next.clone() {
            while end > 0 {
                let begin = end.saturating_sub(AT_ONCE / 4);
                let Some(some) = records(session, &folder, begin..end).await? else {
                    return Ok(Err(Lost));
                };
                let old = some.iter().flatten().any(|event| event.revision() <= after);
                let events = some.into_iter().flatten();
                self.take(events.filter(|event| event.revision() > after));
                if old {
                    break;
                }
                end = begin;
            }
        }
        Ok(Ok(()))
    }
}

/// A one-time notification: a log has a new record, or there is a new log.
type Notification = Pin<Box<dyn Future<Output = Option<(String, u64)>> + Send>>;

/// The registered ZooKeeper watches. With them a write costs each reader two requests, regardless
/// of the number of logs.
struct Watched {
    notifications: FuturesUnordered<Notification>,
    /// The logs to read, each at least up to this record.
    grown: BTreeMap<String, u64>,
    /// Whether there may be new logs.
    others: bool,
}

impl Watched {
    fn new(logs: &Logs<'_>) -> Self {
        Self {
            notifications: FuturesUnordered::new(),
            grown: logs.next.clone(),
            others: true,
        }
    }

    fn record(&mut self, notification: Option<(String, u64)>) {
        match notification {
            Some((folder, number)) => drop(self.grown.insert(folder, number + 1)),
            None => self.others = true,
        }
    }

    /// Collects the notifications that have arrived.
    fn collect(&mut self) {
        while let Some(Some(notification)) = self.notifications.next().now_or_never() {
            self.record(notification);
        }
    }

    /// Waits for a notification, and polls periodically.
    async fn wait(&mut self, session: &Session, logs: &Logs<'_>) -> Result<(), Failure> {
        if let Ok(Some(notification)) = timeout(POLL_INTERVAL, self.notifications.next()).await {
            self.record(notification);
            return Ok(());
        }
        let heads = heads(session, logs.next.keys().cloned().collect()).await?;
        let grown = heads.into_iter();
        self.grown = grown
            .filter(|(folder, head)| logs.next[folder] < *head)
            .collect();
        Ok(())
    }
}

/// A log that was read to its end.
struct Tail {
    folder: String,
    next: u64,
    events: Vec<Event>,
    /// The notification for the next record.
    notification: Notification,
}

/// Reads a log from `next` to its end, which is at `end` or later. Returns nothing if records were
/// deleted.
async fn tail(
    session: &Session,
    folder: String,
    mut next: u64,
    mut end: u64,
) -> Result<Option<Tail>, Failure> {
    let mut events = Vec::new();
    loop {
        let record = names::record(&folder, end);
        let after = session.client.check_and_watch_stat(&record);
        // Fetch the log's length in the same request: handovers are bursts of writes, and each
        // would cost another round trip.
        let nodes = (next..end).map(|number| names::record(&folder, number));
        let mut got = session.get(nodes.chain([names::log(&folder)])).await?;
        let head = head(got.pop().flatten());

        let Some(some) = decode(&folder, got)? else {
            return Ok(None);
        };
        events.extend(some.into_iter().flatten());
        next = next.max(end);

        let (stat, notification) = after.await?;
        if stat.is_none() {
            let position = (folder.clone(), end);
            return Ok(Some(Tail {
                folder,
                next,
                events,
                notification: Box::pin(notification.changed().map(|_| Some(position))),
            }));
        }

        // Writers are faster than this reader, so return the records read so far.
        end = head.clamp(end + 1, end + AT_ONCE);
    }
}

/// The number of records ever written to each of these logs.
async fn heads(session: &Session, folders: Vec<String>) -> Result<BTreeMap<String, u64>, Failure> {
    let got = session
        .get(folders.iter().map(|folder| names::log(folder)))
        .await?;
    Ok(folders.into_iter().zip(got.into_iter().map(head)).collect())
}

fn head(log: Option<(Vec<u8>, Stat)>) -> u64 {
    log.map_or(0, |(_, stat)| numbers(&stat).end)
}

/// The numbers of the records in a log.
pub(super) fn numbers(log: &Stat) -> Range<u64> {
    // `cversion` counts creations and deletions together, and turns negative after 2^30 records.
    let end = u64::from(log.cversion.wrapping_add(log.num_children).cast_unsigned() / 2);
    end.saturating_sub(log.num_children.unsigned_abs().into())..end
}

/// One warning for each log that has used most of ZooKeeper's 2^31 sequence numbers.
pub(super) async fn exhausted(session: &Session) -> Result<Vec<String>, Failure> {
    let (nodes, _) = session.client.get_children(names::LOGS).await?;
    let folders = nodes.iter().filter_map(|node| names::decode(node));
    let heads = heads(session, folders.collect()).await?.into_iter();
    let warning = |(folder, _): (String, u64)| {
        format!(
            "the ZooKeeper node {0} has used 90% of its sequence numbers, and all work stops when they run out; \
             stop the group's members, run `deleteall {0}` in zkCli, and start them again",
            session.client.path().trim_end_matches('/').to_owned() + &names::log(&folder)
        )
    };
    Ok(heads
        .filter(|(_, head)| *head > (1 << 31) / 10 * 9)
        .map(warning)
        .collect())
}

/// Reads the events of each record. Returns nothing if one was deleted.
async fn records(
    session: &Session,
    folder: &str,
    numbers: Range<u64>,
) -> Result<Option<Vec<Vec<Event>>>, Failure> {
    let nodes = numbers.map(|number| names::record(folder, number));
    decode(folder, session.get(nodes).await?)
}

fn decode(
    folder: &str,
    records: Vec<Option<(Vec<u8>, Stat)>>,
) -> Result<Option<Vec<Vec<Event>>>, Failure> {
    let mut all = Vec::new();
    for got in records {
        let Some((bytes, stat)) = got else {
            return Ok(None);
        };
        let mut events: Vec<Event> = postcard::from_bytes(&bytes).map_err(|error| {
            Failure::Unknown(format!("cannot decode {} ({error})", names::log(folder)))
        })?;
        for event in &mut events {
            match event {
                Event::Put(Entry { revision, .. }) | Event::Deleted { revision, .. } => {
                    *revision = at(stat.czxid);
                }
            }
        }
        all.push(events);
    }
    Ok(Some(all))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_numbers_survive_the_overflow_of_the_child_version() {
        for created in [2_000, 1 << 30, (1 << 30) + 2_000, i32::MAX] {
            // As in ZooKeeper's `DataNode.copyStat`.
            let log = Stat {
                cversion: created.wrapping_mul(2).wrapping_sub(1_024),
                num_children: 1_024,
                czxid: 0,
                mzxid: 0,
                pzxid: 0,
                ctime: 0,
                mtime: 0,
                version: 0,
                aversion: 0,
                ephemeral_owner: 0,
                data_length: 0,
            };
            let end = u64::from(created.unsigned_abs());
            assert_eq!(numbers(&log), end - 1_024..end);
        }
    }
}
