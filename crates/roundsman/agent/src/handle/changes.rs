//! Stores the change log as items, so that it is replicated and backed up. See `docs/internals/items.md`.
//!
//! An entry is one item, and the version that it replaced is another. Entries are spread over `SHARDS` sections
//! by their subject, so a write and the lookup of one subject read only a small part of the log.

use std::sync::Arc;

use api::{KeyChange, LoggedChange};
use base::{Duration, hash64};
use health::{Answer, ApiItem, ItemId};
use serde_json::Value;
use tokio::sync::oneshot;

use super::items::{ApiItems, StoredItem};
use super::{NodeHandle, NodeRequest, RequestError};

const ENTRIES: &str = "changes/";
const VERSIONS: &str = "versions/";
const SHARDS: u64 = 32;
/// The most entries and bytes of one [`Class`] in one shard. All shards hold about 5,000 entries of each.
const SHARD_MAX: (usize, usize) = (160, 512 << 10);
/// The same for one subject, so that a script that keeps changing it cannot displace the others.
const SUBJECT_MAX: (usize, usize) = (50, 256 << 10);
/// The most bytes of an entry, and the most characters of a value in it.
const ENTRY_MAX: usize = 32 << 10;
const VALUE_MAX: usize = 300;
/// The characters before the first difference of two long values that are kept.
const CONTEXT: usize = 40;
/// How long a write waits for its entry. The entry is stored all the same if a slow peer takes longer.
const WAIT: Duration = Duration::from_millis(500);

/// Whether this section belongs to the log. Its items stay text until they are read.
pub(crate) fn is_log(section: &str) -> bool {
    section.starts_with(ENTRIES) || section.starts_with(VERSIONS)
}

/// What an entry is about, such as one target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subject(u64);

impl Subject {
    /// The item `name` in a section of the config.
    #[must_use]
    pub fn new(section: &str, name: &str) -> Self {
        Self(hash64(format!("{section}\0{name}").as_bytes()))
    }

    /// An ID consists of a time, the subject, the action and the class.
    fn of(id: &str) -> Option<Self> {
        let hash = u64::from_str_radix(id.split('-').nth(1)?, 16);
        hash.ok().map(Self)
    }

    fn section(self, kind: &str) -> String {
        format!("{kind}{}", self.0 % SHARDS)
    }
}

/// Each class has its own limit, so that an import displaces no version, and edits displace no deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    /// It has the version that was deleted.
    Deletion,
    /// It has another version.
    Edit,
    Other,
}

impl Class {
    /// The last character of an ID.
    const fn letter(self) -> char {
        match self {
            Self::Deletion => 'd',
            Self::Edit => 'e',
            Self::Other => 'a',
        }
    }
}

/// The part of an ID that is the same for all changes of one form.
#[must_use]
pub fn action_of(id: &str) -> Option<&str> {
    id.rsplit('-').next()?.get(..8)
}

/// A stored entry.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// Later entries have greater IDs.
    pub id: &'a Arc<str>,
    /// Its author and time.
    pub item: &'a StoredItem,
}

impl Entry<'_> {
    /// Whether it is about a deletion, and has the deleted version.
    #[must_use]
    pub fn is_deletion(self) -> bool {
        self.id.ends_with(Class::Deletion.letter())
    }

    /// The content, without `at` and `restorable`.
    #[must_use]
    pub fn read(self) -> LoggedChange {
        LoggedChange {
            id: self.id.to_string(),
            by: self.item.by.to_string(),
            ..serde_json::from_str(text(self.item)).unwrap_or_default()
        }
    }
}

fn text(item: &StoredItem) -> &str {
    item.settings.as_str().unwrap_or_default()
}

impl ApiItems {
    fn shard(&self, subject: Subject) -> impl Iterator<Item = Entry<'_>> {
        let entries = self.section(&subject.section(ENTRIES)).rev();
        entries.map(|(id, item)| Entry { id, item })
    }

    /// The entries that `is_wanted` accepts, newest first.
    #[must_use]
    pub fn changes(&self, is_wanted: impl Fn(&Entry<'_>) -> bool) -> Vec<Entry<'_>> {
        let all = (0..SHARDS).flat_map(|it| self.shard(Subject(it)));
        let mut found = Vec::from_iter(all.filter(is_wanted));
        found.sort_unstable_by(|a, b| b.id.cmp(a.id));
        found
    }

    #[must_use]
    pub fn change(&self, id: &str) -> Option<Entry<'_>> {
        self.shard(Subject::of(id)?).find(|it| **it.id == *id)
    }

    #[must_use]
    pub fn latest_change(&self, subject: Subject) -> Option<Entry<'_>> {
        let mut entries = self.shard(subject);
        entries.find(|it| Subject::of(it.id) == Some(subject))
    }

    /// The JSON that was stored with the entry `id`. It contains secrets.
    #[must_use]
    pub fn version(&self, id: &str) -> Option<&str> {
        let item = self.get(&Subject::of(id)?.section(VERSIONS), id)?;
        Some(text(item))
    }

    /// The entries to delete so that one more of `subject` and `class` fits.
    fn excess(&self, subject: Subject, class: Class) -> impl Iterator<Item = &Arc<str>> {
        let mut shard = (1, 0);
        let mut own = (1, 0);
        let versions = subject.section(VERSIONS);
        let exceeds = |sum: &mut (usize, usize), bytes: usize, limit: (usize, usize)| {
            *sum = (sum.0 + 1, sum.1 + bytes);
            sum.0 > limit.0 || sum.1 > limit.1
        };
        let excess = self.shard(subject).filter(move |it| {
            let version = self.get(&versions, it.id);
            let bytes = text(it.item).len() + version.map_or(0, |it| text(it).len());
            Subject::of(it.id) == Some(subject) && exceeds(&mut own, bytes, SUBJECT_MAX)
                || it.id.ends_with(class.letter()) && exceeds(&mut shard, bytes, SHARD_MAX)
        });
        excess.map(|it| it.id)
    }
}

type Write = (ItemId, Option<Arc<ApiItem>>);

impl NodeHandle {
    /// Adds an entry, with the version that the change has replaced. Returns once another node has it too.
    /// Deletions with the same `action` are undone together.
    pub async fn log_change(
        &self,
        (subject, action): (Subject, u32),
        entry: LoggedChange,
        version: Option<&Value>,
    ) {
        let stored = async {
            let mut answers = Vec::new();
            for write in self.log_writes((subject, action), entry, version) {
                let mut answer = self.submit(write.clone());
                // A bulk change can fill the queue for a moment.
                for _ in 0..100 {
                    if answer.is_some() {
                        break;
                    }
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    answer = self.submit(write.clone());
                }
                answers.push(answer.ok_or(RequestError::Busy)?);
            }

            let all = async {
                for answer in answers {
                    answer.await.map_err(|_| RequestError::Disk)?;
                }
                Ok::<_, RequestError>(())
            };
            tokio::time::timeout(WAIT, all).await.unwrap_or(Ok(()))
        };

        if let Err(error) = stored.await {
            warn(error);
        }
    }

    /// Like [`Self::log_change`], but does not wait.
    pub(crate) fn queue_change(&self, subject: Subject, entry: LoggedChange, version: &Value) {
        let mut writes = self
            .log_writes((subject, 0), entry, Some(version))
            .into_iter();
        if !writes.all(|write| self.submit(write).is_some()) {
            warn(RequestError::Busy);
        }
    }

    /// Replaces the version of the newest entry of a subject, and does not wait.
    pub(crate) fn queue_version(&self, subject: Subject, version: &Value) {
        let items = self.items();
        let version = version.to_string();
        let latest = items.latest_change(subject);
        if let Some(latest) = latest.filter(|it| items.version(it.id) != Some(&version)) {
            let section = subject.section(VERSIONS).into();
            let name = Arc::clone(latest.id);
            let item = ApiItem {
                content: version.into_bytes().into(),
                by: Arc::clone(&latest.item.by),
                at: self.clock.wall(),
            };
            drop(self.submit((ItemId { section, name }, Some(Arc::new(item)))));
        }
    }

    fn submit(&self, (id, item): Write) -> Option<oneshot::Receiver<Answer>> {
        let (reply, answer) = oneshot::channel();
        let request = NodeRequest::Item(id, item, reply);
        self.requests.try_send(request).then_some(answer)
    }

    fn log_writes(
        &self,
        (subject, action): (Subject, u32),
        entry: LoggedChange,
        version: Option<&Value>,
    ) -> Vec<Write> {
        let items = self.items();
        let at = self.clock.wall();

        // The entries of one subject stay in order, whatever the clocks of their nodes say.
        let latest = items.latest_change(subject);
        let latest = latest.and_then(|it| i64::from_str_radix(it.id.split('-').next()?, 16).ok());
        let order = at.0.max(latest.map_or(0, |it| it + 1));

        let version = version.map(|it| it.to_string().into_bytes());
        let version = version.filter(|it| it.len() <= ApiItem::CONTENT_MAX);
        let class = match (&version, &*entry.source, &entry.changes[..]) {
            (None, ..) => Class::Other,
            (_, "api", [only]) if only.change == "removed" => Class::Deletion,
            _ => Class::Edit,
        };
        let id: Arc<str> = format!(
            "{order:012x}-{:x}-{action:08x}{}",
            subject.0,
            class.letter()
        )
        .into();

        let by: Arc<str> = entry.by.as_str().into();
        let write = |kind, name: &Arc<str>, content: Option<Vec<u8>>| {
            let section = subject.section(kind).into();
            let name = Arc::clone(name);
            let item = content.map(|content| ApiItem {
                content: content.into(),
                by: Arc::clone(&by),
                at,
            });
            (ItemId { section, name }, item.map(Arc::new))
        };

        let mut writes = Vec::new();
        for old in items.excess(subject, class) {
            writes.extend(items.version(old).map(|_| write(VERSIONS, old, None)));
            writes.push(write(ENTRIES, old, None));
        }

        let node = self.identity.name.to_string();
        writes.push(write(
            ENTRIES,
            &id,
            Some(encode(LoggedChange { node, ..entry })),
        ));
        writes.extend(version.map(|it| write(VERSIONS, &id, Some(it))));
        writes
    }
}

/// Cuts long values down to the part where they begin to differ.
fn shorten(key: &mut KeyChange) {
    let texts =
        [&key.old, &key.new].map(|it| it.as_str().map_or_else(|| it.to_string(), String::from));
    if texts.iter().all(|it| it.chars().nth(VALUE_MAX).is_none()) {
        return;
    }
    let [old, new] = texts.each_ref().map(|it| it.chars());
    let same = old.zip(new).take_while(|(a, b)| a == b).count();
    let skipped = if key.old == key.new {
        0
    } else {
        same.saturating_sub(CONTEXT)
    };
    for (value, text) in [&mut key.old, &mut key.new].into_iter().zip(texts) {
        let mut rest = text.chars().skip(skipped);
        let kept = String::from_iter(rest.by_ref().take(VALUE_MAX));
        let [before, after] =
            [skipped > 0, rest.next().is_some()].map(|is_cut| if is_cut { "…" } else { "" });
        if kept != text {
            *value = format!("{before}{kept}{after}").into();
        }
    }
}

/// Shortens an entry until it fits.
fn encode(mut entry: LoggedChange) -> Vec<u8> {
    let keys = entry.changes.iter_mut().flat_map(|it| &mut it.keys);
    keys.for_each(shorten);
    entry.by.clear();
    loop {
        let bytes = serde_json::to_vec(&entry).expect("it has string keys");
        if bytes.len() <= ENTRY_MAX {
            return bytes;
        }
        entry.omitted += match &mut entry.changes[..] {
            [only] if !only.keys.is_empty() => only.keys.split_off(only.keys.len() / 2).len(),
            [] | [_] => return bytes,
            all => {
                let half = all.len() / 2;
                entry.changes.split_off(half).len()
            }
        };
    }
}

fn warn(error: RequestError) {
    tracing::warn!(event = "change_not_logged", %error, "a change took effect, but is missing from the change log");
}
